//! Reads the flags of etcd from arguments, `ETCD_*` variables or a file, by the rules of etcd.
//!
//! A flag and its variable exclude each other. With a configuration file, neither has an effect. An empty value counts
//! as not set.

use std::collections::BTreeMap;
use std::path::Path;

use concord_input::text::TextFile;
use concord_input::value::distance;

use super::file;
use super::flag_table::{self, Effect, Flag};

const PREFIX: &str = "ETCD_";

/// What the command line asks for.
#[derive(Debug)]
pub(super) enum Request {
    Help,
    Version,
    Start(Flags),
}

/// The value of a flag.
#[derive(Clone, Debug, Default)]
pub(super) struct Value {
    /// The text. A boolean is `true` or `false`.
    pub(super) text: String,
    /// The flag, the variable or the line of the file, for messages.
    pub(super) source: String,
}

impl Value {
    /// Returns the error for this value. `reason` continues its source.
    pub(super) fn wrong(&self, reason: impl std::fmt::Display) -> String {
        format!("{} {reason}", self.source)
    }
}

/// The flags of a start.
#[derive(Debug, Default)]
pub(super) struct Flags {
    values: BTreeMap<&'static str, Value>,
    /// Sentences for the log, about what has no effect.
    pub(super) notes: Vec<String>,
    /// Why flags are refused. The translation fails with these.
    pub(super) refusals: Vec<String>,
}

impl Flags {
    pub(super) fn get(&self, name: &str) -> Option<&Value> {
        debug_assert!(flag_table::find(name).is_some(), "{name} is in the table");
        self.values.get(name).filter(|value| !value.text.is_empty())
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.get(name).map(|value| value.text.as_str())
    }

    pub(super) fn is_on(&self, name: &str) -> bool {
        self.text(name) == Some("true")
    }

    fn set(&mut self, flag: Flag, text: &str, source: String) -> Result<(), String> {
        let text = match text {
            _ if flag.takes_value => text,
            "1" | "t" | "T" | "true" | "TRUE" | "True" => "true",
            "0" | "f" | "F" | "false" | "FALSE" | "False" => "false",
            _ => return Err(format!("{source} must be true or false")),
        };
        let text = text.to_owned();
        self.values.insert(flag.name, Value { text, source });
        Ok(())
    }

    fn take_variables(&mut self, variables: &[(String, String)]) -> Result<(), String> {
        for (variable, text) in variables.iter().filter(|(_, text)| !text.is_empty()) {
            let Some(name) = variable.strip_prefix(PREFIX) else {
                continue;
            };
            let Some(flag) = flag_table::find(&name.to_ascii_lowercase().replace('_', "-")) else {
                self.notes
                    .push(format!("{variable} is ignored: etcd has no such flag"));
                continue;
            };
            if let Some(other) = self.values.get(flag.name) {
                return Err(other.wrong(format!("and {variable} are both set: remove one of them")));
            }
            self.set(flag, text, variable.clone())?;
        }
        Ok(())
    }

    fn of_file(path: &str) -> Result<Self, String> {
        let text = TextFile::read(Path::new(path)).map_err(|error| format!("cannot read {path}: {error}"))?;
        let entries = file::parse(&text.text).map_err(|(line, reason)| format!("{path}:{line}: {reason}"))?;
        let mut flags = Self::default();
        for entry in entries.into_iter().filter(|entry| !entry.text.is_empty()) {
            let source = format!("{path}:{}: {}", entry.line, entry.name);
            match flag_table::find(&entry.name) {
                Some(flag) => flags.set(flag, &entry.text_for(flag.takes_value), source)?,
                None if has_effect_in_etcd(&entry.name) => {
                    flags.refusals.push(format!(
                        "{source} is refused: write it as etcd's sample file does"
                    ));
                }
                None => flags
                    .notes
                    .push(format!("{source} is ignored: etcd has no such setting")),
            }
        }
        Ok(flags)
    }

