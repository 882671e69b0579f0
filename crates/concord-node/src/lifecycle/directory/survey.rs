//! Looks at a directory for a process that wants to open it, and changes nothing.
//!
//! It collects the facts for the decision (`access`), and the settings with which the process would run the node.

mod settings;
mod users;
mod way;

use std::path::{Path, PathBuf};
use std::{fs, io};

use concord_raft::offline::overview;
use concord_raft::os::OsDisk;

use super::access::{self, Facts, LastOwner, Refusal};
use super::declared::{Declarations, has_file};
use super::manifest::{self, Found, Usage};
use super::needs::{AuditNeeds, Needs, memory_of};
use super::{Opener, Role, copy, unused};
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
    found: Found,
    declared: Declarations,
    has_store: bool,
}

impl Survey {
    /// Looks at the directory of `config`. Reads only small files. Blocks.
    pub fn of(config: &Config, opener: Opener, last_owner: LastOwner) -> Self {
        let data_dir = manifest::absolute(&config.data_dir);
        let root = manifest::root_of(&data_dir);
        let mut found = Found::read(&root);
        // Commands also write the audit log and the archive that `concord.toml` declares.
        if let Found::Intact(record) = &mut found
            && !has_file(&data_dir)
        {
            record.program.take_if(|needs| needs.is_outdated(&data_dir));
        }
        let declared = Declarations::of(&data_dir, &found, config.settings_file.as_deref());
        // A start names any other damage of the identity.
        let overview = overview(&data_dir, &OsDisk).ok();
        let has_store = overview.is_none_or(|it| it.has_store);
        let follows_record = overview.is_some_and(|it| it.follows_record);
        let is_denied = |error: &io::Error| error.kind() == io::ErrorKind::PermissionDenied;
        let keeps_store = has_store && unused::foreign_to(config, &found).is_none();
        let role = Role::of(config, opener);
        let facts = Facts {
            role,
            last_owner,
            node_id: config.node_id.map(|id| id.get()).filter(|_| keeps_store),
            has_cluster_settings: config.is_member(),
            member_by: member_by(role, &found, last_owner, follows_record),
            record_damage: match &found {
                Found::Unusable(damage) => Some(damage.clone()),
                Found::Absent | Found::Intact(_) => None,
            },
            unreadable: fs::File::open(root.join("identity"))
                .err()
                .filter(is_denied)
                .map(|it| it.to_string()),
            unwritable: os::check_writable(&data_dir).err().map(|it| it.to_string()),
            other_user: users::other_user(role, found.needs(), &root),
            conflict: match role {
                Role::Application | Role::Guest | Role::Server | Role::ServerGuest | Role::ServerStandIn => {
                    conflict(config, &found, &declared)
                }
                // They apply no settings of their own.
                Role::StandIn | Role::Command => None,
            },
            store: found.record().map(|record| record.store).unwrap_or_default(),
            memory_bytes: memory_of(config),
            program_memory_bytes: found.needs().and_then(|needs| needs.memory_bytes),
            audit_gap: None,
            archive_gap: None,
        };
        let mut survey = Self {
            facts,
            opener,
            config: config.clone(),
            found,
            declared,
            has_store,
        };
        survey.config.data_dir = data_dir;
        survey.choose_settings(config);
        survey
    }

    /// Returns the settings of a program that does not share its directory, or why it may not use its own.
    pub(super) fn into_unshared(self) -> Result<Config, String> {
        self.facts.conflict.map_or(Ok(self.config), Err)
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
        self.found.needs().is_some()
    }

    /// Returns whether a program or `concord.toml` says where the backups are.
    pub fn knows_settings(&self) -> bool {
        self.declared.first().is_some()
    }

    /// Returns whether an owner has recorded what the present `concord.toml` declares, as far as this process can see.
    pub fn knows_settings_file(&self) -> bool {
        let present = super::settings_id(&self.config.data_dir);
        let recorded = self.declared.file.as_ref();
        recorded.is_some_and(|file| present.is_none_or(|id| id == file.id))
    }

    /// Returns the role of the recorded program.
    pub fn recorded_role(&self) -> Option<Role> {
        self.found.needs().map(Needs::role)
    }

    /// Returns whether a process that owns the directory keeps the program from starting.
    pub(crate) fn blocks_program(&self) -> bool {
        self.found.needs().is_some_and(|needs| !needs.is_shared)
    }

    /// Returns the file with the secret of the audit log, if this process continues the log with it.
    pub fn audit_secret_file(&self) -> Option<&Path> {
        self.config.audit.as_ref()?.secret_file.as_deref()
    }

    /// Returns whether the program has an audit log, and whether that records reads.
    pub(crate) fn audit(&self) -> Option<bool> {
        match self.knows_settings() {
            true => self
                .audit_needs()
                .map(|audit| audit.log_reads || !audit.log_reads_of.is_empty()),
            false => self.facts.audit_gap.is_some().then_some(false),
        }
    }

    fn audit_needs(&self) -> Option<&AuditNeeds> {
        self.declared.named().find_map(|(_, needs)| needs.audit.as_ref())
    }

    /// Returns the folder of the audit log.
    pub fn audit_dir(&self) -> PathBuf {
        let dir = self
            .audit_needs()
            .map_or(AuditNeeds::DEFAULT_DIR, |audit| &audit.dir.path);
        self.config.data_dir.join(dir)
    }

    /// Returns the bucket of the program.
    pub fn bucket_url(&self) -> Option<&str> {
        self.declared
            .named()
            .find_map(|(_, needs)| needs.backup.bucket_url())
    }

    /// Returns why this process cannot read the archive of the program.
    pub fn archive_gap(&self) -> Option<&str> {
        let gap = self.config.run_mode.backups_gap.as_deref();
        gap.filter(|_| self.facts.archive_gap.is_some())
    }

    pub(super) fn gaps(&self) -> Gaps {
        let backups_gap = self.config.run_mode.backups_gap.clone();
        let mut declared = self.declared.named();
        let has_schedule = declared.any(|(_, needs)| needs.backup.interval_ms.is_some());
        Gaps {
            archive: self.archive_gap().map(str::to_owned),
            scheduled_backups: backups_gap.filter(|_| has_schedule),
        }
    }
}

/// Returns the setting by which the directory belongs to a member. A program may leave its cluster on purpose.
fn member_by(role: Role, found: &Found, last_owner: LastOwner, follows_record: bool) -> Option<&'static str> {
    let of_last_owner = last_owner.is_member.then_some("peers or cluster.from_archive");
    if role.starts_program() {
        return of_last_owner;
    }
    if follows_record || found.needs().is_some_and(|needs| needs.from_archive) {
        return Some(FROM_ARCHIVE);
    }
    let has_others = found.record().is_some_and(|record| record.store.members > 1);
    match found.needs() {
        _ if has_others => Some(PEERS),
        // The only member commits alone. But no node could join while the owner of a shared directory has no peers.
        Some(needs) => (needs.has_peers && needs.is_shared).then_some(PEERS),
        None => of_last_owner,
    }
}

/// I34: returns why the declaration of a process cannot apply here. Only a read shows that a script's store is unused.
fn conflict(config: &Config, found: &Found, declared: &Declarations) -> Option<String> {
    let is_used = found.record().is_some_and(|record| record.is_used);
    let setting = unused::foreign_to(config, found).filter(|_| is_used);
    setting
        .map(unused::refusal)
        .or_else(|| copy::conflict(config, found, declared))
}
