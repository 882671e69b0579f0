//! Reads the links, headings and code of a Markdown document. The rules for them are in `links` and `paths`.
//!
//! This is a line scanner. It knows inline links, headings with `#`, and code in backticks.

use std::collections::{BTreeMap, BTreeSet};

use super::source::Source;

/// One line of a document.
struct Line<'a> {
    /// From 1.
    number: usize,
    text: &'a str,
    is_in_code_block: bool,
}

/// Returns all lines except the fences of code blocks.
fn lines(document: &Source) -> Vec<Line<'_>> {
    let mut lines = Vec::new();
    // The number of backticks that opened the current block. A shorter fence is part of its content.
    let mut opened = None;
    for (number, text) in (1..).zip(document.text.lines()) {
        let backticks = text.trim_start().bytes().take_while(|byte| *byte == b'`').count();
        match opened {
            None if backticks >= 3 => opened = Some(backticks),
            Some(length) if backticks >= length => opened = None,
            None | Some(_) => lines.push(Line {
                number,
                text,
                is_in_code_block: opened.is_some(),
            }),
        }
    }
    lines
}

/// Returns the targets of the links within the repository, each with the number of its line.
pub(super) fn local_links(document: &Source) -> Vec<(usize, &str)> {
    let mut links = Vec::new();
    for line in lines(document).iter().filter(|line| !line.is_in_code_block) {
        let rests = line.text.split("](").skip(1);
        let targets = rests.filter_map(|rest| rest.split([')', ' ']).next());
        let local = targets.filter(|target| !target.contains(':') && !target.starts_with('<'));
        links.extend(local.map(|target| (line.number, target)));
    }
    links
}

/// Returns the text in backticks and in code blocks, each piece with the number of its line.
pub(super) fn code(document: &Source) -> Vec<(usize, &str)> {
    code_of(lines(document))
}

/// Does the same without the code blocks.
pub(crate) fn inline_code(document: &Source) -> Vec<(usize, &str)> {
    code_of(lines(document).into_iter().filter(|line| !line.is_in_code_block))
}

fn code_of<'a>(lines: impl IntoIterator<Item = Line<'a>>) -> Vec<(usize, &'a str)> {
    let mut pieces = Vec::new();
    // Code in backticks can continue on the next line, but not in the next paragraph.
    let mut is_code = false;
    for line in lines {
        if line.is_in_code_block {
            pieces.push((line.number, line.text));
            continue;
        }
        is_code &= !line.text.trim().is_empty();
        for (at, piece) in line.text.split('`').enumerate() {
            is_code ^= at > 0;
            if is_code {
                pieces.push((line.number, piece));
            }
        }
    }
    pieces
}

/// Returns the anchors that GitHub gives to the headings. A repeated heading gets `-1`, then `-2`.
pub(super) fn anchors(document: &Source) -> BTreeSet<String> {
    let mut counts = BTreeMap::<String, usize>::new();
    let mut anchors = BTreeSet::new();
    for line in lines(document).iter().filter(|line| !line.is_in_code_block) {
        let Some(title) = heading(line.text) else {
            continue;
        };
        let anchor = anchor(title);
        let count = counts.entry(anchor.clone()).or_default();
        anchors.insert(match *count {
            0 => anchor,
            earlier => format!("{anchor}-{earlier}"),
        });
        *count += 1;
    }
    anchors
}

fn heading(line: &str) -> Option<&str> {
    let title = line.strip_prefix('#')?.trim_start_matches('#');
    title.strip_prefix(' ').map(str::trim)
}

/// Returns the anchor of the first heading with this title.
pub(super) fn anchor(title: &str) -> String {
    // Of a link, only the text counts.
    let mut pieces = title.split("](");
    let mut text = pieces.next().unwrap_or_default().to_owned();
    text.extend(pieces.filter_map(|rest| rest.split_once(')').map(|(_, after)| after)));
    text.retain(|c| c.is_alphanumeric() || " -_".contains(c));
    text.to_lowercase().replace(' ', "-")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(text: &str) -> Source {
        Source {
            path: "a.md".to_owned(),
            text: text.to_owned(),
        }
    }

    #[test]
    fn headings_get_the_anchors_of_github() {
        let text = "# From 0.2.0: `log.sync_ms`\n## An operator's [B+tree](b.md) & more\n## Size\n### Size\n\
                    #no heading\n````sh\n```\n# a comment\n````\n## Größe\n";
        assert_eq!(
            Vec::from_iter(anchors(&document(text))),
            [
                "an-operators-btree--more",
                "from-020-logsync_ms",
                "größe",
                "size",
                "size-1"
            ]
        );
    }

    #[test]
    fn code_continues_on_the_next_line_and_ends_with_its_paragraph() {
        let document = document("a `b\nc` d `e\n\nf `g`\n```sh\nh\n```\ni\n");
        assert_eq!(
            code(&document),
            [(1, "b"), (2, "c"), (2, "e"), (4, "g"), (6, "h")]
        );
    }
}
