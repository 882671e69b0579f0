//! Values around and beyond the length of an index entry, and numbers of both kinds: no index changes an answer.

use std::ops::Bound;

use concord_core::document::{Document, Finite};
use concord_core::expr::Literal;
use concord_core::index::{IndexName, tuple};
use concord_core::limits::INDEX_VALUE_BYTES_MAX;
use concord_core::view::{IndexRequest, KeyFilter, ViewError};
use concord_core::*;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::super::*;
use super::{Log, built, found, int, keys, object, text};

fn long(rest: &str) -> String {
    "x".repeat(INDEX_VALUE_BYTES_MAX - 1) + rest
}

fn arb_text() -> impl Strategy<Value = String> {
    let ends = [
        "", "x", "xa", "xA", "xb", "xab", "x\0", "xä", "ä", "äa", "\0", "\0a", "\0b", "ya",
    ];
    prop_oneof![
        8 => select(ends.to_vec()).prop_map(long),
        1 => select(&["a", "y"][..]).prop_map(str::to_owned),
    ]
}

/// The fields of a record. `texts` is a single string if it has one item.
#[derive(Clone, Debug)]
struct Row {
    texts: Vec<String>,
    other: String,
    halves: u8,
}

impl Row {
    fn document(&self) -> Document {
        let texts = match self.texts.as_slice() {
            [only] => text(only),
            several => Document::Array(several.iter().map(|item| text(item)).collect()),
        };
        let number = match self.halves % 2 {
            0 => int(i64::from(self.halves / 2)),
            _ => Document::Float(Finite::new(f64::from(self.halves) / 2.0).unwrap()),
        };
        object(&[("u", texts), ("v", text(&self.other)), ("n", number)])
    }
}

fn arb_rows() -> impl Strategy<Value = Vec<Row>> {
    let texts = prop_oneof![4 => vec(arb_text(), 1), 1 => vec(arb_text(), 0..4)];
    let row = (texts, arb_text(), 0_u8..5).prop_map(|(texts, other, halves)| Row { texts, other, halves });
    vec(row, 0..10)
}

/// Every third key ends with `!`.
fn key(number: usize) -> String {
    format!("k{number}{}", if number % 3 == 1 { "!" } else { "" })
}

fn write(log: &mut Log, rows: &[Row]) {
    for (number, row) in rows.iter().enumerate() {
        log.put(&key(number), row.document());
    }
}

/// Hides the keys that end with `!`, and ends a page at each of them if it is impatient.
#[derive(Debug)]
struct Unmarked {
    ranges: [KeyRange; 1],
    is_impatient: bool,
}

impl KeyFilter for Unmarked {
    fn shows(&self, key: &[u8]) -> bool {
        !key.ends_with(b"!")
    }

    fn ranges(&self) -> &[KeyRange] {
        &self.ranges
    }

    fn ends_page(&self, _: usize) -> bool {
        self.is_impatient
    }
}

fn unmarked(is_impatient: bool) -> Unmarked {
    Unmarked {
        ranges: [KeyRange::all()],
        is_impatient,
    }
}

