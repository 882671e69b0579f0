//! Finds the public names that the crates declare, and those of them that the prose of a page mentions.
//!
//! A word in backticks counts as Rust if the crates of the same release declare it. This is a line scanner: it relies on the
//! formatter, sees no signatures, and does not know the owner of a method that a macro declares.

use std::collections::BTreeSet;

use crate::tidy::markdown;
use crate::tidy::source::{Source, Tree};

/// The crate that applications use. It re-exports all of `concord_handle`.
const FACADE: &str = "concord_kv";
/// The words before the name of an item.
const KEYWORDS: [&str; 10] = [
    "async",
    "const",
    "enum",
    "fn",
    "macro_rules",
    "mod",
    "static",
    "struct",
    "trait",
    "type",
];

/// The starts of the lines after which members follow.
const OPENERS: [&str; 7] = [
    "pub enum ",
    "pub trait ",
    "pub struct ",
    "pub mod ",
    "mod ",
    "impl ",
    "impl<",
];

/// Public names. Each occurs alone, and as `OWNER::NAME` with its type or module.
pub(super) struct Names(BTreeSet<String>);

/// A type, a trait, a module or an `impl` whose members follow.
struct Block<'a> {
    indent: usize,
    owner: &'a str,
    /// Whether its members are public without `pub`, as in an enum or a trait.
    is_all_public: bool,
}

impl Names {
    pub(super) fn of(tree: &Tree) -> Self {
        let mut names = Self(BTreeSet::new());
        for file in tree.rust() {
            if let Some(module) = module_of(tree, &file.path) {
                names.add_file(&module, &file.text);
            }
        }
        names
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.contains(name)
    }

    fn add(&mut self, owner: &str, name: &str) {
        self.0.extend([name.to_owned(), format!("{owner}::{name}")]);
    }

    fn add_file(&mut self, module: &str, text: &str) {
        let mut blocks: Vec<Block<'_>> = Vec::new();
        let mut is_in_use = false;
        for line in text.lines() {
            let code = line.trim_start();
            let indent = line.len() - code.len();
            is_in_use |= code.starts_with("pub use ");
            if is_in_use {
                let owner = blocks.last().map_or(module, |block| block.owner);
                exported(code).for_each(|name| self.add(owner, name));
                is_in_use = !code.ends_with(';');
                continue;
            }
            blocks.pop_if(|block| block.indent == indent && code.starts_with('}'));
            let parent = blocks.last().filter(|block| block.indent + 4 == indent);
            if let Some(name) = declared(code, parent.is_some_and(|block| block.is_all_public)) {
                self.add(parent.map_or(module, |block| block.owner), name);
            }
            blocks.extend(opened(code, indent));
        }
    }

    /// Returns those of these names that the prose of a page mentions, each with its line.
    pub(super) fn mentioned_in(&self, page: &Source) -> BTreeSet<(usize, String)> {
        let mut mentioned = BTreeSet::new();
        if !page.path.ends_with(".md") {
            return mentioned;
        }
        let has_rust = page.text.contains("```rust");
        for (line, code) in markdown::inline_code(page) {
            for word in words(code) {
                let start = code.substr_range(word).map_or(0, |range| range.start);
                let (before, rest) = code.split_at(start);
                // Elsewhere, a plain word in lower case is a setting, a command or a field of JSON.
                let is_alone = has_rust && word == code;
                let meant = meanings(before, word, rest.split_at(word.len()).1, is_alone);
                mentioned.extend(
                    meant
                        .into_iter()
                        .find(|name| self.has(name))
                        .map(|name| (line, name)),
                );
            }
        }
        mentioned
    }
}

/// Returns the names that a word between these texts can stand for, the most exact one first.
fn meanings(before: &str, word: &str, after: &str, is_alone: bool) -> Vec<String> {
    let last = |text| words(text).last().unwrap_or_default();
    let of = |owner: &str| vec![format!("{owner}::{word}"), word.to_owned()];
    if let Some(path) = before.strip_suffix("::") {
        return of(&last(path).replace("concord_handle", FACADE));
    }
    let is_call = after.starts_with('(');
    if let Some(receiver) = before.strip_suffix('.').filter(|_| is_call) {
        return of(&type_of(last(receiver)));
    }
    let is_type = word.starts_with(char::is_uppercase) && word.contains(char::is_lowercase);
    if is_type {
        return of(FACADE);
    }
    if is_call || is_alone {
        return vec![word.to_owned()];
    }
    Vec::new()
}

/// Returns the type after which the manual names a variable.
fn type_of(variable: &str) -> String {
    if variable == "db" {
        return "Concord".to_owned();
    }
    let capitalized =
        |part: &str| part.get(..1).unwrap_or_default().to_uppercase() + part.get(1..).unwrap_or_default();
    variable.split('_').map(capitalized).collect()
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let pieces = text.split(|c: char| !c.is_alphanumeric() && c != '_');
    pieces.filter(|word| !word.is_empty())
}

/// Returns the name of the module in a file, if that is part of a published crate.
fn module_of(tree: &Tree, path: &str) -> Option<String> {
    let (package, file) = path.strip_prefix("crates/")?.split_once("/src/")?;
    tree.file(&format!("crates/{package}/crates-io.md"))?;
    if file.split(['/', '.']).any(|part| part == "tests") {
        return None;
    }
    Some(match file {
        "lib.rs" => package.replace('-', "_").replace("concord_handle", FACADE),
        _ => file.rsplit('/').next()?.trim_end_matches(".rs").to_owned(),
    })
}

/// Returns the names that a line of a `pub use` exports.
fn exported(code: &str) -> impl Iterator<Item = &str> {
    let paths = code.split_inclusive([',', ';', '}']);
    let paths = paths.filter(|path| path.ends_with([',', ';', '}']) && !path.contains('*'));
    paths.filter_map(|path| words(path).last())
}

/// Returns the name of the public item, field or variant that a line declares.
fn declared(code: &str, is_all_public: bool) -> Option<&str> {
    let is_public = is_all_public && code.starts_with(char::is_alphabetic);
    let rest = code.strip_prefix("pub ").or(is_public.then_some(code))?;
    words(rest).find(|word| !KEYWORDS.contains(word))
}

/// Returns the block that a line opens.
fn opened(code: &str, indent: usize) -> Option<Block<'_>> {
    if code.ends_with([';', '}']) {
        return None;
    }
    let (kind, rest) = OPENERS
        .into_iter()
        .find_map(|kind| Some((kind, code.strip_prefix(kind)?)))?;
    let rest = match kind {
        "impl<" => after_parameters(rest)?,
        // A struct in parentheses has no named members.
        "pub struct " if code.ends_with('(') => return None,
        _ => rest,
    };
    let path = rest.split(['<', ' ']).next()?;
    Some(Block {
        indent,
        owner: words(path).last()?,
        is_all_public: matches!(kind, "pub enum " | "pub trait "),
    })
}

/// Returns what follows the parameters of an `impl`, whose `<` is already removed.
fn after_parameters(text: &str) -> Option<&str> {
    let mut ends = text.match_indices("> ").map(|(at, _)| text.split_at(at + 2));
    let is_closed =
        |head: &str| head.matches('>').count() - head.matches("->").count() > head.matches('<').count();
    ends.find(|(head, _)| is_closed(head)).map(|(_, rest)| rest)
}
