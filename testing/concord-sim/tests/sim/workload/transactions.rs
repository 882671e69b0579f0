//! Clients of transactions as closures, and their check. Each closure keeps a rule that only a serial order preserves.
//!
//! | closure | rule | broken by |
//! | --- | --- | --- |
//! | transfer | the balances add up to 0 | a lost update, or reads at two revisions |
//! | leave | at most one of two doctors is away | write skew, also on absent rows |
//! | book | the room has at most one booking | a phantom |
//! | relieve | at most one guard is on duty | a phantom in an index of the table, or in a shared one |
//! | park | at most one car is parked | a phantom in a count |
//! | update | each revision adds 1, and an update returns its own | a write that follows a lost one |
//!
//! Each transaction also writes its id into a receipt, which shows how often it was applied.

use std::collections::{BTreeMap, BTreeSet};

use concord_checks::ledger::Ledger;
use concord_checks::random::Random;
use concord_kv::{Concord, Error, ErrorKind, ToDoc as _, Tx};
use futures::future::join_all;
use tokio::time::sleep;

use super::Client;

/// The prefix of all tables.
pub(crate) const TABLES: &str = "table:";
const BALANCES: &str = "table:balance:";
const AWAY: &str = "table:away:";
const BOOKINGS: &str = "table:booking:";
const GUARDS: &str = "table:guard:";
const CARS: &str = "table:car:";
const COUNTERS: &str = "table:counter:";
const RECEIPTS: &str = "table:receipt:";
const ACCOUNTS: usize = 4;
/// The names and the prefixes of the indexes in which the guards are.
const INDEXES: [(&str, &str); 2] = [("guards", GUARDS), ("tables", TABLES)];
/// This many transactions in a row have the same closure, so that they collide.
const SERIES: usize = 5;

/// What the clients know of their transactions.
#[derive(Default)]
pub(crate) struct Outcomes {
    /// Whether each transaction has committed, unless that is unknown.
    committed: BTreeMap<i64, bool>,
    /// The last acknowledged transaction of each seat.
    acknowledged: BTreeMap<usize, i64>,
    /// The values that updates have returned, with their revisions.
    updated: Vec<(u64, i64)>,
    wrong_read: Option<String>,
}

impl Client {
    /// Runs transactions until all clients are stopped. Each node has at most one such client.
    pub(super) async fn run_transactions(self, mut random: Random) {
        let work = async {
            loop {
                sleep(random.millis(1..200)).await;
                self.transact(random.bits()).await;
                if random.chance(30) {
                    drop(self.audit().await);
                }
                if random.chance(10) {
                    self.update(if random.chance(50) { &self.local } else { &self.db })
                        .await;
                }
            }
        };
        self.until_stopped(work).await;
    }

    async fn transact(&self, seed: u64) {
        let id = self.new_value();
        let mut random = Random::new(seed);
        let db = if random.chance(30) { &self.local } else { &self.db };
        let series = self.transactions.lock().committed.len() / SERIES;
        let (kind, pause) = (series % 6, random.millis(0..100));
        let (one, other) = (random.index(ACCOUNTS), random.index(ACCOUNTS));
        let done = db.transaction(async |tx| {
            self.trace.mark("transaction attempted");
            match kind {
                0 => self.transfer(tx, one, other).await?,
                1 | 4 => self.relieve(tx, INDEXES[kind / 4], one).await?,
                2 => self.leave(tx, one % 2).await?,
                3 => self.book(tx, id).await?,
                _ => self.park(tx, one).await?,
            }
            sleep(pause).await;
            tx.put(&db.table(RECEIPTS), self.seat, &id)
        });
        let done = done.await;
        let mut outcomes = self.transactions.lock();
        if done.is_ok() {
            self.trace
                .mark_times("lookup committed", u64::from(kind % 3 == 1));
            outcomes.acknowledged.insert(self.seat, id);
            let is_embedded = db.node().is_ok();
            self.trace.mark(if is_embedded {
                "embedded transaction committed"
            } else {
                "remote transaction committed"
            });
        }
        match done.map_err(|error| error.kind()) {
            Err(ErrorKind::OutcomeUnknown) => {}
            known => drop(outcomes.committed.insert(id, known.is_ok())),
        }
    }

