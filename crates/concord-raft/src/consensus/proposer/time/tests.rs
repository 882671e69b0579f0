//! Tests of the replicated clock with manually set clocks.

use super::*;

const SECOND: u64 = 1_000;
const HOUR: u64 = 3_600 * SECOND;
const NOON: u64 = 500_000 * HOUR;

/// A node that has been running for some time.
struct Node {
    uptime_ms: u64,
    wall: u64,
    shown: Mark,
    /// The flag of the last timestamp.
    resumes: bool,
    deadline: Option<Timestamp>,
    time: LeaderTime,
}

impl Node {
    fn new(wall: u64) -> Self {
        let (uptime_ms, shown) = (HOUR, Mark::default());
        Self {
            uptime_ms,
            wall,
            shown,
            resumes: false,
            deadline: None,
            time: LeaderTime::default(),
        }
    }

    fn pass(&mut self, ms: u64) {
        self.uptime_ms += ms;
        self.wall += ms;
    }

    /// Shows the replicated clock of a new view to the node.
    fn sees(&mut self, at: u64, was_led: bool) {
        self.shown = Mark {
            at: Timestamp::new(at),
            uptime: Duration::from_millis(self.uptime_ms),
        };
        self.time.observe(self.shown, was_led);
    }

    /// Lets the node lead, this long after the last message of another leader.
    fn leads(&mut self, silence_ms: u64) {
        let heard = Duration::from_millis(self.uptime_ms - silence_ms);
        self.time.begin(self.shown, heard);
    }

    fn stamp(&mut self) -> u64 {
        let moment = Moment {
            uptime: Duration::from_millis(self.uptime_ms),
            wall: Timestamp::new(self.wall),
            shown: self.shown,
            keeps_leases: true,
            deadline: self.deadline,
        };
        let stamp = self.time.stamp(moment);
        assert_eq!(!stamp.batch().groups.is_empty(), stamp.resumes);
        self.resumes = stamp.resumes;
        stamp.at.get()
    }
}

#[test]
fn i36_the_time_since_the_stop_counts_on_a_clock_that_is_ahead() {
    const DAY: u64 = 24 * HOUR;
    for (ahead, has_deadline, step) in [
        (DAY, true, 99 * SECOND),
        (DAY, false, 0),
        // The last run had a wall clock of 1970.
        (NOON, true, (DAY - 100 * SECOND) / 100 * 99),
    ] {
        let mut node = Node::new(NOON + 100 * SECOND);
        node.time = LeaderTime::new(true, Millis::new(ahead));
        node.deadline = has_deadline.then(|| Timestamp::new(NOON + DAY + SECOND));
        node.sees(NOON + DAY, false);
        node.leads(0);
        assert_eq!((node.stamp(), node.resumes), (NOON + DAY + step, false));
    }
}

/// I30: only a holder that may be alive gets the time back in which no node ran.
#[test]
fn the_time_off_extends_leases_unless_their_holders_have_ended() {
    for counts_downtime in [false, true] {
        let mut node = Node::new(NOON + HOUR);
        node.time = LeaderTime::new(counts_downtime, Millis::new(0));
        node.deadline = Some(Timestamp::new(NOON + 5 * SECOND));
        node.sees(NOON, false);
        node.leads(0);
        assert_eq!((node.stamp(), node.resumes), (NOON + HOUR, !counts_downtime));
        node.pass(10);
        node.stamp();
        assert_eq!(node.resumes, !counts_downtime);

        // A pause of the running node is an outage for every holder.
        node.time.applied();
        node.pass(10 * SECOND);
        node.stamp();
        assert!(node.resumes);
    }
}

/// Returns a node that recovers its state, follows a leader until noon, and then leads.
fn successor(wall: u64) -> Node {
    let mut node = Node::new(wall);
    node.sees(NOON - HOUR, false);
    node.sees(NOON, true);
    node.leads(0);
    node
}

/// I25: the wall clock differs by two seconds or by eight hours.
#[test]
fn a_new_leader_continues_the_clock_of_the_last_one() {
    for wall in [NOON + HOUR, NOON - 8 * HOUR, NOON + 2 * SECOND] {
        let mut node = successor(wall);
        for passed in 1..=50 {
            node.pass(200);
            let (at, time) = (node.stamp(), NOON + passed * 200);
            assert!(at.abs_diff(time) <= passed * 2, "{at} {time}");
        }
    }
}

#[test]
fn a_changed_wall_clock_is_approached_by_one_percent() {
    let mut node = successor(NOON);
    assert_eq!(node.stamp(), NOON);
    node.wall = NOON + HOUR;
    node.pass(100 * SECOND);
    assert_eq!(node.stamp(), NOON + 101 * SECOND);
    node.wall = NOON;
    node.pass(100 * SECOND);
    assert_eq!(node.stamp(), NOON + 200 * SECOND);
    // A small correction is followed to the millisecond.
    node.wall = NOON + 200 * SECOND - 3;
    node.pass(SECOND);
    assert_eq!(node.stamp(), NOON + 201 * SECOND - 3);
}

