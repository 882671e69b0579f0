//! The peer URLs of a member with data. As in etcd, those that the cluster has stored apply, and not those of its flags.
//!
//! A node needs its address before it has read its state. So it keeps a copy of the stored URLs in a small file. The
//! file is a cache: without it, the start reads the state twice.
//!
//! A member that was stopped during `member update` starts with outdated URLs, and learns the new ones from the others.
//!
//! The flags apply if they have changed since the last start, and the node does not listen at a stored URL. It then
//! announces its address like any node that has moved, and the others can detect a copied directory (I13).

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use concord_core::Store;
use concord_raft::offline::Survivor;
use concord_raft::os::OsDisk;
use serde::{Deserialize, Serialize};

use crate::members;

/// The content of the file, as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Cached {
    version: u32,
    stored: Vec<String>,
    /// The URLs of the flags at the last start that has used `stored`.
    flagged: Vec<String>,
}

const VERSION: u32 = 1;

impl Cached {
    fn path(data_dir: &Path) -> PathBuf {
        concord_raft::offline::node_files(data_dir, &OsDisk).join("etcd-peer-urls")
    }

    fn read(data_dir: &Path) -> Option<Self> {
        let cached = serde_json::from_slice::<Self>(&fs::read(Self::path(data_dir)).ok()?).ok();
        cached.filter(|cached| cached.version == VERSION)
    }

    /// Returns whether it has succeeded. A torn file is no JSON, and counts as missing.
    fn write(&self, data_dir: &Path) -> bool {
        let path = Self::path(data_dir);
        let written = serde_json::to_vec(self)
            .map_err(std::io::Error::from)
            .and_then(|json| fs::write(&path, json));
        if let Err(error) = &written {
            tracing::warn!(%error, "cannot write {}", path.display());
        }
        written.is_ok()
    }

    fn new(stored: Vec<String>, flagged: &[String]) -> Self {
        Self {
            version: VERSION,
            stored,
            flagged: flagged.to_vec(),
        }
    }
}

/// Returns the stored peer URLs of a stopped member if they apply at this start. Blocks.
///
/// `flagged` are the URLs in its flags. `is_adopted` says that this start has adopted the directory. `listens_at` says
/// whether a URL leads to a listener of the node.
pub fn choose(
    data_dir: &Path,
    flagged: &[String],
    is_adopted: bool,
    listens_at: impl Fn(&str) -> bool,
) -> Option<Vec<String>> {
    let cached = Cached::read(data_dir).filter(|_| !is_adopted);
    let known = cached
        .clone()
        .or_else(|| Some(Cached::new(of_state(data_dir)?, &[])))?;
    let has_changed =
        !is_adopted && !flagged.is_empty() && flagged != known.flagged && flagged != known.stored;
    if has_changed && !known.stored.iter().any(|url| listens_at(url)) {
        return None;
    }
    let next = Cached::new(known.stored, flagged);
    if cached.as_ref() != Some(&next) {
        next.write(data_dir);
    }
    Some(next.stored)
}

/// Reads the URLs from the state. If that fails, the start of the node reports or repairs the damage.
fn of_state(data_dir: &Path) -> Option<Vec<String>> {
    let survivor = Survivor::<Store>::open(data_dir, Arc::new(OsDisk)).ok()?;
    let identity = survivor.facts().identity;
    let records = members::read(&survivor.view(), crate::node::short(identity.cluster_id?));
    let own = records
        .into_iter()
        .find(|record| record.node == Some(identity.node_id.get()))?;
    Some(own.peer_urls).filter(|urls| !urls.is_empty())
}

/// Keeps the file up to date while the node runs.
#[derive(Debug)]
pub(crate) struct Keeper {
    data_dir: PathBuf,
    cached: Cached,
    /// Whether the file has `cached`.
    is_written: bool,
    /// Whether the node has started with the stored URLs. It must not undo a `member update` that it has missed.
    pub(crate) follows_record: bool,
}

impl Keeper {
    /// Returns `None` for a node whose peer URLs are derived from its address.
    pub(crate) fn open(data_dir: &Path, configured: &[String]) -> Option<Self> {
        if configured.is_empty() {
            return None;
        }
        let cached = Cached::read(data_dir).filter(|cached| cached.stored == configured);
        Some(Self {
            data_dir: data_dir.to_owned(),
            is_written: cached.is_some(),
            follows_record: cached.is_some(),
            cached: cached.unwrap_or_else(|| Cached::new(Vec::new(), configured)),
        })
    }

    /// Notes the URLs in the record of this member. Returns whether the next start finds them.
    pub(crate) async fn note(&mut self, stored: &[String]) -> bool {
        if !stored.is_empty() && stored != self.cached.stored {
            self.cached.stored = stored.to_vec();
            let (cached, data_dir) = (self.cached.clone(), self.data_dir.clone());
            // This fails only if the runtime stops.
            let written = tokio::task::spawn_blocking(move || cached.write(&data_dir)).await;
            self.is_written = written.unwrap_or(false);
        }
        self.is_written
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_flags_of_a_member_that_has_moved_replace_the_stored_urls() {
        let directory = tempfile::tempdir().unwrap();
        let urls = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(choose(directory.path(), &[], false, |_| true), None);
        Cached::new(urls("stored"), &urls("old")).write(directory.path());
        for (flagged, listens, applies) in [
            ("old", false, true),
            ("new", false, false),
            ("new", false, false),
            ("new", true, true),
            ("new", false, true),
            ("", false, true),
        ] {
            let chosen = choose(directory.path(), &urls(flagged), false, |_| listens);
            assert_eq!(chosen, applies.then(|| urls("stored")), "{flagged} {listens}");
        }
    }
}
