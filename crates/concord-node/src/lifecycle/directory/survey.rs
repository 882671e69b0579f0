//! Looks at a directory for a process that wants to open it, and changes nothing.
//!
//! It collects the facts for the decision (`access`), and the settings with which the process would run the node.

mod program;
mod settings;
mod users;
mod way;

use std::path::{Path, PathBuf};
use std::{fs, io};

use concord_raft::offline::overview;
use concord_raft::os::OsDisk;

use super::access::{self, Facts, LastOwner, Refusal};
use super::choice::Choice;
use super::manifest::{self, Found, Usage};
use super::recorded::{AuditSettings, ProgramSettings, memory_of};
use super::settings_file::{Content, SettingsFile, settings_id};
use super::{Opener, Role, unused};
use crate::configuration::config::Config;
use crate::lifecycle::local::directory_facts::Gaps;
use crate::os;

const FROM_ARCHIVE: &str = "cluster.from_archive";
const PEERS: &str = "peers";

/// What a process has found in a directory.
#[derive(Clone, Debug)]
pub struct Survey {
    facts: Facts,
    /// What the process reads, if it is a command.
    pub(super) opener: Opener,
    /// The settings with which this process would own the directory.
    pub(super) config: Config,
    pub(super) choice: Choice,
    found: Found,
    file: SettingsFile,
    has_store: bool,
}

impl Survey {
    /// Looks at the directory of `config`. Reads only small files. Blocks.
    pub fn of(config: &Config, opener: Opener, last_owner: LastOwner) -> Self {
        let data_dir = manifest::absolute(&config.data_dir);
        let root = manifest::root_of(&data_dir);
        let mut found = Found::read(&root);
        let role = Role::of(config, opener);
        let file =
            match role.is_server() && config.is_of_file() && config.settings_id == settings_id(&data_dir) {
                true => SettingsFile::of(config.settings_id.clone(), config.clone()),
                false => SettingsFile::read(&data_dir),
            };
        // Commands of earlier releases write the audit log and the archive of `concord.toml` without recording them.
        if let Found::Intact(record) = &mut found
            && !file.exists()
        {
            record.program.take_if(|program| program.is_outdated(&data_dir));
        }
        // A start names any other damage of the identity.
        let overview = overview(&data_dir, &OsDisk).ok();
        let has_store = overview.is_none_or(|it| it.has_store);
        let follows_record = overview.is_some_and(|it| it.follows_record);
        let is_denied = |error: &io::Error| error.kind() == io::ErrorKind::PermissionDenied;
        let keeps_store = has_store && unused::foreign_to(config, &found).is_none();
        let is_takeover = opener == Opener::Guest;
        let starts_program = !role.stands_in() && !is_takeover;
        let facts = Facts {
            role,
            is_takeover,
            last_owner,
            node_id: config.node_id.map(|id| id.get()).filter(|_| keeps_store),
            has_cluster_settings: config.is_member(),
            member_by: member_by(starts_program, &found, last_owner, follows_record),
            record_damage: match &found {
                Found::Unusable(damage) => Some(damage.clone()),
                Found::Absent | Found::Intact(_) => None,
            },
            unreadable: fs::File::open(root.join("identity"))
                .err()
                .filter(is_denied)
                .map(|it| it.to_string()),
            unwritable: os::check_writable(&data_dir).err().map(|it| it.to_string()),
            other_user: users::other_user(role, starts_program, found.program(), &root),
            conflict: match role {
                Role::Application | Role::Server | Role::ServerStandIn => conflict(config, &found),
                // They apply no settings of their own.
                Role::StandIn | Role::Command => None,
            },
            omission: None,
            store: found.record().map(|record| record.store).unwrap_or_default(),
            memory_bytes: memory_of(config),
            program_memory_bytes: found.program().and_then(|program| program.memory_bytes),
            audit_gap: None,
            archive_gap: None,
        };
        let mut survey = Self {
            facts,
            opener,
            config: config.clone(),
            choice: Choice::default(),
            found,
            file,
            has_store,
        };
        survey.config.data_dir = data_dir;
        survey.choose_settings(config);
        survey
    }

    /// Returns why the process may not use its own settings here.
    pub(super) fn why_not_apply(&self) -> Option<Refusal> {
        access::why_not_apply(&self.facts)
    }

    /// Checks that the start states each group whole that it changes. A guest must do so too, because it may take over.
    ///
    /// # Errors
    ///
    /// The lines that it lacks.
    pub fn check_groups(&self) -> Result<(), Refusal> {
        if self.facts.omission.is_none() {
            return Ok(());
        }
        self.why_not_apply().map_or(Ok(()), Err)
    }

    /// Returns whether the directory has a store.
    pub const fn has_store(&self) -> bool {
        self.has_store
    }

    /// Returns the settings with which this process may own the directory.
    ///
    /// # Errors
    ///
    /// Why it may not.
    pub fn to_own(&self) -> Result<&Config, Refusal> {
        access::why_not_own(&self.facts).map_or(Ok(&self.config), Err)
    }

