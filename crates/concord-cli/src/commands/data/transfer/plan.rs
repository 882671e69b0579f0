//! Compares the input of an import with one revision of the store, and decides what happens to each key.
//!
//! A dry run, `--prune` and `--confirm` share this, so an import does what its dry run lists.
//! Not here: printing (`preview`) and writing (`apply`).

use bytes::Bytes;
use concord_core::key::KeyRange;
use concord_core::limits::KEY_BYTES_MAX;
use concord_kv::{Concord, ErrorKind};
use futures::{StreamExt as _, stream};

use super::hash::{Hasher, PlanHash};
use crate::args::ImportArgs;
use crate::commands::data::compare::{self, Entries, Entry, Pair, Pairs, Sorter};
use crate::commands::data::lines::Selection;
use crate::commands::data::rate::Retry;
use crate::commands::data::rights;
use crate::error::CliError;

/// The most keys that an import changes in one revision.
pub(super) const CHANGED_KEYS_MAX: usize = 1_000;
/// The most bytes of these keys and their new values.
pub(super) const CHANGED_BYTES_MAX: usize = 4 << 20;
/// The same limits for messages.
pub(super) const BEYOND_LIMITS: &str = "more than 1,000 keys or 4 MiB";

/// What happens to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Create,
    Change,
    Delete,
    /// The store has the record of the input already.
    Equal,
    /// `--if-absent` leaves the record of the input out.
    Skip,
    /// The input lacks this key under the prefix. It stays, because there is no `--prune`.
    Leave,
    /// The input lacks this key under the prefix, and `--prune` would not delete it. No plan depends on it.
    Spare,
    /// The scan has passed this key, which is neither in the input nor under a prefix. No plan depends on it.
    Outside,
}

impl Action {
    /// Returns the name of a write.
    pub(super) const fn verb(self) -> Option<&'static str> {
        match self {
            Self::Create => Some("create"),
            Self::Change => Some("change"),
            Self::Delete => Some("delete"),
            Self::Equal | Self::Skip | Self::Leave | Self::Spare | Self::Outside => None,
        }
    }
}

/// The numbers of keys with each action.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub(super) created: usize,
    pub(super) changed: usize,
    pub(super) deleted: usize,
    pub(super) equal: usize,
    pub(super) skipped: usize,
    pub(super) spared: usize,
    /// The size of the written keys and their new values.
    pub(super) bytes: usize,
}

impl Counts {
    fn add(&mut self, action: Action, entry: &Entry) {
        let record_bytes = entry.key.len() + entry.value.bytes().len();
        let (count, bytes) = match action {
            Action::Create => (&mut self.created, record_bytes),
            Action::Change => (&mut self.changed, record_bytes),
            Action::Delete => (&mut self.deleted, entry.key.len()),
            Action::Equal => (&mut self.equal, 0),
            Action::Skip => (&mut self.skipped, 0),
            Action::Spare => (&mut self.spared, 0),
            Action::Leave | Action::Outside => return,
        };
        *count += 1;
        self.bytes += bytes;
    }

    pub(super) const fn writes(&self) -> usize {
        self.created + self.changed + self.deleted
    }

    pub(super) const fn is_one_revision(&self) -> bool {
        self.writes() <= CHANGED_KEYS_MAX && self.bytes <= CHANGED_BYTES_MAX
    }
}

/// What an import would do at one revision.
pub(super) struct Plan {
    pub(super) counts: Counts,
    pub(super) hash: PlanHash,
    /// The first key that it creates.
    first_created: Option<Bytes>,
}

/// When a key that a plan creates was last removed.
#[derive(Clone, Copy, Default)]
struct Removal {
    /// 0 if the history has no removal.
    revision: u64,
    /// The revision of the store.
    present: u64,
}

impl Plan {
    /// Returns the plan as a dry run shows it, or `None` if it takes several revisions.
    pub(super) async fn id(&self, db: &Concord) -> Result<Option<u128>, CliError> {
        if !self.counts.is_one_revision() {
            return Ok(None);
        }
        self.hash.id(self.removal(db).await?.revision).map(Some)
    }

    /// Fails unless this is the plan that a dry run has shown.
    pub(super) async fn check_is(&self, db: &Concord, confirmed: u128) -> Result<(), CliError> {
        if !self.counts.is_one_revision() {
            return Err(self.refusal());
        }
        let Some(shown) = self.hash.removal_in(confirmed)? else {
            return Err(self.refusal());
        };
        let removal = self.removal(db).await?;
        if shown > removal.present {
            return Err(self.refusal());
        }
        // A lower revision says only that the history has forgotten the removal which the dry run saw.
        if removal.revision > shown {
            let message = format!(
                "revision {} has removed a key that the plan creates, as a revert of the plan does. Nothing was written: \
                 look at a new dry run",
                removal.revision
            );
            return Err(CliError::request("condition_failed", message));
        }
        Ok(())
    }

    /// A revert gives every other key a new revision, which changes the hash. It removes all keys that the plan has created, so
    /// one of them is enough to tell.
    async fn removal(&self, db: &Concord) -> Result<Removal, CliError> {
        let Some(key) = &self.first_created else {
            return Ok(Removal::default());
        };
        let page = match Retry::per_request(db).send(|| db.removed(key).limit(1)).await {
            Ok(page) => page,
            // The plan does not see this key either.
            Err(error) if error.kind() == ErrorKind::Forbidden => return Ok(Removal::default()),
            Err(error) => return Err(error.into()),
        };
        let removed = page
            .data
            .keys
            .iter()
            .find(|removed| removed.key.as_bytes() == &key[..]);
        Ok(Removal {
            revision: removed.map_or(0, |removed| removed.revision.get()),
            present: page.revision.get(),
        })
    }

