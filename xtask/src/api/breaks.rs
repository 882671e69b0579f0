//! Reads the list of deliberate breaks, whose header describes the format.
//!
//! An entry replaces text instead of excusing an example, so that it hides no further break in that example.

use crate::Failure;
use crate::tidy::source::Source;

pub(super) const LIST: &str = "xtask/src/api/breaks.txt";

/// A change that a file of the last release needs.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Break {
    /// The line of the list that has the path.
    line: usize,
    pub(super) path: String,
    pub(super) old: String,
    new: String,
}

impl Break {
    pub(super) fn fault(&self, message: &str) -> String {
        format!("{LIST}:{}: {message}", self.line)
    }
}

pub(super) fn parse(list: &str) -> Result<Vec<Break>, Failure> {
    let mut breaks = Vec::new();
    let mut lines = (1..).zip(list.lines()).peekable();
    let mut has_reason = false;
    while let Some((line, text)) = lines.next() {
        if text.is_empty() || text.starts_with('#') {
            has_reason = !text.is_empty();
            continue;
        }
        let mut marked = |mark: char| {
            let mut parts = Vec::new();
            while let Some((_, text)) = lines.next_if(|(_, text)| text.starts_with(mark)) {
                parts.push(text.get(2..).unwrap_or_default());
            }
            parts.join("\n")
        };
        let one = Break {
            line,
            path: text.to_owned(),
            old: marked('-'),
            new: marked('+'),
        };
        if !has_reason || one.old.is_empty() {
            return Err(
                one.fault("an entry needs a comment with its reason, a path, and the old text after `- `")
            );
        }
        has_reason = false;
        breaks.push(one);
    }
    Ok(breaks)
}

/// Returns a file with the replacements of these entries.
pub(super) fn applied<'a>(file: &Source, breaks: impl Iterator<Item = &'a Break>) -> Source {
    Source {
        path: file.path.clone(),
        text: breaks.fold(file.text.clone(), |text, one| text.replace(&one.old, &one.new)),
    }
}
