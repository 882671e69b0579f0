//! Requests for secondary indexes.

use std::num::NonZeroUsize;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use concord_core::ids::Revision;
use concord_core::index::{IndexProgress, IndexStatus};
use concord_core::limits::SCAN_PAGE_RECORDS_MAX;
use concord_query::IndexCursor;
use concord_remote::api::{Order, RecordBody};
use serde::de::{Deserializer, SeqAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::Value as JsonValue;
use serde_json::value::RawValue;
use utoipa::{IntoParams, ToSchema};

use crate::decode::percent_decode;
use crate::extract::app::{App, ReadParams, WriteParams, revision, segment};
use crate::extract::body::Json;
use crate::extract::condition::NoConditions;
use crate::extract::idempotency::{IdempotencyHeader, IdempotencyParams};
use crate::extract::params::{Nothing, Query};
use crate::respond::answer::{ok, ok_list};
use crate::respond::error::{ApiError, ApiResult};
use crate::respond::record::{in_page, sizes};
use crate::routes::docs::{ReadRefusals, WriteRefusals};
use crate::routes::scan::limit;
use concord_core::limits::INDEX_FIELDS_MAX;
use concord_kv::document::packed_from_json;
use concord_kv::index::{IndexValue, Lookup};
use concord_kv::limits::SCAN_PAGE_DEFAULT;
use concord_kv::{Concord, Error};

/// The name of the index in the path, percent-decoded.
#[derive(Debug)]
pub(crate) struct PathIndex(String);

impl<S: Sync> FromRequestParts<S> for PathIndex {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> ApiResult<Self> {
        let name = percent_decode(segment(parts, 1), false)
            .map_err(|malformed| ApiError::invalid_request(format!("index name {}", malformed.reason())))?;
        Ok(Self(name.into_owned()))
    }
}

/// An index to create.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CreateIndexBody {
    /// The name of the index, 1 to 255 bytes.
    name: String,
    /// A path into documents, such as `$.email` or `$.tags[*]`, or an expression. `lower($.email)` ignores the case of
    /// letters, and `($.org, $.name)` has several fields.
    extractor: String,
    /// Index only keys with this prefix.
    #[serde(default)]
    prefix: String,
    /// Whether two records cannot have the same value.
    #[serde(default)]
    unique: bool,
    /// Whether text values are read as JSON too, as clients of etcd write it.
    #[serde(default)]
    json: bool,
    /// Whether the existing records are added. Default: true.
    #[serde(default = "yes")]
    fill: bool,
}

const fn yes() -> bool {
    true
}

/// The result of a change to an index.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct IndexChangeAnswer {
    /// The current revision. Changes to an index do not create one.
    revision: u64,
}

fn changed(revision: Revision) -> ApiResult {
    let answer = IndexChangeAnswer {
        revision: revision.get(),
    };
    ok(answer, revision)
}

/// Creates an index.
#[utoipa::path(
    post, path = "/api/v1/indexes", tag = "indexes",
    params(WriteParams, IdempotencyParams),
    request_body = CreateIndexBody,
    responses(
        (status = 200, description = "The index was created. With `fill`, it is filled in the background",
            body = crate::respond::answer::Ok<IndexChangeAnswer>),
        WriteRefusals))]
pub(crate) async fn create(
    app: App,
    Query(Nothing {}, common, _): Query<Nothing, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    Json(body): Json<CreateIndexBody>,
) -> ApiResult {
    let mut create = app
        .concord
        .create_index(&body.name, &body.extractor)
        .prefix(body.prefix);
    if body.unique {
        create = create.unique();
    }
    if body.json {
        create = create.json();
    }
    if !body.fill {
        create = create.without_existing();
    }
    let revision = common.shape(&app, idempotency, create)?.await?;
    changed(revision)
}

