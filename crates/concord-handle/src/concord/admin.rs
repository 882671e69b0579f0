//! The table of administration: each row has a request, its answer, and the function that performs it.
//!
//! ```text
//!   a method, a route or a command ─▶ request ─┬─ composed ─▶ methods of the handle
//!                                              └─ numbered, named ─▶ the node, here or through a call
//! ```
//!
//! A *composed* operation consists of other calls. A *numbered* one is a released report of call 120, with its fields by
//! position. A *named* one travels in call 122 as JSON, and so can gain fields. A new operation that needs the node is named.
//!
//! Not here: the types (`crate::admin`), and the work of the node (`serving::report`).

mod changes;
mod table;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use concord_core::ids::{NodeId, Revision};
use concord_core::options::{REQUEST_TIMEOUT_MAX, ReadPlan};
use concord_core::wire::Wire;
use concord_remote::Effect;
use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::table::operations;
use super::call::{NAMED, REPORT, USUAL_BYTES};
use super::remote::{Remote, decode, unreadable};
#[cfg(feature = "embedded")]
use super::report::{self, BrowseRequest, GetHolders, LeaseHolder, ListHeld, NamesAnswer};
use super::{Concord, by_backend, spans};
use crate::admin::audit::{AuditPage, ClusterAuditPage, SearchAudit, SearchClusterAudit};
use crate::admin::backups::{
    BackupInfo, BackupsAnswer, CleanUpBackups, CleanedBackups, CreateBackup, ListBackups, RemoveBackup,
    RemovedAnswer, VerifiedBackup, VerifyBackup,
};
use crate::admin::health::{CheckHealth, Health};
use crate::admin::members::{
    AddMember, CompactAnswer, CompactHistory, MemberAnswer, PromoteMember, RemoveMember, ReplaceMember,
    SetVoters, SnapshotAnswer, TransferAnswer, TransferLeadership, WriteSnapshot,
};
use crate::admin::recovery::{ChoiceAnswer, Choose, Recover, RecoveryAnswer};
use crate::admin::restore::{GetRestoreProgress, ProgressAnswer, RestoreBackup, RestoredBackup};
#[cfg(feature = "embedded")]
use crate::admin::settings::ChangeSettings;
use crate::admin::settings::{ReadSettings, SetLimit, SettingsBody};
use crate::admin::status::{
    ClusterStatus, GetSize, GetStatus, GetVoters, ListMembers, MembersAnswer, SizeStatus, Voters,
};
use crate::error::Error;

operations! {
    composed {
        AddMember -> MemberAnswer = changes::add;
        PromoteMember -> MemberAnswer = changes::promote;
        RemoveMember -> MemberAnswer = changes::remove;
        ReplaceMember -> MemberAnswer = changes::replace;
        SetVoters -> SetVoters = changes::set_voters;
        TransferLeadership -> TransferAnswer = changes::transfer;
        WriteSnapshot -> SnapshotAnswer = changes::snapshot;
        CompactHistory -> CompactAnswer = changes::compact;
        ReadSettings -> SettingsBody = changes::settings;
        #[cfg(feature = "embedded")]
        ChangeSettings -> SettingsBody = changes::change_settings;
        SetLimit -> SizeStatus = changes::set_limit;
        Recover -> RecoveryAnswer = changes::recover;
        Choose -> ChoiceAnswer = changes::choose;
    }
    // Report 13 is `STREAM_BACKUP`.
    numbered {
        0 Reads GetStatus {} -> ClusterStatus = report::status::status;
        1 Reads ListMembers {} -> MembersAnswer = report::status::members;
        2 Reads GetVoters {} -> Voters = report::status::voters;
        3 Reads GetSize {} -> SizeStatus = report::status::size;
        4 Reads CheckHealth {} -> Health = report::health::check;
        #[cfg(feature = "embedded")]
        5 Reads BrowseRequest { prefix, separators, search, in_values, limit, cursor } -> Box<serde_json::value::RawValue>
            = report::browse::browse;
        #[cfg(feature = "embedded")]
        6 Reads ListHeld { is_election, prefix, after, limit } -> NamesAnswer = report::holders::names;
        #[cfg(feature = "embedded")]
        7 Reads GetHolders { leases } -> Vec<Option<LeaseHolder>> = report::holders::of_leases;
        8 ReadsFiles ListBackups {} -> BackupsAnswer = report::backups::list;
        9 Changes CreateBackup { consistency } -> BackupInfo = report::backups::create;
        10 ReadsFiles VerifyBackup { name } -> VerifiedBackup = report::backups::verify;
        11 Changes RemoveBackup { name } -> RemovedAnswer = report::backups::remove;
        12 Changes CleanUpBackups { keep_count, keep_days, dry_run } -> CleanedBackups = report::backups::clean_up;
        14 Changes RestoreBackup { name, is_upload, options, dry_run } -> RestoredBackup = report::restore::restore;
        15 Reads GetRestoreProgress {} -> ProgressAnswer = report::restore::progress;
    }
    named {
        "search_audit" Reads SearchAudit -> AuditPage = report::audit::search;
        "search_cluster_audit" Reads SearchClusterAudit -> ClusterAuditPage = report::audit::search_cluster;
    }
}

