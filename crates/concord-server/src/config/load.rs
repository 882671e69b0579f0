//! Combines the defaults with a file, the environment and flags.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use concord_input::secret;
use concord_input::value::{Origin, clean, distance};

use super::environment::{self, Variable};
use super::named_files;
use super::raw::Raw;
use super::settings::{self, Draft, Setting};
use super::{
    AuthMode, BackupConfig, Config, ConfigError, DEV_DATA_DIR, EtcdConfig, HttpConfig, LogFormat, PeerConfig,
    Place, Profile, RootToken, Secret, Start,
};
use super::{log_filter, tls, written};

/// The default address of the HTTP listener.
pub(super) const HTTP_LISTEN: &str = "127.0.0.1:4000";

/// Settings from flags, which override all other sources.
#[derive(Clone, Debug, Default)]
pub struct Overrides(Vec<(String, String, Raw)>);

impl Overrides {
    /// Returns no settings.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets `key` if the flag was given. `flag` is its name in messages (`--data-dir`).
    pub fn set(&mut self, flag: &str, key: &str, value: Option<impl ToString>) {
        if let Some(value) = value {
            self.0
                .push((flag.to_owned(), key.to_owned(), Raw::Text(value.to_string())));
        }
    }

    /// Sets a list if the flag was given at least once.
    pub fn set_list(&mut self, flag: &str, key: &str, values: &[impl ToString]) {
        if !values.is_empty() {
            let values = values.iter().map(ToString::to_string).collect();
            self.0.push((flag.to_owned(), key.to_owned(), Raw::List(values)));
        }
    }
}

/// Loads a configuration from several sources. Later sources override earlier ones: defaults, file, environment, flags.
///
/// ```
/// use concord_server::{Loader, Overrides};
///
/// let mut flags = Overrides::new();
/// flags.set("--http", "http.listen", Some("127.0.0.1:0"));
/// let loaded = Loader::new()
///     .environment([("CONCORD_NODE_ID".to_owned(), "7".to_owned())])
///     .overrides(flags)
///     .load()?;
/// assert_eq!(loaded.config.node_id.map(|id| id.get()), Some(7));
/// # Ok::<(), concord_server::ConfigError>(())
/// ```
#[derive(Clone, Debug, Default)]
pub struct Loader {
    defaults: Overrides,
    file: Option<PathBuf>,
    environment: Vec<(String, String)>,
    overrides: Overrides,
}

/// A configuration with the source of each setting.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Loaded {
    /// The validated configuration.
    pub config: Config,
    places: BTreeMap<&'static str, Place>,
    warnings: Vec<String>,
}

impl Loader {
    /// Returns a loader with defaults only: the dev profile, with HTTP on 127.0.0.1:4000.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets other defaults, which every source overrides.
    #[must_use]
    pub fn defaults(mut self, defaults: Overrides) -> Self {
        self.defaults = defaults;
        self
    }

    /// Adds a file. It must exist.
    #[must_use]
    pub fn file(mut self, path: impl Into<PathBuf>) -> Self {
        self.file = Some(path.into());
        self
    }

    /// Adds the `CONCORD_*` variables among `variables`, which usually come from [`std::env::vars`].
    #[must_use]
    pub fn environment(mut self, variables: impl IntoIterator<Item = (String, String)>) -> Self {
        self.environment.extend(variables);
        self
    }

    /// Adds settings from flags.
    #[must_use]
    pub fn overrides(mut self, overrides: Overrides) -> Self {
        self.overrides.0.extend(overrides.0);
        self
    }

    /// Loads and validates the configuration.
    ///
    /// # Errors
    ///
    /// The first error, with the source of the setting. The node has not started.
    pub fn load(self) -> Result<Loaded, ConfigError> {
        let (layers, errors) = self.layers();
        match errors.into_iter().next() {
            Some(error) => Err(error),
            None => layers.finish(),
        }
    }

