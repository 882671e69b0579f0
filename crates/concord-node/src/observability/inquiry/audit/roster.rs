//! The roster: the replicated list of the audit logs that have served a cluster. By it, a search knows which logs it lacks.
//!
//! ```text
//!   a member with a log   enters it, and ends the entries of its earlier logs
//!   any such member       ends the entries of removed members, and enters the directory of a member without an entry
//!   a member whose log is off   enters a log that does not exist, which is lost when its real log returns
//! ```
//!
//! The entries are records beside the policy, which every release keeps. Each is wholly in its key, so two nodes that write
//! at once overwrite nothing. Layout in `docs/internals/log-format.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use concord_audit::LogIdentity;
use concord_auth::Edit;
use concord_core::ids::NodeId;
use concord_core::plural::counted;
use concord_core::view::ReadView;
use concord_core::{calendar, wire_structs};
use concord_raft::ReadConsistency;
use concord_raft::os::OsClock;
use concord_raft::ports::Clock as _;
use concord_raft::tasks::spawn_alone;
use futures::FutureExt as _;
use tokio::time::Instant;

use crate::error::Error;
use crate::lifecycle::local::{LocalNode, WeakNode};

const PREFIX: &[u8] = b"Al";
/// The end of an entry whose log still serves.
const OPEN: u64 = u64::MAX;
/// The most ended entries. Further ones are merged, so the roster is bounded and forgets no period.
const ENDED_MAX: usize = 64;
/// The most records that are read. That is far more than the members and the ended entries together.
const RECORDS_MAX: usize = 4_096;
const EDITS_AT_ONCE: usize = 500;
/// How often a member compares the roster with its cluster, and how often until it has its own entry.
const LOOK: Duration = Duration::from_secs(1);
const FIRST_LOOK: Duration = Duration::from_millis(100);
/// How long the read before a change may take, and the change itself.
const TIMEOUT: Duration = Duration::from_secs(2);

/// What an entry stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    /// The log with this name.
    Log(u128),
    /// The unknown log of the member with this store id: it has an earlier release, or has not entered its log yet.
    Directory(u128),
    /// Merged entries, the last of which ended at this time.
    Several(u128),
}

/// The period in which a log may have got lines, in microseconds since the Unix epoch. Earlier ends sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    until: u64,
    since: u64,
    node: u64,
    source: Source,
}

type Roster = BTreeSet<Entry>;

impl Entry {
    const fn open(node: u64, source: Source, since: u64) -> Self {
        Self {
            until: OPEN,
            since,
            node,
            source,
        }
    }

    fn key(&self) -> Bytes {
        let (kind, id) = match self.source {
            Source::Log(id) => (0, id),
            Source::Directory(id) => (1, id),
            Source::Several(id) => (2, id),
        };
        let mut key = PREFIX.to_vec();
        for number in [self.node, self.since, self.until] {
            key.extend(number.to_be_bytes());
        }
        key.push(kind);
        key.extend(id.to_be_bytes());
        key.into()
    }

    fn parse(key: &[u8]) -> Option<Self> {
        let (node, rest) = key.strip_prefix(PREFIX)?.split_first_chunk::<8>()?;
        let (since, rest) = rest.split_first_chunk::<8>()?;
        let (until, rest) = rest.split_first_chunk::<8>()?;
        let (kind, id) = rest.split_first()?;
        let id = u128::from_be_bytes(id.try_into().ok()?);
        Some(Self {
            until: u64::from_be_bytes(*until),
            since: u64::from_be_bytes(*since),
            node: u64::from_be_bytes(*node),
            source: match kind {
                0 => Source::Log(id),
                1 => Source::Directory(id),
                2 => Source::Several(id),
                _ => return None,
            },
        })
    }
}

fn stored(view: &ReadView) -> Roster {
    let records = view.policy_list(PREFIX, None, RECORDS_MAX);
    records.iter().filter_map(|(key, _)| Entry::parse(key)).collect()
}

/// What a node knows of the present.
#[derive(Debug)]
struct Present {
    /// The store id of each member.
    members: BTreeMap<u64, u128>,
    own: u64,
    log: Option<LogIdentity>,
    now: u64,
}

impl Present {
    /// Take the view first, so that it has no entry of a member that joins after this.
    fn of(node: &LocalNode) -> Self {
        let status = node.service().node().status();
        let members = status.members.iter();
        Self {
            members: members
                .map(|member| (member.node_id.get(), member.store_id))
                .collect(),
            own: status.node_id.get(),
            log: node.service().audit().identity(),
            // The end of the millisecond, so that no line so far is later.
            now: OsClock.now().get().saturating_mul(1_000).saturating_add(999),
        }
    }

