//! Searches of the audit log.

use std::fmt;
use std::str::FromStr;

use concord_core::error::Error;
use concord_core::ids::NodeId;
use serde::{Deserialize, Serialize};

/// Selects lines of the audit log, as the filter of `concord-audit` does. A client has no such crate.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct AuditFilter {
    /// The start of the period in microseconds since 1970, included.
    pub(crate) from: Option<u64>,
    /// Its end, included.
    pub(crate) upto: Option<u64>,
    pub(crate) principal: Option<String>,
    pub(crate) operation: Option<String>,
    pub(crate) result: Option<String>,
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) prefix: Option<Vec<u8>>,
    pub(crate) tenant: Option<String>,
    pub(crate) revisions: Vec<u64>,
}

/// Asks for a page of the log of one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct SearchAudit {
    pub(crate) filter: AuditFilter,
    pub(crate) oldest_first: bool,
    /// `None`: the default of the node.
    pub(crate) limit: Option<usize>,
    pub(crate) cursor: Option<AuditCursor>,
}

/// Asks for a page of the logs of all members.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct SearchClusterAudit {
    pub(crate) filter: AuditFilter,
    pub(crate) oldest_first: bool,
    /// `None`: the default of the node.
    pub(crate) limit: Option<usize>,
    pub(crate) cursor: Option<String>,
}

/// A page of lines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
    /// The node whose log this is. `None` for files that were read without their node.
    pub answered_by: Option<NodeId>,
}

/// A page of the lines of all nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterAuditPage {
    /// The lines as they are in the files, in the order of their times.
    pub lines: Vec<String>,
    /// The position to continue from. `None`: the nodes that have answered have no more lines. A page may have a cursor
    /// although it is not full.
    pub cursor: Option<String>,
    /// The members whose lines are missing, each with the reason.
    pub missing: Vec<(NodeId, String)>,
    /// The reasons why requests that match may be missing from the lines of a member.
    pub warnings: Vec<(NodeId, String)>,
    /// The positions of the lines whose callers may have read the wanted keys, such as by downloading a backup.
    pub possible_readers: Vec<usize>,
    /// The node that has asked the others.
    pub answered_by: NodeId,
}

/// A position in the audit log of one node.
#[derive(Clone, Copy, Debug, Eq, Serialize, Deserialize)]
pub struct AuditCursor {
    pub(crate) file: u64,
    pub(crate) offset: u64,
    pub(crate) oldest_first: bool,
    /// The node whose log it is in. The text of a cursor does not have it.
    pub(crate) node_id: Option<NodeId>,
}

/// A cursor equals the one that is parsed from its text.
impl PartialEq for AuditCursor {
    fn eq(&self, other: &Self) -> bool {
        (self.file, self.offset, self.oldest_first) == (other.file, other.offset, other.oldest_first)
    }
}

impl fmt::Display for AuditCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let order = if self.oldest_first { 'o' } else { 'n' };
        write!(f, "{order}{}-{}", self.file, self.offset)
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
            Some(Self {
                file: file.parse().ok()?,
                offset: offset.parse().ok()?,
                oldest_first,
                node_id: None,
            })
        };
        parse().ok_or_else(|| Error::invalid_request("this is not a cursor of an audit query"))
    }
}
