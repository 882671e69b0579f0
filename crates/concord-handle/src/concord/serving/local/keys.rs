//! Reads of single keys from a view of the node.

use concord_auth::Read;
use concord_core::ids::{Revision, Timestamp};
use concord_core::key::{Key, check_key};
use concord_core::options::ReadPlan;
use concord_core::record::{PinnedRecord, RecordRef};
use concord_core::settings::Settings;
use concord_core::view::ReadView;
use concord_node::room;
use concord_node::service::AuthorizedView;
use concord_node::threads::computing;

use super::{Local, Reading};
use crate::answer::{Answer, Entry, Remaining};
use crate::concord::Operation;
use crate::error::{Error, ErrorKind};
use crate::limits::{ANSWER_SMALL_BYTES, PACK_INLINE_BYTES, UNPACKED_BYTES_MAX};

impl Local {
    #[inline]
    pub(in crate::concord) fn get<'a, K: AsRef<[u8]> + Send + 'a>(
        &'a self,
        plan: ReadPlan,
        key: K,
        revision: Option<Revision>,
    ) -> Reading<'a, Option<Entry>> {
        let reading = self.look(plan, key, revision, move |view, key, _| {
            entry_of(view, key, revision, ReadView::get_copied)
        });
        // Checked in place, because each further step would copy the answer.
        match reading.answer() {
            Some(Ok(answer)) if answer.data.iter().all(is_plain_and_small) => reading,
            Some(_) | None => reading.and_then(unpack),
        }
    }

    /// Does [`Local::get`], as `Get::unless_taken` describes.
    #[inline]
    pub(in crate::concord) fn get_unless_taken<'a, K: AsRef<[u8]> + Send + 'a>(
        &'a self,
        plan: ReadPlan,
        key: K,
        take: impl FnOnce(RecordRef<'_>) -> bool,
    ) -> Option<Reading<'a, Option<Entry>>> {
        let bytes = key.as_ref();
        if let Err(error) = check_key(bytes) {
            return Some(Operation::ready(Err(error.into())));
        }
        let in_place = |view: &ReadView, now| {
            let record = view.get(bytes);
            if record
                .is_some_and(|record| record.stored().bytes().len() <= ANSWER_SMALL_BYTES && take(record))
            {
                return Ok(None);
            }
            let entry = record.and_then(|_| view.get_copied(bytes)).map(Entry::pinned);
            finish(view, now, Ok(entry)).map(Some)
        };
        match self
            .service()
            .get_if_ready(self.caller(), bytes, None, &plan, in_place)
        {
            Some(answered) => answered.transpose().map(unpack),
            None => Some(self.get(plan, key, None)),
        }
    }

    pub(in crate::concord) fn exists<'a, K: AsRef<[u8]> + Send + 'a>(
        &'a self,
        plan: ReadPlan,
        key: K,
        revision: Option<Revision>,
    ) -> Reading<'a, bool> {
        self.look(plan, key, revision, move |view, key, _| {
            Ok(record_of(view, key, revision)?.is_some())
        })
    }

    pub(in crate::concord) fn ttl<'a, K: AsRef<[u8]> + Send + 'a>(
        &'a self,
        plan: ReadPlan,
        key: K,
        revision: Option<Revision>,
    ) -> Reading<'a, Option<Remaining>> {
        self.look(plan, key, revision, move |view, key, now| {
            let record = record_of(view, key, revision)?;
            Ok(record.map(|record| Remaining::until(record.expires_at(), now)))
        })
    }

    /// Answers with what `answer` reads from a view for the key. It gets the time that replaces the clock of the view.
    #[inline]
    fn look<'a, K: AsRef<[u8]> + Send + 'a, T: Send + 'a>(
        &'a self,
        plan: ReadPlan,
        key: K,
        revision: Option<Revision>,
        answer: impl Fn(&ReadView, &[u8], Timestamp) -> Result<T, Error> + Copy + Send + 'a,
    ) -> Reading<'a, T> {
        if let Err(error) = check_key(key.as_ref()) {
            return Operation::ready(Err(error.into()));
        }
        let in_place = |view: &ReadView, now| finish(view, now, answer(view, key.as_ref(), now));
        let reading =
            match self
                .service()
                .get_if_ready(self.caller(), key.as_ref(), revision, &plan, in_place)
            {
                Some(answered) => Operation::ready(answered),
                None => self.read_later(key, of_key, plan, move |key, seen| {
                    answer(seen.view(), key.as_ref(), seen.view().now())
                }),
            };
        of_past(reading, revision)
    }

    pub(in crate::concord) fn get_many(
        &self,
        plan: ReadPlan,
        keys: Vec<Key>,
        revision: Option<Revision>,
    ) -> Reading<'_, Vec<Option<Entry>>> {
        if keys.len() > concord_core::limits::BATCH_ITEMS_MAX {
            return Operation::ready(Err(Error::batch_too_large(keys.len())));
        }
        // A view serves this read: it never enters the log (D-RAFT-9).
        let found = self.read(keys, of_keys, plan, move |keys, seen| {
            // Pinned, because so many copies would cost more than their reference counts.
            let entry = |key: &Key| entry_of(seen.view(), key.as_bytes(), revision, ReadView::get_pinned);
            keys.iter().map(entry).collect::<Result<Vec<_>, _>>()
        });
        of_past(found, revision).and_then(|found| match found {
            Ok(answer) => unpack_all(answer, |answer, visit| {
                answer.data.iter_mut().flatten().for_each(visit)
            }),
            refused => Operation::ready(refused),
        })
    }

    pub(in crate::concord) fn settings(&self, plan: ReadPlan) -> Reading<'_, Settings> {
        self.read(
            (),
            |()| Read::Settings,
            plan,
            |(), seen| Ok(seen.view().settings()),
        )
    }

    /// Authorizes `request` and runs `answer` on a view that fits `plan`: immediately if no wait is necessary.
    pub(super) fn read<'a, S: Send + 'a, T: Send + 'a>(
        &'a self,
        subject: S,
        request: fn(&S) -> Read<'_>,
        plan: ReadPlan,
        answer: impl FnOnce(S, &AuthorizedView) -> Result<T, Error> + Send + 'a,
    ) -> Operation<'a, Result<Answer<T>, Error>> {
        if let Some(seen) = self
            .service()
            .view_if_ready(self.caller(), &request(&subject), &plan)
        {
            return Operation::ready(
                seen.and_then(|seen| finish(seen.view(), seen.view().now(), answer(subject, &seen))),
            );
        }
        self.read_later(subject, request, plan, answer)
    }

    /// Does the same as [`Local::read`] for a read that must wait.
    fn read_later<'a, S: Send + 'a, T: Send + 'a>(
        &'a self,
        subject: S,
        request: fn(&S) -> Read<'_>,
        plan: ReadPlan,
        answer: impl FnOnce(S, &AuthorizedView) -> Result<T, Error> + Send + 'a,
    ) -> Reading<'a, T> {
        Operation::waiting(async move {
            let (subject, seen) = self
                .service()
                .view(self.caller(), subject, request, &plan)
                .await?;
            finish(seen.view(), seen.view().now(), answer(subject, &seen))
        })
    }
}