    /// Returns the roster as it should be now.
    fn settle(&self, roster: &Roster) -> Roster {
        let mut entries = BTreeMap::new();
        // Each node has ended an entry only after its log was gone, so the earliest end is true.
        for entry in roster {
            entries.entry((entry.node, entry.source)).or_insert(*entry);
        }
        self.enter_own_log(&mut entries);
        for entry in entries.values_mut() {
            if entry.until == OPEN && !self.has(entry) {
                entry.until = self.now;
            }
        }
        let open = entries.values().filter(|entry| entry.until == OPEN);
        let entered: BTreeSet<u64> = open.map(|entry| entry.node).collect();
        for (node, store_id) in self.members.iter().filter(|(node, _)| !entered.contains(*node)) {
            let source = Source::Directory(*store_id);
            entries.insert((*node, source), Entry::open(*node, source, 0));
        }
        bounded(entries.into_values().collect())
    }

    fn enter_own_log(&self, entries: &mut BTreeMap<(u64, Source), Entry>) {
        let (Some(log), Some(store_id)) = (self.log, self.members.get(&self.own)) else {
            return;
        };
        let source = Source::Log(log.name);
        entries.remove(&(self.own, Source::Directory(*store_id)));
        // A log that continues under a new node id still has its lines.
        entries.retain(|(node, other), _| *other != source || self.members.contains_key(node));
        for entry in entries.values_mut() {
            if entry.node == self.own && entry.until == OPEN {
                entry.until = log.opened.max(entry.since);
            }
        }
        let first = Entry::open(self.own, source, log.began);
        entries.entry((self.own, source)).or_insert(first).until = OPEN;
    }

    /// Returns whether the member of an entry is still there.
    fn has(&self, entry: &Entry) -> bool {
        let Some(store_id) = self.members.get(&entry.node) else {
            return false;
        };
        match entry.source {
            Source::Directory(entered) => entered == *store_id,
            Source::Log(_) | Source::Several(_) => true,
        }
    }

    /// Returns the logs that are gone.
    fn lost(&self, roster: &Roster) -> Vec<LostLog> {
        // A removed node still has its own log.
        let own = self.log.map(|log| Source::Log(log.name));
        let ended = self.settle(roster).into_iter();
        let ended = ended.filter(|entry| entry.until != OPEN && Some(entry.source) != own);
        let lost = ended.map(|entry| LostLog {
            node: NodeId::new(entry.node),
            since: entry.since,
            until: entry.until,
        });
        lost.collect()
    }
}

/// Merges the entries that have ended first, if there are too many.
fn bounded(mut roster: Roster) -> Roster {
    let ended = roster.iter().filter(|entry| entry.until != OPEN).count();
    for _ in ENDED_MAX..ended {
        if let (Some(first), Some(second)) = (roster.pop_first(), roster.pop_first()) {
            roster.insert(Entry {
                since: first.since.min(second.since),
                source: Source::Several(second.until.into()),
                ..second
            });
        }
    }
    roster
}

/// A log that no search can reach, with the period in which it may have got lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LostLog {
    pub(super) node: NodeId,
    since: u64,
    until: u64,
}

wire_structs! {
    LostLog { node, since, until }
}

/// Returns the logs of all nodes that this one knows to be gone.
pub(super) fn lost_logs(node: &LocalNode) -> Vec<LostLog> {
    let roster = stored(&node.service().node().published().view);
    Present::of(node).lost(&roster)
}

/// Returns when the first log began, if the cluster has served before that, and a period reaches into that time.
pub(super) fn late_beginning(node: &LocalNode, period: &RangeInclusive<u64>) -> Option<u64> {
    let consensus = node.service().node();
    let formed = consensus.status().formed_by()?.get().saturating_mul(1_000);
    let roster = stored(&consensus.published().view);
    let settled = Present::of(node).settle(&roster);
    let began = settled.iter().map(|entry| entry.since).min()?;
    (formed.max(*period.start()) < began && formed <= *period.end()).then_some(began)
}

/// Returns the warning about the logs that a period needs, with the node of the last one. Its words mark a gap.
pub(super) fn warning(lost: &[LostLog], period: &RangeInclusive<u64>) -> Option<(NodeId, String)> {
    let needed = lost
        .iter()
        .filter(|log| log.since <= *period.end() && *period.start() <= log.until);
    let last = needed.clone().max_by_key(|log| log.until)?;
    let nodes: BTreeSet<NodeId> = needed.map(|log| log.node).collect();
    let others = match nodes.len() - 1 {
        0 => String::new(),
        count => format!(", and so are those of {}", counted(count, "other node")),
    };
    let text = format!(
        "the lines of node {} up to {} are missing, because it was removed, has lost its log or had it turned off{others}. \
         A search with --from {} does not need them",
        last.node,
        calendar::text(last.until),
        calendar::text(last.until.saturating_add(1)),
    );
    Some((last.node, text))
}

