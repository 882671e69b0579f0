//! `concord query`: finds, counts and explains records, and deletes them by filter.

use std::collections::BTreeMap;

use concord_core::limits::DELETE_WHERE_KEYS_MAX;
use serde_json::{Map, Value, json};

use crate::args::QueryArgs;
use crate::commands::data::key::with_read;
use crate::commands::data::keyspace::{Shape, go_on, print_page};
use crate::error::CliError;
use crate::output::{cell, plain};
use crate::session::Session;
use concord_client::http::{Answer, ClientError, Request};

const QUERY: &str = "/api/v1/query";

/// `concord query`
pub(crate) async fn query(session: &mut Session, args: &QueryArgs) -> Result<(), CliError> {
    if args.delete && !args.all && !is_narrowed(args) {
        let message = "this would delete every key: to confirm, add --all";
        return Err(CliError::Usage(message.to_owned()));
    }
    let is_json = session.out.is_json();
    if args.delete || args.count || args.explain {
        let answer: Value = match args.delete {
            true => delete(session, args).await?,
            false => session
                .client
                .send(&request(args, None, is_json)?)
                .await?
                .data()?,
        };
        if session.out.is_json() {
            return session.out.json(&answer);
        }
        return print(session, args, &answer);
    }
    let mut cursor = args.cursor.clone();
    let mut is_first = true;
    loop {
        let request = request(args, cursor.as_deref(), is_json)?;
        let page: Value = match session.client.send(&request).await {
            Ok(answer) => answer.data()?,
            // The request scanned its maximum without finding a record. The error contains a cursor to
            // continue from.
            Err(error) => match next_of(&error) {
                Some(next) if args.all && cursor.as_ref() != Some(&next) => {
                    cursor = Some(next);
                    continue;
                }
                next => {
                    // The JSON form of the error contains the cursor.
                    if let Some(next) = next.filter(|_| !is_json) {
                        session.out.hint(&format!("more: --cursor {next}"))?;
                    }
                    return Err(error.into());
                }
            },
        };
        if session.out.is_json() {
            session.out.json(&page)?;
        } else {
            let shape = Shape::of(args.keys_only, args.null);
            print_page(session, shape, &page, is_first)?;
        }
        is_first = false;
        cursor = go_on(session, &page, cursor.as_deref(), args.all)?;
        if cursor.is_none() {
            return Ok(());
        }
    }
}

/// Deletes the matching records. With `--repeat`, the answer has the count of all requests and the revision of the last.
async fn delete(session: &Session, args: &QueryArgs) -> Result<Value, CliError> {
    let mut deleted = 0_u64;
    loop {
        let answer = async {
            let answer = match is_everything(args) {
                true => delete_everything(session, args).await?,
                false => session.client.send(&request(args, None, false)?).await?,
            };
            Ok(answer.data::<Value>()?)
        };
        let mut answer = answer.await.map_err(|error| with_advice(error, args, deleted))?;
        let count = answer.get("count").and_then(Value::as_u64).unwrap_or_default();
        deleted = deleted.saturating_add(count);
        if !args.repeat || count == 0 || answer.get("more") != Some(&Value::Bool(true)) {
            if let Some(count) = answer.get_mut("count") {
                *count = json!(deleted);
            }
            return Ok(answer);
        }
    }
}

/// Adds to the error of a delete how to go on.
fn with_advice(error: CliError, args: &QueryArgs, deleted: u64) -> CliError {
    let hint = if deleted > 0 {
        format!("earlier requests deleted {deleted} keys; run the same command again to delete the rest")
    } else if error.code() == "batch_too_large" && !args.repeat {
        "nothing was deleted: add --repeat to delete all in several requests, or --limit N for the first N"
            .to_owned()
    } else {
        return error;
    };
    let error = Box::new(error);
    CliError::Stopped { error, hint }
}

/// Returns whether the command deletes every key.
fn is_everything(args: &QueryArgs) -> bool {
    args.delete && args.all && !is_narrowed(args)
}

async fn delete_everything(session: &Session, args: &QueryArgs) -> Result<Answer, CliError> {
    let body = body(args, None, false)?;
    let request = |name: &str, value: Value| {
        let mut body = body.clone();
        body.insert(name.to_owned(), value);
        request_of(args, body)
    };
    match session.client.send(&request("all", Value::Bool(true))).await {
        // Nodes of the first release do not know this field. All releases accept a glob that matches every
        // key.
        Err(error) if error.details().get("field") == Some(&json!("all")) => {
            Ok(session.client.send(&request("glob", json!("*"))).await?)
        }
        answer => Ok(answer?),
    }
}

/// Returns whether any filter restricts a delete. Empty text does not count, because an unset shell variable
/// leaves empty text.
fn is_narrowed(args: &QueryArgs) -> bool {
    let texts = [
        &args.filter,
        &args.prefix,
        &args.suffix,
        &args.contains,
        &args.glob,
        &args.pattern,
        &args.start,
        &args.end,
    ];
    let is_given = |text: &&Option<String>| text.as_ref().is_some_and(|text| !text.is_empty());
    texts.iter().any(is_given) || args.range.iter().any(|end| !end.is_empty())
}

/// Returns the cursor of a query that stopped without a result.
fn next_of(error: &ClientError) -> Option<String> {
    let stopped = error.details().get("stopped").and_then(Value::as_str);
    let cursor = error.details().get("cursor").and_then(Value::as_str);
    cursor.filter(|_| stopped.is_some()).map(str::to_owned)
}