/// A condition, and whether it holds for a row and the parameter `p`.
type Condition = (&'static str, fn(&Row, &String) -> bool);

const CONDITIONS: [Condition; 10] = [
    ("true", |_, _| true),
    ("value.u == p", |row, p| matches!(&row.texts[..], [u] if u == p)),
    ("value.u > p", |row, p| matches!(&row.texts[..], [u] if u > p)),
    ("value.u <= p", |row, p| matches!(&row.texts[..], [u] if u <= p)),
    (
        "value.u.startsWith(p)",
        |row, p| matches!(&row.texts[..], [u] if u.starts_with(p)),
    ),
    ("p in value.u", |row, p| {
        row.texts.len() != 1 && row.texts.contains(p)
    }),
    ("value.v == p", |row, p| row.other == *p),
    ("value.n == 1 && value.u < p", |row, p| {
        row.halves == 2 && matches!(&row.texts[..], [u] if u < p)
    }),
    ("value.n * 2 > 1", |row, _| row.halves > 1),
    ("value.n + 0.5 <= 1.5", |row, _| row.halves <= 2),
];

const INDEXES: [&str; 9] = [
    "$.u",
    "value.u",
    "$.u[*]",
    "lower($.u)",
    "($.v, $.u)",
    "($.u, $.v)",
    "($.n, $.u)",
    "value.n * 2",
    "value.n + 0.5",
];

/// Returns the keys of all pages; `None` if the query has to sort more records than it may scan.
fn all_pages(view: &ReadView, query: &Query, shown: Option<&dyn KeyFilter>) -> Option<Vec<String>> {
    let mut start = Start::Now;
    let mut all = Vec::new();
    for _ in 0..100 {
        let cursor = match query.run_shown(view, shown, Output::Keys, &start, || false) {
            Ok(page) => {
                all.extend(keys(&page));
                page.cursor
            }
            Err(QueryError::Stopped { cursor, .. }) => Some(cursor?),
            Err(error) => panic!("{error}"),
        };
        let Some(cursor) = cursor else { return Some(all) };
        start = Start::Behind(cursor.to_string().parse().unwrap());
    }
    panic!("the query does not end")
}

fn arb_bound(fields: usize) -> impl Strategy<Value = Bound<Vec<String>>> {
    let given = || vec(arb_text(), 1..=fields);
    prop_oneof![1 => Just(Bound::Unbounded), 2 => given().prop_map(Bound::Included), 2 => given().prop_map(Bound::Excluded)]
}

/// Returns the number of fields of an index, and two bounds that often begin alike.
fn arb_bounds() -> impl Strategy<Value = (usize, Bound<Vec<String>>, Bound<Vec<String>>)> {
    (1_usize..3).prop_flat_map(|fields| {
        (arb_bound(fields), arb_bound(fields), 0..=fields).prop_map(move |(from, mut to, shared)| {
            if let (
                Bound::Included(from) | Bound::Excluded(from),
                Bound::Included(to) | Bound::Excluded(to),
            ) = (&from, &mut to)
            {
                to.iter_mut()
                    .zip(from)
                    .take(shared)
                    .for_each(|(to, from)| to.clone_from(from));
            }
            (fields, from, to)
        })
    })
}

fn is_within(value: &[String], from: &Bound<Vec<String>>, to: &Bound<Vec<String>>) -> bool {
    let order = |bound: &Vec<String>| value[..bound.len()].cmp(bound);
    let is_after = match from {
        Bound::Included(from) => order(from).is_ge(),
        Bound::Excluded(from) => order(from).is_gt(),
        Bound::Unbounded => true,
    };
    let is_before = match to {
        Bound::Included(to) => order(to).is_le(),
        Bound::Excluded(to) => order(to).is_lt(),
        Bound::Unbounded => true,
    };
    is_after && is_before
}

/// Returns what an entry keeps of each field.
fn entry(value: &[String]) -> Vec<(&[u8], bool)> {
    let kept = |field: &String| field.len().min(INDEX_VALUE_BYTES_MAX);
    let fields = value.iter();
    fields
        .map(|field| (&field.as_bytes()[..kept(field)], kept(field) < field.len()))
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 300, failure_persistence: None, rng_seed: RngSeed::Fixed(512), ..ProptestConfig::default()
    })]

    #[test]
    fn a_query_has_the_same_answer_with_each_index_and_without(
        rows in arb_rows(),
        (condition, holds) in select(&CONDITIONS[..]),
        parameter in arb_text(),
        order in select(&[None, Some("$.u"), Some("$.u"), Some("value.u"), Some("value.n * 2")][..]),
        (is_descending, hides, is_impatient) in any::<(bool, bool, bool)>(),
        (offset, limit, max_scanned) in (0_usize..2, 1_usize..4, select(&[4_u64, 1_000][..])),
    ) {
        let filter = unmarked(is_impatient);
        let shown = hides.then_some(&filter as &dyn KeyFilter);
        let mut expected: Vec<_> = rows.iter().enumerate().map(|(number, row)| (row, key(number))).collect();
        expected.retain(|(row, key)| holds(row, &parameter) && (!hides || filter.shows(key.as_bytes())));
        match order {
            None => {}
            Some("value.n * 2") => expected.sort_by_key(|(row, _)| row.halves),
            Some(_) => expected.sort_by_key(|(row, _)| row.texts.iter().min()),
        }
        if is_descending {
            expected.reverse();
        }
        let expected: Vec<String> = expected.into_iter().skip(offset).map(|(_, key)| key).collect();
        let literal = format!("'{}'", parameter.replace('\0', "\\x00"));
        let query = built(|query| {
            query.filter(&condition.replace('p', &literal))?;
            order.map_or(Ok(()), |order| query.order_by(order))?;
            if is_descending {
                query.descending();
            }
            query.offset(offset as u64);
            query.limit(limit);
            query.max_scanned(max_scanned);
            Ok(())
        });
        for index in INDEXES.map(Some).into_iter().chain([None]) {
            let mut log = Log::newest();
            if let Some(index) = index {
                log.index("i", index, "");
            }
            write(&mut log, &rows);
            match all_pages(&log.store.view(), &query, shown) {
                Some(found) => prop_assert_eq!(&found, &expected, "{:?}", index),
                None => prop_assert!(max_scanned < 1_000 || hides && is_impatient, "{index:?}"),
            }
        }
    }

    #[test]
    fn a_lookup_selects_and_orders_by_whole_values(
        mut rows in arb_rows(),
        later in arb_rows(),
        (fields, from, to) in arb_bounds(),
        (is_lower, is_descending, hides, is_impatient) in any::<(bool, bool, bool, bool)>(),
        limit in 1_usize..4,
    ) {
        rows.retain(|row| !row.texts.is_empty());
        let first = if is_lower { "lower($.u)" } else { "$.u" };
        let in_case = |mut value: Vec<String>| {
            if is_lower {
                value[0] = value[0].to_lowercase();
            }
            value
        };
        let filter = unmarked(is_impatient);
        let shown = hides.then_some(&filter as &dyn KeyFilter);
        let mut expected = Vec::new();
        for (number, row) in rows.iter().enumerate() {
            let value = |text: &String| in_case([text.clone(), row.other.clone()][..fields].to_vec());
            let mut values: Vec<_> = row.texts.iter().map(value).collect();
            values.retain(|value| is_within(value, &from.clone().map(in_case), &to.clone().map(in_case)));
            values.sort();
            values.dedup_by(|value, before| entry(value) == entry(before));
            expected.extend(values.into_iter().map(|value| (value, key(number))));
        }
        expected.retain(|(_, key)| !hides || filter.shows(key.as_bytes()));
        expected.sort();
        if is_descending {
            expected.reverse();
        }

        let mut log = Log::newest();
        log.index("i", &if fields == 1 { first.to_owned() } else { format!("({first}, $.v)") }, "");
        write(&mut log, &rows);
        let literal = |fields: Vec<String>| match &fields[..] {
            [only] => Literal::String(only.clone()),
            _ => tuple(&Vec::from_iter(fields.into_iter().map(Literal::String))),
        };
        let mut request = IndexRequest::range(IndexName::new("i").unwrap(), from.map(literal), to.map(literal));
        request.direction = if is_descending { Direction::Descending } else { Direction::Ascending };
        request.limit = limit;
        let mut found = Vec::new();
        for pages in 0.. {
            prop_assert!(pages < 100);
            let page = log.store.view().lookup_shown(&request, shown).unwrap();
            prop_assert!(page.records.len() == limit || page.next.is_none() || hides && is_impatient);
            found.extend(page.records.iter().map(|record| record.key.to_string()));
            request.after = page.next;
            if request.after.is_none() {
                break;
            }
            if pages == 0 {
                write(&mut log, &later);
            }
        }
        prop_assert_eq!(found, Vec::from_iter(expected.into_iter().map(|(_, key)| key)));
    }
}

