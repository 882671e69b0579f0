//! Reads of the past: from the history in memory, or from the archive if that history is compacted.
//!
//! The archive does not authorize. Every function here has a view that was authorized by the current policy.

use std::time::Duration;

use concord_audit::{Authors, Filter};
use concord_auth::{Read, authorize};
use concord_core::calendar::text_ms;
use concord_core::error::COMPACT_REVISION;
use concord_core::ids::{Revision, Timestamp};
use concord_core::key::{Key, KeyRange};
use concord_core::limits::{RECENT_PAGE_MAX, SCAN_PAGE_BYTES};
use concord_core::options::ReadPlan;
use concord_core::view::{
    ChangeKind, Direction, HistoryRequest, ReadView, RemovedPage, RevisionsPage, Version, pieces,
};
use concord_node::archive::{Earlier, Past, Purpose, Scope};
use concord_node::service::AuthorizedView;
use concord_node::{inquiry, room};
use concord_query::when::When;
use tokio::time::{Instant, timeout_at};

use super::scan::listing_view;
use super::{Local, Reading};
use crate::answer::{Answer, Entry};
use crate::concord::{HistoryEntries, Operation, Point};
use crate::error::{Error, ErrorKind};
use crate::limits::{AUDIT_PAGE_MAX, PAGE_ROOM_BYTES, UNPACKED_BYTES_MAX};

/// How long an answer waits for the audit logs.
const AUTHORS_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of revisions in one query of the audit logs. A revision can have several lines.
const AUTHORS_PER_QUERY: usize = 100;

/// A version with the time of its write.
type Dated = (Version, Option<Timestamp>);

impl Local {
    /// Returns a view that can read the keys of a scope at a revision.
    pub(super) async fn view_of(
        &self,
        seen: &AuthorizedView,
        (scope, revision): (Scope, Revision),
        purpose: Purpose,
        deadline: Instant,
    ) -> Result<Earlier, Error> {
        let (view, oldest) = (seen.view(), scope.oldest(revision));
        if oldest >= view.compact_revision() {
            return Ok(view.clone().into());
        }
        seen.check_past(oldest)?;
        let time = view.revision_at(Timestamp::new(0)).err();
        let lost = match oldest < Revision::EMPTY {
            true => not_kept("the state before revision 1", view, time),
            false => not_kept(&format!("revision {oldest}"), view, time),
        };
        let Some(past) = self.past() else { return Err(lost) };
        let state = from_archive(self, past.state(view, scope, revision, purpose), deadline).await;
        Ok(state
            .map_err(|error| self.with_takeover(older(error, lost)))?
            .since(seen.past_begins()))
    }

    /// Returns the revision of a point.
    pub(super) async fn revision_of(
        &self,
        seen: &AuthorizedView,
        point: Point,
        purpose: Purpose,
        deadline: Instant,
    ) -> Result<Revision, Error> {
        let view = seen.view();
        let time = match point {
            Point::Revision(revision) => return Ok(revision),
            Point::Time(when) => when.resolve(self.service().present(view))?,
        };
        let lost = match view.revision_at(time) {
            Ok(revision) => return Ok(revision),
            Err(oldest) => not_kept(&format!("the state at {}", text_ms(time)), view, Some(oldest)),
        };
        let Some(past) = self.past() else { return Err(lost) };
        let revision = from_archive(self, past.revision_before(view, time, purpose), deadline).await;
        let revision = revision.map_err(|error| self.with_takeover(older(error, lost)))?;
        seen.check_past(revision).map(|()| revision)
    }

    pub(in crate::concord) async fn revision_at(
        &self,
        plan: ReadPlan,
        when: When,
    ) -> Result<Revision, Error> {
        let deadline = Instant::now() + plan.timeout;
        let seen = self.view(KeyRange::all(), |all| Read::Scan(all), &plan).await?;
        self.revision_of(&seen, when.into(), Purpose::Read, deadline)
            .await
    }

