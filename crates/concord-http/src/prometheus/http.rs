//! Counts HTTP requests: their number for each route, their results and their durations.
//!
//! A series belongs to a route of the route table and one of its methods, never to a path from a request. All
//! requests for unknown routes share one series.

use std::sync::Arc;
use std::time::Instant;

use axum::http::{Method, StatusCode};
use concord_raft::stats::{Counter, Histogram, HistogramCounts};

use crate::templates::Routes;
use concord_kv::interface::Sharded;
use concord_kv::interface::prometheus::HttpMetrics;

/// The results of requests. `gone`: the client disconnected before the response.
const ENDS: [&str; 6] = ["2xx", "3xx", "4xx", "5xx", "other", "gone"];
const OTHER_STATUS: usize = 4;
const GONE: usize = 5;

/// The methods of the routes. Clients can invent others.
const METHODS: [&str; 6] = ["GET", "HEAD", "PUT", "POST", "DELETE", "PATCH"];

/// The labels for unknown routes, and for methods that a route does not have.
pub(super) const NO_ROUTE: (&str, &str) = ("_other", "_other");

/// The counters of one thread for one route and method.
#[derive(Debug, Default)]
struct Answers {
    ends: [Counter; ENDS.len()],
    times: Histogram,
}

/// The counters of one thread. Aligned, so that neither they nor their reference count share a cache line.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Shard {
    /// One entry for each series, in order, and a last one for unknown routes.
    answers: Box<[Answers]>,
    arrived: Counter,
    received_bytes: Counter,
    sent_bytes: Counter,
    connected: Counter,
    disconnected: Counter,
}

