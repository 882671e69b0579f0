//! The election: one leader at a time, which every client can read.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::time::Duration;

use concord_core::ids::Revision;
use concord_core::key::Key;
use concord_core::mutant;
use concord_core::options::ReadPlan;
use futures::Stream;

use super::Observation;
use super::guard::{Guard, within};
use super::name::{Kind, Place};
use super::observer;
use super::wait_queue::Holder;
use super::waiter::LockRequest;
use crate::concord::{Concord, IntoValue};
use crate::error::{Error, ErrorKind};
use crate::limits::{OUTAGE_PROBE_TIMEOUT, RECIPE_RETRY_PAUSE};
use crate::txn::key;

/// # Elections
impl Concord {
    /// Returns an election with this name. This does not start a candidacy yet.
    ///
    /// ```
    /// # use concord_kv::{Concord, Config, Error};
    /// # async fn example(db: &Concord) -> Result<(), Error> {
    /// let election = db.election("scheduler");
    /// let leadership = election.campaign("10.0.0.1:4000").await?;
    /// let leader = election.leader().await?.expect("it was won just now");
    /// assert_eq!(leader.text(), Some("10.0.0.1:4000"));
    /// assert_eq!(leader.token, leadership.token());
    /// leadership.proclaim("10.0.0.1:4001").await?;
    /// leadership.resign().await?;
    /// assert_eq!(election.leader().await?, None);
    /// # Ok(())
    /// # }
    /// # let directory = std::env::temp_dir().join(format!("concord-doc-election-{}", std::process::id()));
    /// # tokio::runtime::Runtime::new().unwrap().block_on(async {
    /// #     let db = Concord::open(Config::at(&directory)).await.unwrap();
    /// #     example(&db).await.unwrap();
    /// #     db.shutdown().await.unwrap();
    /// # });
    /// # std::fs::remove_dir_all(directory).unwrap();
    /// ```
    pub fn election(&self, name: impl Into<String>) -> Election {
        Election {
            request: LockRequest::for_guard(self, Place::new(Kind::Election, name)),
        }
    }
}

/// An election in which this process can be a candidate: see [`Concord::election`].
#[derive(Clone, Debug)]
pub struct Election {
    request: LockRequest,
}

