//! Generated input for everything that callers write as text: queries, patterns, extractors, durations, cursors.

use concord_checks::fuzz::{Fuzz, Measure};
use concord_core::document::Document;
use concord_core::ids::{LogIndex, SessionId, Term, Timestamp};
use concord_core::{Batch, Command, Group, Key, Lifetime, Machine, Meta, ReadView, Store, Value};

use crate::query::{Output, Query, Start};
use crate::watch::{Filter, Position};
use crate::{Cursor, IndexCursor, QueryCursor, duration, expression, extractor};

/// Much more than any text of this length needs.
const MEMORY_MAX: u64 = 16 << 20;
const MEASURE: Measure = |attempt| allocation_counter::measure(attempt).bytes_max;

const WORDS: [&str; 40] = [
    "value",
    "key",
    "version",
    "ttl",
    ".n",
    "[0]",
    "[*]",
    "$.",
    "$",
    " == ",
    " != ",
    " < ",
    " >= ",
    " && ",
    " || ",
    "!",
    " in ",
    "has(",
    "size(",
    ".startsWith(",
    ".contains(",
    ".matches(",
    ")",
    "'a'",
    "\"\\u00e9\"",
    "true",
    "null",
    "1.5",
    "9223372036854775807",
    " + ",
    " * ",
    " % ",
    " ? ",
    " : ",
    "\\d",
    "(?i)",
    "{2,5}",
    "*?",
    "[^a-z]",
    "|",
];

/// Returns a view of a few records of all kinds.
fn view() -> ReadView {
    let number = |n: i64| {
        let fields = [
            ("n".to_owned(), Document::integer(n)),
            ("m".to_owned(), Document::Null),
        ];
        Value::document(&Document::Object(fields.into())).unwrap()
    };
    let values = [
        number(1),
        number(-5),
        Value::text("a text"),
        Value::binary(vec![0, 255]),
    ];
    let put = |(at, value): (usize, Value)| Command::Put {
        key: Key::new(format!("user:{at}")).unwrap(),
        value: value.into(),
        lifetime: Lifetime::Forever,
        condition: None,
        return_previous: false,
    };
    let requests = values.into_iter().enumerate().map(put).map(|put| put.to_bytes());
    let mut store = Store::empty();
    for (index, requests) in [(1, Vec::new()), (2, requests.collect())] {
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
        let proposed_at = Timestamp::new(1_000);
        store.apply(
            meta,
            &Batch {
                proposed_at,
                groups: vec![group],
            },
        );
    }
    store.view()
}

/// Builds a query from lines `part=text`, as the HTTP interface does from fields. `None`: a part is invalid.
fn query(text: &str) -> Option<Query> {
    let mut query = Query::all(10);
    for line in text.lines() {
        let (part, text) = line.split_once('=')?;
        match part {
            "where" => query.filter(text).ok()?,
            "pattern" => query.pattern(text).ok()?,
            "glob" => query.glob(text).ok()?,
            "order" => query.order_by(text).ok()?,
            "select" => query.select("field", text).ok()?,
            "prefix" => query.prefix(text.as_bytes()),
            _ => return None,
        }
    }
    Some(query)
}

#[test]
fn any_query_is_answered_or_refused() {
    let view = view();
    let samples = [
        "where=value.n >= 1 && key.startsWith('user:')\norder=$.n",
        "where=has(value.m) || size(key) < 7\nselect=value.n + 1",
        "where=[1, 2.5][0] == 1 ? ttl == null : version in [1, 2]",
        "pattern=^user:\\d+$\nglob=user:*",
        "pattern=(?i)(a|B[^c-e]){1,3}?x*\nprefix=user",
    ];
    Fuzz::new("queries", samples)
        .words(WORDS)
        .memory(MEMORY_MAX, MEASURE)
        .run(|input| {
            let query = std::str::from_utf8(input).ok().and_then(query);
            let found = query.map(|query| {
                let _ = query.explain(&view);
                query.run(&view, Output::Pairs, &Start::Now, || false)
            });
            found.is_some_and(|found| found.is_ok())
        });
}