    pub(in crate::concord) async fn archived(&self, plan: ReadPlan, revision: Revision) -> Result<(), Error> {
        let deadline = Instant::now() + plan.timeout;
        let latest = self.view((), |()| Read::Whoami, &plan).await?.view().revision();
        let unsupported =
            "this node has no continuous archive: set backup.continuous or cluster.from_archive";
        let past = self
            .past()
            .ok_or_else(|| Error::new(ErrorKind::Unsupported, unsupported))?;
        if revision > latest {
            let message = format!("revision {revision} does not exist: the store has revision {latest}");
            return Err(Error::new(ErrorKind::FutureRevision, message));
        }
        let late = || {
            Error::new(
                ErrorKind::Timeout,
                format!("the archive does not have revision {revision} yet"),
            )
        };
        tokio::time::timeout_at(deadline, past.secure(revision))
            .await
            .map_err(|_| late())?
            .map_err(|error| self.service().error_for(self.caller(), error))
    }

    /// Adds the last takeover to the error for a state that is not kept.
    fn with_takeover(&self, error: Error) -> Error {
        let status = self.service().node().status().epoch;
        let Some(takeover) = status
            .and_then(|status| status.takeover)
            .filter(|_| error.kind() == ErrorKind::Compacted)
        else {
            return error;
        };
        let message = format!(
            "{}. The history begins with the takeover at {}, which has continued from revision {} ({})",
            error.message(),
            text_ms(takeover.at),
            takeover.revision,
            text_ms(takeover.state_at)
        );
        error.with_message(message)
    }

    /// Continues a read of keys in the archive, if it has failed because its revision is compacted.
    pub(in crate::concord) fn or_archived<'a, T: Send + 'a>(
        &'a self,
        (plan, keys, revision): (ReadPlan, impl Into<Vec<Key>> + Send + 'a, Option<Revision>),
        reading: Reading<'a, T>,
        answer: fn(Vec<Option<Entry>>) -> T,
    ) -> Reading<'a, T> {
        let Some(revision) = revision.filter(|_| self.past().is_some()) else {
            return reading;
        };
        Operation::waiting(async move {
            let deadline = Instant::now() + plan.timeout;
            match reading.await {
                Err(error) if error.kind() == ErrorKind::Compacted => {}
                found => return found,
            }
            let keys: Vec<Key> = keys.into();
            let seen = self.view(&keys, |keys| Read::GetMany(keys), &plan).await?;
            let then = self
                .view_of(
                    &seen,
                    (Scope::Keys(keys.clone()), revision),
                    Purpose::Read,
                    deadline,
                )
                .await?;
            room::enter(PAGE_ROOM_BYTES).await?;
            let entries = self
                .running()
                .searching(seen.search(deadline), move || entries(&then, &keys, revision))
                .await??;
            Ok(Answer::new(answer(entries), revision, seen.view().now()))
        })
    }

