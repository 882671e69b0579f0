//! Processes that start beside a cluster by accident. They have no clients, and their states are not compared.

use std::sync::Arc;

use concord_kv::config::Start;
use concord_kv::{Concord, Config};
use concord_raft::ports::Disk;
use concord_raft::sim_disk::SimDisk;
use concord_raft::status::NodeStatus;
use parking_lot::Mutex;

use super::instances::WHILE;
use super::{World, new_runtime, status_of};
use crate::network::ALL_NODES;
use crate::surroundings::{Process, SimEntropy};

pub(super) fn seeds() -> Start {
    Start::Seeds(vec![ALL_NODES.to_owned()])
}

impl World {
    /// I14: a node with writes of its own neither serves nor gives them up, and a new node joins the other cluster.
    pub(super) fn start_alone_first(&mut self) -> Result<(), String> {
        let stray = self.new_machine();
        let alone = self.run_stray(stray, Start::Alone)?;
        let alone = alone
            .filter(|status| status.revision.get() > 1)
            .ok_or("liveness: a node alone accepts no write")?;
        // Both the addresses of members and their name lead to the other cluster.
        let members = self.running().into_iter().filter(|number| *number != stray);
        let addresses = Start::Seeds(members.map(crate::network::address_of).collect());
        let waits = |later: &NodeStatus| later.stopped.is_none() && !later.is_ready();
        for start in [addresses, seeds()] {
            let later = self.run_stray(stray, start)?;
            if !later
                .as_ref()
                .is_some_and(|later| waits(later) && later.revision == alone.revision)
            {
                return Err(format!(
                    "I14: a second cluster does not wait with its data: {later:?}"
                ));
            }
        }
        let new = self.add_instance();
        self.run_until("a new node joins the cluster that serves", 2 * WHILE, |world| {
            world.seats[new].is_formed()
        })?;
        self.crash(stray, false);
        Ok(())
    }

    /// I14: an empty node at the address of a member forms no cluster, because the leader calls it.
    pub(super) fn start_without_seeds(&mut self, number: usize) -> Result<(), String> {
        self.run_for(WHILE / 2)?;
        let seat = &mut self.seats[number];
        (seat.disk, seat.node_id) = (SimDisk::new(self.random.bits()), None);
        let joined = self
            .run_stray(number, Start::Alone)?
            .and_then(|status| status.cluster_id);
        if self
            .statuses()
            .iter()
            .any(|(_, status)| status.cluster_id != joined)
        {
            return Err(format!(
                "I14: node {number} has not returned to the cluster that calls it"
            ));
        }
        self.crash(number, true);
        self.seats[number].is_stray = false;
        Ok(())
    }

    /// I13: a copy that was refused once does not take the place of its member.
    pub(super) fn start_copy_of(&mut self, member: usize) -> Result<(), String> {
        let (stray, copy) = (
            self.new_machine(),
            self.seats[member].disk.fork(self.random.bits()),
        );
        copy.kill();
        self.seats[stray].disk = copy;
        for _ in 0..2 {
            let status = self.run_stray(stray, seeds())?;
            let has_moved = |(_, status): &(usize, NodeStatus)| {
                status
                    .members
                    .iter()
                    .any(|member| member.address == crate::network::address_of(stray))
            };
            if status.is_some_and(|status| status.is_ready()) || self.statuses().iter().any(has_moved) {
                return Err(format!("I13: a copy has the place of node {member}"));
            }
            self.crash(member, false);
        }
        self.crash(stray, false);
        self.start(member);
        Ok(())
    }

    /// Starts a new process on a machine. Returns its status after a while, or `None` if its node did not open.
    fn run_stray(&mut self, number: usize, start: Start) -> Result<Option<NodeStatus>, String> {
        self.crash(number, false);
        let writes = matches!(start, Start::Alone) && self.seats[number].incarnation == 0;
        let opened = self.start_stray(number, start, async move |db: Concord| {
            if writes && db.wait_until_ready(WHILE).await.is_ok() {
                // The caller checks the revision.
                let _ = db.put("stray", "value").await;
            }
        });
        self.run_for(WHILE)?;
        let db = opened.lock().take();
        Ok(db.map(|db| status_of(self.seats[number].runtime.as_ref(), &db)))
    }

    /// Starts a process that does this work. Returns the place that gets its handle.
    pub(super) fn start_stray<F: Future<Output = ()> + Send>(
        &mut self,
        number: usize,
        start: Start,
        work: impl FnOnce(Concord) -> F + Send + 'static,
    ) -> Arc<Mutex<Option<Concord>>> {
        self.start_stray_with(number, (self.config_of(number, start), None), work)
    }

    /// Does the same with these settings, and this disk for its archive.
    pub(super) fn start_stray_with<F: Future<Output = ()> + Send>(
        &mut self,
        number: usize,
        (config, backup_disk): (Config, Option<Arc<dyn Disk>>),
        work: impl FnOnce(Concord) -> F + Send + 'static,
    ) -> Arc<Mutex<Option<Concord>>> {
        let seat = &mut self.seats[number];
        let process = Process {
            number,
            disk: seat.disk.clone(),
            backup_disk,
            clock: Arc::clone(&seat.clock),
            entropy: SimEntropy::new(seat.random.fork()),
            network: self.network.clone(),
            trace: self.trace.clone(),
            observer: None,
            machine_upto: None,
            is_damaged: false,
            has_lost_data: Arc::default(),
            reported: Arc::default(),
        };
        (seat.is_stray, seat.runtime) = (true, Some(new_runtime(seat.random.bits())));
        let opened = Arc::new(Mutex::new(None));
        let place = Arc::clone(&opened);
        self.spawn_at(number, async move {
            let Ok(db) = process.open(config).await else {
                return;
            };
            *place.lock() = Some(db.clone());
            work(db.clone()).await;
            // The node stops with its last handle.
            std::future::pending::<()>().await;
        });
        opened
    }
}