/// Deletes an index.
#[utoipa::path(
    delete, path = "/api/v1/indexes/{name}", tag = "indexes",
    params(("name" = String, Path, description = "The index"), WriteParams, IdempotencyParams),
    responses(
        (status = 200, description = "The index was deleted", body = crate::respond::answer::Ok<IndexChangeAnswer>),
        WriteRefusals))]
pub(crate) async fn drop_index(
    app: App,
    PathIndex(name): PathIndex,
    Query(Nothing {}, common, _): Query<Nothing, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
) -> ApiResult {
    let revision = common
        .shape(&app, idempotency, app.concord.drop_index(name))?
        .await?;
    changed(revision)
}

/// Empties an index and fills it again. A unique index that is ready is never emptied.
#[utoipa::path(
    post, path = "/api/v1/indexes/{name}/reindex", tag = "indexes",
    params(("name" = String, Path, description = "The index"), WriteParams, IdempotencyParams),
    responses(
        (status = 200, description = "The index is being filled again",
            body = crate::respond::answer::Ok<IndexChangeAnswer>),
        WriteRefusals))]
pub(crate) async fn reindex(
    app: App,
    PathIndex(name): PathIndex,
    Query(Nothing {}, common, _): Query<Nothing, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
) -> ApiResult {
    let revision = common
        .shape(&app, idempotency, app.concord.reindex(name))?
        .await?;
    changed(revision)
}

/// An index.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Index)]
pub struct IndexBody {
    /// The name of the index.
    pub name: String,
    /// The path, expression or fields that select the indexed values.
    pub extractor: String,
    /// The prefix of the indexed keys. Empty: all keys. With `all_tenants`, it begins with `*:`, which stands for any tenant.
    pub prefix: String,
    /// Present and true if the index covers a table of all tenants.
    #[serde(skip_serializing_if = "Option::is_none")]
    all_tenants: Option<bool>,
    /// Whether two records cannot have the same value.
    pub unique: bool,
    /// Present and true if the index is unique only within each tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    unique_per_tenant: Option<bool>,
    /// Present and true if text values are read as JSON too.
    #[serde(skip_serializing_if = "Option::is_none")]
    json: Option<bool>,
    /// `ready`: complete. `filling`: existing records are being added. `partial`: contains only records written after
    /// `since_revision`. `failed`: see `failure`.
    pub state: &'static str,
    /// For `failed`: `duplicate` if two records have the same value in a unique index, `large_record` if a record has
    /// too many values or is too large, or `store_full` if the entries exceed the limit of the store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<&'static str>,
    /// For `filling`: the number of keys that were processed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys_visited: Option<u64>,
    /// For `partial`: the revision after which records are indexed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_revision: Option<u64>,
    /// For the failure `duplicate`: the key of the second record with the same value, or `(hidden)` without the right to
    /// read it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duplicate: Option<String>,
    /// For the failure `duplicate`: the key of the first record, likewise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duplicate_of: Option<String>,
    /// For the failure `large_record`: the key of the record, likewise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub large_record: Option<String>,
    /// Present if lookups omit values of so many records. Rebuild the index then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incomplete_records: Option<usize>,
    /// The number of index entries.
    pub entries: u64,
}

impl IndexBody {
    /// Converts the answer of the handle.
    pub fn new(status: &IndexStatus) -> Self {
        let definition = &status.definition;
        let (mut keys_visited, mut since_revision, mut duplicate) = (None, None, None);
        let (mut failure, mut large_record) = (None, None);
        let state = match &status.progress {
            IndexProgress::Ready => "ready",
            IndexProgress::Filling { keys } => {
                keys_visited = Some(*keys);
                "filling"
            }
            IndexProgress::WritesSince(since) => {
                since_revision = Some(since.get());
                "partial"
            }
            IndexProgress::Failed { .. } if status.lacks_room => {
                failure = Some("store_full");
                "failed"
            }
            IndexProgress::Failed { duplicate: key } if status.has_large_record => {
                failure = Some("large_record");
                large_record = Some(key.to_string());
                "failed"
            }
            IndexProgress::Failed { duplicate: key } => {
                failure = Some("duplicate");
                duplicate = Some(key.to_string());
                "failed"
            }
        };
        Self {
            name: definition.name().to_string(),
            extractor: definition.extractor_text(),
            prefix: String::from_utf8_lossy(definition.with_pattern_as_prefix().prefix()).into_owned(),
            all_tenants: definition.tenant_rows().is_some().then_some(true),
            unique: definition.is_unique(),
            unique_per_tenant: definition.is_unique_per_tenant().then_some(true),
            json: definition.reads_json().then_some(true),
            state,
            failure,
            keys_visited,
            since_revision,
            duplicate,
            duplicate_of: status.duplicate_of.as_ref().map(ToString::to_string),
            large_record,
            incomplete_records: Some(status.incomplete_records).filter(|count| *count > 0),
            entries: u64::try_from(status.entries).unwrap_or(u64::MAX),
        }
    }
}