/// Returns the edits that settle the roster of a view. Additions come first, so that a part of them loses nothing.
fn edits(node: &LocalNode, view: &ReadView, remembered: &Roster, log: Option<LogIdentity>) -> Vec<Edit> {
    let before = stored(view);
    let present = Present {
        log,
        ..Present::of(node)
    };
    let after = present.settle(&before.union(remembered).copied().collect());
    let edit = |entry: &Entry, record: Option<Bytes>| Edit {
        key: entry.key(),
        record,
    };
    let added = after.difference(&before);
    let added = added.map(|entry| edit(entry, Some(Bytes::from_static(&[1]))));
    let removed = before.difference(&after).map(|entry| edit(entry, None));
    added.chain(removed).collect()
}

/// Writes what this node knows and the roster lacks.
async fn update(node: &LocalNode, remembered: &Roster, timeout: Duration) -> Result<(), Error> {
    update_with(node, remembered, node.service().audit().identity(), timeout).await
}

/// Does the same for a node with this log.
async fn update_with(
    node: &LocalNode,
    remembered: &Roster,
    log: Option<LogIdentity>,
    timeout: Duration,
) -> Result<(), Error> {
    let service = node.service();
    if edits(node, &service.node().published().view, remembered, log).is_empty() {
        return Ok(());
    }
    // A node that is behind would take new members for removed ones.
    let deadline = Instant::now() + timeout;
    let latest = service.node().read(ReadConsistency::Leader, deadline).await?;
    let due = edits(node, &latest.view, remembered, log);
    drop(latest);
    for some in due.chunks(EDITS_AT_ONCE) {
        service.note_beside_the_policy(some.to_vec(), timeout).await?;
    }
    Ok(())
}

/// Stores the ends that a search is about to name, so that its `--from` stays valid. Without a quorum, it names the present.
pub(super) async fn update_for_search(node: &LocalNode) {
    if node.service().audit().is_on() {
        drop(update(node, &Roster::new(), TIMEOUT / 4).boxed().await);
    }
}

/// Keeps the roster until the node stops, if it has an audit log. If it has had one, enters the time without it.
pub(in crate::observability::inquiry) fn spawn(node: &LocalNode) {
    let task = if node.service().audit().is_on() {
        run(node.downgrade()).boxed()
    } else if has_had_log(node) {
        enter_absent_log(node.downgrade()).boxed()
    } else {
        return;
    };
    let mut stopped = node.service().node().stopped();
    spawn_alone(async move {
        tokio::select! {
            biased;
            _ = stopped.wait_for(Option::is_some) => {}
            () = task => {}
        }
    });
}

fn has_had_log(node: &LocalNode) -> bool {
    let own = node.running().node_id().get();
    let is_own_log = |entry: &Entry| entry.node == own && matches!(entry.source, Source::Log(_));
    let consensus = node.service().node();
    !consensus.only_reads() && stored(&consensus.published().view).iter().any(is_own_log)
}

/// Enters a log that begins now, and that no search will find.
async fn enter_absent_log(weak: WeakNode) {
    let now = OsClock.now().get().saturating_mul(1_000);
    let absent = LogIdentity {
        name: now.into(),
        began: now,
        opened: now,
    };
    while let Some(node) = weak.upgrade() {
        match update_with(&node, &Roster::new(), Some(absent), TIMEOUT).await {
            Ok(()) => return,
            Err(error) => tracing::debug!(%error, "cannot record that the audit log is off, trying again"),
        }
        drop(node);
        tokio::time::sleep(FIRST_LOOK).await;
    }
}

