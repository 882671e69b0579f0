//! Chooses whether a process owns a directory or only reads it, and says what the user of a reader must know.

use super::Survey;
use crate::lifecycle::directory::{Opener, Refusal, Time, server};

impl Survey {
    /// Returns whether this command is a client of `concord serve`, and so never runs the node itself (ADR 143).
    pub fn needs_server(&self) -> bool {
        if !self.has_store {
            return false;
        }
        let opener = self.opener;
        // A service has clients also in the directory of an application, and `health` speaks for them.
        if opener == Opener::Health && server::is_service(&self.config.data_dir) {
            return true;
        }
        if !self.is_served() {
            return false;
        }
        // Any other command only reads, and must change no file.
        matches!(opener, Opener::Command | Opener::Health | Opener::Browse) || self.is_audited()
    }

    /// Returns whether `concord serve` is the program of the directory.
    fn is_served(&self) -> bool {
        if self.member_by().is_some() {
            return false;
        }
        // A program without `shared` that follows `concord.toml` has the role of the server in the record. It stays the
        // program for commands, because a server would keep it from starting.
        if self.blocks_program() {
            return false;
        }
        match self.recorded_role() {
            Some(role) => role.is_server(),
            // A restored directory without `concord.toml` may be meant for `concord start`, which a server would block.
            None => self.file.exists(),
        }
    }

    /// Makes this command only read, because the server that it needs does not start.
    pub fn read_without_server(&mut self, cause: &str) {
        self.facts.conflict = Some(format!("its server does not start ({cause})"));
    }

    /// Returns the state that this process reads while the directory has no owner. `None`: it becomes the owner.
    ///
    /// # Errors
    ///
    /// Why it can do neither.
    pub fn reads_at(&self) -> Result<Option<Time>, Refusal> {
        let opener = self.opener;
        let time = match opener {
            Opener::Program | Opener::Guest | Opener::Command => return self.to_own().map(|_| None),
            // It may run for days.
            Opener::Follow if self.blocks_program() => Time::Stored,
            _ if (opener == Opener::Browse || self.is_audited()) && self.to_own().is_ok() => return Ok(None),
            Opener::Read { .. } => Time::Present,
            Opener::ReadPast { .. } => Time::Past,
            Opener::Backup { .. } | Opener::Inspect | Opener::Health | Opener::Follow | Opener::Browse => {
                Time::Stored
            }
        };
        self.check_read()?;
        match self.member_by().and(self.to_own().err()) {
            Some(mut refusal) if !opener.accepts_old() => {
                refusal.reason += ". With `--consistency eventual`, `get`, `scan`, `query` and `backup create --to` read \
                                   its data, which may be old";
                Err(refusal)
            }
            Some(_) | None => Ok(Some(time)),
        }
    }

    /// Returns whether the program would record this read in its audit log.
    fn is_audited(&self) -> bool {
        match self.opener {
            Opener::Backup { .. } => self.audit().is_some(),
            Opener::Read { .. } | Opener::ReadPast { .. } | Opener::Follow | Opener::Browse => {
                self.audit() == Some(true)
            }
            Opener::Program | Opener::Guest | Opener::Command | Opener::Inspect | Opener::Health => false,
        }
    }

    /// Returns what the user of a reader must know.
    pub fn reader_notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if let Some(setting) = self.member_by() {
            notes.push(format!(
                "no program runs, and the directory belongs to the member of a cluster ({setting}): its data may be old"
            ));
        }
        if self.opener.follows() {
            notes.push("no program runs: no key and no lease expires until a process writes".to_owned());
        }
        match self.to_own() {
            Err(refusal) if self.opener == Opener::Browse => {
                notes.push(format!(
                    "this process only reads the directory, because {}",
                    refusal.reason
                ));
            }
            Err(refusal) if self.is_audited() => {
                notes.push(format!(
                    "the audit log does not record this read. This process cannot own the directory, because {}",
                    refusal.reason
                ));
            }
            Ok(_) if self.is_audited() => {
                notes.push(
                    "the audit log does not record this read, because its line would keep the program from starting"
                        .to_owned(),
                );
            }
            Ok(_) | Err(_) => {}
        }
        notes
    }
}
