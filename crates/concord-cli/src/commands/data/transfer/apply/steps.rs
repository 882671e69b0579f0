//! The writes of a plan as steps of a transaction, and the error of such a step.

use std::time::Duration;

use concord_http::json::details_of;
use concord_kv::lease::LeaseId;
use concord_kv::txn::{Step, StepResult, Transaction, key};
use concord_kv::{Error, Revision};
use jiff::Timestamp;

use crate::commands::data::compare::Entry;
use crate::commands::data::transfer::{lease_advice, stopped};
use crate::commands::options::Given as _;
use crate::error::CliError;
use crate::output::records::bytes_text;

pub(super) fn put(entry: &Entry) -> Step {
    let put = key(&entry.key).put(entry.value.clone());
    let put = put.given(ttl_left(entry), |put, ttl| put.ttl(ttl));
    put.given(entry.lease, |put, lease| put.lease(LeaseId::new(lease)))
        .into()
}

pub(super) fn delete(entry: &Entry) -> Step {
    key(&entry.key).delete().into()
}

/// Lets a step run only if no client has written its key since the plan. The key may have gone.
pub(super) fn if_unchanged(entry: &Entry, step: Step) -> Step {
    let next = Revision::new(entry.revision + 1);
    let is_unchanged = key(&entry.key).mod_revision().is_less_than(next);
    Transaction::new().when(is_unchanged).then(step).into()
}

/// What steps have done. The delete of a key that has gone is in neither number.
#[derive(Clone, Copy, Default)]
pub(super) struct Tally {
    pub(super) changed: usize,
    /// The steps that [`if_unchanged`] has left out.
    pub(super) skipped: usize,
}

impl Tally {
    pub(super) fn add(&mut self, results: &[StepResult]) {
        for result in results {
            if let StepResult::Transacted(nested) = result {
                self.skipped += usize::from(!nested.succeeded);
                self.add(&nested.results);
            } else if !matches!(result, StepResult::Deleted { count: 0, .. }) {
                self.changed += 1;
            }
        }
    }
}

/// Returns the TTL of a record now. The time since it was read must not move its deadline.
fn ttl_left(entry: &Entry) -> Option<Duration> {
    let ttl = entry.ttl?;
    let Some(expires_at_ms) = entry.expires_at_ms else {
        return Some(ttl);
    };
    let now_ms = u64::try_from(Timestamp::now().as_millisecond()).unwrap_or_default();
    Some(ttl.min(Duration::from_millis(expires_at_ms.saturating_sub(now_ms).max(1))))
}

/// Returns the position of the step that has caused an error.
pub(in crate::commands::data::transfer) fn position(error: &Error) -> Option<usize> {
    let position = details_of(error.clone()).get("success")?.as_u64()?;
    usize::try_from(position).ok()
}

/// Adds to an error the key of its step, and what has been written.
pub(super) fn failed<'a>(error: Error, mut sent: impl Iterator<Item = &'a Entry>, written: &str) -> CliError {
    let entry = position(&error).and_then(|position| sent.nth(position));
    let about = entry.map(|entry| format!("the key is `{}`; ", bytes_text(&entry.key)));
    let error = CliError::from(error);
    let hint = format!("{}{written}{}", about.unwrap_or_default(), lease_advice(&error));
    stopped(error, hint)
}