/// Returns the request for one page. With `with_ttl`, records contain their remaining TTL.
fn request(args: &QueryArgs, cursor: Option<&str>, with_ttl: bool) -> Result<Request, CliError> {
    Ok(request_of(args, body(args, cursor, with_ttl)?))
}

fn body(args: &QueryArgs, cursor: Option<&str>, with_ttl: bool) -> Result<Map<String, Value>, CliError> {
    let verb = match (args.delete, args.count, args.explain, args.keys_only) {
        (true, ..) => "delete_where",
        (_, true, ..) => "count",
        (_, _, true, _) => "explain",
        (.., true) => "keys",
        _ => "where",
    };
    let mut body = Map::new();
    body.insert("verb".to_owned(), json!(verb));
    let mut add = |name: &str, value: Option<Value>| {
        if let Some(value) = value {
            body.insert(name.to_owned(), value);
        }
    };
    // For a delete of every key, the filters are empty and are not sent, because a node would apply an empty
    // glob.
    let is_everything = is_everything(args);
    let text = |value: &Option<String>| value.as_ref().filter(|_| !is_everything).map(|text| json!(text));
    add("where", text(&args.filter));
    add("prefix", text(&args.prefix));
    add("suffix", text(&args.suffix));
    add("contains", text(&args.contains));
    add("glob", text(&args.glob));
    add("pattern", text(&args.pattern));
    add("start", text(&args.start));
    add("end", text(&args.end));
    if let [start, end] = args.range.as_slice()
        && !is_everything
    {
        add("range", Some(json!({"start": start, "end": end})));
    }
    add("order_by", args.order_by.as_ref().map(|path| json!(path)));
    add("order", args.reverse.then(|| json!("desc")));
    add("offset", args.offset.map(|offset| json!(offset)));
    let most = args.repeat.then(|| json!(DELETE_WHERE_KEYS_MAX));
    add("limit", args.limit.map(|limit| json!(limit)).or(most));
    add("max_scanned", args.max_scanned.map(|most| json!(most)));
    add("cursor", cursor.map(|cursor| json!(cursor)));
    add(
        "with_ttl",
        (with_ttl && matches!(verb, "where" | "keys")).then_some(Value::Bool(true)),
    );
    let fields = fields(&args.select)?;
    add("select", (!fields.is_empty()).then(|| json!(fields)));
    // The cursor contains the revision of its first page, so the request must not name another.
    let revision = args.read.revision.filter(|_| cursor.is_none());
    add("revision", revision.map(|revision| json!(revision)));
    Ok(body)
}

fn request_of(args: &QueryArgs, body: Map<String, Value>) -> Request {
    let request = if args.delete {
        Request::post(QUERY).idempotent(None)
    } else {
        Request::fetch(QUERY)
    };
    let read = crate::args::ReadArgs {
        revision: None,
        ..args.read.clone()
    };
    with_read(request.json(&Value::Object(body)), &read)
}

/// Parses fields as `NAME=EXPRESSION`, or as an expression that is also the name.
fn fields(written: &[String]) -> Result<BTreeMap<&str, &str>, CliError> {
    let mut fields = BTreeMap::new();
    for field in written {
        let (name, text) = match field.split_once('=') {
            Some((name, text)) if !name.is_empty() && !text.starts_with('=') => (name, text),
            Some(_) | None => (field.as_str(), field.as_str()),
        };
        if fields.insert(name, text).is_some() {
            return Err(CliError::Usage(format!("field `{name}` is given twice")));
        }
    }
    Ok(fields)
}

fn print(session: &mut Session, args: &QueryArgs, answer: &Value) -> Result<(), CliError> {
    if args.count {
        return session.out.line(plain(answer.get("count")));
    }
    if args.delete {
        let more = match answer.get("more") {
            Some(Value::Bool(true)) => ", more match",
            _nothing => "",
        };
        return session.out.line(format!(
            "revision {}, {} keys deleted{more}",
            plain(answer.get("revision")),
            plain(answer.get("count"))
        ));
    }
    let plan = answer.get("plan").unwrap_or(&Value::Null);
    let reads = match plain(plan.get("reads")).as_str() {
        "index" => format!("index {}", plain(plan.get("index"))),
        "key_range" => match plan.get("end") {
            Some(end) => format!(
                "keys from {} to before {}",
                plain(plan.get("start")),
                plain(Some(end))
            ),
            None => format!("keys from {}", plain(plan.get("start"))),
        },
        "full_scan" => "all keys".to_owned(),
        other => other.to_owned(),
    };
    let is = |name: &str| plan.get(name) == Some(&Value::Bool(true));
    let least = if is("more_records") { "more than " } else { "" };
    session.out.facts([
        ("reads", cell(&reads)),
        ("records", format!("{least}{}", plain(plan.get("records")))),
        (
            "order",
            if is("in_order") { "as read" } else { "sorted" }.to_owned(),
        ),
    ])?;
    for (name, field) in [("by index", "by_index"), ("filter", "filters")] {
        let parts = plan.get(field).and_then(Value::as_array);
        for part in parts.into_iter().flatten() {
            session.out.facts([(name, cell(&plain(Some(part))))])?;
        }
    }
    Ok(())
}
