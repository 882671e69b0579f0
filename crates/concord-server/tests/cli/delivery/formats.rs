//! Awkward values in each format of `concord mirror`, read back by `import` and by an independent reader.

use std::collections::BTreeMap;
use std::process::Command;

use concord_checks::random::Random;
use saphyr_parser::{Event, Parser, ScalarStyle};
use serde_json::{Map, Value, json};

use super::Setup;
use crate::cli::stdout;

const SEED: u64 = 1;
const SETTINGS: usize = 300;
/// Text that some format takes for another type or for syntax, separated by `|`.
const WORDS: &str = "no|On|y|null|~|true|1e3|0123|1.10|0x1f|1_000|1:30|.inf|2026-01-02|<<|=|-|---|? |: | #|#|&a|*a|!a|%|@|\
                     [|]|{|}|,|.|'|'''|\"|\"\"\"|\\|\\\\|\\n|$|$A|${A}|$(false)|`|;|(|>|a| |\t|\n|\u{1}|\u{1b}|\u{7f}|\
                     \u{85}|\u{a0}|\u{2028}|\u{feff}|\u{ffff}|é|😀";

/// Values by the rest of their keys.
type Settings = BTreeMap<String, Value>;

fn words() -> Vec<&'static str> {
    WORDS.split('|').chain(["|"]).collect()
}

