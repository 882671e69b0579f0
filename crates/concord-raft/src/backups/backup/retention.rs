//! Which backups a clean-up keeps.

use concord_core::ids::{Millis, Timestamp};

use super::BackupHeader;

/// The limits for a clean-up. If both are set, a backup must satisfy both to be kept (D-BAK-5). If none is set, all
/// are kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// The number of newest backups to keep.
    pub keep_count: Option<usize>,
    /// The largest age of a backup.
    pub keep_for: Option<Millis>,
}

impl Retention {
    /// Returns whether to keep a backup at `now`, given the number of newer ones.
    pub(super) fn keeps(&self, newer: usize, created_at: Timestamp, now: Timestamp) -> bool {
        let is_among_newest = self.keep_count.is_none_or(|count| newer < count);
        let is_young = self.keep_for.is_none_or(|age| now.since(created_at) <= age);
        is_among_newest && is_young
    }
}

/// Returns the dates of these backups without the errors of clocks that were wrong for a time: no backup is from the
/// future, and none is older than one of the same cluster with a lower revision.
pub(super) fn dates(headers: &[&BackupHeader], now: Timestamp) -> Vec<Timestamp> {
    let mut order: Vec<_> = headers.iter().enumerate().collect();
    order.sort_by_key(|(_, header)| (header.cluster_id, header.revision, header.created_at));
    let mut dates = vec![now; headers.len()];
    for cluster in order.chunk_by(|(_, one), (_, next)| one.cluster_id == next.cluster_id) {
        let past = |header: &BackupHeader| Some(header.created_at).filter(|at| *at <= now);
        let first = cluster.iter().find_map(|(_, header)| past(header));
        let mut latest = first.unwrap_or(now);
        for (number, header) in cluster {
            latest = latest.max(past(header).unwrap_or(latest));
            if let Some(date) = dates.get_mut(*number) {
                *date = latest;
            }
        }
    }
    dates
}

#[cfg(test)]
mod tests {
    use concord_core::ids::{LogIndex, NodeId, Revision, Term};

    use super::*;

    /// Returns the dates at 100 of backups with these clusters, revisions and dates in their headers.
    fn corrected(written: &[(u128, u64, u64)]) -> Vec<u64> {
        let header = |(cluster_id, revision, created_at): &(u128, u64, u64)| BackupHeader {
            cluster_id: *cluster_id,
            node_id: NodeId::new(1),
            term: Term::new(1),
            applied: LogIndex::new(1),
            revision: Revision::new(*revision),
            created_at: Timestamp::new(*created_at),
            product: String::new(),
            counts: Vec::new(),
        };
        let headers: Vec<_> = written.iter().map(header).collect();
        let headers: Vec<_> = headers.iter().collect();
        dates(&headers, Timestamp::new(100))
            .into_iter()
            .map(Timestamp::get)
            .collect()
    }

    #[test]
    fn a_clock_that_was_wrong_does_not_change_the_order_of_backups() {
        assert_eq!(corrected(&[(1, 7, 90), (1, 5, 80)]), [90, 80]);
        assert_eq!(
            corrected(&[(1, 5, 900), (1, 6, 901), (1, 7, 99)]),
            [99, 99, 99],
            "it was ahead before the first correct one"
        );
        assert_eq!(corrected(&[(1, 5, 80), (1, 6, 900), (1, 7, 99)]), [80, 80, 99]);
        assert_eq!(
            corrected(&[(1, 5, 80), (1, 6, 20), (1, 7, 99)]),
            [80, 80, 99],
            "it was behind"
        );
        assert_eq!(corrected(&[(1, 5, 900)]), [100]);
        assert_eq!(
            corrected(&[(1, 5, 80), (2, 4, 90), (2, 9, 85)]),
            [80, 90, 90],
            "each cluster by itself"
        );
    }

    fn kept(count: Option<usize>, age: Option<u64>, created: &[u64]) -> Vec<u64> {
        let retention = Retention {
            keep_count: count,
            keep_for: age.map(Millis::new),
        };
        let mut newest_first = created.to_vec();
        newest_first.sort_unstable_by(|a, b| b.cmp(a));
        let numbered = newest_first.into_iter().enumerate();
        numbered
            .filter(|(newer, at)| retention.keeps(*newer, Timestamp::new(*at), Timestamp::new(100)))
            .map(|(_, at)| at)
            .collect()
    }

    /// D-BAK-5: each limit applies on its own, the age to a few old files and the count to many new ones.
    #[test]
    fn d_bak_5_each_bound_binds_by_itself() {
        let (ancient, young) = (&[1, 2][..], &[95, 96, 97, 98, 99][..]);
        assert_eq!(kept(Some(5), Some(10), ancient), [0_u64; 0]);
        assert_eq!(kept(Some(2), Some(10), young), [99, 98]);
        assert_eq!(kept(None, Some(10), ancient), [0_u64; 0]);
        assert_eq!(kept(Some(1), None, ancient), [2]);
        assert_eq!(kept(None, None, ancient), [2, 1]);
        assert_eq!(
            kept(None, Some(10), &[89, 90]),
            [90],
            "as old as the bound is not older"
        );
        assert_eq!(
            kept(None, Some(0), &[100, 200]),
            [200, 100],
            "a clock that ran ahead"
        );
    }
}
