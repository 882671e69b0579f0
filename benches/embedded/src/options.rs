//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use crate::workload::{Outcome, operations};

pub(crate) const HELP: &str = "\
Measures a table of typed rows in Concord, redb and SQLite, in turns. Exits with 1 if an answer is wrong.

  --seconds S        the length of each measurement (default: 1)
  --rounds N         how often each store has its turn; the table shows medians (default: 3)
  --only TEXT        only the operations whose names contain this text, such as \"put, 64\";
                     or \"processes\" for only the table of eight processes;
                     or \"threads\" for Concord's gets on one thread and on two, by the kind of caller
  --stores LIST      some of concord,redb,sqlite,sqlite-async (behind spawn_blocking);
                     concord-3 for three nodes; concord-shared for an owner
  --hiqlite PROGRAM  compares three nodes of Concord with three of hiqlite; xtask supplies the program
  --dir DIRECTORY    for temporary data, on the disk to measure (default: the directory of this program)";

/// The value of `--only` for the table of several processes.
pub(crate) const PROCESSES: &str = "processes";
/// The value of `--only` for the table of one and two threads.
pub(crate) const THREADS: &str = "threads";

#[derive(Clone, Debug)]
pub(crate) enum Kind {
    Concord { nodes: usize },
    Shared,
    Redb,
    Sqlite,
    SqliteAsync,
    Hiqlite { program: PathBuf },
}

impl Kind {
    fn parse(name: &str) -> Outcome<Self> {
        match name {
            "concord" => Ok(Self::Concord { nodes: 1 }),
            "concord-3" => Ok(Self::Concord { nodes: 3 }),
            "concord-shared" => Ok(Self::Shared),
            "redb" => Ok(Self::Redb),
            "sqlite" => Ok(Self::Sqlite),
            "sqlite-async" => Ok(Self::SqliteAsync),
            _ => Err(format!("`{name}` is not a store").into()),
        }
    }

    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Concord { nodes: 1 } => "Concord",
            Self::Concord { .. } => "Concord, three nodes",
            Self::Shared => "Concord, shared",
            Self::Redb => "redb",
            Self::Sqlite => "SQLite",
            Self::SqliteAsync => "SQLite behind spawn_blocking",
            Self::Hiqlite { .. } => "hiqlite, three nodes",
        }
    }
}

#[derive(Debug)]
pub(crate) struct Options {
    pub(crate) length: Duration,
    pub(crate) rounds: std::num::NonZeroUsize,
    pub(crate) only: String,
    pub(crate) stores: Vec<Kind>,
    pub(crate) directory: PathBuf,
}

impl Options {
    pub(crate) fn parse(mut words: impl Iterator<Item = String>) -> Outcome<Self> {
        let mut options = Self {
            length: Duration::from_secs(1),
            rounds: 3.try_into()?,
            only: String::new(),
            stores: vec![
                Kind::Concord { nodes: 1 },
                Kind::Redb,
                Kind::Sqlite,
                Kind::SqliteAsync,
            ],
            directory: std::env::current_exe()?.with_file_name(""),
        };
        while let Some(flag) = words.next() {
            options
                .set(&flag, words.next())
                .map_err(|error| format!("{flag}: {error}; see --help"))?;
        }
        Ok(options)
    }

    /// Whether to compare several processes: if they are asked for, or in a whole comparison with SQLite.
    pub(crate) fn has_processes(&self) -> bool {
        let has_sqlite = self.stores.iter().any(|kind| matches!(kind, Kind::Sqlite));
        self.only == PROCESSES || (self.only.is_empty() && has_sqlite)
    }

    fn set(&mut self, flag: &str, value: Option<String>) -> Outcome<()> {
        let value = value.ok_or("the value is missing");
        match flag {
            "--seconds" => self.length = Duration::try_from_secs_f64(value?.parse()?)?,
            "--rounds" => self.rounds = value?.parse()?,
            "--only" => {
                self.only = value?;
                let is_table = self.only == PROCESSES || self.only == THREADS;
                if !is_table && operations(&self.only).next().is_none() {
                    return Err("no operation has this text".into());
                }
            }
            "--stores" => self.stores = value?.split(',').map(Kind::parse).collect::<Outcome<_>>()?,
            "--hiqlite" => {
                let program = value?.into();
                self.stores = vec![Kind::Concord { nodes: 3 }, Kind::Hiqlite { program }];
            }
            "--dir" => self.directory = value?.into(),
            _ => return Err("unknown option".into()),
        }
        Ok(())
    }
}
