//! Invalid bodies are rejected with the name and position of the error.

use serde::Deserialize;

use super::*;
use crate::respond::error::body_of;

#[derive(Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Whole {
    #[serde(default)]
    operations: Vec<Item>,
    #[serde(default)]
    range: Option<Range>,
    #[serde(default)]
    success: Vec<Step>,
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Item {
    key: String,
    ttl: Option<u64>,
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Range {
    start: String,
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Step {
    Put(Item),
}

fn refused(body: &str) -> serde_json::Value {
    let refusal = json::<Whole>(body.as_bytes()).unwrap_err();
    serde_json::from_slice::<serde_json::Value>(&body_of(&refusal)).unwrap()["error"].take()
}

#[test]
fn a_list_is_no_object_at_any_depth() {
    for body in [
        r#"{"operations":[["colour",1]]}"#,
        r#"{"range":["a"]}"#,
        r#"{"success":[{"put":["a",1]}]}"#,
        r#"{"operations":[{"key":"a"},["b",1]]}"#,
    ] {
        let message = refused(body)["message"].to_string();
        assert!(message.contains("must be an object, not a list"), "{message}");
    }
    let whole: Whole =
        json(br#"{"operations":[{"key":"a"}],"success":[{"put":{"key":"b","ttl":1}}]}"#).unwrap();
    assert_eq!((whole.operations.len(), whole.success.len()), (1, 1));
}

#[test]
fn an_error_in_an_item_names_its_place() {
    for (body, part, place, message) in [
        (
            r#"{"operations":[{"key":"a"},{"key":"b","tll":1}]}"#,
            "item",
            1,
            "item 1: there is no field `tll` here",
        ),
        (
            r#"{"operations":[{"ttl":1}]}"#,
            "item",
            0,
            "item 0: missing field `key`",
        ),
        (
            r#"{"success":[{"put":{"key":1}}]}"#,
            "success",
            0,
            "field `success[0].put.key` is invalid",
        ),
    ] {
        let error = refused(body);
        assert_eq!(error["details"][part], place, "{error}");
        assert!(error["message"].as_str().unwrap().contains(message), "{error}");
    }
    assert_eq!(refused(r#"{"operation":[]}"#)["details"]["field"], "operation");
}

#[test]
fn no_message_names_a_type_of_the_source() {
    for body in [
        "1",
        r#"{"operations":[1]}"#,
        r#"{"range":"a"}"#,
        r#"{"success":[1]}"#,
        r#"{"success":["puts"]}"#,
    ] {
        let message = refused(body)["message"].to_string();
        for name in ["struct", "enum", "Item", "Whole", "Step"] {
            assert!(!message.contains(name), "{message}");
        }
    }
}

#[test]
fn a_byte_order_mark_is_taken_and_other_encodings_are_named() {
    assert!(json::<Whole>(b"\xef\xbb\xbf{}").is_ok());
    let wide: Vec<u8> = "{}".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for body in [&wide[..], &[&b"\xff\xfe"[..], &wide].concat()] {
        let refusal = json::<Whole>(body).unwrap_err();
        assert!(format!("{refusal:?}").contains("UTF-16"), "{refusal:?}");
    }
}

#[test]
fn a_long_name_or_string_is_quoted_in_part() {
    let long = "\u{7f}".repeat(1 << 20);
    for body in [
        r#"{"LONG":1}"#,
        r#""LONG""#,
        r#"{"operations":"LONG"}"#,
        r#"{"operations":["LONG"]}"#,
        r#"{"operations":[{"key":"a","ttl":"LONG"}]}"#,
        r#"{"success":[{"LONG":1}]}"#,
        r#"{"success":["LONG"]}"#,
    ] {
        let error = refused(&body.replace("LONG", &long)).to_string();
        assert!(
            error.len() < 1_500 && error.contains("..."),
            "{body}: {error:.2000}"
        );
    }
}
