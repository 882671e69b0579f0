//! The whole requests whose instructions `cargo xtask bench instructions` counts.
//!
//! Each `measured_` function repeats one, and the program prints how often. Only the thread of `main` is counted. The node
//! and its log run on it, and the HTTP client is called whenever the node has nothing to do, so that all requests take the
//! same way. The client takes less than 1 % of the count.
//!
//! The clocks of the runtime and of the store are stopped meanwhile, and the memory comes from the system, because the allocator of the
//! server returns memory by the clock.

#![expect(clippy::print_stdout, reason = "its output is the point")]

use std::cell::Cell;
use std::error::Error;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

use concord_core::ids::Timestamp;
use concord_node::surroundings::Surroundings;
use concord_raft::log::Host;
use concord_raft::os::OsClock;
use concord_raft::ports::Clock;
use concord_server::{Concord, Config};
use futures::FutureExt as _;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tokio::{task, time};

type Failure = Box<dyn Error + Send + Sync>;

const GET: &[u8] =
    b"GET /api/v1/kv/greeting HTTP/1.1\r\nHost: localhost\r\nAccept: application/octet-stream\r\n\r\n";
const PUT_HEAD: &[u8] = b"PUT /api/v1/kv/greeting HTTP/1.1\r\nHost: localhost\r\n\
    Content-Type: application/octet-stream\r\nContent-Length: 100\r\n\r\n";
const VALUE: &[u8] = &[7; 100];
/// The requests before each count. They open the connection and fill caches.
const FIRST_REQUESTS: usize = 16;
const REQUESTS: usize = 64;

thread_local! {
    /// Whether this thread has stopped the clock of the runtime.
    static IS_STOPPED: Cell<bool> = const { Cell::new(false) };
}

/// A machine with one thread, whose wall clock has stopped at this time. Its disk is real.
#[derive(Clone, Copy, Debug)]
struct OneThread(Timestamp);

impl Surroundings for OneThread {
    fn host(&self) -> Host {
        Host::Task
    }

    fn clock(&self) -> Arc<dyn Clock> {
        Arc::new(*self)
    }
}

impl Clock for OneThread {
    fn now(&self) -> Timestamp {
        // openraft reports a sync only if a microsecond has passed since the last one. Each entry reads this clock.
        if IS_STOPPED.get() {
            time::advance(Duration::from_micros(1)).now_or_never();
        }
        self.0
    }
}

fn main() -> Result<(), Failure> {
    let client = Arc::new(Mutex::new(Client::default()));
    let idle = Arc::clone(&client);
    let runtime = Builder::new_current_thread()
        .enable_all()
        .on_thread_park(move || lock(&idle).proceed())
        .build()?;
    let node = runtime.block_on(async {
        // Valgrind is slow.
        let config =
            Config::from(concord_handle::Config::temporary().request_timeout(Duration::from_mins(5)));
        let machine = Arc::new(OneThread(OsClock.now()));
        let node = Concord::from(concord_node::open_with(config.http("127.0.0.1:0").into(), machine).await?);
        node.put("greeting", VALUE).await?;
        Ok::<_, Failure>(node)
    })?;
    let address = node.http_address().ok_or("the node does not serve HTTP")?;
    let connection = TcpStream::connect(address)?;
    connection.set_nonblocking(true)?;
    lock(&client).connection = Some(connection);

    let stopped = runtime.block_on(async { stop_clock() });
    lock(&client).choose(GET.to_vec(), VALUE);
    request(&runtime, &client, FIRST_REQUESTS)?;
    measured_request(&runtime, &client)?;
    put_in_task(&runtime, &node, FIRST_REQUESTS)?;
    measured_task_put(&runtime, &node)?;
    lock(&client).choose([PUT_HEAD, VALUE].concat(), b"}");
    request(&runtime, &client, FIRST_REQUESTS)?;
    measured_http_put(&runtime, &client)?;
    let mut jobs = runtime.block_on(async { Jobs::start(&node) });
    runtime.block_on(jobs.run(FIRST_REQUESTS))?;
    measured_job(&runtime, &mut jobs)?;
    jobs.worker.abort();
    drop(stopped);
    runtime.block_on(async {
        IS_STOPPED.set(false);
        time::resume();
        node.shutdown().await
    })?;
    for operation in ["request", "task_put", "http_put", "job"] {
        println!("{operation} {REQUESTS}");
    }
    Ok(())
}

/// Stops the clock of the runtime, so that no timer ends, however slowly this program runs.
fn stop_clock() -> mpsc::Sender<()> {
    time::pause();
    IS_STOPPED.set(true);
    // Without a blocking task, a runtime that has nothing to do sets its stopped clock to the next timer. This one ends
    // with the sender.
    let (sender, receiver) = mpsc::channel();
    drop(task::spawn_blocking(move || receiver.recv()));
    sender
}

