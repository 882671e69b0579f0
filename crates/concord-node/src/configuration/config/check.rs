//! The rules for a valid configuration, whatever its source.

use std::net::{IpAddr, SocketAddr};

use concord_core::glob::Glob;
use concord_core::ids::NodeId;
use concord_core::value::PACKING_LEVELS;

use super::tls;
use super::{AuditConfig, AuditKeyMode, AuthMode, Config, PeerConfig, Profile, RootToken, Secret, Start};
use crate::configuration::settings::ConfigError;
use crate::limits;

/// The peer secret of the dev profile. It is public, so it is only accepted between processes of one machine.
const DEV_SECRET: &str = "concord development secret: not a secret";

pub(super) fn check(config: &Config) -> Result<(), ConfigError> {
    if config.node_id == Some(NodeId::new(0)) {
        return Err(ConfigError::invalid("node_id", "must be 1 or more"));
    }
    if !concord_auth::BCRYPT_COSTS.contains(&config.bcrypt_cost) {
        return Err(ConfigError::invalid("auth.bcrypt_cost", "must be from 4 to 16"));
    }
    check_root_token_has_mode(config)?;
    if config.data_dir.as_os_str().is_empty() {
        return Err(ConfigError::invalid("data_dir", "must not be empty"));
    }
    if config.value_bytes_max == 0 || config.value_bytes_max > limits::BODY_BYTES_MAX {
        return Err(ConfigError::invalid(
            "limits.value_bytes_max",
            "must be between 1 and 64 MiB",
        ));
    }
    if !PACKING_LEVELS.contains(&config.compression.level) {
        return Err(ConfigError::invalid(
            "compression.level",
            "must be between 1 and 19",
        ));
    }
    if config.compression.threshold_bytes == 0 {
        return Err(ConfigError::invalid(
            "compression.threshold_bytes",
            "must be 1 or more",
        ));
    }
    check_resources(config)?;
    if config.request_timeout.is_zero() || config.request_timeout > limits::REQUEST_TIMEOUT_MAX {
        return Err(ConfigError::invalid(
            "request_timeout",
            "must be between 1 ms and 10 minutes",
        ));
    }
    for (setting, value) in [
        ("snapshot.after_entries", config.snapshot.after_entries),
        ("snapshot.after_bytes", config.snapshot.after_bytes),
    ] {
        if value == 0 {
            return Err(ConfigError::invalid(setting, "must be 1 or more"));
        }
    }
    if let Some(audit) = &config.audit {
        check_audit(audit)?;
    }
    config
        .traces
        .as_ref()
        .map_or(Ok(()), crate::observability::trace::config::check)?;
    if config.tls_reload_interval < limits::TLS_RELOAD_INTERVAL_MIN {
        return Err(ConfigError::invalid(
            "tls.reload_interval",
            "must be at least 100 ms",
        ));
    }
    check_backup(config)?;
    check_timing(config)?;
    check_cluster(config)?;
    config
        .peers
        .as_ref()
        .map_or(Ok(()), |peers| check_peers(config, peers))?;
    config
        .interfaces
        .iter()
        .try_for_each(|interface| interface.check(config))
}

/// An operator who configures a root token expects that the node requires tokens.
fn check_root_token_has_mode(config: &Config) -> Result<(), ConfigError> {
    if has_unused_root_token(config) && config.auth == AuthMode::Unset && !config.is_etcd {
        let reason = "a root token is configured, but that alone requires no token from clients; set `auth.mode = \"on\"` or \
                      `profile = \"prod\"`, or set `auth.mode = \"off\"` to let every client do everything";
        return Err(ConfigError::missing("auth.mode", reason));
    }
    Ok(())
}

fn has_unused_root_token(config: &Config) -> bool {
    let is_configured = matches!(config.root_token, Some(RootToken::Given(_) | RootToken::File(_)));
    is_configured && config.auth != AuthMode::On && !config.recover_root
}

fn check_resources(config: &Config) -> Result<(), ConfigError> {
    if config
        .memory_bytes
        .is_some_and(|bytes| bytes < limits::MEMORY_BYTES_MIN)
    {
        return Err(ConfigError::invalid(
            "limits.memory_bytes",
            "must be at least 128 MiB",
        ));
    }
    if config.watches_max == 0 {
        return Err(ConfigError::invalid("limits.watches_max", "must be 1 or more"));
    }
    Ok(())
}

