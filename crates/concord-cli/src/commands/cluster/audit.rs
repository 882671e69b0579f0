//! Commands for the audit logs of running nodes, or for the files in a directory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use concord_core::calendar;
use concord_core::plural::counted;
use concord_query::when;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::args::{
    AuditCommand, AuditDirArgs, AuditExportArgs, AuditFilterArgs, AuditQueryArgs, AuditVerifyArgs,
};
use crate::error::CliError;
use crate::output::{cell, plain};
use crate::session::Session;
use concord_audit::{
    AuditHead, AuditReport, Filter, Moment, UNKNOWN_SECRET, is_gap_warning, is_key_warning, is_read_warning,
};
use concord_http::json::{AuditPageBody, AuditStatusBody};
use concord_input::secret::{oddity, read_shared};
use concord_input::value::{Origin, clean};
use concord_kv::audit::{AuditCursor, AuditDirectory};
use concord_kv::config::Secret;
use concord_remote::http::Request;

const AUDIT: &str = "/api/v1/audit";

/// `concord audit ...`
pub(crate) async fn run(session: &mut Session, command: &AuditCommand) -> Result<(), CliError> {
    if let Some(option) = command.option_without_files() {
        return Err(CliError::Usage(format!(
            "`{option}` needs the directory of the files: give DIR, or `--dir`"
        )));
    }
    match command {
        AuditCommand::Query(args) => query(session, args).await,
        AuditCommand::Export(args) => match &args.place.dir {
            Some(dir) => export_files(session, dir, &args.place, &args.filter),
            None => export(session, args).await,
        },
        AuditCommand::Verify(args) => verify(session, args).await,
        AuditCommand::Status(_) => status(session).await,
    }
}

/// Reads from the node at the first endpoint, because every node has its own log.
async fn of_first_node<T: DeserializeOwned>(session: &Session, path: &str) -> Result<T, CliError> {
    let client = session.target.servers(path)?.first_only();
    Ok(client.send(&Request::get(path)).await?.data()?)
}

async fn status(session: &mut Session) -> Result<(), CliError> {
    let status: AuditStatusBody = of_first_node(session, "/api/v1/audit/status").await?;
    if session.out.is_json() {
        return session.out.body(&status);
    }
    session.out.facts([
        ("enabled", status.enabled.to_string()),
        ("lines", status.lines.to_string()),
        ("bytes", status.bytes.to_string()),
        ("lost", status.lost.to_string()),
        ("missing_files", status.missing_files.to_string()),
        ("failure", status.failure.unwrap_or_default()),
        ("file", status.file.to_string()),
        ("last_seq", status.last_seq.to_string()),
        ("last_hash", status.last_hash),
    ])
}

async fn query(session: &mut Session, args: &AuditQueryArgs) -> Result<(), CliError> {
    let mut omissions = Omissions::default();
    let (lines, cursor, possible_readers): (Vec<Value>, _, _) = match &args.place.dir {
        Some(dir) => {
            let cursor = args.cursor.as_deref().map(str::parse::<AuditCursor>).transpose();
            let cursor = cursor.map_err(|error| CliError::Usage(error.to_string()))?;
            let limit = usize::try_from(args.limit).unwrap_or(usize::MAX);
            let page = directory(dir, args.place.secret_file.as_slice())?
                .page(&filter(&args.filter)?, args.oldest, limit, cursor)
                .map_err(|error| CliError::io(dir.display().to_string(), error))?;
            omissions.warn(session, page.warnings)?;
            let lines = page
                .lines
                .iter()
                .map(|line| serde_json::from_str(line).unwrap_or_else(|_| json!(line)));
            let cursor = page.cursor.map(|cursor| cursor.to_string());
            (lines.collect(), cursor, page.possible_readers)
        }
        None => {
            let page = ask(session, args).await?;
            omissions.add(session, &page)?;
            if session.out.is_json() {
                session.out.body(&page)?;
                return omissions.check(session);
            }
            let lines = page
                .lines
                .iter()
                .map(|line| serde_json::from_str(line.get()).unwrap_or_default());
            (lines.collect(), page.next_cursor, page.possible_readers)
        }
    };
    if session.out.is_json() {
        let page = json!({ "lines": lines, "next_cursor": cursor, "possible_readers": possible_readers });
        session.out.json(&page)?;
        return omissions.check(session);
    }
    let mut head = vec!["TIME", "WHO", "OPERATION", "ABOUT", "RESULT", "REVISION"];
    let marked = |(position, line): (usize, &Value)| row(line, possible_readers.contains(&position));
    let mut rows: Vec<_> = lines.iter().enumerate().map(marked).collect();
    if args.place.dir.is_none() && !args.this_node {
        head.push("NODE");
        for (row, line) in rows.iter_mut().zip(&lines) {
            row.push(cell(&plain(line.get("node"))));
        }
    }
    session.out.table(&head, rows)?;
    if let Some(cursor) = cursor {
        session.out.hint(&format!("more: --cursor {cursor}"))?;
    }
    omissions.check(session)
}

