//! Translates the flags of etcd into the settings of Concord. It reads no file and changes nothing.

mod listeners;
mod security;
mod start_mode;

use std::collections::BTreeMap;
use std::time::Duration;

use concord_core::limits::STORE_BYTES_MIN;
use concord_input::value::items;
use concord_kv::config::Founder;

pub(super) use self::listeners::flagged_peer_urls;
pub(super) use self::security::{CLIENTS, PEERS, Port};
use super::flags::{Flags, Value};
use super::values::{Url, duration, millis, number};
use crate::config::Overrides;

/// The source of the settings that no flag gives.
const IMPLIED: &str = "the defaults of etcd";

/// The settings under the name `etcd`, unless a `CONCORD_*` variable changes them.
const DEFAULTS: [(&str, &str); 10] = [
    ("auth.shared_leases", "true"),
    ("http.enabled", "false"),
    ("etcd.key_bytes_max", "2MiB"),
    ("logging.format", "json"),
    ("cluster.keep_history", "all"),
    ("metrics.public", "true"),
    ("etcd.members_public", "true"),
    ("peers.secret_required", "false"),
    ("peers.learner", "true"),
    ("peers.members_only", "true"),
];

/// The largest value of `etcd.request_bytes_max`.
const REQUEST_BYTES_MAX: u64 = 32 << 20;

/// The settings that the flags stand for.
#[derive(Debug)]
pub(super) struct Translation {
    pub(super) defaults: Overrides,
    pub(super) overrides: Overrides,
    /// The id of the node if it has no data yet, or why it cannot start then. `None`: it chooses one.
    pub(super) first_id: Result<Option<u64>, String>,
    /// What the life cycle must know of a first member.
    pub(super) founder: Option<Founder>,
    /// Sentences for the log.
    pub(super) notes: Vec<String>,
}

/// Returns the settings, or all errors in one line.
pub(super) fn translate(flags: &Flags) -> Result<Translation, String> {
    match as_far_as_possible(flags) {
        (translation, errors) if errors.is_empty() => Ok(translation),
        (_, errors) => Err(errors.join("; ")),
    }
}

/// Returns the quota of the flags. `None`: they give no valid one, or turn it off.
pub(super) fn quota(flags: &Flags) -> Option<u64> {
    number(flags.get("quota-backend-bytes")?)
        .ok()
        .filter(|bytes| *bytes > 0)
}

/// Returns the limit of the store that holds what fits a quota of etcd. Concord counts a quarter more than the bytes of
/// a value, and up to twice the bytes of etcd for small keys with leases.
pub(super) fn store_limit(quota: u64) -> u64 {
    quota.saturating_mul(2).clamp(STORE_BYTES_MIN, 1 << 60)
}

/// Returns the settings of the valid flags, and the errors of the others.
pub(super) fn as_far_as_possible(flags: &Flags) -> (Translation, Vec<String>) {
    let mut out = Translation {
        defaults: Overrides::new(),
        overrides: Overrides::new(),
        first_id: Ok(None),
        founder: None,
        notes: flags.notes.clone(),
    };
    let lacks_peers =
        listeners::peer_listeners(flags).is_ok_and(|urls| urls.first().is_some_and(Url::is_file));
    for (key, text) in DEFAULTS {
        if !(lacks_peers && key.starts_with("peers.")) {
            out.imply(key, text);
        }
    }
    let name = flags.text("name").unwrap_or("default");
    out.imply("etcd.name", name);
    out.imply("data_dir", &format!("{name}.etcd"));
    out.copy(flags.get("data-dir"), "data_dir");
    let steps = [
        out.clients(flags),
        out.certificates(flags, &CLIENTS),
        out.tls_versions(flags),
        out.peers(flags, name),
        out.certificates(flags, &PEERS),
        out.tokens(flags),
        out.timing(flags),
        out.store(flags),
        out.compaction(flags),
        out.logging(flags),
    ];
    let errors = flags
        .refusals
        .iter()
        .cloned()
        .chain(steps.into_iter().filter_map(Result::err));
    (out, errors.collect())
}

impl Translation {
    fn imply(&mut self, key: &str, text: &str) {
        self.defaults.set(IMPLIED, key, Some(text));
    }

    fn set(&mut self, from: &Value, key: &str, text: impl ToString) {
        self.overrides.set(&from.source, key, Some(text));
    }

    fn copy(&mut self, from: Option<&Value>, key: &str) {
        if let Some(from) = from {
            self.set(from, key, &from.text);
        }
    }

    fn set_list(&mut self, from: Option<&Value>, key: &str, values: &[impl ToString]) {
        match from {
            Some(from) => self.overrides.set_list(&from.source, key, values),
            None => self.defaults.set_list(IMPLIED, key, values),
        }
    }

