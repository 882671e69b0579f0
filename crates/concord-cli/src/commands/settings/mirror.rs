//! `concord mirror`: keeps a file current.
//!
//! The watches only say that something has changed, and each change reads all prefixes again. Separate watches arrive at
//! different times, so their events alone would not give one revision. The watches open before the first read, so they
//! miss no change after it.

use std::convert::Infallible;
use std::future::pending;
use std::path::Path;
use std::time::Duration;

use concord_kv::{Concord, Revision, Watcher};
use futures::StreamExt as _;
use futures::stream::SelectAll;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::format::Format;
use super::reload::Reload;
use super::source::{self, Snapshot};
use super::{file, setting};
use crate::args::MirrorArgs;
use crate::commands::data::rate::{Retry, random_part};
use crate::commands::data::rights;
use crate::error::{CliError, Exit};
use crate::input;
use crate::os::{Signal, Signals};
use crate::output::note;
use crate::session::Session;

/// The first pause after a failure. It doubles up to [`RETRY_PAUSE_MAX`].
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(100);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);
/// An update is followed by a pause of its own length, up to this. So constant writes do not cause constant reads.
const UPDATE_PAUSE_MAX: Duration = Duration::from_secs(1);
/// The time after which a lasting problem gets another note.
const NOTE_INTERVAL: Duration = Duration::from_secs(60);

/// `concord mirror`
pub(crate) async fn mirror(session: &Session, args: &MirrorArgs) -> Result<(), CliError> {
    source::check_prefixes(&args.keys.prefixes)?;
    let changed = Notify::new();
    let mut mirror = Mirror {
        args,
        format: Format::of(&args.file)?,
        changed: &changed,
        has_delivered: false,
        notes: Vec::new(),
        problem: None,
        retry_pause: RETRY_PAUSE_MIN,
    };
    let mut reload = Reload::of(&args.command)?;
    let mut signals = Signals::for_job()?;
    let work = async {
        match args.once {
            true => once(&mut mirror, &session.db, reload.as_mut()).await,
            false => Err(continually(&mut mirror, session, reload.as_mut()).await),
        }
    };
    let outcome = tokio::select! {
        biased;
        // The file is written without an await, so a signal leaves no temporary file.
        signal = request_to_end(&mut signals) => match args.once {
            true => Err(CliError::Exited(signal.number().saturating_add(128))),
            false => Ok(()),
        },
        outcome = work => outcome,
    };
    if let Some(reload) = reload {
        reload.stop().await;
    }
    outcome
}

async fn request_to_end(signals: &mut Signals) -> Signal {
    loop {
        let signal = signals.next().await;
        if signal.asks_to_end() {
            return signal;
        }
    }
}

async fn once(
    mirror: &mut Mirror<'_>,
    db: &Concord,
    reload: Option<&mut Reload<'_>>,
) -> Result<(), CliError> {
    let snapshot = source::read(db, &mirror.args.keys.prefixes, Retry::in_total(db)).await?;
    let revision = snapshot.revision;
    let text = mirror.text_of(snapshot)?;
    mirror.write(&text, revision)?;
    match reload {
        Some(reload) => reload.once().await,
        None => Ok(()),
    }
}

/// Keeps the file current and runs the command. Returns the error that has ended this.
async fn continually(
    mirror: &mut Mirror<'_>,
    session: &Session,
    reload: Option<&mut Reload<'_>>,
) -> CliError {
    let changed = mirror.changed;
    let commands = async move {
        match reload {
            Some(reload) => reload.follow(changed).await,
            None => pending::<Infallible>().await,
        }
    };
    tokio::select! {
        biased;
        // Unlike a server, the node of a directory does not come back.
        _ = session.db.stopped(), if session.directory.is_some() => {
            CliError::request("shutting_down", "the store of the directory has stopped")
        }
        error = mirror.keep_current(session.db.clone(), session.token_file.as_deref()) => error,
        never = commands => match never {},
    }
}

struct Mirror<'a> {
    args: &'a MirrorArgs,
    format: Format,
    /// Asks for the command.
    changed: &'a Notify,
    /// Whether the file has been current since the start.
    has_delivered: bool,
    /// The notes about the last snapshot.
    notes: Vec<String>,
    /// Why the file is not current, and the time of the note about that.
    problem: Option<(String, Instant)>,
    /// The pause before the next attempt.
    retry_pause: Duration,
}

