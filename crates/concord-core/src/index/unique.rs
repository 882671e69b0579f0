//! Which records of a unique index must not share a value.
//!
//! | index | the rivals of a record |
//! | --- | --- |
//! | of all tenants, unique within each | the records of its tenant |
//! | without a prefix, from machine version 12 on | all records but those of queues and recipes, which have no rivals |
//! | any other | all records |
//!
//! The entries do not depend on this, so the rule of version 12 applies to an older index at once.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::{Index, extract, is_value};
use crate::key::{KeyRange, namespace_of};
use crate::tenant_rows::{is_recipe_key, recipe_of};
use crate::tree::prefix_end;
use crate::version::MachineVersion;

/// The rows among which an index of all tenants is unique.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UniqueAmong {
    /// No two rows of one tenant may share a value.
    OneTenant,
    /// No two rows may share a value.
    AllTenants,
}

impl Index {
    /// I20: returns the beginning of the keys whose records must not share a value with that of `key`; `None` if there are none.
    pub(crate) fn rivals<'k>(&self, key: &'k [u8], machine: MachineVersion) -> Option<&'k [u8]> {
        if !self.definition.unique {
            return None;
        }
        if self.definition.is_unique_per_tenant {
            return key.get(..=namespace_of(key).len());
        }
        if self.exempts_recipes(machine) && is_recipe_key(key) {
            return None;
        }
        Some(&[])
    }

    /// A job or a registration often is a copy of a row, and so has its values.
    fn exempts_recipes(&self, machine: MachineVersion) -> bool {
        machine >= MachineVersion::TWELFTH
            && self.definition.prefix.is_empty()
            && self.definition.tenant_rows.is_none()
    }

    /// Returns the key of a rival of `key` that has `value`. Ignores records for which `is_ignored` returns true.
    pub(crate) fn holder(
        &self,
        value: &[u8],
        key: &[u8],
        machine: MachineVersion,
        is_ignored: impl Fn(&[u8]) -> bool,
    ) -> Option<&[u8]> {
        // No encoded value is a prefix of another, so these entries have exactly this value.
        let mut entries = match self.rivals(key, machine)? {
            [] => self.entries.prefix(value),
            tenant => self.entries.prefix(&[value, tenant].concat()),
        };
        loop {
            let (entry, _) = entries.next()?;
            let holder = entry.get(value.len()..).unwrap_or_default();
            // Any number of jobs can have the value, so all those of a queue are passed at once.
            if self.exempts_recipes(machine)
                && let Some(recipe) = recipe_of(holder)
            {
                let rest = KeyRange::from(prefix_end(&[value, recipe].concat())?);
                let rest = rest.intersection(&KeyRange::prefix(value.to_vec()));
                entries = self.entries.range(rest.bounds());
            } else if holder != key && !is_ignored(holder) {
                return Some(holder);
            }
        }
    }

    /// Returns the values of a record that no rival may have.
    pub(crate) fn unique_values(&self, values: BTreeSet<Vec<u8>>) -> impl Iterator<Item = Vec<u8>> {
        values.into_iter().filter(|value| self.must_be_unique(value))
    }

    /// As in SQL, tuples with a null differ from each other.
    pub(crate) fn must_be_unique(&self, value: &[u8]) -> bool {
        self.definition.unique && is_value(value) && !extract::has_null(value)
    }
}
