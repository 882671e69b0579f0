//! Requests for a single key: put, get and delete.

use std::convert::Infallible;

use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::http::header::ACCEPT;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::IntoResponse as _;
use concord_core::ids::{LeaseId, Revision};
use concord_core::value::{Value, ValueFormat};
use concord_remote::api::{
    ConditionParams, DeleteAnswer, DeleteParams, GetParams, KeyBody, PutAnswer, PutBody, PutParams,
    RecordBody,
};

use crate::extract::app::{App, PathKey, ReadParams, TimeParams, WriteParams};
use crate::extract::body::{self, Declared, MediaType};
use crate::extract::condition::{ConditionHeaders, Conditions, expected};
use crate::extract::idempotency::{IdempotencyHeader, IdempotencyParams};
use crate::extract::params::Query;
use crate::respond::answer::{momentary, not_modified, ok, ok_sized, tagged, validated, with_body};
use crate::respond::error::{ApiError, ApiResult};
use crate::respond::record::of_entry;
use crate::respond::tag::{Known, Representation};
use crate::respond::value::{text, value_of};
use crate::routes::changes::past;
use crate::routes::docs::{ReadRefusals, WriteRefusals};
use crate::stamps::{Stamps, with_stamps};
use concord_kv::document::document_to_json;
use concord_kv::interface::key_not_found;
use concord_kv::read::Entry;
use concord_kv::{Answer, ErrorKind};

/// How many bytes a JSON response needs besides the key and the value: an estimate.
const ENVELOPE_BYTES: usize = 256;

/// Callers often send the document itself as the body of a put.
const JSON_ADVICE: &str =
    r#"correct the body: it needs the value in the field `value`, as in {"value":{"fee":7}}"#;

/// Stores a value.
#[utoipa::path(
    put, path = "/api/v1/kv/{key}", tag = "kv",
    params(("key" = String, Path, description = "The key, percent-encoded"), PutParams, WriteParams, IdempotencyParams, ConditionParams, ConditionHeaders),
    request_body(
        content((PutBody = "application/json"), (String = "text/plain"), (Vec<u8> = "application/octet-stream")),
        description = "JSON with the value, or the raw value"),
    responses(
        (status = 200, description = "Stored", body = crate::respond::answer::Ok<PutAnswer>),
        WriteRefusals))]
pub(crate) async fn put(
    app: App,
    key: PathKey,
    Query(params, common, conditions): Query<PutParams, WriteParams, ConditionParams>,
    headers: Conditions,
    idempotency: IdempotencyHeader,
    declared: Declared,
    body: Body,
) -> ApiResult {
    let media_type = declared.media_type()?;
    let mut condition = headers.with(&conditions)?;
    let bytes = body::read(body, app.body_bytes_max).await?;
    let mut return_previous = params.return_previous;
    let mut lease = params.lease;
    let mut compress = params.compress;
    let mut ttl = params.ttl.as_deref().map(body::ttl_text).transpose()?;
    let value = match media_type {
        MediaType::Text => text(bytes)?,
        MediaType::Binary => Value::binary(bytes),
        MediaType::Json => {
            let body: PutBody<'_> = body::json(&bytes).map_err(|error| error.advice(JSON_ADVICE))?;
            return_previous |= body.return_previous;
            if let Some(id) = body.lease
                && lease.replace(id).is_some()
            {
                return Err(ApiError::invalid_request(
                    "lease is given twice, in the query and in the body",
                ));
            }
            if let Some(choice) = body.compress
                && compress.replace(choice).is_some()
            {
                return Err(ApiError::invalid_request(
                    "compress is given twice, in the query and in the body",
                ));
            }
            if let Some(written) = body.ttl {
                if ttl.is_some() {
                    return Err(ApiError::invalid_request(
                        "ttl is given twice, in the query and in the body",
                    ));
                }
                ttl = Some(body::ttl(written)?);
            }
            if let Some(value) = body.expected {
                condition.add(expected(value, body.expected_format)?)?;
            }
            value_of(body.value, body.format)?
        }
    };
    let mut put = common.shape(&app, idempotency, app.concord.put(&key, value).compress(compress))?;
    if let Some(ttl) = ttl {
        put = put.ttl(ttl);
    }
    if let Some(id) = lease {
        put = put.lease(LeaseId::new(id));
    }
    if let Some(condition) = condition.get() {
        put = put.only_if(Ok(condition));
    }
    if return_previous {
        put = put.return_previous();
    }
    let written = put.await?;
    let previous = return_previous.then(|| written.previous.as_ref().map(RecordBody::new));
    let answer = PutAnswer {
        revision: written.revision.get(),
        previous,
    };
    Ok(tagged(ok(answer, written.revision)?, written.revision))
}

/// Reads a key.
///
/// If `Accept` names `text/plain` or `application/octet-stream`, and neither JSON nor `*/*`, the response is the
/// value alone, with its own content type.
#[utoipa::path(
    get, path = "/api/v1/kv/{key}", tag = "kv",
    params(("key" = String, Path, description = "The key, percent-encoded"), GetParams, TimeParams, ReadParams),
    responses(
        (status = 200,
            description = "The record, or the value alone. Alone, a document has the type `application/json`",
            content(
                (crate::respond::answer::Ok<RecordBody> = "application/json"),
                (String = "text/plain"),
                (Vec<u8> = "application/octet-stream"))),
        (status = 304, description = "Not modified: the key still has the version in `If-None-Match`"),
        ReadRefusals))]
