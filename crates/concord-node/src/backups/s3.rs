//! Backups in an S3 bucket.
//!
//! ```text
//!   draft ── parts of 5 to 16 MiB, one sent while the next is created ──> complete: the object appears
//!                    └ dropped, or the node was killed: aborted, then or before the node's next backup
//!   source ── ranges, each twice as long as the one before, up to 4 MiB ──> reader
//! ```
//!
//! Not here: the content of backups and their retention (`concord_raft::backup`), and the settings ([`S3Config`]).
//!
//! Calls block, and use a runtime of this module. Backups are read and written on threads that may block, also while a
//! node stops, and by commands without a runtime. Requests and retries are bounded (`limits::S3_*`). Errors name the
//! bucket and the key and say what to do. Of the server's response they contain only the name of its error.

mod buffers;
mod draft;
mod error;
mod http;
mod keys;
mod leftovers;
mod object;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use concord_connect::dns::Resolver;
use concord_core::ids::NodeId;
use concord_net::tls::{Trust, client_config};
use concord_raft::StorageError;
use concord_raft::backup::{BackupDraft, BackupName, BackupSource, BackupTarget};
use futures::TryStreamExt as _;
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::path::Path as Key;
use object_store::{
    BackoffConfig, ObjectMeta, ObjectStore as _, ObjectStoreExt as _, PutMode, PutPayload, RetryConfig,
};
use tokio::runtime::Runtime;
use tokio::sync::watch;

use self::buffers::{Buffers, Permit};
use self::error::{GaveUp, failed};
use self::http::Connector;
use self::keys::Keys;
use crate::configuration::settings::ConfigError;
use crate::configuration::settings::s3::{S3Config, S3Credentials};
use crate::limits;
use crate::memory::budget::Budget;

/// The environment variables that [`S3Credentials::Platform`] uses.
const PLATFORM: [&str; 8] = [
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_ROLE_ARN",
    "AWS_ROLE_SESSION_NAME",
    "AWS_ENDPOINT_URL_STS",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    "AWS_METADATA_ENDPOINT",
];

/// The prefix of a bucket under which backups are stored.
#[derive(Debug)]
pub(crate) struct Bucket(Arc<Shared>);

struct Shared {
    store: AmazonS3,
    /// The same with more retries, for an upload or a download that has begun and would otherwise start again.
    patient: AmazonS3,
    /// For the one request that the library does not support.
    http: reqwest::Client,
    buffers: Buffers,
    prefix: String,
    /// `s3://bucket/prefix`, for messages.
    location: PathBuf,
    /// Set when the node stops. Calls then end without waiting for a response.
    closed: watch::Sender<bool>,
    /// Always present until this value is dropped.
    runtime: Option<Runtime>,
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The library's own output contains settings.
        f.debug_struct("Bucket")
            .field("location", &self.location)
            .finish_non_exhaustive()
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // Does not block, so it also works in asynchronous code.
            runtime.shutdown_background();
        }
    }
}

impl Shared {
    fn runtime(&self) -> &Runtime {
        self.runtime
            .as_ref()
            .expect("it is taken only when this is dropped")
    }

    /// Waits for a response, with enough time to transfer `bytes` over a slow connection. Must not be called in a task
    /// of a runtime.
    fn wait<T>(
        &self,
        bytes: usize,
        answer: impl Future<Output = object_store::Result<T>>,
    ) -> object_store::Result<T> {
        let patience = limits::S3_ANSWER_TIMEOUT
            + limits::S3_KIB_TIMEOUT * u32::try_from(bytes >> 10).unwrap_or(u32::MAX);
        let mut closed = self.closed.subscribe();
        self.runtime().block_on(async {
            tokio::select! {
                biased; // a shutdown goes before progress
                _ = closed.wait_for(|closed| *closed) => Err(GaveUp::Stopping.into()),
                answer = tokio::time::timeout(patience, answer) => answer.unwrap_or_else(|_| {
                    Err(GaveUp::NoAnswer { seconds: patience.as_secs() }.into())
                }),
            }
        })
    }

    /// Waits for the memory of a part. This needs no time limit, because the requests that hold it have one.
    fn wait_for_part(&self) -> object_store::Result<Permit> {
        let mut closed = self.closed.subscribe();
        self.runtime().block_on(async {
            tokio::select! {
                biased; // a shutdown goes before progress
                _ = closed.wait_for(|closed| *closed) => Err(GaveUp::Stopping.into()),
                permit = self.buffers.acquire() => Ok(permit),
            }
        })
    }

