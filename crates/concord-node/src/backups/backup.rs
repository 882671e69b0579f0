//! Backups of a running node: consistent snapshots, created while requests continue.

mod restore;
mod schedule;
mod space;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use concord_auth::AdminAction;
use concord_core::Store;
use concord_core::error::Detail;
use concord_core::ids::{LogIndex, Millis, NodeId, Revision, Term, Timestamp};
use concord_core::view::ReadView;
use concord_raft::backup::{
    BackupEncoder, BackupFile, BackupHeader, BackupName, BackupRepository, Listed, Retention,
};
use concord_raft::node::Node;
use concord_raft::os::OsClock;
use concord_raft::ports::Clock as _;
use concord_raft::{ReadConsistency, StorageError};
use tokio::sync::mpsc;
use tokio::time::Instant;

pub use self::restore::access::AccessChanges;
#[doc(hidden)]
pub use self::restore::access::policy_of;
pub use self::restore::{RestoreOptions, RestorePlan, RestoreProgress, RestoredBackup, RestoredPolicy};
pub(crate) use self::schedule::schedule;
pub use crate::backups::archive::ArchiveStatus;
use crate::backups::archive::Past;
pub use crate::backups::header::counts;
use crate::backups::header::header_of;
use crate::error::{Error, ErrorKind};
use crate::lifecycle::local::LocalNode;
use crate::memory::budget::OldView;
use crate::memory::room;
use crate::observability::telemetry::Event;
use crate::requests::authorizer::Caller;
use crate::requests::compression::blocking;
use concord_audit::{AdminRequest, Facts};
pub use concord_auth::policy::TokenChanges;

/// How many parts of a streamed backup may wait for the receiver.
const PIECES_AHEAD: usize = 4;
const DAY_MS: u64 = 86_400_000;
/// How long a node that is not ready asks for a leader, before it authorizes a backup by its own state.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(1);

/// The backups of a node: see `Concord::backups`.
#[derive(Debug)]
pub struct Backups<'a> {
    node: &'a LocalNode,
    consistency: ReadConsistency,
}

/// The header of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupInfo {
    /// The name of the file.
    pub name: String,
    /// The size of the file.
    pub file_bytes: u64,
    /// The cluster from which the backup was made.
    pub cluster_id: u128,
    /// The node that created the backup.
    pub node_id: NodeId,
    /// The revision of the state in the backup.
    pub revision: Revision,
    /// The log index of the last entry whose effect the backup contains.
    pub applied: LogIndex,
    /// A term that is at least as high as that of every entry in the backup.
    pub term: Term,
    /// When the backup was created, by the clock of that node.
    pub created_at: Timestamp,
    /// The Concord release that created the backup.
    pub product: String,
    /// The number of items of each type in the backup, by the name of the type.
    pub counts: BTreeMap<String, u64>,
    /// The id of the key with which the file is encrypted. `None`: it is plain.
    pub key_id: Option<String>,
}

/// A file in the directory: a backup, or a damaged file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListedBackup {
    /// The name of the file.
    pub name: String,
    /// The header of the backup, or a description of the known damage or of the missing key.
    pub backup: Result<BackupInfo, String>,
}

/// A backup that was read completely and checked byte by byte.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct VerifiedBackup {
    /// The header of the backup.
    pub backup: BackupInfo,
    /// The SHA-256 at the end of the file.
    pub sha256: [u8; 32],
    /// The size of the content before compression.
    pub raw_bytes: u64,
}

/// The retention rules for backups. If both limits are set, a backup must satisfy both to be kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeepBackups {
    /// Keeps only this many of the newest backups.
    pub count: Option<usize>,
    /// Keeps only the backups of this many last days.
    pub days: Option<u64>,
}

/// The result of a clean-up, or of its dry run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CleanedBackups {
    /// The names of the removed backups.
    pub removed: Vec<String>,
    /// The names of the kept backups.
    pub kept: Vec<String>,
    /// The names of damaged or incomplete files. They do not count as backups and are not removed.
    pub damaged: Vec<String>,
    /// The names of the backups of other clusters in the same directory or bucket. They do not count and are not
    /// removed.
    pub other_clusters: Vec<String>,
}

