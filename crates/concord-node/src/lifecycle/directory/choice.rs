//! What a survey has chosen for an owner, and what that owner records and logs of it (I34).
//!
//! The record has what users have stated, and not what runs. So a group whose folder or key is missing stays recorded.

use std::path::Path;

use super::recorded::{Folder, Group, Origin, ProgramSettings, Source, Sources};
use super::rule::{Decision, Outcome};
use super::settings_file::SETTINGS_FILE;
use crate::configuration::config::Config;

#[derive(Clone, Debug, Default)]
pub(super) struct Choice {
    pub(super) decision: Decision,
    /// Why the node runs without its audit log.
    pub(super) audit_gap: Option<String>,
    /// The program that the process continues. `None`: it becomes the program, or none is known.
    pub(super) continued: Option<ProgramSettings>,
    /// Whether the process has come with a declaration.
    pub(super) declares: bool,
    pub(super) memory_source: Source,
    /// The id of the text of `concord.toml` that the settings take into account.
    pub(super) file_id: Option<String>,
}

impl Choice {
    /// Returns the program to record after `earlier`. `config` are the settings of the node, and `key_id` is its key. Blocks.
    pub(super) fn program(
        &self,
        config: &Config,
        key_id: Option<String>,
        earlier: Option<&ProgramSettings>,
        data_dir: &Path,
    ) -> Option<ProgramSettings> {
        let stands_in = config.run_mode.stands_in;
        let mut program = match stands_in {
            true => earlier?.clone(),
            false => self.own(config, earlier),
        };
        let Decision { audit, backups, .. } = &self.decision;
        program.audit.clone_from(&audit.group);
        program.backup = backups.group.clone().unwrap_or_default();
        // Only the node has read a key from a pipe.
        if !stands_in && config.run_mode.backups_gap.is_none() {
            program.backup.key_id = key_id;
        }
        // The record of a copy stays that of its original while it has one of its locations, so that a move can be accepted.
        if let Some(earlier) = earlier
            && (audit.of_original.is_some() || backups.of_original.is_some())
        {
            program.data_dir.clone_from(&earlier.data_dir);
        }
        let copy = (!program.is_of(data_dir)).then(|| Folder::at(data_dir));
        program.set_sources(Sources {
            audit: origin_of(audit, copy.as_ref()),
            backup: origin_of(backups, copy.as_ref()),
            memory: self.memory_source,
        });
        program.measure_unused(data_dir);
        Some(program)
    }

    fn own(&self, config: &Config, earlier: Option<&ProgramSettings>) -> ProgramSettings {
        let mut own = ProgramSettings::of(config);
        own.is_declared = self.declares;
        if let Some(program) = &self.continued {
            own.continue_as(program);
        }
        if config.run_mode.keeps_capacity {
            own.memory_bytes = earlier
                .and_then(|earlier| earlier.memory_bytes)
                .or(own.memory_bytes);
        }
        own
    }

    /// Logs the groups that the process has not stated itself.
    pub(super) fn log_continued(&self) {
        log_continued(&self.decision.backups);
        log_continued(&self.decision.audit);
    }
}

fn origin_of<G>(outcome: &Outcome<G>, copy: Option<&Folder>) -> Origin {
    let mut origin = outcome.origin.clone();
    if outcome.of_original.is_none() {
        origin.data_dir = copy.cloned();
    }
    origin
}

fn log_continued<G: Group>(outcome: &Outcome<G>) {
    let Some(group) = outcome.group.as_ref().filter(|_| !outcome.is_stated) else {
        return;
    };
    let source = match outcome.origin.source {
        Source::Start => "an earlier start",
        Source::File => SETTINGS_FILE,
    };
    let settings = group.settings().into_iter();
    let settings: Vec<_> = settings
        .map(|it| format!("{} = {}", it.name, it.value.text()))
        .collect();
    tracing::info!("continuing {} of {source}: {}", G::NAME, settings.join(", "));
}