/// Returns a page of running nodes.
async fn ask(session: &Session, args: &AuditQueryArgs) -> Result<AuditPageBody, CliError> {
    let request = filtered(Request::get(AUDIT), &args.filter)?
        .query("first", args.oldest.then_some("oldest"))
        .query("limit", Some(args.limit))
        .query("cursor", args.cursor.as_ref());
    let is_of_one = |cursor: &String| cursor.parse::<AuditCursor>().is_ok();
    let this_node = args.this_node || args.cursor.as_ref().is_some_and(is_of_one);
    search(session, request, this_node).await
}

/// Sends a search to the node at the first endpoint, or through any endpoint to all members.
async fn search(session: &Session, request: Request, this_node: bool) -> Result<AuditPageBody, CliError> {
    let client = session.target.servers(AUDIT)?;
    if this_node {
        return Ok(client.first_only().send(&request).await?.data()?);
    }
    Ok(client.send(&request.query("nodes", Some("all"))).await?.data()?)
}

/// What the printed lines are known to lack.
#[derive(Default)]
struct Omissions {
    /// The members whose logs were not searched, each with the reason.
    members: BTreeMap<u64, String>,
    /// The first warning that lines are missing from a log.
    gap: Option<String>,
    /// The first warning that an omitted request may have a wanted key.
    unknown_keys: Option<String>,
    /// The first warning that the wanted reads were not recorded.
    reads: Option<String>,
}

impl Omissions {
    fn add(&mut self, session: &mut Session, page: &AuditPageBody) -> Result<(), CliError> {
        let members = page.missing.iter().flatten();
        self.members
            .extend(members.map(|member| (member.node_id, member.reason.clone())));
        self.warn(session, page.warnings.clone())
    }

    /// Prints why the lines may lack requests that match.
    fn warn(&mut self, session: &mut Session, warnings: Vec<String>) -> Result<(), CliError> {
        for warning in warnings {
            session.out.hint(&format!("warning: {warning}"))?;
            if is_read_warning(&warning) {
                self.reads.get_or_insert(warning);
            } else if is_gap_warning(&warning) {
                self.gap.get_or_insert(warning);
            } else if is_key_warning(&warning) {
                self.unknown_keys.get_or_insert(warning);
            }
        }
        Ok(())
    }

    /// Fails if a member, a part of a log, or a request that may match is missing.
    fn check(self, session: &mut Session) -> Result<(), CliError> {
        session.out.flush()?;
        if !self.members.is_empty() {
            let members = self.members.iter();
            let reasons = members.map(|(id, reason)| format!("the lines of node {id} are missing: {reason}"));
            let message = format!(
                "{}. Run the command again when every member answers and has an audit log, or read one log with --this-node",
                Vec::from_iter(reasons).join("; ")
            );
            return Err(CliError::request("incomplete", message));
        }
        let message = match (self.gap, self.reads, self.unknown_keys) {
            (Some(gap), _, _) => format!(
                "the audit log has a gap in this period: {gap}. Search a copy of its files with --dir, or choose a period \
                 without the gap with --from and --to"
            ),
            (None, Some(warning), _) => format!(
                "{warning}. Set audit.log_reads and search the time since then with --from, or list the rejected reads \
                 with --result denied"
            ),
            (None, None, Some(warning)) => format!(
                "the search may have missed a request: {warning}. Search that time without --key and --prefix, or \
                 exclude such requests with --from, --to or --operation"
            ),
            (None, None, None) => return Ok(()),
        };
        Err(CliError::request("incomplete", message))
    }
}

