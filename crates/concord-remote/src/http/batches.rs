//! Carries calls over HTTP, and lets concurrent calls share a request.
//!
//! ```text
//!   calls ─▶ the queue of one endpoint and token ─▶ a free turn takes all that wait ─▶ one request ─▶ frames
//! ```
//!
//! A lone call finds a free turn, and is sent at once. A request gives up its turn when it is answered, or after a
//! moment, so that a slow call does not delay later ones. A watch and a large call have a request of their own.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use concord_core::error::{Error, ErrorKind};
use futures::future::{Fuse, FusedFuture as _, FutureExt as _};
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};
use tokio::sync::oneshot;
use tokio::time::{Instant, Sleep};

use super::exchange::{Batch, Exchange};
use super::route::Route;
use super::{Client, ClientError, IDLE_MAX};
use crate::api::calls::{BATCH_BYTES_MAX, BATCH_CALLS_MAX, CALL_HEAD_BYTES};
use crate::observed::Observed;
use crate::{Attempt, Delivery, Link};

/// The number of requests of one queue behind which calls wait. With two, the node works while the client does.
const TURNS: usize = 2;
/// How long a request keeps its turn, for each open request of its queue. This also limits how fast the connections to
/// a silent node grow.
const TURN_TIME: Duration = Duration::from_millis(2);
/// The fewest calls for which a second request is worth its cost.
const SHARE_MIN: usize = 24;
/// The largest number of calls in a queue.
const QUEUED_MAX: usize = 65_536;

/// How long a request runs before its callers learn that it is slow.
const PROMPT_TIME: Duration = Duration::from_millis(20);
/// The open requests and the waiting calls of a queue up to which a call is taken within a moment.
const PROMPT_OPEN_MAX: usize = 8;
const PROMPT_WAITING_MAX: usize = 4 * BATCH_CALLS_MAX;

/// The first news of a call.
pub(crate) type Prompt = oneshot::Receiver<Step>;

/// News of a call.
pub(crate) enum Step {
    Done(Outcome),
    /// The request is slow. The caller now needs a timer.
    Later(Prompt),
}

impl Step {
    /// Returns the outcome of a call that has had this news. `None`: its request has ended without an answer.
    pub(crate) fn deliveries(mut step: Option<Self>) -> BoxStream<'static, Outcome> {
        let outcome = async move {
            loop {
                match step? {
                    Self::Done(outcome) => return Some(outcome),
                    Self::Later(next) => step = next.await.ok(),
                }
            }
        };
        stream::once(outcome).filter_map(std::future::ready).boxed()
    }
}

type Outcome = Result<Delivery, ClientError>;
/// The index of an endpoint, and a token.
type Target = (usize, Option<Arc<str>>);

/// The link of a [`Client`].
pub(crate) struct HttpLink {
    client: Client,
    observed: Arc<Observed>,
    /// A connection works only while the runtime that has opened it runs, so each runtime has its own.
    pools: Mutex<Vec<(Id, Instant, Arc<Pool>)>>,
}

/// The connections and queues of one runtime.
struct Pool {
    client: Client,
    observed: Arc<Observed>,
    /// The connections to each endpoint. Removing an entry closes them, each after its current request.
    connections: Mutex<BTreeMap<usize, Arc<Route>>>,
    /// A queue exists while it has calls or open requests.
    queues: Mutex<BTreeMap<Target, Queue>>,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Waiting>,
    /// The turns that are taken.
    turns: usize,
    /// Whether a turn is about to take the waiting calls.
    is_called: bool,
    /// The requests that have not ended.
    open: usize,
}

struct Waiting {
    attempt: Attempt,
    since: Instant,
    caller: oneshot::Sender<Step>,
}

impl HttpLink {
    pub(crate) fn new(client: Client) -> Self {
        Self {
            client,
            observed: Arc::default(),
            pools: Mutex::default(),
        }
    }

