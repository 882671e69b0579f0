//! The metric families of queues of jobs.

use super::super::reading::Reading;
use super::samples::{number, one, put};
use super::{Family, Kind, Sample};
use crate::observability::metrics::QueueFigures;

pub(super) static FAMILIES: &[Family] = &[
    Family {
        name: "queue_jobs",
        kind: Kind::Gauge,
        labels: &["queue", "state"],
        about: "Jobs of the 50 queues with the most jobs, all others as _other; state: due, delayed, running, dead",
        read: each_state,
    },
    Family {
        name: "queue_oldest_due_seconds",
        kind: Kind::Gauge,
        labels: &["queue"],
        about: "For how long the oldest due job of these queues has been due; 0 if none is due",
        read: |from, out| each_queue(from, out, |queue| number(queue.oldest_due_ms) / 1e3),
    },
    Family {
        name: "queue_tick_late_seconds",
        kind: Kind::Gauge,
        labels: &["queue"],
        about: "For how long the oldest due tick of a schedule of these queues has been due; 0 if none is due",
        read: |from, out| each_queue(from, out, |queue| number(queue.tick_late_ms) / 1e3),
    },
    Family {
        name: "queue_workers",
        kind: Kind::Gauge,
        labels: &["queue"],
        about: "Workers of these queues",
        read: |from, out| each_queue(from, out, |queue| number(queue.workers)),
    },
    Family {
        name: "queue_paused",
        kind: Kind::Gauge,
        labels: &["queue"],
        about: "1 if such a queue is paused",
        read: |from, out| each_queue(from, out, |queue| number(queue.is_paused.into())),
    },
];

fn each_queue(from: &Reading, out: &mut Vec<Sample>, of: impl Fn(&QueueFigures) -> f64) {
    for queue in &from.queues {
        put(out, &[&queue.name], of(queue));
    }
}

fn each_state(from: &Reading, out: &mut Vec<Sample>) {
    for queue in &from.queues {
        let counts = [queue.due, queue.delayed, queue.running, queue.dead];
        for (state, count) in ["due", "delayed", "running", "dead"].into_iter().zip(counts) {
            one(out, &[&queue.name, state], count);
        }
    }
}
