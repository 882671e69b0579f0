//! Finds the mistakes that would fail the next start, before a running server ends for it (ADR 143).
//!
//! The process that checks has the user, the mounts and the network of that start: it is the running server, or its successor.

use std::io;
use std::net::{TcpListener, ToSocketAddrs as _};
use std::path::Path;
use std::process::{Command, Stdio};

use concord_cli::{CliError, DirectorySettings};
use concord_kv::Config;
use concord_kv::config::ConfigErrorKind;
use concord_kv::interface::directory::check_server;
use concord_kv::interface::directory::server::ServerRecord;

use super::record::Record;
use crate::os::daemon;

/// Checks that the running server can start again. `running` are its settings.
pub(super) fn restart(
    path: &Path,
    running: &DirectorySettings,
    record: &Record,
    has_node: bool,
) -> Result<(), CliError> {
    // A client starts the next detached server from its own program. Any other server has only this one.
    if !record.is_detached() {
        program(record.program())?;
    }
    let next = match DirectorySettings::load(path) {
        Ok(next) => next,
        // A new program may have new settings. The command has that program, and has found none that it does not know.
        Err(CliError::Config(error))
            if record.has_new_program() && error.kind() == ConfigErrorKind::UnknownKey =>
        {
            return Ok(());
        }
        Err(error) => return Err(error),
    };
    files(&next.config, Some(&running.config))?;
    metrics(next.metrics_address(), running.metrics_address())?;
    // A guest need not be able to own the directory.
    if has_node {
        check_server(&next.config)?;
    }
    Ok(())
}

/// Checks that this process can take the place of the server that runs.
pub(super) fn successor(path: &Path) -> Result<(), CliError> {
    let next = DirectorySettings::load(path)?;
    files(&next.config, None)?;
    let running = ServerRecord::running(path).and_then(|server| server.metrics_listen);
    metrics(next.metrics_address(), running.as_deref())?;
    Ok(check_server(&next.config)?)
}

/// Checks that a service can take the place of the server that runs. That one may have the port for metrics, so the port is
/// left to the start.
pub(super) fn service(path: &Path, running: &ServerRecord) -> Result<(), CliError> {
    let next = DirectorySettings::load(path)?;
    // The successor of a guest is a guest, which needs only the file.
    if running.has_node {
        files(&next.config, None)?;
        check_server(&next.config)?;
    }
    Ok(())
}

fn program(path: &Path) -> Result<(), CliError> {
    let mut command = Command::new(path);
    let status = command.arg("--version").stdout(Stdio::null()).status();
    let error = match status {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => io::Error::other(status.to_string()),
        Err(error) => error,
    };
    Err(CliError::io(
        format!("cannot run the installed program {}", path.display()),
        error,
    ))
}

/// Checks what a start reads or writes outside the store. `running` are the settings of the server, if they are known.
fn files(next: &Config, running: Option<&Config>) -> Result<(), CliError> {
    next.validate()?;
    // A pipe can be read only once, so it is left to the start.
    let key_file = next.backup.encryption_key_file.as_ref();
    if key_file.is_none_or(|file| file.is_file() || !file.exists()) {
        next.backup.encryption_keys()?;
    }
    if let Some(audit) = &next.audit {
        let default = next.data_dir.join("audit");
        folder("audit.dir", audit.dir.as_ref().unwrap_or(&default))?;
    }
    // A server also serves without the folder of its backups. So only a new folder is a mistake of this restart.
    if let Some(dir) = &next.backup.dir
        && running.is_some_and(|running| running.backup.dir != next.backup.dir)
    {
        folder("backup.dir", dir)?;
    }
    Ok(())
}

/// Checks that this process can write a folder, or create it.
fn folder(setting: &str, path: &Path) -> Result<(), CliError> {
    let existing = path.ancestors().find(|path| path.exists()).unwrap_or(path);
    let what = || {
        format!(
            "cannot write {setting} ({}): let the user of the data directory write it",
            path.display()
        )
    };
    daemon::check_folder(existing).map_err(|error| CliError::io(what(), error))
}

/// Checks that the address for metrics is free. `own` is the one on which the running server listens.
fn metrics(next: Option<&str>, own: Option<&str>) -> Result<(), CliError> {
    let Some(next) = next else {
        return Ok(());
    };
    let port = |address: &str| Some(address.to_socket_addrs().ok()?.next()?.port());
    match TcpListener::bind(next) {
        Ok(_) => Ok(()),
        // The server releases its own port before the start.
        Err(error) if error.kind() == io::ErrorKind::AddrInUse && own.and_then(port) == port(next) => Ok(()),
        Err(error) => Err(CliError::io(
            format!("cannot listen on metrics.listen ({next})"),
            error,
        )),
    }
}
