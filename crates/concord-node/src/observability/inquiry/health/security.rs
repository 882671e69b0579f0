//! The checks `certificates`, `audit`, `access` and `secret`, and the part of `members` about tokens.

use concord_auth::Policy;
use concord_core::ReadView;
use concord_core::plural::counted;

use super::HealthLevel::{Degraded, Warning};
use super::checks::{Check, Cluster};
use crate::lifecycle::first_token::{NO_ADMINISTRATOR, RECOVER_ROOT};
use crate::requests::service::Service;

/// Returns `None` if clients need no token, or the cluster has yet to be protected. An unreadable token counts as none.
pub(super) fn has_administrator(service: &Service, view: &ReadView) -> Option<bool> {
    let policy = Policy::of(view);
    let is_protected = service.requires_tokens() && (policy.is_protected() || policy.requires_tokens());
    is_protected.then(|| policy.has_administrator(service.present(view)) == Ok(true))
}

impl Cluster {
    pub(super) fn certificates(&self, check: &mut Check) {
        for (member, vitals) in self.answered() {
            let tried = self
                .trials_of(member.node_id)
                .map(|trials| trials.certificates.as_ref());
            if let Some(Err(problem)) = tried.and_then(|tried| check.finished(member, tried)) {
                let message = format!("would have no usable certificate after a restart: {problem}");
                check.add_of(
                    member,
                    Degraded,
                    &message,
                    "correct the files before you restart any node",
                );
            } else if !vitals.certificate_warnings.is_empty() {
                let level = if vitals.has_expired_certificate {
                    Degraded
                } else {
                    Warning
                };
                let message = format!("reports: {}", vitals.certificate_warnings.join("; "));
                check.add_of(
                    member,
                    level,
                    &message,
                    "replace the files; the node loads them without a restart",
                );
            }
        }
        check.or_ok(
            match self
                .answered()
                .filter_map(|(_, vitals)| vitals.certificate_days)
                .min()
            {
                Some(days) => format!("the first one expires in {}", counted(days, "day")),
                None => "no listener uses TLS".to_owned(),
            },
        );
    }

    pub(super) fn audit(&self, check: &mut Check) {
        for (member, vitals) in self.answered() {
            if let Some(failure) = &vitals.audit_failure {
                let message = format!("cannot write its audit log: {failure}");
                check.add_of(member, Degraded, &message, "free or repair the disk of audit.dir");
            }
        }
        let logs = self
            .tried()
            .filter_map(|(member, trials)| Some((member, trials.audit.as_ref()?)));
        for (member, audit) in logs.clone() {
            // A writer that hangs has no error, so only the trial shows it.
            let is_reported = check
                .found
                .iter()
                .any(|found| found.node_id == Some(member.node_id));
            if let Some(failure) = audit.failure.as_ref().filter(|_| !is_reported) {
                let message = format!("has not confirmed that it can write its audit log: {failure}");
                check.add_of(
                    member,
                    Warning,
                    &message,
                    "ask again; if this lasts, check the disk of audit.dir",
                );
            }
            if let Some(missing) = &audit.missing {
                let advice =
                    "put the file back, and keep logrotate away from audit.dir; a restart ends this warning";
                check.add_of(
                    member,
                    Warning,
                    &format!("has an incomplete audit log: {missing}"),
                    advice,
                );
            }
            if audit.lost_lines > 0 {
                let message = format!(
                    "has dropped {} since its start",
                    counted(audit.lost_lines, "audit line")
                );
                let advice =
                    "give audit.dir a faster disk, or raise audit.queue_lines; a restart ends this warning";
                check.add_of(member, Warning, &message, advice);
            }
        }
        if let count @ 1.. = logs.count() {
            check.or_ok(format!(
                "{count} of {} members write an audit log, and have its files",
                self.members.len()
            ));
        }
    }

    pub(super) fn access(&self, check: &mut Check) {
        match self.has_administrator {
            Some(true) => check.or_ok("a valid token can administer the cluster".to_owned()),
            Some(false) => check.add(Warning, NO_ADMINISTRATOR.to_owned(), RECOVER_ROOT),
            None => {}
        }
    }

    /// Finds members that answer without a token, although another one requires it.
    pub(super) fn tokens(&self, check: &mut Check) {
        let Some((strict, _)) = self.requires_tokens.iter().find(|(_, requires)| *requires) else {
            return;
        };
        let message = format!(
            "answers clients without a token, although node {} requires one",
            strict.node_id
        );
        for (member, _) in self.requires_tokens.iter().filter(|(_, requires)| !requires) {
            check.add_of(
                member,
                Warning,
                &message,
                "give all members the same auth.mode, and restart this one",
            );
        }
    }

    /// Shows how far a change of the cluster secret is.
    pub(super) fn secret(&self, check: &mut Check) {
        let marks = || {
            self.answered()
                .map(|(member, vitals)| (member, vitals.secret_marks.as_slice()))
        };
        let Some((model, both)) = marks().find(|(_, marks)| marks.len() > 1) else {
            if self.members.len() > 1 && marks().any(|(_, marks)| !marks.is_empty()) {
                check.or_ok("no change of the cluster secret is in progress".to_owned());
            }
            return;
        };
        let id = model.node_id;
        for (member, own) in marks() {
            if marks().any(|(_, other)| other.first().is_some_and(|first| !own.contains(first))) {
                let message = "does not accept the cluster secret that another node uses";
                check.add_of(
                    member,
                    Degraded,
                    message,
                    "give it that secret as its second one, and send it SIGHUP",
                );
            } else if both.iter().any(|mark| !own.contains(mark)) {
                let message = format!("does not have the second secret of node {id}");
                check.add_of(
                    member,
                    Warning,
                    &message,
                    "finish this step of the change on all nodes before the next one",
                );
            } else if own.first() != both.first() {
                let message = format!("has the two secrets in another order than node {id}");
                check.add_of(
                    member,
                    Warning,
                    &message,
                    "swap them on all nodes before you remove the old one",
                );
            }
        }
        if check.found.is_empty() {
            let message =
                "all members that answer have the same two cluster secrets, in the same order".to_owned();
            check.add(
                Warning,
                message,
                "continue the change: swap the two, or remove the old one after the swap",
            );
        }
    }
}