#[expect(clippy::ptr_arg, reason = "it is asked about what it is given")]
fn of_keys(keys: &Vec<Key>) -> Read<'_> {
    Read::GetMany(keys)
}

fn of_key<K: AsRef<[u8]>>(key: &K) -> Read<'_> {
    Read::Get(key.as_ref())
}

/// Returns the entry of a key, now or at a revision. Its value may still be compressed.
#[inline]
fn entry_of(
    view: &ReadView,
    key: &[u8],
    revision: Option<Revision>,
    current: impl FnOnce(&ReadView, &[u8]) -> Option<PinnedRecord>,
) -> Result<Option<Entry>, Error> {
    match revision {
        None => Ok(current(view, key).map(Entry::pinned)),
        Some(revision) => {
            let found = view.get_at(key, revision)?;
            Ok(found.map(|record| Entry::owned(record.to_stored_record())))
        }
    }
}

/// Lends the record of a key, now or at a revision.
fn record_of<'a>(
    view: &'a ReadView,
    key: &'a [u8],
    revision: Option<Revision>,
) -> Result<Option<RecordRef<'a>>, Error> {
    match revision {
        None => Ok(view.get(key)),
        Some(revision) => Ok(view.get_at(key, revision)?),
    }
}

/// Adds the revision of the view and the time to what was read from it.
#[inline]
fn finish<T>(view: &ReadView, now: Timestamp, found: Result<T, Error>) -> Result<Answer<T>, Error> {
    match found {
        Ok(data) => Ok(Answer::new(data, view.revision(), now)),
        Err(refused) => Err(refused.at_revision(view.revision())),
    }
}

