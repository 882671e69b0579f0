//! The holders of leases, locks and elections, wherever their keys are: also in the namespaces of tenants, and as clients
//! of etcd name them.
//!
//! Every such key has a lease, so a request visits the keys of the leases and no others.

use std::collections::BTreeMap;

use concord_auth::{Policy, Read, TokenId, authorize};
use concord_core::ids::LeaseId;
use concord_core::key::KeyRange;
use concord_core::limits::{KEY_BYTES_MAX, SCAN_PAGE_RECORDS_MAX};
use concord_core::options::ReadPlan;
use concord_core::record::Record;
use concord_node::limits::PAGE_ROOM_BYTES;
use concord_node::service::AuthorizedView;
use concord_node::threads::Search;
use concord_node::{LocalNode, room};
use serde::{Deserialize, Serialize};

use crate::concord::admin::{Outcome, Reported};
use crate::error::Error;
use crate::recipe_name::{Kind, Place};

/// The maximum number of leases on a page with holders.
pub const HOLDERS_MAX: usize = 1_000;
const KEYS_SHOWN: usize = 3;
/// A longer value of a lock is not shown as its owner.
const OWNER_BYTES_MAX: usize = 200;

/// Asks what the caller may know about the holders of leases.
#[derive(Debug)]
pub struct GetHolders {
    /// Up to [`HOLDERS_MAX`] leases.
    pub leases: Vec<LeaseId>,
}

/// The holder of a lease.
#[derive(Debug, Deserialize, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct LeaseHolder {
    /// The name or the id of the token that granted the lease. Null if there is none, if it is revoked, or if it is
    /// another token and the caller lacks `admin`.
    token: Option<String>,
    /// The text that the holder has published in a lock or an election among `first_keys`.
    owner: Option<String>,
    /// The first three keys, as far as they are text.
    first_keys: Vec<String>,
}

impl LeaseHolder {
    /// Returns what the caller may know. `None` if the lease has ended.
    fn of(id: LeaseId, seen: &AuthorizedView) -> Option<Self> {
        let (view, caller) = (seen.view(), seen.principal());
        let principal = view.lease(id)?.owner;
        let may_know = principal == caller.id() || authorize(caller, Read::Policy).is_ok();
        let token = principal
            .as_bytes()
            .try_into()
            .ok()
            .filter(|_| may_know)
            .map(TokenId::from_bytes);
        let token = token.and_then(|token| Policy::of(view).token(token).ok());
        let keys = view
            .lease_keys(id, None)
            .filter(|key| key.len() <= KEY_BYTES_MAX && seen.sight().shows(key));
        let first_keys: Vec<_> = keys
            .take(KEYS_SHOWN)
            .filter_map(|key| String::from_utf8(key.to_vec()).ok())
            .collect();
        let owner = first_keys.iter().map(String::as_bytes).find_map(|key| {
            name_of(Kind::Lock, key, id).or_else(|| name_of(Kind::Election, key, id))?;
            let record = view
                .get(key)
                .filter(|record| (1..=OWNER_BYTES_MAX).contains(&record.value_len()))?;
            record.to_value().ok()?.as_text().map(str::to_owned)
        });
        Some(Self {
            token: token.map(|token| {
                token
                    .name
                    .as_ref()
                    .map_or_else(|| token.id.to_string(), ToString::to_string)
            }),
            owner,
            first_keys,
        })
    }
}

pub(in crate::concord) async fn of_leases(
    node: &LocalNode,
    GetHolders { leases }: GetHolders,
    plan: ReadPlan,
) -> Reported<Vec<Option<LeaseHolder>>> {
    let seen = node.view((), |()| Read::Lease, &plan).await?;
    room::enter(PAGE_ROOM_BYTES).await?;
    let holders = leases
        .iter()
        .take(HOLDERS_MAX)
        .map(|id| LeaseHolder::of(*id, &seen));
    Ok(Outcome::of(holders.collect()))
}

/// Asks for a page of the locks or elections that are held, wherever their keys are.
#[derive(Debug)]
pub struct ListHeld {
    /// Whether it asks for elections.
    pub is_election: bool,
    /// The prefix of the names.
    pub prefix: String,
    /// The name after which the page begins.
    pub after: Option<String>,
    /// The number of names.
    pub limit: usize,
}

/// A page of names that are held.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct NamesAnswer {
    /// The names, in order.
    pub names: Vec<NameBody>,
    /// The `after` of the next page. Null on the last page.
    pub next: Option<String>,
}

impl NamesAnswer {
    /// Returns a page with these names.
    pub const fn new(names: Vec<NameBody>, next: Option<String>) -> Self {
        Self { names, next }
    }
}

