//! Requests for a downgrade of the cluster. They are validated as in etcd, and then rejected: a cluster of Concord
//! returns to an earlier release by a backup.

use tonic::Status;

use crate::error::EtcdError;
use crate::pb::etcdserverpb::DowngradeRequest;
use crate::pb::etcdserverpb::downgrade_request::DowngradeAction;

/// Succeeds if the request only asks whether the cluster could be downgraded to a version.
pub(super) fn check(request: &DowngradeRequest, cluster: &str) -> Result<(), Status> {
    match DowngradeAction::try_from(request.action) {
        Ok(DowngradeAction::Validate) => check_target(&request.version, cluster),
        Ok(DowngradeAction::Enable) => {
            check_target(&request.version, cluster)?;
            Err(EtcdError::NotCapable.into())
        }
        Ok(DowngradeAction::Cancel) => Err(EtcdError::NoDowngradeInProgress.into()),
        Err(_) => Err(Status::unknown("etcdserver: unknown method")),
    }
}

/// Checks that the target is the minor version before that of the cluster.
fn check_target(target: &str, cluster: &str) -> Result<(), Status> {
    let (major, minor) = minor_version(target).ok_or(EtcdError::WrongDowngradeVersion)?;
    if minor_version(cluster) != Some((major, minor.saturating_add(1))) {
        return Err(EtcdError::InvalidDowngradeTarget.into());
    }
    Ok(())
}

/// Returns the first two numbers of a version, such as `3.4` or `3.4.0`.
fn minor_version(text: &str) -> Option<(u64, u64)> {
    let numbers = text.split('.').map(|number| number.parse().ok());
    match numbers.collect::<Option<Vec<u64>>>()?.as_slice() {
        [major, minor] | [major, minor, _] => Some((*major, *minor)),
        _ => None,
    }
}
