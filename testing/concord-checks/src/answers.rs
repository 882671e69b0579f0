//! Checks that the change log explains every answer, also for requests with many keys (I3, I5, I6, I7).
//!
//! The change log is one order of all changes, so no search is needed. Every answer gets a place in this order:
//!
//! - a request that changed something, at its revision
//! - a request that changed nothing, directly after the revision in its answer
//! - a rejection, at any revision whose state is a reason for it
//! - a request with an unknown outcome, at a revision that no other request has made, or nowhere
//!
//! If one request was answered before another one was sent, its place must not be after that of the other one. This takes
//! linear time. Other checks verify that the log is the same on every node, and what readers saw.

use std::collections::{BTreeMap, BTreeSet};

use concord_core::view::ChangeKind;
use concord_core::{Command, Record, Rejection, Reply};

use crate::history::{Answer, Call, Query, Request};
use crate::indexes::DATA;
use crate::ledger::Ledger;
use crate::model::{Run, is_refused, is_true};
use crate::watches::State;

/// The results of the check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Answers that the log explains.
    pub explained: u64,
    /// Answers at revisions that were compacted before a watcher saw them.
    pub unseen: u64,
    /// Revisions that only a request with an unknown outcome explains.
    pub unknown_but_applied: u64,
}

/// Checks all requests.
pub fn check(requests: &[Request], ledger: &Ledger) -> Result<Counts, String> {
    check_beside(&[], requests, ledger)
}

/// Does the same if keys with these prefixes also change by requests that are not recorded, such as those of recipes.
pub fn check_beside(prefixes: &[&str], requests: &[Request], ledger: &Ledger) -> Result<Counts, String> {
    let mut checker = Checker {
        requests,
        known_at_call: vec![1; requests.len()],
        ledger,
        counts: Counts::default(),
        claimed: BTreeMap::new(),
    };
    let mut events: Vec<(u64, usize, bool)> = Vec::new();
    for (number, request) in requests.iter().enumerate() {
        events.push((request.called_at, number, false));
        if let Some(returned_at) = request.returned_at {
            events.push((returned_at, number, true));
        }
    }
    events.sort_unstable();
    // The newest revision in an answer so far. Later requests must not have a place before it.
    let mut known_upto = 1;
    for (_, number, is_return) in events {
        if is_return {
            let place = checker.place(number, &requests[number], checker.known_at_call[number])?;
            known_upto = known_upto.max(place.unwrap_or(0));
        } else {
            checker.known_at_call[number] = known_upto;
        }
    }
    checker.explain_the_rest(prefixes)?;
    Ok(checker.counts)
}

struct Checker<'a> {
    requests: &'a [Request],
    /// For each request, the newest revision that was known when it was sent.
    known_at_call: Vec<u64>,
    ledger: &'a Ledger,
    counts: Counts,
    /// The request that made each revision.
    claimed: BTreeMap<u64, usize>,
}

