//! Tracks when this node last heard from a leader, since when it leads, when it was last up to date, and since when
//! entries wait.
//!
//! All times start with the process: knowledge from before says nothing about the present cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use concord_core::ids::{LogIndex, Term};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::config::Timing;
use crate::mutants::mutant;
use crate::ports::Lane;

/// The contact between this node and its cluster.
#[derive(Debug)]
pub(crate) struct LeaderContact {
    started: Instant,
    timing: Timing,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The time of the last append or heartbeat from a leader.
    heard: Option<Instant>,
    /// The term in which this node leads, and the start of its leadership.
    leading: Option<(Term, Instant)>,
    /// The members, and since when this node has known each of them.
    members: BTreeMap<u64, Instant>,
    /// Since when no leader has been known.
    leaderless: Option<Instant>,
    /// The latest time up to which this node has applied all committed entries.
    fresh: Option<Instant>,
    /// The latest time at which this node had all writes. Unlike `fresh`, it stays when the node falls behind.
    current: Option<Instant>,
    /// When the first and the latest bytes of the newest incomplete append request arrived.
    arriving: Option<(Instant, Instant)>,
    /// The end of the pause that the latest slow append request may have caused.
    leader_may_pause_until: Option<Instant>,
    /// The commit index, and since when the log has later entries. `None` if it has none.
    uncommitted: Option<(LogIndex, Instant)>,
}

impl LeaderContact {
    pub(crate) fn new(timing: Timing) -> Self {
        Self {
            timing,
            started: Instant::now(),
            state: Mutex::default(),
        }
    }

    /// Records a message from a leader.
    pub(crate) fn heard(&self) {
        self.state.lock().heard = Some(Instant::now());
    }

    /// Records bytes of an incomplete message that began at `since`.
    ///
    /// They count as a message from the leader, because its heartbeats may wait behind them in the network. An election
    /// would only make the transfer start again. No lease and no read depends on this time.
    pub(crate) fn receiving(&self, lane: Lane, since: Instant) {
        if matches!(lane, Lane::Control | Lane::Forward) || mutant!("arriving-bytes-count-as-silence") {
            return;
        }
        let (now, mut state) = (Instant::now(), self.state.lock());
        state.heard = Some(now);
        if lane == Lane::Append {
            state.arriving = Some((since, now));
            if now.duration_since(since) >= self.timing.election_min {
                state.leader_may_pause_until = Some(now + self.timing.pause_without_quorum());
            }
        }
    }

    /// Returns for how long one append request has been arriving, if its latest bytes arrived within this time.
    pub(crate) fn arriving_for(&self, within: Duration) -> Duration {
        let arriving = self.state.lock().arriving.filter(|(_, at)| at.elapsed() < within);
        arriving.map_or(Duration::ZERO, |(since, at)| at.duration_since(since))
    }

    /// Records the ends of the log, and returns for how long it has had uncommitted entries without a commit.
    pub(crate) fn uncommitted_for(&self, committed: LogIndex, last: LogIndex) -> Duration {
        let (now, mut state) = (Instant::now(), self.state.lock());
        let same = state.uncommitted.filter(|(index, _)| *index == committed);
        let since = same.map_or(now, |(_, since)| since);
        state.uncommitted = (last > committed).then_some((committed, since));
        state
            .uncommitted
            .map_or(Duration::ZERO, |_| now.duration_since(since))
    }

    /// Returns the time since the last message from a leader, or since the start if there was none.
    pub(crate) fn silence(&self) -> Duration {
        self.state.lock().heard.unwrap_or(self.started).elapsed()
    }

    /// Returns the part of the silence that suggests the loss of the leader.
    ///
    /// Heartbeats may have waited behind a slow entry until the leader's lease ended. The leader then sends nothing for up to
    /// one pause, although it works.
    pub(crate) fn unexplained_silence(&self) -> Duration {
        let state = self.state.lock();
        state
            .heard
            .max(state.leader_may_pause_until)
            .unwrap_or(self.started)
            .elapsed()
    }

    /// Returns whether a leader was heard since the start and within this time.
    pub(crate) fn hears_leader(&self, within: Duration) -> bool {
        let heard = self.state.lock().heard;
        heard.is_some_and(|at| at.elapsed() < within)
    }

    /// Records the current members.
    pub(crate) fn members(&self, members: impl Iterator<Item = u64>) {
        let mut state = self.state.lock();
        let since = |id| state.members.get(&id).copied().unwrap_or_else(Instant::now);
        let members = members.map(|id| (id, since(id))).collect();
        state.members = members;
    }

    /// Records whether a leader is known, and the term if this node leads.
    pub(crate) fn has_leader(&self, is_led: bool, own_term: Option<Term>) {
        let (now, mut state) = (Instant::now(), self.state.lock());
        state.leaderless = match is_led {
            true => None,
            false => state.leaderless.or(Some(now)),
        };
        if state.leading.map(|(term, _)| term) != own_term {
            if own_term.is_none() {
                // A node that has just lost leadership was in contact with its cluster until now.
                state.heard = Some(now);
            }
            state.leading = own_term.map(|term| (term, now));
        }
    }

