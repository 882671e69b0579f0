//! `concord watch`: prints changes of keys until it is stopped.

use serde_json::Value;

use crate::args::WatchArgs;
use crate::commands::data::keyspace::key_of;
use crate::error::CliError;
use crate::output::{cell, plain};
use crate::session::Session;
use concord_client::http::Request;

/// `concord watch`
pub(crate) async fn watch(session: &mut Session, args: &WatchArgs) -> Result<(), CliError> {
    let mut follow = session.client.follow_closely(request(args));
    let mut left = args.limit;
    while left != Some(0) {
        let event = session.next_event(&mut follow).await?;
        if event.name != "changes" {
            continue;
        }
        let data: Value = event.data()?;
        let changes = data.get("events").and_then(Value::as_array);
        for change in changes.map(Vec::as_slice).unwrap_or_default() {
            if left == Some(0) {
                break;
            }
            left = left.map(|left| left.saturating_sub(1));
            print(session, change)?;
        }
        // Each revision is written to the output as soon as it arrives.
        session.out.flush()?;
    }
    Ok(())
}

fn request(args: &WatchArgs) -> Request {
    let selection = &args.selection;
    let prefix = selection.prefix.as_deref().or(args.positional.as_deref());
    Request::get("/api/v1/watch")
        .query("key", selection.key.as_deref())
        .query("prefix", prefix)
        .query("start", selection.start.as_deref())
        .query("end", selection.end.as_deref())
        .query("glob", selection.glob.as_deref())
        .query("pattern", selection.pattern.as_deref())
        .query("events", selection.events.as_deref())
        .query("where", args.only_where.as_deref())
        .query("with_previous", args.previous.then_some(true))
        .query("from_revision", args.from_revision)
        .accept("text/event-stream")
}

pub(crate) fn print(session: &mut Session, change: &Value) -> Result<(), CliError> {
    if session.out.is_json() {
        return session.out.json(change);
    }
    let mut line = format!(
        "{:>8}  {:<6}  {}",
        plain(change.get("mod_revision")),
        plain(change.get("event")),
        cell(&key_of(change)),
    );
    if change.get("value").is_some() {
        line.push_str("  ");
        line.push_str(&cell(&plain(change.get("value"))));
    }
    if let Some(previous) = change.get("previous") {
        line.push_str("  was ");
        line.push_str(&cell(&plain(previous.get("value"))));
    }
    session.out.line(line)
}