impl Checker<'_> {
    /// Returns the place of an answered request. `None`: it has none.
    fn place(&mut self, number: usize, request: &Request, known: u64) -> Result<Option<u64>, String> {
        let place = match (&request.call, &request.answer) {
            (_, Answer::Unknown | Answer::Never) => return Ok(None),
            (Call::Command(command), Answer::Reply(Reply::Rejected(rejection))) => {
                self.refusal(command, rejection, known).map(Some)
            }
            (Call::Command(command), Answer::Reply(reply)) => self.answer(number, command, reply, known)?,
            (Call::Read(keys), Answer::Records(revision, records)) => {
                let state = self.ledger.state(*revision);
                let is_true = state.is_none_or(|state| {
                    let stored = keys
                        .iter()
                        .map(|key| state.get(key.as_bytes()).map(|record| &**record));
                    stored.eq(records.iter().map(Option::as_ref))
                });
                self.counts.unseen += u64::from(state.is_none());
                (is_true && *revision >= known).then_some(*revision).map(Some)
            }
            (Call::Query(query), Answer::Records(revision, records)) => {
                let state = self.ledger.state(*revision);
                let found = || records.iter().flatten();
                let is_true = state.is_none_or(|state| selected(state, query).eq(found()));
                self.counts.unseen += u64::from(state.is_none());
                let place = (!query.is_past).then_some(*revision);
                (is_true && place.is_none_or(|place| place >= known)).then_some(place)
            }
            (Call::Command(_), Answer::Records(..)) | (Call::Read(_) | Call::Query(_), Answer::Reply(_)) => {
                None
            }
        };
        match place {
            Some(place) => {
                self.counts.explained += 1;
                Ok(place)
            }
            None => Err(format!(
                "I6: no revision from {known} to {} explains {request:?}{}",
                self.ledger.last(),
                self.describe(&request.answer)
            )),
        }
    }

    /// Returns the place of an answer with a revision. Outer `None`: the answer is wrong.
    fn answer(
        &mut self,
        number: usize,
        command: &Command,
        reply: &Reply,
        known: u64,
    ) -> Result<Option<Option<u64>>, String> {
        let revision = revision_of(reply);
        if let Command::Compact { .. } = command {
            // The answer has the compacted revision, which says nothing about the place.
            return Ok(Some(None));
        }
        let changes = self.ledger.changes(revision);
        let made = self.ledger.state(revision - 1).and_then(|before| {
            let run = Run::of(before, revision, command, Some(reply))?;
            (!changes.is_empty() && revision > known && run.makes(changes)).then_some(())
        });
        if made.is_some() && !self.claimed.contains_key(&revision) {
            self.claimed.insert(revision, number);
            return Ok(Some(Some(revision)));
        }
        let Some(state) = self.ledger.state(revision) else {
            self.counts.unseen += 1;
            return Ok((revision >= known).then_some(Some(revision)));
        };
        let is_read = changes_nothing(state, revision, command, reply);
        if made.is_some() && !is_read {
            let other = self.claimed[&revision];
            // Some answers fit both places, for example that of a put and a delete of one key in a transaction.
            if self.known_at_call[other] <= revision
                && let (Call::Command(command), Answer::Reply(reply)) =
                    (&self.requests[other].call, &self.requests[other].answer)
                && changes_nothing(state, revision, command, reply)
            {
                self.claimed.insert(revision, number);
                return Ok(Some(Some(revision)));
            }
            return Err(format!(
                "I7: requests {other} and {number} both made revision {revision}: {command:?}"
            ));
        }
        if is_read && revision >= known {
            return Ok(Some(Some(revision)));
        }
        // The changes before a state that was read as a whole are unknown.
        let is_unseen = changes.is_empty() || self.ledger.state(revision - 1).is_none();
        if is_unseen && revision >= known {
            self.counts.unseen += 1;
            return Ok(Some(Some(revision)));
        }
        Ok(None)
    }

    /// Describes the revision in an answer.
    fn describe(&self, answer: &Answer) -> String {
        let revision = match answer {
            Answer::Reply(reply) => revision_of(reply),
            Answer::Records(revision, _) => *revision,
            Answer::Unknown | Answer::Never => 0,
        };
        format!(
            "; revision {revision} was made by {:?}, from {:?}",
            self.ledger.changes(revision),
            self.ledger.state(revision.saturating_sub(1))
        )
    }

    /// Returns the first revision whose state is a reason for a rejection.
    fn refusal(&self, command: &Command, rejection: &Rejection, known: u64) -> Option<u64> {
        let is_reason = |revision: &u64| {
            let state = self.ledger.state(*revision);
            state.is_none_or(|state| is_refused(state, command, rejection))
        };
        (known..=self.ledger.last()).find(is_reason)
    }

    /// Each other revision must be an expiry, or the effect of a request with an unknown outcome. Each of these requests
    /// explains at most one revision.
    fn explain_the_rest(&mut self, unrecorded: &[&str]) -> Result<(), String> {
        let requests = self.requests;
        let unknown: Vec<usize> = (0..requests.len())
            .filter(|number| matches!(requests[*number].answer, Answer::Unknown))
            .collect();
        let mut matching = Matching::default();
        for revision in 2..=self.ledger.last() {
            let changes = self.ledger.changes(revision);
            let is_unrecorded =
                |key: &[u8]| unrecorded.iter().any(|prefix| key.starts_with(prefix.as_bytes()));
            let needs_no_request = changes
                .iter()
                .all(|event| event.kind == ChangeKind::Expire || is_unrecorded(&event.key));
            let Some(before) = self.ledger.state(revision - 1) else {
                continue;
            };
            if needs_no_request || self.claimed.contains_key(&revision) {
                continue;
            }
            let fits = |request: &Request| {
                let Call::Command(command) = &request.call else {
                    return false;
                };
                Run::of(before, revision, command, None).is_some_and(|run| run.makes(changes))
            };
            let could_be =
                |number: &usize| self.known_at_call[*number] < revision && fits(&requests[*number]);
            let candidates = unknown.iter().copied().filter(could_be).collect();
            if !matching.add(revision, candidates) {
                let like_it: Vec<_> = requests.iter().filter(|request| fits(request)).collect();
                return Err(format!(
                    "I7: no remaining request can have made revision {revision}: {changes:?}; these would: {like_it:?}"
                ));
            }
            self.counts.unknown_but_applied += 1;
        }
        Ok(())
    }
}

