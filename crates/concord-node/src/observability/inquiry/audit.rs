//! Searches the audit logs of all members, and merges their lines by time.
//!
//! Each member returns one page. The merge ends where a member may have further lines that belong before the next one,
//! so the pages of a search together have every line once, in order. Times are those of each node's clock.

pub(super) mod roster;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use concord_audit::{Filter, Lines, Place};
use concord_auth::Read;
use concord_core::ids::NodeId;
use concord_core::wire::{DecodeError, Input, Wire};
use concord_core::wire_structs;

use self::roster::LostLog;
use super::{Question, ask_each, with_own};
use crate::error::{Error, ErrorKind};
use crate::lifecycle::local::LocalNode;
use crate::limits::AUDIT_PAGE_MAX;

/// How long a member may search. It is below the default timeout of the command line.
const PATIENCE: Duration = Duration::from_secs(8);
/// The size at which a member ends its page.
const PAGE_BYTES: usize = 1 << 20;
const EARLIER_RELEASE: &str = "its release does not say whether it has always recorded allowed reads";
const NO_LOG: &str = "it has no audit log";

/// A page of the lines of all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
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
}

/// A [`Place`] as it travels: the file and the offset.
type At = (u64, u64);

/// The question for one page of a member's log.
#[derive(Clone, Debug)]
pub(crate) struct Wanted {
    from: Option<u64>,
    upto: Option<u64>,
    principal: Option<String>,
    operation: Option<String>,
    result: Option<String>,
    key: Option<Bytes>,
    prefix: Option<Bytes>,
    tenant: Option<String>,
    revisions: Vec<u64>,
    oldest_first: bool,
    limit: u64,
    after: Option<At>,
}

/// One page of a member's log.
#[derive(Debug)]
pub(super) struct Found {
    /// Each line, after the place from which a page starts with it.
    lines: Vec<(At, String)>,
    next: Option<At>,
    /// The time up to which the member has read, if it has further lines.
    reached: Option<String>,
}

wire_structs! {
    Wanted { from, upto, principal, operation, result, key, prefix, tenant, revisions, oldest_first, limit, after }
    Found { lines, next, reached }
}

/// The answer of a member: a page, its warnings, and from release 0.13.0 on its own earlier logs.
#[derive(Debug)]
pub(super) struct Searched(Found, Vec<String>, Option<Vec<LostLog>>);

impl Wire for Searched {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        self.1.write(out);
        if let Some(lost) = &self.2 {
            lost.write(out);
        }
    }

    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let found = Found::read(input)?;
        let warnings = match input.end() {
            Ok(()) => vec!["its release does not report what its search may have missed".to_owned()],
            Err(_) => Wire::read(input)?,
        };
        let lost = match input.end() {
            Ok(()) => None,
            Err(_) => Some(Wire::read(input)?),
        };
        Ok(Self(found, warnings, lost))
    }
}

/// Where each log continues. `None`: it has ended. A log that is not listed starts at its first line.
type Cursor = BTreeMap<NodeId, Option<At>>;

