//! Commands for several keys, each sent as one request at one revision.
//!
//! The input of `put-many` and `txn` is the JSON of an HTTP request, which the handler of its route reads and checks.

use std::collections::BTreeMap;

use concord_core::Timestamp;
use concord_core::limits::{BATCH_ITEMS_MAX, DELETE_RANGE_KEYS_MAX};
use concord_core::plural::counted;
use concord_http::json::in_page;
use concord_kv::read::GetMany;
use concord_kv::txn::{self, StepResult};
use concord_kv::{Concord, Error, ErrorKind};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::key::{check_size, json_from, key_of, no_such_key};
use super::lines::{Lines, Records, operations};
use super::prefix::check_destructive;
use crate::args::{ConditionArgs, DeleteArgs, GetArgs, PutManyArgs, TouchArgs, TxnArgs};
use crate::commands::options::{self, Given as _};
use crate::error::CliError;
use crate::input::name_of;
use crate::output::records::Listing;
use crate::output::{Out, plain};
use crate::session::Session;

/// The answer of `get` with several keys.
#[derive(serde::Serialize)]
struct Found<T> {
    revision: u64,
    results: T,
}

/// `concord get` with several keys. Prints the existing records, then reports absent keys as an error.
pub(super) async fn get(Session { db, out, .. }: &mut Session, args: &GetArgs) -> Result<(), CliError> {
    if args.raw {
        return Err(CliError::Usage("--raw is for one key".to_owned()));
    }
    let get = db.get_many(&args.keys).plan(args.read.plan(db)?);
    let found = get.given(args.read.at(None)?, GetMany::revision).await?;
    let (mut records, mut absent) = (Vec::new(), Vec::new());
    for (key, entry) in args.keys.iter().zip(found.iter()) {
        match entry {
            Some(entry) => records.push(entry.to_record(key_of(key)?)),
            None => absent.push(key.as_str()),
        }
    }
    if out.is_json() {
        let present = records
            .iter()
            .map(|record| in_page(record, false, Some(found.now)));
        let present = present.map(|record| (record.key.clone().unwrap_or_default(), Some(record)));
        let missing = absent.iter().map(|key| ((*key).into(), None));
        let results: BTreeMap<_, _> = present.chain(missing).collect();
        let revision = found.revision.get();
        out.body(&Found { revision, results })?;
    } else {
        Listing::default().print(out, &records)?;
    }
    check_found(&absent)
}

fn check_found(absent: &[&str]) -> Result<(), CliError> {
    match absent {
        [] => Ok(()),
        _ => Err(no_such_key(&absent.join(", "))),
    }
}

/// `concord delete` with several keys.
pub(super) async fn delete(Session { db, out, .. }: &mut Session, args: &DeleteArgs) -> Result<(), CliError> {
    if args.only.is_some() || args.params.all().next().is_some() {
        return Err(CliError::Usage(
            "a condition is for one key: use a transaction for more".to_owned(),
        ));
    }
    if let Some(prefix) = &args.prefix {
        return delete_prefix(db, out, prefix, args).await;
    }
    let deleted = args.idempotency.of(db.delete_many(&args.keys)).await?;
    // In reverse, so that a repeated key shows its first result.
    let results = args.keys.iter().zip(&deleted.existed).rev();
    let results: BTreeMap<_, _> = results
        .map(|(key, existed)| (key, json!({ "existed": existed })))
        .collect();
    let (revision, count) = (
        deleted.revision.get(),
        deleted.existed.iter().filter(|existed| **existed).count(),
    );
    out.answer(
        &json!({ "revision": revision, "results": results }),
        format!("revision {revision}, {count} deleted"),
    )
}

/// `concord delete --prefix`
async fn delete_prefix(db: &Concord, out: &mut Out, prefix: &str, args: &DeleteArgs) -> Result<(), CliError> {
    if prefix.is_empty() {
        let message = "--prefix is empty: to delete every key, use `concord query --delete --all`";
        return Err(CliError::Usage(message.to_owned()));
    }
    check_destructive(prefix, args.open_prefix)?;
    if args.dry_run {
        let found = db.scan().prefix(prefix).count().await?;
        let answer = json!({ "dry_run": true, "revision": found.revision.get(), "count": found.count });
        return out.answer(&answer, format!("would delete {}", counted(found.count, "key")));
    }
    let done = args
        .idempotency
        .of(db.txn().then(txn::prefix(prefix).delete()))
        .await
        .map_err(with_remedy)?;
    let revision = done.revision.get();
    let Some(StepResult::Deleted {
        count: count @ 1.., ..
    }) = done.results.first()
    else {
        return out.answer(&json!({ "revision": revision, "count": 0 }), "nothing to delete");
    };
    out.answer(
        &json!({ "revision": revision, "count": count }),
        format!("revision {revision}, {count} deleted"),
    )
}

