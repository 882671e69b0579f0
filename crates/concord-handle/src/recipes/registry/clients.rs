//! The registry for the clients of an interface: their instances, and the lists that their observers share.

use bytes::Bytes;
use concord_auth::Read;
use concord_core::ids::LeaseId;
use concord_core::key::KeyRange;
use concord_core::options::{ReadConsistency, ReadPlan};
use concord_core::value::Value;
use concord_node::rates::counted_once;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};

use super::{Entry, Instance, Registry};
use crate::concord::Concord;
use crate::concord::background::{FeedReader, is_history_lost};
use crate::concord::retried::has_write_id;
use crate::concord::write::unexpected_reply;
use crate::error::{Error, ErrorKind};
use crate::recipes::Observation;
use crate::recipes::client::{ClientKey, Held, unconfirmed, with_lease_of_client};
use crate::recipes::name::{Kind, Place};
use crate::recipes::observer::{self, Holders, by_key};
use crate::recipes::wait_queue::WaitQueue;
use crate::watch::Watcher;

/// Turns a list into the bytes that a client receives.
type Encode = fn(&[Instance]) -> Bytes;

#[doc(hidden)]
impl Registry {
    /// Does the same as [`Registry::register_by`], and also returns the properties of the lease.
    pub async fn register_for_client(
        &self,
        service: &str,
        instance: &str,
        value: Value,
        lease: Option<LeaseId>,
    ) -> Result<Held, Error> {
        let entry = Entry::new(&self.concord, service.to_owned(), instance.to_owned(), self.ttl)?;
        let register = async {
            let (lease, token) = match lease {
                None => entry.replace_with_new_lease(&value).await?,
                Some(id) => {
                    let replace = async { entry.replace_by(id, &value).await.map(Some) };
                    let replaced = with_lease_of_client(&self.concord, id, replace).await?;
                    replaced.ok_or_else(unexpected_reply)?
                }
            };
            // The reply to a retry may be old, and its instance may have ended since.
            if has_write_id() {
                let found = self.concord.get(&entry.key).await.map_err(unconfirmed)?;
                if found
                    .as_ref()
                    .is_none_or(|found| found.create_revision() != token)
                {
                    return Err(unconfirmed(Error::new(
                        ErrorKind::LeaseNotFound,
                        "it is no longer registered",
                    )));
                }
            }
            let key = entry.key.clone();
            Ok(Held { key, token, lease })
        };
        counted_once(register).await
    }

    /// Returns the key of an instance that a client has registered with this lease.
    pub(super) fn client_key(
        &self,
        service: &str,
        instance: &str,
        lease: LeaseId,
    ) -> Result<ClientKey, Error> {
        Ok(ClientKey {
            concord: self.concord.clone(),
            name: instance.to_owned(),
            key: self.key(service, instance)?,
            lease,
        })
    }

    /// Does the same as [`Registry::watch`] for a client. The node makes each list once for all clients that may read the
    /// whole service, so all calls must pass the same `encode`.
    pub fn watch_encoded(&self, service: String, encode: Encode) -> Result<Observation<Bytes>, Error> {
        let client = ClientObserver {
            concord: self.concord.clone(),
            place: Place::new(Kind::Service, service)?,
            plan: self.plan,
            encode,
            source: None,
            sent: None,
        };
        let lists = stream::try_unfold(client, |mut client| async move {
            Ok(Some((client.next().await?, client)))
        });
        Ok(Observation(lists.boxed()))
    }
}

struct ClientObserver {
    concord: Concord,
    place: Place,
    plan: ReadPlan,
    encode: Encode,
    source: Option<Source>,
    sent: Option<Bytes>,
}

enum Source {
    /// The lists of the node. The watch receives no change. It counts for the quotas of the client, and ends with its rights.
    Shared(FeedReader, Box<Watcher>),
    /// The lists of a client that may read only some instances, or whose node is in another process.
    Own(BoxStream<'static, Result<Bytes, Error>>),
}

impl ClientObserver {
    async fn next(&mut self) -> Result<Bytes, Error> {
        loop {
            let list = self.next_list().await?;
            if let Some(list) = list
                && self.sent.as_ref() != Some(&list)
            {
                self.sent = Some(list.clone());
                return Ok(list);
            }
        }
    }

    /// Returns `None` if the observer must begin again.
    async fn next_list(&mut self) -> Result<Option<Bytes>, Error> {
        let list = match &mut self.source {
            None => return self.begin().await,
            Some(Source::Own(lists)) => return lists.try_next().await,
            Some(Source::Shared(feed, watcher)) => tokio::select! {
                biased;
                // A client that has lost its rights gets no further list.
                ended = watcher.next() => match ended {
                    Some(Err(error)) if !is_history_lost(&error) => return Err(error),
                    Some(_) | None => None,
                },
                list = feed.next() => Some(list?),
            },
        };
        // I22: the rights are checked at the revision of the list, or at a later one.
        if list.is_none() || self.node_if_all_visible().is_none() {
            self.source = None;
            return Ok(None);
        }
        Ok(list)
    }

    async fn begin(&mut self) -> Result<Option<Bytes>, Error> {
        let encode = self.encode;
        let look = move |holders: &Holders| encode(&Instance::all(holders));
        let Some(node) = self.node_if_all_visible() else {
            let lists = observer::with_revisions(self.concord.clone(), self.place.clone(), self.plan, look);
            self.source = Some(Source::Own(lists.map_ok(|(_, list)| list).boxed()));
            return Ok(None);
        };
        let line = WaitQueue::seen(&self.concord, &self.place, self.plan).await?;
        // No instance has an empty name, so this key never changes.
        let watcher = self.concord.watch().key(self.place.prefix()).eventual().await?;
        let own_state = ReadPlan::new(ReadConsistency::Eventual, self.plan.timeout);
        let lists = observer::with_revisions(node, self.place.clone(), own_state, look);
        let feed = self.concord.read_feed(self.place.prefix(), line.revision, lists);
        self.source = Some(Source::Shared(feed, Box::new(watcher)));
        Ok(Some(look(&by_key(line))))
    }

    /// Returns the handle of the node, if it is in this process and the client may read all instances.
    fn node_if_all_visible(&self) -> Option<Concord> {
        let node = self.concord.node().ok()?;
        let keys = KeyRange::prefix(self.place.prefix());
        if !node.service().permits(node.caller(), &Read::WatchAll(&keys)) {
            return None;
        }
        self.concord.unrestricted()
    }
}
