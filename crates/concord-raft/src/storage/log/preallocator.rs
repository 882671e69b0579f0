//! Creates the next segment in advance and removes purged ones. The writer therefore need not create or delete files
//! while callers wait.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, unbounded};
use parking_lot::Mutex;

use super::segment::{self, Segment, Share};
use super::state::Shared;
use super::{Host, LogOptions};
use crate::ports::Disk;
use crate::storage::small_file::sync_parent;
use crate::storage_error::StorageError;

/// How often the creation of a segment is retried while the disk is full.
const RETRY: Duration = Duration::from_secs(1);
/// The size of the parts in which a segment is created, and the pause before each. At full speed, the creation would slow
/// down every write meanwhile.
const PART_BYTES: u64 = 256 << 10;
const PAUSE: Duration = Duration::from_millis(10);
/// A smaller segment gets shorter pauses, because the writer fills the one before it sooner.
const PAUSED_BYTES: u64 = 16 << 20;
/// After a large entry, a segment has room for this many such entries, as far as they fit into the size below.
const LARGE_ENTRIES: u64 = 4;
const LARGE_ENTRIES_BYTES_MAX: u64 = 4 << 20;
/// The size of the parts of a segment that is needed soon.
const URGENT_PART_BYTES: u64 = 4 << 20;
/// The space that no segment takes. A member needs it for its next identity, before it can delete its files.
const LAST_BYTES: u64 = 64 << 10;
/// How often a writer that waits for a segment checks whether the log is being closed.
const CHECK: Duration = Duration::from_millis(100);

/// The location and the settings for new segments.
#[derive(Debug)]
pub(super) struct Maker {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    store_id: u128,
    segment_bytes: u64,
    shared: Arc<Shared>,
    /// The purged segments that are still to be removed, oldest first.
    purged: Mutex<VecDeque<PathBuf>>,
}

impl Maker {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        directory: PathBuf,
        options: &LogOptions,
        shared: Arc<Shared>,
    ) -> Self {
        let LogOptions {
            store_id,
            segment_bytes,
            ..
        } = *options;
        Self {
            disk,
            directory,
            store_id,
            segment_bytes,
            shared,
            purged: Mutex::default(),
        }
    }

    /// Creates a segment. It replaces an existing segment with the same number, which must be empty.
    fn make(
        &self,
        wanted: Wanted,
        pace: &mut dyn FnMut(Share) -> Result<u64, StorageError>,
    ) -> Result<Segment, StorageError> {
        let _changing = self.shared.changing_files.lock();
        self.check_directory()?;
        let Wanted { number, .. } = wanted;
        // An unused segment whose removal has failed has the same name, so a further attempt would remove the new one.
        let path = segment::path(&self.directory, number);
        self.purged.lock().retain(|purged| *purged != path);
        let bytes_of = |wanted: Wanted| wanted.bytes(self.shared.aim_bytes(), self.segment_bytes);
        let mut bytes = bytes_of(wanted);
        if matches!(wanted.need, Need::Ahead { .. }) && self.check_room(wanted, bytes).is_err() {
            // A disk is not full only because another large entry would not fit.
            bytes = bytes_of(Wanted {
                entry_bytes: 0,
                ..wanted
            });
        }
        let made = self
            .check_room(wanted, bytes)
            .and_then(|()| segment::create(&*self.disk, &self.directory, self.store_id, number, bytes, pace));
        if made.is_ok() {
            self.shared.note_ready(bytes);
        }
        self.note_blocked(
            matches!(wanted.need, Need::Now) && made.as_ref().is_err_and(StorageError::is_full),
        );
        match (&made, wanted.need) {
            (Err(error), _) if error.is_full() => self.shared.note_space(Some(error)),
            (Ok(_), Need::Ahead { .. }) => self.shared.note_space(None),
            // A small segment created on a full disk does not prove that space is available again.
            (Ok(_), Need::Now) | (Err(_), _) => {}
        }
        made
    }

    /// Records whether the writer waits for space.
    fn note_blocked(&self, is_blocked: bool) {
        let free_bytes = is_blocked.then(|| self.disk.free_bytes(&self.directory).unwrap_or(0));
        *self.shared.blocked_at_free_bytes.lock() = free_bytes;
    }

    /// Checks that a segment created in advance leaves the reserved space free. It does not try to allocate the
    /// space, which would briefly take it from others.
    fn check_room(&self, wanted: Wanted, bytes: u64) -> Result<(), StorageError> {
        let needs = match wanted.need {
            Need::Ahead { .. } => bytes.saturating_add(self.shared.kept_free_bytes()),
            Need::Now => bytes.saturating_add(LAST_BYTES),
        };
        match self.disk.free_bytes(&self.directory) {
            Some(free) if free < needs => Err(StorageError::Full {
                action: "make",
                file: segment::path(&self.directory, wanted.number),
                offset: 0,
            }),
            Some(_) | None => Ok(()),
        }
    }

    /// Checks that the log is still in its directory. Its path may lead to a copy by now, which a change would damage.
    fn check_directory(&self) -> Result<(), StorageError> {
        // A failed lookup proves no loss, and the change itself reports such a failure.
        drop(self.shared.find_segments());
        self.shared.check_segments()
    }

    /// Removes segments, oldest first, and syncs the directory after each. Otherwise a crash could remove a later
    /// segment and leave an earlier one, which looks like damage. For the same reason, the next call first repeats a
    /// removal that has failed.
    fn remove(&self, segments: Vec<Segment>) {
        let _changing = self.shared.changing_files.lock();
        let mut purged = self.purged.lock();
        purged.extend(segments.into_iter().map(|segment| segment.path));
        while let Some(path) = purged.front() {
            if let Err(error) = self.remove_file(path) {
                tracing::warn!(error = error.with_cause(), "cannot remove a purged log segment");
                return;
            }
            purged.pop_front();
        }
    }

    fn remove_file(&self, path: &Path) -> Result<(), StorageError> {
        self.check_directory()?;
        let removed = self.disk.remove(path);
        // An earlier attempt may have removed the file, and then failed to sync the directory.
        if let Err(error) = removed.map_err(|error| StorageError::io("remove", path, 0, error))
            && !(error.is_missing() && self.check_directory().is_ok())
        {
            return Err(error);
        }
        sync_parent(&*self.disk, path)
    }
}

