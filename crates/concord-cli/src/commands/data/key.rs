//! Commands for a single key.

use std::borrow::Cow;
use std::io::Read;
use std::path::Path;

use bytes::Bytes;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::{bulk, dots};
use crate::args::{ConditionArgs, DeleteArgs, GetArgs, IncrArgs, KeyArgs, PutArgs, ReadArgs, TouchArgs};
use crate::error::CliError;
use crate::escape::shown_in_lines;
use crate::input::is_standard;
use crate::output::{is_watched, plain};
use crate::session::Session;
use concord_client::http::{Answer, Request, key_path};
use concord_input::text;
use concord_query::duration;

/// The maximum size of a value from a file or a pipe. The limit of the cluster is lower. This one prevents a
/// wrong pipe from filling the memory.
const INPUT_BYTES_MAX: u64 = 1 << 30;

const TEXT: &str = "text/plain; charset=utf-8";
/// The same media type without its parameter.
pub(crate) const PLAIN: &str = "text/plain";
pub(crate) const BINARY: &str = "application/octet-stream";
pub(crate) const JSON: &str = "application/json";

/// `concord get`
pub(crate) async fn get(session: &mut Session, args: &GetArgs) -> Result<(), CliError> {
    let [key] = args.keys.as_slice() else {
        return bulk::get(session, args).await;
    };
    if args.raw && session.out.is_json() {
        return Err(CliError::Usage(
            "--raw cannot be combined with --output json".to_owned(),
        ));
    }
    if dots::is_step(key) {
        let record = dots::record(session, key, Some(&args.read)).await?;
        if session.out.is_json() {
            return session.out.json(&record);
        }
        let (media_type, value) = dots::value_of(&record)?;
        return print_value(session, media_type, &value, args.raw);
    }
    let request = with_read(Request::get(path(key)?), &args.read);
    if session.out.is_json() {
        let request = request.accept(JSON).query("with_ttl", Some(true));
        let answer = ask_about(session, key, &request).await?;
        return session.out.json(&answer.data()?);
    }
    // Requests the value itself. The media type of the answer states the type of the value.
    let answer = ask_about(session, key, &request.accept(BINARY)).await?;
    print_value(session, answer.media_type(), &answer.body, args.raw)
}

/// Sends a request about a key. If the key does not exist, the error names it.
pub(crate) async fn ask_about(session: &Session, key: &str, request: &Request) -> Result<Answer, CliError> {
    match session.client.send(request).await {
        Err(error) if error.code() == "not_found" => Err(no_such_key(key)),
        answer => Ok(answer?),
    }
}

pub(crate) fn no_such_key(key: &str) -> CliError {
    CliError::Request {
        code: "not_found",
        message: format!("no such key: {key}"),
    }
}

fn print_value(session: &mut Session, media_type: &str, value: &[u8], raw: bool) -> Result<(), CliError> {
    if raw {
        return session.out.bytes(value);
    }
    match (media_type, std::str::from_utf8(value)) {
        (JSON, Ok(text)) => session.out.line(readable(&pretty(text))),
        (PLAIN, Ok(text)) => session.out.line(readable(text)),
        _ if session.is_watched() => Err(CliError::Usage(format!(
            "the value has {} bytes and is not text: use --raw or --output json",
            value.len()
        ))),
        _ => session.out.bytes(value),
    }
}

/// Escapes control characters for a terminal, so that stored text cannot control it. Programs get the text
/// unchanged.
fn readable(text: &str) -> Cow<'_, str> {
    match is_watched() {
        true => Cow::Owned(shown_in_lines(text)),
        false => Cow::Borrowed(text),
    }
}

fn pretty(json: &str) -> String {
    let value: Option<Value> = serde_json::from_str(json).ok();
    value
        .and_then(|value| serde_json::to_string_pretty(&value).ok())
        .unwrap_or_else(|| json.to_owned())
}

