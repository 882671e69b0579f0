//! The name and password of a user.

use std::path::PathBuf;

use clap::{Args, ValueHint};

/// The flags for a login with a password.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct UserArgs {
    /// Log in as this user instead of sending a token. The password comes from `--password-file`, the variable
    /// `CONCORD_PASSWORD` or the terminal. Without this flag, the variable `CONCORD_USER` names the user, if the command
    /// has a password and no token.
    #[arg(
        long,
        value_name = "NAME",
        conflicts_with = "token_file",
        help_heading = "Connection"
    )]
    pub(crate) user: Option<String>,
    /// A file with the password of the user.
    #[arg(long, value_name = "PATH", value_hint = ValueHint::FilePath, help_heading = "Connection")]
    pub(crate) password_file: Option<PathBuf>,
}
