//! Reads the keys of several prefixes at one revision. `setting` checks and converts them.

use std::pin::pin;
use std::time::Duration;

use concord_kv::limits::MIRROR_RECORD_BYTES;
use concord_kv::{Concord, Record, Revision};
use futures::TryStreamExt as _;
use tokio::time::{Instant, sleep};

use crate::commands::data::prefix::check_closed;
use crate::commands::data::rate::Retry;
use crate::commands::data::rights;
use crate::error::CliError;

/// The most bytes of all keys and values, with [`MIRROR_RECORD_BYTES`] for each key.
const SETTINGS_BYTES_MAX: usize = 16 << 20;
/// The pause before a read starts again because its revision is gone.
const RESTART_PAUSE: Duration = Duration::from_millis(20);

/// The keys of all prefixes at one revision.
pub(super) struct Snapshot {
    pub(super) revision: Revision,
    /// In the order of the command line.
    pub(super) layers: Vec<Layer>,
}

/// The keys of one prefix.
pub(super) struct Layer {
    pub(super) prefix: String,
    pub(super) records: Vec<Record>,
}

impl Snapshot {
    /// Returns a note for each prefix without keys, if another prefix has some.
    pub(super) fn notes(&self) -> Vec<String> {
        let empty = self.layers.iter().filter(|layer| layer.records.is_empty());
        let notes: Vec<String> = empty
            .map(|layer| format!("no key has the prefix `{}`", layer.prefix))
            .collect();
        if notes.len() == self.layers.len() {
            return Vec::new();
        }
        notes
    }
}

/// Rejects a prefix that would probably cover the settings of other programs.
pub(super) fn check_prefixes(prefixes: &[String]) -> Result<(), CliError> {
    for prefix in prefixes {
        if prefix.is_empty() {
            let message = "an empty --prefix would deliver every key: give the prefix of the settings";
            return Err(CliError::Usage(message.to_owned()));
        }
        check_closed(prefix).map_err(CliError::Usage)?;
    }
    Ok(())
}

/// Reads the present state. Starts again after a compaction or a restore, or if another cluster has begun to answer.
pub(super) async fn read(db: &Concord, prefixes: &[String], retry: Retry) -> Result<Snapshot, CliError> {
    let began = Instant::now();
    loop {
        let cluster_changes = db.cluster_changes();
        let outcome = read_once(db, prefixes, retry).await;
        // This error comes first, because another cluster rejects a cursor as invalid.
        let same_cluster = db.check_cluster(cluster_changes).map_err(CliError::from);
        match same_cluster.and(outcome) {
            Err(error) if is_history_lost(&error) && began.elapsed() < db.request_timeout() => {}
            outcome => return outcome,
        }
        sleep(RESTART_PAUSE).await;
    }
}

fn is_history_lost(error: &CliError) -> bool {
    matches!(error.code(), "compacted" | "future_revision")
}

async fn read_once(db: &Concord, prefixes: &[String], retry: Retry) -> Result<Snapshot, CliError> {
    rights::check_whole(db, prefixes, retry).await?;
    let mut revision: Option<Revision> = None;
    let mut size_bytes = 0;
    let mut layers = Vec::new();
    for prefix in prefixes {
        let mut pages = pin!(retry.pages(db.scan().prefix(prefix), revision));
        let mut records = Vec::new();
        while let Some(page) = pages.try_next().await? {
            revision = revision.or(Some(page.revision));
            size_bytes += page.records.iter().map(bytes_of).sum::<usize>();
            if size_bytes > SETTINGS_BYTES_MAX {
                return Err(too_large(prefix));
            }
            records.extend(page.records);
        }
        let prefix = prefix.clone();
        layers.push(Layer { prefix, records });
    }
    // Each page is filtered by the rights of its moment, and the token may have lost some.
    rights::check_whole(db, prefixes, retry).await?;
    let revision = revision.unwrap_or(Revision::EMPTY);
    Ok(Snapshot { revision, layers })
}

fn bytes_of(record: &Record) -> usize {
    record.key.as_bytes().len() + record.bytes().len() + MIRROR_RECORD_BYTES
}

fn too_large(prefix: &str) -> CliError {
    let message = format!(
        "with the prefix `{prefix}`, the settings take more than {} MiB: use a narrower prefix",
        SETTINGS_BYTES_MAX >> 20
    );
    CliError::request("value_too_large", message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_with_a_separator() {
        let check = |prefix: &str| check_prefixes(&["a/".to_owned(), prefix.to_owned()]).is_ok();
        assert_eq!(["web/", "APP_", "acme:"].map(check), [true; 3]);
        assert_eq!(["", "web", "v2", "café"].map(check), [false; 4]);
    }
}
