//! The work of a node for the numbered and named rows of the table of administration, and their answers on the wire.
//!
//! The owner of a shared directory may have no HTTP. So this work is done here, below the routes and the command line.

pub(crate) mod audit;
pub(in crate::concord) mod backups;
pub(in crate::concord) mod browse;
pub(in crate::concord) mod health;
pub(in crate::concord) mod holders;
pub(in crate::concord) mod restore;
pub(in crate::concord) mod status;

use bytes::Bytes;
use concord_core::options::ReadConsistency;
use concord_core::wire::{Input, Wire};
use concord_node::{LocalNode, room};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::browse::{BrowseAnswer, BrowseRequest};
pub use self::holders::{
    GetHolders, HOLDERS_MAX, LeaseHolder, ListHeld, NameBody, NamesAnswer, all_keys, name_of,
};
use super::local::Local;
use super::local::serve::malformed;
use crate::concord::Answered;
use crate::concord::admin::{self, Outcome, STREAM_BACKUP};
use crate::error::{Error, ErrorKind};

/// The size of the JSON of a named request.
const REQUEST_BYTES_MAX: usize = 64 << 10;

impl<T> Outcome<T> {
    /// Says that the answer is about the files of this node.
    fn by(self, node: &LocalNode) -> Self {
        Self {
            answered_by: Some(node.running().node_id()),
            ..self
        }
    }
}

/// Answers call 120.
pub(in crate::concord) async fn serve_numbered(
    local: Local,
    mut input: Input<'_>,
) -> Result<Answered, Error> {
    let plan = local.read_plan_from(&mut input).map_err(malformed)?;
    let number = u64::read(&mut input).map_err(malformed)?;
    if number == u64::from(STREAM_BACKUP) {
        let consistency = ReadConsistency::read(&mut input).map_err(malformed)?;
        input.end().map_err(malformed)?;
        let (name, revision, pieces) = backups::stream(&local, consistency).await?;
        let pieces = pieces.try_filter(|piece| std::future::ready(!piece.is_empty()));
        let pieces = pieces
            .map_ok(room::counted)
            .chain(stream::iter([Ok(Bytes::new())]));
        return Ok(Answered {
            first: (name, revision).to_wire(),
            more: Some(pieces.boxed()),
        });
    }
    let work = admin::read_numbered(&local, number, &mut input, plan).map_err(malformed)?;
    work.await.map(Answered::once)
}

/// Answers call 122.
pub(in crate::concord) async fn serve_named(local: Local, mut input: Input<'_>) -> Result<Answered, Error> {
    let plan = local.read_plan_from(&mut input).map_err(malformed)?;
    let (name, json) = <(String, String)>::read(&mut input).map_err(malformed)?;
    input.end().map_err(malformed)?;
    let work = admin::read_named(&local, &name, &json, plan)?;
    work.await.map(Answered::once)
}

pub(in crate::concord) fn request_of<T: DeserializeOwned>(json: &str) -> Result<T, Error> {
    if json.len() > REQUEST_BYTES_MAX {
        return Err(Error::invalid_request(format!(
            "the request is over {REQUEST_BYTES_MAX} bytes"
        )));
    }
    serde_json::from_str(json).map_err(|error| {
        Error::invalid_request(format!(
            "this server cannot read the request, and may be older than the client: {error}"
        ))
    })
}

pub(in crate::concord) fn unknown(name: &str) -> Error {
    let message = format!(
        "this server does not know the operation `{name:.40}`: upgrade the server or the client, whichever is older"
    );
    Error::new(ErrorKind::Unsupported, message)
}

/// Returns the bytes of an answer: its JSON, and its revision.
pub(in crate::concord) fn encoded<T: Serialize>(outcome: &Outcome<T>) -> Result<Bytes, Error> {
    let mut json = serde_json::to_string(&outcome.answer).map_err(unwritable)?;
    // A released client rejects further bytes, but not a further field.
    if let Some(node) = outcome.answered_by
        && let Some(fields) = json.strip_suffix('}')
    {
        json = format!(r#"{fields},"answered_by":{node}}}"#);
    }
    Ok((json, outcome.revision).to_wire())
}

fn unwritable(error: serde_json::Error) -> Error {
    Error::new(
        ErrorKind::Corrupt,
        format!("the report is not valid JSON: {error}"),
    )
}