    /// Loads and validates the configuration, and continues after an error.
    ///
    /// # Errors
    ///
    /// Every unknown setting, every invalid value and every file that cannot be read. If there is none, the first
    /// contradiction between settings.
    pub fn check(self) -> Result<Loaded, Vec<ConfigError>> {
        let (layers, mut errors) = self.layers();
        errors.extend(named_files::unreadable(&layers.draft, |key| {
            layers.places.get(key).cloned().unwrap_or(Place::Code)
        }));
        match errors.is_empty() {
            true => layers.finish().map_err(|error| vec![error]),
            false => Err(errors),
        }
    }

    /// Reads all sources. Returns the valid settings, and the errors of the others.
    fn layers(self) -> (Layers, Vec<ConfigError>) {
        let (mut layers, mut errors) = (Layers::default(), Vec::new());
        for (name, key, raw) in self.defaults.0 {
            errors.extend(layers.take(&key, raw, Place::Flag(name)).err());
        }
        let lines = self.file.as_deref().map(super::file::read).transpose();
        match lines {
            Ok(lines) => {
                let taken = lines.into_iter().flatten();
                let taken = taken.map(|line| layers.take(&line.key, line.raw, line.place));
                errors.extend(taken.filter_map(Result::err));
            }
            Err(error) => errors.push(error),
        }
        for (name, value) in self.environment {
            // The first name of a file with variables may have its byte order mark.
            let name = clean(&name, Origin::Other).to_owned();
            let (place, cleaned) = (Place::Environment(name.clone()), clean(&value, Origin::Variable));
            match environment::classify(&name, &value) {
                Variable::Setting(key) => errors.extend(layers.take(key, Raw::Text(value), place).err()),
                Variable::Foreign | Variable::Unknown if cleaned.is_empty() => {}
                Variable::Foreign if name == ROOT_TOKEN => layers.root_token = Some(Secret::new(cleaned)),
                Variable::Foreign => layers.draft.s3.hear(&name, cleaned),
                Variable::Unknown => {
                    errors.push(unknown(place, &name, |setting| environment::name_of(setting.key)));
                }
            }
        }
        for (flag, key, raw) in self.overrides.0 {
            errors.extend(layers.take(&key, raw, Place::Flag(flag)).err());
        }
        (layers, errors)
    }
}

/// The variable with the first token. It is not a setting, so it cannot come from a file or a flag.
const ROOT_TOKEN: &str = "CONCORD_ROOT_TOKEN";

impl Loaded {
    /// Returns the source of a setting, if it was set.
    pub fn place(&self, key: &str) -> Option<&Place> {
        self.places.get(key)
    }

    /// Returns a sentence for each value that is used, but is probably not meant as it is written. Each names its source.
    /// [`Config::warnings`] has those about the meaning of settings.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns each setting that has a value, with the text of that value. Secrets are hidden.
    #[cfg(feature = "cli")]
    pub(crate) fn values(&self) -> BTreeMap<&'static str, String> {
        let all = settings::all().iter();
        all.filter_map(|setting| Some((setting.key, (setting.show)(&self.config)?)))
            .collect()
    }

    /// Returns the whole configuration as TOML, with the source of each line. Secrets are hidden.
    pub fn show(&self) -> String {
        let mut text = String::new();
        let mut section = "";
        for setting in settings::all() {
            let (table, name) = setting.key.split_once('.').unwrap_or(("", setting.key));
            let Some(value) = (setting.show)(&self.config) else {
                continue;
            };
            if table != section {
                section = table;
                let _ = writeln!(text, "\n[{table}]");
            }
            let place = named_files::source(&self.places, setting.key).unwrap_or(&Place::Code);
            let _ = writeln!(text, "{name} = {value} # {place}");
        }
        text
    }
}

/// The settings that say how a node finds its cluster. They exclude each other.
const STARTS: [&str; 5] = [
    "peers.seeds",
    "peers.join",
    "peers.wait",
    "peers.discover",
    "peers.expect",
];

