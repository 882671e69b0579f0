//! The check `queues`: jobs that wait for too long, dead jobs, overdue schedules, and results that expire early.

use concord_core::Store;
use concord_core::machine::Machine as _;
use concord_query::queue::OVERDUE_MS;

use super::HealthLevel::Warning;
use super::checks::{Check, Cluster, length};
use crate::lifecycle::local::LocalNode;
use crate::observability::metrics::{QueueFigures, Queues};

/// How long a due job may wait for a worker.
const DUE_AGE_MS_MAX: u64 = 15 * 60_000;
/// How many queues get findings of their own.
const QUEUES_NAMED_MAX: usize = 16;

/// Reads the queues of this node, by the wall clock of the leader if that has answered.
pub(super) async fn look(node: &LocalNode, cluster: &Cluster) -> Option<Queues> {
    let now = cluster.leader_wall_clock();
    let now = now.unwrap_or_else(|| node.service().wall_clock());
    let state = node.service().node().published();
    let look = move || Store::has_data(&state.view).then(|| Queues::of(&state.view, now));
    node.running().blocking(look).await.ok()?
}

impl Cluster {
    pub(super) fn queues(&self, check: &mut Check) {
        let Some(queues) = &self.queues else {
            let message = "not checked: this node has no data at present".to_owned();
            return check.skip(message, "ask another node");
        };
        if queues.has_evicted_results {
            let message =
                "results of Celery have expired early or were lost, because the store lacks room".to_owned();
            let advice = "shorten `result_expires`, set `ignore_result`, or raise the limit of the store";
            check.add(Warning, message, advice);
        } else if queues.all.is_empty() && queues.is_complete {
            return check.omit();
        }
        let mut troubled = queues.all.iter().filter(|queue| !problems(queue).is_empty());
        for queue in troubled.by_ref().take(QUEUES_NAMED_MAX) {
            for (problem, advice) in problems(queue) {
                check.add(Warning, format!("the queue {:?} {problem}", queue.name), advice);
            }
        }
        if let count @ 1.. = troubled.count() {
            let message = format!("further queues that need attention: {count}");
            check.add(Warning, message, "find them with `concord queue list`");
        }
        if !queues.is_complete {
            let message = format!("only the first {} queues were checked", queues.all.len());
            check.add(
                Warning,
                message,
                "check the others with `concord queue list --prefix`",
            );
        }
        check.or_ok("no job is dead or has been due for 15 minutes, and no schedule is overdue".to_owned());
    }
}

/// Returns what is wrong with a queue, and what to do about it.
fn problems(queue: &QueueFigures) -> Vec<(String, &'static str)> {
    let mut found = Vec::new();
    if queue.oldest_due_ms > DUE_AGE_MS_MAX {
        let (cause, advice) = match (queue.is_paused, queue.workers) {
            (true, _) => (", and is paused", "resume it with `concord queue resume`"),
            (false, 0) => (", and no worker", "start a worker"),
            (false, _) => ("", "see the first jobs with `concord queue jobs`, or add workers"),
        };
        let age = length(queue.oldest_due_ms);
        found.push((format!("has a job that has been due for {age}{cause}"), advice));
    }
    if queue.dead > 0 {
        let advice = "see their errors with `concord queue dead`, then retry or delete them";
        found.push((format!("has dead jobs: {}", queue.dead), advice));
    }
    if queue.tick_late_ms > OVERDUE_MS {
        let advice = match queue.workers {
            0 => "start a worker, or delete the schedule with `concord queue unschedule`",
            _ => "find it with `concord queue schedules`: the logs of the workers say why it cannot tick",
        };
        let late = length(queue.tick_late_ms);
        found.push((format!("has a schedule that is overdue by {late}"), advice));
    }
    found
}
