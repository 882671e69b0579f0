//! The current leader of an election, and the stream of its successors.

use bytes::Bytes;
use concord_core::ids::Revision;
use concord_core::view::Direction;
use concord_kv::interface::computing;
use concord_kv::watch::ChangeKind;
use concord_kv::{Concord, Error, ErrorKind, Watcher};
use futures::{Stream, stream};
use tonic::Status;

use crate::error::status;
use crate::kv::key_value;
use crate::lock::{keys_of, look, unknown};
use crate::node::Node;
use crate::pb::mvccpb::KeyValue;
use crate::pb::v3electionpb::LeaderResponse;

/// Returns the key of the leader, if there is one, and the revision of the answer.
pub(super) async fn leader(concord: &Concord, name: &[u8]) -> Result<(Option<KeyValue>, Revision), Status> {
    let keys = keys_of(name);
    let found = async {
        let seen = look(concord, &keys).await?;
        computing(move || {
            let all = seen.view().records(&keys, Direction::Ascending);
            let first = all.min_by_key(|record| record.create_revision());
            let first = first.map(|record| key_value(&record)).transpose()?;
            Ok::<_, Error>((first, seen.view().revision()))
        })
        .await?
    };
    found.await.map_err(|error: Error| unknown(&status(&error)))
}

/// Returns the leader of an election, each of its proclamations, and the next leaders.
pub(super) fn leaders(
    node: Node,
    concord: Concord,
    name: Bytes,
) -> impl Stream<Item = Result<LeaderResponse, Status>> + Send + 'static {
    let observer = Observer {
        concord,
        name,
        follows: None,
    };
    stream::try_unfold((observer, node), |(mut observer, node)| async move {
        let (leader, revision) = observer.next().await?;
        let answer = LeaderResponse {
            header: Some(node.header(revision)),
            kv: Some(leader),
        };
        Ok(Some((answer, (observer, node))))
    })
}

struct Observer {
    concord: Concord,
    name: Bytes,
    follows: Option<Follows>,
}

/// The changes that an observer waits for.
enum Follows {
    /// Those of the leader's key.
    Leader(Watcher),
    /// The first key of any candidate, because there is no leader.
    Candidates(Watcher),
}

impl Observer {
    async fn next(&mut self) -> Result<(KeyValue, Revision), Status> {
        loop {
            let changed = match &mut self.follows {
                None => {
                    let (leader, revision) = leader(&self.concord, &self.name).await?;
                    self.follow(leader.as_ref(), revision).await?;
                    match leader {
                        Some(leader) => return Ok((leader, revision)),
                        None => continue,
                    }
                }
                Some(Follows::Leader(watcher)) => watcher.next().await,
                Some(Follows::Candidates(watcher)) => watcher.next().await.filter(Result::is_err),
            };
            match changed {
                Some(Ok(batch)) => {
                    let event = batch.events.into_iter().next();
                    if let Some(record) = event.and_then(|event| event.record) {
                        return Ok((record.into(), batch.revision));
                    }
                }
                Some(Err(error)) if error.kind() != ErrorKind::Compacted => {
                    return Err(unknown(&status(&error)));
                }
                Some(Err(_)) | None => {}
            }
            // The leader has ended, a candidate has come, or changes were compacted.
            self.follows = None;
        }
    }

    /// Watches the leader's key after a revision, or the keys of all candidates.
    async fn follow(&mut self, leader: Option<&KeyValue>, revision: Revision) -> Result<(), Status> {
        let watch = self
            .concord
            .watch()
            .from_revision(revision.next())
            .whole()
            .eventual();
        let watcher = match leader {
            Some(leader) => watch.key(&leader.key).await.map(Follows::Leader),
            None => {
                let candidates = watch
                    .prefix(keys_of(&self.name).start())
                    .kinds(&[ChangeKind::Put]);
                candidates.await.map(Follows::Candidates)
            }
        };
        match watcher {
            Ok(follows) => self.follows = Some(follows),
            // The next look starts at a later revision.
            Err(error) if error.kind() == ErrorKind::Compacted => self.follows = None,
            Err(error) => return Err(unknown(&status(&error))),
        }
        Ok(())
    }
}
