//! Decides whether a process becomes the program of its directory or continues one, and whose memory sets the limit (I34, I35).
//!
//! Not here: the backups and the audit log (`settings`).

use super::Survey;
use crate::configuration::config::{AuthMode, Config};
use crate::lifecycle::directory::Role;
use crate::lifecycle::directory::recorded::{ProgramSettings, Source};
use crate::limits::MEMORY_BYTES_MIN;

impl Survey {
    /// Returns the program of the directory: an application, or else the server with the present `concord.toml`.
    pub(super) fn program(&self) -> Option<&ProgramSettings> {
        self.application()
            .or(self.file.settings())
            .or(self.found.program())
    }

    /// Returns the recorded program, unless that is the server.
    fn application(&self) -> Option<&ProgramSettings> {
        self.found
            .program()
            .filter(|program| program.role() != Role::Server)
    }

    pub(super) fn choose_program(&mut self, own: &Config) {
        let role = self.facts.role;
        // A stand-in that creates the store has no program to stand in for, so it starts as one.
        let stands_in = role.stands_in() && (self.has_store || role != Role::StandIn);
        let continued = self.continued(own, stands_in).cloned();
        let is_program = !stands_in && continued.is_none();
        let is_of_file = role.is_server() && own.is_of_file();
        if stands_in {
            self.stand_in(own, is_of_file);
        }
        // A server in the directory of an application keeps the machine version, because that may have an older release.
        if role.is_server() && !is_program && self.application().is_some() {
            self.config.keeps_machine_version = true;
        }
        self.choice.memory_source = self.memory_source(own);
        // The recorded memory is that of the file, which this process cannot read.
        let lacks_memory = self.choice.memory_source == Source::File && self.file.error().is_some();
        if !is_of_file && (!is_program || lacks_memory) {
            self.follow_memory();
        }
        // I35: only a setting or an application changes the limit, and only in a process that has this memory.
        let stated_bytes = self.memory_of_file();
        let sets_limit = stated_bytes.is_some() || (is_program && !role.is_server() && !lacks_memory);
        self.config.memory_bytes = stated_bytes.or(self.config.memory_bytes);
        let run_mode = &mut self.config.run_mode;
        run_mode.role = Some(role);
        run_mode.stands_in = stands_in;
        run_mode.keeps_capacity = !sets_limit;
        // A guest that takes over may hold leases itself. The start looks for all other holders.
        run_mode.counts_downtime = !self.facts.is_takeover;
        self.choice.continued = continued;
        self.choice.declares = own.declares();
        self.choice.file_id = own.settings_id.clone().or(self.file.id.clone());
    }

    /// Returns the program that this process continues. `None`: it becomes the program, or none is known.
    fn continued(&self, own: &Config, stands_in: bool) -> Option<&ProgramSettings> {
        let program = self.program()?;
        if stands_in {
            return Some(program);
        }
        if self.facts.is_takeover {
            // This guest declares what the last program did not. That program could not hand over while it ran.
            let is_first = own.declares() && !self.application().is_some_and(ProgramSettings::declares);
            return (self.facts.role.is_server() || !is_first).then_some(program);
        }
        if self.facts.role.is_server() || own.declares() {
            return None;
        }
        // Deleting the file ends the declaration of the server.
        let is_in_force = program.declares() && (program.role() != Role::Server || self.file.exists());
        (is_in_force || self.file.settings().is_some()).then_some(program)
    }

    /// Of its own settings, a stand-in keeps only those that do not concern the directory. The server keeps those of the file.
    fn stand_in(&mut self, own: &Config, is_of_file: bool) {
        if !is_of_file {
            let mut config = Config::at(&self.config.data_dir).shared();
            config.request_timeout = own.request_timeout;
            config.own_thread = own.own_thread;
            config.memory_bytes = own.memory_bytes;
            config.temporary.clone_from(&own.temporary);
            config.keeps_machine_version = true;
            if let Some(program) = self.program() {
                config.value_bytes_max = program.value_bytes_max;
                config.log.segment_bytes = program.segment_bytes;
                if program.requires_tokens {
                    config.auth = AuthMode::On;
                    config.run_mode.inherits_auth = true;
                }
            }
            self.config = config;
        }
        self.config.allow_new_cluster = Some(false);
        self.config.replace_damaged = false;
    }

    /// Returns whether the memory of an application comes before the one that `concord.toml` states.
    fn memory_source(&self, own: &Config) -> Source {
        if self.facts.role == Role::Application && own.declares_more_than_mode() {
            return Source::Start;
        }
        let recorded = self
            .application()
            .map(|program| program.sources(self.file.settings()));
        recorded.unwrap_or_default().memory
    }

    /// Returns the memory that `concord.toml` states, if no application comes first and this process has it.
    fn memory_of_file(&self) -> Option<u64> {
        if self.choice.memory_source == Source::Start && !self.facts.role.is_server() {
            return None;
        }
        let stated = self.file.config()?.memory_bytes?;
        self.facts
            .memory_bytes
            .is_none_or(|own| own >= stated)
            .then_some(stated)
    }

    fn follow_memory(&mut self) {
        let of_program = self.program().and_then(|program| program.memory_bytes);
        // A larger process must accept no request that the program could not replay.
        if let Some(bytes) = of_program.or(self.facts.program_memory_bytes)
            && self.facts.memory_bytes > Some(bytes)
        {
            self.config.memory_bytes = Some(bytes.max(MEMORY_BYTES_MIN));
        }
        if self.program().is_some_and(|program| program.files_in_memory) {
            self.config.files_in_memory.get_or_insert(true);
        }
    }
}