impl<'a> Backups<'a> {
    /// Returns the backups of a node.
    pub const fn of(node: &'a LocalNode) -> Self {
        Self {
            node,
            consistency: ReadConsistency::Leader,
        }
    }

    /// Sets the consistency level of new backups. By default, a backup contains every write that was acknowledged
    /// before it started. With `Eventual`, it contains what this node has applied. That works without a quorum, and on a
    /// node that serves no client.
    #[must_use]
    pub const fn consistency(mut self, consistency: ReadConsistency) -> Self {
        self.consistency = consistency;
        self
    }

    /// Creates a backup: a consistent snapshot of all replicated data. When this returns, the backup is durable.
    /// Writes continue in the meantime. It then applies the retention of the settings, unless the level is `Eventual`.
    ///
    /// # Errors
    ///
    /// `backup_failed` if the backup cannot be written, and those of a read. After an error, no backup exists.
    pub async fn create(&self) -> Result<BackupInfo, Error> {
        Ok(self.create_and_prune().await?.0)
    }

    /// Does the same, and also returns the names of the backups that the retention has removed.
    #[doc(hidden)]
    pub async fn create_and_prune(&self) -> Result<(BackupInfo, Vec<String>), Error> {
        let began = Instant::now();
        let made = self.make().await;
        Self::report(self.node, &made, began);
        // The schedule and a program report their own errors. An error of a client must not reach only that client.
        if let Err(error) = &made
            && error.kind() == ErrorKind::BackupFailed
            && !matches!(self.node.caller(), Caller::Embedder)
        {
            tracing::error!(%error, "a requested backup failed");
        }
        let made = made?;
        // An eventual backup may lack writes, so it must not displace a backup that has them.
        if self.consistency == ReadConsistency::Eventual {
            return Ok((made, Vec::new()));
        }
        let location = self.node.service().backups();
        let keep = KeepBackups {
            count: location.keep_count,
            days: location.keep_days,
        };
        Ok((made, self.apply_retention(keep).await))
    }

    /// Removes the backups that the settings do not keep, and returns their names. The new backup exists, so a failure is
    /// only logged.
    async fn apply_retention(&self, keep: KeepBackups) -> Vec<String> {
        if keep == KeepBackups::default() {
            return Vec::new();
        }
        let cleaned = match self.clean_up(keep, false).await {
            Ok(cleaned) => cleaned,
            Err(error) => {
                tracing::error!(%error, "old backups could not be removed");
                return Vec::new();
            }
        };
        if !cleaned.removed.is_empty() {
            tracing::info!(removed = cleaned.removed.len(), names = ?cleaned.removed, "removed old backups");
        }
        if !cleaned.damaged.is_empty() {
            tracing::warn!(names = ?cleaned.damaged, "keeping damaged backups, which do not count");
        }
        cleaned.removed
    }

    /// Counts an attempt to create a backup, and reports it to the program.
    fn report(node: &LocalNode, made: &Result<BackupInfo, Error>, began: Instant) {
        let service = node.service();
        service.backups().counts.count(made);
        service.telemetry().emit(|| match made {
            Ok(made) => Event::BackupCreated {
                revision: made.revision,
                file_bytes: made.file_bytes,
                duration: began.elapsed(),
            },
            Err(error) => Event::BackupFailed {
                result: error.kind().code(),
                duration: began.elapsed(),
            },
        });
    }

    async fn make(&self) -> Result<BackupInfo, Error> {
        let (header, view) = self.cut(what("create", None)).await?;
        let backups = self.repository()?;
        let service = self.node.service();
        let chunks = service.node().old_chunks("the backup", &view);
        drop(view);
        // Only one backup runs at a time, because each first removes the incomplete file of an interrupted one.
        let turn = service.backup_turn().await;
        let create = move || {
            let _turn = turn;
            backups.create_from(&header, chunks)
        };
        let (name, file) = blocking(create).await??;
        Ok(BackupInfo::new(name.as_str(), &file))
    }