/// Says how to delete more keys than one request may.
fn with_remedy(error: Error) -> Error {
    if error.kind() != ErrorKind::BatchTooLarge {
        return error;
    }
    error.with_message(format!(
        "the prefix has more than {DELETE_RANGE_KEYS_MAX} keys, and nothing was deleted: use `concord query --prefix PREFIX \
         --delete --repeat`, which deletes them in several revisions"
    ))
}

/// `concord touch` with several keys. Absent keys are reported as an error at the end.
pub(super) async fn touch(Session { db, out, .. }: &mut Session, args: &TouchArgs) -> Result<(), CliError> {
    let ttl = options::ttl(args.ttl.as_deref())?;
    let touched = args
        .idempotency
        .of(db.touch_all(args.keys.iter().map(|key| (key, ttl))))
        .await?;
    let result = |expires_at: Option<Timestamp>| json!({ "expires_at": expires_at.map(Timestamp::get) });
    let results = args.keys.iter().zip(touched.expires_at);
    let results: BTreeMap<_, _> = results
        .map(|(key, found)| (key.as_str(), found.map(result)))
        .collect();
    let revision = touched.revision.get();
    out.answer(
        &json!({ "revision": revision, "results": results }),
        format!("revision {revision}"),
    )?;
    let absent = results.iter().filter(|(_, result)| result.is_none());
    check_found(&absent.map(|(key, _)| *key).collect::<Vec<_>>())
}

/// `concord put-many`
pub(crate) async fn put(session: &mut Session, args: &PutManyArgs) -> Result<(), CliError> {
    let (mut records, _) = Records::open(&args.file, &args.read, 1)?;
    let mut lines = Lines::default();
    while lines.read(&mut records)? {
        check_size(&name_of(&args.file), lines.bytes())?;
        if lines.count() > BATCH_ITEMS_MAX {
            let message = format!("the input has more than {BATCH_ITEMS_MAX} records: use `concord import`");
            return Err(CliError::request("batch_too_large", message));
        }
    }
    lines.note_expired();
    lines.blank.check(&session.db).await?;
    if let Some(gap) = records.gap() {
        session.out.hint(&format!("the input is incomplete: {gap}"))?;
    }
    lines.count_down();
    let key = args.idempotency.idempotency_key.as_ref();
    let sent = session
        .target
        .put_many(operations(lines.records()).into(), key)
        .await;
    let answer: Value = sent.map_err(|error| lines.placed(error))?.data()?;
    session
        .out
        .answer(&answer, format!("revision {}", plain(answer.get("revision"))))
}

/// What the command itself reads of a transaction.
#[derive(Deserialize)]
struct Branches {
    failure: Option<IgnoredAny>,
}

/// `concord txn`. A failed compare is an error, unless the file provides for it with `failure`.
pub(crate) async fn txn(session: &mut Session, args: &TxnArgs) -> Result<(), CliError> {
    let body = json_from(&args.file)?;
    // The node reports a body that is invalid.
    let has_failure =
        serde_json::from_slice(&body).is_ok_and(|branches: Branches| branches.failure.is_some());
    let key = args.idempotency.idempotency_key.as_ref();
    let answer: Value = session.target.txn(body, key).await?.data()?;
    let held = answer.get("succeeded").and_then(Value::as_bool) == Some(true);
    let printed = print_txn(&mut session.out, &answer, held).and_then(|()| session.out.flush());
    if held || has_failure {
        return printed;
    }
    // This comes before an error of the output, because a closed pipe gives the exit code 0.
    let message =
        r#"a compare failed, and nothing was written: to accept that, add "failure": [] to the file"#;
    Err(CliError::request("condition_failed", message))
}

fn print_txn(out: &mut Out, answer: &Value, held: bool) -> Result<(), CliError> {
    if out.is_json() {
        return out.json(answer);
    }
    out.line(format!(
        "revision {}: {}",
        plain(answer.get("revision")),
        if held { "succeeded" } else { "a compare failed" }
    ))?;
    let results = answer.get("results").and_then(Value::as_array);
    results
        .into_iter()
        .flatten()
        .try_for_each(|result| out.json(result))
}

impl ConditionArgs {
    fn is_some(&self) -> bool {
        self.if_absent
            || self.if_present
            || self.if_value.is_some()
            || self.if_json.is_some()
            || self.if_true.is_some()
            || self.if_mod_revision.is_some()
            || self.if_version.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_prefix_with_too_many_keys_gets_the_remedy() {
        for (kind, has_remedy) in [(ErrorKind::BatchTooLarge, true), (ErrorKind::Timeout, false)] {
            let error = with_remedy(Error::new(kind, "refused"));
            assert_eq!(
                (error.kind(), error.message().contains("--repeat")),
                (kind, has_remedy)
            );
        }
    }
}
