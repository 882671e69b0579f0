//! For crates that serve a node to clients, as `concord-http` does. Applications do not need this module.
//!
//! ```text
//!   Config::interface ─▶ Interface: check ─▶ certificates ─▶ bind ─▶ the node starts ─▶ Bound::serve ─▶ Server
//!                                                 shutdown: drain ─▶ Server::shutdown ─▶ the node stops
//! ```
//!
//! An interface sends requests to a node on behalf of a `Caller`: see `Concord::on_behalf_of`. Names in this module
//! may change in any release.

pub use concord_core::error::RETRY_AFTER_MS;
pub use concord_core::options::ReadPlan;

#[cfg(feature = "embedded")]
pub use concord_node::{
    LocalNode, Sharded, WeakNode as WeakConcord,
    authorizer::{Caller, unauthorized},
    backup::{counts as backup_counts, in_words as storage_in_words, policy_of as backup_policy},
    compression::blocking,
    interface::{
        Bound, Interface, Running, Server, certificate_warnings, check_root_token, running_majority,
    },
    load,
    metrics::{Largest, OTHERS, Operation, Process, QueueFigures, Queues, Requests, TenantRequests},
    not_found::key_not_found,
    prometheus, room,
    service::{AuthorizedView, Service, batch_too_large, random, store_capacity},
    threads::{Search, computing, searching},
};

#[cfg(feature = "embedded")]
#[doc(hidden)]
pub use concord_node::rates::counted_once;

pub use crate::concord::ttl_millis;
#[doc(hidden)]
pub use crate::concord::write_id::with_write_id;
#[cfg(feature = "embedded")]
pub use crate::concord::{Answered, answer_call, report};

/// The operations of administration. `cluster`, `backup` and `audit` have the answers that applications get.
#[doc(hidden)]
pub mod admin {
    pub use crate::admin::backups::{
        BackupsAnswer, CleanUpBackups, CreateBackup, ListBackups, RemoveBackup, RemovedAnswer, VerifyBackup,
    };
    pub use crate::admin::health::CheckHealth;
    pub use crate::admin::members::*;
    pub use crate::admin::recovery::*;
    pub use crate::admin::restore::{GetRestoreProgress, ProgressAnswer, RestoreBackup, RestoreParams};
    pub use crate::admin::settings::*;
    pub use crate::admin::status::{GetSize, GetStatus, GetVoters, ListMembers, MembersAnswer};
    pub use crate::concord::admin::{Administration, Outcome, Reported};
}

/// What the command line needs to open the data directory of a program.
#[cfg(feature = "embedded")]
#[doc(hidden)]
pub mod directory {
    pub use concord_node::directory::{
        GuestLock, HeldFile, Opener, ProgramState, SETTINGS_FILE, Survey, accept_backup_folder, accept_move,
        check_other_views, is_locked, server, settings_id,
    };

    pub use crate::concord::shared::{
        GuestUpload, Opened, StartServer, ask_server_to_stay, check_server, forget_cluster, note_restore,
        stands_in, survey,
    };
    pub use crate::os::for_interfaces::*;
}

/// The transactions and the workers of clients.
#[cfg(feature = "embedded")]
#[doc(hidden)]
pub mod clients {
    pub use crate::commit::{Check, Commit, CommitOptions, Outcome, Step, StepOutcome};
    pub use crate::jobs::hosted::{ClaimToken, ClaimedJob, HostedOptions, HostedWorker, Renewal};
    pub use crate::jobs::step::{JobOutcome, JobStep};
}

/// The parts of recipes that interfaces use.
pub mod recipes {
    pub use crate::concord::background::detached;
    #[cfg(feature = "embedded")]
    #[doc(hidden)]
    pub use crate::recipes::client::{ClientKey, Held};
    pub use crate::recipes::guard::within;
    pub use crate::recipes::name::{Home, Kind, Place};
    pub use crate::recipes::queue::{Standing, wait_for_turn};
    #[doc(hidden)]
    pub use crate::recipes::registry::Registrar;
    #[cfg(feature = "embedded")]
    #[doc(hidden)]
    pub use crate::recipes::registry::hosted::{Health, HostedInstance, HostedRegistration};
    pub use crate::recipes::waiter::LockRequest;
}
