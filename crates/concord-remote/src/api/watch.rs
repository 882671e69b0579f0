//! Watches: the parameters of a watch, and its events.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::api::record::{KeyBody, RecordBody};

/// The parameters of a watch.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams))]
#[cfg_attr(feature = "schema", into_params(parameter_in = Query))]
#[serde(deny_unknown_fields, default)]
pub struct WatchParams {
    /// Only this key. Give at most one of `key`, `prefix`, `start` and `end`, `glob`, and `pattern`. Without any of
    /// them, all keys are watched.
    pub key: Option<String>,
    /// Only keys with this prefix.
    pub prefix: Option<String>,
    /// Only keys from this one on (included).
    pub start: Option<String>,
    /// Only keys before this one (excluded).
    pub end: Option<String>,
    /// Only keys that match this pattern: `*` stands for any characters, `?` for one character, and `\` escapes the
    /// next one.
    pub glob: Option<String>,
    /// Only keys that contain a match of this regular expression.
    pub pattern: Option<String>,
    /// Only these kinds of change, separated by commas: `put`, `delete`, `expire`.
    pub events: Option<String>,
    /// Only changes for which this expression is true. It is evaluated for the record that was written or removed.
    #[serde(rename = "where")]
    #[cfg_attr(feature = "schema", param(rename = "where"))]
    pub only_where: Option<String>,
    /// Values for names in `where`, as a JSON object such as `{"owner":"ada"}`.
    pub params: Option<String>,
    /// Add the previous record to each event.
    #[serde(skip_serializing_if = "Not::not")]
    pub with_previous: bool,
    /// Require the right to read all watched keys, for as long as the watch is open, and fail with `forbidden`
    /// otherwise. Without it, the watch omits the keys that the caller may not read.
    #[serde(skip_serializing_if = "Not::not")]
    pub whole: bool,
    /// Start at this revision (included), up to the next revision. Without it, only new changes are reported.
    pub from_revision: Option<u64>,
    /// Start after this position: the `id` of an event or the `position` of a response. The header `Last-Event-ID`
    /// takes precedence.
    pub after: Option<String>,
    /// For streams: the time without events after which a `progress` event is sent, `100ms` to `10m`. Default: 10 s.
    pub progress: Option<String>,
    /// Return one response instead of a stream: the first events as soon as there are any, or no events after this
    /// time, `1ms` to `10m`.
    pub wait: Option<String>,
}

/// The data of a `changes` event: changes of one revision.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ChangesBody<'a> {
    /// The revision of the changes.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(required))]
    pub revision: u64,
    /// Whether these are all remaining changes of the revision. False if they do not fit into one event; the next
    /// event may contain more of them.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(required))]
    pub complete: bool,
    /// The changes, in order.
    pub events: Vec<EventBody<'a>>,
}

/// One change of one key.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum EventBody<'a> {
    /// The key was written with this record.
    Put {
        #[expect(missing_docs, reason = "the OpenAPI document shows its fields instead of it")]
        #[serde(flatten)]
        #[cfg_attr(feature = "schema", schema(inline))]
        record: Box<RecordBody<'a>>,
        /// When the key expires, in milliseconds since 1970 by the cluster's clock. Null: never.
        expires_at: Option<u64>,
        /// The previous record, if `with_previous` is set and the key existed.
        #[serde(skip_serializing_if = "Option::is_none")]
        previous: Option<Box<RecordBody<'a>>>,
    },
    /// A request deleted the key.
    Delete(RemovalBody<'a>),
    /// The key expired.
    Expire(RemovalBody<'a>),
}

/// The removal of a key.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct RemovalBody<'a> {
    #[expect(missing_docs, reason = "the OpenAPI document shows its fields instead of it")]
    #[serde(flatten)]
    #[cfg_attr(feature = "schema", schema(inline))]
    pub key: KeyBody<'a>,
    /// The revision of the removal.
    pub mod_revision: u64,
    /// The removed record, if `with_previous` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous: Option<Box<RecordBody<'a>>>,
}
