//! The election service. The leader is the first client in the queue for the name, and the value of its key is its
//! proclamation.

mod observe;
#[cfg(test)]
mod tests;

use concord_core::ids::Revision;
use concord_core::{Key, Value};
use concord_kv::Concord;
use concord_kv::txn::key as one;
use futures::stream::BoxStream;
use tonic::codec::CompressionEncoding;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use self::observe::{leader, leaders};
use crate::error::status;
use crate::kv::value_of;
use crate::lease::shown;
use crate::lock::{Turn, lease_of, permit, remove, unknown};
use crate::node::{Node, signed};
use crate::pb::v3electionpb::election_server::{Election, ElectionServer};
use crate::pb::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use crate::watch::until;

/// Adds the service.
pub(crate) fn add(routes: Routes, node: &Node) -> Routes {
    let service = ElectionServer::new(Service { node: node.clone() });
    routes.add_service(service.accept_compressed(CompressionEncoding::Gzip))
}

struct Service {
    node: Node,
}

impl Election for Service {
    async fn campaign(
        &self,
        request: Request<CampaignRequest>,
    ) -> Result<Response<CampaignResponse>, Status> {
        let concord = self.node.of(request.extensions());
        let CampaignRequest { name, lease, value } = request.into_inner();
        let value = value_of(value);
        let turn = Turn::take(concord.clone(), name.clone(), lease, value.clone()).await;
        let mut turn = turn.map_err(|error| unknown(&error))?;
        let is_new = turn.existing.as_ref().is_some_and(|record| record.value != value);
        if is_new {
            proclaim(&concord, &turn.key, turn.created, (shown(turn.lease), value)).await?;
        }
        let led = turn.wait().await.map_err(|error| unknown(&error))?;
        turn.keep();
        let led = led.ok_or_else(not_leader)?;
        Ok(Response::new(CampaignResponse {
            header: Some(self.node.header(led)),
            leader: Some(LeaderKey {
                name,
                key: turn.key.clone().into_bytes(),
                rev: signed(turn.created.get()),
                lease: shown(turn.lease),
            }),
        }))
    }

    async fn proclaim(
        &self,
        request: Request<ProclaimRequest>,
    ) -> Result<Response<ProclaimResponse>, Status> {
        let concord = self.node.of(request.extensions());
        let ProclaimRequest { leader, value } = request.into_inner();
        let leader = leader.ok_or_else(no_leader_key)?;
        let (key, created) = key_of(&leader)?;
        let revision = proclaim(&concord, &key, created, (leader.lease, value_of(value))).await?;
        Ok(Response::new(ProclaimResponse {
            header: Some(self.node.header(revision)),
        }))
    }

    async fn leader(&self, request: Request<LeaderRequest>) -> Result<Response<LeaderResponse>, Status> {
        let concord = self.node.of(request.extensions());
        let (found, revision) = leader(&concord, &request.into_inner().name).await?;
        let found = found.ok_or_else(|| Status::unknown("election: no leader"))?;
        Ok(Response::new(LeaderResponse {
            header: Some(self.node.header(revision)),
            kv: Some(found),
        }))
    }

    type ObserveStream = BoxStream<'static, Result<LeaderResponse, Status>>;

    async fn observe(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<Self::ObserveStream>, Status> {
        let end = self.node.leadership().stream_end(request.metadata())?;
        let concord = self.node.of(request.extensions());
        let leaders = leaders(self.node.clone(), concord, request.into_inner().name);
        Ok(Response::new(until(end, leaders)))
    }

    async fn resign(&self, request: Request<ResignRequest>) -> Result<Response<ResignResponse>, Status> {
        let concord = self.node.of(request.extensions());
        let leader = request.into_inner().leader.ok_or_else(no_leader_key)?;
        let (key, created) = key_of(&leader)?;
        let revision = remove(&concord, &key, created).await;
        let revision = revision.map_err(|error| unknown(&status(&error)))?;
        Ok(Response::new(ResignResponse {
            header: Some(self.node.header(revision)),
        }))
    }
}

/// Replaces the value of a leader's key. Returns the revision of the answer.
async fn proclaim(
    concord: &Concord,
    key: &Key,
    created: Revision,
    (lease, value): (i64, Value),
) -> Result<Revision, Status> {
    if lease == 0 {
        permit(concord, key)
            .await
            .map_err(|error| unknown(&status(&error)))?;
    }
    let lease = lease_of(concord, lease).await.map_err(|error| unknown(&error))?;
    let txn = concord.txn().when(one(key).create_revision().is(created));
    let done = txn.then(one(key).put(value).lease(lease)).await;
    let done = done.map_err(|error| unknown(&status(&error)))?;
    done.succeeded.then_some(done.revision).ok_or_else(not_leader)
}

/// Returns the key of a leader, and the revision at which it was created.
fn key_of(leader: &LeaderKey) -> Result<(Key, Revision), Status> {
    let key = Key::new(leader.key.clone()).map_err(|invalid| unknown(&status(&invalid.into())))?;
    let created = u64::try_from(leader.rev).map_err(|_| not_leader())?;
    Ok((key, Revision::new(created)))
}

fn not_leader() -> Status {
    Status::unknown("election: not leader")
}

fn no_leader_key() -> Status {
    Status::unknown("\"leader\" field must be provided")
}
