//! Tests of reading a prefix into one type.

use std::fmt::Debug;
use std::net::IpAddr;

use serde::Deserialize;
use serde_json::json;

use super::*;
use crate::IntoValue as _;

fn document(json: &str) -> Value {
    crate::document_from_json(json).unwrap().into_value().unwrap()
}

fn read<T: DeserializeOwned>(values: &[(&str, Value)]) -> Result<T, String> {
    let entries = values.iter().map(|(id, value)| (id.as_bytes(), value));
    read_tree("app/", entries).map_err(|error| error.to_string())
}

#[derive(Deserialize)]
struct One<T> {
    field: T,
}

/// Reads the key `app/field`.
fn field<T: DeserializeOwned>(value: Value) -> Result<T, String> {
    read::<One<T>>(&[("field", value)]).map(|one| one.field)
}

#[derive(Debug, PartialEq, Deserialize)]
struct Settings {
    db: Database,
    ports: BTreeMap<u16, bool>,
    storage: Storage,
    motto: Option<String>,
    #[serde(default)]
    workers: u32,
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Database {
    password: String,
    port: u16,
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Storage {
    Memory,
    Bucket { name: String },
}

#[test]
fn folders_fill_structs_maps_and_variants() {
    let values = [
        ("db-admin", Value::binary(vec![0xff_u8])),
        ("db/password", Value::text("123456")),
        ("db/port", Value::text("5432")),
        ("ports/443", document("true")),
        ("ports/80", Value::text("false")),
        ("storage/bucket/name", document("2027")),
    ];
    let expected = Settings {
        db: Database {
            password: "123456".to_owned(),
            port: 5432,
        },
        ports: BTreeMap::from([(80, false), (443, true)]),
        storage: Storage::Bucket {
            name: "2027".to_owned(),
        },
        motto: None,
        workers: 0,
    };
    assert_eq!(read::<Settings>(&values), Ok(expected));
}

#[test]
fn a_string_gets_text_unchanged_and_the_text_of_a_number() {
    for text in ["123456", "1.10", "null", "\"a\"", "{", "", " a\n"] {
        assert_eq!(field::<String>(Value::text(text)).unwrap(), text);
        assert_eq!(field::<Option<String>>(Value::text(text)).unwrap().unwrap(), text);
    }
    for json in ["123456", "-1", "1.0", "true"] {
        assert_eq!(field::<String>(document(json)).unwrap(), json);
    }
    assert_eq!(field::<Option<String>>(document("null")), Ok(None));
    assert_eq!(field::<Vec<String>>(document(r#"["a", 1]"#)).unwrap(), ["a", "1"]);
}

#[test]
fn other_types_read_text_as_json() {
    assert_eq!(field::<u32>(Value::text("\u{feff}32\r\n")), Ok(32));
    assert_eq!(field::<Option<i8>>(document(r#""-3""#)), Ok(Some(-3)));
    assert_eq!(field::<f64>(Value::text("1.50")), Ok(1.5));
    assert_eq!(field::<Vec<u16>>(Value::text(r#"[80, "81"]"#)), Ok(vec![80, 81]));
    assert_eq!(field::<Storage>(Value::text("memory\n")), Ok(Storage::Memory));
    let bucket = Storage::Bucket { name: "a".to_owned() };
    assert_eq!(
        field::<Storage>(Value::text(r#"{"bucket": {"name": "a"}}"#)),
        Ok(bucket)
    );
}

#[test]
fn a_type_that_accepts_anything_gets_the_values_as_they_are_stored() {
    let values = [("a/text", Value::text("1")), ("a/number", document("1"))];
    let expected = json!({"a": {"text": "1", "number": 1}});
    assert_eq!(read::<serde_json::Value>(&values).unwrap(), expected);
}

#[derive(Debug, Deserialize)]
#[serde(try_from = "String")]
struct Quoting;

impl TryFrom<String> for Quoting {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Err(format!("{text} is wrong"))
    }
}

#[test]
fn an_error_names_the_key_and_not_the_value() {
    fn reason<T: DeserializeOwned + Debug>(text: &str) -> String {
        field::<T>(Value::text(text)).unwrap_err()
    }
    let rejected = "app/field: the type of the field rejects the value";
    assert_eq!(reason::<u32>("secret"), "app/field: expected u32");
    assert_eq!(reason::<u8>("123456"), "app/field: expected u8");
    assert_eq!(
        reason::<Storage>("secret"),
        "app/field: expected one of memory, bucket"
    );
    assert_eq!(reason::<Quoting>("secret"), rejected);
    assert_eq!(reason::<IpAddr>("secret"), rejected);
    assert_eq!(
        reason::<Vec<Database>>(r#"[{"port": "secret"}]"#),
        "app/field: [0].port: expected u16"
    );
}

#[test]
fn an_error_names_a_key_in_a_folder() {
    let reason = |id: &str| read::<Settings>(&[(id, Value::text("secret"))]).unwrap_err();
    assert_eq!(reason("db/port"), "app/db/port: expected u16");
    assert_eq!(reason("db/password"), "app/db/port: a value is required");
    assert_eq!(reason("db/prot"), "app/db/prot: the type has no such field");
    assert_eq!(reason("workers/a"), "app/workers: expected u32");
    assert_eq!(reason("other"), "app/db: a value is required");
}

#[test]
fn keys_that_form_no_tree_are_refused() {
    let reason = |ids: &[&[u8]]| {
        let value = document("{}");
        let entries = ids.iter().map(|id| (*id, &value));
        read_tree::<serde_json::Value>("app", entries)
            .unwrap_err()
            .to_string()
    };
    assert_eq!(
        reason(&["-a".as_bytes(), "-a/b/c".as_bytes()]),
        "app-a: the key is also the folder of app-a/b/c: delete one of them"
    );
    assert!(reason(&["/a".as_bytes()]).ends_with("use the prefix `app/`"));
    assert_eq!(reason(&[b"\xff".as_slice()]), "app\\xff: the key is not text");
    assert!(reason(&["a/".repeat(100_000).as_bytes()]).ends_with("more than 128 levels"));
}
