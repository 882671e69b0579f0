//! Days on which two histories meet, and the check that the one with the data continues (I28).

use std::time::Duration;

use concord_raft::status::NodeStatus;

use super::{BOUND, SECOND, Site, YIELD_WITHIN};

impl Site<'_> {
    /// I28: a node of a cluster with acknowledged writes stops serving only for a recovery of that cluster, or for another
    /// one that has a quorum and acknowledged writes.
    pub(super) fn check_rank(&self) -> Result<(), String> {
        let statuses: Vec<NodeStatus> = self
            .handles
            .keys()
            .filter_map(|number| self.status(*number))
            .collect();
        let has_writes = |status: &NodeStatus| {
            let written = self.written.lock();
            written.iter().any(|write| write.cluster_id == status.cluster_id)
        };
        let has_quorum = |status: &NodeStatus| {
            let runs = |store_id: u128| statuses.iter().any(|other| other.store_id == store_id);
            status.voters().filter(|voter| runs(voter.store_id)).count() * 2 > status.voters().count()
        };
        let has_yielded = |status: &&NodeStatus| {
            let is_replaced = status
                .unready
                .as_ref()
                .is_some_and(|why| why.contains("a recovery has replaced"));
            status.yields_to_other_cluster && !is_replaced && !self.has_lasting_hold && has_writes(status)
        };
        for stopped in statuses.iter().filter(has_yielded) {
            let mut others = statuses
                .iter()
                .filter(|other| other.cluster_id != stopped.cluster_id);
            if !others.any(|other| has_writes(other) && has_quorum(other)) {
                return Err(format!(
                    "I28: a cluster with writes has stopped for nothing: {:?}",
                    stopped.unready
                ));
            }
        }
        Ok(())
    }

    /// Checks that these instances yield to no other cluster for a while.
    fn check_serves(&mut self, numbers: &[usize], time: Duration) -> Result<(), String> {
        for _ in 0..time.as_millis() / 100 {
            self.world.run_for(Duration::from_millis(100))?;
            self.check_rank()?;
            let mut statuses = numbers.iter().filter_map(|number| self.status(*number));
            if let Some(stopped) = statuses.find(|status| status.yields_to_other_cluster) {
                return Err(format!(
                    "I28: the wrong cluster has stopped: {:?}",
                    stopped.unready
                ));
            }
        }
        Ok(())
    }

    /// Replaces all instances by a new cluster under the same name. Their disks stay.
    pub(super) fn reinstall(&mut self, writes: bool) -> Result<Option<u128>, String> {
        (0..3).for_each(|number| self.kill(number));
        self.start_all(3..6, writes);
        self.settle("a second cluster")?;
        self.world.run_for(SECOND)?;
        Ok(self.cluster_of(3))
    }

    /// One member of an older cluster with more writes starts beside the cluster that is in use.
    pub(super) fn start_a_leftover_member(&mut self) -> Result<(), String> {
        self.world.run_for(8 * SECOND)?;
        let (second, leftover) = (self.reinstall(true)?, self.world.random.index(3));
        self.start_all([leftover], true);
        self.check_serves(&[3, 4, 5], 4 * SECOND)?;
        self.start_all([6], true);
        self.until(
            "liveness: a new instance joins the cluster that is in use",
            BOUND,
            |site| site.is_ready(6) && site.cluster_of(6) == second,
        )?;
        self.kill(leftover);
        self.check_kept(second, "beside a leftover member")
    }

    /// The members of the cluster with the data return one after the other, while an empty one serves.
    pub(super) fn meet_an_empty_cluster(&mut self) -> Result<(), String> {
        let first = self.cluster_of(0);
        self.reinstall(false)?;
        for number in 0..3 {
            self.start_all([number], true);
            let pause = self.world.random.millis(0..2_000);
            self.check_serves(&[0, 1, 2], pause)?;
        }
        self.check_kept(first, "after an empty cluster")
    }

    /// A survivor fails right after its recovery. It returns when another node was recovered, and is in use.
    pub(super) fn abandon_a_recovery(&mut self) -> Result<(), String> {
        (0..3).for_each(|number| self.kill(number));
        let mut recoveries = 0;
        for (survivor, writes) in [(2, false), (0, true)] {
            self.start_all([survivor], writes);
            self.world.run_for(3 * SECOND)?;
            recoveries += self.recover(&[survivor])?;
            if !writes {
                self.kill(survivor);
            }
        }
        if recoveries != 2 {
            return Err("liveness: a recovery was refused".to_owned());
        }
        self.start_all(3..5, true);
        self.settle("after the second recovery")?;
        let used = self.cluster_of(0);
        self.start_all([2], false);
        self.check_serves(&[0, 3, 4], 5 * SECOND)?;
        if self.is_ready(2) {
            return Err("I28: the abandoned recovery serves".to_owned());
        }
        self.kill(2);
        self.check_kept(used, "beside an abandoned recovery")
    }

    /// After a recovery, a lost voter returns behind a partition, and is recovered too.
    pub(super) fn recover_twice(&mut self) -> Result<(), String> {
        self.kill(0);
        self.kill(1);
        self.world.run_for(3 * SECOND)?;
        let first_count = self.recover(&[2])?;
        self.start_all(3..5, true);
        self.settle("after the first recovery")?;
        let first = self.cluster_of(2);
        self.world.cut_off(&[0]);
        self.start_all([0], true);
        self.world.run_for(3 * SECOND)?;
        if first_count + self.recover(&[0])? != 2 {
            return Err("liveness: a recovery was refused".to_owned());
        }
        self.until("liveness: the second recovery serves", BOUND, |site| {
            !site.writes_of(site.cluster_of(0)).is_empty()
        })?;
        self.world.network.heal();
        self.check_serves(&[2, 3, 4], 5 * SECOND)?;
        self.until("I14: the later recovery should stop", YIELD_WITHIN, |site| {
            !site.is_ready(0)
        })?;
        let kept = self.writes_of(self.cluster_of(0));
        self.check_has(0, &kept)?;
        self.kill(0);
        self.check_kept(first, "after two recoveries")
    }
}
