//! Days with a changed setting or a faulty bucket, on which no instance may replace newer data (I28).

use concord_kv::{Config, Secret};

use super::{SECOND, Site};

fn with_key(config: &mut Config, digit: &str) {
    config.backup.encryption_key = Some(Secret::new(format!("{}A=", digit.repeat(42))));
}

impl Site<'_> {
    /// Instances with disks stop, run without the record, and get it back. The first to start has not closed it.
    pub(super) fn turn_off_and_on(&mut self) -> Result<(), String> {
        self.start(0..3);
        self.settle(&[0, 1, 2])?;
        self.stop_all()?;
        self.configure = match self.world.random.chance(50) {
            true => |config| (config.from_archive, config.backup.continuous) = (false, true),
            false => |config| config.from_archive = false,
        };
        (0..3).for_each(|number| self.start_with_its_disk(number));
        self.until("liveness: the instances serve without the setting", |site| {
            (0..3).all(|number| site.is_ready(number))
        })?;
        self.world.run_for(2 * SECOND)?;
        let votes = |number: &usize| {
            let status = self.status(*number);
            status.is_some_and(|status| status.voters().any(|voter| voter.node_id == status.node_id))
        };
        let first = (0..3).find(|number| !votes(number)).unwrap_or(1);
        self.kill(0..3);
        let written = self.keys_until(self.world.now_ms);
        self.configure = |_| ();
        self.start_with_its_disk(first);
        self.world.run_for(3 * SECOND)?;
        for number in (0..3).filter(|number| *number != first) {
            self.start_with_its_disk(number);
        }
        self.settle(&[0, 1, 2])?;
        self.check_has(first, &written)?;
        self.stop_all()?;
        self.start([3]);
        self.settle(&[3])?;
        self.check_has(3, &written)
    }

    /// A deploy must not go on with an instance that could not write the archive.
    pub(super) fn deploy_a_wrong_key(&mut self) -> Result<(), String> {
        self.configure = |config| with_key(config, "A");
        self.start(0..3);
        self.settle(&[0, 1, 2])?;
        self.configure = |config| with_key(config, "B");
        self.start([3]);
        self.check_waits(3, 5 * SECOND)?;
        self.stop(&[3])?;
        self.stop_all()?;
        let written = self.keys_until(self.world.now_ms);
        self.configure = |config| with_key(config, "A");
        self.start([4]);
        self.settle(&[4])?;
        self.check_has(4, &written)
    }

    /// The bucket lets two instances win the same claim.
    pub(super) fn race_for_a_claim(&mut self) -> Result<(), String> {
        self.start([0]);
        self.settle(&[0])?;
        self.stop_all()?;
        self.bucket.race_once();
        self.start(1..3);
        self.settle(&[1, 2])?;
        let written = self.keys_until(self.world.now_ms - 500);
        if [1, 2].map(|number| self.status(number).map(|status| status.members.len())) != [Some(2); 2] {
            return Err("I27: two clusters serve in one epoch".to_owned());
        }
        self.check_has(1, &written).and(self.check_has(2, &written))
    }
}
