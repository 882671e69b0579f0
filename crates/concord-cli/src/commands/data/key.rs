//! Commands for a single key.

use std::borrow::Cow;
use std::io::Read;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use concord_core::Timestamp;
use concord_core::limits::{REQUEST_BYTES_MAX, VALUE_BYTES_MAX};
use concord_core::value::ValueFormat;
use concord_http::json::in_page;
use concord_input::text;
use concord_kv::lease::LeaseId;
use concord_kv::read::Get;
use concord_kv::write::{Conditional, Increment, Put, Write};
use concord_kv::{Error, ErrorKind, Key, Revision, Value};
use concord_query::duration;
use concord_remote::api::{DeleteAnswer, IncrementAnswer, TouchAnswer, TtlBody};
use concord_value::{PackedJson, packed_from_json};
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::json;

use super::bulk;
use crate::args::{ConditionArgs, DeleteArgs, FormatArgs, GetArgs, IncrArgs, KeyArgs, PutArgs, TouchArgs};
use crate::commands::options::{self, Given as _};
use crate::error::CliError;
use crate::input::is_standard;
use crate::output::{Out, is_watched, note_on_terminal};
use crate::session::Session;

/// The maximum size of an input that is sent as one request. It leaves room for the largest request in Base64.
const INPUT_BYTES_MAX: usize = REQUEST_BYTES_MAX / 2 * 3;
/// The size up to which the buffer for a pipe grows by doubling.
const DOUBLING_BYTES_MAX: usize = 8 << 20;

/// `concord get`
pub(crate) async fn get(session: &mut Session, args: &GetArgs) -> Result<(), CliError> {
    let [key] = args.keys.as_slice() else {
        return bulk::get(session, args).await;
    };
    let Session { db, out, .. } = session;
    if args.raw && out.is_json() {
        return Err(CliError::Usage(
            "--raw cannot be combined with --output json".to_owned(),
        ));
    }
    let plan = args.read.plan(db)?;
    let found = db
        .get(key)
        .plan(plan)
        .given(args.read.at(None)?, Get::revision)
        .await?;
    crate::commands::options::note_staleness(db, plan).await;
    let record = found
        .as_ref()
        .ok_or_else(|| no_such_key(key))?
        .to_record(key_of(key)?);
    match out.is_json() {
        true => out.body(&in_page(&record, false, Some(found.now))),
        false => print_value(out, &record.value, args.raw),
    }
}

pub(super) fn key_of(key: &str) -> Result<Key, Error> {
    Ok(Key::copy_of(key.as_bytes())?)
}

pub(super) fn no_such_key(key: &str) -> CliError {
    CliError::request("not_found", format!("no such key: {key}"))
}

fn print_value(out: &mut Out, value: &Value, raw: bool) -> Result<(), CliError> {
    let json = (value.format() == ValueFormat::Document).then(|| PackedJson::new(value.bytes()));
    match (json, value.as_text()) {
        (Some(json), _) if raw => {
            let text = serde_json::to_vec(&json);
            out.bytes(&text.map_err(|error| CliError::request("corrupt", error.to_string()))?)
        }
        (Some(json), _) => out.indented(&json),
        (None, Some(text)) if !raw => out.line(text),
        (None, _) if !raw && is_watched() => Err(CliError::Usage(format!(
            "the value has {} bytes and is not text: use --raw or --output json",
            value.bytes().len()
        ))),
        (None, _) => out.bytes(value.bytes()),
    }
}

/// `concord put`
pub(crate) async fn put(Session { db, out, .. }: &mut Session, args: &PutArgs) -> Result<(), CliError> {
    let value = value_of(input(args)?, args.format)?;
    let put = db
        .put(&args.key, value.clone())
        .compress(args.compress)
        .params(&args.params, Write::bind)
        .given(options::ttl(args.ttl.as_deref())?, Write::<Put>::ttl)
        .given(args.lease.map(LeaseId::new), Write::<Put>::lease);
    let revision = args.idempotency.of(only_if(put, &args.only)?).await?.revision;
    print_revision(out, revision)?;
    if !args.format.text && !out.is_json() && value.as_text().is_some_and(is_json_object) {
        out.flush()?;
        note_on_terminal(
            "the value is stored as text: use --json for a document, whose fields queries and indexes read",
        );
    }
    Ok(())
}

