//! Chooses the settings with which a process runs the node: its own declaration first, then those of the directory (I34).
//!
//! | process | its settings | continues |
//! | --- | --- | --- |
//! | a program with a settings file, peers or `declared()` | its own | the audit log and the backups of `concord.toml`, if it has none |
//! | a program with any other declaration | its own | the same, and then each safeguard of the last program that neither names |
//! | a program with defaults, a guest | its own | all that the directory declares |
//! | the server with `concord.toml` | that file | the audit log and the backups of another program, if it has none |
//! | a command, a stand-in | only secrets, memory and timeout | all that the directory declares |

mod safeguards;

use std::path::Path;

use concord_raft::os::OsDisk;

use super::Survey;
use crate::backups::location;
use crate::configuration::config::{AuditConfig, AuthMode, BackupConfig, Config, S3Credentials};
use crate::configuration::settings::run_mode::{FromFile, RecordUse};
use crate::lifecycle::directory::Role;
use crate::lifecycle::directory::copy::has_live_original;
use crate::lifecycle::directory::declared::has_file;
use crate::lifecycle::directory::manifest::Found;
use crate::lifecycle::directory::needs::{ARCHIVE_FOLDER, AuditNeeds, BackupNeeds, Needs};

/// How a refusal continues if only a folder shows what the program needs.
const UNRECORDED: &str = "and its last program has recorded no settings: start the program with this release";

/// From where a node gets the settings that its process does not bring.
enum Source {
    /// The process has all settings.
    Nothing,
    /// `concord.toml` adds the audit log and the backups, if the process has none.
    File,
    /// Another program adds them, because the process is the server with `concord.toml`.
    OtherProgram,
    /// No declaration is recorded, so only the folders show what the last program had.
    Folders,
    /// The same as `File`. The process then continues each safeguard of this last program that neither names.
    Safeguards(Box<Needs>),
    /// The process continues this declaration, and `concord.toml` after it.
    Declaration(Box<Needs>),
    /// The process stands in, and takes all settings from the directory.
    Directory,
}

/// The settings from which a process can take the secrets that a record lacks.
struct Secrets<'a> {
    audit: Option<&'a AuditConfig>,
    backup: BackupConfig,
    access_key: Option<&'a S3Credentials>,
}

impl<'a> Secrets<'a> {
    fn of(own: &'a Config) -> Self {
        let (file, mut backup) = (
            own.settings_file.as_ref().map(|file| &file.config),
            own.backup.clone(),
        );
        if let Some(file) = file {
            if backup.encryption_key_file.is_none() && backup.encryption_key.is_none() {
                backup.encryption_key.clone_from(&file.backup.encryption_key);
            }
            backup.s3 = backup.s3.or_else(|| file.backup.s3.clone());
        }
        Self {
            audit: own.audit.as_ref().or(file.and_then(|file| file.audit.as_ref())),
            backup,
            access_key: own.access_key.as_ref(),
        }
    }
}

impl Survey {
    /// Sets the settings of the node. `own` are those with which the process has come.
    pub(super) fn choose_settings(&mut self, own: &Config) {
        let role = self.facts.role;
        let source = self.source(own);
        let record = record_with(role, &source);
        self.config.run_mode.from_file = self.left_to_file(own, matches!(source, Source::Declaration(_)));
        self.add_settings(source, own);
        let is_program = matches!(record, RecordUse::Replaces | RecordUse::KeepsSafeguards);
        // A server that stands in keeps the machine version, because the application may have an older release.
        if role.is_server() && !is_program && self.declared.other_program().is_some() {
            self.config.keeps_machine_version = true;
        }
        // I35: only a setting or an application changes the limit, and only in a process that has this memory.
        let stated_bytes = self.stated_memory(own);
        let sets_limit = stated_bytes.is_some() || (is_program && !role.is_server());
        self.config.memory_bytes = stated_bytes.or(self.config.memory_bytes);
        // From here on, the settings also have what they continue. This field keeps whether the process itself declares.
        self.config.is_declared = own.declares();
        let run_mode = &mut self.config.run_mode;
        run_mode.role = Some(role);
        run_mode.record = record;
        run_mode.keeps_capacity = !sets_limit;
        // A guest that takes over may hold leases itself. The start looks for all other holders.
        run_mode.counts_downtime = !matches!(role, Role::Guest | Role::ServerGuest);
        run_mode.settings_id = self.declared.file.as_ref().map(|file| file.id.clone());
    }

