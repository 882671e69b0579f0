//! Adds to a start the safeguards of the last program that neither the start nor `concord.toml` names (I34).

use super::{Needs, Secrets, Survey};
use crate::backups::location;
use crate::configuration::config::{AuditFailure, Config};

impl Survey {
    /// Continues the audit log of the last program, unless the start turns it off, begins a new one, or `concord.toml` has one.
    pub(super) fn continue_audit(&mut self, program: &Needs, own: &Config, secrets: &Secrets<'_>) {
        let Some(recorded) = &program.audit else { return };
        let here = program.here(&self.config.data_dir);
        let is_of_file = program.from_file.is_some_and(|it| it.audit)
            || self.declared.of_file().is_some_and(|file| file.audit.is_some());
        let continued = match own.audit.clone() {
            Some(audit) if recorded.is_left_by(&audit, here) => return,
            Some(audit) => recorded.protect(audit, own, here),
            None if is_of_file || own.names("audit.enabled") => return,
            None => recorded.reach(secrets.audit, here),
        };
        self.config.run_mode.lacks_audit = continued.is_err();
        self.facts.audit_gap = continued.as_ref().err().cloned();
        self.config.audit = continued.ok();
        // Such a program must not serve without its audit log.
        if own
            .audit
            .as_ref()
            .is_some_and(|audit| audit.on_failure == AuditFailure::Block)
        {
            self.facts.conflict = self
                .facts
                .conflict
                .take()
                .or_else(|| self.facts.audit_gap.clone());
        }
    }

    /// Continues the backups of the last program that neither the start nor `concord.toml` names.
    pub(super) fn continue_backups(&mut self, program: &Needs, own: &Config, secrets: &Secrets<'_>) {
        let config = &mut self.config;
        if config.run_mode.backups_gap.is_some() {
            return;
        }
        // The retention of the file must not prune the location of the last program.
        let backup = &mut config.backup;
        if backup.dir.is_none() && backup.s3.is_none() && program.backup.has_location() {
            if config.run_mode.from_file.has_backups() {
                backup.dir = Some(config.data_dir.join(location::DIRECTORY));
            } else {
                backup.keep_count = own.backup.keep_count;
                backup.keep_days = own.backup.keep_days;
                backup.archive_keep = own.backup.archive_keep;
                backup.archive_bytes_max = own.backup.archive_bytes_max;
            }
        }
        self.follow_backups(&program.backups_left_by(&self.config), secrets);
    }
}
