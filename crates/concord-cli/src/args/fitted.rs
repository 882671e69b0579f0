//! Breaks the lines of `--help` between words, because terminals break them anywhere.

use clap::builder::StyledStr;
use clap::{Arg, Command};

/// The maximum line length, even in a wider window.
const COLUMNS_MAX: usize = 100;
/// The minimum line length, even in a narrower window.
const COLUMNS_MIN: usize = 40;
/// The indentation of an option's text in `--help`.
const OPTION_INDENT: usize = 10;
/// The space around the names in a list of commands.
const NAME_PADDING: usize = 4;

/// Breaks the lines of `--help` for a window with this number of columns, if there is a window, and groups the commands.
pub(crate) fn fitted(program: Command, columns: Option<usize>) -> Command {
    let columns = columns.map_or(COLUMNS_MAX, |columns| columns.clamp(COLUMNS_MIN, COLUMNS_MAX));
    super::groups::grouped(fit(program, columns))
}

fn fit(mut command: Command, columns: usize) -> Command {
    let names = command.get_subcommands().map(|command| command.get_name().len());
    let beside_names = columns - (names.max().unwrap_or_default() + NAME_PADDING).min(columns / 2);
    let text_of = |text: Option<&StyledStr>, columns| text.map(|text| filled(&text.to_string(), columns));
    let about = command.get_long_about().or_else(|| command.get_about());
    let (about, end) = (
        text_of(about, columns),
        text_of(command.get_after_help(), columns),
    );
    if let Some(about) = about {
        command = command.long_about(about);
    }
    if let Some(end) = end {
        command = command.after_help(end);
    }
    let fit_option = |option: Arg| {
        let help = option.get_long_help().or_else(|| option.get_help());
        match text_of(help, columns - OPTION_INDENT) {
            Some(help) => option.long_help(help),
            None => option,
        }
    };
    command.mut_args(fit_option).mut_subcommands(|command| {
        let command = fit(command, columns);
        // This text appears in the list of commands.
        match text_of(command.get_about(), beside_names) {
            Some(about) => command.about(about),
            None => command,
        }
    })
}

/// Breaks a text into lines of at most `columns` characters, unless a word is longer. Existing line breaks
/// stay.
fn filled(text: &str, columns: usize) -> String {
    let mut filled = String::with_capacity(text.len());
    let mut taken = 0;
    for word in text.split_inclusive([' ', '\n']) {
        let length = word.trim_end().chars().count();
        if taken > 0 && taken + length > columns {
            filled.truncate(filled.trim_end_matches(' ').len());
            filled.push('\n');
            taken = 0;
        }
        filled.push_str(word);
        taken = if word.ends_with('\n') {
            0
        } else {
            taken + word.chars().count()
        };
    }
    filled
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::super::Cli;
    use super::*;

    #[test]
    fn lines_end_between_words() {
        assert_eq!(
            filled("one two three\n\nfour five", 8),
            "one two\nthree\n\nfour\nfive"
        );
        assert_eq!(
            filled("a-word-that-is-longer than", 8),
            "a-word-that-is-longer\nthan"
        );
        assert_eq!(filled("één twee", 8), "één twee");
    }

    /// Collects the lines of help that are too long, of a command and its subcommands.
    fn too_long(command: &mut Command, columns: usize, found: &mut Vec<String>) {
        let help = command.render_long_help().to_string();
        let is_text = |line: &&str| !line.starts_with("Usage:") && !line.trim_start().starts_with(['-', '[']);
        let lines = help.lines().filter(is_text);
        found.extend(
            lines
                .filter(|line| line.chars().count() > columns)
                .map(str::to_owned),
        );
        for command in command.get_subcommands_mut() {
            too_long(command, columns, found);
        }
    }

    #[test]
    fn every_help_fits_into_its_window() {
        for (window, columns) in [(None, 100), (Some(300), 100), (Some(80), 80)] {
            let mut found = Vec::new();
            too_long(&mut fitted(Cli::command(), window), columns, &mut found);
            assert_eq!(found, [""; 0], "{window:?}");
        }
        fitted(Cli::command(), Some(0)).debug_assert();
    }
}
