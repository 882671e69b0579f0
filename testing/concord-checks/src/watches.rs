//! Every watcher receives each change once and in order, the same on every replica, also if nodes restart meanwhile
//! (D-EVT-2, D-EVT-4).
//!
//! These watchers read all keys. Their events form the change log by which requests and [`streams`](crate::streams) are
//! checked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use concord_core::ids::Revision;
use concord_core::limits::COMPACTION_KEEP_MS_DEFAULT;
use concord_core::view::ChangeKind;
use concord_core::{Direction, KeyRange, ReadView, Record, ViewError};

use crate::clock::Clock;

/// The position of a change: its revision, and its order within the revision.
pub type Place = (u64, u32);

/// The position before all changes.
pub const START: Place = (Revision::EMPTY.get(), u32::MAX);

/// The live records at a revision.
pub type State = BTreeMap<Vec<u8>, Arc<Record>>;

/// A change as a watcher sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The kind of the change.
    pub kind: ChangeKind,
    /// The changed key.
    pub key: Vec<u8>,
    /// The record that was written. `None`: the key no longer exists.
    pub record: Option<Arc<Record>>,
    /// The record before the change.
    pub previous: Option<Arc<Record>>,
}

/// The observations of all watchers.
#[derive(Debug, Default)]
pub struct Observations {
    clock_of_run: Clock,
    /// All events, by position.
    pub events: BTreeMap<Place, Event>,
    /// The revisions of which a watcher has read all changes. Compaction can overtake all watchers within a revision.
    pub complete: BTreeSet<u64>,
    /// States that were read as a whole because the changes before them were compacted.
    pub states: BTreeMap<u64, State>,
    /// The earliest replicated time at which a revision was seen.
    pub clock: BTreeMap<u64, u64>,
    /// The latest replicated time at which a revision was seen. The next revision was not written before it.
    clock_latest: BTreeMap<u64, u64>,
    /// When each revision was first seen, in milliseconds, by the clock of the run.
    pub seen_ms: BTreeMap<u64, u64>,
    /// The revisions up to which clients requested compactions.
    compactions: BTreeSet<u64>,
    /// The last change that each watcher has read. It is kept when the node from which it reads stops.
    watchers: BTreeMap<String, Place>,
    /// The number of events that several watchers received.
    pub compared: u64,
    /// The number of times that a watcher fell behind a compaction.
    pub jumps: u64,
    /// The number of revisions that the cluster keeps, once it is set.
    pub kept_revisions: Option<u64>,
    /// Whether backups are restored. Each restore compacts the history before it.
    pub has_restores: bool,
}

/// The watchers of a run, shared by all of its parts.
#[derive(Clone, Debug, Default)]
pub struct Watches(Arc<Mutex<Observations>>);

impl Watches {
    /// Creates watchers with the clock of the run.
    pub fn new(clock: Clock) -> Self {
        let observations = Observations {
            clock_of_run: clock,
            ..Observations::default()
        };
        Self(Arc::new(Mutex::new(observations)))
    }

    /// Gives access to the observations.
    pub fn with<T>(&self, act: impl FnOnce(&mut Observations) -> T) -> T {
        act(&mut self.0.lock().expect("no task panics while it holds the watchers"))
    }

    /// Records that a client is about to request a compaction.
    pub fn compaction_requested(&self, revision: u64) {
        self.with(|observed| observed.compactions.insert(revision));
    }

    /// Lets two watchers read on: one that always reads from this node, and one that reads from all nodes in turn.
    pub fn look(&self, seat: usize, view: &ReadView) -> Result<(), String> {
        self.with(|observed| {
            observed.read(&format!("of node {seat}"), view)?;
            observed.read("of all nodes", view)
        })
    }

    /// Adds changes of one revision that a watcher of all keys received in a stream. `is_last`: the revision has no
    /// further ones.
    ///
    /// # Errors
    ///
    /// If the changes do not follow the previous ones, or if another watcher received other changes.
    pub fn receive(
        &self,
        name: &str,
        revision: u64,
        events: Vec<Event>,
        is_last: bool,
    ) -> Result<(), String> {
        self.with(|observed| observed.receive(name, revision, events, is_last))
    }

    /// Returns whether all watchers of a node have read everything up to `revision`.
    pub fn have_reached(&self, seat: usize, revision: Revision) -> bool {
        let of_seat = format!("of node {seat}");
        self.with(|observed| {
            let mut watchers = observed
                .watchers
                .iter()
                .filter(|(name, _)| name.starts_with(&of_seat));
            watchers.all(|(_, at)| at.0 >= revision.get())
        })
    }
}

impl Observations {
    fn read(&mut self, name: &str, view: &ReadView) -> Result<(), String> {
        let (revision, now) = (view.revision().get(), view.now().get());
        let earliest = self.clock.entry(revision).or_insert(now);
        *earliest = now.min(*earliest);
        let latest = self.clock_latest.entry(revision).or_insert(now);
        *latest = now.max(*latest);
        self.seen_ms
            .entry(revision)
            .or_insert_with(|| self.clock_of_run.now_ms());
        let mut at = self.place_of(name);
        self.read_on(name, &mut at, view)?;
        self.watchers.insert(name.to_owned(), at);
        Ok(())
    }

