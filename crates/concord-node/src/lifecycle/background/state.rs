//! Reports the state of a node to the callbacks of its program.

use concord_core::ids::Revision;
use concord_core::view::{ChangeKind, ReadView};
use concord_raft::Views;
use tokio::time::{MissedTickBehavior, interval};

use crate::lifecycle::local::WeakNode;
use crate::limits;
use crate::observability::telemetry::{Event, Telemetry};

/// Reports changes that no request causes, such as expired keys, and the state of the node, until the node has stopped.
pub(crate) async fn watch_state(concord: WeakNode, mut views: Views<ReadView>, telemetry: Telemetry) {
    let mut ticks = interval(limits::TELEMETRY_STATUS_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut reported = views.load().view.revision();
    loop {
        let is_tick = tokio::select! {
            biased; // the rare branch first, or it might never run
            _ = ticks.tick() => true,
            goes_on = views.changed() => match goes_on {
                true => false,
                false => return,
            },
        };
        if is_tick {
            let Some(concord) = concord.upgrade() else { return };
            telemetry.emit(|| status(&concord));
        }
        reported = expired(&views.load().view, reported, &telemetry);
    }
}

/// Emits an event for each revision after `reported` at which keys expired. Returns the latest revision that it has
/// checked.
fn expired(view: &ReadView, reported: Revision, telemetry: &Telemetry) -> Revision {
    let latest = view.revision();
    // Changes that were compacted in the meantime cannot be reported.
    let Ok(changes) = view.changes(reported) else {
        return latest;
    };
    let mut found: Option<(Revision, usize)> = None;
    let report = |found: Option<(Revision, usize)>| {
        if let Some((revision, keys)) = found {
            telemetry.emit(|| Event::Expired { revision, keys });
        }
    };
    for change in changes {
        if change.kind() != ChangeKind::Expire {
            continue;
        }
        found = match found {
            Some((revision, keys)) if revision == change.revision() => {
                Some((revision, keys.saturating_add(1)))
            }
            Some(_) | None => {
                report(found);
                Some((change.revision(), 1))
            }
        };
    }
    report(found);
    latest
}

fn status(concord: &crate::lifecycle::local::LocalNode) -> Event {
    let service = concord.service();
    let status = service.node().status();
    let published = service.node().published();
    let usage = published.view.statistics().usage;
    Event::Status {
        role: status.role,
        term: status.term,
        members: status.members.len(),
        commit_index: status.commit_index,
        applied_index: status.applied_index,
        revision: published.view.revision(),
        keys: usage.keys,
        stored_bytes: usage.bytes,
        watches: service.count_watches(),
    }
}