/// All indexes.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct IndexListAnswer {
    /// The indexes, in the order of their names.
    indexes: Vec<IndexBody>,
}

/// Lists all indexes.
#[utoipa::path(
    get, path = "/api/v1/indexes", tag = "indexes",
    params(ReadParams),
    responses(
        (status = 200, description = "All indexes", body = crate::respond::answer::Ok<IndexListAnswer>),
        ReadRefusals))]
pub(crate) async fn list(app: App, Query(Nothing {}, common, _): Query<Nothing, ReadParams>) -> ApiResult {
    let found = app.concord.indexes().plan(app.plan(&common)?).await?;
    let answer = IndexListAnswer {
        indexes: found.iter().map(IndexBody::new).collect(),
    };
    ok(answer, found.revision)
}

/// Returns an index and its state.
#[utoipa::path(
    get, path = "/api/v1/indexes/{name}", tag = "indexes",
    params(("name" = String, Path, description = "The index"), ReadParams),
    responses(
        (status = 200, description = "The index", body = crate::respond::answer::Ok<IndexBody>),
        ReadRefusals))]
pub(crate) async fn show(
    app: App,
    PathIndex(name): PathIndex,
    Query(Nothing {}, common, _): Query<Nothing, ReadParams>,
) -> ApiResult {
    let found = app.concord.index(name).plan(app.plan(&common)?).await?;
    ok(IndexBody::new(&found), found.revision)
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct LookupParams {
    /// Only records with this value in the first field, or with the values of this JSON array in the leading fields.
    /// `value` and the bounds then apply to the next field.
    within: Option<String>,
    /// Only records with this value: a JSON string, number or bool, or an array for several fields. Cannot be combined
    /// with bounds.
    value: Option<String>,
    /// Only values from this one on (included).
    from: Option<String>,
    /// Only values after this one (excluded).
    after: Option<String>,
    /// Only values up to this one (included).
    upto: Option<String>,
    /// Only values before this one (excluded).
    before: Option<String>,
    /// The number of records on a page, 1 to 10,000. Default: 1,000.
    limit: Option<u64>,
    /// Continue after an earlier page: its `next_cursor`. The other parameters must be the same.
    cursor: Option<String>,
    /// `asc` (default) or `desc`.
    #[param(inline)]
    order: Option<Order>,
    /// Return the records without their values.
    keys_only: bool,
    /// Add the remaining time to live of each key.
    with_ttl: bool,
    /// Read the state at this revision. Cannot be combined with `cursor`, which contains a revision.
    revision: Option<u64>,
}

/// A lookup that a transaction checks. Its fields are the parameters of `GET /indexes/{name}/lookup`.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct LookupBody {
    /// The index.
    index: String,
    /// The values of the leading fields.
    #[schema(value_type = Option<Value>)]
    within: Option<Box<RawValue>>,
    /// Only records with this value.
    #[schema(value_type = Option<Value>)]
    value: Option<Box<RawValue>>,
    /// Only values from this one on (included).
    #[schema(value_type = Option<Value>)]
    from: Option<Box<RawValue>>,
    /// Only values after this one (excluded).
    #[schema(value_type = Option<Value>)]
    after: Option<Box<RawValue>>,
    /// Only values up to this one (included).
    #[schema(value_type = Option<Value>)]
    upto: Option<Box<RawValue>>,
    /// Only values before this one (excluded).
    #[schema(value_type = Option<Value>)]
    before: Option<Box<RawValue>>,
    /// Changes beyond this many records do not count. Without it, all do.
    #[schema(value_type = Option<u64>)]
    pub(crate) limit: Option<NonZeroUsize>,
    /// `asc` (default) or `desc`.
    order: Option<Order>,
}

