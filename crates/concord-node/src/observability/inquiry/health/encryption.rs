//! The check `encryption`: whether all members have the keys of the backups, and whether plain files remain. Release
//! 0.4 does not know this question.

use std::collections::BTreeSet;

use concord_core::wire_structs;
use concord_raft::inquiry::InquiryError;
use concord_raft::{MemberStatus, StorageError};

use super::HealthLevel::{Degraded, Warning};
use super::checks::Check;
use super::{HealthFinding, LIST_PATIENCE, PATIENCE};
use crate::lifecycle::local::LocalNode;
use crate::observability::inquiry::{Question, UNKNOWN_QUESTION, ask_each};

const SAME_FILE: &str = "give every node the same backup.encryption_key_file, and restart it";

/// The answer of one member. Keys appear only as their ids.
#[derive(Clone, Debug, Default)]
pub(in crate::observability::inquiry) struct Encryption {
    /// Its keys. The first one encrypts.
    keys: Vec<String>,
    /// Why it may not write to its place.
    refusal: Option<String>,
    /// The number of plain files in its place, and the location of one.
    plain: Option<(u64, String)>,
    /// The number of files that each key has encrypted.
    used: Vec<(String, u64)>,
    /// Why these numbers may be too low.
    doubt: Option<String>,
}

wire_structs! {
    Encryption { keys, refusal, plain, used, doubt }
}

/// Returns the answer of this node. The examination of a large place continues after it.
pub(in crate::observability::inquiry) async fn encryption(node: &LocalNode) -> Encryption {
    let repository = &node.service().backups().repository;
    let examined = repository.clone();
    let examine = node.running().blocking(move || {
        examined.check_keys()?;
        match examined.keys().is_empty() {
            true => Ok(()),
            false => examined.survey_keys(),
        }
    });
    let error = match tokio::time::timeout(LIST_PATIENCE, examine).await {
        Ok(Ok(examined)) => examined.err(),
        Ok(Err(_)) | Err(_) => None,
    };
    let (keys, usage) = (repository.keys().ids(), repository.key_usage());
    let is_refusal = |error: &&StorageError| matches!(error, StorageError::MissingKey { .. });
    let unfinished = || (!usage.is_complete).then(|| "it still reads their headers".to_owned());
    let location = |name: &String| repository.location().join(name).display().to_string();
    let used = usage.encrypted_files.iter();
    Encryption {
        keys: keys.iter().map(ToString::to_string).collect(),
        refusal: error.as_ref().filter(is_refusal).map(ToString::to_string),
        plain: usage
            .plain_example
            .as_ref()
            .map(|name| (usage.plain_files, location(name))),
        used: used.map(|(id, files)| (id.to_string(), *files)).collect(),
        doubt: error.as_ref().map(StorageError::with_cause).or_else(unfinished),
    }
}

/// Asks the members, and judges their answers.
pub(super) async fn findings(
    node: &LocalNode,
    questions: Vec<(MemberStatus, Question)>,
) -> Vec<HealthFinding> {
    let answers = ask_each(node, &questions, PATIENCE).await;
    let members = questions.into_iter().map(|(member, _)| member);
    judge(&members.zip(answers).collect::<Vec<_>>())
}

/// Returns no finding for a cluster that does not use encryption.
fn judge(members: &[(MemberStatus, Result<Encryption, InquiryError>)]) -> Vec<HealthFinding> {
    let answers = || members.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    let writing: BTreeSet<&String> = answers().filter_map(|answer| answer.keys.first()).collect();
    if writing.is_empty() && answers().all(|answer| answer.refusal.is_none()) {
        return Vec::new();
    }
    let mut check = Check::new("encryption");
    for (member, answer) in members {
        match answer {
            Ok(answer) => judge_member(&mut check, member, answer, &writing),
            Err(error) if is_older(error) => check.add_of(
                member,
                Degraded,
                "runs a release without encryption, and can write plain backups",
                "upgrade it, and give it the key file",
            ),
            // The check `members` reports it.
            Err(_) => {}
        }
    }
    let most = answers().map(|answer| &answer.used).max_by_key(|used| used.len());
    let used = most.into_iter().flatten();
    let used: Vec<String> = used
        .map(|(id, count)| format!("{} with the key {id}", files(*count)))
        .collect();
    check.or_ok(match used.is_empty() {
        true => "backups will be encrypted; there is no file yet".to_owned(),
        false => format!("all files are encrypted: {}", used.join(", ")),
    });
    check.found
}

