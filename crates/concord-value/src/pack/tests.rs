//! Compares the direct conversion with the one through `serde_json::Value`, which has written all released rows.

use concord_core::document::Document;
use concord_core::value::Value;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use serde::ser::{
    SerializeMap as _, SerializeSeq as _, SerializeStruct as _, SerializeStructVariant as _,
    SerializeTuple as _, SerializeTupleStruct as _, SerializeTupleVariant as _,
};
use serde_json::value::RawValue;

use super::*;
use crate::{Doc, IntoValue as _, document_from_value, row};

const NAMES: [&str; 6] = ["b", "a", "aa", "é", "Z", "a_name_that_has_more_than_31_bytes"];

/// A value that makes any call of a serializer.
#[derive(Clone, Debug)]
enum Any {
    /// Written as the narrowest type that holds it.
    Signed(i128),
    Unsigned(u128),
    Single(f32),
    Double(f64),
    Bool(bool),
    Char(char),
    Text(String),
    Bytes(Vec<u8>),
    Raw(&'static str),
    Fails,
    /// The number selects one of the calls of this kind.
    Unit(u8),
    Wrapped(u8, Box<Self>),
    List(u8, Vec<Self>),
    Struct(u8, Vec<(&'static str, Self)>),
    Map(Option<usize>, Vec<(Self, Self)>),
}

/// Writes a value. If the flag is set, a float that is not finite fails, as it does in a row.
struct Written<'a>(&'a Any, bool);

macro_rules! narrowest {
    ($number:expr, $serializer:expr, $($narrow:ty),+) => {{
        $(if let Ok(number) = <$narrow>::try_from($number) {
            return number.serialize($serializer);
        })+
        $number.serialize($serializer)
    }};
}

impl Serialize for Written<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let of = |value| Written(value, self.1);
        macro_rules! fill {
            ($container:expr, $method:ident, $items:expr, $($name:ident)?) => {{
                let mut container = $container?;
                for ($($name,)? item,) in $items {
                    container.$method($($name,)? &of(item))?;
                }
                container.end()
            }};
        }
        let one = |item| (item,);
        let named = |field: &'_ (&'static str, Any)| field.0;
        let not_finite = || Err(S::Error::custom("a float must be finite"));
        match self.0 {
            Any::Signed(number) => narrowest!(*number, out, i8, i16, i32, i64),
            Any::Unsigned(number) => narrowest!(*number, out, u8, u16, u32, u64),
            Any::Single(number) if self.1 && !number.is_finite() => not_finite(),
            Any::Double(number) if self.1 && !number.is_finite() => not_finite(),
            Any::Single(number) => number.serialize(out),
            Any::Double(number) => number.serialize(out),
            Any::Bool(flag) => flag.serialize(out),
            Any::Char(character) => character.serialize(out),
            Any::Text(text) => out.collect_str(text),
            Any::Bytes(bytes) => out.serialize_bytes(bytes),
            Any::Raw(json) => serde_json::from_str::<&RawValue>(json).unwrap().serialize(out),
            Any::Fails => Err(S::Error::custom("it fails")),
            Any::Unit(0) => out.serialize_none(),
            Any::Unit(1) => out.serialize_unit(),
            Any::Unit(2) => out.serialize_unit_struct("S"),
            Any::Unit(_) => out.serialize_unit_variant("E", 0, "V"),
            Any::Wrapped(0, inner) => out.serialize_some(&of(inner)),
            Any::Wrapped(1, inner) => out.serialize_newtype_struct("S", &of(inner)),
            Any::Wrapped(_, inner) => out.serialize_newtype_variant("E", 0, "V", &of(inner)),
            Any::List(kind, items) => {
                let (count, items) = (items.len(), items.iter().map(one));
                match kind {
                    0 => fill!(out.serialize_seq(None), serialize_element, items,),
                    1 => fill!(out.serialize_seq(Some(20)), serialize_element, items,),
                    2 => fill!(out.serialize_tuple(count), serialize_element, items,),
                    3 => fill!(out.serialize_tuple_struct("S", count), serialize_field, items,),
                    _ => fill!(
                        out.serialize_tuple_variant("E", 0, "V", count),
                        serialize_field,
                        items,
                    ),
                }
            }
            Any::Struct(kind, fields) => {
                let (count, fields) = (fields.len(), fields.iter().map(|field| (named(field), &field.1)));
                match kind {
                    0 => fill!(out.serialize_struct("S", count), serialize_field, fields, name),
                    _ => fill!(
                        out.serialize_struct_variant("E", 0, "V", count),
                        serialize_field,
                        fields,
                        name
                    ),
                }
            }
            Any::Map(count, entries) => {
                let entries = entries.iter().map(|(key, value)| (Written(key, false), value));
                let entries: Vec<_> = entries.collect();
                let entries = entries.iter().map(|(key, value)| (key, *value));
                fill!(out.serialize_map(*count), serialize_entry, entries, key)
            }
        }
    }
}

