//! Tests of what a change keeps, and of the rows that are rejected.

mod attributes;
mod versions;

use std::collections::{BTreeMap, HashSet};

use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::*;
use crate::IntoValue as _;

/// Changes a row as an update does and as a transaction does, stored as a document and as text.
fn change<T: Serialize + DeserializeOwned>(stored: &Json, edit: impl Fn(&mut T)) -> Json {
    let mut results = Vec::new();
    for stored in [
        stored.clone().into_value().unwrap(),
        Value::text(stored.to_string()),
    ] {
        let mut row = stored.parse().unwrap();
        let updated = edited(&stored, &mut row, &edit).unwrap();
        let put = changed(Some(&stored), &row).unwrap();
        results.extend([updated.unwrap_or(stored), put].map(|value| value.parse::<Json>().unwrap()));
    }
    results.dedup();
    assert_eq!(results.len(), 1, "{results:?}");
    results.remove(0)
}

#[derive(Serialize, Deserialize)]
struct Line {
    sku: char,
    n: u32,
}

#[derive(Serialize, Deserialize)]
enum State {
    Open,
    #[serde(other)]
    Unknown,
}

#[derive(Serialize, Deserialize)]
struct Order {
    #[serde(alias = "sum")]
    total: u32,
    #[serde(alias = "remark", skip_serializing_if = "Option::is_none")]
    note: Option<String>,
    state: State,
    lines: BTreeMap<String, Line>,
}

#[test]
fn a_change_keeps_unknown_fields_and_variants_but_not_what_it_removes() {
    let line = |n| json!({"sku": "a", "n": n, "gift": true});
    let expected = json!({"total": 2, "state": "Held", "frozen": true, "lines": {"1": line(5)}});
    for (total, note) in [("total", "note"), ("sum", "note"), ("total", "remark")] {
        let stored = json!({total: 1, note: "x", "state": "Held", "frozen": true, "lines": {"1": line(1), "2": line(1)}});
        let found = change(&stored, |order: &mut Order| {
            (order.total, order.note) = (2, None);
            order.lines.remove("2");
            order.lines.get_mut("1").unwrap().n = 5;
        });
        assert_eq!(found, expected);
    }
}

#[test]
fn unknown_fields_follow_their_item_of_a_list() {
    let stored = json!(['a', 'b', 'c'].map(|sku| json!({"sku": sku, "n": 1, "mark": sku})));
    let marks = |edit: fn(&mut Vec<Line>)| {
        let found = change(&stored, edit);
        found
            .as_array()
            .unwrap()
            .iter()
            .map(|line| line["mark"].as_str().unwrap_or("-"))
            .collect::<String>()
    };
    assert_eq!(marks(|lines| lines.reverse()), "cba");
    assert_eq!(
        marks(|lines| lines.iter_mut().for_each(|line| line.n += 1)),
        "abc"
    );
    assert_eq!(marks(|lines| lines[0].sku = 'c'), "abc");
    assert_eq!(marks(|lines| lines.insert(1, Line { sku: 'd', n: 1 })), "a-bc");
    assert_eq!(marks(|lines| lines[0].n = lines.remove(0).n + 1), "bc");
    let rotate = |lines: &mut Vec<Line>| {
        lines.remove(0);
        lines.push(Line { sku: 'd', n: 1 });
    };
    assert_eq!(marks(rotate), "bc-");

    let long = |n| Json::from_iter((0..300).map(|mark| json!({"sku": "a", "n": n, "mark": mark})));
    assert_eq!(
        change(&long(1), |lines: &mut Vec<Line>| lines
            .iter_mut()
            .for_each(|line| line.n = 2)),
        long(2)
    );
}

#[test]
fn a_set_without_an_order_does_not_cost_unknown_fields() {
    #[derive(Serialize, Deserialize)]
    struct Tagged {
        tags: HashSet<u32>,
    }
    let stored = json!({"tags": Vec::from_iter(0..20), "new": 1})
        .into_value()
        .unwrap();
    let tags: HashSet<_> = (5..25).collect();
    let value = changed(Some(&stored), &Tagged { tags: tags.clone() }).unwrap();
    assert_eq!(value.parse::<Tagged>().unwrap().tags, tags);
    assert_eq!(value.parse::<Json>().unwrap()["new"], 1);
    assert_eq!(
        edited(&value, &mut value.parse::<Tagged>().unwrap(), |_| {}),
        Ok(None)
    );
}

#[test]
fn a_row_that_could_not_be_read_back_is_rejected() {
    #[derive(Serialize, Deserialize)]
    struct Rated {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        rates: Vec<Option<f32>>,
    }
    let reason = |rates| changed(None, &Rated { rates }).unwrap_err().to_string();
    assert_eq!(
        reason(vec![None, Some(f32::INFINITY)]),
        "rates[1]: a float must be finite"
    );
    assert_eq!(
        reason(vec![]),
        "the row could not be read back: missing field `rates`"
    );
    let nested = |levels| replaced(&(0..levels).fold(json!(1), |inner, _| json!([inner])));
    nested(127).unwrap().parse::<Json>().unwrap();
    assert!(nested(128).is_err());

    let inexact = Value::text(r#"{"sku": "a", "n": 1, "id": 100000000000000000000}"#);
    let error = changed(Some(&inexact), &Line { sku: 'a', n: 2 }).unwrap_err();
    assert!(error.to_string().ends_with("does not fit 64 bits"), "{error}");
    let mut line = Line { sku: 'a', n: 1 };
    assert_eq!(edited(&inexact, &mut line, |_| {}), Ok(None));
    assert_eq!(migrated(&inexact, &mut line, |_| {}), Err(error));
}

#[test]
fn text_that_has_the_content_of_its_row_is_not_written_again() {
    fn is_kept<T: Serialize + DeserializeOwned>(text: &str) -> bool {
        let stored = Value::text(text);
        edited(&stored, &mut stored.parse::<T>().unwrap(), |_| {}) == Ok(None)
    }
    assert!(
        ["ada", "5", "\"a\"", "{", "\"a"]
            .into_iter()
            .all(is_kept::<String>)
    );
    assert!(is_kept::<u32>(" 5\n") && is_kept::<f64>("5") && is_kept::<State>("Held"));
    assert!(is_kept::<Line>(r#"{"sku": "a", "n": 1, "gift": true}"#));
}

/// Counts how often it is read. Each test has a thread of its own.
#[derive(Serialize)]
struct Counted;

thread_local!(static READS: std::cell::Cell<u32> = const { std::cell::Cell::new(0) });

impl<'de> Deserialize<'de> for Counted {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        READS.set(READS.get() + 1);
        <()>::deserialize(deserializer).map(|()| Self)
    }
}

#[test]
fn the_number_of_reads_does_not_grow_with_the_row() {
    type Row = (Counted, Vec<Order>, Vec<u8>);
    let reads = |order: Json, count: usize| {
        let stored = json!([null, vec![order; count], vec![200; count * 10]]);
        let stored = stored.into_value().unwrap();
        let mut row: Row = stored.parse().unwrap();
        READS.set(0);
        let value = edited(&stored, &mut row, |row| row.2[0] = 1).unwrap().unwrap();
        let reads = READS.get();
        assert_eq!(value.parse::<Row>().unwrap().2, row.2);
        reads
    };
    assert_eq!(reads(json!({"total": 1, "state": "Open", "lines": {}}), 100), 1);
    let old = json!({"sum": 1, "state": "Held", "frozen": true, "lines": {}});
    assert_eq!(reads(old.clone(), 100), reads(old, 1));
}