    fn source(&self, own: &Config) -> Source {
        let role = self.facts.role;
        if role.is_server() && own.is_of_file() {
            return Source::OtherProgram;
        }
        match role {
            Role::Server => Source::Nothing,
            Role::Application => self.source_at_start(own),
            // A stand-in that creates the store has no program to stand in for, so it starts as one.
            Role::StandIn if !self.has_store => self.source_at_start(own),
            // This guest declares what the last program did not. That program could not hand over while it ran, so the
            // declaration applies from the takeover on.
            Role::Guest if self.is_first_to_declare(own) => self.source_with_file(own),
            Role::Guest | Role::ServerGuest => self.source_at_takeover(),
            Role::ServerStandIn | Role::StandIn | Role::Command => Source::Directory,
        }
    }

    fn source_at_start(&self, own: &Config) -> Source {
        if own.is_of_file() {
            return Source::Nothing;
        }
        if own.is_complete() {
            return Source::File;
        }
        let Some(mut needs) = self.continued_by_defaults() else {
            return Source::File;
        };
        if !own.declares() {
            return Source::Declaration(Box::new(needs));
        }
        let file = self.declared.of_file();
        if needs.role() == Role::Server && file.is_some() {
            return self.source_with_file(own);
        }
        // A record of release 0.11 does not say what came from the file. All that the file lacks counts as the program's.
        needs.from_file = needs.from_file.or(file.map(Needs::parts));
        Source::Safeguards(Box::new(needs))
    }

    /// Returns the source of a program that adds only `concord.toml`. After the server, it also protects what that has written.
    fn source_with_file(&self, own: &Config) -> Source {
        let follows_server = self.recorded_role() == Some(Role::Server) && !own.is_complete();
        let Some(mut file) = self.declared.of_file().filter(|_| follows_server).cloned() else {
            return Source::File;
        };
        file.from_file = Some(file.parts());
        Source::Safeguards(Box::new(file))
    }

    fn is_first_to_declare(&self, own: &Config) -> bool {
        own.declares() && self.declared.first().is_some() && !self.declared.has_declared_program()
    }

    fn source_at_takeover(&self) -> Source {
        if let Some(needs) = self.declared.first() {
            return Source::Declaration(Box::new(needs.clone()));
        }
        // A guest takes over from a damaged record with its own settings, because nothing else could write the record again.
        if matches!(self.found, Found::Unusable(_)) {
            return Source::Nothing;
        }
        Source::Folders
    }

    fn add_settings(&mut self, source: Source, own: &Config) {
        let secrets = Secrets::of(own);
        match source {
            Source::Nothing => {}
            Source::File => self.add_file(&secrets),
            Source::OtherProgram => self.add_other_program(&secrets),
            Source::Folders => self.follow_folders(own),
            Source::Safeguards(program) => {
                self.add_file_and_backups(&program, &secrets);
                self.continue_audit(&program, own, &secrets);
            }
            Source::Declaration(needs) => {
                self.follow_record(&needs, &secrets);
                self.add_file(&secrets);
            }
            Source::Directory => self.follow_directory(own, &secrets),
        }
    }

    /// Returns what a process leaves to `concord.toml`.
    fn left_to_file(&self, own: &Config, is_continued: bool) -> FromFile {
        let file = self.declared.of_file();
        // What a process continues from an application comes before the file.
        let application = self.declared.other_program().filter(|_| is_continued);
        let of_audit = file
            .filter(|_| own.is_of_file() || own.audit.is_none())
            .filter(|_| application.is_none_or(|it| it.audit.is_none()));
        let of_backups = file
            .filter(|file| own.is_of_file() || has_only_key_of(own, file))
            .filter(|_| application.is_none_or(|it| it.backup == BackupNeeds::default()));
        FromFile {
            audit: of_audit.is_some_and(|file| file.audit.is_some()),
            memory: !self.overrules_memory(own),
            ..of_backups.map(Needs::parts).unwrap_or_default()
        }
    }

