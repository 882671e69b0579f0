//! A place for the archive that all nodes share, and that can fail.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use concord_checks::random::Random;
use concord_raft::ports::{Disk, DiskFile, DiskLock, OpenMode};
use concord_raft::sim_disk::SimDisk;
use parking_lot::Mutex;

use crate::surroundings::real_ms;

#[derive(Clone, Debug)]
pub(crate) struct Bucket {
    pub(crate) disk: SimDisk,
    faults: Arc<Mutex<Faults>>,
    /// The node that uses this value.
    node: usize,
}

#[derive(Debug)]
struct Faults {
    random: Random,
    /// The simulated times at which all calls fail.
    outage_ms: Range<u64>,
    /// The chance that another call fails. A change may have happened nevertheless.
    percent: u64,
    failed: u64,
    /// The nodes whose calls all fail.
    cut_off: BTreeSet<usize>,
    /// The chance that a conditional write fails, and arrives later.
    delay_percent: u64,
    /// Such writes: their time of arrival, the draft and its name.
    delayed: Vec<(u64, PathBuf, PathBuf)>,
    /// What a paused node has read before its pause. It acts on that until its next conditional write, or this time.
    read_before: BTreeMap<usize, (SimDisk, Option<u64>)>,
    ignores_conditions: bool,
    /// Whether the next write that loses a version of the record wins too.
    races: bool,
    /// Whether only the cluster record can be written.
    refuses_uploads: bool,
}

impl Bucket {
    /// Returns a bucket with an outage of seconds, and with single failures.
    pub(super) fn failing(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let start = random.within(1_500..4_000);
        let faults = Faults {
            outage_ms: start..start + random.within(1_000..3_000),
            percent: 1,
            failed: 0,
            random,
            cut_off: BTreeSet::new(),
            delay_percent: 0,
            delayed: Vec::new(),
            read_before: BTreeMap::new(),
            ignores_conditions: false,
            races: false,
            refuses_uploads: false,
        };
        Self {
            disk: SimDisk::new(seed),
            faults: Arc::new(Mutex::new(faults)),
            node: 0,
        }
    }

    /// Returns a bucket without faults.
    pub(crate) fn working(seed: u64) -> Self {
        let bucket = Self::failing(seed);
        bucket.heal();
        bucket
    }

    /// Returns the same bucket, as a node reaches it.
    pub(crate) fn of_node(&self, node: usize) -> Self {
        Self { node, ..self.clone() }
    }

    /// Makes single calls fail, lose their answer or arrive late, until [`Bucket::heal`].
    pub(crate) fn become_unreliable(&self) {
        let mut faults = self.faults.lock();
        (faults.percent, faults.delay_percent) = (1, 15);
    }

    /// Makes all calls of these nodes fail, and of no other.
    pub(crate) fn cut_off(&self, nodes: impl IntoIterator<Item = usize>) {
        self.faults.lock().cut_off = nodes.into_iter().collect();
    }

    /// Lets a node pause between its next reads and the write that follows them.
    pub(crate) fn read_now(&self, node: usize) {
        self.faults
            .lock()
            .read_before
            .insert(node, (self.disk.fork(0), None));
    }

    pub(crate) fn refuse_uploads(&self, refuses: bool) {
        self.faults.lock().refuses_uploads = refuses;
    }

    pub(crate) fn ignore_conditions(&self) {
        self.faults.lock().ignores_conditions = true;
    }

    pub(crate) fn race_once(&self) {
        self.faults.lock().races = true;
    }

    fn read<T>(&self, path: &Path, read: impl FnOnce(&SimDisk) -> io::Result<T>) -> io::Result<T> {
        let before = self
            .faults
            .lock()
            .read_before
            .get_mut(&self.node)
            .and_then(|(disk, until_ms)| {
                // The first call after the pause sets the time.
                let is_late = real_ms() > *until_ms.get_or_insert(real_ms() + 2_000);
                (!is_late).then(|| disk.clone())
            });
        match before.filter(|_| path.to_string_lossy().contains("cluster-record")) {
            Some(before) => read(&before),
            None => self.call(read),
        }
    }

    /// Ends all faults, and returns the number of failed calls.
    pub(crate) fn heal(&self) -> u64 {
        let mut faults = self.faults.lock();
        (faults.outage_ms, faults.percent, faults.delay_percent) = (0..0, 0, 0);
        faults.failed
    }

    /// Makes all calls fail until [`Bucket::heal`].
    pub(super) fn fail(&self) {
        self.faults.lock().outage_ms = 0..u64::MAX;
    }

    fn answer(&self) -> io::Result<()> {
        let faults = &mut *self.faults.lock();
        for (_, draft, name) in faults.delayed.extract_if(.., |(at_ms, ..)| *at_ms <= real_ms()) {
            // Another write may have taken the name.
            drop(
                self.disk
                    .rename_new(&draft, &name)
                    .or_else(|_| self.disk.remove(&draft)),
            );
        }
        if faults.outage_ms.contains(&real_ms())
            || faults.cut_off.contains(&self.node)
            || faults.random.chance(faults.percent)
        {
            faults.failed += 1;
            return Err(io::ErrorKind::TimedOut.into());
        }
        Ok(())
    }

    fn call<T>(&self, call: impl FnOnce(&SimDisk) -> io::Result<T>) -> io::Result<T> {
        self.answer()?;
        let result = call(&self.disk)?;
        self.answer().map(|()| result)
    }
}

impl Disk for Bucket {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.call(|disk| disk.create_dir_all(path))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.read(path, |disk| disk.list(path))
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        let is_refused =
            self.faults.lock().refuses_uploads && !path.to_string_lossy().contains("cluster-record");
        match mode {
            OpenMode::Read => self.read(path, |disk| disk.open(path, mode)),
            OpenMode::Create if is_refused => Err(io::ErrorKind::StorageFull.into()),
            OpenMode::Write | OpenMode::Create => self.call(|disk| disk.open(path, mode)),
        }
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.call(|disk| disk.exists(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.call(|disk| disk.rename(from, to))
    }

    fn rename_new(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut guard = self.faults.lock();
        let faults = &mut *guard;
        faults.read_before.remove(&self.node);
        if faults.random.chance(faults.delay_percent) {
            let in_flight = Path::new("/").join(format!("in-flight-{}", faults.random.bits()));
            self.disk.rename(from, &in_flight)?;
            let arrives_ms = real_ms() + faults.random.within(1..3_000);
            faults.delayed.push((arrives_ms, in_flight, to.to_owned()));
            return Err(io::ErrorKind::TimedOut.into());
        }
        let is_contested = to.extension().is_some_and(|ending| ending == "record") && self.disk.exists(to)?;
        let ignores_conditions =
            faults.ignores_conditions || (is_contested && std::mem::take(&mut faults.races));
        drop(guard);
        self.call(|disk| match ignores_conditions {
            true => disk.rename(from, to),
            false => disk.rename_new(from, to),
        })
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.call(|disk| disk.remove(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.call(|disk| disk.sync_dir(path))
    }

    fn free_bytes(&self, path: &Path) -> Option<u64> {
        self.disk.free_bytes(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        self.disk.lock(path)
    }
}