fn check_cluster(config: &Config) -> Result<(), ConfigError> {
    check_silence(config)?;
    check_from_archive(config)?;
    let mut rules = concord_raft::config::StartRules::default();
    rules.cluster_name.clone_from(&config.cluster_name);
    let checked = config.voter_settings().check().and(rules.check());
    checked.map_err(|(setting, rule)| ConfigError::invalid(setting, rule))
}

fn check_backup(config: &Config) -> Result<(), ConfigError> {
    let backup = &config.backup;
    if backup
        .interval
        .is_some_and(|every| every < limits::BACKUP_INTERVAL_MIN)
    {
        return Err(ConfigError::invalid(
            "backup.interval",
            "must be at least one second",
        ));
    }
    for (setting, length) in [
        ("backup.archive_keep", backup.archive_keep),
        ("backup.archive_check_interval", backup.archive_check_interval),
    ] {
        if length.is_some_and(|length| length < limits::BACKUP_INTERVAL_MIN) {
            return Err(ConfigError::invalid(setting, "must be at least one second"));
        }
    }
    if backup
        .archive_interval
        .is_some_and(|interval| !(100..=60_000).contains(&interval.as_millis()))
    {
        return Err(ConfigError::invalid(
            "backup.archive_interval",
            "must be from 100ms to 1m",
        ));
    }
    if backup.archive_bytes_max.is_some_and(|bytes| bytes < 1 << 20) {
        return Err(ConfigError::invalid(
            "backup.archive_bytes_max",
            "must be at least 1MiB",
        ));
    }
    for (setting, is_zero) in [
        ("backup.keep_count", backup.keep_count == Some(0)),
        ("backup.keep_days", backup.keep_days == Some(0)),
    ] {
        if is_zero {
            return Err(ConfigError::invalid(setting, "must be 1 or more"));
        }
    }
    backup
        .s3
        .as_ref()
        .map_or(Ok(()), crate::configuration::settings::s3::check)
}

/// Requires enough silence that a slow or restarting member is not mistaken for a dead one.
fn check_silence(config: &Config) -> Result<(), ConfigError> {
    let least = config.timing.election_max * SILENCE_ELECTIONS_MIN;
    if config.remove_dead_after.is_some_and(|after| after < least) {
        return Err(ConfigError::invalid(
            "cluster.remove_dead_after",
            format!("must be at least {SILENCE_ELECTIONS_MIN} times timing.election_max"),
        ));
    }
    Ok(())
}

fn check_from_archive(config: &Config) -> Result<(), ConfigError> {
    let times = config.timing.election_max * SILENCE_ELECTIONS_MIN..=limits::TAKEOVER_AFTER_MAX;
    let absolute = |path: &std::path::Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let has_own_place = config.backup.s3.is_some()
        || config
            .backup
            .dir
            .as_ref()
            .is_some_and(|dir| !absolute(dir).starts_with(absolute(&config.data_dir)));
    let (setting, reason) = match config.takeover_after {
        Some(_) if !config.from_archive => ("cluster.takeover_after", "needs `cluster.from_archive`".to_owned()),
        Some(after) if !times.contains(&after) => (
            "cluster.takeover_after",
            format!("must be at least {SILENCE_ELECTIONS_MIN} times timing.election_max, and at most a day"),
        ),
        _ if config.close_timeout.is_some() && !config.from_archive => ("cluster.close_timeout", "needs `cluster.from_archive`".to_owned()),
        _ if config.close_timeout.is_some_and(|timeout| !(1..=86_400).contains(&timeout.as_secs())) => {
            ("cluster.close_timeout", "must be from a second to a day".to_owned())
        }
        _ if !config.from_archive => return Ok(()),
        _ if !has_own_place => (
            "cluster.from_archive",
            "needs an archive location that all nodes share: set `backup.s3.url`, or `backup.dir` outside the data directory".to_owned(),
        ),
        _ if config.peers.as_ref().is_some_and(|peers| peers.members_only) => {
            ("cluster.from_archive", "is not available in the place of etcd".to_owned())
        }
        _ => return Ok(()),
    };
    Err(ConfigError::invalid(setting, reason))
}

