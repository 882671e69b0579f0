//! The metric families of requests and their connections.

use super::super::http::HttpStats;
use super::samples::{each_end, each_error, each_level, each_route, each_wait, each_write, of_http, only};
use super::{Family, Kind};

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
        read: |from, out| of_http(from, out, HttpStats::in_flight),
    },
    Family {
        name: "http_connections",
        kind: Kind::Gauge,
        labels: &[],
        about: "Open HTTP connections",
        read: |from, out| of_http(from, out, HttpStats::connections),
    },
    Family {
        name: "http_connections_max",
        kind: Kind::Gauge,
        labels: &[],
        about: "Most HTTP connections that this node serves at a time; further ones wait",
        read: |from, out| of_http(from, out, HttpStats::connections_max),
    },
    Family {
        name: "http_received_bytes",
        kind: Kind::Counter,
        labels: &[],
        about: "Bytes received over HTTP connections: heads and bodies, without TLS",
        read: |from, out| of_http(from, out, HttpStats::received_bytes),
    },
    Family {
        name: "http_sent_bytes",
        kind: Kind::Counter,
        labels: &[],
        about: "Bytes sent over HTTP connections: heads and bodies, without TLS",
        read: |from, out| of_http(from, out, HttpStats::sent_bytes),
    },
];
