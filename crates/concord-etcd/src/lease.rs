//! The lease service. Times are whole seconds here.

#[cfg(test)]
mod tests;

use std::time::Duration;

use concord_core::ids::{LeaseId, Millis, Timestamp};
use concord_core::limits::{SCAN_PAGE_RECORDS_MAX, TTL_MS_MAX};
use concord_core::{Command, Key, Reply};
use concord_kv::{Concord, Error, ErrorKind};
use futures::stream::{BoxStream, StreamExt as _};
use tonic::codec::CompressionEncoding;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use crate::error::{EtcdError, status, status_here};
use crate::kv::{submit, unexpected};
use crate::node::{Node, signed};
use crate::pb::etcdserverpb::lease_server::{Lease, LeaseServer};
use crate::pb::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use crate::watch::until;

/// The shortest time to live that etcd grants, with its default settings.
const TTL_MIN: u64 = 2;

/// The longest time to live that a client of etcd may request.
const TTL_MAX: i64 = 9_000_000_000;

/// The number of leases that one stream renews at the same time. The answers come in the order of the requests.
const RENEWALS_AT_ONCE: usize = 128;

/// Adds the service.
pub(crate) fn add(routes: Routes, node: &Node) -> Routes {
    let service = LeaseServer::new(Service { node: node.clone() });
    routes.add_service(service.accept_compressed(CompressionEncoding::Gzip))
}

struct Service {
    node: Node,
}

impl Lease for Service {
    async fn lease_grant(
        &self,
        request: Request<LeaseGrantRequest>,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        let concord = self.node.of(request.extensions());
        let LeaseGrantRequest { id, ttl } = request.into_inner();
        let (lease, ttl) = grant(&concord, id, ttl).await?;
        Ok(Response::new(LeaseGrantResponse {
            header: Some(self.node.header(concord.revision())),
            id: shown(lease),
            ttl,
            error: String::new(),
        }))
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        let concord = self.node.of(request.extensions());
        let id = lease_id(request.into_inner().id).ok_or(EtcdError::LeaseNotFound)?;
        let revoked = concord.lease_revoke(id).await;
        let revoked = revoked.map_err(|error| status(&error))?;
        Ok(Response::new(LeaseRevokeResponse {
            header: Some(self.node.header(revoked.revision)),
        }))
    }

    type LeaseKeepAliveStream = BoxStream<'static, Result<LeaseKeepAliveResponse, Status>>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let end = self.node.leadership().stream_end(request.metadata())?;
        let (node, concord) = (self.node.clone(), self.node.of(request.extensions()));
        let renewals = request.into_inner().map(move |request| {
            let (node, concord) = (node.clone(), concord.clone());
            async move { keep_alive(&node, &concord, request?.id).await }
        });
        Ok(Response::new(until(end, renewals.buffered(RENEWALS_AT_ONCE))))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        let concord = self.node.of(request.extensions());
        let LeaseTimeToLiveRequest { id, keys } = request.into_inner();
        let mut answer = LeaseTimeToLiveResponse {
            id,
            ttl: -1,
            ..LeaseTimeToLiveResponse::default()
        };
        let found = match lease_id(id) {
            Some(lease) => time_to_live(&concord, lease, keys, &mut answer).await,
            None => Ok(()),
        };
        match found {
            Err(error) if error.kind() != ErrorKind::LeaseNotFound => return Err(status(&error)),
            Ok(()) | Err(_) => {}
        }
        answer.header = Some(self.node.header(concord.revision()));
        Ok(Response::new(answer))
    }

    async fn lease_leases(
        &self,
        request: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        let concord = self.node.of(request.extensions());
        let mut leases = all(&concord).await.map_err(|error| status(&error))?;
        leases.sort_by_key(|(expires_at, _)| *expires_at);
        let leases = leases.into_iter().map(|(_, id)| LeaseStatus { id: shown(id) });
        Ok(Response::new(LeaseLeasesResponse {
            header: Some(self.node.header(concord.revision())),
            leases: leases.collect(),
        }))
    }
}

