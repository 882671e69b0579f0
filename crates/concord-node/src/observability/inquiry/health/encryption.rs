//! The check `encryption`: whether all members have the keys of the backups, also after a restart, and whether plain
//! files remain.

use std::collections::BTreeSet;

use concord_core::plural::counted;
use concord_core::wire::{DecodeError, Input, Wire};
use concord_core::wire_structs;
use concord_raft::inquiry::InquiryError;
use concord_raft::{MemberStatus, StorageError};

use super::HealthLevel::{Degraded, Warning};
use super::checks::{Check, Cluster};
use super::trials::{ALWAYS, Trials, Tried, blocking};
use crate::backups::key_file;
use crate::lifecycle::local::LocalNode;
use crate::lifecycle::local::trials::Runs;

const SAME_KEYS: &str = "give every node the same encryption keys, and restart it";
const SAVE_FIRST: &str = "do not restart it yet: its memory may have the only copy of the key. Put the key file back. If the \
                          key is lost, save a plain backup with `concord backup create --plain --to FILE`, and see \"A \
                          wrong or lost key\" in docs/operations/encryption.md";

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

/// What a member finds in its key file now.
#[derive(Clone, Debug, Default)]
pub(super) enum KeyFile {
    /// Its keys come from no file, or it has none.
    #[default]
    Absent,
    /// The ids of the keys, and whether the file is in the directory of the backups.
    Read(Tried<(Vec<String>, bool)>),
}

impl Wire for KeyFile {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Absent => None::<()>.write(out),
            Self::Read(found) => Some(found.clone()).write(out),
        }
    }

    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        Ok(Option::read(input)?.map_or(Self::Absent, Self::Read))
    }
}

