//! Bulk requests: many keys in one request. All changes have one revision, and one invalid item rejects the whole
//! request.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use concord_core::Timestamp;
use concord_core::ids::LeaseId;
use concord_core::limits::BATCH_ITEMS_MAX;
use concord_core::reply::RequestPart;
use concord_core::value::Value;
use concord_remote::api::{DurationBody, Format, KeyBody, RecordBody};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::RawValue;
use utoipa::{IntoParams, ToSchema};

use crate::extract::app::{App, CompressParams, ReadParams, WriteParams, revision};
use crate::extract::body::{self, Json};
use crate::extract::condition::NoConditions;
use crate::extract::idempotency::{IdempotencyHeader, IdempotencyParams};
use crate::extract::params::{Nothing, Query};
use crate::respond::answer::{ok, ok_list};
use crate::respond::error::{ApiError, ApiResult};
use crate::respond::record::of_entry;
use crate::respond::value::value_of;
use crate::routes::docs::{ReadRefusals, WriteRefusals};
use crate::stamps::{Stamps, with_stamps};
use concord_kv::Error;
use concord_kv::interface::batch_too_large;
use concord_kv::read::Entry;
use concord_kv::write::Item;

/// Values to store.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct BulkPutBody {
    /// Up to 500 items. If a key occurs more than once, the last item wins.
    operations: Vec<BulkPutItem>,
}

/// A value to store.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct BulkPutItem {
    /// The key. An item needs either this or `key_base64`.
    #[serde(default)]
    #[schema(nullable = false)]
    key: Option<String>,
    /// The key in Base64, for one that is not UTF-8. Its result has the name `base64:` and this text.
    #[serde(default)]
    #[schema(nullable = false)]
    key_base64: Option<String>,
    /// The value. A string is stored as text, any other JSON value as a document.
    #[schema(value_type = Value)]
    value: Box<RawValue>,
    /// The time to live: whole seconds, or a text such as "1h30m". If it is null or missing, the key does not expire.
    #[serde(default)]
    #[schema(value_type = Option<DurationBody>)]
    ttl: Option<Box<RawValue>>,
    /// The lease to attach the key to, instead of a TTL.
    #[serde(default)]
    lease: Option<u64>,
    /// The format to store the value in, if it differs from the rule for `value`.
    #[serde(default)]
    format: Option<Format>,
}

/// An item of a bulk put, as the node understands it.
#[derive(Debug)]
pub struct PutRecord {
    /// The bytes of the key. Their length is not checked yet.
    pub key: Vec<u8>,
    /// The value.
    pub value: Value,
    /// The time to live.
    pub ttl: Option<Duration>,
    /// The lease.
    pub lease: Option<LeaseId>,
}

impl PutRecord {
    /// Reads the JSON of one item.
    ///
    /// # Errors
    ///
    /// The error that the route returns for this item.
    pub fn parse(json: &str) -> Result<Self, Error> {
        let item = serde_json::from_str(json).map_err(|error| Error::invalid_request(error.to_string()))?;
        Self::read(item).map_err(ApiError::into_error)
    }

    fn read(item: BulkPutItem) -> ApiResult<Self> {
        let key = match (item.key, item.key_base64) {
            (Some(text), None) => text.into_bytes(),
            (None, Some(text)) => BASE64_STANDARD
                .decode(text)
                .map_err(|error| ApiError::invalid_request(format!("key_base64 is not Base64: {error}")))?,
            (None, None) => return Err(ApiError::invalid_request("missing field `key`")),
            (Some(_), Some(_)) => {
                return Err(ApiError::invalid_request(
                    "key cannot be combined with key_base64",
                ));
            }
        };
        Ok(Self {
            key,
            value: value_of(&item.value, item.format)?,
            ttl: item.ttl.map(|ttl| body::ttl(&ttl)).transpose()?,
            lease: item.lease.map(LeaseId::new),
        })
    }
}

/// The result of a bulk request.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct BulkAnswer<T> {
    /// The revision that the request created or read, or the current revision if it changed nothing.
    revision: u64,
    /// The result for each key.
    results: BTreeMap<String, T>,
}

/// Rejects a request with too many items before any of them is checked.
fn check_count(count: usize) -> ApiResult<()> {
    if count > BATCH_ITEMS_MAX {
        return Err(batch_too_large(count).into());
    }
    Ok(())
}

