//! Rejects words in new names that a reader would have to translate.
//!
//! `old_names.txt` lists the names that had such a word before this rule, each with the number of items of that name. Code
//! may use these names, but may not declare a further item with one.

use std::collections::{BTreeMap, HashMap};

use super::source::{Finding, Source, Tree};

/// The forms of each word, and the standard terms for it.
const WORDS: [(&str, &str); 10] = [
    ("place places", "location, store, position or scope"),
    ("turn turns", "permit"),
    ("trial trials", "probe"),
    ("draft drafts", "writer, builder or temporary file"),
    ("land lands landed landing", "commit"),
    ("visitor visitors", "anonymous client"),
    ("seat seats", "member identity or reservation"),
    ("acquaintance acquaintances", "membership status"),
    ("doubt doubts", "error"),
    ("obstacle obstacles", "blocker"),
];

/// Standard phrases with one of these words.
const PHRASES: [&str; 6] = [
    "in place",
    "in turn",
    "turn on",
    "turn off",
    "turns on",
    "turns off",
];

const KEYWORDS: [&str; 8] = ["const", "enum", "fn", "mod", "static", "struct", "trait", "type"];

/// The rule.
pub(super) fn standard_terms(tree: &Tree) -> Vec<Finding> {
    findings(tree, include_str!("old_names.txt"))
}

fn findings(tree: &Tree, old_names: &str) -> Vec<Finding> {
    let old: BTreeMap<&str, usize> = old_names
        .lines()
        .filter_map(|line| line.split_once(' '))
        .filter_map(|(name, items)| Some((name, items.parse().ok()?)))
        .collect();
    let mut findings = Vec::new();
    let mut declared: BTreeMap<&str, Vec<Finding>> = BTreeMap::new();
    let mut terms = HashMap::new();
    for file in tree.rust() {
        let mut before = "";
        for (number, name) in names(&file.text) {
            let is_declared = KEYWORDS.contains(&std::mem::replace(&mut before, name));
            let term = *terms.entry(name).or_insert_with(|| standard_term(name));
            let Some(standard) = term.filter(|_| !is_excused(file, number)) else {
                continue;
            };
            let finding = |what: &str| file.finding(number, format!("`{name}` {what}: use {standard}"));
            if !old.contains_key(name) {
                findings.push(finding("has no standard term"));
            } else if is_declared {
                declared
                    .entry(name)
                    .or_default()
                    .push(finding("names more items than before. For the new one"));
            }
        }
    }
    declared.retain(|name, items| Some(&items.len()) > old.get(name));
    findings.extend(declared.into_values().flatten());
    findings.dedup();
    findings
}

fn is_excused(file: &Source, number: usize) -> bool {
    file.text.contains("tidy-allow(name)")
        && file
            .lines()
            .get(number - 1)
            .is_some_and(|line| file.is_excused(*line, "name"))
}

/// Returns what to use instead, if a name has one of the words.
fn standard_term(name: &str) -> Option<&'static str> {
    let mut text = String::from(" ");
    let mut is_after_lower = false;
    for letter in name.chars() {
        if letter.is_uppercase() && is_after_lower {
            text.push(' ');
        }
        is_after_lower = letter.is_lowercase();
        text.push(if letter.is_alphabetic() {
            letter.to_ascii_lowercase()
        } else {
            ' '
        });
    }
    text.push(' ');
    let term_of = |text: &str| {
        let is_used = |forms: &str| {
            text.split(' ')
                .any(|word| forms.split(' ').any(|form| form == word))
        };
        WORDS
            .iter()
            .find(|(forms, _)| is_used(forms))
            .map(|(_, standard)| *standard)
    };
    term_of(&text)?;
    term_of(
        &PHRASES
            .iter()
            .fold(text, |text, phrase| text.replace(&format!(" {phrase} "), " ")),
    )
}

/// Returns the keywords and names of a Rust file with their line numbers, without comments, texts and lifetimes.
fn names(text: &str) -> Vec<(usize, &str)> {
    let (mut names, mut number, mut rest) = (Vec::new(), 1, text);
    while let Some((token, after)) = rest
        .split_at_checked(token_length(rest))
        .filter(|_| !rest.is_empty())
    {
        if token.chars().all(is_in_name) {
            names.push((number, token));
        }
        number += token.matches('\n').count();
        rest = after;
    }
    names
}

fn is_in_name(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// Returns the length in bytes of the comment, literal, lifetime, name or other character with which a text begins.
fn token_length(text: &str) -> usize {
    let upto = |end: &str, from: usize| {
        let at = text.get(from..).and_then(|rest| rest.find(end));
        at.map_or(text.len(), |at| from + at + end.len())
    };
    let name_length = |text: &str| text.find(|letter| !is_in_name(letter)).unwrap_or(text.len());
    if let Some(raw) = text.strip_prefix("br").or_else(|| text.strip_prefix('r'))
        && let Some(content) = raw.trim_start_matches('#').strip_prefix('"')
    {
        let end = format!("\"{}", "#".repeat(raw.len() - content.len() - 1));
        return upto(&end, text.len() - content.len());
    }
    let mut letters = text.chars();
    match (letters.next(), letters.next(), letters.next()) {
        (Some('/'), Some('/'), _) => upto("\n", 2),
        (Some('/'), Some('*'), _) => upto("*/", 2),
        (Some('\''), Some('\\'), _) => upto("'", 3),
        (Some('\''), Some(letter), Some('\'')) => letter.len_utf8() + 2,
        (Some('\''), ..) => 1 + name_length(text.trim_start_matches('\'')),
        (Some('"'), ..) => {
            let mut is_escaped = true;
            let is_end = |letter: char| {
                let was_escaped = is_escaped;
                is_escaped = !was_escaped && letter == '\\';
                !was_escaped && letter == '"'
            };
            text.find(is_end).map_or(text.len(), |at| at + 1)
        }
        (first, ..) => name_length(text).max(first.map_or(0, char::len_utf8)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(text: &str) -> usize {
        findings(&Tree::of(&[("a.rs", text)]), "Place 1\nturn 0\n").len()
    }

    #[test]
    fn a_new_name_with_such_a_word_is_found_in_every_spelling() {
        for text in [
            "struct ArchivePlace;",
            "const TRIALS_MAX: u8 = 1;",
            "let has_landed = 1;",
            "enum A { Obstacle }",
            "struct A { seat2: u8 }",
            "f('\"', \"\\\\\", r#\"\"\"#, '\\'', doubt);",
        ] {
            assert_eq!(found(text), 1, "{text}");
        }
    }

    #[test]
    fn an_old_name_may_be_used_but_names_no_further_item() {
        assert_eq!(found("struct Place;\nfn f(turn: &'static Place) {}"), 0);
        assert_eq!(found("struct Place;\nenum Place {}"), 2);
        assert_eq!(found("fn turn() {}"), 1);
    }

    #[test]
    fn texts_comments_other_words_and_exceptions_are_accepted() {
        for text in [
            "// a trial\n/* a seat */",
            "f(\"a \\\" trial\n seat\", r#\"\" doubt\"#);",
            "fn replace_and_return_island() {}",
            "fn sort_in_place() {}",
            "// tidy-allow(name): the term of serde\nstruct KeyVisitor;",
        ] {
            assert_eq!(found(text), 0, "{text}");
        }
    }
}
