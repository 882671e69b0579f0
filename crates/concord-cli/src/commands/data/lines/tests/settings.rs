//! Tests that YAML, nested JSON and .properties keep every value, or are rejected with their line and without a value.

use serde_json::{Value, json};

use super::formats::{check_in_every_encoding, stored};
use crate::args::InputFormat::{self, JsonNested, Properties, Toml, Yaml};

#[track_caller]
fn error_of(format: InputFormat, text: &str) -> String {
    stored(format, text.as_bytes(), 1).unwrap_err()
}

#[test]
fn yaml_and_json_are_split_like_toml() {
    let expected = json!({"db/host": "a", "db/pool/size": 8, "db/a.b": 0.5, "users": [{"admin": true}], "none": [], "empty": {}});
    for (format, text) in [
        (
            Toml,
            "none = []\n[empty]\n[db]\nhost = 'a'\npool.size = 8\n'a.b' = 0.5\n[[users]]\nadmin = true\n",
        ),
        (
            Yaml,
            "---\nnone: []\nempty: {}\ndb:\n  host: a # main\n  pool: {size: 8}\n  a.b: 0.5\nusers:\n- admin: true\n",
        ),
        (
            JsonNested,
            "{\"none\": [], \"empty\": {},\n\"db\": {\"host\": \"a\", \"pool\": {\"size\": 8}, \"a.b\": 0.5},\n\
             \"users\": [\n{\"admin\": true}]}\n",
        ),
    ] {
        check_in_every_encoding(format, text, &expected);
    }
}