impl Mirror<'_> {
    /// Follows the prefixes through all failures. Returns only if the file cannot be written at the start.
    async fn keep_current(&mut self, mut db: Concord, token_file: Option<&Path>) -> CliError {
        loop {
            let began = Instant::now();
            match self.follow(&db).await {
                Ok(()) => {}
                Err(error @ CliError::Io { .. }) if !self.has_delivered => return error,
                Err(error) => {
                    self.report(&error);
                    if Exit::of(error.code()) == Exit::Denied {
                        db = with_present_token(db, token_file);
                    }
                }
            }
            // After a long attempt, the next one adds little load.
            if began.elapsed() > RETRY_PAUSE_MAX {
                self.retry_pause = RETRY_PAUSE_MIN;
            }
            // The mirrors of a fleet fail together, and must not return together.
            sleep(self.retry_pause / 2 + random_part(self.retry_pause / 2)).await;
            self.retry_pause = RETRY_PAUSE_MAX.min(self.retry_pause * 2);
        }
    }

    /// Updates the file after each change, until a watch ends. If its cause lasts, the next call fails with it.
    async fn follow(&mut self, db: &Concord) -> Result<(), CliError> {
        let args = self.args;
        let prefixes = &args.keys.prefixes;
        let retry = Retry::per_request(db);
        // The refusal of a watch would not name the prefix.
        rights::check_whole(db, prefixes, retry).await?;
        let mut watchers = SelectAll::new();
        for prefix in prefixes {
            watchers.push(retry.send(|| db.watch().prefix(prefix).whole()).await?);
        }
        loop {
            let began = Instant::now();
            let snapshot = source::read(db, prefixes, retry).await?;
            let revision = snapshot.revision;
            match self.text_of(snapshot) {
                Ok(text) => self.write(&text, revision)?,
                // Only a change in the store corrects this.
                Err(error) => self.report(&error),
            }
            // The cluster works again, so earlier failures must not delay the next attempt.
            self.retry_pause = RETRY_PAUSE_MIN;
            sleep(UPDATE_PAUSE_MAX.min(began.elapsed())).await;
            if !changes_after(&mut watchers, revision).await {
                return Ok(());
            }
        }
    }

    /// Returns the content of the file, and prints the notes that are new.
    fn text_of(&mut self, snapshot: Snapshot) -> Result<String, CliError> {
        let notes = snapshot.notes();
        for text in notes.iter().filter(|text| !self.notes.contains(*text)) {
            note(text);
        }
        self.notes = notes;
        self.format.text(setting::of_layers(snapshot.layers)?)
    }

    fn write(&mut self, text: &str, revision: Revision) -> Result<(), CliError> {
        let args = self.args;
        let name = args.file.display();
        let is_changed = file::update(&args.file, text.as_bytes())
            .map_err(|error| CliError::io(format!("cannot replace {name}"), error))?;
        let had_problem = self.problem.take().is_some();
        if is_changed {
            note(&format!("wrote revision {revision} to {name}"));
        } else if had_problem {
            note(&format!("{name} is current again"));
        }
        // An earlier process may have ended between its file and its command.
        if is_changed || !self.has_delivered {
            self.changed.notify_one();
        }
        self.has_delivered = true;
        Ok(())
    }

    /// Prints a problem, unless the last note has said the same a short time ago.
    fn report(&mut self, error: &CliError) {
        // The messages of an outage and of a rate change with each attempt.
        let cause = match error.code() {
            code if Exit::of(code) == Exit::Unavailable => "outage".to_owned(),
            code @ "rate_limited" => code.to_owned(),
            _ => error.to_string(),
        };
        if let Some((last, noted_at)) = &self.problem
            && *last == cause
            && noted_at.elapsed() < NOTE_INTERVAL
        {
            return;
        }
        note(&format!(
            "{} stays as it is, and this command waits: {}: {error}",
            self.args.file.display(),
            error.code()
        ));
        self.problem = Some((cause, Instant::now()));
    }
}

/// Waits for a change after a revision. Returns `false` if a watch has ended, as after a restore or a loss of rights.
async fn changes_after(watchers: &mut SelectAll<Watcher>, revision: Revision) -> bool {
    while let Some(Ok(batch)) = watchers.next().await {
        if !batch.is_progress() && batch.revision > revision {
            return true;
        }
    }
    false
}

/// Reads the token file again. The client itself does so only for an invalid token, and not for a data directory.
fn with_present_token(db: Concord, token_file: Option<&Path>) -> Concord {
    // A pipe can be read only once.
    let Some(path) = token_file.filter(|path| path.is_file()) else {
        return db;
    };
    match input::token(Some(path)) {
        Ok(Some(token)) => db.as_principal(&token),
        // The file may be in the middle of its replacement.
        Ok(None) | Err(_) => db,
    }
}
