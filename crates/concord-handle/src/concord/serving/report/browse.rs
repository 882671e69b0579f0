//! Lists of keys for people: in folders, or as the result of a search.

use concord_core::key::KeyRange;
use concord_core::options::ReadPlan;
use concord_core::view::{Direction, ScanPosition};
use concord_node::limits::PAGE_ROOM_BYTES;
use concord_node::service::AuthorizedView;
use concord_node::{LocalNode, room};
use concord_query::Cursor;
use concord_query::browse::{Browse, Item, Listing};
use concord_query::limits::{BROWSE_LIMIT_MAX, SEARCH_BYTES_MAX, SEPARATORS_MAX};
use concord_remote::api::RecordBody;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

use super::unwritable;
use crate::concord::admin::{Outcome, Reported};
use crate::concord::serving::local::scan::listing_view;
use crate::document::document_to_json;
use crate::error::Error;

/// The parameters of `GET /api/v1/browse`.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs, reason = "the route describes them")]
#[non_exhaustive]
pub struct BrowseRequest {
    pub prefix: String,
    pub separators: String,
    pub search: String,
    pub in_values: bool,
    pub limit: usize,
    pub cursor: Option<String>,
}

/// A page of folders and keys.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct BrowseAnswer<'a> {
    /// The folders and keys, in order.
    items: Vec<BrowsedBody<'a>>,
    /// The `cursor` of the next page. Null on the last page. A page can be short or empty without being the last.
    next_cursor: Option<String>,
    /// The number of keys that were read.
    scanned: u64,
    /// The revision that this page shows. The next page can show a later one.
    revision: u64,
}

/// A folder or a key.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(tag = "kind", rename_all = "snake_case")]
enum BrowsedBody<'a> {
    /// The keys that are equal up to their first separator after the prefix.
    Folder {
        /// The common prefix of the keys, with the separator. Missing if it is not UTF-8.
        #[serde(skip_serializing_if = "Option::is_none")]
        prefix: Option<&'a str>,
        /// The prefix in Base64, if it is not UTF-8.
        #[serde(skip_serializing_if = "Option::is_none")]
        prefix_base64: Option<String>,
        /// The number of keys. At most 1,000 are counted.
        keys: u64,
        /// Whether the folder can have more keys than were counted.
        more: bool,
    },
    /// A key.
    Key {
        /// The record, without its value.
        record: RecordBody<'a>,
        /// The size of the value in bytes.
        value_bytes: usize,
        /// The part of the value around the text of `search`, if only the value contains that text.
        #[serde(skip_serializing_if = "Option::is_none")]
        excerpt: Option<&'a str>,
    },
}

impl<'a> BrowsedBody<'a> {
    fn new(item: &'a Item, seen: &AuthorizedView) -> Self {
        match item {
            Item::Folder {
                prefix,
                keys,
                is_counted,
            } => Self::Folder {
                prefix: str::from_utf8(prefix).ok(),
                prefix_base64: RecordBody::of_key(prefix).key_base64,
                keys: *keys,
                more: !is_counted,
            },
            Item::Key {
                record,
                value_bytes,
                excerpt,
            } => Self::Key {
                record: RecordBody::without_value(record).with_ttl(record.expires_at, seen.view().now()),
                value_bytes: *value_bytes,
                excerpt: excerpt.as_deref(),
            },
        }
    }
}

pub(in crate::concord) async fn browse(
    node: &LocalNode,
    params: BrowseRequest,
    plan: ReadPlan,
) -> Reported<Box<RawValue>> {
    let cursor = params.cursor.as_deref().map(str::parse::<Cursor>);
    let cursor = cursor.transpose().map_err(Error::from)?;
    let mut request = request_of(params)?;
    let range = KeyRange::prefix(request.prefix.clone());
    let deadline = tokio::time::Instant::now() + plan.timeout;
    let seen = listing_view(node, &range, &plan).await?;
    room::enter(PAGE_ROOM_BYTES).await?;
    if let Some(mut cursor) = cursor {
        if let Some(seal) = seen.seal() {
            cursor = cursor.opened(&seal).map_err(Error::from)?;
        }
        let position = cursor.position_in(&range, Direction::Ascending);
        let position = position.ok_or_else(|| invalid("cursor", "belongs to another prefix"))?;
        request.from = Some(position.key().clone());
    }
    let search = seen.search(deadline);
    let run = move || (request.run(seen.view(), seen.filter()), seen);
    let (listing, seen) = node.running().searching(search, run).await?;
    let Listing { items, next, scanned } = listing.map_err(Error::from)?;
    let revision = seen.view().revision();
    let next = next.map(|key| Cursor::new(&range, Direction::Ascending, ScanPosition::new(key, revision)));
    let answer = BrowseAnswer {
        items: items.iter().map(|item| BrowsedBody::new(item, &seen)).collect(),
        next_cursor: next.map(|cursor| match seen.seal() {
            Some(seal) => cursor.sealed(&seal).to_string(),
            None => cursor.to_string(),
        }),
        scanned,
        revision: revision.get(),
    };
    Ok(Outcome::at(to_raw_value(&answer).map_err(unwritable)?, revision))
}

fn request_of(params: BrowseRequest) -> Result<Browse, Error> {
    if !params.separators.is_ascii() || params.separators.len() > SEPARATORS_MAX {
        return Err(invalid(
            "separators",
            &format!("must be up to {SEPARATORS_MAX} ASCII characters"),
        ));
    }
    if params.search.len() > SEARCH_BYTES_MAX {
        return Err(invalid(
            "search",
            &format!("must have at most {SEARCH_BYTES_MAX} bytes"),
        ));
    }
    Ok(Browse {
        prefix: params.prefix.into_bytes(),
        separators: params.separators.into_bytes(),
        search: params.search,
        in_values: params.in_values.then_some(document_to_json),
        limit: params.limit.clamp(1, BROWSE_LIMIT_MAX),
        from: None,
    })
}

fn invalid(parameter: &str, reason: &str) -> Error {
    let message = format!("query parameter `{parameter}` {reason}");
    Error::invalid_request(message).with("parameter", parameter.to_owned())
}