/// The smallest number of election timeouts after which a silent member can count as dead.
const SILENCE_ELECTIONS_MIN: u32 = 10;

fn check_timing(config: &Config) -> Result<(), ConfigError> {
    let timing = &config.timing;
    if timing.election_max <= timing.election_min {
        return Err(ConfigError::contradiction(
            "timing.election_max",
            "must be longer than",
            "timing.election_min",
        ));
    }
    // Two lost heartbeats must not trigger an election.
    if timing.heartbeat < limits::HEARTBEAT_MIN {
        return Err(ConfigError::invalid("timing.heartbeat", "must be at least 10 ms"));
    }
    if timing.election_min < timing.heartbeat * 3 {
        return Err(ConfigError::contradiction(
            "timing.election_min",
            "must be at least three times as long as",
            "timing.heartbeat",
        ));
    }
    if timing.election_max > limits::ELECTION_MAX {
        return Err(ConfigError::invalid(
            "timing.election_max",
            "must be at most one minute",
        ));
    }
    Ok(())
}

fn check_peers(config: &Config, peers: &PeerConfig) -> Result<(), ConfigError> {
    let (profile, uses_record) = (config.profile, config.from_archive && peers.start == Start::Alone);
    check_address("peers.listen", &peers.listen)?;
    for address in &peers.listen_also {
        check_address("peers.listen_also", address)?;
    }
    if let Some(advertise) = &peers.advertise {
        check_reachable("peers.advertise", advertise)?;
    } else if is_unspecified(&peers.listen)
        && peers.expected_members().is_none()
        && !uses_record
        && !matches!(peers.start, Start::Seeds(_))
    {
        let reason = "other nodes cannot connect to the address of peers.listen";
        return Err(ConfigError::missing("peers.advertise", reason));
    }
    match &peers.start {
        Start::Alone | Start::Wait | Start::Discover => {}
        Start::Join(member) => check_reachable("peers.join", member)?,
        Start::Seeds(seeds) => check_seeds(seeds)?,
    }
    if !uses_record {
        check_replica(peers)?;
    }
    tls::check_peers(peers)?;
    super::gossip::check(peers)?;
    let is_plain = peers.tls.is_none() && !peers.plaintext;
    if profile == Profile::Prod && is_plain && !listens_locally(peers) {
        let reason = "would send plaintext to other machines; set `peers.tls.certificate`, listen on a \
                      loopback address, or set `peers.plaintext = true`";
        return Err(ConfigError::invalid("peers.listen", reason));
    }
    check_second_secret(peers)?;
    match &peers.secret {
        Some(secret) if secret.expose().len() < limits::SECRET_BYTES_MIN => {
            Err(ConfigError::invalid("peers.secret", "must be 16 bytes or more"))
        }
        Some(_) => Ok(()),
        // Gossip has no certificates.
        None if !peers.secret_required && peers.gossip.is_none() => Ok(()),
        None if config.auth == AuthMode::On && peers.secret_required && is_local(peers) => {
            let reason = "`auth.mode` is \"on\", but every program on this machine could join as a peer and read all data; \
                          set the same secret of 16 bytes or more on every node of the cluster (or a file with it: \
                          peers.secret_file), or set `peers.secret_required = false`";
            Err(ConfigError::missing("peers.secret", reason))
        }
        None if profile == Profile::Dev && is_local(peers) => Ok(()),
        None => {
            let reason = "other machines can reach the peer listener; set the same secret of 16 bytes or \
                          more on every node of the cluster (or a file with it: peers.secret_file)";
            Err(ConfigError::missing("peers.secret", reason))
        }
    }
}

fn check_second_secret(peers: &PeerConfig) -> Result<(), ConfigError> {
    let reason = match &peers.second_secret {
        Some(_) if peers.secret.is_none() => "needs a first secret: set `peers.secret_file`",
        Some(second) if second.expose().len() < limits::SECRET_BYTES_MIN => "must have 16 bytes or more",
        Some(_) | None => return Ok(()),
    };
    Err(ConfigError::invalid("peers.second_secret_file", reason))
}

