//! Checks the history of a finished run. The simulator uses the same checks.

use std::collections::BTreeMap;

use concord_checks::history::{Call, History, Request};
use concord_checks::ledger::Ledger;
use concord_checks::locks::LOCK;
use concord_checks::watches::{State, Watches};
use concord_checks::{answers, leases, linearizability, revisions};
use concord_core::Command;

use super::contenders::Contenders;
use super::tally::Tally;

/// Checks all answers, the changes that watchers received, and the state of the nodes at a revision.
pub(super) fn check(
    history: &History,
    watches: &Watches,
    contenders: &Contenders,
    (revision, last): &(u64, State),
    tally: &Tally,
) -> Result<(), String> {
    let (operations, eventual) = (history.operations(), history.eventual_reads());
    revisions::check(&operations)?;
    revisions::check_views(&operations, &eventual)?;
    linearizability::check(&operations).map_err(|verdict| format!("I5, I6 or I7: {verdict:?}"))?;

    let (ledger, seen_ms) =
        watches.with(|observed| Ledger::new(observed).map(|ledger| (ledger, observed.seen_ms.clone())))?;
    let changes = ledger.state(*revision);
    if changes != Some(last) {
        return Err(format!(
            "I9: the nodes have {last:?}, the changes lead to {changes:?}"
        ));
    }
    let requests = history.requests();
    let of_keys: Vec<Request> = requests
        .iter()
        .filter(|request| has_revision(request))
        .cloned()
        .collect();
    let counts = answers::check_beside(&[LOCK], &of_keys, &ledger)?;
    contenders.check(&ledger)?;
    let ended = leases::check(&requests, &ledger, &BTreeMap::new())?;
    let in_time = leases::check_in_time(&requests, &ledger, &seen_ms)?;

    tally.add("checked: answer explained", counts.explained);
    tally.add("checked: unknown outcome was applied", counts.unknown_but_applied);
    tally.add("checked: eventual read", eventual.len() as u64);
    tally.add("checked: lease expired", ended);
    tally.add("checked: key lasted as long as its lease", in_time);
    tally.add("checked: revision", ledger.last());
    Ok(())
}

/// The answers about leases have no revision of their own.
fn has_revision(request: &Request) -> bool {
    let is_lease = |command: &Command| {
        matches!(
            command,
            Command::LeaseGrant { .. } | Command::LeaseKeepAlive { .. }
        )
    };
    !matches!(&request.call, Call::Command(command) if is_lease(command))
}
