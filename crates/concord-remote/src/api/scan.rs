//! Scans: lists of keys in order, page by page.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::api::params::Order;
use crate::api::record::RecordBody;

/// The parameters of a scan.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams))]
#[cfg_attr(feature = "schema", into_params(parameter_in = Query))]
#[serde(deny_unknown_fields, default)]
pub struct ScanParams {
    /// Only keys with this prefix.
    pub prefix: Option<String>,
    /// Only keys from this one on (included). Cannot be combined with `prefix`.
    pub start: Option<String>,
    /// Only keys before this one (excluded). Cannot be combined with `prefix`.
    pub end: Option<String>,
    /// The number of records on a page, 1 to 10,000. Default: 1,000.
    pub limit: Option<u64>,
    /// Continue after an earlier page: its `next_cursor`. The other parameters must be the same.
    pub cursor: Option<String>,
    /// `asc` (default) or `desc`.
    #[cfg_attr(feature = "schema", param(inline))]
    pub order: Option<Order>,
    /// Return the keys without their values.
    #[serde(skip_serializing_if = "Not::not")]
    pub keys_only: bool,
    /// Return only the number of keys in the range.
    #[serde(skip_serializing_if = "Not::not")]
    pub count_only: bool,
    /// Add the remaining time to live of each key.
    #[serde(skip_serializing_if = "Not::not")]
    pub with_ttl: bool,
    /// Read the state at this revision. Cannot be combined with `cursor`, which contains a revision.
    pub revision: Option<u64>,
}

/// A page of a scan.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ScanAnswer<'a> {
    /// The records in the requested order. Missing with `count_only`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(nullable = false))]
    pub items: Option<Vec<RecordBody<'a>>>,
    /// The number of records on this page, or with `count_only` in the whole range.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(required))]
    pub count: u64,
    /// The `cursor` of the next page. Null on the last page. A page can be short without being the last.
    pub next_cursor: Option<String>,
    /// The revision that the page shows. It is the same for all pages of a scan.
    pub revision: u64,
}