fn check_seeds(seeds: &[String]) -> Result<(), ConfigError> {
    if seeds.is_empty() || seeds.len() > limits::SEEDS_MAX {
        return Err(ConfigError::invalid("peers.seeds", "must list 1 to 16 addresses"));
    }
    for (position, seed) in seeds.iter().enumerate() {
        check_reachable("peers.seeds", seed)?;
        if seeds.iter().take(position).any(|earlier| earlier == seed) {
            return Err(ConfigError::invalid("peers.seeds", format!("lists {seed} twice")));
        }
    }
    Ok(())
}

/// A replica joins by itself, and is none of the first members, which all vote.
fn check_replica(peers: &PeerConfig) -> Result<(), ConfigError> {
    let own = peers.advertise.as_ref().unwrap_or(&peers.listen);
    let joins = match &peers.start {
        Start::Seeds(seeds) => !seeds.contains(own),
        Start::Join(_) => true,
        Start::Discover => peers.expected_members().is_none(),
        Start::Alone | Start::Wait => false,
    };
    if peers.replica && !joins {
        let reason = "needs `peers.join`, `peers.discover`, or `peers.seeds` without the address of this node: a \
                      replica forms no cluster";
        return Err(ConfigError::invalid("peers.replica", reason));
    }
    Ok(())
}

/// Warns if the seeds do not include this node's own address. The node may have moved, may join the cluster of its
/// seeds, or has a wrong list.
fn missing_seed(peers: &PeerConfig) -> Option<String> {
    let own = peers.advertise.as_ref().unwrap_or(&peers.listen);
    match &peers.start {
        Start::Seeds(seeds) if !seeds.contains(own) && !peers.replica => Some(format!(
            "`peers.seeds` does not list {own}, the address of this node: if the node is new, it joins the \
             cluster of its seeds and does not form one with them"
        )),
        Start::Seeds(_) | Start::Alone | Start::Join(_) | Start::Wait | Start::Discover => None,
    }
}

/// Warns of a root token that the node does not use.
fn unused_root_token(config: &Config) -> Option<String> {
    has_unused_root_token(config).then(|| {
        "the configured root token has no effect, because auth.mode is not \"on\": set auth.mode = \"on\" to \
         require a token from clients"
            .to_owned()
    })
}

/// Warns of peers that nothing proves.
fn missing_secret(peers: &PeerConfig) -> Option<String> {
    match (&peers.secret, peers.secret_required, &peers.tls) {
        (None, false, Some(tls)) if tls.ca.is_none() => Some(format!(
            "peers use neither an authority nor a secret: every program that reaches {} can read and change all data",
            peers.listen
        )),
        (Some(_), ..) | (None, false, Some(_)) => None,
        (None, true, _) => Some(
            "no cluster secret is set: peers use the built-in development secret, which is public".to_owned(),
        ),
        (None, false, None) => Some(format!(
            "peers use neither TLS nor a secret: every program that reaches {} can read and change all data",
            peers.listen
        )),
    }
}

pub(super) fn warnings(config: &Config) -> Vec<String> {
    let mut warnings = Vec::new();
    warnings.extend(config.peers.as_ref().and_then(missing_secret));
    warnings.extend(
        config
            .peers
            .as_ref()
            .filter(|_| !config.resolves_seeds())
            .and_then(missing_seed),
    );
    warnings.extend(unused_root_token(config));
    for interface in &config.interfaces {
        warnings.extend(interface.warnings(config));
    }
    warnings
}

/// Returns the secret that peers prove. Without a configured one this is the development secret, which [`check`]
/// restricts.
pub(crate) fn peer_secret(peers: &PeerConfig) -> Secret {
    peers.secret.clone().unwrap_or_else(|| Secret::new(DEV_SECRET))
}

/// Whether all peers run on this machine. Without authentication, a secret then adds no protection.
fn is_local(peers: &PeerConfig) -> bool {
    let others: &[String] = match &peers.start {
        Start::Alone | Start::Wait | Start::Discover => &[],
        Start::Seeds(seeds) => seeds,
        Start::Join(member) => std::slice::from_ref(member),
    };
    listens_locally(peers)
        && others
            .iter()
            .chain(&peers.advertise)
            .all(|address| is_loopback(address))
}

