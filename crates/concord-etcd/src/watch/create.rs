//! Opens a watch as a client requests it.

use bytes::Bytes;
use concord_auth::Read;
use concord_core::ids::Revision;
use concord_core::{Key, KeyRange, Keys};
use concord_kv::interface::{ReadPlan, computing};
use concord_kv::read::ReadConsistency;
use concord_kv::watch::{ChangeKind, Position, Watch};
use concord_kv::{Concord, Error, ErrorKind, Watcher};
use tonic::{Code, Status};

use super::record::{put, removal};
use crate::error::{EtcdError, status};
use crate::kv::key_value;
use crate::pb::etcdserverpb::WatchCreateRequest;
use crate::pb::etcdserverpb::watch_create_request::FilterType;
use crate::pb::mvccpb::Event;
use crate::pb::mvccpb::event::EventType;

const EMPTY_RANGE: &str = "mvcc: watcher range is empty";

/// Why a watch has ended or was not created.
#[derive(Debug)]
pub(super) enum End {
    /// Compaction has removed changes that the client has not received. Contains the compaction revision.
    Compacted(Revision),
    /// Only this watch ends, with this reason.
    Refused(String),
    /// The whole stream ends. The client continues at another member, or at this one after a moment.
    Stream(Status),
}

impl From<&'static str> for End {
    fn from(reason: &'static str) -> Self {
        Self::Refused(reason.to_owned())
    }
}

impl From<Error> for End {
    fn from(error: Error) -> Self {
        if let (ErrorKind::Compacted, Some(revision)) = (error.kind(), error.compact_revision()) {
            return Self::Compacted(revision);
        }
        let answer = status(&error);
        match answer.code() == Code::Unavailable {
            true => Self::Stream(answer),
            false => Self::Refused(cancel_reason(&answer)),
        }
    }
}

/// Returns an error as the reason of a canceled watch. Clients compare the whole text, for example to log in again.
pub(super) fn cancel_reason(error: &Status) -> String {
    format!("rpc error: code = {:?} desc = {}", error.code(), error.message())
}

/// An open watch.
pub(super) struct Opened {
    pub(super) watcher: Watcher,
    /// Events from before the first one of the watcher.
    pub(super) first: Vec<Event>,
}

/// Opens the watch of a request. It begins at the state that this node has applied, as in etcd, so it needs no leader.
pub(super) async fn open(concord: Concord, request: WatchCreateRequest) -> Result<Opened, End> {
    let Ok(start) = u64::try_from(request.start_revision) else {
        return Err(End::from(EtcdError::Compacted.message()));
    };
    let start = Revision::new(start);
    let keys = keys(request.key, request.range_end)?;
    let watch = select(concord.watch(), &keys);
    let mut watch = kinds(watch, &request.filters).whole().eventual();
    if request.prev_kv {
        watch = watch.with_previous();
    }
    let from = |position| watch.clone().after(position).wait_for_start();
    let (watcher, first) = match request.start_revision {
        0 => (watch.await?, Vec::new()),
        _ => match from(Position::before(start)).await {
            // A compaction keeps the newest version of each key at its revision, and in etcd the changes with it.
            Err(error) if error.compact_revision() == Some(start) => {
                let first = events_at(&concord, &keys, start).await?;
                let mut first = first.ok_or(error)?;
                first.retain(|event| !request.filters.contains(&filter_of(event).into()));
                (from(Position::behind(start)).await?, first)
            }
            watcher => (watcher?, Vec::new()),
        },
    };
    Ok(Opened { watcher, first })
}

/// Returns the filter that omits an event.
fn filter_of(event: &Event) -> FilterType {
    match event.r#type() {
        EventType::Put => FilterType::Noput,
        EventType::Delete => FilterType::Nodelete,
    }
}

/// Returns the events of the compaction revision, or `None` if they are not all known.
async fn events_at(concord: &Concord, keys: &Keys, revision: Revision) -> Result<Option<Vec<Event>>, Error> {
    let range = match keys {
        Keys::One(key) => KeyRange::between(key.clone().into_bytes(), [key.as_bytes(), b"\0"].concat()),
        Keys::Range(range) => range.clone(),
    };
    let plan = ReadPlan {
        consistency: ReadConsistency::Eventual,
        min_revision: None,
        max_staleness: None,
        timeout: concord.request_timeout(),
    };
    let seen = concord.view(&range, |range| Read::WatchAll(range), &plan).await?;
    computing(move || {
        let view = seen.view();
        let changes = view.changes_at_compaction();
        let Some(changes) = changes.filter(|_| view.compact_revision() == revision) else {
            return Ok(None);
        };
        let events = changes.filter(|change| range.contains(change.key()));
        let events = events.map(|change| match change.record() {
            Some(record) => Ok(put(key_value(&record)?)),
            None => Ok(removal(change.to_key(), revision)),
        });
        events.collect::<Result<_, Error>>().map(Some)
    })
    .await?
}

/// Returns the keys that a client selects.
fn keys(key: Bytes, end: Bytes) -> Result<Keys, End> {
    // An empty key stands for the smallest one.
    let key = if key.is_empty() {
        Bytes::from_static(b"\0")
    } else {
        key
    };
    Ok(match (&*key, &*end) {
        // A watch names a long key by the range that has only this key.
        (_, []) if key.len() > concord_core::limits::KEY_BYTES_MAX => {
            Keys::Range(KeyRange::between(key.clone(), [&*key, b"\0"].concat()))
        }
        (_, []) => Keys::One(Key::new(key).map_err(Error::from)?),
        (b"\0", b"\0") => Keys::Range(KeyRange::all()),
        (_, b"\0") => Keys::Range(KeyRange::from(key)),
        (start, end) if start >= end => return Err(EMPTY_RANGE.into()),
        _ => Keys::Range(KeyRange::between(key, end)),
    })
}

fn select<'a>(watch: Watch<'a>, keys: &Keys) -> Watch<'a> {
    let range = match keys {
        Keys::One(key) => return watch.key(key),
        Keys::Range(range) => range,
    };
    match range.end() {
        None => watch.from(range.start()),
        // Watches of a prefix cost least, and most ranges are one.
        Some(_) if *range == KeyRange::prefix(range.start().to_vec()) => watch.prefix(range.start()),
        Some(end) => watch.between(range.start(), end),
    }
}

/// Omits the kinds of changes that the client does not want. Unknown filters have no effect.
fn kinds<'a>(watch: Watch<'a>, filters: &[i32]) -> Watch<'a> {
    let omits = |kind: FilterType| filters.contains(&i32::from(kind));
    match (omits(FilterType::Noput), omits(FilterType::Nodelete)) {
        (false, false) => watch,
        (true, false) => watch.kinds(&[ChangeKind::Delete, ChangeKind::Expire]),
        (false, true) => watch.kinds(&[ChangeKind::Put]),
        // This watch still reports its progress.
        (true, true) => watch.kinds(&[ChangeKind::Expire]).only_if("false"),
    }
}