/// The metrics of one HTTP listener.
#[derive(Debug)]
pub(crate) struct HttpStats {
    routes: Arc<Routes>,
    /// For each route and method: the number of its series.
    numbers: Vec<[Option<usize>; METHODS.len()]>,
    /// The route and method of each series.
    series: Vec<(String, &'static str)>,
    shards: Sharded<Arc<Shard>>,
    connections_max: u64,
}

impl HttpStats {
    /// Creates the metrics for routes with their methods, in the order of their numbers.
    pub(crate) fn new(
        routes: Arc<Routes>,
        table: &[(String, Vec<&'static str>)],
        connections_max: usize,
    ) -> Self {
        let (mut numbers, mut series) = (Vec::new(), Vec::new());
        for (route, methods) in table {
            let mut own = [None; METHODS.len()];
            for (number, method) in own.iter_mut().zip(METHODS) {
                // A route with GET also has HEAD.
                let asked = if method == "HEAD" { "GET" } else { method };
                if methods.contains(&asked) {
                    *number = Some(series.len());
                    series.push((route.clone(), method));
                }
            }
            numbers.push(own);
        }
        series.push((concord_remote::api::calls::PATH.to_owned(), "CALL"));
        Self {
            shards: Sharded::default(),
            routes,
            numbers,
            series,
            connections_max: u64::try_from(connections_max).unwrap_or(u64::MAX),
        }
    }

    /// Records the start of a request. Its result is counted when it is answered, or when its client disconnects.
    pub(crate) fn arrived(&self, method: &Method, path: &str) -> Underway {
        let route = self.routes.number_of(path);
        let methods = route.and_then(|route| self.numbers.get(route));
        let place = METHODS.iter().position(|known| *known == method.as_str());
        let series = methods.zip(place).and_then(|(all, place)| *all.get(place)?);
        self.begin(series.unwrap_or(self.series.len()))
    }

    /// Records the start of one call of a remote handle. Calls have the last series, with the method `CALL`.
    pub(crate) fn call_arrived(self: &Arc<Self>) -> Underway {
        self.begin(self.series.len() - 1)
    }

    fn begin(&self, series: usize) -> Underway {
        let shard = self.shard();
        shard.arrived.add(1);
        Underway {
            shard: Arc::clone(shard),
            series,
            began: Instant::now(),
            end: GONE,
        }
    }

    /// Counts bytes that were read from a connection.
    pub(crate) fn received(&self, bytes: usize) {
        self.shard().received_bytes.add(bytes as u64);
    }

    /// Counts bytes that were written to a connection.
    pub(crate) fn sent(&self, bytes: usize) {
        self.shard().sent_bytes.add(bytes as u64);
    }

    /// Counts a connection as open until the returned value is dropped.
    pub(crate) fn connected(self: &Arc<Self>) -> Connected {
        let shard = self.shard();
        shard.connected.add(1);
        Connected(Arc::clone(shard))
    }

    fn shard(&self) -> &Arc<Shard> {
        self.shards.own_or(|| {
            Arc::new(Shard {
                answers: (0..=self.series.len()).map(|_| Answers::default()).collect(),
                ..Shard::default()
            })
        })
    }

    fn sum(&self, of: impl Fn(&Shard) -> &Counter) -> u64 {
        self.shards.all().map(|shard| of(shard).get()).sum()
    }

    fn each(&self, mut visit: impl FnMut(&str, &str, &[&Answers])) {
        let series = self
            .series
            .iter()
            .map(|(route, method)| (route.as_str(), *method));
        for (number, (route, method)) in series.chain([NO_ROUTE]).enumerate() {
            let answers = self.shards.all().filter_map(|shard| shard.answers.get(number));
            visit(route, method, &answers.collect::<Vec<_>>());
        }
    }
}

impl HttpMetrics for HttpStats {
    fn connections_max(&self) -> u64 {
        self.connections_max
    }

    fn in_flight(&self) -> u64 {
        // Read the ended requests first: all of them have been counted as arrived by then.
        let all = self.shards.all().flat_map(|shard| &shard.answers);
        let ended: u64 = all.flat_map(|answers| &answers.ends).map(Counter::get).sum();
        self.sum(|shard| &shard.arrived).saturating_sub(ended)
    }

    fn connections(&self) -> u64 {
        let ended = self.sum(|shard| &shard.disconnected);
        self.sum(|shard| &shard.connected).saturating_sub(ended)
    }

    fn received_bytes(&self) -> u64 {
        self.sum(|shard| &shard.received_bytes)
    }

    fn sent_bytes(&self) -> u64 {
        self.sum(|shard| &shard.sent_bytes)
    }

    fn each_end(&self, visit: &mut dyn FnMut(&str, &str, &str, u64)) {
        self.each(|route, method, answers| {
            for (end, name) in ENDS.iter().enumerate() {
                let counters = answers.iter().filter_map(|answers| answers.ends.get(end));
                let count: u64 = counters.map(Counter::get).sum();
                if count > 0 {
                    visit(route, method, name, count);
                }
            }
        });
    }

    fn each_time(&self, visit: &mut dyn FnMut(&str, &str, HistogramCounts)) {
        self.each(|route, method, answers| {
            let mut sum = HistogramCounts::default();
            for answers in answers {
                sum.add(&answers.times.counts());
            }
            if sum.count() > 0 {
                visit(route, method, sum);
            }
        });
    }
}

/// A request in progress.
#[derive(Debug)]
pub(crate) struct Underway {
    /// That of the thread on which it has arrived.
    shard: Arc<Shard>,
    series: usize,
    began: Instant,
    end: usize,
}

impl Underway {
    /// Records the status of the response.
    pub(crate) fn answered(mut self, status: StatusCode) {
        self.end = match status.as_u16() / 100 {
            2 => 0,
            3 => 1,
            4 => 2,
            5 => 3,
            _ => OTHER_STATUS,
        };
    }
}

impl Drop for Underway {
    fn drop(&mut self) {
        let Some(answers) = self.shard.answers.get(self.series) else {
            return;
        };
        answers.times.record_time(self.began.elapsed());
        if let Some(count) = answers.ends.get(self.end) {
            count.add(1);
        }
    }
}

/// An open connection.
#[derive(Debug)]
pub(crate) struct Connected(Arc<Shard>);

impl Drop for Connected {
    fn drop(&mut self) {
        self.0.disconnected.add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stats() -> Arc<HttpStats> {
        let routes = ["/kv/{key}", "/txn"].map(str::to_owned).to_vec();
        let table = vec![
            ("/kv/{key}".to_owned(), vec!["GET", "PUT"]),
            ("/txn".to_owned(), vec!["POST"]),
        ];
        Arc::new(HttpStats::new(Arc::new(Routes::new(routes)), &table, 10))
    }

    fn ends(stats: &HttpStats) -> Vec<String> {
        let mut ends = Vec::new();
        stats.each_end(&mut |route, method, end, count| ends.push(format!("{method} {route} {end} {count}")));
        ends
    }

    /// D-MET-1: requests cannot create series. All series come from the route table.
    #[test]
    fn what_callers_choose_is_no_label() {
        let stats = stats();
        for path in ["/kv/secret", "/kv/other", "/kv/a/b", "/secret", "", "/txn"] {
            for method in ["GET", "HEAD", "POST", "SECRET"] {
                let method = Method::from_bytes(method.as_bytes()).unwrap();
                stats.arrived(&method, path).answered(StatusCode::OK);
            }
        }
        assert_eq!(
            ends(&stats),
            [
                "GET /kv/{key} 2xx 2",
                "HEAD /kv/{key} 2xx 2",
                "POST /txn 2xx 1",
                "_other _other 2xx 19"
            ]
        );
    }

    #[test]
    fn requests_are_in_flight_until_they_end_in_one_way_or_another() {
        let stats = stats();
        let connected = stats.connected();
        let (one, other) = (
            stats.arrived(&Method::PUT, "/kv/k"),
            stats.arrived(&Method::PUT, "/kv/k"),
        );
        assert_eq!((stats.in_flight(), stats.connections()), (2, 1));
        one.answered(StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(stats.in_flight(), 1);
        drop((other, connected));
        assert_eq!((stats.in_flight(), stats.connections()), (0, 0));
        assert_eq!(ends(&stats), ["PUT /kv/{key} 5xx 1", "PUT /kv/{key} gone 1"]);
        let mut times = Vec::new();
        stats.each_time(&mut |route, method, counts| {
            times.push(format!("{method} {route} {}", counts.count()))
        });
        assert_eq!(times, ["PUT /kv/{key} 2"]);
    }
}
