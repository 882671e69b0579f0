//! Keeps committed entries in the log until apply needs them.
//!
//! openraft collects whole batches of entries before it applies them, without a bound in bytes. A node whose apply is
//! behind would hold all of them in memory. But openraft uses only their ids and memberships. So it gets [`Stubs`], and apply
//! [reads](read) the entries one piece at a time.
//!
//! The log still has them then: committed entries are never truncated, and a purge waits for a snapshot that has them.

use std::fmt::Debug;
use std::io;
use std::ops::{RangeBounds, RangeInclusive};

use bytes::Bytes;
use concord_core::machine::Machine;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use openraft::OptionalSend;
use openraft::storage::{LeaderBoundedStreamError, RaftLogReader};

use crate::storage::log::LogReader;
use crate::types::{EncodedBatch, Entry, LeaderId, LogId, Payload, TypeConfig, Vote};

/// The reader of openraft. Its stream for apply lacks the batches. All other reads return the entries.
#[derive(Debug)]
pub(crate) struct Stubs(pub(super) LogReader);

impl<M: Machine> RaftLogReader<TypeConfig<M>> for Stubs {
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let entries = RaftLogReader::<TypeConfig<M>>::entries_stream(&mut self.0, range).await;
        entries.map_ok(|mut entry| {
            if let Payload::Normal(batch) = &mut entry.payload {
                *batch = EncodedBatch::new(Bytes::new());
            }
            entry
        })
    }

    async fn leader_bounded_stream<RB>(
        &mut self,
        leader: LeaderId,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, LeaderBoundedStreamError<TypeConfig<M>>>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        RaftLogReader::<TypeConfig<M>>::leader_bounded_stream(&mut self.0, leader, range).await
    }

    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        Ok(self.0.entries(range).await?)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        Ok(self.0.some_entries(start..end).await?)
    }

    /// openraft would search the files for the end of each term, at every start.
    async fn get_key_log_ids(&mut self, range: RangeInclusive<LogId>) -> io::Result<Vec<LogId>> {
        Ok(self.0.term_ends(range.start().index, range.end().index))
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.0.vote())
    }
}

/// Replaces each of consecutive stubs by its entry.
pub(super) fn read<R>(
    log: LogReader,
    stubs: impl Stream<Item = io::Result<(Entry, R)>> + Unpin,
) -> impl Stream<Item = io::Result<(Entry, R)>> {
    let start = (log, stubs, Vec::<Entry>::new().into_iter());
    stream::try_unfold(start, |(mut log, mut stubs, mut piece)| async move {
        let Some((stub, responder)) = stubs.next().await.transpose()? else {
            return Ok(None);
        };
        let index = stub.log_id.index;
        if piece.as_slice().is_empty() {
            // Entries after the last stub may not be committed.
            let last = index.saturating_add(stubs.size_hint().0 as u64);
            piece = log.some_entries(index..=last).await?.into_iter();
        }
        match piece.next().filter(|entry| entry.log_id == stub.log_id) {
            Some(entry) => Ok(Some(((entry, responder), (log, stubs, piece)))),
            None => Err(io::Error::other(format!(
                "committed entry {index} is not in the log"
            ))),
        }
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::pin::pin;
    use std::sync::Arc;

    use concord_core::store::Store;

    use super::*;
    use crate::consensus::message::raft::payload_bytes;
    use crate::storage::log::{self, Host, LogOptions};
    use crate::storage::sim_disk::SimDisk;
    use crate::types::log_id;

    #[tokio::test]
    async fn only_one_piece_of_a_batch_leaves_the_log_before_its_apply() {
        let mut options = LogOptions::new(1, 4 << 20);
        options.host = Host::Task;
        let (mut log, _handle) = log::open(Path::new("/log"), options, Arc::new(SimDisk::new(1))).unwrap();
        let entry = |index| Entry {
            log_id: log_id(3, index),
            payload: Payload::Normal(EncodedBatch::new(Bytes::from(vec![7; 900_000]))),
        };
        log.append_entries((0..7).map(entry).collect(), Box::new(drop))
            .await
            .unwrap();
        let mut reader = Stubs(log.reader());
        let stubs = RaftLogReader::<TypeConfig<Store>>::entries_stream(&mut reader, 0..6).await;
        let stubs: Vec<Entry> = stubs.try_collect().await.unwrap();
        assert_eq!(stubs.iter().map(payload_bytes).collect::<Vec<_>>(), [0; 6]);

        let mut entries = pin!(read(
            log.reader(),
            stream::iter(stubs.into_iter().zip(0..).map(Ok))
        ));
        for index in 0..4 {
            assert_eq!(entries.try_next().await.unwrap(), Some((entry(index), index)));
        }
        // The third piece is not read yet, and a later entry does not stand in for a missing one.
        log.purge_upto(log_id(3, 4)).await.unwrap();
        let error = entries.try_next().await.unwrap_err();
        assert_eq!(error.to_string(), "committed entry 4 is not in the log");
    }
}
