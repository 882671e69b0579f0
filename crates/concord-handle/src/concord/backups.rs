//! The backups of a node, through any handle. Each method is an operation of the table of administration.

use std::fmt;
#[cfg(feature = "embedded")]
use std::path::Path;

use bytes::Bytes;
use concord_core::ids::Revision;
use concord_core::options::ReadConsistency;
use concord_core::wire::Wire as _;
use concord_remote::Effect;
use futures::stream::{self, BoxStream, StreamExt as _};

use super::admin::{Administration, Reported, STREAM_BACKUP, call_of};
use super::call::REPORT;
use super::remote::{Remote, decode};
#[cfg(feature = "embedded")]
use super::report;
use super::{Concord, by_backend, spans};
use crate::admin::backups::{
    ArchiveStatus, BackupInfo, CleanUpBackups, CleanedBackups, CreateBackup, KeepBackups, ListBackups,
    ListedBackup, RemoveBackup, VerifiedBackup, VerifyBackup,
};
use crate::admin::restore::{
    GetRestoreProgress, RestoreBackup, RestoreOptions, RestorePlan, RestoreProgress, RestoredBackup,
};
use crate::error::Error;

pub(super) type Pieces = BoxStream<'static, Result<Bytes, Error>>;

/// The backups of a node: see [`Concord::backups`].
#[derive(Debug)]
pub struct Backups<'a> {
    concord: &'a Concord,
    consistency: ReadConsistency,
}

/// # Backups
impl Concord {
    /// Returns the backups of a node, in the directory or bucket of its configuration.
    ///
    /// A guest reaches those of the owner of its directory. A remote handle reaches those of the server that answers, and the
    /// answer names that node. To choose the node, connect to its endpoint alone. Both wait up to ten minutes.
    pub const fn backups(&self) -> Backups<'_> {
        Backups {
            concord: self,
            consistency: ReadConsistency::Leader,
        }
    }
}

