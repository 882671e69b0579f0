//! Elections as etcd makes them: the candidate with the oldest key under a prefix leads, and its value describes it.
//!
//! Every observer sees the leader of the revision that it has reached. Only the leader proclaims a new value, so a deposed
//! leader does not return by that (D-REC-1, D-REC-3). [`locks`](crate::locks) checks the tokens of the elected.

use std::collections::BTreeMap;

use concord_core::Record;

use crate::history::Sighting;
use crate::ledger::Ledger;
use crate::watches::State;

/// The prefix of the keys of all candidates.
pub const ELECTION: &str = "election:";
/// A proclaimed value is this text, followed by the token of the leader.
pub const LEADS: &str = "leads with ";

/// The results of the check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// How often an observer saw another leader than before.
    pub successions: u64,
    /// The values that leaders have proclaimed.
    pub proclaimed: u64,
}

/// Checks what observers saw and what leaders proclaimed.
pub fn check(sightings: &[Sighting], ledger: &Ledger) -> Result<Counts, String> {
    Ok(Counts {
        successions: check_sightings(sightings, ledger)?,
        proclaimed: check_proclaimed(ledger)?,
    })
}

fn leader_in(state: &State) -> Option<&Record> {
    let candidates = state
        .iter()
        .filter(|(key, _)| key.starts_with(ELECTION.as_bytes()));
    let records = candidates.map(|(_, record)| &**record);
    records.min_by_key(|record| record.create_revision)
}

/// Checks each sighting against its revision, and that no observer sees a leader after its successor.
fn check_sightings(sightings: &[Sighting], ledger: &Ledger) -> Result<u64, String> {
    let mut tokens = BTreeMap::new();
    let mut successions = 0;
    for sighting in sightings {
        let leader = ledger.state(sighting.revision).map(leader_in);
        if let Some(leader) = leader.filter(|leader| *leader != sighting.leader.as_ref()) {
            return Err(format!("D-REC-1: {sighting:?}, but the leader was {leader:?}"));
        }
        let Some(token) = sighting.leader.as_ref().map(|leader| leader.create_revision) else {
            continue;
        };
        let before = tokens.insert(sighting.observer, token).unwrap_or(token);
        if token < before {
            return Err(format!(
                "D-REC-1: {sighting:?} after the leader with token {before}"
            ));
        }
        successions += u64::from(token > before);
    }
    Ok(successions)
}

/// Checks that each proclaimed value comes from the leader at that time.
fn check_proclaimed(ledger: &Ledger) -> Result<u64, String> {
    let mut proclaimed = 0;
    for revision in 2..=ledger.last() {
        let Some(before) = ledger.state(revision - 1) else {
            continue;
        };
        for event in ledger.changes(revision) {
            let text = event.record.as_ref().and_then(|record| record.text());
            let Some(token) = text.and_then(|text| text.strip_prefix(LEADS)) else {
                continue;
            };
            let leader = leader_in(before);
            let is_author = |leader: &Record| {
                leader.key.as_bytes() == event.key && leader.create_revision.to_string() == token
            };
            if !leader.is_some_and(is_author) {
                return Err(format!(
                    "D-REC-3: token {token} proclaimed at revision {revision}, but the leader was {leader:?}"
                ));
            }
            proclaimed += 1;
        }
    }
    Ok(proclaimed)
}

#[cfg(test)]
mod tests {
    use concord_core::{Command, Key};

    use super::*;
    use crate::tests::{ledger_of, put_of, store_after};

    /// Returns the ledger of two candidates with the tokens 2 and 3, and of further commands.
    fn after(commands: &[Command]) -> Ledger {
        let candidates = [put_of("election:a", ""), put_of("election:b", "")];
        ledger_of(&store_after(&[&candidates, commands].concat()).0)
    }

    fn depose_a() -> Command {
        Command::Delete {
            key: Key::try_from("election:a").unwrap(),
            condition: None,
            return_previous: false,
        }
    }

    #[test]
    fn an_observer_that_sees_a_wrong_leader_or_an_earlier_one_is_found() {
        let ledger = after(&[depose_a()]);
        let leader_at = |revision| leader_in(ledger.state(revision).unwrap()).cloned();
        let seen = |revision, leader| Sighting {
            observer: 1,
            revision,
            leader,
        };
        let [nobody, first, second] = [1, 3, 4].map(|revision| seen(revision, leader_at(revision)));
        let counts = check(&[nobody, first.clone(), second.clone()], &ledger).unwrap();
        assert_eq!(counts.successions, 1);
        for wrong in [seen(4, leader_at(3)), seen(3, leader_at(4)), seen(3, None)] {
            let error = check(&[wrong], &ledger).unwrap_err();
            assert!(error.contains("but the leader was"), "{error}");
        }
        let error = check(&[second, first], &ledger).unwrap_err();
        assert!(error.contains("after the leader with token 3"), "{error}");
    }

    #[test]
    fn a_value_that_a_waiting_or_deposed_candidate_proclaims_is_found() {
        let (of_a, of_b) = (
            put_of("election:a", "leads with 2"),
            put_of("election:b", "leads with 3"),
        );
        let in_turn = after(&[of_a.clone(), depose_a(), of_b.clone()]);
        assert_eq!(check(&[], &in_turn).unwrap().proclaimed, 2);
        for wrong in [vec![of_b], vec![depose_a(), of_a]] {
            let error = check(&[], &after(&wrong)).unwrap_err();
            assert!(error.starts_with("D-REC-3"), "{error}");
        }
    }
}
