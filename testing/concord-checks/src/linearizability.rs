//! Searches for an order of all operations on a key that explains every answer (I5, I6, I7).
//!
//! This is the search of Wing and Gong, as improved by Lowe. It chooses an operation that may come next, goes back if there
//! is none, and remembers the sets of chosen operations, with their state, that led to no result. Each key has its own
//! search. Operations with known revisions must be in the order of their revisions, which leaves few choices.
//!
//! An operation with an unknown outcome may come at any time after its request, or not at all. An operation that was
//! reported as not applied is left out. If it was applied nevertheless, some answer has no explanation, because values are
//! unique. Requests with several keys are compared with the change log instead (`answers`), which needs no search.
//!
//! Unknown outcomes make the search long. Two kinds of orders are therefore skipped, because others explain the same:
//! an unknown write that is overwritten before a read, and all but the first of several equal unknown writes.
//! A first search also places unknown writes only where the known revisions leave a gap. Any order that it finds is valid.
//! Only the full search rejects a history.

use std::collections::{BTreeMap, HashSet};

use crate::history::{Action, Operation, Outcome};
use crate::random::Random;

/// The limit of steps in a search. The histories are small enough to stay below it.
const STEPS_MAX: usize = 3_000_000;

/// The number of a key, if it exists.
type State = Option<i64>;

/// Why a history was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// No order explains the answers about this key.
    NotLinearizable {
        /// The number of the key.
        key: usize,
        /// The number of its operations.
        operations: usize,
        /// How many of them one order explains.
        last_explained: usize,
    },
    /// The search took too long: the history must be shorter.
    Undecided {
        /// The number of the key.
        key: usize,
    },
}

/// Where a search places the writes whose outcome is unknown.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unknowns {
    /// Each needs a revision that no known write has.
    InGaps,
    Anywhere,
}

/// Checks every key's part of a history.
pub fn check(history: &[Operation]) -> Result<(), Verdict> {
    let mut by_key: BTreeMap<usize, Vec<Operation>> = BTreeMap::new();
    for operation in history {
        if is_evidence(operation) {
            by_key.entry(operation.key).or_default().push(*operation);
        }
    }
    by_key.into_iter().try_for_each(|(key, operations)| {
        check_key(key, &operations, Unknowns::InGaps)
            .or_else(|_| check_key(key, &operations, Unknowns::Anywhere))
    })
}

/// Returns whether an operation matters. Operations that were not applied and reads without an answer do not.
fn is_evidence(operation: &Operation) -> bool {
    match operation.outcome {
        Outcome::Never => false,
        Outcome::Unknown => operation.action.is_write(),
        Outcome::Stored
        | Outcome::Deleted { .. }
        | Outcome::Number(_)
        | Outcome::Refused
        | Outcome::Unmet(_)
        | Outcome::Value(_) => true,
    }
}

/// Returns the state after the operation, or `None` if its answer does not fit the state before.
pub fn step(state: State, operation: &Operation) -> Option<State> {
    let known = operation.outcome != Outcome::Unknown;
    let (expected, next) = match operation.action {
        Action::Put { value } => (Outcome::Stored, Some(value)),
        Action::Delete => (
            Outcome::Deleted {
                existed: state.is_some(),
            },
            None,
        ),
        Action::Increment { delta } => match state.unwrap_or(0).checked_add(delta) {
            Some(sum) => (Outcome::Number(sum), Some(sum)),
            None => (Outcome::Refused, state),
        },
        Action::PutIf { value, expected } if expected == state => (Outcome::Stored, Some(value)),
        Action::PutIf { .. } => (Outcome::Unmet(state), state),
        Action::Get => (Outcome::Value(state), state),
    };
    (!known || expected == operation.outcome).then_some(next)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    Called(usize),
    Returned(usize),
}

/// The calls and returns of one key, in order. This is a doubly linked list, from which the search removes the operations
/// that it has chosen.
struct Events {
    events: Vec<Event>,
    next: Vec<usize>,
    previous: Vec<usize>,
    /// The positions of the events of each operation.
    called_at: Vec<usize>,
    returned_at: Vec<Option<usize>>,
}

/// The list's head; events are numbered from 1. Its successor is the first event.
const HEAD: usize = 0;