fn is_json_object(text: &str) -> bool {
    text.trim_start().starts_with('{') && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

fn value_of(bytes: Bytes, format: FormatArgs) -> Result<Value, CliError> {
    if format.json {
        return document(&String::from_utf8_lossy(&unmarked(bytes)?));
    }
    // The request would copy the value, for which the memory may be too small.
    if bytes.len() as u64 > VALUE_BYTES_MAX {
        let message = format!(
            "the value has {} bytes, and no store accepts more than {VALUE_BYTES_MAX}",
            bytes.len()
        );
        return Err(CliError::request("value_too_large", message));
    }
    let is_text = format.text || (!format.binary && str::from_utf8(&bytes).is_ok());
    let format = if is_text {
        ValueFormat::Text
    } else {
        ValueFormat::Binary
    };
    Ok(Value::new(format, bytes).map_err(Error::from)?)
}

fn document(text: &str) -> Result<Value, CliError> {
    serde_json::from_str::<IgnoredAny>(text)
        .map_err(|error| CliError::request("invalid_value", format!("the value is not JSON: {error}")))?;
    let bytes =
        packed_from_json(text).map_err(|error| Error::new(ErrorKind::InvalidValue, error.to_string()))?;
    Ok(Value::new(ValueFormat::Document, bytes).map_err(Error::from)?)
}

fn input(args: &PutArgs) -> Result<Bytes, CliError> {
    match (&args.file, args.value.as_deref()) {
        (Some(path), _) if is_standard(path) && !path.exists() => from_stdin(),
        (Some(path), _) => from_file(path),
        (None, Some("-")) => from_stdin(),
        (None, value) => Ok(Bytes::from(value.unwrap_or_default().to_owned())),
    }
}

/// Reads a file. One that is too large is not read at all.
fn from_file(path: &Path) -> Result<Bytes, CliError> {
    let what = path.display().to_string();
    let mut file = std::fs::File::open(path).map_err(|e| CliError::io(&what, e))?;
    let size = file.metadata().map_or(0, |facts| facts.len());
    check_size(&what, size.try_into().unwrap_or(usize::MAX))?;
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
    let mut read = |count: usize, bytes: &mut Vec<u8>| {
        let read = (&mut *source).take(count as u64).read_to_end(bytes);
        read.map_err(|error| CliError::io(what, error))
    };
    if read(DOUBLING_BYTES_MAX, &mut bytes)? == DOUBLING_BYTES_MAX {
        let rest = INPUT_BYTES_MAX + 1 - DOUBLING_BYTES_MAX;
        // Doubling would need twice the limit at its last step. If this fails, the read grows the buffer itself.
        bytes.try_reserve_exact(rest).ok();
        read(rest, &mut bytes)?;
    }
    check_size(what, bytes.len())?;
    Ok(Bytes::from(bytes))
}

/// Rejects an input that is too large to keep in memory.
pub(crate) fn check_size(what: &str, bytes: usize) -> Result<(), CliError> {
    if bytes > INPUT_BYTES_MAX {
        let message = format!("{what} has more than {INPUT_BYTES_MAX} bytes");
        return Err(CliError::Request {
            code: "value_too_large",
            message,
        });
    }
    Ok(())
}

/// Adds the condition of a write.
fn only_if<'a, K: Conditional>(write: Write<'a, K>, only: &ConditionArgs) -> Result<Write<'a, K>, CliError> {
    Ok(write
        .flag(only.if_absent, Write::if_absent)
        .flag(only.if_present, Write::if_present)
        .given(only.if_value.as_deref(), Write::if_value)
        .given(
            only.if_json.as_deref().map(document).transpose()?,
            Write::if_value,
        )
        .given(only.if_true.as_deref(), Write::if_true)
        .given(only.if_mod_revision.map(Revision::new), Write::if_mod_revision)
        .given(only.if_version, Write::if_version))
}

