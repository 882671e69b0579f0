//! Takes over the data of etcd: a member's data directory in place, or a snapshot for an import.
//!
//! ```text
//!   member/snap/db ────── keys, history, leases, users ──┐
//!   member/wal/*.wal ──── the entries after them ────────┼──▶ one store ──▶ the data directory of a node
//!   member/snap/*.snap ── the members ───────────────────┘              └─▶ a backup that an empty cluster restores
//! ```
//!
//! All entries of the log are applied, also those that the member does not know to be committed: a client may have been
//! told of them. [`concord_raft::offline::adopt`] describes how the members then agree on one state.
//!
//! An adoption changes nothing until it has read everything. It then moves `member` to `member.etcd` and puts a file in
//! its place, so that etcd fails instead of serving old data or none.

mod access;
mod apply;
mod convert;
mod database;
mod directory;
mod error;
mod members;
mod request;
#[cfg(test)]
mod tests;
mod wal;

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use concord_core::{LogIndex, Machine as _, NodeId, Revision, Store, Term};
use concord_raft::StorageError;
use concord_raft::offline::{self, Adoption, FormerCluster, FormerMember};
use concord_raft::os::OsDisk;
use concord_raft::ports::Disk;
use rustix::fs::{CWD, RenameFlags, renameat_with};

pub use self::convert::Converted;
use self::directory::{Directory, MEMBER};
pub use self::error::AdoptError;
use self::members::Member;

/// The name of [`MEMBER`] after an adoption.
const KEPT: &str = "member.etcd";
/// The content of the file that takes its place.
const NOTICE: &str = "\
Concord has adopted the data of etcd in this directory. This file keeps etcd from starting with old data or with none.
The files of etcd are unchanged in member.etcd. They lack every write since the adoption.

To return to etcd with all writes, run `etcdctl snapshot save` against Concord, and then `etcdutl snapshot restore`.

To undo the adoption and lose all writes since, stop all members. On each of them, remove everything in this directory
except member.etcd and a log directory of etcd, and rename member.etcd to member.
";

/// The data of one member of etcd, as its flags name it.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// The value of `--data-dir`.
    pub data_dir: &'a Path,
    /// The value of `--wal-dir`.
    pub wal_dir: Option<&'a Path>,
    /// Whether this member continues alone, as with `--force-new-cluster`.
    pub force_new_cluster: bool,
}

/// The result of an adoption.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Adopted {
    /// The id of the member, which is now its node id.
    pub node_id: NodeId,
    /// The name of the member.
    pub name: String,
    /// The revision of this member's data. The cluster continues with the latest data of all voters.
    pub revision: Revision,
    /// The number of voters. All of them must start before the cluster serves.
    pub voters: usize,
}

/// Turns the data directory of a stopped member of etcd into that of a node. Returns `None` if it has no data of etcd, or
/// was adopted before. Blocks.
///
/// # Errors
///
/// If etcd runs in the directory, its data is damaged, incomplete or from a release after 3.5, or Concord cannot hold a
/// part of it. The directory is then unchanged. After an error of the disk or an interruption, call this again.
pub fn adopt(source: &Source<'_>) -> Result<Option<Adopted>, AdoptError> {
    adopt_at(source, Member::address)
}

