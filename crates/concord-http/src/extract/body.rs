//! Request bodies: limited in size, typed, and rejected with the standard error format.

mod objects;
mod quoting;

use std::convert::Infallible;
use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes, HttpBody as _};
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use concord_core::reply::RequestPart;
use futures::{FutureExt as _, TryStreamExt as _};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_path_to_error::Segment;

use self::objects::Objects;
use crate::extract::app::Shared;
use crate::respond::error::{ApiError, ApiResult};
use concord_kv::interface::room::{self, Upload};
use concord_kv::{Error, ErrorKind, limits};
use concord_query::duration;

/// The memory for an item or a field of a body, with the steps and the results that a handler makes of it.
const ITEM_BYTES: usize = 512;

/// The content type that a request declares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MediaType {
    Json,
    Text,
    Binary,
}

/// The content type of a request. It is checked only when it is needed, because an empty body needs none.
#[derive(Debug)]
pub(crate) struct Declared(ApiResult<MediaType>);

impl Declared {
    /// Returns the content type. Fails if it is missing or not supported.
    pub(crate) fn media_type(self) -> ApiResult<MediaType> {
        self.0
    }

    /// Requires the content type JSON. A web page can make a browser send other types to this node without a
    /// preflight request, but not JSON.
    pub(crate) fn require_json(self) -> ApiResult<()> {
        match self.0? {
            MediaType::Json => Ok(()),
            MediaType::Text | MediaType::Binary => {
                Err(unsupported_type("content type must be application/json"))
            }
        }
    }
}

/// A body that must be a JSON object.
#[derive(Debug)]
pub(crate) struct Json<T>(pub(crate) T);

impl<T: DeserializeOwned + Send> FromRequest<Shared> for Json<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, app: &Shared) -> ApiResult<Self> {
        let declared = Declared(media_type(request.headers()));
        declared.require_json()?;
        let bytes = read(request.into_body(), app.body_bytes_max).await?;
        reserved_json(&bytes).await.map(Self)
    }
}

/// A body that is empty or a JSON object.
#[derive(Debug)]
pub(crate) struct MaybeJson<T>(pub(crate) T);

impl<T: DeserializeOwned + Default + Send> FromRequest<Shared> for MaybeJson<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, app: &Shared) -> ApiResult<Self> {
        let declared = Declared(media_type(request.headers()));
        let bytes = read(request.into_body(), app.body_bytes_max).await?;
        if bytes.is_empty() {
            return Ok(Self(T::default()));
        }
        declared.require_json()?;
        reserved_json(&bytes).await.map(Self)
    }
}

impl<S: Sync> FromRequestParts<S> for Declared {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self(media_type(&parts.headers)))
    }
}

fn media_type(headers: &HeaderMap) -> ApiResult<MediaType> {
    let Some(value) = headers.get(CONTENT_TYPE) else {
        return Err(unsupported_type("content type is missing"));
    };
    let text = value
        .to_str()
        .map_err(|_| unsupported_type("content type is not text"))?;
    let mut parts = text.split(';').map(str::trim);
    let essence = parts.next().unwrap_or_default();
    let charset = parts.find_map(|part| {
        let (name, value) = part.split_once('=')?;
        name.trim()
            .eq_ignore_ascii_case("charset")
            .then(|| value.trim().trim_matches('"'))
    });
    if charset.is_some_and(|charset| {
        !charset.eq_ignore_ascii_case("utf-8") && !charset.eq_ignore_ascii_case("utf8")
    }) {
        return Err(unsupported_type("charset must be utf-8"));
    }
    if essence.eq_ignore_ascii_case("application/json") {
        Ok(MediaType::Json)
    } else if essence.eq_ignore_ascii_case("text/plain") {
        Ok(MediaType::Text)
    } else if essence.eq_ignore_ascii_case("application/octet-stream") {
        Ok(MediaType::Binary)
    } else {
        let message = format!("content type {essence:.100} is not supported");
        Err(unsupported_type(&message))
    }
}

fn unsupported_type(message: &str) -> ApiError {
    ApiError::new(ErrorKind::Unsupported, message)
        .status(StatusCode::UNSUPPORTED_MEDIA_TYPE)
        .with(
            "supported",
            "application/json, text/plain, application/octet-stream".to_owned(),
        )
        .advice("send the header Content-Type with one of the supported types")
}

/// Reads the whole body. Fails if it is longer than `limit_bytes`, takes too long or finds no memory.
pub(crate) async fn read(body: Body, limit_bytes: usize) -> ApiResult<Bytes> {
    let declared = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    // The declared size is over the limit: reject the body before reading any of it.
    if declared > limit_bytes {
        return Err(too_large(limit_bytes));
    }
    let collected = collect(body.into_data_stream(), declared, limit_bytes);
    let collected = tokio::time::timeout(limits::HTTP_BODY_TIMEOUT, collected).await;
    collected.unwrap_or_else(|_| Err(late(Error::new(ErrorKind::Timeout, "request body took too long"))))
}

