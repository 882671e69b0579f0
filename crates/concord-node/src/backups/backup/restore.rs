//! Restores a backup into the running cluster: all of it at one revision, or nothing.
//!
//! ```text
//!   file ── every byte checked ──> begin ──> pieces, through the log ──> commit: the cluster shows the backup
//!                                                  └ an error, or a minute without a step: discarded
//! ```
//!
//! Not here: how each step changes the state (`concord_core::restore`).

pub(super) mod access;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use concord_auth::policy::KeptPasts;
use concord_auth::{AdminAction, Policy};
use concord_core::ids::Revision;
use concord_core::limits::RESTORE_PIECE_BYTES_MAX;
use concord_core::machine::{Machine as _, Restorer as _};
use concord_core::reply::{Rejection, Reply};
use concord_core::restore::{IMPORT_CLUSTER_ID, RestoreId, RestoreStep};
use concord_core::version::{ClusterVersion, MachineVersion};
use concord_core::{ReadView, Store};
use concord_raft::backup::BackupFile;
use concord_raft::node::Node;
use concord_raft::os::OsDisk;
use concord_raft::ports::{Disk as _, DiskFile, OpenMode};
use concord_raft::{ReadConsistency, StorageError};
use tokio::sync::mpsc;
use tokio::time::Instant;

use self::access::AccessChanges;
use super::{BackupInfo, Backups, what};
use crate::error::{Error, ErrorKind};
use crate::lifecycle::local::LocalNode;
use crate::observability::telemetry::Event;
use crate::requests::compression::blocking;
use crate::requests::service::random;

/// The size of one request with restored data. It is small, so that other writes can run between two requests.
const PIECE_BYTES: usize = RESTORE_PIECE_BYTES_MAX / 8;
/// How many chunks are read before they are sent.
const CHUNKS_AHEAD: usize = 2;
/// How long to retry a step while the cluster has no leader. This is less than the time that the cluster waits for
/// the next step.
const STEP_PATIENCE: Duration = Duration::from_secs(40);
/// The pause between two attempts of a step.
const STEP_PAUSE: Duration = Duration::from_millis(50);
/// How long a restore waits for the machine version that keeps locks. A new cluster has it in a moment.
const UPGRADE_PATIENCE: Duration = Duration::from_secs(5);

/// The options of a restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RestoreOptions {
    /// Whose tokens, roles, tenants and quotas the cluster has afterwards.
    pub policy: RestoredPolicy,
    /// Accepts a backup of another cluster. The cluster then skips all revisions that the other one may have used.
    pub other_cluster: bool,
}

/// Whose tokens, roles, tenants and quotas a cluster has after a restore. No choice ends the need for tokens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RestoredPolicy {
    /// The current ones, unless no client has written to the cluster, or the backup is an import from etcd. The restore
    /// is refused if a tenant would get the keys of another.
    #[default]
    Unstated,
    /// The current ones.
    Current,
    /// Those of the backup, including tokens that were revoked since.
    Backup,
}

/// The result of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestoredBackup {
    /// The revision at which the restored state became visible. All earlier history is compacted.
    pub revision: Revision,
    /// The header of the backup.
    pub backup: BackupInfo,
    /// What the restore has done to tokens and tenants.
    pub access: AccessChanges,
}

/// What a restore would do now.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestorePlan {
    /// The header of the backup.
    pub backup: BackupInfo,
    /// What the restore would do to tokens and tenants.
    pub access: AccessChanges,
}

/// The progress of a running restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestoreProgress {
    /// The number of pieces received so far. A piece has at most 1 MiB.
    pub pieces: u64,
    /// Whether all pieces have been received.
    pub is_complete: bool,
    /// The number of keys received so far.
    pub keys: u64,
}

