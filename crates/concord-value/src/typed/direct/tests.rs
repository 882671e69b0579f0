//! The direct reader agrees with the JSON text: on rows that fit their type, and on rows with random changes.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::fmt::Debug;

use concord_core::document::{Document, Finite};
use concord_core::value::ValueFormat;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::typed::read_document;
use crate::{document_from_json, document_to_json, read_stored};

const CHANGED_ROWS: u64 = 400;

const ITEMS: &str = r#"[null, true, false, 0, 1, 127, 128, 256, 65536, -1, -33, -129, 4294967296,
    9223372036854775808, 18446744073709551615, -9223372036854775808, 0.0, 1.0, -0.1, 1e16, 1e39, 1e-40, 1e-50,
    5e-324, 1.0000000596046448, 16777217.0, 3.4028235677973366e38, "", "a", "é", "ab", "7", "Unit", "New", "a\"\n\u0000",
    "a string that has more than thirty-one bytes", [], [1], [1, 2], [1, 2, 3], ["a"], [[]], {}, {"a": 1},
    {"Unit": null}, {"Unit": 1}, {"New": 1, "Unit": null}, {"Pair": [1, 2]}, {"Named": [1]}]"#;

const NAMES: &[&str] = &[
    "",
    "a",
    "b",
    "old",
    "type",
    "t",
    "c",
    "Unit",
    "New",
    "Pair",
    "Named",
    "0",
    "7",
    "07",
    "+7",
    "-7",
    "-0",
    " 7",
    "7 ",
    "7\n",
    "7\"",
    "7,",
    "300",
    "1.5",
    "1e2",
    "true",
    "true ",
    "false",
    "null",
    "18446744073709551616",
];

struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.next() >> 33).unwrap() % bound
    }

    /// Replaces, adds, removes or renames one part of a document.
    fn change(&mut self, document: &mut Document, items: &[Document]) {
        let (item, name) = (
            items[self.below(items.len())].clone(),
            NAMES[self.below(NAMES.len())],
        );
        match (document, self.below(10)) {
            (Document::Array(list), 1) => list.push(item),
            (Document::Array(list), 2) => drop(list.pop()),
            (Document::Array(list), 3..) if !list.is_empty() => {
                let place = self.below(list.len());
                self.change(&mut list[place], items);
            }
            (Document::Object(fields), 1) => drop(fields.insert(name.to_owned(), item)),
            (Document::Object(fields), kind @ 2..) if !fields.is_empty() => {
                let old = fields.keys().nth(self.below(fields.len())).unwrap().clone();
                let mut value = fields.remove(&old).unwrap();
                if kind > 4 {
                    self.change(&mut value, items);
                    fields.insert(old, value);
                } else if kind > 2 {
                    fields.insert(name.to_owned(), value);
                }
            }
            (document, _) => *document = item,
        }
    }
}

/// Compares results and errors. Returns whether the document fits, and whether it was read directly.
fn compare<T: DeserializeOwned + Debug>(document: &Document) -> (bool, bool) {
    let bytes = document.encode().unwrap();
    let new = read_stored::<T>(ValueFormat::Document, &bytes);
    let old = read_document::<T>(ValueFormat::Document, Some(document.clone()));
    assert_eq!(
        format!("{new:?}"),
        format!("{old:?}"),
        "{} as {}",
        document_to_json(document),
        std::any::type_name::<T>()
    );
    (old.is_ok(), super::read::<T>(&bytes).is_some())
}

fn compare_changed<T: DeserializeOwned + Debug>(row: &Document) {
    let Ok(Document::Array(items)) = document_from_json(ITEMS) else {
        panic!("the items are a list");
    };
    for item in &items {
        compare::<T>(item);
    }
    for seed in 0..CHANGED_ROWS {
        let (mut random, mut changed) = (Random(seed), row.clone());
        for _ in 0..=seed % 2 {
            random.change(&mut changed, &items);
        }
        compare::<T>(&changed);
    }
}

/// `json` fits `T`, and needs no text to be read.
fn agrees<T: DeserializeOwned + Debug>(json: &str) {
    let row = document_from_json(json).unwrap();
    assert_eq!(compare::<T>(&row), (true, true), "{json}");
    compare_changed::<T>(&row);
}

#[derive(Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
struct Unit;

#[derive(Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
struct Wrapped(u8);

#[derive(Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
enum External {
    Unit,
    New(u8),
    Pair(u8, i8),
    Named { a: u8 },
}

#[derive(Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
struct Strict {
    #[serde(alias = "old")]
    a: u8,
    #[serde(default)]
    b: Vec<Option<String>>,
}

