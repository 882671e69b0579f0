//! The JSON of the handle's answers and errors, for a program that prints what the HTTP interface would return.
//!
//! The command line uses this module for `--output json`. Each type is defined beside its route, and `concord_remote::api` has
//! the others. Names in this module may change in any release.

pub use crate::extract::body::ttl_text;
pub use crate::respond::error::details_of;
pub use crate::respond::record::in_page;
pub use crate::routes::access::bodies::{AccessBody, AclBody, BecauseBody, RoleBody, TokenBody, WhoamiBody};
pub use crate::routes::access::{names as permission_names, permission, permissions};
pub use crate::routes::audit::{AuditPageBody, AuditStatusBody, MissingLog};
pub use crate::routes::bulk::PutRecord;
pub use crate::routes::changes::{ChangesAnswer, DeletedAnswer};
pub use crate::routes::hold::HolderBody;
pub use crate::routes::index::IndexBody;
pub use crate::routes::lease::{LeaseInfoBody, ListAnswer, last_key, lease_body};
pub use crate::routes::queries::{PlanBody, QueryAnswer};
pub use crate::routes::queues::jobs::{
    CancelledBody, ClearedBody, EnqueuedBody, JobBody, JobsBody, TaskBody, existing_job, job_state, job_value,
};
pub use crate::routes::queues::schedules::{SchedulesBody, delete_existing_schedule};
pub use crate::routes::queues::{DeadJobsBody, PausedBody, QueuesBody};
pub use crate::routes::registry::InstancesBody;
pub use crate::routes::registry::states::{ServicesBody as SummariesBody, StatesBody};
pub use crate::routes::tenants::export::ExportFormat;
pub use crate::routes::tenants::{CreatedTenantBody, TenantBody, UsageAnswer};
pub use crate::routes::ttl::{HISTORY_PAGE_DEFAULT, HistoryAnswer};
pub use crate::routes::undo::UndoAnswer;
pub use crate::routes::watch::body::event_body;
pub use crate::routes::watch::kinds_of;
pub use crate::routes::watch::subscriptions::SubscriptionBody;
