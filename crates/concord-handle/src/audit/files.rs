//! What needs the files of the audit log in this process: its status, its verification and its export.

use std::path::Path;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use concord_audit::{AuditHead, AuditReport, AuditStatus, Filter, LogFiles};
use concord_auth::Read;
use concord_node::compression::blocking;
use concord_node::config::Secret;
use concord_node::room;
use futures::Stream;
use tokio::sync::mpsc;

use super::{AuditCursor, AuditLog, AuditPage, AuditQuery};
use crate::concord::report::audit::{files, page, resolved, unreadable, without_secret};
use crate::error::Error;

impl AuditLog<'_> {
    /// Returns the status of the log, without waiting.
    ///
    /// # Errors
    ///
    /// `forbidden`.
    pub fn status(&self) -> Result<AuditStatus, Error> {
        self.concord
            .node()?
            .service()
            .view_now(self.concord.node()?.caller(), &Read::Audit)?;
        Ok(self.concord.node()?.service().audit().status())
    }

    /// Verifies every stored line, and that the log ends where this node has recorded its end.
    ///
    /// # Errors
    ///
    /// `forbidden`; `unsupported` on a node without an audit log; `storage_failed`. Faults of the log itself are in the
    /// answer.
    pub async fn verify(&self) -> Result<AuditReport, Error> {
        let files = files(self.concord.node()?)?;
        let audit = self.concord.node()?.service().audit();
        audit.flush().await;
        let status = audit.status();
        let expected = AuditHead {
            seq: status.last_seq,
            hash: status.last_hash,
        };
        let check = move || files.verify(vec![expected], false);
        blocking(check).await?.map_err(unreadable)
    }
}

impl AuditQuery<'_> {
    /// Sets the whole filter, for interfaces that parse it from a request.
    #[doc(hidden)]
    pub fn filter(mut self, filter: Filter) -> Self {
        self.filter = filter.into();
        self
    }

    /// Exports all matching lines, oldest first, without a limit (D-AUD-4). This includes the lines that may match.
    ///
    /// # Errors
    ///
    /// `forbidden`; `unsupported` on a node without an audit log.
    pub async fn export(self) -> Result<AuditExport, Error> {
        let files = files(self.concord.node()?)?;
        let turn = room::export()?;
        self.concord.node()?.service().audit().flush().await;
        let (sender, chunks) = mpsc::channel(4);
        let filter = resolved(self.concord.node()?, self.filter)?;
        // The task ends after the last line, or when the export is dropped.
        drop(tokio::task::spawn_blocking(move || {
            let exported = files.export(&filter, |chunk| sender.blocking_send(Ok(chunk.into())).is_ok());
            if let Err(error) = exported {
                let _ = sender.blocking_send(Err(unreadable(error)));
            }
            drop(turn);
        }));
        Ok(AuditExport { chunks })
    }
}

/// All lines of an export, in chunks of whole lines. Dropping it ends the export.
#[derive(Debug)]
pub struct AuditExport {
    chunks: mpsc::Receiver<Result<Bytes, Error>>,
}

impl AuditExport {
    /// Returns the next chunk, or `None` at the end.
    pub async fn next(&mut self) -> Option<Result<Bytes, Error>> {
        self.chunks.recv().await
    }
}

impl Stream for AuditExport {
    type Item = Result<Bytes, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.chunks.poll_recv(context)
    }
}

/// An audit log in a directory, read without its node, for the command line.
#[derive(Debug)]
pub struct AuditDirectory(LogFiles);

impl AuditDirectory {
    /// Returns the log in `dir`. `secrets` are the secrets with which its lines may be sealed.
    pub fn new(dir: impl AsRef<Path>, secrets: &[Secret]) -> Self {
        Self(LogFiles::new(dir, secrets))
    }

    /// Verifies every line. `noted` contains lines that were recorded elsewhere and must be present. `is_copy` means
    /// that there is no `head.json` to say where the log ended.
    ///
    /// # Errors
    ///
    /// If a file cannot be read. Faults of the log itself are in the answer.
    pub fn verify(&self, noted: Vec<AuditHead>, is_copy: bool) -> std::io::Result<AuditReport> {
        self.0.verify(noted, is_copy)
    }

    /// Returns a page of matching lines.
    ///
    /// # Errors
    ///
    /// If a file cannot be read.
    pub fn page(
        &self,
        filter: &Filter,
        oldest_first: bool,
        limit: usize,
        cursor: Option<AuditCursor>,
    ) -> std::io::Result<AuditPage> {
        page(
            &self.0,
            &without_secret(filter),
            (oldest_first, limit, cursor),
            None,
        )
    }

    /// Passes all matching lines to `take`, in chunks of whole lines, until it returns `false`. Returns warnings like
    /// [`AuditPage::warnings`].
    ///
    /// # Errors
    ///
    /// If a file cannot be read.
    pub fn export(&self, filter: &Filter, take: impl FnMut(Vec<u8>) -> bool) -> std::io::Result<Vec<String>> {
        self.0.export(&without_secret(filter), take)
    }
}
