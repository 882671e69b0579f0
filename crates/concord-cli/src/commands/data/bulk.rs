//! Commands for several keys, each sent as one request at one revision.

use serde_json::{Value, json};

use crate::args::{ConditionArgs, DeleteArgs, GetArgs, PutManyArgs, TouchArgs, TxnArgs};
use crate::commands::data::key::{check_size, json_from, print_revision, with_read};
use crate::commands::data::lines::{Lines, Records, operations};
use crate::error::CliError;
use crate::input::name_of;
use crate::output::{cell, plain};
use crate::session::Session;
use concord_client::http::Request;

pub(crate) const BULK: &str = "/api/v1/kv/bulk";

/// `concord get` with several keys. Prints the existing records, then reports absent keys as an error.
pub(crate) async fn get(session: &mut Session, args: &GetArgs) -> Result<(), CliError> {
    if args.raw {
        return Err(CliError::Usage("--raw is for one key".to_owned()));
    }
    let request = Request::fetch(format!("{BULK}/get"))
        .json(&json!({ "keys": args.keys }))
        .query("with_ttl", session.out.is_json().then_some(true));
    let answer: Value = session
        .client
        .send(&with_read(request, &args.read))
        .await?
        .data()?;
    let found = |key: &String| {
        let record = answer.get("results").and_then(|results| results.get(key));
        record.filter(|record| !record.is_null())
    };
    if session.out.is_json() {
        session.out.json(&answer)?;
    } else {
        let rows = args.keys.iter().filter_map(|key| {
            let record = found(key)?;
            Some(vec![
                cell(key),
                plain(record.get("mod_revision")),
                cell(&plain(record.get("value"))),
            ])
        });
        session.out.table(&["KEY", "REVISION", "VALUE"], rows)?;
    }
    let absent: Vec<&str> = args
        .keys
        .iter()
        .filter(|key| found(key).is_none())
        .map(String::as_str)
        .collect();
    if absent.is_empty() {
        return Ok(());
    }
    Err(CliError::Request {
        code: "not_found",
        message: format!("no such key: {}", absent.join(", ")),
    })
}

/// `concord delete` with several keys.
pub(crate) async fn delete(session: &mut Session, args: &DeleteArgs) -> Result<(), CliError> {
    if args.only.is_some() {
        return Err(CliError::Usage(
            "a condition is for one key: use a transaction for more".to_owned(),
        ));
    }
    let request = Request::post(format!("{BULK}/delete"))
        .json(&json!({ "keys": args.keys }))
        .idempotent(args.idempotency.idempotency_key.as_ref());
    let answer: Value = session.client.send(&request).await?.data()?;
    if session.out.is_json() {
        return session.out.json(&answer);
    }
    let existed = answer.get("results").and_then(Value::as_object);
    let count = existed.map_or(0, |results| {
        let of = |result: &&Value| result.get("existed").and_then(Value::as_bool) == Some(true);
        results.values().filter(of).count()
    });
    session.out.line(format!(
        "revision {}, {count} deleted",
        plain(answer.get("revision"))
    ))
}

/// `concord touch` with several keys. Absent keys are reported as an error at the end.
pub(crate) async fn touch(session: &mut Session, args: &TouchArgs) -> Result<(), CliError> {
    let items: Vec<Value> = args
        .keys
        .iter()
        .map(|key| json!({"key": key, "ttl": args.ttl}))
        .collect();
    let request = Request::post(format!("{BULK}/touch"))
        .json(&json!({ "operations": items }))
        .idempotent(args.idempotency.idempotency_key.as_ref());
    let answer = session.client.send(&request).await?;
    print_revision(session, &answer)?;
    let data: Value = answer.data()?;
    let results = data.get("results").and_then(Value::as_object);
    let absent: Vec<&str> = results
        .into_iter()
        .flatten()
        .filter(|(_, result)| result.is_null())
        .map(|(key, _)| key.as_str())
        .collect();
    if absent.is_empty() {
        return Ok(());
    }
    Err(CliError::Request {
        code: "not_found",
        message: format!("no such key: {}", absent.join(", ")),
    })
}

/// `concord put-many`
pub(crate) async fn put(session: &mut Session, args: &PutManyArgs) -> Result<(), CliError> {
    let (mut records, _) = Records::open(&args.file, 1)?;
    let mut lines = Lines::default();
    while lines.read(&mut records)? {
        check_size(&name_of(&args.file), lines.bytes())?;
    }
    let request = Request::post(BULK)
        .body("application/json", operations(lines.records()).into())
        .idempotent(args.idempotency.idempotency_key.as_ref());
    let sent = session.client.send(&request).await;
    let answer = sent.map_err(|error| lines.placed(error))?;
    print_revision(session, &answer)
}

/// `concord txn`. A failed compare is not an error: the field `succeeded` states the result.
pub(crate) async fn txn(session: &mut Session, args: &TxnArgs) -> Result<(), CliError> {
    let body = json_from(&args.file)?;
    let request = Request::post("/api/v1/txn")
        .body("application/json", body)
        .idempotent(args.idempotency.idempotency_key.as_ref());
    let answer: Value = session.client.send(&request).await?.data()?;
    if session.out.is_json() {
        return session.out.json(&answer);
    }
    let held = answer.get("succeeded").and_then(Value::as_bool) == Some(true);
    session.out.line(format!(
        "revision {}: {}",
        plain(answer.get("revision")),
        if held { "succeeded" } else { "a compare failed" }
    ))?;
    let results = answer.get("results").and_then(Value::as_array);
    results
        .into_iter()
        .flatten()
        .try_for_each(|result| session.out.json(result))
}

impl ConditionArgs {
    pub(crate) fn is_some(&self) -> bool {
        self.if_absent
            || self.if_present
            || self.if_value.is_some()
            || self.if_json.is_some()
            || self.if_true.is_some()
            || self.if_mod_revision.is_some()
            || self.if_version.is_some()
    }
}