    /// Creates a backup and returns it as a stream, without a file on this node.
    ///
    /// # Errors
    ///
    /// Those of a read.
    pub async fn stream(&self) -> Result<BackupStream, Error> {
        let (header, view) = self.cut(sent("create")).await?;
        let turn = room::export()?;
        let memory = Some(self.node.service().old_view("the download of a backup", &view));
        let (sender, pieces) = mpsc::channel(PIECES_AHEAD);
        let streamed = header.clone();
        tokio::task::spawn_blocking(move || {
            if let Err(error) = encode(&streamed, &view, &sender) {
                // The receiver may have gone.
                let _ = sender.blocking_send(Err(error));
            }
            drop(turn);
        });
        Ok(BackupStream {
            name: BackupName::of(&header).to_string(),
            revision: header.revision,
            pieces,
            memory,
        })
    }

    /// Returns all data, for interfaces that export or check it in their own format. The audit log records it as
    /// `change`.
    #[doc(hidden)]
    pub async fn view(&self, change: &str) -> Result<ReadView, Error> {
        // Such a backup goes to the caller.
        let facts = if change == "create" {
            sent(change)
        } else {
            what(change, None)
        };
        Ok(self.cut(facts).await?.1)
    }

    /// Returns the files in the directory or bucket, oldest first. This reads only headers. It reports damage after a
    /// header only if [`Backups::verify`] or a clean-up has found it before.
    ///
    /// # Errors
    ///
    /// `backup_failed` if the directory or bucket cannot be read.
    pub async fn list(&self) -> Result<Vec<ListedBackup>, Error> {
        let list = async |_: Node<Store>| {
            let backups = self.repository()?;
            let listed = blocking(move || backups.list()).await??;
            Ok(listed.into_iter().map(ListedBackup::from).collect())
        };
        let facts = what("list", None);
        self.node.administer(AdminAction::Backup, facts, list).await
    }

    /// Returns the state of the continuous archive, or `None` if this node has none.
    ///
    /// # Errors
    ///
    /// `forbidden`, if the caller may not list backups.
    pub async fn archive(&self) -> Result<Option<ArchiveStatus>, Error> {
        let Some(past) = self.node.past() else {
            return Ok(None);
        };
        let status = async |_: Node<Store>| Ok(Some(past.status().await));
        let facts = what("list_archive", None);
        self.node.administer(AdminAction::Backup, facts, status).await
    }

    /// Reads a backup completely and checks every byte.
    ///
    /// # Errors
    ///
    /// `corrupt`, with the damage and its position; `unsupported` if a newer release created the backup; `not_found`.
    pub async fn verify(&self, name: &str) -> Result<VerifiedBackup, Error> {
        let verify = async |_: Node<Store>| {
            let (backups, name) = self.find(name).await?;
            blocking(move || {
                let (file, verified) = backups.verify(&name)?;
                Ok(VerifiedBackup {
                    backup: BackupInfo::new(name.as_str(), &file),
                    sha256: verified.sha256,
                    raw_bytes: verified.raw_bytes,
                })
            })
            .await?
        };
        let facts = what("verify", Some(name));
        self.node.administer(AdminAction::Backup, facts, verify).await
    }

    /// Deletes a backup.
    ///
    /// # Errors
    ///
    /// `not_found`, `backup_failed`.
    pub async fn remove(&self, name: &str) -> Result<(), Error> {
        let remove = async |_: Node<Store>| {
            let (backups, name) = self.find(name).await?;
            Ok(blocking(move || backups.remove(&name)).await??)
        };
        let facts = what("remove", Some(name));
        self.node.administer(AdminAction::Backup, facts, remove).await
    }