    fn receive(
        &mut self,
        name: &str,
        revision: u64,
        events: Vec<Event>,
        is_last: bool,
    ) -> Result<(), String> {
        self.seen_ms
            .entry(revision)
            .or_insert_with(|| self.clock_of_run.now_ms());
        let mut at = self.place_of(name);
        for event in events {
            let order = match at {
                (last, order) if last == revision => order.saturating_add(1),
                _ => 0,
            };
            self.take(name, &mut at, (revision, order), event)?;
        }
        if is_last {
            self.complete.insert(revision);
            at.1 = u32::MAX;
        }
        self.watchers.insert(name.to_owned(), at);
        Ok(())
    }

    fn place_of(&self, name: &str) -> Place {
        self.watchers.get(name).copied().unwrap_or(START)
    }

    fn read_on(&mut self, name: &str, at: &mut Place, view: &ReadView) -> Result<(), String> {
        if at.0 >= view.revision().get() {
            return Ok(());
        }
        let changes = match view.changes(Revision::new(at.0)) {
            Ok(changes) => changes,
            // The watcher continues after the compacted revision.
            Err(ViewError::Compacted { compact_revision }) => {
                self.skip(name, at, compact_revision, view)?;
                return self.read_on(name, at, view);
            }
            Err(error) => return Err(format!("the watcher {name} cannot read: {error}")),
        };
        for change in changes {
            let place = (change.revision().get(), change.order());
            let event = Event {
                kind: change.kind(),
                key: change.key().to_vec(),
                record: change
                    .record()
                    .map(|record| Arc::new(record.to_record().expect("no value is damaged here"))),
                previous: change
                    .previous()
                    .map(|record| Arc::new(record.to_record().expect("no value is damaged here"))),
            };
            self.take(name, at, place, event)?;
        }
        if at.0 != view.revision().get() {
            return Err(format!(
                "D-EVT-4: the watcher {name} got nothing between {:?} and {}",
                at,
                view.revision()
            ));
        }
        self.complete.insert(at.0);
        at.1 = u32::MAX;
        Ok(())
    }

    /// Adds the next event of a watcher.
    fn take(&mut self, name: &str, at: &mut Place, place: Place, event: Event) -> Result<(), String> {
        // Each revision has at least one change. The first one has order 0.
        let follows = at.1.checked_add(1).map(|order| (at.0, order));
        if Some(place) != follows && place != (at.0 + 1, 0) {
            return Err(format!(
                "D-EVT-4: the watcher {name} got {place:?} after {:?}",
                at
            ));
        }
        if place.0 > at.0 {
            self.complete.insert(at.0);
        }
        *at = place;
        self.note(name, place, event)
    }

    fn note(&mut self, name: &str, place: Place, event: Event) -> Result<(), String> {
        match self.events.get(&place) {
            None => {
                self.events.insert(place, event);
            }
            Some(known) if *known == event => self.compared += 1,
            Some(known) => {
                return Err(format!(
                    "D-EVT-2: the watcher {name} got {event:?} at {place:?}, another {known:?}"
                ));
            }
        }
        Ok(())
    }

    /// Returns whether a client requested a compaction, or the settings demand it.
    fn is_due(&self, compacted: u64, view: &ReadView) -> bool {
        let is_beyond = |kept| compacted + kept <= view.revision().get();
        // The replicated clock can jump when the whole cluster was stopped. A revision can be old when it is first
        // seen, so only the views before it limit its age.
        let before = self.clock_latest.range(..compacted).next_back();
        let is_too_old = |(_, at): (&u64, &u64)| at + COMPACTION_KEEP_MS_DEFAULT <= view.now().get();
        self.has_restores
            || self.compactions.contains(&compacted)
            || self.kept_revisions.is_some_and(is_beyond)
            || before.is_some_and(is_too_old)
    }

    /// Handles a compaction that has overtaken a watcher: it reads the whole state, and continues after the compacted
    /// revision.
    fn skip(
        &mut self,
        name: &str,
        at: &mut Place,
        compacted: Revision,
        view: &ReadView,
    ) -> Result<(), String> {
        let is_behind = *at < (compacted.get(), u32::MAX);
        if !is_behind || !self.is_due(compacted.get(), view) {
            return Err(format!(
                "D-EVT-4: the watcher {name} at {:?} received a compaction of {compacted}, which was not due",
                at
            ));
        }
        let all = KeyRange::all();
        let mut state = State::new();
        for record in view.records(&all, Direction::Ascending) {
            state.insert(
                record.key().to_vec(),
                Arc::new(record.to_record().expect("no value is damaged here")),
            );
        }
        self.states.entry(view.revision().get()).or_insert(state);
        self.jumps += 1;
        *at = (compacted.get(), u32::MAX);
        Ok(())
    }
}