    fn key(&self, name: &BackupName) -> Key {
        self.key_of(name.as_str())
    }

    fn key_of(&self, path: &str) -> Key {
        let parts = self.prefix.split('/').chain(path.split('/'));
        Key::from_iter(parts.filter(|part| !part.is_empty()))
    }

    fn location_of(&self, name: &BackupName) -> PathBuf {
        self.location.join(name.as_str())
    }
}

impl Bucket {
    /// Lists the objects under the prefix.
    fn objects(&self) -> object_store::Result<Vec<ObjectMeta>> {
        let prefix = Key::from(self.0.prefix.as_str());
        let listed = self.0.wait(0, self.0.store.list_with_delimiter(Some(&prefix)))?;
        Ok(listed.objects)
    }

    /// Lists the files in a folder whose names sort after `after`, with their sizes.
    fn files(&self, folder: &str, after: &str) -> Result<Vec<(String, u64)>, StorageError> {
        let (prefix, offset) = (self.0.key_of(folder), self.0.key_of(&format!("{folder}/{after}")));
        // Some servers list nothing if the offset is the folder itself.
        let mut objects = match after.is_empty() {
            true => self.0.store.list(Some(&prefix)),
            false => self.0.store.list_with_offset(Some(&prefix), &offset),
        };
        let mut files = Vec::new();
        // Each page has its own time limit, because an archive can have many.
        loop {
            let next = self.0.wait(0, objects.try_next());
            match next.map_err(|error| failed("list", &self.0.location.join(folder), 0, &error))? {
                Some(object) => files.extend(
                    object
                        .location
                        .filename()
                        .map(|name| (name.to_owned(), object.size)),
                ),
                None => return Ok(files),
            }
        }
    }

    /// Creates a client without connecting. Its uploads follow the memory of `budget`, once that is known.
    ///
    /// # Errors
    ///
    /// Names the invalid setting.
    pub(crate) fn open(config: &S3Config, budget: Arc<OnceLock<Budget>>) -> Result<Self, ConfigError> {
        let wrong = |error: String| ConfigError::invalid("backup.s3.url", format!("cannot be used: {error}"));
        let resolver = Resolver::default();
        let http = client(config, &resolver).map_err(wrong)?;
        let connector = Connector {
            client: http.clone(),
            resolver,
            keys: Keys::of(config),
        };
        let store =
            |retries_max| store(config, &connector, retries_max).map_err(|error| wrong(error.to_string()));
        let (store, patient) = (
            store(limits::S3_RETRIES_MAX)?,
            store(limits::S3_RETRIES_BEGUN_MAX)?,
        );
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("concord-s3")
            .enable_all()
            .build()
            .map_err(|error| wrong(error.to_string()))?;
        Ok(Self(Arc::new(Shared {
            store,
            patient,
            http,
            buffers: Buffers::new(budget),
            prefix: config.prefix.clone(),
            location: PathBuf::from(config.url()),
            closed: watch::Sender::new(false),
            runtime: Some(runtime),
        })))
    }
}

/// Creates the HTTP client. Servers are verified against the authorities of the system.
fn client(config: &S3Config, resolver: &Resolver) -> Result<reqwest::Client, String> {
    let is_plain = config
        .endpoint
        .as_ref()
        .is_some_and(|url| url.starts_with("http://"));
    let authorities = match is_plain && config.credentials != S3Credentials::Platform {
        // The library requires a TLS configuration, although plain HTTP does not use it.
        true => Vec::new(),
        false => rustls_native_certs::load_native_certs().certs,
    };
    let tls = client_config(Trust::Authorities(authorities), None).map_err(|error| error.to_string())?;
    reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .no_proxy()
        .dns_resolver(resolver.clone())
        // A signature is valid for one host only.
        .redirect(reqwest::redirect::Policy::none())
        .connect_timeout(limits::S3_CONNECT_TIMEOUT)
        .timeout(limits::S3_REQUEST_TIMEOUT)
        .build()
        .map_err(|error| error.to_string())
}

