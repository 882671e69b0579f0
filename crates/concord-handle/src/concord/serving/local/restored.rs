//! Adds the restores of backups to the lists of revisions and of versions. Neither the change log nor the archive has
//! changes for a restore.

use concord_auth::Read;
use concord_core::ids::Revision;
use concord_core::key::{Key, KeyRange};
use concord_core::options::ReadPlan;
use concord_core::restore::PastRestore;
use concord_core::view::{ChangeKind, Direction, HistoryRequest, RevisionsPage, Version};
use tokio::time::Instant;

use super::{Local, Reading};
use crate::answer::Answer;
use crate::concord::{HistoryEntries, Point};
use crate::error::{Error, ErrorKind};

impl Local {
    pub(in crate::concord) fn restores(&self, plan: ReadPlan) -> Reading<'_, Vec<PastRestore>> {
        self.read(
            KeyRange::all(),
            |all| Read::Scan(all),
            plan,
            |_, seen| Ok(seen.view().restores().to_vec()),
        )
    }

    /// Returns the restores up to the revision of an answer that was authorized.
    fn restores_upto(&self, revision: Revision) -> Vec<PastRestore> {
        let mut restores = self.service().node().published().view.restores().to_vec();
        restores.retain(|restore| restore.revision <= revision);
        restores
    }

    pub(in crate::concord) async fn changes_and_restores(
        &self,
        mut plan: ReadPlan,
        range: KeyRange,
        upto: Option<Point>,
        limit: usize,
        with_authors: bool,
    ) -> Result<Answer<RevisionsPage>, Error> {
        let began = Instant::now();
        let upto = match upto {
            Some(Point::Time(when)) => Some(self.revision_at(plan, when).await?),
            Some(Point::Revision(revision)) => Some(revision),
            None => None,
        };
        plan.timeout = plan.timeout.saturating_sub(began.elapsed());
        // A restore can skip any number of revisions, and has no changes of its own.
        let skip = |upto: Revision, it: &PastRestore| {
            if upto <= it.revision {
                upto.min(it.before)
            } else {
                upto
            }
        };
        let written = upto.map(|upto| {
            self.restores_upto(Revision::new(u64::MAX))
                .iter()
                .rev()
                .fold(upto, skip)
        });
        let mut found = self
            .changes(plan, range, written.map(Point::from), limit, with_authors)
            .await?;
        let restores = self.restores_upto(upto.unwrap_or(found.revision).min(found.revision));
        let page = &mut found.data;
        // A restore just beyond the page belongs to it too, so that it does not wait for the archive.
        let end = page.next.unwrap_or(page.oldest);
        for restore in restores.iter().filter(|restore| restore.revision.next() >= end) {
            page.revisions
                .retain(|summary| summary.revision != restore.revision);
            let place = page
                .revisions
                .partition_point(|summary| summary.revision > restore.revision);
            page.revisions.insert(place, restore.into());
            page.next = page.next.map(|next| next.min(restore.revision));
        }
        if page.revisions.len() > limit {
            page.revisions.truncate(limit);
            page.next = page.revisions.last().map(|summary| summary.revision);
        }
        Ok(found)
    }

    pub(in crate::concord) async fn history_and_restores(
        &self,
        plan: ReadPlan,
        request: HistoryRequest,
        with_authors: bool,
    ) -> Result<Answer<HistoryEntries>, Error> {
        let deadline = Instant::now() + plan.timeout;
        let mut found = self.history(plan, request.clone(), with_authors).await?;
        let is_ascending = request.direction == Direction::Ascending;
        let precedes = |one: Revision, other: Revision| if is_ascending { one < other } else { one > other };
        let mut restores = self.restores_upto(found.revision);
        // Without an archive, no version from before a restore is kept that could mislead.
        restores.retain(|it| {
            self.past().is_some() && request.after.is_none_or(|after| precedes(after, it.revision))
        });
        let page = &mut found.data;
        for restore in restores {
            let is_listed = page.versions.iter().any(|it| it.revision() == restore.revision);
            if is_listed || page.next.is_some_and(|next| precedes(next, restore.revision)) {
                continue;
            }
            let place = page
                .versions
                .partition_point(|it| precedes(it.revision(), restore.revision));
            match self.restored_version(plan, deadline, &request.key, restore).await {
                Ok(None) => {}
                Ok(Some(version)) => {
                    page.versions.insert(place, version);
                    page.times.insert(place, Some(restore.time));
                    page.authors.insert(place, None);
                }
                Err(error) if error.kind() == ErrorKind::Compacted => {}
                // The next page reports the error.
                Err(_) if place > 0 => end_after(page, place),
                Err(error) => return Err(error),
            }
            if page.versions.len() > request.limit {
                end_after(page, request.limit);
            }
        }
        Ok(found)
    }

    /// Returns what a restore made of a key, under the revision of the restore. `None` if the key stayed as it was.
    async fn restored_version(
        &self,
        mut plan: ReadPlan,
        deadline: Instant,
        key: &Key,
        restore: PastRestore,
    ) -> Result<Option<Version>, Error> {
        let mut records = [None, None];
        for (record, at) in records
            .iter_mut()
            .zip([Some(restore.before), Some(restore.revision)])
        {
            plan.timeout = deadline.saturating_duration_since(Instant::now());
            let reading = self.get(plan, key.clone(), at);
            let found = self
                .or_archived((plan, [key.clone()], at), reading, |mut one| one.pop()?)
                .await?;
            *record = found.data.map(|entry| entry.to_record(key.clone()));
        }
        let ([before, after], revision) = (records, restore.revision);
        Ok((before != after).then(|| match after {
            Some(mut record) => {
                record.mod_revision = revision;
                Version::Record(record)
            }
            None => Version::Removed {
                revision,
                kind: ChangeKind::Delete,
            },
        }))
    }
}

/// Leaves all but the first `count` versions to the next page.
fn end_after(page: &mut HistoryEntries, count: usize) {
    page.versions.truncate(count);
    page.times.truncate(count);
    page.authors.truncate(count);
    page.next = page.versions.last().map(Version::revision);
}
