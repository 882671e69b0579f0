//! `--dir` and `concord console`: commands for the data directory of a program, which need not serve HTTP.
//!
//! The command is a guest of that directory. Only the console builds the routes, and opens a port. Where `concord serve` is the
//! program, the command is a client of that server.

mod opener;
mod starter;

use std::path::{Path, PathBuf};
use std::time::Duration;

use concord_auth::{Permission, Permissions};
use concord_http::Gateway;
use concord_input::value::Origin;
use concord_kv::config::AuditConfig;
use concord_kv::interface::directory::{
    Opener, ProgramState, Survey, accept_backup_folder, accept_move, survey,
};
use concord_kv::{Concord, Config, Secret};
use zeroize::Zeroizing;

pub(crate) use self::opener::opener_of;
use crate::args::{AcceptMoveArgs, ClientArgs, Command, ConsoleArgs, Output};
use crate::config::bucket;
use crate::error::CliError;
use crate::os::Signals;
use crate::output::{self, Out};
use crate::{input, node_settings};

const OUT_OF_SIGHT: &str = "the program has crashed, or runs through another mount: only a process that may write the directory can tell";

/// The guest of a command.
#[derive(Debug)]
pub(crate) struct Directory {
    pub(crate) db: Concord,
    /// The same without the token of the command, which may lack the right to stop a node.
    opener: Concord,
    /// The state of the program when the command began.
    pub(crate) program: ProgramState,
    /// Whether the command has loaded the store itself, only to read it.
    pub(crate) is_reader: bool,
    /// Whether other members of its cluster may have newer data.
    pub(crate) is_member: bool,
    /// Whether the command has reached `concord serve`, or why not. `None` if it has not tried.
    pub(crate) server: Option<Result<(), String>>,
    found: Survey,
}

impl Directory {
    pub(crate) async fn open(
        path: &Path,
        opener: Opener,
        timeout: Duration,
        token_file: Option<&Path>,
    ) -> Result<Self, CliError> {
        let token = token(token_file)?;
        let timeout = timeout.min(concord_kv::limits::REQUEST_TIMEOUT_MAX);
        // A command blocks on its input and output. If it is the owner, its guests must not wait for that.
        let config = with_secrets(Config::at(path).request_timeout(timeout).own_thread());
        let found = survey(&config);
        // No server can use a file with the settings of `concord start`, so none is started.
        let start = starter::of_this_program().filter(|_| !found.has_file_of_start());
        let opened = match start {
            Some(start) => Concord::open_as_client(config, opener, start).await?,
            None => Concord::open_as(config, opener).await?,
        };
        if opener == Opener::Command
            && let Some(error) = found.settings_error()
        {
            output::note(&format!(
                "this command cannot load the present concord.toml: {error}"
            ));
        }
        opened.notes.iter().for_each(|note| output::note(note));
        if opened.program == ProgramState::OutOfSight {
            output::note(&format!("{OUT_OF_SIGHT}. The data may be old"));
        }
        Ok(Self {
            db: token.map_or_else(|| opened.db.clone(), |token| opened.db.as_principal(&token)),
            opener: opened.db,
            program: opened.program,
            is_reader: opened.is_reader,
            is_member: found.member_by().is_some(),
            server: opened.server,
            found,
        })
    }

    /// Says which files of the program a command lacks.
    pub(crate) fn note_gaps(&self, command: &Command) {
        if self.program == ProgramState::Running {
            return;
        }
        if let Some(gap) = self.found.archive_gap().filter(|_| opener::reads_past(command)) {
            output::note(&format!(
                "no program runs, and this command cannot read its archive: {gap}"
            ));
        }
        if opener::uses_backups(command) && !self.found.knows_settings() {
            output::note(
                "no program runs, and none has recorded its settings: this command uses the folder `backups` of the \
                 directory, and encrypts only if that is encrypted already",
            );
        }
    }

    /// Says why no program answers. `None` if one does.
    pub(crate) fn absence(&self) -> Option<&'static str> {
        match self.program {
            ProgramState::Running => None,
            ProgramState::Crashed => {
                Some("no program runs: it has crashed, or has ended without `shutdown()`")
            }
            ProgramState::OutOfSight => Some(OUT_OF_SIGHT),
            ProgramState::OnDemand => Some("no server runs: the next client starts one"),
            ProgramState::Stopped => Some("no program runs: it has stopped in order"),
            ProgramState::Unknown | _ => {
                Some("no program runs, and the directory does not show how it has ended")
            }
        }
    }

    /// Returns whether the absence of the program makes `health` and `ready` fail.
    pub(crate) fn is_down(&self) -> bool {
        matches!(self.program, ProgramState::Crashed | ProgramState::OutOfSight) || self.is_member
    }

    /// Leaves the directory. If this command runs the node, another process can then take over at once.
    pub(crate) async fn close(self) -> Result<(), CliError> {
        Ok(self.opener.shutdown().await?)
    }
}

