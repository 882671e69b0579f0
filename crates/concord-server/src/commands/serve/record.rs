//! What this server says about itself in `http.json`: its program and its memory. Clients and commands compare them.

use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use concord_cli::{CliError, DirectorySettings, ServeArgs};
use concord_core::version::MachineVersion;
use concord_kv::Concord;
use concord_kv::interface::directory::HeldFile;
use concord_kv::interface::directory::server::ServerRecord;
use concord_kv::interface::{random, store_capacity};
use concord_raft::os::usable_memory_bytes;

use super::directory::HERE;

/// The record of this process. Dropping it removes the file.
#[derive(Debug)]
pub(super) struct Record {
    program: PathBuf,
    own: ServerRecord,
    file: Option<HeldFile>,
    /// What was last written, or has failed to be.
    written: Option<ServerRecord>,
}

impl Record {
    pub(super) fn new(args: &ServeArgs) -> Result<Self, CliError> {
        let program =
            std::env::current_exe().map_err(|error| CliError::io("cannot find this program", error))?;
        let mut own = ServerRecord::default();
        // Exact in a JSON number.
        own.start = u64::from_le_bytes(*random()?) >> 11;
        own.process = std::process::id();
        env!("CARGO_PKG_VERSION").clone_into(&mut own.release);
        own.program = program.to_string_lossy().into_owned();
        own.program_stamp = stamp_of(&program);
        own.memory_bytes = usable_memory_bytes();
        own.is_detached = args.detached;
        own.is_service = args.service;
        own.upgrades_to = Some(if upgrades(args) {
            MachineVersion::NEWEST.get()
        } else {
            0
        });
        Ok(Self {
            program,
            own,
            file: None,
            written: None,
        })
    }

    pub(super) const fn start(&self) -> u64 {
        self.own.start
    }

    /// Removes the file, and returns the path by which this process has started.
    pub(super) fn into_program(self) -> PathBuf {
        self.program
    }

    /// Writes the record if it has changed.
    pub(super) fn refresh(&mut self, concord: &Concord, settings: &DirectorySettings) {
        self.own.metrics_listen = settings.metrics_address().map(str::to_owned);
        self.own.has_new_program = stamp_of(&self.program) != self.own.program_stamp;
        let node = concord.running_node();
        self.own.has_node = node.is_some();
        let raised_from = node.as_ref().and_then(|node| node.service().node().raised_from());
        self.own.raised_from = raised_from.map(MachineVersion::get).or(self.own.raised_from);
        let limit = node.and_then(|node| node.service().node().published().view.size().limit_bytes);
        self.own.lacks_memory = self
            .own
            .memory_bytes
            .is_some_and(|own| match settings.config.memory_bytes {
                Some(stated) => stated > own,
                None => limit.is_some_and(|limit| is_far_more(limit, store_capacity(own))),
            });
        if self.written.as_ref() == Some(&self.own) {
            return;
        }
        self.written = Some(self.own.clone());
        // A full disk must not keep clients from deleting keys.
        if let Err(error) = self.own.publish(Path::new(HERE), &mut self.file) {
            tracing::warn!(%error, "cannot write the record of this server");
        }
    }

    pub(super) fn replaces(&self, running: &ServerRecord) -> bool {
        replaces(&self.own, running)
    }

    pub(super) const fn is_service(&self) -> bool {
        self.own.is_service
    }

    pub(super) const fn is_detached(&self) -> bool {
        self.own.is_detached
    }

    pub(super) const fn has_new_program(&self) -> bool {
        self.own.has_new_program
    }

    /// Returns the path by which this process has started.
    pub(super) fn program(&self) -> &Path {
        &self.program
    }
}

/// I35: returns whether this server raises the machine version. Only an operator starts such a server, and no client.
pub(super) const fn upgrades(args: &ServeArgs) -> bool {
    args.restart || args.service
}

/// I35: returns whether a server that starts takes the place of the one that runs.
fn replaces(own: &ServerRecord, running: &ServerRecord) -> bool {
    if running.is_service {
        return false;
    }
    if own.is_service {
        return true;
    }
    // A server in the foreground stays, because its terminal or its supervisor would lose it.
    if !running.is_detached {
        return false;
    }
    let order = numbers_of(&own.release).cmp(&numbers_of(&running.release));
    // `--restart` replaces a server that could not become this release by itself, or that a client has started meanwhile.
    if own.upgrades_to > Some(0) {
        return order.is_gt() || (order.is_eq() && own.upgrades_to > running.upgrades_to);
    }
    // A client changes no release. It only brings the memory that the store needs.
    let memories = own.memory_bytes.zip(running.memory_bytes);
    order.is_eq() && running.lacks_memory && memories.is_some_and(|(own, other)| is_far_more(own, other))
}

fn numbers_of(release: &str) -> Vec<u64> {
    let parts = release.split(['.', '-']);
    parts.map_while(|part| part.parse().ok()).collect()
}

/// A small difference is not worth a restart.
const fn is_far_more(bytes: u64, than_bytes: u64) -> bool {
    bytes > than_bytes.saturating_add(than_bytes / 8)
}

fn stamp_of(program: &Path) -> Option<(u64, u64)> {
    let file = program.metadata().ok()?;
    Some((
        file.len(),
        file.modified().ok()?.duration_since(UNIX_EPOCH).ok()?.as_secs(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i35_only_a_restart_more_memory_or_a_service_replaces_a_server() {
        let server = |release: &str, memory_mib: u64, kind: &str| {
            let mut record = ServerRecord::default();
            (record.release, record.memory_bytes) = (release.to_owned(), Some(memory_mib << 20));
            record.lacks_memory = kind == "small";
            record.is_detached = ["client", "small", "restart"].contains(&kind);
            record.is_service = kind == "service";
            record.upgrades_to = Some(u8::from(["restart", "service"].contains(&kind)));
            record
        };
        for (own, running, expected) in [
            (("0.10.0", 256, "client"), ("0.9.1", 999, "client"), false),
            (("0.10.0", 999, "client"), ("0.9.1", 256, "small"), false),
            (("0.10.0", 256, "restart"), ("0.9.1", 256, "restart"), true),
            (("0.9.1", 256, "restart"), ("0.9.1", 256, "client"), true),
            (("0.9.1", 256, "restart"), ("0.9.1", 256, "restart"), false),
            (("0.9.1", 256, "restart"), ("0.10.0", 256, "client"), false),
            (("0.10.0", 256, "restart"), ("0.9.1", 256, "foreground"), false),
            (("0.9.1", 999, "client"), ("0.10.0", 256, "small"), false),
            (("0.9.1", 999, "client"), ("0.9.1", 256, "small"), true),
            (("0.9.1", 260, "client"), ("0.9.1", 256, "small"), false),
            (("0.9.1", 999, "client"), ("0.9.1", 256, "client"), false),
            (("0.10.0", 999, "client"), ("0.9.1", 256, "foreground"), false),
            (("0.10.0", 999, "client"), ("0.9.1", 256, "service"), false),
            (("0.9.1", 256, "service"), ("0.9.1", 999, "client"), true),
            (("0.10.0", 256, "service"), ("0.9.1", 256, "service"), false),
        ] {
            let found = replaces(
                &server(own.0, own.1, own.2),
                &server(running.0, running.1, running.2),
            );
            assert_eq!(found, expected, "{own:?} beside {running:?}");
        }
    }
}