#[derive(Debug, Default)]
struct Layers {
    draft: Draft,
    root_token: Option<Secret>,
    places: BTreeMap<&'static str, Place>,
    /// What is odd about the value of a setting.
    doubts: BTreeMap<&'static str, String>,
}

impl Layers {
    fn take(&mut self, key: &str, raw: Raw, place: Place) -> Result<(), ConfigError> {
        let Some(setting) = settings::find(key) else {
            return Err(unknown(place, key, |setting| setting.key.to_owned()));
        };
        let invalid = |reason| ConfigError::Invalid {
            place: place.clone(),
            key: key.to_owned(),
            reason,
        };
        let (raw, doubt) = written::meant(key, raw, &place).map_err(invalid)?;
        // An empty variable counts as not set, because Compose passes `${NAME:-}` in this way.
        if matches!(place, Place::Environment(_)) && raw == Raw::Text(String::new()) {
            return Ok(());
        }
        (setting.read)(&mut self.draft, &raw).map_err(invalid)?;
        self.doubts.remove(setting.key);
        self.doubts.extend(doubt.map(|doubt| (setting.key, doubt)));
        let is_chosen = match setting.key {
            "peers.wait" => self.draft.peers_wait == Some(true),
            "peers.discover" => self.draft.peers_discover == Some(true),
            key => STARTS.contains(&key),
        };
        if is_chosen {
            self.replace_starts(setting.key, &place);
        }
        self.places.insert(setting.key, place);
        Ok(())
    }

    /// Removes the other settings of [`STARTS`] that come from another source, because a later source has priority:
    /// `--join` replaces the `peers.seeds` of the file.
    fn replace_starts(&mut self, key: &str, place: &Place) {
        let source = std::mem::discriminant(place);
        for other in STARTS.into_iter().filter(|other| *other != key) {
            let earlier = self.places.get(other).map(std::mem::discriminant);
            if earlier.is_none_or(|earlier| earlier == source) {
                continue;
            }
            self.places.remove(other);
            match other {
                "peers.seeds" => self.draft.peers_seeds = None,
                "peers.join" => self.draft.peers_join = None,
                "peers.wait" => self.draft.peers_wait = None,
                "peers.expect" => self.draft.gossip.expect = None,
                _ => self.draft.peers_discover = None,
            }
        }
    }

    fn finish(self) -> Result<Loaded, ConfigError> {
        let places = self.places;
        let place_of = |key: &str| match key {
            "root_token" => Place::Environment(ROOT_TOKEN.to_owned()),
            _ => named_files::source(&places, key).cloned().unwrap_or(Place::Code),
        };
        let root_token = self.root_token;
        let config = build(self.draft, &places)
            .and_then(|config| with_root_token(config, root_token))
            .and_then(|config| config.validate().map(|()| config))
            // Checks the certificate files here, because the sources of the settings that name them are known.
            .and_then(|config| {
                let node = concord_kv::Config::from(config.clone());
                concord_kv::interface::certificate_warnings(&node).map(|_| config)
            })
            .map_err(|error| error.placed(place_of))?;
        let doubts = self.doubts.into_iter().chain(doubts(&config, &places));
        let warnings = doubts.map(|(key, doubt)| format!("{}: `{key}` {doubt}", place_of(key)));
        let warnings = warnings.collect();
        Ok(Loaded {
            config,
            places,
            warnings,
        })
    }
}

/// Returns what is odd about the content of the files with shared secrets, and about the filter of the log.
fn doubts(config: &Config, places: &BTreeMap<&'static str, Place>) -> Vec<(&'static str, String)> {
    let odd = |secret: &Option<Secret>| written::odd_secret(secret.as_ref()?.expose(), Origin::Other);
    let all = [
        (
            "peers.secret_file",
            config.peers.as_ref().and_then(|peers| odd(&peers.secret)),
        ),
        (
            "peers.second_secret_file",
            config.peers.as_ref().and_then(|peers| odd(&peers.second_secret)),
        ),
        (
            "audit.secret_file",
            config.audit.as_ref().and_then(|audit| odd(&audit.secret)),
        ),
        ("logging.filter", log_filter::warning(&config.logging.filter)),
    ];
    let set = all.into_iter().filter(|(key, _)| places.contains_key(key));
    set.filter_map(|(key, doubt)| Some((key, doubt?))).collect()
}