#[test]
fn a_mapping_whose_names_keys_cannot_keep_is_one_document() {
    let text = r#"{"web": {"port": 80, "routes": {"/": "y", "api": {"n": 1}}}, "e": {"": 2}}"#;
    let expected = json!({"web/port": 80, "web/routes": {"/": "y", "api": {"n": 1}}, "e": {"": 2}});
    for format in [Yaml, JsonNested] {
        check_in_every_encoding(format, text, &expected);
    }
    let text = "a: &a\n  k.io/v: '1.10'\nb:\n  <<: *a\n  tls: 'no'\n";
    let expected = json!({"a": {"k.io/v": "1.10"}, "b": {"k.io/v": "1.10", "tls": "no"}});
    check_in_every_encoding(Yaml, text, &expected);
    check_in_every_encoding(Toml, "[a]\n'k.io/v' = 1\n", &json!({"a": {"k.io/v": 1}}));
    let repeated = error_of(JsonNested, r#"{"a": {"/": 1, "/": 2}}"#);
    assert!(repeated.contains("`a` cannot be stored"), "{repeated}");
}

#[test]
fn a_yaml_value_is_refused_if_its_type_or_its_spelling_would_change() {
    let ambiguous = "no on y OFF 1.10 0.50 0123 089 +1 -0 0x1F 0o17 0b1 1_000 1e3 1e+300 1.5e+3 12e4567 .5 1. .inf -.INF .nan \
                     1:30 22:22 0:30.5 18446744073709551616 -9223372036854775809 0.1234567890123456789";
    for text in ambiguous.split(' ') {
        for file in [
            format!("z: 1\na: {text}\n"),
            format!("a:\n- [{text}]\n"),
            format!("&k {text}: 1\na: *k\n"),
        ] {
            let error = error_of(Yaml, &file);
            let parts = ["line 2: a value of `a`", "in quotes", "--format file"];
            assert!(parts.iter().all(|part| error.contains(part)), "{file}: {error}");
        }
        let quoted = stored(Yaml, format!("a: '{text}'\nb: !!str {text}\n").as_bytes(), 1);
        assert_eq!(quoted, Ok(json!({"a": text, "b": text})));
    }
    assert!(error_of(Yaml, "a: !!int 0644\n").contains("a value of `a`"));
    for text in "inf NaN tRuE nO 2020-01-31 10.0.0.8 1.2.3 8080:80 09:30 . _1 0x 1e e3 30s 1,5".split(' ') {
        let found = stored(Yaml, format!("a: {text}\nb:\n- {text}\n").as_bytes(), 1);
        assert_eq!(found, Ok(json!({"a": text, "b": [text]})));
    }
}

#[test]
fn what_keys_cannot_keep_is_refused_with_its_line_its_name_and_the_other_way() {
    for (format, text, name) in [
        (Yaml, "a: 1\n/health: open\n", "`/health`"),
        (Yaml, "a: 1\n'': open\n", "``"),
        (Toml, "a = 1\n'b/c' = 1\n", "`b/c`"),
        (JsonNested, "{\n\"b/c\": 1}", "`b/c`"),
        (Properties, "a=1\nmime.text/html=gzip\n", "`mime.text/html`"),
        (Properties, "a=1\nb.=\n", "`b.`"),
        (Properties, "a=1\n#---\nlogin.skip=true\n", "`login.skip`"),
        (Properties, "a=1\n!--- \n\nb=1\n", "`b`"),
    ] {
        let error = error_of(format, text);
        let is_complete =
            error.starts_with("line 2: ") && error.contains(name) && error.contains("--format file");
        assert!(is_complete, "{text}: {error}");
    }
    let comments = "#---\na=1\n#----\n #---\nb=2\n#---\n";
    check_in_every_encoding(Properties, comments, &json!({"a": "1", "b": "2"}));
}

#[test]
fn json_may_have_comments_and_final_commas_and_a_yaml_bracket_any_indentation() {
    let text = "// it's first\n{\"a\": {/* \"x\":\n1 */ \"b\": [\"//\", 2,],}, // c\n\"e\": { /**/ },\n}\n";
    check_in_every_encoding(JsonNested, text, &json!({"a/b": ["//", 2], "e": {}}));
    assert_eq!(stored(JsonNested, b"{// c\r\"a\": 1}", 1), Ok(json!({"a": 1})));
    for text in ["{/* 1\n2 */\n\"a\": /}", "{/* 1\n2 */ \"a\": 1,\n\"a\": 2}"] {
        let error = error_of(JsonNested, text);
        assert!(error.starts_with("line 3:"), "{error}");
    }
    let text = "web:\n  command: [\n    \"start\"\n  ]\n";
    check_in_every_encoding(Yaml, text, &json!({"web/command": ["start"]}));
}

#[test]
fn yaml_values_have_the_types_of_the_core_schema() {
    for (text, value) in [
        ("", Value::Null),
        ("~", Value::Null),
        ("True", json!(true)),
        ("false", json!(false)),
        ("0", json!(0)),
        ("1.0", json!(1.0)),
        ("-0.25", json!(-0.25)),
        ("1.0e+300", json!(1e300)),
        ("1.0e-7", json!(1e-7)),
        ("1.0e-5", json!(1e-5)),
        ("0.00001", json!(1e-5)),
        ("-1.5e+300", json!(-1.5e300)),
        ("18446744073709551615", json!(u64::MAX)),
        ("-9223372036854775808", json!(i64::MIN)),
        ("'1'", json!("1")),
        ("\"null\"", json!("null")),
        (r#""\u00fc\U0001F600\r\0""#, json!("ü😀\r\0")),
        ("|\n  one\n  two", json!("one\ntwo\n")),
        (">-\n  one\n  two", json!("one two")),
        ("!!str 1", json!("1")),
        ("! true", json!("true")),
        ("!!int 0x10", json!(16)),
        ("!!float 1.10", json!(1.1)),
        ("!!seq [1]", json!([1])),
    ] {
        check_in_every_encoding(Yaml, &format!("a: {text}\nz: 1\n"), &json!({"a": value, "z": 1}));
    }
}

#[test]
fn an_empty_yaml_document_does_not_count() {
    for text in ["a: 1\n---\n", "---\na: 1\n---\n# end\n", "---\n---\na: 1\n"] {
        check_in_every_encoding(Yaml, text, &json!({"a": 1}));
    }
    let error = error_of(Yaml, "a: 1\n---\n---\nb: 2\n");
    assert!(error.starts_with("line 3: a second document"), "{error}");
}

#[test]
fn yaml_names_are_their_text() {
    let text = "80: a\non: g\ntrue: b\n1.10: c\n~: d\n'<<': e\nx: &n 7\n*n : f\n";
    let expected =
        json!({"80": "a", "on": "g", "true": "b", "1.10": "c", "~": "d", "<<": "e", "x": 7, "7": "f"});
    check_in_every_encoding(Yaml, text, &expected);
}

#[test]
fn a_merge_prefers_own_fields_and_then_earlier_sources() {
    let text = "a: &a {x: 1, y: 1, n: {p: 1}}\nb: &b {y: 2, z: 2}\nc:\n  x: 3\n  <<: [*a, *b]\n  n: {q: 3}\nd:\n- <<: *b\n";
    let expected = json!({
        "a/x": 1, "a/y": 1, "a/n/p": 1, "b/y": 2, "b/z": 2,
        "c/x": 3, "c/y": 1, "c/z": 2, "c/n/q": 3, "d": [{"y": 2, "z": 2}],
    });
    check_in_every_encoding(Yaml, text, &expected);
}

#[test]
fn properties_are_read_as_java_reads_them() {
    let text = r#"# a comment is not continued \
  ! another one
greeting=Gr\u00fc\u00DFe \ud83d\ude00 ü
shop.topic = orders #2
shop.topic.label:"Sale"
footer one\ntwo\t\q
url==jdbc\:h2
a\ b\=c=\ 1.10\u0020
list=a,\
     #b,\

dir=C:\\
flag
"#;
    let expected = json!({
        "greeting": "Grüße 😀 ü", "shop/topic": "orders #2", "shop/topic/label": "\"Sale\"", "footer": "one\ntwo\tq",
        "url": "=jdbc:h2", "a b=c": " 1.10 ", "list": "a,#b,", "dir": "C:\\", "flag": "",
    });
    check_in_every_encoding(Properties, text, &expected);
    assert_eq!(stored(Properties, b"a = 1 \n", 1), Ok(json!({"a": "1 "})));
    let latin_1 = stored(Properties, b"a=1\nb=Gr\xfcn\n", 1).unwrap_err();
    assert!(latin_1.starts_with("line 2: column 5"), "{latin_1}");
}

#[test]
fn a_file_without_settings_has_no_records() {
    for (format, text) in [
        (Yaml, ""),
        (Yaml, "# nothing\n"),
        (Yaml, "---\n"),
        (Yaml, "{}\n"),
        (JsonNested, "{}"),
        (Properties, "\n# nothing\n"),
    ] {
        assert_eq!(stored(format, text.as_bytes(), 1), Ok(json!({})), "{text}");
    }
}

/// Each case has a text, the start of its error, and a later part of it.
fn check_errors(cases: &[(InputFormat, &str, &str, &str)]) {
    for &(format, text, start, part) in cases {
        let error = error_of(format, text);
        assert!(
            error.starts_with(start) && error.contains(part),
            "{text}: {error}"
        );
        assert!(
            !["s3cret", "@", "9999"].iter().any(|value| error.contains(value)),
            "{error}"
        );
    }
}

#[test]
fn errors_in_yaml_name_the_line_and_no_value() {
    check_errors(&[
        (Yaml, "a: s3cret\n---\nb: 1\n", "line 2:", "a second document"),
        (Yaml, "a: 1\nb: !s3cret\n", "line 2:", "this tag"),
        (Yaml, "a: 1\nb: !!binary s3cret\n", "line 2:", "this tag"),
        (Yaml, "a: 1\nb: !!int s3cret\n", "line 2:", "this tag"),
        (Yaml, "a: 1\nb: !!set {s3cret}\n", "line 2:", "this tag"),
        (Yaml, "a: 1\nb: *s3cret\n", "line 2:", "no anchor"),
        (Yaml, "a: 1\nb: @s3cret\n", "line 2:", "needs quotes"),
        (Yaml, "a: 1\nb: \"s3cret", "line 2:", "not YAML"),
        (
            Yaml,
            "a: {x: 1}\n'a': {y: s3cret}\n",
            "line 2:",
            "`a` is also set in line 1",
        ),
        (
            Yaml,
            "a: {b: 1}\na/b: s3cret\n",
            "line 2:",
            "`a/b` is empty or has a `/`",
        ),
        (Yaml, "a: 1\nb: {{ s3cret }}\n", "line 2:", "cannot be a name"),
        (Yaml, "a: 1\nb: &b [*b]\n", "line 2:", "its own anchor"),
        (Yaml, "a: 1\n<<: s3cret\n", "line 2:", "needs a mapping"),
        (Yaml, "<<: {a: 1}\n<<: {b: 1}\n", "line 2:", "[*a, *b]"),
        (Yaml, "a=s3cret\n", "line 1:", "must be a mapping"),
        (Yaml, "- s3cret\n", "line 1:", "must be a mapping"),
    ]);
}

#[test]
fn errors_in_json_and_properties_name_the_line_and_no_value() {
    check_errors(&[
        (JsonNested, "\"s3cret\"", "the input", "one JSON object"),
        (JsonNested, "", "the input", "one JSON object"),
        (JsonNested, "{\"a\":\n{\"b\":\"s3cret\"}", "line 2:", "EOF"),
        (JsonNested, "{}\n{}", "line 2:", "trailing"),
        (
            JsonNested,
            "{\"a\":{\"x\":1},\n\"a\":{}}",
            "line 2:",
            "also set in line 1",
        ),
        (
            JsonNested,
            "{\"a\":{\"b\":1},\n\"a/b\":2}",
            "line 2:",
            "has a `/`",
        ),
        (
            JsonNested,
            "{\n\"a\":99999999999999999999}",
            "line 2:",
            "`a` cannot be stored",
        ),
        (
            JsonNested,
            "{\n\"a\":\"s3cret\\ud800\"}",
            "line 2:",
            "`a` cannot be stored",
        ),
        (
            Properties,
            "a.b=1\na.b=s3cret\n",
            "line 2:",
            "`a/b`, the first in line 1",
        ),
        (Properties, "a.b=1\na/b=s3cret\n", "line 2:", "has a `/`"),
        (
            Properties,
            "a=\\\n1\nb=C:\\users\\s3cret\n",
            "line 3:",
            "four hexadecimal",
        ),
        (Properties, "a=s3cret\\u+123\n", "line 1:", "four hexadecimal"),
        (Properties, "a=s3cret\\ud83d\n", "line 1:", "surrogate pair"),
        (Properties, "a=1\n=s3cret\n", "line 2:", "is missing"),
        (Properties, "a=1\nb=s3cret,\\\n", "line 2:", "the file ends"),
        (Properties, "a=1\nb=s3cret\0\0", "line 2:", "zero byte"),
    ]);
}

#[test]
fn aliases_and_nesting_have_limits() {
    let doubling: String = (1..64)
        .map(|n| format!("v{n}: &v{n} [*v{0}, *v{0}]\n", n - 1))
        .collect();
    let error = error_of(Yaml, &format!("v0: &v0 []\n{doubling}"));
    assert!(
        error.starts_with("line 18: aliases add more than 8388608"),
        "{error}"
    );

    let nested = |levels: usize| format!("{}1{}", "{\"a\": ".repeat(levels), "}".repeat(levels));
    for format in [Yaml, JsonNested] {
        assert!(stored(format, nested(128).as_bytes(), 1).is_ok());
        assert!(error_of(format, &nested(129)).contains("more than 128 levels"));
        assert!(error_of(format, &nested(2_000)).starts_with("line 1:"));
    }
    let chain: String = (1..200).map(|n| format!("v{n}: &v{n} [*v{}]\n", n - 1)).collect();
    let error = error_of(Yaml, &format!("v0: &v0 []\n{chain}"));
    assert!(error.starts_with("line 128: the settings are nested"), "{error}");
}

#[test]
fn an_import_of_settings_continues_from_a_line() {
    for (format, text) in [
        (Yaml, "z: &z\n  c: '2'\nb: *z\n"),
        (JsonNested, "{\"z\": 1,\n\"b\": {\n\"c\": \"2\"}}"),
        (Properties, "z=\\\n1\nb.c=2\n"),
    ] {
        assert_eq!(
            stored(format, text.as_bytes(), 3),
            Ok(json!({"b/c": "2"})),
            "{text}"
        );
    }
}

#[test]
fn a_file_that_is_cut_anywhere_gives_valid_records_or_an_error() {
    for (format, text) in [
        (
            Yaml,
            "a: &a {b: \"ü\\n\", c: [1, !!str 2]}\nd:\n  <<: *a\n  e: |\n    f\n",
        ),
        (Properties, "a\\ ü.b = \\ud83d\\ude00\\\n  c\\\\\n"),
        (JsonNested, "{\"a\": {\"ü\": [1, \"\\u00fc\"]}}"),
    ] {
        assert!(stored(format, text.as_bytes(), 1).is_ok(), "{text}");
        for length in 0..text.len() {
            // `stored` checks that a node would accept each record.
            let found = stored(format, &text.as_bytes()[..length], 1);
            assert!(format != JsonNested || found.is_err(), "{length}");
        }
    }
}