#[inline(never)]
fn measured_request(runtime: &Runtime, client: &Mutex<Client>) -> Result<(), Failure> {
    request(runtime, client, REQUESTS)
}

#[inline(never)]
fn measured_http_put(runtime: &Runtime, client: &Mutex<Client>) -> Result<(), Failure> {
    request(runtime, client, REQUESTS)
}

#[inline(never)]
fn measured_task_put(runtime: &Runtime, node: &Concord) -> Result<(), Failure> {
    put_in_task(runtime, node, REQUESTS)
}

#[inline(never)]
fn measured_job(runtime: &Runtime, jobs: &mut Jobs) -> Result<(), Failure> {
    runtime.block_on(jobs.run(REQUESTS))
}

/// Sends the chosen request this many times, one after the other.
fn request(runtime: &Runtime, client: &Mutex<Client>, count: usize) -> Result<(), Failure> {
    let (sender, done) = oneshot::channel();
    lock(client).start(count, sender)?;
    Ok(runtime.block_on(done)??)
}

fn put_in_task(runtime: &Runtime, node: &Concord, count: usize) -> Result<(), Failure> {
    let node = node.clone();
    runtime.block_on(runtime.spawn(async move {
        for _ in 0..count {
            node.put("greeting", VALUE).await?;
        }
        Ok(())
    }))?
}

/// A queue with one worker.
struct Jobs {
    node: Concord,
    worker: task::JoinHandle<Result<(), concord_handle::Error>>,
    /// The value of each job that is complete.
    completed: tokio::sync::mpsc::Receiver<usize>,
}

impl Jobs {
    const QUEUE: &str = "counted";

    fn start(node: &Concord) -> Self {
        let (sender, completed) = tokio::sync::mpsc::channel(1);
        let worker = node.queue::<usize>(Self::QUEUE).worker().run(move |job| {
            let sender = sender.clone();
            async move {
                let number = *job;
                job.complete(async |_| Ok(())).await?;
                Ok(sender.send(number).await?)
            }
        });
        Self {
            node: node.clone(),
            worker: tokio::spawn(worker),
            completed,
        }
    }

    /// Enqueues this many jobs, each when the one before is complete.
    async fn run(&mut self, count: usize) -> Result<(), Failure> {
        let queue = self.node.queue::<usize>(Self::QUEUE);
        for number in 0..count {
            queue.enqueue(&number).await?;
            if self.completed.recv().await != Some(number) {
                return Err(format!("job {number} was not completed").into());
            }
        }
        Ok(())
    }
}

fn lock(client: &Mutex<Client>) -> MutexGuard<'_, Client> {
    client.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A client that never waits.
#[derive(Default)]
struct Client {
    connection: Option<TcpStream>,
    request: Vec<u8>,
    /// The last bytes of a correct response.
    ending: &'static [u8],
    /// The responses that are still to come.
    expected: usize,
    /// Receives the outcome of all requests.
    done: Option<oneshot::Sender<Result<(), String>>>,
}

impl Client {
    fn choose(&mut self, request: Vec<u8>, ending: &'static [u8]) {
        (self.request, self.ending) = (request, ending);
    }

    /// Sends the first of `count` requests.
    fn start(&mut self, count: usize, done: oneshot::Sender<Result<(), String>>) -> Result<(), String> {
        self.expected = count;
        self.done = Some(done);
        self.send()
    }

    /// Reads the response, if there is one, and sends the next request.
    fn proceed(&mut self) {
        if self.expected == 0 {
            return;
        }
        let outcome = match self.receive() {
            Ok(false) => return,
            Ok(true) => {
                self.expected -= 1;
                if self.expected == 0 { Ok(()) } else { self.send() }
            }
            Err(error) => Err(error),
        };
        if outcome.is_err() {
            self.expected = 0;
        }
        if self.expected == 0
            && let Some(done) = self.done.take()
        {
            // This fails only if nothing waits for the outcome.
            let _ = done.send(outcome);
        }
    }

    fn send(&mut self) -> Result<(), String> {
        let connection = self.connection.as_mut().ok_or("no connection")?;
        connection
            .write_all(&self.request)
            .map_err(|error| format!("cannot send a request: {error}"))
    }

    /// Returns whether there was a response. The node has sent all of it when it has nothing to do.
    fn receive(&mut self) -> Result<bool, String> {
        let mut buffer = [0; 1024];
        let connection = self.connection.as_mut().ok_or("no connection")?;
        let response = match connection.read(&mut buffer) {
            Ok(length) => buffer.get(..length).unwrap_or_default(),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
            Err(error) => return Err(format!("cannot read a response: {error}")),
        };
        if response.starts_with(b"HTTP/1.1 200 ") && response.ends_with(self.ending) {
            Ok(true)
        } else {
            let response = String::from_utf8_lossy(response);
            Err(format!("wrong response: {response}"))
        }
    }
}
