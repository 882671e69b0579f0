//! Queries, and deletes by filter.

use std::collections::BTreeMap;

use concord_kv::document::JsonDocument;
use concord_query::QueryCursor;
use concord_query::limits::QUERY_LIMIT_MAX;
use concord_query::query::{Explanation, Reads};
use concord_remote::api::{Order, RecordBody};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use crate::extract::app::{App, ReadParams, revision};
use crate::extract::body::Json;
use crate::extract::condition::{NoConditions, bindings};
use crate::extract::idempotency::{IdempotencyHeader, IdempotencyParams};
use crate::extract::params::{Nothing, Query};
use crate::respond::answer::{ok, ok_list};
use crate::respond::error::{ApiError, ApiResult};
use crate::respond::record::{in_page, sizes};
use crate::routes::docs::WriteRefusals;
use concord_kv::Error;
use concord_kv::query::{Query as Selection, QueryPage};

/// The operation of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum Verb {
    /// Returns records.
    Where,
    /// Returns records without their values.
    Keys,
    /// Counts the matching records. Ignores `limit` and `offset`.
    Count,
    /// Deletes all matching records in one revision.
    DeleteWhere,
    /// Returns the plan of the query.
    Explain,
}

/// A query. A record must match all filters.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct QueryBody {
    /// `where` (default), `keys`, `count`, `delete_where` or `explain`.
    #[schema(inline)]
    verb: Option<Verb>,
    /// Only keys with this prefix.
    prefix: Option<String>,
    /// Only keys with this suffix.
    suffix: Option<String>,
    /// Only keys that contain this text.
    contains: Option<String>,
    /// Only keys that match this pattern: `*` stands for any characters, `?` for one character, and `\` escapes the
    /// next one.
    glob: Option<String>,
    /// Only keys that contain a match of this regular expression.
    pattern: Option<String>,
    /// Only keys in this range, both ends included.
    range: Option<RangeBody>,
    /// Only keys from this one on (included).
    start: Option<String>,
    /// Only keys before this one (excluded).
    end: Option<String>,
    /// Only records for which this expression is true.
    #[serde(rename = "where")]
    only_where: Option<String>,
    /// Values for names in `where`, `order_by` and `select`.
    #[schema(value_type = Option<concord_remote::api::ParamsBody>)]
    params: Option<Box<RawValue>>,
    /// The order of the results: a path such as `$.age`, or an expression. Default: by key.
    order_by: Option<String>,
    /// `asc` (default) or `desc`.
    #[schema(inline)]
    order: Option<Order>,
    /// Skip this number of matching records.
    offset: Option<u64>,
    /// The number of records on a page, 1 to 10,000. Default: 1,000, but up to 8 MiB after the first page if the records
    /// must be sorted. For a delete: the maximum number of keys. Default: all.
    limit: Option<u64>,
    /// Continue after an earlier page: its `next_cursor`. The other fields must be the same.
    cursor: Option<String>,
    /// The fields to return instead of values: expressions by field name.
    #[serde(default)]
    select: BTreeMap<String, String>,
    /// The maximum number of records to read in this request. Default: 100,000.
    max_scanned: Option<u64>,
    /// Add the remaining time to live of each key.
    #[serde(default)]
    with_ttl: bool,
    /// Read the state at this revision. Cannot be combined with `cursor`, which contains a revision.
    revision: Option<u64>,
    /// For `delete_where`: allow a delete without a filter, which deletes every key.
    #[serde(default)]
    all: bool,
}

/// A range of keys.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RangeBody {
    /// The first key.
    start: String,
    /// The last key (included).
    end: String,
}

/// The result of a query. The fields depend on the verb.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct QueryAnswer<'a> {
    /// For `where` and `keys`: the records, in order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub items: Option<Vec<RecordBody<'a>>>,
    /// The number of records on the page, of matching records, or of deleted keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The `cursor` of the next page. Null on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<Option<String>>,
    /// Why the page is short although there may be more records: `max_scanned` or `deadline`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stopped: Option<&'static str>,
    /// The number of records that were read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scanned: Option<u64>,
    /// For a delete: whether more records match, beyond the limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub more: Option<bool>,
    /// For `explain`: the plan.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<PlanBody>,
    /// The revision that the response shows. For a delete: the revision that it created.
    pub revision: u64,
}

