//! Starts the helper processes of a job while the terminal can stop their process group (ADR 109).
//!
//! Linux suspends a parent until its child has loaded the program. If Ctrl-Z stopped the child before that, the parent
//! could neither stop nor continue, and the shell would wait for it forever.

use std::io;
use std::process::{Child, Command};

use nix::sys::signal::{SigSet, SigmaskHow, Signal};

use crate::os::huge_pages;

/// Starts a process with the stop signals of the terminal blocked. They stay blocked in it until [`allow_stops`].
pub(super) fn spawn(command: &mut Command) -> io::Result<Child> {
    let before = stop_signals().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
    let child = huge_pages::with_original(|| command.spawn());
    // This fails only for an invalid argument.
    before.thread_set_mask().ok();
    child
}

/// Lets the terminal stop this helper process, and the processes that it starts.
pub(super) fn allow_stops() -> io::Result<()> {
    Ok(stop_signals().thread_unblock()?)
}

/// Ctrl-Z, and a read or a write of the terminal in the background.
fn stop_signals() -> SigSet {
    Signal::SIGTSTP | Signal::SIGTTIN | Signal::SIGTTOU
}