impl Backups<'_> {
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
    /// `backup_failed` if the backup cannot be written, and those of a read. No backup exists then, except after `outcome_unknown`.
    pub async fn create(&self) -> Result<BackupInfo, Error> {
        let consistency = self.consistency;
        let made = self.concord.administer(CreateBackup { consistency }).await?;
        // It must equal the header that a list shows.
        Ok(BackupInfo {
            removed: Vec::new(),
            ..made
        })
    }

    /// Creates a backup and returns it as a stream, without a file on this node.
    ///
    /// # Errors
    ///
    /// Those of a read.
    pub async fn stream(&self) -> Result<BackupStream, Error> {
        let opening = Box::pin(async move {
            by_backend! { self.concord.answering(),
                local => report::backups::stream(local, self.consistency).await,
                remote => self.stream_from(remote).await,
            }
        });
        let (name, revision, pieces) = spans::within("stream_backup", opening).await?;
        Ok(BackupStream {
            name,
            revision,
            pieces: pieces.fuse().boxed(),
        })
    }

    async fn stream_from(&self, remote: &Remote) -> Result<(String, Revision, Pieces), Error> {
        let plan = self.concord.read_plan();
        let mut call = call_of(REPORT, plan);
        call.push(STREAM_BACKUP);
        self.consistency.write(&mut call);
        let (first, answers) = remote.calls.open(call.into(), plan.timeout).await?;
        let (name, revision) = decode(&first, Effect::Reads)?;
        let pieces = stream::try_unfold(answers, move |mut answers| async move {
            let piece = answers.next(plan.timeout).await?;
            Ok((!piece.is_empty()).then_some((piece, answers)))
        });
        Ok((name, revision, pieces.boxed()))
    }

    /// Returns the files in the directory or bucket, oldest first. This reads only headers. It reports damage after a
    /// header only if [`Backups::verify`] or a clean-up has found it before.
    ///
    /// # Errors
    ///
    /// `backup_failed` if the directory or bucket cannot be read.
    pub async fn list(&self) -> Result<Vec<ListedBackup>, Error> {
        // The operation also asks for the archive, which is a second line in the audit log.
        #[cfg(feature = "embedded")]
        if let Ok(node) = self.concord.node() {
            return spans::within("list_backups", Box::pin(report::backups::files(node))).await;
        }
        let listed = self.run(ListBackups).await?;
        let answered_by = listed.answered_by;
        let files = listed.answer.backups.into_iter();
        Ok(files.map(|file| ListedBackup { answered_by, ..file }).collect())
    }

    /// Returns the state of the continuous archive, or `None` if this node has none.
    ///
    /// # Errors
    ///
    /// `forbidden`, if the caller may not list backups.
    pub async fn archive(&self) -> Result<Option<ArchiveStatus>, Error> {
        // The operation also lists the files, which fails while the bucket does.
        #[cfg(feature = "embedded")]
        if let Ok(node) = self.concord.node() {
            return spans::within("list_backups", Box::pin(report::backups::archive(node))).await;
        }
        let listed = self.run(ListBackups).await?;
        let answered_by = listed.answered_by;
        Ok(listed.answer.archive.map(|archive| ArchiveStatus {
            answered_by,
            ..archive
        }))
    }

    /// Reads a backup completely and checks every byte.
    ///
    /// # Errors
    ///
    /// `corrupt`, with the damage and its position; `unsupported` if a newer release created the backup; `not_found`.
    pub async fn verify(&self, name: &str) -> Result<VerifiedBackup, Error> {
        let verified = self
            .run(VerifyBackup {
                name: name.to_owned(),
            })
            .await?;
        Ok(VerifiedBackup {
            answered_by: verified.answered_by,
            ..verified.answer
        })
    }

    /// Deletes a backup.
    ///
    /// # Errors
    ///
    /// `not_found`, `backup_failed`.
    pub async fn remove(&self, name: &str) -> Result<(), Error> {
        self.run(RemoveBackup {
            name: name.to_owned(),
        })
        .await
        .map(drop)
    }

    /// Deletes the backups of this cluster that `keep` does not retain. It never deletes the newest intact backup, a
    /// damaged file, or a file that a person has named. With `dry_run`, it only returns what it would delete.
    ///
    /// # Errors
    ///
    /// `invalid_request` if `keep` has no limit; `not_ready` if the node belongs to no cluster yet; `backup_failed`.
    pub async fn clean_up(&self, keep: KeepBackups, dry_run: bool) -> Result<CleanedBackups, Error> {
        let request = CleanUpBackups {
            keep_count: keep.count,
            keep_days: keep.days,
            dry_run,
        };
        let cleaned = self.run(request).await?;
        Ok(CleanedBackups {
            answered_by: cleaned.answered_by,
            ..cleaned.answer
        })
    }

    /// Restores a backup from the directory or bucket of this node into the running cluster.
    ///
    /// In the meantime, reads and writes continue with the current data. Then the backup replaces all data at one
    /// revision, which is greater than all earlier ones. If the restore fails or is interrupted, nothing changes. If
    /// two restores run at once, the later one wins.
    ///
    /// The current leases stay with their keys, so locks keep their holders. Leases that have ended do not return, and
    /// sequences do not go back. [`RestoredPolicy`](crate::backup::RestoredPolicy) says which tokens stay.
    ///
    /// # Errors
    ///
    /// `corrupt`, `unsupported` or `invalid_request` if the backup is damaged, from a newer release or from another
    /// cluster, which is checked before anything else happens; `not_found` if no backup has this name or another
    /// restore has started; and those of a write.
    pub async fn restore(&self, name: &str, options: RestoreOptions) -> Result<RestoredBackup, Error> {
        self.restore_named(name, options, false).await
    }

    /// Returns what [`Self::restore`] would do to tokens and tenants, and changes nothing. It needs no memory for the
    /// keys of the backup, and does not check them.
    ///
    /// # Errors
    ///
    /// Those of [`Self::restore`].
    pub async fn plan_restore(&self, name: &str, options: RestoreOptions) -> Result<RestorePlan, Error> {
        self.restore_named(name, options, true).await.map(plan_of)
    }

    async fn restore_named(
        &self,
        name: &str,
        options: RestoreOptions,
        dry_run: bool,
    ) -> Result<RestoredBackup, Error> {
        let request = RestoreBackup {
            name: name.to_owned(),
            is_upload: false,
            options,
            dry_run,
        };
        self.concord.administer(request).await
    }

    /// Returns the progress of the restore that is running in the cluster, if there is one, as far as this node has
    /// applied it.
    ///
    /// # Errors
    ///
    /// Those of a read.
    pub async fn restore_progress(&self) -> Result<Option<RestoreProgress>, Error> {
        Ok(self.concord.administer(GetRestoreProgress).await?.restore)
    }

    async fn run<R: Administration>(&self, request: R) -> Reported<R::Answer> {
        request.run(self.concord, self.concord.read_plan()).await
    }
}

