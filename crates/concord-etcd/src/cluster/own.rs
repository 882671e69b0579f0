//! What a node does for its own member: it stores its name and URLs, and takes the vote that `member add` has promised.
//! It also follows the stored peer URLs of all members, which `member update` changes.

use std::time::Duration;

use concord_core::ids::NodeId;
use concord_kv::{Concord, Error};
use concord_raft::tasks::spawn_alone;

use super::roll::{Entry, Roll, default_name};
use super::urls::peer_address;
use crate::members::Record;
use crate::node::{Node, catch_up};
use crate::peer_urls::Keeper;

/// The first pause after a step that has failed. Each further one is twice as long, up to [`LOOK_EVERY`].
const RETRY: Duration = Duration::from_millis(50);
/// How often a node checks that its record still exists. A restore can remove it.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The member of this node.
pub(super) struct Own {
    node: Node,
    concord: Concord,
    client_urls: Vec<String>,
    peer_urls: Option<Keeper>,
    /// The record that this node has stored since its start.
    stored: Option<Record>,
    has_warned: bool,
}

impl Own {
    /// Keeps the record of a node until the node stops.
    pub(super) fn spawn(node: Node, client_urls: Vec<String>) {
        let concord = node.unauthenticated();
        let handle = concord.clone();
        let own = Self {
            peer_urls: Keeper::open(concord.running().data_dir(), &node.config().peer_urls),
            node,
            concord,
            client_urls,
            stored: None,
            has_warned: false,
        };
        spawn_alone(async move {
            tokio::select! {
                biased;
                _ = handle.stopped() => {}
                () = own.run() => {}
            }
        });
    }

    async fn run(mut self) {
        let mut pause = RETRY;
        loop {
            match self.step().await {
                Ok(true) => pause = LOOK_EVERY,
                Ok(false) => {}
                Err(error) => tracing::debug!(%error, "cannot update the member of this node yet"),
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(LOOK_EVERY);
        }
    }

    /// Returns whether nothing is left to do.
    async fn step(&mut self) -> Result<bool, Error> {
        let id = self.concord.node_id();
        self.follow_urls().await;
        let known = Roll::of(&self.node);
        let Some(entry) = known.of_node(id.get()) else {
            return Ok(false);
        };
        // `member add` and `member update` can overwrite a record that this node has stored at the same time.
        let is_kept =
            |own: &Record| own.name == entry.record.name && own.client_urls == entry.record.client_urls;
        if !self.stored.as_ref().is_some_and(is_kept) || !entry.is_stored || entry.record.node.is_none() {
            self.publish().await?;
        } else if let Some(keeper) = &mut self.peer_urls {
            keeper.note(&entry.record.peer_urls).await;
        }
        let raft = self.concord.service().node();
        let is_promised = self.stored.as_ref().is_some_and(|record| !record.is_learner);
        if is_promised && !entry.is_voter() && raft.stays_learner() {
            raft.promote(id).await?;
        }
        Ok(self.stored.is_some())
    }

    /// Lets this node reach the members at their stored URLs. Starts it again if it answers only at its own stored URL.
    async fn follow_urls(&mut self) {
        let (roll, service) = (Roll::of(&self.node), self.concord.service());
        let urls = roll.entries.iter().flat_map(|entry| &entry.record.peer_urls);
        service
            .node()
            .expect_peers(urls.filter_map(|url| peer_address(url)).collect());
        let stored = |entry: &Entry| -> Option<(NodeId, String)> {
            let first = peer_address(entry.record.peer_urls.first()?)?;
            Some((entry.seat.as_ref()?.node_id, first))
        };
        let stored = roll.entries.iter().filter_map(stored).collect();
        if service.node().find_members(stored).await
            && self.node.config().follows_member_update
            && let Some(keeper) = &mut self.peer_urls
            && let Some(own) = roll.of_node(self.concord.node_id().get())
            && keeper.note(&own.record.peer_urls).await
        {
            let urls = own.record.peer_urls.join(",");
            service
                .node()
                .restart(format!("`member update` has moved this member to {urls}"));
        }
    }

    async fn publish(&mut self) -> Result<(), Error> {
        catch_up(&self.concord).await?;
        let (id, roll) = (self.concord.node_id().get(), Roll::of(&self.node));
        let Some(entry) = roll.of_node(id) else {
            return Ok(());
        };
        if self.stored.is_none() && entry.is_unexpected() && self.concord.service().node().stays_learner() {
            if !std::mem::replace(&mut self.has_warned, true) {
                tracing::warn!(
                    "no member was added with the peer URL of this node, so it stays a learner: run `etcdctl member add`"
                );
            }
            return Ok(());
        }
        let config = self.node.config();
        let known = self.stored.as_ref().unwrap_or(&entry.record);
        let name = config
            .name
            .iter()
            .chain([&known.name])
            .find(|name| !name.is_empty());
        let follows_record = self
            .peer_urls
            .as_ref()
            .is_some_and(|keeper| keeper.follows_record);
        let peer_urls = Some(&entry.record.peer_urls).filter(|urls| follows_record && !urls.is_empty());
        let record = Record {
            id: known.id,
            node: Some(id),
            name: name.cloned().unwrap_or_else(|| default_name(id)),
            peer_urls: peer_urls.unwrap_or(&config.peer_urls).clone(),
            client_urls: self.client_urls.clone(),
            is_learner: known.is_learner,
        };
        if !entry.is_stored || record != entry.record {
            roll.store(&self.concord, &record).await?;
        }
        if entry.is_stored && entry.record.id != record.id {
            roll.delete(&self.concord, &entry.record).await?;
        }
        if let Some(keeper) = &mut self.peer_urls {
            keeper.note(&record.peer_urls).await;
        }
        self.node.set_member_id(record.id);
        self.stored = Some(record);
        Ok(())
    }
}