fn with_root_token(mut config: Config, given: Option<Secret>) -> Result<Config, ConfigError> {
    let Some(secret) = given else { return Ok(config) };
    if config.root_token.is_some() {
        return Err(ConfigError::contradiction(
            "auth.root_token_file",
            "cannot be combined with",
            ROOT_TOKEN,
        ));
    }
    config.root_token = Some(RootToken::Given(secret));
    concord_kv::interface::check_root_token(&config.clone().into())?;
    Ok(config)
}

fn backup(draft: &Draft, places: &BTreeMap<&'static str, Place>) -> Result<BackupConfig, ConfigError> {
    let count = draft
        .backup_keep_count
        .map(|count| size("backup.keep_count", Some(count), 0));
    let mut backup = BackupConfig::default();
    backup.dir = draft.backup_dir.as_ref().map(PathBuf::from);
    backup.s3 = super::s3::build(draft, places)?;
    backup.interval = draft.backup_interval;
    backup.keep_count = count.transpose()?;
    backup.keep_days = draft.backup_keep_days;
    backup.continuous = draft.backup_continuous.unwrap_or_default();
    backup.archive_keep = draft.backup_archive_keep;
    Ok(backup)
}

fn data_dir(draft: &Draft, profile: Profile) -> Result<String, ConfigError> {
    match (&draft.data_dir, profile) {
        (Some(dir), _) => Ok(dir.clone()),
        (None, Profile::Dev) => Ok(DEV_DATA_DIR.to_owned()),
        (None, Profile::Prod | _) => Err(ConfigError::missing(
            "data_dir",
            "the prod profile has no default",
        )),
    }
}

/// Builds the configuration. Rejects settings without an effect.
fn build(draft: Draft, places: &BTreeMap<&'static str, Place>) -> Result<Config, ConfigError> {
    let profile = draft.profile.unwrap_or(Profile::Dev);
    let mut config = Config::at(data_dir(&draft, profile)?);
    config.profile = profile;
    config.node_id = draft.node_id;
    config.auth = draft.auth.unwrap_or(match profile {
        Profile::Dev => AuthMode::Off,
        Profile::Prod | _ => AuthMode::On,
    });
    config.root_token = draft
        .root_token_file
        .as_ref()
        .map(|path| RootToken::File(path.into()));
    put(&mut config.recover_root, draft.auth_recover_root);
    put(&mut config.shared_leases, draft.auth_shared_leases);
    put(&mut config.auth_by_certificate, draft.auth_certificates);
    put(&mut config.request_timeout, draft.request_timeout);
    put(&mut config.tls_reload_interval, draft.tls_reload_interval);
    put(&mut config.timing.heartbeat, draft.heartbeat);
    put(&mut config.timing.election_min, draft.election_min);
    put(&mut config.timing.election_max, draft.election_max);
    put(&mut config.log.segment_bytes, draft.segment_bytes);
    put(&mut config.snapshot.after_entries, draft.snapshot_after_entries);
    put(&mut config.snapshot.after_bytes, draft.snapshot_after_bytes);
    put(&mut config.snapshot.log_entries_kept, draft.log_entries_kept);
    put(&mut config.snapshot.log_bytes_kept, draft.log_bytes_kept);
    put(&mut config.logging.filter, draft.log_filter.clone());
    config.slow_request = draft.slow_request;
    config.remove_dead_after = draft.remove_dead_after;
    put(&mut config.replace_damaged, draft.replace_damaged);
    config.value_bytes_max = size(
        "limits.value_bytes_max",
        draft.value_bytes_max,
        config.value_bytes_max,
    )?;
    put(&mut config.compression.enabled, draft.compression_enabled);
    put(&mut config.compression.level, draft.compression_level);
    config.compression.threshold_bytes = size(
        "compression.threshold_bytes",
        draft.compression_threshold_bytes,
        config.compression.threshold_bytes,
    )?;
    config.backup = backup(&draft, places)?;
    config.watches_max = size("limits.watches_max", draft.watches_max, config.watches_max)?;
    config.logging.format = draft.log_format.unwrap_or(log_format(profile));
    config.audit = super::audit::build(&draft, profile, places)?;
    config.traces = super::traces::build(&draft.traces, places)?;
    config.http = http(&draft, places)?;
    config.etcd = etcd(&draft, places)?;
    metrics(&mut config, &draft, places)?;
    config.keep_history = draft.keep_history;
    config.store_bytes_max = draft.store_bytes_max;
    config.peers = peers(draft, places)?;
    if !tls::is_used(&config) {
        let reason = "has no effect without `peers.tls.certificate` or";
        unused(places, "tls.", "http.tls.certificate", reason)?;
    }
    Ok(config)
}

