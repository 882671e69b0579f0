//! The cluster service: lists and changes the members.
//!
//! ```text
//!   member add ──> a record without a node ──> the node joins at that peer address, as a learner of Raft
//!              ──> it writes its name into the record ──> it takes its vote, or waits for member promote
//! ```
//!
//! A member does not count towards the quorum before its node runs and has caught up.

mod own;
mod roll;
#[cfg(test)]
mod tests;
mod urls;

use std::time::Duration;

use concord_audit::{AdminRequest, Facts};
use concord_auth::AdminAction;
use concord_kv::interface::Caller;
use concord_kv::{Concord, Error, ErrorKind};
use tokio::time::Instant;
use tonic::codec::CompressionEncoding;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

pub(crate) use self::roll::Roll;
use self::roll::{Entry, default_name, shown};
use self::urls::{Host, peer_address};
pub(crate) use self::urls::{announce, note_host};
use crate::error::{EtcdError, status, status_here};
use crate::members::Record;
use crate::node::{Node, catch_up};
use crate::pb::etcdserverpb as pb;
use crate::pb::etcdserverpb::cluster_server::{Cluster, ClusterServer};

/// The first pause before a learner that has not caught up is promoted again. Each further pause is twice as long.
const PROMOTE_PAUSE: Duration = Duration::from_millis(100);
/// The most members that were added and have not started.
const UNSTARTED_MAX: usize = 64;
/// The most peer URLs of a member.
const URLS_MAX: usize = 16;

/// Adds the service.
pub(crate) fn add(routes: Routes, node: &Node) -> Routes {
    let service = ClusterServer::new(Members { node: node.clone() });
    routes.add_service(service.accept_compressed(CompressionEncoding::Gzip))
}

/// A change of the cluster that a caller asks for, as the audit log shows it.
pub(crate) struct Change {
    pub(crate) concord: Concord,
    pub(crate) action: AdminAction,
    pub(crate) facts: Facts,
}

impl Change {
    /// Authorizes the change, makes it, and records the outcome.
    pub(crate) async fn make(&self, change: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
        let Self {
            concord,
            action,
            facts,
        } = self;
        let request = AdminRequest {
            action: *action,
            facts: facts.clone(),
        };
        let timeout = concord.request_timeout();
        concord
            .service()
            .administer(concord.caller(), request, timeout, async |_| change.await)
            .await
    }

    /// Records that the change is rejected. Only a caller with the right to make it learns the reason.
    pub(crate) async fn reject(&self, reason: impl Into<Status>) -> Status {
        let reason: Status = reason.into();
        let rejected = Error::invalid_request(reason.message().to_owned());
        match self.make(std::future::ready(Err(rejected))).await {
            Err(refused) if refused.kind() != ErrorKind::InvalidRequest => status(&refused),
            Ok(()) | Err(_) => reason,
        }
    }
}

#[derive(Debug)]
struct Members {
    node: Node,
}

impl Members {
    fn header(&self, concord: &Concord) -> Option<pb::ResponseHeader> {
        Some(self.node.header(concord.revision()))
    }

    fn change<T>(&self, request: &Request<T>, kind: &str, mut facts: Facts) -> Change {
        facts.insert(0, ("change", kind.to_owned().into()));
        Change {
            concord: self.node.of(request.extensions()),
            action: AdminAction::ChangeMembers,
            facts,
        }
    }

    /// Returns the current members, for a change.
    async fn current(&self, change: &Change) -> Result<Roll, Status> {
        match catch_up(&change.concord).await {
            Ok(()) => Ok(Roll::of(&self.node)),
            Err(error) => Err(change.reject(status(&error)).await),
        }
    }

    /// Returns the current members, and the one that a change concerns.
    async fn member(&self, change: &Change, id: u64) -> Result<(Roll, Entry), Status> {
        let roll = self.current(change).await?;
        match roll.find(id).cloned() {
            Some(entry) => Ok((roll, entry)),
            None => Err(change.reject(EtcdError::MemberNotFound).await),
        }
    }

    /// Stores a record for a running node that was just added. Without one, it could be added a second time.
    async fn record_added(&self, concord: &Concord, node: u64) -> Result<(), Error> {
        catch_up(concord).await?;
        let roll = Roll::of(&self.node);
        match roll.of_node(node).filter(|entry| !entry.is_stored) {
            Some(entry) => roll.store(concord, &entry.record).await,
            None => Ok(()),
        }
    }

    /// Returns the members after a change. This node may apply the change later than the leader.
    async fn after_change<T>(&self, concord: &Concord, request: &Request<T>) -> Vec<pb::Member> {
        // Without an answer of the leader, the list is that of this node, which may have been removed.
        let _ = catch_up(concord).await;
        Roll::of(&self.node).list(concord, request.extensions().get())
    }
}