    /// Returns for how long no leader has been known or heard.
    pub(crate) fn leaderless(&self) -> Duration {
        let leaderless = self.state.lock().leaderless;
        let unknown = leaderless.map_or(Duration::ZERO, |since| since.elapsed());
        unknown.max(self.silence())
    }

    /// Returns how long this node has led.
    pub(crate) fn led_for(&self) -> Duration {
        let leading = self.state.lock().leading;
        leading.map_or(Duration::ZERO, |(_, since)| since.elapsed())
    }

    /// Returns how long this node has led this member.
    pub(crate) fn led(&self, member: u64) -> Duration {
        let known = self.state.lock().members.get(&member).copied();
        known.map_or(Duration::ZERO, |since| since.elapsed().min(self.led_for()))
    }

    /// Records that this node has applied everything that was committed at this time.
    pub(crate) fn was_fresh(&self, at: Instant) {
        self.state.lock().fresh = Some(at);
    }

    /// Returns whether this node has applied, since its start, everything that was committed until `within` ago.
    pub(crate) fn is_fresh(&self, within: Duration) -> bool {
        let fresh = self.state.lock().fresh;
        fresh.is_some_and(|at| at.elapsed() < within)
    }

    /// Records that this node has applied all writes that were acknowledged before this time.
    pub(crate) fn was_current(&self, at: Instant) {
        let mut state = self.state.lock();
        state.current = state.current.max(Some(at));
    }

    /// Returns the time since this node had all writes. `None` if it never had them since its start.
    pub(crate) fn staleness(&self) -> Option<Duration> {
        self.state.lock().current.map(|at| at.elapsed())
    }

    /// Records that this node must catch up again before it counts as up to date.
    pub(crate) fn fell_behind(&self) {
        self.state.lock().fresh = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(2);

    #[tokio::test(start_paused = true)]
    async fn a_node_that_just_started_has_heard_no_leader() {
        let contact = LeaderContact::new(Timing::default());
        assert!(!contact.hears_leader(LIMIT));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(contact.silence(), Duration::from_secs(1));
        contact.heard();
        assert!(contact.hears_leader(LIMIT));
        tokio::time::advance(LIMIT).await;
        assert!(!contact.hears_leader(LIMIT));
    }

    #[tokio::test(start_paused = true)]
    async fn leadership_counts_from_the_start_of_its_term() {
        let contact = LeaderContact::new(Timing::default());
        contact.has_leader(true, Some(Term::new(3)));
        tokio::time::advance(LIMIT).await;
        contact.has_leader(true, Some(Term::new(3)));
        assert_eq!(contact.led_for(), LIMIT);
        contact.has_leader(true, Some(Term::new(5)));
        assert_eq!(contact.led_for(), Duration::ZERO);
        contact.has_leader(false, None);
        tokio::time::advance(LIMIT).await;
        assert_eq!(contact.led_for(), Duration::ZERO);
        assert_eq!(contact.leaderless(), LIMIT, "since it led itself");
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_member_is_led_from_when_it_came() {
        let contact = LeaderContact::new(Timing::default());
        contact.members([1, 2].into_iter());
        contact.has_leader(true, Some(Term::new(1)));
        tokio::time::advance(LIMIT).await;
        contact.members([1, 2, 3].into_iter());
        assert_eq!(
            [2, 3, 4].map(|id| contact.led(id)),
            [LIMIT, Duration::ZERO, Duration::ZERO]
        );
        tokio::time::advance(LIMIT).await;
        contact.has_leader(true, Some(Term::new(2)));
        assert_eq!([2, 3].map(|id| contact.led(id)), [Duration::ZERO; 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn each_commit_ends_the_wait_of_entries() {
        let contact = LeaderContact::new(Timing::default());
        let mut waits = Vec::new();
        for (committed, last) in [(5, 5), (5, 6), (5, 7), (5, 7), (6, 7), (6, 7), (6, 6), (6, 7)] {
            waits.push(
                contact
                    .uncommitted_for(LogIndex::new(committed), LogIndex::new(last))
                    .as_secs(),
            );
            tokio::time::advance(LIMIT).await;
        }
        assert_eq!(waits, [0, 0, 2, 4, 0, 2, 0, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_was_paused_is_not_fresh() {
        let contact = LeaderContact::new(Timing::default());
        assert!(!contact.is_fresh(LIMIT));
        contact.was_fresh(Instant::now());
        assert!(contact.is_fresh(LIMIT));
        tokio::time::advance(LIMIT).await;
        assert!(!contact.is_fresh(LIMIT));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_entry_explains_one_pause_of_the_leader() {
        let (timing, second) = (Timing::default(), Duration::from_secs(1));
        let (contact, since) = (LeaderContact::new(timing), Instant::now());
        contact.receiving(Lane::Append, since);
        tokio::time::advance(second).await;
        assert_eq!(contact.unexplained_silence(), second);
        contact.receiving(Lane::Append, since);
        // A small entry follows the slow one.
        contact.receiving(Lane::Append, Instant::now());
        tokio::time::advance(timing.pause_without_quorum() + second).await;
        assert_eq!(contact.unexplained_silence(), second);
    }
}