/// I25: a lease that is shorter than a second does not end early because a wall clock was set forward.
#[test]
fn no_span_of_time_is_shorter_by_more_than_one_percent() {
    for span in [100_u64, 177, 500] {
        let mut node = successor(NOON);
        for _ in 0..90 {
            node.pass(10);
            node.stamp();
        }
        let before = node.stamp();
        node.wall += HOUR;
        for _ in 0..span {
            node.pass(1);
            node.stamp();
        }
        let passed = node.stamp() - before;
        assert!(passed <= span + span.div_ceil(100), "{passed} instead of {span}");
    }
}

#[test]
fn i25_refused_entries_do_not_hide_an_outage() {
    let mut node = successor(NOON);
    node.deadline = Some(Timestamp::new(NOON + 10 * SECOND));
    node.stamp();
    node.time.applied();
    for second in 1..=20 {
        node.pass(SECOND);
        node.stamp();
        // Two seconds are a rest, and three more an ordinary delay.
        assert_eq!(node.resumes, second >= 5, "after {second} s");
        node.time.not_written();
    }
    node.stamp();
    node.time.applied();
    node.pass(SECOND);
    node.stamp();
    assert!(!node.resumes);
}

#[test]
fn timestamps_do_not_decrease() {
    let mut node = successor(NOON);
    node.pass(100);
    let first = node.stamp();
    node.wall -= HOUR;
    assert_eq!(node.stamp(), first);
}

/// No node measured the time while all were stopped.
#[test]
fn after_a_stop_of_the_cluster_its_clock_is_set_forward_once() {
    let mut node = Node::new(NOON + 8 * HOUR);
    node.sees(NOON, false);
    node.leads(0);
    assert_eq!(node.stamp(), NOON + 8 * HOUR);
    assert!(node.resumes);
    node.stamp();
    assert!(node.resumes, "the first entry may be lost");
    node.time.applied();
    node.wall += 12 * HOUR;
    node.pass(SECOND);
    assert_eq!(node.stamp(), NOON + 8 * HOUR + 1_010);
    assert!(!node.resumes);
    node.sees(NOON + 8 * HOUR + 1_010, true);
    node.leads(0);
    assert_eq!(node.stamp(), NOON + 8 * HOUR + 1_010, "it has counted since");
}

/// The clock is never set back, because that would prolong deadlines.
#[test]
fn after_a_stop_a_clock_that_is_behind_sets_nothing() {
    let mut node = Node::new(NOON - 8 * HOUR);
    node.sees(NOON, false);
    node.leads(0);
    assert_eq!(node.stamp(), NOON);
    node.pass(SECOND);
    assert_eq!(node.stamp(), NOON + 990);
}

/// A restored backup sets the clock, before machine version 3.
#[test]
fn a_leader_takes_over_a_state_that_is_ahead() {
    let mut node = successor(NOON);
    node.shown.at = Timestamp::new(NOON + HOUR);
    assert_eq!(node.stamp(), NOON + HOUR);
    node.pass(10 * SECOND);
    assert_eq!(node.stamp(), NOON + HOUR + 10 * SECOND - 100);
}

/// The leader's own timestamps carry no new information, however late they are applied.
#[test]
fn entries_that_are_applied_late_do_not_slow_the_clock() {
    let mut node = successor(NOON + HOUR);
    for _ in 0..1_000 {
        let at = node.stamp();
        node.pass(5);
        node.sees(at, false);
        node.pass(95);
    }
    let passed = node.stamp() - NOON;
    assert!((100_900..=101_000).contains(&passed), "{passed}");
}

#[test]
fn an_empty_store_begins_with_the_wall_clock() {
    let mut node = Node::new(NOON);
    node.leads(0);
    assert_eq!(node.stamp(), NOON);
}

/// I25: after an idle day, the last leader stamps an entry and ends. Its successor applies the entry a second later.
#[test]
fn an_inherited_entry_after_an_idle_time_is_the_starting_point() {
    let day = 24 * HOUR;
    // The clocks of the two leaders can differ by 1 % of the idle time, in either direction.
    for stamped in [NOON + day - day / 100, NOON + day, NOON + day + day / 100] {
        for wall in [NOON - HOUR, NOON, NOON + HOUR] {
            let mut node = Node::new(wall);
            node.sees(NOON, true);
            node.pass(day + SECOND);
            node.sees(stamped, false);
            node.leads(SECOND);
            let passed = node.stamp() - stamped;
            assert!(passed.abs_diff(SECOND) <= SECOND / 100, "{passed} ms");
        }
    }
}