    pub(in crate::concord) async fn history(
        &self,
        plan: ReadPlan,
        request: HistoryRequest,
        with_authors: bool,
    ) -> Result<Answer<HistoryEntries>, Error> {
        let began = Instant::now();
        let seen = self
            .view(&request.key, |key| Read::History(key.as_bytes()), &plan)
            .await?;
        room::enter(PAGE_ROOM_BYTES).await?;
        let (view, asked) = (seen.view().clone(), request.clone());
        // Any of the versions may be compressed.
        let page = self
            .running()
            .searching(seen.search(began + plan.timeout), move || view.history(&asked))
            .await?;
        let view = seen.view();
        let page = page.map_err(|error| Error::from(error).at_revision(view.revision()))?;
        let times: Vec<_> = page
            .versions
            .iter()
            .map(|version| view.time_of(version.revision()))
            .collect();
        let mut versions: Vec<Dated> = page.versions.into_iter().zip(times).collect();
        let mut next = page.next;
        if let Some(past) = self
            .past()
            .filter(|_| view.compact_revision() > seen.past_begins().max(Revision::EMPTY))
        {
            next = add_archived(
                (self, &past),
                &seen,
                &request,
                (&mut versions, next),
                (began, plan.timeout),
            )
            .await?;
        }
        let revisions = versions.iter().map(|(version, _)| version.revision());
        let known = self
            .authors(&seen, revisions.filter(|_| with_authors).collect())
            .await;
        let author = |(version, time): &Dated| match version {
            Version::Removed {
                kind: ChangeKind::Expire,
                ..
            } => None,
            Version::Removed { .. } | Version::Record(_) => known.of(version.revision(), &request.key, *time),
        };
        let authors: Vec<_> = versions.iter().map(author).collect();
        let times = versions.iter().zip(&authors);
        let times = times
            .map(|((_, time), author)| time.or(author.as_ref().map(|author| author.time)))
            .collect();
        let entries = HistoryEntries {
            versions: versions.into_iter().map(|(version, _)| version).collect(),
            times,
            authors,
            next,
            compact_revision: view.compact_revision(),
        };
        Ok(Answer::new(entries, view.revision(), view.now()))
    }

    pub(in crate::concord) async fn changes(
        &self,
        plan: ReadPlan,
        range: KeyRange,
        upto: Option<Point>,
        limit: usize,
        with_authors: bool,
    ) -> Result<Answer<RevisionsPage>, Error> {
        let deadline = Instant::now() + plan.timeout;
        let seen = listing_view(self, &range, &plan).await?;
        let now = seen.view();
        let upto = self
            .revision_of(
                &seen,
                upto.unwrap_or(now.revision().into()),
                Purpose::Read,
                deadline,
            )
            .await?;
        room::enter(PAGE_ROOM_BYTES).await?;
        let mut page = self.revisions_upto(&seen, range, (upto, limit), deadline).await?;
        let revisions = page.revisions.iter().map(|summary| summary.revision);
        let known = self
            .authors(&seen, revisions.filter(|_| with_authors).collect())
            .await;
        for summary in page.revisions.iter_mut().filter(|summary| summary.expired == 0) {
            summary.author = summary
                .keys
                .first()
                .and_then(|key| known.of(summary.revision, key, summary.time));
        }
        Ok(Answer::new(page, now.revision(), now.now()))
    }

    /// Returns a page from one source: the history in memory, the index, or a replay. So memory waits for no other.
    async fn revisions_upto(
        &self,
        seen: &AuthorizedView,
        range: KeyRange,
        (upto, limit): (Revision, usize),
        deadline: Instant,
    ) -> Result<RevisionsPage, Error> {
        let (mut view, mut archive) = (Earlier::from(seen.view().clone()), self.past());
        let continued = |mut page: RevisionsPage, archive: Option<Past>| {
            let archived = archive.map_or(page.oldest, |past| past.known_oldest());
            let oldest = archived.max(seen.past_begins()).min(page.oldest);
            let rest = page.oldest.next().min(upto);
            (page.next, page.oldest) = (page.next.or((rest > oldest.next()).then_some(rest)), oldest);
            page
        };
        let is_compacted = seen.past_begins() < upto && upto <= view.compact_revision();
        // The view reports an invalid limit.
        if let Some(past) = self
            .past()
            .filter(|_| is_compacted && (1..=RECENT_PAGE_MAX).contains(&limit))
        {
            let (sight, ranges) = (seen.clone(), pieces(&range, seen.filter(), Direction::Ascending));
            let shows = move |key: &[u8]| sight.filter().is_none_or(|filter| filter.shows(key));
            let indexed = past.revisions(seen.view(), (ranges, shows), (seen.past_begins(), upto), limit);
            if let Some(page) = from_archive(self, indexed, deadline).await? {
                return Ok(continued(page, archive));
            }
            let oldest = from_archive(self, past.oldest(), deadline).await?;
            archive = oldest.and(archive);
            if oldest.is_some_and(|(oldest, _)| oldest < upto) {
                let replayed = from_archive(self, past.replayed(upto, Purpose::Read), deadline).await?;
                view = replayed.since(seen.past_begins());
            }
        }
        let sight = seen.clone();
        let listing = move || view.revisions(&range, sight.filter(), upto, limit);
        Ok(continued(
            self.running().searching(seen.search(deadline), listing).await??,
            archive,
        ))
    }

