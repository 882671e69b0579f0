//! Every watcher receives each change once and in order, the same on every replica, also if nodes restart meanwhile
//! (D-EVT-2, D-EVT-4).
//!
//! The events of all watchers are collected. They form the change log by which the requests are checked. In the end, the
//! events of each watcher are compared with it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use concord_core::ids::Revision;
use concord_core::limits::COMPACTION_KEEP_MS_DEFAULT;
use concord_core::view::ChangeKind;
use concord_core::{Direction, KeyRange, ReadView, Record, ViewError};

use crate::clock::Clock;

/// The position of a change: its revision, and its order within the revision.
pub type Place = (u64, u32);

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

/// A watcher. It is kept when the node from which it reads stops.
#[derive(Clone, Debug)]
struct Watcher {
    prefix: Vec<u8>,
    /// The last change that it has read.
    at: Place,
    /// The changes of its keys, in the order in which it received them.
    got: Vec<Place>,
    /// The gaps that it skipped because history was compacted: from a change to a revision.
    jumps: Vec<(Place, u64)>,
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
    watchers: BTreeMap<String, Watcher>,
    /// The number of events that several watchers received.
    pub compared: u64,
    /// The number of times that a watcher fell behind a compaction.
    pub jumps: u64,
    /// The number of revisions that the cluster keeps, once it is set.
    pub kept_revisions: Option<u64>,
    /// Whether backups are restored. Each restore compacts the history before it.
    pub has_restores: bool,
    /// Whether the watchers read without pauses, so that all of them reach the end.
    pub without_pauses: bool,
    /// The first violation that a watcher found in the background.
    violation: Option<String>,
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
            if let Some(violation) = observed.violation.take() {
                return Err(violation);
            }
            observed.read(&format!("of node {seat}"), b"", view, usize::MAX)?;
            observed.read("of all nodes", b"", view, usize::MAX)?;
            Ok(())
        })
    }

    /// Lets a watcher of the keys with a prefix read at most `page` more changes. Returns whether there are more.
    pub fn read(&self, name: &str, prefix: &[u8], view: &ReadView, page: usize) -> bool {
        self.with(|observed| match observed.read(name, prefix, view, page) {
            Ok(more) => more,
            Err(violation) => {
                observed.violation.get_or_insert(violation);
                false
            }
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
            watchers.all(|(_, watcher)| watcher.at.0 >= revision.get())
        })
    }

    /// Compares the events of each watcher with the change log.
    pub fn check(&self) -> Result<(), String> {
        self.with(|observed| {
            if let Some(violation) = observed.violation.take() {
                return Err(violation);
            }
            observed
                .watchers
                .iter()
                .try_for_each(|(name, watcher)| observed.check_watcher(name, watcher))
        })
    }
}

impl Observations {
    fn read(&mut self, name: &str, prefix: &[u8], view: &ReadView, page: usize) -> Result<bool, String> {
        let (revision, now) = (view.revision().get(), view.now().get());
        let earliest = self.clock.entry(revision).or_insert(now);
        *earliest = now.min(*earliest);
        let latest = self.clock_latest.entry(revision).or_insert(now);
        *latest = now.max(*latest);
        self.seen_ms
            .entry(revision)
            .or_insert_with(|| self.clock_of_run.now_ms());
        let mut watcher = self.watcher(name, prefix);
        let more = self.read_on(name, &mut watcher, view, page);
        self.watchers.insert(name.to_owned(), watcher);
        more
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
        let mut watcher = self.watcher(name, b"");
        for event in events {
            let order = match watcher.at {
                (at, order) if at == revision => order.saturating_add(1),
                _ => 0,
            };
            self.take(name, &mut watcher, (revision, order), event)?;
        }
        if is_last {
            self.complete.insert(revision);
            watcher.at.1 = u32::MAX;
        }
        self.watchers.insert(name.to_owned(), watcher);
        Ok(())
    }

