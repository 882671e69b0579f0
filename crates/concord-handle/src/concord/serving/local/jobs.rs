//! Finds a job by its id.
//!
//! The key of a job's state begins with a due time or a lease, so its id does not lead to it. A node therefore keeps an
//! index in memory for each queue in which a job was looked up. The index is derived from the keys and their changes, so
//! it is right whichever release has written them (ADR 130).

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use concord_auth::Read;
use concord_core::Store;
use concord_core::ids::Revision;
use concord_core::key::{Key, check_key};
use concord_core::machine::Machine as _;
use concord_core::options::ReadPlan;
use concord_core::txn::Keys;
use concord_core::view::{Direction, ReadView};
use concord_node::WeakNode;
use concord_query::queue::{AT_ONCE, DEAD, JOB, QueueKeys, RUNNING, WAITING};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::Local;
use crate::answer::Answer;
use crate::concord::background::Background;
use crate::error::{Error, ErrorKind};

/// The parts whose keys have a number before the id. A part comes before one that is its prefix.
const PARTS: [&str; 3] = [AT_ONCE, WAITING, RUNNING];
/// The most revisions that a lookup applies on a thread of the runtime.
const INLINE_REVISIONS_MAX: u64 = 64;
/// How often the index applies new changes without a lookup, so that compaction does not overtake it.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);

/// The index of a node.
#[derive(Default)]
pub(in crate::concord) struct JobIndex {
    /// The state that the index shows.
    cluster: Option<u128>,
    revision: Revision,
    /// The queues by the prefix of their keys. None of them is empty.
    queues: HashMap<Box<[u8]>, Jobs>,
    /// The task that applies new changes.
    follower: Option<JoinHandle<()>>,
}

/// The waiting and running jobs of a queue.
struct Jobs {
    keys: QueueKeys,
    hasher: RandomState,
    /// The hash of an id, and the number in its key. The lowest two bits of the hash are the position in [`PARTS`].
    entries: BTreeSet<(u64, u64)>,
}

impl Jobs {
    fn read(view: &ReadView, keys: &QueueKeys) -> Self {
        let mut jobs = Self {
            keys: keys.clone(),
            hasher: RandomState::new(),
            entries: BTreeSet::new(),
        };
        let ranges = [WAITING, RUNNING].map(|part| keys.range(part));
        let records = ranges
            .iter()
            .flat_map(|range| view.records(range, Direction::Ascending));
        jobs.entries = records.filter_map(|record| jobs.entry(record.key())).collect();
        jobs
    }

    fn hash(&self, id: &str) -> u64 {
        self.hasher.hash_one(id) << 2
    }

    fn entry(&self, key: &[u8]) -> Option<(u64, u64)> {
        let (position, part) = (0..)
            .zip(PARTS)
            .find(|(_, part)| self.keys.rest(part, key).is_some())?;
        let (number, id) = self.keys.parse(if part == AT_ONCE { WAITING } else { part }, key);
        Some((self.hash(id) | position, number))
    }

    fn find(&self, view: &ReadView, id: &str) -> Option<String> {
        let hash = self.hash(id);
        let mut found = self.entries.range((hash, 0)..=(hash | 3, u64::MAX));
        found.find_map(|(hash, number)| {
            let part = PARTS.get(usize::try_from(hash & 3).ok()?)?;
            // Another id can have the same hash.
            Some(self.keys.numbered(part, *number, id)).filter(|key| view.contains_key(key.as_bytes()))
        })
    }
}

impl JobIndex {
    /// Applies the changes up to a view. If they are not known, it forgets all queues.
    fn catch_up(&mut self, cluster: Option<u128>, view: &ReadView) {
        let continues =
            cluster == self.cluster && view.revision() >= self.revision && !self.queues.is_empty();
        match view.changes(self.revision).ok().filter(|_| continues) {
            Some(changes) => changes.for_each(|change| self.apply(change.key(), change.kind().is_removal())),
            None => self.queues = HashMap::new(),
        }
        self.queues.retain(|_, jobs| !jobs.entries.is_empty());
        (self.cluster, self.revision) = (cluster, view.revision());
    }

    fn apply(&mut self, key: &[u8], is_removal: bool) {
        let prefix = key.split_inclusive(|byte| *byte == b'#').next();
        if let Some(jobs) = self.queues.get_mut(prefix.unwrap_or_default())
            && let Some(entry) = jobs.entry(key)
        {
            match is_removal {
                true => jobs.entries.remove(&entry),
                false => jobs.entries.insert(entry),
            };
        }
    }

    /// Returns the key of the state of a job. `Err`: the queue must be read first.
    fn find(&self, view: &ReadView, keys: &QueueKeys, id: &str) -> Result<Option<String>, Unindexed> {
        let dead = keys.of(DEAD, id);
        if view.contains_key(dead.as_bytes()) {
            return Ok(Some(dead));
        }
        if !view.contains_key(keys.of(JOB, id).as_bytes()) {
            return Ok(None);
        }
        let jobs = self.queues.get(keys.prefix().as_bytes());
        jobs.and_then(|jobs| jobs.find(view, id))
            .map(Some)
            .ok_or(Unindexed)
    }

