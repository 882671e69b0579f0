//! The check of the cluster record.

use concord_core::calendar::text_ms;

use super::HealthLevel;
use super::checks::{Check, Cluster};

/// For how long a takeover is a warning.
const TAKEOVER_WARNS_MS: u64 = 24 * 3_600_000;

impl Cluster {
    pub(super) fn epoch(&self, check: &mut Check) {
        let Some((status, now)) = &self.epoch else {
            return check.omit();
        };
        for (member, trials) in self.tried() {
            if let Some(Err(error)) = check.finished(member, trials.record.as_ref()) {
                let advice = "repair the directory or bucket before the last instance stops";
                let message = format!("cannot use the cluster record: {error}");
                check.add_of(member, HealthLevel::Degraded, &message, advice);
            }
        }
        let mut message = format!("the cluster is in epoch {}", status.epoch);
        if status.epoch == 0 {
            let advice = "wait for a leader, or repair the directory or bucket";
            return check.add(
                HealthLevel::Warning,
                format!("node {} has seen no cluster record", self.own),
                advice,
            );
        }
        let Some(takeover) = status.takeover else {
            return check.or_ok(message);
        };
        message = format!(
            "{message}. Epoch {} has taken over at {}, from revision {} ({}) in {}",
            takeover.epoch,
            text_ms(takeover.at),
            takeover.revision,
            text_ms(takeover.state_at),
            if takeover.from_log {
                "the log of an instance"
            } else {
                "the archive"
            }
        );
        match now.since(takeover.at).get() < TAKEOVER_WARNS_MS {
            true => check.add(
                HealthLevel::Warning,
                message,
                "later writes of the former epoch are lost: find out why its instances did not stop in order",
            ),
            false => check.or_ok(message),
        }
    }
}