impl Election {
    /// Sets the time to live of a candidate's lease: how long others wait for a leader that has stopped. The default
    /// is 10 seconds.
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.request.ttl = ttl;
        self
    }

    /// Becomes a candidate and waits until it is elected. Other clients see `value` for the leader, such as its
    /// address. If you drop the future, the candidate withdraws.
    ///
    /// # Errors
    ///
    /// Those of [`Lock::acquire`](super::Lock::acquire); `invalid_value`, `value_too_large`.
    pub async fn campaign(&self, value: impl IntoValue) -> Result<Leadership, Error> {
        let request = LockRequest {
            value: value.into_value(),
            ..self.request.clone()
        };
        let waiter = request.wait_alone().await?;
        Ok(Leadership(Guard::new(waiter)))
    }

    /// Becomes a candidate for up to this time. Returns `None` if it was not elected in time. Errors are those of
    /// [`Election::campaign`].
    pub async fn campaign_within(
        &self,
        patience: Duration,
        value: impl IntoValue,
    ) -> Result<Option<Leadership>, Error> {
        within(patience, self.campaign(value)).await
    }

    /// Runs `work` whenever this process leads, until `work` returns. Then it resigns and returns that result.
    ///
    /// If the leadership is lost, the future of `work` is dropped at its next wait, and this process becomes a
    /// candidate again. The same happens if `work` fails after the loss, as a fenced write does. While the cluster has
    /// no quorum, the candidate continues to try. If you drop the future, it withdraws or resigns.
    ///
    /// An error that an outage has caused also starts a new term. That is the case if the last failed request of `work`
    /// had an error such as `timeout`, `no_quorum` or `outcome_unknown` within the last ten seconds, or if the cluster
    /// does not answer within a second after the error.
    ///
    /// Each term runs a new clone of `work`. Share state between terms through a reference or an `Arc`.
    ///
    /// Another leader can start before `work` reaches its next wait. Use [`Guard::txn`] for writes that must not come
    /// late.
    ///
    /// ```no_run
    /// # async fn example(db: concord_kv::Concord) {
    /// tokio::spawn(db.election("dispatcher").run("10.0.0.1:4000", async |leader| {
    ///     for round in 1..=1_000 {
    ///         leader.put("dispatch:round", round).await?;
    ///     }
    ///     Ok::<_, concord_kv::Error>(())
    /// }));
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Any other error of `work`, which is also logged. `shutting_down` after [`Concord::shutdown`]. Those of
    /// [`Election::campaign`] that a retry cannot overcome, such as `forbidden`.
    pub async fn run<T, E: From<Error>>(
        self,
        value: impl IntoValue,
        // With `AsyncFnMut`, the compiler cannot prove that the future is `Send` if the closure borrows anything.
        work: impl AsyncFnOnce(&Leadership) -> Result<T, E> + Clone,
    ) -> Result<T, E> {
        let (value, concord) = (value.into_value()?, &self.request.concord);
        let name = self.request.place.as_ref().map_or("", Place::name);
        loop {
            match self.campaign(value.clone()).await {
                Ok(leadership) => {
                    let (work, working) = (work.clone(), concord.delay_release());
                    let term = async {
                        let (done, outage) = concord.with_last_outage(work(&leadership)).await;
                        (done.is_ok() || self.is_failure_final(&leadership, outage).await).then_some(done)
                    };
                    let done = tokio::select! {
                        biased;
                        // The work does not continue after a loss that is known.
                        () = leadership.lost() => None,
                        done = term => done,
                    };
                    drop(working);
                    if let Some(done) = done {
                        if done.is_err() {
                            concord.log_end(
                                "a campaign",
                                &name,
                                &"the work of the leader has returned an error",
                            );
                        }
                        // If this fails, the lease expires.
                        drop(leadership.resign().await);
                        return done;
                    }
                }
                // Another client has removed this candidate.
                Err(error) if error.kind() == ErrorKind::LeaseNotFound => {}
                Err(error) if concord.is_passing(&error) => concord.log_retry("a campaign", &error),
                Err(error) => {
                    concord.log_end("a campaign", &name, &error);
                    return Err(error.into());
                }
            }
            tokio::time::sleep(RECIPE_RETRY_PAUSE).await;
        }
    }

    /// Returns whether neither an outage nor the loss of the leadership explains a failure of the work. Waits until
    /// the cluster answers, so that the leader can then resign.
    async fn is_failure_final(&self, leadership: &Leadership, outage: Option<Error>) -> bool {
        let (concord, began) = (&self.request.concord, tokio::time::Instant::now());
        let leader = concord.patiently(|| self.leader()).await;
        // The request that has failed may belong to another task of the work.
        let slow = || Error::new(ErrorKind::Timeout, "the cluster did not answer in time");
        if let Some(outage) = outage.or_else(|| (began.elapsed() >= OUTAGE_PROBE_TIMEOUT).then(slow)) {
            concord.log_retry("the work of a leader", &outage);
            return false;
        }
        matches!(leader, Ok(Some(leader)) if leader.token == leadership.token())
    }

    /// Returns the current leader. Errors are those of [`Concord::get`].
    pub async fn leader(&self) -> Result<Option<Holder>, Error> {
        Ok(self.request.line().await?.into_first())
    }

    /// Returns the leader and the other candidates, in order. Errors are those of [`Concord::get`].
    pub async fn candidates(&self) -> Result<Vec<Holder>, Error> {
        Ok(self.request.line().await?.holders)
    }

    /// Returns a stream of leaders: the current one, and a new item when the leader or its value changes, or when
    /// there is no leader. The stream ends after its first error. It may skip a leader that was in office only
    /// briefly.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path())).await?;
    /// let mut leaders = db.election("scheduler").watch()?;
    /// while let Some(leader) = leaders.next().await {
    ///     match leader? {
    ///         Some(leader) => println!("{:?} leads since {}", leader.text(), leader.token),
    ///         None => println!("there is no leader"),
    ///     }
    ///     # break;
    /// }
    /// # db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// `invalid_request` for an invalid name. Later, the stream can return the errors of [`Concord::get`] and
    /// [`Concord::watch`].
    pub fn watch(&self) -> Result<Observation<Option<Holder>>, Error> {
        self.watch_with(self.request.concord.read_plan())
    }

    /// Does the same as [`Election::watch`] with these read options: for interfaces.
    #[doc(hidden)]
    pub fn watch_with(&self, plan: ReadPlan) -> Result<Observation<Option<Holder>>, Error> {
        let place = self.request.place.clone()?;
        Ok(observer::observe(
            self.request.concord.clone(),
            place,
            plan,
            first,
        ))
    }

    /// Does the same as [`Election::watch`], but the stream must be pinned.
    ///
    /// # Errors
    ///
    /// Those of [`Election::watch`].
    pub fn observe(
        &self,
    ) -> Result<impl Stream<Item = Result<Option<Holder>, Error>> + Send + 'static, Error> {
        self.watch()
    }
}

