//! The continuous archive under faults: after crashes, changes of leader and outages of its place, it has no gap, and
//! each of its bases leads to exactly the state of the replicas.

pub(crate) mod bucket;
mod node;

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use concord_core::Store;
use concord_kv::Config;
use concord_raft::archive::{Archive, Point, Replay};
use concord_raft::backup::BackupRepository;
use concord_raft::ports::Disk;
use concord_raft::sim_disk::SimDisk;

use self::bucket::Bucket;
use crate::checks::replicas::fingerprint;
use crate::plan::{Fault, Plan};
use crate::scenario;
use crate::tests::setting;
use crate::workload::replica;
use crate::world::World;

/// The time between two writes to the archive. It is short, so that a run has several merges and bases.
pub(crate) const TICK: Duration = Duration::from_millis(100);
pub(crate) const DIRECTORY: &str = "/backups";

/// Where the nodes of a run keep their archive.
#[derive(Clone)]
pub(crate) enum Place {
    Shared(Bucket),
    /// Each node uses its own disk.
    Own,
}

impl fmt::Debug for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Shared(_) => "Shared",
            Self::Own => "Own",
        })
    }
}

impl Place {
    /// Turns the archive on, and returns its disk for the node with the disk `own`.
    pub(crate) fn configure(&self, config: &mut Config, own: &SimDisk) -> Arc<dyn Disk> {
        config.backup.continuous = true;
        config.backup.dir = Some(DIRECTORY.into());
        config.backup.archive_keep = Some(Duration::from_secs(6));
        self.disk(own)
    }

    fn disk(&self, own: &SimDisk) -> Arc<dyn Disk> {
        match self {
            Self::Shared(bucket) => Arc::new(bucket.clone()),
            Self::Own => Arc::new(own.clone()),
        }
    }
}

/// Waits until the archive of each node has its state, and checks it.
pub(crate) fn check(world: &mut World) -> Result<(), String> {
    let Some(place) = world.plan().archive.clone() else {
        return Ok(());
    };
    if let Place::Shared(bucket) = &place {
        world.trace().mark_times("archive: call failed", bucket.heal());
    }
    let archives = |world: &World| {
        let nodes = world.nodes().into_iter();
        let archives = nodes.map(|(number, db)| {
            let backups = BackupRepository::directory(Path::new(DIRECTORY), place.disk(world.disk(number)));
            let archive = Archive::all(&backups).expect("the place works").pop();
            (archive, replica(&db).published())
        });
        archives.collect::<Vec<_>>()
    };
    world.run_until("the archive is complete", Duration::from_secs(10), |world| {
        archives(world).iter().all(|(archive, state)| {
            let newest = archive
                .as_ref()
                .and_then(|archive| archive.catalog().ok()?.newest());
            newest.is_some_and(|newest| newest.index == state.applied)
        })
    })?;
    let checked = if matches!(place, Place::Own) {
        usize::MAX
    } else {
        1
    };
    for (archive, state) in archives(world).into_iter().take(checked) {
        let archive = archive.expect("it is complete");
        let verified = archive.verify().map_err(|error| error.to_string())?;
        let catalog = verified.catalog;
        // A node that has received a snapshot never had the entries before it.
        let gaps = if matches!(place, Place::Own) {
            Vec::new()
        } else {
            catalog.gaps()
        };
        if !(verified.damaged.is_empty() && catalog.missing().is_empty() && gaps.is_empty()) {
            return Err(format!(
                "archive: {:?} {:?} {gaps:?}",
                verified.damaged,
                catalog.missing()
            ));
        }
        let whole = catalog
            .series()
            .iter()
            .filter(|series| series.end.index == state.applied);
        for base in whole.flat_map(|series| &series.bases) {
            let mut replay =
                Replay::<Store>::of(&archive, *base, u64::MAX).map_err(|error| error.to_string())?;
            replay
                .run_to(&catalog, Point::End)
                .map_err(|error| error.to_string())?;
            if fingerprint(&replay.view()) != fingerprint(&state.view) {
                return Err(format!(
                    "archive: the base {base} leads to another state than the log"
                ));
            }
            world.trace().mark("archive: base replayed");
        }
    }
    Ok(())
}

#[test]
fn the_archive_has_no_gap_after_crashes_changes_of_leader_and_outages() {
    let (mut failed_calls, mut terms) = (0, 0);
    let seeds = setting("CONCORD_SIM_SEEDS").map_or(2, |seeds| (seeds / 20).max(2));
    for seed in 0..seeds {
        let mut plan = Plan::from_seed(seed * 8 + 4);
        (plan.nodes, plan.spares, plan.clients_per_node) = (3, 0, 1);
        plan.faults = vec![
            Fault::Kill,
            Fault::PowerCut,
            Fault::Transfer,
            Fault::IsolateLeader,
        ];
        (plan.unsafe_for, plan.fault_every_ms) = (Duration::from_secs(6), 1_000);
        // Without the archive, the nodes would purge their logs several times during an outage.
        (plan.snapshot_after_entries, plan.segment_bytes) = (20, 8 << 10);
        plan.archive = Some(match seed % 3 {
            1 => Place::Own,
            _ => Place::Shared(Bucket::failing(seed)),
        });
        let report = scenario::run(plan).unwrap_or_else(|violation| panic!("{violation}"));
        let marks = report.trace.marks();
        assert!(marks.contains_key("archive: base replayed"), "seed {seed}");
        failed_calls += marks.get("archive: call failed").copied().unwrap_or(0);
        terms += report.terms_led;
    }
    assert!(failed_calls > 0 && terms as u64 > seeds, "{failed_calls} {terms}");
}
