//! Days of instances without lasting disks, which start from the archive (I27).
//!
//! Each instance writes new keys and reads. At the end of each day, no epoch may have served after a later one has begun,
//! and no revision may have been issued twice.

mod recovery;
mod settings;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use concord_kv::config::Start;
use concord_kv::{Concord, Config};
use concord_raft::Continuation;
use concord_raft::backup::BackupRepository;
use concord_raft::ports::Disk;
use concord_raft::sim_disk::SimDisk;
use concord_raft::status::NodeStatus;
use parking_lot::Mutex;

use super::{World, status_of};
use crate::archive::DIRECTORY;
use crate::archive::bucket::Bucket;
use crate::plan::Diskless;
use crate::surroundings::{SimEntropy, real_ms};
use crate::workload::replica;

const SECOND: Duration = Duration::from_secs(1);
/// How long a step may take. A claim that an instance has given up lapses after 9 s.
const BOUND: Duration = Duration::from_secs(45);
const TAKEOVER_AFTER: Duration = Duration::from_secs(6);
/// With this time, the margin of a lease is longer than the steps of a takeover.
const LONG_TAKEOVER_AFTER: Duration = Duration::from_secs(20);
const REQUEST_EVERY: Duration = Duration::from_millis(200);
/// The terms of a log begin with this multiple of its epoch.
const TERMS_PER_EPOCH: u64 = 1_000_000_000;

/// A request that has succeeded.
#[derive(Clone, Debug)]
struct Served {
    /// `None`: a read.
    key: Option<String>,
    epoch: u64,
    revision: u64,
    began_ms: u64,
    ended_ms: u64,
}

type History = Arc<Mutex<Vec<Served>>>;

/// Sends one request, and records it if it succeeds.
async fn request(db: &Concord, key: Option<String>, timeout: Duration, history: &History) {
    // A consensus node that starts again serves another epoch, and does not answer the requests of the former one.
    let (node, began_ms) = (replica(db).clone(), real_ms());
    let revision = match &key {
        Some(key) => db
            .put(key.as_str(), "v")
            .timeout(timeout)
            .await
            .map(|answer| answer.revision),
        None => db.get("any").timeout(timeout).await.map(|answer| answer.revision),
    };
    let (epoch, ended_ms) = (node.term().get() / TERMS_PER_EPOCH, real_ms());
    if let Ok(revision) = revision {
        history.lock().push(Served {
            key,
            epoch,
            revision: revision.get(),
            began_ms,
            ended_ms,
        });
    }
}

struct Site<'a> {
    world: &'a mut World,
    bucket: Bucket,
    takeover_after: Option<Duration>,
    /// Changes the settings of the instances that start from now on.
    configure: fn(&mut Config),
    handles: BTreeMap<usize, Arc<Mutex<Option<Concord>>>>,
    history: History,
}

impl World {
    pub(super) fn run_without_disks(&mut self, day: Diskless) -> Result<(), String> {
        let mut site = Site {
            bucket: Bucket::working(self.random.bits()),
            world: self,
            takeover_after: match day {
                Diskless::ScaleToZero
                | Diskless::CrashOfAll
                | Diskless::OffAndOn
                | Diskless::WrongKey
                | Diskless::RacyBucket
                | Diskless::StaleSurvivor => None,
                Diskless::IsolatedOwner => Some(LONG_TAKEOVER_AFTER),
                Diskless::PausedOwner | Diskless::Survivors => Some(TAKEOVER_AFTER),
            },
            configure: |_| (),
            handles: BTreeMap::new(),
            history: Arc::default(),
        };
        let outcome = match day {
            Diskless::ScaleToZero => site.scale_to_zero(),
            Diskless::CrashOfAll => site.crash_all(),
            Diskless::IsolatedOwner => site.isolate_the_owner(),
            Diskless::PausedOwner => site.pause_the_owners(),
            Diskless::Survivors => site.take_over_with_survivors(),
            Diskless::OffAndOn => site.turn_off_and_on(),
            Diskless::WrongKey => site.deploy_a_wrong_key(),
            Diskless::RacyBucket => site.race_for_a_claim(),
            Diskless::StaleSurvivor => site.recover_from_a_stale_survivor(),
        };
        site.check_history().and(outcome)
    }
}

