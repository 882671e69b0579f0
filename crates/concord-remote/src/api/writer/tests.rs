//! Compares the writer with `serde_json`.

use std::collections::BTreeMap;

use concord_core::ids::Timestamp;
use concord_core::value::ValueFormat;
use concord_value::packed_from_json;
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};

use super::{SHORT_KEY_BYTES, write_json};
use crate::api::{OkBody, RecordBody, ValueBody};

fn written(value: &impl Serialize) -> Option<String> {
    let mut out = Vec::new();
    write_json(&mut out, value).ok()?;
    Some(String::from_utf8(out).unwrap())
}

#[track_caller]
fn assert_same(value: &impl Serialize) {
    assert_eq!(written(value), Some(serde_json::to_string(value).unwrap()));
}

/// Texts of all lengths that the writer tells apart. Many need no escape.
fn texts() -> impl Strategy<Value = String> {
    let letter = prop_oneof![40 => proptest::char::range('#', '['), 1 => any::<char>()];
    prop_oneof![vec(letter.clone(), 0..9), vec(letter, 0..80)].prop_map(String::from_iter)
}

fn trees() -> impl Strategy<Value = Json> {
    let leaf = prop_oneof![
        Just(Json::Null),
        any::<bool>().prop_map(Json::from),
        any::<i64>().prop_map(Json::from),
        any::<u64>().prop_map(Json::from),
        any::<f64>().prop_map(Json::from),
        texts().prop_map(Json::from),
    ];
    leaf.prop_recursive(3, 12, 4, |tree| {
        prop_oneof![
            vec(tree.clone(), 0..4).prop_map(Json::from),
            btree_map(texts(), tree, 0..4).prop_map(Json::from_iter),
        ]
    })
}

fn values() -> impl Strategy<Value = (ValueFormat, Vec<u8>)> {
    prop_oneof![
        texts().prop_map(|text| (ValueFormat::Text, text.into_bytes())),
        vec(any::<u8>(), 0..1_000).prop_map(|bytes| (ValueFormat::Binary, bytes)),
        trees().prop_map(|tree| (
            ValueFormat::Document,
            packed_from_json(&tree.to_string()).unwrap()
        )),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 300,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn records_have_the_bytes_of_serde_json(
        key in prop_oneof![texts().prop_map(String::into_bytes), vec(any::<u8>(), 1..9)],
        (format, bytes) in values(),
        mod_revision in any::<u64>(),
        lease in option::of(any::<u64>()),
        ttl in option::of(option::of(any::<u64>())),
    ) {
        let mut record = RecordBody {
            value: Some(ValueBody::Stored { format, bytes: &bytes }),
            format: Some(format.into()),
            mod_revision,
            lease,
            ..RecordBody::of_key(&key)
        };
        if let Some(expires_at) = ttl {
            record = record.with_ttl(expires_at.map(Timestamp::new), Timestamp::new(7));
        }
        assert_same(&OkBody::new([Some(&record), None, Some(&record)]));
    }

    #[test]
    fn trees_have_the_bytes_of_serde_json(tree in trees()) {
        assert_same(&tree);
    }
}

/// Text that a type writes through `Display`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Shown<'a>(&'a str);

impl Serialize for Shown<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{}-{}", self.0, self.0.len()))
    }
}

#[test]
fn a_special_character_is_found_at_every_position() {
    for length in 1..SHORT_KEY_BYTES + 2 {
        for position in 0..length {
            let text = format!("{}\"{}", "a".repeat(position), "b".repeat(length - position - 1));
            assert_same(&BTreeMap::from([(&text, &text), (&"c".repeat(length), &text)]));
        }
    }
    for letter in '\0'..='\u{100}' {
        let text = letter.to_string();
        assert_same(&(
            letter,
            text.repeat(17),
            BTreeMap::from([(Shown(&text), Shown(&text))]),
        ));
    }
}

#[test]
fn every_form_of_serde_has_the_bytes_of_serde_json() {
    #[derive(Serialize)]
    struct Unit;
    #[derive(Serialize)]
    struct Empty {}
    #[derive(Serialize)]
    struct Newtype(u8);
    #[derive(Serialize)]
    struct Pair(i8, f32);
    #[derive(Serialize)]
    enum Variant {
        Unit,
        Newtype(u16),
        Tuple(i128, u128),
        Struct {
            raw: Box<RawValue>,
            bytes: std::ffi::CString,
        },
    }

    assert_same(&(Unit, Empty {}, Newtype(1), Pair(-1, 0.1), f64::NAN, [(); 0]));
    assert_same(&[
        Variant::Unit,
        Variant::Newtype(2),
        Variant::Tuple(i128::MIN, u128::MAX),
        Variant::Struct {
            raw: RawValue::from_string(r#"{ "a\"": 1.50 }"#.to_owned()).unwrap(),
            bytes: c"ab".into(),
        },
    ]);
    assert_same(&(BTreeMap::from([(-1, 1), (2, 2)]), BTreeMap::from([(true, 1)])));
    assert_eq!(written(&BTreeMap::from([([1], 1)])), None);
}

#[test]
fn a_damaged_value_is_an_error() {
    let document = packed_from_json(&json!({ "a": [1, 2] }).to_string()).unwrap();
    for (format, bytes) in [
        (ValueFormat::Text, &b"a\xff"[..]),
        (ValueFormat::Document, &document[..document.len() - 1]),
    ] {
        assert_eq!(written(&ValueBody::Stored { format, bytes }), None);
    }
}
