//! Compares the settings with which a node runs with all that its directory declares. What differs is never silent (I34).

use std::path::PathBuf;
use std::sync::Arc;

use super::SettingsFile;
use super::copy::copy_of;
use super::declared::{Declarations, GuestDeclaration, has_file, settings_id};
use super::manifest::{Found, absolute, root_of};
use super::needs::Needs;
use super::server::ServerRecord;
use crate::configuration::config::Config;
use crate::lifecycle::local::LocalNode;
use crate::lifecycle::local::directory_facts::Problem;

const RESTART: &str = "run `concord serve --restart` on the directory. Clients keep their locks";

/// The settings of a node.
#[derive(Clone, Debug)]
pub(super) struct Applied {
    data_dir: PathBuf,
    /// `None`: the node only reads, and so applies nothing.
    settings: Option<Needs>,
    settings_id: Option<String>,
    /// What kind of process runs the node.
    owner: &'static str,
    /// Whether the process is `concord start` with `concord.toml` as its own file, which it reads again on SIGHUP.
    reloads: bool,
    is_server: bool,
}

impl Applied {
    pub(super) fn new(config: &Config, settings: Option<Needs>) -> Self {
        let owner = match (config.is_on_demand, config.standing.opener.is_command()) {
            (true, _) => "`concord serve`",
            (false, true) => "a command or a stand-in",
            (false, false) if config.standing.has_own_declaration => "a program with other settings",
            (false, false) => "a program with default settings",
        };
        Self {
            data_dir: absolute(&config.data_dir),
            settings,
            settings_id: config.standing.settings_id.clone(),
            owner,
            reloads: config.is_of_file() && !config.is_on_demand,
            is_server: config.is_on_demand,
        }
    }

    /// Lets the health check of `node` ask for the problems.
    pub(super) fn show_to(self, node: &LocalNode) {
        let problems = &node.running().problems;
        problems.get_or_init(|| Arc::new(move || self.problems()));
    }

    /// Returns what does not apply. `None` if only the owner has a say in the directory. Blocks.
    pub(super) fn problems(&self) -> Option<Vec<Problem>> {
        let declared = Declarations::of(&self.data_dir, &Found::read(&root_of(&self.data_dir)), None);
        let (guests, server) = (
            GuestDeclaration::all(&self.data_dir),
            ServerRecord::running(&self.data_dir),
        );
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
        problems.extend(self.unloaded_file());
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

    fn unloaded_file(&self) -> Option<Problem> {
        let present = settings_id(&self.data_dir);
        let is_unreadable = present.is_none() && has_file(&self.data_dir);
        if self.settings.is_none() || self.reloads || is_unreadable || present == self.settings_id {
            return None;
        }
        let advice = "run `concord serve --restart` on the directory, and then restart the owner";
        Some(Problem {
            lacks_safeguard: false,
            message: format!(
                "the owner has not loaded the present {}: process {}, which is {}",
                SettingsFile::NAME,
                std::process::id(),
                self.owner
            ),
            advice: if self.is_server { RESTART } else { advice }.to_owned(),
        })
    }
}

fn unloaded_program(server: &ServerRecord) -> Option<Problem> {
    server.has_new_program.then(|| Problem {
        lacks_safeguard: false,
        message: format!(
            "the server has not loaded the installed program: {} has changed since its start",
            server.program
        ),
        advice: RESTART.to_owned(),
    })
}

/// Returns the safeguards in the settings of a guest that its owner lacks. `None` until an owner has recorded its own.
/// Blocks.
pub fn lacking_safeguards(config: &Config) -> Option<Vec<&'static str>> {
    let data_dir = absolute(&config.data_dir);
    let found = Found::read(&root_of(&data_dir));
    Some(Needs::without_node(config).lacked_by(found.needs()?))
}
