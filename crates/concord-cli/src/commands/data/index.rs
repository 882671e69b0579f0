//! Commands for secondary indexes.

use std::time::Duration;

use concord_core::plural::counted;
use concord_http::json::IndexBody;
use concord_kv::index::{CreateIndex, IndexProgress, IndexStatus, IndexValue, Lookup};
use concord_kv::limits::SCAN_PAGE_DEFAULT;
use concord_kv::write::Write;
use concord_kv::{Concord, Error, ErrorKind};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::args::{ClientArgs, IndexCommand, LookupArgs};
use crate::commands::options::{self, Given as _};
use crate::error::CliError;
use crate::output::records::Listing;
use crate::output::{Out, cell, note_on_terminal, or_empty};
use crate::session::Session;

/// The interval for checking the progress of an index build.
const FILL_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// `concord index ...`
pub(crate) async fn run(
    Session { db, out, .. }: &mut Session,
    command: &IndexCommand,
) -> Result<(), CliError> {
    let (revision, what, awaited) = match command {
        IndexCommand::Create(args) => {
            let create = db
                .create_index(&args.name, &args.extractor)
                .given(args.prefix.as_ref(), Write::<CreateIndex>::prefix)
                .flag(args.unique, Write::unique)
                .flag(args.parse_json, Write::json)
                .flag(args.no_fill, Write::without_existing);
            // A unique index that fails rejects nothing, so the command must not report a success before it is complete.
            let waits = args.wait || (args.unique && !args.no_fill);
            (
                args.idempotency.of(create).await?,
                "created",
                waits.then_some(&args.name),
            )
        }
        IndexCommand::Drop {
            name, idempotency, ..
        } => (idempotency.of(db.drop_index(name)).await?, "dropped", None),
        IndexCommand::Reindex {
            name,
            wait,
            idempotency,
            ..
        } => {
            let waits = *wait || is_unique(db, name).await?;
            (
                idempotency.of(db.reindex(name)).await?,
                "is being filled",
                waits.then_some(name),
            )
        }
        IndexCommand::List(_) => {
            let all = db.indexes().await?;
            let bodies: Vec<_> = all.iter().map(IndexBody::new).collect();
            return print(out, &json!({ "indexes": bodies }), &all);
        }
        IndexCommand::Show { name, .. } => return show(out, db.index(name).await?.data),
        IndexCommand::Lookup(args) => return lookup(db, out, args).await,
    };
    let Some(name) = awaited else {
        return out.answer(
            &json!({ "revision": revision.get() }),
            format!("{what}, revision {revision}"),
        );
    };
    let index = filled(db, name).await.map_err(|error| CliError::Stopped {
        error: Box::new(error.into()),
        hint: format!("only the wait has failed, and the build continues: see `concord index show {name}`"),
    })?;
    let outcome = check_filled(name, &index);
    show(out, index)?;
    outcome
}

