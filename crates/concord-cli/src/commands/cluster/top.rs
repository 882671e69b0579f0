//! `concord top`: shows a live picture of a cluster.
//!
//! ```text
//!   endpoints ──/status, /metrics──> two samples per node ──────> a frame ──> lines ──> terminal or standard output
//!   one of them ──/watch──> hot prefixes ────────────────────────┘
//! ```
//!
//! The command uses the caller's token and needs only permission to read the status. It changes nothing. It
//! draws with a few control sequences that every terminal supports, because a library for full user
//! interfaces would add 27 crates for one table.

mod frame;
mod hot;
mod lines;
mod metrics;
mod sample;
mod terminal;

use std::io::IsTerminal as _;
use std::time::Duration;

use futures::future::join_all;
use serde_json::Value;
use tokio::time::{Instant, sleep_until};

use self::frame::Frame;
use self::hot::Hot;
use self::sample::Sample;
use self::terminal::{Key, Terminal};
use crate::args::TopArgs;
use crate::error::CliError;
use crate::request_target::Target;
use crate::session::Session;
use concord_remote::http::Client;

/// How long to wait for a node before it is shown as silent, even with a longer interval.
const PATIENCE: Duration = Duration::from_secs(2);
/// The width of a picture that is not printed on a terminal. Every column fits.
const WIDTH: usize = 200;

/// `concord top`
pub(crate) async fn top(session: &mut Session, args: &TopArgs) -> Result<(), CliError> {
    let Target::Servers(client) = session.target.clone() else {
        let message = "`top` needs the metrics of a server: with --dir, use `status` or `health`";
        return Err(CliError::request("unsupported", message));
    };
    let nodes = nodes_of(&client, args.interval);
    let hot = args.hot.then(|| Hot::follow(&client));
    if args.once || session.out.is_json() || !crate::output::is_watched() {
        return once(session, args, &nodes, hot).await;
    }
    let terminal = Terminal::enter(std::io::stdin().is_terminal())?;
    let ended = live(session, args, &nodes, hot, &terminal).await;
    drop(terminal);
    ended
}

/// Returns one client per endpoint, so that each answer describes the node at that endpoint.
fn nodes_of(client: &Client, interval: Duration) -> Vec<Client> {
    let patience = interval.clamp(PATIENCE / 2, PATIENCE).min(client.timeout());
    client
        .each()
        .into_iter()
        .map(|client| client.with_timeout(patience))
        .collect()
}

async fn look(nodes: &[Client]) -> Vec<Sample> {
    join_all(nodes.iter().map(Sample::take)).await
}

/// Waits until the given time, then reads all nodes. Returns the time at which this started.
async fn look_at(nodes: &[Client], at: Instant) -> (Vec<Sample>, Instant) {
    sleep_until(at).await;
    let began = Instant::now();
    (look(nodes).await, began)
}

async fn once(
    session: &mut Session,
    args: &TopArgs,
    nodes: &[Client],
    hot: Option<Hot>,
) -> Result<(), CliError> {
    let end = Instant::now() + args.interval;
    let before = look(nodes).await;
    // A rate needs two measurements with a pause between them.
    sleep_until(end).await;
    let samples = look(nodes).await;
    let frame = Frame::new(&before, &samples, hot.as_ref());
    if session.out.is_json() {
        let value: Value = serde_json::to_value(&frame).map_err(|e| CliError::io("the picture", e.into()))?;
        session.out.json(&value)?;
    } else {
        for line in lines::of(&frame, WIDTH) {
            session.out.line(line.text())?;
        }
    }
    // If no node answered, the command fails.
    match samples
        .into_iter()
        .map(|sample| sample.outcome)
        .collect::<Result<Vec<_>, _>>()
    {
        Err(error) if frame.answered() == 0 => Err(error.into()),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Redraws the picture until the user quits.
async fn live(
    session: &mut Session,
    args: &TopArgs,
    nodes: &[Client],
    mut hot: Option<Hot>,
    terminal: &Terminal,
) -> Result<(), CliError> {
    let mut events = terminal.events()?;
    let mut looking = Box::pin(look_at(nodes, Instant::now()));
    let mut before: Vec<Sample> = Vec::new();
    let mut frame: Option<Frame> = None;
    loop {
        // Keys have priority, so that the user can quit without waiting for a node.
        let key = tokio::select! {
            biased;
            key = events.next() => Some(key),
            (samples, began) = &mut looking => {
                frame = Some(Frame::new(&before, &samples, hot.as_ref()));
                before = samples;
                looking = Box::pin(look_at(nodes, began + args.interval));
                None
            }
        };
        match key {
            Some(Key::Quit) => return Ok(()),
            Some(Key::Hot) => {
                hot = match hot {
                    Some(_) => None,
                    None => Some(Hot::follow(session.target.servers("/metrics")?)),
                };
            }
            Some(Key::Redraw) | None => {}
        }
        if let Some(frame) = &frame {
            let size = terminal.size();
            let picture = terminal::picture(&lines::of(frame, size.columns), size);
            session.out.bytes(&picture)?;
            session.out.flush()?;
        }
    }
}