impl Backups<'_> {
    /// Restores a backup from the directory or bucket of this node into the running cluster.
    ///
    /// In the meantime, reads and writes continue with the current data. Then the backup replaces all data at one
    /// revision, which is greater than all earlier ones. If the restore fails or is interrupted, nothing changes. If
    /// two restores run at once, the later one wins.
    ///
    /// The current leases stay with their keys, so locks keep their holders. Leases that have ended do not return, and
    /// sequences do not go back. [`RestoredPolicy`] says which tokens stay.
    ///
    /// # Errors
    ///
    /// `corrupt`, `unsupported` or `invalid_request` if the backup is damaged, from a newer release or from another
    /// cluster, which is checked before anything else happens; `not_found` if no backup has this name or another
    /// restore has started; and those of a write.
    pub async fn restore(&self, name: &str, options: RestoreOptions) -> Result<RestoredBackup, Error> {
        let _turn = self.restore_turn()?;
        let file = self.open(name).await?;
        self.restore_from(name, file, options).await
    }

    /// Restores a backup from a file of this machine: see [`Self::restore`].
    ///
    /// # Errors
    ///
    /// Those of [`Self::restore`].
    pub async fn restore_file(&self, path: &Path, options: RestoreOptions) -> Result<RestoredBackup, Error> {
        let _turn = self.restore_turn()?;
        self.permit_restore().await?;
        let file = self.open_file(path.to_path_buf()).await?;
        self.restore_from(&name_of(path), file, options).await
    }

    /// Returns what [`Self::restore`] would do to tokens and tenants, and changes nothing. It needs no memory for the
    /// keys of the backup, and does not check them.
    ///
    /// # Errors
    ///
    /// Those of [`Self::restore`].
    pub async fn plan_restore(&self, name: &str, options: RestoreOptions) -> Result<RestorePlan, Error> {
        let _turn = self.restore_turn()?;
        let file = self.open(name).await?;
        self.plan_from(name, file, options).await
    }

    /// Does the same as [`Self::plan_restore`] for a file of this machine.
    ///
    /// # Errors
    ///
    /// Those of [`Self::restore`].
    pub async fn plan_restore_file(
        &self,
        path: &Path,
        options: RestoreOptions,
    ) -> Result<RestorePlan, Error> {
        let _turn = self.restore_turn()?;
        self.permit_restore().await?;
        let file = self.open_file(path.to_path_buf()).await?;
        self.plan_from(&name_of(path), file, options).await
    }

    async fn plan_from(
        &self,
        name: &str,
        file: BackupFile,
        options: RestoreOptions,
    ) -> Result<RestorePlan, Error> {
        let backup = BackupInfo::new(name, &file);
        let plan = async |node: Node<Store>| {
            self.check_origin(&node, &file, options).await?;
            let budget = self.node.service().budget().clone();
            let read = file.clone();
            let (restored, _memory) = blocking(move || access::reserved_policy_of(&read, &budget)).await??;
            let deadline = Instant::now() + self.node.request_timeout();
            let current = node.read(ReadConsistency::Leader, deadline).await?.view.clone();
            let keeps_policy = access::keeps_policy(options.policy, &file, &current);
            access::judge(self.node, (current, restored), options.policy, keeps_policy).await
        };
        let facts = what("plan_restore", Some(name));
        let (access, _) = self.node.administer(AdminAction::Backup, facts, plan).await?;
        Ok(RestorePlan { backup, access })
    }

    /// Opens a file to restore. If it is not a backup, the error does not mean that this node is damaged.
    async fn open_file(&self, path: std::path::PathBuf) -> Result<BackupFile, Error> {
        let keys = self.repository()?.keys().clone();
        let opened = blocking(move || keys.open_file(Arc::new(OsDisk), &path)).await?;
        match opened.map_err(Error::from) {
            Ok(file) => Ok(file),
            Err(error) => {
                let message = format!(
                    "cannot restore the file: {}; the cluster keeps its data",
                    error.message()
                );
                self.refuse_restore(error.with_message(message)).await
            }
        }
    }

    /// Writes the audit record of a restore that is rejected before it starts.
    async fn refuse_restore<T>(&self, error: Error) -> Result<T, Error> {
        let refuse = async |_: Node<Store>| Err(error);
        self.node
            .administer(AdminAction::Restore, Vec::new(), refuse)
            .await
    }

    /// Returns the progress of the restore that is running in the cluster, if there is one, as far as this node has
    /// applied it.
    ///
    /// # Errors
    ///
    /// Those of a read.
    pub async fn restore_progress(&self) -> Result<Option<RestoreProgress>, Error> {
        let progress = async |_: Node<Store>| {
            let status = self.node.service().restore_status();
            Ok(status.map(|status| RestoreProgress {
                pieces: status.pieces,
                is_complete: status.is_complete,
                keys: u64::try_from(status.keys).unwrap_or(u64::MAX),
            }))
        };
        let facts = what("restore_progress", None);
        self.node.administer(AdminAction::Backup, facts, progress).await
    }

    /// A node runs one restore at a time.
    fn restore_turn(&self) -> Result<tokio::sync::MutexGuard<'_, ()>, Error> {
        self.node
            .service()
            .restore_turn()
            .ok_or_else(|| Error::new(ErrorKind::Overloaded, "this node is already restoring a backup"))
    }

    async fn permit_restore(&self) -> Result<(), Error> {
        let (caller, timeout) = (self.node.caller(), self.node.request_timeout());
        let service = self.node.service();
        match service.permit(caller, AdminAction::Restore, timeout).await {
            Ok(()) => Ok(()),
            Err(refused) => self.refuse_restore(refused).await,
        }
    }

    async fn restore_from(
        &self,
        name: &str,
        file: BackupFile,
        options: RestoreOptions,
    ) -> Result<RestoredBackup, Error> {
        let keeps_policy = self.keeps_policy(&file, options).await;
        let mut facts = vec![
            ("name", name.to_owned().into()),
            ("backup_revision", file.header().revision.get().into()),
        ];
        facts.extend(
            keeps_policy
                .iter()
                .map(|keeps| ("keep_policy", u64::from(*keeps).into())),
        );
        let backup = BackupInfo::new(name, &file);
        let restore = async |node: Node<Store>| {
            let keeps_policy = keeps_policy?;
            self.check(&node, &file, options).await?;
            let mut restore = RestoreId::new(u128::from_be_bytes(*random()?));
            if file.header().cluster_id == IMPORT_CLUSTER_ID {
                restore = restore.of_import();
            } else if node.status().cluster_id != Some(file.header().cluster_id) {
                restore = restore.of_other_cluster();
            }
            let concord = self.node;
            let restoring = Restoring {
                concord,
                restore,
                policy: options.policy,
                keeps_policy,
            };
            restoring.run(&node, file).await
        };
        let (revision, access) = self.node.administer(AdminAction::Restore, facts, restore).await?;
        tracing::warn!(name, %revision, "restored a backup: the cluster now has the data of the backup");
        let (revived, old_secrets) = (access.tokens.revived.len(), access.tokens.old_secrets.len());
        let gained_rights = access.tokens.gained_rights.len();
        if revived + old_secrets + gained_rights > 0 {
            tracing::warn!(
                revived,
                old_secrets,
                gained_rights,
                "the restore has made tokens, their old secrets or their old rights valid again"
            );
        }
        let service = self.node.service();
        service.telemetry().emit(|| Event::BackupRestored {
            revision,
            keys: service.node().published().view.statistics().usage.keys,
        });
        Ok(RestoredBackup {
            revision,
            backup,
            access,
        })
    }

    async fn keeps_policy(&self, file: &BackupFile, options: RestoreOptions) -> Result<bool, Error> {
        let deadline = Instant::now() + self.node.request_timeout();
        let latest = self.node.service().node().read(ReadConsistency::Leader, deadline);
        Ok(access::keeps_policy(options.policy, file, &latest.await?.view))
    }

    /// Checks that this cluster may take a backup of the cluster that has made it.
    async fn check_origin(
        &self,
        node: &Node<Store>,
        file: &BackupFile,
        options: RestoreOptions,
    ) -> Result<(), Error> {
        let (ours, theirs) = (node.status().cluster_id, file.header().cluster_id);
        if theirs == IMPORT_CLUSTER_ID {
            let deadline = Instant::now() + self.node.request_timeout();
            check_import(&node.read(ReadConsistency::Leader, deadline).await?.view, options)?;
        } else if ours != Some(theirs) && !options.other_cluster {
            let ours = ours.unwrap_or_default();
            let message = format!(
                "the backup is from cluster {theirs:032x}, and this is cluster {ours:032x}; to restore it \
                 anyway, accept a backup of another cluster"
            );
            return Err(Error::invalid_request(message).with("reason", "other_cluster".to_owned()));
        }
        Ok(())
    }

    /// Makes all checks of a backup that are possible before the cluster receives it.
    async fn check(
        &self,
        node: &Node<Store>,
        file: &BackupFile,
        options: RestoreOptions,
    ) -> Result<(), Error> {
        self.check_origin(node, file, options).await?;
        let (whole, first) = (file.clone(), file.clone());
        blocking(move || whole.verify(|_| {})).await??;
        let needed = blocking(move || machine_of(&first)).await??;
        let deadline = Instant::now() + self.node.request_timeout();
        let ours = || node.status().machine.version;
        wait_for_machine(ours, needed, deadline).await?;
        wait_for_kept_locks(ours).await;
        Ok(())
    }
}

