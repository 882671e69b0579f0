//! `concord query`: finds, counts and explains records, and deletes them by filter.

use std::collections::BTreeMap;

use concord_core::limits::DELETE_WHERE_KEYS_MAX;
use concord_core::plural::counted;
use concord_http::json::{PlanBody, QueryAnswer};
use concord_kv::query::Query;
use concord_kv::{Concord, Error, ErrorKind};
use serde_json::json;

use super::prefix::check_destructive;
use crate::args::QueryArgs;
use crate::commands::options::{self, Given as _, once};
use crate::error::CliError;
use crate::output::records::Listing;
use crate::output::{Out, cell};
use crate::session::Session;

/// `concord query`
pub(crate) async fn query(Session { db, out, .. }: &mut Session, args: &QueryArgs) -> Result<(), CliError> {
    if args.delete && !args.all && !is_narrowed(args) {
        let message = "this would delete every key: to confirm, add --all";
        return Err(CliError::Usage(message.to_owned()));
    }
    if args.delete {
        check_destructive(args.prefix.as_deref().unwrap_or_default(), args.open_prefix)?;
        return delete(db, out, args).await;
    }
    if args.count {
        return count(db, out, args).await;
    }
    if args.explain {
        let found = query_of(db, args, None)?.explain().await?;
        let plan = PlanBody::new(&found);
        return match out.is_json() {
            true => out.json(&json!({ "plan": plan, "revision": found.revision.get() })),
            false => print_plan(out, &plan),
        };
    }
    let mut listing = Listing::new(args.keys_only, args.null);
    let is_whole = match args.max_scanned {
        Some(_) => args.all,
        None => options::is_whole(args.all, args.limit, args.cursor.as_deref()),
    };
    options::pages(out, args.cursor.clone(), is_whole, async |out, cursor| {
        let query = query_of(db, args, cursor)?;
        let page = match if args.keys_only {
            query.keys()
        } else {
            query.pairs()
        }
        .await
        {
            Ok(page) => page,
            Err(error) => return go_on(out, error, is_whole, cursor),
        };
        match out.is_json() {
            true => out.body(&QueryAnswer::page(&page, args.keys_only, true))?,
            false => listing.print(out, &page.records)?,
        }
        Ok(page.cursor.map(|cursor| cursor.to_string()))
    })
    .await
}

/// Counts the matching records. The cursor of a request that stops early contains the count so far.
async fn count(db: &Concord, out: &mut Out, args: &QueryArgs) -> Result<(), CliError> {
    let mut cursor = args.cursor.clone();
    let found = loop {
        match query_of(db, args, cursor.as_deref())?.count().await {
            Ok(found) => break found,
            Err(error) => {
                let is_unbounded = args.max_scanned.is_none() && error.kind() == ErrorKind::BatchTooLarge;
                cursor = go_on(out, error, args.all || is_unbounded, cursor.as_deref())?;
            }
        }
    };
    let answer = json!({ "count": found.data, "revision": found.revision.get() });
    out.answer(&answer, found.data.to_string())
}

/// A request that has scanned its maximum without finding a record fails with a cursor. Returns it if all pages are wanted.
fn go_on(out: &mut Out, error: Error, all: bool, cursor: Option<&str>) -> Result<Option<String>, CliError> {
    match error.text("stopped").and(error.text("cursor")) {
        Some(next) if all && cursor != Some(next) => return Ok(Some(next.to_owned())),
        // The JSON form of the error contains the cursor.
        Some(next) if !out.is_json() => out.hint(&format!("more: --cursor {next}"))?,
        Some(_) | None => {}
    }
    Err(error.into())
}

/// Deletes the matching records. With `--repeat`, prints the count of all requests and the revision of the last.
async fn delete(db: &Concord, out: &mut Out, args: &QueryArgs) -> Result<(), CliError> {
    let mut count = 0_u64;
    loop {
        let done = once(query_of(db, args, None)?.delete_where()).await;
        let done = done.map_err(|error| with_advice(error.into(), args, count))?;
        count = count.saturating_add(done.count);
        if !args.repeat || done.count == 0 || !done.more {
            let (revision, more) = (done.revision.get(), if done.more { ", more match" } else { "" });
            let answer = json!({ "count": count, "more": done.more, "revision": revision });
            return out.answer(
                &answer,
                format!("revision {revision}, {} deleted{more}", counted(count, "key")),
            );
        }
    }
}

