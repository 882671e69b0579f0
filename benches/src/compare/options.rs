//! The command line of the comparison.

use std::path::PathBuf;

use clap::{Parser, ValueEnum};

use crate::load::seconds;

/// Measures Concord, etcd and Redis on this machine, one after the other, and prints a table.
///
/// All of them sync each write to the disk. A store that is not installed is left out. Exits with 1 if an operation
/// failed; a store that fails has no rate.
#[derive(Clone, Debug, Parser)]
#[command(name = "concord-bench compare", bin_name = "concord-bench compare", version)]
pub struct CompareOptions {
    /// The stores to measure.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "concord,etcd,redis")]
    pub stores: Vec<StoreKind>,
    /// Length of each measurement.
    #[arg(long, default_value_t = 3.0, value_parser = seconds)]
    pub seconds: f64,
    /// Measures only briefly, for a first impression within a minute.
    #[arg(long, conflicts_with = "seconds")]
    pub quick: bool,
    /// The program `concord`, unless it is beside this program or on PATH.
    #[arg(long)]
    pub concord: Option<PathBuf>,
    /// The program `etcd`, unless it is on PATH.
    #[arg(long)]
    pub etcd: Option<PathBuf>,
    /// The program `redis-server`, unless it is on PATH.
    #[arg(long)]
    pub redis: Option<PathBuf>,
    /// The directory for temporary data, on the disk to measure. Default: the directory of this program.
    #[arg(long)]
    pub dir: Option<PathBuf>,
}

/// A store that can be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum StoreKind {
    /// Over HTTP, and over its port for clients of etcd.
    Concord,
    /// Over gRPC.
    Etcd,
    /// With an append-only file that it syncs for each write. One node only.
    Redis,
}

impl StoreKind {
    /// Returns the name for people.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Concord => "Concord",
            Self::Etcd => "etcd",
            Self::Redis => "Redis",
        }
    }

    /// Returns the name of the server program.
    pub(super) const fn program(self) -> &'static str {
        match self {
            Self::Concord => "concord",
            Self::Etcd => "etcd",
            Self::Redis => "redis-server",
        }
    }

    /// Returns the flag that names the program.
    pub(crate) const fn flag(self) -> &'static str {
        match self {
            Self::Concord => "--concord",
            Self::Etcd => "--etcd",
            Self::Redis => "--redis",
        }
    }
}

impl CompareOptions {
    /// Returns the length of each measurement, in seconds.
    pub(super) fn length(&self) -> f64 {
        if self.quick { 0.5 } else { self.seconds }
    }

    /// Returns the program that the user named for a store.
    pub(super) fn named(&self, kind: StoreKind) -> Option<&PathBuf> {
        match kind {
            StoreKind::Concord => self.concord.as_ref(),
            StoreKind::Etcd => self.etcd.as_ref(),
            StoreKind::Redis => self.redis.as_ref(),
        }
    }
}