/// An absent index is no error here, because a repeated request gets its first answer even after a drop. Nor is a refusal,
/// so that the audit log names the reindex that was tried.
async fn is_unique(db: &Concord, name: &str) -> Result<bool, Error> {
    match db.index(name).await {
        Ok(index) => Ok(index.data.definition.is_unique()),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Forbidden) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Fails unless the wait has ended with an index that lookups can use.
fn check_filled(name: &str, index: &IndexStatus) -> Result<(), CliError> {
    if let Some(failure) = index.failure() {
        let message = format!("{}, and run `concord index reindex {name}`", failure.message());
        return Err(failure.with_message(message).into());
    }
    if let IndexProgress::Filling { .. } = index.progress {
        let message = format!("index {name} makes no progress: see `concord index show {name}`");
        return Err(CliError::request("incomplete", message));
    }
    Ok(())
}

fn show(out: &mut Out, index: IndexStatus) -> Result<(), CliError> {
    print(out, &json!(IndexBody::new(&index)), &[index])
}

/// Waits until the index is complete. Gives up if there is no progress within the timeout of the command.
async fn filled(db: &Concord, name: &str) -> Result<IndexStatus, Error> {
    let (mut visited, mut since) = (None, Instant::now());
    loop {
        let index = db.index(name).await?.data;
        let IndexProgress::Filling { keys } = index.progress else {
            return Ok(index);
        };
        if visited.replace(keys) != Some(keys) {
            since = Instant::now();
        }
        if since.elapsed() >= db.request_timeout() {
            return Ok(index);
        }
        // A node reports the progress only when asked, so it is polled.
        sleep(FILL_POLL_INTERVAL).await;
    }
}

fn print(out: &mut Out, answer: &Value, indexes: &[IndexStatus]) -> Result<(), CliError> {
    if out.is_json() {
        return out.json(answer);
    }
    let rows = indexes.iter().map(|status| {
        let index = IndexBody::new(status);
        let mark = status.definition.reads_json().then_some(" (parses JSON)");
        let unique = if status.definition.is_unique_per_tenant() {
            "per tenant"
        } else {
            "yes"
        };
        vec![
            cell(&index.name),
            cell(&index.extractor) + mark.unwrap_or_default(),
            cell(&index.prefix),
            or_empty(index.unique.then_some(unique)),
            state_of(&index),
            index.entries.to_string(),
        ]
    });
    out.table(
        &["INDEX", "EXTRACTOR", "PREFIX", "UNIQUE", "STATE", "ENTRIES"],
        rows,
    )
}

/// Describes the build progress of an index.
fn state_of(index: &IndexBody) -> String {
    let of = index
        .duplicate_of
        .as_ref()
        .map(|key| format!(", a duplicate of {key}"));
    match (
        index.keys_visited,
        index.since_revision,
        &index.duplicate,
        &index.large_record,
    ) {
        (Some(keys), ..) => format!("filling, {}", counted(keys, "key")),
        (_, Some(revision), ..) => format!("since revision {revision}"),
        (.., Some(key), _) => cell(&format!("failed at {key}{}", of.unwrap_or_default())),
        (.., Some(key)) => cell(&format!("failed at {key}, which is too large")),
        _ if index.failure.is_some() => "failed: the store is full".to_owned(),
        _ => match index.incomplete_records {
            Some(count) => format!("{}, omits values of {}", index.state, counted(count, "record")),
            None => index.state.to_owned(),
        },
    }
}

async fn lookup(db: &Concord, out: &mut Out, args: &LookupArgs) -> Result<(), CliError> {
    let single = [&args.value, &args.from, &args.after, &args.upto, &args.before];
    let mut given = single.into_iter().flatten().chain(&args.within);
    if !args.text && given.any(|text| looks_like_tuple_or_null(text)) {
        note_on_terminal("null and JSON arrays are looked up as text. For several fields, use --within");
    }
    let lookup = lookup_of(db, args, (args.text, args.text))?;
    let (mut listing, mut is_empty) = (Listing::new(args.keys_only, args.null), args.cursor.is_none());
    let is_whole = options::is_whole(args.all, args.limit, args.cursor.as_deref());
    options::pages(out, args.cursor.clone(), is_whole, async |out, cursor| {
        let lookup = lookup.clone().given(args.read.at(cursor)?, Lookup::revision);
        let cursor = cursor.map(str::parse).transpose().map_err(Error::from)?;
        let page = lookup.given(cursor, Lookup::cursor).await?;
        let next = page.cursor.map(|cursor| cursor.to_string());
        is_empty &= page.records.is_empty() && (next.is_none() || is_whole);
        listing.page(out, &page.records, next, page.revision, page.now)
    })
    .await?;
    if is_empty && !args.text && matches_as_text(db, args).await {
        out.hint(
            "note: no record has this number or boolean, but some have it as text. Add --text, or put one value in \
             quotes, as in '\"10115\"'",
        )?;
    }
    Ok(())
}

/// Returns the lookup. `as_text` says whether the leading fields, and whether the value and the bounds, must be text.
fn lookup_of<'a>(db: &'a Concord, args: &LookupArgs, as_text: (bool, bool)) -> Result<Lookup<'a>, CliError> {
    let value = |text: &Option<String>| text.as_deref().map(|text| scalar(text, as_text.1)).transpose();
    let leading = args.within.iter().map(|text| json_of(text, as_text.0));
    let leading = leading.collect::<Result<Vec<_>, _>>()?;
    Ok(db
        .lookup(&args.name)
        .plan(args.read.plan(db)?)
        .limit(options::limit(args.limit, SCAN_PAGE_DEFAULT)?)
        .flag(!leading.is_empty(), |lookup| lookup.within(&leading))
        .given(value(&args.value)?, Lookup::equal)
        .given(value(&args.from)?, Lookup::from)
        .given(value(&args.after)?, Lookup::after)
        .given(value(&args.upto)?, Lookup::upto)
        .given(value(&args.before)?, Lookup::before)
        .flag(args.reverse, Lookup::descending)
        .flag(args.keys_only, Lookup::keys_only))
}

