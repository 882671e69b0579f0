//! Reads the configuration file of etcd, which is YAML or JSON.
//!
//! `saphyr-parser` reads the syntax. This module adds the meaning that etcd gives a file: keys ignore case, the last of
//! two equal keys applies, `<<` merges mappings, and only the first document counts.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle, StrInput};

/// The deepest nesting of lists and mappings.
const DEPTH_MAX: usize = 16;
/// The most lines within brackets that lack their indentation.
const REPAIRS_MAX: usize = 128;
/// The bytes that all aliases of a file may add to it.
const ALIAS_BYTES_MAX: usize = 1 << 20;

/// The line of an error, and its reason.
type Wrong = (usize, String);

/// A key with its value.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// The name of the flag that the key stands for.
    pub(super) name: String,
    /// The value. Commas separate the items of a list.
    pub(super) text: String,
    pub(super) line: usize,
}

impl Entry {
    /// Returns the value as a flag has it. YAML has more words for booleans, and has durations in nanoseconds.
    pub(super) fn text_for(&self, takes_value: bool) -> String {
        let is_duration = self.name.ends_with("-notify-interval") || self.name.ends_with("-duration");
        match self.text.to_ascii_lowercase().as_str() {
            "y" | "yes" | "on" if !takes_value => "true".to_owned(),
            "n" | "no" | "off" if !takes_value => "false".to_owned(),
            number if is_duration && number.parse::<u64>().is_ok() => format!("{number}ns"),
            _ => self.text.clone(),
        }
    }
}

/// Returns the flag for a key of a section.
fn flag_of(section: &str, key: &str) -> String {
    match (section, key) {
        ("peer-transport-security", "allowed-cn" | "allowed-hostname") => format!("peer-cert-{key}"),
        ("client-transport-security", "allowed-cn" | "allowed-hostname") => format!("client-cert-{key}"),
        // etcd also accepts the names of the fields in its source.
        ("client-transport-security", "crl-file") | ("clienttlsinfo", "crlfile") => {
            "client-crl-file".to_owned()
        }
        ("peertlsinfo", "crlfile") => "peer-crl-file".to_owned(),
        ("peer-transport-security", _) => format!("peer-{key}"),
        ("socket-options", _) => format!("socket-{key}"),
        ("" | "client-transport-security" | "discovery-config", _) => key.replace("catch-up", "catchup"),
        _ => format!("{section}.{key}"),
    }
}

/// Returns the entries of a file, in their order.
pub(super) fn parse(text: &str) -> Result<Vec<Entry>, Wrong> {
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    // Unlike YAML 1.2, etcd allows any indentation within brackets. There, more of it changes no meaning.
    for _ in 0..REPAIRS_MAX {
        match parse_strictly(&lines.join("\n")) {
            Err((line, reason))
                if reason.ends_with("invalid indentation") || reason.ends_with("in flow construct") =>
            {
                let Some(line) = lines.get_mut(line.saturating_sub(1)) else {
                    break;
                };
                line.insert_str(0, "        ");
            }
            parsed => return parsed,
        }
    }
    parse_strictly(text)
}

fn parse_strictly(text: &str) -> Result<Vec<Entry>, Wrong> {
    let mut reader = Reader {
        events: Parser::new_from_str(text),
        anchors: BTreeMap::new(),
        alias_bytes: 0,
    };
    let mut entries = Vec::new();
    match reader.next(0)? {
        Some((_, Node::Mapping(top))) => flatten("", top, &mut entries),
        Some((line, other)) if !other.text().is_empty() => {
            return Err((line, "a line must have the form `key: value`".to_owned()));
        }
        Some(_) | None => {}
    }
    entries.sort_by_key(|entry| entry.line);
    Ok(entries)
}

fn flatten(section: &str, mapping: Mapping, entries: &mut Vec<Entry>) {
    for (key, (line, value)) in mapping {
        let name = flag_of(section, &key);
        match value {
            Node::Mapping(inner) => flatten(&name, inner, entries),
            Node::Scalar(_) | Node::List(_) => entries.push(Entry {
                name,
                text: value.text(),
                line,
            }),
        }
    }
}