impl Events {
    fn new(operations: &[Operation]) -> Self {
        let mut moments: Vec<(u64, Event)> = Vec::new();
        for (number, operation) in operations.iter().enumerate() {
            moments.push((operation.called_at, Event::Called(number)));
            if operation.outcome != Outcome::Unknown {
                let returned_at = operation.returned_at.expect("a known outcome has an answer");
                moments.push((returned_at, Event::Returned(number)));
            }
        }
        moments.sort_unstable_by_key(|(moment, _)| *moment);
        let mut called_at = vec![HEAD; operations.len()];
        let mut returned_at = vec![None; operations.len()];
        let mut events = vec![Event::Called(usize::MAX)];
        for (place, (_, event)) in (1..).zip(moments) {
            events.push(event);
            match event {
                Event::Called(number) => called_at[number] = place,
                Event::Returned(number) => returned_at[number] = Some(place),
            }
        }
        let len = events.len();
        Self {
            events,
            next: (0..len).map(|place| (place + 1) % len).collect(),
            previous: (0..len).map(|place| (place + len - 1) % len).collect(),
            called_at,
            returned_at,
        }
    }

    fn places(&self, number: usize) -> impl Iterator<Item = usize> + use<> {
        [Some(self.called_at[number]), self.returned_at[number]]
            .into_iter()
            .flatten()
    }

    fn remove(&mut self, number: usize) {
        for place in self.places(number) {
            let (before, after) = (self.previous[place], self.next[place]);
            self.next[before] = after;
            self.previous[after] = before;
        }
    }

    fn put_back(&mut self, number: usize) {
        // In the reverse order of the removal, so that the neighbours are the same again.
        let mut places: Vec<_> = self.places(number).collect();
        places.reverse();
        for place in places {
            let (before, after) = (self.previous[place], self.next[place]);
            self.next[before] = place;
            self.previous[after] = place;
        }
    }
}

/// The order of the operations with known revisions: first the write that made a revision, then the operations that only
/// read it.
struct Ranks {
    of: Vec<Option<usize>>,
    /// The revision of each rank, and whether it is only read.
    places: Vec<(u64, bool)>,
    /// The number of operations of each rank that the search has not chosen.
    left: Vec<usize>,
    /// The lowest rank with such operations.
    lowest: usize,
}

impl Ranks {
    fn new(operations: &[Operation]) -> Self {
        let place = |operation: &Operation| {
            let is_read = match operation.outcome {
                Outcome::Stored | Outcome::Number(_) => false,
                Outcome::Deleted { existed } => !existed,
                Outcome::Refused | Outcome::Unmet(_) | Outcome::Value(_) => true,
                Outcome::Unknown | Outcome::Never => return None,
            };
            Some((operation.revision?, is_read))
        };
        let mut places: Vec<_> = operations.iter().filter_map(place).collect();
        places.sort_unstable();
        places.dedup();
        let rank = |operation| places.binary_search(&place(operation)?).ok();
        let of: Vec<_> = operations.iter().map(rank).collect();
        let mut left = vec![0; places.len()];
        for rank in of.iter().flatten() {
            left[*rank] += 1;
        }
        Self {
            of,
            places,
            left,
            lowest: 0,
        }
    }

    /// Returns whether a write with this revision comes before all remaining ranks.
    fn has_gap(&self, revision: u64) -> bool {
        self.places
            .get(self.lowest)
            .is_none_or(|next| (revision, false) < *next)
    }

    fn allows(&self, number: usize) -> bool {
        self.of[number].is_none_or(|rank| rank == self.lowest)
    }

    fn take(&mut self, number: usize) {
        if let Some(rank) = self.of[number] {
            self.left[rank] -= 1;
            while self.left.get(self.lowest) == Some(&0) {
                self.lowest += 1;
            }
        }
    }

    fn put_back(&mut self, number: usize) {
        if let Some(rank) = self.of[number] {
            self.left[rank] += 1;
            self.lowest = self.lowest.min(rank);
        }
    }
}

/// A step of the search: the possible next operations, and the number of those that were tried.
struct Choice {
    candidates: Vec<usize>,
    tried: usize,
    /// The lowest revision that the store can have after the chosen operations.
    revision: u64,
    /// The operation that led to this step, and the state before it.
    taken: Option<(usize, State)>,
}

