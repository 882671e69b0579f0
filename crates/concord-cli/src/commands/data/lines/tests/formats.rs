//! Tests that .env, TOML, CSV and JSON objects keep every value, or are rejected with their line.

use super::*;
use crate::args::InputFormat::{
    Csv, Env, EnvPython, EnvShell, Object, Toml, TsvEscaped, TsvPlain, TsvQuoted,
};

/// Returns the values by their keys.
pub(super) fn stored(format: InputFormat, bytes: &[u8], from_line: usize) -> Result<Value, String> {
    stored_with(format, &InputArgs::default(), bytes, from_line).map(|(values, _)| values)
}

/// Also returns the notes.
fn stored_with(
    format: InputFormat,
    options: &InputArgs,
    bytes: &[u8],
    from_line: usize,
) -> Result<(Value, String), String> {
    let read = || {
        let mut records = Records::of(std::io::Cursor::new(bytes.to_vec()), format, options, from_line)?;
        let mut lines = Lines::default();
        while lines.read(&mut records)? {}
        Ok::<_, CliError>(lines)
    };
    let lines = read().map_err(|error| error.to_string())?;
    assert!(lines.parsed().all(|record| record.is_ok()));
    let records = lines
        .records()
        .iter()
        .map(|text| serde_json::from_str::<Value>(text).unwrap());
    let pair = |record: Value| {
        (
            record["key"].as_str().unwrap().to_owned(),
            record["value"].clone(),
        )
    };
    Ok((records.map(pair).collect(), lines.notes.concat()))
}

#[track_caller]
pub(super) fn check_in_every_encoding(format: InputFormat, text: &str, expected: &Value) {
    for text in [text, text.trim_end(), &text.replace('\n', "\r\n")] {
        for saved in in_every_encoding(text) {
            let found = stored(format, &saved, 1);
            assert_eq!(found.as_ref(), Ok(expected), "{text}");
        }
    }
}

#[test]
fn env_files_keep_their_values() {
    let text = r#"# the shop
NAME="My Shop" # it's "ours"
export PORT=80 # web
  TITLE = Grüße aus Köln

PEM="one
# two
three"
PASSWORD=pa$word#1
COLOR=#fff
EMPTY= # nothing
JSON={"a":"b"}
DIR=C:\new\table
RAW='${HOME}\n"'
ESCAPES="a\nb\"\\\${x}"
export=1.10
"#;
    let expected = json!({
        "NAME": "My Shop", "PORT": "80", "TITLE": "Grüße aus Köln", "PEM": "one\n# two\nthree",
        "PASSWORD": "pa$word#1", "COLOR": "#fff", "EMPTY": "", "JSON": r#"{"a":"b"}"#, "DIR": r"C:\new\table",
        "RAW": r#"${HOME}\n""#, "ESCAPES": "a\nb\"\\${x}", "export": "1.10",
    });
    check_in_every_encoding(Env, text, &expected);
}