fn metrics(
    config: &mut Config,
    draft: &Draft,
    places: &BTreeMap<&'static str, Place>,
) -> Result<(), ConfigError> {
    if draft.metrics_listen.is_none() {
        // `metrics.public` applies to the listeners for etcd too.
        let prefix = if config.etcd.is_some() {
            "metrics.plaintext"
        } else {
            "metrics."
        };
        unused(places, prefix, "metrics.listen", "has no effect without")?;
    }
    config.metrics_listen.clone_from(&draft.metrics_listen);
    put(&mut config.metrics_public, draft.metrics_public);
    put(&mut config.metrics_plaintext, draft.metrics_plaintext);
    Ok(())
}

const fn log_format(profile: Profile) -> LogFormat {
    match profile {
        Profile::Dev => LogFormat::Human,
        Profile::Prod | _ => LogFormat::Json,
    }
}

/// The settings of HTTP that also apply to the listener for etcd.
const SHARED: [&str; 10] = [
    "http.tls.cipher_suites",
    "http.in_flight_bytes_max",
    "http.plaintext",
    "http.connections_max",
    "http.header_timeout",
    "http.idle_timeout",
    "http.drain",
    "http.tls.certificate",
    "http.tls.key",
    "http.tls.client_ca",
];

fn http(draft: &Draft, places: &BTreeMap<&'static str, Place>) -> Result<Option<HttpConfig>, ConfigError> {
    if draft.http_enabled != Some(false) {
        return listener(draft, places).map(Some);
    }
    let has_etcd = draft.etcd_listen.is_some() || draft.etcd_listen_urls.is_some();
    let is_used = |key: &str| key == "http.enabled" || (has_etcd && SHARED.contains(&key));
    let mut keys = places.keys().filter(|key| key.starts_with("http."));
    match keys.find(|key| !is_used(key)) {
        Some(key) => Err(ConfigError::contradiction(
            key,
            "has no effect without",
            "http.enabled",
        )),
        None => Ok(None),
    }
}

