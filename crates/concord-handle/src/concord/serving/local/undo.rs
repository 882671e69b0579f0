//! Plans a rollback or a revert on this node, and proposes its writes.

mod fit;
mod span;

use concord_auth::{Read, authorize};
use concord_core::IdempotencyKey;
use concord_core::command::Command;
use concord_core::ids::Revision;
use concord_core::key::KeyRange;
use concord_core::limits::{UNDO_BYTES_MAX, UNDO_LISTED_MAX};
use concord_core::options::{CompressionMode, ReadConsistency, ReadPlan};
use concord_core::plural::counted;
use concord_core::reply::Reply;
use concord_core::request::{Idempotency, Request};
use concord_core::undo::{Counts, Extent, Planned, Planner, Report, Skip, Target, Undo};
use concord_core::view::ReadView;
use concord_node::archive::{Earlier, Purpose, Scope};
use concord_node::authorizer::keys_of;
use concord_node::budget::UndoName;
use concord_node::room;
use concord_node::service::AuthorizedView;
use tokio::time::Instant;

use super::Local;
use super::scan::listing_view;
use crate::concord::undo::{UndoMode, UndoRequest};
use crate::error::{Error, ErrorKind};

/// How often an undo is planned, if other clients change its keys before it is applied.
const ATTEMPTS_MAX: usize = 8;

/// The past that an undo restores.
struct Then {
    view: Earlier,
    /// For a revert of several revisions: the state after them, and the last one.
    after: Option<(Earlier, Revision)>,
    is_archived: bool,
    name: UndoName,
}

impl Local {
    pub(in crate::concord) async fn undo(
        &self,
        mut plan: ReadPlan,
        request: UndoRequest,
        last: Option<Revision>,
        mode: UndoMode,
    ) -> Result<Report, Error> {
        let deadline = Instant::now() + plan.timeout;
        let name = idempotency_key(&request)?;
        plan.consistency = ReadConsistency::Leader;
        let mut seen = self.view_for(&request, !request.reverts, &plan).await?;
        let revision = self
            .revision_of(&seen, request.point, Purpose::Undo, deadline)
            .await?;
        let (target, last) = span::target_of(seen.view(), &request, revision, last)?;
        let is_whole = !request.reverts || last.is_some();
        let then = if let Some(last) = last {
            seen = self.view_for(&request, is_whole, &plan).await?;
            Box::pin(self.past_of_span(&seen, &request, (target.restored(), last), deadline)).await?
        } else {
            self.past_of(&seen, &request, target.restored(), target.named(), deadline)
                .await?
        };
        room::enter(UNDO_BYTES_MAX).await?;
        for _ in 0..ATTEMPTS_MAX {
            // Reading the archive, or the last attempt, has taken time.
            if seen.view().revision() != self.service().revision() {
                seen = self.view_for(&request, is_whole, &plan).await?;
            }
            let (Planned { mut report, command }, extent) =
                self.plan_undo(&seen, &then, target, &request, deadline).await?;
            check(&report, &extent, seen.view(), &request, mode)?;
            let Some(mut undo) = command.filter(|_| mode != UndoMode::Preview) else {
                return Ok(report);
            };
            undo.includes_later =
                !request.reverts && request.confirmed.is_none() && may_write_all(&seen, &undo);
            if report.next.is_some() {
                self.begin_batches(&seen, &then, &request, mode, &undo, deadline)
                    .await?;
            }
            match self.write_undo(undo, name.clone(), deadline).await {
                Ok(written) => {
                    (report.revision, report.counts) = written;
                    if request.is_batch && report.next.is_none() {
                        self.service().budget().undos().end(&then.name);
                    }
                    return Ok(report);
                }
                // The rejection has used up the idempotency key.
                Err(error) if error.kind() == ErrorKind::ConditionFailed && name.is_some() => break,
                Err(error) if error.kind() == ErrorKind::ConditionFailed => {
                    seen = self.view_for(&request, is_whole, &plan).await?;
                }
                Err(error) => return Err(error),
            }
        }
        let message =
            "other clients are changing these keys, and nothing was written: try again, or name fewer keys";
        Err(Error::new(ErrorKind::ConditionFailed, message))
    }

    async fn past_of(
        &self,
        seen: &AuthorizedView,
        request: &UndoRequest,
        oldest: Revision,
        newest: Revision,
        deadline: Instant,
    ) -> Result<Then, Error> {
        let name = fit::name_of(request, oldest, newest);
        let is_archived = oldest < seen.view().compact_revision();
        let scope = match seen.filter_in(&request.range) {
            _ if oldest == newest => Scope::Ranges(vec![request.range.clone()]),
            // The plan must see the hidden keys of the revision, wherever they are.
            Some(_) => Scope::Changed(KeyRange::all(), oldest),
            None => Scope::Changed(request.range.clone(), oldest),
        };
        let view = match is_archived.then(|| self.kept_view(&name)).flatten() {
            Some(kept) => seen.check_past(oldest).map(|()| kept.into())?,
            None => {
                self.view_of(seen, (scope, newest), Purpose::Undo, deadline)
                    .await?
            }
        };
        Ok(Then {
            view,
            after: None,
            is_archived,
            name,
        })
    }