#[test]
fn any_text_is_an_expression_or_refused() {
    let samples = [
        "value.a[0].b == 'x' && !(1 < 2)",
        "$.tags[*]",
        "$[\"first name\"]",
        "1h30m",
    ];
    Fuzz::new("expressions", samples)
        .words(WORDS)
        .memory(MEMORY_MAX, MEASURE)
        .run(|input| {
            let text = String::from_utf8_lossy(input);
            let parsed = expression::parse(&text);
            if let Err(error) = &parsed {
                assert!(error.offset() <= text.len(), "the error is outside of the text");
                let _ = error.explain(&text);
            }
            let found = [
                parsed.is_ok(),
                extractor::parse(&text).is_ok(),
                duration::parse(&text).is_some(),
            ];
            found.contains(&true)
        });
}

/// An accepted pattern is also matched with keys.
#[test]
fn any_text_is_a_pattern_or_refused() {
    let view = view();
    let samples = [
        "^a(b|c)*[d-f]{2,}\\w$",
        "(?i)(?:u|\\d[^c-e]){1,3}?.+",
        "user:*:?",
        "^user:\\d$",
    ];
    Fuzz::new("patterns", samples)
        .words(
            WORDS
                .into_iter()
                .chain(["(", "(?:", "[", "]", "-", "\\", "{1000}", "^", "é"]),
        )
        .memory(MEMORY_MAX, MEASURE)
        .run(|input| {
            let text = String::from_utf8_lossy(input);
            let (mut by_pattern, mut by_glob) = (Query::all(10), Query::all(10));
            let is_pattern = by_pattern.pattern(&text).is_ok();
            let _ = by_glob.glob(&text);
            for query in [by_pattern, by_glob] {
                let _ = query.run(&view, Output::Pairs, &Start::Now, || false);
            }
            is_pattern
        });
}

/// A caller can change a cursor, so its position can be anything.
#[test]
fn any_cursor_continues_a_query_or_is_refused() {
    let view = view();
    let (by_key, mut by_value) = (Query::all(1), Query::all(1));
    by_value.order_by("$.n").unwrap();
    let queries = [by_key, by_value];
    let run = |query: &Query, start: &Start| query.run(&view, Output::Pairs, start, || false);
    let cursor = |query| run(query, &Start::Now).unwrap().cursor.unwrap().to_string();
    Fuzz::new("cursors of queries", queries.iter().map(cursor))
        .words(["0", "1", "7f", "80", "ff", "ffffffffffffffff", "A", "_"])
        .memory(MEMORY_MAX, MEASURE)
        .run(|input| {
            let Ok(cursor) = String::from_utf8_lossy(input).parse::<QueryCursor>() else {
                return false;
            };
            let start = Start::Behind(cursor);
            queries.iter().any(|query| run(query, &start).is_ok())
        });
}

#[test]
fn any_cursor_or_stored_filter_is_read_or_refused() {
    let position = "7";
    let filters = [
        b"\x01\x07\x01\x00\x00\x00\x05user:".to_vec(),
        b"\x01\x01\x05\x00\x00\x00\x04^a+$".to_vec(),
        position.as_bytes().to_vec(),
        b"s00ff".to_vec(),
    ];
    Fuzz::new("cursors and filters", filters)
        .memory(MEMORY_MAX, MEASURE)
        .run(|input| {
            let text = String::from_utf8_lossy(input);
            let stored = Filter::from_bytes(input);
            if let Ok(filter) = &stored {
                let again = Filter::from_bytes(&filter.to_bytes());
                assert!(again.is_ok(), "a filter is not read as it was stored");
            }
            let found = [
                stored.is_ok(),
                text.parse::<Cursor>().is_ok(),
                text.parse::<IndexCursor>().is_ok(),
                text.parse::<QueryCursor>().is_ok(),
                text.parse::<Position>().is_ok(),
            ];
            found.contains(&true)
        });
}
