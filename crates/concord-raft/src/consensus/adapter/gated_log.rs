//! The log, with the checks of [`SoleVoter`] in front of it.

use std::io;
use std::sync::Arc;

use concord_core::machine::Machine;
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};

use super::apply_reader::Stubs;
use super::commit_pace::News;
use super::copy_detector::CopyDetector;
use super::vote_sync::VoteSync;
use crate::consensus::sole_voter::SoleVoter;
use crate::mutants::mutant;
use crate::observe::Watching;
use crate::runtime::without_library_events;
use crate::storage::log::LogStore;
use crate::tasks::TaskGroup;
use crate::types::{Entry, LogId, TypeConfig, Vote};

/// Implements openraft's `RaftLogStorage` with [`LogStore`]. It reports votes and entries to [`SoleVoter`] before the
/// log accepts them, because from then on peers can learn about them.
#[derive(Debug)]
pub(crate) struct GatedLog {
    log: LogStore,
    gate: Arc<SoleVoter>,
    watching: Option<Arc<Watching>>,
    history: Arc<CopyDetector>,
    news: Arc<News>,
    tasks: TaskGroup,
    vote_sync: Arc<VoteSync>,
    /// The term of the last vote that this process has synced.
    synced_term: Option<u64>,
}

impl GatedLog {
    pub(crate) fn new(
        log: LogStore,
        gate: &Arc<SoleVoter>,
        watching: Option<Arc<Watching>>,
        history: &Arc<CopyDetector>,
        news: &Arc<News>,
        tasks: &TaskGroup,
        vote_sync: &Arc<VoteSync>,
    ) -> Self {
        Self {
            log,
            gate: Arc::clone(gate),
            watching,
            history: Arc::clone(history),
            news: Arc::clone(news),
            tasks: tasks.clone(),
            vote_sync: Arc::clone(vote_sync),
            synced_term: None,
        }
    }
}

impl<M: Machine> RaftLogStorage<TypeConfig<M>> for GatedLog {
    type LogReader = Stubs;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig<M>>, io::Error> {
        self.log.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> Stubs {
        Stubs(self.log.reader())
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.gate.voting(vote);
        let term = vote.leader_id.term;
        // I13: a node votes once in a term, and that vote is durable. This one only names the winner. Consensus stands
        // still while it waits here, and a new leader would lose its quorum on a slow disk (ADR 138).
        if vote.committed && self.synced_term == Some(term) && !mutant!("winner-waits-for-another-sync") {
            return Ok(self.log.set_winner(*vote).await?);
        }
        self.vote_sync.run(self.log.set_vote(*vote)).await?;
        self.synced_term = Some(term);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        RaftLogStorage::<TypeConfig<M>>::save_committed(&mut self.log, committed).await?;
        self.history.committed(committed).await;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        // openraft asks only once, at its start.
        let committed = self.log.committed();
        self.history.committed(committed).await;
        Ok(committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig<M>>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        self.gate.appending(&entries);
        if let Some(last) = entries.last() {
            self.news.appended(last.log_id.index.saturating_add(1));
        }
        let watched = self
            .watching
            .as_ref()
            .map(|watching| (watching.taken(&entries), Arc::clone(watching)));
        let tasks = self.tasks.clone();
        let done = move |result: Result<(), io::Error>| {
            if let Some((taken, watching)) = watched {
                watching.synced(taken);
            }
            without_library_events(|| tasks.continue_after(|| callback.io_completed(result)));
        };
        Ok(self.log.append_entries(entries, Box::new(done)).await?)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        RaftLogStorage::<TypeConfig<M>>::truncate_after(&mut self.log, last_log_id).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        RaftLogStorage::<TypeConfig<M>>::purge(&mut self.log, log_id).await
    }
}
