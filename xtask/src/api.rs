//! `api`: checks that the Rust code which the manual of the last release shows still works with the checkout.
//!
//! ```text
//!   the last release ── manual ─▶ pages and linked files ─▶ breaks ─┬─▶ examples ─▶ compiler: do they compile?
//!                                                                   └─▶ names: do they exist?
//! ```
//!
//! It runs no example, and sees no behaviour. The system tests compare that of two releases.

mod breaks;
mod compiler;
mod manual;
mod names;

use self::breaks::Break;
use self::compiler::Compiler;
use self::manual::Manual;
use self::names::Names;
use crate::tidy::source::{Source, Tree};
use crate::{Failure, check, files, previous, shell};

/// The `api` command.
pub(crate) fn run() -> Result<(), Failure> {
    if !previous::is_in_history() {
        return check::skip(
            "this clone lacks the commit of the last release; `git fetch --unshallow` adds it",
        );
    }
    let breaks = breaks::parse(&files::read(&shell::root().join(breaks::LIST))?)?;
    let released = previous::tree()?;
    let comparison = Comparison::new(&released, &Tree::load(&shell::root())?, Compiler::of_workspace()?);
    let faults = comparison.faults(&breaks)?;
    if faults.is_empty() {
        shell::say(&comparison.summary());
        return Ok(());
    }
    Err(format!(
        "{}\n\nPrograms that follow the manual of the last release must keep working. If a break is deliberate, add it to {}.",
        faults.join("\n\n"),
        breaks::LIST
    ))
}

/// What the last release has promised, and what the checkout has.
struct Comparison<'a> {
    manual: Manual<'a>,
    released: Names,
    present: Names,
    compiler: Compiler,
}

impl<'a> Comparison<'a> {
    fn new(released: &'a Tree, present: &Tree, compiler: Compiler) -> Self {
        Self {
            manual: Manual::of(released),
            released: Names::of(released),
            present: Names::of(present),
            compiler,
        }
    }

    /// Returns what the list of breaks does not explain, and its entries that explain nothing.
    fn faults(&self, breaks: &[Break]) -> Result<Vec<String>, Failure> {
        let mut faults = Vec::new();
        for one in breaks {
            let file = self.manual.files().find(|file| file.path == one.path);
            if !file.is_some_and(|file| file.text.contains(&one.old)) {
                faults.push(one.fault("the manual of the last release does not have this text there"));
            }
        }
        for file in self.manual.files() {
            let own: Vec<&Break> = breaks.iter().filter(|one| one.path == file.path).collect();
            let found = self.faults_of(&breaks::applied(file, own.iter().copied()))?;
            if !found.is_empty() {
                faults.extend(found);
                continue;
            }
            for one in own.iter().filter(|one| file.text.contains(&one.old)) {
                let others = own.iter().copied().filter(|other| other != one);
                if self.faults_of(&breaks::applied(file, others))?.is_empty() {
                    faults.push(one.fault("the old text still works: remove this entry"));
                }
            }
        }
        Ok(faults)
    }

    fn faults_of(&self, file: &Source) -> Result<Vec<String>, Failure> {
        let mut faults = Vec::new();
        for (line, name) in self.released.mentioned_in(file) {
            if !self.present.has(&name) {
                faults.push(format!("{}:{line}: `{name}` no longer exists", file.path));
            }
        }
        for example in self.manual.examples(file) {
            if let Some(errors) = self.compiler.errors(&example.program)? {
                let (path, line) = (&file.path, example.line);
                faults.push(format!(
                    "{path}:{line}: this example no longer compiles:\n{errors}"
                ));
            }
        }
        Ok(faults)
    }

    fn summary(&self) -> String {
        let files = || self.manual.files();
        let examples: usize = files().map(|file| self.manual.examples(file).len()).sum();
        let names: usize = files().map(|file| self.released.mentioned_in(file).len()).sum();
        format!("The manual of the last release holds: {examples} examples and {names} mentions of names.")
    }
}

#[cfg(test)]
mod tests;
