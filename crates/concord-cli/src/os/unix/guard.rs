//! The guard: a second process that kills the job if the holder of the lock is killed (ADR 109). It needs Linux.
//!
//! ```text
//!   holder ── starts ──▶ guard ── starts ──▶ command ──▶ further processes
//!      ◀──── reports ────  └─ adopts and reaps all processes of the job
//! ```
//!
//! The holder decides, and sends the signals. It writes one byte to let the command start, and a second one to leave
//! daemons alone. If its socket closes before the second byte, the guard kills the job.

use std::convert::Infallible;
use std::ffi::OsStr;
use std::os::unix::net::{self, SocketAddr};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command, ExitCode};
use std::time::Duration;
use std::{env, fs, io};

use rustix::process::{self, Pid};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::unix::OwnedWriteHalf;
use tokio::net::{UnixListener, UnixStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

use super::descendants::Descendants;
use super::job::{Job, started_by};
use super::{Signals, helper, pause, system_signal};
use crate::os::{Outcome, huge_pages};

/// The name of the process. It lacks the word `concord`, so that a kill by that name spares the guard.
const NAME: &str = "job-guard";
/// How long the guard may take to connect.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A message of the guard. Both sides are the same program, so the format has no version.
#[derive(Clone, Copy, Debug)]
pub(super) enum Report {
    Started(Pid),
    /// The command did not start, with this error number.
    Failed(i32),
    Exited(Outcome),
    OnlyDaemonsLeft,
}

impl Report {
    async fn send(self, holder: &mut OwnedWriteHalf) -> io::Result<()> {
        let line = match self {
            Self::Started(pid) => format!("started {}\n", pid.as_raw_pid()),
            Self::Failed(number) => format!("failed {number}\n"),
            Self::Exited(Outcome::Exited(code)) => format!("exited {code}\n"),
            Self::Exited(Outcome::Killed(signal)) => format!("killed {signal}\n"),
            Self::OnlyDaemonsLeft => "daemons\n".to_owned(),
        };
        holder.write_all(line.as_bytes()).await
    }

    fn parse(line: &str) -> Option<Self> {
        Some(match line.split_once(' ').unwrap_or((line, "")) {
            ("started", pid) => Self::Started(Pid::from_raw(pid.parse().ok()?)?),
            ("failed", number) => Self::Failed(number.parse().ok()?),
            ("exited", code) => Self::Exited(Outcome::Exited(code.parse().ok()?)),
            ("killed", signal) => Self::Exited(Outcome::Killed(signal.parse().ok()?)),
            ("daemons", _) => Self::OnlyDaemonsLeft,
            _ => return None,
        })
    }
}

/// The guard as the holder sees it. Dropping this value kills the job.
#[derive(Debug)]
pub(super) struct Guard {
    process: Child,
    reports: Lines<BufReader<UnixStream>>,
}

impl Guard {
    /// Starts a guard, which starts the command. After an error, the command has not started.
    ///
    /// The inner error is a signal, such as Ctrl-C, that has ended the guard first.
    pub(super) async fn start(command: &Command) -> io::Result<Result<Self, Outcome>> {
        let mut random = [0; 16];
        getrandom::fill(&mut random).map_err(|error| io::Error::other(error.to_string()))?;
        let socket = format!("{:x}", u128::from_le_bytes(random));
        let listener = net::UnixListener::bind_addr(&address(socket.as_ref())?)?;
        listener.set_nonblocking(true)?;
        let (listener, mut exits) = (UnixListener::from_std(listener)?, signal(SignalKind::child())?);
        // This path also works after an upgrade has replaced the program.
        let mut launcher = Command::new("/proc/self/exe");
        launcher.arg0(NAME).arg(socket);
        let mut process = helper::spawn(&mut started_by(launcher, command))?;
        let pid = Pid::from_child(&process);
        let connected = timeout(START_TIMEOUT, async {
            while process.try_wait()?.is_none() {
                tokio::select! {
                    biased;
                    // Connections of other processes must not hide an exit.
                    _ = exits.recv() => {}
                    accepted = listener.accept() => {
                        let (mut stream, _) = accepted?;
                        if peer_of(&stream) == Some(pid) {
                            return stream.write_u8(0).await.map(|()| stream);
                        }
                    }
                }
            }
            Err(io::Error::other("its process has exited"))
        });
        match connected.await.unwrap_or_else(|late| Err(late.into())) {
            Ok(stream) => {
                let reports = BufReader::new(stream).lines();
                Ok(Ok(Self { process, reports }))
            }
            Err(error) => {
                let status = process.try_wait().ok().flatten();
                process.kill().and_then(|()| process.wait()).ok();
                let signal = status.and_then(|status| u8::try_from(status.signal()?).ok());
                signal.map(|signal| Err(Outcome::Killed(signal))).ok_or(error)
            }
        }
    }

    pub(super) fn pid(&self) -> Pid {
        Pid::from_child(&self.process)
    }

    /// Returns the next report, or `None` if the guard exits. It can be cancelled.
    pub(super) async fn next(&mut self) -> Option<Report> {
        Report::parse(&self.reports.next_line().await.ok()??)
    }

    /// Tells the guard to exit, and to leave the remaining processes alone.
    pub(super) async fn release(&mut self) {
        // This fails only if the guard has exited.
        self.reports.get_mut().write_u8(0).await.ok();
    }

    /// Waits for a guard that is exiting. Its children are then children of this process.
    pub(super) fn join(mut self) {
        drop(self.reports);
        // This fails if the guard is already reaped.
        self.process.wait().ok();
    }
}

/// Does the work of the guard if this process was started as one.
pub(crate) fn run_if_guard() -> Option<ExitCode> {
    let mut words = env::args_os();
    words.next().filter(|name| name == NAME)?;
    huge_pages::suspend();
    let (socket, mut command) = (words.next()?, Command::new(words.next()?));
    command.args(words);
    // Without this, `ps` shows the name `exe`.
    fs::write("/proc/self/comm", NAME).ok();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let outcome = runtime.and_then(|runtime| runtime.block_on(serve(&socket, command)));
    Some(outcome.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS))
}

