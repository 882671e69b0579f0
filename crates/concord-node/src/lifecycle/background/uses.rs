//! Collects the tokens that were used, and stores them in one request.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use concord_auth::token::TokenId;
use concord_raft::StopReason;
use tokio::sync::watch;

use crate::lifecycle::local::WeakNode;
use crate::limits::{TOKEN_USES_GATHERED, TOKEN_USES_RETRY};
use crate::requests::authorizer::uses::Uses;

/// Writes the recorded uses to the store until the node stops.
pub(crate) async fn run(node: WeakNode, uses: Arc<Uses>, mut stopped: watch::Receiver<Option<StopReason>>) {
    loop {
        let day_ends = uses.turn();
        let is_news = tokio::select! {
            biased;
            _ = stopped.wait_for(Option::is_some) => return,
            () = uses.news.notified() => true,
            () = tokio::time::sleep(day_ends) => false,
        };
        if !is_news {
            continue;
        }
        let mut pause = TOKEN_USES_GATHERED;
        loop {
            tokio::select! {
                biased;
                _ = stopped.wait_for(Option::is_some) => return,
                () = tokio::time::sleep(pause) => {}
            }
            let Some(concord) = node.upgrade() else { return };
            uses.turn();
            let day = uses.today.load(Ordering::Relaxed);
            let seen: Vec<TokenId> = std::mem::take(&mut *uses.seen.lock()).into_iter().collect();
            match concord.service().write_down(&seen, day).await {
                Ok(()) => break,
                Err(error) => {
                    tracing::debug!(%error, "cannot store the last use of tokens now, trying again");
                    uses.seen.lock().extend(seen);
                    pause = TOKEN_USES_RETRY;
                }
            }
        }
    }
}