    /// Checks that this process may read the store.
    ///
    /// # Errors
    ///
    /// Why it may not.
    pub fn check_read(&self) -> Result<(), Refusal> {
        access::why_not_read(&self.facts).map_or(Ok(()), Err)
    }

    /// Returns the setting by which other nodes may have newer data.
    pub const fn member_by(&self) -> Option<&'static str> {
        self.facts.member_by
    }

    /// Returns whether the number of members is known. If not, only a read of the store shows it.
    pub fn knows_members(&self) -> bool {
        // A program of an earlier release does not keep the record right.
        self.knows_program() && self.facts.store.members > 0
    }

    /// Adds the figures of a store that was read.
    pub(super) fn learn(&mut self, store: Usage) {
        self.facts.store = store;
        if store.members > 1 {
            self.facts.member_by.get_or_insert(PEERS);
        }
    }

    /// Returns whether this process has far less memory than the program. It then leaves a takeover to larger ones.
    pub fn is_small(&self) -> bool {
        let memories = self.facts.memory_bytes.zip(self.facts.program_memory_bytes);
        memories.is_some_and(|(own, program)| own < program / 2)
    }

    /// Returns whether the settings of the program are recorded.
    pub(crate) fn knows_program(&self) -> bool {
        self.found.program().is_some()
    }

    /// Returns whether a program or `concord.toml` says where the backups are.
    pub fn knows_settings(&self) -> bool {
        self.program().is_some()
    }

    /// Returns why this process cannot load `concord.toml`.
    pub fn settings_error(&self) -> Option<&str> {
        self.file.error()
    }

    /// Returns whether `concord.toml` has settings that only `concord start` can use.
    pub const fn has_file_of_start(&self) -> bool {
        matches!(self.file.content, Content::OfStart)
    }

    /// Returns the role of the recorded program.
    pub fn recorded_role(&self) -> Option<Role> {
        self.found.program().map(ProgramSettings::role)
    }

    /// Returns whether a process that owns the directory keeps the program from starting.
    pub(crate) fn blocks_program(&self) -> bool {
        self.found.program().is_some_and(|program| !program.is_shared)
    }

    /// Returns the file with the secret of the audit log, if this process continues the log with it.
    pub fn audit_secret_file(&self) -> Option<&Path> {
        self.config.audit.as_ref()?.secret_file.as_deref()
    }

    /// Returns whether the program has an audit log, and whether that records reads.
    pub(crate) fn audit(&self) -> Option<bool> {
        match self.knows_settings() {
            true => self
                .audit_settings()
                .map(|audit| audit.log_reads || !audit.log_reads_of.is_empty()),
            false => self.facts.audit_gap.is_some().then_some(false),
        }
    }

    fn audit_settings(&self) -> Option<&AuditSettings> {
        self.choice.decision.audit.group.as_ref()
    }

    /// Returns the folder of the audit log.
    pub fn audit_dir(&self) -> PathBuf {
        let dir = self
            .audit_settings()
            .map_or(AuditSettings::DEFAULT_DIR, |audit| &audit.dir.path);
        self.config.data_dir.join(dir)
    }

    /// Returns the bucket of the program.
    pub fn bucket_url(&self) -> Option<&str> {
        self.choice.decision.backups.group.as_ref()?.bucket_url()
    }

    /// Returns why this process cannot read the archive of the program.
    pub fn archive_gap(&self) -> Option<&str> {
        let gap = self.config.run_mode.backups_gap.as_deref();
        gap.filter(|_| self.facts.archive_gap.is_some())
    }

    pub(super) fn gaps(&self) -> Gaps {
        let backups_gap = self.config.run_mode.backups_gap.clone();
        let backups = self.choice.decision.backups.group.as_ref();
        let has_schedule = backups.is_some_and(|backups| backups.interval_ms.is_some());
        Gaps {
            archive: self.archive_gap().map(str::to_owned),
            scheduled_backups: backups_gap.filter(|_| has_schedule),
        }
    }
}

/// Returns the setting by which the directory belongs to a member. A program may leave its cluster on purpose.
fn member_by(
    starts_program: bool,
    found: &Found,
    last_owner: LastOwner,
    follows_record: bool,
) -> Option<&'static str> {
    let of_last_owner = last_owner.is_member.then_some("peers or cluster.from_archive");
    if starts_program {
        return of_last_owner;
    }
    if follows_record || found.program().is_some_and(|program| program.from_archive) {
        return Some(FROM_ARCHIVE);
    }
    let has_others = found.record().is_some_and(|record| record.store.members > 1);
    match found.program() {
        _ if has_others => Some(PEERS),
        // The only member commits alone. But no node could join while the owner of a shared directory has no peers.
        Some(program) => (program.has_peers && program.is_shared).then_some(PEERS),
        None => of_last_owner,
    }
}

/// I34: returns why the declaration of a process cannot apply here. Only a read shows that a script's store is unused.
fn conflict(config: &Config, found: &Found) -> Option<String> {
    let is_used = found.record().is_some_and(|record| record.is_used);
    let setting = unused::foreign_to(config, found).filter(|_| is_used);
    setting.map(unused::refusal)
}