impl KeyFile {
    /// Reads the key file of this node as a start would.
    pub(super) async fn of(node: &LocalNode, runs: &Runs) -> Self {
        let backups = node.service().backups();
        let Some(path) = backups.key_file.clone() else {
            return Self::Absent;
        };
        let location = backups.repository.location().to_owned();
        let probe = blocking(move || {
            let keys = key_file::read(&path).map_err(|error| error.to_string())?;
            let real = path.canonicalize().ok().zip(location.canonicalize().ok());
            let is_among_backups = real.is_some_and(|(file, location)| file.starts_with(location));
            Ok((
                keys.ids().iter().map(ToString::to_string).collect(),
                is_among_backups,
            ))
        });
        Self::Read(runs.run(ALWAYS, probe).await)
    }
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
    /// Returns whether the node lacks the key of its location.
    pub(super) const fn is_refused(&self) -> bool {
        self.refusal.is_some()
    }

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
    if answers().all(|answer| answer.keys.is_empty() && answer.refusal.is_none()) {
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
    let writing = writing_keys(answers());
    for (member, answer) in members {
        // The check `members` reports a member that has not answered.
        if let Ok(answer) = answer {
            check_key_file(check, member, answer);
            check_member(check, member, &answer.encryption, &writing);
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

/// Returns the keys that every member needs, because others encrypt with them. The key of a member that may not write,
/// or that lacks the key of most members, is a fault of that member alone.
fn writing_keys<'a>(answers: impl Iterator<Item = &'a Encryption>) -> BTreeSet<&'a String> {
    let writers: Vec<&[String]> = answers
        .filter(|answer| answer.refusal.is_none() && !answer.keys.is_empty())
        .map(|answer| answer.keys.as_slice())
        .collect();
    let firsts = || writers.iter().filter_map(|keys| keys.first());
    let usual = firsts().find(|id| firsts().filter(|other| other == id).count() * 2 > writers.len());
    let agreeing = writers
        .iter()
        .filter(|keys| usual.is_none_or(|id| keys.contains(id)));
    agreeing.filter_map(|keys| keys.first()).collect()
}

/// The file may have further keys, or lack one that no file needs: both are steps of a change of the key.
fn check_key_file(check: &mut Check, member: &MemberStatus, answer: &Trials) {
    let Encryption { keys, used, .. } = &answer.encryption;
    let found = match &answer.key_file {
        KeyFile::Read(found) => check.finished(member, found.as_ref()),
        KeyFile::Absent => None,
    };
    match found {
        Some(Ok((in_file, is_among_backups))) => {
            let is_needed = |id: &&String| keys.first() == Some(id) || used.iter().any(|(it, _)| it == *id);
            // A node that may not write has the wrong key, so another one in its file is the repair.
            let own = keys.iter().filter(|_| !answer.encryption.is_refused());
            for id in own.filter(is_needed).filter(|id| !in_file.contains(id)) {
                let message = format!("uses the key {id}, which its key file no longer has");
                check.add_of(member, Degraded, &message, SAVE_FIRST);
            }
            if *is_among_backups {
                let message = "has its key file among its backups, so each copy of them has the key";
                let advice = "move the key file out of backup.dir, and restart the node with the new path";
                check.add_of(member, Warning, message, advice);
            }
        }
        Some(Err(error)) => check.add_of(
            member,
            Degraded,
            &format!("would not start again: {error}"),
            SAVE_FIRST,
        ),
        None => {}
    }
}

fn check_member(check: &mut Check, member: &MemberStatus, answer: &Encryption, writing: &BTreeSet<&String>) {
    if let Some(refusal) = &answer.refusal {
        return check.add_of(
            member,
            Degraded,
            &format!("cannot write backups: {refusal}"),
            SAME_KEYS,
        );
    }
    if answer.keys.is_empty() {
        let message = "has no encryption key, and writes plain files until its place has an encrypted one";
        return check.add_of(member, Warning, message, SAME_KEYS);
    }
    for id in writing.iter().filter(|id| !answer.keys.contains(id)) {
        let message = format!("lacks the key {id}, with which another member encrypts");
        check.add_of(member, Warning, &message, SAME_KEYS);
    }
    for (id, count) in answer.used.iter().filter(|(id, _)| !answer.keys.contains(id)) {
        let message = format!("cannot read {} with the key {id}", counted(count, "file"));
        check.add_of(
            member,
            Warning,
            &message,
            "add that key to its keys, and restart it",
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
        assert_eq!(said(vec![with(&[]), with(&[])]), [""; 0]);
        let silent = Err(InquiryError::Silent("timeout".to_owned()));
        let rotating = said(vec![with(&["a", "b"]), with(&["b", "a"]), silent]);
        assert_eq!(rotating, ["ok: backups will be encrypted; there is no file yet"]);
        assert_eq!(
            said(vec![with(&["b", "a"]), with(&["a"]), with(&[])]),
            [
                "warning: node 2 lacks the key b, with which another member encrypts",
                "warning: node 3 has no encryption key, and writes plain files until its place has an encrypted one",
            ]
        );
    }

    #[test]
    fn only_the_member_with_the_wrong_key_is_named() {
        assert_eq!(
            said(vec![with(&["a"]), with(&["a"]), with(&["x"])]),
            ["warning: node 3 lacks the key a, with which another member encrypts"]
        );
        let mut refused = with(&["x"]);
        refused.as_mut().unwrap().encryption.refusal = Some("marked".to_owned());
        assert_eq!(
            said(vec![with(&["a"]), refused]),
            ["degraded: node 2 cannot write backups: marked"]
        );
    }

    #[test]
    fn a_key_file_must_have_the_first_key_and_those_of_stored_files() {
        for (in_file, used, lost) in [
            (&["c", "b", "a"][..], "b", None),
            (&["a"], "a", None),
            (&["a"], "b", Some("b")),
            (&["b"], "b", Some("a")),
        ] {
            let mut answer = with(&["a", "b"]).unwrap();
            let in_file = in_file.iter().map(ToString::to_string).collect();
            answer.key_file = KeyFile::Read(Some(Ok((in_file, false))));
            answer.encryption.used = vec![(used.to_owned(), 1)];
            let expected = lost.map_or("ok".to_owned(), |id| {
                format!("degraded: node 1 uses the key {id},")
            });
            let said = said(vec![Ok(answer)]);
            assert!(said.len() == 1 && said[0].starts_with(&expected), "{said:?}");
        }
    }
}