impl LookupBody {
    pub(crate) fn read(self, db: &Concord) -> ApiResult<Lookup<'_>> {
        let text = |raw: Option<Box<RawValue>>| raw.map(|raw| raw.get().to_owned());
        let params = LookupParams {
            within: text(self.within),
            value: text(self.value),
            from: text(self.from),
            after: text(self.after),
            upto: text(self.upto),
            before: text(self.before),
            ..LookupParams::default()
        };
        let lookup = within(db.lookup(self.index), &params)?;
        Ok(if self.order == Some(Order::Desc) {
            lookup.descending()
        } else {
            lookup
        })
    }
}

/// A page of a lookup.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct LookupAnswer<'a> {
    /// The records, in the order of their indexed values.
    items: Vec<RecordBody<'a>>,
    /// The number of records on this page.
    count: u64,
    /// The `cursor` of the next page. Null on the last page. A page can be short without being the last.
    next_cursor: Option<String>,
    /// The revision that the page shows. It is the same for all pages of a lookup.
    revision: u64,
}

/// Finds records by an indexed value or a range of values. All pages of a lookup show the same revision.
#[utoipa::path(
    get, path = "/api/v1/indexes/{name}/lookup", tag = "indexes",
    params(("name" = String, Path, description = "The index"), LookupParams, ReadParams),
    responses(
        (status = 200, description = "A page of records", body = crate::respond::answer::Ok<LookupAnswer>),
        ReadRefusals))]
pub(crate) async fn lookup(
    app: App,
    PathIndex(name): PathIndex,
    Query(params, common, _): Query<LookupParams, ReadParams>,
) -> ApiResult {
    let limit = limit(params.limit, SCAN_PAGE_DEFAULT as u64, SCAN_PAGE_RECORDS_MAX)?;
    let lookup = app.concord.lookup(name).limit(limit).plan(app.plan(&common)?);
    let mut lookup = within(lookup, &params)?;
    if params.order == Some(Order::Desc) {
        lookup = lookup.descending();
    }
    if params.keys_only {
        lookup = lookup.keys_only();
    }
    if let Some(cursor) = &params.cursor {
        lookup = lookup.cursor(cursor.parse::<IndexCursor>().map_err(Error::from)?);
    }
    if let Some(past) = revision("revision", params.revision)? {
        lookup = lookup.revision(past);
    }
    let page = lookup.await?;
    let items = page
        .records
        .iter()
        .map(|record| in_page(record, params.keys_only, params.with_ttl.then_some(page.now)));
    let answer = LookupAnswer {
        items: items.collect(),
        count: u64::try_from(page.records.len()).unwrap_or(u64::MAX),
        next_cursor: page.cursor.as_ref().map(ToString::to_string),
        revision: page.revision.get(),
    };
    ok_list(answer, page.revision, sizes(&page.records))
}

