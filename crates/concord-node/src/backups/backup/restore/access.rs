//! What a restore does to access: which tokens it revives, which tenants it replaces, and how much of their history the
//! other tenants keep.
//!
//! Not here: the rules themselves (`concord_auth::policy`).

use concord_auth::policy::{KeptPasts, TenantId, TokenChanges};
use concord_auth::{AdminAction, Policy};
use concord_core::codec::StoreRestorer;
use concord_core::ids::Revision;
use concord_core::plural::counted;
use concord_core::restore::IMPORT_CLUSTER_ID;
use concord_core::version::MachineVersion;
use concord_core::view::Direction;
use concord_core::{KeyRange, ReadView};
use concord_raft::ReadConsistency;
use concord_raft::backup::BackupFile;
use tokio::time::Instant;

use super::RestoredPolicy;
use crate::error::{Error, ErrorKind};
use crate::lifecycle::client_writes::has_content;
use crate::lifecycle::local::LocalNode;
use crate::memory::budget::{Budget, Reserved, if_large};
use crate::requests::authorizer::Caller;
use crate::requests::compression::blocking;

/// The largest policy that is read apart from its backup. It is about that of 100,000 tenants with a token each.
const POLICY_READ_BYTES_MAX: u64 = 48 << 20;

/// What a restore does to the access of clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AccessChanges {
    /// Whether the tokens, roles, tenants and quotas stay as they are.
    pub keeps_policy: bool,
    /// The tokens that work again, or no longer.
    pub tokens: TokenChanges,
    /// Whether the credentials of the caller no longer have the permission `admin` afterwards.
    pub caller_loses_access: bool,
    /// The ids that belong to one tenant in the cluster, and to another one in the backup. If the policy is kept, the
    /// tenant of the cluster gets the keys of the other, and the list also has the tenants that get keys of no tenant.
    pub other_tenants: Vec<String>,
}

/// Returns a view with the policy of a backup, and without its keys.
///
/// # Errors
///
/// Those of reading the file; `invalid_request` if its policy cannot be read alone.
pub fn policy_of(file: &BackupFile) -> Result<ReadView, Error> {
    policy_within(file, |_| Ok(()))
}

/// Does the same in a node. The reservation also covers the comparison with the current policy.
pub(super) fn reserved_policy_of(file: &BackupFile, budget: &Budget) -> Result<(ReadView, Reserved), Error> {
    let mut memory = budget.try_reserve("the policy of the backup", 0)?;
    let view = policy_within(file, |bytes| memory.resize(2 * if_large(bytes)))?;
    Ok((view, memory))
}

fn policy_within(
    file: &BackupFile,
    mut reserve: impl FnMut(u64) -> Result<(), Error>,
) -> Result<ReadView, Error> {
    let (mut failure, mut reserved) = (None, Ok(()));
    let chunks = file.chunks()?;
    let chunks = chunks.map_while(|chunk| chunk.map_err(|error| failure = Some(error)).ok());
    let view = StoreRestorer::policy_while(chunks, |bytes| {
        reserved = reserve(bytes);
        reserved.is_ok() && bytes <= POLICY_READ_BYTES_MAX
    });
    reserved?;
    view.map_err(|error| match failure {
        Some(failure) => failure.into(),
        None => Error::invalid_request(format!("cannot read the tokens of the backup: {error}")),
    })
}

/// Returns whether a restore of this backup keeps the policy of the cluster.
pub(super) fn keeps_policy(choice: RestoredPolicy, file: &BackupFile, current: &ReadView) -> bool {
    match choice {
        RestoredPolicy::Current => true,
        RestoredPolicy::Backup => false,
        RestoredPolicy::Unstated => file.header().cluster_id != IMPORT_CLUSTER_ID && is_used(current),
    }
}

/// Returns whether a client has written to a cluster, even if it has only created and revoked a token.
fn is_used(view: &ReadView) -> bool {
    let policy = Policy::of(view);
    // One write protects the cluster and creates its first token.
    let own_changes = u64::from(policy.has_no_tokens() == Ok(false) || policy.is_protected());
    has_content(view) || policy.revision() > own_changes
}

