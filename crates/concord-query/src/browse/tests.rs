//! Tests of listings. The model groups and filters a list of all keys.

use concord_core::*;
use proptest::prelude::*;

use super::{Browse, Item};
use crate::limits::{BROWSE_BYTES_MAX, FOLDER_KEYS_MAX};

fn store_of(records: impl IntoIterator<Item = (String, Value)>) -> Store {
    let put = |(key, value): (String, Value)| Command::Put {
        key: Key::try_from(key.as_str()).unwrap(),
        value: value.into(),
        lifetime: Lifetime::Forever,
        condition: None,
        return_previous: false,
    };
    let puts = records.into_iter().map(|record| put(record).to_bytes());
    let mut store = Store::empty();
    // The first entry opens the session.
    for (index, requests) in [(1, vec![]), (2, puts.collect())] {
        let group = Group {
            session: SessionId::new(1),
            opens: index == 1,
            acked_below: 1,
            first_sequence: 1,
            requests,
        };
        let meta = Meta {
            index: LogIndex::new(index),
            term: Term::new(1),
        };
        let batch = Batch {
            proposed_at: Timestamp::new(1_000),
            groups: vec![group],
        };
        store.apply(meta, &batch);
    }
    store
}

fn browse(prefix: &str, separators: &str, search: &str) -> Browse {
    Browse {
        prefix: prefix.into(),
        separators: separators.into(),
        search: search.into(),
        in_values: None,
        limit: 100,
        from: None,
    }
}

/// Returns the items of all pages, and the number of pages.
fn pages(store: &Store, mut request: Browse, shown: Option<&dyn view::KeyFilter>) -> (Vec<Item>, usize) {
    let (mut items, mut count) = (Vec::new(), 0);
    loop {
        let page = request.run(&store.view(), shown).unwrap();
        assert!(page.items.len() <= request.limit);
        items.extend(page.items);
        count += 1;
        request.from = page.next;
        if request.from.is_none() {
            return (items, count);
        }
    }
}

/// Returns the name of an item, and the number of keys if it is a folder.
fn named(item: &Item) -> (String, Option<u64>) {
    match item {
        Item::Folder { prefix, keys, .. } => (String::from_utf8(prefix.clone()).unwrap(), Some(*keys)),
        Item::Key { record, .. } => (record.key.to_string(), None),
    }
}

/// Shows the keys in some ranges, unless they end with `b`.
#[derive(Debug)]
struct Confined(Vec<KeyRange>);

impl view::KeyFilter for Confined {
    fn shows(&self, key: &[u8]) -> bool {
        self.0.iter().any(|range| range.contains(key)) && !key.ends_with(b"b")
    }

    fn ranges(&self) -> &[KeyRange] {
        &self.0
    }
}

proptest! {
    #[test]
    fn pages_equal_the_grouped_visible_keys(
        keys in prop::collection::btree_set("[abB/:]{1,4}", 0..40),
        (prefix, separators, search) in ("[a/]{0,2}", "[/:]{0,2}", "[aB]{0,2}"),
        limit in 1..5_usize,
        is_confined: bool,
    ) {
        let store = store_of(keys.iter().map(|key| (key.clone(), Value::text("ab"))));
        let ranges = ["/", "a/B", "a/a", "b"].map(KeyRange::prefix);
        let confined = Confined(ranges.into());
        let shown = is_confined.then_some::<&dyn view::KeyFilter>(&confined);
        let mut expected: Vec<(String, Option<u64>)> = Vec::new();
        for key in keys.iter().filter(|key| shown.is_none_or(|shown| shown.shows(key.as_bytes()))) {
            let name = key.strip_prefix(&prefix);
            let Some(name) = name.filter(|name| name.to_lowercase().contains(&search.to_lowercase())) else {
                continue;
            };
            let folder = name.find(|letter| separators.contains(letter));
            match (folder.and_then(|at| key.get(..=prefix.len() + at)), expected.last_mut()) {
                (Some(folder), Some((last, Some(count)))) if last == folder => *count += 1,
                (Some(folder), _) => expected.push((folder.to_owned(), Some(1))),
                (None, _) => expected.push((key.clone(), None)),
            }
        }
        let request = Browse { limit, ..browse(&prefix, &separators, &search) };
        let (items, _) = pages(&store, request, shown);
        prop_assert_eq!(items.iter().map(named).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn a_large_folder_is_not_read_to_its_end() {
    let keys = (0..2 * FOLDER_KEYS_MAX).map(|n| format!("a/{n}"));
    let store = store_of(keys.chain(["b".to_owned()]).map(|key| (key, Value::text(""))));
    let page = browse("", "/", "").run(&store.view(), None).unwrap();
    let folder = Item::Folder {
        prefix: b"a/".to_vec(),
        keys: FOLDER_KEYS_MAX,
        is_counted: false,
    };
    assert_eq!(page.items.first(), Some(&folder));
    assert_eq!(page.items.get(1).map(named), Some(("b".to_owned(), None)));
    assert_eq!((page.scanned, page.next), (FOLDER_KEYS_MAX + 1, None));
}

#[test]
fn a_search_in_values_ends_a_page_after_its_work_and_returns_excerpts() {
    const VALUE_BYTES: usize = 512 << 10;
    let large =
        (0..BROWSE_BYTES_MAX / VALUE_BYTES).map(|n| (format!("a{n}"), Value::text("x".repeat(VALUE_BYTES))));
    let document = document::Document::String("München".to_owned());
    let small = [
        (
            "b",
            Value::text(format!("{}MÜNCHEN{}", "ä".repeat(99), "y".repeat(99))),
        ),
        ("c", Value::binary(b"\xffm\xc3\xbcnchen".to_vec())),
        ("d", Value::document(&document).unwrap()),
    ];
    let store = store_of(large.chain(small.map(|(key, value)| (key.to_owned(), value))));
    let mut request = browse("", "", "münchen");
    assert_eq!(pages(&store, request.clone(), None), (vec![], 1));
    request.in_values = Some(|document| format!("{document:?}"));
    let (items, count) = pages(&store, request, None);
    let excerpts = items.into_iter().map(|item| match item {
        Item::Key { excerpt, .. } => excerpt.unwrap(),
        Item::Folder { .. } => unreachable!("the list is flat"),
    });
    let text = format!("{}MÜNCHEN{}", "ä".repeat(30), "y".repeat(83));
    assert_eq!(
        excerpts.collect::<Vec<_>>(),
        [&text, "\u{fffd}münchen", "String(\"München\")"]
    );
    assert_eq!(count, 2);
}