/// The requested segment and its purpose.
#[derive(Clone, Copy, Debug)]
struct Wanted {
    number: u64,
    /// The size of the entry that the writer waits with, or else of the one that began the current segment.
    entry_bytes: usize,
    need: Need,
}

/// When a segment is needed.
#[derive(Clone, Copy, Debug)]
enum Need {
    /// When the current segment, which has this size, is full.
    Ahead { current_bytes: u64 },
    /// The writer is waiting. A small segment is sufficient, and it may use the reserved space.
    Now,
}

impl Wanted {
    /// Requests the next segment in advance.
    const fn after(current: &Segment, entry_bytes: usize) -> Self {
        Self {
            number: current.number + 1,
            entry_bytes,
            need: Need::Ahead {
                current_bytes: current.bytes,
            },
        }
    }

    const fn now(number: u64, entry_bytes: usize) -> Self {
        Self {
            number,
            entry_bytes,
            need: Need::Now,
        }
    }

    /// Returns the size of the segment. Only an entry for which the writer waits can make it exceed `bytes_max`.
    fn bytes(self, aim_bytes: u64, bytes_max: u64) -> u64 {
        let for_one = segment::bytes_for(self.entry_bytes);
        match self.need {
            Need::Ahead { current_bytes } => {
                // A segment that is too small for the next entry would be written in vain.
                let for_several = (LARGE_ENTRIES * for_one).min(LARGE_ENTRIES_BYTES_MAX);
                let usual_bytes = aim_bytes.max(for_several).max(for_one);
                segment::next_bytes(current_bytes, usual_bytes.min(bytes_max))
            }
            Need::Now => bytes_max.min(segment::FIRST_BYTES).max(for_one),
        }
    }

    fn is_met_by(self, segment: &Segment) -> bool {
        segment.bytes >= segment::bytes_for(self.entry_bytes)
    }
}