impl Site<'_> {
    /// Starts instances with new disks.
    fn start(&mut self, numbers: impl IntoIterator<Item = usize>) {
        for number in numbers {
            self.world.seats[number].disk = SimDisk::new(self.world.random.bits());
            self.start_with_its_disk(number);
        }
    }

    fn start_with_its_disk(&mut self, number: usize) {
        let mut config = self.world.config_of(number, Start::Alone);
        (config.from_archive, config.voters, config.backup.dir) = (true, None, Some(DIRECTORY.into()));
        config.takeover_after = self.takeover_after;
        // The record alone must prevent a second cluster.
        config.allow_new_cluster = Some(true);
        (self.configure)(&mut config);
        let (history, began) = (Arc::clone(&self.history), self.world.now_ms);
        let work = async move |db: Concord| {
            for count in 0..u32::MAX {
                let key = (count % 2 == 0).then(|| format!("{number}-{began}-{count}"));
                request(&db, key, SECOND, &history).await;
                tokio::time::sleep(REQUEST_EVERY).await;
            }
        };
        let bucket: Arc<dyn Disk> = Arc::new(self.bucket.of_node(number));
        self.handles.insert(
            number,
            self.world.start_stray_with(number, (config, Some(bucket)), work),
        );
    }

    fn kill(&mut self, numbers: impl IntoIterator<Item = usize>) {
        for number in numbers {
            self.handles.remove(&number);
            self.world.crash(number, true);
        }
    }

    /// Stops instances at about the same time. Returns whether all have stopped without an error.
    fn stop(&mut self, numbers: &[usize]) -> Result<bool, String> {
        let stopped = Arc::new(Mutex::new(Vec::new()));
        for &number in numbers {
            let (db, stopped) = (self.handle(number).expect("it has started"), Arc::clone(&stopped));
            let (delay, trace) = (self.world.random.millis(0..30), self.world.trace.clone());
            self.world.spawn_at(number, async move {
                tokio::time::sleep(delay).await;
                let outcome = db.shutdown().await;
                trace.note(format_args!("node {number} has stopped: {outcome:?}"));
                stopped.lock().push((number, outcome.is_ok()));
            });
        }
        let mut is_clean = true;
        for _ in numbers {
            self.until("liveness: an instance stops", |_| !stopped.lock().is_empty())?;
            let (number, is_ok) = stopped.lock().pop().expect("one has stopped");
            is_clean &= is_ok;
            self.kill([number]);
        }
        Ok(is_clean)
    }

    fn handle(&self, number: usize) -> Option<Concord> {
        self.handles.get(&number)?.lock().clone()
    }

    fn status(&self, number: usize) -> Option<NodeStatus> {
        Some(status_of(
            self.world.seats[number].runtime.as_ref(),
            &self.handle(number)?,
        ))
    }

    fn is_ready(&self, number: usize) -> bool {
        self.status(number).is_some_and(|status| status.is_ready())
    }

    fn until(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) -> Result<(), String> {
        for _ in 0..BOUND.as_millis() / 10 {
            if is_done(self) {
                return Ok(());
            }
            self.world.run_for(Duration::from_millis(10))?;
        }
        let brief = |number: &usize| {
            let status = self
                .status(*number)
                .map(|status| (status.role, status.term, status.unready));
            format!("node {number}: {status:?}")
        };
        let all: Vec<String> = self.handles.keys().map(brief).collect();
        Err(format!(
            "{what}, but not within {BOUND:?}\n    {}",
            all.join("\n    ")
        ))
    }

    /// Waits until these instances are ready in one epoch with as many voters as they can have, and that epoch has served.
    fn settle(&mut self, numbers: &[usize]) -> Result<(), String> {
        let (voters, since_ms) = (if numbers.len() < 3 { 1 } else { 3 }, self.world.now_ms);
        self.until(&format!("liveness: {numbers:?} serve"), |site| {
            let epoch_of = |number: &usize| {
                let status = site
                    .status(*number)
                    .filter(|status| status.is_ready() && !status.changing_members)?;
                let is_fenced = status.epoch.as_ref()?.takeover_after == site.takeover_after;
                (status.voters().count() >= voters && is_fenced).then(|| status.term.get() / TERMS_PER_EPOCH)
            };
            let epoch = numbers.first().and_then(epoch_of);
            let has_written =
                |one: &Served| Some(one.epoch) == epoch && one.began_ms > since_ms && one.key.is_some();
            numbers.iter().all(|number| epoch_of(number) == epoch)
                && site.history.lock().iter().any(has_written)
        })?;
        self.world.run_for(SECOND)
    }

    /// Returns the keys of the acknowledged writes up to a time.
    fn keys_until(&self, time_ms: u64) -> Vec<String> {
        let history = self.history.lock();
        let early = history.iter().filter(|one| one.ended_ms <= time_ms);
        early.filter_map(|one| one.key.clone()).collect()
    }

    fn has_key(&self, number: usize, key: &str) -> bool {
        self.handle(number)
            .is_some_and(|db| replica(&db).published().view.contains_key(key.as_bytes()))
    }

    /// Returns the acknowledged writes up to a time that an instance has applied.
    fn applied_by(&self, number: usize, time_ms: u64) -> Vec<String> {
        let mut keys = self.keys_until(time_ms);
        keys.retain(|key| self.has_key(number, key));
        keys
    }

    fn check_has(&self, number: usize, keys: &[String]) -> Result<(), String> {
        match keys.iter().find(|key| !self.has_key(number, key)) {
            Some(key) => Err(format!("I5: node {number} lacks the acknowledged write {key}")),
            None => Ok(()),
        }
    }

    /// Checks that an instance serves nothing for a while.
    fn check_waits(&mut self, number: usize, time: Duration) -> Result<(), String> {
        for _ in 0..time.as_millis() / 100 {
            self.world.run_for(Duration::from_millis(100))?;
            if self.is_ready(number) {
                return Err(format!("I27: node {number} serves, but should wait"));
            }
        }
        Ok(())
    }

    fn check_history(&self) -> Result<(), String> {
        let history = self.history.lock().clone();
        for (old, new) in history
            .iter()
            .flat_map(|old| history.iter().map(move |new| (old, new)))
        {
            let are_writes = old.key.is_some() && new.key.is_some();
            // After an orderly stop, the answer to a write that was archived may still be on its way.
            let is_late = old.began_ms > new.ended_ms
                || (self.takeover_after.is_some() && are_writes && old.ended_ms > new.ended_ms);
            if old.epoch < new.epoch && is_late {
                return Err(format!("I27: two epochs serve at once: {old:?} and {new:?}"));
            }
            if old.epoch < new.epoch && are_writes && old.revision >= new.revision {
                return Err(format!("I26: a revision is issued again: {old:?} and {new:?}"));
            }
        }
        Ok(())
    }

    /// Stops all instances. One that fails to close the record starts again with its disk, as its error says.
    fn stop_all(&mut self) -> Result<(), String> {
        let running: Vec<usize> = self.handles.keys().copied().collect();
        if !self.stop(&running)? {
            self.world.trace.mark("the record was left open");
            self.bucket.heal();
            running
                .iter()
                .for_each(|number| self.start_with_its_disk(*number));
            self.settle(&running)?;
            if !self.stop(&running)? {
                return Err("liveness: the record is not closed, although the bucket works".to_owned());
            }
        }
        Ok(())
    }

    /// 0, 5, 1, 3 and 0 instances beside an unreliable bucket. Then the directory of a last voter returns.
    fn scale_to_zero(&mut self) -> Result<(), String> {
        self.bucket.become_unreliable();
        self.start(0..5);
        self.settle(&[0, 1, 2, 3, 4])?;
        let stays = self.world.random.index(5);
        let others: Vec<usize> = (0..5).filter(|number| *number != stays).collect();
        self.stop(&others)?;
        self.settle(&[stays])?;
        self.start(5..7);
        self.settle(&[stays, 5, 6])?;
        self.stop_all()?;
        self.start([7]);
        self.settle(&[7])?;
        self.stop_all()?;
        self.start(8..10);
        self.settle(&[8, 9])?;
        self.bucket.heal();
        self.bucket.cut_off([7]);
        self.world.cut_off(&[7]);
        self.start_with_its_disk(7);
        self.check_waits(7, 4 * SECOND)?;
        self.bucket.cut_off([]);
        self.check_waits(7, 2 * SECOND)?;
        self.world.network.heal();
        self.settle(&[7, 8, 9])?;
        self.check_has(7, &self.keys_until(self.world.now_ms - 500))?;
        let last = self.history.lock().iter().map(|one| one.revision).max();
        match last < Some(100_000) {
            true => Ok(()),
            false => Err(format!("an orderly stop has skipped revisions, up to {last:?}")),
        }
    }

    /// Does what `concord backup continue --yes` does.
    fn continue_from_the_archive(&mut self) -> Result<(), String> {
        let disk = Arc::new(self.bucket.disk.clone());
        let found = Continuation::of(&BackupRepository::directory(Path::new(DIRECTORY), disk));
        let entropy = SimEntropy::new(self.world.random.fork());
        let confirmed = found.and_then(|found| found.confirm(&*entropy));
        confirmed.map_err(|error| error.to_string())
    }

    /// Without a takeover, a cluster outlives its bucket, and a new instance waits for an operator.
    fn crash_all(&mut self) -> Result<(), String> {
        self.start(0..3);
        self.settle(&[0, 1, 2])?;
        self.world.cut_off(&[3]);
        self.start([3]);
        self.check_waits(3, 2 * SECOND)?;
        self.kill([3]);
        self.world.network.heal();
        self.bucket.cut_off(0..3);
        self.kill([1]);
        self.start_with_its_disk(1);
        self.settle(&[0, 1, 2])?;
        self.bucket.cut_off([]);
        self.world.run_for(3 * SECOND)?;
        let archived = self.keys_until(self.world.now_ms - 1_000);
        self.kill(0..3);
        // Only the archive remains, as of an earlier release. The first request of the next instance fails.
        let (disk, folder) = (
            self.bucket.disk.clone(),
            Path::new(DIRECTORY).join("cluster-record"),
        );
        for name in disk.list(&folder).expect("the record exists") {
            disk.remove(&folder.join(name)).expect("it was listed");
        }
        self.bucket.cut_off([4]);
        self.start([4]);
        self.world.run_for(Duration::from_millis(100))?;
        self.bucket.cut_off([]);
        self.check_waits(4, 12 * SECOND)?;
        self.continue_from_the_archive()?;
        self.settle(&[4])?;
        self.check_has(4, &archived)?;
        self.stop_all()?;
        self.bucket.ignore_conditions();
        self.start([5]);
        self.check_waits(5, 2 * SECOND)
    }

    /// The only instance loses its bucket and its peers, but keeps its clients. Its clock is slow, and that of the next is fast.
    fn isolate_the_owner(&mut self) -> Result<(), String> {
        self.world.seats[0].clock.set_speed(88);
        self.world.seats[1].clock.set_speed(112);
        self.start([0]);
        self.settle(&[0])?;
        self.world.cut_off(&[0]);
        self.start([1]);
        self.check_waits(1, LONG_TAKEOVER_AFTER + SECOND)?;
        let archived = self.keys_until(self.world.now_ms - 1_000);
        self.bucket.cut_off([0]);
        self.settle(&[1])?;
        self.check_has(1, &archived)?;
        self.world.run_for(2 * SECOND)?;
        self.bucket.cut_off([]);
        self.world.network.heal();
        self.settle(&[0, 1])?;
        let is_named = |status: NodeStatus| {
            status
                .warnings
                .iter()
                .any(|warning| warning.contains("earlier-epoch-"))
        };
        match self.status(0).is_some_and(is_named) {
            true => Ok(()),
            false => Err("I5: the writes that the takeover has lost are not kept and named".to_owned()),
        }
    }

    fn pause(&mut self, numbers: &[usize], until_ms: u64) {
        for &number in numbers {
            let (now, seat) = (self.world.now_ms, &mut self.world.seats[number]);
            seat.paused_since = if seat.paused_until.is_none() {
                now
            } else {
                seat.paused_since
            };
            seat.paused_until = Some(until_ms);
        }
    }

    /// A cluster is paused in the middle of a write and of a renewal. The second time, the next version of its record has been
    /// removed when it continues.
    fn pause_the_owners(&mut self) -> Result<(), String> {
        self.start(0..3);
        self.settle(&[0, 1, 2])?;
        for (old, new, longer) in [(&[0, 1, 2][..], 3, Duration::ZERO), (&[3], 4, 2 * TAKEOVER_AFTER)] {
            for &number in old {
                let (db, history) = (
                    self.handle(number).expect("it is ready"),
                    Arc::clone(&self.history),
                );
                let key = Some(format!("in flight at {number}"));
                self.world.spawn_at(
                    number,
                    async move { request(&db, key, 2 * BOUND, &history).await },
                );
            }
            self.world.run_for(Duration::from_millis(1))?;
            self.pause(old, u64::MAX);
            old.iter().for_each(|number| self.bucket.read_now(*number));
            self.start([new]);
            self.settle(&[new])?;
            self.world.run_for(longer)?;
            self.pause(old, self.world.now_ms);
            let all: Vec<usize> = old.iter().copied().chain([new]).collect();
            self.settle(&all)?;
            self.stop(old)?;
            self.settle(&[new])?;
        }
        Ok(())
    }

    /// The quorum is lost twice. First a survivor has more than the archive, then less.
    fn take_over_with_survivors(&mut self) -> Result<(), String> {
        self.start(0..3);
        self.settle(&[0, 1, 2])?;
        // Otherwise the survivor would complete the archive before the takeover.
        self.bucket.refuse_uploads(true);
        self.world.run_for(SECOND)?;
        self.kill(0..2);
        let applied = self.applied_by(2, self.world.now_ms);
        self.bucket.cut_off([2]);
        self.start([3]);
        self.world.run_for(TAKEOVER_AFTER)?;
        self.bucket.cut_off([]);
        self.settle(&[2, 3])?;
        self.check_has(3, &applied)?;
        self.bucket.refuse_uploads(false);
        self.start([4]);
        self.settle(&[2, 3, 4])?;
        self.world.cut_off(&[4]);
        self.world.run_for(4 * SECOND)?;
        let archived = self.applied_by(2, self.world.now_ms - 1_000);
        self.kill(2..4);
        self.world.network.heal();
        self.settle(&[4])?;
        self.check_has(4, &archived)
    }
}
