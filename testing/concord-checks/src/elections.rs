//! Elections as etcd makes them: the candidate with the oldest key under a prefix leads, and its value describes it.
//!
//! An observer sees only leaders, in their order. Only the leader proclaims a new value, so a deposed
//! leader does not return by that (D-REC-1, D-REC-3). [`locks`](crate::locks) checks the tokens of the elected.

use std::collections::BTreeMap;

use concord_core::Record;

use crate::history::Sighting;
use crate::ledger::Ledger;
use crate::locks::check_was_oldest;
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

/// Checks that observers see only leaders, and none after its successor.
fn check_sightings(sightings: &[Sighting], ledger: &Ledger) -> Result<u64, String> {
    let mut tokens = BTreeMap::new();
    let mut successions = 0;
    for sighting in sightings {
        check_was_oldest(&sighting.leader, ledger)?;
        let token = sighting.leader.token;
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
    use crate::history::Acquired;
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
        let seen = |key: &str, token| Sighting {
            observer: 1,
            leader: Acquired {
                lock: ELECTION.into(),
                key: key.into(),
                token,
            },
        };
        let (first, second) = (seen("election:a", 2), seen("election:b", 3));
        let counts = check(&[first.clone(), second.clone()], &ledger).unwrap();
        assert_eq!(counts.successions, 1);
        let error = check(&[seen("election:a", 3)], &ledger).unwrap_err();
        assert!(error.contains("never the holder"), "{error}");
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
