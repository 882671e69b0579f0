//! Starts the server as a process that keeps nothing of its starter, and tells the starter the result.
//!
//! Until it is ready, the server prints its errors on the starter's standard error.

use std::env;
use std::io::{self, Read as _, Write as _};
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};

use concord_cli::{CliError, ServeArgs};

use crate::os::daemon;

/// What the server writes to its standard output before it closes that.
const READY: &[u8] = b"ready\n";
/// How often a server is started if a signal ends it before it is ready. Clients outlast a later kill too.
const STARTS_MAX: u32 = 3;
/// The variables that the server inherits. They only say where the files of the system are.
const INHERITED: [&str; 4] = ["LD_LIBRARY_PATH", "SSL_CERT_DIR", "SSL_CERT_FILE", "TZDIR"];

/// Returns when a process serves the directory. The end of this process then leaves the server without a parent.
pub(super) fn start(path: &Path, args: &ServeArgs) -> Result<(), CliError> {
    let user = daemon::user_for(path);
    let as_user = user.map(|(user, _)| {
        format!(" as the user of its directory (uid {user}), who must be able to run this program")
    });
    let failed = |error| {
        CliError::io(
            format!(
                "cannot start the server{}",
                as_user.as_deref().unwrap_or_default()
            ),
            error,
        )
    };
    daemon::prepare_for_child();
    let mut starts = 1;
    while let Some(status) = spawn(path, args, user).map_err(failed)? {
        match status.code().and_then(|code| u8::try_from(code).ok()) {
            Some(0) => break,
            Some(code) => return Err(CliError::Exited(code)),
            None if starts < STARTS_MAX => starts += 1,
            None => {
                let reason = format!("it has ended with {status}: check the memory of the machine");
                return Err(failed(io::Error::other(reason)));
            }
        }
    }
    Ok(())
}

/// Starts a server. Returns its status if it has ended before it was ready.
fn spawn(path: &Path, args: &ServeArgs, user: Option<(u32, u32)>) -> io::Result<Option<ExitStatus>> {
    let mut server = Command::new(env::current_exe()?);
    if let Some(user) = user {
        daemon::run_as(&mut server, user);
    }
    let mut server = server
        .arg("serve")
        .arg(path)
        .args(["--detached", "--idle", &format!("{}ms", args.idle.as_millis())])
        .args(args.restart.then_some("--restart"))
        .args(args.for_command.then_some("--for-command"))
        .env_clear()
        .envs(
            INHERITED
                .iter()
                .filter_map(|name| Some((name, env::var_os(name)?))),
        )
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()?;
    let (output, mut said) = (server.stdout.take().expect("the output is a pipe"), Vec::new());
    output.take(READY.len() as u64 + 1).read_to_end(&mut said)?;
    (said != READY).then(|| server.wait()).transpose()
}

/// Replaces this process by the installed program, so that its user, its limits and its service manager stay.
pub(super) fn start_again(program: &Path, path: &Path, args: &ServeArgs, is_restart: bool) -> CliError {
    let mut server = Command::new(program);
    server.arg("serve").arg(path);
    if args.service {
        server.arg("--service");
    } else {
        let mode = if args.detached {
            "--detached"
        } else {
            "--foreground"
        };
        server.args([mode, "--idle", &format!("{}ms", args.idle.as_millis())]);
        server.args(is_restart.then_some("--restart"));
    }
    let error = daemon::replace_process(&mut server);
    tracing::warn!(%error, "cannot start the installed program");
    CliError::io("cannot start the installed program", error)
}

/// Lets the starter end. From here on, only the log shows errors.
pub(super) fn report_ready() -> Result<(), CliError> {
    std::panic::set_hook(Box::new(|panic| tracing::error!("{panic}")));
    // Other clients may wait for this server, also if its starter was killed.
    drop(io::stdout().write_all(READY).and_then(|()| io::stdout().flush()));
    daemon::close_output().map_err(|error| CliError::io("cannot detach the server", error))
}
