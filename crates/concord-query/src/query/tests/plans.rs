//! Tests of query plans: a plan scans all matching records, and no others if an index can exclude them.

use super::*;

/// Creates one record for each of several values, with keys in another order than the values, and an index of
/// the values.
fn mixed() -> Log {
    let mut log = Log::new();
    log.index("n", "$.n", "");
    let numbers = (0..10).map(int);
    let texts = ["", "a", "b", "b\0", "b\0a", "ba", "bb", "c"].map(text);
    let others = [
        Document::Bool(false),
        Document::Bool(true),
        Document::Null,
        object(&[("a", int(1))]),
        Document::Array(vec![int(3), int(4)]),
    ];
    for (place, value) in numbers.chain(texts).chain(others).enumerate() {
        log.put(&format!("k{:02}", (place * 7) % 23), object(&[("n", value)]));
    }
    log
}

fn by_index(log: &Log, predicate: &str) -> QueryResult {
    let query = built(|query| query.filter(predicate));
    let view = log.store.view();
    let explained = query.explain(&view).unwrap();
    assert!(
        matches!(explained.reads, Reads::Index(_)),
        "{predicate}: {explained:?}"
    );
    let found = query.run(&view, Output::Pairs, &Start::Now, || false).unwrap();
    assert_eq!(
        explained.records,
        usize::try_from(found.scanned).unwrap(),
        "{predicate}: what explain counts is what is looked at"
    );
    found
}

/// The bounds of a plan are exact. Wider bounds would scan more than they find, and narrower bounds would
/// miss records.
#[test]
fn an_index_looks_at_what_matches_and_at_nothing_else() {
    let log = mixed();
    for (predicate, matches) in [
        ("value.n == 2", 1),
        ("value.n == 'b'", 1),
        ("value.n == true", 1),
        ("value.n == 77", 0),
        ("value.n < true", 1),
        ("value.n >= false", 2),
        ("value.n <= 'b'", 3),
        ("value.n > 'b'", 5),
        ("value.n >= 'b'", 6),
        ("value.n.startsWith('b')", 5),
        ("value.n.startsWith('')", 8),
        ("value.n in [1]", 1),
        ("value.n in [5, 1, 'b', true, 88, 5]", 4),
        ("value.n in []", 0),
        ("value.n in [1, 1.0, 1.5]", 1),
        ("value.n == 0 || value.n == 9", 2),
        ("9 == value.n || value.n in [0, 1]", 3),
        ("value.n in [0, 1, 2, 5] && value.n in [2, 5, 8]", 2),
        ("(value.n == 0 || value.n == 9) && value.n != 9 && value.n < 9", 1),
        ("value.n == 0 || value.n == 9 && has(value.n)", 2),
        ("value.n.startsWith('b') || value.n == 'ba' || value.n == 'a'", 6),
        ("value.n in [0, 9] || value.n.startsWith('c')", 3),
    ] {
        let found = by_index(&log, predicate);
        assert_eq!((found.count, found.scanned), (matches, matches), "{predicate}");
    }
    // A list that is indexed under a number is scanned and then rejected, because it does not equal the
    // number.
    for (predicate, matches, scanned) in [
        ("value.n < 4", 4, 5),
        ("value.n <= 4", 5, 7),
        ("value.n > 4", 5, 5),
        ("value.n >= 4", 6, 7),
        ("value.n > 3 && value.n <= 5", 2, 3),
        ("value.n > 5 && value.n < 3", 0, 0),
        ("value.n in [3, 4]", 2, 4),
        ("value.n < 2 || value.n > 7", 4, 4),
    ] {
        let found = by_index(&log, predicate);
        assert_eq!((found.count, found.scanned), (matches, scanned), "{predicate}");
    }
}

