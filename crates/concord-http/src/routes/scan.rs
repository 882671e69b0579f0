//! Scans: lists of keys in order, page by page.

use concord_core::limits::SCAN_PAGE_RECORDS_MAX;
use concord_query::Cursor;
use concord_remote::api::{Order, ScanAnswer, ScanParams};

use crate::extract::app::{App, ReadParams, TimeParams};
use crate::extract::params::Query;
use crate::respond::answer::ok_list;
use crate::respond::error::{ApiError, ApiResult};
use crate::respond::record::{in_page, sizes};
use crate::routes::changes::past;
use crate::routes::docs::ReadRefusals;
use concord_kv::Error;
use concord_kv::limits::SCAN_PAGE_DEFAULT;
use concord_kv::read::Scan;

/// Lists keys in pages. All pages of a scan show the same revision.
#[utoipa::path(
    get, path = "/api/v1/kv", tag = "kv",
    params(ScanParams, TimeParams, ReadParams),
    responses(
        (status = 200, description = "A page of keys", body = crate::respond::answer::Ok<ScanAnswer>),
        ReadRefusals))]
pub(crate) async fn scan(
    app: App,
    Query(params, common, time): Query<ScanParams, ReadParams, TimeParams>,
) -> ApiResult {
    let mut scan = app
        .concord
        .scan()
        .limit(limit(
            params.limit,
            SCAN_PAGE_DEFAULT as u64,
            SCAN_PAGE_RECORDS_MAX,
        )?)
        .plan(app.plan(&common)?);
    scan = within(scan, &params)?;
    if params.order == Some(Order::Desc) {
        scan = scan.descending();
    }
    scan = match (params.count_only, params.keys_only) {
        (true, true) => {
            return Err(ApiError::invalid_request(
                "keys_only has no effect together with count_only",
            ));
        }
        (true, false) => scan.count(),
        (false, true) => scan.keys_only(),
        (false, false) => scan,
    };
    if let Some(cursor) = &params.cursor {
        scan = scan.cursor(cursor.parse::<Cursor>().map_err(Error::from)?);
    }
    if let Some(revision) = past(&app, params.revision, time.at.as_deref(), &common).await? {
        scan = scan.revision(revision);
    }
    let page = scan.await?;
    let items = page
        .records
        .iter()
        .map(|record| in_page(record, params.keys_only, params.with_ttl.then_some(page.now)));
    let answer = ScanAnswer {
        items: (!params.count_only).then(|| items.collect()),
        count: page.count,
        next_cursor: page.cursor.as_ref().map(ToString::to_string),
        revision: page.revision.get(),
    };
    ok_list(answer, page.revision, sizes(&page.records))
}

fn within<'a>(scan: Scan<'a>, params: &ScanParams) -> ApiResult<Scan<'a>> {
    match (&params.prefix, &params.start, &params.end) {
        (Some(_), Some(_), _) | (Some(_), _, Some(_)) => Err(ApiError::invalid_request(
            "prefix cannot be combined with start or end",
        )),
        (Some(prefix), None, None) => Ok(scan.prefix(prefix)),
        (None, Some(start), Some(end)) => Ok(scan.between(start, end)),
        (None, None, Some(end)) => Ok(scan.between("", end)),
        (None, Some(start), None) => Ok(scan.from(start)),
        (None, None, None) => Ok(scan),
    }
}

/// Returns the page size that the query asks for, or `default`. The maximum is `most`.
pub(crate) fn limit(asked: Option<u64>, default: u64, most: usize) -> ApiResult<usize> {
    usize::try_from(asked.unwrap_or(default))
        .ok()
        .filter(|limit| (1..=most).contains(limit))
        .ok_or_else(|| {
            ApiError::invalid_request(format!("query parameter `limit` must be 1 to {most}"))
                .with("parameter", "limit".to_owned())
                .with("limit_max", most as u64)
        })
}