#[test]
fn each_program_has_a_format_and_other_readings_get_a_note() {
    for (format, written, value, note) in [
        (Env, r"'it'\''s'", "it's", ""),
        (Env, r"''\'''\'''", "''", ""),
        (Env, r#"'it'"'"'s'"#, "it's", ""),
        (Env, r"C:\new", r"C:\new", ""),
        (Env, r"my\ shop", r"my\ shop", "env-shell"),
        (Env, r"$'a\nb'", r"$'a\nb'", "env-shell"),
        (Env, r"'C:\\new'", r"C:\\new", "env-python"),
        (EnvPython, r"'it\'s C:\\new\a'", r"it's C:\new\a", ""),
        (EnvShell, r"my\ \#1\ \$a\\ # b", r"my #1 $a\", ""),
        (EnvShell, r"$'a\n\'\303\244\E'", "a\n'ä\u{1b}", ""),
        (EnvShell, "a\\\nb'\\\\'\"\\n\\`$\"", r"ab\\\n`$", ""),
        (Csv, r#""dark""#, "dark", "tsv-plain"),
        (Csv, r#""a ""b""""#, r#"a "b""#, ""),
        (Csv, r"C:\data", r"C:\data", ""),
        (Csv, r"one\ntwo", r"one\ntwo", "tsv-escaped"),
        (Csv, r"\N", r"\N", "tsv-escaped"),
        (TsvQuoted, r#""C:\\new""#, r"C:\\new", ""),
        (TsvEscaped, r#""C:\\new"\n\t,"#, "\"C:\\new\"\n\t,", ""),
        (TsvEscaped, r"\N", "", "NULL"),
        (TsvPlain, r#""dark" C:\new"#, r#""dark" C:\new"#, ""),
    ] {
        let is_env = [Env, EnvShell, EnvPython].contains(&format);
        let text = format!("{}{written}\n", if is_env { "a=" } else { "key\tvalue\na\t" });
        check_in_every_encoding(format, &text, &json!({ "a": value }));
        let (_, notes) = stored_with(format, &InputArgs::default(), text.as_bytes(), 1).unwrap();
        assert!(
            notes.contains(note) && notes.is_empty() == note.is_empty(),
            "{text}: {notes}"
        );
    }
}

#[test]
fn variables_of_earlier_lines_are_expanded_within_a_limit() {
    let text = "APP='${x}'\nA=\"${APP} $APP\"\nB=a${APP}\n";
    check_in_every_encoding(Env, text, &json!({"APP": "${x}", "A": "${x} $APP", "B": "a${x}"}));
    check_in_every_encoding(
        EnvShell,
        text,
        &json!({"APP": "${x}", "A": "${x} ${x}", "B": "a${x}"}),
    );
    let options = InputArgs {
        keep_variables: true,
        ..InputArgs::default()
    };
    let (kept, _) = stored_with(Env, &options, b"A=1\nB=\"${A}${C:-2}\"", 1).unwrap();
    assert_eq!(kept["B"], "${A}${C:-2}");
    assert!(
        stored_with(Toml, &options, b"", 1)
            .unwrap_err()
            .contains("is for .env files")
    );

    let doubling: String = (1..64)
        .map(|n| format!("V{n}=${{V{0}}}${{V{0}}}\n", n - 1))
        .collect();
    let error = stored(Env, format!("V0=x\n{doubling}").as_bytes(), 1).unwrap_err();
    assert!(
        error.starts_with("line 23: `V22`: variables add more than 4194304"),
        "{error}"
    );
}

#[test]
fn an_escaped_variable_stays_text_and_a_set_one_needs_no_default() {
    for (format, written, value, has_note) in [
        (Env, "$${HOST}/x", "${HOST}/x", true),
        (Env, r#""$${HOST}/x""#, "${HOST}/x", true),
        (Env, r"\${HOST}/x", "${HOST}/x", true),
        (Env, r"\\${HOST}\x", r"\\db\x", true),
        (EnvPython, "$${HOST}/x", "$db/x", false),
        (Env, "pa$$word", "pa$$word", false),
        (Env, "${HOST:-localhost}:1", "db:1", false),
    ] {
        let text = format!("HOST=db\nT={written}\n");
        let (values, notes) = stored_with(format, &InputArgs::default(), text.as_bytes(), 1).unwrap();
        assert_eq!(
            (&values["T"], !notes.is_empty()),
            (&json!(value), has_note),
            "{text}"
        );
    }
}

#[test]
fn only_a_row_with_all_names_repeats_the_first_line() {
    let found = stored(Csv, b"key,value,version\nkey,value,1", 1);
    assert_eq!(found, Ok(json!({"key": "value"})));
    let error = stored(Csv, b"key,value,version\nKey,Value,Version", 1).unwrap_err();
    assert!(error.starts_with("line 2: this row repeats"), "{error}");
}

#[test]
fn options_remove_columns_and_spaces() {
    let skip_column = vec!["note".to_owned(), String::new()];
    let options = InputArgs {
        skip_column,
        trim: true,
        ..InputArgs::default()
    };
    let text =
        ", key , Note, \"value\"\r\n  \n0, a , x, 1 \r\n1, b, \"y,z\", \" 2, 3 \" \n2, c, , \n3,d,,\"4\" ";
    for separator in [",", "\t"] {
        let found = stored_with(Csv, &options, text.replace(',', separator).as_bytes(), 1);
        let expected = json!({"a": "1", "b": format!(" 2{separator} 3 "), "c": "", "d": "4"});
        assert_eq!(found.unwrap().0, expected);
    }
    assert!(
        stored_with(Env, &options, b"", 1)
            .unwrap_err()
            .contains("are for tables")
    );
}

#[test]
fn toml_tables_become_prefixes() {
    let text = "title = \"Shop\"\n[db]\nhost = 'a'\nport = 0x10\nid = 9_007_199_254_740_993\n[cache]\nhost = \"\"\"\nb\nc\"\"\"\n\
                on.since = 2020-01-31\nshare = -0.5\n[[users]]\nadmin = true\n";
    let expected = json!({
        "title": "Shop", "db/host": "a", "db/port": 16, "db/id": 9_007_199_254_740_993_u64, "cache/host": "b\nc",
        "cache/on/since": "2020-01-31", "cache/share": -0.5, "users": [{"admin": true}],
    });
    check_in_every_encoding(Toml, text, &expected);
}

#[test]
fn cells_are_text_with_every_separator() {
    let text = "\nKey,Value,ttl,format,\nver,1.10,30,,\n,,,,\nzip,007,1h\n\"a \"\"b\"\"\", 5\" \nnone,\ndoc,[1],,document\n";
    let expected = json!({"ver": "1.10", "zip": "007", "a \"b\"": " 5\" ", "none": "", "doc": [1]});
    for separator in [",", ";", "\t", "|"] {
        check_in_every_encoding(Csv, &text.replace(',', separator), &expected);
    }
    let long = "x,\n".repeat(10_000);
    let text = format!("sep=;\nvalue ; key\n1,5;a\n\"{long}\";b");
    assert_eq!(
        stored(Csv, text.as_bytes(), 1),
        Ok(json!({"a": "1,5", "b": long}))
    );
}

#[test]
fn the_fields_of_an_object_are_records() {
    let expected = json!({"key": u64::MAX, "db": {"host": "a"}, "none": null});
    check_in_every_encoding(Object, &format!("{expected:#}"), &expected);
}

#[test]
fn ambiguous_input_is_rejected_with_its_line() {
    for (format, text, expected) in [
        (Env, "A='1\n2'\n[db]\nhost=a", "line 3: expected NAME=VALUE"),
        (Env, "A=\"1\nB=2", "line 1: `A`: the closing quote"),
        (Env, "A=\"1\nB=\"2\"", "line 1: `A`: text follows"),
        (Env, "\nURL=http://${HOST}", "line 2: `URL`: `$` starts"),
        (Env, "A=${B}\nB=1", "line 1: `A`: `$` starts"),
        (Env, "A=\nB=${A:-1}", "line 2: `B`: `$` starts"),
        (Env, "A='it''s'", "line 1: `A`: text follows"),
        (Env, r"A='it\'s'", "line 1: `A`: text follows"),
        (EnvShell, "A=$PATH", "line 1: `A`: `$` starts"),
        (EnvShell, "A=\"$(date)\"", "line 1: `A`: `$` starts"),
        (EnvShell, "A=`date`", "line 1: `A`: a backquote"),
        (EnvShell, "A=b c", "line 1: `A`: a space"),
        (EnvShell, "A=b;", "line 1: `A`: one of"),
        (EnvShell, r"A=$'\377'", "line 1: `A`: the escapes"),
        (EnvShell, r"A=$'\q'", "line 1: `A`: a backslash"),
        (TsvEscaped, "key\tvalue\na\tC:\\data", "line 2: a backslash"),
        (Env, "A=\"C:\\data\"", "line 1: `A`: a backslash"),
        (Env, "A=“b”", "line 1: `A`: only"),
        (Env, "A=b\u{a0}", "line 1: `A`: the value starts or ends"),
        (Env, "set A=b", "line 1: a name"),
        (Env, "A=1\nB=2\nexport A=3", "line 3: `A` is also set in line 1"),
        (Object, "{\"a\":1,\n\"a\":2}", "line 2: `a` is also set in line 1"),
        (Toml, "a = 1\na = 2", "line 2: this is not TOML"),
        (Toml, "a = [inf]", "line 1: `a` has a number"),
        (Toml, "a.b = 1\n\"a/b\" = 2", "line 2: the name `a/b`"),
        (Csv, "ver,1.10", "line 1: the first line must name"),
        (Csv, "key, value\na, 1", "line 2: a cell has spaces"),
        (Csv, "key,value,note", "line 1: the column `note`"),
        (Csv, "key,value,Key", "line 1: two columns"),
        (
            Csv,
            "key,value\r\n\r\na,\"1\r\n2\"\r\nb,1,5",
            "line 5: the row has more cells",
        ),
        (
            Csv,
            "key,value\na,\"1\nb,2\n",
            "line 2: a cell starts with a quote",
        ),
        (
            Csv,
            "key,value\na,\"1\" or 2\n",
            "line 2: a cell starts with a quote",
        ),
        (Csv, "key,value\na\n", "line 2: `value` is missing"),
        (Csv, "key,value\na,1\nkey,value", "line 3: this row repeats"),
        (
            Csv,
            "key,value,format\na,\"1,\"\"ttl\"\":1\",document",
            "line 2: the document is not JSON",
        ),
        (Object, "[]", "the input is not one JSON object"),
    ] {
        let error = stored(format, text.as_bytes(), 1).unwrap_err();
        assert!(error.starts_with(expected), "{text}: {error}");
    }
}

#[test]
fn every_format_continues_from_a_line() {
    for (format, text) in [
        (Env, "z='\n'\nb=2\n"),
        (Toml, "z = 1\n\nb = '2'\n"),
        (Csv, "key,value\nz,1,1\nb,2\n"),
        (Object, "{\n\"z\":1,\n\"b\":\"2\"}"),
    ] {
        assert_eq!(
            stored(format, text.as_bytes(), 3),
            Ok(json!({"b": "2"})),
            "{text}"
        );
    }
}

#[test]
fn utf_16_without_a_mark_and_utf_32_are_named_in_every_format() {
    for (format, text) in [
        (InputFormat::Json, "{\"key\":\"a\",\"value\":1}\n"),
        (InputFormat::Json, "{\"key\":\"a\",\"value\":\"\\\"\"}"),
        (InputFormat::Json, "[{\"key\":\"a\",\"value\":1}]"),
        (Csv, "key,value\na,1\n"),
        (TsvPlain, "key\tvalue\na\t1\n"),
        (Env, "A=1\n"),
        (Toml, "a = 1\n"),
        (Object, "{\"a\":1}"),
        (InputFormat::Yaml, "a: 1\n"),
        (InputFormat::Properties, "a=1\n"),
    ] {
        let utf32 = "\u{feff}".chars().chain(text.chars()).map(u32::from);
        let encodings: [Vec<u8>; 4] = [
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            utf32.clone().flat_map(u32::to_le_bytes).collect(),
            utf32.flat_map(u32::to_be_bytes).collect(),
        ];
        for saved in encodings {
            let error = stored(format, &saved, 1).unwrap_err();
            assert!(error.starts_with("line 1:"), "{text}: {error}");
            assert!(
                error.contains("UTF-16 without a byte order mark"),
                "{text}: {error}"
            );
        }
    }
    let appended = stored(Csv, b"key,value\na\0,\x001\0", 1).unwrap_err();
    assert!(
        appended.starts_with("line 2: the text has a zero byte"),
        "{appended}"
    );
}