/// Returns 20 records of 1 MiB whose order is the opposite of their keys, and their keys in that order.
fn large_records() -> (Log, Vec<String>) {
    let mut log = Log::newest();
    log.index("i", "$.u", "");
    for number in 10..30 {
        let value = format!("{}{}", "x".repeat(1 << 20), 50 - number);
        log.put(&format!("k{number}"), object(&[("u", text(&value))]));
    }
    (log, (10..30).rev().map(|number| format!("k{number}")).collect())
}

#[test]
fn values_that_do_not_fit_into_a_sorter_are_in_order_and_no_cursor_carries_one() {
    let (log, expected) = large_records();
    let view = log.store.view();
    let mut query = built(|query| query.order_by("$.u"));
    assert_eq!(found(&view, &query), expected);
    query.limit(1);
    let page = query.run(&view, Output::Keys, &Start::Now, || false).unwrap();
    assert!(page.cursor.unwrap().to_string().len() < 4 * INDEX_VALUE_BYTES_MAX);

    let mut request = IndexRequest::range(IndexName::new("i").unwrap(), Bound::Unbounded, Bound::Unbounded);
    request.limit = 1;
    let page = view.lookup(&request).unwrap();
    assert_eq!(page.records[0].key.to_string(), expected[0]);
    assert!(page.next.unwrap().encode().len() < 2 * INDEX_VALUE_BYTES_MAX);
    assert_eq!(
        view.lookup_until(&request, None, || true),
        Err(ViewError::TooManyLongValues)
    );
}

