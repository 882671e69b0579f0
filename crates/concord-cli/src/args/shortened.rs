//! The program with only one command, for the commands that start other programs.
//!
//! The definitions of all commands take 2 MiB, and over half of the instructions of such a start.

use std::ffi::OsString;

use clap::{Args as _, Command};

use super::directory::with_dir;
use super::{BeforeArgs, LockArgs, MirrorArgs, RunArgs};

/// Returns the program with the first of these commands that the words name. If it accepts them, the whole program reads them
/// alike. Its errors and its help are not for users.
pub(crate) fn shortened(words: impl IntoIterator<Item = OsString>) -> Option<Command> {
    let command = words.into_iter().find_map(|word| match word.to_str()? {
        "run" => Some(RunArgs::augment_args(Command::new("run"))),
        "mirror" => Some(MirrorArgs::augment_args(Command::new("mirror"))),
        "lock" => Some(LockArgs::augment_args(Command::new("lock"))),
        _ => None,
    })?;
    let program = BeforeArgs::augment_args(Command::new("concord"));
    Some(program.subcommand(with_dir(command)).subcommand_required(true))
}
