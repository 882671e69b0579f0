//! Two stores that differ only in the names and values of hidden keys give a token the same answers.
//!
//! `testdata/hidden.txt` has a case for each operation of each interface. All of them run on seeded histories, first in
//! memory, and then compacted, so that the archive answers. Each history begins with a restore, before which another
//! tenant had the id of the tested one.

mod cases;
mod client;
mod store;

use std::collections::BTreeSet;

use self::cases::{Case, Cases, Expected};
use self::client::{Answer, Client};
use self::store::{Origin, Probe, Store};

#[test]
fn every_operation_has_a_case() {
    let covered: BTreeSet<String> = Cases::read().all.iter().map(Case::operation).collect();
    let operations = crate::operations::operations();
    let differing: Vec<_> = operations.symmetric_difference(&covered).collect();
    assert!(
        differing.is_empty(),
        "add to tests/testdata/hidden.txt, or remove from it: {differing:#?}"
    );
}

#[tokio::test]
async fn hidden_keys_change_no_answer_from_memory() {
    compare(1, false).await;
}

#[tokio::test]
async fn hidden_keys_change_no_answer_from_the_archive() {
    compare(2, true).await;
}

async fn compare(seed: u64, is_archived: bool) {
    let seed = std::env::var("CONCORD_HIDDEN_SEED").map_or(seed, |seed| seed.parse().unwrap());
    let (cases, origin) = (Cases::read(), Origin::new().await);
    let shares_leases = seed.is_multiple_of(2);
    let stores = [
        origin.copy(0, shares_leases).await,
        origin.copy(1, shares_leases).await,
    ];
    let probes = stores[0].write_history(seed, is_archived).await;
    assert_eq!(probes, stores[1].write_history(seed, is_archived).await);
    let clients = |token| stores.each_ref().map(|store| Client::new(store, &origin, token));
    let (control, limited) = (clients(0), [clients(1), clients(2)]);
    let mut run = Run {
        cases: &cases,
        audited: &stores[0],
        refusal: None,
        faults: Vec::new(),
    };
    for case in &cases.all {
        let probes = if case.varies() { &probes[..] } else { &probes[..1] };
        if case.expected == Expected::Revealing {
            run.check_control(case, &control, probes).await;
        }
        run.check(case, &limited, probes).await;
    }
    assert!(run.faults.is_empty(), "seed {seed}:\n{}", run.faults.join("\n"));
    drop((control, limited));
    for store in stores {
        store.db.shutdown().await.unwrap();
    }
}

struct Run<'a> {
    cases: &'a Cases,
    audited: &'a Store,
    /// The audit line of the last refusal.
    refusal: Option<String>,
    faults: Vec<String>,
}

impl Run<'_> {
    async fn ask(&mut self, case: &Case, [one, other]: &[Client; 2], probe: &Probe) -> [Answer; 2] {
        let answers: [Answer; 2] = tokio::join!(one.ask(case, probe), other.ask(case, probe)).into();
        if answers[0].is_refused {
            let newest = self.audited.newest_refusal().await;
            if newest == self.refusal {
                self.faults.push(format!("not audited: {case:?} {probe:?}"));
            }
            self.refusal = newest;
        }
        answers.map(|answer| Answer {
            text: self.cases.masked(&answer.text),
            ..answer
        })
    }

    /// Shows that the comparison would notice a leak.
    async fn check_control(&mut self, case: &Case, control: &[Client; 2], probes: &[Probe]) {
        for probe in probes.iter().rev() {
            let [one, other] = self.ask(case, control, probe).await;
            if one != other {
                return;
            }
        }
        self.faults
            .push(format!("alike even for a token that reads all keys: {case:?}"));
    }

    async fn check(&mut self, case: &Case, limited: &[[Client; 2]], probes: &[Probe]) {
        let mut answers = Vec::new();
        for clients in limited {
            for probe in probes {
                let [one, other] = self.ask(case, clients, probe).await;
                if one != other {
                    self.faults.push(format!(
                        "differs: {case:?} {probe:?}\n  {}\n  {}",
                        one.text, other.text
                    ));
                }
                answers.push(one);
            }
        }
        let is_expected = match case.expected {
            Expected::Refused => answers.iter().all(|answer| answer.is_refused),
            Expected::Answered | Expected::Revealing => answers.iter().any(|answer| answer.is_ok),
            Expected::Any => true,
        };
        if !is_expected {
            self.faults.push(format!("unexpected: {case:?} {answers:?}"));
        }
    }
}
