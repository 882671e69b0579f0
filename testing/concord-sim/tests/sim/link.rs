//! The link from a remote handle to the nodes. It replaces only HTTP: the handle retries, fails over and resumes by its own
//! code, and a node answers by the code of a server.
//!
//! A handle runs on the machine of a seat, so the faults of the network also delay and lose its calls and their answers.
//! Besides, the link cuts some calls after the node has answered, and some watches between two batches.

mod routes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use concord_http::GuestRoutes;
use concord_kv::interface::{Caller, answer_call};
use concord_kv::{Concord, Error};
use concord_raft::ports::Entropy as _;
use concord_remote::http::ClientError;
use concord_remote::{Attempt, Calls, Delivery, Link};
use futures::stream::{self, BoxStream, StreamExt as _};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::network::{Network, address_of};
use crate::surroundings::{SimEntropy, real_ms};
use crate::trace::Trace;

/// Of 256 answers, the link ends in place of this many.
const CUTS: u8 = 5;
/// The number of answers that can be on their way before the node has to wait.
const WINDOW: usize = 64;

/// The running nodes, by seat.
#[derive(Clone, Debug, Default)]
pub(crate) struct Servers(Arc<Mutex<BTreeMap<usize, Server>>>);

#[derive(Debug)]
struct Server {
    node: Concord,
    runtime: Handle,
    calls: Vec<mpsc::Sender<Travelling>>,
    /// The HTTP routes for each token. They are built at their first use.
    routes: BTreeMap<Option<String>, GuestRoutes>,
}

impl Servers {
    /// Adds a node. Must be called inside its runtime.
    pub(crate) fn attach(&self, seat: usize, node: Concord) {
        let server = Server {
            node,
            runtime: Handle::current(),
            calls: Vec::new(),
            routes: BTreeMap::new(),
        };
        self.0.lock().insert(seat, server);
    }

    /// Removes a node. Its calls end when the result is dropped. Do that after its runtime has ended, because a runtime
    /// drops its tasks in an order that does not come from the seed.
    pub(crate) fn detach(&self, seat: usize) -> impl Sized + use<> {
        self.0.lock().remove(&seat).map(|server| server.calls)
    }

    pub(crate) fn node(&self, seat: usize) -> Option<Concord> {
        self.0.lock().get(&seat).map(|server| server.node.clone())
    }
}

/// The link from the machine of one seat to all nodes.
#[derive(Clone, Debug)]
pub(crate) struct SimLink {
    pub(crate) from: usize,
    pub(crate) seats: usize,
    pub(crate) network: Network,
    pub(crate) servers: Servers,
    pub(crate) trace: Trace,
    pub(crate) entropy: Arc<SimEntropy>,
}

/// An answer, and when it arrives by the time of the run. `None`: it is lost, and so is all that follows.
type Travelling = (Delivery, Option<u64>);

impl SimLink {
    /// Returns a new remote handle. Its first endpoint is the next seat.
    pub(crate) fn connect(&self, timeout: Duration) -> Concord {
        let endpoints = (0..self.seats).map(|endpoint| address_of(self.seat_of(endpoint)));
        Calls::over(Arc::new(self.clone()), endpoints.collect(), timeout).into()
    }

    fn seat_of(&self, endpoint: usize) -> usize {
        (self.from + 1 + endpoint) % self.seats
    }

    /// Answers a call in the runtime of its node. A call that was sent arrives even if its handle has stopped waiting.
    async fn serve(
        self,
        db: Concord,
        attempt: Attempt,
        delay: Option<Duration>,
        out: mpsc::Sender<Travelling>,
    ) {
        let Some(delay) = delay else {
            return out.closed().await;
        };
        sleep(delay).await;
        let caller = attempt
            .token
            .as_deref()
            .map_or(Caller::Anonymous, Caller::showing);
        let node = db.node().expect("an embedded node").on_behalf_of(caller);
        let mut answers = match answer_call(node.with_timeout(attempt.timeout), attempt.call).await {
            Ok(answered) => stream::iter([Ok(answered.first)])
                .chain(stream::iter(answered.more).flatten())
                .boxed(),
            Err(error) => stream::iter([Err(error)]).boxed(),
        };
        while let Some(answer) = answers.next().await {
            let (is_last, bytes) = (
                answer.is_err(),
                answer.as_ref().map_or(Bytes::new(), Bytes::clone),
            );
            let delay = self
                .network
                .travel(self.seat_of(attempt.endpoint), self.from, &bytes);
            let arrival_ms =
                delay.map(|delay| real_ms() + u64::try_from(delay.as_millis()).expect("seconds"));
            let revision = db.revision();
            if out
                .send((Delivery { revision, answer }, arrival_ms))
                .await
                .is_err()
                || is_last
            {
                return;
            }
        }
    }

    async fn receive(&self, answers: &mut mpsc::Receiver<Travelling>) -> Option<Delivery> {
        let (delivery, arrival_ms) = answers.recv().await?;
        let Some(arrival_ms) = arrival_ms else {
            return std::future::pending().await;
        };
        sleep(Duration::from_millis(arrival_ms.saturating_sub(real_ms()))).await;
        let mut drawn = [0];
        self.entropy.fill(&mut drawn);
        let is_cut = drawn[0] < CUTS;
        self.trace.mark(if is_cut {
            "remote call cut"
        } else {
            "remote answer"
        });
        (!is_cut).then_some(delivery)
    }
}

impl Link for SimLink {
    fn send(&self, attempt: Attempt) -> BoxStream<'static, Result<Delivery, ClientError>> {
        let to = self.seat_of(attempt.endpoint);
        let mut servers = self.servers.0.lock();
        let Some(server) = servers.get_mut(&to) else {
            let tried = vec![address_of(to)];
            return stream::iter([Err(ClientError::Unreachable { tried })]).boxed();
        };
        let (out, answers) = mpsc::channel(WINDOW);
        let delay = self.network.travel(self.from, to, &attempt.call);
        server.calls.retain(|call| !call.is_closed());
        server.calls.push(out.clone());
        server
            .runtime
            .spawn(self.clone().serve(server.node.clone(), attempt, delay, out));
        let next = |(link, mut answers): (Self, _)| async move {
            let delivery = link.receive(&mut answers).await?;
            Some((Ok(delivery), (link, answers)))
        };
        stream::unfold((self.clone(), answers), next).boxed()
    }

    fn random(&self, bytes: &mut [u8]) -> Result<(), Error> {
        self.entropy.fill(bytes);
        Ok(())
    }
}
