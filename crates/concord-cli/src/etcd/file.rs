//! Reads the configuration file of etcd, which is YAML or JSON.
//!
//! `granit-parser` reads the syntax. This module adds the meaning that etcd gives a file: keys ignore case, the last of
//! two equal keys applies, `<<` merges mappings, and only the first document counts.

use std::collections::BTreeMap;

use granit_parser::{Event, Parser, ScalarStyle, StrInput};

/// The deepest nesting of lists and mappings.
const DEPTH_MAX: usize = 16;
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
        if matches!(event, Event::StreamStart { .. } | Event::DocumentStart { .. }) {
            return self.next(depth);
        }
        let anchor = event.anchor_id().unwrap_or(0);
        let node = if let Some(anchor) = event.alias_id() {
            let node = self
                .anchors
                .get(&anchor)
                .ok_or_else(|| (line, "this alias contains itself".to_owned()))?;
            self.alias_bytes += node.bytes();
            node.clone()
        } else if let Some((text, style)) = event.scalar() {
            let is_null =
                matches!(style, ScalarStyle::Plain { .. }) && matches!(text, "~" | "null" | "Null" | "NULL");
            Node::Scalar(if is_null { String::new() } else { text.to_owned() })
        } else if matches!(event, Event::SequenceStart { .. }) {
            let mut items = Vec::new();
            while let Some((_, item)) = self.next(depth + 1)? {
                items.push(item);
            }
            Node::List(items)
        } else if matches!(event, Event::MappingStart { .. }) {
            Node::Mapping(self.mapping(depth + 1)?)
        } else {
            return Ok(None);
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