    /// Returns whether another declaration comes before the memory that `concord.toml` states.
    fn overrules_memory(&self, own: &Config) -> bool {
        match self.facts.role {
            Role::Server | Role::ServerGuest | Role::ServerStandIn => false,
            Role::Application | Role::Guest if own.declares_more_than_mode() => true,
            // An `auth.mode` says nothing about the memory, also in the record of the last start.
            Role::Application if own.declares() => {
                let last = self
                    .declared
                    .other_program()
                    .and_then(|program| program.from_file);
                self.declared.has_declared_program() && !last.is_some_and(|it| it.memory)
            }
            Role::Application | Role::Guest | Role::StandIn | Role::Command => {
                self.declared.has_declared_program()
            }
        }
    }

    /// Returns the memory that `concord.toml` states, if no other declaration comes first and this process has it.
    fn stated_memory(&self, own: &Config) -> Option<u64> {
        if self.overrules_memory(own) {
            return None;
        }
        let stated = self.declared.file.as_ref()?.memory_bytes?;
        if self.facts.memory_bytes.is_some_and(|own| own < stated) {
            return None;
        }
        Some(stated)
    }

    /// Returns the declaration that a start with defaults must not end.
    fn continued_by_defaults(&self) -> Option<Needs> {
        let (data_dir, of_file) = (&self.config.data_dir, self.declared.of_file());
        let is_in_force = |needs: &&Needs| {
            // Deleting the file ends the declaration of the server. A copy begins without the locations of its original.
            let is_of_original = has_live_original(needs, data_dir) && needs.locations().next().is_some();
            needs.declares() && (needs.role() != Role::Server || has_file(data_dir)) && !is_of_original
        };
        self.declared.first().filter(is_in_force).or(of_file).cloned()
    }

    fn add_other_program(&mut self, secrets: &Secrets<'_>) {
        if self.facts.role == Role::ServerStandIn {
            self.config.allow_new_cluster = Some(false);
            self.config.replace_damaged = false;
        }
        if let Some(program) = self.declared.other_program().cloned() {
            self.add_lacking(&program, secrets);
        }
    }

    fn follow_directory(&mut self, own: &Config, secrets: &Secrets<'_>) {
        let mut config = Config::at(&self.config.data_dir).shared();
        config.request_timeout = own.request_timeout;
        config.own_thread = own.own_thread;
        config.memory_bytes = own.memory_bytes;
        config.temporary.clone_from(&own.temporary);
        config.settings_file.clone_from(&own.settings_file);
        config.allow_new_cluster = Some(false);
        config.replace_damaged = false;
        config.keeps_machine_version = true;
        self.config = config;
        let Some(needs) = self.declared.first().cloned() else {
            self.follow_folders(own);
            return;
        };
        self.follow_record(&needs, secrets);
        self.add_file(secrets);
        let config = &mut self.config;
        config.value_bytes_max = needs.value_bytes_max;
        config.log.segment_bytes = needs.segment_bytes;
        if needs.requires_tokens {
            config.auth = AuthMode::On;
            config.run_mode.inherits_auth = true;
        }
        config.backup.continuous |= needs.from_archive && config.run_mode.backups_gap.is_none();
    }

    /// Continues all that the settings of this process do not replace.
    fn follow_record(&mut self, needs: &Needs, secrets: &Secrets<'_>) {
        let config = &mut self.config;
        // A larger process must accept no request that the program could not replay.
        if needs.memory_bytes.is_some() && self.facts.memory_bytes > needs.memory_bytes {
            config.memory_bytes = needs.memory_bytes.max(Some(crate::limits::MEMORY_BYTES_MIN));
        }
        if needs.files_in_memory {
            config.files_in_memory.get_or_insert(true);
        }
        self.follow_audit(needs, secrets);
        self.follow_backups(needs, secrets);
    }

    fn add_file(&mut self, secrets: &Secrets<'_>) {
        if let Some(file) = self.declared.of_file().cloned() {
            self.add_lacking(&file, secrets);
        }
    }

    /// Continues a second declaration, but mixes no settings: its retention must not prune the folder of the first.
    fn add_lacking(&mut self, needs: &Needs, secrets: &Secrets<'_>) {
        if self.config.audit.is_none() && self.facts.audit_gap.is_none() {
            self.follow_audit(needs, secrets);
        }
        if has_only_key_of(&self.config, needs) && self.config.run_mode.backups_gap.is_none() {
            self.follow_backups(needs, secrets);
        }
    }