fn name_of(path: &Path) -> String {
    path.file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned()
}

/// Checks that the cluster can take the data of an import, and its users and roles unless the policy is kept.
fn check_import(view: &ReadView, options: RestoreOptions) -> Result<(), Error> {
    if !view.is_vacant() {
        return Err(not_empty());
    }
    let policy = Policy::of(view);
    let is_unused =
        policy.has_no_tokens() == Ok(true) && policy.role_names().is_ok_and(|roles| roles.is_empty());
    if options.policy == RestoredPolicy::Current || is_unused {
        return Ok(());
    }
    let message = "the cluster has tokens or roles, so it cannot take those of an import: keep the policy";
    Err(Error::invalid_request(message).with("reason", "has_policy".to_owned()))
}

fn not_empty() -> Error {
    let message = "only a cluster without keys, leases and indexes can take the revisions of an import";
    Error::invalid_request(message).with("reason", "not_empty".to_owned())
}

/// Waits a moment for the machine version from which a restore keeps locks. During an upgrade, the restore follows the
/// rules of the older version.
async fn wait_for_kept_locks(ours: impl Fn() -> MachineVersion) {
    let deadline = Instant::now() + UPGRADE_PATIENCE;
    while ours() < MachineVersion::FOURTH {
        if Instant::now() >= deadline {
            tracing::warn!(
                "the cluster has a machine version before 4, so this restore replaces leases and locks by those of the \
                 backup: restart the clients that hold locks"
            );
            return;
        }
        tokio::time::sleep(STEP_PAUSE).await;
    }
}