    pub(crate) const fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) fn observed(&self) -> Arc<Observed> {
        Arc::clone(&self.observed)
    }

    /// Lets later requests to this endpoint open new connections.
    pub(crate) fn disconnect(&self, endpoint: usize) {
        for (.., pool) in self.pools.lock().iter() {
            pool.connections.lock().remove(&endpoint);
        }
    }

    /// Queues a call whose first news arrives within a fraction of a second, whatever the server does. Returns `None`
    /// and sends nothing if that is not certain.
    pub(crate) fn send_prompt(&self, attempt: Attempt, now: Instant) -> Option<Prompt> {
        if is_alone(&attempt) {
            return None;
        }
        let has_room =
            |queue: &Queue| queue.open <= PROMPT_OPEN_MAX && queue.waiting.len() < PROMPT_WAITING_MAX;
        self.with_pool(now, |pool| pool.push(attempt, now, has_room))
    }

    fn with_pool<T>(&self, now: Instant, work: impl FnOnce(&Arc<Pool>) -> T) -> T {
        let (runtime, mut pools) = (Handle::current().id(), self.pools.lock());
        if let Some((_, used, pool)) = pools.iter_mut().find(|(id, ..)| *id == runtime) {
            *used = now;
            return work(pool);
        }
        pools.retain(|(_, used, _)| now.saturating_duration_since(*used) < IDLE_MAX);
        let pool = Arc::new(Pool {
            client: self.client.clone(),
            observed: self.observed(),
            connections: Mutex::default(),
            queues: Mutex::default(),
        });
        let done = work(&pool);
        pools.push((runtime, now, pool));
        done
    }
}

/// Whether a call needs a request of its own.
fn is_alone(attempt: &Attempt) -> bool {
    attempt.is_watch || 1 + CALL_HEAD_BYTES + attempt.call.len() > BATCH_BYTES_MAX
}

impl Link for HttpLink {
    fn send(&self, attempt: Attempt) -> BoxStream<'static, Outcome> {
        let now = Instant::now();
        let sent = self.with_pool(now, |pool| {
            if is_alone(&attempt) {
                return Ok(Arc::clone(pool).send_alone(attempt));
            }
            let first = pool.push(attempt, now, |queue| queue.waiting.len() < QUEUED_MAX);
            first
                .map(|first| Step::deliveries(Some(Step::Later(first))))
                .ok_or_else(|| {
                    let message = format!("{QUEUED_MAX} calls of this handle are waiting");
                    ClientError::reported(String::new(), &Error::new(ErrorKind::Overloaded, message))
                })
        });
        sent.unwrap_or_else(|error| stream::iter([Err(error)]).boxed())
    }
}

impl Pool {
    async fn begin(&self, (at, token): &Target, batch: Batch) -> Result<Exchange, ClientError> {
        let endpoint = self
            .client
            .endpoints
            .get(*at)
            .ok_or_else(ClientError::no_endpoint)?;
        let open = || Arc::new(Route::new(&self.client, endpoint));
        let route = Arc::clone(self.connections.lock().entry(*at).or_insert_with(open));
        let exchange = Exchange::begin(&route, token.as_deref(), batch).await?;
        if let Some((id, revision)) = exchange.cluster()
            && self.observed.saw_cluster(id, revision)
        {
            // Older connections may still lead to the other cluster.
            self.connections.lock().clear();
        }
        Ok(exchange)
    }