fn judge_member(check: &mut Check, member: &MemberStatus, answer: &Encryption, writing: &BTreeSet<&String>) {
    if let Some(refusal) = &answer.refusal {
        return check.add_of(
            member,
            Degraded,
            &format!("cannot write backups: {refusal}"),
            SAME_FILE,
        );
    }
    if answer.keys.is_empty() {
        let message = "has no encryption key, and writes plain files until its place has an encrypted one";
        return check.add_of(member, Warning, message, SAME_FILE);
    }
    for id in writing.iter().filter(|id| !answer.keys.contains(id)) {
        let message = format!("lacks the key {id}, with which another member encrypts");
        check.add_of(member, Warning, &message, SAME_FILE);
    }
    for (id, count) in answer.used.iter().filter(|(id, _)| !answer.keys.contains(id)) {
        let message = format!("cannot read {} with the key {id}", files(*count));
        check.add_of(
            member,
            Warning,
            &message,
            "add that key to the key file, and restart the node",
        );
    }
    if let Some((count, example)) = &answer.plain {
        let message = format!("finds {} without encryption, such as {example}", files(*count));
        let advice =
            "wait until they expire, or delete the plain backups and former archives that you do not need";
        check.add_of(member, Warning, &message, advice);
    } else if let Some(doubt) = &answer.doubt {
        let message = format!("does not know whether plain files remain: {doubt}");
        check.add_of(member, Warning, &message, "ask again later");
    }
}

fn is_older(error: &InquiryError) -> bool {
    match error {
        InquiryError::Older => true,
        InquiryError::Refused(reason) => reason.contains(UNKNOWN_QUESTION),
        InquiryError::Silent(_) => false,
    }
}

fn files(count: u64) -> String {
    format!("{count} {}", if count == 1 { "file" } else { "files" })
}

#[cfg(test)]
mod tests {
    use concord_core::ids::NodeId;

    use super::*;

    fn with(keys: &[&str]) -> Result<Encryption, InquiryError> {
        Ok(Encryption {
            keys: keys.iter().map(ToString::to_string).collect(),
            ..Encryption::default()
        })
    }

    fn said(answers: Vec<Result<Encryption, InquiryError>>) -> Vec<String> {
        let members = (1..).map(|id| MemberStatus::seat(NodeId::new(id), true, None));
        let found = judge(&members.zip(answers).collect::<Vec<_>>()).into_iter();
        found
            .map(|found| format!("{}: {}", found.level.name(), found.message))
            .collect()
    }

    #[test]
    fn a_member_is_named_only_if_it_lacks_a_key_that_another_one_uses() {
        let older = || Err(InquiryError::Refused(UNKNOWN_QUESTION.to_owned()));
        assert_eq!(said(vec![with(&[]), older()]), [""; 0]);
        let silent = Err(InquiryError::Silent("timeout".to_owned()));
        let rotating = said(vec![with(&["a", "b"]), with(&["b", "a"]), silent]);
        assert_eq!(rotating, ["ok: backups will be encrypted; there is no file yet"]);
        assert_eq!(
            said(vec![with(&["b", "a"]), with(&["a"]), with(&[]), older()]),
            [
                "warning: node 2 lacks the key b, with which another member encrypts",
                "warning: node 3 has no encryption key, and writes plain files until its place has an encrypted one",
                "degraded: node 4 runs a release without encryption, and can write plain backups",
            ]
        );
    }
}
