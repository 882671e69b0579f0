//! The column of defaults in the reference.
//!
//! A default comes from the code where [`Values::with_default_of`] has it. `DESCRIBED` has the others: those that are
//! computed, those of a section that is absent there, and what happens if a setting has no default.

use concord_kv::interface::load::{Raw, Setting, Values};

use crate::config::load::written;

/// The defaults that [`Values::with_default_of`] does not have.
#[rustfmt::skip]
const DESCRIBED: &[(&str, &str)] = &[
    ("node_id", "chosen at random on the first start"),
    ("auth.mode", "none: [the cluster decides](../operations/security.md#modes)"),
    ("auth.root_token_file", "none: the token is `CONCORD_ROOT_TOKEN`, or else [a random one](../operations/security.md#the-root-token)"),
    ("http.drain", "none: the node closes its ports at once"),
    ("http.in_flight_bytes_max", "a sixth of the node's memory, from 32 MiB to 2 GiB"),
    ("http.allowed_hosts", "no other name on a loopback address; any name on other addresses"),
    ("http.allowed_origins", "none: CORS is off"),
    ("http.tls.certificate", "none: no TLS"),
    ("http.tls.key", "none"),
    ("http.tls.client_ca", "none: clients need no certificate"),
    ("http.tls.allowed_names", "any name"),
    ("http.tls.allowed_hosts", "any host"),
    ("http.tls.revocations", "none"),
    ("http.tls.cipher_suites", "all supported suites"),
    ("etcd.listen", "none: the etcd API is off, unless `etcd.listen_urls` is set"),
    ("etcd.advertise", "derived from `etcd.listen`"),
    ("etcd.listen_urls", "none"),
    ("etcd.client_urls", "none"),
    ("etcd.peer_urls", "the URL of this node's peer address"),
    ("etcd.name", "`node-` and the node id"),
    ("etcd.metrics_urls", "none"),
    ("limits.files_in_memory", "`true` on `tmpfs` and `ramfs`"),
    ("limits.memory_bytes", "all memory that the process may use"),
    ("metrics.listen", "none: no separate listener"),
    ("metrics.plaintext", "`false`"),
    ("cluster.allow_new", "allowed, unless `backup.dir` or `backup.s3.url` has a backup or an archive with data, or cannot be read"),
    ("peers.listen", "none: the node is a cluster of one; `\"0.0.0.0:4100\"` with `peers.expect`"),
    ("peers.listen_also", "none"),
    ("peers.advertise", "derived from `peers.listen`"),
    ("peers.seeds", "none"),
    ("peers.join", "none"),
    ("peers.wait", "`false`"),
    ("peers.discover", "`false`"),
    ("peers.expect", "with a DNS name in `peers.seeds`: `cluster.voters`; otherwise none"),
    ("peers.multicast_group", "`\"239.255.41.1:4199\"`"),
    ("peers.gossip.listen", "none: gossip is off, unless the node uses multicast"),
    ("peers.gossip.seeds", "none"),
    ("peers.secret", "none"),
    ("peers.secret_file", "none"),
    ("peers.second_secret_file", "none"),
    ("peers.tls.certificate", "none: no TLS"),
    ("peers.tls.key", "none"),
    ("peers.tls.ca", "none"),
    ("peers.tls.node_ids", "`true`"),
    ("peers.tls.allowed_names", "any name"),
    ("peers.tls.allowed_hosts", "any host"),
    ("peers.tls.check_host", "`false`"),
    ("peers.tls.check_source", "`false`"),
    ("peers.tls.revocations", "none"),
    ("peers.tls.outgoing_certificate", "the value of `peers.tls.certificate`"),
    ("peers.tls.outgoing_key", "the value of `peers.tls.key`"),
    ("peers.tls.ca_required", "`true`"),
    ("tls.private_keys", "`true`"),
    ("tls.reload_interval", "`\"10s\"`"),
    ("audit.dir", "`audit` in the data directory"),
    ("audit.secret_file", "none: lines are hashed, but not sealed"),
    ("backup.dir", "`backups` in the data directory"),
    ("backup.s3.url", "none: backups go to `backup.dir`"),
    ("backup.s3.endpoint", "Amazon's endpoint for the region"),
    ("backup.s3.region", "`AWS_REGION`, or else `AWS_DEFAULT_REGION`, or else `\"us-east-1\"`"),
    ("backup.s3.path_style", "`true` with `backup.s3.endpoint`, or with a dot in the bucket's name; otherwise `false`"),
    ("backup.s3.allow_http", "`false`"),
    ("backup.s3.credentials", "`\"keys\"`"),
    ("backup.s3.access_key_id", "the variable `AWS_ACCESS_KEY_ID`"),
    ("backup.s3.secret_access_key", "the variable `AWS_SECRET_ACCESS_KEY`"),
    ("backup.s3.secret_access_key_file", "none"),
    ("backup.s3.session_token_file", "the variable `AWS_SESSION_TOKEN`, if the access key comes from variables too"),
    ("backup.encryption_key_file", "none: no encryption"),
    ("backup.encryption_key", "none"),
    ("backup.interval", "none: no scheduled backups"),
    ("backup.keep_count", "no limit"),
    ("backup.keep_days", "no limit"),
    ("backup.archive_keep", "`\"7d\"`"),
    ("backup.archive_bytes_max", "none: only the disk limits it"),
    ("backup.archive_interval", "`\"1s\"`"),
    ("backup.archive_check_interval", "a minute for each MiB that a check reads, from a minute to an hour"),
    ("logging.slow_request", "none: slow requests are not logged"),
    ("cluster.keep_history", "none: the cluster keeps its current value"),
    ("cluster.compaction_interval", "none: compaction follows each write"),
    ("cluster.store_bytes_max", "none: the cluster keeps its current limit"),
    ("cluster.voters", "3 with `cluster.from_archive` and no seeds. Otherwise the cluster keeps its current number; if it never had one, every member votes"),
    ("cluster.zone", "none"),
    ("cluster.takeover_after", "none: after a crash of all nodes, an operator decides"),
    ("cluster.close_timeout", "`\"5m\"`"),
    ("cluster.name", "none: every node with the secret may join"),
    ("cluster.remove_dead_after",
        "none: no voter is removed, and other members are forgotten after [fixed times](../operations/members.md#forgotten-members)"),
];