    /// Deletes the backups of this cluster that `keep` does not retain. It never deletes the newest intact backup, a
    /// damaged file, or a file that a person has named. With `dry_run`, it only returns what it would delete.
    ///
    /// # Errors
    ///
    /// `invalid_request` if `keep` has no limit; `not_ready` if the node belongs to no cluster yet; `backup_failed`.
    pub async fn clean_up(&self, keep: KeepBackups, dry_run: bool) -> Result<CleanedBackups, Error> {
        let retention = Retention {
            keep_count: keep.count,
            keep_for: keep.days.map(|days| Millis::new(days.saturating_mul(DAY_MS))),
        };
        let turn = self.node.service().backup_turn().await;
        let clean = async |_: Node<Store>| {
            if keep == KeepBackups::default() {
                return Err(Error::invalid_request(
                    "specify how many backups to keep, or for how many days",
                ));
            }
            let backups = self.own()?;
            let clean_up = move || {
                let _turn = turn;
                backups.clean_up(retention, OsClock.now(), dry_run)
            };
            Ok(blocking(clean_up).await??)
        };
        let facts = what("clean_up", None);
        let cleaned = self.node.administer(AdminAction::Backup, facts, clean).await?;
        let names = |names: Vec<BackupName>| names.iter().map(BackupName::to_string).collect();
        Ok(CleanedBackups {
            removed: names(cleaned.removed),
            kept: names(cleaned.kept),
            damaged: names(cleaned.damaged),
            other_clusters: names(cleaned.other_clusters),
        })
    }

    /// Opens the file of a backup to read its bytes.
    pub async fn open(&self, name: &str) -> Result<BackupFile, Error> {
        let open = async |_: Node<Store>| {
            let (backups, name) = self.find(name).await?;
            Ok(blocking(move || backups.open(&name)).await??)
        };
        let facts = what("download", Some(name));
        self.node.administer(AdminAction::Backup, facts, open).await
    }

    /// Returns the location of a backup. The caller must already be authorized.
    async fn find(&self, name: &str) -> Result<(BackupRepository, BackupName), Error> {
        let name = BackupName::parse(name)?;
        let backups = self.repository()?;
        let (looked, wanted) = (backups.clone(), name.clone());
        if blocking(move || looked.contains(&wanted)).await?? {
            return Ok((backups, name));
        }
        Err(Error::new(
            ErrorKind::NotFound,
            format!("there is no backup {name}"),
        ))
    }

    fn repository(&self) -> Result<BackupRepository, Error> {
        Ok(self.node.service().backups().repository.clone())
    }

    /// Returns the location for the schedule and the retention. Other clusters may use it, too, so both concern only
    /// the backups of this cluster.
    fn own(&self) -> Result<BackupRepository, Error> {
        let cluster_id = self.node.service().node().status().cluster_id;
        let cluster_id = cluster_id.ok_or_else(outside)?;
        Ok(self.repository()?.of_cluster(cluster_id))
    }

    /// Returns the view to back up and its header. The audit log records this step as the backup, because all data
    /// can leave the node with it.
    async fn cut(&self, facts: Facts) -> Result<(BackupHeader, ReadView), Error> {
        let (consistency, timeout) = (self.consistency, self.node.request_timeout());
        let local = self.node;
        let service = local.service();
        let is_last_resort = consistency == ReadConsistency::Eventual && is_cut_off(service.node()).await;
        let (status, view) = if is_last_resort {
            let request = AdminRequest {
                action: AdminAction::Backup,
                facts,
            };
            let cut = async |node: Node<Store>| Ok((node.status(), node.read_applied()?));
            service
                .administer_without_quorum(local.caller(), request, cut)
                .await?
        } else {
            let cut = async |node: Node<Store>| {
                let view = node.read(consistency, Instant::now() + timeout).await?;
                Ok((node.status(), view))
            };
            local.administer(AdminAction::Backup, facts, cut).await?
        };
        let cluster_id = status.cluster_id.ok_or_else(outside)?;
        let header = header_of(cluster_id, &status, &view, OsClock.now());
        // Data of a restore in progress is not part of the current state.
        Ok((header, view.view.without_restore()))
    }
}

