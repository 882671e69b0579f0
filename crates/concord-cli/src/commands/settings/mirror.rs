//! `concord mirror`: keeps a file current.
//!
//! It reads all keys once, and then follows their changes (`follow`), or it observes a service (`service`). Each new content
//! becomes a candidate, which replaces the file if it passes the validation. Only then does the command run.

use std::convert::Infallible;
use std::future::pending;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use concord_core::value::ValueFormat;
use concord_kv::Concord;
use concord_kv::recipes::Instance;
use concord_value::PackedJson;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::follow::{Follower, Wake, reaches};
use super::format::Format;
use super::reload::{self, Reload};
use super::service::{self, Service};
use super::source::{Snapshot, Source};
use super::validate::Validation;
use super::{file, setting};
use crate::args::MirrorArgs;
use crate::commands::data::rate::random_part;
use crate::error::{CliError, Exit};
use crate::input;
use crate::os::{Signal, Signals};
use crate::output::note;
use crate::session::Session;

/// The first pause after a failure. It doubles up to [`RETRY_PAUSE_MAX`].
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(100);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);
/// An update is followed by a pause of its own length, up to this. So constant writes do not cause constant updates.
const UPDATE_PAUSE_MAX: Duration = Duration::from_secs(1);
/// The time after which a lasting problem gets another note.
const NOTE_INTERVAL: Duration = Duration::from_secs(60);

