//! Applies a rollback or a revert that a node has planned: see [`crate::undo`].

use alloc::collections::BTreeSet;

use bytes::Bytes;

use super::Store;
use super::draft::Draft;
use crate::key::Key;
use crate::limits::{UNDO_KEYS_MAX, UNDO_LATER_CHANGES_MAX};
use crate::record::RecordRef;
use crate::record::cell::Place;
use crate::reply::{Rejection, Reply};
use crate::state::change;
use crate::undo::rule::Present;
use crate::undo::{Action, Counts, Earlier, Target, Undo};

/// The plan no longer fits the state.
const OUTDATED: Rejection = Rejection::ConditionFailed { current: None };

impl Store {
    pub(super) fn undo(&mut self, undo: &Undo) -> Result<Reply, Rejection> {
        let (mut draft, mut counts) = (Draft::default(), Counts::default());
        for key in self.changed_since_plan(undo)? {
            let is_planned = undo
                .writes
                .binary_search_by(|write| write.key.as_bytes().cmp(key))
                .is_ok();
            if is_planned && !undo.includes_later {
                return Err(OUTDATED);
            }
            if is_planned || matches!(undo.target, Target::Revert(_)) {
                continue;
            }
            // The plan has no write for this key, so the key had the wanted content when the plan was made.
            let version = self.state.in_force(self.state.newest(key), undo.planned_at);
            let earlier = version.and_then(|version| RecordRef::new(key, version));
            let key = Key::trusted(Bytes::copy_from_slice(key));
            if let Some(action) =
                self.draft_earlier(&mut draft, &key, earlier.as_ref().map(Earlier::of).as_ref())?
            {
                if !undo.includes_later {
                    return Err(OUTDATED);
                }
                counts.add(action);
            }
        }
        for write in &undo.writes {
            if let Some(action) = self.draft_earlier(&mut draft, &write.key, write.earlier.as_ref())? {
                counts.add(action);
            }
        }
        let revision = self.commit(&draft)?;
        Ok(Reply::Undone { revision, counts })
    }

    /// Returns the keys of the range that have changed after the plan was made.
    fn changed_since_plan(&self, undo: &Undo) -> Result<BTreeSet<&[u8]>, Rejection> {
        let revision = undo.planned_at;
        if !(self.state.compact_revision..=self.state.revision).contains(&revision) {
            return Err(OUTDATED);
        }
        let mut keys = BTreeSet::new();
        let later = self.state.changes.after(Place {
            revision,
            order: u32::MAX,
        });
        for (visited, (_, cell)) in later.enumerate() {
            let key = change::stored(cell).key;
            if undo.range.contains(key) {
                keys.insert(key);
            }
            if visited >= UNDO_LATER_CHANGES_MAX || keys.len() > UNDO_KEYS_MAX {
                return Err(OUTDATED);
            }
        }
        Ok(keys)
    }

    /// Drafts the write that gives a key its earlier content, if the rule permits one. A lease or a deadline can have
    /// ended since the plan was made.
    fn draft_earlier(
        &self,
        draft: &mut Draft,
        key: &Key,
        earlier: Option<&Earlier>,
    ) -> Result<Option<Action>, Rejection> {
        let present = Present {
            state: &self.state,
            time: self.present(),
            caller: &self.caller,
        };
        let then = earlier.map(|earlier| earlier.as_record(key.as_bytes()));
        let Ok(Some(action)) = present.decide(key.as_bytes(), self.live(key), then) else {
            return Ok(None);
        };
        if let Some(Earlier {
            value,
            expires_at,
            lease,
        }) = earlier
        {
            self.check_value(value.as_ref())?;
            self.draft_record(draft, key, value, self.placed((*expires_at, *lease)))?;
        } else {
            self.draft_delete(draft, key);
        }
        Ok(Some(action))
    }
}
