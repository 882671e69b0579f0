//! Gives a process the settings with which it runs the node (I34).
//!
//! ```text
//!   concord.toml, program.json, the start ─▶ rule ─▶ each group ─▶ its folder, key and secret, or a gap
//! ```
//!
//! Not here: the rule itself (`rule`), and the memory and the role of the program (`program`).

use std::path::Path;

use concord_raft::os::OsDisk;

use super::Survey;
use crate::backups::location;
use crate::configuration::config::{BackupConfig, Config};
use crate::lifecycle::directory::copy::{Original, of_original};
use crate::lifecycle::directory::recorded::{
    ARCHIVE_FOLDER, AuditSettings, BackupSettings, ENCRYPTED_MARKER, Group, Groups, Means, Source,
    UNKNOWN_KEY,
};
use crate::lifecycle::directory::rule::{self, Form, Outcome};
use crate::lifecycle::directory::settings_file::Content;

/// How a refusal continues if only a folder shows what the program needs.
const UNRECORDED: &str = "and its last program has recorded no settings: start the program with this release";
const WOULD_BE_PLAIN: &str = "concord.toml or this process names an encryption key, but the backups of the directory have \
                              none: add the key to their settings, or remove it";

impl Survey {
    /// Sets the settings of the node. `own` are those with which the process has come.
    pub(super) fn choose_settings(&mut self, own: &Config) {
        self.choose_program(own);
        self.decide(own);
        self.reach_audit(own);
        self.reach_backups(own);
        if self.program().is_none() && self.follows_folders() {
            self.follow_folders(own);
        }
        if self.config.run_mode.stands_in && self.program().is_some_and(|program| program.from_archive) {
            self.config.backup.continuous |= self.config.run_mode.backups_gap.is_none();
        }
    }

    /// Returns whether the settings of this process are those of the present `concord.toml`.
    fn has_own_file(&self, own: &Config) -> bool {
        own.is_of_file() && own.settings_id == self.file.id
    }

    fn decide(&mut self, own: &Config) {
        let program = self.found.program();
        let original = program.map(|program| Original::of(program, &self.config.data_dir));
        let original = original.unwrap_or_default();
        let record = self.record(&original);
        let mut file = self.groups_of_file(&record, own);
        let mut start = rule::Start::default();
        let is_server = self.facts.role.is_server();
        // A command or a stand-in has only secrets, and the server only the file.
        if is_server || !self.config.run_mode.stands_in {
            let groups = Groups::stated_by(own);
            let conflict = original.conflict(own, &groups);
            self.facts.conflict = self.facts.conflict.take().or(conflict);
            if !is_server {
                start.groups = groups;
                start.named = own.named_settings.clone().unwrap_or_default();
                start.is_complete = own.is_complete();
                start.is_takeover = self.facts.is_takeover;
            }
        }
        if !is_server && self.has_own_file(own) {
            leave_to_file(&mut start.groups.audit, &mut file.groups.audit);
            leave_to_file(&mut start.groups.backups, &mut file.groups.backups);
            file.is_unusable = false;
            file.names_key = false;
        }
        match rule::decide(&file, &record, &start) {
            Ok(decision) => self.choice.decision = decision,
            Err(refused) => {
                let form = own
                    .named_settings
                    .as_ref()
                    .map_or(Form::Rust, |_| Form::Variables);
                self.facts.omission = Some(refused.reason(form, &self.config.data_dir));
            }
        }
    }

    fn record(&self, original: &Original) -> rule::Record {
        let Some(program) = self.found.program() else {
            return rule::Record::default();
        };
        let sources = program.sources(self.file.settings());
        rule::Record {
            groups: Groups::of(program),
            audit: sources.audit,
            backups: sources.backup,
            of_original: original.locations.clone(),
            // Only the program of a copy ends what its original has recorded.
            has_original: original.is_live && !self.config.run_mode.stands_in,
        }
    }

    fn groups_of_file(&self, record: &rule::Record, own: &Config) -> rule::File {
        let mut groups = self.file.settings().map(Groups::of).unwrap_or_default();
        remember(&mut groups.backups, record.groups.backups.as_ref());
        // A process with these settings creates a lost folder of the audit log again, so it records the one that it finds.
        if !self.has_own_file(own) {
            remember(&mut groups.audit, record.groups.audit.as_ref());
        }
        rule::File {
            groups,
            is_unusable: matches!(self.file.content, Content::OfStart | Content::Invalid(_)),
            names_key: self.file.names_key,
        }
    }