    /// Before the first of several batches: checks that all of them are allowed and fit, and keeps the past for the others.
    async fn begin_batches(
        &self,
        seen: &AuthorizedView,
        then: &Then,
        request: &UndoRequest,
        mode: UndoMode,
        batch: &Undo,
        deadline: Instant,
    ) -> Result<(), Error> {
        let has_begun = self.service().budget().undos().find(&then.name).is_some();
        // The write reports a refusal.
        if has_begun || authorize(seen.principal(), Command::Undo(batch.clone().into())).is_err() {
            return Ok(());
        }
        let whole = UndoRequest {
            is_batch: false,
            ..request.clone()
        };
        let (planned, extent) = self.plan_undo(seen, then, batch.target, &whole, deadline).await?;
        check_whole(&planned.report, &extent, request, mode)?;
        fit::check_room(&extent, seen.view())?;
        self.keep_view(&then.name, (!then.is_archived).then_some(&*then.view))
    }

    async fn write_undo(
        &self,
        undo: Undo,
        key: Option<IdempotencyKey>,
        deadline: Instant,
    ) -> Result<(Revision, Counts), Error> {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            let message = "the plan took all the time, and nothing was written: allow more time";
            return Err(Error::new(ErrorKind::Timeout, message));
        }
        let mut write = Request::from(Command::Undo(undo.into()));
        write.idempotency = key.map(Idempotency::Key);
        let reply = self
            .service()
            .perform(self.caller(), write, CompressionMode::Skipped, left);
        let Reply::Undone { revision, counts } = reply.await? else {
            return Err(Error::new(
                ErrorKind::OutcomeUnknown,
                "the reply is not that of an undo",
            ));
        };
        Ok((revision, counts))
    }

    /// A rollback that omitted hidden keys would not restore the state. A revert of one revision checks its keys.
    async fn view_for(
        &self,
        request: &UndoRequest,
        is_whole: bool,
        plan: &ReadPlan,
    ) -> Result<AuthorizedView, Error> {
        match is_whole {
            false => listing_view(self, &request.range, plan).await,
            true => {
                self.view([keys_of(&request.range)], |all| Read::Whole(all), plan)
                    .await
            }
        }
    }

    async fn plan_undo(
        &self,
        seen: &AuthorizedView,
        then: &Then,
        target: Target,
        request: &UndoRequest,
        deadline: Instant,
    ) -> Result<(Planned, Extent), Error> {
        let (range, search) = (&request.range, seen.search(deadline));
        let bytes_max = self.undo_bytes_max(seen.view(), request, then.is_archived);
        let after = then.after.clone();
        let (seen, then, request) = (seen.clone(), then.view.clone(), request.clone());
        let time = self.service().present(seen.view());
        let planning = move || {
            let guard = seen.principal().guard(seen.view().policy_revision());
            let planner = Planner {
                now: seen.view(),
                then: &then,
                target,
                range: &request.range,
                time,
                guard: guard.as_ref(),
                filter: seen.filter_in(&request.range),
                is_batch: request.is_batch,
                listed_max: request.listed_max.min(UNDO_LISTED_MAX),
            };
            match &after {
                Some((after, last)) => planner.plan_upto(after, *last, bytes_max),
                None => planner.plan_within(bytes_max),
            }
        };
        let planned = self.running().searching(search, planning).await?;
        planned.inspect_err(|error| {
            self.service()
                .record_refusal(self.caller(), &Read::Scan(range), error)
        })
    }
}

fn idempotency_key(request: &UndoRequest) -> Result<Option<IdempotencyKey>, Error> {
    let key = request
        .idempotency_key
        .clone()
        .map(IdempotencyKey::new)
        .transpose();
    key.map_err(|invalid| Error::invalid_request(invalid.to_string()))
}

/// Checks that a plan is the confirmed one, and that it can be applied if that is wanted.
fn check(
    report: &Report,
    extent: &Extent,
    now: &ReadView,
    request: &UndoRequest,
    mode: UndoMode,
) -> Result<(), Error> {
    if request
        .confirmed
        .is_some_and(|confirmed| confirmed != report.plan)
    {
        let message =
            "the keys have changed since the dry run, and nothing was written: look at a new dry run";
        return Err(Error::new(ErrorKind::ConditionFailed, message));
    }
    if mode == UndoMode::Preview {
        return Ok(());
    }
    check_whole(report, extent, request, mode)?;
    if report.is_too_large {
        fit::check_room(extent, now)?;
        return Err(fit::too_large(report, extent));
    }
    Ok(())
}

/// Checks that a revert leaves out no key that has changed since, unless the caller allows that or has confirmed its plan.
fn check_whole(report: &Report, extent: &Extent, request: &UndoRequest, mode: UndoMode) -> Result<(), Error> {
    if extent.changed_later == 0 || mode == UndoMode::Part || request.confirmed.is_some() {
        return Ok(());
    }
    let mut skipped = report.skipped_keys.iter();
    let first = skipped.find(|(_, reason)| *reason == Skip::ChangedLater);
    let example = first.map_or_else(String::new, |(key, _)| format!(", such as `{key}`"));
    let message = format!(
        "the revert would undo only a part, because of later changes to {}{example}. Nothing was written: revert a \
         range FIRST..LAST that includes those changes, confirm the plan of a dry run, or allow a part with the option `partial`",
        counted(extent.changed_later, "key")
    );
    Err(Error::new(ErrorKind::ConditionFailed, message).with("changed_later", extent.changed_later))
}

/// Returns whether the caller may write and delete every key of the range. Its rollback then also undoes what is
/// written after the plan, so that busy keys cannot delay it.
fn may_write_all(seen: &AuthorizedView, undo: &Undo) -> bool {
    let whole = Undo {
        range: undo.range.clone(),
        includes_later: true,
        writes: Vec::new(),
        ..*undo
    };
    authorize(seen.principal(), Command::Undo(whole.into())).is_ok()
}
