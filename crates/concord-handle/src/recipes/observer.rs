//! Follows the keys of a name, and reports whole states: the leader of an election, or the instances of a service.
//!
//! A few changes give one state each, at once. Each state uses up a part of a credit, which only the time spent waiting for
//! changes refills. Without credit, the observer first applies all changes that arrive within a short time. So a burst gives
//! about ten states a second, and a slow reader gets the present state instead of every outdated one.

use std::collections::BTreeMap;
use std::time::Duration;

use concord_core::ids::Revision;
use concord_core::key::Key;
use concord_core::options::{ReadConsistency, ReadPlan};
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use tokio::time::{Instant, timeout_at};

use super::Observation;
use super::name::Place;
use super::wait_queue::{Holder, WaitQueue};
use crate::concord::Concord;
use crate::concord::background::is_history_lost;
use crate::error::Error;
use crate::limits::{OBSERVER_BURST, OBSERVER_INTERVAL};
use crate::watch::{WatchBatch, Watcher};

/// The clients of a name, by their keys.
pub(super) type Holders = BTreeMap<Key, Holder>;

/// Returns a stream of the results of `look` for the keys of a name: the current result, and new ones after changes.
pub(super) fn observe<T: Clone + PartialEq + Send + 'static>(
    concord: Concord,
    place: Place,
    plan: ReadPlan,
    look: fn(&Holders) -> T,
) -> Observation<T> {
    let states = with_revisions(concord, place, plan, look);
    Observation(states.map_ok(|(_, state)| state).boxed())
}

/// Does the same as [`observe`], but on a remote handle, `eventual` applies only to the first state. The stream so begins
/// without a quorum, and still leaves a node that is cut off.
pub(super) fn observe_current<T: Clone + PartialEq + Send + 'static>(
    concord: Concord,
    place: Place,
    plan: ReadPlan,
    look: fn(&Holders) -> T,
) -> Observation<T> {
    let mut observer = Observer::new(concord, place, plan, look);
    if observer.concord.is_remote() && plan.consistency == ReadConsistency::Eventual {
        observer.later_consistency = ReadConsistency::Leader;
    }
    Observation(observer.states().map_ok(|(_, state)| state).boxed())
}

/// Does the same as [`observe`], and adds the revision of each state.
pub(super) fn with_revisions<T: Clone + PartialEq + Send + 'static>(
    concord: Concord,
    place: Place,
    plan: ReadPlan,
    look: impl Fn(&Holders) -> T + Send + 'static,
) -> BoxStream<'static, Result<(Revision, T), Error>> {
    Observer::new(concord, place, plan, look).states()
}

struct Observer<T, L> {
    concord: Concord,
    place: Place,
    /// For the first state.
    plan: ReadPlan,
    /// For the changes, and for a state that is read again.
    later_consistency: ReadConsistency,
    following: Option<Following>,
    look: L,
    reported: Option<T>,
    credit: Duration,
}

impl<T: Clone + PartialEq + Send + 'static, L: Fn(&Holders) -> T + Send + 'static> Observer<T, L> {
    fn new(concord: Concord, place: Place, plan: ReadPlan, look: L) -> Self {
        Self {
            concord,
            place,
            plan,
            later_consistency: plan.consistency,
            following: None,
            look,
            reported: None,
            credit: OBSERVER_INTERVAL * OBSERVER_BURST,
        }
    }

    fn states(self) -> BoxStream<'static, Result<(Revision, T), Error>> {
        let states = stream::try_unfold(self, |mut observer| async move {
            let seen = observer.next().await?;
            Ok(Some((seen, observer)))
        });
        states.boxed()
    }

    async fn next(&mut self) -> Result<(Revision, T), Error> {
        let asked = Instant::now();
        let not_before = asked + OBSERVER_INTERVAL.saturating_sub(self.credit);
        loop {
            self.advance(not_before).await?;
            let Some(following) = &self.following else {
                continue;
            };
            let seen = (self.look)(&following.holders);
            if self.reported.as_ref() == Some(&seen) {
                continue;
            }
            let credit = (self.credit + asked.elapsed()).min(OBSERVER_INTERVAL * OBSERVER_BURST);
            self.credit = credit.saturating_sub(OBSERVER_INTERVAL);
            self.reported = Some(seen.clone());
            return Ok((following.revision, seen));
        }
    }

    /// Applies the next changes, or reads the keys again.
    async fn advance(&mut self, not_before: Instant) -> Result<(), Error> {
        let (concord, place, plan) = (&self.concord, &self.place, self.plan);
        let later = self.later_consistency;
        match &mut self.following {
            None if self.reported.is_none() => {
                if later != plan.consistency {
                    concord.prefer_node_with_cluster().await;
                }
                self.following = begin(concord, place, plan, later).await?;
            }
            // A stream that has started outlasts an outage, as its watch does.
            None => {
                let plan = ReadPlan::new(later, plan.timeout);
                self.following = concord
                    .through_outages(|| begin(concord, place, plan, later))
                    .await?;
            }
            Some(following) => match following.apply_until(not_before).await {
                Ok(true) => {}
                Err(error) if !is_history_lost(&error) => return Err(error),
                Ok(false) | Err(_) => self.following = None,
            },
        }
        Ok(())
    }
}

/// The keys of a name, and the watch that continues them.
struct Following {
    holders: Holders,
    revision: Revision,
    watcher: Watcher,
}

impl Following {
    /// Applies the next revision, and all further ones that arrive before `until`. Returns `false` if the watch has ended.
    async fn apply_until(&mut self, until: Instant) -> Result<bool, Error> {
        let mut is_complete = false;
        while !is_complete || Instant::now() < until {
            let next = match is_complete {
                true => timeout_at(until, self.watcher.next()).await,
                false => Ok(self.watcher.next().await),
            };
            let Ok(next) = next else { break };
            let Some(batch) = next.transpose()? else {
                return Ok(false);
            };
            is_complete = batch.is_complete();
            self.apply(batch);
        }
        Ok(true)
    }

    fn apply(&mut self, batch: WatchBatch) {
        self.revision = batch.position.revision();
        for event in batch.events {
            match event.record {
                Some(record) => self.holders.insert(event.key, Holder::new(record)),
                None => self.holders.remove(&event.key),
            };
        }
    }
}

/// Returns `None` if the keys must be read again.
async fn begin(
    concord: &Concord,
    place: &Place,
    plan: ReadPlan,
    of_changes: ReadConsistency,
) -> Result<Option<Following>, Error> {
    let cluster_changes = concord.cluster_changes();
    let line = WaitQueue::seen(concord, place, plan).await?;
    let watch = concord.watch().prefix(place.prefix()).consistency(of_changes);
    match watch.from_revision(line.revision.next()).await {
        Ok(_) if concord.cluster_changes() != cluster_changes => Ok(None),
        Ok(watcher) => Ok(Some(Following {
            revision: line.revision,
            holders: by_key(line),
            watcher,
        })),
        Err(error) if is_history_lost(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

pub(super) fn by_key(line: WaitQueue) -> Holders {
    let holders = line.holders.into_iter();
    holders.map(|holder| (holder.key.clone(), holder)).collect()
}