    fn follow_audit(&mut self, needs: &Needs, secrets: &Secrets<'_>) {
        let Some(audit) = &needs.audit else { return };
        let here = needs.here(&self.config.data_dir);
        let continued = match self.config.audit.clone() {
            Some(of_guest) => audit.complete(of_guest, &self.config, here),
            None => audit.reach(secrets.audit, here),
        };
        match continued {
            Ok(audit) => self.config.audit = Some(audit),
            Err(gap) => self.facts.audit_gap = Some(gap),
        }
    }

    fn follow_backups(&mut self, needs: &Needs, secrets: &Secrets<'_>) {
        let config = &mut self.config;
        let here = needs.here(&config.data_dir);
        config.run_mode.key_id = needs.backup.key_id.clone().or(config.run_mode.key_id.take());
        match needs
            .backup
            .complete(config.backup.clone(), &secrets.backup, secrets.access_key, here)
        {
            Ok(backup) => config.backup = backup,
            Err(gap) => {
                // A command that cannot make a scheduled backup leaves it to the next process that can.
                let has_schedule = needs.backup.interval_ms.is_some() || config.backup.interval.is_some();
                let is_needed = needs.backup.continuous
                    || config.has_archive()
                    || (has_schedule && !self.facts.role.stands_in());
                self.facts.archive_gap = is_needed.then(|| gap.clone());
                config.run_mode.backups_gap = Some(gap);
            }
        }
    }

    /// Follows what the folders of the directory show.
    fn follow_folders(&mut self, own: &Config) {
        let is_command = self.facts.role.stands_in();
        let config = &mut self.config;
        let backups = names_in(&config.data_dir.join(location::DIRECTORY));
        let has_audit = !names_in(&config.data_dir.join(AuditNeeds::DEFAULT_DIR)).is_empty();
        if has_audit && config.audit.is_none() {
            self.facts.audit_gap = Some(format!("it has an audit log (audit.enabled), {UNRECORDED}"));
        }
        if backups.iter().any(|name| name.starts_with(ARCHIVE_FOLDER)) && !config.has_archive() {
            self.facts.archive_gap = Some(format!("it has an archive (backup.continuous), {UNRECORDED}"));
            // For a reader.
            config.backup.continuous = true;
        }
        // A key would mark a plain folder as encrypted, and a program without it could no longer write there.
        if is_command && backups.iter().any(|name| name == "encrypted.marker") {
            config.backup = BackupConfig {
                continuous: config.backup.continuous,
                encryption_key_file: own.backup.encryption_key_file.clone(),
                encryption_key: own.backup.encryption_key.clone(),
                ..BackupConfig::default()
            };
        }
        // The program may have an archive elsewhere.
        config.run_mode.keeps_log = is_command;
    }
}

/// Returns whether a process has no settings for backups, except perhaps the key of this declaration. Another key would mark the
/// folder of that declaration, whose program could then no longer write there.
fn has_only_key_of(config: &Config, needs: &Needs) -> bool {
    let keys = BackupConfig {
        encryption_key_file: config.backup.encryption_key_file.clone(),
        encryption_key: config.backup.encryption_key.clone(),
        ..BackupConfig::default()
    };
    let has_same_key = || {
        let key_id = Needs::without_node(config).backup.key_id;
        key_id.is_some() && key_id == needs.backup.key_id
    };
    config.backup == keys && (keys == BackupConfig::default() || has_same_key())
}

/// Returns what a process does with the record of the program.
fn record_with(role: Role, source: &Source) -> RecordUse {
    match source {
        // A process that continues no declaration is the program. That includes a guest that has found no record.
        Source::Nothing | Source::File | Source::Folders => RecordUse::Replaces,
        Source::Safeguards(_) => RecordUse::KeepsSafeguards,
        Source::Declaration(_) => RecordUse::Continues,
        Source::Directory => RecordUse::Keeps,
        Source::OtherProgram if role.stands_in() => RecordUse::Keeps,
        Source::OtherProgram if role.starts_program() => RecordUse::Replaces,
        Source::OtherProgram => RecordUse::Continues,
    }
}

fn names_in(folder: &Path) -> Vec<String> {
    concord_raft::ports::Disk::list(&OsDisk, folder).unwrap_or_default()
}
