//! Decides which waiting jobs a worker claims next.
//!
//! Waiting jobs are in two lanes: those that need no clock, and those with a due time. A worker takes from both in the
//! order in which they have become due. It passes over suspects, the jobs that were running during a crash, while it may
//! start none, and over the jobs that [a notice](super::notices) holds back. It passes each once: the next search begins behind
//! them, until a notice is deleted or the watch reports a job before them.

use concord_core::ids::{Revision, Timestamp};
use concord_core::key::{Key, KeyRange};
use concord_core::limits::TXN_OPERATIONS_MAX;
use concord_core::record::Record;
use concord_query::queue::WAITING;

use super::notices::Notices;
use super::stored::{Entry, Keys, NEVER, NOW};
use crate::concord::Concord;
use crate::error::Error;
use crate::limits::SCAN_PAGE_DEFAULT;

/// What a worker knows of the waiting jobs, so that it reads them only if one is due.
pub(super) struct Backlog {
    keys: Keys,
    lanes: [Lane; 2],
    pub(super) notices: Notices,
}

struct Lane {
    range: KeyRange,
    /// The range without the due jobs at its start that are held back.
    rest: KeyRange,
    is_timed: bool,
    /// No job that the worker may claim is due before this time.
    next_due: Timestamp,
    /// All jobs up to this key are due suspects, or held back.
    suspects_upto: Option<Key>,
}

/// What a worker can take.
#[derive(Clone, Copy)]
pub(super) struct Demand {
    pub(super) jobs: usize,
    /// Whether suspects may be among them. The caller then selects those that fit [its group](super::suspects::Group).
    pub(super) takes_suspect: bool,
    /// The number of workers of the queue.
    pub(super) workers: usize,
    /// The newest revision that the worker knows of.
    pub(super) seen: Revision,
    /// A lane whose next job is due after this time is not read.
    pub(super) now: Timestamp,
}

/// Due jobs.
#[derive(Default)]
pub(super) struct Found {
    pub(super) claimable: Vec<Entry>,
    /// The suspects that were passed over.
    pub(super) passed: Vec<Entry>,
}

impl Backlog {
    pub(super) fn new(keys: &Keys) -> Self {
        let lane = |range: KeyRange, is_timed| Lane {
            rest: range.clone(),
            range,
            is_timed,
            next_due: NOW,
            suspects_upto: None,
        };
        Self {
            lanes: [lane(keys.timed(), true), lane(keys.at_once(), false)],
            keys: keys.clone(),
            notices: Notices::default(),
        }
    }

    /// Returns when the next job is due: [`NOW`] if that needs no clock, and [`NEVER`] if there is none.
    pub(super) fn next_due(&self) -> Timestamp {
        self.lanes.iter().map(|lane| lane.next_due).min().unwrap_or(NEVER)
    }

    /// Returns whether a job waits for a time of the clock.
    pub(super) fn needs_clock(&self) -> bool {
        self.lanes
            .iter()
            .any(|lane| lane.next_due != NOW && lane.next_due != NEVER)
    }

    /// Returns whether suspects were passed over.
    pub(super) fn has_suspects(&self) -> bool {
        self.lanes.iter().any(|lane| lane.suspects_upto.is_some())
    }

    /// Makes the suspects that were passed over count as due again.
    pub(super) fn recall_suspects(&mut self) {
        for lane in self.lanes.iter_mut().filter(|lane| lane.suspects_upto.is_some()) {
            lane.next_due = NOW;
        }
    }

    /// Causes a search if it is time to look at the jobs that were held back.
    pub(super) fn recall_held(&mut self, db: &Concord) {
        if self.notices.take_look(db) {
            self.recall_all();
        }
    }

    /// Makes the next search read both lanes.
    pub(super) fn recall_all(&mut self) {
        self.lanes.iter_mut().for_each(|lane| lane.next_due = NOW);
    }

    /// Makes the next search read the notices again, and the jobs that they have held back.
    pub(super) fn forget_notices(&mut self) {
        if !self.notices.is_empty() {
            *self = Self::new(&self.keys);
        }
    }

    /// Takes note of a waiting job that a watch has reported.
    pub(super) fn note(&mut self, record: &Record) {
        self.notices.note_job(record);
        let keys = &self.keys;
        for lane in self
            .lanes
            .iter_mut()
            .filter(|lane| lane.range.contains(record.key.as_bytes()))
        {
            lane.next_due = lane.next_due.min(lane.due_at(keys, record));
            if record.key.as_bytes() < lane.rest.start() {
                let from_job = KeyRange::from(record.key.clone().into_bytes());
                lane.rest = lane.range.intersection(&from_job);
            }
            let is_passed = lane
                .suspects_upto
                .as_ref()
                .is_some_and(|upto| record.key <= *upto);
            if is_passed && !Entry::of(keys, WAITING, record).state.is_suspect() {
                lane.suspects_upto = None;
            }
        }
    }