    /// Returns the settings that continue a group, or why this process cannot. `None`: its own settings have that group.
    fn reach<G: Group, C>(
        &self,
        outcome: &Outcome<G>,
        own: &Config,
        reach: fn(&G, Means<'_>) -> Result<C, String>,
    ) -> Option<Result<Option<C>, String>> {
        if let Some(location) = &outcome.of_original {
            return Some(Err(of_original(location)));
        }
        let Some(group) = &outcome.group else {
            return Some(Ok(None));
        };
        if outcome.is_stated || (outcome.origin.source == Source::File && self.has_own_file(own)) {
            return None;
        }
        let means = Means {
            data_dir: &self.config.data_dir,
            own,
            file: self.file.config(),
            repeated: &outcome.repeated,
            starts_program: self.facts.starts_program(),
        };
        Some(reach(group, means).map(Some))
    }

    fn reach_audit(&mut self, own: &Config) {
        let outcome = &self.choice.decision.audit;
        let gap = match self.reach(outcome, own, AuditSettings::reach) {
            None => return,
            Some(Ok(audit)) => {
                self.config.audit = audit;
                return;
            }
            Some(Err(gap)) => gap,
        };
        // Such a node must not serve without its audit log.
        if outcome.group.as_ref().is_some_and(|audit| audit.blocks) {
            self.facts.conflict.get_or_insert_with(|| gap.clone());
        }
        self.config.audit = None;
        self.facts.audit_gap = Some(gap.clone());
        self.choice.audit_gap = Some(gap);
    }

    fn reach_backups(&mut self, own: &Config) {
        let outcome = &self.choice.decision.backups;
        let group = outcome.group.clone().unwrap_or_default();
        let mut gap = None;
        match self.reach(outcome, own, BackupSettings::reach) {
            None => {}
            Some(Ok(backup)) => self.config.backup = backup.unwrap_or_default(),
            Some(Err(cause)) => {
                // A command that cannot make a scheduled backup leaves it to the next process that can.
                let needs_schedule = group.interval_ms.is_some() && !self.facts.role.stands_in();
                let is_needed = group.continuous || needs_schedule;
                self.facts.archive_gap = is_needed.then(|| cause.clone());
                self.config.backup = BackupConfig::default();
                gap = Some(cause);
            }
        }
        let would_be_plain = self.choice.decision.would_be_plain;
        if would_be_plain {
            gap.get_or_insert_with(|| WOULD_BE_PLAIN.to_owned());
        }
        let run_mode = &mut self.config.run_mode;
        if would_be_plain || group.has_key() {
            run_mode.key_id = Some(group.key_id.unwrap_or_else(|| UNKNOWN_KEY.to_owned()));
        }
        run_mode.backups_gap = gap;
    }

    /// Returns whether only the folders show what the last program had. A start is free to differ from that.
    fn follows_folders(&self) -> bool {
        // A guest takes over from a damaged record with its own settings, because nothing else could write the record again.
        self.config.run_mode.stands_in || (self.facts.is_takeover && self.facts.record_damage.is_none())
    }

    fn follow_folders(&mut self, own: &Config) {
        let is_command = self.facts.role.stands_in();
        let config = &mut self.config;
        let backups = names_in(&config.data_dir.join(location::DIRECTORY));
        let has_audit = !names_in(&config.data_dir.join(AuditSettings::DEFAULT_DIR)).is_empty();
        if has_audit && config.audit.is_none() {
            self.facts.audit_gap = Some(format!("it has an audit log (audit.enabled), {UNRECORDED}"));
        }
        if backups.iter().any(|name| name.starts_with(ARCHIVE_FOLDER)) && !config.has_archive() {
            self.facts.archive_gap = Some(format!("it has an archive (backup.continuous), {UNRECORDED}"));
            // For a reader.
            config.backup.continuous = true;
        }
        // A key would mark a plain folder as encrypted, and a program without it could no longer write there.
        if is_command && backups.iter().any(|name| name == ENCRYPTED_MARKER) {
            config
                .backup
                .encryption_key_file
                .clone_from(&own.backup.encryption_key_file);
            config
                .backup
                .encryption_key
                .clone_from(&own.backup.encryption_key);
        }
        // The program may have an archive elsewhere.
        config.run_mode.keeps_log = is_command;
    }
}

fn remember<G: Group>(group: &mut Option<G>, earlier: Option<&G>) {
    if let (Some(group), Some(earlier)) = (group, earlier) {
        group.remember(earlier);
    }
}

/// `concord start` has read its group from the file. If a variable or its working directory makes that another one, it states it.
fn leave_to_file<G: Group>(own: &mut Option<G>, of_file: &mut Option<G>) {
    match own.as_ref().zip(of_file.as_ref()) {
        Some((group, other)) if group.is_same(other) => *own = None,
        Some(_) | None => *of_file = None,
    }
}

fn names_in(folder: &Path) -> Vec<String> {
    concord_raft::ports::Disk::list(&OsDisk, folder).unwrap_or_default()
}
