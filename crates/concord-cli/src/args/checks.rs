//! Checks of arguments and variables that `clap` does not make.

use std::any::TypeId;
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use clap::builder::{PathBufValueParser, Resettable, TypedValueParser as _};
use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command, Error};
use concord_input::path::{self, UnclearPath};
use concord_input::value::{Origin, clean, distance};

/// Applies the rules of [`concord_input`] to all variables and paths. An empty variable is then not set: Compose sets such
/// variables for `${NAME:-}`.
pub(crate) fn without_empty_variables(command: Command) -> Command {
    command
        .mut_args(as_meant)
        .mut_subcommands(without_empty_variables)
}

fn as_meant(mut arg: Arg) -> Arg {
    let is_path = arg.get_value_parser().type_id() == TypeId::of::<PathBuf>();
    if is_path {
        arg = arg.value_parser(PathBufValueParser::new().try_map(meant_path));
    }
    let Some(written) = arg.get_env().and_then(|name| std::env::var(name).ok()) else {
        return arg;
    };
    let meant = match is_path {
        // The parser reports an unclear path, if the command uses the variable.
        true => {
            path::resolve(&written, Origin::Variable).map_or_else(|_| written.clone(), |found| found.path)
        }
        false => clean(&written, Origin::Variable).to_owned(),
    };
    if meant.is_empty() {
        return arg.env(Resettable::Reset);
    }
    if meant == written {
        return arg;
    }
    // clap reads variables itself. A default has the same priority, because it replaces the usual one.
    arg.env(Resettable::Reset).default_value(&*meant.leak())
}

fn meant_path(written: PathBuf) -> Result<PathBuf, UnclearPath> {
    match written.to_str() {
        Some(text) => Ok(path::resolve(text, Origin::Other)?.path.into()),
        None => Ok(written),
    }
}

/// Returns whether the variable for this connection option is set.
pub(crate) fn has_variable(option: &str) -> bool {
    let name = option
        .strip_suffix("_file")
        .unwrap_or(option)
        .to_ascii_uppercase();
    let value = std::env::var_os(format!("CONCORD_{name}"));
    value.is_some_and(|value| !clean(&value.to_string_lossy(), Origin::Variable).is_empty())
}

/// Rejects a value that looks like a misspelled option, unless it follows `--`. Values may start with a hyphen, so a
/// misspelled option would otherwise be stored as a value.
pub(crate) fn check_values(
    command: &mut Command,
    matches: &ArgMatches,
    line: impl IntoIterator<Item = OsString>,
) -> Result<(), Error> {
    let words: Vec<OsString> = line.into_iter().take_while(|word| word != "--").collect();
    let (mut leaf, mut deepest) = (matches, &*command);
    while let Some((name, deeper)) = leaf.subcommand()
        && let Some(found) = deepest.find_subcommand(name)
    {
        (leaf, deepest) = (deeper, found);
    }
    let option = {
        let positionals = deepest.get_positionals();
        positionals
            .filter(|arg| arg.is_allow_hyphen_values_set())
            .filter_map(|arg| leaf.get_raw(arg.get_id().as_str()))
            .flatten()
            .find(|value| {
                is_option(value)
                    && resembles_option(deepest, value)
                    && words.iter().any(|word| word == *value)
            })
            .map(|option| option.to_string_lossy().into_owned())
    };
    let Some(option) = option else { return Ok(()) };
    let message = format!("there is no option `{option}` here; to use it as a value, put `--` before it");
    Err(command.error(ErrorKind::UnknownArgument, message))
}

/// Returns whether a value such as `--tll` is probably a misspelled option of this command.
fn resembles_option(command: &Command, value: &OsStr) -> bool {
    let text = value.to_string_lossy().to_ascii_lowercase();
    let name = text.trim_start_matches('-').split('=').next().unwrap_or_default();
    let letters = |word: &str| word.bytes().collect::<BTreeSet<u8>>();
    let mut options = command.get_arguments().filter_map(Arg::get_long);
    options.any(|option| {
        option.starts_with(name)
            || letters(option) == letters(name)
            || distance(option, name) <= 1 + option.len() / 6
    })
}

/// Returns whether a value looks like an option: `--word` or `--word=...`.
fn is_option(value: &OsStr) -> bool {
    let text = value.to_string_lossy();
    let Some(rest) = text.strip_prefix("--") else {
        return false;
    };
    let name = rest.split('=').next().unwrap_or_default();
    name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_')
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::super::Cli;
    use super::*;

    fn check(line: &[&str]) -> Result<(), ErrorKind> {
        let matches = Cli::command().try_get_matches_from(line).unwrap();
        let words = line.iter().map(OsString::from);
        check_values(&mut Cli::command(), &matches, words).map_err(|error| error.kind())
    }

    #[test]
    fn a_misspelt_option_does_not_become_the_value() {
        for line in [
            &["concord", "put", "k", "--fiel=config.json"][..],
            &["concord", "put", "k", "--tll"],
            &["concord", "index", "lookup", "i", "--form=3"],
            &["concord", "lease", "grant", "--id=7"],
        ] {
            let is_parsed = Cli::command().try_get_matches_from(line).is_ok();
            assert!(
                !is_parsed || check(line) == Err(ErrorKind::UnknownArgument),
                "{line:?}"
            );
        }
    }

    #[test]
    fn values_may_begin_with_hyphens() {
        for value in [
            "-5",
            "-param",
            "--",
            "---",
            "--1",
            "-----BEGIN KEY-----",
            "--drop the table",
        ] {
            assert_eq!(check(&["concord", "put", "k", "--", value]), Ok(()), "{value}");
        }
        for value in [
            "-5",
            "-param",
            "---",
            "--1",
            "-----BEGIN KEY-----",
            "--drop the table",
            "--verbose",
            "--enable-preview=yes",
        ] {
            assert_eq!(check(&["concord", "put", "k", value]), Ok(()), "{value}");
        }
        assert_eq!(check(&["concord", "put", "--", "k", "--word"]), Ok(()));
    }
}