    /// Returns the jobs for the next claim. If there are none, it notes when the first one is due.
    pub(super) async fn find(&mut self, db: &Concord, demand: Demand) -> Result<Found, Error> {
        if self.notices.has_lost_one(db, &self.keys, demand.seen).await? {
            self.forget_notices();
        }
        let (keys, wanted) = (&self.keys, demand.jobs.min(TXN_OPERATIONS_MAX));
        // Workers that all took the first jobs would conflict. So each starts at a random one of the first few.
        let window = (wanted * (demand.workers.max(1) * 2 - 1)).min(SCAN_PAGE_DEFAULT);
        let (mut due, mut found) = (Vec::new(), Found::default());
        for lane in self.lanes.iter_mut().filter(|lane| lane.next_due <= demand.now) {
            let records = lane.read_due(db, keys, &mut self.notices, demand, window).await?;
            let records = lane.pass_suspects(keys, demand, records, &mut found.passed);
            if due.is_empty() {
                due = records;
            } else {
                due.extend(records);
                due.sort_by_cached_key(|record: &Record| keys.parse(WAITING, record.key.as_bytes()).0);
            }
        }
        due.truncate(window);
        if due.len() > wanted {
            let start = usize::from(u16::from_le_bytes(db.random()?)) % due.len();
            due.rotate_left(start);
        }
        let entries = due.iter().map(|record| Entry::of(keys, WAITING, record));
        let allowed = entries.filter(|entry| demand.takes_suspect || !entry.state.is_suspect());
        found.claimable = allowed.take(wanted).collect();
        Ok(found)
    }
}

impl Lane {
    fn due_at(&self, keys: &Keys, record: &Record) -> Timestamp {
        match self.is_timed {
            true => Timestamp::new(keys.parse(WAITING, record.key.as_bytes()).0),
            false => NOW,
        }
    }

    /// Returns the first due jobs that are not held back.
    async fn read_due(
        &mut self,
        db: &Concord,
        keys: &Keys,
        notices: &mut Notices,
        demand: Demand,
        window: usize,
    ) -> Result<Vec<Record>, Error> {
        let skips_suspects = !demand.takes_suspect && self.suspects_upto.is_some();
        let mut limit = match skips_suspects {
            true => window.max(TXN_OPERATIONS_MAX),
            false => window,
        };
        loop {
            let range = match &self.suspects_upto {
                Some(upto) if skips_suspects => after(&self.rest, upto),
                Some(_) | None => self.rest.clone(),
            };
            let scan = db.scan().within(range).limit(limit);
            let mut records = scan.eventual().min_revision(demand.seen).await?.records;
            let first_due = records.first().map_or(NEVER, |first| self.due_at(keys, first));
            if self.is_timed && !records.is_empty() {
                // I31: the clock is read after the jobs, so the leader has shown their due times while they were waiting.
                let now = db.read_clock().await?;
                records.retain(|record| self.due_at(keys, record) <= now);
            }
            // A held job that is not due ends the search too, because new jobs would often sort before it.
            let Some(last) = records.last().map(|last| last.key.clone()) else {
                self.next_due = first_due;
                return Ok(records);
            };
            notices.hold_back(db, keys, demand.seen, &mut records).await?;
            if !records.is_empty() {
                self.next_due = NOW;
                return Ok(records);
            }
            // Jobs that are held back must not delay those behind them.
            match skips_suspects {
                true => self.suspects_upto = Some(last),
                false => self.rest = after(&self.rest, &last),
            }
            limit = (limit * 2).min(SCAN_PAGE_DEFAULT);
        }
    }

    /// Moves the suspects before the first other job to `passed`, unless the worker takes one.
    fn pass_suspects(
        &mut self,
        keys: &Keys,
        demand: Demand,
        mut records: Vec<Record>,
        passed: &mut Vec<Entry>,
    ) -> Vec<Record> {
        if !demand.takes_suspect {
            let entries = records.iter().map(|record| Entry::of(keys, WAITING, record));
            let suspects: Vec<_> = entries.take_while(|entry| entry.state.is_suspect()).collect();
            if let Some(last) = suspects.last() {
                self.suspects_upto = Some(last.key.clone());
            }
            records.drain(..suspects.len());
            passed.extend(suspects);
        }
        records
    }
}

/// Returns the keys of a range that follow a key.
fn after(range: &KeyRange, key: &Key) -> KeyRange {
    range.intersection(&KeyRange::from([key.as_bytes(), b"\0"].concat()))
}
