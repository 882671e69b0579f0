//! Compares the settings with which a node runs with all that its directory declares. What differs is never silent (I34).

use std::path::PathBuf;
use std::sync::Arc;

use concord_core::version::MachineVersion;

use super::Role;
use super::backup_folder::BackupFolder;
use super::choice::Choice;
use super::copy::of_original;
use super::guests::GuestDeclaration;
use super::manifest::{Found, absolute, root_of};
use super::recorded::{Group, ProgramSettings, Source};
use super::rule::Outcome;
use super::server::ServerRecord;
use super::settings_file::{SETTINGS_FILE, SettingsFile};
use crate::configuration::config::Config;
use crate::lifecycle::local::LocalNode;
use crate::lifecycle::local::directory_facts::Problem;

const RESTART: &str = "run `concord serve --restart` on the directory. Clients keep their locks";
const ONE_SOURCE: &str = "remove them from the file. Or remove them from the application, and start that once with \
                          CONCORD_DECLARED=true or `Config::declared()`";
const UPGRADE: &str = "upgrade all clients, make a backup, and run `concord serve --restart` on the directory. Clients keep \
                       their locks. There is no way back: an earlier release cannot open an upgraded store";

/// The settings of a node.
#[derive(Clone, Debug)]
pub(super) struct Applied {
    data_dir: PathBuf,
    choice: Choice,
    /// Why the node makes no backups.
    backups_gap: Option<String>,
    backup_folder: Option<Arc<BackupFolder>>,
    role: Role,
    /// Whether the node only reads, and so applies nothing.
    only_reads: bool,
    /// Whether the process is `concord start` with `concord.toml` as its own file, which it reads again on SIGHUP.
    reloads: bool,
}

impl Applied {
    pub(super) fn new(config: &Config, choice: Choice, backup_folder: Option<Arc<BackupFolder>>) -> Self {
        let role = config.role();
        Self {
            data_dir: absolute(&config.data_dir),
            choice,
            backups_gap: config.run_mode.backups_gap.clone(),
            backup_folder,
            role,
            only_reads: config.run_mode.only_reads,
            reloads: config.is_of_file() && !role.is_server(),
        }
    }

    /// Returns the process that runs the node, in words.
    fn owner(&self) -> String {
        let kind = match self.role {
            Role::Server | Role::ServerStandIn => "`concord serve`",
            Role::StandIn | Role::Command => "a command or a stand-in",
            Role::Application if self.choice.declares => "a program with other settings",
            Role::Application => "a program with default settings",
        };
        format!("process {}, which is {kind}", std::process::id())
    }

    /// Lets the health check of `node` ask for the problems, and for the server.
    pub(super) fn show_to(self, node: &LocalNode) {
        let data_dir = self.data_dir.clone();
        let is_plain_server = move || {
            let server = ServerRecord::running(&data_dir);
            server.is_some_and(|server| !server.is_service && server.process == std::process::id())
        };
        let running = node.running();
        running.is_plain_server.get_or_init(|| Arc::new(is_plain_server));
        let problems = &running.problems;
        problems.get_or_init(|| Arc::new(move |version| self.problems(Some(version))));
    }

    /// Returns what does not apply. `None` if only the owner has a say in the directory. `version` is that of the store,
    /// once it has settled. Blocks.
    pub(super) fn problems(&self, version: Option<MachineVersion>) -> Option<Vec<Problem>> {
        let found = Found::read(&root_of(&self.data_dir));
        let file = SettingsFile::read(&self.data_dir);
        let guests = GuestDeclaration::all(&self.data_dir);
        let server = ServerRecord::running(&self.data_dir);
        let has_new_program = server.as_ref().is_some_and(|server| server.has_new_program);
        let may_upgrade = has_new_program || version.is_some_and(|version| version < MachineVersion::NEWEST);
        let restart = match self.role.is_server() {
            true if may_upgrade => UPGRADE,
            true => RESTART,
            false => "restart the owner",
        };
        let decision = &self.choice.decision;
        let mut problems = Vec::new();
        problems.extend(self.gap(&decision.backups, self.backups_gap.as_deref()));
        problems.extend(self.gap(&decision.audit, self.choice.audit_gap.as_deref()));
        problems.extend(self.backup_folder.as_deref().and_then(BackupFolder::problem));
        problems.extend(ignored(&decision.backups));
        problems.extend(ignored(&decision.audit));
        if !self.reloads {
            problems.extend(self.problems_of_file(&file, restart));
        }
        if let Some(program) = found.program().filter(|_| !self.only_reads) {
            problems.extend(guests.iter().filter_map(|guest| self.lack(guest, program)));
        }
        // In the directory of an application, that application raises the version.
        if self.role.is_server()
            && found
                .program()
                .is_none_or(|program| program.role() == Role::Server)
        {
            problems.extend(version.and_then(old_version));
        }
        problems.extend(server.as_ref().and_then(unloaded_program));
        let has_subject = file.exists() || server.is_some() || !guests.is_empty();
        (has_subject || !problems.is_empty()).then_some(problems)
    }

