//! Lists of keys for people: in folders, or as the result of a search.

use concord_kv::interface::report::{BrowseAnswer, BrowseRequest};
use concord_query::limits::{BROWSE_LIMIT_DEFAULT, BROWSE_LIMIT_MAX};
use serde::Deserialize;
use utoipa::IntoParams;

use crate::extract::app::{App, ReadParams};
use crate::extract::params::Query;
use crate::respond::error::ApiResult;
use crate::routes::docs::ReadRefusals;
use crate::routes::scan::limit;

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct BrowseParams {
    /// Only keys with this prefix.
    prefix: String,
    /// Up to 8 ASCII characters that end the name of a folder, such as `/`. Default: none, so the list is flat.
    separators: String,
    /// Only keys that contain this text after the prefix, in upper or lower case. Up to 1,024 bytes.
    search: String,
    /// Also keys whose value contains the text of `search`. A document is searched as JSON without spaces.
    in_values: bool,
    /// The number of items on a page, 1 to 1,000. Default: 100.
    limit: Option<u64>,
    /// Continue after an earlier page: its `next_cursor`.
    cursor: Option<String>,
}

/// Lists keys in folders, or searches keys and values for a text.
///
/// A request reads at most 100,000 keys and 16 MiB. Each page shows the newest revision.
#[utoipa::path(
    get, path = "/api/v1/browse", tag = "kv",
    params(BrowseParams, ReadParams),
    responses(
        (status = 200, description = "A page of folders and keys", body = crate::respond::answer::Ok<BrowseAnswer>),
        ReadRefusals))]
pub(crate) async fn browse(app: App, Query(params, common, _): Query<BrowseParams, ReadParams>) -> ApiResult {
    let mut request = BrowseRequest::default();
    request.limit = limit(params.limit, BROWSE_LIMIT_DEFAULT, BROWSE_LIMIT_MAX)?;
    request.prefix = params.prefix;
    request.separators = params.separators;
    request.search = params.search;
    request.in_values = params.in_values;
    request.cursor = params.cursor;
    app.administer_with(request, app.plan(&common)?).await
}