/// `concord put`
pub(crate) async fn put(session: &mut Session, args: &PutArgs) -> Result<(), CliError> {
    let bytes = match args.format.json {
        true => unmarked(input(args)?)?,
        false => input(args)?,
    };
    if dots::is_step(&args.key) {
        let request = dots::put(args, &bytes)?.idempotent(args.idempotency.idempotency_key.as_ref());
        let answer = dots::written(session.client.send(&request).await?.data()?, &args.key)?;
        return print_written(session, &answer);
    }
    let request = only_if(Request::put(path(&args.key)?), &args.only)?
        .query("lease", args.lease)
        .query("compress", args.compress)
        .idempotent(args.idempotency.idempotency_key.as_ref());
    let request = if args.format.json {
        request.body(JSON, document(&bytes, args.ttl.as_deref())?)
    } else {
        let is_text = args.format.text || (!args.format.binary && std::str::from_utf8(&bytes).is_ok());
        request
            .query("ttl", args.ttl.as_deref())
            .body(if is_text { TEXT } else { BINARY }, bytes)
    };
    let answer = session.client.send(&request).await?;
    print_revision(session, &answer)
}

fn input(args: &PutArgs) -> Result<Bytes, CliError> {
    match (&args.file, args.value.as_deref()) {
        (Some(path), _) if is_standard(path) && !path.exists() => from_stdin(),
        (Some(path), _) => from_file(path),
        (None, Some("-")) => from_stdin(),
        (None, value) => Ok(Bytes::from(value.unwrap_or_default().to_owned())),
    }
}

/// Reads a file.
fn from_file(path: &Path) -> Result<Bytes, CliError> {
    let what = path.display().to_string();
    let mut file = std::fs::File::open(path).map_err(|e| CliError::io(&what, e))?;
    read_all(&what, &mut file)
}

/// Reads standard input.
fn from_stdin() -> Result<Bytes, CliError> {
    read_all("standard input", &mut std::io::stdin().lock())
}

/// Reads JSON from a file, or from standard input for `-`.
pub(crate) fn json_from(path: &Path) -> Result<Bytes, CliError> {
    let bytes = match is_standard(path) {
        true => from_stdin()?,
        false => from_file(path)?,
    };
    unmarked(bytes)
}

/// Returns a text as UTF-8 without a byte order mark.
fn unmarked(bytes: Bytes) -> Result<Bytes, CliError> {
    let utf8 = match text::converted(&bytes) {
        Cow::Borrowed(part) => bytes.slice_ref(part),
        Cow::Owned(converted) => converted.into(),
    };
    text::checked(&utf8).map_err(|place| CliError::Request {
        code: "invalid_value",
        message: place.to_string(),
    })?;
    Ok(utf8)
}

