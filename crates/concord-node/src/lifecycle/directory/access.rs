//! Decides what a process may do with a directory that has no owner. It is a pure function of what the process has found.

use concord_core::memory::MemoryPlan;
use concord_core::version::MachineVersion;

use super::Role;
use super::manifest::{NAME, Usage};
use crate::lifecycle::open_error::OpenErrorKind;

const MIB: u64 = 1 << 20;

/// What the last owner of a shared directory has said, also one of an earlier release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LastOwner {
    /// The id of its node.
    pub node_id: Option<u64>,
    /// The machine version of the store.
    pub machine_version: u8,
    /// Whether it had the settings of a cluster.
    pub is_member: bool,
}

/// Why a process may not do something, and what works instead.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Refusal {
    /// The kind of the error.
    pub kind: OpenErrorKind,
    /// The cause and the remedy. It follows the word "because".
    pub reason: String,
}

/// What a process has found.
#[derive(Clone, Debug)]
pub(super) struct Facts {
    pub(super) role: Role,
    /// Whether the process has been a guest.
    pub(super) is_takeover: bool,
    pub(super) last_owner: LastOwner,
    /// The node id in the settings of the process.
    pub(super) node_id: Option<u64>,
    /// Whether the process has `peers` or `from_archive`.
    pub(super) has_cluster_settings: bool,
    /// The setting by which the directory belongs to a member. Its data may then be old.
    pub(super) member_by: Option<&'static str>,
    /// Why the record cannot be used.
    pub(super) record_damage: Option<String>,
    /// Why the files cannot be read.
    pub(super) unreadable: Option<String>,
    /// Why the directory cannot be written.
    pub(super) unwritable: Option<String>,
    /// The user who could not use the files that this process creates.
    pub(super) other_user: Option<u32>,
    /// Why the declaration of this process cannot apply to this directory.
    pub(super) conflict: Option<String>,
    /// What the start lacks, if it changes a value without stating its whole group.
    pub(super) omission: Option<String>,
    pub(super) store: Usage,
    pub(super) memory_bytes: Option<u64>,
    pub(super) program_memory_bytes: Option<u64>,
    /// Why this process cannot continue the audit log.
    pub(super) audit_gap: Option<String>,
    /// Why it cannot continue the archive, or the schedule of backups.
    pub(super) archive_gap: Option<String>,
}

impl Facts {
    /// Returns whether a program starts. It may differ from the last one, for example in its peers.
    pub(super) const fn starts_program(&self) -> bool {
        !self.role.stands_in() && !self.is_takeover
    }
}

pub(super) fn why_not_read(facts: &Facts) -> Option<Refusal> {
    let (found, known) = (facts.last_owner.machine_version, MachineVersion::NEWEST.get());
    if found > known {
        return Some(Refusal {
            kind: OpenErrorKind::NewerVersion,
            reason: format!("it has machine version {found}, and this release supports {known}: upgrade it"),
        });
    }
    if let Some(error) = &facts.unreadable {
        return refused(format!(
            "it cannot read its files ({error}): run this process as the user of the program"
        ));
    }
    let memory = scarce_memory(facts)?;
    let store_bytes = facts.store.data_bytes.saturating_add(facts.store.history_bytes);
    let fits = store_bytes.saturating_add(MemoryPlan::of(memory).base_bytes) <= memory;
    (!fits).then(|| too_large(store_bytes, memory))
}

/// I30: a process owns the directory only if it can leave it as the program would.
pub(super) fn why_not_own(facts: &Facts) -> Option<Refusal> {
    if let Some(refusal) = why_not_read(facts) {
        return Some(refusal);
    }
    if let Some(error) = &facts.unwritable {
        return Some(Refusal {
            kind: OpenErrorKind::StorageFailed,
            reason: format!("it cannot write it ({error})"),
        });
    }
    if let Some(refusal) = why_not_member(facts) {
        return Some(refusal);
    }
    if let Some(user) = facts.other_user {
        return refused(format!(
            "its files belong to another user (uid {user}): run this process as that user, or change their owner"
        ));
    }
    if let Some(refusal) = why_not_apply(facts) {
        return Some(refusal);
    }
    let ids = facts.last_owner.node_id.zip(facts.node_id);
    if let Some((found, wanted)) = ids.filter(|(found, wanted)| found != wanted) {
        return refused(format!(
            "it belongs to node {found}, and the configuration says node {wanted}"
        ));
    }
    if let Some(memory) = scarce_memory(facts)
        && facts.store.data_bytes > data_bytes_max(facts, memory)
    {
        return Some(too_large(facts.store.data_bytes, memory));
    }
    if facts.starts_program() {
        return None;
    }
    if facts.role.stands_in()
        && let Some(damage) = &facts.record_damage
    {
        return refused(format!(
            "{NAME} {damage}: start the program, which writes it again"
        ));
    }
    let gap = facts.audit_gap.as_ref().or(facts.archive_gap.as_ref())?;
    refused(format!(
        "{gap}. A command also works while the program runs with the setting `shared`"
    ))
}