    /// Notes each flag that is ignored or refused.
    fn checked(mut self) -> Self {
        for flag in flag_table::all() {
            match (self.get(flag.name), flag.effect) {
                (Some(value), Effect::Ignored(reason)) => {
                    self.notes.push(value.wrong(format!("is ignored: {reason}")));
                }
                (Some(value), Effect::Refused(harmless, reason))
                    if !harmless.contains(&value.text.as_str()) =>
                {
                    self.refusals.push(value.wrong(format!("is refused: {reason}")));
                }
                (_, Effect::Honoured(_) | Effect::Ignored(_) | Effect::Refused(..)) => {}
            }
        }
        self
    }
}

/// Reads the arguments after the name of the program, and the variables. An error is one line.
pub(super) fn read(arguments: &[String], variables: &[(String, String)]) -> Result<Request, String> {
    let mut flags = Flags::default();
    let mut rest = arguments.iter().enumerate();
    while let Some((position, argument)) = rest.next() {
        if argument == "--" && rest.len() == 0 {
            break;
        }
        let Some(word) = argument.strip_prefix("--").or_else(|| argument.strip_prefix('-')) else {
            return Err(no_flag(position, argument));
        };
        let (name, text) = word
            .split_once('=')
            .map_or((word, None), |(name, text)| (name, Some(text)));
        match name {
            "h" | "help" => return Ok(Request::Help),
            "version" => return Ok(Request::Version),
            _ => {}
        }
        let flag = flag_table::find(name).ok_or_else(|| unknown(name))?;
        let text = match text {
            Some(text) => text,
            None if flag.takes_value => rest.next().ok_or_else(|| format!("--{name} needs a value"))?.1,
            None => "true",
        };
        flags.set(flag, text, format!("--{name}"))?;
    }
    let is_set = |(name, text): &&(String, String)| name.starts_with(PREFIX) && !text.is_empty();
    let of_etcd = || variables.iter().filter(is_set);
    let by_variable = of_etcd().find(|(name, _)| name == "ETCD_CONFIG_FILE");
    let Some(path) = flags
        .text("config-file")
        .or(by_variable.map(|(_, path)| path.as_str()))
    else {
        flags.take_variables(variables)?;
        return Ok(Request::Start(flags.checked()));
    };
    let mut of_file = Flags::of_file(path)?;
    let others = flags.values.values().map(|value| &value.source);
    let others = others.chain(of_etcd().map(|(name, _)| name));
    for other in others.filter(|source| !matches!(source.as_str(), "--config-file" | "ETCD_CONFIG_FILE")) {
        let note = format!("{other} is ignored: as in etcd, only the configuration file applies");
        of_file.notes.push(note);
    }
    Ok(Request::Start(of_file.checked()))
}

/// Whether etcd does not ignore this key of a file, although no flag has its name: it sets a field for TLS directly, or
/// gives a mapping to a flag.
fn has_effect_in_etcd(name: &str) -> bool {
    let section = name.split_once('.').map(|(section, _)| section);
    let is_used = |flag: Flag| !matches!(flag.effect, Effect::Ignored(_));
    section
        .is_some_and(|section| section.ends_with("tlsinfo") || flag_table::find(section).is_some_and(is_used))
}

fn no_flag(position: usize, argument: &str) -> String {
    match argument {
        "gateway" | "grpc-proxy" => {
            format!("Concord has no `{argument}`: that of etcd works in front of Concord")
        }
        "true" | "false" => format!("`{argument}` is not a flag: write it as --flag={argument}"),
        // It may be a misplaced secret.
        _ => format!("argument {} is not a flag", position + 1),
    }
}

fn unknown(name: &str) -> String {
    let nearest = flag_table::all()
        .map(|flag| (distance(flag.name, name), flag.name))
        .min();
    match nearest.filter(|(edits, _)| *edits <= name.len() / 3) {
        Some((_, meant)) => format!("there is no flag --{name}; did you mean --{meant}?"),
        None => format!("there is no flag --{name}"),
    }
}
