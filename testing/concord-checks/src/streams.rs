//! A watch of a client receives each change of its keys once and in order, also if the client or its server stops
//! meanwhile. It misses changes only after the error `compacted` (D-EVT-4).

use crate::ledger::Ledger;
use crate::watches::{Event, Place, START};

/// What a client has received by all of its watches of one prefix.
#[derive(Clone, Debug)]
pub struct Stream {
    prefix: &'static str,
    /// The position after which the client continues.
    pub at: Place,
    /// The changes with their revisions, in the order of their arrival.
    pub got: Vec<(u64, Event)>,
    /// The gaps that it skipped because history was compacted: from a position up to a revision.
    pub jumps: Vec<(Place, u64)>,
}

impl Stream {
    /// Creates a stream that begins before all changes.
    pub const fn new(prefix: &'static str) -> Self {
        Self {
            prefix,
            at: START,
            got: Vec::new(),
            jumps: Vec::new(),
        }
    }

    /// Compares the changes with those of the ledger, as far as it has them. Returns their number.
    pub fn check(&self, name: &str, ledger: &Ledger) -> Result<u64, String> {
        let is_due = |place: Place| {
            let within = |(from, to): &(Place, u64)| place > *from && place.0 <= *to;
            place <= self.at && !self.jumps.iter().any(within)
        };
        let mut expected = (2..=ledger.last()).flat_map(|revision| {
            let changes = (0..).zip(ledger.changes(revision));
            let concerns = move |(order, event): &(u32, &Event)| {
                event.key.starts_with(self.prefix.as_bytes()) && is_due((revision, *order))
            };
            changes.filter(concerns).map(move |(_, event)| (revision, event))
        });
        let known = self
            .got
            .iter()
            .filter(|(revision, _)| !ledger.changes(*revision).is_empty());
        let mut received = known.map(|(revision, event)| (*revision, event));
        let mut compared = 0;
        loop {
            match (received.next(), expected.next()) {
                (None, None) => return Ok(compared),
                (got, expected) if got == expected => compared += 1,
                (got, expected) => {
                    return Err(format!(
                        "D-EVT-4: the watch {name} got {got:?} instead of {expected:?}"
                    ));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{ledger_of, put_of, store_after};

    #[test]
    fn a_change_that_is_missing_repeated_or_out_of_order_is_found() {
        let ledger = ledger_of(&store_after(&["a1", "b", "a2"].map(|key| put_of(key, ""))).0);
        let check = |revisions: &[u64], jumps: &[(Place, u64)]| {
            let event = |revision: &u64| (*revision, ledger.changes(*revision)[0].clone());
            let stream = Stream {
                prefix: "a",
                at: (4, u32::MAX),
                got: revisions.iter().map(event).collect(),
                jumps: jumps.to_vec(),
            };
            stream.check("one", &ledger)
        };
        assert_eq!(check(&[2, 4], &[]), Ok(2));
        assert_eq!(check(&[4], &[(START, 3)]), Ok(1));
        for wrong in [&[2][..], &[4], &[2, 2, 4], &[4, 2], &[2, 3, 4]] {
            assert!(check(wrong, &[]).unwrap_err().starts_with("D-EVT-4"), "{wrong:?}");
        }
    }
}