fn within<'a>(mut lookup: Lookup<'a>, params: &LookupParams) -> ApiResult<Lookup<'a>> {
    let bounds = [&params.from, &params.after, &params.upto, &params.before];
    if params.value.is_some() && bounds.iter().any(|bound| bound.is_some()) {
        return Err(ApiError::invalid_request(
            "value cannot be combined with from, after, upto or before",
        ));
    }
    for (first, second, names) in [
        (&params.from, &params.after, "from and after"),
        (&params.upto, &params.before, "upto and before"),
    ] {
        if first.is_some() && second.is_some() {
            return Err(ApiError::invalid_request(format!("{names} cannot be combined")));
        }
    }
    if let Some(text) = &params.within {
        lookup = lookup.within(json_of("within", text)?);
    }
    if let Some(text) = &params.value {
        lookup = lookup.equal(value_of("value", text)?);
    }
    if let Some(text) = &params.from {
        lookup = lookup.from(value_of("from", text)?);
    }
    if let Some(text) = &params.after {
        lookup = lookup.after(value_of("after", text)?);
    }
    if let Some(text) = &params.upto {
        lookup = lookup.upto(value_of("upto", text)?);
    }
    if let Some(text) = &params.before {
        lookup = lookup.before(value_of("before", text)?);
    }
    Ok(lookup)
}

fn value_of(name: &'static str, text: &str) -> ApiResult<IndexValue> {
    json_of(name, text).map(IndexValue::of)
}

/// The longest JSON of a value or a bound. A lookup makes many copies of it.
const VALUE_TEXT_BYTES_MAX: usize = 1 << 20;

/// A JSON array with at most as many items as an index has fields.
struct Fields<'a>(Vec<&'a RawValue>);

impl<'de> Deserialize<'de> for Fields<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Fields<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an array")
    }

    /// The parser rejects an array whose further items stay unread.
    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<Self, A::Error> {
        while self.0.len() < INDEX_FIELDS_MAX
            && let Some(field) = items.next_element()?
        {
            self.0.push(field);
        }
        Ok(self)
    }
}

/// Reads a value from the query, where it is written as JSON.
fn json_of(name: &'static str, text: &str) -> ApiResult<JsonValue> {
    if text.len() > VALUE_TEXT_BYTES_MAX {
        let message = format!(
            "`{name}` of a lookup is over {VALUE_TEXT_BYTES_MAX} bytes: index a digest of such values"
        );
        return Err(ApiError::invalid_request(message).with("parameter", name.to_owned()));
    }
    let is_field = |field: &&RawValue| !field.get().starts_with(['[', '{']);
    // The shape is checked before there is a tree, which can take a hundred times the memory of the text.
    let is_valid = match serde_json::from_str::<Fields<'_>>(text) {
        Ok(Fields(fields)) => fields.iter().all(is_field),
        Err(_) => !text.trim_start().starts_with(['[', '{']) && text.trim() != "null",
    };
    // A document rejects an integer with more than 64 bits instead of rounding it.
    let is_exact = is_valid && packed_from_json(text).is_ok();
    let value = is_exact.then(|| serde_json::from_str(text).ok()).flatten();
    value.ok_or_else(|| {
        let message = format!(
            "query parameter `{name}` must be a JSON string, number or bool such as \"a\" or 7, or an array of up to \
             {INDEX_FIELDS_MAX} of these, not `{text:.40}`"
        );
        ApiError::invalid_request(message).with("parameter", name.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use concord_core::expr::Literal;

    use super::*;

    fn read(text: &str) -> Option<IndexValue> {
        value_of("value", text).ok()
    }

    #[test]
    fn values_are_json_scalars_and_exact() {
        assert_eq!(read("\"a\""), Some("a".into()));
        assert_eq!(read("7"), Some(7_i64.into()));
        assert_eq!(read("18446744073709551615"), Some(u64::MAX.into()));
        assert!(read(" [1,2,3,4,5,6,7,8] ").is_some());
        assert_eq!(read("1.5"), Some(1.5.into()));
        assert_eq!(read("true"), Some(Literal::Bool(true).into()));
        assert_eq!(read(r#"["a", null, 7]"#), Some(("a", None::<u8>, 7).into()));
        for text in [
            "a",
            "",
            "null",
            "[[1]]",
            "[1,2,3,4,5,6,7,8,9]",
            "[18446744073709551616]",
            "{}",
            "NaN",
            "1e999",
            "18446744073709551616",
            "7 8",
        ] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