/// Does the same, with the address that `address_of` returns for each member.
fn adopt_at(source: &Source<'_>, address_of: fn(&Member) -> String) -> Result<Option<Adopted>, AdoptError> {
    let root = source.data_dir;
    let Some(name) = find(root)? else {
        return Ok(None);
    };
    let Directory {
        data,
        mut cluster,
        lock,
    } = Directory::read(&root.join(name), source.wal_dir)?;
    let own = cluster
        .keep(source.force_new_cluster)
        .map_err(|reason| AdoptError::new(root, reason))?;
    let records = cluster
        .members
        .iter()
        .map(|member| member.to_record().edit(cluster.id));
    let converted = Converted::of(data, records.collect(), root)?;
    if let Some(reason) = converted.left_out().first() {
        return Err(AdoptError::new(
            root,
            format!("{reason}. Change that with etcd first"),
        ));
    }
    let nodes = cluster.members.iter().filter(|member| member.is_node());
    let members = nodes.map(|member| FormerMember {
        node_id: NodeId::new(member.id),
        address: address_of(member),
        is_voter: !member.is_learner,
    });
    let former = FormerCluster {
        cluster_id: cluster.id,
        node_id: NodeId::new(own.id),
        members: members.collect(),
        last: (Term::new(cluster.last.term), LogIndex::new(cluster.last.index)),
        term: Term::new(cluster.term),
    };
    let (view, disk): (_, Arc<dyn Disk>) = (converted.store.view(), Arc::new(OsDisk));
    // On a thread of its own, because it runs its own async runtime.
    let write = || offline::adopt::<Store>(root, &former, &view, &disk, || retire(root));
    let written = std::thread::scope(|scope| scope.spawn(write).join());
    written.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
    drop(lock);
    for warning in converted.warnings().iter().chain(&cluster.warning()) {
        tracing::warn!("{warning}");
    }
    let voters = cluster.members.iter().filter(|member| !member.is_learner).count();
    let (revision, keys, kept) = (view.revision(), view.len(), root.join(KEPT));
    tracing::info!(%revision, keys, kept = %kept.display(), "adopted the data of etcd");
    if voters > 1 {
        tracing::warn!(
            "the cluster serves when all its {voters} voters have started as Concord, because any of them may have the \
             latest write. etcd and Concord cannot share a cluster"
        );
    }
    Ok(Some(Adopted {
        node_id: former.node_id,
        name: own.name,
        revision,
        voters,
    }))
}

/// Returns the name of the subdirectory that waits for its adoption.
fn find(root: &Path) -> Result<Option<&'static str>, AdoptError> {
    let has_files = |name| match fs::read_dir(root.join(name)) {
        Ok(mut entries) => Ok(entries.next().is_some()),
        Err(error) if [ErrorKind::NotFound, ErrorKind::NotADirectory].contains(&error.kind()) => Ok(false),
        Err(error) => Err(AdoptError::io(&root.join(name), &error)),
    };
    let refused = |reason: &str| Err(AdoptError::new(root, reason));
    match (
        offline::adoption(root, &OsDisk)?,
        has_files(MEMBER)?,
        has_files(KEPT)?,
    ) {
        (Adoption::InUse, true, _) => refused(
            "it has data of etcd in `member` and data of Concord beside it: move the one away that is out of date",
        ),
        (_, true, true) => refused(
            "it has data of etcd in `member` and in `member.etcd`: move the one away that is out of date",
        ),
        (_, true, false) => Ok(Some(MEMBER)),
        (Adoption::Interrupted, false, true) => Ok(Some(KEPT)),
        (Adoption::NotBegun, false, true) => refused(
            "it was adopted before, and the data of Concord is gone. `member.etcd` lacks all writes since: move it away, \
             or rename it to `member` to use it nevertheless",
        ),
        (Adoption::InUse, false, _) | (_, false, false) => Ok(None),
    }
}

/// Moves the files of etcd aside, and puts a file in their place.
fn retire(root: &Path) -> Result<(), StorageError> {
    let (member, kept) = (root.join(MEMBER), root.join(KEPT));
    let write_notice = |path: &Path| fs::write(path, NOTICE).and_then(|()| OsDisk.sync_dir(root));
    let retired = || {
        if !kept.is_dir() {
            write_notice(&kept)?;
            // In one step if the file system can do that, because etcd starts empty while there is no `member`.
            if renameat_with(CWD, &member, CWD, &kept, RenameFlags::EXCHANGE).is_err() {
                fs::remove_file(&kept)?;
                fs::rename(&member, &kept)?;
            }
        }
        write_notice(&member)
    };
    retired().map_err(|error| StorageError::io("replace", &member, 0, error))
}
