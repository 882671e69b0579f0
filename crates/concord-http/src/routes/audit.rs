//! Requests for the audit log of the node that receives them. A query can also search the logs of all members.

use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::header::CACHE_CONTROL;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::{IntoParams, ToSchema};

use crate::extract::app::App;
use crate::extract::params::{NoQuery, Query};
use crate::respond::answer::{ok, with_body};
use crate::respond::error::{ApiError, ApiResult};
use crate::routes::docs::ReadRefusals;
use crate::routes::scan::limit;
use concord_audit::{AuditReport, AuditStatus, Filter, Moment};
use concord_kv::audit::AuditCursor;
use concord_kv::limits::{AUDIT_PAGE_DEFAULT, AUDIT_PAGE_MAX};

/// The filters for lines. A line must match all of them.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct FilterParams {
    /// The earliest time: a date such as `2026-11-22`, a time as in RFC 3339, or milliseconds since 1970.
    from: Option<String>,
    /// The latest time (included), in the same formats.
    to: Option<String>,
    /// The caller: the id or name of a token, or a kind of caller: `token`, `anonymous`, `embedder`.
    principal: Option<String>,
    /// The operation, such as `put`.
    operation: Option<String>,
    /// The result: `ok`, an error code, `error` for all errors, or `denied`.
    result: Option<String>,
    /// Only requests for this key.
    key: Option<String>,
    /// Only requests for keys with this prefix.
    prefix: Option<String>,
    /// Only requests of this tenant.
    tenant: Option<String>,
}

impl FilterParams {
    fn into_filter(self) -> ApiResult<Filter> {
        if self.key.is_some() && self.prefix.is_some() {
            return Err(ApiError::invalid_request("key cannot be combined with prefix"));
        }
        if let Err(unknown) = Filter::check_operation(self.operation.as_deref()) {
            return Err(ApiError::invalid_request(unknown).with("parameter", "operation".to_owned()));
        }
        if let Err(unknown) = Filter::check_result(self.result.as_deref()) {
            return Err(ApiError::invalid_request(unknown).with("parameter", "result".to_owned()));
        }
        Ok(Filter {
            from: moment("from", self.from)?.map(|moment| moment.first),
            upto: moment("to", self.to)?.map(|moment| moment.last),
            principal: self.principal,
            operation: self.operation,
            result: self.result,
            key: self.key.map(String::into_bytes),
            prefix: self.prefix.map(String::into_bytes),
            tenant: self.tenant,
            ..Filter::default()
        })
    }
}

fn moment(name: &'static str, text: Option<String>) -> ApiResult<Option<Moment>> {
    let parse = |text: String| {
        concord_query::when::period(&text, std::time::SystemTime::now()).map_err(|error| {
            ApiError::invalid_request(format!("query parameter `{name}` must be a time: {error}"))
                .with("parameter", name.to_owned())
        })
    };
    text.map(parse).transpose()
}

/// The parameters of a page.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct PageParams {
    /// The order: `newest` (default) or `oldest` lines first.
    #[param(inline)]
    first: Option<First>,
    /// The maximum number of lines, up to 1,000. Default: 100.
    limit: Option<u64>,
    /// The `next_cursor` of the page before.
    cursor: Option<String>,
    /// Whose logs to search: that of `this` node (default), or those of `all` members, merged by time.
    #[param(inline)]
    nodes: Option<Nodes>,
}

/// The logs to search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum Nodes {
    /// The log of the node that receives the request.
    This,
    /// The logs of all members.
    All,
}

/// The order of the lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum First {
    /// The newest lines first.
    Newest,
    /// The oldest lines first.
    Oldest,
}

/// A page of lines.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = AuditPage)]
pub struct AuditPageBody {
    /// The lines as they are in the file. `docs/reference/audit-format.md` describes their fields.
    #[schema(value_type = Vec<Object>)]
    pub lines: Vec<Box<RawValue>>,
    /// The `cursor` of the next page. Null if there are no more lines. A page can be short without being the last,
    /// because a request reads at most a million lines.
    pub next_cursor: Option<String>,
    /// With `nodes=all`: the members whose lines are missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub missing: Option<Vec<MissingLog>>,
    /// The reasons why requests that match may be missing from this page, such as a removed file. Absent if there is none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub warnings: Vec<String>,
    /// With `key` or `prefix`: the positions in `lines`, from 0, of the requests that may have read such a key. These are
    /// downloads of backups, lookups, reads of ranges, and watches that were open in the period. Absent if there is none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub possible_readers: Vec<usize>,
}

/// A member whose audit log was not searched.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct MissingLog {
    /// The id of the member.
    pub node_id: u64,
    /// Why its log was not searched.
    pub reason: String,
}

/// Finds lines in the audit log of this node, or of all members.
#[utoipa::path(
    get, path = "/api/v1/audit", tag = "audit",
    params(FilterParams, PageParams),
    responses(
        (status = 200, description = "A page of lines", body = crate::respond::answer::Ok<AuditPageBody>),
        ReadRefusals))]