/// Reads all items. Rejects too many before it reads any of them.
fn each<T, U>(items: Vec<T>, read: impl Fn(T) -> ApiResult<U>) -> ApiResult<Vec<U>> {
    check_count(items.len())?;
    body::each(RequestPart::Item, items, read)
}

/// Stores many values.
#[utoipa::path(
    post, path = "/api/v1/kv/bulk", tag = "kv",
    params(CompressParams, WriteParams, IdempotencyParams),
    request_body = BulkPutBody,
    responses(
        (status = 200, description = "All values were stored", body = crate::respond::answer::Ok<BulkAnswer<String>>),
        WriteRefusals))]
pub(crate) async fn put_many(
    app: App,
    Query(packing, common, _): Query<CompressParams, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    Json(body): Json<BulkPutBody>,
) -> ApiResult {
    let name = |item: &BulkPutItem| match &item.key_base64 {
        Some(text) => format!("base64:{text}"),
        None => item.key.clone().unwrap_or_default(),
    };
    let results = body.operations.iter().map(|item| (name(item), "ok")).collect();
    let items = each(body.operations, |item| {
        let item = PutRecord::read(item)?;
        let mut ready = Item::new(item.key, item.value);
        if let Some(ttl) = item.ttl {
            ready = ready.ttl(ttl);
        }
        if let Some(lease) = item.lease {
            ready = ready.lease(lease);
        }
        Ok(ready)
    })?;
    let put = app.concord.put_many(items).compress(packing.compress);
    let written = common.shape(&app, idempotency, put)?.await?;
    let answer = BulkAnswer {
        revision: written.revision.get(),
        results,
    };
    ok(answer, written.revision)
}

/// The keys of a bulk request.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct KeysBody {
    /// Up to 500 keys.
    keys: Vec<String>,
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct BulkGetParams {
    /// Add the remaining time to live of each key.
    with_ttl: bool,
    /// Read the state at this revision.
    revision: Option<u64>,
}

/// A [`BulkAnswer`] that borrows its keys and records.
#[derive(Serialize)]
struct BulkGetAnswer<'a> {
    revision: u64,
    results: &'a Entries<'a>,
}

/// The results of a bulk get. Each record gets its body only when it is written.
struct Entries<'a> {
    /// In the order of their keys, and each key once.
    entries: Vec<(&'a str, Option<&'a Entry>)>,
    /// The time from which the remaining time to live counts, if the request asks for it.
    ttl_at: Option<Timestamp>,
}

impl<'a> Entries<'a> {
    fn new(keys: &'a [String], found: &'a [Option<Entry>], ttl_at: Option<Timestamp>) -> Self {
        let keys = keys.iter().map(String::as_str);
        let mut entries: Vec<_> = keys.zip(found.iter().map(Option::as_ref)).collect();
        entries.sort_unstable_by_key(|(key, _)| *key);
        // All keys are read at one revision, so a repeated key has the same entry each time.
        entries.dedup_by_key(|(key, _)| *key);
        Self { entries, ttl_at }
    }

    /// Returns the bytes of each result: its value, and its key twice.
    fn sizes(&self) -> impl Iterator<Item = usize> {
        self.entries
            .iter()
            .map(|&(key, entry)| 2 * key.len() + entry.map_or(0, |entry| entry.bytes().len()))
    }
}

impl Serialize for Entries<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.entries.iter().map(|&(key, entry)| {
            let record = entry.map(|entry| {
                let text = KeyBody {
                    key: Some(key.into()),
                    key_base64: None,
                };
                let record = of_entry(text, entry);
                match self.ttl_at {
                    Some(now) => record.with_ttl(entry.expires_at(), now),
                    None => record,
                }
            });
            (key, record)
        }))
    }
}

/// Reads many keys at one revision.
///
/// The result of a key that does not exist is null.
#[utoipa::path(
    post, path = "/api/v1/kv/bulk/get", tag = "kv",
    params(BulkGetParams, ReadParams),
    request_body = KeysBody,
    responses(
        (status = 200, description = "The records that exist",
            body = crate::respond::answer::Ok<BulkAnswer<Option<RecordBody>>>),
        ReadRefusals))]
