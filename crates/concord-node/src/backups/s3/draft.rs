//! The upload of a backup to a bucket.

use std::path::PathBuf;
use std::sync::Arc;

use concord_raft::StorageError;
use concord_raft::backup::{BackupDraft, BackupName};
use object_store::multipart::{MultipartStore as _, PartId};
use object_store::path::Path as Key;
use object_store::{Error, MultipartId, ObjectStoreExt as _, PutPayload};
use tokio::task::{JoinError, JoinHandle};

use super::Shared;
use super::buffers::Permit;
use super::error::{GaveUp, failed};
use crate::limits;

/// A smaller upload needs no permit, so that it never waits for large ones.
const SMALL_BYTES: usize = 1 << 20;

/// An object that becomes visible only when it is complete. It is sent in one request if it fits in one part, and in
/// several parts otherwise. At most two parts are in memory: one that is created and one that is sent.
#[derive(Debug)]
pub(super) struct Upload {
    bucket: Arc<Shared>,
    key: Key,
    location: PathBuf,
    /// The bytes that were not sent yet, less than one part.
    made: Vec<u8>,
    /// The permit for these bytes, unless they are few.
    permit: Option<Permit>,
    /// The number of bytes that were sent before.
    sent_bytes: u64,
    /// The server's id of the upload. `None` before the first part was sent.
    id: Option<MultipartId>,
    sending: Option<Sending>,
    parts: Vec<PartId>,
    has_landed: bool,
}

/// A part that is being sent.
#[derive(Debug)]
struct Sending {
    bytes: usize,
    task: JoinHandle<Result<PartId, Error>>,
}

impl Upload {
    pub(super) fn new(bucket: &Arc<Shared>, name: &BackupName) -> Self {
        Self {
            key: bucket.key(name),
            location: bucket.location_of(name),
            bucket: Arc::clone(bucket),
            made: Vec::new(),
            permit: None,
            sent_bytes: 0,
            id: None,
            sending: None,
            parts: Vec::new(),
            has_landed: false,
        }
    }

    fn failed(&self, error: &Error) -> StorageError {
        failed("write", &self.location, self.sent_bytes, error)
    }

    /// Starts to send the current part, after the previous one has arrived.
    fn send(&mut self) -> Result<(), StorageError> {
        self.arrive()?;
        let (number, part_bytes) = (self.parts.len(), self.bucket.buffers.part_bytes());
        if number >= limits::S3_PARTS_MAX {
            return Err(StorageError::TooLarge {
                what: "backup in a bucket",
                size_bytes: (number + 1).saturating_mul(part_bytes),
                limit_bytes: limits::S3_PARTS_MAX.saturating_mul(part_bytes),
            });
        }
        let id = match &self.id {
            Some(id) => id.clone(),
            None => {
                let begun = self.bucket.wait(0, self.bucket.store.create_multipart(&self.key));
                let id = begun.map_err(|error| self.failed(&error))?;
                self.id.insert(id).clone()
            }
        };
        let (part, permit) = (std::mem::take(&mut self.made), self.permit.take());
        self.sent_bytes += part.len() as u64;
        let (bucket, key, bytes) = (Arc::clone(&self.bucket), self.key.clone(), part.len());
        let sending = async move {
            let (part, _permit) = (PutPayload::from(part), permit);
            let store = if number == 0 {
                &bucket.store
            } else {
                &bucket.patient
            };
            store.put_part(&key, &id, number, part).await
        };
        let task = self.bucket.runtime().spawn(sending);
        self.sending = Some(Sending { bytes, task });
        Ok(())
    }

    /// Waits until the current part has arrived.
    fn arrive(&mut self) -> Result<(), StorageError> {
        let Some(sending) = &mut self.sending else {
            return Ok(());
        };
        let sent = self.bucket.wait(sending.bytes, joined(&mut sending.task));
        // An unfinished task stays here, to be ended with the upload.
        if sending.task.is_finished() {
            self.sending = None;
        }
        self.parts.push(sent.map_err(|error| self.failed(&error))?);
        Ok(())
    }

    fn complete(&mut self) -> Result<(), Error> {
        let Some(id) = &self.id else {
            let all = PutPayload::from(std::mem::take(&mut self.made));
            let put = self
                .bucket
                .wait(all.content_length(), self.bucket.store.put(&self.key, all));
            return put.map(|_| ());
        };
        let (store, parts) = (&self.bucket.store, std::mem::take(&mut self.parts));
        let patient = &self.bucket.patient;
        let completed = self
            .bucket
            .wait(0, patient.complete_multipart(&self.key, id, parts));
        let Err(error) = completed else {
            return Ok(());
        };
        // The upload may be complete although its response was lost.
        match self.bucket.wait(0, store.head(&self.key)) {
            Ok(object) if object.size == self.sent_bytes => Ok(()),
            _ => Err(error),
        }
    }
}

impl BackupDraft for Upload {
    fn append(&mut self, mut bytes: &[u8]) -> Result<(), StorageError> {
        if self.id.is_none() && self.made.len() + bytes.len() <= SMALL_BYTES {
            self.made.extend_from_slice(bytes);
            return Ok(());
        }
        let part_bytes = self.bucket.buffers.part_bytes();
        while !bytes.is_empty() {
            let missing = part_bytes - self.made.len();
            if self.permit.is_none() {
                self.permit = Some(self.bucket.wait_for_part().map_err(|error| self.failed(&error))?);
                self.made.reserve_exact(missing);
            }
            let (taken, rest) = bytes.split_at(missing.min(bytes.len()));
            self.made.extend_from_slice(taken);
            bytes = rest;
            if self.made.len() == part_bytes {
                self.send()?;
            }
        }
        Ok(())
    }

    fn land(mut self: Box<Self>) -> Result<(), StorageError> {
        if self.id.is_some() && !self.made.is_empty() {
            self.send()?;
        }
        self.arrive()?;
        self.complete().map_err(|error| self.failed(&error))?;
        self.has_landed = true;
        Ok(())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let Some(id) = self.id.take().filter(|_| !self.has_landed) else {
            return;
        };
        if let Some(Sending { task, .. }) = self.sending.take() {
            task.abort();
            // A part that arrives after the end of its upload would remain in the bucket.
            let _ = self.bucket.wait(0, joined(task));
        }
        let aborted = self
            .bucket
            .wait(0, self.bucket.store.abort_multipart(&self.key, &id));
        if let Err(error) = aborted {
            let error = self.failed(&error).with_cause();
            tracing::warn!(
                error,
                "cannot remove the parts of a failed backup; a later one tries again"
            );
        }
    }
}

/// Returns the result of a task. A task fails only if its runtime has shut down or if it was aborted.
async fn joined(
    task: impl Future<Output = Result<Result<PartId, Error>, JoinError>>,
) -> Result<PartId, Error> {
    task.await.unwrap_or_else(|_| Err(GaveUp::Aborted.into()))
}
