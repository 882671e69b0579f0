//! Decides which reads a client of a shared directory may answer from its cache, and for how long (ADR 149).
//!
//! Not here: the stamps by which that client sees a change (`concord-handle`).

use std::time::Duration;

use concord_auth::{Read, authorize};
use concord_core::version::MachineVersion;
use concord_core::view::ReadView;

use super::Service;
use crate::requests::authorizer::Caller;

/// The longest use of a cached answer. It is shorter than the silence after which another mount takes a directory over.
const LIFETIME_MAX: Duration = Duration::from_secs(2);

impl Service {
    /// Returns for how long a caller may repeat the read of a key without this node, while neither the key nor the
    /// revision of the policy changes. `None`: each read must reach the node. Nothing is recorded.
    #[doc(hidden)]
    pub fn cache_lifetime(&self, caller: &Caller, key: &[u8], view: &ReadView) -> Option<Duration> {
        // An earlier release would not invalidate the stamps when it takes the directory over.
        if view.version().version < MachineVersion::NINTH {
            return None;
        }
        if self.audit.records(&Read::Get(key)) {
            return None;
        }
        // A login can end without a new revision of the policy.
        if !matches!(caller, Caller::Embedder | Caller::Token(_)) {
            return None;
        }
        let principal = self.authorizer.identify(caller, view).ok()?;
        authorize(&principal, Read::Get(key)).ok()?;
        // Each read of a tenant counts for its rate and its usage.
        if principal.tenant().is_some() {
            return None;
        }
        let record = view.get(key);
        // Such a key shows that its holder is alive, which only a running node can tell.
        if record.is_some_and(|record| record.lease().is_some()) {
            return None;
        }
        let deadlines = [
            record.and_then(|record| record.expires_at()),
            principal.expires_at(),
        ];
        let Some(deadline) = deadlines.into_iter().flatten().min() else {
            return Some(LIFETIME_MAX);
        };
        // I17: a paused node expires nothing. Half of the time leaves room for a replicated clock that runs faster.
        let half_ms = deadline.since(self.present(view)).get() / 2;
        (half_ms > 0).then(|| Duration::from_millis(half_ms).min(LIFETIME_MAX))
    }
}
