//! Tests of whole nodes with a network in memory, simulated disks and paused time: formation, failover, snapshots, and all
//! membership changes.
//!
//! Not here: random faults and schedules (`concord-sim`), real sockets (`concord-net`).

#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "helpers of tests fail by panicking"
)]

mod discovery;
mod disk_size;
mod far;
mod formation;
mod full_disk;
mod harness;
mod images;
mod life_cycle;
mod lone_write;
mod loss;
mod membership;
mod moved;
mod network;
mod newer_wire;
mod old_peers;
mod quotas;
mod replicas;
mod replication;
mod restarts;
mod returns;
mod rolling;
mod shared_syncs;
mod slow_transfer;
mod versions;
mod voters;
