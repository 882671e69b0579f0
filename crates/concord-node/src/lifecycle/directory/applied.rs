//! Compares the settings with which a node runs with all that its directory declares. What differs is never silent (I34).

use std::path::PathBuf;
use std::sync::Arc;

use concord_core::version::MachineVersion;

use super::backup_folder::BackupFolder;
use super::copy::copy_of;
use super::declared::{Declarations, GuestDeclaration, has_file, settings_id};
use super::manifest::{Found, absolute, root_of};
use super::needs::Needs;
use super::server::ServerRecord;
use super::{Role, SettingsFile};
use crate::configuration::config::Config;
use crate::lifecycle::local::LocalNode;
use crate::lifecycle::local::directory_facts::Problem;

const RESTART: &str = "run `concord serve --restart` on the directory. Clients keep their locks";
const UPGRADE: &str = "upgrade all clients, make a backup, and run `concord serve --restart` on the directory. Clients keep \
                       their locks. There is no way back: an earlier release cannot open an upgraded store";

/// The settings of a node.
#[derive(Clone, Debug)]
pub(super) struct Applied {
    data_dir: PathBuf,
    /// `None`: the node only reads, and so applies nothing.
    settings: Option<Needs>,
    settings_id: Option<String>,
    backup_folder: Option<Arc<BackupFolder>>,
    role: Role,
    /// What kind of process runs the node, in words.
    owner: &'static str,
    /// Whether the process is `concord start` with `concord.toml` as its own file, which it reads again on SIGHUP.
    reloads: bool,
}

impl Applied {
    pub(super) fn new(
        config: &Config,
        settings: Option<Needs>,
        backup_folder: Option<Arc<BackupFolder>>,
    ) -> Self {
        let role = config.role();
        let owner = match role {
            Role::Server | Role::ServerGuest | Role::ServerStandIn => "`concord serve`",
            Role::StandIn | Role::Command => "a command or a stand-in",
            Role::Application | Role::Guest if config.is_declared => "a program with other settings",
            Role::Application | Role::Guest => "a program with default settings",
        };
        Self {
            data_dir: absolute(&config.data_dir),
            settings,
            settings_id: config.run_mode.settings_id.clone(),
            backup_folder,
            role,
            owner,
            reloads: config.is_of_file() && !role.is_server(),
        }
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
        let declared = Declarations::of(&self.data_dir, &Found::read(&root_of(&self.data_dir)), None);
        let guests = GuestDeclaration::all(&self.data_dir);
        let server = ServerRecord::running(&self.data_dir);
        let of_guests = guests.iter().map(|guest| {
            (
                format!("the guest with process {}", guest.process),
                &guest.settings,
            )
        });
        let sources = declared.named().map(|(source, needs)| (source.to_owned(), needs));
        let mut problems: Vec<_> = sources
            .chain(of_guests)
            .filter_map(|(source, needs)| self.lack(&source, needs))
            .collect();
        problems.extend(self.backup_folder.as_deref().and_then(BackupFolder::problem));
        let has_new_program = server.as_ref().is_some_and(|server| server.has_new_program);
        let may_upgrade = has_new_program || version.is_some_and(|version| version < MachineVersion::NEWEST);
        problems.extend(self.unloaded_file(may_upgrade));
        // In the directory of an application, that application raises the version.
        if self.role.is_server() && declared.other_program().is_none() {
            problems.extend(version.and_then(old_version));
        }
        problems.extend(server.as_ref().and_then(unloaded_program));
        let has_subject = has_file(&self.data_dir) || server.is_some() || !guests.is_empty();
        (has_subject || !problems.is_empty()).then_some(problems)
    }

    fn lack(&self, source: &str, needs: &Needs) -> Option<Problem> {
        let copy = copy_of(needs, &self.data_dir);
        let message = match &self.settings {
            None => copy
                .as_ref()
                .map(|_| format!("the settings of {source} cannot apply"))?,
            Some(own) => format!(
                "{source} declares {}, but the owner runs without that: process {}, which is {}",
                Some(needs.lacked_by(own)).filter(|it| !it.is_empty())?.join(", "),
                std::process::id(),
                self.owner
            ),
        };
        let advice = "give both the same settings, folders and secrets, and restart the owner";
        Some(Problem {
            lacks_safeguard: true,
            message,
            advice: copy.unwrap_or_else(|| advice.to_owned()),
        })
    }

    /// `may_upgrade`: the restart that loads the file may also raise the machine version.
    fn unloaded_file(&self, may_upgrade: bool) -> Option<Problem> {
        let present = settings_id(&self.data_dir);
        let is_unreadable = present.is_none() && has_file(&self.data_dir);
        if is_unreadable && self.role.is_server() {
            return Some(Problem {
                lacks_safeguard: true,
                message: format!(
                    "the server cannot read {}, so no next one can start",
                    SettingsFile::NAME
                ),
                advice: "let the user of the data directory read that file".to_owned(),
            });
        }
        if self.settings.is_none() || self.reloads || is_unreadable || present == self.settings_id {
            return None;
        }
        let advice = match self.role {
            Role::Server | Role::ServerGuest | Role::ServerStandIn if may_upgrade => UPGRADE,
            Role::Server | Role::ServerGuest | Role::ServerStandIn => RESTART,
            Role::Application | Role::Guest | Role::StandIn | Role::Command => {
                "run `concord serve --restart` on the directory, and then restart the owner"
            }
        };
        Some(Problem {
            lacks_safeguard: false,
            message: format!(
                "the owner has not loaded the present {}: process {}, which is {}",
                SettingsFile::NAME,
                std::process::id(),
                self.owner
            ),
            advice: advice.to_owned(),
        })
    }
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
    Some(Needs::without_node(config).lacked_by(found.needs()?))
}