fn etcd(draft: &Draft, places: &BTreeMap<&'static str, Place>) -> Result<Option<EtcdConfig>, ConfigError> {
    for (key, other) in [
        ("etcd.listen_urls", "etcd.listen"),
        ("etcd.client_urls", "etcd.advertise"),
    ] {
        if places.contains_key(key) && places.contains_key(other) {
            return Err(ConfigError::contradiction(key, "cannot be combined with", other));
        }
    }
    let first = draft.etcd_listen_urls.iter().flatten().next();
    let first = first.map(|url| url.split_once("://").map_or(url.as_str(), |(_, address)| address));
    let Some(listen) = draft.etcd_listen.as_deref().or(first) else {
        unused(places, "etcd.", "etcd.listen", "has no effect without")?;
        return Ok(None);
    };
    let mut etcd = EtcdConfig::new(listen);
    etcd.advertise.clone_from(&draft.etcd_advertise);
    put(&mut etcd.listen_urls, draft.etcd_listen_urls.clone());
    put(&mut etcd.client_urls, draft.etcd_client_urls.clone());
    put(&mut etcd.metrics_urls, draft.etcd_metrics_urls.clone());
    put(&mut etcd.watch_progress, draft.etcd_watch_progress);
    put(&mut etcd.peer_urls, draft.etcd_peer_urls.clone());
    etcd.name.clone_from(&draft.etcd_name);
    put(&mut etcd.version, draft.etcd_version.clone());
    put(&mut etcd.members_public, draft.etcd_members_public);
    etcd.key_bytes_max = size("etcd.key_bytes_max", draft.etcd_key_bytes_max, etcd.key_bytes_max)?;
    etcd.request_bytes_max = size(
        "etcd.request_bytes_max",
        draft.etcd_request_bytes_max,
        etcd.request_bytes_max,
    )?;
    etcd.txn_operations_max = size(
        "etcd.txn_operations_max",
        draft.etcd_txn_operations_max,
        etcd.txn_operations_max,
    )?;
    put(&mut etcd.token_ttl, draft.etcd_token_ttl);
    etcd.http = listener(draft, places)?;
    Ok(Some(etcd))
}

/// Builds the settings of the listeners for clients.
fn listener(draft: &Draft, places: &BTreeMap<&'static str, Place>) -> Result<HttpConfig, ConfigError> {
    let mut http = HttpConfig::new(HTTP_LISTEN);
    put(&mut http.listen, draft.http_listen.clone());
    put(&mut http.plaintext, draft.http_plaintext);
    put(&mut http.header_timeout, draft.http_header_timeout);
    put(&mut http.idle_timeout, draft.http_idle_timeout);
    http.drain = draft.http_drain;
    put(&mut http.docs, draft.http_docs);
    put(&mut http.console, draft.http_console);
    http.connections_max = size(
        "http.connections_max",
        draft.http_connections_max,
        http.connections_max,
    )?;
    http.body_bytes_max = size(
        "http.body_bytes_max",
        draft.http_body_bytes_max,
        http.body_bytes_max,
    )?;
    let in_flight = |bytes| size("http.in_flight_bytes_max", Some(bytes), 0);
    http.in_flight_bytes_max = draft.http_in_flight_bytes_max.map(in_flight).transpose()?;
    http.allowed_hosts.clone_from(&draft.http_allowed_hosts);
    http.allowed_origins = draft.http_allowed_origins.clone().unwrap_or_default();
    http.tls = tls::settings(
        tls::HTTP,
        draft.http_tls_certificate.clone(),
        draft.http_tls_key.clone(),
        draft.http_tls_client_ca.clone(),
    )?;
    if http.tls.is_none() {
        unused(
            places,
            "http.tls.",
            tls::HTTP.certificate,
            "has no effect without",
        )?;
    }
    http.tls_rules = tls::rules(draft);
    Ok(http)
}

fn peers(draft: Draft, places: &BTreeMap<&'static str, Place>) -> Result<Option<PeerConfig>, ConfigError> {
    let rules = tls::rules(&draft);
    let Some(listen) = draft.peers_listen.or_else(|| draft.gossip.peer_listener()) else {
        unused(places, "peers.", "peers.listen", "has no effect without")?;
        return Ok(None);
    };
    let mut peers = PeerConfig::new(listen, Secret::new(""));
    peers.advertise = draft.peers_advertise;
    peers.secret = secret(draft.peers_secret, draft.peers_secret_file.as_deref())?;
    if let Some(path) = draft.peers_second_secret_file.map(PathBuf::from) {
        let read = peers.read_second_secret(&path);
        read.map_err(|source| ConfigError::Unreadable { path, source })?;
    }
    peers.start = start(
        draft.peers_seeds,
        draft.peers_join,
        draft.peers_wait == Some(true),
        draft.peers_discover == Some(true),
        draft.gossip.expect.is_some(),
    )?;
    peers.gossip = super::gossip::build(draft.gossip, &peers.listen, places)?;
    peers.tls = tls::settings(
        tls::PEERS,
        draft.peers_tls_certificate,
        draft.peers_tls_key,
        draft.peers_tls_ca,
    )?;
    if peers.tls.is_none() {
        unused(
            places,
            "peers.tls.",
            tls::PEERS.certificate,
            "has no effect without",
        )?;
    }
    peers.tls_rules = rules;
    put(&mut peers.secret_required, draft.peers_secret_required);
    put(&mut peers.learner, draft.peers_learner);
    put(&mut peers.replica, draft.peers_replica);
    peers.plaintext = draft.peers_plaintext.unwrap_or(false);
    Ok(Some(peers))
}

