//! The parts of a transaction, for a commit that a client has written: see `crate::commit`.

use std::time::Duration;

use concord_core::ids::Revision;
use concord_core::key::KeyRange;
use concord_core::txn::Compare;
use concord_core::txn::extension::LookupCheck;

use super::lookup::Search;
use super::{Attempts, Tx};
use crate::concord::{Concord, Lookup};
use crate::error::Error;

/// The most bytes of values that a node reads to check a client's lookup.
const LOOKUP_BYTES_MAX: usize = 4 << 20;

impl Tx {
    /// Begins an attempt that reads at this revision.
    pub(crate) fn at(concord: &Concord, timeout: Duration, revision: Revision) -> Self {
        let tx = Attempts::new(concord, timeout, None).begin();
        tx.state.lock().revision = Some(revision);
        tx
    }

    /// Returns the compares that prove that the records which were read are unchanged.
    pub(crate) fn compares(&self) -> Result<Vec<Compare>, Error> {
        self.state.lock().compares(None)
    }

    /// Runs a lookup, and returns the checks that it has no new match.
    pub(crate) async fn check_lookup(
        &self,
        lookup: &Lookup<'_>,
        keys: KeyRange,
        limit: usize,
    ) -> Result<Vec<LookupCheck>, Error> {
        let search = Search {
            request: lookup.request_of_rows()?,
            keys,
            limit,
            bytes_max: LOOKUP_BYTES_MAX,
        };
        self.look_up(search).await?;
        Ok(std::mem::take(&mut self.state.lock().lookups))
    }
}