fn listens_locally(peers: &PeerConfig) -> bool {
    is_loopback(&peers.listen) && peers.listen_also.iter().all(|address| is_loopback(address))
}

/// Whether this is a loopback address, which other machines cannot reach.
pub fn is_loopback(address: &str) -> bool {
    host_and_port(address).is_some_and(|(host, _)| {
        host == "localhost"
            || host
                .parse::<IpAddr>()
                .is_ok_and(|ip| ip.to_canonical().is_loopback())
    })
}

pub(super) fn is_unspecified(address: &str) -> bool {
    host_and_port(address).is_some_and(|(host, _)| host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified()))
}

/// Checks that `address` has the form `host:port`. `key` is the name of the setting.
///
/// # Errors
///
/// [`ConfigError::Invalid`] if it has another form.
pub fn check_address(key: &str, address: &str) -> Result<(), ConfigError> {
    if host_and_port(address).is_some() {
        return Ok(());
    }
    let is_bare = address.matches(':').count() > 1 && !address.starts_with('[');
    let hint = if is_bare {
        "; write an IPv6 address in brackets, such as [::1]:4000"
    } else {
        ""
    };
    Err(ConfigError::invalid(
        key,
        format!("must be host:port, not `{address}`{hint}"),
    ))
}

/// Checks an address to connect to. Unlike a listen address, it must name one host and a port other than 0.
pub(super) fn check_reachable(key: &str, address: &str) -> Result<(), ConfigError> {
    check_address(key, address)?;
    if host_and_port(address).is_some_and(|(_, port)| port == 0) {
        return Err(ConfigError::invalid(
            key,
            format!("must name a port other than 0, not `{address}`"),
        ));
    }
    if is_unspecified(address) {
        return Err(ConfigError::invalid(
            key,
            format!("must be an address to connect to, not `{address}`"),
        ));
    }
    Ok(())
}

fn host_and_port(address: &str) -> Option<(String, u16)> {
    if let Ok(socket) = address.parse::<SocketAddr>() {
        return Some((socket.ip().to_string(), socket.port()));
    }
    let (host, port) = address.rsplit_once(':')?;
    let is_name = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
    if host.is_empty() || !host.bytes().all(is_name) || !port.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some((host.to_owned(), port.parse().ok()?))
}

fn check_audit(audit: &AuditConfig) -> Result<(), ConfigError> {
    if audit
        .secret
        .as_ref()
        .is_some_and(|secret| secret.expose().len() < limits::SECRET_BYTES_MIN)
    {
        return Err(ConfigError::invalid(
            "audit.secret_file",
            "must contain 16 bytes or more",
        ));
    }
    if audit.key_mode == AuditKeyMode::Hash && audit.secret.is_none() {
        // Keys can be guessed, so a hash that anyone can compute would not hide them.
        return Err(ConfigError::missing(
            "audit.secret_file",
            "audit.key_mode = \"hash\" needs a secret for the hashes",
        ));
    }
    if audit.log_reads_of.len() > limits::AUDIT_READ_PATTERNS_MAX {
        let reason = format!("must have at most {} patterns", limits::AUDIT_READ_PATTERNS_MAX);
        return Err(ConfigError::invalid("audit.log_reads", reason));
    }
    for pattern in &audit.log_reads_of {
        if let Err(error) = Glob::new(pattern.clone()) {
            let reason = format!("has the invalid pattern `{pattern:.80}`: {error}");
            return Err(ConfigError::invalid("audit.log_reads", reason));
        }
    }
    if !limits::AUDIT_ROTATE_RANGE.contains(&audit.rotate_bytes) {
        return Err(ConfigError::invalid(
            "audit.rotate_bytes",
            "must be between 64 KiB and 4 GiB",
        ));
    }
    if audit.retention_bytes != 0 && audit.retention_bytes < audit.rotate_bytes {
        return Err(ConfigError::contradiction(
            "audit.retention_bytes",
            "must be 0 or at least",
            "audit.rotate_bytes",
        ));
    }
    if audit.queue_lines == 0 {
        return Err(ConfigError::invalid("audit.queue_lines", "must be 1 or more"));
    }
    Ok(())
}
