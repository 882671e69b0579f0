//! Commands for many keys or many versions.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;

use crate::args::{HistoryArgs, ScanArgs};
use crate::commands::data::key::{ask_about, path, with_page};
use crate::error::CliError;
use crate::escape::shown;
use crate::output::{cell, plain};
use crate::session::Session;
use concord_client::http::{ClientError, Request};

/// `concord scan`
pub(crate) async fn scan(session: &mut Session, args: &ScanArgs) -> Result<(), CliError> {
    let shape = Shape::of(args.keys_only, args.null);
    let request = |cursor: Option<&str>| page_request(args, cursor);
    print_pages(session, shape, args.cursor.clone(), args.all, request).await
}

/// Prints the page at `cursor`, and with `all` also the pages after it. `request` returns the request for a page.
pub(crate) async fn print_pages(
    session: &mut Session,
    shape: Shape,
    mut cursor: Option<String>,
    all: bool,
    request: impl Fn(Option<&str>) -> Request,
) -> Result<(), CliError> {
    // With their remaining TTL, the records of the JSON output can be written again unchanged.
    let with_ttl = session.out.is_json().then_some(true);
    let mut is_first = true;
    loop {
        let request = request(cursor.as_deref()).query("with_ttl", with_ttl);
        let page: Value = session.client.send(&request).await?.data()?;
        if session.out.is_json() {
            session.out.json(&page)?;
        } else {
            print_page(session, shape, &page, is_first)?;
        }
        is_first = false;
        cursor = go_on(session, &page, cursor.as_deref(), all)?;
        if cursor.is_none() {
            return Ok(());
        }
    }
}

/// Returns the cursor of the next page if all pages are requested. Otherwise only prints it. Fails if the
/// cursor is the same as before.
pub(crate) fn go_on(
    session: &mut Session,
    page: &Value,
    cursor: Option<&str>,
    all: bool,
) -> Result<Option<String>, CliError> {
    let Some(next) = page.get("next_cursor").and_then(Value::as_str) else {
        return Ok(None);
    };
    if Some(next) == cursor {
        let reason = "the node returned the same cursor again".to_owned();
        let endpoint = session.client.endpoints().first().cloned().unwrap_or_default();
        return Err(CliError::Client(ClientError::Garbled {
            endpoint,
            status: 200,
            reason,
        }));
    }
    if all {
        return Ok(Some(next.to_owned()));
    }
    if !session.out.is_json() {
        session.out.hint(&format!("more: --cursor {next}"))?;
    }
    Ok(None)
}

fn page_request(args: &ScanArgs, cursor: Option<&str>) -> Request {
    let prefix = args.prefix.as_deref().or(args.positional.as_deref());
    let request = Request::get("/api/v1/kv")
        .query("prefix", prefix)
        .query("start", args.start.as_deref())
        .query("end", args.end.as_deref())
        .query("limit", args.limit)
        .query("order", args.reverse.then_some("desc"))
        .query("keys_only", args.keys_only.then_some(true));
    with_page(request, cursor, &args.read)
}

/// The format of records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// A table.
    Table,
    /// Only the keys, one per line.
    Keys,
    /// Only the keys, each followed by a NUL.
    KeysWithNul,
}

impl Shape {
    pub(crate) fn of(keys_only: bool, with_nul: bool) -> Self {
        match (keys_only, with_nul) {
            (false, _) => Self::Table,
            (true, false) => Self::Keys,
            (true, true) => Self::KeysWithNul,
        }
    }
}

/// Returns a key for a list that programs split at `end`. A key that contains this character is written in
/// Base64, because it would otherwise look like two keys.
fn listed(item: &Value, end: char) -> String {
    let key = key_of(item);
    match key.contains(end) {
        true => format!("base64:{}", BASE64_STANDARD.encode(key)),
        false => key,
    }
}

fn print_keys<'a>(
    session: &mut Session,
    mut items: impl Iterator<Item = &'a Value>,
    with_nul: bool,
) -> Result<(), CliError> {
    if with_nul {
        return items.try_for_each(|item| session.out.bytes(format!("{}\0", listed(item, '\0')).as_bytes()));
    }
    let mut is_split = false;
    for item in items {
        let key = key_of(item);
        is_split |= key.contains('\n');
        match session.is_watched() {
            true => session.out.line(shown(&key))?,
            false => session.out.line(listed(item, '\n'))?,
        }
    }
    if is_split {
        let hint = "some keys contain line ends: use --null with `xargs -0`, or --output json";
        session.out.hint(hint)?;
    }
    Ok(())
}

/// Prints a page of records.
pub(crate) fn print_page(
    session: &mut Session,
    shape: Shape,
    page: &Value,
    with_head: bool,
) -> Result<(), CliError> {
    let items = page.get("items").and_then(Value::as_array);
    let items = items.into_iter().flatten();
    if shape != Shape::Table {
        return print_keys(session, items, shape == Shape::KeysWithNul);
    }
    let rows = items.map(|item| {
        vec![
            cell(&key_of(item)),
            plain(item.get("mod_revision")),
            cell(&plain(item.get("value"))),
        ]
    });
    let head: &[&str] = if with_head {
        &["KEY", "REVISION", "VALUE"]
    } else {
        &[]
    };
    session.out.table(head, rows)
}

/// `concord history`
pub(crate) async fn history(session: &mut Session, args: &HistoryArgs) -> Result<(), CliError> {
    let request = Request::get(format!("{}/history", path(&args.key)?)).query("limit", args.limit);
    let answer: Value = ask_about(session, &args.key, &request).await?.data()?;
    if session.out.is_json() {
        return session.out.json(&answer);
    }
    let items = answer
        .get("versions")
        .and_then(Value::as_array)
        .map(Vec::as_slice)
        .unwrap_or_default();
    let rows = items.iter().map(|item| {
        vec![
            plain(item.get("mod_revision")),
            plain(item.get("version")),
            plain(item.get("event")),
            cell(&plain(item.get("value"))),
        ]
    });
    session
        .out
        .table(&["REVISION", "VERSION", "CHANGE", "VALUE"], rows)
}

/// Returns a key as text. A key that is not UTF-8 is written in Base64 and marked as such.
pub(crate) fn key_of(item: &Value) -> String {
    match item.get("key_base64").and_then(Value::as_str) {
        Some(encoded) => format!("base64:{encoded}"),
        None => plain(item.get("key")),
    }
}
