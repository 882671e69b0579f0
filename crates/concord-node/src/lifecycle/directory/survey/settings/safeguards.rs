//! Adds to a start the safeguards of the last program that neither the start nor `concord.toml` names (I34).

use super::{Needs, Secrets, Survey, has_only_key_of};
use crate::configuration::config::{AuditFailure, Config};
use crate::lifecycle::directory::needs::BackupNeeds;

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

    /// Adds `concord.toml`, and the backups of the last program that neither it nor the start names.
    ///
    /// Backups in two locations are never mixed, because the retention of one would prune the other.
    pub(super) fn add_file_and_backups(&mut self, program: &Needs, secrets: &Secrets<'_>) {
        let left = program.backups_left_by(&self.config);
        let applies =
            |file: &&Needs| file.backup != BackupNeeds::default() && has_only_key_of(&self.config, file);
        let file = self.declared.of_file().filter(applies);
        let is_elsewhere = file.is_some_and(|file| !left.backup.has_location_of(&file.backup));
        // Manual backups do not become plain for a file that makes none itself.
        let would_be_plain = left.backup.key_id.is_some()
            && file.is_some_and(|file| file.backup.key_id.is_none() && !file.backup.is_regular());
        if file.is_none() || (is_elsewhere && (left.backup.is_regular() || would_be_plain)) {
            let from_file = &mut self.config.run_mode.from_file;
            from_file.schedule = false;
            from_file.archive = false;
            from_file.location = false;
            let stated = self.config.backup.clone();
            self.follow_backups(&left, secrets);
            // A start that does not name the location may mean another one, so it deletes no more there than the last did.
            if left.backup.has_location() && stated.dir.is_none() && stated.s3.is_none() {
                program.backup.raise_retention(&stated, &mut self.config.backup);
            }
            return self.add_file(secrets);
        }
        self.add_file(secrets);
        let has_rest = !is_elsewhere && left.backup != BackupNeeds::default();
        if has_rest && self.config.run_mode.backups_gap.is_none() {
            self.follow_backups(&program.backups_left_by(&self.config), secrets);
        }
    }
}
