//! A view for a request that was authorized.

use std::sync::Arc;

use concord_auth::{Policy, Principal, SealKey, authorize};
use concord_core::command::Command;
use concord_core::ids::Revision;
use concord_core::key::KeyRange;
use concord_core::view::{KeyFilter, ReadView, ViewError, filter_in};
use concord_query::Seal;
use concord_raft::Published;

use super::KeyVisibility;
use crate::error::Error;
use crate::memory::threads::Search;

/// A view that a caller may read for one request, with the keys that the caller may see. Only the service creates it,
/// after it has authorized the request by the policy of the same view.
#[derive(Clone, Debug)]
pub struct AuthorizedView {
    pub(crate) snapshot: Arc<Published<ReadView>>,
    pub(crate) sight: KeyVisibility,
}

impl AuthorizedView {
    /// Returns the view.
    pub fn view(&self) -> &ReadView {
        &self.snapshot.view
    }

    /// Returns the keys that the caller may see.
    pub fn sight(&self) -> &KeyVisibility {
        &self.sight
    }

    /// Returns the filter for keys that reads must omit. `None`: the caller sees all keys.
    pub fn filter(&self) -> Option<&dyn KeyFilter> {
        self.sight.filter()
    }

    /// Returns the filter, unless the caller may read every key of a range.
    #[doc(hidden)]
    pub fn filter_in(&self, range: &KeyRange) -> Option<&dyn KeyFilter> {
        filter_in(self.filter(), range)
    }

    /// Returns the oldest revision that the caller may read, or 0. The view has no older history, but the archive has.
    #[doc(hidden)]
    pub fn past_begins(&self) -> Revision {
        self.principal().past_begins().min(self.revision())
    }

    /// Checks that the caller may read a revision from the archive.
    ///
    /// # Errors
    ///
    /// `compacted` if the revision is older than the caller's tenant.
    #[doc(hidden)]
    pub fn check_past(&self, revision: Revision) -> Result<(), Error> {
        let compact_revision = self.past_begins();
        if revision >= compact_revision {
            return Ok(());
        }
        let message = format!("the history of this tenant begins at revision {compact_revision}");
        let error = Error::from(ViewError::Compacted { compact_revision });
        Err(error.with_message(message).at_revision(self.revision()))
    }

    pub(crate) fn revision(&self) -> Revision {
        self.view().revision()
    }

    /// Returns the principal of the request.
    pub const fn principal(&self) -> &Arc<Principal> {
        self.sight.principal()
    }

    /// Describes a long read of this caller, which waits for a thread until `deadline`.
    #[doc(hidden)]
    pub fn search(&self, deadline: tokio::time::Instant) -> Search {
        Search::new(self.principal().tenant(), deadline)
    }

    /// Authorizes a command of the same caller by the policy of this view: for interfaces that decide from a view which
    /// part of a request they perform.
    ///
    /// # Errors
    ///
    /// `forbidden` if the caller lacks a permission that the command needs.
    pub fn permits(&self, command: &Command) -> Result<(), Error> {
        authorize(self.principal(), command)?;
        Ok(())
    }

    /// Returns the seal for cursors that go to a caller who sees only some keys.
    pub fn seal(&self) -> Option<CursorSeal> {
        if !self.sight.is_confined() {
            return None;
        }
        Policy::of(self.view()).seal_key().map(CursorSeal)
    }
}

/// Seals cursors in such a way that every node can open them.
#[derive(Debug)]
pub struct CursorSeal(SealKey);

impl Seal for CursorSeal {
    fn seal(&self, text: &[u8]) -> Vec<u8> {
        self.0.seal(text)
    }

    fn open(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        self.0.open(sealed)
    }
}