    fn read_and_find(&mut self, view: &ReadView, keys: &QueueKeys, id: &str) -> Option<String> {
        let jobs = Jobs::read(view, keys);
        let found = jobs.find(view, id);
        if !jobs.entries.is_empty() {
            self.queues.insert(keys.prefix().as_bytes().into(), jobs);
        }
        found
    }
}

/// The index does not have a job whose value exists.
struct Unindexed;

type Located = Result<Answer<Option<Key>>, Error>;

fn located(view: &ReadView, key: Option<String>) -> Located {
    Ok(Answer::new(
        key.map(Key::new).transpose()?,
        view.revision(),
        view.now(),
    ))
}

impl Local {
    fn job_index(&self) -> &Mutex<JobIndex> {
        &self.handle_state::<Background>().job_index
    }

    /// Needs `read` for all keys of the queue.
    pub(in crate::concord) async fn locate_job(&self, plan: ReadPlan, queue: String, id: String) -> Located {
        check_key(queue.as_bytes())?;
        let (deadline, keys) = (Instant::now() + plan.timeout, QueueKeys::new(&queue));
        let all = [Keys::Range(keys.range(""))];
        let seen = self.view(all, |all| Read::Whole(all), &plan).await?;
        if let Some(located) = self.locate_inline(&keys, &id) {
            return located;
        }
        let (node, runtime) = (self.clone(), Handle::current());
        let search = move || node.locate(&keys, &id, &runtime);
        self.running().searching(seen.search(deadline), search).await?
    }

    /// Answers if that takes only a moment.
    fn locate_inline(&self, keys: &QueueKeys, id: &str) -> Option<Located> {
        let (mut index, node) = (self.job_index().try_lock()?, self.service().node());
        // Under the lock, the latest view is not older than the index.
        let view = &node.published().view;
        let behind = view.revision().get().checked_sub(index.revision.get())?;
        if !Store::has_data(view) || behind > INLINE_REVISIONS_MAX && !index.queues.is_empty() {
            return None;
        }
        index.catch_up(node.cluster_id(), view);
        Some(located(view, index.find(view, keys, id).ok()?))
    }

    fn locate(&self, keys: &QueueKeys, id: &str, runtime: &Handle) -> Located {
        let (mut index, node) = (self.job_index().lock(), self.service().node());
        let view = &node.published().view;
        if !Store::has_data(view) {
            return Err(Error::new(ErrorKind::NotReady, "this node is loading a snapshot"));
        }
        index.catch_up(node.cluster_id(), view);
        if index.follower.as_ref().is_none_or(JoinHandle::is_finished) {
            index.follower = Some(runtime.spawn(follow(self.downgrade())));
        }
        let found = index.find(view, keys, id);
        located(
            view,
            found.unwrap_or_else(|Unindexed| index.read_and_find(view, keys, id)),
        )
    }
}

/// Keeps the index up to date until it is empty.
async fn follow(node: WeakNode) {
    loop {
        tokio::time::sleep(FOLLOW_INTERVAL).await;
        let Some(node) = node.upgrade().map(Local) else {
            return;
        };
        let own = node.clone();
        let step = move || {
            let (mut index, raft) = (own.job_index().lock(), own.service().node());
            index.catch_up(raft.cluster_id(), &raft.published().view);
            if index.queues.is_empty() {
                index.follower = None;
            }
            index.follower.is_some()
        };
        if !node.running().blocking(step).await.unwrap_or(false) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::link::open;

    /// A queue is read once. After that, only its changes are applied.
    #[tokio::test]
    async fn the_index_follows_moves_and_is_dropped_with_its_last_job() {
        let db = open().await;
        let (queue, local) = (db.queue::<u32>("q"), db.local().unwrap());
        let hashes = || {
            let index = local.job_index().lock();
            Vec::from_iter(
                index
                    .queues
                    .values()
                    .map(|jobs| (jobs.hash("a"), jobs.entries.len())),
            )
        };
        queue.enqueue(&1).id("a").await.unwrap();
        assert!(queue.get("absent").await.unwrap().is_none() && hashes().is_empty());
        queue.get("a").await.unwrap().unwrap();
        let first = hashes()[0].0;
        for hours in 1..100 {
            let delay = std::time::Duration::from_hours(hours);
            queue.enqueue(&1).id("a").after(delay).replace().await.unwrap();
            queue.enqueue(&1).id(hours).await.unwrap();
        }
        queue.get("99").await.unwrap().unwrap();
        assert_eq!(hashes(), [(first, 100)]);

        // Compaction overtakes the index.
        db.delete("@queue:q#job#a").await.unwrap();
        queue.enqueue(&2).id("late").await.unwrap();
        db.compact(db.revision()).await.unwrap();
        queue.get("late").await.unwrap().unwrap();

        db.txn()
            .then(crate::txn::prefix("@queue:").delete())
            .await
            .unwrap();
        assert!(queue.get("late").await.unwrap().is_none() && hashes().is_empty());
        db.shutdown().await.unwrap();
    }
}
