//! The change log as watchers saw it, and the state at each revision.
//!
//! The log must be consistent: a key changes at most once in each revision (I3), each record has the correct creation
//! revision and version, and the previous record of a change is the one in the state before.

use std::sync::Arc;

use concord_core::Record;
use concord_core::view::ChangeKind;

use crate::watches::{Event, Observations, Place, State};

/// The known states after each revision, and the changes of each revision.
#[derive(Debug, Default)]
pub struct Ledger {
    /// By revision.
    states: Vec<Option<Arc<State>>>,
    changes: Vec<Vec<Event>>,
}

impl Ledger {
    /// Builds the ledger from what the watchers saw.
    ///
    /// # Errors
    ///
    /// If the changes contradict each other.
    pub fn new(observed: &Observations) -> Result<Self, String> {
        let last_event = observed.events.keys().next_back().map_or(1, |place| place.0);
        let last_state = observed.states.keys().next_back().copied().unwrap_or(1);
        let last = usize::try_from(last_event.max(last_state)).expect("a short run");
        let mut changes = vec![Vec::new(); last + 1];
        let is_complete = |(place, _): &(&Place, &Event)| observed.complete.contains(&place.0);
        for ((revision, _), event) in observed.events.iter().filter(is_complete) {
            changes[usize::try_from(*revision).expect("a short run")].push(event.clone());
        }
        // The store is empty at revision 1, which is the first one.
        let mut states = vec![None, Some(Arc::new(State::new()))];
        for revision in 2..=last {
            let number = revision as u64;
            let events = &changes[revision];
            let before = states[revision - 1].as_ref().filter(|_| !events.is_empty());
            let followed = match before {
                Some(before) => Some(follow(before, number, events)?),
                None => None,
            };
            let read = observed.states.get(&number);
            if let (Some(followed), Some(read)) = (&followed, read)
                && followed != read
            {
                return Err(format!(
                    "I11: revision {number} was read as {read:?}, but changes made {followed:?}"
                ));
            }
            states.push(followed.or_else(|| read.cloned()).map(Arc::new));
        }
        Ok(Self { states, changes })
    }

    /// The last revision.
    pub fn last(&self) -> u64 {
        self.states.len() as u64 - 1
    }

    /// The state at a revision, if it is known.
    pub fn state(&self, revision: u64) -> Option<&State> {
        let revision = usize::try_from(revision).ok()?;
        self.states.get(revision)?.as_deref()
    }

    /// Returns the changes of a revision, in order. Empty if they were compacted before a watcher read them.
    pub fn changes(&self, revision: u64) -> &[Event] {
        let revision = usize::try_from(revision).unwrap_or(usize::MAX);
        self.changes.get(revision).map_or(&[], Vec::as_slice)
    }
}

/// Applies the changes of a revision to the state before it.
fn follow(before: &State, revision: u64, events: &[Event]) -> Result<State, String> {
    let mut state = before.clone();
    for event in events {
        let wrong = |what: &str| Err(format!("I3: {what} at revision {revision}: {event:?}"));
        let current = before.get(&event.key);
        if state.get(&event.key) != current {
            return wrong("a key changed twice");
        }
        if event.previous.as_deref() != current.map(Arc::as_ref) {
            return wrong("the previous record is not the one in the state");
        }
        match (&event.record, event.kind) {
            (Some(record), ChangeKind::Put) => {
                if !is_lineage(record, current.map(Arc::as_ref), revision) {
                    return wrong("a wrong creation revision or version");
                }
                state.insert(event.key.clone(), Arc::clone(record));
            }
            (None, ChangeKind::Delete | ChangeKind::Expire) if current.is_some() => {
                state.remove(&event.key);
            }
            _ => return wrong("a change that is not possible"),
        }
    }
    Ok(state)
}

fn is_lineage(record: &Record, before: Option<&Record>, revision: u64) -> bool {
    // A transaction may delete a key and create it again.
    let is_new = record.create_revision.get() == revision && record.version == 1;
    let goes_on = before.is_some_and(|before| {
        record.create_revision == before.create_revision && record.version == before.version + 1
    });
    record.mod_revision.get() == revision && (is_new || goes_on)
}
