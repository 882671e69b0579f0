//! Reads the audit log of a node through its handle.

use std::fmt;
use std::future::IntoFuture;
use std::path::Path;
use std::pin::Pin;
use std::str::FromStr;
use std::task::{Context, Poll};
use std::time::SystemTime;

use bytes::Bytes;
use concord_auth::{Policy, Read, TokenId};
use futures::Stream;
use tokio::sync::mpsc;

use crate::concord::{Concord, Operation};
use crate::config::Secret;
use crate::error::{Error, ErrorKind};
use crate::limits::{AUDIT_PAGE_DEFAULT, AUDIT_PAGE_MAX};
pub use concord_audit::{AuditFinding, AuditHead, AuditOpenError, AuditReport, AuditStatus};
use concord_audit::{Filter, Lines, LogFiles, Place};
use concord_node::compression::blocking;
pub use concord_node::inquiry::audit::ClusterAuditPage;
use concord_node::{inquiry, room};

/// The audit log of this node: see [`Concord::audit`].
#[derive(Debug)]
pub struct AuditLog<'a> {
    concord: &'a Concord,
}

/// # Audit log
impl Concord {
    /// Returns the audit log of this node: each request with its caller and its outcome.
    pub fn audit(&self) -> AuditLog<'_> {
        AuditLog { concord: self }
    }
}

impl<'a> AuditLog<'a> {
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

    /// Queries the lines of the log, newest first by default.
    pub fn query(&self) -> AuditQuery<'a> {
        AuditQuery {
            concord: self.concord,
            filter: Filter::default(),
            oldest_first: false,
            limit: AUDIT_PAGE_DEFAULT,
            cursor: None,
        }
    }

    /// Verifies every stored line, and that the log ends where this node has recorded its end.
    ///
    /// # Errors
    ///
    /// `forbidden`; `unsupported` on a node without an audit log; `storage_failed`. Faults of the log itself are in the
    /// answer.
    pub async fn verify(&self) -> Result<AuditReport, Error> {
        let files = self.files()?;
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

    fn files(&self) -> Result<LogFiles, Error> {
        self.concord
            .node()?
            .service()
            .view_now(self.concord.node()?.caller(), &Read::Audit)?;
        let files = self.concord.node()?.service().audit().files();
        files.ok_or_else(|| Error::new(ErrorKind::Unsupported, "this node has no audit log"))
    }
}

fn unreadable(error: std::io::Error) -> Error {
    Error::new(
        ErrorKind::AuditFailed,
        format!("the audit log cannot be read: {error}"),
    )
}

/// A query of the audit log. Await it for one page, or export all lines.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct AuditQuery<'a> {
    concord: &'a Concord,
    filter: Filter,
    oldest_first: bool,
    limit: usize,
    cursor: Option<AuditCursor>,
}

impl AuditQuery<'_> {
    /// Selects lines from this time on.
    pub fn from(mut self, time: SystemTime) -> Self {
        self.filter.from = Some(micros(time));
        self
    }

    /// Selects lines up to and including this time.
    pub fn upto(mut self, time: SystemTime) -> Self {
        self.filter.upto = Some(micros(time));
        self
    }

    /// Selects requests of a token, by its id, name or secret, or of a kind of caller: `token`, `embedder`,
    /// `anonymous`.
    pub fn principal(mut self, name: impl Into<String>) -> Self {
        self.filter.principal = Some(name.into());
        self
    }

    /// Selects requests of one kind, such as `put`. A request that has another name in metrics is found by both names.
    pub fn operation(mut self, name: impl Into<String>) -> Self {
        self.filter.operation = Some(name.into());
        self
    }

    /// Selects requests with this result: `ok`, the name of an error, `error` for all errors, or `denied`.
    pub fn result(mut self, name: impl Into<String>) -> Self {
        self.filter.result = Some(name.into());
        self
    }

    /// Selects requests for this key. A line names at most sixteen keys, so also read [`AuditPage::warnings`].
    pub fn key(mut self, key: impl AsRef<[u8]>) -> Self {
        self.filter.key = Some(key.as_ref().to_vec());
        self
    }

    /// Selects requests for keys with this prefix. Lines that have keys as hashes cause a warning instead.
    pub fn prefix(mut self, prefix: impl AsRef<[u8]>) -> Self {
        self.filter.prefix = Some(prefix.as_ref().to_vec());
        self
    }

    /// Selects requests of a tenant.
    pub fn tenant(mut self, tenant: impl Into<String>) -> Self {
        self.filter.tenant = Some(tenant.into());
        self
    }

    /// Returns the oldest lines first.
    pub fn oldest_first(mut self) -> Self {
        self.oldest_first = true;
        self
    }

    /// Limits the number of lines. The default is 100, the maximum 1,000.
    pub fn limit(mut self, limit: usize) -> Self {
        self.limit = limit;
        self
    }

    /// Continues after the page that returned this cursor.
    pub fn cursor(mut self, cursor: AuditCursor) -> Self {
        self.cursor = Some(cursor);
        self
    }

    /// Sets the whole filter, for interfaces that parse it from a request.
    #[doc(hidden)]
    pub fn filter(mut self, filter: Filter) -> Self {
        self.filter = filter;
        self
    }

    /// Returns a page of the lines of all members, merged by time. `cursor` is that of the page before.
    ///
    /// # Errors
    ///
    /// `forbidden`; `unsupported` if no member has an audit log. A member that does not answer is named in the page.
    pub async fn of_all_nodes(self, cursor: Option<&str>) -> Result<ClusterAuditPage, Error> {
        if self.cursor.is_some() {
            return Err(Error::invalid_request(
                "the cursor belongs to a query of one node",
            ));
        }
        let (node, filter) = (self.concord.node()?, self.resolved_filter()?);
        Box::pin(inquiry::audit::page(
            node,
            &filter,
            self.oldest_first,
            self.limit,
            cursor,
        ))
        .await
    }

    /// Exports all matching lines, oldest first, without a limit (D-AUD-4). This includes the lines that may match.
    ///
    /// # Errors
    ///
    /// `forbidden`; `unsupported` on a node without an audit log.
    pub async fn export(self) -> Result<AuditExport, Error> {
        let files = self.concord.audit().files()?;
        let turn = room::export()?;
        self.concord.node()?.service().audit().flush().await;
        let (sender, chunks) = mpsc::channel(4);
        let filter = self.resolved_filter()?;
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

    /// Returns the filter with the public id of a token in place of one of its secrets, or of the id of a secret.
    fn resolved_filter(&self) -> Result<Filter, Error> {
        let mut filter = without_secret(&self.filter);
        if let Some(Ok(id)) = filter.principal.as_deref().map(TokenId::parse) {
            let seen = self
                .concord
                .node()?
                .service()
                .view_now(self.concord.node()?.caller(), &Read::Audit)?;
            if let Ok(token) = Policy::of(seen.view()).token(id) {
                filter.principal = Some(token.id.to_string());
            }
        }
        Ok(filter)
    }
}

