//! Measures linearizable reads at the leader of three nodes that are far from each other, for Concord and etcd.
//!
//! ```text
//!   callers ──▶ leader ──▶ proxy ── half a round trip each way ──▶ follower
//! ```
//!
//! Each node announces the address of a proxy on loopback as its own, so only the traffic between nodes is delayed.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use std::{env, io};

use clap::Parser;
use concord_launch::{Form, Process, SECRET_FILE, Seat, free_address};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::load::grpc::{Grpc, leader};
use crate::load::{Consistency, DriverKind, KeySpace, Options, Row, Workload, preload, run, seconds};

/// The time until a new cluster must have a leader.
const READY_WITHIN: Duration = Duration::from_secs(30);
/// The size of one read of a proxy, and the number of them that may be on their way in one direction.
const PIECE_BYTES: usize = 16 << 10;
const PIECES_MAX: usize = 1_024;

/// Measures linearizable reads at the leader of three nodes whose messages to each other are delayed.
#[derive(Clone, Debug, Parser)]
#[command(name = "concord-bench far", bin_name = "concord-bench far", version)]
pub struct FarOptions {
    /// The round trip between two nodes, in milliseconds.
    #[arg(long, default_value_t = 150, value_parser = clap::value_parser!(u64).range(1..=240))]
    pub round_trip_ms: u64,
    /// Callers at once.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..))]
    pub callers: u16,
    /// Length of each measurement.
    #[arg(long, default_value_t = 5.0, value_parser = seconds)]
    pub seconds: f64,
    /// The program `concord`. Default: the one beside this program.
    #[arg(long)]
    pub concord: Option<PathBuf>,
    /// The program `etcd`. Default: the one on PATH, if there is one.
    #[arg(long)]
    pub etcd: Option<PathBuf>,
}

/// The addresses of a node.
struct Place {
    seat: Seat,
    client: SocketAddr,
    proxy: SocketAddr,
}

/// Returns the command that starts one of these nodes.
type Start = fn(Command, &Place, &[Place]) -> Command;

/// Measures each store, and returns a table.
///
/// # Errors
///
/// When a store does not start, or a read fails.
pub async fn far(options: &FarOptions) -> Result<String, String> {
    let beside = || Some(env::current_exe().ok()?.with_file_name("concord"));
    let on_path = || {
        let path = env::var_os("PATH")?;
        env::split_paths(&path)
            .map(|directory| directory.join("etcd"))
            .find(|path| path.is_file())
    };
    let stores: [(&str, Option<PathBuf>, Start); 2] = [
        ("Concord", options.concord.clone().or_else(beside), concord),
        ("etcd", options.etcd.clone().or_else(on_path), etcd),
    ];
    let mut text = format!(
        "linearizable read at the leader, {} callers, round trip {} ms:\n\n\
         | store | median | 99 % | reads/s |\n| --- | --- | --- | --- |\n",
        options.callers, options.round_trip_ms
    );
    for (name, program, start) in stores {
        let Some(program) = program else {
            text.push_str(&format!("| {name} is not installed | | | |\n"));
            continue;
        };
        // The branch that loses is dropped, and its processes with it.
        let row = tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => Err("interrupted".to_owned()),
            row = measure(&program, start, options) => row,
        };
        let row = row.map_err(|error| format!("{name}: {error}"))?;
        let failed = || format!("{name}: reads failed: {:?}", row.outcome.errors);
        let rate = row.operations_per_second().ok_or_else(failed)?;
        let [median, high] = [0.5, 0.99].map(|part| row.outcome.latency.value_at_quantile(part) / 1_000_000);
        text.push_str(&format!("| {name} | {median} ms | {high} ms | {rate:.0} |\n"));
    }
    Ok(text)
}