    fn send_alone(self: Arc<Self>, attempt: Attempt) -> BoxStream<'static, Outcome> {
        let answers = async move {
            let mut batch = Batch::new();
            batch.push(0, &attempt, Duration::ZERO);
            let exchange = self.begin(&(attempt.endpoint, attempt.token), batch).await?;
            Ok::<_, ClientError>(stream::try_unfold(exchange, |mut exchange| async move {
                Ok(exchange.next().await?.map(|(_, delivery)| (delivery, exchange)))
            }))
        };
        stream::once(answers).try_flatten().boxed()
    }

    /// Adds a call to its queue, if that has room.
    fn push(
        self: &Arc<Self>,
        attempt: Attempt,
        since: Instant,
        has_room: impl FnOnce(&Queue) -> bool,
    ) -> Option<Prompt> {
        let (caller, first) = oneshot::channel();
        self.change(&(attempt.endpoint, attempt.token.clone()), |queue| {
            has_room(queue).then(|| {
                queue.waiting.push_back(Waiting {
                    attempt,
                    since,
                    caller,
                })
            })
        })?;
        Some(first)
    }

    /// Changes a queue, and then starts a request if calls wait and a turn is free.
    fn change<T>(self: &Arc<Self>, target: &Target, change: impl FnOnce(&mut Queue) -> T) -> T {
        let mut queues = self.queues.lock();
        let queue = queues.entry(target.clone()).or_default();
        let changed = change(queue);
        if !queue.waiting.is_empty() && !queue.is_called && queue.turns < TURNS {
            (queue.is_called, queue.turns, queue.open) = (true, queue.turns + 1, queue.open + 1);
            let request = Arc::clone(self).request(target.clone(), queue.open);
            drop(queues);
            tokio::spawn(request);
        } else if queue.open == 0 {
            queues.remove(target);
        }
        changed
    }

    /// Uses one turn. `open` is the number of open requests of the queue, with this one.
    #[expect(
        clippy::manual_async_fn,
        reason = "the compiler cannot infer `Send` for a task that starts its successor"
    )]
    fn request(self: Arc<Self>, target: Target, open: usize) -> impl Future<Output = ()> + Send {
        async move {
            if open > 1 {
                // Under load, the tasks that are ready add their calls first.
                tokio::task::yield_now().await;
            }
            let (batch, mut callers) = self.change(&target, Queue::take);
            let is_shared = callers.0.len() > 1;
            let mut exchange = pin!(self.exchange(&target, batch, &mut callers));
            let turn = TURN_TIME * u32::try_from(open).unwrap_or(u32::MAX);
            let is_slow = tokio::time::timeout(turn, &mut exchange).await.is_err();
            if is_slow {
                self.change(&target, |queue| queue.turns -= 1);
                exchange.await;
            }
            if is_shared {
                // The callers that were answered send their next calls together.
                tokio::task::yield_now().await;
            }
            self.change(&target, |queue| {
                queue.turns -= usize::from(!is_slow);
                queue.open -= 1;
            });
        }
    }

    /// Sends a batch and hands out the answers. Ends the request if no caller waits any more.
    async fn exchange(&self, target: &Target, batch: Batch, callers: &mut Callers) {
        let mut slow = pin!(tokio::time::sleep(PROMPT_TIME).fuse());
        let failure = async {
            let mut frames = match callers
                .unless_gone(self.begin(target, batch), slow.as_mut())
                .await?
            {
                Ok(frames) => frames,
                Err(error) => return Some(error),
            };
            loop {
                match callers.unless_gone(frames.next(), slow.as_mut()).await? {
                    Ok(answer) => {
                        let (id, delivery) = answer?;
                        let Some(caller) = callers.take(id) else {
                            return Some(frames.unreadable("no call has its id"));
                        };
                        let _ = caller.send(Step::Done(Ok(delivery)));
                    }
                    Err(error) => return Some(error),
                }
            }
        };
        let failure = failure.await;
        for (caller, error) in callers.0.drain(..).flatten().zip(failure.iter().cycle()) {
            let _ = caller.send(Step::Done(Err(error.clone())));
        }
    }
}

impl Queue {
    /// Takes the calls that fit into one request. Their ids are their places.
    fn take(&mut self) -> (Batch, Callers) {
        let (mut batch, mut callers, now) = (Batch::new(), Vec::new(), Instant::now());
        self.is_called = false;
        // The only request leaves half of many calls to the other turn.
        let turns = if self.open == 1 && self.waiting.len() >= 2 * SHARE_MIN {
            TURNS
        } else {
            1
        };
        let most = self.waiting.len().div_ceil(turns).min(BATCH_CALLS_MAX);
        while callers.len() < most
            && let Some(next) = self.waiting.front()
            && batch.bytes.len() + CALL_HEAD_BYTES + next.attempt.call.len() <= BATCH_BYTES_MAX
            && let Some(Waiting {
                attempt,
                since,
                caller,
            }) = self.waiting.pop_front()
        {
            if !caller.is_closed() {
                batch.push(callers.len(), &attempt, now.saturating_duration_since(since));
                callers.push(Some(caller));
            }
        }
        (batch, Callers(callers))
    }
}

/// The callers of a request, by the ids of their calls. Those that have their answer are `None`.
struct Callers(Vec<Option<oneshot::Sender<Step>>>);

impl Callers {
    fn take(&mut self, id: u32) -> Option<oneshot::Sender<Step>> {
        self.0.get_mut(usize::try_from(id).ok()?)?.take()
    }

    /// Waits for `work`, or returns `None` if nobody needs it. Tells the callers when the request has become `slow`.
    async fn unless_gone<T>(
        &mut self,
        work: impl Future<Output = T>,
        slow: Pin<&mut Fuse<Sleep>>,
    ) -> Option<T> {
        if self.0.is_empty() {
            return None;
        }
        let gone = async {
            if !slow.is_terminated() {
                slow.await;
                for caller in self.0.iter_mut().flatten() {
                    let (next, later) = oneshot::channel();
                    let _ = std::mem::replace(caller, next).send(Step::Later(later));
                }
            }
            let is_answered = self.0.iter().all(Option::is_none);
            for caller in self.0.iter_mut().flatten() {
                caller.closed().await;
            }
            if is_answered {
                // The connection serves the next request only if this response is read to its end.
                tokio::time::sleep(IDLE_MAX).await;
            }
        };
        tokio::select! {
            biased;
            done = work => Some(done),
            () = gone => None,
        }
    }
}

/// Does not show the tokens of the queues.
impl fmt::Debug for HttpLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpLink").finish_non_exhaustive()
    }
}
