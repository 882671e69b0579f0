//! Runs the ordinary node on the files of a directory without changing a byte, and without a lock (ADR 143).
//!
//! A program can start at any moment. So a reader is only used if the files have stayed the same while it was loaded.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use concord_core::ids::Millis;
use concord_input::path::FileId;
use concord_raft::ReadConsistency;
use concord_raft::limits::LOG_SEGMENT_BYTES_MIN;
use concord_raft::os::{OsClock, OsDisk};
use concord_raft::ports::{Clock as _, Disk};
use tokio::time::Instant;

use super::applied::Applied;
use super::manifest::root_of;
use super::overlay::OverlayDisk;
use super::ownership::{advance_clock, note_stop, usage_of};
use super::survey::Survey;
use super::{Opener, presence};
use crate::error::Error;
use crate::lifecycle::compose::open_with;
use crate::lifecycle::local::LocalNode;
use crate::lifecycle::local::directory_facts::StoppedFiles;
use crate::lifecycle::open_error::{OpenError, OpenErrorKind};
use crate::surroundings::Surroundings;

/// Which state a reader shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Time {
    /// That of the last entry. Each of its revisions is one that the next owner has too.
    Stored,
    /// That of the present: without the keys and leases that the next owner will find expired. It has the revision of
    /// the last entry, so a watch that continues from it misses no expiry.
    Present,
    /// For a read of an earlier revision or time. The last revision keeps the keys that have expired since.
    Past,
}

/// The files that every start of a node changes, with their identities, lengths and times.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    root: PathBuf,
    files: Vec<(PathBuf, FileId, u64, Option<SystemTime>)>,
}

impl Fingerprint {
    /// Looks at the files of a directory. Blocks.
    pub fn of(data_dir: &Path) -> Self {
        let root = root_of(data_dir);
        let log = root.join("log");
        let segments = OsDisk
            .list(&log)
            .unwrap_or_default()
            .into_iter()
            .map(|name| log.join(name));
        let small = ["identity", "terms", presence::NAME].map(|name| root.join(name));
        let files = segments.chain(small).filter_map(|path| {
            let file = fs::metadata(&path).ok()?;
            Some((path, FileId::of(&file), file.len(), file.modified().ok()))
        });
        Self {
            files: files.collect(),
            root,
        }
    }

    /// Returns whether no node has run in the directory since.
    pub fn is_current(&self) -> bool {
        Self::of(&self.root) == *self
    }
}

#[derive(Debug)]
struct InMemory(Arc<OverlayDisk>);

impl Surroundings for InMemory {
    fn disk(&self) -> Arc<dyn Disk> {
        Arc::<OverlayDisk>::clone(&self.0)
    }
}

impl Survey {
    /// Loads the store, and adds its figures to this survey. The caller has checked that it may read, and that no node
    /// runs. It must check a [`Fingerprint`] from before that, whatever the result is.
    ///
    /// # Errors
    ///
    /// Those of a start.
    pub async fn read(&mut self, time: Time, memory_bytes: Option<u64>) -> Result<LocalNode, OpenError> {
        let mut config = self.config.clone();
        note_stop(&mut config);
        config.run_mode.only_reads = true;
        config.memory_bytes = memory_bytes;
        config.log.segment_bytes = LOG_SEGMENT_BYTES_MIN;
        let around = InMemory(Arc::new(OverlayDisk::new(Arc::new(OsDisk))));
        let (applied, ahead) = (
            Applied::new(&config, self.choice.clone(), None),
            config.run_mode.clock_ahead,
        );
        let node = open_with(config, Arc::new(around)).await?;
        applied.show_to(&node);
        if let Some(store) = usage_of(node.service().node()) {
            self.learn(store);
        }
        if let Err(error) = self.catch_up(&node, time, ahead).await {
            drop(node.shutdown().await);
            return Err(OpenError::Shared {
                directory: self.config.data_dir.clone(),
                kind: OpenErrorKind::Refused,
                reason: error.message().to_owned(),
            });
        }
        if self.opener == Opener::Health && self.member_by().is_none() {
            let files = StoppedFiles::read(&node, self.gaps()).await;
            node.running().stopped_files.get_or_init(|| files);
        }
        Ok(node)
    }

    /// Applies the entries that the last owner has not marked as committed, and lets time pass.
    async fn catch_up(&self, node: &LocalNode, time: Time, ahead: Millis) -> Result<(), Error> {
        let raft = node.service().node();
        if raft.status().members.len() > 1 {
            return Ok(());
        }
        let (now, deadline) = (
            OsClock.now().plus(ahead),
            Instant::now() + self.config.request_timeout,
        );
        // A node that serves no client says why at the first call, and may still give a backup.
        let Ok(mut latest) = raft.read(ReadConsistency::Leader, deadline).await else {
            return Ok(());
        };
        if time == Time::Present {
            node.service()
                .stored_revision
                .get_or_init(|| latest.view.revision());
        }
        // One entry deletes only so many keys.
        while time != Time::Stored && latest.view.now() < now {
            let before = latest.view.revision();
            advance_clock(raft).await?;
            latest = raft.read(ReadConsistency::Leader, deadline).await?;
            if latest.view.revision() == before {
                break;
            }
        }
        Ok(())
    }
}
