//! Stamps: a client of a shared directory repeats a read without a round trip, and stays linearizable (I6, ADR 149).
//!
//! ```text
//!   client ── get ──▶ owner ── answer, with the stamp of the key's slot ──▶ the client's cache
//!   apply ──▶ clears the slots of the changed keys ──▶ publishes the view ──▶ answers the writer
//!   client ── get ──▶ the file is locked, and the slot has that stamp ──▶ a hit
//! ```
//!
//! Not here: which reads may be cached (`Service::cache_lifetime`). `docs/internals/shared-directory.md` has the formats.

mod cache;
mod call;
mod credits;
mod format;
mod issuer;
#[cfg(test)]
pub(super) mod planted;
#[cfg(test)]
mod tests;

use concord_core::ids::Revision;
use concord_core::options::ReadPlan;

pub(super) use self::cache::Cache;
pub(super) use self::call::{answer, is_stamped_get};
pub(in crate::concord) use self::issuer::Issuer;
pub(super) use self::issuer::Issuing;
use crate::answer::{Answer, Entry};
use crate::concord::read::Needs;
use crate::concord::write::key_of;
use crate::concord::{Backend, Concord};
use crate::error::Error;

/// What a read of one key returns.
type Found = Answer<Option<Entry>>;

/// For the socket of `concord serve`, whose clients have their own caches.
impl Concord {
    /// Reads a key. Also returns the value of the header with its stamp, if it gets one.
    #[doc(hidden)]
    pub async fn get_with_stamp(&self, key: &[u8], plan: ReadPlan) -> Result<(Found, Option<String>), Error> {
        if let Backend::Remote(remote) = &self.answering().0
            && self.guest().is_some()
        {
            let (found, grant) = call::send(remote, plan, &key_of(key)?, Needs::Record).await?;
            return Ok((found, grant.map(|grant| grant.to_string())));
        }
        let found = self.get(key).plan(plan).await?;
        let stamp = self.stamps_of(&[key], found.revision);
        Ok((found, stamp))
    }

    /// Returns the value of the header with the stamps of keys that were read at `revision`. A guest has none.
    #[doc(hidden)]
    pub fn stamps_of(&self, keys: &[&[u8]], revision: Revision) -> Option<String> {
        let node = self.node().ok()?;
        let grant = Issuer::of(node).grant(node, keys, revision, Needs::Record)?;
        Some(grant.to_string())
    }
}