/// Runs on the host that the log's options select.
#[derive(Debug)]
pub(super) enum Preallocator {
    Thread(Thread),
    Task(Task),
}

impl Preallocator {
    /// Starts the preallocator. `ready` is the segment after the current one, if recovery found it.
    pub(super) fn start(host: Host, maker: Maker, ready: Option<Segment>) -> Result<Self, StorageError> {
        maker
            .shared
            .note_ready(ready.as_ref().map_or(0, |ready| ready.bytes));
        match host {
            Host::Thread => Thread::start(maker, ready).map(Self::Thread),
            Host::Task => Ok(Self::Task(Task {
                maker,
                wanted: None,
                ready,
            })),
        }
    }

    fn shared(&self) -> &Shared {
        match self {
            Self::Thread(thread) => &thread.shared,
            Self::Task(task) => &task.maker.shared,
        }
    }

    /// Requests the segment after the current one in advance. An entry of `entry_bytes` has begun the current one.
    pub(super) fn prepare(&mut self, current: &Segment, entry_bytes: usize) {
        let wanted = Wanted::after(current, entry_bytes);
        match self {
            Self::Thread(thread) => thread.prepare(wanted),
            Self::Task(task) => {
                if task.ready.is_none() {
                    task.wanted = Some(wanted);
                    task.tick();
                }
            }
        }
    }

    /// Returns whether the next segment is ready, and not far larger than new ones. A larger one is created again.
    pub(super) fn shrink(&mut self, current: &Segment) -> bool {
        let (shared, ready) = match self {
            Self::Thread(thread) => {
                thread.receive(current);
                (&thread.shared, &mut thread.ready)
            }
            Self::Task(task) => (&task.maker.shared, &mut task.ready),
        };
        let Some(large) = ready.take_if(|ready| shared.is_large(ready.bytes)) else {
            return ready.is_some();
        };
        shared.note_ready(0);
        // No segment ends before its successor exists, so a crash may leave the log without this one.
        self.remove(vec![large]);
        self.prepare(current, 0);
        false
    }

    /// Retries work for which the disk had no space. Called once per round of the writer.
    pub(super) fn tick(&mut self) {
        match self {
            Self::Thread(_) => {}
            Self::Task(task) => task.tick(),
        }
    }

    /// Returns whether records of this size get their segments without a wait for space. If not, the disk counts as full.
    pub(super) fn has_space_for(&self, number: u64, bytes: usize) -> bool {
        let Self::Task(Task { maker, ready, .. }) = self else {
            return true;
        };
        let wanted = Wanted::now(number, bytes);
        if ready.as_ref().is_some_and(|ready| wanted.is_met_by(ready)) {
            return true;
        }
        // Each of several segments can stay half empty.
        let room = maker.check_room(wanted, 2 * segment::bytes_for(bytes) + segment::FIRST_BYTES);
        maker.note_blocked(room.is_err());
        room.inspect_err(|error| maker.shared.note_space(Some(error)))
            .is_ok()
    }

    /// Returns the requested segment and waits until it exists. If it is too small for an entry of `entry_bytes`,
    /// which is normal for the largest entries, it is created again in a larger size. So is one that was deleted.
    pub(super) fn take(&mut self, number: u64, entry_bytes: usize) -> Result<Segment, StorageError> {
        let wanted = Wanted::now(number, entry_bytes);
        // A log that ends a segment without a successor does not open again. A moved file may return, and would replace a new one.
        let is_deleted = |segment: &Segment| segment.is_gone() && segment.file.is_deleted();
        let is_usable = |segment: &Segment| wanted.is_met_by(segment) && !is_deleted(segment);
        let segment = match self {
            Self::Thread(thread) => match thread.take()? {
                segment if is_usable(&segment) => segment,
                _ => {
                    thread.send(Job::Prepare(wanted));
                    thread.take()?
                }
            },
            Self::Task(task) => match task.ready.take() {
                Some(segment) if is_usable(&segment) => segment,
                _ => task.maker.make(wanted, &mut |_| Ok(URGENT_PART_BYTES))?,
            },
        };
        self.shared().note_ready(0);
        if segment.number == number {
            Ok(segment)
        } else {
            Err(StorageError::Misuse {
                what: "segments out of order".to_owned(),
            })
        }
    }