    async fn transfer(&self, tx: &Tx, from: usize, to: usize) -> Result<(), Error> {
        let balances = self.db.table::<i64>(BALANCES);
        let balance = tx.get(&balances, from).await?.unwrap_or(0);
        tx.put(&balances, from, &(balance - 7))?;
        tx.add(&balances, to, 7)
    }

    /// Lets a doctor leave if the other one is there, and otherwise calls the other one back.
    async fn leave(&self, tx: &Tx, doctor: usize) -> Result<(), Error> {
        let away = self.db.table::<i64>(AWAY);
        match tx.get(&away, 1 - doctor).await? {
            Some(_) => tx.delete(&away, 1 - doctor),
            None => tx.put(&away, doctor, &1),
        }
    }

    /// Books the room if it is free, and otherwise cancels its booking.
    async fn book(&self, tx: &Tx, id: i64) -> Result<(), Error> {
        let bookings = self.db.table::<i64>(BOOKINGS).keyed::<i64>();
        match tx.list(&bookings).await?.pop() {
            Some((booked, _)) => tx.delete(&bookings, booked),
            None => tx.insert(&bookings, id, &1),
        }
    }

    /// Puts a guard on duty if none is, and otherwise relieves that one.
    async fn relieve(&self, tx: &Tx, (index, prefix): (&str, &str), guard: usize) -> Result<(), Error> {
        let guards = self.db.table::<i64>(GUARDS);
        let on_duty = || tx.lookup(&guards, index).equal(1).limit(1).into_future();
        let mut found = on_duty().await;
        if found
            .as_ref()
            .is_err_and(|error| error.kind() == ErrorKind::NotFound)
        {
            // The error of this write would pass for the outcome of the transaction.
            drop(self.db.create_index(index, "$").prefix(prefix).await);
            found = on_duty().await;
        }
        match found?.pop() {
            Some((relieved, _)) => tx.put(&guards, relieved, &0),
            None => tx.put(&guards, guard, &1),
        }
    }

    /// Parks a car if there is none, and otherwise removes all.
    async fn park(&self, tx: &Tx, place: usize) -> Result<(), Error> {
        let cars = self.db.table::<i64>(CARS);
        match tx.count(&cars).await? {
            0 => tx.put(&cars, place, &1),
            _ => (0..ACCOUNTS).try_for_each(|place| tx.delete(&cars, place)),
        }
    }

    /// Runs concurrent updates of one row, of which one changes nothing.
    async fn update(&self, db: &Concord) {
        let counters = db.table::<i64>(COUNTERS);
        let updates = [1, 1, 0, 1].map(|step| counters.update("n", move |n| *n += step));
        let rows: Vec<_> = join_all(updates).await.into_iter().flatten().flatten().collect();
        if rows.is_empty() {
            drop(counters.insert("n", &1).await);
        }
        self.trace.mark_times("row updated", rows.len() as u64);
        let updated = rows.iter().map(|row| (row.mod_revision.get(), row.value));
        self.transactions.lock().updated.extend(updated);
    }

    /// Checks that a transaction without writes sees one revision, and all transactions that had ended before it.
    async fn audit(&self) -> Result<(), Error> {
        let (balances, receipts) = (self.db.table::<i64>(BALANCES), self.db.table::<i64>(RECEIPTS));
        let acknowledged = self.transactions.lock().acknowledged.clone();
        let read = self.db.transaction(async |tx| {
            let mut sum = 0;
            for account in 0..ACCOUNTS {
                sum += tx.get(&balances, account).await?.unwrap_or(0);
                sleep(super::STOP_LOOK).await;
            }
            Ok::<_, Error>((sum, BTreeMap::from_iter(tx.list(&receipts).await?)))
        });
        let (sum, seen) = read.await?;
        let mut outcomes = self.transactions.lock();
        // A transaction with an unknown outcome can be applied after a later one.
        let is_stale = |(seat, id): (&usize, &i64)| {
            seen.get(&seat.to_string())
                .is_none_or(|seen| seen < id && outcomes.committed.contains_key(seen))
        };
        if sum != 0 || acknowledged.iter().any(is_stale) {
            outcomes.wrong_read = Some(format!(
                "I6: a transaction read the sum {sum} and {seen:?} after {acknowledged:?}"
            ));
        }
        self.trace.mark("transaction audited");
        Ok(())
    }
}

