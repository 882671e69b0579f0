//! Looks at a directory for a process that may stand in for its program, and changes nothing.
//!
//! It collects the facts for the decision (`access`), and the settings with which the process would run the node.

use std::path::{Path, PathBuf};
use std::{fs, io};

use concord_raft::offline::overview;
use concord_raft::os::OsDisk;

use super::access::{self, Access, Facts, LastOwner, Opener, Refusal};
use super::needs::{ARCHIVE_FOLDER, AuditNeeds, Needs, memory_of};
use super::record::{self, Found, Usage};
use crate::backups::location;
use crate::configuration::config::{AuthMode, BackupConfig, Config, Role};
use crate::os;

const FROM_ARCHIVE: &str = "cluster.from_archive";
const PEERS: &str = "peers";
/// How a refusal continues if only a folder shows what the program needs.
const UNRECORDED: &str = "and its last program has recorded no settings: start the program with this release";

/// What a process has found in a directory.
#[derive(Clone, Debug)]
pub struct Survey {
    facts: Facts,
    /// The settings with which this process would own the directory.
    pub(super) config: Config,
    found: Found,
    has_store: bool,
}

impl Survey {
    /// Looks at the directory of `config`. Reads only small files. Blocks.
    pub fn of(config: &Config, opener: Opener, last_owner: LastOwner) -> Self {
        let data_dir = record::absolute(&config.data_dir);
        let root = record::root_of(&data_dir);
        let (mut found, identity) = (Found::read(&root), root.join("identity"));
        if let Found::Intact(record) = &mut found {
            record.program.take_if(|needs| needs.is_outdated(&data_dir));
        }
        // A start names any other damage of the identity.
        let overview = overview(&data_dir, &OsDisk).ok();
        let follows_record = overview.is_some_and(|it| it.follows_record);
        let is_denied = |error: &io::Error| error.kind() == io::ErrorKind::PermissionDenied;
        let facts = Facts {
            opener,
            last_owner,
            node_id: config.node_id.map(|id| id.get()),
            has_cluster_settings: config.peers.is_some() || config.from_archive,
            member_by: member_by(opener, &found, last_owner, follows_record),
            record_damage: match &found {
                Found::Unusable(damage) => Some(damage.clone()),
                Found::Absent | Found::Intact(_) => None,
            },
            unreadable: fs::File::open(&identity)
                .err()
                .filter(is_denied)
                .map(|it| it.to_string()),
            unwritable: os::check_writable(&data_dir).err().map(|it| it.to_string()),
            is_other_user: is_other_user(opener, found.needs(), &root),
            store: found.record().map(|record| record.store).unwrap_or_default(),
            memory_bytes: memory_of(config),
            program_memory_bytes: found.needs().and_then(|needs| needs.memory_bytes),
            audit_gap: None,
            archive_gap: None,
        };
        let mut survey = Self {
            facts,
            config: config.clone(),
            found,
            has_store: overview.is_none_or(|it| it.has_store),
        };
        survey.config.data_dir = data_dir;
        if opener != Opener::Program {
            survey.stand_in(config);
        }
        survey
    }

    /// Gives the settings of the program to this process. `own` are those with which it has come.
    fn stand_in(&mut self, own: &Config) {
        if self.facts.opener == Opener::Command {
            let mut config = Config::at(&self.config.data_dir).shared();
            config.request_timeout = own.request_timeout;
            config.own_thread = own.own_thread;
            config.is_on_demand = own.is_on_demand;
            config.memory_bytes = own.memory_bytes;
            config.temporary.clone_from(&own.temporary);
            config.allow_new_cluster = false;
            config.replace_damaged = false;
            config.keeps_machine_version = true;
            self.config = config;
        }
        self.config.standing.role = match self.facts.opener {
            Opener::Command => Role::Command,
            // Without a record, nothing says that the settings of a guest are not those of the program.
            Opener::Guest if self.found.needs().is_some() => Role::Guest,
            Opener::Guest | Opener::Program => Role::Program,
        };
        self.config.standing.is_takeover = self.facts.opener == Opener::Guest;
        match self.found.needs().cloned() {
            Some(needs) => self.follow_record(&needs, own),
            None if self.facts.opener == Opener::Guest && matches!(self.found, Found::Unusable(_)) => {}
            None => self.follow_folders(own),
        }
    }