    pub(in crate::concord) async fn removed(
        &self,
        plan: ReadPlan,
        range: KeyRange,
        after: Option<Key>,
        limit: usize,
    ) -> Result<Answer<RemovedPage>, Error> {
        let deadline = Instant::now() + plan.timeout;
        let seen = listing_view(self, &range, &plan).await?;
        let (revision, now) = (seen.view().revision(), seen.view().now());
        room::enter(PAGE_ROOM_BYTES).await?;
        let search = seen.search(deadline);
        let listing = move || seen.view().removed(&range, seen.filter(), after.as_ref(), limit);
        Ok(Answer::new(
            self.running().searching(search, listing).await??,
            revision,
            now,
        ))
    }

    /// Asks the audit logs about the first of these revisions, if the caller may read them. Authors only add to an
    /// answer, so a log that cannot be read leaves them unknown.
    async fn authors(&self, seen: &AuthorizedView, revisions: Vec<Revision>) -> Authors {
        if revisions.is_empty() || authorize(seen.principal(), Read::Audit).is_err() {
            return Authors::default();
        }
        let (mut lines, deadline) = (Vec::new(), Instant::now() + AUTHORS_TIMEOUT);
        for part in revisions
            .chunks(AUTHORS_PER_QUERY)
            .take(RECENT_PAGE_MAX / AUTHORS_PER_QUERY)
        {
            let filter = Filter {
                revisions: part.iter().map(|revision| revision.get()).collect(),
                ..Filter::default()
            };
            match timeout_at(
                deadline,
                inquiry::audit::page(self, &filter, true, AUDIT_PAGE_MAX, None),
            )
            .await
            {
                Ok(Ok(page)) => lines.extend(page.lines),
                Ok(Err(_)) | Err(_) => break,
            }
        }
        Authors::new(lines)
    }
}

/// Continues a page of versions from memory in the archive, if it lacks any. Returns its next page.
async fn add_archived(
    (local, past): (&Local, &Past),
    seen: &AuthorizedView,
    request: &HistoryRequest,
    (versions, next): (&mut Vec<Dated>, Option<Revision>),
    (began, timeout): (Instant, Duration),
) -> Result<Option<Revision>, Error> {
    let (view, mut asked) = (seen.view(), request.clone());
    let compacted = view.compact_revision();
    // A restore brings back a record with its revision, so the archive can have newer versions.
    let is_restored = |revision: Revision| view.restores().iter().any(|it| it.revision > revision);
    let mut last = None;
    if request.direction == Direction::Ascending {
        let after = request.after.unwrap_or_default().max(seen.past_begins());
        let in_force = view
            .get_at(request.key.as_bytes(), compacted)?
            .map(|it| it.mod_revision());
        if after >= in_force.filter(|it| !is_restored(*it)).unwrap_or(compacted) {
            return Ok(next);
        }
        asked.after = Some(after);
    } else {
        last = versions
            .iter()
            .map(|(it, _)| it.revision())
            .rfind(|it| !is_restored(*it));
        let newer = versions
            .iter()
            .filter(|(it, _)| it.revision() > compacted)
            .count();
        if next.is_some() || newer >= request.limit {
            return Ok(next.or(last));
        }
    }
    // If the archive is slow or damaged, the newer versions do not wait for it. The next page reports why.
    let deadline = began + timeout / if last.is_some() { 2 } else { 1 };
    let older = tokio::select! {
        biased; // the silence is measured from before the read
        () = past.silence(), if last.is_some() => None,
        older = from_archive(local, past.history(view, &asked), deadline) => Some(older),
    };
    match older {
        Some(Ok(mut older)) => {
            older.retain(|(version, _)| version.revision() > seen.past_begins());
            Ok(merge(versions, older, request, next))
        }
        Some(Err(error)) if error.kind() == ErrorKind::Compacted => Ok(next),
        Some(Err(error)) if last.is_none() => Err(error),
        Some(Err(_)) | None => {
            versions.retain(|(version, _)| Some(version.revision()) >= last);
            Ok(last)
        }
    }
}

