//! The metric families of requests and their connections.

use super::super::http::HttpMetrics;
use super::super::reading::Reading;
use super::samples::{
    count, each_end, each_error, each_level, each_route, each_wait, each_write, known, number, of_http, one,
    only,
};
use super::{Family, Kind, Sample};
use crate::memory::room;

pub(super) static FAMILIES: &[Family] = &[
    Family {
        name: "proposals_waiting",
        kind: Kind::Gauge,
        labels: &[],
        about: "Requests of this node that wait for an answer",
        read: |from, out| only(out, from.raft().waiting_requests().0),
    },
    Family {
        name: "proposals_waiting_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Bytes of the requests of this node that wait for an answer",
        read: |from, out| only(out, from.raft().waiting_requests().1),
    },
    Family {
        name: "write_seconds",
        kind: Kind::Histogram,
        labels: &["operation", "result"],
        about: "Duration of the writes that this node received; result: ok, refused, failed, unknown",
        read: |from, out| each_write(from, out),
    },
    Family {
        name: "reads",
        kind: Kind::Counter,
        labels: &["consistency"],
        about: "Reads that this node served: strong, leader, eventual",
        read: |from, out| each_level(from, out),
    },
    Family {
        name: "read_wait_seconds",
        kind: Kind::Histogram,
        labels: &["consistency"],
        about: "Time that reads waited for their view; reads that did not wait are not counted",
        read: |from, out| each_wait(from, out),
    },
    Family {
        name: "errors",
        kind: Kind::Counter,
        labels: &["operation", "code"],
        about: "Requests that ended with an error, by error code",
        read: |from, out| each_error(from, out),
    },
    Family {
        name: "http_requests",
        kind: Kind::Counter,
        labels: &["route", "method", "status"],
        about: "HTTP requests by route, or _other if no route matches; status: 2xx, 3xx, 4xx, 5xx, or gone \
                if the client disconnected before the response",
        read: |from, out| each_end(from, out),
    },
    Family {
        name: "http_request_seconds",
        kind: Kind::Histogram,
        labels: &["route", "method"],
        about: "Time from the head of an HTTP request to the head of its response",
        read: |from, out| each_route(from, out),
    },
    Family {
        name: "http_requests_in_flight",
        kind: Kind::Gauge,
        labels: &[],
        about: "HTTP requests whose response has not begun",
        read: |from, out| of_http(from, out, HttpMetrics::in_flight),
    },
    Family {
        name: "http_connections",
        kind: Kind::Gauge,
        labels: &[],
        about: "Open HTTP connections",
        read: |from, out| of_http(from, out, HttpMetrics::connections),
    },
    Family {
        name: "http_connections_max",
        kind: Kind::Gauge,
        labels: &[],
        about: "Most HTTP connections that this node serves at a time; further ones wait",
        read: |from, out| of_http(from, out, HttpMetrics::connections_max),
    },
    Family {
        name: "http_received_bytes",
        kind: Kind::Counter,
        labels: &[],
        about: "Bytes received over HTTP connections: heads and bodies, without TLS",
        read: |from, out| of_http(from, out, HttpMetrics::received_bytes),
    },
    Family {
        name: "http_sent_bytes",
        kind: Kind::Counter,
        labels: &[],
        about: "Bytes sent over HTTP connections: heads and bodies, without TLS",
        read: |from, out| of_http(from, out, HttpMetrics::sent_bytes),
    },
    Family {
        name: "etcd_connections",
        kind: Kind::Gauge,
        labels: &[],
        about: "Open connections on the etcd port",
        read: |from, out| known(out, etcd(from).map(|(open, _)| number(count(open)))),
    },
    Family {
        name: "etcd_connections_max",
        kind: Kind::Gauge,
        labels: &[],
        about: "Most connections that the etcd port serves at a time",
        read: |from, out| known(out, etcd(from).map(|(_, most)| number(count(most)))),
    },
    Family {
        name: "guests",
        kind: Kind::Gauge,
        labels: &[],
        about: "Other processes that use the shared data directory of this node",
        read: |from, out| known(out, guests(from).map(|(open, _)| number(count(open)))),
    },
    Family {
        name: "guests_max",
        kind: Kind::Gauge,
        labels: &[],
        about: "Most guests that this node serves at a time",
        read: |from, out| known(out, guests(from).map(|(_, most)| number(count(most)))),
    },
    Family {
        name: "in_flight_bytes",
        kind: Kind::Gauge,
        labels: &["part"],
        about: "Memory that requests and answers in flight use",
        read: |_, out| each_part(out, |part| count(part.bytes)),
    },
    Family {
        name: "in_flight_limit_bytes",
        kind: Kind::Gauge,
        labels: &["part"],
        about: "Memory that requests and answers in flight may use",
        read: |_, out| each_part(out, |part| count(part.bytes_max)),
    },
    Family {
        name: "in_flight_refused",
        kind: Kind::Counter,
        labels: &["part"],
        about: "Requests that were rejected, or connections that were closed, for lack of that memory",
        read: |_, out| each_part(out, |part| part.refused),
    },
    Family {
        name: "work_memory_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Memory that large writes, undos, downloads and replays of the archive have reserved",
        read: |from, out| only(out, from.concord.service().budget().used_bytes()),
    },
    Family {
        name: "work_memory_limit_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Memory that such work may reserve beside the present store",
        read: |from, out| only(out, from.concord.service().budget().total_bytes()),
    },
    Family {
        name: "work_memory_refused",
        kind: Kind::Counter,
        labels: &[],
        about: "Such work that was refused for lack of memory",
        read: |from, out| only(out, from.concord.service().budget().refused()),
    },
];

/// Returns the open connections of the etcd port and their limit, if the node has this port.
fn etcd(from: &Reading) -> Option<(usize, usize)> {
    from.concord.running().connections("etcd")
}

/// Returns the guests and their limit, if the data directory is shared.
fn guests(from: &Reading) -> Option<(usize, usize)> {
    from.concord.running().connections("guests")
}

fn each_part(out: &mut Vec<Sample>, of: impl Fn(&room::Usage) -> u64) {
    for part in room::usage().into_iter().chain([room::watch_pages_usage()]) {
        one(out, &[part.part], of(&part));
    }
}
