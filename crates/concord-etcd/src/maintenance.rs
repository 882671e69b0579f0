//! The maintenance service: status, alarms, hashes, snapshots and leadership.

mod downgrade;
mod hash;
mod snapshots;
#[cfg(test)]
mod tests;

use concord_auth::AdminAction;
use concord_core::ids::Revision;
use concord_core::view::Statistics;
use concord_kv::{Concord, ErrorKind};
use concord_raft::NodeStatus;
use futures::stream::BoxStream;
use tonic::codec::CompressionEncoding;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use crate::error::{EtcdError, status, status_here};
use crate::node::{Node, signed};
use crate::pb::etcdserverpb as pb;
use crate::pb::etcdserverpb::alarm_request::AlarmAction;
use crate::pb::etcdserverpb::maintenance_server::{Maintenance, MaintenanceServer};

/// The release of etcd whose API this crate serves.
pub(crate) const VERSION: &str = "3.5.13";
/// The version that all members of a cluster of that release support.
pub(crate) const CLUSTER_VERSION: &str = "3.5.0";

/// Adds the service.
pub(crate) fn add(routes: Routes, node: &Node) -> Routes {
    let service = MaintenanceServer::new(Upkeep { node: node.clone() });
    routes.add_service(service.accept_compressed(CompressionEncoding::Gzip))
}

/// Returns the counted size of all data and history. There is no unused space in between that a client could free.
pub(crate) const fn stored_bytes(statistics: &Statistics) -> u64 {
    statistics
        .size
        .data_bytes
        .saturating_add(statistics.size.history_bytes)
}

#[derive(Debug)]
struct Upkeep {
    node: Node,
}

impl Upkeep {
    fn header(&self, concord: &Concord) -> Option<pb::ResponseHeader> {
        Some(self.node.header(concord.revision()))
    }
}

/// Returns the alarms of this node. They end by themselves.
fn alarms(known: &NodeStatus, is_store_full: bool) -> Vec<pb::AlarmMember> {
    let full = pb::AlarmMember {
        member_id: known.node_id.get(),
        alarm: pb::AlarmType::Nospace.into(),
    };
    (known.disk_full || is_store_full)
        .then_some(full)
        .into_iter()
        .collect()
}

/// Returns the problems of this node in the words of etcd.
fn problems(known: &NodeStatus, is_store_full: bool) -> Vec<String> {
    let leaderless = known
        .leader
        .is_none()
        .then(|| EtcdError::NoLeader.message().to_owned());
    let alarms = alarms(known, is_store_full).into_iter().map(|alarm| {
        // etcd prints the message, with a space at the end.
        format!(
            "memberID:{} alarm:{} ",
            alarm.member_id,
            alarm.alarm().as_str_name()
        )
    });
    leaderless.into_iter().chain(alarms).collect()
}

impl Maintenance for Upkeep {
    type SnapshotStream = BoxStream<'static, Result<pb::SnapshotResponse, Status>>;