fn start(
    seeds: Option<Vec<String>>,
    join: Option<String>,
    wait: bool,
    discover: bool,
    expect: bool,
) -> Result<Start, ConfigError> {
    let mut all = [
        seeds.map(|seeds| ("peers.seeds", Start::Seeds(seeds))),
        join.map(|member| ("peers.join", Start::Join(member))),
        wait.then_some(("peers.wait", Start::Wait)),
        discover.then_some(("peers.discover", Start::Discover)),
        expect.then_some(("peers.expect", Start::Discover)),
    ]
    .into_iter()
    .flatten();
    match (all.next(), all.next()) {
        (Some((other, _)), Some((key, _))) => {
            Err(ConfigError::contradiction(key, "cannot be combined with", other))
        }
        (Some((_, start)), None) => Ok(start),
        (None, _) => Ok(Start::Alone),
    }
}

fn secret(inline: Option<Secret>, path: Option<&str>) -> Result<Option<Secret>, ConfigError> {
    match (inline, path) {
        (Some(_), Some(_)) => Err(ConfigError::contradiction(
            "peers.secret_file",
            "cannot be combined with",
            "peers.secret",
        )),
        (inline, None) => Ok(inline),
        (None, Some(path)) => secret_of(path).map(Some),
    }
}

/// Reads a shared secret from a file.
pub(super) fn secret_of(path: &str) -> Result<Secret, ConfigError> {
    in_file(path, secret::read_shared)
}

/// Reads a credential from a file.
pub(super) fn credential_of(path: &str) -> Result<Secret, ConfigError> {
    in_file(path, secret::read_credential)
}

fn in_file(
    path: &str,
    read: fn(&Path) -> std::io::Result<zeroize::Zeroizing<String>>,
) -> Result<Secret, ConfigError> {
    let text = read(Path::new(path)).map_err(|source| ConfigError::Unreadable {
        path: path.into(),
        source,
    })?;
    Ok(Secret::new(text.as_str()))
}

pub(super) fn unused(
    places: &BTreeMap<&'static str, Place>,
    prefix: &str,
    cause: &str,
    reason: &str,
) -> Result<(), ConfigError> {
    match places
        .keys()
        .find(|key| key.starts_with(prefix) && **key != cause)
    {
        Some(key) => Err(ConfigError::contradiction(key, reason, cause)),
        None => Ok(()),
    }
}

pub(super) fn put<T>(slot: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *slot = value;
    }
}

pub(super) fn size(key: &str, value: Option<u64>, default: usize) -> Result<usize, ConfigError> {
    value.map_or(Ok(default), |value| {
        usize::try_from(value).map_err(|_| ConfigError::invalid(key, "is more than this machine can address"))
    })
}

fn unknown(place: Place, key: &str, name_of: impl Fn(&Setting) -> String) -> ConfigError {
    let suggestion = settings::all()
        .iter()
        .map(name_of)
        .map(|name| (distance(&name, key), name))
        .min()
        .filter(|(edits, _)| *edits <= key.len() / 3)
        .map(|(_, name)| name);
    ConfigError::UnknownKey {
        place,
        key: key.to_owned(),
        suggestion,
    }
}