impl Cluster for Members {
    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Result<Response<pb::MemberListResponse>, Status> {
        let concord = self.node.of(request.extensions());
        let host = request.extensions().get::<Host>();
        // Every client of etcd may list the members, and some do before they log in.
        let is_known = !matches!(concord.caller(), Caller::Nobody);
        let members = if is_known || self.node.config().members_public {
            if request.get_ref().linearizable {
                catch_up(&concord).await.map_err(|error| status(&error))?;
            }
            let roll = Roll::of(&self.node);
            if roll.status.members.is_empty() {
                // The node belongs to no cluster yet. Clients should ask another one.
                return Err(EtcdError::NoLeader.into());
            }
            roll.list(&concord, host)
        } else {
            vec![this_node(&self.node, host)]
        };
        let mut header = self.node.header(concord.revision());
        if !is_known {
            header.revision = 0;
        }
        Ok(Response::new(pb::MemberListResponse {
            header: Some(header),
            members,
        }))
    }

    async fn member_add(
        &self,
        request: Request<pb::MemberAddRequest>,
    ) -> Result<Response<pb::MemberAddResponse>, Status> {
        let pb::MemberAddRequest {
            peer_ur_ls: urls,
            is_learner,
        } = request.get_ref();
        let addresses = addresses(urls)?;
        let kind = if *is_learner { "add_learner" } else { "add" };
        let change = self.change(&request, kind, vec![("address", addresses.join(",").into())]);
        let (concord, roll) = (&change.concord, self.current(&change).await?);
        if let Err(reason) = check_new(concord, &roll, &addresses) {
            return Err(change.reject(reason).await);
        }
        let id = if let Some(id) = add_waiting(concord, &roll, &addresses).await? {
            self.record_added(concord, id).await.map_err(|error| {
                Status::failed_precondition(format!(
                    "etcdserver: node {id} was added as a learner, but its member is not stored yet: {error}"
                ))
            })?;
            if !is_learner {
                promote_soon(concord, id).await?;
            }
            id
        } else {
            let record = Record {
                id: u64::from_be_bytes(*concord.service().random()).max(1),
                peer_urls: urls.clone(),
                is_learner: *is_learner,
                ..Record::default()
            };
            let stored = change.make(roll.store(concord, &record)).await;
            stored.map_err(|error| status(&error))?;
            record.id
        };
        let members = self.after_change(concord, &request).await;
        Ok(Response::new(pb::MemberAddResponse {
            header: self.header(concord),
            member: members.iter().find(|member| member.id == id).cloned(),
            members,
        }))
    }

    async fn member_remove(
        &self,
        request: Request<pb::MemberRemoveRequest>,
    ) -> Result<Response<pb::MemberRemoveResponse>, Status> {
        let id = request.get_ref().id;
        let change = self.change(&request, "remove", vec![("member", id.into())]);
        let (concord, (roll, entry)) = (&change.concord, self.member(&change, id).await?);
        if let Some(seat) = &entry.seat {
            let removed = concord.remove_member(seat.node_id.get()).await;
            // An invalid removal would leave no majority that answers.
            let here = [(ErrorKind::InvalidRequest, EtcdError::MemberNotEnoughStarted)];
            removed.map_err(|error| status_here(&error, &here))?;
        }
        // A record that names a removed node does not count, and a later change deletes it.
        if entry.record.node.is_none() {
            let deleted = change.make(roll.delete(concord, &entry.record)).await;
            deleted.map_err(|error| match entry.seat {
                Some(_) => Status::failed_precondition(format!(
                    "etcdserver: the node of member {id:x} was removed, but the member may still be listed: {error}"
                )),
                None => status(&error),
            })?;
        }
        let mut members = self.after_change(concord, &request).await;
        members.retain(|member| member.id != id);
        Ok(Response::new(pb::MemberRemoveResponse {
            header: self.header(concord),
            members,
        }))
    }

    async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> Result<Response<pb::MemberUpdateResponse>, Status> {
        let pb::MemberUpdateRequest { id, peer_ur_ls: urls } = request.get_ref();
        let addresses = addresses(urls)?;
        let facts = vec![("member", (*id).into()), ("address", addresses.join(",").into())];
        let change = self.change(&request, "update", facts);
        let (concord, (roll, entry)) = (&change.concord, self.member(&change, *id).await?);
        if roll
            .entries
            .iter()
            .any(|other| other.record.id != *id && other.is_at(&addresses))
        {
            return Err(change.reject(EtcdError::PeerUrlExists).await);
        }
        // All nodes use the new address as soon as the member answers only there.
        let record = Record {
            node: entry.seat.map(|seat| seat.node_id.get()),
            peer_urls: urls.clone(),
            ..entry.record
        };
        let stored = change.make(roll.store(concord, &record)).await;
        stored.map_err(|error| status(&error))?;
        let members = self.after_change(concord, &request).await;
        Ok(Response::new(pb::MemberUpdateResponse {
            header: self.header(concord),
            members,
        }))
    }