#[cfg(feature = "embedded")]
impl Backups<'_> {
    /// Restores a backup from a file of this machine: see [`Self::restore`]. A guest copies the file into the data directory.
    /// An encrypted backup is valid only under its name, so a guest restores it with [`Self::restore`].
    ///
    /// # Errors
    ///
    /// Those of [`Self::restore`]; `unsupported` on a remote handle, whose servers take a file over HTTP.
    pub async fn restore_file(&self, path: &Path, options: RestoreOptions) -> Result<RestoredBackup, Error> {
        Box::pin(self.restore_path(path, options, false)).await
    }

    /// Does the same as [`Self::plan_restore`] for a file of this machine.
    ///
    /// # Errors
    ///
    /// Those of [`Self::restore_file`].
    pub async fn plan_restore_file(
        &self,
        path: &Path,
        options: RestoreOptions,
    ) -> Result<RestorePlan, Error> {
        Box::pin(self.restore_path(path, options, true))
            .await
            .map(plan_of)
    }

    async fn restore_path(
        &self,
        path: &Path,
        options: RestoreOptions,
        dry_run: bool,
    ) -> Result<RestoredBackup, Error> {
        if let Ok(node) = self.concord.node() {
            let restoring = Box::pin(report::restore::of_file(node, path, options, dry_run));
            return spans::within("restore_backup", restoring).await;
        }
        self.concord
            .restore_from(report::restore::pieces_of(path), options, dry_run)
            .await
    }

    /// Opens the file of a backup to read its bytes.
    ///
    /// # Errors
    ///
    /// `not_found`; `unsupported` if the node is in another process.
    pub async fn open(&self, name: &str) -> Result<concord_raft::backup::BackupFile, Error> {
        self.of_node()?.open(name).await
    }

    /// Returns all data, for interfaces that export or check it in their own format. The audit log records it as
    /// `change`.
    #[doc(hidden)]
    pub async fn view(&self, change: &str) -> Result<concord_core::view::ReadView, Error> {
        self.of_node()?.view(change).await
    }

    fn of_node(&self) -> Result<concord_node::backup::Backups<'_>, Error> {
        Ok(concord_node::backup::Backups::of(self.concord.node()?).consistency(self.consistency))
    }
}

fn plan_of(restored: RestoredBackup) -> RestorePlan {
    RestorePlan {
        backup: restored.backup,
        access: restored.access,
    }
}

/// The stream of a backup.
pub struct BackupStream {
    /// The name of the backup if it is stored as a file. It contains the id of the node.
    pub name: String,
    /// The revision of the state in the backup.
    pub revision: Revision,
    pieces: Pieces,
}

impl BackupStream {
    /// Returns the next bytes, or `None` at the end. To find out whether the backup is complete, verify the received
    /// file.
    pub async fn next(&mut self) -> Option<Result<Bytes, Error>> {
        self.pieces.next().await
    }

    /// Returns the bytes as a stream: for interfaces.
    #[doc(hidden)]
    pub fn into_pieces(self) -> BoxStream<'static, Result<Bytes, Error>> {
        self.pieces
    }
}

impl fmt::Debug for BackupStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupStream")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}
