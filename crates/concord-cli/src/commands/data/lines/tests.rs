//! Tests the forms of records, and the messages about them.

use serde_json::{Value, json};

use super::*;
use crate::args::{InputArgs, InputFormat};

mod formats;
mod settings;

fn in_every_encoding(text: &str) -> [Vec<u8>; 4] {
    let marked = format!("\u{feff}{text}");
    [
        text.as_bytes().to_vec(),
        marked.as_bytes().to_vec(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ]
}

fn read(bytes: &[u8], from_line: usize) -> Result<Lines, String> {
    let mut records = Records::of(
        std::io::Cursor::new(bytes.to_vec()),
        InputFormat::Json,
        &InputArgs::default(),
        from_line,
    )
    .unwrap();
    let mut lines = Lines::default();
    while lines.read(&mut records).map_err(|error| error.to_string())? {}
    Ok(lines)
}

fn operations(text: &str) -> Result<String, String> {
    read(text.as_bytes(), 1).map(|lines| super::operations(lines.records()))
}

fn values(bytes: &[u8], from_line: usize) -> Value {
    let lines = read(bytes, from_line).unwrap();
    lines
        .records()
        .iter()
        .map(|record| serde_json::from_str::<Value>(record).unwrap())
        .collect()
}

#[test]
fn lines_become_operations_digit_by_digit() {
    let lines = "{\"key\":\"a\",\"value\":12345678901234567890123}\n\n{\"key\":\"b\",\"value\":null,\"ttl\":\"5s\"}\n";
    assert_eq!(
        operations(lines).unwrap(),
        r#"{"operations":[{"key":"a","value":12345678901234567890123},{"key":"b","value":null,"ttl":"5s"}]}"#
    );
    assert_eq!(operations("").unwrap(), r#"{"operations":[]}"#);
}

#[test]
fn printed_records_are_taken_back() {
    let printed = r#"{"key":"a","value":"AAE=","format":"binary","create_revision":2,"mod_revision":3,"version":2,"ttl":4,"ttl_ms":3001,"expires_at":99999999999999}"#;
    assert_eq!(
        operations(printed).unwrap(),
        r#"{"operations":[{"key":"a","value":"AAE=","ttl":"3001ms","format":"binary"}]}"#
    );
    assert_eq!(
        operations(&printed.replace("3001", "3001.0")),
        operations(printed)
    );
    let for_ever = r#"{"key":"a","value":1,"lease":7,"ttl":null,"ttl_ms":null,"expires_at":null}"#;
    assert_eq!(
        operations(for_ever).unwrap(),
        r#"{"operations":[{"key":"a","value":1,"lease":7}]}"#
    );
}

#[test]
fn what_is_wrong_is_said_with_its_line() {
    for (text, expected) in [
        ("{}\n{\n", "line 1: `key` is missing"),
        ("\n{\"key\":\"a\"}", "line 2: `value` is missing"),
        (
            "\n\n{\"key\":\"a\",\"vlaue\":1}",
            "line 3: column 18: unknown field `vlaue`",
        ),
        ("{\"key\":\"a\",", "line 1: the record has no end"),
        ("[\"a\",1,5]", "line 1: must be an object"),
        (
            "{\"key\":\"a\",\"key_base64\":\"/w==\",\"value\":1}",
            "line 1: `key` cannot be combined with `key_base64`",
        ),
    ] {
        let error = operations(text).unwrap_err();
        assert!(error.starts_with(expected), "{text}: {error}");
    }
    let lines = read(b"\n{\"key\":\"a\",\"value\":1}", 1).unwrap();
    let refused = ClientError::Refused {
        endpoint: String::new(),
        status: 400,
        code: "invalid_key".to_owned(),
        message: "key is empty".to_owned(),
        details: json!({ "item": 0 }),
    };
    assert_eq!(lines.placed(refused).to_string(), "line 2: key is empty");
}

#[test]
fn lines_arrays_and_pages_give_the_same_records_in_every_encoding() {
    let all = json!([
        {"key": "ü\"}", "value": {"items": [{"key": 1}], "a": "\\"}},
        {"value": [[{}], "]"], "key": "items"},
    ]);
    let page = json!({"count": 2, "items": all, "next_cursor": null, "other": {"items": []}});
    for text in [
        format!("{}\r\n\u{feff}{}", all[0], all[1]),
        format!("{:#}\n{:#}\n", all[0], all[1]),
        format!("{all}"),
        format!("[]{all:#}"),
        format!("{page}\n"),
        format!("{page:#}"),
    ] {
        for saved in in_every_encoding(&text) {
            assert_eq!(values(&saved, 1), all, "{text}");
        }
    }
}

#[test]
fn an_input_that_is_cut_off_is_never_taken_for_a_whole_one() {
    let all = json!([{"key": "a\\", "value": [1]}, {"key": "b", "value": {"c": 2}}]);
    for text in [
        format!("{all:#}"),
        json!({"items": all, "more": false}).to_string(),
    ] {
        for end in 1..text.len() {
            assert!(operations(&text[..end]).is_err(), "{}", &text[..end]);
        }
    }
}

#[test]
fn records_of_etcd_and_consul_are_decoded() {
    let expected = json!([{"key": "app/name", "value": "shop", "format": "text"}]);
    let etcd =
        r#"{"key":"YXBwL25hbWU=","create_revision":2,"mod_revision":2,"version":1,"value":"c2hvcA=="}"#;
    for text in [
        etcd,
        &format!(r#"{{"header":{{"revision":2}},"kvs":[{etcd}],"count":1}} {{"header":{{"revision":2}}}}"#),
        r#"{"key":"YXBwL25hbWU=","mod_revision":"2","value":"c2hvcA==","lease":"0"}"#,
        "[\n\t{\n\t\t\"key\": \"app/name\",\n\t\t\"flags\": 0,\n\t\t\"value\": \"c2hvcA==\"\n\t}\n]\n",
        r#"[{"LockIndex":0,"Key":"app/name","Flags":0,"Value":"c2hvcA==","ModifyIndex":9}]"#,
    ] {
        assert_eq!(values(text.as_bytes(), 1), expected, "{text}");
    }
    let others = r#"{"kvs":[{"key":"YQ==","lease":"7"},{"key":"Yg==","value":"/w=="}]}"#;
    assert_eq!(
        values(others.as_bytes(), 1),
        json!([
            {"key": "a", "value": "", "format": "text", "lease": 7},
            {"key": "b", "value": "/w==", "format": "binary"},
        ])
    );
}

#[test]
fn a_record_of_consul_without_flags_gets_a_note() {
    for (fields, has_note) in [
        (r#""value":"aGVsbG8gd29ybGQ=""#, true),
        (r#""value":"aGVsbG8gd29ybGQ=","flags":0"#, false),
        (r#""value":"aGVsbG8gd29ybGQ=","format":"text""#, false),
        (r#""value":"shop""#, false),
        (r#""value":"AAEC"},{"key":"b","value":"","flags":0"#, true),
        (r#""value":"","flags":0},{"key":"b","value":"AAEC""#, true),
        (r#""value":"""#, false),
    ] {
        let lines = read(format!(r#"[{{"key":"a",{fields}}}]"#).as_bytes(), 1).unwrap();
        assert_eq!(lines.notes.concat().contains("Base64"), has_note, "{fields}");
    }
}

#[test]
fn own_records_that_look_like_base64_stay_as_they_are() {
    for (rest, key) in [
        ("", "YQ=="),
        (r#","mod_revision":2,"format":"text""#, "YQ=="),
        (r#","mod_revision":2"#, "user"),
    ] {
        let text = format!(r#"{{"key":"{key}","value":"shop"{rest}}}"#);
        let found = values(text.as_bytes(), 1);
        assert_eq!(
            (&found[0]["key"], &found[0]["value"]),
            (&json!(key), &json!("shop"))
        );
    }
}

#[test]
fn other_forms_are_named_with_the_way_to_read_them() {
    for (text, expected) in [
        ("# settings\nexport A=1\n", "a .env file"),
        ("db:\n  host: a\n", "--format yaml"),
        ("db.host=a\n", "--format properties"),
        ("{\"db\": {\"host\": \"a\"}}", "--format json-nested"),
        ("---\n", "YAML"),
        ("// keys\n{}", "a comment"),
        ("key;value\na;1\n", "CSV"),
        ("app/name\nshop\n", "plain text"),
        ("{\n \"db\": {\"host\": \"a\"}\n}", "--format object"),
        ("[db]\nhost = 1\n", "like TOML"),
        ("title = \"a\"\n[db] # x\nhost = 1\n", "like TOML"),
    ] {
        let error = operations(text).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn errors_have_the_position_in_the_input() {
    for (bytes, expected) in [
        (
            &b"\n{\"key\":\"z\",\"value\":\"Gr\xfcn\"}"[..],
            "line 2: column 23: this character is neither",
        ),
        (
            b"[\n {\n  \"key\": \"a\",\n  \"value\": tru\n }\n]",
            "line 5: column 0: expected",
        ),
        (
            b"[{\"key\":\"a\",\"value\":1},{\"key\":\"b\"}]",
            "line 1: column 24: `value` is missing",
        ),
    ] {
        let error = read(bytes, 1).unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn lines_before_the_first_wanted_one_may_have_anything() {
    for before in [
        &b"[INFO] {"[..],
        b"{\"key\":\"a",
        b"{\"key\":\"a\",\"value\":",
        b"{\"value\":[[",
        b"{",
        b"\xfc",
    ] {
        let text = [before, b"\n{\"key\":\"b\",\"value\":2}\n"].concat();
        assert_eq!(values(&text, 2), json!([{"key": "b", "value": 2}]), "{before:?}");
    }
    let array = b"[\n{\n\"key\":\"a\",\"value\":1\n},\n{\n\"key\":\"b\",\"value\":2\n}\n]";
    assert_eq!(values(array, 5), json!([{"key": "b", "value": 2}]));
}

#[test]
fn another_prefix_keeps_the_digits_of_values_and_the_bytes_of_keys() {
    let text = r#"{"key":"a/x","value":12345678901234567890123} {"key":"b","value":1}
        {"key_base64":"YS//","value":1.50} {"kvs":[{"key":"YS/+","value":"eA=="}]}"#;
    let mut records = Records::of(text.as_bytes(), InputFormat::Json, &InputArgs::default(), 1).unwrap();
    let mut lines = Lines::of(Selection::new(Some("a/"), Some("new/")));
    while lines.read(&mut records).unwrap() {}
    let expected = [
        r#"{"key":"new/x","value":12345678901234567890123}"#,
        r#"{"key_base64":"bmV3L/8=","value":1.50}"#,
        r#"{"format":"text","key_base64":"bmV3L/4=","value":"x"}"#,
    ];
    assert_eq!(lines.records(), expected);
    assert_eq!(lines.left_out(), 1);
}

#[test]
fn a_deadline_limits_the_ttl_or_leaves_the_record_out() {
    let hour = std::time::Duration::from_secs(3600);
    let soon = jiff::Timestamp::now() + hour;
    let ttls = |fields: &str| {
        let lines = read(format!(r#"{{"key":"a","value":1,{fields}}}"#).as_bytes(), 1)?;
        Ok::<Vec<_>, String>(lines.parsed().map(|record| record.unwrap().ttl).collect())
    };
    for fields in [
        format!(r#""expires_at":{}"#, soon.as_millisecond()),
        format!(r#""expires_at":{}.0,"ttl_ms":86400000"#, soon.as_millisecond()),
        format!(r#""expires_at":"{soon}""#),
    ] {
        let ttl = ttls(&fields).unwrap()[0].unwrap();
        assert!(hour / 2 < ttl && ttl <= hour, "{fields}: {ttl:?}");
    }
    assert_eq!(ttls(r#""expires_at":1700000000000,"ttl_ms":5000"#).unwrap(), []);
    assert_eq!(ttls(r#""expires_at":1700000000000,"lease":7"#).unwrap(), [None]);
    for time in ["1900000000", "0", "-1", "\"2030-01-31\"", "true"] {
        let error = ttls(&format!(r#""expires_at":{time}"#)).unwrap_err();
        assert!(error.starts_with("line 1: `expires_at` must be"), "{error}");
    }
}