/// Grants a lease. The id 0 stands for a new one. Returns its id and its seconds.
pub(crate) async fn grant(concord: &Concord, id: i64, ttl: i64) -> Result<(LeaseId, i64), Status> {
    if ttl > TTL_MAX {
        return Err(EtcdError::LeaseTtlTooLarge.into());
    }
    let ttl = u64::try_from(ttl)
        .unwrap_or_default()
        .clamp(TTL_MIN, TTL_MS_MAX / 1_000);
    let command = Command::LeaseGrant {
        lease: LeaseId::new(id.cast_unsigned()),
        ttl: Millis::new(ttl * 1_000),
    };
    let granted = submit(concord, command, concord.request_timeout()).await;
    let exists = [(ErrorKind::AlreadyExists, EtcdError::LeaseExists)];
    let Reply::LeaseGranted { lease, .. } = granted.map_err(|error| status_here(&error, &exists))? else {
        return Err(unexpected());
    };
    Ok((lease, signed(ttl)))
}

/// Returns the id of a lease that may exist. The store has a negative id as one above all positive ones.
pub(crate) fn lease_id(id: i64) -> Option<LeaseId> {
    (id != 0).then_some(LeaseId::new(id.cast_unsigned()))
}

/// Returns the id by which clients know a lease.
pub(crate) const fn shown(id: LeaseId) -> i64 {
    id.get().cast_signed()
}

async fn keep_alive(node: &Node, concord: &Concord, id: i64) -> Result<LeaseKeepAliveResponse, Status> {
    // Taken before the renewal: a client must not conclude that the lease was alive at a later revision.
    let header = node.header(concord.revision());
    let renewed = match lease_id(id) {
        Some(lease) => concord.lease_keep_alive(lease).await,
        None => Err(Error::new(ErrorKind::LeaseNotFound, String::new())),
    };
    let ttl = match renewed {
        Ok(lease) => seconds(lease.ttl),
        Err(error) if error.kind() == ErrorKind::LeaseNotFound => 0,
        Err(error) => return Err(status(&error)),
    };
    Ok(LeaseKeepAliveResponse {
        header: Some(header),
        id,
        ttl,
    })
}

/// Reads a lease into the answer, with its keys if the client wants them.
async fn time_to_live(
    concord: &Concord,
    id: LeaseId,
    wants_keys: bool,
    answer: &mut LeaseTimeToLiveResponse,
) -> Result<(), Error> {
    let limit = if wants_keys { SCAN_PAGE_RECORDS_MAX } else { 1 };
    let mut page = concord.lease_info(id).limit(limit).await?;
    answer.granted_ttl = seconds(page.lease.ttl);
    answer.ttl = signed(page.lease.expires_at.since(page.now).get() / 1_000);
    if !wants_keys {
        return Ok(());
    }
    loop {
        let keys = std::mem::take(&mut page.data.keys);
        answer.keys.extend(keys.into_iter().map(Key::into_bytes));
        let Some(next) = page.data.next.take() else { break };
        page = concord.lease_info(id).limit(limit).after(next).await?;
    }
    Ok(())
}

/// Returns all leases with their deadlines.
async fn all(concord: &Concord) -> Result<Vec<(Timestamp, LeaseId)>, Error> {
    let mut leases = Vec::new();
    let mut last = None;
    loop {
        let list = concord.leases().limit(SCAN_PAGE_RECORDS_MAX);
        let page = match last {
            Some(last) => list.after(last).await?,
            None => list.await?,
        };
        leases.extend(page.iter().map(|(lease, _)| (lease.expires_at, lease.id)));
        if page.len() < SCAN_PAGE_RECORDS_MAX {
            return Ok(leases);
        }
        last = page.last().map(|(lease, _)| lease.id);
    }
}

/// Rounds up, because 0 means that a lease has expired.
fn seconds(ttl: Duration) -> i64 {
    signed(ttl.as_secs() + u64::from(ttl.subsec_nanos() > 0))
}
