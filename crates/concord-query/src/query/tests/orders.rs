//! Queries in the order of an index, and with indexes of several fields.

use super::*;

/// Records with `due` in another order than their keys, and with one of four values in `org`.
fn store(count: i64, blank: &[i64]) -> Log {
    let mut log = Log::newest();
    let puts = (0..count).map(|n| {
        let due = if blank.contains(&n) {
            Document::Null
        } else {
            int(count - n)
        };
        let put = Command::Put {
            key: Key::try_from(format!("k{n:05}").as_str()).unwrap(),
            value: Value::document(&object(&[("due", due), ("org", int(n % 4))]))
                .unwrap()
                .into(),
            lifetime: Lifetime::Forever,
            condition: None,
            return_previous: false,
        };
        put.to_bytes()
    });
    log.group(false, puts.collect());
    log
}

/// Returns the keys of all pages, and how often the query looked at its clock: about once for each record that it read.
fn pages(view: &ReadView, query: &Query) -> (Vec<String>, usize) {
    let (mut all, mut start, mut work) = (Vec::new(), Start::Now, 0);
    loop {
        let page = query.run(view, Output::Keys, &start, || {
            work += 1;
            false
        });
        let page = page.unwrap();
        all.extend(keys(&page));
        let Some(cursor) = page.cursor else {
            return (all, work);
        };
        start = Start::Behind(cursor);
    }
}

#[test]
fn the_least_values_come_from_the_index_after_the_records_without_one() {
    for (blank, expected) in [
        (&[][..], "k00999 k00998 k00997"),
        (&[3, 900], "k00003 k00900 k00999"),
    ] {
        let mut log = store(1_000, blank);
        log.index("due", "$.due", "");
        for order in ["$.due", "value.due"] {
            let mut query = built(|query| {
                query.filter("has(value.due)")?;
                query.order_by(order)
            });
            query.limit(3);
            query.max_scanned(20);
            let page = query
                .run(&log.store.view(), Output::Keys, &Start::Now, || false)
                .unwrap();
            assert_eq!((keys(&page).join(" ").as_str(), page.scanned), (expected, 4));
        }
    }
}

#[test]
fn all_pages_in_the_order_of_an_index_take_linear_work() {
    for (blank, passes) in [(&[][..], 1), (&[7], 2)] {
        let mut log = store(2_000, blank);
        log.index("due", "$.due", "");
        let mut query = built(|query| query.order_by("$.due"));
        query.limit(50);
        let (mut ascending, work) = pages(&log.store.view(), &query);
        assert!(ascending.len() == 2_000 && work < passes * 2_200, "{work}");
        query.descending();
        let (descending, work) = pages(&log.store.view(), &query);
        ascending.reverse();
        assert!(descending == ascending && work < passes * 2_200, "{work}");
    }
}

#[test]
fn an_index_of_several_fields_answers_equal_leading_fields_in_the_order_of_the_last() {
    let (plain, mut log) = (store(1_200, &[5, 801]), store(1_200, &[5, 801]));
    log.index("both", "($.org, $.due)", "");
    let view = log.store.view();
    for filter in ["value.org == 1", "value.due < 1150 && value.org == 1"] {
        let mut query = built(|query| {
            query.filter(filter)?;
            query.order_by("$.due")
        });
        for limit in [1, 70] {
            query.limit(limit);
            let page = query.run(&view, Output::Keys, &Start::Now, || false).unwrap();
            assert_eq!(page.scanned, limit as u64 + 1);
            let found = pages(&view, &query).0;
            let mut whole = query.clone();
            whole.limit(1_000);
            assert_eq!(found, pages(&plain.store.view(), &whole).0);
            query.descending();
        }
    }
}

#[test]
fn an_older_index_loses_no_text_with_a_byte_order_mark() {
    let mut log = Log::new();
    log.group(false, vec![Store::raise(MachineVersion::FIFTH).unwrap()]);
    let order = extractor::parse("json.n").unwrap();
    let definition = IndexDefinition::new(IndexName::new("n").unwrap(), "", order, false).unwrap();
    log.run(&Command::CreateIndex {
        definition: definition.into(),
        fill: true,
    });
    for n in 0..300 {
        let mark = if n == 200 { "\u{feff}" } else { "" };
        log.run(&Command::Put {
            key: Key::try_from(format!("k{n}").as_str()).unwrap(),
            value: Value::text(format!("{mark}{{\"n\": {n}}}")).into(),
            lifetime: Lifetime::Forever,
            condition: None,
            return_previous: false,
        });
    }
    let mut query = built(|query| query.order_by("json.n"));
    query.limit(100);
    assert_eq!(pages(&log.store.view(), &query).0.len(), 300);
}