/// Formats a line for people.
fn row(line: &Value, is_possible_reader: bool) -> Vec<String> {
    let who = line.get("principal").map(|who| {
        let field = |name| who.get(name).filter(|value| !value.is_null());
        let name = plain(field("name").or(field("id")).or(field("kind")));
        match line.pointer("/guest/user") {
            Some(user) => format!("{name}@uid:{user}"),
            None => name,
        }
    });
    let kind = plain(line.get("kind"));
    let operation = match kind.as_str() {
        "event" if is_possible_reader => format!("{} (possible reader)", plain(line.get("operation"))),
        "event" => plain(line.get("operation")),
        other => format!("({other})"),
    };
    [
        plain(line.get("time")),
        who.unwrap_or_default(),
        operation,
        about(line),
        plain(line.get("result")),
        plain(line.get("revision")),
    ]
    .map(|text| cell(&text))
    .to_vec()
}

/// Describes the keys of a request as briefly as possible.
fn about(line: &Value) -> String {
    let one = |place: &Value| {
        let named = ["key", "key_base64", "key_hash"]
            .iter()
            .find_map(|name| place.get(name));
        let range = place
            .get("range")
            .map(|range| format!("{}..{}", plain(range.get("start")), plain(range.get("end"))));
        named.map(|key| plain(Some(key))).or(range)
    };
    if let Some(keys) = line.get("keys") {
        let first = keys.get("first").and_then(|first| first.get(0)).and_then(one);
        return format!(
            "{}, first {}",
            counted(plain(keys.get("count")), "key"),
            first.unwrap_or_default()
        );
    }
    let metadata = || line.get("metadata").map(Value::to_string);
    one(line).or_else(metadata).unwrap_or_default()
}

/// Exports page by page, so that an interrupted answer costs only one page.
async fn export(session: &mut Session, args: &AuditExportArgs) -> Result<(), CliError> {
    let request = filtered(Request::get(AUDIT), &args.filter)?
        .query("first", Some("oldest"))
        .query("limit", Some(1_000));
    let mut cursor: Option<String> = None;
    let mut omissions = Omissions::default();
    loop {
        let asked = request.clone().query("cursor", cursor);
        let mut page = search(session, asked, args.this_node).await?;
        for line in &page.lines {
            session.out.json_lines(format!("{line}\n").as_bytes())?;
        }
        cursor = page.next_cursor.take();
        omissions.add(session, &page)?;
        if cursor.is_none() {
            return omissions.check(session);
        }
    }
}

fn export_files(
    session: &mut Session,
    dir: &Path,
    place: &AuditDirArgs,
    wanted: &AuditFilterArgs,
) -> Result<(), CliError> {
    let directory = directory(dir, place.secret_file.as_slice())?;
    let (mut printed, filter) = (Ok(()), filter(wanted)?);
    let exported = directory.export(&filter, |chunk| {
        printed = session.out.json_lines(&chunk);
        printed.is_ok()
    });
    let warnings = exported.map_err(|error| CliError::io(dir.display().to_string(), error))?;
    printed?;
    let mut omissions = Omissions::default();
    omissions.warn(session, warnings)?;
    // An export of files also has the lines that may match.
    omissions.unknown_keys = None;
    omissions.check(session)
}

async fn verify(session: &mut Session, args: &AuditVerifyArgs) -> Result<(), CliError> {
    let report = match &args.dir {
        Some(dir) => {
            let noted: Result<Vec<AuditHead>, CliError> =
                args.expect.iter().map(|text| noted(text)).collect();
            directory(dir, &args.secret_file)?
                .verify(noted?, args.copy)
                .map_err(|error| CliError::io(dir.display().to_string(), error))?
        }
        None => of_first_node(session, "/api/v1/audit/verify").await?,
    };
    if is_unchecked(&report) {
        return Err(unchecked(&args.secret_file));
    }
    if session.out.is_json() {
        session.out.body(&report)?;
    } else {
        session.out.facts([
            ("intact", report.intact.to_string()),
            ("files", report.files.to_string()),
            ("lines", report.lines.to_string()),
            ("events", report.events.to_string()),
            ("first_seq", report.first_seq.to_string()),
            ("last_seq", report.last_seq.to_string()),
            ("last_hash", report.last_hash.clone()),
            ("lost", report.lost.to_string()),
            ("files_removed", report.files_removed.to_string()),
            ("torn_bytes", report.torn_bytes.to_string()),
            ("keyed", report.keyed.to_string()),
        ])?;
        for finding in &report.findings {
            let problem = cell(&finding.problem);
            session
                .out
                .line(format!("file {} line {}: {problem}", finding.file, finding.line))?;
        }
    }
    session.out.flush()?;
    if report.intact {
        return Ok(());
    }
    let found = counted(report.findings_total, "finding");
    Err(CliError::Request {
        code: "corrupt",
        message: format!("the audit log was changed or damaged: {found}"),
    })
}