async fn serve(socket: &OsStr, command: Command) -> io::Result<()> {
    helper::allow_stops()?;
    let stream = net::UnixStream::connect_addr(&address(socket)?)?;
    stream.set_nonblocking(true)?;
    let stream = UnixStream::from_std(stream)?;
    let holder = peer_of(&stream).filter(|peer| process::getppid() == Some(*peer));
    let holder = holder.ok_or(io::ErrorKind::PermissionDenied)?;
    let (mut orders, mut reports) = stream.into_split();
    let (mut job, signals) = (Job::new()?, Signals::listen_for_job()?);
    let descendants = Descendants::adopt();
    orders.read_u8().await?;
    let command = match job.start(command) {
        Ok(command) => command,
        Err(error) => {
            let number = error.raw_os_error().unwrap_or_default();
            return Report::Failed(number).send(&mut reports).await;
        }
    };
    // The command stays in the process group of the holder. A kill of that group must not reach the guard.
    process::setsid().ok();
    let outcome = tokio::select! {
        biased;
        // The end of the holder comes before all other work.
        release = orders.read_u8() => release.map(drop),
        ended = report(&mut job, command, &mut reports) => ended,
        never = relay(signals, holder) => match never {},
        never = pause::follow(holder, descendants) => match never {},
    };
    if outcome.is_err() {
        job.kill_all().await;
    }
    outcome
}

/// Reports the progress of the job until no process is left.
async fn report(job: &mut Job, command: Pid, holder: &mut OwnedWriteHalf) -> io::Result<()> {
    Report::Started(command).send(holder).await?;
    Report::Exited(job.exited().await).send(holder).await?;
    // Only the process that reaps can tell this reliably.
    job.ended_except_daemons().await;
    Report::OnlyDaemonsLeft.send(holder).await?;
    job.ended().await;
    Ok(())
}

/// Passes signals on to the holder. A command that signals its parent means the holder.
async fn relay(mut signals: Signals, holder: Pid) -> Infallible {
    loop {
        let signal = system_signal(signals.next().await);
        if process::getppid() == Some(holder) {
            process::kill_process(holder, signal).ok();
        }
    }
}

fn peer_of(stream: &UnixStream) -> Option<Pid> {
    Pid::from_raw(stream.peer_cred().ok()?.pid()?)
}

/// An abstract address needs no writable directory, and leaves no file behind.
#[cfg(target_os = "linux")]
fn address(name: &OsStr) -> io::Result<SocketAddr> {
    <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name.as_encoded_bytes())
}

#[cfg(not(target_os = "linux"))]
fn address(_: &OsStr) -> io::Result<SocketAddr> {
    Err(io::ErrorKind::Unsupported.into())
}
