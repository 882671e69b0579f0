//! Searches the audit log of a node through any handle.

#[cfg(feature = "embedded")]
mod files;

use std::future::IntoFuture;
use std::time::SystemTime;

#[cfg(feature = "embedded")]
pub use concord_audit::{AuditFinding, AuditHead, AuditOpenError, AuditReport, AuditStatus};

#[cfg(feature = "embedded")]
pub use self::files::{AuditDirectory, AuditExport};
pub use crate::admin::audit::{AuditCursor, AuditPage, ClusterAuditPage};
use crate::admin::audit::{AuditFilter, SearchAudit, SearchClusterAudit};
use crate::concord::{Concord, Operation};
use crate::error::Error;

/// The audit log of a node: see [`Concord::audit`].
#[derive(Debug)]
pub struct AuditLog<'a> {
    concord: &'a Concord,
}

/// # Audit log
impl Concord {
    /// Returns the audit log of a node: each request with its caller and its outcome.
    ///
    /// A guest searches the log of the owner of its directory, and a remote handle that of the server that answers. The page
    /// names that node. The status, the verification and the export need the node in this process.
    pub fn audit(&self) -> AuditLog<'_> {
        AuditLog { concord: self }
    }
}

impl<'a> AuditLog<'a> {
    /// Queries the lines of the log, newest first by default.
    pub fn query(&self) -> AuditQuery<'a> {
        AuditQuery {
            concord: self.concord,
            filter: AuditFilter::default(),
            oldest_first: false,
            limit: None,
            cursor: None,
        }
    }
}

/// A query of the audit log. Await it for one page, or export all lines.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct AuditQuery<'a> {
    concord: &'a Concord,
    filter: AuditFilter,
    oldest_first: bool,
    limit: Option<usize>,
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
        self.limit = Some(limit);
        self
    }

    /// Continues after the page that returned this cursor.
    pub fn cursor(mut self, cursor: AuditCursor) -> Self {
        self.cursor = Some(cursor);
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
        let request = SearchClusterAudit {
            filter: self.filter,
            oldest_first: self.oldest_first,
            limit: self.limit,
            cursor: cursor.map(str::to_owned),
        };
        self.concord.administer(request).await
    }
}

fn micros(time: SystemTime) -> u64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

impl<'a> IntoFuture for AuditQuery<'a> {
    type Output = Result<AuditPage, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let request = SearchAudit {
            filter: self.filter,
            oldest_first: self.oldest_first,
            limit: self.limit,
            cursor: self.cursor,
        };
        Operation::waiting(self.concord.administer(request))
    }
}
