//! Finds the revisions between which an undo works, and the states before and after a revert of several.

use concord_core::ids::Revision;
use concord_core::undo::Target;
use concord_core::view::{ReadView, ViewError};
use concord_node::archive::{Purpose, Scope};
use concord_node::service::AuthorizedView;
use tokio::time::Instant;

use super::{Local, Then};
use crate::concord::undo::UndoRequest;
use crate::error::Error;

/// Returns the target for the revision that a request names. For the revert of several revisions or of a restore, also
/// returns the last revision.
pub(super) fn target_of(
    now: &ReadView,
    request: &UndoRequest,
    named: Revision,
    last: Option<Revision>,
) -> Result<(Target, Option<Revision>), Error> {
    let last = last.unwrap_or(named);
    if named < Revision::EMPTY {
        return Err(Error::invalid_request("a revision is 1 or more"));
    }
    if last < named {
        return Err(Error::invalid_request(format!(
            "the older revision comes first: write {last}..{named}"
        )));
    }
    if last > now.revision() {
        return Err(ViewError::FutureRevision {
            revision: now.revision(),
        }
        .into());
    }
    // The revisions that a restore has skipped have the state before it.
    let existing = |revision: Revision| {
        let skipping = now
            .restores()
            .iter()
            .find(|it| it.before < revision && revision < it.revision);
        skipping.map_or(revision, |restore| restore.before)
    };
    if !request.reverts {
        return Ok((Target::Rollback(existing(named)), None));
    }
    // Revision 1 is the empty store. It has changed nothing, and has no state before it.
    let first = named.max(Revision::EMPTY.next()).min(last);
    let before = existing(Target::Revert(first).restored());
    let is_span = last > before.next() || has_restore(now, before, last);
    Ok((Target::Revert(before.next()), is_span.then(|| existing(last))))
}

fn has_restore(now: &ReadView, after: Revision, upto: Revision) -> bool {
    now.restores()
        .iter()
        .any(|it| after < it.revision && it.revision <= upto)
}

impl Local {
    /// Returns the past for a revert of the revisions after `before` up to `last`.
    pub(super) async fn past_of_span(
        &self,
        seen: &AuthorizedView,
        request: &UndoRequest,
        (before, last): (Revision, Revision),
        deadline: Instant,
    ) -> Result<Then, Error> {
        if !has_restore(seen.view(), before, last) {
            let mut then = self.past_of(seen, request, before, last, deadline).await?;
            // A replay may have compacted the first revisions on its way to the last.
            if then.view.compact_revision() <= before {
                then.after = Some((then.view.clone(), last));
                return Ok(then);
            }
        }
        let mut then = self.past_of(seen, request, before, before, deadline).await?;
        let keys = Scope::Ranges(vec![request.range.clone()]);
        then.after = Some((
            self.view_of(seen, (keys, last), Purpose::Undo, deadline).await?,
            last,
        ));
        Ok(then)
    }
}
