//! Tells whether a signal went to the whole process group of the holder, as Ctrl-C, `kill %1` and systemd send it.
//!
//! The processes of the job in that group then have it already. No system call tells this, so an idle shell in the group
//! notes what it receives (ADR 109).

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::Pid;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout};

use super::helper;
use crate::os::Signal;

/// Prints the number of each request to end, and an empty line for each line of input. A signal can make `read` fail.
const SCRIPT: &str = r#"trap '' USR1 USR2 ALRM; for n in 1 2 3 15; do trap "echo $n; again=1" $n; done
while again=; read -r line && echo || [ "$again" ]; do :; done"#;
/// systemd and `timeout` signal the holder first, and the other processes within this time.
const SENDER_DELAY: Duration = Duration::from_millis(50);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// For how long a signal to the holder alone counts as a copy of one to the group. The guard relays such a copy.
const COPY_WITHIN: Duration = Duration::from_secs(1);

/// Who has received a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    HolderOnly,
    Group,
    /// It repeats one that was reported as [`Self::Group`].
    Duplicate,
}

/// The shell that notes the signals of the group. Dropping this value ends it.
#[derive(Debug)]
pub(super) struct GroupSignals {
    shell: Child,
    lines: Lines<BufReader<UnixStream>>,
    /// The signals of the shell that the holder has not asked about.
    received: Vec<u8>,
    reported: Vec<(Signal, Instant)>,
}

impl GroupSignals {
    /// Returns when the shell notes signals.
    pub(super) async fn start() -> io::Result<Self> {
        let (ours, theirs) = net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let lines = BufReader::new(UnixStream::from_std(ours)?).lines();
        let shell = helper::spawn(
            Command::new("/bin/sh")
                .args(["-c", SCRIPT, "job-signals"])
                .env_clear()
                .stdin(OwnedFd::from(theirs.try_clone()?))
                .stdout(OwnedFd::from(theirs))
                .stderr(Stdio::null()),
        )?;
        let mut signals = Self {
            shell,
            lines,
            received: Vec::new(),
            reported: Vec::new(),
        };
        timeout(ANSWER_TIMEOUT, signals.collect()).await??;
        Ok(signals)
    }

    pub(super) fn pid(&self) -> Pid {
        Pid::from_child(&self.shell)
    }

    /// Classifies a request to end that the holder has just received. After an error, this value is of no more use.
    pub(super) async fn delivery_of(&mut self, signal: Signal) -> io::Result<Delivery> {
        self.reported.retain(|(_, at)| at.elapsed() < COPY_WITHIN);
        sleep(SENDER_DELAY).await;
        timeout(ANSWER_TIMEOUT, self.collect()).await??;
        if self.received.contains(&signal.number()) {
            self.received.retain(|number| *number != signal.number());
            self.reported.push((signal, Instant::now()));
            return Ok(Delivery::Group);
        }
        Ok(
            match self.reported.iter().any(|(earlier, _)| *earlier == signal) {
                true => Delivery::Duplicate,
                false => Delivery::HolderOnly,
            },
        )
    }

    /// Reads all signals that the shell has received until now.
    async fn collect(&mut self) -> io::Result<()> {
        self.lines.get_mut().write_u8(b'\n').await?;
        loop {
            let line = self.lines.next_line().await?;
            match line.ok_or(io::ErrorKind::UnexpectedEof)?.parse() {
                Ok(number) => self.received.push(number),
                Err(_) => return Ok(()),
            }
        }
    }
}

impl Drop for GroupSignals {
    fn drop(&mut self) {
        // The job may have reaped the shell, and another process may have its id.
        if matches!(self.shell.try_wait(), Ok(None)) {
            self.shell.kill().and_then(|()| self.shell.wait()).ok();
        }
    }
}