impl<'a> QueryAnswer<'a> {
    /// Converts a page of the handle.
    pub fn page(page: &'a QueryPage, keys_only: bool, with_ttl: bool) -> Self {
        let item = |record| in_page(record, keys_only, with_ttl.then_some(page.now));
        Self {
            count: Some(u64::try_from(page.records.len()).unwrap_or(u64::MAX)),
            items: Some(page.records.iter().map(item).collect()),
            next_cursor: Some(page.cursor.as_ref().map(ToString::to_string)),
            stopped: page.stopped.map(concord_query::query::Stop::name),
            scanned: Some(page.scanned),
            revision: page.revision.get(),
            ..Self::default()
        }
    }
}

/// The plan of a query.
#[derive(Debug, Serialize, ToSchema)]
pub struct PlanBody {
    /// The data that the query reads: `full_scan`, `key_range`, `index`, or `nothing` if no key can match.
    pub reads: &'static str,
    /// For `index`: the name of the index.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<String>,
    /// For `key_range`: the first key that can match.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
    /// For `key_range`: the end of the range (excluded).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<String>,
    /// The conditions that the index evaluates.
    pub by_index: Vec<String>,
    /// The conditions that are evaluated for every record that is read.
    pub filters: Vec<String>,
    /// Whether the records are read in the requested order. If not, the query reads all of them before it returns the
    /// first.
    pub in_order: bool,
    /// The number of records to read, as far as they were counted.
    pub records: u64,
    /// Whether there are more records than that.
    pub more_records: bool,
}

impl PlanBody {
    /// Converts the answer of the handle.
    pub fn new(plan: &Explanation) -> Self {
        let (mut index, mut start, mut end) = (None, None, None);
        match &plan.reads {
            Reads::Nothing | Reads::FullScan => {}
            Reads::Index(name) => index = Some(name.to_string()),
            Reads::KeyRange(range) => {
                let text = |key: &[u8]| String::from_utf8_lossy(key).into_owned();
                start = Some(text(range.start()));
                end = range.end().map(text);
            }
        }
        Self {
            reads: plan.reads.name(),
            index,
            start,
            end,
            by_index: plan.by_index.clone(),
            filters: plan.filters.clone(),
            in_order: plan.is_in_order,
            records: u64::try_from(plan.records).unwrap_or(u64::MAX),
            more_records: plan.is_more,
        }
    }
}

/// Finds, counts or deletes records by their keys and values.
#[utoipa::path(
    post, path = "/api/v1/query", tag = "query",
    params(ReadParams, IdempotencyParams),
    request_body = QueryBody,
    responses(
        (status = 200, description = "A page of records, a number, or a plan, depending on the verb",
            body = crate::respond::answer::Ok<QueryAnswer>),
        WriteRefusals))]
pub(crate) async fn query(
    app: App,
    Query(Nothing {}, common, _): Query<Nothing, ReadParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    Json(body): Json<QueryBody>,
) -> ApiResult {
    let query = query_of(&app, &body)?.plan(app.plan(&common)?);
    let verb = body.verb.unwrap_or(Verb::Where);
    if body.all && verb != Verb::DeleteWhere {
        let message = "field `all` is allowed only with the verb delete_where";
        return Err(ApiError::invalid_request(message).with("field", "all".to_owned()));
    }
    match verb {
        Verb::Where | Verb::Keys => {
            let keys_only = verb == Verb::Keys;
            let page = if keys_only { query.keys() } else { query.pairs() }.await?;
            let answer = QueryAnswer::page(&page, keys_only, body.with_ttl);
            ok_list(answer, page.revision, sizes(&page.records))
        }
        Verb::Count => {
            let found = query.count().await?;
            let answer = QueryAnswer {
                count: Some(found.data),
                revision: found.revision.get(),
                ..QueryAnswer::default()
            };
            ok(answer, found.revision)
        }
        Verb::DeleteWhere => {
            check_narrowed(&body)?;
            delete_where(query, idempotency).await
        }
        Verb::Explain => {
            let plan = query.explain().await?;
            let answer = QueryAnswer {
                plan: Some(PlanBody::new(&plan)),
                revision: plan.revision.get(),
                ..QueryAnswer::default()
            };
            ok(answer, plan.revision)
        }
    }
}