    /// Returns why the node runs without a group. A reader reports only what no owner could use either.
    fn gap<G: Group>(&self, outcome: &Outcome<G>, gap: Option<&str>) -> Option<Problem> {
        let (message, advice) = match self.only_reads {
            true => (
                format!("the settings of {} cannot apply", G::NAME),
                of_original(outcome.of_original.as_ref()?),
            ),
            false => (
                format!("the owner runs without {}: {}", G::NAME, self.owner()),
                gap?.to_owned(),
            ),
        };
        Some(Problem {
            lacks_safeguard: true,
            message,
            advice,
        })
    }

    fn problems_of_file(&self, file: &SettingsFile, restart: &str) -> Vec<Problem> {
        if let Some(error) = file.error() {
            return vec![Problem {
                lacks_safeguard: true,
                message: format!(
                    "{SETTINGS_FILE} cannot be loaded, so no edit applies and no server can start: {error}"
                ),
                advice: "correct the file, and let the user of the data directory read it".to_owned(),
            }];
        }
        let decision = &self.choice.decision;
        let mut problems = Vec::new();
        if let Some(settings) = file.settings() {
            problems.extend(unapplied(settings.backups(), &decision.backups, restart));
            problems.extend(unapplied(settings.audit.as_ref(), &decision.audit, restart));
        }
        if !self.only_reads && file.id != self.choice.file_id {
            problems.push(Problem {
                lacks_safeguard: false,
                message: format!(
                    "the owner has not loaded the present {SETTINGS_FILE}: {}",
                    self.owner()
                ),
                advice: restart.to_owned(),
            });
        }
        problems
    }

    fn lack(&self, guest: &GuestDeclaration, program: &ProgramSettings) -> Option<Problem> {
        let lacked = guest.settings.lacked_by(program);
        (!lacked.is_empty()).then(|| Problem {
            lacks_safeguard: true,
            message: format!(
                "the guest with process {} declares {}, but the owner runs without that: {}",
                guest.process,
                lacked.join(", "),
                self.owner()
            ),
            advice: "give both the same settings, folders and secrets, and restart the owner".to_owned(),
        })
    }
}

/// Returns the problem of a group of the file that is not the one in use.
fn unapplied<G: Group>(of_file: Option<&G>, outcome: &Outcome<G>, restart: &str) -> Option<Problem> {
    let of_file = of_file?;
    if outcome.group.as_ref().is_some_and(|group| group.is_same(of_file)) {
        return None;
    }
    let (cause, advice) = match outcome.origin.source {
        Source::File => ("the owner has started before that edit", restart),
        Source::Start => ("a start has stated other ones", ONE_SOURCE),
    };
    Some(Problem {
        lacks_safeguard: true,
        message: format!(
            "the settings of {} in {SETTINGS_FILE} do not apply, because {cause}",
            G::NAME
        ),
        advice: advice.to_owned(),
    })
}

/// Returns the problem of a process that continues a group, although it has other values.
fn ignored<G: Group>(outcome: &Outcome<G>) -> Option<Problem> {
    (!outcome.ignored.is_empty()).then(|| Problem {
        lacks_safeguard: false,
        message: format!(
            "the owner continues {} of the directory, and ignores its own {}",
            G::NAME,
            outcome.ignored.join(", ")
        ),
        advice: "remove or update these settings of the owner".to_owned(),
    })
}

/// I35: a server that a client has started keeps the machine version.
fn old_version(version: MachineVersion) -> Option<Problem> {
    let newest = MachineVersion::NEWEST;
    (version < newest).then(|| Problem {
        lacks_safeguard: false,
        message: format!(
            "the store has machine version {version}, and lacks the features of version {newest}"
        ),
        advice: UPGRADE.to_owned(),
    })
}

fn unloaded_program(server: &ServerRecord) -> Option<Problem> {
    server.has_new_program.then(|| Problem {
        lacks_safeguard: false,
        message: format!(
            "the server has not loaded the installed program: {} has changed since its start",
            server.program
        ),
        advice: UPGRADE.to_owned(),
    })
}

/// Returns the safeguards in the settings of a guest that its owner lacks. `None` until an owner has recorded its own.
/// Blocks.
pub fn lacking_safeguards(config: &Config) -> Option<Vec<&'static str>> {
    let data_dir = absolute(&config.data_dir);
    let found = Found::read(&root_of(&data_dir));
    Some(ProgramSettings::of(config).lacked_by(found.program()?))
}