fn store(config: &S3Config, connector: &Connector, retries_max: usize) -> object_store::Result<AmazonS3> {
    let retries = RetryConfig {
        backoff: BackoffConfig {
            init_backoff: Duration::from_millis(100),
            max_backoff: Duration::from_secs(3),
            // Each pause is random, up to this multiple of the last one. With 2, pauses would not grow on average.
            base: 4.0,
        },
        max_retries: retries_max,
        retry_timeout: limits::S3_RETRY_TIME_MAX,
    };
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(&config.bucket)
        .with_region(&config.region)
        .with_virtual_hosted_style_request(!config.path_style)
        .with_http_connector(connector.clone())
        .with_retry(retries)
        // Buckets with Object Lock require it, and the signature needs the hash anyway.
        .with_checksum_algorithm(Checksum::SHA256)
        // Some servers do not support it.
        .with_disable_bulk_delete(true);
    if let Some(endpoint) = &config.endpoint {
        builder = builder.with_endpoint(match config.path_style {
            true => endpoint.clone(),
            false => endpoint.replacen("://", &format!("://{}.", config.bucket), 1),
        });
    }
    match &connector.keys {
        Some(keys) => builder = builder.with_credentials(Arc::<Keys>::clone(keys)),
        None => {
            for name in PLATFORM {
                if let (Ok(value), Ok(key)) = (std::env::var(name), name.to_ascii_lowercase().parse()) {
                    builder = builder.with_config(key, value);
                }
            }
        }
    }
    builder.build()
}

impl BackupTarget for Bucket {
    fn location(&self) -> &Path {
        &self.0.location
    }

    fn names(&self) -> Result<Vec<String>, StorageError> {
        let listed = self
            .objects()
            .map_err(|error| failed("list", &self.0.location, 0, &error))?;
        let names = listed.iter().filter_map(|object| object.location.filename());
        Ok(names.map(str::to_owned).collect())
    }

    fn contains(&self, name: &BackupName) -> Result<bool, StorageError> {
        // Uses the list, because a response for a single object has no body that could explain an error.
        let key = self.0.key(name);
        let listed = self
            .objects()
            .map_err(|error| failed("look for", &self.0.location_of(name), 0, &error))?;
        Ok(listed.iter().any(|object| object.location == key))
    }

    fn source(&self, name: &BackupName) -> Arc<dyn BackupSource> {
        Arc::new(object::Source::new(&self.0, name))
    }

    fn draft(&self, name: &BackupName, node_id: NodeId) -> Result<Box<dyn BackupDraft>, StorageError> {
        leftovers::remove(&self.0, node_id)
            .map_err(|error| failed("write", &self.0.location_of(name), 0, &error))?;
        Ok(Box::new(draft::Upload::new(&self.0, name)))
    }

    fn folders(&self) -> Result<Vec<String>, StorageError> {
        let listed = self
            .0
            .wait(0, self.0.store.list_with_delimiter(Some(&self.0.key_of(""))));
        let listed = listed.map_err(|error| failed("list", &self.0.location, 0, &error))?;
        let names = listed.common_prefixes.iter().filter_map(Key::filename);
        Ok(names.map(str::to_owned).collect())
    }

    fn names_in_folder(&self, folder: &str, after: &str) -> Result<Vec<String>, StorageError> {
        Ok(self
            .files(folder, after)?
            .into_iter()
            .map(|(name, _)| name)
            .collect())
    }

    fn sizes_in_folder(&self, folder: &str) -> Result<Vec<(String, u64)>, StorageError> {
        self.files(folder, "")
    }

    fn draft_in_folder(&self, name: &BackupName, _: NodeId) -> Result<Box<dyn BackupDraft>, StorageError> {
        Ok(Box::new(draft::Upload::new(&self.0, name)))
    }

    fn create_in_folder(&self, name: &BackupName, bytes: &[u8]) -> Result<bool, StorageError> {
        let (key, content) = (self.0.key(name), PutPayload::from(bytes.to_vec()));
        match self.0.wait(
            bytes.len(),
            self.0.store.put_opts(&key, content, PutMode::Create.into()),
        ) {
            Ok(_) => Ok(true),
            // Status 409 also gives this, although nothing may have been written. The caller reads the name afterwards.
            Err(object_store::Error::AlreadyExists { .. } | object_store::Error::Precondition { .. }) => {
                Ok(false)
            }
            Err(error) => Err(failed("create", &self.0.location_of(name), 0, &error)),
        }
    }

    fn remove(&self, name: &BackupName) -> Result<(), StorageError> {
        let removed = self.0.wait(0, self.0.store.delete(&self.0.key(name)));
        removed.map_err(|error| failed("remove", &self.0.location_of(name), 0, &error))
    }

    fn opened_at_once(&self) -> usize {
        limits::S3_OPENED_AT_ONCE
    }

    fn close(&self) {
        self.0.closed.send_replace(true);
    }
}