    /// Takes a watcher out, to change it together with the observations.
    fn watcher(&mut self, name: &str, prefix: &[u8]) -> Watcher {
        self.watchers.remove(name).unwrap_or_else(|| Watcher {
            prefix: prefix.to_vec(),
            at: (Revision::EMPTY.get(), u32::MAX),
            got: Vec::new(),
            jumps: Vec::new(),
        })
    }

    fn read_on(
        &mut self,
        name: &str,
        watcher: &mut Watcher,
        view: &ReadView,
        page: usize,
    ) -> Result<bool, String> {
        let (revision, order) = watcher.at;
        if revision > view.revision().get() || watcher.at == (view.revision().get(), u32::MAX) {
            return Ok(false);
        }
        let revision = Revision::new(revision);
        let changes = if order == u32::MAX {
            view.changes(revision)
        } else {
            view.changes_within(revision, order)
        };
        let changes = match changes {
            Ok(changes) => changes,
            // The watcher continues after the compacted revision.
            Err(ViewError::Compacted { compact_revision }) => {
                self.skip(name, watcher, compact_revision, view)?;
                return Ok(true);
            }
            Err(error) => return Err(format!("the watcher {name} cannot read: {error}")),
        };
        for (number, change) in changes.enumerate() {
            if number == page {
                return Ok(true);
            }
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
            self.take(name, watcher, place, event)?;
        }
        if watcher.at.0 != view.revision().get() {
            return Err(format!(
                "D-EVT-4: the watcher {name} got nothing between {:?} and {}",
                watcher.at,
                view.revision()
            ));
        }
        self.complete.insert(watcher.at.0);
        watcher.at.1 = u32::MAX;
        Ok(false)
    }

    /// Adds the next event of a watcher.
    fn take(&mut self, name: &str, watcher: &mut Watcher, place: Place, event: Event) -> Result<(), String> {
        // Each revision has at least one change. The first one has order 0.
        let follows = watcher.at.1.checked_add(1).map(|order| (watcher.at.0, order));
        if Some(place) != follows && place != (watcher.at.0 + 1, 0) {
            return Err(format!(
                "D-EVT-4: the watcher {name} got {place:?} after {:?}",
                watcher.at
            ));
        }
        if place.0 > watcher.at.0 {
            self.complete.insert(watcher.at.0);
        }
        watcher.at = place;
        if event.key.starts_with(&watcher.prefix) {
            watcher.got.push(place);
        }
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
        watcher: &mut Watcher,
        compacted: Revision,
        view: &ReadView,
    ) -> Result<(), String> {
        let is_behind = watcher.at < (compacted.get(), u32::MAX);
        if !is_behind || !self.is_due(compacted.get(), view) {
            return Err(format!(
                "D-EVT-4: the watcher {name} at {:?} received a compaction of {compacted}, which was not due",
                watcher.at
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
        watcher.jumps.push((watcher.at, compacted.get()));
        watcher.at = (compacted.get(), u32::MAX);
        Ok(())
    }

    /// Removes the last event of a watcher, to test the check.
    pub fn drop_last_event(&mut self, name: &str) {
        let watcher = self.watchers.get_mut(name).expect("a watcher");
        watcher.got.pop();
    }

    /// Checks that a watcher received each change exactly once and in order, except in the gaps that it skipped.
    fn check_watcher(&self, name: &str, watcher: &Watcher) -> Result<(), String> {
        let jumped = |place: &Place| {
            let within = |(from, to): &(Place, u64)| place > from && place.0 <= *to;
            watcher.jumps.iter().any(within)
        };
        let concerns = |(place, event): &(&Place, &Event)| {
            event.key.starts_with(&watcher.prefix) && **place <= watcher.at && !jumped(place)
        };
        let expected = self.events.iter().filter(concerns).map(|(place, _)| place);
        if let Some((got, expected)) = watcher
            .got
            .iter()
            .map(Some)
            .chain(std::iter::repeat(None))
            .zip(expected.map(Some).chain([None]))
            .find(|(got, expected)| got != expected)
        {
            return Err(format!(
                "D-EVT-4: the watcher {name} got {got:?} instead of {expected:?}"
            ));
        }
        Ok(())
    }
}
