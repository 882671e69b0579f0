//! The sizes of pages whose records must be sorted, and how many records all of them read.

use super::*;
use crate::limits::{GROWN_PAGE_BYTES, GROWN_RECORD_BYTES};

/// The length of the keys of [`store`].
const KEY_BYTES: usize = 6;

fn key_of(number: i64) -> String {
    format!("k{number:05}")
}

/// Records whose `rank` falls as their keys rise. Three of them share each rank.
fn store(count: i64) -> Log {
    let mut log = Log::newest();
    let puts = (0..count).map(|number| {
        let value = Value::document(&object(&[("rank", int(-(number / 3)))]));
        let put = Command::Put {
            key: Key::try_from(key_of(number).as_str()).unwrap(),
            value: value.unwrap().into(),
            lifetime: Lifetime::Forever,
            condition: None,
            return_previous: false,
        };
        put.to_bytes()
    });
    for group in puts.collect::<Vec<_>>().chunks(1_000) {
        log.group(false, group.to_vec());
    }
    log
}

fn keys_by_rank(count: i64) -> Vec<String> {
    let mut numbers: Vec<i64> = (0..count).collect();
    numbers.sort_by_key(|number| -(number / 3));
    numbers.into_iter().map(key_of).collect()
}

fn by_rank() -> Query {
    let mut query = Query::without_limit();
    query.order_by("$.rank").unwrap();
    query
}

fn all_pages(view: &ReadView, query: &Query, output: Output) -> Vec<QueryResult> {
    let page = |start| query.run(view, output, &start, || false).unwrap();
    let next = |last: &QueryResult| last.cursor.clone().map(Start::Behind).map(page);
    std::iter::successors(Some(page(Start::Now)), next).collect()
}

fn sizes(pages: &[QueryResult]) -> Vec<usize> {
    pages.iter().map(|page| page.records.len()).collect()
}

fn all_keys(pages: &[QueryResult]) -> Vec<String> {
    pages.iter().flat_map(keys).collect()
}

#[test]
fn a_sorted_listing_reads_each_record_twice_at_ten_times_the_records() {
    for count in [1_200, 12_000] {
        let pages = all_pages(&store(count).store.view(), &by_rank(), Output::Keys);
        assert_eq!(all_keys(&pages), keys_by_rank(count));
        assert_eq!(pages[0].records.len(), 1_000);
        let scanned: u64 = pages.iter().map(|page| page.scanned).sum();
        assert_eq!(scanned, 2 * count.unsigned_abs());
    }
}

#[test]
fn only_sorted_pages_without_a_limit_grow() {
    let mut log = store(2_500);
    let sizes_of = |log: &Log, query: &Query| sizes(&all_pages(&log.store.view(), query, Output::Keys));
    assert_eq!(sizes_of(&log, &by_rank()), [1_000, 1_500]);
    assert_eq!(sizes_of(&log, &Query::without_limit()), [1_000, 1_000, 500]);
    let mut limited = by_rank();
    limited.limit(1_000);
    assert_eq!(sizes_of(&log, &limited), [1_000, 1_000, 500]);
    log.index("rank", "$.rank", "");
    assert_eq!(sizes_of(&log, &by_rank()), [1_000, 1_000, 500]);
}

#[test]
fn a_grown_page_keeps_the_offset_the_direction_and_the_revision() {
    let mut log = store(2_500);
    let mut query = by_rank();
    query.descending();
    query.offset(7);
    let first = all_pages(&log.store.view(), &query, Output::Keys).remove(0);
    log.put("new", object(&[("rank", int(-700))]));
    log.put(&key_of(2_000), object(&[("rank", int(1))]));
    let start = Start::Behind(first.cursor.clone().unwrap());
    let second = query.run(&log.store.view(), Output::Keys, &start, || false);
    let expected: Vec<_> = keys_by_rank(2_500).into_iter().rev().skip(7).collect();
    assert_eq!(all_keys(&[first, second.unwrap()]), expected);
}

#[test]
fn a_page_grows_until_its_bytes_are_used() {
    let mut query = by_rank();
    query.select("wide", &format!("'{}'", "x".repeat(4_000))).unwrap();
    let pages = all_pages(&store(3_300).store.view(), &query, Output::Pairs);
    assert_eq!(all_keys(&pages), keys_by_rank(3_300));
    let record_bytes = KEY_BYTES + pages[0].records[0].value.bytes().len() + GROWN_RECORD_BYTES;
    let grown = GROWN_PAGE_BYTES.div_ceil(record_bytes);
    assert_eq!(sizes(&pages), [1_000, grown, 2_300 - grown]);
}

#[test]
fn a_page_stops_growing_at_its_deadline() {
    let view = store(2_500).store.view();
    let query = by_rank();
    let first = all_pages(&view, &query, Output::Keys).remove(0);
    let start = Start::Behind(first.cursor.unwrap());
    // The deadline passes after the last record was read. Before each record but the first, the query looks at its clock.
    let mut looks = 0;
    let late = query.run(&view, Output::Keys, &start, || {
        looks += 1;
        looks >= 2_500
    });
    let late = late.unwrap();
    assert_eq!(keys(&late), keys_by_rank(2_500)[1_000..2_000]);
    assert!(late.cursor.is_some());
}