/// Waits until the cluster supports the machine version of the backup. A new cluster starts with the oldest machine
/// version, until its members have reported which versions they support (I24). This takes only a moment.
async fn wait_for_machine(
    ours: impl Fn() -> MachineVersion,
    needed: ClusterVersion,
    deadline: Instant,
) -> Result<(), Error> {
    let ClusterVersion {
        version: needed,
        release,
    } = needed;
    while ours() < needed {
        if needed > MachineVersion::NEWEST || Instant::now() >= deadline {
            let message = format!(
                "the backup needs machine version {needed}, and this cluster is at {}: upgrade every member \
                 to Concord {release} or later. For a directory that `concord serve` serves, then run \
                 `concord serve --restart` on it",
                ours()
            );
            return Err(Error::new(ErrorKind::Unsupported, message));
        }
        tokio::time::sleep(STEP_PAUSE).await;
    }
    Ok(())
}

/// Returns the machine version of the state in a backup.
fn machine_of(file: &BackupFile) -> Result<ClusterVersion, StorageError> {
    let mut restorer = Store::restorer();
    if let Some(first) = file.chunks()?.next() {
        // Errors in the data are reported when it is applied.
        let _ = restorer.feed(&first?);
    }
    Ok(restorer.version())
}

/// A restore that this node runs.
struct Restoring<'a> {
    concord: &'a LocalNode,
    restore: RestoreId,
    policy: RestoredPolicy,
    /// What that choice means in this cluster.
    keeps_policy: bool,
}