/// `concord delete`
pub(crate) async fn delete(session: &mut Session, args: &DeleteArgs) -> Result<(), CliError> {
    let [key] = args.keys.as_slice() else {
        return bulk::delete(session, args).await;
    };
    let delete = session.db.delete(key).params(&args.params, Write::bind);
    let deleted = args.idempotency.of(only_if(delete, &args.only)?).await?;
    let (revision, existed) = (deleted.revision.get(), deleted.existed);
    let line = match existed {
        true => format!("revision {revision}"),
        false => "nothing to delete".to_owned(),
    };
    session.out.answer(
        &DeleteAnswer {
            revision,
            existed,
            previous: None,
        },
        line,
    )
}

/// `concord touch`
pub(crate) async fn touch(session: &mut Session, args: &TouchArgs) -> Result<(), CliError> {
    let [key] = args.keys.as_slice() else {
        return bulk::touch(session, args).await;
    };
    let touch = match options::ttl(args.ttl.as_deref())? {
        Some(ttl) => session.db.touch(key, ttl),
        None => session.db.persist(key),
    };
    let touched = match args.idempotency.of(touch).await {
        Err(error) if error.kind() == ErrorKind::NotFound => return Err(no_such_key(key)),
        touched => touched?,
    };
    let (revision, expires_at) = (touched.revision.get(), touched.expires_at.map(Timestamp::get));
    session.out.answer(
        &TouchAnswer { revision, expires_at },
        format!("revision {revision}"),
    )
}

/// `concord incr`
pub(crate) async fn incr(Session { db, out, .. }: &mut Session, args: &IncrArgs) -> Result<(), CliError> {
    let ttl = options::ttl(args.ttl.as_deref())?;
    let increment = db
        .increment(&args.key, args.by)
        .given(ttl, Write::<Increment>::ttl);
    let done = args.idempotency.of(increment).await?;
    let (value, revision) = (done.value, done.revision.get());
    out.answer(&IncrementAnswer { value, revision }, value.to_string())
}

/// `concord ttl`
pub(crate) async fn ttl(Session { db, out, .. }: &mut Session, args: &KeyArgs) -> Result<(), CliError> {
    let found = db.get(&args.key).await?;
    let entry = found.as_ref().ok_or_else(|| no_such_key(&args.key))?;
    let own = TtlBody::new(entry.expires_at(), found.now);
    let format = |millis| duration::format(Duration::from_millis(millis));
    let Some(lease) = entry.lease() else {
        return out.answer(
            &own,
            own.ttl_ms.map_or_else(|| "never expires".to_owned(), format),
        );
    };
    let left = match db.lease_info(lease).await {
        Ok(info) => Some(info.lease.expires_at.since(found.now).get()),
        // The lease belongs to another token, or has just ended.
        Err(error) if error.kind() == ErrorKind::LeaseNotFound => None,
        Err(error) => return Err(error.into()),
    };
    let line = match left {
        Some(left) => format!("{} unless lease {lease} is renewed", format(left)),
        None => format!("expires with lease {lease}"),
    };
    let answer = LeasedTtl {
        own,
        lease: lease.get(),
        lease_ttl_ms: left,
    };
    out.answer(&answer, line)
}

/// The answer of `concord ttl` for a key with a lease.
#[derive(Serialize)]
struct LeasedTtl {
    #[serde(flatten)]
    own: TtlBody,
    lease: u64,
    /// Null if the token may not see the lease.
    lease_ttl_ms: Option<u64>,
}

fn print_revision(out: &mut Out, revision: Revision) -> Result<(), CliError> {
    out.answer(
        &json!({ "revision": revision.get() }),
        format!("revision {revision}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let text = r#"{"n":18446744073709551615}"#;
        assert_eq!(
            concord_value::document_to_json(&document(text).unwrap().to_document().unwrap()),
            text
        );
        for text in ["{\"n\": }", "1} , \"ttl\": {"] {
            assert_eq!(document(text).unwrap_err().code(), "invalid_value");
        }
    }
}
