//! The check `encryption`: whether all members have the keys of the backups, and whether plain files remain.

use std::collections::BTreeSet;

use concord_core::plural::counted;
use concord_core::wire_structs;
use concord_raft::inquiry::InquiryError;
use concord_raft::{MemberStatus, StorageError};

use super::HealthLevel::{Degraded, Warning};
use super::checks::{Check, Cluster};
use super::trials::{Trials, Tried, blocking};
use crate::lifecycle::local::LocalNode;
use crate::observability::inquiry::UNKNOWN_QUESTION;

const SAME_FILE: &str = "give every node the same backup.encryption_key_file, and restart it";

/// The answer of one member. Keys appear only as their ids.
#[derive(Clone, Debug, Default)]
pub(super) struct Encryption {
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

/// Reads the marks and the headers in the place of this node. Returns why the node may not write there.
pub(super) fn examine(node: &LocalNode) -> impl Future<Output = Result<Option<String>, String>> + use<> {
    let repository = node.service().backups().repository.clone();
    blocking(move || {
        let survey = |()| match repository.keys().is_empty() {
            true => Ok(()),
            false => repository.survey_keys(),
        };
        match repository.check_keys().and_then(survey) {
            Ok(()) => Ok(None),
            Err(error @ StorageError::MissingKey { .. }) => Ok(Some(error.to_string())),
            Err(error) => Err(error.with_cause()),
        }
    })
}

impl Encryption {
    /// Returns the answer of this node. The examination of a large place continues after it.
    pub(super) fn of(node: &LocalNode, examined: Tried<Option<String>>) -> Self {
        let repository = &node.service().backups().repository;
        let (keys, usage) = (repository.keys().ids(), repository.key_usage());
        let examined = examined.unwrap_or_else(|| Err("it still reads its directory or bucket".to_owned()));
        let location = |name: &String| repository.location().join(name).display().to_string();
        let used = usage.encrypted_files.iter();
        Self {
            keys: keys.iter().map(ToString::to_string).collect(),
            refusal: examined.clone().ok().flatten(),
            plain: usage
                .plain_example
                .as_ref()
                .map(|name| (usage.plain_files, location(name))),
            used: used.map(|(id, files)| (id.to_string(), *files)).collect(),
            doubt: examined.err(),
        }
    }
}

impl Cluster {
    pub(super) fn encryption(&self, check: &mut Check) {
        check_members(&self.trials, check);
    }
}

/// Adds no finding if the members that answer do not use encryption.
fn check_members(members: &[(MemberStatus, Result<Trials, InquiryError>)], check: &mut Check) {
    let answers = || {
        members
            .iter()
            .filter_map(|(_, answer)| Some(&answer.as_ref().ok()?.encryption))
    };
    let writing: BTreeSet<&String> = answers().filter_map(|answer| answer.keys.first()).collect();
    if writing.is_empty() && answers().all(|answer| answer.refusal.is_none()) {
        // Another node may have marked the place as encrypted.
        for (member, answer) in members {
            if let Some(doubt) = answer
                .as_ref()
                .ok()
                .and_then(|answer| answer.encryption.doubt.as_ref())
            {
                let message = format!("does not know whether its backups need a key: {doubt}");
                check.add_of(member, Warning, &message, "see the check backups");
            }
        }
        return;
    }
    for (member, answer) in members {
        match answer {
            Ok(answer) => check_member(check, member, &answer.encryption, &writing),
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
        .map(|(id, count)| format!("{} with the key {id}", counted(count, "file")))
        .collect();
    check.or_ok(match used.is_empty() {
        true => "backups will be encrypted; there is no file yet".to_owned(),
        false => format!("all files are encrypted: {}", used.join(", ")),
    });
}

fn check_member(check: &mut Check, member: &MemberStatus, answer: &Encryption, writing: &BTreeSet<&String>) {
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
        let message = format!("cannot read {} with the key {id}", counted(count, "file"));
        check.add_of(
            member,
            Warning,
            &message,
            "add that key to the key file, and restart the node",
        );
    }
    if let Some((count, example)) = &answer.plain {
        let message = format!(
            "finds {} without encryption, such as {example}",
            counted(count, "file")
        );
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

#[cfg(test)]
mod tests {
    use concord_core::ids::NodeId;

    use super::*;

    fn with(keys: &[&str]) -> Result<Trials, InquiryError> {
        let encryption = Encryption {
            keys: keys.iter().map(ToString::to_string).collect(),
            ..Encryption::default()
        };
        Ok(Trials {
            encryption,
            ..Trials::default()
        })
    }

    fn said(answers: Vec<Result<Trials, InquiryError>>) -> Vec<String> {
        let members = (1..).map(|id| MemberStatus::seat(NodeId::new(id), true, None));
        let mut check = Check::new("encryption");
        check_members(&members.zip(answers).collect::<Vec<_>>(), &mut check);
        check
            .found
            .into_iter()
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
