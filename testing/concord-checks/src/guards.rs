//! A revoked token has no effect (I22, D-SEC-1): no write of it is applied, and no watch of it receives a later change.

use std::collections::{BTreeMap, BTreeSet};

use crate::ledger::Ledger;

/// The prefix of the keys that tokens write. Each value is the id of the token.
pub const GUARDED: &str = "guarded:";

/// The tokens of a run.
#[derive(Debug, Default)]
pub struct Rights {
    /// The newest revision of the policy that a replica has shown, and its tokens.
    policy: u64,
    tokens: BTreeSet<String>,
    /// By token: a revision of the store at which it was revoked.
    revoked: BTreeMap<String, u64>,
    /// By token: the revision of the last change that a watch of it has received.
    pub watched: BTreeMap<String, u64>,
}

impl Rights {
    /// Records the tokens of a replica at a revision of the store and of the policy.
    pub fn look(&mut self, revision: u64, policy: u64, tokens: impl FnOnce() -> BTreeSet<String>) {
        if policy > self.policy {
            let before = std::mem::replace(&mut self.tokens, tokens());
            let gone = before
                .difference(&self.tokens)
                .map(|token| (token.clone(), revision));
            self.revoked.extend(gone);
            self.policy = policy;
        }
    }

    /// Checks the writes and watches of all tokens. Returns the number of writes.
    pub fn check(&self, ledger: &Ledger) -> Result<u64, String> {
        let check = |token: &str, what, revision| match self.revoked.get(token) {
            Some(revoked) if *revoked < revision => Err(format!(
                "I22: token {token} was revoked at revision {revoked}, but it {what} revision {revision}"
            )),
            Some(_) | None => Ok(()),
        };
        for (token, revision) in &self.watched {
            check(token, "watched", *revision)?;
        }
        let mut writes = 0;
        for revision in 2..=ledger.last() {
            let changes = ledger.changes(revision).iter();
            for event in changes.filter(|event| event.key.starts_with(GUARDED.as_bytes())) {
                let token = event.record.as_ref().and_then(|record| record.text());
                check(token.unwrap_or_default(), "wrote", revision)?;
                writes += 1;
            }
        }
        Ok(writes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{ledger_of, put_of, store_after};

    #[test]
    fn a_write_or_a_watch_of_a_revoked_token_is_found() {
        let ledger = ledger_of(&store_after(&[put_of("guarded:0", "a"), put_of("guarded:0", "a")]).0);
        let check = |revoked, watched| {
            let mut rights = Rights::default();
            rights.look(1, 1, || BTreeSet::from(["a".to_owned()]));
            rights.look(revoked, 2, BTreeSet::new);
            rights.watched.insert("a".to_owned(), watched);
            rights.check(&ledger)
        };
        assert_eq!(check(3, 3), Ok(2));
        assert!(check(2, 2).unwrap_err().ends_with("wrote revision 3"));
        assert!(check(3, 4).unwrap_err().ends_with("watched revision 4"));
    }
}
