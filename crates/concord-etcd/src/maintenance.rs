//! The maintenance service: status, alarms, hashes, snapshots and leadership.

mod downgrade;
mod hash;
mod snapshots;
#[cfg(test)]
mod tests;

use concord_auth::AdminAction;
use concord_core::ids::Revision;
use concord_core::view::{ReadView, Statistics};
use concord_kv::{Concord, Error, ErrorKind};
use concord_raft::NodeStatus;
use futures::stream::BoxStream;
use tonic::codec::CompressionEncoding;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use crate::cluster::{Change, Roll};
use crate::credentials::ClientName;
use crate::error::{EtcdError, status, status_here};
use crate::node::{Node, alarms, catch_up, signed};
use crate::pb::etcdserverpb as pb;
use crate::pb::etcdserverpb::alarm_request::AlarmAction;
use crate::pb::etcdserverpb::maintenance_server::{Maintenance, MaintenanceServer};

/// The version of etcd whose format a snapshot has.
pub(crate) const CLUSTER_VERSION: &str = "3.5.0";

/// Adds the service.
pub(crate) fn add(routes: Routes, node: &Node) -> Routes {
    let service = MaintenanceServer::new(Upkeep { node: node.clone() });
    routes.add_service(service.accept_compressed(CompressionEncoding::Gzip))
}

/// Returns the size that etcd's tools compare with the quota. History does not count, because it makes room for data.
pub(crate) const fn stored_bytes(statistics: &Statistics) -> u64 {
    statistics.size.data_bytes
}

#[derive(Debug)]
struct Upkeep {
    node: Node,
}

impl Upkeep {
    fn header(&self, concord: &Concord) -> Option<pb::ResponseHeader> {
        Some(self.node.header(concord.revision()))
    }

    /// Raises or clears an alarm. Returns the alarm, unless there is none to clear.
    async fn set_alarm(
        &self,
        concord: &Concord,
        alarm: pb::AlarmMember,
        raises: bool,
    ) -> Result<Vec<pb::AlarmMember>, Status> {
        let kind = if raises { "raise_alarm" } else { "clear_alarm" };
        let change = Change {
            concord: concord.clone(),
            action: AdminAction::ChangeMembers,
            facts: vec![
                ("change", kind.to_owned().into()),
                ("alarm", alarm.alarm().as_str_name().to_owned().into()),
                ("member", alarm.member_id.into()),
            ],
        };
        let mut changed = Vec::new();
        let set = async {
            catch_up(concord).await?;
            let raised = alarms::raised(&self.node);
            if alarm.alarm() == pb::AlarmType::None || !(raises || raised.contains(&alarm)) {
                return Ok(());
            }
            if raises && raised.len() >= alarms::RAISED_MAX {
                return Err(Error::invalid_request(
                    "too many alarms are raised: clear some first",
                ));
            }
            let edits = vec![alarms::edit(&self.node, alarm, raises)];
            concord
                .service()
                .note_beside_the_policy(edits, concord.request_timeout())
                .await?;
            changed.push(alarm);
            // The alarm is set, even if this node does not catch up in time.
            let _ = catch_up(concord).await;
            Ok(())
        };
        change.make(set).await.map_err(|error| status(&error))?;
        Ok(changed)
    }
}

/// Returns the problems of this node in the words of etcd.
fn problems(node: &Node, known: &NodeStatus, is_store_full: bool) -> Vec<String> {
    let leaderless = known
        .leader
        .is_none()
        .then(|| EtcdError::NoLeader.message().to_owned());
    let alarms = alarms::all(node, known.disk_full || is_store_full)
        .into_iter()
        .map(|alarm| {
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
        let (extensions, request) = (request.extensions(), request.get_ref());
        let alarm = pb::AlarmMember {
            member_id: request.member_id,
            alarm: request.alarm,
        };
        let alarms = match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Get) => {
                // Health checks read the alarms with any user, and `/health` shows them to everyone.
                check_known(&concord, extensions).await?;
                let service = concord.service();
                let mut alarms = alarms::all(
                    &self.node,
                    service.node().is_disk_full() || service.is_store_full(),
                );
                alarms.retain(|found| request.alarm() == pb::AlarmType::None || found.alarm == request.alarm);
                alarms
            }
            Ok(action) => {
                self.set_alarm(&concord, alarm, action == AlarmAction::Activate)
                    .await?
            }
            Err(_) => {
                return Err(Status::invalid_argument(
                    "etcdserver: unknown action for an alarm",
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
        // Clients read the status when they connect, with any user.
        check_known(&concord, request.extensions()).await?;
        let roll = Roll::of(&self.node);
        let (known, statistics) = (&roll.status, self.node.peek(ReadView::statistics));
        let bytes = signed(stored_bytes(&statistics));
        let is_learner = known.learners().any(|member| member.node_id == known.node_id);
        Ok(Response::new(pb::StatusResponse {
            header: self.header(&concord),
            version: self.node.version().to_owned(),
            storage_version: self.node.cluster_version(),
            db_size: bytes,
            db_size_in_use: bytes,
            db_size_quota: statistics.size.limit_bytes.map_or(0, signed),
            leader: known.leader.map_or(0, |leader| roll.id_of(leader.get())),
            raft_index: known.commit_index.get(),
            raft_term: known.term.get(),
            raft_applied_index: known.applied_index.get(),
            errors: problems(&self.node, known, statistics.size.is_full()),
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
        let stream = snapshots::stream(&concord, self.node.config().quota_bytes)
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
        let roll = Roll::of(&self.node);
        let Some(seat) = roll
            .find(target)
            .and_then(|entry| entry.seat.as_ref())
            .filter(|seat| seat.voter)
        else {
            let (action, facts) = (AdminAction::TransferLeadership, vec![("to", target.into())]);
            let change = Change {
                concord,
                action,
                facts,
            };
            return Err(change.reject(EtcdError::BadLeaderTransferee).await);
        };
        let moved = concord.transfer_leadership(Some(seat.node_id.get())).await;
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
        let version = self.node.cluster_version();
        downgrade::check(request.get_ref(), &version)?;
        Ok(Response::new(pb::DowngradeResponse {
            header: self.header(&concord),
            version,
        }))
    }
}

/// Checks the right for requests that have no effect here.
async fn check_admin(concord: &Concord) -> Result<(), Status> {
    let checked = concord.check_admin(AdminAction::Snapshot).await;
    checked.map_err(|error| status(&error))
}

/// Checks that the caller is a user or has a verified certificate, whatever its rights are.
async fn check_known(concord: &Concord, extensions: &tonic::Extensions) -> Result<(), Status> {
    if extensions.get::<ClientName>().is_some() {
        return Ok(());
    }
    let known = concord
        .service()
        .authenticate(concord.caller(), concord.request_timeout());
    known.await.map_err(|error| status(&error))
}