/// Returns whether the only problem is a missing secret.
fn is_unchecked(report: &AuditReport) -> bool {
    let mut findings = report.findings.iter();
    !report.findings.is_empty() && findings.all(|finding| finding.problem.starts_with(UNKNOWN_SECRET))
}

/// Parses `SEQ:HASH`.
fn noted(text: &str) -> Result<AuditHead, CliError> {
    let head = text.split_once(':').and_then(|(seq, hash)| {
        let is_hash = hash.len() == 64 && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
        Some(AuditHead {
            seq: seq.parse().ok()?,
            hash: is_hash.then(|| hash.to_ascii_lowercase())?,
        })
    });
    head.ok_or_else(|| {
        CliError::Usage(format!(
            "--expect must be a line's number and hash, SEQ:HASH, not `{text:.80}`"
        ))
    })
}

/// Returns the error for lines that are sealed with none of these secrets.
fn unchecked(secret_files: &[PathBuf]) -> CliError {
    let odd = |path: &PathBuf| {
        let found = oddity(&read_shared(path).ok()?, Origin::Other)?;
        Some(format!(". The secret in {} {found}", path.display()))
    };
    let reason = match secret_files {
        [] => "a secret, give its file with --secret-file".to_owned(),
        files => format!(
            "another secret than that of --secret-file. Use an exact copy of the node's file, because a space or a \
             byte order mark in it is part of the secret{}",
            files.iter().find_map(odd).unwrap_or_default()
        ),
    };
    CliError::Usage(format!("no line was checked: the lines are sealed with {reason}"))
}

fn directory(dir: &Path, secret_files: &[PathBuf]) -> Result<AuditDirectory, CliError> {
    let mut secrets = Vec::new();
    for path in secret_files {
        let text = read_shared(path).map_err(|error| CliError::io(path.display().to_string(), error))?;
        secrets.push(Secret::new(text.as_str()));
        // An editor may have added something to this copy of the node's file.
        let cleaned = clean(&text, Origin::Other);
        secrets.extend((cleaned != *text).then(|| Secret::new(cleaned)));
    }
    Ok(AuditDirectory::new(dir, &secrets))
}

/// Adds the filter to the request.
fn filtered(request: Request, args: &AuditFilterArgs) -> Result<Request, CliError> {
    let (from, to) = (
        moment("--from", args.from.as_deref())?,
        moment("--to", args.to.as_deref())?,
    );
    Ok(request
        .query("from", from.map(|from| calendar::text(from.first)))
        .query("to", to.map(|to| calendar::text(to.last)))
        .query("principal", args.principal.as_ref())
        .query("operation", args.operation.as_ref())
        .query("result", args.result.as_ref())
        .query("key", args.key.as_ref())
        .query("prefix", args.prefix.as_ref())
        .query("tenant", args.tenant.as_ref()))
}

fn filter(args: &AuditFilterArgs) -> Result<Filter, CliError> {
    Filter::check_operation(args.operation.as_deref()).map_err(CliError::Usage)?;
    Filter::check_result(args.result.as_deref()).map_err(CliError::Usage)?;
    Ok(Filter {
        from: moment("--from", args.from.as_deref())?.map(|moment| moment.first),
        upto: moment("--to", args.to.as_deref())?.map(|moment| moment.last),
        principal: args.principal.clone(),
        operation: args.operation.clone(),
        result: args.result.clone(),
        key: args.key.clone().map(String::into_bytes),
        prefix: args.prefix.clone().map(String::into_bytes),
        tenant: args.tenant.clone(),
        ..Filter::default()
    })
}

/// Parses a time, or a length of time ago.
fn moment(flag: &str, text: Option<&str>) -> Result<Option<Moment>, CliError> {
    let Some(text) = text else { return Ok(None) };
    // Here, a number that is too short for seconds since 1970 means seconds ago.
    let seconds = text.strip_suffix(" ago").unwrap_or(text).parse::<u32>().ok();
    let seconds = seconds.filter(|seconds| *seconds < 1_000_000_000 || text.ends_with(" ago"));
    let text = seconds.map_or_else(|| text.to_owned(), |seconds| format!("{seconds}s"));
    let moment = when::period(&text, SystemTime::now());
    moment
        .map(Some)
        .map_err(|error| CliError::Usage(format!("{flag} must be a time: {error}")))
}