impl Restoring<'_> {
    async fn run(&self, node: &Node<Store>, file: BackupFile) -> Result<(Revision, AccessChanges), Error> {
        let keep_policy = self.keeps_policy;
        self.step(RestoreStep::Begin { keep_policy }).await?;
        let outcome = self.bring(node, file).await;
        if outcome.is_err() {
            // If this fails, the cluster discards the restore by itself after a timeout.
            let _ = self.attempt(RestoreStep::Abort).await;
        }
        outcome
    }

    async fn bring(&self, node: &Node<Store>, file: BackupFile) -> Result<(Revision, AccessChanges), Error> {
        let (sender, mut chunks) = mpsc::channel(CHUNKS_AHEAD);
        tokio::task::spawn_blocking(move || read(&file, &sender));
        let mut number = 0_u64;
        while let Some(chunk) = chunks.recv().await {
            let chunk = chunk?;
            let mut left = chunk;
            while !left.is_empty() {
                let bytes = left.split_to(left.len().min(PIECE_BYTES));
                let ends_chunk = left.is_empty();
                let piece = RestoreStep::Piece {
                    number,
                    ends_chunk,
                    bytes,
                };
                self.step(piece).await?;
                number = number.saturating_add(1);
            }
        }
        let (changes, kept) = self.judge(node).await?;
        loop {
            match self.step(RestoreStep::Commit).await {
                Ok(Reply::Restored { revision }) => {
                    // An import only adds to the policy, and its history belongs to its keys.
                    if !self.restore.is_of_import() {
                        access::reopen_pasts(self.concord, revision, kept).await;
                    }
                    return Ok((revision, changes));
                }
                Ok(_) => {}
                // All pieces were valid, so a client has written since the check.
                Err(error) if error.kind() == ErrorKind::Corrupt && self.restore.is_of_import() => {
                    return Err(not_empty());
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Compares the policy of the cluster with the one that it has received.
    async fn judge(&self, node: &Node<Store>) -> Result<(AccessChanges, KeptPasts), Error> {
        let deadline = Instant::now() + self.concord.request_timeout();
        let latest = node.read(ReadConsistency::Leader, deadline).await?.view.clone();
        let is_ours = latest
            .restore()
            .is_some_and(|status| status.restore == self.restore);
        let restored = latest.restored().filter(|_| is_ours);
        let restored = restored.ok_or_else(|| Error::from(Rejection::RestoreNotFound))?;
        access::judge(self.concord, (latest, restored), self.policy, self.keeps_policy).await
    }

    async fn step(&self, step: RestoreStep) -> Result<Reply, Error> {
        let is_commit = step == RestoreStep::Commit;
        until_applied(is_commit, || self.attempt(step.clone())).await
    }

    async fn attempt(&self, step: RestoreStep) -> Result<Reply, Error> {
        let (caller, timeout) = (self.concord.caller(), self.concord.request_timeout());
        let service = self.concord.service();
        service.restore_step(caller, self.restore, step, timeout).await
    }
}

/// Sends a step until it is applied, even if the leader changes. Each step can safely be sent again.
async fn until_applied<A>(is_commit: bool, mut attempt: impl FnMut() -> A) -> Result<Reply, Error>
where
    A: Future<Output = Result<Reply, Error>>,
{
    let deadline = Instant::now() + STEP_PATIENCE;
    let mut is_open = false;
    loop {
        let error = match attempt().await {
            Ok(Reply::RestoreFailed { .. }) => {
                let message = "this release cannot read the data in the backup";
                return Err(Error::new(ErrorKind::Corrupt, message));
            }
            Ok(reply) => return Ok(reply),
            Err(error) => error,
        };
        let is_lost = error.kind() == ErrorKind::OutcomeUnknown;
        if (is_lost || error.kind().is_retryable()) && Instant::now() + STEP_PAUSE < deadline {
            is_open |= is_lost;
            tokio::time::sleep(STEP_PAUSE).await;
            continue;
        }
        if is_open && is_commit {
            // An earlier attempt may have committed the restore, or may still. The restore may have ended the caller's
            // token.
            let message = format!(
                "it is unknown whether the backup was restored: check the data of the cluster ({error})"
            );
            return Err(Error::new(ErrorKind::OutcomeUnknown, message));
        }
        return Err(error);
    }
}

/// Reads the chunks of a backup before they are needed.
fn read(file: &BackupFile, sender: &mpsc::Sender<Result<Bytes, StorageError>>) {
    let chunks = match file.chunks() {
        Ok(chunks) => chunks,
        Err(error) => {
            // The receiver may have gone, here and below.
            let _ = sender.blocking_send(Err(error));
            return;
        }
    };
    for chunk in chunks {
        let has_failed = chunk.is_err();
        if sender.blocking_send(chunk).is_err() || has_failed {
            return;
        }
    }
}

/// A backup that a client uploads to have it restored. Its file is deleted when this value is dropped.
#[derive(Debug)]
pub struct Arriving<'a> {
    backups: &'a Backups<'a>,
    path: std::path::PathBuf,
    file: Arc<dyn DiskFile>,
    received: u64,
    _turn: tokio::sync::MutexGuard<'a, ()>,
}

/// The name of an uploaded backup in answers and audit lines.
const UPLOADED: &str = "sent with the request";

/// The beginning and end of the names of uploaded files.
const ARRIVING: (&str, &str) = ("restore-", ".tmp");

impl<'a> Backups<'a> {
    /// Starts to receive a backup from a client.
    pub async fn receive(&'a self) -> Result<Arriving<'a>, Error> {
        let turn = self.restore_turn()?;
        self.permit_restore().await?;
        let directory = self.node.service().backups().arriving().await?.to_path_buf();
        let name = format!(
            "{}{:032x}{}",
            ARRIVING.0,
            u128::from_be_bytes(*random()?),
            ARRIVING.1
        );
        let path = directory.join(name);
        let (opened, data_dir) = (path.clone(), self.node.running().data_dir().to_owned());
        let file = blocking(move || {
            let failed = |error| StorageError::io("create", &opened, 0, error);
            // A data directory that was moved must not be created again.
            if directory.starts_with(&data_dir) {
                OsDisk.list(&data_dir).map_err(failed)?;
            }
            OsDisk.create_dir_all(&directory).map_err(failed)?;
            // Deletes files that remained when the node was killed. This is safe, because only one upload runs at a
            // time.
            for name in OsDisk.list(&directory).map_err(failed)? {
                if name.starts_with(ARRIVING.0) && name.ends_with(ARRIVING.1) {
                    OsDisk.remove(&directory.join(name)).map_err(failed)?;
                }
            }
            OsDisk.open(&opened, OpenMode::Create).map_err(failed)
        })
        .await??;
        Ok(Arriving {
            backups: self,
            path,
            file: Arc::from(file),
            received: 0,
            _turn: turn,
        })
    }
}

impl Arriving<'_> {
    /// Appends bytes to the file.
    pub async fn take(&mut self, bytes: Bytes) -> Result<(), Error> {
        let (file, path, offset) = (Arc::clone(&self.file), self.path.clone(), self.received);
        self.received = offset.saturating_add(bytes.len() as u64);
        blocking(move || {
            file.write_all_at(&bytes, offset)
                .map_err(|error| StorageError::io("write", &path, offset, error))
        })
        .await??;
        Ok(())
    }

    /// Restores the received backup.
    pub async fn restore(self, options: RestoreOptions) -> Result<RestoredBackup, Error> {
        let restore = async {
            let file = self.backups.open_file(self.path.clone()).await?;
            self.backups.restore_from(UPLOADED, file, options).await
        };
        restore.await.map_err(|error| self.of_upload(error))
    }

    /// Returns what a restore of the received backup would do.
    pub async fn plan_restore(self, options: RestoreOptions) -> Result<RestorePlan, Error> {
        let plan = async {
            let file = self.backups.open_file(self.path.clone()).await?;
            self.backups.plan_from(UPLOADED, file, options).await
        };
        plan.await.map_err(|error| self.of_upload(error))
    }

    /// The client does not know the temporary file, and must not take it for a part of this node.
    fn of_upload(&self, error: Error) -> Error {
        let message = error
            .message()
            .replace(&self.path.display().to_string(), "the uploaded file");
        error.with_message(message)
    }
}

impl Drop for Arriving<'_> {
    fn drop(&mut self) {
        if let Err(error) = OsDisk.remove(&self.path) {
            tracing::warn!(%error, path = %self.path.display(), "cannot remove the received backup file");
        }
    }
}

#[cfg(test)]
mod tests {
    use concord_core::version::Release;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(5);

    fn needs(version: MachineVersion) -> ClusterVersion {
        let release = Release::new(7, 8, 9);
        ClusterVersion { version, release }
    }

    /// I24: a backup is applied only when all members support its machine version.
    #[tokio::test(start_paused = true)]
    async fn a_restore_waits_until_the_cluster_is_the_machine_of_the_backup() {
        let began = Instant::now();
        let raised_at = began + Duration::from_secs(3);
        let ours = || match Instant::now() < raised_at {
            true => MachineVersion::BASE,
            false => MachineVersion::NEWEST,
        };
        let waited = wait_for_machine(ours, needs(MachineVersion::NEWEST), began + PATIENCE).await;
        assert!(waited.is_ok() && Instant::now() >= raised_at, "{waited:?}");
        assert!(Instant::now() < raised_at + STEP_PAUSE * 2);
        for is_no_newer in [MachineVersion::BASE, MachineVersion::NEWEST] {
            let at_once = Instant::now();
            let waited = wait_for_machine(ours, needs(is_no_newer), at_once).await;
            assert!(waited.is_ok() && Instant::now() == at_once, "{waited:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_whose_answer_was_lost_stays_unknown() {
        use ErrorKind::{NoQuorum, NotFound, OutcomeUnknown, Unauthorized};
        for later in [NotFound, Unauthorized, NoQuorum] {
            for (is_commit, first, expected) in [
                (true, OutcomeUnknown, OutcomeUnknown),
                (true, NoQuorum, later),
                (false, OutcomeUnknown, later),
            ] {
                let mut kinds = std::iter::once(first).chain(std::iter::repeat(later));
                let attempt = || std::future::ready(Err(Error::new(kinds.next().unwrap(), "not now")));
                let error = until_applied(is_commit, attempt).await.unwrap_err();
                assert_eq!(error.kind(), expected, "{first:?}, then {later:?}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_restore_ends_with_who_has_to_change_if_the_cluster_stays_what_it_is() {
        let (began, ours) = (Instant::now(), || MachineVersion::BASE);
        let refused = wait_for_machine(ours, needs(MachineVersion::NEWEST), began + PATIENCE).await;
        let error = refused.unwrap_err();
        assert!(began.elapsed() >= PATIENCE && began.elapsed() < PATIENCE + STEP_PAUSE * 2);
        assert_eq!(error.kind(), ErrorKind::Unsupported);
        for part in [
            &format!("machine version {}", MachineVersion::NEWEST),
            "this cluster is at 1",
            "Concord 7.8.9 or later",
        ] {
            assert!(error.to_string().contains(part), "{error}");
        }
        // This program can never support the version, so waiting does not help.
        let at_once = Instant::now();
        let newer = needs(MachineVersion::new(MachineVersion::NEWEST.get() + 1));
        let refused = wait_for_machine(|| MachineVersion::NEWEST, newer, at_once + PATIENCE).await;
        assert_eq!(refused.unwrap_err().kind(), ErrorKind::Unsupported);
        assert_eq!(Instant::now(), at_once);
    }
}
