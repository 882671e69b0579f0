//! The names that release 0.7 has given to the commands among the openers. Nothing in Concord decides by them.

use concord_node::OpenError;
use concord_node::config::Config;
use concord_node::directory::Opener;

use super::Opened;
use crate::concord::Concord;

/// What a command does. New code uses [`Opener`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Intent {
    /// It may change the store, or the backups.
    Write,
    /// It reads one state.
    Read {
        /// Whether that state may be stale.
        accepts_old: bool,
    },
    /// It reads the state at a revision or a time.
    ReadPast {
        /// Whether that state may be stale.
        accepts_old: bool,
    },
    /// It copies one state completely, which an audit log records.
    Backup {
        /// Whether that state may be stale.
        accepts_old: bool,
    },
    /// It reads changes until it is stopped.
    Follow,
    /// It describes the node, and reads no key.
    Inspect,
    /// It writes if it may, and otherwise follows: the console.
    Browse,
}

impl Concord {
    /// Does the same as [`Concord::open_as`].
    #[doc(hidden)]
    pub async fn open_for(config: Config, intent: Intent) -> Result<Opened, OpenError> {
        let opener = match intent {
            Intent::Write => Opener::Command,
            Intent::Read { accepts_old } => Opener::Read { accepts_old },
            Intent::ReadPast { accepts_old } => Opener::ReadPast { accepts_old },
            Intent::Backup { accepts_old } => Opener::Backup { accepts_old },
            Intent::Follow => Opener::Follow,
            Intent::Inspect => Opener::Inspect,
            Intent::Browse => Opener::Browse,
        };
        Self::open_as(config, opener).await
    }
}
