//! Starts and ends the process of a seat: its node and its clients.

use std::sync::Arc;
use std::time::Duration;

use concord_kv::config::Start;
use concord_kv::{Config, PeerConfig, Secret};
use tokio::runtime::{Builder, Runtime};

use super::{World, status_of};
use crate::checks::applied::Applied;
use crate::link::SimLink;
use crate::network::{ALL_NODES, address_of};
use crate::surroundings::{Process, ROOT, SimEntropy};
use crate::workload::data::LONG;

impl World {
    fn mode_of(&mut self, number: usize) -> Start {
        let founders = self.plan.nodes;
        if !self.plan.changes.is_empty() {
            Start::Seeds(vec![ALL_NODES.to_owned()])
        } else if let Some(mode) = self.mode_after_damage(number) {
            mode
        } else if number >= founders {
            // The node joins through a member that is not to be removed. If all members are to be removed, none of
            // these removals can happen before another node has joined.
            let is_member = |other: &usize| {
                let seat = &self.seats[*other];
                *other != number && !seat.retired && (*other < founders || seat.is_formed())
            };
            let present: Vec<_> = (0..self.seats.len()).filter(is_member).collect();
            let staying: Vec<_> = present
                .iter()
                .copied()
                .filter(|other| !self.may_be_removed(*other))
                .collect();
            // A member that has joined may be stopped, or may just be starting.
            let returns = |other: &usize| {
                let seat = &self.seats[*other];
                *other != number && seat.was_formed && !seat.retired && !self.may_be_removed(*other)
            };
            let returning = (0..self.seats.len()).filter(returns).collect();
            let mut choices = [staying, returning, present].into_iter();
            let members = choices.find(|members| !members.is_empty()).unwrap_or_default();
            // There is no other member only if this node is the last one. It then belongs to the cluster already, and
            // does not use the address.
            let through = if members.is_empty() {
                0
            } else {
                *self.random.pick(&members)
            };
            Start::Join(address_of(through))
        } else if founders == 1 {
            Start::Alone
        } else {
            Start::Seeds((0..founders).map(address_of).collect())
        }
    }

    pub(super) fn config_of(&self, number: usize, start: Start) -> Config {
        let mut peers = PeerConfig::new(address_of(number), Secret::new("no socket uses this secret"));
        peers.start = start;
        peers.replica = self.plan.is_replica(number);
        let mut config = Config::at(ROOT).peers(peers);
        config.node_id = self.seats[number].node_id;
        config.request_timeout = self.plan.workload.patience;
        config.timing.election_max =
            config.timing.election_min + Duration::from_millis(self.plan.election_spread_ms);
        // The default gives a small state segments of 1 MiB.
        if self.plan.segment_bytes != 1 << 20 {
            config.log.segment_bytes = self.plan.segment_bytes;
        }
        config.snapshot.after_entries = self.plan.snapshot_after_entries;
        // With the default, the snapshot limits the log that is kept. Only the smallest segments show that.
        let is_smallest = (self.plan.snapshot_after_entries, self.plan.segment_bytes) == (20, 8 << 10);
        if !is_smallest || self.plan.seed.is_multiple_of(3) {
            config.snapshot.log_entries_kept = self.plan.snapshot_after_entries / 4;
        }
        config.compression.enabled = self.plan.workload.data.has_packed_values;
        config.compression.threshold_bytes = LONG;
        config.voters = self.plan.outage.map(|_| 3);
        if !self.plan.changes.is_empty() {
            config.voters = Some(3);
            config.zone = Some(format!("zone-{}", number % 3));
            config.remove_dead_after = Some(config.timing.election_max * 10);
        }
        config
    }

    pub(super) fn start(&mut self, number: usize) {
        if self.seats[number].runtime.is_some() || self.seats[number].retired {
            return;
        }
        let start = self.mode_of(number);
        let mut config = self.config_of(number, start.clone());
        let archive = self.plan.archive.as_ref();
        let backup_disk = archive.map(|place| place.configure(&mut config, self.disk(number)));
        let seats = self.seats.len();
        let seat = &mut self.seats[number];
        seat.incarnation += 1;
        seat.joins_through = if let Start::Join(address) = start {
            Some(address)
        } else {
            None
        };
        seat.is_old &= seat.incarnation == 1;
        seat.disk_stopped = false;
        self.trace.note(format_args!(
            "{} ms: node {number} starts, incarnation {}",
            self.now_ms, seat.incarnation
        ));
        let process = Process {
            number,
            disk: seat.disk.clone(),
            backup_disk,
            clock: Arc::clone(&seat.clock),
            entropy: SimEntropy::new(seat.random.fork()),
            network: self.network.clone(),
            trace: self.trace.clone(),
            observer: Some(Arc::new(Applied {
                seat: number,
                watches: self.clients.watches.clone(),
                rights: Arc::clone(&self.clients.rights),
                previous: None.into(),
            })),
            machine_upto: seat.is_old.then_some(self.plan.old_version),
            is_damaged: seat.damage.is_some() || seat.has_older_copy,
            has_lost_data: Arc::clone(&seat.has_lost_data),
            reported: Arc::clone(&seat.reported),
        };
        let link = SimLink {
            from: number,
            seats,
            network: self.network.clone(),
            servers: self.servers.clone(),
            trace: self.trace.clone(),
            entropy: Arc::clone(&process.entropy),
        };
        let (clients, servers, reported) = (
            self.clients.clone(),
            self.servers.clone(),
            Arc::clone(&seat.reported),
        );
        let (incarnation, plain, random) = (seat.incarnation, self.plan.clients_per_node, seat.random.fork());
        let runtime = new_runtime(seat.random.bits());
        runtime.spawn(async move {
            match process.open(config).await {
                Ok(db) => {
                    servers.attach(number, db.clone());
                    clients.on(number, incarnation, db).start(&link, plain, random);
                }
                Err(error) => reported.lock().failure = Some(format!("start: {error}")),
            }
        });
        seat.runtime = Some(runtime);
    }

    /// Ends a process at once. `loses_power`: the machine fails too, so unsynced data is lost.
    pub(super) fn crash(&mut self, number: usize, loses_power: bool) {
        let seat = &mut self.seats[number];
        let Some(runtime) = seat.runtime.take() else {
            return;
        };
        self.trace.note(format_args!(
            "{} ms: node {number} ends, loses power: {loses_power}",
            self.now_ms
        ));
        // Between two ticks, everything that the node has told others is durable.
        if let Some(node) = self.servers.node(number).filter(|_| !seat.disk_stopped) {
            let status = status_of(Some(&runtime), &node);
            seat.last_term = Some((status.node_id, status.term));
        }
        seat.was_formed |= seat.is_formed();
        self.network.detach(number);
        // First the disk, because the ending process must not write any more.
        if loses_power {
            seat.disk.power_cut();
        } else {
            seat.disk.kill();
        }
        let calls = self.servers.detach(number);
        seat.reported = Arc::default();
        seat.paused_until = None;
        drop(runtime);
        drop(calls);
    }
}

/// A runtime with paused time. Tokio's own choices (which of several waiters is woken first)
/// come from the seed only in a build with `--cfg tokio_unstable`, as `cargo xtask sim` makes it.
pub(crate) fn new_runtime(seed: u64) -> Runtime {
    let mut builder = Builder::new_current_thread();
    builder.enable_time().start_paused(true);
    #[cfg(tokio_unstable)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()));
    #[cfg(tokio_unstable)]
    builder.on_before_task_poll(|_| crate::livelock::count_poll());
    #[cfg(not(tokio_unstable))]
    let _ = seed;
    builder.build().expect("a runtime")
}