/// Returns the records that a query finds in a state.
fn selected<'a>(state: &'a State, query: &'a Query) -> impl Iterator<Item = &'a Record> {
    let records = state.iter().filter(|(key, _)| key.starts_with(DATA.as_bytes()));
    let matches = |record: &&Record| is_true(query.predicate.root(), &record.value, record.version);
    records.map(|(_, record)| &**record).filter(matches)
}

/// Returns whether a request changes nothing directly after a revision, and this is its answer.
fn changes_nothing(state: &State, revision: u64, command: &Command, reply: &Reply) -> bool {
    Run::of(state, revision + 1, command, Some(reply)).is_some_and(|run| run.is_idle())
}

/// Assigns a different request to each revision.
#[derive(Debug, Default)]
struct Matching {
    candidates: BTreeMap<u64, Vec<usize>>,
    made: BTreeMap<usize, u64>,
}

impl Matching {
    /// Assigns a request to one more revision. This may change earlier assignments.
    fn add(&mut self, revision: u64, candidates: Vec<usize>) -> bool {
        self.candidates.insert(revision, candidates);
        self.assign(revision, &mut BTreeSet::new())
    }

    fn assign(&mut self, revision: u64, tried: &mut BTreeSet<usize>) -> bool {
        for candidate in self.candidates[&revision].clone() {
            if !tried.insert(candidate) {
                continue;
            }
            let is_free = match self.made.get(&candidate).copied() {
                None => true,
                Some(other) => self.assign(other, tried),
            };
            if is_free {
                self.made.insert(candidate, revision);
                return true;
            }
        }
        false
    }
}

/// Returns the revision in an answer.
pub fn revision_of(reply: &Reply) -> u64 {
    match reply {
        Reply::Written { revision, .. }
        | Reply::Deleted { revision, .. }
        | Reply::Touched { revision, .. }
        | Reply::Incremented { revision, .. }
        | Reply::Compacted { revision }
        | Reply::Configured { revision }
        | Reply::IndexChanged { revision }
        | Reply::SubscriptionChanged { revision, .. }
        | Reply::PolicyEdited { revision, .. }
        | Reply::WrittenMany { revision }
        | Reply::DeletedMany { revision, .. }
        | Reply::TouchedMany { revision, .. }
        | Reply::Txn { revision, .. }
        | Reply::LeaseGranted { revision, .. }
        | Reply::LeaseKept { revision, .. }
        | Reply::DeletedWhere { revision, .. }
        | Reply::Undone { revision, .. }
        | Reply::LeaseRevoked { revision, .. }
        | Reply::Restoring { revision, .. }
        | Reply::RestoreFailed { revision }
        | Reply::Restored { revision } => revision.get(),
        Reply::Rejected(_) => 0,
    }
}