/// Returns a page of the matching lines of all members. `cursor` is that of the page before.
///
/// # Errors
///
/// `forbidden`; `invalid_request` for a wrong limit or cursor; `unsupported` if no member has an audit log.
pub async fn page(
    node: &LocalNode,
    filter: &Filter,
    oldest_first: bool,
    limit: usize,
    cursor: Option<&str>,
) -> Result<ClusterAuditPage, Error> {
    node.service().view_now(node.caller(), &Read::Audit)?;
    if !(1..=AUDIT_PAGE_MAX).contains(&limit) {
        let message = format!("a page must have 1 to {AUDIT_PAGE_MAX} lines");
        return Err(Error::invalid_request(message));
    }
    let unknown = || Error::invalid_request("this is not a cursor of a query of all nodes in this order");
    let mut cursor = match cursor {
        Some(text) => parse(text, oldest_first).ok_or_else(unknown)?,
        None => Cursor::new(),
    };
    let checks_period = cursor.is_empty() && filter.revisions.is_empty();
    let mut lost = Vec::new();
    if checks_period {
        roster::update_for_search(node).await;
        lost = roster::lost_logs(node);
    }
    let members = with_own(node.service().node().status().members, node.running().node_id());
    let question = |after| Question::AuditLines(Wanted::new(filter.clone(), oldest_first, limit, after));
    let questions: Vec<_> = members
        .into_iter()
        .filter_map(|member| match cursor.get(&member.node_id) {
            Some(None) => None,
            place => Some((member, question(place.copied().flatten()))),
        })
        .collect();
    let (mut pages, mut missing, mut warnings) = (Vec::new(), Vec::new(), Vec::new());
    for ((member, _), answer) in questions.iter().zip(ask_each(node, &questions, PATIENCE).await) {
        match answer {
            Ok(Searched(found, own, earlier_logs)) => {
                if checks_period && earlier_logs.is_none() && filter.may_select_allowed_reads() {
                    warnings.push((member.node_id, EARLIER_RELEASE.to_owned()));
                }
                lost.extend(earlier_logs.into_iter().flatten());
                pages.push((member.node_id, found));
                warnings.extend(own.into_iter().map(|warning| (member.node_id, warning)));
            }
            Err(error) => missing.push((member.node_id, error.to_string())),
        }
    }
    if cursor.is_empty() && pages.is_empty() && missing.iter().all(|(_, reason)| reason == NO_LOG) {
        let message = "this node has no audit log, and no other member has one";
        return Err(Error::new(ErrorKind::Unsupported, message));
    }
    if checks_period && let Some(warning) = late_log_warning(node, filter) {
        warnings.push((node.running().node_id(), warning));
    }
    if checks_period && let Some(warning) = roster::warning(&lost, &node.service().audit().period_of(filter))
    {
        warnings.insert(0, warning);
    }
    let (lines, rests) = merge(pages, oldest_first, limit);
    let has_more = rests.values().any(Option::is_some);
    cursor.extend(rests);
    Ok(ClusterAuditPage {
        possible_readers: filter.possible_readers(&lines),
        lines,
        cursor: has_more.then(|| text(&cursor, oldest_first)),
        missing,
        warnings,
    })
}

/// Returns a warning if a search of only this node's log needs a log that it has lost, or a time before the first log.
pub fn own_warning(node: &LocalNode, filter: &Filter) -> Option<String> {
    let period = node.service().audit().period_of(filter);
    let lost = roster::warning(&own_lost_logs(node), &period).map(|(_, warning)| warning);
    lost.or_else(|| late_log_warning(node, filter))
}

fn late_log_warning(node: &LocalNode, filter: &Filter) -> Option<String> {
    let began = roster::late_beginning(node, &node.service().audit().period_of(filter))?;
    concord_audit::late_log_warning(filter, began)
}

/// Returns the earlier logs of this node. It knows of them before the roster does.
fn own_lost_logs(node: &LocalNode) -> Vec<LostLog> {
    let mut lost = roster::lost_logs(node);
    lost.retain(|log| log.node == node.running().node_id());
    lost
}

impl Wanted {
    fn new(filter: Filter, oldest_first: bool, limit: usize, after: Option<At>) -> Self {
        // Without `..`, so that a new filter cannot be forgotten.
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
        let (key, prefix, limit) = (key.map(Bytes::from), prefix.map(Bytes::from), limit as u64);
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
            oldest_first,
            limit,
            after,
        }
    }
}