/// The defaults that differ in the profile `prod`.
const PROD: &[(&str, &str)] = &[
    ("data_dir", "none, it must be set"),
    ("auth.mode", "`\"on\"`"),
    ("audit.enabled", "`true`"),
    ("logging.format", "`\"json\"`"),
];

/// Returns the default of a setting as Markdown. `None`: the setting needs a line in `DESCRIBED`.
pub(super) fn of(setting: &Setting) -> Option<String> {
    let default = from_code(setting).or_else(|| find(DESCRIBED, setting.key).map(str::to_owned))?;
    Some(match find(PROD, setting.key) {
        Some(prod) => format!("{default}; in `prod`: {prod}"),
        None => default,
    })
}

fn find(table: &[(&str, &'static str)], key: &str) -> Option<&'static str> {
    table.iter().find(|(name, _)| *name == key).map(|(_, text)| *text)
}

fn from_code(setting: &Setting) -> Option<String> {
    let value = setting.value(&Values::with_default_of(setting.key))?;
    // A section that needs an address has an empty one there.
    (value != Raw::Text(String::new())).then(|| literal(setting.key, &value))
}

/// Returns a value as it is written in a file, in backticks. A size gets the largest unit that divides it.
fn literal(key: &str, value: &Raw) -> String {
    if let Raw::Number(digits) = value
        && key.contains("bytes")
        && let Ok(bytes) = digits.parse::<u64>()
        && let Some(size) = concord_input::size::literal(bytes)
    {
        return format!("`\"{size}\"`");
    }
    format!("`{}`", written(value))
}

#[cfg(test)]
mod tests {
    use concord_kv::interface::load::{self, Layers, variable_of};

    use super::*;

    fn built(settings: &[(&str, &str)]) -> Values {
        let mut layers = Layers::default();
        for (key, value) in settings {
            layers.set_variable(&variable_of(key), value).unwrap();
        }
        layers.build().unwrap()
    }

    #[test]
    fn every_setting_has_exactly_one_default() {
        for setting in load::all() {
            let described = DESCRIBED.iter().filter(|(key, _)| *key == setting.key).count();
            let sources = described + usize::from(from_code(setting).is_some());
            assert_eq!(sources, 1, "add or remove `{}` in DESCRIBED", setting.key);
        }
        for (key, text) in DESCRIBED.iter().chain(PROD) {
            assert!(
                load::all().any(|setting| setting.key == *key),
                "{key} is no setting"
            );
            assert!(!text.is_empty(), "{key}");
        }
    }

    #[test]
    fn no_meaning_hides_a_default() {
        for setting in load::all() {
            let about = setting.about.to_lowercase();
            for phrase in [
                "not set",
                "never set",
                "unset",
                "by default",
                "defaults to",
                "default:",
                "prod:",
            ] {
                assert!(!about.contains(phrase), "`{}` says `{phrase}`", setting.key);
            }
        }
    }

    #[test]
    fn a_described_value_is_that_of_the_code_once_its_section_exists() {
        let values = built(&[
            ("metrics.listen", "127.0.0.1:0"),
            ("peers.expect", "3"),
            ("peers.tls.certificate", "node.pem"),
            ("peers.tls.key", "node-key.pem"),
            ("backup.s3.url", "s3://bucket"),
            ("backup.s3.access_key_id", "id"),
            ("backup.s3.secret_access_key", "secret"),
        ]);
        let mut compared = 0;
        for setting in load::all() {
            let is_literal = |text: &&str| text.starts_with('`') && !text.contains(' ');
            let described = find(DESCRIBED, setting.key).filter(is_literal);
            if let (Some(described), Some(value)) = (described, setting.value(&values)) {
                assert_eq!(described, literal(setting.key, &value), "{}", setting.key);
                compared += 1;
            }
        }
        assert!(compared >= 8, "only {compared} defaults were compared");
    }

    #[test]
    fn every_default_that_prod_changes_is_listed() {
        let dev = built(&[]);
        let prod = built(&[("profile", "prod"), ("data_dir", "elsewhere")]);
        for setting in load::all().filter(|setting| !matches!(setting.key, "profile" | "data_dir")) {
            if let (Some(dev), Some(prod)) = (setting.value(&dev), setting.value(&prod)) {
                let changed = (dev != prod).then(|| literal(setting.key, &prod));
                assert_eq!(find(PROD, setting.key), changed.as_deref(), "{}", setting.key);
            }
        }
    }

    #[test]
    fn a_size_has_the_largest_unit_that_divides_it() {
        let shown = |key: &str, number: u64| literal(key, &Raw::Number(number.to_string()));
        assert_eq!(shown("log.segment_bytes", 64 << 20), "`\"64MiB\"`");
        assert_eq!(shown("log.segment_bytes", 1536 << 10), "`\"1536KiB\"`");
        assert_eq!(shown("log.segment_bytes", 1000), "`1000`");
        assert_eq!(shown("log.segment_bytes", 0), "`0`");
        assert_eq!(shown("audit.queue_lines", 65536), "`65536`");
    }
}