    pub(super) fn remove(&mut self, segments: Vec<Segment>) {
        if segments.is_empty() {
            return;
        }
        match self {
            Self::Thread(thread) => thread.send(Job::Remove(segments)),
            Self::Task(task) => task.maker.remove(segments),
        }
    }
}

/// Does the work inside the writer's own task.
#[derive(Debug)]
pub(super) struct Task {
    maker: Maker,
    wanted: Option<Wanted>,
    ready: Option<Segment>,
}

impl Task {
    fn tick(&mut self) {
        if let Some(wanted) = self.wanted {
            match self.maker.make(wanted, &mut |_| Ok(URGENT_PART_BYTES)) {
                Ok(segment) => {
                    self.ready = Some(segment);
                    self.wanted = None;
                }
                Err(error) if error.passes() => {}
                // The segment is requested again when it is needed, and the error is reported then.
                Err(_) => self.wanted = None,
            }
        }
    }
}

enum Job {
    Prepare(Wanted),
    /// The writer now waits for the requested segment.
    Hurry,
    Remove(Vec<Segment>),
}

/// Does the work on a separate thread.
#[derive(Debug)]
pub(super) struct Thread {
    shared: Arc<Shared>,
    ready: Option<Segment>,
    jobs: Option<Sender<Job>>,
    made: Receiver<Result<Segment, StorageError>>,
    thread: Option<JoinHandle<()>>,
}

impl Thread {
    fn start(maker: Maker, ready: Option<Segment>) -> Result<Self, StorageError> {
        let (jobs, todo) = unbounded();
        let (done, made) = unbounded();
        let shared = Arc::clone(&maker.shared);
        let directory = maker.directory.clone();
        let thread = std::thread::Builder::new()
            .name("concord-log-prep".to_owned())
            .spawn(move || run(&maker, &todo, &done))
            .map_err(|e| StorageError::io("start a thread for", &directory, 0, e))?;
        Ok(Self {
            shared,
            ready,
            jobs: Some(jobs),
            made,
            thread: Some(thread),
        })
    }

    fn send(&self, job: Job) {
        // A dead thread is detected when its segment is needed.
        let _ = self.jobs.as_ref().map(|jobs| jobs.send(job));
    }

    fn prepare(&self, wanted: Wanted) {
        if self.ready.is_none() {
            self.send(Job::Prepare(wanted));
        }
    }

    /// Accepts the requested segment, if it is complete.
    fn receive(&mut self, current: &Segment) {
        match self.made.try_recv() {
            Ok(Ok(segment)) => self.ready = Some(segment),
            Ok(Err(_)) => self.prepare(Wanted::after(current, 0)),
            Err(_) => {}
        }
    }

    /// Waits for space while the disk is full. Queued requests are not acknowledged meanwhile. They continue
    /// automatically when space is available.
    fn take(&mut self) -> Result<Segment, StorageError> {
        if let Some(segment) = self.ready.take() {
            return Ok(segment);
        }
        self.send(Job::Hurry);
        loop {
            match self.made.recv_timeout(CHECK) {
                Ok(made) => return made,
                Err(RecvTimeoutError::Timeout) if !self.shared.is_closing() => {}
                Err(_) => return Err(StorageError::Closed),
            }
        }
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        self.jobs = None;
        if let Some(thread) = self.thread.take() {
            // The thread has no result that is needed, and a panic was logged.
            let _ = thread.join();
        }
    }
}

/// What the writer wants from the thread.
struct Todo<'a> {
    jobs: &'a Receiver<Job>,
    /// Jobs that arrived during a pause.
    postponed: VecDeque<Job>,
    /// Whether the writer waits for the segment.
    is_urgent: bool,
}

