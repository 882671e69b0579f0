//! Sends a snapshot file while it is created.

use concord_kv::interface::room;
use concord_kv::{Concord, Error, ErrorKind};
use concord_raft::ReadConsistency;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio::sync::mpsc;
use tonic::Status;

use crate::auth::Exported;
use crate::error::status;
use crate::pb::etcdserverpb::SnapshotResponse;
use crate::snapshot::{Unfinished, write};

/// The number of pieces that wait for a slow client.
const PIECES_AHEAD: usize = 4;

/// Returns the snapshot file in pieces. Warns if it leaves no room in an etcd with this quota.
pub(super) async fn stream(
    concord: &Concord,
    mut quota_bytes: Option<u64>,
) -> Result<BoxStream<'static, Result<SnapshotResponse, Status>>, Error> {
    let view = match concord.backups().view("create").await {
        // Without a quorum, a snapshot of this node may be the best that is left.
        Err(error) if is_leaderless(&error) => {
            let own = concord.backups().consistency(ReadConsistency::Eventual);
            own.view("create").await?
        }
        view => view?,
    };
    let turn = room::export()?;
    let memory = concord.service().old_view("the download of a snapshot", &view);
    let (sender, receiver) = mpsc::channel(PIECES_AHEAD);
    let requires_tokens = concord.service().requires_tokens_itself();
    tokio::task::spawn_blocking(move || {
        let mut access = Exported::of(&view);
        // The program that restores the snapshot may lack the settings of this node.
        access.is_enabled |= requires_tokens;
        for warning in access.warnings() {
            tracing::warn!("{warning}");
        }
        let written = write(
            &view,
            &access,
            || !sender.is_closed(),
            |piece| {
                // The first piece shows the size of the file.
                if let Some(quota_bytes) = quota_bytes.take() {
                    warn_near_quota(
                        piece.remaining.saturating_add(piece.bytes.len() as u64),
                        quota_bytes,
                    );
                }
                let piece = SnapshotResponse {
                    header: None,
                    remaining_bytes: piece.remaining,
                    blob: piece.bytes,
                    version: String::new(),
                };
                sender.blocking_send(Ok(piece)).map_err(|_| Unfinished::Cancelled)
            },
        );
        if let Err(Unfinished::Corrupt(damage)) = written {
            // This fails only if the client has gone.
            let _ = sender.blocking_send(Err(status(&damage.into())));
        }
        drop(turn);
    });
    let pieces = stream::unfold(Some((receiver, memory)), |state| async move {
        let (mut pieces, mut memory) = state?;
        Some(match memory.settle().await {
            Ok(()) => (pieces.recv().await?, Some((pieces, memory))),
            Err(refused) => (Err(status(&refused)), None),
        })
    });
    Ok(pieces.boxed())
}

/// The protocol has no place for a warning, so it goes to the log.
fn warn_near_quota(file_bytes: u64, quota_bytes: u64) {
    if file_bytes > quota_bytes - quota_bytes / 10 {
        tracing::warn!(
            "the snapshot has {file_bytes} bytes, and etcd's quota is {quota_bytes}: an etcd that restores it would reject \
             writes with NOSPACE, at once or soon. Run `etcdctl compact` and save again, or give that etcd a higher \
             --quota-backend-bytes"
        );
    }
}

fn is_leaderless(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::NoQuorum | ErrorKind::NotReady | ErrorKind::Timeout
    )
}
