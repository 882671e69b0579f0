//! Tests of the choice between keys and indexes, with more records than a plan counts.

use std::sync::atomic::{AtomicU64, Ordering};

use concord_core::view::KeyFilter;

use super::*;

const BIG: i64 = 2_000;
const SMALL: i64 = 300;

/// 2,000 keys `big:NNNN` and 300 keys `small:NNNN` with `v` from 0, the same `t`, and indexes of both.
fn store() -> Log {
    let mut log = Log::new();
    let keys = |name: &'static str, count: i64| (0..count).map(move |n| (format!("{name}:{n:04}"), n));
    let puts = keys("big", BIG).chain(keys("small", SMALL)).map(|(key, n)| {
        let value = object(&[("v", int(n)), ("t", int(1)), ("m", int(n * 7 % 90))]);
        let put = Command::Put {
            key: Key::try_from(key.as_str()).unwrap(),
            value: Value::document(&value).unwrap().into(),
            lifetime: Lifetime::Forever,
            condition: None,
            return_previous: false,
        };
        put.to_bytes()
    });
    let puts = puts.collect();
    log.group(false, puts);
    log.index("v", "$.v", "");
    log.index("t", "$.t", "");
    log
}

fn first(view: &ReadView, query: &Query, output: Output) -> QueryResult {
    query.run(view, output, &Start::Now, || false).unwrap()
}

/// An index makes no query fail or read more than before.
#[test]
fn an_index_is_used_only_where_it_saves_work() {
    let view = store().store.view();
    let small = built(|query| {
        query.prefix(b"small:");
        query.max_scanned(1_000);
        query.filter("value.v >= 0")
    });
    let found = first(&view, &small, Output::Count);
    assert_eq!((found.count, found.scanned), (300, 300));
    assert_eq!(first(&view, &small, Output::Keys).records.len(), 300);

    let mut top = built(|query| query.filter("value.v >= 0"));
    top.limit(10);
    top.max_scanned(1_000);
    let found = first(&view, &top, Output::Keys);
    assert_eq!((found.records.len(), found.scanned), (10, 11));
    let plan = top.explain(&view).unwrap();
    assert_eq!((plan.reads, plan.is_in_order), (Reads::FullScan, true));

    // The matching keys lie close together, behind more records than the index has.
    let mut late = built(|query| query.filter("value.v >= 1600"));
    late.limit(10);
    late.max_scanned(1_000);
    let found = first(&view, &late, Output::Keys);
    assert_eq!((keys(&found)[0].as_str(), found.scanned), ("big:1600", 400));
    let plan = late.explain(&view).unwrap();
    assert_eq!(plan.reads, Reads::Index(IndexName::new("v").unwrap()));

    // Within one value, an index is in the order of keys.
    let mut one = built(|query| query.filter("value.t == 1"));
    one.prefix(b"small:");
    one.limit(5);
    let found = first(&view, &one, Output::Keys);
    assert_eq!((keys(&found)[0].as_str(), found.scanned), ("small:0000", 6));
}

/// A count needs no order, so it can always continue.
#[test]
fn a_count_continues_with_and_without_an_index() {
    let view = store().store.view();
    let mut count = built(|query| {
        query.order_by("$.m")?;
        query.filter("value.v >= 100")
    });
    count.max_scanned(1_000);
    let (mut start, mut requests) = (Start::Now, 1);
    let found = loop {
        match count.run(&view, Output::Count, &start, || false) {
            Ok(found) => break found,
            Err(QueryError::Stopped {
                cursor: Some(cursor), ..
            }) => start = Start::Behind(cursor),
            Err(error) => panic!("{error}"),
        }
        requests += 1;
    };
    assert_eq!((found.count, requests), (2_100, 3));
}

/// Shows the keys with one prefix, and counts how often it is asked about others.
#[derive(Debug)]
struct Tenant([KeyRange; 1], AtomicU64);

impl KeyFilter for Tenant {
    fn shows(&self, key: &[u8]) -> bool {
        self.1
            .fetch_add(u64::from(!self.0[0].contains(key)), Ordering::Relaxed);
        self.0[0].contains(key)
    }

    fn ranges(&self) -> &[KeyRange] {
        &self.0
    }
}

/// The records of others cost a reader with few keys nothing, whatever the order is.
#[test]
fn a_reader_does_not_pass_through_the_records_of_others() {
    let view = store().store.view();
    let mut by_value = built(|query| {
        query.descending();
        query.order_by("$.v")
    });
    by_value.limit(10);
    for (query, expected) in [
        (built(|query| query.filter("value.v >= 0")), "small:0290"),
        (built(|query| query.filter("value.t == 1")), "small:0290"),
        (by_value, "small:0299"),
    ] {
        let shown = Tenant([KeyRange::prefix("small:029")], AtomicU64::new(0));
        let found = query.run_shown(&view, Some(&shown), Output::Keys, &Start::Now, || false);
        let found = found.unwrap();
        assert_eq!((keys(&found)[0].as_str(), found.records.len()), (expected, 10));
        assert_eq!(shown.1.into_inner(), 0);
    }
}

/// Each page may choose another way. Together they are what a store without indexes returns.
#[test]
fn pages_fit_together_whatever_way_each_of_them_takes() {
    let log = store();
    let mut plain = store();
    for name in ["v", "t"] {
        let name = IndexName::new(name).unwrap();
        plain.run(&Command::DropIndex { name });
    }
    let pages = |log: &Log, query: &Query| {
        let (view, mut all, mut start) = (log.store.view(), Vec::new(), Start::Now);
        loop {
            let page = query.run(&view, Output::Keys, &start, || false).unwrap();
            all.extend(keys(&page));
            match page.cursor {
                Some(cursor) => start = Start::Behind(cursor),
                None => return all,
            }
        }
    };
    for filter in [
        "value.v >= 1500",
        "value.v < 400 && value.m > 50",
        "value.t == 1 && value.v > 1000",
    ] {
        for order in ["key", "$.v", "$.m"] {
            for is_descending in [false, true] {
                let mut query = built(|query| {
                    query.filter(filter)?;
                    query.order_by(order)
                });
                if is_descending {
                    query.descending();
                }
                query.offset(20);
                query.limit(210);
                let found = pages(&log, &query);
                assert!(found.len() > 100, "{filter}: {}", found.len());
                assert_eq!(found, pages(&plain, &query), "{filter} {order} {is_descending}");
            }
        }
    }
}