/// Reads a page of this node's log.
pub(super) async fn own_lines(node: &LocalNode, wanted: Wanted) -> Result<Searched, String> {
    let files = node.service().audit().files().ok_or(NO_LOG)?;
    node.service().audit().flush().await;
    let filter = Filter {
        from: wanted.from,
        upto: wanted.upto,
        principal: wanted.principal,
        operation: wanted.operation,
        result: wanted.result,
        key: wanted.key.map(Vec::from),
        prefix: wanted.prefix.map(Vec::from),
        tenant: wanted.tenant,
        revisions: wanted.revisions,
    };
    let limit = usize::try_from(wanted.limit).map_or(AUDIT_PAGE_MAX, |limit| limit.min(AUDIT_PAGE_MAX));
    let after = wanted.after.map(|(file, offset)| Place { file, offset });
    let read = move || files.search(&filter, wanted.oldest_first, limit, after);
    let page = node
        .running()
        .blocking(read)
        .await
        .map_err(|error| error.to_string())?;
    page.map(|(lines, warnings)| Searched(Found::new(lines), warnings, Some(own_lost_logs(node))))
        .map_err(|error| format!("its audit log cannot be read: {error}"))
}

impl Found {
    fn new(page: Lines) -> Self {
        let at = |place: Place| (place.file, place.offset);
        let (mut lines, mut bytes) = (Vec::new(), 0);
        for (place, line) in page.places.into_iter().zip(page.lines) {
            if bytes >= PAGE_BYTES {
                let (next, reached) = (Some(at(place)), Lines::time_of(&line).map(str::to_owned));
                return Self { lines, next, reached };
            }
            bytes += line.len();
            lines.push((at(place), line));
        }
        let (next, reached) = (page.next.map(at), page.reached);
        Self { lines, next, reached }
    }
}

/// Takes up to `limit` lines from the pages in order. Also returns where each of these logs continues.
fn merge(pages: Vec<(NodeId, Found)>, oldest_first: bool, limit: usize) -> (Vec<String>, Cursor) {
    let queue =
        |(id, mut found): (NodeId, Found)| (id, VecDeque::from(std::mem::take(&mut found.lines)), found);
    let mut logs: Vec<_> = pages.into_iter().map(queue).collect();
    let mut lines = Vec::new();
    while lines.len() < limit {
        // A page that is used up takes part with the time that its member has reached.
        let heads = logs
            .iter()
            .enumerate()
            .filter_map(|(place, (_, rest, found))| match rest.front() {
                Some((_, line)) => Some((Lines::time_of(line), place)),
                None => found.next.map(|_| (found.reached.as_deref(), place)),
            });
        let first = heads.min_by(|(one, _), (other, _)| match (one, other) {
            (Some(one), Some(other)) if !oldest_first => other.cmp(one),
            // A damaged line has no time, and goes first.
            _ => one.cmp(other),
        });
        let first = first.map(|(_, place)| place);
        match first.and_then(|place| logs.get_mut(place)?.1.pop_front()) {
            Some((_, line)) => lines.push(line),
            None => break,
        }
    }
    let rests = logs
        .iter()
        .map(|(id, rest, found)| (*id, rest.front().map(|(at, _)| *at).or(found.next)));
    (lines, rests.collect())
}

/// The cursors of a single node begin with the same letters in lower case.
const fn letter(oldest_first: bool) -> char {
    if oldest_first { 'O' } else { 'N' }
}

/// Writes a cursor such as `N1.3.4096_2`: node 1 continues in its file 3 at byte 4096, and the log of node 2 has ended.
fn text(cursor: &Cursor, oldest_first: bool) -> String {
    let parts = cursor.iter().map(|(id, at)| match at {
        Some((file, offset)) => format!("{id}.{file}.{offset}"),
        None => id.to_string(),
    });
    format!("{}{}", letter(oldest_first), parts.collect::<Vec<_>>().join("_"))
}

