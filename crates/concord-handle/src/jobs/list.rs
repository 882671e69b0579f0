//! Lists the jobs of a state, a page at a time.

use concord_core::ids::Revision;
use concord_core::key::KeyRange;
use concord_core::value::Value;
use concord_query::queue::{JOB, WAITING};

use super::Queue;
use super::find::{JobInfo, JobState};
use super::stored::{Entry, Keys};
use crate::concord::{Concord, request_memory};
use crate::error::{Error, ErrorKind};
use crate::limits::DEAD_JOBS_PAGE_MAX;

/// A page of jobs ends when its values have this size.
const PAGE_BYTES: usize = 1 << 20;

/// One page of jobs: see [`Queue::jobs`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct JobPage {
    /// The jobs.
    pub jobs: Vec<JobInfo>,
    /// The position after which the next page starts, or `None` after the last page.
    pub next: Option<String>,
}

impl<T> Queue<T> {
    /// Returns up to 100 jobs in a state. Pass `None` for the first page, and then [`JobPage::next`].
    ///
    /// Waiting jobs are ordered by their due times, and dead jobs by their ids.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::scan`].
    pub async fn jobs(&self, state: JobState, after: Option<&str>) -> Result<JobPage, Error> {
        let (db, keys, part) = (&self.concord, self.keys()?, state.part());
        let (mut entries, mut has_more, mut revision) = (Vec::new(), false, None);
        for range in ranges_after(keys, state, after) {
            let mut scan = db.scan().within(range).limit(DEAD_JOBS_PAGE_MAX).listing();
            if let Some(revision) = revision {
                scan = scan.eventual().min_revision(revision).revision(revision);
            }
            let page = scan.await?;
            let first = page.records.iter().map(|record| Entry::of(keys, part, record));
            // A page that has ended early hides the jobs after it, so the other range must not pass its end.
            entries.extend(
                (1..)
                    .zip(first)
                    .map(|(count, entry)| (entry, page.cursor.is_some() && count == page.records.len())),
            );
            revision = Some(page.revision);
        }
        if state == JobState::Waiting {
            entries.sort_by_cached_key(|(entry, _)| {
                let position = position(keys, state, entry);
                position
                    .strip_prefix('+')
                    .map_or_else(|| position.clone(), |rest| format!("0{rest}"))
            });
        }
        let (mut jobs, mut bytes, mut last) = (Vec::new(), 0, None);
        for (entry, ends_page) in entries {
            if has_more || bytes >= PAGE_BYTES || jobs.len() >= DEAD_JOBS_PAGE_MAX {
                has_more = true;
                break;
            }
            let value = match read_value(db, keys, &entry, revision.unwrap_or_default()).await {
                Err(error) if error.kind() == ErrorKind::Overloaded && !jobs.is_empty() => {
                    has_more = true;
                    break;
                }
                value => value?,
            };
            bytes += value.as_ref().map_or(0, |value| value.bytes().len());
            (last, has_more) = (Some(position(keys, state, &entry)), ends_page);
            jobs.push(JobInfo::new(state, entry, value));
        }
        let next = last.filter(|_| has_more);
        Ok(JobPage { jobs, next })
    }
}

/// Returns the rest of the key of a job.
fn position(keys: &Keys, state: JobState, entry: &Entry) -> String {
    let rest = keys.rest(state.part(), entry.key.as_bytes());
    String::from_utf8_lossy(rest.unwrap_or_default()).into_owned()
}

/// Returns the keys of the jobs after a position. Waiting jobs are in two ranges, whose keys differ in their first digit.
fn ranges_after(keys: &Keys, state: JobState, after: Option<&str>) -> Vec<KeyRange> {
    let from = |part, rest: &str| KeyRange::from(keys.of(part, &format!("{rest}\0")));
    match (state, after) {
        (JobState::Waiting, None) => vec![keys.at_once(), keys.timed()],
        (JobState::Waiting, Some(after)) => {
            let (at_once, timed) = match (after.strip_prefix('+'), after.strip_prefix('0')) {
                (Some(rest), _) | (_, Some(rest)) => (format!("+{rest}"), format!("0{rest}")),
                (None, None) => (after.to_owned(), after.to_owned()),
            };
            vec![
                keys.at_once().intersection(&from(WAITING, &at_once)),
                keys.timed().intersection(&from(WAITING, &timed)),
            ]
        }
        (JobState::Running | JobState::Dead, None) => vec![keys.range(state.part())],
        (JobState::Running | JobState::Dead, Some(after)) => {
            vec![keys.range(state.part()).intersection(&from(state.part(), after))]
        }
    }
}

async fn read_value(
    db: &Concord,
    keys: &Keys,
    entry: &Entry,
    seen: Revision,
) -> Result<Option<Value>, Error> {
    let read = db.get(keys.of(JOB, &entry.id)).eventual().min_revision(seen);
    let value = read.await?.data.map(|value| value.to_value());
    request_memory::keep(value.as_ref().map_or(0, |value| value.bytes().len())).await?;
    Ok(value)
}
