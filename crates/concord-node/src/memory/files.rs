//! A data directory in memory, such as one on `tmpfs`. Its files get a part of the memory, and the plan gets the rest.
//!
//! ```text
//!   | the node: the plan of a smaller memory | two snapshots | the log | further files |
//! ```
//!
//! The log and the snapshots are sized to fit into that part. Beyond it, the directory behaves like a full disk (ADR 94).

mod disk;

use std::sync::Arc;

use concord_core::memory::node_memory_bytes;
use concord_raft::limits::LOG_SEGMENT_BYTES_MIN;
use concord_raft::os::usable_memory_bytes;
use concord_raft::ports::Disk;

use self::disk::{LimitedDisk, Space};
use crate::configuration::config::Config;
use crate::os::{file_system_bytes, files_take_memory};
use crate::surroundings::{Surroundings, System};

const MIB: u64 = 1 << 20;

/// Returns what the files leave to the node. They get at least four times the capacity of that rest.
fn node_bytes(memory_bytes: u64) -> u64 {
    (memory_bytes / 2).min(memory_bytes.saturating_add(256 * MIB) / 3)
}

/// The operating system, with a data directory in memory.
#[derive(Debug)]
pub(crate) struct FilesInMemory {
    node_bytes: u64,
    files_bytes: u64,
    space: Arc<Space>,
}

impl FilesInMemory {
    /// Returns the memory that the node shares with its files. `None`: they are on a disk, or the memory is unknown.
    pub(crate) fn memory_with_files(config: &Config) -> Option<u64> {
        let system = usable_memory_bytes();
        match config.files_in_memory {
            Some(true) => node_memory_bytes(config.memory_bytes, system),
            Some(false) => None,
            None => system.filter(|bytes| files_take_memory(&config.data_dir, *bytes)),
        }
    }

    /// Returns the part of the memory that the files get. `None`: they are on a disk, or the memory is unknown.
    pub(crate) fn files_bytes_of(config: &Config) -> Option<u64> {
        Self::memory_with_files(config).map(|memory_bytes| memory_bytes - node_bytes(memory_bytes))
    }

    /// Lowers the sizes of the log in `config`. Returns `None` if the directory is on a disk, or the memory is unknown.
    pub(crate) fn fit(config: &mut Config) -> Option<Self> {
        let memory_bytes = Self::memory_with_files(config)?;
        let node_bytes = node_bytes(memory_bytes);
        let files_bytes = memory_bytes - node_bytes;
        config.fix_stated_sizes();
        let (log, snapshot) = (&mut config.log, &mut config.snapshot);
        log.segment_bytes = log
            .segment_bytes
            .min((files_bytes / 64).max(LOG_SEGMENT_BYTES_MIN));
        snapshot.after_bytes = snapshot.after_bytes.min(files_bytes / 8);
        snapshot.log_bytes_kept = snapshot.log_bytes_kept.min(files_bytes / 32);
        tracing::info!(
            "the data directory is in memory: its files get {} MiB, and the node {} MiB",
            files_bytes.min(file_system_bytes(&config.data_dir).unwrap_or(u64::MAX)) / MIB,
            node_bytes / MIB
        );
        Some(Self {
            node_bytes,
            files_bytes,
            space: Arc::new(Space::new(&config.data_dir)),
        })
    }
}

impl Surroundings for FilesInMemory {
    fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(LimitedDisk::new(System.disk(), &self.space, self.files_bytes))
    }

    fn backup_disk(&self) -> Arc<dyn Disk> {
        // Backups leave the space of the next snapshot.
        Arc::new(LimitedDisk::new(
            System.backup_disk(),
            &self.space,
            self.files_bytes / 4 * 3,
        ))
    }

    fn archive_backlog_bytes(&self) -> u64 {
        System.archive_backlog_bytes().min(self.files_bytes / 4)
    }

    fn memory_bytes(&self) -> Option<u64> {
        node_memory_bytes(Some(self.node_bytes), usable_memory_bytes().map(node_bytes))
    }
}

#[cfg(test)]
mod tests {
    use concord_core::memory::MemoryPlan;

    use super::*;

    #[test]
    fn the_files_get_four_times_the_capacity() {
        for memory in (128..32 << 10).map(|mib| mib * MIB) {
            let capacity = MemoryPlan::of(node_bytes(memory)).capacity_bytes / MIB * MIB;
            assert!(node_bytes(memory) + 4 * capacity <= memory, "{memory} bytes");
        }
    }

    #[test]
    fn the_setting_counts_the_files_within_the_stated_memory() {
        let fit = |files_in_memory| {
            let mut config = Config::at("data").memory_bytes(512 * MIB);
            config.files_in_memory = Some(files_in_memory);
            let memory = FilesInMemory::fit(&mut config).and_then(|around| around.memory_bytes());
            (memory, config.log.segment_bytes)
        };
        assert_eq!(fit(true), (Some(256 * MIB), 4 * MIB));
        assert_eq!(fit(false), (None, 64 * MIB));
    }
}