/// I25: the node has heard no other leader since long before the entry that it inherits from itself.
#[test]
fn a_leader_that_is_elected_again_counts_from_its_own_last_entry() {
    let mut node = successor(NOON);
    node.pass(HOUR);
    let stamped = node.stamp();
    node.pass(SECOND);
    node.sees(stamped, false);
    node.leads(HOUR + SECOND);
    assert_eq!(node.stamp(), stamped + SECOND);
}

#[test]
fn a_time_without_a_majority_extends_leases_and_an_election_does_not() {
    for (silence, resumes) in [(2 * SECOND, false), (8 * SECOND, true)] {
        let mut elected = Node::new(NOON);
        elected.deadline = Some(Timestamp::new(NOON + 10 * SECOND));
        elected.sees(NOON, true);
        elected.pass(silence);
        elected.leads(silence);
        assert_eq!((elected.stamp(), elected.resumes), (NOON + silence, resumes));

        // The leader stays, and its last entry is committed when the majority is back.
        let mut staying = successor(NOON);
        staying.deadline = Some(Timestamp::new(NOON + 10 * SECOND));
        let last = staying.stamp();
        staying.pass(silence);
        staying.sees(last, true);
        staying.time.applied();
        assert_eq!((staying.stamp(), staying.resumes), (NOON + silence, resumes));
        staying.time.applied();
        staying.pass(100);
        staying.stamp();
        assert!(!staying.resumes);
    }
}

#[test]
fn a_rest_before_a_distant_deadline_is_no_outage() {
    let rest = HOUR / 200;
    for (silence, resumes) in [
        (rest, false),
        (rest + 2 * SECOND, false),
        (rest + 4 * SECOND, true),
    ] {
        let mut node = successor(NOON);
        let deadline = Timestamp::new(node.stamp() + HOUR);
        node.deadline = Some(deadline);
        node.pass(rest - 1);
        assert!(
            node.time
                .may_rest(Duration::from_millis(node.uptime_ms), deadline)
        );
        node.pass(silence - rest + 1);
        assert!(
            !node
                .time
                .may_rest(Duration::from_millis(node.uptime_ms), deadline)
        );
        node.stamp();
        assert_eq!(node.resumes, resumes, "{silence}");
    }
}

/// A lease of ten seconds is renewed three times in that time.
#[test]
fn a_leader_rests_between_renewals_and_still_notices_an_outage() {
    let mut node = successor(NOON);
    let mut entries = 0;
    for step in 0..330 {
        let uptime = Duration::from_millis(node.uptime_ms);
        if step % 33 == 0 {
            node.deadline = Some(Timestamp::new(node.stamp() + 10 * SECOND));
            entries += 1;
        } else if !node.time.may_rest(uptime, node.deadline.unwrap()) {
            node.stamp();
            entries += 1;
        }
        assert!(!node.resumes);
        node.pass(100);
    }
    assert_eq!(entries, 20);

    // Every stall that reaches the deadline extends the leases.
    for left in [3_200, 4_000, 5_000, 6_000, 10_000] {
        node.deadline = None;
        node.time.applied();
        node.deadline = Some(Timestamp::new(node.stamp() + left));
        node.pass(left);
        node.stamp();
        assert!(node.resumes, "{left}");
    }
}

#[test]
fn a_leader_that_is_late_by_a_rest_is_on_time_at_the_deadline() {
    let (rest, deadline) = (HOUR / 200, Timestamp::new(NOON + HOUR));
    let mut node = Node::new(NOON + rest);
    node.deadline = Some(deadline);
    node.sees(NOON, true);
    node.leads(0);
    let mut at = node.stamp();
    assert_eq!(at, NOON);
    while at < deadline.get() {
        node.pass(100);
        if !node
            .time
            .may_rest(Duration::from_millis(node.uptime_ms), deadline)
        {
            at = node.stamp();
        }
    }
    assert!(node.wall.abs_diff(deadline.get()) <= 100, "{}", node.wall);
}

/// I25: the leader ends at any moment of its rest. Its successor has applied the last entry at once, or only at its election.
#[test]
fn a_change_of_leader_during_a_rest_prolongs_a_lease_by_at_most_two_seconds() {
    const ELECTION: u64 = 1_300;
    let deadline = NOON + 10 * SECOND;
    for rested in [0, 700, 2 * SECOND] {
        for applies_late in [false, true] {
            let mut node = Node::new(NOON);
            node.deadline = Some(Timestamp::new(deadline));
            node.sees(if applies_late { NOON - HOUR } else { NOON }, true);
            node.pass(rested + ELECTION);
            node.sees(NOON, true);
            node.leads(ELECTION);
            while node.stamp() < deadline {
                assert!(!node.resumes, "an election is no outage");
                node.pass(100);
            }
            let latest = deadline + if applies_late { rested } else { 0 } + 100;
            assert!((deadline..=latest).contains(&node.wall), "{rested} {}", node.wall);
        }
    }
}
