//! Remembers the last write of a client before the history stops showing it (I28).
//!
//! A compacted expiry looks like a write. An abandoned recovery whose inherited leases have expired would then stop the
//! cluster in use.

use concord_core::clusters::Contents;
use concord_core::ids::{Revision, Timestamp};
use concord_core::machine::Machine;

use super::{Formation, markers};
use crate::consensus::interface::Consensus as _;

/// A write, after which keys have only expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LastWrite {
    revision: Revision,
    at: Option<Timestamp>,
    expiries_upto: Revision,
}

impl LastWrite {
    fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split(' ').map(|word| word.parse::<u64>().ok());
        Some(Self {
            revision: Revision::new(numbers.next()??),
            expiries_upto: Revision::new(numbers.next()??),
            at: numbers.next().flatten().map(Timestamp::new),
        })
    }

    fn text(self) -> String {
        let at = self.at.map(|at| format!(" {}", at.get())).unwrap_or_default();
        format!("{} {}{at}", self.revision, self.expiries_upto)
    }
}

/// What a node has seen of its history, and what its next start would know of that.
#[derive(Debug)]
pub(super) struct WriteTracker {
    seen: Option<LastWrite>,
    stored: Option<LastWrite>,
    /// Whether the last attempt to write the mark has failed.
    has_failed: bool,
}

impl WriteTracker {
    pub(super) fn of_mark(text: Option<&str>) -> Self {
        let stored = text.and_then(LastWrite::parse);
        Self {
            seen: stored,
            stored,
            has_failed: false,
        }
    }

    /// Notes a state. Returns a new mark if a start after the next compaction could not find the write.
    fn note(&mut self, shown: Contents, revision: Revision) -> Option<LastWrite> {
        // After a start, the state can be behind the mark.
        if self.seen.is_some_and(|seen| seen.expiries_upto > revision) {
            return None;
        }
        let contents = corrected(shown, self.seen);
        let seen = LastWrite {
            revision: contents.written,
            at: contents.written_at,
            expiries_upto: revision,
        };
        // While clients write, a mark would be out of date at once.
        let is_idle = self.seen.is_none_or(|before| before.revision == seen.revision);
        self.seen = Some(seen);
        let has_new_expiry = is_idle && seen.revision < revision && self.stored != self.seen;
        (has_new_expiry || corrected(shown, self.stored) != contents).then_some(seen)
    }
}

fn corrected(mut shown: Contents, known: Option<LastWrite>) -> Contents {
    if let Some(known) = known.filter(|known| (known.revision..=known.expiries_upto).contains(&shown.written))
    {
        shown.written = known.revision;
        shown.written_at = known.at;
    }
    shown
}

impl<M: Machine> Formation<M> {
    pub(super) fn contents_of(&self, view: &M::View) -> Contents {
        let shown = M::contents_of(view);
        corrected(shown, self.marks.lock().writes.seen)
    }

    /// Looks at the history. It must run more often than the history is replaced.
    pub(crate) async fn track_writes(&self) {
        // A node without peers meets no other cluster.
        if self.address().is_none() || self.rules.only_reads {
            return;
        }
        let (shown, revision) = {
            let view = &self.engine.views().load().view;
            (M::contents_of(view), M::revision_of(view))
        };
        let Some(mark) = self.marks.lock().writes.note(shown, revision) else {
            return;
        };
        let written = self.try_mark(markers::LAST_WRITE, &mark.text()).await;
        let writes = &mut self.marks.lock().writes;
        let had_failed = std::mem::replace(&mut writes.has_failed, written.is_err());
        match written {
            Ok(()) => writes.stored = Some(mark),
            Err(_) if had_failed => {}
            Err(error) => {
                tracing::warn!(%error, "cannot record the last client write: the next start may take an expiry for one");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(revision: u64, at: Option<u64>) -> Contents {
        let mut contents = Contents::upto(Revision::new(revision));
        contents.written_at = at.map(Timestamp::new);
        contents
    }

    #[test]
    fn an_expiry_is_marked_before_its_compaction_and_until_the_mark_is_stored() {
        let (mut tracker, write) = (WriteTracker::of_mark(Some("")), written(5, Some(70)));
        assert_eq!(tracker.note(write, Revision::new(5)), None);
        let mark = tracker.note(write, Revision::new(10));
        assert_eq!(mark.unwrap().text(), "5 10 70");
        assert_eq!(tracker.note(write, Revision::new(10)), mark);
        tracker.stored = mark;
        assert_eq!(tracker.note(write, Revision::new(10)), None);
        assert_eq!(WriteTracker::of_mark(None).note(write, Revision::new(10)), mark);
    }

    #[test]
    fn the_committed_mark_hides_compacted_expiry_and_no_later_write() {
        let mut tracker = WriteTracker::of_mark(Some("5 10 70"));
        for (shown, revision, expected) in [
            (written(3, None), 3, written(3, None)),
            (written(10, None), 10, written(5, Some(70))),
            (written(11, None), 12, written(11, None)),
        ] {
            assert_eq!(tracker.note(shown, Revision::new(revision)), None);
            assert_eq!(corrected(shown, tracker.seen), expected);
        }
    }
}
