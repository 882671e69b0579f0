//! Removes incomplete uploads that remain in a bucket if a node stops during a backup. Lists of objects omit them, but
//! they cost as much as objects.

use std::time::Duration;

use concord_core::ids::{NodeId, Timestamp};
use concord_raft::backup::BackupName;
use concord_raft::os::OsClock;
use concord_raft::ports::Clock as _;
use object_store::multipart::MultipartStore as _;
use object_store::path::Path as Key;
use object_store::signer::{Method, SignedUrlOptions, Signer as _};

use super::Shared;
use super::error::explained;
use crate::limits;

/// How long the signature of the request is valid.
const GOOD_FOR: Duration = Duration::from_secs(300);

/// Removes the incomplete uploads of this node. If the server denies or does not support this, the backup continues. If
/// the server does not respond at all, the backup fails.
pub(super) fn remove(bucket: &Shared, node_id: NodeId) -> object_store::Result<()> {
    let location = bucket.location.display();
    let found = match bucket.wait(0, async { Ok(find(bucket, node_id).await) })? {
        Ok(found) => found,
        Err(reason) => {
            tracing::warn!(reason, %location, "cannot list the uploads of interrupted backups");
            return Ok(());
        }
    };
    for (name, id) in found {
        let removed = bucket.wait(0, bucket.store.abort_multipart(&bucket.key(&name), &id));
        match removed {
            Ok(()) => tracing::info!(%name, %location, "removed the upload of an interrupted backup"),
            Err(error) => tracing::warn!(
                %name, %location, error = %explained(&error),
                "cannot remove the upload of an interrupted backup"
            ),
        }
    }
    Ok(())
}

/// Returns the incomplete uploads of this node. A node creates one backup at a time, but a node of another cluster may
/// have the same id and use the same prefix. An upload that could still be active is therefore not returned.
async fn find(bucket: &Shared, node_id: NodeId) -> Result<Vec<(BackupName, String)>, String> {
    let prefix = match bucket.prefix.as_str() {
        "" => String::new(),
        prefix => format!("{prefix}/"),
    };
    let mut found = uploads(&list(bucket, &prefix).await?, &prefix);
    if found.is_empty() && !prefix.is_empty() {
        // MinIO takes the prefix for a whole key, and lists nothing. Other servers may deny the list of the whole
        // bucket, which is no fault.
        found = uploads(&list(bucket, "").await.unwrap_or_default(), &prefix);
    }
    let ours = format!("-n{node_id}.backup");
    let now = OsClock.now().get();
    let abandoned = BackupName::time(Timestamp::new(now.saturating_sub(limits::S3_LEFTOVER_AGE_MS)));
    found.retain(|(name, _)| name.as_str().ends_with(&ours) && name.as_str() < abandoned.as_str());
    found.truncate(limits::S3_LEFTOVERS_MAX);
    Ok(found)
}

/// Asks for the incomplete uploads under a prefix. Returns the answer as it is.
async fn list(bucket: &Shared, prefix: &str) -> Result<String, String> {
    let question = SignedUrlOptions::default().with_query([("prefix", prefix), ("uploads", "")]);
    let (store, bucket_itself) = (&bucket.store, Key::default());
    let url = store.signed_url_opts(Method::GET, &bucket_itself, GOOD_FOR, &question);
    let url = url.await.map_err(|_| "the request cannot be signed".to_owned())?;
    // The URL contains the signature and must not be shown.
    let shown = |error: reqwest::Error| error.without_url().to_string();
    let mut answer = bucket.http.get(url).send().await.map_err(shown)?;
    if !answer.status().is_success() {
        return Err(format!("the server answered {}", answer.status()));
    }
    let mut text = Vec::new();
    while let Some(piece) = answer.chunk().await.map_err(shown)? {
        text.extend_from_slice(&piece);
        if text.len() > limits::S3_LEFTOVERS_BYTES_MAX {
            return Err("the answer is too long".to_owned());
        }
    }
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// Returns the names and ids of uploads that can be backups directly under the prefix.
fn uploads(answer: &str, prefix: &str) -> Vec<(BackupName, String)> {
    let uploads = answer.split("<Upload>").skip(1).filter_map(|upload| {
        let name = element(upload, "Key")?.strip_prefix(prefix)?;
        let id = element(upload, "UploadId")?;
        Some((BackupName::parse(name).ok()?, id.replace("&amp;", "&")))
    });
    uploads.collect()
}

fn element<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, behind) = text.split_once(&format!("<{name}>"))?;
    Some(behind.split_once(&format!("</{name}>"))?.0)
}
