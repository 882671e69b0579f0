//! Alarms: those that a client has raised, and those that follow from the state of this node.
//!
//! A raised alarm is a record beside the policy. Its key is `Ea`, the id of the cluster (8 bytes), the type (4 bytes) and
//! the id of the member (8 bytes), in big-endian order. Each node enforces the alarms that it has applied, on this port.

use bytes::Bytes;
use concord_core::PolicyEdit;
use tonic::Status;

use crate::error::EtcdError;
use crate::node::Node;
use crate::pb::etcdserverpb::{AlarmMember, AlarmType};

/// The most alarms that clients can raise.
pub(crate) const RAISED_MAX: usize = 256;

fn prefix(node: &Node) -> Vec<u8> {
    [b"Ea".as_slice(), &node.cluster_id().to_be_bytes()].concat()
}

/// Returns the edit that raises or clears an alarm.
pub(crate) fn edit(node: &Node, alarm: AlarmMember, is_raised: bool) -> PolicyEdit {
    let key = [
        &prefix(node),
        alarm.alarm.to_be_bytes().as_slice(),
        &alarm.member_id.to_be_bytes(),
    ]
    .concat();
    PolicyEdit {
        key: key.into(),
        record: is_raised.then(|| Bytes::from_static(&[1])),
    }
}

/// Returns the alarms that clients have raised.
pub(crate) fn raised(node: &Node) -> Vec<AlarmMember> {
    let prefix = prefix(node);
    let alarm = |(key, _): &(Bytes, Bytes)| {
        let (kind, member) = key.strip_prefix(prefix.as_slice())?.split_first_chunk()?;
        Some(AlarmMember {
            member_id: u64::from_be_bytes(*member.first_chunk()?),
            alarm: i32::from_be_bytes(*kind),
        })
    };
    let records = node.peek(|view| view.policy_list(&prefix, None, RAISED_MAX));
    records.iter().filter_map(alarm).collect()
}

/// Describes the raised alarms that reject writes.
pub(crate) fn described(node: &Node) -> Vec<String> {
    let alarms = raised(node)
        .into_iter()
        .filter(|alarm| alarm.alarm() != AlarmType::None);
    let describe =
        |alarm: AlarmMember| format!("{} of member {:x}", alarm.alarm().as_str_name(), alarm.member_id);
    alarms.map(describe).collect()
}

/// Returns whether a client has raised an alarm of this type.
pub(crate) fn is_raised(node: &Node, kind: AlarmType) -> bool {
    raised(node).iter().any(|alarm| alarm.alarm() == kind)
}

/// Returns all alarms. That of a full store or disk ends by itself.
pub(crate) fn all(node: &Node, is_full: bool) -> Vec<AlarmMember> {
    let mut alarms = raised(node);
    let full = AlarmMember {
        member_id: node.member_id(),
        alarm: AlarmType::Nospace.into(),
    };
    if is_full && !alarms.contains(&full) {
        alarms.push(full);
    }
    alarms
}

/// Rejects a request that adds data while `NOSPACE` is raised.
pub(crate) fn check_space(node: &Node) -> Result<(), Status> {
    match is_raised(node, AlarmType::Nospace) {
        true => Err(EtcdError::NoSpace.into()),
        false => Ok(()),
    }
}

/// Rejects a call that a raised alarm forbids, whatever its request is.
pub(crate) fn check_call(node: &Node, path: &str) -> Result<(), Status> {
    let adds = matches!(
        path,
        "/etcdserverpb.KV/Put"
            | "/etcdserverpb.Lease/LeaseGrant"
            | "/v3lockpb.Lock/Lock"
            | "/v3electionpb.Election/Campaign"
            | "/v3electionpb.Election/Proclaim"
    );
    if !adds && !path.starts_with("/etcdserverpb.KV/") && path != "/etcdserverpb.Lease/LeaseRevoke" {
        return Ok(());
    }
    let raised = raised(node);
    let has = |kind| raised.iter().any(|alarm| alarm.alarm() == kind);
    match (has(AlarmType::Corrupt), adds && has(AlarmType::Nospace)) {
        (true, _) => Err(EtcdError::Corrupt.into()),
        (false, true) => Err(EtcdError::NoSpace.into()),
        (false, false) => Ok(()),
    }
}