pub(crate) async fn get(
    app: App,
    key: PathKey,
    Query(params, common, time): Query<GetParams, ReadParams, TimeParams>,
    wanted: Wanted,
) -> ApiResult {
    let plan = app.plan(&common)?;
    if wanted.stamps == Stamps::Wanted {
        // Boxed, so that the future of every other read stays small.
        let (found, stamp) = Box::pin(app.concord.get_with_stamp(key.as_bytes(), plan)).await?;
        // The absence of a key has a stamp too.
        let response = show(&key, &found, &params, &wanted).into_response();
        return Ok(with_stamps(response, stamp));
    }
    let mut get = app.concord.get(&key).plan(plan);
    if let Some(revision) = past(&app, params.revision, time.at.as_deref(), &common).await? {
        get = get.revision(revision);
    }
    let found = get.await?;
    show(&key, &found, &params, &wanted)
}

/// Returns the response to a read of a key.
fn show(key: &PathKey, found: &Answer<Option<Entry>>, params: &GetParams, wanted: &Wanted) -> ApiResult {
    let Some(entry) = &found.data else {
        return Err(key_not_found(key.as_bytes(), found.revision).into());
    };
    let (version, shown) = (entry.mod_revision(), wanted.representation);
    let is_momentary = params.with_ttl && shown == Representation::Json;
    // A remaining TTL changes without a write, so the caller never has this response already. Only `*` matches.
    if wanted.known.has(version, shown) && (!is_momentary || wanted.known.is_any()) {
        return Ok(not_modified(version, shown, found.revision));
    }
    let response = match shown {
        Representation::Raw => raw(entry, found.revision)?,
        Representation::Json => {
            let mut record = of_entry(KeyBody::new(key.as_bytes()), entry);
            if params.with_ttl {
                record = record.with_ttl(entry.expires_at(), found.now);
            }
            let size_bytes = entry.bytes().len() + key.as_bytes().len() + ENVELOPE_BYTES;
            ok_sized(record, found.revision, size_bytes)?
        }
    };
    // The tag is for `If-Match` in a later write. It does not stand for the remaining TTL, so no cache may store that.
    let response = validated(response, version, shown);
    if is_momentary {
        return Ok(momentary(response));
    }
    Ok(response)
}

/// Deletes a key. Succeeds also if the key does not exist.
#[utoipa::path(
    delete, path = "/api/v1/kv/{key}", tag = "kv",
    params(("key" = String, Path, description = "The key, percent-encoded"), DeleteParams, WriteParams, IdempotencyParams, ConditionParams, ConditionHeaders),
    responses(
        (status = 200, description = "The key does not exist any more",
            body = crate::respond::answer::Ok<DeleteAnswer>),
        WriteRefusals))]
pub(crate) async fn delete(
    app: App,
    key: PathKey,
    Query(params, common, conditions): Query<DeleteParams, WriteParams, ConditionParams>,
    headers: Conditions,
    idempotency: IdempotencyHeader,
) -> ApiResult {
    let mut delete = common.shape(&app, idempotency, app.concord.delete(&key))?;
    if let Some(condition) = headers.with(&conditions)?.get() {
        delete = delete.only_if(Ok(condition));
    }
    if params.return_previous {
        delete = delete.return_previous();
    }
    let deleted = delete.await?;
    let previous = params
        .return_previous
        .then(|| deleted.previous.as_ref().map(RecordBody::new));
    let answer = DeleteAnswer {
        revision: deleted.revision.get(),
        existed: deleted.existed,
        previous,
    };
    ok(answer, deleted.revision)
}

/// The representation that the caller accepts, and the versions that it already has. This is an extractor, so that
/// the headers need not be copied.
#[derive(Debug)]
pub(crate) struct Wanted {
    representation: Representation,
    /// The versions in `If-None-Match`.
    known: Known,
    stamps: Stamps,
}

impl<S: Sync> FromRequestParts<S> for Wanted {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let representation = if wants_raw(&parts.headers) {
            Representation::Raw
        } else {
            Representation::Json
        };
        Ok(Self {
            representation,
            known: Known::of(&parts.headers),
            stamps: Stamps::of(parts),
        })
    }
}

/// Returns whether the caller accepts only the raw value. A caller that also accepts JSON gets JSON.
fn wants_raw(headers: &HeaderMap) -> bool {
    let mut raw = false;
    let values = headers.get_all(ACCEPT).iter();
    for accepted in values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')) {
        let media_type = accepted.split(|byte| *byte == b';').next();
        match media_type.unwrap_or_default().trim_ascii() {
            b"text/plain" | b"application/octet-stream" => raw = true,
            b"application/json" | b"application/*" | b"*/*" => return false,
            _ => {}
        }
    }
    raw
}

/// Returns a response that is the value alone, with its own content type.
fn raw(entry: &Entry, revision: Revision) -> ApiResult {
    let (body, content_type) = match entry.format() {
        ValueFormat::Binary => (entry.bytes().to_vec(), "application/octet-stream"),
        ValueFormat::Text => (entry.bytes().to_vec(), "text/plain; charset=utf-8"),
        ValueFormat::Document => {
            let document = entry
                .document()
                .ok_or_else(|| ApiError::new(ErrorKind::Corrupt, "stored document is damaged"))?;
            (document_to_json(&document).into_bytes(), "application/json")
        }
    };
    Ok(with_body(
        Body::from(body),
        HeaderValue::from_static(content_type),
        revision,
    ))
}
