//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use crate::workload::{Outcome, operations};

pub(crate) const HELP: &str = "\
Measures a table of typed rows in Concord, redb and SQLite, in turns. Exits with 1 if an answer is wrong.

  --seconds S        the length of each measurement (default: 1)
  --rounds N         how often each store has its turn; the table shows medians (default: 3)
  --only TEXT        only the operations whose names contain this text, such as \"put, 64\"
  --stores LIST      some of concord,redb,sqlite; or concord-3 for three nodes
  --hiqlite PROGRAM  compares three nodes of Concord with three of hiqlite; xtask supplies the program
  --dir DIRECTORY    for temporary data, on the disk to measure (default: the directory of this program)";

#[derive(Clone, Debug)]
pub(crate) enum Kind {
    Concord { nodes: usize },
    Redb,
    Sqlite,
    Hiqlite { program: PathBuf },
}

impl Kind {
    fn parse(name: &str) -> Outcome<Self> {
        match name {
            "concord" => Ok(Self::Concord { nodes: 1 }),
            "concord-3" => Ok(Self::Concord { nodes: 3 }),
            "redb" => Ok(Self::Redb),
            "sqlite" => Ok(Self::Sqlite),
            _ => Err(format!("`{name}` is not a store").into()),
        }
    }

    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Concord { nodes: 1 } => "Concord",
            Self::Concord { .. } => "Concord, three nodes",
            Self::Redb => "redb",
            Self::Sqlite => "SQLite",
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
            stores: vec![Kind::Concord { nodes: 1 }, Kind::Redb, Kind::Sqlite],
            directory: std::env::current_exe()?.with_file_name(""),
        };
        while let Some(flag) = words.next() {
            options
                .set(&flag, words.next())
                .map_err(|error| format!("{flag}: {error}; see --help"))?;
        }
        Ok(options)
    }

    fn set(&mut self, flag: &str, value: Option<String>) -> Outcome<()> {
        let value = value.ok_or("the value is missing");
        match flag {
            "--seconds" => self.length = Duration::try_from_secs_f64(value?.parse()?)?,
            "--rounds" => self.rounds = value?.parse()?,
            "--only" => {
                self.only = value?;
                operations(&self.only)
                    .next()
                    .ok_or("no operation has this text")?;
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