impl Outcomes {
    /// Checks that the counter equals the number of its writes, and that updates have returned this value.
    fn check_counter(&self, ledger: &Ledger, revision: u64) -> Result<(), String> {
        let Some(state) = ledger.state(revision) else {
            return Ok(());
        };
        let counter = state
            .values()
            .find(|record| record.key.as_bytes().starts_with(COUNTERS.as_bytes()));
        let stored = counter.map(|record| {
            (
                record.mod_revision.get(),
                record.parse::<i64>().expect("it is a number"),
            )
        });
        let mut returned = self.updated.iter().filter(|(at, _)| *at == revision);
        if counter.map(|record| record.version.cast_signed()) != stored.map(|(_, value)| value)
            || returned.any(|row| Some(*row) != stored)
        {
            return Err(format!(
                "I5: an update of revision {revision} is lost or has returned another row than {counter:?}"
            ));
        }
        Ok(())
    }

    /// Checks the rules at every revision, and the receipts against the answers. Returns the number of receipts.
    pub(crate) fn check(&self, ledger: &Ledger) -> Result<u64, String> {
        let number = |record: &concord_kv::Record| record.parse::<i64>().expect("all rows are numbers");
        let mut applied = BTreeSet::new();
        for revision in 1..=ledger.last() {
            let sum = |prefix: &str| -> i64 {
                let records = ledger
                    .state(revision)
                    .into_iter()
                    .flat_map(|state| state.values());
                records
                    .filter(|record| record.key.as_bytes().starts_with(prefix.as_bytes()))
                    .map(|record| number(record))
                    .sum()
            };
            let (balance, away, bookings) = (sum(BALANCES), sum(AWAY), sum(BOOKINGS));
            if balance != 0 || away > 1 || bookings > 1 {
                return Err(format!(
                    "I5: no serial order gives revision {revision}: balance {balance}, {away} doctors away, {bookings} bookings"
                ));
            }
            let (guards, cars) = (sum(GUARDS), sum(CARS));
            if guards > 1 || cars > 1 {
                return Err(format!(
                    "I5: no serial order gives revision {revision}: {guards} guards on duty, {cars} cars"
                ));
            }
            self.check_counter(ledger, revision)?;
            let written = ledger
                .changes(revision)
                .iter()
                .filter_map(|event| event.record.as_deref());
            for id in written
                .filter(|record| record.key.as_bytes().starts_with(RECEIPTS.as_bytes()))
                .map(number)
            {
                if !applied.insert(id) || self.committed.get(&id) == Some(&false) {
                    return Err(format!(
                        "I7: revision {revision} applies transaction {id}, which had failed or was applied"
                    ));
                }
            }
        }
        let is_complete = (2..=ledger.last()).all(|revision| !ledger.changes(revision).is_empty());
        match self
            .committed
            .iter()
            .find(|(id, is_committed)| **is_committed && !applied.contains(id))
        {
            Some((id, _)) if is_complete => Err(format!("I5: the acknowledged transaction {id} is lost")),
            _ => self.wrong_read.clone().map_or(Ok(applied.len() as u64), Err),
        }
    }
}

#[test]
fn transactions_of_both_handles_are_serializable_during_faults() {
    use crate::plan::{Fault, Plan};
    let mut audits = 0;
    // The first seed starts with an older machine version.
    for seed in [4, 11] {
        let mut plan = Plan::from_seed(seed);
        plan.add_transactions();
        plan.changes.clear();
        (plan.nodes, plan.spares, plan.clients_per_node) = (3, 0, 0);
        (plan.workload.data, plan.workload.has_election) = (super::Data::none(), false);
        plan.faults = vec![Fault::Kill, Fault::Transfer, Fault::Resets];
        let report = crate::scenario::run(plan).unwrap_or_else(|violation| panic!("{violation}"));
        let marks = BTreeMap::from_iter(report.trace.marks());
        for mark in [
            "embedded transaction committed",
            "remote transaction committed",
            "row updated",
        ] {
            assert!(marks.contains_key(mark), "{mark} never happened: {marks:?}");
        }
        assert!(
            marks["transaction attempted"] > marks["checked: transaction"],
            "no conflict"
        );
        audits += marks.get("transaction audited").copied().unwrap_or(0);
    }
    // An audit reads slowly, so a run with many conflicts may complete none. And a seed fixes the schedule only in the
    // build of `cargo xtask sim`.
    assert!(audits > 0, "no audit has completed");
}
