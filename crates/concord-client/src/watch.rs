//! Watches: the changes of keys, each once and in order, even if the connection breaks.

use std::collections::VecDeque;
use std::time::Duration;

use concord_core::ids::Revision;
use concord_core::key::Key;
use concord_core::record::Record;
pub use concord_core::view::ChangeKind;
use concord_handle::limits::{REMOTE_WATCH_HEARTBEAT, REMOTE_WATCH_SILENCE_MAX};

use crate::concord::Concord;
use crate::error::Error;
use crate::http::ClientError;

impl Concord {
    /// Watches changes of keys.
    pub fn watch(&self) -> Watch<'_> {
        Watch {
            concord: self,
            key: None,
            prefix: None,
            from: None,
        }
    }
}

/// The options of a watch.
#[derive(Clone, Debug)]
#[must_use = "nothing is followed until `start`"]
pub struct Watch<'a> {
    concord: &'a Concord,
    key: Option<String>,
    prefix: Option<String>,
    from: Option<Revision>,
}

/// A stream of changes.
#[derive(Debug)]
pub struct Watcher {
    watcher: concord_handle::Watcher,
    changes: VecDeque<Change>,
    /// How long no node may answer. The watcher of the handle would wait without a limit.
    patience: Duration,
    /// The error that has ended the watch.
    failure: Option<Error>,
}

/// One change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The kind of the change.
    pub kind: ChangeKind,
    /// The changed key.
    pub key: Key,
    /// The revision of the change.
    pub revision: Revision,
    /// The record that was written. `None`: the key no longer exists.
    pub record: Option<Record>,
}

impl Watch<'_> {
    /// Watches only this key.
    pub fn key(mut self, key: impl AsRef<str>) -> Self {
        self.key = Some(key.as_ref().to_owned());
        self
    }

    /// Watches only keys with this prefix.
    pub fn prefix(mut self, prefix: impl AsRef<str>) -> Self {
        self.prefix = Some(prefix.as_ref().to_owned());
        self
    }

    /// Starts with the changes of this revision, instead of with the next change. To continue from a scan without a
    /// gap, use the revision after that of the scan.
    pub fn from_revision(mut self, revision: Revision) -> Self {
        self.from = Some(revision);
        self
    }

    /// Starts the watch. The watcher receives every change after this call has returned.
    ///
    /// # Errors
    ///
    /// Those of a read, or `compacted` if the history no longer contains all requested changes.
    pub async fn start(self) -> Result<Watcher, Error> {
        let watch = self.concord.handle().watch().progress(REMOTE_WATCH_HEARTBEAT);
        let mut watch = match (self.key, self.prefix) {
            (Some(_), Some(_)) => {
                let message = "a watch can have only one of key and prefix";
                return Err(concord_handle::Error::invalid_request(message).into());
            }
            (Some(key), None) => watch.key(key),
            (None, Some(prefix)) => watch.prefix(prefix),
            (None, None) => watch,
        };
        if let Some(revision) = self.from {
            watch = watch.from_revision(revision);
        }
        Ok(Watcher {
            watcher: watch.await?,
            changes: VecDeque::new(),
            patience: self.concord.client().timeout() + REMOTE_WATCH_SILENCE_MAX,
            failure: None,
        })
    }
}

impl Watcher {
    /// Returns the next change. If the connection breaks, the watch continues after the last change, from the next
    /// node.
    ///
    /// # Errors
    ///
    /// `compacted` if the watch is so far behind that the history no longer contains its next changes. Start again with
    /// a scan. Otherwise those of a read, if no node has answered for the client's timeout plus 7 seconds.
    pub async fn next(&mut self) -> Result<Change, Error> {
        loop {
            if let Some(change) = self.changes.pop_front() {
                return Ok(change);
            }
            self.failure.clone().map_or(Ok(()), Err)?;
            let Ok(Some(batch)) = tokio::time::timeout(self.patience, self.watcher.next()).await else {
                let tried = vec![format!("the watch was silent for {} s", self.patience.as_secs())];
                return Err(ClientError::Unreachable { tried }.into());
            };
            match batch {
                Ok(batch) => self.changes.extend(batch.events.into_iter().map(|event| Change {
                    kind: event.kind,
                    key: event.key,
                    revision: event.revision,
                    record: event.record,
                })),
                Err(error) => self.failure = Some(error.into()),
            }
        }
    }
}