/// Sets the revision of the answer to the requested one: an answer about the past does not show the current revision.
#[inline]
fn of_past<'a, T: Send + 'a>(
    reading: Operation<'a, Result<Answer<T>, Error>>,
    past: Option<Revision>,
) -> Operation<'a, Result<Answer<T>, Error>> {
    let Some(past) = past else { return reading };
    reading.and_then(move |found| {
        Operation::ready(found.map(|mut answer| {
            answer.revision = past;
            answer
        }))
    })
}

/// Returns whether [`unpack`] would do nothing for an entry.
#[inline]
fn is_plain_and_small(entry: &Entry) -> bool {
    entry.packed_raw_len() == 0 && entry.bytes().len() <= ANSWER_SMALL_BYTES
}

/// Decompresses the value that was found: immediately, unless it is large.
fn unpack<'a>(
    found: Result<Answer<Option<Entry>>, Error>,
) -> Operation<'a, Result<Answer<Option<Entry>>, Error>> {
    match found {
        Ok(answer) => unpack_all(answer, |answer, visit| answer.data.iter_mut().for_each(visit)),
        refused => Operation::ready(refused),
    }
}

/// A function that calls another one for each entry of an answer.
type EachEntry<T> = fn(&mut T, &mut dyn FnMut(&mut Entry));

/// Decompresses the entries that `each` visits: immediately, unless they are large.
fn unpack_all<'a, T: Send + 'static>(mut answer: T, each: EachEntry<T>) -> Operation<'a, Result<T, Error>> {
    let (mut bytes, mut answer_bytes) = (0_usize, 0_usize);
    each(&mut answer, &mut |entry| {
        let raw_bytes = entry.packed_raw_len();
        bytes = bytes.saturating_add(raw_bytes);
        answer_bytes = answer_bytes.saturating_add(raw_bytes.max(entry.bytes().len()));
    });
    if answer_bytes > ANSWER_SMALL_BYTES && room::is_scope() {
        return Operation::waiting(async move {
            room::enter(answer_bytes).await?;
            unpacked(answer, each, bytes).await
        });
    }
    unpacked(answer, each, bytes)
}

/// Decompresses entries that have `bytes` bytes afterwards.
fn unpacked<'a, T: Send + 'static>(
    mut answer: T,
    each: EachEntry<T>,
    bytes: usize,
) -> Operation<'a, Result<T, Error>> {
    if bytes == 0 {
        return Operation::ready(Ok(answer));
    }
    if bytes > UNPACKED_BYTES_MAX {
        let message = format!(
            "the values are {bytes} bytes after decompression, limit is {UNPACKED_BYTES_MAX}: request fewer"
        );
        let refusal = Error::new(ErrorKind::BatchTooLarge, message);
        return Operation::ready(Err(refusal));
    }
    let work = move || {
        let mut outcome = Ok(());
        each(&mut answer, &mut |entry| {
            if let Err(damage) = entry.unpack() {
                outcome = Err(damage);
            }
        });
        outcome.map(|()| answer).map_err(Error::from)
    };
    if bytes <= PACK_INLINE_BYTES {
        Operation::ready(work())
    } else {
        Operation::waiting(async move { computing(work).await? })
    }
}