pub(crate) async fn query(app: App, Query(filter, page, _): Query<FilterParams, PageParams>) -> ApiResult {
    let mut query = app
        .concord
        .audit()
        .query()
        .filter(filter.into_filter()?)
        .limit(limit(page.limit, AUDIT_PAGE_DEFAULT as u64, AUDIT_PAGE_MAX)?);
    if page.first == Some(First::Oldest) {
        query = query.oldest_first();
    }
    let (lines, next_cursor, missing, warnings, possible_readers) = if page.nodes == Some(Nodes::All) {
        let found = query.of_all_nodes(page.cursor.as_deref()).await?;
        let missing = found.missing.into_iter().map(|(node, reason)| MissingLog {
            node_id: node.get(),
            reason,
        });
        let warnings = found
            .warnings
            .iter()
            .map(|(node, warning)| format!("node {node}: {warning}"));
        (
            found.lines,
            found.cursor,
            Some(missing.collect()),
            warnings.collect(),
            found.possible_readers,
        )
    } else {
        if let Some(cursor) = page.cursor {
            query = query.cursor(cursor.parse::<AuditCursor>()?);
        }
        let found = query.await?;
        (
            found.lines,
            found.cursor.map(|cursor| cursor.to_string()),
            None,
            found.warnings,
            found.possible_readers,
        )
    };
    let lines: Result<Vec<_>, serde_json::Error> = lines.into_iter().map(shown).collect();
    let answer = AuditPageBody {
        lines: lines.unwrap_or_default(),
        next_cursor,
        missing,
        warnings,
        possible_readers,
    };
    ok(answer, app.concord.revision())
}

/// Returns a line as JSON. A damaged one that is not valid JSON becomes a string.
fn shown(line: String) -> Result<Box<RawValue>, serde_json::Error> {
    match serde_json::from_str::<&RawValue>(&line) {
        Ok(_) => RawValue::from_string(line),
        Err(_) => serde_json::value::to_raw_value(&line),
    }
}

/// Exports all matching lines, the oldest first.
///
/// The response is in the format of the file, with one JSON object on each line. The number of lines is not limited.
#[utoipa::path(
    get, path = "/api/v1/audit/export", tag = "audit",
    params(FilterParams),
    responses(
        (status = 200, description = "The lines", body = String, content_type = "application/x-ndjson"),
        ReadRefusals))]
pub(crate) async fn export(app: App, Query(filter, _, _): Query<FilterParams>) -> ApiResult {
    let chunks = app
        .concord
        .audit()
        .query()
        .filter(filter.into_filter()?)
        .export()
        .await?;
    let body = Body::from_stream(chunks);
    let mut response = with_body(
        body,
        HeaderValue::from_static("application/x-ndjson"),
        app.concord.revision(),
    );
    response
        .headers_mut()
        .insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// The result of a check of the audit log.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = AuditReport)]
pub(crate) struct AuditReportBody {
    #[serde(flatten)]
    #[schema(value_type = Object)]
    report: AuditReport,
}

/// Checks every line of this node's audit log, and that the log ends where the node last wrote.
#[utoipa::path(
    get, path = "/api/v1/audit/verify", tag = "audit",
    responses(
        (status = 200, description = "The report. `intact` is true if the check found no problem",
            body = crate::respond::answer::Ok<AuditReportBody>),
        ReadRefusals))]
pub(crate) async fn verify(app: App, _: NoQuery) -> ApiResult {
    let report = app.concord.audit().verify().await?;
    ok(AuditReportBody { report }, app.concord.revision())
}

/// The state of an audit log.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = AuditStatus)]
pub struct AuditStatusBody {
    /// Whether the audit log is on.
    pub enabled: bool,
    /// The number of lines written since the node started.
    pub lines: u64,
    /// The size of these lines in bytes.
    pub bytes: u64,
    /// The number of lines that were lost since the node started.
    pub lost: u64,
    /// Why the node cannot write lines at the moment. Null if it can.
    pub failure: Option<String>,
    /// The number of the current file.
    pub file: u64,
    /// The number of the last line.
    pub last_seq: u64,
    /// The hash of the last line. Store it elsewhere together with its number, to detect later changes to the log.
    pub last_hash: String,
    /// The number of files that another program has deleted, moved or truncated since the node started.
    pub missing_files: u64,
}

impl From<AuditStatus> for AuditStatusBody {
    fn from(status: AuditStatus) -> Self {
        Self {
            enabled: status.enabled,
            lines: status.lines,
            bytes: status.bytes,
            lost: status.lost,
            failure: status.failure,
            file: status.file,
            last_seq: status.last_seq,
            last_hash: status.last_hash,
            missing_files: status.missing_files,
        }
    }
}

/// Returns the state of this node's audit log.
#[utoipa::path(
    get, path = "/api/v1/audit/status", tag = "audit",
    responses(
        (status = 200, description = "The state of the audit log", body = crate::respond::answer::Ok<AuditStatusBody>),
        ReadRefusals))]
pub(crate) async fn status(app: App, _: NoQuery) -> ApiResult {
    let status = app.concord.audit().status()?;
    ok(AuditStatusBody::from(status), app.concord.revision())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_line_is_shown_as_it_is() {
        for (line, json) in [
            (r#"{"seq":7}"#, r#"{"seq":7}"#),
            (r#"{"seq":7,"ki"#, r#""{\"seq\":7,\"ki""#),
        ] {
            assert_eq!(shown(line.to_owned()).unwrap().get(), json);
        }
    }
}