/// Returns why the process may not use its own settings here.
pub(super) fn why_not_apply(facts: &Facts) -> Option<Refusal> {
    if let Some(conflict) = &facts.conflict {
        return refused(conflict.clone());
    }
    Some(Refusal {
        kind: OpenErrorKind::Config,
        reason: facts.omission.clone()?,
    })
}

fn why_not_member(facts: &Facts) -> Option<Refusal> {
    let setting = facts.member_by?;
    if facts.role.stands_in() {
        return refused(format!(
            "it belongs to the member of a cluster ({setting}), which a command never runs: start its program"
        ));
    }
    if facts.has_cluster_settings {
        return None;
    }
    Some(Refusal {
        kind: OpenErrorKind::Config,
        reason: format!(
            "it belongs to the member of a cluster ({setting}): give this process the same settings for peers. If \
             the node runs alone now, delete owner.json and start it again"
        ),
    })
}

/// A server stops accepting data at its capacity. It must still start after the write that has crossed that.
fn data_bytes_max(facts: &Facts, memory_bytes: u64) -> u64 {
    let plan = MemoryPlan::of(memory_bytes);
    if facts.role.is_server() {
        return plan.stores_bytes;
    }
    plan.capacity_bytes
}

/// Returns the memory of a process that may have less than the program.
fn scarce_memory(facts: &Facts) -> Option<u64> {
    let own = facts.memory_bytes?;
    // An application that starts is the program, so its memory is the measure. A server inherits that of its starter.
    if facts.role == Role::Application && !facts.is_takeover {
        return None;
    }
    if facts.program_memory_bytes.is_some_and(|program| own >= program) {
        return None;
    }
    Some(own)
}

fn too_large(store_bytes: u64, memory_bytes: u64) -> Refusal {
    Refusal {
        kind: OpenErrorKind::Refused,
        reason: format!(
            "its store of {} MiB is too large for the {} MiB of this process: give it the memory of the program \
             (limits.memory_bytes), or start the program",
            store_bytes / MIB,
            memory_bytes / MIB
        ),
    }
}

const fn refused(reason: String) -> Option<Refusal> {
    Some(Refusal {
        kind: OpenErrorKind::Refused,
        reason,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plain(role: Role) -> Facts {
        Facts {
            role,
            is_takeover: false,
            last_owner: LastOwner::default(),
            node_id: None,
            has_cluster_settings: false,
            member_by: None,
            record_damage: None,
            unreadable: None,
            unwritable: None,
            other_user: None,
            conflict: None,
            omission: None,
            store: Usage {
                data_bytes: 50 * MIB,
                history_bytes: 0,
                members: 1,
            },
            memory_bytes: Some(512 * MIB),
            program_memory_bytes: Some(512 * MIB),
            audit_gap: None,
            archive_gap: None,
        }
    }

    fn as_server(facts: &mut Facts, memory_bytes: u64) {
        facts.memory_bytes = Some(memory_bytes);
        facts.role = if facts.role.stands_in() {
            Role::ServerStandIn
        } else {
            Role::Server
        };
    }

    /// Each row has the access of a program, a guest and a command: own, read or neither.
    #[test]
    fn i30_each_fact_decides_what_each_process_may_do() {
        type Change = fn(&mut Facts);
        let cases: [(Change, &str); 17] = [
            (|_| {}, "ooo"),
            (|it| it.memory_bytes = Some(384 * MIB), "ooo"),
            (|it| it.memory_bytes = Some(192 * MIB), "orr"),
            (|it| it.memory_bytes = Some(64 * MIB), "onn"),
            // As much memory as the program has is enough, also for a store above its limit.
            (|it| it.store.data_bytes = 600 * MIB, "ooo"),
            (|it| it.member_by = Some("peers"), "rrr"),
            (
                |it| (it.member_by, it.has_cluster_settings) = (Some("peers"), true),
                "oor",
            ),
            (|it| it.record_damage = Some("is damaged".to_owned()), "oor"),
            (|it| it.audit_gap = Some("no secret".to_owned()), "orr"),
            (|it| it.archive_gap = Some("no key".to_owned()), "orr"),
            (|it| it.other_user = Some(7), "rrr"),
            (|it| it.conflict = Some("a copy".to_owned()), "rrr"),
            (|it| as_server(it, 192 * MIB), "ooo"),
            (|it| as_server(it, 128 * MIB), "rrr"),
            (|it| it.unwritable = Some("read-only".to_owned()), "rrr"),
            (|it| it.unreadable = Some("denied".to_owned()), "nnn"),
            (|it| it.last_owner.machine_version = u8::MAX, "nnn"),
        ];
        for (row, (change, expected)) in cases.into_iter().enumerate() {
            let access = [
                (Role::Application, false),
                (Role::Application, true),
                (Role::Command, false),
            ]
            .map(|(role, is_takeover)| {
                let mut facts = plain(role);
                facts.is_takeover = is_takeover;
                change(&mut facts);
                match (why_not_read(&facts), why_not_own(&facts)) {
                    (Some(_), _) => 'n',
                    (None, Some(_)) => 'r',
                    (None, None) => 'o',
                }
            });
            assert_eq!(String::from_iter(access), expected, "row {row}");
        }
    }
}
