//! What a directory records of a choice between clusters: that one has begun, which one has made its cluster, and that its
//! node was given up (ADR 126). [`markers`] reads and writes the files.

use std::path::{Path, PathBuf};

use concord_core::machine::Machine;

use super::Formation;
use super::markers::{self, CHOICE_BEGUN, CHOICE_FINISHED, NO_VOTE};
use crate::consensus::message::choice::{ChoiceFacts, FinishedChoice, LEARNERS_STATED_MAX};
use crate::lifecycle::decision::Inputs;
use crate::limits::ADDRESS_BYTES_MAX;
use crate::phase::next_start::ChoiceAttempt;
use crate::phase::{Phase, State};
use crate::ports::Disk;
use crate::storage::identity::GIVEN_UP;
use crate::storage_error::StorageError;
use crate::types::LogPosition;

fn ids_text(ids: &[u128]) -> String {
    let ids: Vec<String> = ids.iter().map(|id| format!("{id:032x}")).collect();
    ids.join(" ")
}

fn parse_id(word: &str) -> Option<u128> {
    u128::from_str_radix(word, 16).ok()
}

fn attempt_text(attempt: &ChoiceAttempt) -> String {
    let mut lines = vec![
        format!("{:032x} {}", attempt.id, u8::from(attempt.has_majority)),
        ids_text(&attempt.clusters),
        ids_text(&attempt.earlier),
    ];
    lines.extend_from_slice(&attempt.addresses);
    lines.join("\n")
}

/// A damaged mark still freezes its directory.
pub(super) fn parse_attempt(text: &str) -> ChoiceAttempt {
    let mut lines = text.split('\n');
    let (id, majority) = lines
        .next()
        .and_then(|line| line.split_once(' '))
        .unwrap_or_default();
    let ids = |line: Option<&str>| line.unwrap_or_default().split(' ').filter_map(parse_id).collect();
    ChoiceAttempt {
        id: parse_id(id).unwrap_or(0),
        has_majority: majority == "1",
        clusters: ids(lines.next()),
        earlier: ids(lines.next()),
        addresses: lines.map(str::to_owned).collect(),
    }
}

fn finished_text(finished: &FinishedChoice) -> String {
    let (cluster_id, LogPosition { term, index }) = (finished.cluster_id, finished.last);
    format!(
        "{cluster_id:032x} {term} {index} {}\n{}",
        finished.definitions,
        attempt_text(&finished.attempt)
    )
}

pub(super) fn parse_finished(text: &str) -> Option<FinishedChoice> {
    let (first, attempt) = text.split_once('\n')?;
    let mut words = first.split(' ');
    Some(FinishedChoice {
        cluster_id: parse_id(words.next()?)?,
        last: LogPosition {
            term: words.next()?.parse().ok()?,
            index: words.next()?.parse().ok()?,
        },
        definitions: words.next()?.parse().ok()?,
        attempt: parse_attempt(attempt),
    })
}

/// Records which attempt has made the cluster in the directory of this store id. Blocks.
pub(crate) fn write_finished(
    disk: &dyn Disk,
    root: &Path,
    store_id: u128,
    finished: &FinishedChoice,
) -> Result<(), StorageError> {
    markers::write(
        disk,
        &root.join(CHOICE_FINISHED),
        store_id,
        &finished_text(finished),
    )
}

impl<M: Machine> Formation<M> {
    /// Returns the attempt for which this node is frozen.
    pub(crate) fn begun_choice(&self) -> Option<ChoiceAttempt> {
        self.marks.lock().choice_begun.clone()
    }

    /// I28: records an attempt durably, in the place of the earlier ones. The caller must hold the lock for that file.
    pub(crate) async fn record_choice(&self, mut attempt: ChoiceAttempt) -> Result<(), StorageError> {
        attempt.replace(self.begun_choice().as_ref());
        self.try_mark(CHOICE_BEGUN, &attempt_text(&attempt)).await
    }