/// Returns the token of a command. Without one, it has all permissions, so an empty file must not count as none.
fn token(file: Option<&Path>) -> Result<Option<Zeroizing<String>>, CliError> {
    let token = input::token(file)?;
    if let (Some(path), None) = (file, &token) {
        let message = format!(
            "{} has no token: correct the file, or omit `--token-file`",
            path.display()
        );
        return Err(CliError::request("unauthorized", message));
    }
    Ok(token)
}

fn file_in(variable: &str) -> Option<PathBuf> {
    let resolved = concord_input::path::resolve(&std::env::var(variable).ok()?, Origin::Variable);
    Some(PathBuf::from(resolved.ok()?.path)).filter(|path| path.is_file())
}

/// Adds the secrets that the variables of a node supply. One that cannot be read counts as missing: a command may not need
/// it, and a refusal names the variable.
fn with_secrets(mut config: Config) -> Config {
    let (settings, found) = (file_in("CONCORD_CONFIG"), survey(&config));
    config.backup = node_settings::backup_keys(None, settings.as_deref()).unwrap_or_default();
    config.backup.s3 = found
        .bucket_url()
        .and_then(|url| bucket(url, settings.as_deref()).ok()?);
    let secret = file_in("CONCORD_AUDIT_SECRET_FILE").map(|file| concord_input::secret::read_shared(&file));
    if let Some(Ok(secret)) = secret {
        config.audit.insert(AuditConfig::new()).secret = Some(Secret::new(secret.as_str()));
    }
    config
}

/// Returns the folder with the audit log of the program of a directory.
pub(crate) fn audit_dir(path: &Path) -> PathBuf {
    survey(&Config::at(path)).audit_dir()
}

/// Returns the file with the secret of that audit log, if this process has it.
pub(crate) fn audit_secret_file(path: &Path) -> Option<PathBuf> {
    let of_program = survey(&Config::at(path)).audit_secret_file().map(Path::to_owned);
    of_program.or_else(|| file_in("CONCORD_AUDIT_SECRET_FILE"))
}

/// Checks that the token of a command, if it has one, may read the audit log of a directory.
pub(crate) async fn check_auditor(path: &Path, args: &ClientArgs) -> Result<(), CliError> {
    if token(args.token_file.as_deref())?.is_none() {
        return Ok(());
    }
    let directory = Directory::open(path, Opener::Inspect, args.timeout, args.token_file.as_deref()).await?;
    let who = directory.db.whoami().await;
    directory.close().await?;
    match who?.everywhere.covers(Permissions::of(&[Permission::Admin])) {
        true => Ok(()),
        false => Err(CliError::request(
            "forbidden",
            "this token may not read the audit log",
        )),
    }
}

/// `concord accept-move`
pub(crate) fn accept(args: &AcceptMoveArgs) -> Result<(), CliError> {
    let mut out = Out::new(Output::Table);
    let path = args.directory.display();
    let line = if let Some(former) = accept_move(&args.directory)? {
        format!("{path} continues the backups, the archive and the audit log of {former}")
    } else if let Some(folder) = accept_backup_folder(&args.directory)? {
        format!("{path} continues its backups in the folder that is now at {folder}")
    } else {
        format!("{path} has not moved")
    };
    out.line(line)?;
    out.flush()
}

/// `concord console`
pub(crate) async fn console(args: &ConsoleArgs) -> Result<(), CliError> {
    let path = args.dir.as_deref();
    let path = path.ok_or_else(|| {
        CliError::Usage("`console` needs `--dir`. A server has its console at /console".to_owned())
    })?;
    let mut signals = Signals::new()?;
    let secret = format!("{:032x}", u128::from_be_bytes(*concord_kv::interface::random()?));
    let directory = Directory::open(path, Opener::Browse, args.timeout, args.token_file.as_deref()).await?;
    let gateway = match Gateway::start(directory.db.clone(), &secret, args.port).await {
        Ok(gateway) => gateway,
        Err(error) => {
            directory.close().await?;
            return Err(CliError::io(
                format!("cannot listen on 127.0.0.1:{}", args.port),
                error,
            ));
        }
    };
    let mut out = Out::new(Output::Table);
    out.line(format!("http://{}/{secret}/console/", gateway.address()))?;
    out.hint("this address gives access to the data: keep it to yourself. Ctrl-C stops the console")?;
    out.flush()?;
    drop(out);
    tokio::select! {
        biased;
        // The error of a failed node is the result of the command.
        _ = directory.db.stopped() => {}
        _ = signals.next() => {}
    }
    directory.close().await
}