fn read_all(what: &str, source: &mut dyn Read) -> Result<Bytes, CliError> {
    let mut bytes = Vec::new();
    source
        .take(INPUT_BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(|e| CliError::io(what, e))?;
    check_size(what, bytes.len())?;
    Ok(Bytes::from(bytes))
}

/// Rejects an input that is too large to keep in memory.
pub(crate) fn check_size(what: &str, bytes: usize) -> Result<(), CliError> {
    if bytes as u64 > INPUT_BYTES_MAX {
        let message = format!("{what} has more than {INPUT_BYTES_MAX} bytes");
        return Err(CliError::Request {
            code: "value_too_large",
            message,
        });
    }
    Ok(())
}

/// Adds the condition of a write to the request.
fn only_if(request: Request, only: &ConditionArgs) -> Result<Request, CliError> {
    let expected = match (&only.if_value, &only.if_json) {
        (Some(text), _) => Some(json!(text).to_string()),
        (None, Some(document)) => {
            check_json(document)?;
            Some(document.clone())
        }
        (None, None) => None,
    };
    Ok(request
        .query("absent", only.if_absent.then_some(true))
        .query("present", only.if_present.then_some(true))
        .query("where", only.if_true.as_deref())
        .query("mod_revision", only.if_mod_revision)
        .query("version", only.if_version)
        .query("expected_format", only.if_json.as_ref().map(|_| "document"))
        .query("expected", expected))
}

fn check_json(text: &str) -> Result<(), CliError> {
    match serde_json::from_str::<IgnoredAny>(text) {
        Ok(IgnoredAny) => Ok(()),
        Err(error) => Err(CliError::Request {
            code: "invalid_value",
            message: format!("the value is not JSON: {error}"),
        }),
    }
}

/// Returns the text of a JSON document unchanged.
pub(crate) fn json_text(bytes: &[u8]) -> Result<&str, CliError> {
    let text = std::str::from_utf8(bytes).map_err(|error| CliError::Request {
        code: "invalid_value",
        message: format!("the value is not JSON: {error}"),
    })?;
    check_json(text)?;
    Ok(text)
}

/// Returns the request body for a document. The text is inserted unchanged, because parsing its numbers here
/// could round values that the node stores exactly.
fn document(bytes: &[u8], ttl: Option<&str>) -> Result<Bytes, CliError> {
    let text = json_text(bytes)?;
    let ttl = ttl.map_or_else(String::new, |ttl| format!(",\"ttl\":{}", json!(ttl)));
    Ok(format!("{{\"value\":{text},\"format\":\"document\"{ttl}}}").into())
}

/// `concord delete`
pub(crate) async fn delete(session: &mut Session, args: &DeleteArgs) -> Result<(), CliError> {
    let [key] = args.keys.as_slice() else {
        return bulk::delete(session, args).await;
    };
    let name = args.idempotency.idempotency_key.as_ref();
    let answer: Value = if dots::is_step(key) {
        if args.only.is_some() {
            return Err(dots::refused(key));
        }
        let answer = session.client.send(&dots::delete(key).idempotent(name)).await?;
        dots::written(answer.data()?, key)?
    } else {
        let request = only_if(Request::delete(path(key)?), &args.only)?.idempotent(name);
        session.client.send(&request).await?.data()?
    };
    if session.out.is_json() {
        return session.out.json(&answer);
    }
    if answer.get("existed").and_then(Value::as_bool) == Some(false) {
        return session.out.line("nothing to delete");
    }
    session
        .out
        .line(format!("revision {}", plain(answer.get("revision"))))
}

/// `concord touch`
pub(crate) async fn touch(session: &mut Session, args: &TouchArgs) -> Result<(), CliError> {
    let [key] = args.keys.as_slice() else {
        return bulk::touch(session, args).await;
    };
    let name = args.idempotency.idempotency_key.as_ref();
    if dots::is_step(key) {
        let request = dots::touch(key, args.ttl.as_deref()).idempotent(name);
        let answer = dots::written(session.client.send(&request).await?.data()?, key)?;
        return print_written(session, &answer);
    }
    let body = json!({ "ttl": args.ttl });
    let request = Request::post(format!("{}/touch", path(key)?))
        .json(&body)
        .idempotent(name);
    let answer = ask_about(session, key, &request).await?;
    print_revision(session, &answer)
}

/// `concord incr`
pub(crate) async fn increment(session: &mut Session, args: &IncrArgs) -> Result<(), CliError> {
    let mut body = json!({ "delta": args.by });
    if let (Some(ttl), Some(body)) = (&args.ttl, body.as_object_mut()) {
        body.insert("ttl".to_owned(), json!(ttl));
    }
    let name = args.idempotency.idempotency_key.as_ref();
    let request = Request::post(format!("{}/increment", path(&args.key)?))
        .json(&body)
        .idempotent(name);
    let answer: Value = session.client.send(&request).await?.data()?;
    if session.out.is_json() {
        return session.out.json(&answer);
    }
    session.out.line(plain(answer.get("value")))
}

/// `concord ttl`
pub(crate) async fn ttl(session: &mut Session, args: &KeyArgs) -> Result<(), CliError> {
    let answer: Value = if dots::is_step(&args.key) {
        let record = dots::record(session, &args.key, None).await?;
        let of = |name: &str| record.get(name).cloned().unwrap_or_default();
        json!({ "ttl": of("ttl"), "ttl_ms": of("ttl_ms"), "expires_at": of("expires_at") })
    } else {
        let request = Request::get(format!("{}/ttl", path(&args.key)?));
        ask_about(session, &args.key, &request).await?.data()?
    };
    if session.out.is_json() {
        return session.out.json(&answer);
    }
    let left = answer
        .get("ttl_ms")
        .and_then(Value::as_u64)
        .map(std::time::Duration::from_millis);
    session
        .out
        .line(left.map_or_else(|| "never expires".to_owned(), duration::format))
}

pub(crate) fn print_revision(session: &mut Session, answer: &Answer) -> Result<(), CliError> {
    print_written(session, &answer.data()?)
}

fn print_written(session: &mut Session, answer: &Value) -> Result<(), CliError> {
    if session.out.is_json() {
        return session.out.json(answer);
    }
    session
        .out
        .line(format!("revision {}", plain(answer.get("revision"))))
}

/// Adds the consistency and the revision of a read.
pub(crate) fn with_read(request: Request, read: &ReadArgs) -> Request {
    request
        .query(
            "consistency",
            read.consistency.map(crate::args::Consistency::name),
        )
        .query("revision", read.revision)
        .query("min_revision", read.min_revision)
        .timed()
}

/// Requests one page: the first, or the page that `cursor` leads to.
pub(crate) fn with_page(request: Request, cursor: Option<&str>, read: &ReadArgs) -> Request {
    let request = request.query("cursor", cursor);
    match cursor {
        // The cursor contains the revision of its first page, so the request must not name another.
        Some(_) => with_read(
            request,
            &ReadArgs {
                revision: None,
                ..read.clone()
            },
        ),
        None => with_read(request, read),
    }
}

/// Returns the path for requests about a key.
pub(crate) fn path(key: &str) -> Result<String, CliError> {
    match key {
        "" => Err(CliError::Request {
            code: "invalid_key",
            message: "key is empty".to_owned(),
        }),
        key if dots::is_step(key) => Err(dots::refused(key)),
        _ => Ok(key_path(key)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_one_segment_of_a_path_whatever_they_hold() {
        assert_eq!(path("a/b c?é").unwrap(), "/api/v1/kv/a%2Fb%20c%3F%C3%A9");
        assert_eq!(path("..x").unwrap(), "/api/v1/kv/..x");
        for key in ["", ".", ".."] {
            assert_eq!(path(key).unwrap_err().code(), "invalid_key", "{key:?}");
        }
    }

    #[test]
    fn a_mark_before_the_text_is_no_part_of_it() {
        let bytes = |text: &'static [u8]| unmarked(Bytes::from_static(text));
        assert_eq!(bytes(b"\xef\xbb\xbf{}").unwrap(), "{}");
        assert_eq!(bytes(b"{}").unwrap(), "{}");
        assert_eq!(bytes(b"\xff\xfe{\0}\0").unwrap(), "{}");
        assert!(bytes(b"\n\xfc").unwrap_err().to_string().starts_with("line 2"));
    }

    #[test]
    fn documents_keep_their_digits() {
        let body = document(b"{\"n\": 12345678901234567890123}", Some("5s")).unwrap();
        assert_eq!(
            body,
            r#"{"value":{"n": 12345678901234567890123},"format":"document","ttl":"5s"}"#
        );
        assert_eq!(document(b"{\"n\": }", None).unwrap_err().code(), "invalid_value");
        assert_eq!(
            document(b"1} , \"ttl\": {", None).unwrap_err().code(),
            "invalid_value"
        );
        assert_eq!(document(b"\xff", None).unwrap_err().code(), "invalid_value");
    }
}