    fn timing(&mut self, flags: &Flags) -> Result<(), String> {
        let (heartbeat, election) = (flags.get("heartbeat-interval"), flags.get("election-timeout"));
        if let Some(either) = election.or(heartbeat) {
            let beat = heartbeat.map_or(Ok(100), number)?;
            let timeout = election.map_or(Ok(1_000), number)?;
            if beat == 0 || timeout / 5 < beat || timeout > 50_000 {
                return Err(
                    "--election-timeout must be from 5 times --heartbeat-interval to 50000, and not 0"
                        .to_owned(),
                );
            }
            // Concord has narrower limits.
            let (beat, timeout) = (beat.max(10), timeout.max(50));
            self.set(either, "timing.heartbeat", format!("{beat}ms"));
            // A follower of etcd campaigns after this timeout at the earliest, and one of Concord after `election_max`.
            self.set(
                either,
                "timing.election_min",
                format!("{}ms", (timeout / 2).max(beat * 3)),
            );
            self.set(either, "timing.election_max", format!("{timeout}ms"));
        }
        for (name, key) in [
            ("watch-progress-notify-interval", "etcd.watch_progress"),
            ("warning-unary-request-duration", "logging.slow_request"),
        ] {
            if let Some(value) = flags.get(name)
                && let length = duration(value)?
                && !length.is_zero()
            {
                self.set(value, key, millis(length));
            }
        }
        Ok(())
    }

    fn store(&mut self, flags: &Flags) -> Result<(), String> {
        self.imply("cluster.store_within_memory", "true");
        // For each of these, 0 selects the default.
        for (name, key) in [
            ("snapshot-count", "snapshot.after_entries"),
            ("snapshot-catchup-entries", "snapshot.log_entries_kept"),
            ("quota-backend-bytes", "cluster.store_bytes_max"),
            ("max-request-bytes", "etcd.request_bytes_max"),
            ("bcrypt-cost", "auth.bcrypt_cost"),
            ("max-txn-ops", "etcd.txn_operations_max"),
        ] {
            match flags.get(name) {
                Some(value) if name == "quota-backend-bytes" && value.text.starts_with('-') => {
                    self.notes
                        .push(value.wrong("is ignored: the memory of the members always limits the store"));
                }
                Some(value) if name == "max-request-bytes" && number(value)? > REQUEST_BYTES_MAX => {
                    self.notes
                        .push(value.wrong("is lowered to 32 MiB, the largest request of Concord"));
                    self.set(value, key, REQUEST_BYTES_MAX);
                }
                Some(value) if name == "quota-backend-bytes" && number(value)? > 0 => {
                    self.set(value, key, store_limit(number(value)?));
                }
                Some(value) if number(value)? > 0 => self.set(value, key, number(value)?),
                Some(_) | None => {}
            }
        }
        Ok(())
    }

    fn compaction(&mut self, flags: &Flags) -> Result<(), String> {
        let by_revision = match flags.get("auto-compaction-mode") {
            Some(value) if value.text == "revision" => true,
            Some(value) if value.text != "periodic" => {
                return Err(value.wrong("must be periodic or revision"));
            }
            Some(_) | None => false,
        };
        let Some(value) = flags.get("auto-compaction-retention") else {
            return Ok(());
        };
        let keep = match number(value) {
            Ok(0) => "all".to_owned(),
            Ok(count) if by_revision => {
                self.imply("cluster.compaction_interval", "5m");
                format!("{count} revisions")
            }
            // etcd takes the nanoseconds as the number of revisions.
            Err(_) if by_revision => duration(value).map(|_| "all".to_owned())?,
            Ok(hours) => format!("{hours}h"),
            Err(_) => match duration(value)? {
                Duration::ZERO => "all".to_owned(),
                length => millis(length),
            },
        };
        self.set(value, "cluster.keep_history", keep);
        Ok(())
    }

    fn logging(&mut self, flags: &Flags) -> Result<(), String> {
        if let Some(value) = flags.get("log-level") {
            let level = match value.text.to_ascii_lowercase().as_str() {
                "debug" => "debug",
                "info" => "info",
                "warn" => "warn",
                "error" | "dpanic" | "panic" | "fatal" => "error",
                _ => return Err(value.wrong("must be debug, info, warn, error, panic or fatal")),
            };
            self.set(value, "logging.filter", level);
        }
        match flags.get("log-format") {
            Some(value) if value.text == "console" => self.set(value, "logging.format", "human"),
            Some(value) if value.text == "json" => self.copy(Some(value), "logging.format"),
            Some(value) => return Err(value.wrong("must be json or console")),
            None => {}
        }
        if let Some(value) = flags.get("wal-dir") {
            self.notes.push(value.wrong(
                "is only read to adopt the data of etcd: Concord keeps its log in the data directory",
            ));
        }
        Ok(())
    }
}

/// The peer URLs of each member, by its name.
type Members = BTreeMap<String, Vec<Url>>;

fn members(value: Option<&Value>) -> Result<Members, String> {
    let mut members = Members::new();
    let Some(value) = value else { return Ok(members) };
    for item in items(&value.text).filter(|item| !item.is_empty()) {
        let (name, url) = item
            .split_once('=')
            .ok_or_else(|| value.wrong("must have items as NAME=URL"))?;
        members
            .entry(name.to_owned())
            .or_default()
            .push(Url::parse(url, value)?);
    }
    Ok(members)
}