/// A name that is held.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct NameBody {
    /// The name.
    pub name: String,
    /// The lease of its holder.
    pub lease: u64,
    /// The fencing token of its holder.
    pub token: u64,
    /// The number of waiting clients.
    pub waiting: u64,
    /// True for a lock or an election of clients of etcd. Otherwise missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub etcd: bool,
}

impl NameBody {
    /// Returns a name with its first known client.
    pub fn new(name: &str, holder: &Record) -> Self {
        Self {
            name: name.to_owned(),
            lease: holder.lease.map_or(0, LeaseId::get),
            token: holder.create_revision.get(),
            waiting: 0,
            etcd: false,
        }
    }

    /// Adds a further client.
    pub fn join(&mut self, holder: &Record) {
        self.waiting = self.waiting.saturating_add(1);
        if holder.create_revision.get() < self.token {
            (self.lease, self.token) = (holder.lease.map_or(0, LeaseId::get), holder.create_revision.get());
        }
    }
}

/// Returns the name that a key with this lease holds or waits for, and whether it has the form of etcd.
pub fn name_of(kind: Kind, key: &[u8], lease: LeaseId) -> Option<(String, bool)> {
    let key = str::from_utf8(key)
        .ok()
        .filter(|key| key.len() <= KEY_BYTES_MAX)?;
    if let Some(name) = key.strip_suffix(&format!("/{:x}", lease.get())) {
        return (kind == Kind::Lock && !name.is_empty()).then(|| (name.to_owned(), true));
    }
    let (stem, _) = key.rsplit_once('#')?;
    let name = if let Some(name) = stem.strip_prefix(kind.root()) {
        name.to_owned()
    } else {
        let (tenant, rest) = stem.split_once(':')?;
        format!("{tenant}#{}", rest.strip_prefix(kind.root())?)
    };
    (Place::new(kind, name.as_str()).ok()?.key("", lease) == key).then_some((name, false))
}

/// Calls `visit` for each client that the caller may see, with the result of [`name_of`].
fn each_client(seen: &AuthorizedView, kind: Kind, visit: &mut dyn FnMut(String, bool, Record)) {
    let view = seen.view();
    for lease in view.leases(None) {
        for key in view
            .lease_keys(lease.id, None)
            .filter(|key| seen.sight().shows(key))
        {
            if let Some((name, is_etcd)) = name_of(kind, key, lease.id)
                && let Some(record) = view.get(key)
            {
                visit(name, is_etcd, record.to_record_without_value());
            }
        }
    }
}

/// Returns a view of all keys that the caller may read, for a search.
///
/// # Errors
///
/// Those of a scan.
pub async fn all_keys(node: &LocalNode, plan: ReadPlan) -> Result<(AuthorizedView, Search), Error> {
    let deadline = tokio::time::Instant::now() + plan.timeout;
    let seen = node.view(KeyRange::all(), |all| Read::Scan(all), &plan).await?;
    room::enter(PAGE_ROOM_BYTES).await?;
    let search = seen.search(deadline);
    Ok((seen, search))
}

/// Lists the names of a kind that are held. A lock of etcd follows a lock of the same name on the same page.
pub(in crate::concord) async fn names(
    node: &LocalNode,
    request: ListHeld,
    plan: ReadPlan,
) -> Reported<NamesAnswer> {
    let ListHeld {
        is_election,
        prefix,
        after,
        limit,
    } = request;
    let kind = if is_election { Kind::Election } else { Kind::Lock };
    let ((seen, search), limit) = (all_keys(node, plan).await?, limit.min(SCAN_PAGE_RECORDS_MAX));
    let revision = seen.view().revision();
    let list = move || {
        let (mut found, mut has_more) = (BTreeMap::<String, [Option<NameBody>; 2]>::new(), false);
        each_client(&seen, kind, &mut |name, etcd, record| {
            if !name.starts_with(&prefix) || after.as_ref().is_some_and(|after| name <= *after) {
                return;
            }
            let [own, of_etcd] = found.entry(name.clone()).or_default();
            let slot = if etcd { of_etcd } else { own };
            match slot {
                Some(body) => body.join(&record),
                None => {
                    *slot = Some(NameBody {
                        etcd,
                        ..NameBody::new(&name, &record)
                    })
                }
            }
            has_more |= found.len() > limit && found.pop_last().is_some();
        });
        NamesAnswer {
            next: found.keys().next_back().filter(|_| has_more).cloned(),
            names: found.into_values().flatten().flatten().collect(),
        }
    };
    Ok(Outcome::at(
        node.running().searching(search, list).await?,
        revision,
    ))
}