    /// Removes the record of an attempt for which this node is no longer frozen.
    pub(crate) async fn forget_ended_choice(&self) {
        let _writing = self.choice_file.lock().await;
        let has_ended = |state: &State| matches!(state.phase, Phase::Member | Phase::Held { .. });
        if self.engine.lifecycle.read(has_ended) {
            self.unmark(CHOICE_BEGUN).await;
        }
    }

    /// Copies the attempt that has made a cluster, so that the nodes that come later do not depend on its first node.
    pub(super) async fn learn_finished_choice(&self, inputs: &Inputs, cluster_id: u128) {
        let is_new = |stated: &&FinishedChoice| self.marks.lock().choice_finished.as_ref() != Some(*stated);
        if let Some(stated) = inputs.finished_choice(cluster_id).filter(is_new) {
            self.mark(CHOICE_FINISHED, &finished_text(stated)).await;
        }
    }

    /// Returns whether this node asks for no vote, because an operator has given its former cluster up.
    pub(crate) fn was_given_up(&self) -> bool {
        self.marks.lock().was_given_up
    }

    /// Returns the subdirectories with the files of clusters that an operator has given up.
    pub(crate) fn given_up_files(&self) -> Vec<PathBuf> {
        let is_given_up = |path: &PathBuf| {
            path.file_name()
                .is_some_and(|name| name.to_string_lossy().starts_with(GIVEN_UP))
        };
        self.kept_files().into_iter().filter(is_given_up).collect()
    }

    /// Notices that an operator has promoted this node, or has deleted the files that it has kept.
    pub(crate) async fn notice_operator(&self) {
        let own = self.engine.node_id.get();
        let is_voter = || {
            let membership = self.engine.membership();
            self.engine.is_in(&membership) && membership.voter_ids().any(|id| id == own)
        };
        if self.was_given_up() && is_voter() {
            self.unmark(NO_VOTE).await;
        }
        let mut kept = self.kept_files();
        if let Some(directory) = self.directory().filter(|_| !kept.is_empty()) {
            let disk = directory.shared_disk();
            drop(directory);
            let look = move || {
                kept.retain(|path| disk.exists(path).unwrap_or(true));
                kept
            };
            let kept = self.blocking.run(look).await;
            self.marks.lock().kept_files = kept;
        }
    }

    /// Returns the part of a profile about choices. A member knows the other members already.
    pub(super) fn choice_facts(&self, view: &M::View, is_for_member: bool) -> ChoiceFacts {
        let membership = self.engine.membership();
        let learners = membership.nodes().filter(|(id, peer)| {
            !is_for_member
                && peer.address.len() <= ADDRESS_BYTES_MAX
                && membership.voter_ids().all(|voter| voter != **id)
        });
        let learners = learners.take(LEARNERS_STATED_MAX);
        let finished = self.marks.lock().choice_finished.clone();
        ChoiceFacts {
            definitions: M::definitions_of(view),
            begun: self.begun_choice(),
            finished,
            may_join: self.directory().is_none_or(|directory| directory.may_return()),
            was_given_up: self.was_given_up(),
            seen: self.seen_during_hold(),
            learners: learners.map(|(_, peer)| peer.address.clone()).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_committed_texts_are_read_and_written() {
        let begun = format!("{:032x} 1\n{:032x} {:032x}\n\na:1\nb:1", 9, 1, 2);
        let attempt = ChoiceAttempt {
            id: 9,
            has_majority: true,
            clusters: vec![1, 2],
            earlier: Vec::new(),
            addresses: vec!["a:1".to_owned(), "b:1".to_owned()],
        };
        assert_eq!(parse_attempt(&begun), attempt);
        assert_eq!(attempt_text(&attempt), begun);
        assert_eq!(parse_attempt(""), ChoiceAttempt::default());

        let text = format!("{:032x} 3 41 7\n{begun}", 255);
        let finished = FinishedChoice {
            cluster_id: 255,
            last: LogPosition { term: 3, index: 41 },
            definitions: 7,
            attempt,
        };
        assert_eq!(finished_text(&finished), text);
        assert_eq!(parse_finished(&text), Some(finished));
        assert_eq!(parse_finished(""), None);
    }
}