impl Todo<'_> {
    /// Returns the next job. While a segment is `wanted`, it waits only until its creation is due again.
    fn next(&mut self, is_wanted: bool) -> Result<Job, RecvTimeoutError> {
        match self.postponed.pop_front() {
            Some(job) => Ok(job),
            None if is_wanted => self.jobs.recv_timeout(RETRY),
            None => self.jobs.recv().map_err(|_| RecvTimeoutError::Disconnected),
        }
    }

    /// Returns the size of the next part of the segment. First leaves the disk to the log for a moment, unless the
    /// segment is needed soon.
    fn pace(&mut self, filled: Share, used: Share) -> Result<u64, StorageError> {
        if self.is_urgent || !filled.is_far_ahead_of(used) {
            return Ok(URGENT_PART_BYTES);
        }
        let shortened_by = u32::try_from(PAUSED_BYTES.div_ceil(filled.of)).unwrap_or(u32::MAX);
        match self.jobs.recv_timeout(PAUSE / shortened_by) {
            Ok(Job::Hurry) => self.is_urgent = true,
            Ok(job) => self.postponed.push_back(job),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Err(StorageError::Closed),
        }
        Ok(PART_BYTES)
    }
}

fn run(maker: &Maker, jobs: &Receiver<Job>, done: &Sender<Result<Segment, StorageError>>) {
    let mut todo = Todo {
        jobs,
        postponed: VecDeque::new(),
        is_urgent: false,
    };
    // The writer requests one segment at a time, and the next one only after it has received that.
    let mut wanted: Option<Wanted> = None;
    let mut is_stuck = false;
    loop {
        match todo.next(wanted.is_some()) {
            Ok(Job::Prepare(segment)) => {
                todo.is_urgent = matches!(segment.need, Need::Now);
                wanted = Some(segment);
            }
            Ok(Job::Hurry) => todo.is_urgent = true,
            Ok(Job::Remove(segments)) => maker.remove(segments),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        let Some(segment) = &mut wanted else { continue };
        if todo.is_urgent && matches!(segment.need, Need::Ahead { .. }) {
            *segment = Wanted::now(segment.number, 0);
        }
        let made = maker.make(*segment, &mut |filled| todo.pace(filled, maker.shared.used()));
        // Only a writer that waits learns of a failure. Until then, its cause may pass. A directory that was moved away
        // may return too.
        if let Err(error) = &made
            && (error.passes() || error.is_missing() || !todo.is_urgent)
        {
            // The writer has ended, so the segment is not needed.
            let is_over = matches!(error, StorageError::Closed);
            if !is_over && !std::mem::replace(&mut is_stuck, true) && !error.is_full() {
                tracing::warn!(
                    error = error.with_cause(),
                    "cannot create the next log segment: retrying"
                );
            }
            continue;
        }
        (wanted, is_stuck) = (None, false);
        if done.send(made).is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tracing::{Event, Level, Subscriber};
    use tracing_subscriber::Layer;
    use tracing_subscriber::layer::{Context, SubscriberExt as _};

    use super::*;
    use crate::storage::log::state::State;
    use crate::storage::sim_disk::SimDisk;

    /// Counts warnings.
    struct Warnings(Arc<AtomicUsize>);

    impl<S: Subscriber> Layer<S> for Warnings {
        fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
            let is_warning = *event.metadata().level() <= Level::WARN;
            self.0.fetch_add(usize::from(is_warning), Ordering::Relaxed);
        }
    }

    #[test]
    fn a_segment_that_a_stopping_node_no_longer_needs_causes_no_warning() {
        let warnings = Arc::new(AtomicUsize::new(0));
        let counted = || {
            let (disk, shared) = (SimDisk::new(1), Arc::new(Shared::new(State::default())));
            let directory = Path::new("/log");
            disk.create_dir_all(directory).unwrap();
            let options = LogOptions::new(1, 1 << 20);
            let maker = Maker::new(Arc::new(disk.clone()), directory.to_path_buf(), &options, shared);
            let prepare = || {
                let (jobs, todo) = unbounded();
                let (done, made) = unbounded();
                let need = Need::Ahead {
                    current_bytes: 1 << 20,
                };
                let (number, entry_bytes) = (2, 0);
                jobs.send(Job::Prepare(Wanted {
                    number,
                    entry_bytes,
                    need,
                }))
                .unwrap();
                drop(jobs);
                run(&maker, &todo, &done);
                assert!(made.try_recv().is_err());
                warnings.load(Ordering::Relaxed)
            };
            assert_eq!(prepare(), 0);
            disk.run_out_of_descriptors(0, 1);
            assert_eq!(prepare(), 1, "other failures are still reported");
        };
        let subscriber = tracing_subscriber::registry().with(Warnings(Arc::clone(&warnings)));
        tracing::subscriber::with_default(subscriber, counted);
    }

    /// A start would take a missing segment between two others for damage.
    #[cfg(unix)]
    #[test]
    fn a_segment_that_could_not_be_removed_goes_before_the_next_one() {
        use crate::os::OsDisk;
        use crate::storage::log::state::Kept;

        let root = tempfile::tempdir().unwrap();
        let [directory, moved] = ["log", "moved"].map(|name| root.path().join(name));
        OsDisk.create_dir_all(&directory).unwrap();
        let create = |number| segment::create(&OsDisk, &directory, 1, number, 4_096, &mut |_| Ok(4_096));
        let [first, second, current] = [1, 2, 3].map(|number| create(number).unwrap());
        let mut state = State::default();
        state.segments.insert(3, Kept::new(current, 0));
        let shared = Arc::new(Shared::new(state));
        let maker = Maker::new(
            Arc::new(OsDisk),
            directory.clone(),
            &LogOptions::new(1, 1 << 20),
            shared,
        );

        std::fs::rename(&directory, &moved).unwrap();
        maker.remove(vec![first]);
        std::fs::rename(&moved, &directory).unwrap();
        maker.remove(vec![second]);
        assert_eq!(OsDisk.list(&directory).unwrap(), ["0000000000000003.wal"]);
    }

    #[cfg(unix)]
    #[test]
    fn a_failed_removal_spares_a_later_segment_with_the_same_number() {
        use crate::os::OsDisk;
        use crate::storage::log::state::Kept;

        let root = tempfile::tempdir().unwrap();
        let [directory, moved] = ["log", "moved"].map(|name| root.path().join(name));
        OsDisk.create_dir_all(&directory).unwrap();
        let create = |number| segment::create(&OsDisk, &directory, 1, number, 4_096, &mut |_| Ok(4_096));
        let [first, current, unused] = [1, 2, 3].map(|number| create(number).unwrap());
        let mut state = State::default();
        state.segments.insert(2, Kept::new(current, 0));
        let maker = Maker::new(
            Arc::new(OsDisk),
            directory.clone(),
            &LogOptions::new(1, 1 << 20),
            Arc::new(Shared::new(state)),
        );

        std::fs::rename(&directory, &moved).unwrap();
        maker.remove(vec![unused]);
        std::fs::rename(&moved, &directory).unwrap();
        let next = maker.make(Wanted::now(3, 0), &mut |_| Ok(4_096)).unwrap();
        maker.remove(vec![first]);
        assert!(next.path.exists());
        assert!(!segment::path(&directory, 1).exists());
    }

    #[test]
    fn a_segment_is_created_slowly_until_the_writer_waits_for_it() {
        let (writer, jobs) = unbounded();
        let mut todo = Todo {
            jobs: &jobs,
            postponed: VecDeque::new(),
            is_urgent: false,
        };
        let share = |part| Share { part, of: 100 };
        // The writer could soon need the segment.
        assert!(matches!(todo.pace(share(30), share(20)), Ok(URGENT_PART_BYTES)));
        assert!(matches!(todo.pace(share(40), share(20)), Ok(PART_BYTES)));
        // Jobs that arrive in a pause are kept.
        writer.send(Job::Remove(Vec::new())).unwrap();
        assert!(matches!(todo.pace(share(40), share(20)), Ok(PART_BYTES)));
        writer.send(Job::Hurry).unwrap();
        assert!(matches!(todo.pace(share(50), share(20)), Ok(PART_BYTES)));
        assert!(matches!(todo.pace(share(60), share(20)), Ok(URGENT_PART_BYTES)));
        assert!(matches!(todo.next(true), Ok(Job::Remove(_))));
        // A closed log does not wait for its next segment.
        todo.is_urgent = false;
        drop(writer);
        assert!(matches!(
            todo.pace(share(60), share(20)),
            Err(StorageError::Closed)
        ));
    }
}
