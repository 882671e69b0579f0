//! Searches of the audit log of a node, and of all members.

use concord_audit::{Filter, Lines, LogFiles, Place};
use concord_auth::{Policy, Read, TokenId};
use concord_core::ids::NodeId;
use concord_core::options::ReadPlan;
use concord_node::compression::blocking;
use concord_node::{LocalNode, inquiry};

use crate::admin::audit::{
    AuditCursor, AuditFilter, AuditPage, ClusterAuditPage, SearchAudit, SearchClusterAudit,
};
use crate::concord::admin::{Outcome, Reported};
use crate::error::{Error, ErrorKind};
use crate::limits::{AUDIT_PAGE_DEFAULT, AUDIT_PAGE_MAX};

pub(in crate::concord) async fn search(
    node: &LocalNode,
    request: SearchAudit,
    _: ReadPlan,
) -> Reported<AuditPage> {
    let SearchAudit {
        filter,
        oldest_first,
        limit,
        cursor,
    } = request;
    let files = files(node)?;
    let limit = limit.unwrap_or(AUDIT_PAGE_DEFAULT);
    if !(1..=AUDIT_PAGE_MAX).contains(&limit) {
        return Err(Error::invalid_request(format!(
            "a page must have 1 to {AUDIT_PAGE_MAX} lines"
        )));
    }
    let node_id = node.running().node_id();
    if let Some(cursor) = cursor {
        check_cursor(cursor, oldest_first, node_id)?;
    }
    node.service().audit().flush().await;
    let filter = resolved(node, filter)?;
    let lost = match cursor {
        None => inquiry::audit::own_warning(node, &filter),
        Some(_) => None,
    };
    let read = move || page(&files, &filter, (oldest_first, limit, cursor), Some(node_id));
    let mut page = blocking(read).await?.map_err(unreadable)?;
    if let Some(warning) = lost {
        page.warnings.insert(0, warning);
    }
    Ok(Outcome::of(page))
}

fn check_cursor(cursor: AuditCursor, oldest_first: bool, node_id: NodeId) -> Result<(), Error> {
    if cursor.oldest_first != oldest_first {
        return Err(Error::invalid_request(
            "the cursor belongs to a query in the opposite order",
        ));
    }
    // A remote handle may have gone on to another server, in whose log the position means nothing.
    if let Some(owner) = cursor.node_id.filter(|owner| *owner != node_id) {
        return Err(Error::invalid_request(format!(
            "the cursor belongs to the log of node {owner}, and node {node_id} has answered: begin again, or search all nodes"
        )));
    }
    Ok(())
}

pub(in crate::concord) async fn search_cluster(
    node: &LocalNode,
    request: SearchClusterAudit,
    _: ReadPlan,
) -> Reported<ClusterAuditPage> {
    let SearchClusterAudit {
        filter,
        oldest_first,
        limit,
        cursor,
    } = request;
    let filter = resolved(node, filter)?;
    let limit = limit.unwrap_or(AUDIT_PAGE_DEFAULT);
    let page = inquiry::audit::page(node, &filter, oldest_first, limit, cursor.as_deref()).await?;
    Ok(Outcome::of(ClusterAuditPage {
        lines: page.lines,
        cursor: page.cursor,
        missing: page.missing,
        warnings: page.warnings,
        possible_readers: page.possible_readers,
        answered_by: node.running().node_id(),
    }))
}

/// Returns the files of the node's log, if the caller may read them.
pub(crate) fn files(node: &LocalNode) -> Result<LogFiles, Error> {
    node.service().view_now(node.caller(), &Read::Audit)?;
    let files = node.service().audit().files();
    files.ok_or_else(|| Error::new(ErrorKind::Unsupported, "this node has no audit log"))
}

/// Reads one page of these files.
pub(crate) fn page(
    files: &LogFiles,
    filter: &Filter,
    (oldest_first, limit, cursor): (bool, usize, Option<AuditCursor>),
    node_id: Option<NodeId>,
) -> std::io::Result<AuditPage> {
    let after = cursor.map(|cursor| Place {
        file: cursor.file,
        offset: cursor.offset,
    });
    let (Lines { lines, next, .. }, warnings) = files.search(filter, oldest_first, limit, after)?;
    Ok(AuditPage {
        possible_readers: filter.possible_readers(&lines),
        warnings,
        lines,
        cursor: next.map(|Place { file, offset }| AuditCursor {
            file,
            offset,
            oldest_first,
            node_id,
        }),
        answered_by: node_id,
    })
}

/// Returns the filter with the public id of a token in place of one of its secrets, or of the id of a secret.
pub(crate) fn resolved(node: &LocalNode, filter: AuditFilter) -> Result<Filter, Error> {
    let mut filter = without_secret(&filter.into());
    if let Some(Ok(id)) = filter.principal.as_deref().map(TokenId::parse) {
        let seen = node.service().view_now(node.caller(), &Read::Audit)?;
        if let Ok(token) = Policy::of(seen.view()).token(id) {
            filter.principal = Some(token.id.to_string());
        }
    }
    Ok(filter)
}

/// Returns the filter with the id of a secret in its place. This is the id of its token, if it was the first secret.
pub(crate) fn without_secret(filter: &Filter) -> Filter {
    let mut filter = filter.clone();
    if let Some(id) = filter.principal.as_deref().and_then(TokenId::of_secret) {
        filter.principal = Some(id.to_string());
    }
    filter
}

pub(crate) fn unreadable(error: std::io::Error) -> Error {
    Error::new(
        ErrorKind::AuditFailed,
        format!("the audit log cannot be read: {error}"),
    )
}

impl From<AuditFilter> for Filter {
    fn from(filter: AuditFilter) -> Self {
        let AuditFilter {
            from,
            upto,
            principal,
            operation,
            result,
            key,
            prefix,
            tenant,
            revisions,
        } = filter;
        Self {
            from,
            upto,
            principal,
            operation,
            result,
            key,
            prefix,
            tenant,
            revisions,
        }
    }
}

impl From<Filter> for AuditFilter {
    fn from(filter: Filter) -> Self {
        let Filter {
            from,
            upto,
            principal,
            operation,
            result,
            key,
            prefix,
            tenant,
            revisions,
        } = filter;
        Self {
            from,
            upto,
            principal,
            operation,
            result,
            key,
            prefix,
            tenant,
            revisions,
        }
    }
}