async fn measure(program: &Path, start: Start, options: &FarOptions) -> Result<Row, String> {
    let directory = tempfile::tempdir().map_err(|error| error.to_string())?;
    let delay = Duration::from_millis(options.round_trip_ms) / 2;
    let started = start_nodes(program, start, directory.path(), delay).await;
    let (clients, _nodes, _proxies) = started.map_err(|error| error.to_string())?;
    let (keys, callers) = (Arc::new(KeySpace::new(64, 100, 1)), usize::from(options.callers));
    let load = Options {
        workload: Workload::Get,
        seconds: options.seconds,
        warmup_seconds: 1.0,
        ..Options::of(DriverKind::Grpc)
    };
    let fill = async || {
        let endpoint = clients.get(leader(&clients).await?).cloned();
        let grpc = Grpc::new(endpoint.into_iter().collect(), Consistency::Leader);
        preload(&grpc, &keys, &load).await.map(|()| grpc)
    };
    let deadline = Instant::now() + READY_WITHIN;
    let grpc = loop {
        match fill().await {
            Ok(grpc) => break grpc,
            Err(_) if Instant::now() < deadline => sleep(Duration::from_millis(100)).await,
            Err(error) => {
                let log = concord_launch::end_of_log(&directory.path().join("log"), 10);
                return Err(format!(
                    "not ready after {} s: {error}\n{log}",
                    READY_WITHIN.as_secs()
                ));
            }
        }
    };
    let outcome = run(&grpc, &keys, &load, callers).await?;
    Ok(Row { callers, outcome })
}

/// Returns the addresses for clients, and the processes and proxies, which end when they are dropped.
async fn start_nodes(
    program: &Path,
    start: Start,
    root: &Path,
    delay: Duration,
) -> io::Result<(Vec<String>, Vec<Process>, JoinSet<()>)> {
    concord_launch::write_private(&root.join(SECRET_FILE), b"a benchmark has no secrets to keep\n")?;
    let announced = [free_address()?, free_address()?, free_address()?];
    let (mut places, mut proxies) = (Vec::new(), JoinSet::new());
    for (id, proxy) in (1..).zip(announced) {
        let seat = Seat {
            root: root.to_owned(),
            id,
            http: free_address()?,
            peer: free_address()?,
            form: Form::Seeds(announced.to_vec()),
        };
        proxies.spawn(serve(TcpListener::bind(proxy).await?, seat.peer, delay));
        let client = free_address()?;
        places.push(Place { seat, client, proxy });
    }
    let spawn = |place| {
        let mut command = start(concord_launch::isolated(program), place, &places);
        Process::spawn_logged(&mut command, &root.join("log"))
    };
    let nodes = places.iter().map(spawn).collect::<io::Result<_>>()?;
    let clients = places.iter().map(|place| place.client.to_string());
    Ok((clients.collect(), nodes, proxies))
}

fn concord(command: Command, own: &Place, _all: &[Place]) -> Command {
    let mut command = own.seat.start(command);
    command.args([
        "--advertise",
        &own.proxy.to_string(),
        "--etcd",
        &own.client.to_string(),
    ]);
    command
}

fn etcd(mut command: Command, own: &Place, all: &[Place]) -> Command {
    let [client, peer, proxy] =
        [own.client, own.seat.peer, own.proxy].map(|address| format!("http://{address}"));
    let member = |place: &Place| format!("node{}=http://{}", place.seat.id, place.proxy);
    let members: Vec<String> = all.iter().map(member).collect();
    command
        .args(["--name", &format!("node{}", own.seat.id), "--data-dir"])
        .arg(own.seat.dir())
        .args([
            "--listen-client-urls",
            &client,
            "--advertise-client-urls",
            &client,
        ])
        .args([
            "--listen-peer-urls",
            &peer,
            "--initial-advertise-peer-urls",
            &proxy,
        ])
        .args(["--initial-cluster", &members.join(","), "--log-level", "warn"]);
    command
}

/// Passes each connection on to `target`, and delays its bytes in both directions.
async fn serve(listener: TcpListener, target: SocketAddr, delay: Duration) {
    let mut connections = JoinSet::new();
    while let Ok((near, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        connections.spawn(async move {
            let far = TcpStream::connect(target).await?;
            near.set_nodelay(true)?;
            far.set_nodelay(true)?;
            let ((from_near, to_near), (from_far, to_far)) = (near.into_split(), far.into_split());
            tokio::try_join!(carry(from_near, to_far, delay), carry(from_far, to_near, delay))
        });
    }
}

/// Writes what it reads after `delay`, and goes on reading meanwhile.
async fn carry(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) -> io::Result<()> {
    let (sender, mut on_the_way) = mpsc::channel(PIECES_MAX);
    let reading = async move {
        loop {
            let mut piece = Vec::with_capacity(PIECE_BYTES);
            let is_end = from.read_buf(&mut piece).await? == 0;
            if is_end || sender.send((Instant::now() + delay, piece)).await.is_err() {
                return Ok(());
            }
        }
    };
    let writing = async move {
        while let Some((due, piece)) = on_the_way.recv().await {
            sleep_until(due).await;
            to.write_all(&piece).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(reading, writing).map(drop)
}