/// Waits for the archive, which continues to read after the deadline.
async fn from_archive<T>(
    local: &Local,
    read: impl Future<Output = Result<T, Error>>,
    deadline: Instant,
) -> Result<T, Error> {
    let message = "the archive is still being read, and nothing was written: try again, or allow more time";
    timeout_at(deadline, read)
        .await
        .unwrap_or_else(|_| Err(Error::new(ErrorKind::Timeout, message)))
        .map_err(|error| local.service().error_for(local.caller(), error))
}

/// Returns the error for something older than the history of a view, which begins at `time`.
fn not_kept(what: &str, view: &ReadView, time: Option<Timestamp>) -> Error {
    let oldest = view.oldest_revision();
    let time = time.map_or_else(String::new, |time| {
        format!(", and the oldest time is {}", text_ms(time))
    });
    let message = format!("{what} is not kept: the oldest revision is {oldest}{time}");
    let error =
        Error::new(ErrorKind::Compacted, message).with(COMPACT_REVISION, view.compact_revision().get());
    error.at_revision(view.revision())
}

/// Returns the error of the archive, unless the history in memory begins earlier than the archive.
fn older(archive: Error, memory: Error) -> Error {
    match archive.compact_revision() > memory.compact_revision() {
        true => memory,
        false => archive,
    }
}

fn entries(view: &ReadView, keys: &[Key], revision: Revision) -> Result<Vec<Option<Entry>>, Error> {
    let mut bytes = 0_usize;
    let entry = |key: &Key| {
        let Some(record) = view.get_at(key.as_bytes(), revision)? else {
            return Ok(None);
        };
        bytes = bytes.saturating_add(record.value_len());
        if bytes > UNPACKED_BYTES_MAX {
            let message = format!("the values have more than {UNPACKED_BYTES_MAX} bytes: request fewer");
            return Err(Error::new(ErrorKind::BatchTooLarge, message));
        }
        Ok(Some(Entry::owned(record.to_record()?.into())))
    };
    keys.iter().map(entry).collect()
}

/// Adds the archived versions to a page from memory, whose next page is `next`. Returns the new next page.
fn merge(
    versions: &mut Vec<Dated>,
    archived: Vec<Dated>,
    request: &HistoryRequest,
    next: Option<Revision>,
) -> Option<Revision> {
    let value_bytes = |(version, _): &Dated| match version {
        Version::Record(record) => record.bytes().len(),
        Version::Removed { .. } => 0,
    };
    let is_cut =
        archived.len() >= request.limit || archived.iter().map(value_bytes).sum::<usize>() >= SCAN_PAGE_BYTES;
    let is_ascending = request.direction == Direction::Ascending;
    if is_cut && is_ascending {
        versions.clear();
    }
    // Both have the version that was current at the compaction. The archive knows its time, so it goes first.
    let newer = std::mem::replace(versions, archived);
    versions.extend(newer);
    versions.sort_by_key(|(version, _)| version.revision());
    versions.dedup_by_key(|(version, _)| version.revision());
    if !is_ascending {
        versions.reverse();
    }
    let has_more = is_cut || next.is_some() || versions.len() > request.limit;
    versions.truncate(request.limit);
    versions
        .last()
        .map(|(version, _)| version.revision())
        .filter(|_| has_more)
}