pub(crate) fn too_large(limit_bytes: usize) -> ApiError {
    ApiError::new(
        ErrorKind::ValueTooLarge,
        format!("request body is over {limit_bytes} bytes"),
    )
    .with("limit_bytes", u64::try_from(limit_bytes).unwrap_or(u64::MAX))
}

/// The only case of 408: the request never arrived completely.
fn late(error: Error) -> ApiError {
    ApiError::from(error).status(StatusCode::REQUEST_TIMEOUT)
}

fn broken(_: axum::Error) -> ApiError {
    ApiError::invalid_request("request body ended early or is malformed")
}

/// Returns all bytes of a body. A small body that arrives in one piece is neither copied nor counted.
async fn collect(mut stream: BodyDataStream, declared: usize, limit_bytes: usize) -> ApiResult<Bytes> {
    let mut first = Bytes::new();
    if declared <= limits::BODY_SMALL_BYTES {
        let piece = match room::is_one_of_many() {
            false => stream.try_next().await.map_err(broken)?,
            true => Box::pin(first_of_many(&mut stream)).await?,
        };
        let Some(piece) = piece else {
            return Ok(first);
        };
        if stream.is_end_stream() && piece.len() <= limit_bytes.min(limits::BODY_SMALL_BYTES) {
            return Ok(piece);
        }
        first = piece;
    }
    // Boxed, because the future of every write contains this one.
    Box::pin(gather(first, stream, declared, limit_bytes)).await
}

/// Returns the first piece of a body. Reserves the memory of the open request if it has to wait.
async fn first_of_many(stream: &mut BodyDataStream) -> ApiResult<Option<Bytes>> {
    if let Some(piece) = stream.try_next().now_or_never() {
        return piece.map_err(broken);
    }
    let mut upload = Upload::default();
    upload.hold(limits::STREAM_BYTES)?;
    upload
        .next(0, stream.try_next())
        .await
        .map_err(late)?
        .map_err(broken)
}

/// Reserves memory before it reads: for the declared size, or in doubling steps if there is none.
async fn gather(
    first: Bytes,
    mut stream: BodyDataStream,
    declared: usize,
    limit_bytes: usize,
) -> ApiResult<Bytes> {
    let (mut upload, mut whole, mut next) = (Upload::default(), Vec::new(), Some(first));
    while let Some(piece) = next {
        let needed = whole.len().saturating_add(piece.len());
        if needed > limit_bytes {
            return Err(too_large(limit_bytes));
        }
        if needed.max(declared) > whole.capacity() {
            let size = match needed <= declared {
                true => declared,
                false => needed.next_power_of_two().min(limit_bytes),
            };
            upload.reserve(size).await?;
            whole.reserve_exact(size - whole.len());
        }
        whole.extend_from_slice(&piece);
        drop(piece);
        let arrived = upload.next(whole.len(), stream.try_next()).await;
        next = arrived.map_err(late)?.map_err(broken)?;
    }
    upload.finish(whole.len()).await?;
    // A stored value may keep these bytes.
    whole.shrink_to_fit();
    Ok(whole.into())
}

/// Removes a byte order mark, which some editors add to JSON. Names the encoding if it is not UTF-8, because the
/// parser would only report that it expected a value.
fn utf8(bytes: &[u8]) -> ApiResult<&[u8]> {
    match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => Ok(rest),
        // The first character of JSON is ASCII. A zero byte next to it means that characters have two or four bytes.
        [0xfe, 0xff, ..] | [0xff, 0xfe, ..] | [0, _, ..] | [_, 0, ..] => Err(ApiError::invalid_request(
            "body is UTF-16 or UTF-32: JSON must be UTF-8",
        )),
        other => Ok(other),
    }
}

/// Does the same as [`json`], and reserves the memory of a long list. It keeps only the text while it waits for that.
async fn reserved_json<T: DeserializeOwned + Send>(bytes: &[u8]) -> ApiResult<T> {
    let value = json(bytes)?;
    let item_bytes = objects::items() * ITEM_BYTES;
    if item_bytes <= limits::BODY_SMALL_BYTES {
        return Ok(value);
    }
    let mut kept = Some(value);
    // Boxed, because the future of every request with a body contains this one.
    Box::pin(room::reserve_work(item_bytes, || kept.take().is_some())).await?;
    kept.map_or_else(|| json(bytes), Ok)
}

