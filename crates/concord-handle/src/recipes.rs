//! Recipes: locks, elections and other coordination between processes, built only from leases, transactions and
//! watches.
//!
//! ```text
//!   lock.acquire() ─▶ grant a lease ─▶ put `lock:NAME#LEASE` on it ─▶ is it the oldest key? ─▶ Guard
//!                     renewed in the    its create_revision is         else watch the key
//!                     background        the fencing token              before it, check again
//! ```
//!
//! Each client that requests a lock puts a key of its own on a lease of its own. The client with the oldest key holds
//! the lock. When a process ends, its lease expires and Concord deletes its keys. Every holder gets a **fencing
//! token**: the revision at which its key was created, which is greater than that of every earlier holder.
//!
//! If a holder is paused for longer than its lease, no lock service can guarantee that it has stopped working.
//! Therefore [fence](Guard::txn) writes that must not come too late: Concord applies them only while the holder still
//! has the lock. Resources outside the store compare tokens instead.
//!
//! A name such as `acme#deploy` belongs to the tenant `acme`. Its keys are in the namespace of that tenant, so that
//! the tenant's tokens can access them, and it differs from the same name of any other tenant.
//!
//! The keys, and how to edit them manually, are described in `docs/reference/key-layout.md`.

mod barrier;
#[cfg(feature = "embedded")]
pub(crate) mod client;
mod election;
mod entrance;
pub(crate) mod guard;
mod lock;
mod observation;
mod observer;
mod own_key;
pub(crate) mod queue;
mod rate;
pub(crate) mod registry;
mod rwlock;
mod semaphore;
mod sequence;
#[cfg(test)]
mod tests;
mod transaction;
mod wait_queue;
pub(crate) mod waiter;

pub(crate) use crate::recipe_name as name;

pub use self::barrier::{Arrived, Barrier, DoubleBarrier};
pub use self::election::{Election, Leadership};
pub use self::guard::{Fence, FencedPut, Guard};
pub use self::lock::Lock;
pub use self::observation::Observation;
pub use self::rate::{Decision, Rate, RateLimiter};
pub use self::registry::{
    Drain, DrainMark, Instance, InstanceState, InstanceStatus, Registration, Registry, ServiceSummary,
};
pub use self::rwlock::RwLock;
pub use self::semaphore::Semaphore;
pub use self::sequence::{Block, Issued, Sequence};
pub use self::wait_queue::Holder;