fn query_of<'a>(db: &'a Concord, args: &QueryArgs, cursor: Option<&str>) -> Result<Query<'a>, CliError> {
    let limit = args
        .limit
        .map(|limit| usize::try_from(limit).unwrap_or(usize::MAX));
    let query = db
        .query()
        .plan(args.read.plan(db)?)
        // For a delete of every key, the filters are empty and are left out, because an empty glob matches no key.
        .flag(!is_everything(args), |query| narrowed(query, args))
        .given(args.order_by.as_deref(), Query::order_by)
        .params(&args.params, Query::bind)
        .flag(args.reverse, Query::descending)
        .given(args.offset, Query::offset)
        .given(
            limit.or(args.repeat.then_some(DELETE_WHERE_KEYS_MAX)),
            Query::limit,
        )
        .given(args.max_scanned, Query::max_scanned)
        .given(args.read.at(cursor)?, Query::revision)
        .given(
            cursor.map(str::parse).transpose().map_err(Error::from)?,
            Query::cursor,
        );
    let fields = fields(&args.select)?.into_iter();
    Ok(fields.fold(query, |query, (name, text)| query.select(name, text)))
}

fn narrowed<'a>(query: Query<'a>, args: &QueryArgs) -> Query<'a> {
    let start = args.start.as_deref();
    query
        .given(args.prefix.as_ref(), Query::prefix)
        .given(args.suffix.as_ref(), Query::suffix)
        .given(args.contains.as_ref(), Query::contains)
        .given(args.glob.as_deref(), Query::glob)
        .given(args.pattern.as_deref(), Query::pattern)
        .given(args.range.first_chunk(), |query, [first, last]| {
            query.range(first, last)
        })
        .given(start.filter(|_| args.end.is_none()), Query::from)
        .given(args.end.as_ref(), |query, end| {
            query.between(start.unwrap_or_default(), end)
        })
        .given(args.filter.as_deref(), Query::filter)
}

/// Adds to the error of a delete how to go on.
fn with_advice(error: CliError, args: &QueryArgs, deleted: u64) -> CliError {
    let hint = if deleted > 0 {
        format!(
            "earlier requests deleted {}; run the same command again to delete the rest",
            counted(deleted, "key")
        )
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

/// Parses fields as `NAME=EXPRESSION`, or as an expression that is also the name.
fn fields(written: &[String]) -> Result<BTreeMap<&str, &str>, CliError> {
    // The sign can also belong to an operator, or stand in a string.
    let is_name = |name: &str| !name.is_empty() && !name.ends_with(['<', '>', '!']);
    let is_expression = |text: &str| concord_query::expression::parse(text).is_ok();
    let mut fields = BTreeMap::new();
    for field in written {
        let (name, text) = match field.split_once('=') {
            Some((name, text)) if is_name(name) && !text.starts_with('=') && !is_expression(field) => {
                (name, text)
            }
            Some(_) | None => (field.as_str(), field.as_str()),
        };
        if fields.insert(name, text).is_some() {
            return Err(CliError::Usage(format!("field `{name}` is given twice")));
        }
    }
    Ok(fields)
}

fn print_plan(out: &mut Out, plan: &PlanBody) -> Result<(), CliError> {
    let reads = match (&plan.index, &plan.start, &plan.end) {
        (Some(index), ..) => format!("index {index}"),
        (_, Some(start), Some(end)) => format!("keys from {start} to before {end}"),
        (_, Some(start), None) => format!("keys from {start}"),
        _ => plan.reads.replace("full_scan", "all keys"),
    };
    let least = if plan.more_records { "more than " } else { "" };
    out.facts([
        ("reads", cell(&reads)),
        ("records", format!("{least}{}", plan.records)),
        (
            "order",
            if plan.in_order { "as read" } else { "sorted" }.to_owned(),
        ),
    ])?;
    out.facts(plan.by_index.iter().map(|part| ("by index", cell(part))))?;
    out.facts(plan.filters.iter().map(|part| ("filter", cell(part))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_sign_of_its_own_ends_the_name_of_a_field() {
        let whole = [
            "value.age>=18",
            "value.age <= age",
            "value.a!=1",
            "value.a==1",
            "value.s.contains('a=b')",
        ];
        for text in whole {
            assert_eq!(fields(&[text.to_owned()]).unwrap(), [(text, text)].into());
        }
        let named = ["is adult=value.age>=18".to_owned()];
        assert_eq!(fields(&named).unwrap(), [("is adult", "value.age>=18")].into());
    }
}
