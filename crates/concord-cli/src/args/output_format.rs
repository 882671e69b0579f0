//! Finds the output format for an error message, also in a command line that cannot be parsed.

use std::ffi::OsString;

use concord_input::value::{Origin, clean};

/// Returns whether the last `--output` before `--` asks for JSON, or else the variable.
pub(crate) fn asks_for_json(line: impl IntoIterator<Item = OsString>, variable: Option<&str>) -> bool {
    let mut is_json = variable.is_some_and(|value| clean(value, Origin::Variable) == "json");
    let words = line.into_iter().map(|word| word.to_string_lossy().into_owned());
    let mut words = words.take_while(|word| word != "--");
    while let Some(word) = words.next() {
        match word.as_str() {
            "-o" | "--output" => is_json = words.next().is_some_and(|value| value == "json"),
            "-ojson" | "-o=json" | "--output=json" => is_json = true,
            "-otable" | "-o=table" | "--output=table" => is_json = false,
            _ => {}
        }
    }
    is_json
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_option_decides_and_then_the_variable() {
        for (line, variable, is_json) in [
            ("get -o json", None, true),
            ("--output table get --output=json", None, true),
            ("-ojson get -o table", Some("json"), false),
            ("lock L -- ls -o json", None, false),
            ("get", Some("json"), true),
            ("get -o", None, false),
        ] {
            assert_eq!(
                asks_for_json(line.split(' ').map(OsString::from), variable),
                is_json,
                "{line}"
            );
        }
    }
}