    fn follow_record(&mut self, needs: &Needs, own: &Config) {
        let (config, is_command) = (&mut self.config, self.facts.opener == Opener::Command);
        let data_dir = config.data_dir.clone();
        let here = needs.here(&data_dir);
        // A larger process must accept no request that the program could not replay.
        if needs.memory_bytes.is_some() && self.facts.memory_bytes > needs.memory_bytes {
            config.memory_bytes = needs.memory_bytes.max(Some(crate::limits::MEMORY_BYTES_MIN));
        }
        if needs.files_in_memory {
            config.files_in_memory.get_or_insert(true);
        }
        if is_command {
            config.value_bytes_max = needs.value_bytes_max;
            config.log.segment_bytes = needs.segment_bytes;
            config.auth = if needs.requires_tokens {
                AuthMode::On
            } else {
                AuthMode::Off
            };
        }
        if let Some(audit) = &needs.audit {
            let continued = match config.audit.clone() {
                Some(of_guest) => audit.complete(of_guest, here),
                None => audit.reach(own.audit.as_ref(), here),
            };
            match continued {
                Ok(audit) => config.audit = Some(audit),
                Err(gap) => self.facts.audit_gap = Some(gap),
            }
        }
        config.standing.key_id.clone_from(&needs.backup.key_id);
        match needs.backup.complete(config.backup.clone(), &own.backup, here) {
            Ok(backup) => config.backup = backup,
            Err(gap) => {
                let has_schedule = needs.backup.interval_ms.is_some() || config.backup.interval.is_some();
                let is_needed =
                    needs.backup.continuous || config.has_archive() || (has_schedule && !is_command);
                self.facts.archive_gap = is_needed.then(|| gap.clone());
                config.standing.backups_gap = Some(gap);
            }
        }
        if is_command {
            // The next start of the program makes a backup that is overdue.
            config.backup.interval = None;
            (config.backup.keep_count, config.backup.keep_days) = (None, None);
            config.backup.continuous |= needs.from_archive && config.standing.backups_gap.is_none();
        }
    }

    /// Follows what the folders of the directory show.
    fn follow_folders(&mut self, own: &Config) {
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
        if self.facts.opener == Opener::Command && backups.iter().any(|name| name == "encrypted.marker") {
            config.backup = BackupConfig {
                continuous: config.backup.continuous,
                encryption_key_file: own.backup.encryption_key_file.clone(),
                encryption_key: own.backup.encryption_key.clone(),
                ..BackupConfig::default()
            };
        }
        // The program may have an archive elsewhere.
        config.standing.keeps_log = self.facts.opener == Opener::Command;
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
        match access::decide(&self.facts) {
            Access::Own => Ok(&self.config),
            Access::Read(refusal) | Access::Neither(refusal) => Err(refusal),
        }
    }

    /// Checks that this process may read the store.
    ///
    /// # Errors
    ///
    /// Why it may not.
    pub fn check_read(&self) -> Result<(), Refusal> {
        match access::decide(&self.facts) {
            Access::Own | Access::Read(_) => Ok(()),
            Access::Neither(refusal) => Err(refusal),
        }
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
    pub fn knows_program(&self) -> bool {
        self.found.needs().is_some()
    }

    /// Returns whether the program is `concord serve`. `None` if no program is recorded.
    pub fn is_on_demand(&self) -> Option<bool> {
        self.found.needs().map(|needs| needs.is_on_demand)
    }

    /// Returns whether a process that owns the directory keeps the program from starting.
    pub fn blocks_program(&self) -> bool {
        self.found.needs().is_some_and(|needs| !needs.is_shared)
    }

    /// Returns the file with the secret of the audit log, if this process continues the log with it.
    pub fn audit_secret_file(&self) -> Option<&Path> {
        self.config.audit.as_ref()?.secret_file.as_deref()
    }

    /// Returns whether the program has an audit log, and whether that records reads.
    pub fn audit(&self) -> Option<bool> {
        match self.found.needs() {
            Some(needs) => needs.audit.as_ref().map(|audit| audit.log_reads),
            None => self.facts.audit_gap.is_some().then_some(false),
        }
    }

    /// Returns the folder of the audit log.
    pub fn audit_dir(&self) -> PathBuf {
        let audit = self.found.needs().and_then(|needs| needs.audit.as_ref());
        let dir = audit.map_or(AuditNeeds::DEFAULT_DIR, |audit| &audit.dir.path);
        self.config.data_dir.join(dir)
    }

    /// Returns the bucket of the program.
    pub fn bucket_url(&self) -> Option<&str> {
        self.found.needs()?.backup.bucket_url()
    }

    /// Returns why this process cannot read the archive of the program.
    pub fn archive_gap(&self) -> Option<&str> {
        let gap = self.config.standing.backups_gap.as_deref();
        gap.filter(|_| self.facts.archive_gap.is_some())
    }
}

/// Returns the setting by which the directory belongs to a member. A program may leave its cluster on purpose.
fn member_by(
    opener: Opener,
    found: &Found,
    last_owner: LastOwner,
    follows_record: bool,
) -> Option<&'static str> {
    let of_last_owner = last_owner.is_member.then_some("peers or cluster.from_archive");
    if opener == Opener::Program {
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

/// Returns whether the program could not use the files that this process creates: they are private to their user.
fn is_other_user(opener: Opener, needs: Option<&Needs>, root: &Path) -> bool {
    let identity = root.join("identity");
    let Some(user) = os::user() else { return false };
    let is_forbidden =
        os::check_writable(&identity).is_err_and(|it| it.kind() == io::ErrorKind::PermissionDenied);
    // On a mount that forces an owner, the files of every user have that one.
    let is_forced = needs.is_some_and(|needs| needs.user == Some(user) && needs.files_user != needs.user);
    let file = needs.map_or(identity, |_| root.join(record::NAME));
    let is_foreign = !is_forced && os::user_of(&file).is_some_and(|owner| owner != user);
    // A platform may give each start of a program another user, with the same group.
    is_forbidden || (is_foreign && (opener != Opener::Program || user == 0))
}

fn names_in(folder: &Path) -> Vec<String> {
    concord_raft::ports::Disk::list(&OsDisk, folder).unwrap_or_default()
}
