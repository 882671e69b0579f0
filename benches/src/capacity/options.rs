//! The command line of the measurement.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum, value_parser};

use crate::compare::StoreKind;

/// The largest size of a store, in MiB.
const MIB_MAX: u64 = 1 << 20;

/// Measures memory, disk, restart, snapshot and catch-up of large stores, on Concord and on etcd.
///
/// The default sizes need 20 GiB of memory and 40 GB of disk. Every answer is checked. Exits with 1 if a part failed.
/// Needs Linux.
#[derive(Clone, Debug, Parser)]
#[command(name = "concord-bench capacity", bin_name = "concord-bench capacity", version)]
pub struct CapacityOptions {
    /// The parts to measure.
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "kubernetes,small-put,one,three"
    )]
    pub parts: Vec<Part>,
    /// The stores to measure: concord, etcd.
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "concord,etcd",
        hide_possible_values = true
    )]
    pub stores: Vec<StoreKind>,
    /// Keys and values of the part `one`, in MiB.
    #[arg(long, default_value_t = 8_192, value_parser = value_parser!(u64).range(1..=MIB_MAX))]
    pub one_mib: u64,
    /// Keys and values of the part `three`, in MiB.
    #[arg(long, default_value_t = 4_096, value_parser = value_parser!(u64).range(1..=MIB_MAX))]
    pub three_mib: u64,
    /// The objects in a list, if the store has so many.
    #[arg(long, default_value_t = 100_000, value_parser = value_parser!(u32).range(1..))]
    pub listed: u32,
    /// Other keys and values of the part `small-put`, in MiB.
    #[arg(long, default_value_t = 2_048, value_parser = value_parser!(u64).range(1..=MIB_MAX))]
    pub beside_mib: u64,
    /// The puts of the part `small-put`.
    #[arg(long, default_value_t = 20_000, value_parser = value_parser!(u32).range(1..))]
    pub puts: u32,
    /// The objects of the part `kubernetes`.
    #[arg(long, default_value_t = 34_000, value_parser = value_parser!(u32).range(1..))]
    pub objects: u32,
    /// The time limit of one part on one store.
    #[arg(long, default_value_t = 900)]
    pub seconds_max: u32,
    /// The program `concord`, unless it is beside this program or on PATH.
    #[arg(long)]
    pub concord: Option<PathBuf>,
    /// The program `etcd`, unless it is on PATH.
    #[arg(long)]
    pub etcd: Option<PathBuf>,
    /// The directory for temporary data, on the disk to measure. Default: the directory of this program.
    #[arg(long)]
    pub dir: Option<PathBuf>,
}

/// A measurement that starts its own nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// The memory of three nodes with objects like the ConfigMaps and Events of Kubernetes.
    Kubernetes,
    /// The bytes that one node writes for a small put beside other data.
    SmallPut,
    /// One node with objects of 2 to 10 KiB.
    One,
    /// Three nodes with such objects.
    Three,
}

impl CapacityOptions {
    pub(super) fn time_limit(&self) -> Duration {
        Duration::from_secs(self.seconds_max.into())
    }
}