impl LocalNode {
    /// Returns the continuous archive, if the node has one. It does not authorize the caller.
    pub fn past(&self) -> Option<Past> {
        self.service().backups().archive().cloned()
    }
}

/// Returns whether a node has data, but gets no confirmation of its policy. It may have the only copy of that data.
async fn is_cut_off(node: &Node<Store>) -> bool {
    let confirmed = node.read(ReadConsistency::Leader, Instant::now() + CONFIRMATION_TIMEOUT);
    node.has_caught_up() && !node.status().is_ready() && confirmed.await.is_err()
}

fn outside() -> Error {
    Error::new(ErrorKind::NotReady, "this node belongs to no cluster yet")
}

/// Returns the facts for an audit record: the operation, and the name of the backup if it is valid.
fn what(change: &str, name: Option<&str>) -> Facts {
    let mut facts = vec![("change", change.to_owned().into())];
    if let Some(name) = name.and_then(|name| BackupName::parse(name).ok()) {
        facts.push(("name", name.to_string().into()));
    }
    facts
}

/// Returns the facts of a backup that is sent to the caller, who can then read every key.
fn sent(change: &str) -> Facts {
    let mut facts = what(change, None);
    facts.push(("download", Detail::Number(1)));
    facts
}

fn encode(
    header: &BackupHeader,
    view: &ReadView,
    sender: &mpsc::Sender<Result<Bytes, Error>>,
) -> Result<(), Error> {
    let (mut encoder, mut piece) = BackupEncoder::start(header)?;
    for chunk in <Store as concord_core::machine::Machine>::snapshot(view) {
        encoder.chunk(&chunk, &mut piece)?;
        if sender
            .blocking_send(Ok(std::mem::take(&mut piece).into()))
            .is_err()
        {
            return Ok(());
        }
    }
    encoder.finish(&mut piece);
    // As above, the receiver may have gone.
    let _ = sender.blocking_send(Ok(piece.into()));
    Ok(())
}

/// The stream of a backup.
pub struct BackupStream {
    /// The name of the backup if it is stored as a file.
    pub name: String,
    /// The revision of the state in the backup.
    pub revision: Revision,
    pieces: mpsc::Receiver<Result<Bytes, Error>>,
    /// `None` after the end.
    memory: Option<OldView>,
}

impl BackupStream {
    /// Returns the next bytes, or `None` at the end. To find out whether the backup is complete, verify the received
    /// file.
    pub async fn next(&mut self) -> Option<Result<Bytes, Error>> {
        let next = match self.memory.as_mut()?.settle().await {
            Ok(()) => self.pieces.recv().await,
            Err(refused) => Some(Err(refused)),
        };
        if !matches!(next, Some(Ok(_))) {
            self.pieces.close();
            self.memory = None;
        }
        next
    }
}

impl fmt::Debug for BackupStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupStream")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl BackupInfo {
    pub(crate) fn new(name: &str, file: &BackupFile) -> Self {
        let header = file.header();
        Self {
            name: name.to_owned(),
            file_bytes: file.file_bytes(),
            cluster_id: header.cluster_id,
            node_id: header.node_id,
            revision: header.revision,
            applied: header.applied,
            term: header.term,
            created_at: header.created_at,
            product: header.product.clone(),
            counts: header.counts.iter().cloned().collect(),
            key_id: file.key_id().map(|id| id.to_string()),
        }
    }
}

impl From<Listed> for ListedBackup {
    fn from(listed: Listed) -> Self {
        let name = listed.name.to_string();
        let backup = match listed.file {
            Ok(file) => Ok(BackupInfo::new(&name, &file)),
            Err(error) => Err(in_words(&error)),
        };
        Self { name, backup }
    }
}

/// Returns the error with its cause, which contains the advice.
pub fn in_words(error: &StorageError) -> String {
    error.with_cause()
}