async fn run(weak: WeakNode) {
    let mut known = Roster::new();
    let mut known_restore = None;
    let nothing = Roster::new();
    while let Some(node) = weak.upgrade() {
        let latest = node.service().node().published();
        let restore = latest.view.restores().last().map(|restore| restore.revision);
        // A restore may replace the roster by that of its backup, which lacks the logs that were lost since.
        let is_restored = restore != known_restore;
        if !is_restored {
            known = stored(&latest.view);
        }
        drop(latest);
        match update(&node, if is_restored { &known } else { &nothing }, TIMEOUT).await {
            Ok(()) => known_restore = restore,
            Err(error) => tracing::debug!(%error, "cannot update the list of audit logs, trying again"),
        }
        let own = node.running().node_id().get();
        drop(node);
        let is_entered = known.iter().any(|entry| entry.node == own && entry.until == OPEN);
        tokio::time::sleep(if is_entered { LOOK } else { FIRST_LOOK }).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node whose log has this name and was begun just now. Each member is a node id with a store id.
    fn at(now: u64, own: u64, name: u128, members: &[(u64, u128)]) -> Present {
        Present {
            members: members.iter().copied().collect(),
            own,
            log: Some(LogIdentity {
                name,
                began: now,
                opened: now,
            }),
            now,
        }
    }

    fn lost(present: &Present, roster: &Roster) -> Vec<(u64, u64, u64)> {
        let lost = present.lost(roster).into_iter();
        lost.map(|log| (log.node.get(), log.since, log.until)).collect()
    }

    const BOTH: &[(u64, u128)] = &[(1, 10), (2, 20)];

    /// Node 1 begins at the time 100, and node 2 joins at 200.
    fn joined() -> Roster {
        let alone = at(100, 1, 0xA, &[(1, 10)]).settle(&Roster::new());
        let seen = at(190, 1, 0xA, BOTH).settle(&alone);
        at(200, 2, 0xB, BOTH).settle(&seen)
    }

    #[test]
    fn a_member_that_joins_or_restarts_is_no_gap() {
        let restarted = at(300, 2, 0xB, BOTH);
        assert_eq!(restarted.settle(&joined()), joined());
        assert!(lost(&restarted, &joined()).is_empty());
        // The log outlives the data directory, with the same node id or with a new one.
        assert!(lost(&at(300, 2, 0xB, &[(1, 10), (2, 21)]), &joined()).is_empty());
        let renamed = [(1, 10), (3, 30)];
        let roster = at(300, 3, 0xB, &renamed).settle(&joined());
        assert!(lost(&at(400, 1, 0xA, &renamed), &roster).is_empty());
    }

    #[test]
    fn a_removed_member_and_a_new_log_are_gaps() {
        assert_eq!(lost(&at(300, 1, 0xA, &[(1, 10)]), &joined()), [(2, 200, 300)]);
        assert_eq!(lost(&at(300, 2, 0xC, BOTH), &joined()), [(2, 200, 300)]);
    }

    #[test]
    fn a_time_in_which_the_log_was_off_is_a_gap() {
        let off = at(300, 2, 300, BOTH).settle(&joined());
        assert_eq!(lost(&at(400, 2, 0xB, BOTH), &off), [(2, 300, 400)]);
    }

    #[test]
    fn a_member_that_enters_no_log_is_known_by_its_directory() {
        let roster = at(100, 1, 0xA, BOTH).settle(&Roster::new());
        assert!(lost(&at(200, 1, 0xA, BOTH), &roster).is_empty());
        assert_eq!(
            lost(&at(200, 1, 0xA, &[(1, 10), (2, 21)]), &roster),
            [(2, 0, 200)]
        );
    }

    #[test]
    fn the_earliest_end_counts_until_the_member_returns() {
        let mut roster = joined();
        for now in [300, 310] {
            roster.extend(at(now, 1, 0xA, &[(1, 10)]).settle(&joined()));
        }
        assert_eq!(lost(&at(400, 1, 0xA, &[(1, 10)]), &roster), [(2, 200, 300)]);
        assert_eq!(at(500, 2, 0xB, BOTH).settle(&roster), joined());
    }

    #[test]
    fn many_deploys_keep_the_roster_small_and_forget_no_period() {
        let mut roster = Roster::new();
        for node in 1..=300_u64 {
            roster = at(node * 10, node, node.into(), &[(node, 1)]).settle(&roster);
        }
        assert_eq!(roster.len(), ENDED_MAX + 1);
        let lost = at(3_000, 300, 300, &[(300, 1)]).lost(&roster);
        assert!((10..=3_000).all(|time| warning(&lost, &(time..=time)).is_some()));
        assert!(warning(&lost, &(0..=9)).is_none() && warning(&lost, &(3_001..=OPEN)).is_none());
        let (_, text) = warning(&lost, &(0..=OPEN)).unwrap();
        assert!(concord_audit::is_gap_warning(&text), "{text}");
        assert!(text.contains("--from 1970-01-01T00:00:00.003001Z "), "{text}");
    }

    #[test]
    fn the_key_of_an_entry_keeps_its_bytes() {
        let entry = Entry::open(2, Source::Directory(9), 5);
        let parts: [&[u8]; 9] = [
            b"Al",
            &[0; 7],
            &[2],
            &[0; 7],
            &[5],
            &[255; 8],
            &[1],
            &[0; 15],
            &[9],
        ];
        let bytes = parts.concat();
        assert_eq!(entry.key(), bytes);
        assert_eq!(Entry::parse(&bytes), Some(entry));
    }
}
