//! Changes some settings of the cluster and keeps the others, for interfaces.

use std::time::Duration;

use bytes::Bytes;
use concord_core::request::Request;
use concord_core::settings::{Settings, SettingsChange};
use concord_core::{Command, Idempotency, IdempotencyKey, Revision};
use tokio::time::Instant;

use super::write::{Configure, WriteKind as _, unexpected_reply};
use super::write_id::{next_write_id, reuse_write_id};
use super::{Concord, by_backend};
use crate::error::{Error, ErrorKind};

impl Concord {
    /// Changes settings in one write. Returns all settings, and the revision of the write.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::configure`].
    #[doc(hidden)]
    pub async fn change_settings(
        &self,
        change: SettingsChange,
        idempotency_key: Option<&[u8]>,
        timeout: Duration,
    ) -> Result<(Settings, Revision), Error> {
        let deadline = Instant::now() + timeout;
        let left = || deadline.saturating_duration_since(Instant::now());
        let key = idempotency_key.map(|key| IdempotencyKey::new(Bytes::copy_from_slice(key)));
        let key = key
            .transpose()
            .map_err(|invalid| Error::invalid_request(invalid.to_string()))?;
        let send = |mut request: Request| {
            request.idempotency = key.clone().map(Idempotency::Key);
            self.send(request, left())
        };
        let request = by_backend! { self.answering(),
            local => local.service().settings_request(change, deadline).await?,
            _ => change.into_request(),
        };
        let write_id = next_write_id();
        let reply = match send(request).await {
            // A remote handle learns the machine version only from a refusal.
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                reuse_write_id(write_id);
                let before = self.settings().timeout(left()).await?.into_inner();
                send(Command::Configure(change.applied_to(before)).into()).await?
            }
            reply => reply?,
        };
        let revision = Configure::answer(reply).ok_or_else(unexpected_reply)?;
        let after = self
            .settings()
            .timeout(left())
            .await
            .map_err(Error::after_write)?;
        // A retry gets its own values again, whatever has changed since the first attempt.
        Ok((change.applied_to(after.into_inner()), revision))
    }
}