fn text(random: &mut Random, words: &[&'static str]) -> String {
    let count = random.index(5);
    (0..count).map(|_| *random.pick(words)).collect()
}

/// Returns a value that `import` does not split, so objects are only in arrays.
fn value(random: &mut Random, words: &[&'static str], scalars: &[Value]) -> Value {
    match random.index(10) {
        0 | 1 => random.pick(scalars).clone(),
        2 => {
            let field = (text(random, words), value(random, words, scalars));
            let object: Map<String, Value> = [field].into_iter().collect();
            json!([object, value(random, words, scalars)])
        }
        _ => Value::String(text(random, words)),
    }
}

fn store(setup: &Setup, prefix: &str, settings: &Settings) {
    let record = |(name, value): (&String, &Value)| {
        json!({"key": format!("{prefix}{name}"), "value": value}).to_string()
    };
    let records: Vec<String> = settings.iter().map(record).collect();
    setup.write("records", &records.join("\n"));
    setup.ok("import records");
}

/// Imports a file, and returns the keys that this has written.
fn imported(setup: &Setup, file: &str, options: &str) -> Settings {
    let prefix = format!("from/{file}/");
    setup.ok(&format!("import {file} --to-prefix {prefix}{options}"));
    let setting = |line: &str| {
        let record: Value = serde_json::from_str(line).unwrap();
        let key = record.get("key").unwrap().as_str().unwrap();
        let name = key.strip_prefix(prefix.as_str()).unwrap().to_owned();
        (name, record.get("value").unwrap().clone())
    };
    setup
        .ok(&format!("export --prefix {prefix}"))
        .lines()
        .map(setting)
        .collect()
}

fn flattened(root: &Value) -> Settings {
    let mut settings = Settings::new();
    for (folder, fields) in root.as_object().unwrap() {
        for (name, value) in fields.as_object().unwrap() {
            settings.insert(format!("{folder}/{name}"), value.clone());
        }
    }
    settings
}

/// Reads the next value, or the end of its parent. Outside of quotes, it accepts only what all versions of YAML read alike.
fn yaml_value(events: &mut dyn Iterator<Item = Event<'_>>) -> Option<Value> {
    let event = events.next()?;
    if let Event::Scalar(text, style, ..) = &event {
        if *style != ScalarStyle::Plain {
            return Some(Value::String(text.to_string()));
        }
        let value: Value = serde_json::from_str(text).unwrap();
        let has_full_exponent = text.contains('.') && (text.contains("e+") || text.contains("e-"));
        assert!(
            !value.is_number() || !text.contains('e') || has_full_exponent,
            "{text}"
        );
        return Some(value);
    }
    if matches!(event, Event::SequenceStart(..)) {
        return Some(Value::Array(std::iter::from_fn(|| yaml_value(events)).collect()));
    }
    if matches!(event, Event::MappingStart(..)) {
        let mut fields = Map::new();
        while let Some(Event::Scalar(name, style, ..)) = events.next() {
            let is_typed = ["no", "On", "y", "null", "true", "<<", "1e3"].contains(&&*name);
            assert!(style != ScalarStyle::Plain || !is_typed, "{name}");
            fields.insert(name.to_string(), yaml_value(events).unwrap());
        }
        return Some(Value::Object(fields));
    }
    None
}

fn read_yaml(text: &str) -> Value {
    // The first two events start the stream and the document.
    let mut events = Parser::new_from_str(text).map(|event| event.unwrap().0).skip(2);
    yaml_value(&mut events).unwrap()
}

fn assert_same(found: &Settings, expected: &Settings, reader: &str) {
    for (name, value) in expected {
        assert_eq!(found.get(name), Some(value), "{reader}: {name:?}");
    }
    assert_eq!(found.len(), expected.len(), "{reader}");
}

#[tokio::test]
async fn nested_formats_keep_awkward_names_and_values() {
    let setup = Setup::new().await;
    let mut random = Random::new(SEED);
    let names = words();
    let words = [names.as_slice(), &["\r", "\r\n", "\0", "/"][..]].concat();
    let of_toml = json!([
        true,
        false,
        0,
        i64::MIN,
        i64::MAX,
        1e3,
        0.1,
        1e-5,
        -1.5e-9,
        1e16,
        1e300,
        [],
        [[], {}]
    ]);
    let of_toml = of_toml.as_array().unwrap().clone();
    let of_json = [of_toml.clone(), vec![Value::Null, json!(u64::MAX)]].concat();
    for (file, options, scalars) in [
        ("a.json", " --format json-nested", &of_json),
        ("a.toml", "", &of_toml),
        ("a.yaml", "", &of_json),
    ] {
        let mut settings = Settings::new();
        for _ in 0..SETTINGS {
            let folder = *random.pick(&names);
            let name = *random.pick(&names);
            settings.insert(format!("{folder}/{name}"), value(&mut random, &words, scalars));
        }
        let routes = json!({"/": "no", "k.io/class": {"a": 1}, "": []});
        settings.insert("web/routes".to_owned(), routes);
        settings.insert("web/tls".to_owned(), json!({}));
        store(&setup, &format!("{file}/"), &settings);
        setup.ok(&format!("mirror {file} --prefix {file}/ --once"));
        let text = setup.read(file);
        let root: Value = match file {
            "a.json" => serde_json::from_str(&text).unwrap(),
            "a.toml" => toml::from_str(&text).unwrap(),
            _ => read_yaml(&text),
        };
        assert_same(&flattened(&root), &settings, file);
        assert_same(
            &imported(&setup, file, options),
            &settings,
            &format!("import of {file}"),
        );
    }
}

#[tokio::test]
async fn sh_and_import_read_the_variables_of_run_from_an_env_file() {
    let setup = Setup::new().await;
    let mut random = Random::new(SEED);
    let words = words();
    let mut settings = Settings::new();
    for number in 0..SETTINGS {
        settings.insert(format!("V{number:03}"), Value::String(text(&mut random, &words)));
    }
    settings.insert("WINDOWS".to_owned(), json!("a\r\nb"));
    store(&setup, "app/", &settings);
    setup.ok("mirror a.env --prefix app/ --once");

    let variables: Vec<String> = settings.keys().map(|name| format!("\"${name}\"")).collect();
    let print = format!("printf '%s\\0' {}", variables.join(" "));
    let printed = |output: &str| -> Settings {
        let values = output.split('\0').map(Value::from);
        settings.keys().cloned().zip(values).collect()
    };
    let mut shell = Command::new("sh");
    shell.current_dir(setup.folder.path());
    let sourced = shell
        .args(["-c", &format!(". ./a.env && {print}")])
        .output()
        .unwrap();
    assert_same(&printed(stdout(&sourced)), &settings, "sh");
    let delivered = setup.ok(&format!("run --prefix app/ -- {print}"));
    assert_same(&printed(&delivered), &settings, "run");

    // To `import`, a carriage return is the end of a line in a file from Windows.
    settings.insert("WINDOWS".to_owned(), json!("a\nb"));
    assert_same(&imported(&setup, "a.env", ""), &settings, "import");
}