#[test]
fn scalars_agree() {
    agrees::<(u8, u16, u32, u64, u128)>("[1, 300, 70000, 18446744073709551615, 5]");
    agrees::<(i8, i16, i32, i64, i128)>("[-1, 300, -70000, -9223372036854775808, -5]");
    agrees::<(f32, f32, f64, f64)>("[0.1, 3, 1e300, -3]");
    agrees::<(bool, char, String, (), Unit)>(r#"[true, "é", "a\"b", null, null]"#);
    agrees::<(CString, CString, Wrapped, Option<Option<u8>>)>(r#"["a\n", [1, 2], 3, 4]"#);
    agrees::<(std::net::IpAddr, std::time::Duration)>(r#"["127.0.0.1", {"secs": 1, "nanos": 2}]"#);
}

#[test]
fn structs_agree() {
    #[derive(Debug, Deserialize, PartialEq)]
    struct Plain {
        a: Strict,
        b: Option<[u8; 2]>,
    }
    #[derive(Debug, Deserialize, PartialEq)]
    struct Flat {
        a: f32,
        #[serde(flatten)]
        rest: BTreeMap<String, External>,
    }
    agrees::<Plain>(r#"{"a": {"old": 1, "b": ["x", null]}, "b": [1, 2], "unknown": [{"a": 1}]}"#);
    agrees::<Plain>("[[1, []], null]");
    agrees::<Flat>(r#"{"a": 0.1, "b": "Unit", "c": {"New": 1}}"#);
    agrees::<(serde_json::Value, IgnoredAny)>(r#"[{"a": [1, -1, 0.5, null, "x"]}, {"b": [1]}]"#);
}

#[test]
fn enums_agree() {
    #[derive(Debug, Deserialize, PartialEq)]
    #[serde(tag = "type")]
    enum Internal {
        Named {
            a: u8,
        },
        #[serde(other)]
        Other,
    }
    #[derive(Debug, Deserialize, PartialEq)]
    #[serde(tag = "t", content = "c")]
    enum Adjacent {
        Unit,
        Pair(u8, u8),
    }
    #[derive(Debug, Deserialize, PartialEq)]
    #[serde(untagged)]
    enum Untagged {
        Number(i64),
        Strict(Strict),
    }
    agrees::<Vec<External>>(
        r#"["Unit", {"Unit": null}, {"New": 1}, {"Pair": [1, -1]}, {"Named": {"a": 1}}]"#,
    );
    agrees::<Vec<Internal>>(r#"[{"type": "Named", "a": 1}, {"type": "Later"}]"#);
    agrees::<Vec<Adjacent>>(r#"[{"t": "Unit"}, {"t": "Pair", "c": [1, 2]}]"#);
    agrees::<Vec<Untagged>>(r#"[-1, {"a": 1}]"#);
}

#[test]
fn keys_of_maps_agree() {
    agrees::<BTreeMap<u8, u8>>(r#"{"1": 1}"#);
    agrees::<BTreeMap<i64, u8>>(r#"{"-1": 1}"#);
    agrees::<BTreeMap<i128, u8>>(r#"{"-18446744073709551616": 1}"#);
    agrees::<BTreeMap<bool, u8>>(r#"{"true": 1}"#);
    agrees::<BTreeMap<Option<Wrapped>, u8>>(r#"{"1": 1}"#);
    agrees::<BTreeMap<External, u8>>(r#"{"Unit": 1}"#);
    agrees::<BTreeMap<CString, u8>>(r#"{"a": 1}"#);
}

#[test]
fn floats_round_to_the_same_f32() {
    let mut random = Random(1);
    for _ in 0..3_000 {
        let single = f32::from_bits(u32::try_from(random.next() >> 32).unwrap());
        let halfway = f64::from(single).midpoint(single.next_up().into());
        let near = [single.into(), halfway.next_down(), halfway, halfway.next_up()];
        for number in near.into_iter().filter_map(Finite::new) {
            compare::<f32>(&Document::Float(number));
        }
    }
}

#[test]
fn types_that_need_the_text_or_ignore_errors_agree() {
    #[derive(Debug, PartialEq)]
    struct Lenient<T>(Result<T, String>);
    impl<'de, T: Deserialize<'de>> Deserialize<'de> for Lenient<T> {
        fn deserialize<D: Deserializer<'de>>(item: D) -> Result<Self, D::Error> {
            Ok(Self(T::deserialize(item).map_err(|error| error.to_string())))
        }
    }
    agrees::<(Lenient<u8>, Lenient<Strict>, Lenient<(u8,)>)>(r#"[1, {"a": 1}, [1]]"#);
    agrees::<Vec<Lenient<External>>>(r#"["Unit", {"New": 1}]"#);
    let row = document_from_json(r#"[{"a": 1.0}, 2]"#).unwrap();
    assert_eq!(compare::<(Box<RawValue>, u8)>(&row), (true, false));
    compare_changed::<(Box<RawValue>, u8)>(&row);
}

#[test]
fn the_limit_of_depth_is_the_same() {
    let nested = |levels| (0..levels).fold(Document::Null, |inner, _| Document::Array(vec![inner]));
    assert_eq!(compare::<serde_json::Value>(&nested(127)), (true, true));
    assert_eq!(compare::<serde_json::Value>(&nested(128)), (false, false));
    assert_eq!(compare::<Vec<IgnoredAny>>(&nested(128)), (true, true));
}

#[test]
fn bytes_that_are_no_document_give_an_error() {
    let deep = [0x91; 100_000];
    for bytes in [
        &[][..],
        &[0xa2, b'a'],
        &[0xa1, 0xff],
        &[0xdd, 0xff, 0xff, 0xff, 0xff],
        &[1, 2],
        &deep,
    ] {
        assert!(read_stored::<serde_json::Value>(ValueFormat::Document, bytes).is_err());
    }
}