/// Reads a JSON object into the struct `T`. Unknown fields are errors.
pub(crate) fn json<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> ApiResult<T> {
    let bytes = utf8(bytes)?;
    // serde would also accept a list with the fields of a struct in their order.
    if bytes.trim_ascii_start().first() == Some(&b'[') {
        return Err(ApiError::invalid_request(
            "body must be a JSON object, not a list",
        ));
    }
    let mut deserializer = serde_json::Deserializer::from_slice(bytes);
    let read = serde_path_to_error::deserialize(Objects::of(&mut deserializer));
    let value = read.map_err(|error| refusal(&error))?;
    deserializer
        .end()
        .map_err(|error| ApiError::invalid_request(format!("body is invalid: {error}")))?;
    Ok(value)
}

/// Converts a parse error to an error that names the field, and the item if the field is in a list.
fn refusal(error: &serde_path_to_error::Error<serde_json::Error>) -> ApiError {
    let message = error.inner().to_string();
    let segments: Vec<&Segment> = error.path().iter().collect();
    let (item, within) = match segments.as_slice() {
        [Segment::Map { key }, Segment::Seq { index }, within @ ..] => {
            (part_of(key).map(|part| (part, *index)), within)
        }
        all => (None, all),
    };
    let path = error.path().to_string();
    // Only the message names an unknown field. The path ends at its parent.
    let unknown = message
        .strip_prefix("unknown field `")
        .and_then(|rest| rest.split('`').next());
    let is_whole = within.iter().all(|segment| matches!(segment, Segment::Unknown));
    let refused = match unknown {
        Some(field) => ApiError::invalid_request(format!("there is no field `{field}` here"))
            .with("field", field.to_owned()),
        None if is_whole && item.is_some() => ApiError::invalid_request(message).with("field", path),
        None if is_whole && segments.len() == within.len() => {
            ApiError::invalid_request(format!("body is invalid: {message}"))
        }
        None => {
            ApiError::invalid_request(format!("field `{path}` is invalid: {message}")).with("field", path)
        }
    };
    match item {
        Some((part, place)) => refused.in_part(part, place),
        None => refused,
    }
}

/// Returns the name that errors use for the items of this list.
fn part_of(list: &str) -> Option<RequestPart> {
    match list {
        "operations" | "keys" => Some(RequestPart::Item),
        "compare" => Some(RequestPart::Compare),
        "success" => Some(RequestPart::Success),
        "failure" => Some(RequestPart::Failure),
        _ => None,
    }
}

/// Reads the items of a list. If one is invalid, the error gives its position.
pub(crate) fn each<T, U>(
    part: RequestPart,
    items: Vec<T>,
    read: impl Fn(T) -> ApiResult<U>,
) -> ApiResult<Vec<U>> {
    items
        .into_iter()
        .enumerate()
        .map(|(place, item)| read(item).map_err(|error| error.in_part(part, place)))
        .collect()
}

/// Reads a TTL from JSON: a whole number of seconds or a text such as `"1h30m"`.
pub(crate) fn ttl(raw: &RawValue) -> ApiResult<Duration> {
    length("ttl", raw)
}

/// Reads a duration from a field: a whole number of seconds or a text such as `"1h30m"`.
pub(crate) fn length(name: &str, raw: &RawValue) -> ApiResult<Duration> {
    Ok(check_length(name, duration_of(raw), raw.get())?)
}

/// Reads a duration that can be 0.
pub(crate) fn pause(name: &str, raw: &RawValue) -> ApiResult<Duration> {
    duration_of(raw).ok_or_else(|| {
        let message = format!(
            "{name} must be a whole number of seconds or a duration such as \"1h30m\" or \"500ms\", not {:.40}",
            raw.get()
        );
        ApiError::invalid_request(message).with("field", name.to_owned())
    })
}

fn duration_of(raw: &RawValue) -> Option<Duration> {
    let written = raw.get();
    match serde_json::from_str::<&str>(written) {
        Ok(text) => duration::parse(text),
        Err(_) => {
            // Python writes whole seconds as 30.0.
            let whole = written.strip_suffix(".0").unwrap_or(written);
            let is_number = whole.bytes().all(|byte| byte.is_ascii_digit());
            is_number.then(|| duration::parse(whole)).flatten()
        }
    }
}

/// Reads a TTL from a query: `30`, `30s`, `1h30m`.
pub fn ttl_text(text: &str) -> Result<Duration, Error> {
    check_length("ttl", duration::parse(text), text)
}

fn check_length(name: &str, length: Option<Duration>, written: &str) -> Result<Duration, Error> {
    length.filter(|length| !length.is_zero()).ok_or_else(|| {
        let message = format!(
            "{name} must be a whole number of seconds above 0 or a duration such as \"1h30m\" or \"500ms\", not {written:.40}"
        );
        Error::new(ErrorKind::InvalidTtl, message)
    })
}

#[cfg(test)]
mod tests;
