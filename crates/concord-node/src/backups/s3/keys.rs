//! The access key for each request. It follows a reload of the settings, and its files after the bucket has rejected it.
//!
//! The files are not read earlier: a new secret usually belongs to a new id, which only a reload brings.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::{BoxFuture, FutureExt as _, ready};
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use parking_lot::Mutex;

use crate::configuration::settings::s3::{KeyFiles, Renewal, S3Config, S3Credentials};

/// The keys of one bucket.
pub(super) struct Keys {
    renewal: Renewal,
    current: Mutex<Current>,
    is_rejected: AtomicBool,
}

struct Current {
    key: Arc<AwsCredential>,
    files: KeyFiles,
    /// The number of reloads that it includes.
    reloads: u64,
}

impl Keys {
    /// Returns `None` for the credentials of the platform, which the library renews.
    pub(super) fn of(config: &S3Config) -> Option<Arc<Self>> {
        Some(Arc::new(Self {
            renewal: config.renewal.clone(),
            current: Mutex::new(Current::new(&config.credentials, config.key_files.clone(), 0)?),
            is_rejected: AtomicBool::new(false),
        }))
    }

    /// Makes the next request read the files first.
    pub(super) fn note_rejection(&self) {
        self.is_rejected.store(true, Ordering::Relaxed);
    }

    fn key(&self) -> Arc<AwsCredential> {
        let mut current = self.current.lock();
        let reloaded = self.renewal.after(current.reloads);
        if let Some(next) = reloaded.and_then(|next| Current::new(&next.credentials, next.files, next.number))
        {
            *current = next;
        }
        if self.is_rejected.swap(false, Ordering::Relaxed) {
            current.read_files();
        }
        Arc::clone(&current.key)
    }
}

impl Current {
    fn new(credentials: &S3Credentials, files: KeyFiles, reloads: u64) -> Option<Self> {
        let S3Credentials::Keys {
            id,
            secret,
            session_token,
        } = credentials
        else {
            return None;
        };
        let key = Arc::new(AwsCredential {
            key_id: id.clone(),
            secret_key: secret.expose().to_owned(),
            token: session_token.as_ref().map(|token| token.expose().to_owned()),
        });
        Some(Self { key, files, reloads })
    }

    /// A file that is unusable, perhaps only while it is replaced, leaves its value as it is.
    fn read_files(&mut self) {
        let read = |path: Option<&Path>| {
            let text = concord_input::secret::read_credential(path?).ok()?;
            crate::configuration::settings::s3::is_plain(&text).then(|| text.as_str().to_owned())
        };
        let key = AwsCredential {
            key_id: self.key.key_id.clone(),
            secret_key: read(self.files.secret.as_deref()).unwrap_or_else(|| self.key.secret_key.clone()),
            token: read(self.files.token.as_deref()).or_else(|| self.key.token.clone()),
        };
        if key != *self.key {
            tracing::info!("the bucket has rejected the access key: using the new content of its files");
            self.key = Arc::new(key);
        }
    }
}

impl CredentialProvider for Keys {
    type Credential = AwsCredential;

    fn get_credential<'keys, 'answer>(
        &'keys self,
    ) -> BoxFuture<'answer, object_store::Result<Arc<AwsCredential>>>
    where
        'keys: 'answer,
        Self: 'answer,
    {
        ready(Ok(self.key())).boxed()
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keys(hidden)")
    }
}