    async fn alarm(&self, request: Request<pb::AlarmRequest>) -> Result<Response<pb::AlarmResponse>, Status> {
        let concord = self.node.of(request.extensions());
        let request = request.get_ref();
        let alarms = match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Get) => {
                // Health checks read the alarms with any user, and `/health` shows them to everyone.
                let service = concord.service();
                let known = service
                    .authenticate(concord.caller(), concord.request_timeout())
                    .await;
                known.map_err(|error| status(&error))?;
                let mut alarms = alarms(&service.node().status(), service.is_store_full());
                let is_asked = |alarm: &pb::AlarmMember| {
                    request.alarm() == pb::AlarmType::None || alarm.alarm == request.alarm
                };
                alarms.retain(is_asked);
                alarms
            }
            Ok(AlarmAction::Deactivate) => {
                check_admin(&concord).await?;
                // An alarm lasts as long as its cause, so no client can end it.
                Vec::new()
            }
            Ok(AlarmAction::Activate) | Err(_) => {
                return Err(Status::unimplemented(
                    "etcdserver: alarms cannot be set: a node raises and ends them itself",
                ));
            }
        };
        let header = self.header(&concord);
        Ok(Response::new(pb::AlarmResponse { header, alarms }))
    }

    async fn status(
        &self,
        request: Request<pb::StatusRequest>,
    ) -> Result<Response<pb::StatusResponse>, Status> {
        let concord = self.node.of(request.extensions());
        let known = concord.status().map_err(|error| status(&error))?;
        let statistics = concord.statistics().map_err(|error| status(&error))?;
        let bytes = signed(stored_bytes(&statistics));
        let is_learner = known.learners().any(|member| member.node_id == known.node_id);
        Ok(Response::new(pb::StatusResponse {
            header: self.header(&concord),
            version: VERSION.to_owned(),
            db_size: bytes,
            db_size_in_use: bytes,
            db_size_quota: statistics.size.limit_bytes.map_or(0, signed),
            leader: known.leader.map_or(0, |leader| leader.get()),
            raft_index: known.commit_index.get(),
            raft_term: known.term.get(),
            raft_applied_index: known.applied_index.get(),
            errors: problems(&known, statistics.size.is_full()),
            is_learner,
            ..pb::StatusResponse::default()
        }))
    }

    async fn defragment(
        &self,
        request: Request<pb::DefragmentRequest>,
    ) -> Result<Response<pb::DefragmentResponse>, Status> {
        check_admin(&self.node.of(request.extensions())).await?;
        Ok(Response::new(pb::DefragmentResponse::default()))
    }

    async fn hash(&self, request: Request<pb::HashRequest>) -> Result<Response<pb::HashResponse>, Status> {
        let concord = self.node.of(request.extensions());
        let hashed = hash::at(&concord, None).await.map_err(|error| status(&error))?;
        Ok(Response::new(pb::HashResponse {
            header: self.header(&concord),
            hash: hashed.hash,
        }))
    }

    async fn hash_kv(
        &self,
        request: Request<pb::HashKvRequest>,
    ) -> Result<Response<pb::HashKvResponse>, Status> {
        let concord = self.node.of(request.extensions());
        let revision = u64::try_from(request.get_ref().revision)
            .ok()
            .filter(|asked| *asked > 0);
        let hashed = hash::at(&concord, revision.map(Revision::new)).await;
        let hashed = hashed.map_err(|error| status(&error))?;
        let compacted = hashed.compact_revision.get();
        Ok(Response::new(pb::HashKvResponse {
            header: self.header(&concord),
            hash: hashed.hash,
            // As etcd answers before the first compaction.
            compact_revision: if compacted == 0 { -1 } else { signed(compacted) },
            hash_revision: signed(hashed.revision.get()),
        }))
    }

    async fn snapshot(
        &self,
        request: Request<pb::SnapshotRequest>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        let concord = self.node.of(request.extensions());
        let stream = snapshots::stream(&concord)
            .await
            .map_err(|error| status(&error))?;
        Ok(Response::new(stream))
    }

    async fn move_leader(
        &self,
        request: Request<pb::MoveLeaderRequest>,
    ) -> Result<Response<pb::MoveLeaderResponse>, Status> {
        let concord = self.node.of(request.extensions());
        let target = request.get_ref().target_id;
        let known = concord.status().map_err(|error| status(&error))?;
        if !known.voters().any(|member| member.node_id.get() == target) {
            return Err(EtcdError::BadLeaderTransferee.into());
        }
        let moved = concord.transfer_leadership(Some(target)).await;
        let here = [ErrorKind::InvalidRequest, ErrorKind::NotFound]
            .map(|kind| (kind, EtcdError::BadLeaderTransferee));
        moved.map_err(|error| status_here(&error, &here))?;
        Ok(Response::new(pb::MoveLeaderResponse::default()))
    }

    async fn downgrade(
        &self,
        request: Request<pb::DowngradeRequest>,
    ) -> Result<Response<pb::DowngradeResponse>, Status> {
        let concord = self.node.of(request.extensions());
        concord.status().map_err(|error| status(&error))?;
        downgrade::check(request.get_ref())?;
        Ok(Response::new(pb::DowngradeResponse {
            header: self.header(&concord),
            version: CLUSTER_VERSION.to_owned(),
        }))
    }
}

/// Checks the right for requests that have no effect here.
async fn check_admin(concord: &Concord) -> Result<(), Status> {
    let checked = concord.check_admin(AdminAction::Snapshot).await;
    checked.map_err(|error| status(&error))
}