    /// Returns the error for a confirmation of another plan.
    pub(super) fn refusal(&self) -> CliError {
        let message = if !self.counts.is_one_revision() {
            format!(
                "the import changes {BEYOND_LIMITS}, so it takes several revisions and has no plan. Nothing was written: \
                 look at a new dry run, then divide the input or leave out --confirm"
            )
        } else if self.counts.writes() == 0 {
            "the store has these records already, so the plan is outdated, and may have been applied. Nothing was written"
                .to_owned()
        } else {
            "the keys, the input, the options or the cluster have changed since the dry run, and nothing was written: \
             look at a new dry run"
                .to_owned()
        };
        CliError::request("condition_failed", message)
    }
}

/// The keys that an import works on, and its rules for them.
pub(super) struct Planner<'a> {
    args: &'a ImportArgs,
    /// `None` if the import has no prefix and does not prune. Only the keys of the input count then.
    pub(super) prefix: Option<String>,
    /// `--prune` deletes no key that was written after this revision.
    pub(super) prunes_upto: u64,
}

impl<'a> Planner<'a> {
    /// Call it before reading the input, which may take long.
    pub(super) async fn new(db: &Concord, given: &str, args: &'a ImportArgs) -> Result<Self, CliError> {
        let mut planner = Self {
            args,
            prefix: (!given.is_empty()).then(|| given.to_owned()),
            prunes_upto: u64::MAX,
        };
        if !args.prune {
            return Ok(planner);
        }
        let prefix = rights::prunable(db, given).await?;
        // Nobody has reviewed the deletes of this import, so it spares what others write while it runs.
        if !args.dry_run && args.confirm.is_none() {
            let scan = || db.scan().prefix(&prefix).keys_only().limit(1);
            planner.prunes_upto = Retry::per_request(db).send(scan).await?.revision.get();
        }
        planner.prefix = Some(prefix);
        Ok(planner)
    }

    /// Returns a range that [`Self::plan`] reads completely: the prefix, or else the span of the input.
    pub(super) fn range(&self, records: &Sorter) -> Option<KeyRange> {
        if let Some(prefix) = &self.prefix {
            return Some(KeyRange::prefix(prefix.clone()));
        }
        let (first, last) = records.bounds()?;
        Some(KeyRange::between(first, [&last, &[0][..]].concat()))
    }

    /// Passes each key to `visit`, with the record of the input if there is one, and with its revision in the store.
    pub(super) async fn plan(
        &self,
        db: &Concord,
        records: Sorter,
        mut visit: impl FnMut(Action, Entry) -> Result<(), CliError>,
    ) -> Result<Plan, CliError> {
        let stored = self.stored(db, &records);
        let mut pairs = Pairs::new(stored, records.sorted());
        let mut counts = Counts::default();
        let mut first_created = None;
        let mut hasher = Hasher::new(self.prefix.clone());
        while let Some(pair) = pairs.take().await? {
            let (action, entry) = match pair {
                Pair::New(new) => (Action::Create, Entry { revision: 0, ..new }),
                Pair::Old(old) => (self.decide_absent(&old), old),
                Pair::Both(old, mut new) => {
                    let action = self.decide_both(&old, &new);
                    // Equal documents can have different bytes, and a compare of the value needs the stored ones.
                    if action == Action::Equal && new.value != old.value {
                        new.value = old.value;
                    }
                    new.revision = old.revision;
                    (action, new)
                }
            };
            if action == Action::Create {
                first_created.get_or_insert_with(|| entry.key.clone());
            }
            counts.add(action, &entry);
            hasher.add(action, &entry);
            visit(action, entry)?;
        }
        // An empty input needs no scan. Any answer names the cluster.
        if db.known_cluster_id().is_none() {
            db.whoami().await?;
        }
        let hash = hasher.finish(db.known_cluster_id().unwrap_or_default());
        Ok(Plan {
            counts,
            hash,
            first_created,
        })
    }

    fn stored<'d>(&self, db: &'d Concord, records: &Sorter) -> Entries<'d> {
        let Some(range) = self.range(records) else {
            return stream::empty().boxed_local();
        };
        // With `--all`, a tenant prunes only its namespace, but its input may have other keys too.
        let has_other_keys = records
            .bounds()
            .is_some_and(|(first, last)| !range.contains(&first) || !range.contains(&last));
        let scan = match range.end() {
            Some(end) if !has_other_keys => db.scan().between(range.start(), end),
            Some(_) | None => db.scan(),
        };
        let scan = compare::paged_for(scan, &self.args.read);
        compare::of_scan(Retry::per_request(db).pages(scan, None), Selection::default())
    }

    fn decide_both(&self, old: &Entry, new: &Entry) -> Action {
        if self.args.if_absent {
            return Action::Skip;
        }
        // A record with a TTL is never equal, because its write sets a new deadline.
        if new.expires || !old.is_like(new) {
            return Action::Change;
        }
        Action::Equal
    }

    /// Decides about a stored key that the input lacks.
    fn decide_absent(&self, old: &Entry) -> Action {
        let is_under = |prefix: &String| old.key.starts_with(prefix.as_bytes());
        if !self.prefix.as_ref().is_some_and(is_under) {
            return Action::Outside;
        }
        // An export leaves out a key with a lease, and only clients of etcd can change a longer key.
        if old.lease.is_some() || old.key.len() > KEY_BYTES_MAX || old.revision > self.prunes_upto {
            return Action::Spare;
        }
        if self.args.prune {
            return Action::Delete;
        }
        Action::Leave
    }
}