/// Returns the operations that may come next: those that were called before the first return of a remaining one. Known
/// outcomes come first, because an unknown one is only needed if they do not fit.
///
/// `unseen`: the last operation was an unknown write, which no answer has shown yet. Operations that would overwrite it are
/// left out.
///
/// If an answer fits and changes nothing, it is the only candidate: choosing it later has no advantage.
fn candidates(
    events: &Events,
    ranks: &Ranks,
    operations: &[Operation],
    (state, unseen): (State, bool),
) -> Vec<usize> {
    let mut known = Vec::new();
    let mut unknown: Vec<usize> = Vec::new();
    let mut place = events.next[HEAD];
    while place != HEAD {
        let Event::Called(number) = events.events[place] else {
            break;
        };
        place = events.next[place];
        let operation = &operations[number];
        if unseen && overwrites(operation) {
            continue;
        }
        if operation.outcome != Outcome::Unknown {
            if ranks.allows(number) {
                if changes_nothing(operation) && step(state, operation) == Some(state) {
                    return vec![number];
                }
                known.push(number);
            }
        } else if !unknown
            .iter()
            .any(|earlier| operations[*earlier].action == operation.action)
        {
            unknown.push(number);
        }
    }
    known.append(&mut unknown);
    known
}

/// Returns whether an operation has a known answer and changed nothing.
fn changes_nothing(operation: &Operation) -> bool {
    match operation.outcome {
        Outcome::Deleted { existed } => !existed,
        Outcome::Refused | Outcome::Unmet(_) | Outcome::Value(_) => true,
        Outcome::Stored | Outcome::Number(_) | Outcome::Unknown | Outcome::Never => false,
    }
}

/// Returns whether the answer and the effect of an operation do not depend on the state before.
fn overwrites(operation: &Operation) -> bool {
    match operation.action {
        Action::Put { .. } => true,
        Action::Delete => operation.outcome == Outcome::Unknown,
        Action::Increment { .. } | Action::PutIf { .. } | Action::Get => false,
    }
}

fn check_key(key: usize, operations: &[Operation], unknowns: Unknowns) -> Result<(), Verdict> {
    let known = |number: usize| usize::from(operations[number].outcome != Outcome::Unknown);
    let all: usize = (0..operations.len()).map(known).sum();
    let mut left = all;
    let mut fewest_left = all;
    let mut events = Events::new(operations);
    let mut ranks = Ranks::new(operations);
    let mut random = Random::new(1);
    // A set of operations is identified by the exclusive or of the numbers of its members.
    let marks: Vec<u64> = operations.iter().map(|_| random.bits()).collect();
    let (mut state, mut set): (State, u64) = (None, 0);
    let mut seen: HashSet<(u64, State, bool)> = HashSet::new();
    let root = Choice {
        candidates: candidates(&events, &ranks, operations, (None, false)),
        tried: 0,
        revision: 0,
        taken: None,
    };
    let mut trail = vec![root];
    for _ in 0..STEPS_MAX {
        if left == 0 {
            return Ok(());
        }
        let Some(choice) = trail.last_mut() else {
            return Err(Verdict::NotLinearizable {
                key,
                operations: all,
                last_explained: all - fewest_left,
            });
        };
        let Some(number) = choice.candidates.get(choice.tried).copied() else {
            // No candidate is left: go back one step.
            if let Some((number, before)) = trail.pop().and_then(|choice| choice.taken) {
                (state, set) = (before, set ^ marks[number]);
                left += known(number);
                ranks.put_back(number);
                events.put_back(number);
            }
            continue;
        };
        choice.tried += 1;
        let Some(next) = step(state, &operations[number]) else {
            continue;
        };
        let unseen = operations[number].outcome == Outcome::Unknown;
        let revision = operations[number]
            .revision
            .unwrap_or(choice.revision + u64::from(unseen));
        // An unknown operation without an effect explains nothing.
        if unseen && (next == state || (unknowns == Unknowns::InGaps && !ranks.has_gap(revision))) {
            continue;
        }
        // The next candidates also depend on the last operation.
        if !seen.insert((set ^ marks[number], next, unseen)) {
            continue;
        }
        let taken = Some((number, state));
        (state, set) = (next, set ^ marks[number]);
        left -= known(number);
        fewest_left = fewest_left.min(left);
        ranks.take(number);
        events.remove(number);
        trail.push(Choice {
            candidates: candidates(&events, &ranks, operations, (state, unseen)),
            tried: 0,
            revision,
            taken,
        });
    }
    Err(Verdict::Undecided { key })
}