/// `concord mirror`
pub(crate) async fn mirror(session: &Session, args: &MirrorArgs) -> Result<(), CliError> {
    let subject = Subject::of(&session.db, args)?;
    let changed = Notify::new();
    let mut mirror = Mirror {
        args,
        subject: &subject,
        validation: Validation::of(args)?,
        changed: &changed,
        delivered: None,
        next_update: None,
        validation_pause: reload::PAUSE_MIN,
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
        // Dropping the work removes a candidate, and kills its validation.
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
    let version = match mirror.subject {
        Subject::Keys(source, content) => mirror.version_of(&source.read(db).await?, *content)?,
        Subject::Service(service) => Version::of_instances(db, &service.read(db).await?)?,
    };
    if let Written::Refused(failure) = mirror.write(&version).await? {
        let message = format!("{} stays as it is: {failure}", mirror.args.file.display());
        return Err(CliError::request("invalid_value", message));
    }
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

/// What the file follows.
enum Subject<'a> {
    Keys(Source, Content<'a>),
    Service(Service<'a>),
}

impl<'a> Subject<'a> {
    fn of(db: &Concord, args: &'a MirrorArgs) -> Result<Self, CliError> {
        if let Some(name) = &args.service {
            return Ok(Self::Service(Service::new(db, name, args)?));
        }
        if let Some(key) = &args.key {
            return Ok(Self::Keys(Source::of_key(key)?, Content::Value(key)));
        }
        let source = Source::of_prefixes(&args.keys.prefixes)?;
        Ok(Self::Keys(source, Content::Settings(Format::of(&args.file)?)))
    }
}

/// A content for the file.
struct Version {
    content: Bytes,
    /// What notes call it.
    name: String,
    origin: Delivered,
}

impl Version {
    fn of_instances(db: &Concord, instances: &[Instance]) -> Result<Self, CliError> {
        let name = match instances.len() {
            1 => "1 instance".to_owned(),
            count => format!("{count} instances"),
        };
        let cluster_id = db.known_cluster_id();
        Ok(Self {
            content: service::content_of(instances)?,
            name,
            origin: Delivered { cluster_id },
        })
    }
}

/// What the file has of its keys.
#[derive(Clone, Copy)]
enum Content<'a> {
    /// The value of this key.
    Value(&'a str),
    Settings(Format),
}

/// The outcome of an attempt to write the file.
enum Written {
    Current,
    /// The validation has failed in this way.
    Refused(String),
}

/// The cluster from which the file was last current. A directory that is only read may have no id.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Delivered {
    cluster_id: Option<u128>,
}

struct Mirror<'a> {
    args: &'a MirrorArgs,
    subject: &'a Subject<'a>,
    validation: Option<Validation>,
    /// Asks for the command.
    changed: &'a Notify,
    /// `None` until the file has been current.
    delivered: Option<Delivered>,
    /// When to repeat a validation that has failed.
    next_update: Option<Instant>,
    /// The pause after the next failed validation.
    validation_pause: Duration,
    /// Why the file is not current, and the time of the note about that.
    problem: Option<(String, Instant)>,
    /// The pause before the next attempt.
    retry_pause: Duration,
}

impl Mirror<'_> {
    /// Follows the subject through all failures. Returns only if the file cannot be written at the start.
    async fn keep_current(&mut self, mut db: Concord, token_file: Option<&Path>) -> CliError {
        let mut position = None;
        loop {
            let began = Instant::now();
            let outcome = match self.subject {
                Subject::Keys(source, content) => self.follow(&db, source, *content, &mut position).await,
                Subject::Service(service) => self.follow_service(&db, service).await,
            };
            // To read again after a refusal would spend more of the rate that the whole fleet is waiting for.
            if !outcome
                .as_ref()
                .is_err_and(|error| error.code() == "rate_limited")
            {
                position = None;
            }
            match outcome {
                Ok(()) => {}
                Err(error @ CliError::Io { .. }) if self.delivered.is_none() => return error,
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
    async fn follow(
        &mut self,
        db: &Concord,
        source: &Source,
        content: Content<'_>,
        position: &mut Option<Follower>,
    ) -> Result<(), CliError> {
        let follower = match position {
            Some(follower) => follower,
            None => {
                let follower = Follower::new(db, source.read(db).await?);
                // The program must not wait for the watches.
                self.update(self.version_of(follower.snapshot(), content)).await?;
                position.insert(follower)
            }
        };
        if !follower.open(db, source).await? {
            return Ok(());
        }
        let mut not_before = Instant::now();
        loop {
            // The cluster works again, so earlier failures must not delay the next attempt.
            self.retry_pause = RETRY_PAUSE_MIN;
            match follower.wait(not_before, self.next_update).await {
                Wake::Changed => self.validation_pause = reload::PAUSE_MIN,
                Wake::Due => {}
                Wake::Ended => return Ok(()),
            }
            let began = Instant::now();
            self.update(self.version_of(follower.snapshot(), content)).await?;
            not_before = Instant::now() + UPDATE_PAUSE_MAX.min(began.elapsed());
        }
    }

    /// Updates the file after each list, until the observer ends. The observer itself joins a burst of changes.
    async fn follow_service(&mut self, db: &Concord, service: &Service<'_>) -> Result<(), CliError> {
        let (mut instances, mut lists) = service.watch(db).await?;
        loop {
            self.update(Version::of_instances(db, &instances)).await?;
            let next = tokio::select! {
                biased;
                // A newer list makes it needless to validate the old one again.
                next = lists.next() => next,
                () = reaches(self.next_update) => continue,
            };
            let Some(list) = next else {
                return Ok(());
            };
            instances = list?;
            self.retry_pause = RETRY_PAUSE_MIN;
            self.validation_pause = reload::PAUSE_MIN;
        }
    }

    /// Writes the file, or reports why there is no content for it. Fails if the file cannot be written.
    async fn update(&mut self, version: Result<Version, CliError>) -> Result<(), CliError> {
        self.next_update = None;
        let version = match version {
            Ok(version) => version,
            // Only a change in the store corrects this.
            Err(error) => {
                self.report(&error);
                return Ok(());
            }
        };
        let Written::Refused(failure) = self.write(&version).await? else {
            return Ok(());
        };
        let pause = self.validation_pause;
        note(&format!(
            "{} stays as it is: {failure}; it runs again in {} s",
            self.args.file.display(),
            pause.as_secs()
        ));
        self.problem = Some((failure, Instant::now()));
        self.next_update = Some(Instant::now() + pause);
        self.validation_pause = reload::PAUSE_MAX.min(pause * 2);
        Ok(())
    }

    fn version_of(&self, snapshot: &Snapshot, content: Content<'_>) -> Result<Version, CliError> {
        Ok(Version {
            content: self.bytes_of(snapshot, content)?,
            name: format!("revision {}", snapshot.revision),
            origin: Delivered::of(snapshot),
        })
    }

    fn bytes_of(&self, snapshot: &Snapshot, content: Content<'_>) -> Result<Bytes, CliError> {
        let format = match content {
            Content::Value(key) => return value_of(snapshot, key),
            Content::Settings(format) => format,
        };
        // Once the file has come from this cluster, an empty prefix is no mistake: its last key was deleted.
        if self.delivered != Some(Delivered::of(snapshot)) {
            setting::check_required(&snapshot.layers)?;
        }
        Ok(format.text(setting::of_layers(&snapshot.layers)?)?.into())
    }

    async fn write(&mut self, version: &Version) -> Result<Written, CliError> {
        let Version {
            content,
            name,
            origin,
        } = version;
        let path = &self.args.file;
        let failed = |error| CliError::io(format!("cannot replace {}", path.display()), error);
        let mut candidate = file::candidate(path, content).map_err(failed)?;
        // An earlier process may have ended between its file and its command, or may have had no validation.
        let needs_command = candidate.is_some() || self.delivered.is_none();
        if needs_command && let Some(validation) = &self.validation {
            let checked = match &mut candidate {
                Some(candidate) => candidate.share().to_owned(),
                None => file::target_of(path)
                    .and_then(std::path::absolute)
                    .map_err(failed)?,
            };
            if let Err(failure) = validation.run(&checked).await {
                return Ok(Written::Refused(format!("for {name}, {failure}")));
            }
        }
        if let Some(candidate) = candidate {
            candidate.install().map_err(failed)?;
            note(&format!("wrote {name} to {}", path.display()));
        } else if self.problem.is_some() {
            note(&format!("{} is current again", path.display()));
        }
        if needs_command {
            self.changed.notify_one();
        }
        Ok(self.note_current(*origin))
    }

    fn note_current(&mut self, origin: Delivered) -> Written {
        self.problem = None;
        self.delivered = Some(origin);
        Written::Current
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

impl Delivered {
    const fn of(snapshot: &Snapshot) -> Self {
        let cluster_id = snapshot.cluster_id;
        Self { cluster_id }
    }
}

/// Returns the bytes of the only key, as `get --raw` prints them.
fn value_of(snapshot: &Snapshot, key: &str) -> Result<Bytes, CliError> {
    let Some(value) = snapshot
        .layers
        .iter()
        .find_map(|layer| layer.records.values().next())
    else {
        let message =
            format!("the key `{key}` does not exist: check the key and the cluster, or import the file");
        return Err(CliError::request("not_found", message));
    };
    if value.format() != ValueFormat::Document {
        return Ok(value.bytes().clone());
    }
    let json = serde_json::to_vec(&PackedJson::new(value.bytes()));
    Ok(json
        .map_err(|_| setting::wrong_value(key, "is a damaged document"))?
        .into())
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