/// Compares the current state with that of a backup. Also returns the tenants that keep their history.
///
/// # Errors
///
/// `invalid_request` if the restore would lock out all clients, open protected data, or give a tenant the keys of another;
/// `unsupported` if it would end the need for tokens.
pub(super) async fn judge(
    node: &LocalNode,
    (current, backup): (ReadView, ReadView),
    choice: RestoredPolicy,
    keeps_policy: bool,
) -> Result<(AccessChanges, KeptPasts), Error> {
    let service = node.service();
    let is_open = |view| service.would_permit(&Caller::Anonymous, AdminAction::Restore, view);
    if keeps_policy && choice == RestoredPolicy::Unstated && is_open(&current) && !is_open(&backup) {
        let message = "the backup requires tokens, but this cluster would serve its data without any: choose to restore \
                       the policy of the backup, or to keep the policy";
        return Err(Error::invalid_request(message).with("reason", "protected_backup".to_owned()));
    }
    let after = if keeps_policy { &current } else { &backup };
    let mut changes = AccessChanges {
        keeps_policy,
        caller_loses_access: !service.would_permit(node.caller(), AdminAction::Restore, after),
        ..AccessChanges::default()
    };
    let now = service.present(&current);
    let compare = move || {
        let (before, restored) = (Policy::of(&current), Policy::of(&backup));
        let mut others = before.other_tenants(&restored)?;
        if keeps_policy {
            others.extend(before.tenants_over_keys(&backup)?);
            check_choice(choice, &others)?;
        }
        changes.other_tenants = others.iter().map(TenantId::to_string).collect();
        if keeps_policy {
            return Ok((changes, before.kept_pasts(&before)?));
        }
        check_tokens(&current, &backup)?;
        check_need_for_tokens(&current, &backup)?;
        others.iter().try_for_each(|id| check_leased_keys(&current, id))?;
        changes.tokens = before.token_changes(&restored, now)?;
        Ok((changes, before.kept_pasts(&restored)?))
    };
    blocking(compare).await?
}

/// Checks that these tenants get the keys of others only by a stated choice.
fn check_choice(choice: RestoredPolicy, others: &[TenantId]) -> Result<(), Error> {
    let (Some(id), RestoredPolicy::Unstated) = (others.first(), choice) else {
        return Ok(());
    };
    let message = format!(
        "the keys of `{id}:` in the backup are not those of the current tenant {id}, which would get them ({} in all): \
         first delete that tenant, or choose to restore the policy of the backup, or to keep the policy",
        counted(others.len(), "tenant")
    );
    Err(Error::invalid_request(message).with("reason", "other_tenants".to_owned()))
}

/// From machine version 11 on, the state machine keeps the need for tokens by itself.
fn check_need_for_tokens(current: &ReadView, backup: &ReadView) -> Result<(), Error> {
    let ends = Policy::of(current).requires_tokens() && !Policy::of(backup).requires_tokens();
    if ends && current.version().version < MachineVersion::ELEVENTH {
        let message = "the policy of the backup would turn authentication off: upgrade every member first, or keep the policy";
        return Err(Error::new(ErrorKind::Unsupported, message));
    }
    Ok(())
}

/// Checks that at least one token exists after the restore.
fn check_tokens(current: &ReadView, backup: &ReadView) -> Result<(), Error> {
    // Damaged records are reported when a client uses them.
    let has_none = |view: &ReadView| Policy::of(view).has_no_tokens() == Ok(true);
    if !has_none(current) && has_none(backup) {
        let message = "the backup has no tokens, so no client could authenticate afterwards: keep the policy";
        return Err(Error::invalid_request(message).with("reason", "no_tokens".to_owned()));
    }
    Ok(())
}

/// Keys on leases outlive a restore, so the tenant that gets this id would read them.
fn check_leased_keys(current: &ReadView, id: &TenantId) -> Result<(), Error> {
    let range = KeyRange::prefix(format!("{id}:"));
    if current
        .records(&range, Direction::Ascending)
        .all(|record| record.lease().is_none())
    {
        return Ok(());
    }
    let message = format!(
        "the backup has another tenant with the id {id}, which would get the keys that the current one has on leases: \
         first delete the current tenant with its keys, or keep the policy"
    );
    Err(Error::invalid_request(message).with("reason", "leased_keys".to_owned()))
}

/// Gives the tenants that have kept their id the history before a restore. Until then, and if this fails, the history of
/// every tenant begins at the restore.
pub(super) async fn reopen_pasts(node: &LocalNode, revision: Revision, kept: KeptPasts) {
    let (service, timeout) = (node.service(), node.request_timeout());
    let reopen = async {
        let latest = service
            .node()
            .read(ReadConsistency::Leader, Instant::now() + timeout);
        let view = latest.await?.view.clone();
        for change in blocking(move || Policy::of(&view).reopen_pasts(revision, &kept)).await?? {
            service.edit_own_policy(change, timeout).await?;
        }
        Ok::<_, Error>(())
    };
    if let Err(error) = reopen.await {
        tracing::warn!(%error, %revision, "the history of all tenants now begins at the restore");
    }
}
