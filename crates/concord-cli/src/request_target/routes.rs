//! The route of each administrative request that a command sends to servers.

use std::time::Duration;

use concord_core::options::CHANGE_TIMEOUT;
use concord_kv::interface::admin::{
    AddMember, Administration, ChangeSettings, CheckHealth, Choose, CleanUpBackups, CompactHistory,
    CreateBackup, GetRestoreProgress, GetSize, GetStatus, GetVoters, ListBackups, ListMembers, PromoteMember,
    ReadSettings, Recover, RemoveMember, ReplaceMember, RestoreBackup, RestoreParams, SetLimit, SetVoters,
    TransferLeadership, WriteSnapshot,
};
use concord_remote::http::{Request, encode};
use reqwest::header::HeaderValue;
use serde::Serialize;

pub(crate) const BACKUPS: &str = "/api/v1/backups";
const MEMBERS: &str = "/api/v1/cluster/members";
const SETTINGS: &str = "/api/v1/cluster/settings";
const LIMIT: &str = "/api/v1/cluster/limit";
const VOTERS: &str = "/api/v1/cluster/voters";

/// A request that has a route.
pub(crate) trait Routed: Administration {
    /// How long the node may wait for other nodes, beyond the timeout of the command.
    const WAITS: Duration = Duration::ZERO;

    fn route(&self) -> Request;
}

/// Implements [`Routed`] for requests that wait for no other node.
macro_rules! routes {
    ($request:ident: $($type:ty => $route:expr;)+) => {$(
        impl Routed for $type {
            fn route(&self) -> Request {
                let $request = self;
                // Some requests have no fields.
                _ = $request;
                $route
            }
        }
    )+};
}

routes! { it:
    GetStatus => Request::get("/api/v1/status");
    CheckHealth => Request::get("/api/v1/cluster/health");
    ListMembers => Request::get(MEMBERS);
    AddMember => with(Request::post(MEMBERS), it);
    PromoteMember => Request::post(format!("{MEMBERS}/{}/promote", it.node_id));
    RemoveMember => Request::delete(format!("{MEMBERS}/{}", it.node_id));
    ReplaceMember => with(Request::post(format!("{MEMBERS}/{}/replace", it.leaving)), it);
    TransferLeadership => with(Request::post("/api/v1/cluster/transfer"), it);
    GetVoters => Request::get(VOTERS);
    SetVoters => with(Request::put(VOTERS), it);
    WriteSnapshot => Request::post("/api/v1/cluster/snapshot");
    CompactHistory => with(Request::post("/api/v1/cluster/compact"), it);
    ReadSettings => Request::get(SETTINGS);
    ChangeSettings => with(Request::patch(SETTINGS), it).idempotent(key_of(it).as_ref());
    GetSize => Request::get(LIMIT);
    SetLimit => with(Request::put(LIMIT), it);
    ListBackups => Request::get(BACKUPS);
    CreateBackup => with(Request::post(BACKUPS), it);
    CleanUpBackups => with(Request::post(format!("{BACKUPS}/cleanup")), it);
    RestoreBackup => with(
        Request::post(format!("{BACKUPS}/{}/restore", encode(&it.name))),
        &RestoreParams::of(it.options, it.dry_run),
    );
    GetRestoreProgress => Request::get(format!("{BACKUPS}/restore"));
}

impl Routed for Recover {
    /// The node waits for silent members, and then for the recovered cluster.
    const WAITS: Duration = CHANGE_TIMEOUT;

    fn route(&self) -> Request {
        let request = with(Request::post("/api/v1/cluster/recover"), self);
        if self.confirm { request } else { request.harmless() }
    }
}

impl Routed for Choose {
    /// The node waits for silent members, and then for the chosen cluster.
    const WAITS: Duration = CHANGE_TIMEOUT;

    fn route(&self) -> Request {
        let request = with(Request::post("/api/v1/cluster/choose"), self);
        if self.keep.is_some() {
            request
        } else {
            request.harmless()
        }
    }
}

/// Returns the request whose body is a backup.
pub(super) fn upload(params: RestoreParams) -> Request {
    let RestoreParams {
        keep_policy,
        restore_policy,
        other_cluster,
        dry_run,
    } = params;
    Request::post(format!("{BACKUPS}/restore"))
        .query("keep_policy", keep_policy.then_some(true))
        .query("restore_policy", restore_policy.then_some(true))
        .query("other_cluster", other_cluster.then_some(true))
        .query("dry_run", dry_run.then_some(true))
}

fn with(request: Request, body: &impl Serialize) -> Request {
    request.json(&serde_json::to_value(body).expect("a request has only texts, numbers and flags"))
}

fn key_of(change: &ChangeSettings) -> Option<HeaderValue> {
    HeaderValue::from_bytes(change.idempotency_key.as_deref()?).ok()
}