fn parse(text: &str, oldest_first: bool) -> Option<Cursor> {
    let part = |part: &str| {
        let numbers: Option<Vec<u64>> = part.split('.').map(|number| number.parse().ok()).collect();
        match *numbers? {
            [id] => Some((NodeId::new(id), None)),
            [id, file, offset] => Some((NodeId::new(id), Some((file, offset)))),
            _ => None,
        }
    };
    text.strip_prefix(letter(oldest_first))?
        .split('_')
        .map(part)
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn line(time: u8, node: usize, seq: usize) -> String {
        format!(r#"{{"seq":{seq},"time":"{time:03}","node":{node}}}"#)
    }

    /// Returns a page of a log whose lines are in the order of the search. It reads at most `scan` lines.
    fn page_of(log: &[(String, bool)], after: Option<At>, limit: usize, scan: usize) -> Found {
        let start = after.map_or(0, |(_, offset)| usize::try_from(offset).unwrap());
        let mut found = Found::new(Lines::default());
        for (place, (line, matches)) in log.iter().enumerate().skip(start) {
            found
                .lines
                .extend(matches.then(|| ((1, place as u64), line.clone())));
            if found.lines.len() == limit || place + 1 - start == scan {
                found.next = Some((1, place as u64 + 1));
                found.reached = Lines::time_of(line).map(str::to_owned);
                break;
            }
        }
        found
    }

    #[test]
    fn a_page_travels_between_releases_with_and_without_warnings() {
        let page = || page_of(&[(line(1, 1, 1), true)], None, 5, 5);
        let older: Searched = super::super::read(&page().to_wire()).unwrap();
        assert_eq!((older.0.lines, older.1.len()), (page().lines, 1));
        let newer = Searched(page(), Vec::new(), Some(Vec::new())).to_wire();
        assert_eq!(super::super::read::<Found>(&newer).unwrap().lines, page().lines);
        let newer: Searched = super::super::read(&newer).unwrap();
        assert!(newer.1.is_empty() && newer.2.is_some());
        let previous = Searched(page(), Vec::new(), None).to_wire();
        assert!(super::super::read::<Searched>(&previous).unwrap().2.is_none());
    }

    proptest! {
        #[test]
        fn the_pages_have_every_line_once_and_in_order(
            times in prop::collection::vec(prop::collection::vec((0..20_u8, any::<bool>()), 0..12), 1..4),
            oldest_first: bool,
            limit in 1..6_usize,
            scan in 1..8_usize,
        ) {
            let logs: Vec<Vec<_>> = times.into_iter().enumerate().map(|(node, mut times)| {
                times.sort_by_key(|(time, _)| if oldest_first { *time } else { u8::MAX - time });
                times.iter().enumerate().map(|(seq, (time, is))| (line(*time, node, seq), *is)).collect()
            }).collect();
            let (mut all, mut cursor) = (Vec::new(), Cursor::new());
            while cursor.is_empty() || cursor.values().any(Option::is_some) {
                let pages = (1..).map(NodeId::new).zip(&logs).filter_map(|(id, log)| match cursor.get(&id) {
                    Some(None) => None,
                    at => Some((id, page_of(log, at.copied().flatten(), limit, scan))),
                });
                let (lines, rests) = merge(pages.collect(), oldest_first, limit);
                prop_assert!(lines.len() <= limit);
                all.extend(lines);
                let before = cursor.clone();
                cursor.extend(rests);
                prop_assert_ne!(&cursor, &before);
                prop_assert_eq!(parse(&text(&cursor, oldest_first), oldest_first), Some(cursor.clone()));
                prop_assert_eq!(parse(&text(&cursor, oldest_first), !oldest_first), None);
            }
            let is_in_order = |one: &String, other: &String| {
                let order = Lines::time_of(one).cmp(&Lines::time_of(other));
                if oldest_first { order.is_le() } else { order.is_ge() }
            };
            prop_assert!(all.is_sorted_by(is_in_order), "{:?}", all);
            let mut wanted: Vec<_> = logs.into_iter().flatten().filter_map(|(line, is)| is.then_some(line)).collect();
            wanted.sort();
            all.sort();
            prop_assert_eq!(all, wanted);
        }
    }
}
