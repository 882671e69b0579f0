//! Suspects are the jobs that were running during a crash. They run in groups, and each crash halves a group (ADR 130).
//!
//! ```text
//!   8 jobs crash ─▶ groups of 4 ─ crash ─▶ groups of 2 ─ crash ─▶ alone ─ crash ─▶ alone ─ crash ─▶ dead
//!      counts                  does not              does not           counts           counts
//! ```
//!
//! So healthy suspects need about two rounds, and only a job that crashes alone can die of it.

use super::stored::{Entry, State};

/// The suspects that one worker runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Group {
    len: u32,
    len_max: u32,
    /// Whether a suspect was refused. None may pass it, or else one that must run alone would wait for ever.
    pub(super) has_refused: bool,
}

impl Group {
    /// Takes the [sizes](State::group_size) of the running suspects. `has_refused` holds until one of them ends.
    pub(super) fn of(sizes: impl Iterator<Item = u32>, has_refused: bool) -> Self {
        let (len, len_max) = sizes.fold((0, u32::MAX), |(len, len_max), size| (len + 1, size.min(len_max)));
        Self {
            len,
            len_max,
            has_refused: has_refused && len > 0,
        }
    }

    /// Returns whether some further suspect could join.
    pub(super) const fn is_open(&self) -> bool {
        !self.has_refused && self.len < self.len_max
    }

    /// Returns whether the worker may start a job, and adds it if it is a suspect.
    pub(super) fn admit(&mut self, state: &State) -> bool {
        let Some(size) = state.group_size() else {
            return true;
        };
        self.has_refused = !self.is_open() || self.len >= size;
        if !self.has_refused {
            (self.len, self.len_max) = (self.len + 1, self.len_max.min(size));
        }
        !self.has_refused
    }
}

/// What a lost worker was running.
#[derive(Clone, Copy, Debug)]
pub(super) struct Crash {
    jobs: u32,
    suspects: u32,
}

impl Crash {
    pub(super) fn of(claims: &[Entry]) -> Self {
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        Self {
            jobs: count(claims.len()),
            suspects: count(claims.iter().filter(|entry| entry.state.is_suspect()).count()),
        }
    }

    /// Returns whether the crash counts for a job, and the size of its next group unless it must run alone.
    ///
    /// The stored size decides whether it counts. The numbers of this crash are too low if another worker has already
    /// ended some of its claims.
    pub(super) fn verdict(self, state: &State) -> (bool, Option<u32>) {
        let (counts, size) = match state.group_size() {
            None => (true, self.jobs),
            Some(size) => (size == 1, size.min(self.suspects)),
        };
        (counts, Some(size / 2).filter(|half| *half > 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn suspect(size: u32) -> State {
        State {
            crashes: 1,
            group: Some(size),
            ..State::default()
        }
    }

    #[test]
    fn a_group_keeps_its_smallest_size_and_no_suspect_passes_a_refused_one() {
        let mut group = Group::of([4].into_iter(), false);
        let states = [
            suspect(3),
            State::default(),
            suspect(2),
            suspect(9),
            State::default(),
        ];
        assert_eq!(
            states.map(|state| group.admit(&state)),
            [true, true, false, false, true]
        );
        assert!(!group.is_open() && !Group::of([4].into_iter(), true).is_open());
        assert!(!Group::of([4, 2].into_iter(), false).is_open());
        assert!(Group::of([].into_iter(), true).admit(&suspect(0)));
    }

    #[test]
    fn a_crash_halves_a_group_and_counts_only_for_a_new_job_or_one_that_ran_alone() {
        let crash = |jobs, suspects| Crash { jobs, suspects };
        assert_eq!(crash(500, 3).verdict(&State::default()), (true, Some(250)));
        assert_eq!(crash(3, 0).verdict(&State::default()), (true, None));
        assert_eq!(crash(500, 250).verdict(&suspect(250)), (false, Some(125)));
        assert_eq!(crash(9, 1).verdict(&suspect(250)), (false, None));
        assert_eq!(crash(9, 1).verdict(&suspect(1)), (true, None));
    }
}