/// Returns whether the lookup finds a record if its numbers and booleans are text. A failure only omits a note.
async fn matches_as_text(db: &Concord, args: &LookupArgs) -> bool {
    let is_typed =
        |text: &String| matches!(serde_json::from_str(text), Ok(Value::Number(_) | Value::Bool(_)));
    let last = [&args.value, &args.from, &args.after, &args.upto, &args.before];
    let (in_leading, in_last) = (
        args.within.iter().any(is_typed),
        last.into_iter().flatten().any(is_typed),
    );
    for (is_possible, as_text) in [
        (in_last, (false, true)),
        (in_leading, (true, false)),
        (in_leading && in_last, (true, true)),
    ] {
        let first = async {
            let lookup = lookup_of(db, args, as_text)?.given(args.read.at(None)?, Lookup::revision);
            Ok::<_, CliError>(lookup.limit(1).keys_only().await?)
        };
        if is_possible && first.await.is_ok_and(|page| !page.records.is_empty()) {
            return true;
        }
    }
    false
}

fn looks_like_tuple_or_null(text: &str) -> bool {
    matches!(serde_json::from_str(text), Ok(Value::Null | Value::Array(_)))
}

/// Reads a number, a boolean or a quoted string as JSON, unless it must be text. Everything else is text.
fn json_of(text: &str, is_text: bool) -> Result<Value, Error> {
    match serde_json::from_str(text).ok().filter(|_| !is_text) {
        Some(Value::Number(number)) if number.is_f64() && !text.contains(['.', 'e', 'E']) => Err(
            Error::invalid_request(format!("`{text:.40}` is not a whole number of 64 bits")),
        ),
        Some(value @ (Value::Bool(_) | Value::String(_) | Value::Number(_))) => Ok(value),
        Some(Value::Null | Value::Array(_) | Value::Object(_)) | None => Ok(text.into()),
    }
}

fn scalar(text: &str, is_text: bool) -> Result<IndexValue, Error> {
    json_of(text, is_text).map(IndexValue::of)
}

impl IndexCommand {
    pub(crate) fn client_args(&self) -> &ClientArgs {
        match self {
            Self::Create(args) => &args.client,
            Self::Lookup(args) => &args.client,
            Self::Drop { client, .. }
            | Self::Reindex { client, .. }
            | Self::Show { client, .. }
            | Self::List(client) => client,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_text_and_numbers_are_numbers_unless_said_otherwise() {
        for (text, is_text, expected) in [
            ("ada", false, IndexValue::from("ada")),
            ("7", false, 7.into()),
            ("7.5", false, 7.5.into()),
            ("7", true, "7".into()),
            ("true", false, true.into()),
            ("\"7\"", false, "7".into()),
            ("null", false, "null".into()),
            ("[1]", false, "[1]".into()),
        ] {
            assert_eq!(
                format!("{:?}", scalar(text, is_text).unwrap()),
                format!("{expected:?}"),
                "{text}"
            );
        }
        assert!(scalar("18446744073709551616", false).is_err());
        assert!(
            ["null", "[\"acme\", 7]"]
                .into_iter()
                .all(looks_like_tuple_or_null)
        );
        assert!(
            !["[draft]", "\"null\"", "7"]
                .into_iter()
                .any(looks_like_tuple_or_null)
        );
    }
}