/// The report for a new backup. It is no row, because it has further answers: each piece, and an empty one.
pub(super) const STREAM_BACKUP: u8 = 13;

/// The request of an administrative operation.
pub trait Administration: Send + Sized + 'static {
    /// The answer.
    type Answer: Serialize + DeserializeOwned + Send;

    /// Performs the operation through any handle. Boxed, so that it is compiled only in this crate.
    fn run(self, db: &Concord, plan: ReadPlan) -> BoxFuture<'_, Reported<Self::Answer>>;
}

/// An answer, with the facts that are no part of its JSON.
#[derive(Debug)]
#[non_exhaustive]
pub struct Outcome<T> {
    /// The answer.
    pub answer: T,
    /// The revision that it shows, if it shows one.
    pub revision: Option<Revision>,
    /// The node that has answered, if the answer is about the files of that node.
    pub answered_by: Option<NodeId>,
}

/// The result of an administrative operation.
pub type Reported<T> = Result<Outcome<T>, Error>;

impl<T> Outcome<T> {
    pub(super) const fn of(answer: T) -> Self {
        Self {
            answer,
            revision: None,
            answered_by: None,
        }
    }

    pub(super) const fn at(answer: T, revision: Revision) -> Self {
        Self {
            answer,
            revision: Some(revision),
            answered_by: None,
        }
    }
}

impl Concord {
    /// Performs an administrative operation with the timeout of the handle, and returns its answer: for interfaces.
    ///
    /// # Errors
    ///
    /// Those of the operation.
    #[doc(hidden)]
    pub async fn administer<R: Administration>(&self, request: R) -> Result<R::Answer, Error> {
        Ok(request.run(self, self.read_plan()).await?.answer)
    }
}

/// What an operation of the node does, which decides its timeout, and whether a remote handle may send it again.
#[derive(Clone, Copy, Debug)]
enum Kind {
    /// It changes nothing.
    Reads,
    /// It changes nothing, and its time depends on the number and the size of files.
    ReadsFiles,
    /// It may take long, and is not sent again if its outcome is unknown.
    Changes,
}

/// Returns the beginning of a call: its number and its plan.
pub(super) fn call_of(number: u64, plan: ReadPlan) -> Vec<u8> {
    let mut call = Vec::with_capacity(USUAL_BYTES);
    number.write(&mut call);
    (plan.consistency, (plan.min_revision, plan.max_staleness)).write(&mut call);
    call
}

fn named_call(name: &str, request: &impl Serialize, plan: ReadPlan) -> Result<Vec<u8>, Error> {
    let json = serde_json::to_string(request).map_err(|error| Error::invalid_request(error.to_string()))?;
    let mut call = call_of(NAMED, plan);
    (name.to_owned(), json).write(&mut call);
    Ok(call)
}

/// The field that the node adds to the JSON for [`Outcome::answered_by`].
#[derive(Deserialize)]
struct Signature {
    answered_by: Option<NodeId>,
}

async fn send<T: DeserializeOwned>(
    remote: &Remote,
    call: Vec<u8>,
    kind: Kind,
    plan: ReadPlan,
) -> Reported<T> {
    let (effect, timeout) = match kind {
        Kind::Reads => (Effect::Reads, plan.timeout),
        Kind::ReadsFiles => (Effect::Reads, REQUEST_TIMEOUT_MAX),
        Kind::Changes => (Effect::Writes, REQUEST_TIMEOUT_MAX),
    };
    let answer = remote.calls.call(Bytes::from(call), effect, timeout).await?;
    let (json, revision): (String, Option<Revision>) = decode(&answer, effect)?;
    let signature = serde_json::from_str::<Signature>(&json).ok();
    Ok(Outcome {
        answer: serde_json::from_str(&json).map_err(|error| unreadable(&error, effect))?,
        revision,
        answered_by: signature.and_then(|signature| signature.answered_by),
    })
}