    async fn member_promote(
        &self,
        request: Request<pb::MemberPromoteRequest>,
    ) -> Result<Response<pb::MemberPromoteResponse>, Status> {
        let id = request.get_ref().id;
        let change = self.change(&request, "promote", vec![("member", id.into())]);
        let (concord, (_, entry)) = (&change.concord, self.member(&change, id).await?);
        let seat = match entry.seat {
            Some(seat) if !seat.voter => seat,
            None if entry.record.is_learner => return Err(change.reject(EtcdError::LearnerNotReady).await),
            Some(_) | None => return Err(change.reject(EtcdError::MemberNotLearner).await),
        };
        let promoted = concord.promote(seat.node_id.get()).await;
        promoted.map_err(|error| match is_behind(&error) {
            true => EtcdError::LearnerNotReady.into(),
            false => status(&error),
        })?;
        let members = self.after_change(concord, &request).await;
        Ok(Response::new(pb::MemberPromoteResponse {
            header: self.header(concord),
            members,
        }))
    }
}

/// Returns the addresses in the peer URLs of a member.
fn addresses(urls: &[String]) -> Result<Vec<String>, Status> {
    let urls = Some(urls).filter(|urls| (1..=URLS_MAX).contains(&urls.len()));
    let addresses = urls.and_then(|urls| urls.iter().map(|url| peer_address(url)).collect());
    addresses.ok_or_else(|| EtcdError::MemberBadUrls.into())
}

/// Checks that a member can be added at these addresses.
fn check_new(concord: &Concord, roll: &Roll, addresses: &[String]) -> Result<(), Status> {
    // A node that has started too early waits as a learner until its member is added.
    if roll
        .entries
        .iter()
        .any(|entry| entry.is_at(addresses) && !entry.is_unexpected())
    {
        return Err(EtcdError::PeerUrlExists.into());
    }
    if roll.entries.iter().filter(|entry| entry.seat.is_none()).count() >= UNSTARTED_MAX {
        return Err(EtcdError::MemberNotEnoughStarted.into());
    }
    if concord.peer_address().is_none() {
        return Err(Status::failed_precondition(
            "etcdserver: this node has no address for other nodes: start it with peers.listen, then repeat this request",
        ));
    }
    Ok(())
}

/// Adds a node that already runs with `peers.wait`, and returns its id. `None`: there is no such node.
async fn add_waiting(concord: &Concord, roll: &Roll, addresses: &[String]) -> Result<Option<u64>, Status> {
    // With `peers.learner`, nodes join by themselves. No request must then wait for a machine that is still off.
    let is_unused = !roll.entries.iter().any(|entry| entry.is_at(addresses));
    let address = addresses
        .first()
        .filter(|_| is_unused && !concord.service().node().stays_learner());
    let Some(address) = address else {
        return Ok(None);
    };
    match concord.add_learner(address).await {
        Ok(id) => Ok(Some(id.get())),
        Err(error) if error.kind() == ErrorKind::InvalidRequest => Ok(None),
        Err(error) => Err(status(&error)),
    }
}

/// Returns whether a learner cannot be promoted yet. Such an error names the node.
fn is_behind(error: &Error) -> bool {
    error.kind() == ErrorKind::NotReady && error.number("node_id").is_some()
}

/// Makes a new learner a voter as soon as it has caught up.
async fn promote_soon(concord: &Concord, id: u64) -> Result<(), Status> {
    let deadline = Instant::now() + concord.request_timeout();
    let mut pause = PROMOTE_PAUSE;
    loop {
        match concord.promote(id).await {
            Ok(()) => return Ok(()),
            Err(error) if is_behind(&error) && Instant::now() + pause < deadline => {
                // No node sends a notification when a learner has caught up, so the leader is asked again.
                tokio::time::sleep(pause).await;
                pause *= 2;
            }
            Err(error) => {
                return Err(Status::failed_precondition(format!(
                    "etcdserver: node {id} was added as a learner, but is no voter yet: {error}. Promote it later, \
                     with `etcdctl member promote {id:x}`"
                )));
            }
        }
    }
}

/// Returns this node, with the address at which the client has reached it, and not the one for peers.
fn this_node(node: &Node, host: Option<&Host>) -> pb::Member {
    let (id, name) = (node.member_id(), node.config().name.clone());
    let urls: Vec<_> = host.iter().map(|host| host.url()).collect();
    let record = Record {
        id,
        name: name.unwrap_or_else(|| default_name(id)),
        peer_urls: urls.clone(),
        client_urls: urls,
        ..Record::default()
    };
    shown(record, true)
}