/// The lines and values of keys in lower case.
type Mapping = BTreeMap<String, (usize, Node)>;

#[derive(Clone, Debug)]
enum Node {
    Scalar(String),
    List(Vec<Node>),
    Mapping(Mapping),
}

impl Node {
    fn text(&self) -> String {
        match self {
            // A block scalar ends with a line feed.
            Self::Scalar(text) => text.trim_end_matches('\n').to_owned(),
            Self::List(items) => {
                let texts = items.iter().map(Self::text).filter(|text| !text.is_empty());
                texts.collect::<Vec<_>>().join(",")
            }
            Self::Mapping(_) => "{...}".to_owned(),
        }
    }

    fn bytes(&self) -> usize {
        let content = match self {
            Self::Scalar(text) => text.len(),
            Self::List(items) => items.iter().map(Self::bytes).sum(),
            Self::Mapping(pairs) => pairs
                .iter()
                .map(|(key, (_, value))| key.len() + value.bytes())
                .sum(),
        };
        size_of::<Self>() + content
    }

    /// Adds the value of `<<` to a mapping. In a list of mappings, the first one has priority.
    fn merge_into(self, mapping: &mut Mapping) {
        match self {
            Self::Mapping(pairs) => mapping.extend(pairs),
            Self::List(items) => items.into_iter().rev().for_each(|item| item.merge_into(mapping)),
            Self::Scalar(_) => {}
        }
    }
}

struct Reader<'a> {
    events: Parser<'a, StrInput<'a>>,
    anchors: BTreeMap<usize, Node>,
    alias_bytes: usize,
}

impl Reader<'_> {
    /// Returns the next value with its line. `None`: the list, the mapping or the document has ended.
    fn next(&mut self, depth: usize) -> Result<Option<(usize, Node)>, Wrong> {
        let event = self.events.next().transpose();
        let event = event.map_err(|error| {
            (
                error.marker().line(),
                format!("this is not YAML: {}", error.info()),
            )
        })?;
        let Some((event, span)) = event else {
            return Ok(None);
        };
        let line = span.start.line();
        if depth > DEPTH_MAX || self.alias_bytes > ALIAS_BYTES_MAX {
            return Err((
                line,
                "the file is nested too deeply, or its aliases are too large".to_owned(),
            ));
        }
        let (node, anchor) = match event {
            Event::Nothing | Event::StreamStart | Event::DocumentStart(_) => return self.next(depth),
            Event::StreamEnd | Event::DocumentEnd | Event::SequenceEnd | Event::MappingEnd => {
                return Ok(None);
            }
            Event::Alias(anchor) => {
                let node = self
                    .anchors
                    .get(&anchor)
                    .ok_or_else(|| (line, "this alias contains itself".to_owned()))?;
                self.alias_bytes += node.bytes();
                (node.clone(), 0)
            }
            Event::Scalar(text, style, anchor, _) => {
                let is_null = style == ScalarStyle::Plain && matches!(&*text, "~" | "null" | "Null" | "NULL");
                (
                    Node::Scalar(if is_null { String::new() } else { text.into_owned() }),
                    anchor,
                )
            }
            Event::SequenceStart(anchor, _) => {
                let mut items = Vec::new();
                while let Some((_, item)) = self.next(depth + 1)? {
                    items.push(item);
                }
                (Node::List(items), anchor)
            }
            Event::MappingStart(anchor, _) => (Node::Mapping(self.mapping(depth + 1)?), anchor),
        };
        if anchor != 0 {
            self.anchors.insert(anchor, node.clone());
        }
        Ok(Some((line, node)))
    }

    fn mapping(&mut self, depth: usize) -> Result<Mapping, Wrong> {
        let mut mapping = Mapping::new();
        while let Some((line, key)) = self.next(depth)?
            && let Some((_, value)) = self.next(depth)?
        {
            match key.text().as_str() {
                "<<" => value.merge_into(&mut mapping),
                key => drop(mapping.insert(key.to_lowercase(), (line, value))),
            }
        }
        Ok(mapping)
    }
}