/// Values that are not indexed cannot be found through the index.
#[test]
fn a_condition_of_what_is_not_indexed_is_no_reason_to_ask_an_index() {
    let log = mixed();
    for predicate in [
        "value.n in [1, null]",
        "value.n in [1, [2]]",
        "value.n in [1, value.m]",
        "value.n == 1 || value.m == 1",
        "value.n == 1 || has(value.m)",
        "!(value.n == 1)",
        "value.n == 1 ? true : false",
        "value.n != 1 || value.n == 2",
    ] {
        let query = built(|query| query.filter(predicate));
        let explained = query.explain(&log.store.view()).unwrap();
        assert_eq!(explained.reads, Reads::FullScan, "{predicate}");
    }
}

#[test]
fn a_list_of_keys_is_looked_for_between_the_first_and_the_last() {
    let view = mixed().store.view();
    let explained = |predicate: &str| {
        let query = built(|query| query.filter(predicate));
        (query.explain(&view).unwrap().reads, found(&view, &query))
    };
    assert_eq!(
        explained("key in ['k05', 'k03', 'k04']"),
        (
            Reads::KeyRange(KeyRange::between("k03", "k05\0")),
            vec!["k03".to_owned(), "k04".to_owned(), "k05".to_owned()]
        )
    );
    // A number is not a key, but an item of the list may be one.
    assert_eq!(
        explained("key in ['k05', 3]"),
        (Reads::FullScan, vec!["k05".to_owned()])
    );
    assert_eq!(explained("key in []"), (Reads::FullScan, vec![]));
}

/// A lookup of several index values returns records in the order of the index, over any pages and in both
/// directions. For the order of keys, they are sorted.
#[test]
fn several_values_come_in_the_order_that_is_asked_for() {
    let log = mixed();
    let view = log.store.view();
    for predicate in [
        "value.n in [1, 7, 'b', 5]",
        "value.n == 5 || value.n == 'b' || value.n == 7 || value.n == 1",
        "value.n.startsWith('b')",
    ] {
        for (order, descending) in [
            (None, false),
            (None, true),
            (Some("$.n"), false),
            (Some("$.n"), true),
        ] {
            let mut query = built(|query| query.filter(predicate));
            if let Some(order) = order {
                query.order_by(order).unwrap();
            }
            if descending {
                query.descending();
            }
            let explained = query.explain(&view).unwrap();
            assert_eq!(explained.is_in_order, order.is_some(), "{predicate} {order:?}");
            query.limit(2);
            let (mut all, mut start) = (Vec::new(), Start::Now);
            loop {
                let page = query.run(&view, Output::Pairs, &start, || false).unwrap();
                all.extend(page.records);
                let Some(cursor) = page.cursor else { break };
                start = Start::Behind(cursor);
            }
            let mut sorted = all.clone();
            sorted.sort_by_key(|record| match order {
                None => (Vec::new(), record.key.clone()),
                // For equal documents with one field, the byte order is the order of these values.
                Some(_) => (record.value.bytes().to_vec(), record.key.clone()),
            });
            if descending {
                sorted.reverse();
            }
            assert!(all.len() >= 4, "{predicate}");
            if order.is_none() || !predicate.starts_with("value.n.") {
                assert_eq!(all, sorted, "{predicate} {order:?} {descending}");
            }
        }
    }
}

/// A list with more items than a plan can have parts is searched as one range, and all records are still
/// found.
#[test]
fn a_very_long_list_is_looked_for_as_one_part() {
    let mut log = Log::new();
    log.index("n", "$.n", "");
    for place in 0..700 {
        log.put(&format!("k{place:03}"), object(&[("n", int(place))]));
    }
    let list = |count: i64| {
        let items: Vec<String> = (0..count).map(|place| (place * 2).to_string()).collect();
        format!("value.n in [{}]", items.join(","))
    };
    let view = log.store.view();
    let run = |predicate: &str| {
        let query = built(|query| query.filter(predicate));
        let found = query.run(&view, Output::Pairs, &Start::Now, || false).unwrap();
        (found.count, found.scanned)
    };
    assert_eq!(run(&list(256)), (256, 256));
    assert_eq!(run(&list(257)), (257, 513));
}

