//! The facts about each public item as text, and the rule that compares two releases.
//!
//! A fact is a signature, another path (`at`), a trait (`is`), or a complete list of members. Each released fact must
//! still hold. A new member changes the complete list, so the same rule rejects it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The beginning of the fact that lists the members of a type that programs can build or match exhaustively.
pub(crate) const OPEN: &str = "open ";
/// The beginnings of facts that share a line.
const SHORT: [&str; 3] = ["at ", "is ", "unit "];

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Listing(BTreeMap<String, BTreeSet<String>>);

impl Listing {
    pub(crate) fn parse(text: &str) -> Self {
        let (mut listing, mut item) = (Self::default(), "");
        for line in text.lines() {
            let Some(fact) = line.strip_prefix("  ") else {
                item = line;
                continue;
            };
            match SHORT
                .iter()
                .find_map(|word| Some((word, fact.strip_prefix(word)?)))
            {
                Some((word, list)) => list
                    .split(" | ")
                    .for_each(|one| listing.add(item, format!("{word}{one}"))),
                None => listing.add(item, fact.to_owned()),
            }
        }
        listing
    }

    pub(crate) fn has(&self, item: &str) -> bool {
        self.0.contains_key(item)
    }

    pub(crate) fn add(&mut self, item: &str, fact: String) {
        self.0.entry(item.to_owned()).or_default().insert(fact);
    }

    pub(crate) fn remove(&mut self, item: &str) {
        self.0.remove(item);
    }

    /// Adds all facts of an earlier release, which include hidden items.
    pub(crate) fn keep(&mut self, released: Self) {
        for (item, facts) in released.0 {
            self.0.entry(item).or_default().extend(facts);
        }
    }

    /// Adds a line of `public-api`, without the name of the item where that is clear.
    pub(crate) fn add_signature(&mut self, item: &str, line: &str) {
        let implemented = line
            .strip_prefix("impl ")
            .and_then(|rest| rest.strip_suffix(item));
        match implemented.and_then(|rest| rest.strip_suffix(" for ")) {
            Some(name) => self.add(item, format!("is {name}")),
            None if implemented == Some("") => {}
            None => self.add(item, line.replacen(&format!(" {item}::"), " ", 1)),
        }
    }

    /// Removes the types without a path that no other item leads to.
    pub(crate) fn reachable(mut self) -> Self {
        let mut next: Vec<String> = self
            .0
            .keys()
            .filter(|item| !item.contains("::_::"))
            .cloned()
            .collect();
        let mut reached = Self::default();
        while let Some(item) = next.pop() {
            let Some(facts) = self.0.remove(&item) else {
                continue;
            };
            let words = facts
                .iter()
                .flat_map(|fact| fact.split(|c: char| !c.is_alphanumeric() && !"_:".contains(c)));
            next.extend(words.filter(|word| word.contains("::_::")).map(str::to_owned));
            reached.0.insert(item, facts);
        }
        reached
    }

    /// Returns the items that `released` lacks, or of which it lacks a fact.
    pub(crate) fn unlisted(&self, released: &Self) -> Vec<&str> {
        let is_listed = |item: &str, facts: &BTreeSet<String>| {
            released.0.get(item).is_some_and(|listed| facts.is_subset(listed))
        };
        let unlisted = self.0.iter().filter(|(item, facts)| !is_listed(item, facts));
        unlisted.map(|(item, _)| item.as_str()).collect()
    }

    /// Returns a message for each change that can break a program of `released`, and for each new open type.
    pub(crate) fn breaks(&self, released: &Self) -> Vec<String> {
        let mut breaks = Vec::new();
        for (item, before) in &released.0 {
            let Some(now) = self.0.get(item) else {
                breaks.push(format!("{item} was removed"));
                continue;
            };
            let became_const = |fact: &str| now.contains(&fact.replacen("pub fn ", "pub const fn ", 1));
            let lost = before.difference(now).filter(|fact| !became_const(fact));
            let mut lines: Vec<String> = lost.map(|fact| format!("\n  - {fact}")).collect();
            if !lines.is_empty() {
                lines.extend(now.difference(before).map(|fact| format!("\n  + {fact}")));
                breaks.push(format!("{item} has changed:{}", lines.concat()));
            }
        }
        let is_open = |facts: &BTreeSet<String>| facts.iter().any(|fact| fact.starts_with(OPEN));
        for (item, facts) in &self.0 {
            if is_open(facts) && !released.0.get(item).is_some_and(is_open) {
                breaks.push(format!(
                    "{item} is a new open type: add #[non_exhaustive] or a private field"
                ));
            }
        }
        breaks
    }
}

impl fmt::Display for Listing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "# The public API of the last release, written by `cargo xtask api --release`."
        )?;
        for (item, facts) in &self.0 {
            writeln!(f, "{item}")?;
            for word in SHORT {
                let list: Vec<&str> = facts.iter().filter_map(|fact| fact.strip_prefix(word)).collect();
                if !list.is_empty() {
                    writeln!(f, "  {word}{}", list.join(" | "))?;
                }
            }
            let mut long = facts
                .iter()
                .filter(|fact| !SHORT.iter().any(|word| fact.starts_with(word)));
            long.try_for_each(|fact| writeln!(f, "  {fact}"))?;
        }
        Ok(())
    }
}
