//! Asks all members a question over the peer connections, and answers theirs.
//!
//! ```text
//!   caller ──▶ this node: authorize ──▶ every member, at the same time ──▶ an answer or a reason for each
//! ```
//!
//! The node that asks authorizes the caller. A member answers every other member, which can read all data anyway.
//! Readers ignore bytes after the end of a question or an answer, so that a later release can add fields.

pub mod audit;
mod clock;
mod comparison;
pub mod health;
#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::Bytes;
use concord_core::ids::NodeId;
use concord_core::wire::{DecodeError, Input, Wire};
use concord_core::wire_enums;
use concord_raft::MemberStatus;
use concord_raft::inquiry::InquiryError;
use futures::FutureExt as _;
use futures::future::join_all;

use crate::lifecycle::local::LocalNode;
use crate::requests::disks;

/// The maximum number of items in all lists of a question or an answer.
const ITEMS_MAX: usize = 16_384;
/// The refusal of a question of a later release. Other members recognize this text.
const UNKNOWN_QUESTION: &str = "it does not know this question";

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "there is one for each member")]
pub(crate) enum Question {
    Vitals,
    AuditLines(audit::Wanted),
    StartComparison,
    Checksum(u64),
    Recovery,
    OtherClusters,
    Choice,
    Trials(health::Occasion),
    Clocks,
    SlowSyncs,
    RequiresTokens,
    Compaction,
    Release(disks::SmallMember),
    SkippedBackup,
}

wire_enums! {
    Question { 0 Vitals, 1 AuditLines(wanted), 8 StartComparison, 9 Checksum(index), 16 Recovery, 17 OtherClusters,
        18 Choice, 25 Trials(occasion), 40 Clocks, 56 SlowSyncs, 64 RequiresTokens, 65 Compaction, 66 Release(member),
        72 SkippedBackup }
}

/// Lets a node answer the other members from now on, compare its state with theirs, and check their health.
pub(crate) fn serve(node: &LocalNode) {
    let weak = node.downgrade();
    node.service().node().answer_inquiries(Box::new(move |question| {
        let node = weak.upgrade();
        async move { answer(&node.ok_or("it is stopping")?, &question).await }.boxed()
    }));
    health::spawn(node);
    audit::roster::spawn(node);
    if node.running().peer_address().is_some() {
        comparison::spawn(node);
    }
}

async fn answer(node: &LocalNode, question: &Bytes) -> Result<Bytes, String> {
    match read(question).map_err(|_| UNKNOWN_QUESTION)? {
        Question::Vitals => Ok(health::vitals(node).await.to_wire()),
        Question::AuditLines(wanted) => Ok(audit::own_lines(node, wanted).await?.to_wire()),
        Question::Recovery => Ok(health::recovery(node).to_wire()),
        Question::OtherClusters => Ok(health::other_clusters(node).to_wire()),
        Question::Choice => Ok(health::choice(node).to_wire()),
        Question::Trials(occasion) => Ok(health::trials(node, occasion).boxed().await.to_wire()),
        Question::Clocks => Ok(clock::clocks(node).to_wire()),
        Question::SlowSyncs => Ok(health::slow_syncs_ms(node).to_wire()),
        Question::RequiresTokens => Ok(node.service().requires_tokens().to_wire()),
        Question::SkippedBackup => Ok(node.service().backups().skipped.lock().to_wire()),
        Question::Compaction => {
            let service = node.service();
            Ok(service
                .disks()
                .compact(service.node())
                .boxed()
                .await
                .is_some()
                .to_wire())
        }
        Question::Release(member) => Ok(disks::release(node.service().node(), member)
            .boxed()
            .await
            .to_wire()),
        Question::StartComparison => Ok(comparison::start(node).await.to_wire()),
        Question::Checksum(index) => Ok(comparison::own(node, index).to_wire()),
    }
}

/// Asks a member, which may be this node.
pub(crate) async fn ask<T: Wire>(
    node: &LocalNode,
    member: &MemberStatus,
    question: &Question,
    timeout: Duration,
) -> Result<T, InquiryError> {
    let (raft, question) = (node.service().node(), question.to_wire());
    let answer = match member.node_id == node.running().node_id() {
        true => answer(node, &question).await.map_err(InquiryError::Refused)?,
        false => raft.inquire(member, question, timeout).boxed().await?,
    };
    read(&answer).map_err(|error| InquiryError::Refused(format!("its answer is malformed: {error}")))
}

/// Asks each member its question, all at the same time.
pub(crate) async fn ask_each<T: Wire>(
    node: &LocalNode,
    questions: &[(MemberStatus, Question)],
    timeout: Duration,
) -> Vec<Result<T, InquiryError>> {
    let asked = questions
        .iter()
        .map(|(member, question)| ask(node, member, question, timeout));
    join_all(asked).await
}

/// Returns the members, and this node if it is none yet.
fn with_own(mut members: Vec<MemberStatus>, own: NodeId) -> Vec<MemberStatus> {
    if members.iter().all(|member| member.node_id != own) {
        members.push(MemberStatus::seat(own, false, None));
    }
    members
}

fn read<T: Wire>(bytes: &Bytes) -> Result<T, DecodeError> {
    T::read(&mut Input::new(bytes, ITEMS_MAX))
}
