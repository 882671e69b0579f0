//! What a command wants of a directory, and how it gets that if no owner runs.

use std::path::Path;

use concord_node::config::Config;
use concord_node::directory::{self, Opener, ProgramState, Refusal, Survey, Time};

use super::directory::{Directory, RECORD};
use crate::concord::Concord;

/// What a command does.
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

/// A directory that a command has opened.
#[derive(Debug)]
#[non_exhaustive]
pub struct Opened {
    /// The handle.
    pub db: Concord,
    /// The state of the program at that moment.
    pub program: ProgramState,
    /// Whether the command has loaded the store only to read it.
    pub is_reader: bool,
    /// What its user must know about the answers.
    pub notes: Vec<String>,
}

/// How a process uses a directory without an owner.
pub(super) enum Way {
    Own,
    Read(Time),
}

impl Intent {
    /// Chooses how a command gets what it wants.
    pub(super) fn way(self, survey: &Survey) -> Result<Way, Refusal> {
        let time = match self {
            Self::Write => return survey.to_own().map(|_| Way::Own),
            // It may run for days.
            Self::Follow if survey.blocks_program() => Time::Stored,
            _ if (self == Self::Browse || self.is_audited(survey)) && survey.to_own().is_ok() => {
                return Ok(Way::Own);
            }
            Self::Read { .. } => Time::Present,
            Self::ReadPast { .. } => Time::Past,
            Self::Backup { .. } | Self::Inspect | Self::Follow | Self::Browse => Time::Stored,
        };
        survey.check_read()?;
        match survey.member_by().and(survey.to_own().err()) {
            Some(mut refusal) if !self.accepts_old() => {
                refusal.reason += ". With `--consistency eventual`, `get`, `scan`, `query` and `backup create --to` read \
                                   its data, which may be old";
                Err(refusal)
            }
            Some(_) | None => Ok(Way::Read(time)),
        }
    }

    const fn accepts_old(self) -> bool {
        match self {
            Self::Read { accepts_old } | Self::ReadPast { accepts_old } | Self::Backup { accepts_old } => {
                accepts_old
            }
            Self::Inspect => true,
            Self::Write | Self::Follow | Self::Browse => false,
        }
    }

    /// Returns whether the program would record this read in its audit log.
    fn is_audited(self, survey: &Survey) -> bool {
        match self {
            Self::Backup { .. } => survey.audit().is_some(),
            Self::Read { .. } | Self::ReadPast { .. } | Self::Follow | Self::Browse => {
                survey.audit() == Some(true)
            }
            Self::Write | Self::Inspect => false,
        }
    }

    /// Returns whether its reader must give way to each later owner. Any other command shows one state.
    pub(super) const fn follows(self) -> bool {
        matches!(self, Self::Follow | Self::Browse)
    }

    /// Returns what the user of a reader must know.
    pub(super) fn notes(self, survey: &Survey) -> Vec<String> {
        let mut notes = Vec::new();
        if let Some(setting) = survey.member_by() {
            notes.push(format!(
                "no program runs, and the directory belongs to the member of a cluster ({setting}): its data may be old"
            ));
        }
        if self.follows() {
            notes.push("no program runs: no key and no lease expires until a process writes".to_owned());
        }
        match survey.to_own() {
            Err(refusal) if self == Self::Browse => {
                notes.push(format!(
                    "this process only reads the directory, because {}",
                    refusal.reason
                ));
            }
            Err(refusal) if self.is_audited(survey) => {
                notes.push(format!(
                    "the audit log does not record this read. This process cannot own the directory, because {}",
                    refusal.reason
                ));
            }
            Ok(_) if self.is_audited(survey) => {
                notes.push(
                    "the audit log does not record this read, because its line would keep the program from starting"
                        .to_owned(),
                );
            }
            Ok(_) | Err(_) => {}
        }
        notes
    }
}

/// Looks at the directory of `config` for a command, and changes nothing.
pub fn survey(config: &Config) -> Survey {
    Directory::at(&config.data_dir).survey(config, Opener::Command)
}

/// Returns whether a process with these settings stands in for the program of its directory.
pub fn stands_in(config: &Config) -> bool {
    if !config.stands_in && !config.is_on_demand {
        return false;
    }
    let found = survey(config);
    // A first start may have been killed before it has recorded its settings.
    let was_last_to_start = || Directory::at(&config.data_dir).record().is_on_demand;
    let is_program = config.is_on_demand && found.is_on_demand().unwrap_or_else(was_last_to_start);
    found.has_store() && !is_program
}

/// Records that an operator has made a stopped directory a cluster of one node, so that commands may own it.
///
/// # Errors
///
/// The error of the disk.
pub fn forget_cluster(data_dir: &Path) -> std::io::Result<()> {
    match std::fs::remove_file(data_dir.join(RECORD)) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => directory::forget_cluster(data_dir),
    }
}
