//! Request metrics of a node. The code that does the work counts it with relaxed atomic additions. The exporter reads
//! the counters when it is asked for them.

mod queues;
mod removals;
mod requests;
mod services;
mod tenants;

pub use self::queues::{QueueFigures, Queues, tenants_with_queues};
pub(crate) use self::removals::Removals;
pub use self::requests::{Operation, Requests};
pub(crate) use self::services::Services;
pub(crate) use self::tenants::Series;
pub use self::tenants::stored::Largest;
pub use self::tenants::{OTHERS, TenantRequests};
pub use crate::os::process::Process;
