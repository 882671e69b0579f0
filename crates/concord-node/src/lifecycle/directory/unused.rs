//! Keeps the member of a cluster from a store that a script has created on its empty volume (I34).
//!
//! ```text
//!   no client has written ──▶ identity becomes identity.unused ──▶ the other files go ──▶ identity.unused goes
//!   a client has written ───▶ the start fails
//! ```
//!
//! The next start completes an interrupted removal.

use std::path::Path;
use std::{fs, io};

use concord_raft::os::OsDisk;
use concord_raft::ports::{Disk as _, DiskLock};
use concord_raft::{ReadConsistency, StorageError};
use futures::future::FutureExt as _;
use tokio::time::Instant;

use super::manifest::{self, Found, root_of};
use super::{LastOwner, Opener, Survey, Time};
use crate::configuration::config::Config;
use crate::lifecycle::client_writes::has_writes;
use crate::lifecycle::open_error::{OpenError, OpenErrorKind};

const IDENTITY: &str = "identity";
const UNUSED: &str = "identity.unused";
const FOLDERS: [&str; 2] = ["log", "snapshots"];
/// The files of a node that has always been alone.
const FILES: [&str; 6] = [
    "promise",
    "terms",
    "removed",
    "beginning",
    "last-write",
    manifest::NAME,
];

/// Returns the setting of a member, if the store was created outside every cluster by a process without a declaration.
pub(super) fn foreign_to(config: &Config, found: &Found) -> Option<&'static str> {
    let is_of_script = found
        .program()
        .is_some_and(super::recorded::ProgramSettings::is_of_script);
    config.cluster_setting().filter(|_| is_of_script)
}

pub(super) fn refusal(setting: &str) -> String {
    format!(
        "this process has {setting}, but `concord serve` or a stand-in has created the store outside any cluster, and \
         clients have written to it. Stop them, and empty the directory. To keep this store instead, start it once \
         without {setting}"
    )
}

/// Removes such a store if no client has written to it. Blocks for a moment.
pub(super) async fn remove_for(config: &Config) -> Result<(), OpenError> {
    let root = root_of(&config.data_dir);
    let is_interrupted = || root.join(UNUSED).exists() && !root.join(IDENTITY).exists();
    let setting = || foreign_to(config, &Found::read(&root)).filter(|_| root.join(IDENTITY).exists());
    if !is_interrupted() && setting().is_none() {
        return Ok(());
    }
    let failed = |error| StorageError::io("remove the unused store in", &root, 0, error);
    let _lock = lock(&root)?;
    if let Some(setting) = setting() {
        if is_used(config).await? {
            return Err(OpenError::Shared {
                directory: config.data_dir.clone(),
                kind: OpenErrorKind::Refused,
                reason: refusal(setting),
            });
        }
        tracing::warn!("removing the empty store that a script has created: this process has {setting}");
        let renamed = fs::rename(root.join(IDENTITY), root.join(UNUSED));
        renamed.and_then(|()| OsDisk.sync_dir(&root)).map_err(failed)?;
    }
    if is_interrupted() {
        remove_files(&root).map_err(failed)?;
    }
    Ok(())
}

fn lock(root: &Path) -> Result<Box<dyn DiskLock>, StorageError> {
    let path = root.join("LOCK");
    OsDisk
        .lock(&path)
        .map_err(|error| match error.kind() == io::ErrorKind::WouldBlock {
            true => StorageError::Locked {
                directory: root.to_owned(),
            },
            false => StorageError::io("lock", &path, 0, error),
        })
}

/// Only a complete read of the store shows that it is unused.
async fn is_used(config: &Config) -> Result<bool, OpenError> {
    let mut survey = Survey::of(
        &Config::at(&config.data_dir),
        Opener::Inspect,
        LastOwner::default(),
    );
    let node = survey.read(Time::Stored, config.memory_bytes).boxed().await?;
    let (raft, deadline) = (node.service().node(), Instant::now() + config.request_timeout);
    let latest = raft.read(ReadConsistency::Leader, deadline).boxed().await;
    let is_unused = raft.status().members.len() == 1 && latest.is_ok_and(|latest| !has_writes(&latest.view));
    drop(node.shutdown().await);
    Ok(!is_unused)
}

fn remove_files(root: &Path) -> io::Result<()> {
    let folders = FOLDERS.iter().map(|name| fs::remove_dir_all(root.join(name)));
    let files = FILES.iter().map(|name| fs::remove_file(root.join(name)));
    let mut errors = folders.chain(files).filter_map(Result::err);
    if let Some(error) = errors.find(|error| error.kind() != io::ErrorKind::NotFound) {
        return Err(error);
    }
    OsDisk.sync_dir(root)?;
    fs::remove_file(root.join(UNUSED))
}