fn scalars() -> impl Strategy<Value = Any> {
    let near_power = || (0..=64_u32, -1..=1_i128).prop_map(|(bits, offset)| (1 << bits) + offset);
    let raw = [
        r#"{"b": 1, "a": [-0.0], "b": "\n"}"#,
        "\"a\"",
        "-1",
        "100000000000000000000",
        "1e999",
    ];
    prop_oneof![
        8 => (near_power(), select(vec![1, -1])).prop_map(|(number, sign)| Any::Signed(number * sign)),
        8 => near_power().prop_map(|number| Any::Unsigned(number.unsigned_abs())),
        4 => proptest::num::f32::ANY.prop_map(Any::Single),
        4 => proptest::num::f64::ANY.prop_map(Any::Double),
        2 => any::<bool>().prop_map(Any::Bool),
        2 => any::<char>().prop_map(Any::Char),
        8 => select(vec![0, 1, 31, 32, 255, 256]).prop_map(|length| Any::Text("a".repeat(length))),
        2 => vec(any::<u8>(), 0..20).prop_map(Any::Bytes),
        2 => select(raw.to_vec()).prop_map(Any::Raw),
        4 => (0..4_u8).prop_map(Any::Unit),
        1 => Just(Any::Fails),
    ]
}

fn values() -> impl Strategy<Value = Any> {
    let wrapped = |inner: BoxedStrategy<Any>| {
        (0..3_u8, inner).prop_map(|(kind, inner)| Any::Wrapped(kind, inner.into()))
    };
    scalars().prop_recursive(4, 24, 4, move |inner| {
        let key = prop_oneof![4 => scalars(), 1 => wrapped(scalars().boxed())];
        let entries = vec((key, inner.clone()), 0..4);
        prop_oneof![
            wrapped(inner.clone()),
            (0..5_u8, vec(inner.clone(), 0..5)).prop_map(|(kind, items)| Any::List(kind, items)),
            (0..2_u8, vec((select(NAMES.to_vec()), inner), 0..5))
                .prop_map(|(kind, all)| Any::Struct(kind, all)),
            (proptest::option::of(0..20_usize), entries).prop_map(|(count, all)| Any::Map(count, all)),
        ]
    })
}

/// The conversion of release 0.4. Returns the reason of an error, and the path where it is known.
fn through_json(value: &impl Serialize) -> Result<Value, (String, Option<String>)> {
    let json = serde_path_to_error::serialize(value, serde_json::value::Serializer).map_err(|error| {
        let path = Some(error.path().to_string()).filter(|path| path != "." && !path.contains('?'));
        (error.inner().to_string(), path)
    })?;
    let document: Document = document_from_value(&json).unwrap();
    document.into_value().map_err(|error| (error.to_string(), None))
}

fn assert_agrees(found: Result<Value, UnfitValue>, value: &impl Serialize) {
    match (found, through_json(value)) {
        (Ok(found), Ok(expected)) => assert_eq!(found.bytes(), expected.bytes()),
        (Err(found), Err((reason, path))) => {
            let found = found.to_string();
            assert!(found.contains(&reason), "{found}: {reason}");
            // The old path omits a variant with several fields, and has the private field of a raw value.
            let bare = |path: &str| {
                path.replace("$serde_json::private::RawValue", "")
                    .replace(['V', '.'], "")
            };
            assert!(
                path.as_ref()
                    .is_none_or(|path| bare(&found).starts_with(&bare(path))),
                "{found}: {path:?}"
            );
        }
        (found, expected) => panic!("{found:?} is not {expected:?}"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1_000,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn bytes_and_errors_are_those_of_the_conversion_through_json(value in values()) {
        let lenient = Written(&value, false);
        assert_agrees(Doc(&lenient).into_value(), &lenient);
        assert_agrees(row::replaced(&lenient), &Written(&value, true));
    }
}

#[test]
fn long_and_deep_values_agree_too() {
    for count in [15, 16, 65_535, 65_536] {
        let list = Any::List(0, vec![Any::Unit(0); count]);
        let entries = (0..count.min(300) as u128).map(|key| (Any::Unsigned(key), Any::Unit(0)));
        for value in [list, Any::Map(None, entries.collect())] {
            assert_agrees(row::replaced(&Written(&value, false)), &Written(&value, false));
        }
    }
    for levels in 126..=129 {
        let nest = |inner, _| Any::Wrapped(2, Box::new(inner));
        for value in [
            (1..levels).fold(Any::Bytes(Vec::new()), nest),
            (2..levels).fold(Any::List(4, Vec::new()), nest),
            (2..levels).fold(Any::Struct(1, Vec::new()), nest),
        ] {
            let value = Written(&value, false);
            assert_agrees(Doc(&value).into_value(), &value);
            let expected = (levels >= 128).then(|| UnfitValue::new("a row must have fewer than 128 levels"));
            assert_eq!(row::replaced(&value).err(), expected);
        }
    }
}

#[test]
fn a_large_integer_is_rejected_with_its_field() {
    #[derive(serde::Serialize)]
    struct Ids {
        ids: [u128; 2],
    }
    let row = Ids { ids: [1, u128::MAX] };
    let expected = Err(UnfitValue::new(
        "ids[1]: number out of range: an integer must fit 64 bits",
    ));
    assert_eq!(row::replaced(&row), expected);
    assert_eq!(Doc(&row).into_value(), expected);
}
