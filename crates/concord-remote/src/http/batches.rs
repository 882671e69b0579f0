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
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use concord_api::calls::{BATCH_BYTES_MAX, BATCH_CALLS_MAX, CALL_HEAD_BYTES};
use concord_core::error::{Error, ErrorKind};
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::exchange::{Batch, Exchange};
use super::{Client, ClientError, IDLE_MAX};
use crate::link::system_random;
use crate::{Attempt, Delivery, Link};

/// The number of requests of one queue behind which calls wait. With two, the node works while the client does.
const TURNS: usize = 2;
/// How long a request keeps its turn, for each open request of its queue. This also limits how fast the connections to
/// a silent node grow.
const TURN_TIME: Duration = Duration::from_micros(500);
/// The largest number of calls in a queue.
const QUEUED_MAX: usize = 65_536;

/// The random bytes that one system call fetches. Each write needs some for its id.
const RANDOM_BYTES: usize = 4_096;

type Outcome = Result<Delivery, ClientError>;
/// The index of an endpoint, and a token.
type Target = (usize, Option<Arc<str>>);

/// The link of a [`Client`].
pub(crate) struct HttpLink {
    client: Client,
    /// A connection works only while the runtime that has opened it runs, so each runtime has its own.
    pools: Mutex<Vec<(Id, Instant, Arc<Pool>)>>,
}

/// The connections and queues of one runtime.
struct Pool {
    client: Client,
    /// A queue exists while it has calls or open requests.
    queues: Mutex<BTreeMap<Target, Queue>>,
    /// Unused random bytes. A forked process does not repeat them, because it has a runtime of its own.
    random: Mutex<Vec<u8>>,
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
    caller: oneshot::Sender<Outcome>,
}

impl HttpLink {
    pub(crate) fn new(client: Client) -> Self {
        Self {
            client,
            pools: Mutex::default(),
        }
    }

    fn pool(&self, now: Instant) -> Result<Arc<Pool>, ClientError> {
        let (runtime, mut pools) = (Handle::current().id(), self.pools.lock());
        if let Some((_, used, pool)) = pools.iter_mut().find(|(id, ..)| *id == runtime) {
            *used = now;
            return Ok(Arc::clone(pool));
        }
        pools.retain(|(_, used, _)| now.saturating_duration_since(*used) < IDLE_MAX);
        let pool = Arc::new(Pool {
            client: self.client.with_own_connections()?,
            queues: Mutex::default(),
            random: Mutex::default(),
        });
        pools.push((runtime, now, Arc::clone(&pool)));
        Ok(pool)
    }
}

impl Link for HttpLink {
    fn random(&self, bytes: &mut [u8]) -> Result<(), Error> {
        let Some(pool) = Handle::try_current()
            .ok()
            .and_then(|_| self.pool(Instant::now()).ok())
        else {
            return system_random(bytes);
        };
        let mut stock = pool.random.lock();
        if stock.len() < bytes.len() {
            let mut fresh = vec![0; RANDOM_BYTES.max(bytes.len())];
            system_random(&mut fresh)?;
            *stock = fresh;
        }
        bytes.fill_with(|| stock.pop().unwrap_or_default());
        Ok(())
    }

    fn send(&self, attempt: Attempt) -> BoxStream<'static, Outcome> {
        let since = Instant::now();
        let pool = match self.pool(since) {
            Ok(pool) => pool,
            Err(error) => return stream::iter([Err(error)]).boxed(),
        };
        if attempt.is_watch || 1 + CALL_HEAD_BYTES + attempt.call.len() > BATCH_BYTES_MAX {
            return pool.send_alone(attempt);
        }
        let (caller, answer) = oneshot::channel();
        pool.push(Waiting {
            attempt,
            since,
            caller,
        });
        stream::once(answer)
            .filter_map(|answer| std::future::ready(answer.ok()))
            .boxed()
    }
}

impl Pool {
    async fn begin(&self, (at, token): &Target, batch: Batch) -> Result<Exchange, ClientError> {
        let endpoint = self
            .client
            .endpoints
            .get(*at)
            .ok_or_else(ClientError::no_endpoint)?;
        Exchange::begin(&self.client.http, endpoint, token.as_deref(), batch).await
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

    fn push(self: &Arc<Self>, waiting: Waiting) {
        let target = (waiting.attempt.endpoint, waiting.attempt.token.clone());
        self.change(&target, |queue| {
            if queue.waiting.len() < QUEUED_MAX {
                return queue.waiting.push_back(waiting);
            }
            let full = Error::new(
                ErrorKind::Overloaded,
                format!("{QUEUED_MAX} calls of this handle are waiting"),
            );
            let _ = waiting
                .caller
                .send(Err(ClientError::reported(String::new(), &full)));
        });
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
        let failure = async {
            let mut frames = match callers.unless_gone(self.begin(target, batch)).await? {
                Ok(frames) => frames,
                Err(error) => return Some(error),
            };
            loop {
                match callers.unless_gone(frames.next()).await? {
                    Ok(answer) => {
                        let (id, delivery) = answer?;
                        let Some(caller) = callers.take(id) else {
                            return Some(frames.unreadable("no call has its id"));
                        };
                        let _ = caller.send(Ok(delivery));
                    }
                    Err(error) => return Some(error),
                }
            }
        };
        let failure = failure.await;
        for (caller, error) in callers.0.drain(..).flatten().zip(failure.iter().cycle()) {
            let _ = caller.send(Err(error.clone()));
        }
    }
}

impl Queue {
    /// Takes the calls that fit into one request. Their ids are their places.
    fn take(&mut self) -> (Batch, Callers) {
        let (mut batch, mut callers, now) = (Batch::new(), Vec::new(), Instant::now());
        self.is_called = false;
        while callers.len() < BATCH_CALLS_MAX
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
struct Callers(Vec<Option<oneshot::Sender<Outcome>>>);

impl Callers {
    fn take(&mut self, id: u32) -> Option<oneshot::Sender<Outcome>> {
        self.0.get_mut(usize::try_from(id).ok()?)?.take()
    }

    /// Waits for `work`, or returns `None` if nobody needs it.
    async fn unless_gone<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        if self.0.is_empty() {
            return None;
        }
        let gone = async {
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
