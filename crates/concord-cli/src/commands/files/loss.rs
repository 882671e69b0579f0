//! Prints what a damaged data directory has lost.

use concord_core::ids::LogIndex;
use concord_raft::offline::Loss;
use serde_json::{Value, json};

use crate::commands::cluster::backup::time;
use crate::error::CliError;
use crate::output::Out;

pub(crate) fn print(out: &mut Out, loss: &Loss) -> Result<(), CliError> {
    if let Some(intact) = loss.intact {
        let (entry, revision, at) = (intact.entry, intact.revision, time(intact.at));
        out.facts([(
            "intact up to",
            format!("entry {entry}, revision {revision}, {at}"),
        )])?;
    }
    if let Some(at) = loss.last_at {
        out.facts([("last lost request", time(at))])?;
    }
    out.facts([("loss", loss.to_string())])
}

pub(crate) fn as_json(loss: &Loss) -> Value {
    let intact = loss.intact.map(|intact| {
        json!({ "entry": intact.entry.get(), "revision": intact.revision.get(), "time": time(intact.at) })
    });
    let unreadable = loss.unreadable.iter();
    let unreadable =
        unreadable.map(|range| json!({ "first": range.start().get(), "last": range.end().get() }));
    json!({
        "intact": intact,
        "unreadable_entries": unreadable.collect::<Vec<_>>(),
        "stranded_entries": loss.stranded_entries,
        "stranded_requests": loss.stranded_requests,
        "last_entry": loss.last.map(LogIndex::get),
        "last_request_time": loss.last_at.map(time),
        "end_lost": loss.is_end_lost,
    })
}
