//! Support for the keys `.` and `..` in commands for a single key.
//!
//! HTTP clients interpret these as directory steps, in every encoding, so no path can contain them. These
//! commands therefore send the key in the body of a bulk request, and print the answer like that of a single
//! key. Commands without a bulk request (`incr`, `history`, conditions) reject such keys.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::args::{PutArgs, ReadArgs};
use crate::commands::data::bulk::BULK;
use crate::commands::data::key::{BINARY, JSON, PLAIN, json_text, no_such_key, with_read};
use crate::error::CliError;
use crate::session::Session;
use concord_client::http::Request;

/// Returns whether no path can contain the key.
pub(crate) fn is_step(key: &str) -> bool {
    matches!(key, "." | "..")
}

/// Returns the error for commands that do not support such a key.
pub(crate) fn refused(key: &str) -> CliError {
    CliError::Request {
        code: "invalid_key",
        message: format!(
            "the key `{key}` cannot be part of a URL. `get`, `put`, `delete`, `touch` and `ttl` \
             accept it without a condition, `txn` with one"
        ),
    }
}

/// Returns the record of a key with its remaining TTL.
pub(crate) async fn record(session: &Session, key: &str, read: Option<&ReadArgs>) -> Result<Value, CliError> {
    let mut request = Request::fetch(format!("{BULK}/get"))
        .json(&json!({ "keys": [key] }))
        .query("with_ttl", Some(true));
    if let Some(read) = read {
        request = with_read(request, read);
    }
    let mut answer: Value = session.client.send(&request).await?.data()?;
    result(&mut answer, key)
}

/// Returns the media type and the bytes of a value, as the node returns them for a single key.
pub(crate) fn value_of(record: &Value) -> Result<(&'static str, Vec<u8>), CliError> {
    let format = record.get("format").and_then(Value::as_str);
    match (format, record.get("value")) {
        (Some("text"), Some(Value::String(text))) => Ok((PLAIN, text.clone().into_bytes())),
        (Some("binary"), Some(Value::String(encoded))) => {
            let bytes = BASE64_STANDARD.decode(encoded);
            let unclear = |error: base64::DecodeError| CliError::Request {
                code: "garbled_answer",
                message: format!("the value is not valid Base64: {error}"),
            };
            Ok((BINARY, bytes.map_err(unclear)?))
        }
        (_, value) => Ok((JSON, value.unwrap_or(&Value::Null).to_string().into_bytes())),
    }
}

/// Returns the request that writes a value.
pub(crate) fn put(args: &PutArgs, bytes: &[u8]) -> Result<Request, CliError> {
    if args.only.is_some() {
        return Err(refused(&args.key));
    }
    let body = format!("{{\"operations\":[{}]}}", operation(args, bytes)?);
    Ok(Request::post(BULK)
        .body(JSON, body.into())
        .query("compress", args.compress))
}

/// Returns the write as an item of a bulk request. A document is inserted as it is written.
fn operation(args: &PutArgs, bytes: &[u8]) -> Result<String, CliError> {
    let (format, value) = match (args.format.json, std::str::from_utf8(bytes)) {
        (true, _) => ("document", json_text(bytes)?.to_owned()),
        (false, Ok(text)) if !args.format.binary => ("text", json!(text).to_string()),
        (false, Err(error)) if args.format.text => {
            return Err(CliError::Request {
                code: "invalid_value",
                message: format!("the value is not text: {error}"),
            });
        }
        (false, _) => ("binary", json!(BASE64_STANDARD.encode(bytes)).to_string()),
    };
    let ttl = args.ttl.as_ref().map(|ttl| format!(",\"ttl\":{}", json!(ttl)));
    let lease = args.lease.map(|lease| format!(",\"lease\":{lease}"));
    Ok(format!(
        "{{\"key\":{},\"value\":{value},\"format\":\"{format}\"{}{}}}",
        json!(args.key),
        ttl.unwrap_or_default(),
        lease.unwrap_or_default()
    ))
}

/// Returns the request that deletes a key.
pub(crate) fn delete(key: &str) -> Request {
    Request::post(format!("{BULK}/delete")).json(&json!({ "keys": [key] }))
}

/// Returns the request that changes the TTL of a key.
pub(crate) fn touch(key: &str, ttl: Option<&str>) -> Request {
    let operation = json!({ "key": key, "ttl": ttl });
    Request::post(format!("{BULK}/touch")).json(&json!({ "operations": [operation] }))
}

/// Converts the answer to a write into the format of the route for a single key.
pub(crate) fn written(mut answer: Value, key: &str) -> Result<Value, CliError> {
    let result = result(&mut answer, key)?;
    let mut fields = result.as_object().cloned().unwrap_or_default();
    let revision = answer.get("revision").cloned().unwrap_or_default();
    fields.insert("revision".to_owned(), revision);
    Ok(Value::Object(fields))
}

/// Returns the result for one key from the answer to a bulk request.
fn result(answer: &mut Value, key: &str) -> Result<Value, CliError> {
    let result = answer.get_mut("results").and_then(|results| results.get_mut(key));
    match result.map(Value::take) {
        None | Some(Value::Null) => Err(no_such_key(key)),
        Some(result) => Ok(result),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::{Cli, Command};

    fn operation_of(words: &[&str], bytes: &[u8]) -> Result<String, CliError> {
        let line = [&["concord", "put", "."][..], words].concat();
        let Command::Put(args) = Cli::try_parse_from(line).unwrap().command else {
            panic!("{words:?}")
        };
        operation(&args, bytes)
    }

    #[test]
    fn values_go_into_a_list_as_they_go_alone() {
        for (words, bytes, expected) in [
            (
                &["-"][..],
                &b"a\""[..],
                r#"{"key":".","value":"a\"","format":"text"}"#,
            ),
            (&["-"], b"\xff", r#"{"key":".","value":"/w==","format":"binary"}"#),
            (
                &["-", "--binary"],
                b"a",
                r#"{"key":".","value":"YQ==","format":"binary"}"#,
            ),
            (
                &["-", "--json", "--ttl", "5s"],
                b"12345678901234567890123",
                r#"{"key":".","value":12345678901234567890123,"format":"document","ttl":"5s"}"#,
            ),
            (
                &["-", "--lease", "7"],
                b"a",
                r#"{"key":".","value":"a","format":"text","lease":7}"#,
            ),
        ] {
            assert_eq!(operation_of(words, bytes).unwrap(), expected);
        }
        for (words, bytes) in [(&["-", "--text"], &b"\xff"[..]), (&["-", "--json"], b"{")] {
            assert_eq!(operation_of(words, bytes).unwrap_err().code(), "invalid_value");
        }
    }

    #[test]
    fn answers_about_many_keys_become_those_about_one() {
        let answer = json!({"revision": 7, "results": {".": {"existed": true}, "..": null, "a": "ok"}});
        let deleted = written(answer.clone(), ".").unwrap();
        assert_eq!(deleted, json!({"revision": 7, "existed": true}));
        assert_eq!(written(answer.clone(), "a").unwrap(), json!({"revision": 7}));
        assert_eq!(written(answer, "..").unwrap_err().code(), "not_found");
    }
}