/// Returns the filter with the id of a secret in its place. This is the id of its token, if it was the first secret.
fn without_secret(filter: &Filter) -> Filter {
    let mut filter = filter.clone();
    if let Some(id) = filter.principal.as_deref().and_then(TokenId::of_secret) {
        filter.principal = Some(id.to_string());
    }
    filter
}

fn micros(time: SystemTime) -> u64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

impl<'a> IntoFuture for AuditQuery<'a> {
    type Output = Result<AuditPage, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Operation::waiting(async move {
            let files = self.concord.audit().files()?;
            if !(1..=AUDIT_PAGE_MAX).contains(&self.limit) {
                return Err(Error::invalid_request(format!(
                    "a page must have 1 to {AUDIT_PAGE_MAX} lines"
                )));
            }
            if self
                .cursor
                .is_some_and(|cursor| cursor.oldest_first != self.oldest_first)
            {
                return Err(Error::invalid_request(
                    "the cursor belongs to a query in the opposite order",
                ));
            }
            self.concord.node()?.service().audit().flush().await;
            let (oldest_first, filter) = (self.oldest_first, self.resolved_filter()?);
            let lost = match self.cursor {
                None => inquiry::audit::own_warning(self.concord.node()?, &filter),
                Some(_) => None,
            };
            let read = move || {
                let after = self.cursor.map(|cursor| cursor.place);
                let found = files.search(&filter, oldest_first, self.limit, after);
                found.map(|page| AuditPage::new(page, &filter, oldest_first))
            };
            let mut page = blocking(read).await?.map_err(unreadable)?;
            if let Some(warning) = lost {
                page.warnings.insert(0, warning);
            }
            Ok(page)
        })
    }
}

/// A page of lines.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AuditPage {
    /// The lines as they are in the file, each of them a JSON object.
    pub lines: Vec<String>,
    /// The position to continue from. `None`: there are no more lines. A page may have a cursor although it is not
    /// full, because a query inspects at most a million lines for each answer.
    pub cursor: Option<AuditCursor>,
    /// The reasons why requests that match may be missing from this page, such as a removed file. Only without them does
    /// a search without lines mean that the log has no such request.
    pub warnings: Vec<String>,
    /// In a search for keys, the positions of the lines whose callers may have read them: by a download of a backup, a
    /// lookup, the read of a range, or a watch that was open in the period.
    pub possible_readers: Vec<usize>,
}

impl AuditPage {
    fn new((lines, warnings): (Lines, Vec<String>), filter: &Filter, oldest_first: bool) -> Self {
        Self {
            possible_readers: filter.possible_readers(&lines.lines),
            warnings,
            lines: lines.lines,
            cursor: lines.next.map(|place| AuditCursor { place, oldest_first }),
        }
    }
}

/// A position in the audit log of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuditCursor {
    place: Place,
    oldest_first: bool,
}

impl fmt::Display for AuditCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let order = if self.oldest_first { 'o' } else { 'n' };
        write!(f, "{order}{}-{}", self.place.file, self.place.offset)
    }
}

impl FromStr for AuditCursor {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let parse = || {
            let (oldest_first, rest) = match text.split_at_checked(1)? {
                ("o", rest) => (true, rest),
                ("n", rest) => (false, rest),
                _ => return None,
            };
            let (file, offset) = rest.split_once('-')?;
            let place = Place {
                file: file.parse().ok()?,
                offset: offset.parse().ok()?,
            };
            Some(Self { place, oldest_first })
        };
        parse().ok_or_else(|| Error::invalid_request("this is not a cursor of an audit query"))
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
        let after = cursor.map(|cursor| cursor.place);
        let page = self
            .0
            .search(&without_secret(filter), oldest_first, limit, after)?;
        Ok(AuditPage::new(page, filter, oldest_first))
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