/// Returns the leader among the candidates.
fn first(candidates: &BTreeMap<Key, Holder>) -> Option<Holder> {
    candidates
        .values()
        .min_by_key(|candidate| candidate.token)
        .cloned()
}

/// A won election. It is a [`Guard`], which can fence the writes of the leader.
#[derive(Debug)]
#[must_use = "dropping this value resigns the leadership"]
pub struct Leadership(Guard);

impl Leadership {
    /// Changes the value that others see for the leader, only if this process is still the leader.
    ///
    /// # Errors
    ///
    /// `condition_failed` if this process is no longer the leader; otherwise those of [`Concord::put`].
    pub async fn proclaim(&self, value: impl IntoValue) -> Result<Revision, Error> {
        let put = key(self.key()).put(value).lease(self.lease());
        let txn = if mutant!("deposed-leader-proclaims") {
            self.concord().txn()
        } else {
            self.txn()
        };
        Ok(txn.then(put).await?.revision)
    }

    /// Resigns immediately. Errors are those of [`Guard::release`].
    ///
    /// # Errors
    ///
    /// Those of [`Guard::release`].
    pub async fn resign(self) -> Result<(), Error> {
        self.0.release().await
    }
}

impl Deref for Leadership {
    type Target = Guard;

    fn deref(&self) -> &Guard {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use tokio::sync::mpsc;

    use super::*;
    use crate::Config;

    async fn open() -> (Concord, Election) {
        let config = Config::temporary().request_timeout(Duration::from_secs(60));
        let db = Concord::open(config).await.unwrap();
        let election = db.election("e").ttl(Duration::from_secs(600));
        (db, election)
    }

    #[tokio::test]
    async fn work_is_cancelled_at_a_loss_and_runs_again_until_the_shutdown() {
        let (db, election) = open().await;
        let (sender, mut terms) = mpsc::channel(1);
        let running = tokio::spawn(election.run("me", async move |leader| {
            let (_alive, cancelled) = tokio::sync::oneshot::channel::<()>();
            sender.send((leader.fence(), cancelled)).await.unwrap();
            std::future::pending::<Result<(), Error>>().await
        }));
        let (first, cancelled) = terms.recv().await.unwrap();
        db.delete(&first.key).await.unwrap();
        cancelled.await.unwrap_err();
        assert!(terms.recv().await.unwrap().0.token > first.token);
        db.shutdown().await.unwrap();
        assert_eq!(running.await.unwrap().unwrap_err().code(), "shutting_down");
    }

    #[tokio::test]
    async fn only_the_error_of_a_leader_ends_a_campaign() {
        let (db, election) = open().await;
        let (handle, candidate) = (db.clone(), election.clone());
        let running = tokio::spawn(async move {
            let terms = AtomicU32::new(0);
            let ended = candidate.run("me", async |leader| {
                if terms.fetch_add(1, Ordering::Relaxed) == 0 {
                    handle.delete(leader.key()).await?;
                    return Err(Error::invalid_request("after the loss"));
                }
                leader.put("", "x").await
            });
            (ended.await.unwrap_err().code(), terms.load(Ordering::Relaxed))
        });
        assert_eq!(running.await.unwrap(), ("invalid_key", 2));
        assert_eq!(election.leader().await.unwrap(), None, "it has resigned");
        let invalid = db.election("").run("me", async |_| Ok::<_, Error>(())).await;
        assert_eq!(invalid.unwrap_err().code(), "invalid_request");
        db.shutdown().await.unwrap();
    }
}