pub(crate) async fn get_many(
    app: App,
    Query(params, common, _): Query<BulkGetParams, ReadParams>,
    stamps: Stamps,
    Json(body): Json<KeysBody>,
) -> ApiResult {
    check_count(body.keys.len())?;
    let mut get = app.concord.get_many(&body.keys).plan(app.plan(&common)?);
    if let Some(past) = revision("revision", params.revision)? {
        get = get.revision(past);
    }
    let found = get.await?;
    let results = Entries::new(&body.keys, &found.data, params.with_ttl.then_some(found.now));
    let answer = BulkGetAnswer {
        revision: found.revision.get(),
        results: &results,
    };
    let response = ok_list(answer, found.revision, results.sizes())?;
    if stamps == Stamps::Unwanted {
        return Ok(response);
    }
    let keys: Vec<&[u8]> = body.keys.iter().map(String::as_bytes).collect();
    Ok(with_stamps(
        response,
        app.concord.stamps_of(&keys, found.revision),
    ))
}

/// The result of a bulk delete for one key.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct BulkDeleted {
    /// Whether the key existed.
    existed: bool,
}

/// Deletes many keys. Succeeds also if some of them do not exist.
#[utoipa::path(
    post, path = "/api/v1/kv/bulk/delete", tag = "kv",
    params(WriteParams, IdempotencyParams),
    request_body = KeysBody,
    responses(
        (status = 200, description = "The keys do not exist any more",
            body = crate::respond::answer::Ok<BulkAnswer<BulkDeleted>>),
        WriteRefusals))]
pub(crate) async fn delete_many(
    app: App,
    Query(Nothing {}, common, _): Query<Nothing, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    Json(body): Json<KeysBody>,
) -> ApiResult {
    check_count(body.keys.len())?;
    let deleted = common
        .shape(&app, idempotency, app.concord.delete_many(&body.keys))?
        .await?;
    let mut results = BTreeMap::new();
    for (key, existed) in body.keys.into_iter().zip(deleted.existed) {
        // If a key occurs twice, the first result counts: the second delete finds nothing.
        results.entry(key).or_insert(BulkDeleted { existed });
    }
    let answer = BulkAnswer {
        revision: deleted.revision.get(),
        results,
    };
    ok(answer, deleted.revision)
}

/// New times to live.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct BulkTouchBody {
    /// Up to 500 items. If a key occurs more than once, the last item wins.
    operations: Vec<BulkTouchItem>,
}

/// A new time to live.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct BulkTouchItem {
    /// The key.
    key: String,
    /// Whole seconds, or a text such as "1h30m"; null: the key no longer expires.
    #[schema(value_type = Option<DurationBody>)]
    ttl: Box<RawValue>,
}

/// The result of a bulk touch for one key.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct BulkTouched {
    /// When the key expires, in milliseconds since 1970 by the cluster's clock. Null: never.
    expires_at: Option<u64>,
}

/// Sets new times to live for many keys.
///
/// The result of a key that does not exist is null.
#[utoipa::path(
    post, path = "/api/v1/kv/bulk/touch", tag = "kv",
    params(WriteParams, IdempotencyParams),
    request_body = BulkTouchBody,
    responses(
        (status = 200, description = "The new times to live were set",
            body = crate::respond::answer::Ok<BulkAnswer<Option<BulkTouched>>>),
        WriteRefusals))]
pub(crate) async fn touch_many(
    app: App,
    Query(Nothing {}, common, _): Query<Nothing, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    Json(body): Json<BulkTouchBody>,
) -> ApiResult {
    let keys: Vec<String> = body.operations.iter().map(|item| item.key.clone()).collect();
    let items = each(body.operations, |item| {
        let ttl = match item.ttl.get() {
            "null" => None,
            _ => Some(body::ttl(&item.ttl)?),
        };
        Ok((item.key, ttl))
    })?;
    let touched = common
        .shape(&app, idempotency, app.concord.touch_all(items))?
        .await?;
    let results = keys.into_iter().zip(touched.expires_at).map(|(key, outcome)| {
        let outcome = outcome.map(|expires_at| BulkTouched {
            expires_at: expires_at.map(Timestamp::get),
        });
        (key, outcome)
    });
    let answer = BulkAnswer {
        revision: touched.revision.get(),
        results: results.collect(),
    };
    ok(answer, touched.revision)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_in_the_order_of_their_keys_and_have_each_key_once() {
        let keys = ["b", "ä", "a", "b"].map(str::to_owned);
        let found = [None, None, None, None];
        let json = serde_json::to_string(&Entries::new(&keys, &found, None)).unwrap();
        assert_eq!(json, r#"{"a":null,"b":null,"ä":null}"#);
    }
}
