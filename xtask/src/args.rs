//! The few flags of the commands. An unknown one is an error, never ignored.

use std::path::PathBuf;
use std::str::FromStr;

use crate::Failure;

/// What is left of the command line.
#[derive(Debug)]
pub(crate) struct Args {
    rest: Vec<String>,
}

impl Args {
    /// The process's own arguments.
    pub(crate) fn from_env() -> Self {
        Self {
            rest: std::env::args().skip(1).collect(),
        }
    }

    #[cfg(test)]
    pub(crate) fn of(words: &[&str]) -> Self {
        Self {
            rest: words.iter().map(|&word| word.to_owned()).collect(),
        }
    }

    /// Takes the first word, the command.
    pub(crate) fn command(&mut self) -> Option<String> {
        (!self.rest.is_empty()).then(|| self.rest.remove(0))
    }

    /// Takes the first word if it is one of these.
    pub(crate) fn subcommand(&mut self, names: &[&str]) -> Option<String> {
        let is_one = self
            .rest
            .first()
            .is_some_and(|word| names.contains(&word.as_str()));
        is_one.then(|| self.rest.remove(0))
    }

    /// Takes the first word unless it is a flag. Take all flags before.
    pub(crate) fn word(&mut self) -> Option<String> {
        let is_word = self.rest.first().is_some_and(|word| !word.starts_with('-'));
        is_word.then(|| self.rest.remove(0))
    }

    /// Takes `--name` if it is there.
    pub(crate) fn flag(&mut self, name: &str) -> bool {
        let before = self.rest.len();
        self.rest.retain(|word| word != name);
        self.rest.len() != before
    }

    /// Takes `--name VALUE` or `--name=VALUE`.
    pub(crate) fn value<T: FromStr>(&mut self, name: &str) -> Result<Option<T>, Failure> {
        let Some(at) = self
            .rest
            .iter()
            .position(|word| word == name || is_assignment(word, name))
        else {
            return Ok(None);
        };
        let word = self.rest.remove(at);
        let text = match word.split_once('=') {
            Some((_, value)) => value.to_owned(),
            None if at < self.rest.len() => self.rest.remove(at),
            None => return Err(format!("{name} needs a value")),
        };
        text.parse()
            .map(Some)
            .map_err(|_| format!("{name}: `{text}` is not a valid value"))
    }

    /// Takes `--name FILE`, and returns the absolute path of that file.
    pub(crate) fn file(&mut self, name: &str) -> Result<Option<PathBuf>, Failure> {
        let absolute = |path: PathBuf| {
            let found = path.canonicalize().ok().filter(|found| found.is_file());
            found.ok_or_else(|| format!("{name}: {} is not a file", path.display()))
        };
        self.value::<PathBuf>(name)?.map(absolute).transpose()
    }

    /// Takes `--name DIRECTORY`, and returns the absolute path of that directory.
    pub(crate) fn directory(&mut self, name: &str) -> Result<Option<PathBuf>, Failure> {
        let absolute = |path: PathBuf| {
            let found = path.canonicalize().ok().filter(|found| found.is_dir());
            found.ok_or_else(|| format!("{name}: {} is not a directory", path.display()))
        };
        self.value::<PathBuf>(name)?.map(absolute).transpose()
    }

    /// Everything not taken yet, for a program that parses it itself.
    pub(crate) fn into_rest(self) -> Vec<String> {
        self.rest
    }

    /// Refuses what no command took.
    pub(crate) fn finish(self) -> Result<(), Failure> {
        match self.rest.first() {
            None => Ok(()),
            Some(word) => Err(format!("unexpected argument `{word}`; see `cargo xtask help`")),
        }
    }
}

fn is_assignment(word: &str, name: &str) -> bool {
    word.strip_prefix(name).is_some_and(|rest| rest.starts_with('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(words: &[&str]) -> Args {
        Args::of(words)
    }

    #[test]
    fn values_are_taken_in_both_spellings() {
        let mut args = args(&["cluster", "--nodes", "5", "--base-port=7001", "--release"]);
        assert_eq!(args.command().as_deref(), Some("cluster"));
        assert_eq!(args.value::<u64>("--nodes"), Ok(Some(5)));
        assert_eq!(args.value::<u16>("--base-port"), Ok(Some(7001)));
        assert!(args.flag("--release"));
        assert!(!args.flag("--restart"));
        assert_eq!(args.finish(), Ok(()));
    }

    #[test]
    fn only_a_known_first_word_is_a_subcommand() {
        let mut args = args(&["compare", "load"]);
        assert_eq!(args.subcommand(&["load"]), None);
        assert_eq!(args.subcommand(&["load", "compare"]).as_deref(), Some("compare"));
        assert_eq!(args.into_rest(), ["load"]);
    }

    #[test]
    fn unknown_flags_and_bad_values_are_refused() {
        assert!(args(&["--nodez"]).finish().is_err());
        assert!(args(&["--nodes", "many"]).value::<u64>("--nodes").is_err());
        assert!(args(&["--nodes"]).value::<u64>("--nodes").is_err());
    }
}