#[test]
fn a_position_at_a_hidden_record_does_not_reveal_its_value() {
    let pages = ["xa", "xz"].map(|secret| {
        let mut log = Log::newest();
        log.index("i", "$.u", "");
        log.put("a!", object(&[("u", text(&long(secret)))]));
        log.put("z", object(&[("u", text("y"))]));
        log.put("b", object(&[("u", text(&long("xm")))]));
        let view = log.store.view();
        let mut request =
            IndexRequest::range(IndexName::new("i").unwrap(), Bound::Unbounded, Bound::Unbounded);
        request.limit = 1;
        // The caller can write this position itself: it has only the start of the value, and the key.
        request.after = view.lookup_entries(&request, None, || false).unwrap().next;
        view.lookup_shown(&request, Some(&unmarked(false))).unwrap()
    });
    assert_eq!(pages[0], pages[1]);
    assert_eq!(pages[0].records[0].key.to_string(), "b");
}

fn prices(machine: MachineVersion) -> Log {
    let mut log = Log::new();
    log.group(false, vec![Store::raise(machine).unwrap()]);
    log.put(
        "fraction",
        object(&[("price", Document::Float(Finite::new(30.5).unwrap()))]),
    );
    log.put("integer", object(&[("price", int(30))]));
    log
}

#[test]
fn reads_and_writes_mix_numbers_from_the_same_machine_version_on() {
    let both = ["fraction", "integer"];
    for (machine, condition, expected) in [
        (MachineVersion::TENTH, "value.price * 2 > 10", &both[1..]),
        (MachineVersion::TENTH, "value.price * 1.2 > 10", &both[..1]),
        (MachineVersion::ELEVENTH, "value.price * 2 > 10", &both[..]),
        (MachineVersion::ELEVENTH, "value.price * 1.2 > 10", &both[..]),
        (MachineVersion::ELEVENTH, "value.price / 4 == 7", &both[1..]),
    ] {
        let mut log = prices(machine);
        let query = built(|query| query.filter(condition));
        assert_eq!(
            found(&log.store.view(), &query),
            expected,
            "{machine} {condition}"
        );
        let filter = query.to_filter().unwrap();
        let reply = log.run(&Command::DeleteWhere { filter, limit: None });
        assert!(matches!(reply, Reply::DeletedWhere { count, .. } if count == expected.len() as u64));
    }
}

#[test]
fn an_older_index_keeps_its_arithmetic_and_answers_no_query_until_it_is_rebuilt() {
    let mut log = prices(MachineVersion::TENTH);
    log.index("doubled", "value.price * 2", "");
    log.index("joined", "value.a + ':' + value.b", "");
    log.index("remainder", "value.price % 2", "");
    let name = IndexName::new("doubled").unwrap();
    let query = built(|query| {
        query.filter("value.price * 2 > 60")?;
        query.order_by("value.price * 2")
    });
    let state = |log: &Log| {
        let view = log.store.view();
        assert_eq!(invariants::check(&log.store), Ok(()));
        let uses_index = query.explain(&view).unwrap().reads == Reads::Index(name.clone());
        let outdated: Vec<_> = view.outdated_indexes().cloned().collect();
        (
            view.index(&name).unwrap().entries,
            uses_index,
            outdated,
            found(&view, &query).len(),
        )
    };
    assert_eq!(state(&log), (1, true, vec![], 0));
    log.group(false, vec![Store::raise(MachineVersion::ELEVENTH).unwrap()]);
    log.put(
        "later",
        object(&[("price", Document::Float(Finite::new(0.5).unwrap()))]),
    );
    assert_eq!(state(&log), (1, false, vec![name.clone()], 1));
    log.run(&Command::Reindex { name: name.clone() });
    log.group(false, vec![]);
    assert_eq!(state(&log), (3, true, vec![], 1));
}