/// A limited delete removes the first keys in key order, not the first entries of the index.
#[test]
fn a_limited_delete_by_several_values_takes_the_first_keys() {
    for predicate in [
        "value.n.startsWith('b')",
        "value.n in ['b', 'ba', 'bb', 'b\\x00', 'b\\x00a']",
    ] {
        let mut log = mixed();
        let mut query = built(|query| query.filter(predicate));
        let all = found(&log.store.view(), &query);
        query.limit(2);
        let reply = log.run(&Command::DeleteWhere {
            filter: query.to_filter().unwrap(),
            limit: Some(2),
        });
        assert!(
            matches!(
                reply,
                Reply::DeletedWhere {
                    count: 2,
                    more: true,
                    ..
                }
            ),
            "{reply:?}"
        );
        query.limit(100);
        assert_eq!(found(&log.store.view(), &query), all[2..], "{predicate}");
    }
}

/// Descending order by index, page by page, gives the same result as sorting. Lists sort by their smallest
/// value, and records without a value come last.
#[test]
fn the_top_of_an_indexed_field_is_read_from_its_index() {
    let (mut plain, mut indexed) = (Log::new(), Log::new());
    indexed.index("n", "$.n", "");
    for number in 0..400_i64 {
        let value = match number % 10 {
            0 => Document::Null,
            1 => Document::Array(vec![int(number), int(-number)]),
            2 => object(&[("a", int(1))]),
            3 => text(&number.to_string()),
            _ => int(number * 7 % 90),
        };
        for log in [&mut plain, &mut indexed] {
            log.put(
                &format!("k{:03}", number * 13 % 400),
                object(&[("n", value.clone())]),
            );
        }
    }
    let query = built(|query| {
        query.descending();
        query.limit(7);
        query.filter("version == 1")?;
        query.order_by("$.n")
    });
    let view = indexed.store.view();
    let explained = query.explain(&view).unwrap();
    assert!(matches!(explained.reads, Reads::Index(_)) && explained.is_in_order);
    let top = query.run(&view, Output::Keys, &Start::Now, || false).unwrap();
    assert!(top.scanned < 10, "{}", top.scanned);
    let pages = |log: &Log| {
        let (mut all, mut start) = (Vec::new(), Start::Now);
        loop {
            let page = query
                .run(&log.store.view(), Output::Keys, &start, || false)
                .unwrap();
            all.extend(keys(&page));
            match page.cursor {
                Some(cursor) => start = Start::Behind(cursor),
                None => return all,
            }
        }
    };
    let all = pages(&indexed);
    assert_eq!(all.len(), 400);
    assert_eq!(all, pages(&plain));
}

/// If few records match, the page is as full as with sorting.
#[test]
fn an_order_by_index_finds_no_less_than_sorting() {
    let mut log = Log::new();
    log.index("n", "$.n", "");
    for number in 0..300 {
        log.put(&format!("k{number:03}"), object(&[("n", int(number))]));
    }
    let query = built(|query| {
        query.descending();
        query.max_scanned(300);
        query.filter("value.n % 100 == 0")?;
        query.order_by("$.n")
    });
    let page = query
        .run(&log.store.view(), Output::Keys, &Start::Now, || false)
        .unwrap();
    assert_eq!(
        (keys(&page).join(" "), page.stopped),
        ("k200 k100 k000".to_owned(), None)
    );
}

/// If no way is short, only reading shows which one is the best, and each record can take long.
#[test]
fn explaining_ends_at_the_deadline() {
    let mut log = Log::new();
    log.index("n", "$.n", "");
    for n in 0..600 {
        log.put(&format!("k{n}"), object(&[("n", int(n))]));
    }
    let items = vec!["0"; 100].join(",");
    let mut query = built(|query| query.filter(&format!("value.n >= 0 && size([{items}]) == 1")));
    query.limit = 10;
    let mut looks = 0;
    let explained = query.explain_until(&log.store.view(), || {
        looks += 1;
        true
    });
    assert!(explained.unwrap().is_more);
    assert_eq!(looks, 1);
}