/// Rejects a delete without a filter unless `all` is set. Otherwise a filter whose text was left empty by mistake
/// would delete all data.
fn check_narrowed(body: &QueryBody) -> ApiResult<()> {
    let filters = [
        &body.prefix,
        &body.suffix,
        &body.contains,
        &body.glob,
        &body.pattern,
        &body.start,
        &body.end,
        &body.only_where,
    ];
    let is_narrowed = body.range.is_some() || filters.into_iter().flatten().any(|text| !text.is_empty());
    if is_narrowed || body.all {
        return Ok(());
    }
    Err(ApiError::invalid_request(
        "delete_where without a filter removes every key: name a filter, or set `all` to true if you mean every key",
    )
    .with("field", "all".to_owned()))
}

async fn delete_where(query: Selection<'_>, idempotency: IdempotencyHeader) -> ApiResult {
    let mut delete = query.delete_where();
    if let Some(name) = idempotency.0 {
        delete = delete.idempotency_key(name);
    }
    let deleted = delete.await?;
    let answer = QueryAnswer {
        count: Some(deleted.count),
        more: Some(deleted.more),
        revision: deleted.revision.get(),
        ..QueryAnswer::default()
    };
    ok(answer, deleted.revision)
}

fn query_of<'a>(app: &'a App, body: &QueryBody) -> ApiResult<Selection<'a>> {
    let mut query = within(app.concord.query(), body);
    if let Some(text) = &body.only_where {
        query = query.filter(text);
    }
    for (name, value) in bindings(body.params.as_deref().map(RawValue::get))? {
        query = query.bind(&name, JsonDocument(&value));
    }
    if let Some(text) = &body.order_by {
        query = query.order_by(text);
    }
    if body.order == Some(Order::Desc) {
        query = query.descending();
    }
    if let Some(offset) = body.offset {
        query = query.offset(offset);
    }
    if let Some(limit) = body.limit {
        // A number that does not fit is over every limit.
        query = query.limit(usize::try_from(limit).unwrap_or(QUERY_LIMIT_MAX + 1));
    }
    if let Some(cursor) = &body.cursor {
        query = query.cursor(cursor.parse::<QueryCursor>().map_err(Error::from)?);
    }
    for (name, text) in &body.select {
        query = query.select(name, text);
    }
    if let Some(max_scanned) = body.max_scanned {
        query = query.max_scanned(max_scanned);
    }
    match revision("revision", body.revision) {
        Ok(Some(past)) => Ok(query.revision(past)),
        Ok(None) => Ok(query),
        Err(_) => Err(ApiError::invalid_request("field `revision` must be 1 or more")
            .with("field", "revision".to_owned())),
    }
}

fn within<'a>(mut query: Selection<'a>, body: &QueryBody) -> Selection<'a> {
    if let Some(prefix) = &body.prefix {
        query = query.prefix(prefix);
    }
    if let Some(suffix) = &body.suffix {
        query = query.suffix(suffix);
    }
    if let Some(part) = &body.contains {
        query = query.contains(part);
    }
    if let Some(glob) = &body.glob {
        query = query.glob(glob);
    }
    if let Some(pattern) = &body.pattern {
        query = query.pattern(pattern);
    }
    if let Some(range) = &body.range {
        query = query.range(&range.start, &range.end);
    }
    match (&body.start, &body.end) {
        (Some(start), Some(end)) => query.between(start, end),
        (None, Some(end)) => query.between("", end),
        (Some(start), None) => query.from(start),
        (None, None) => query,
    }
}
