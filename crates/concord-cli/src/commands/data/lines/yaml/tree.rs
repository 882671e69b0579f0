//! Builds the tree of one YAML document, with its aliases and merge keys resolved.
//!
//! An alias shares the node of its anchor. Each node knows its size and depth with all aliases expanded, so both limits are
//! checked before anything is expanded.

use std::collections::BTreeMap;
use std::rc::Rc;

use saphyr_parser::{Event, Parser, ScalarStyle, ScanError, StrInput, Tag};
use serde::{Serialize, Serializer};
use serde_json::Value;

use super::scalar;
use crate::commands::data::lines::limits::{alias_bytes_max, check_depth};

/// What a name or a value counts beside its text, so that aliases of empty values are limited too.
const NODE_BYTES: usize = 32;

pub(super) struct Node {
    pub(super) content: Content,
    bytes: usize,
    /// The levels of lists and mappings, including this one.
    levels: usize,
}

pub(super) enum Content {
    /// The text, and the value if that is not the text. A key uses the text, so `80` and `true` are names.
    Scalar(String, Option<Value>),
    List(Vec<Rc<Node>>),
    /// The fields, which have different names.
    Mapping(Vec<Field>),
}

pub(super) struct Field {
    pub(super) name: String,
    pub(super) line: usize,
    pub(super) value: Rc<Node>,
}

impl Node {
    fn new(content: Content) -> Self {
        let bytes: usize = match &content {
            Content::Scalar(text, _) => text.len(),
            Content::List(items) => items.iter().map(|item| item.bytes).sum(),
            Content::Mapping(fields) => fields
                .iter()
                .map(|field| NODE_BYTES + field.name.len() + field.value.bytes)
                .sum(),
        };
        let levels = match &content {
            Content::Scalar(..) => 0,
            Content::List(items) => 1 + items.iter().map(|item| item.levels).max().unwrap_or(0),
            Content::Mapping(fields) => 1 + fields.iter().map(|field| field.value.levels).max().unwrap_or(0),
        };
        Self {
            content,
            bytes: NODE_BYTES + bytes,
            levels,
        }
    }
}

impl Serialize for Node {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.content {
            Content::Scalar(text, None) => serializer.serialize_str(text),
            Content::Scalar(_, Some(value)) => value.serialize(serializer),
            Content::List(items) => serializer.collect_seq(items.iter().map(|item| &**item)),
            Content::Mapping(fields) => {
                serializer.collect_map(fields.iter().map(|field| (&field.name, &*field.value)))
            }
        }
    }
}

/// Returns the root of the only document with its line, or `None` if the text has none. Empty documents do not count.
pub(super) fn load(text: &str) -> Result<Option<(Rc<Node>, usize)>, String> {
    let mut loader = Loader {
        events: Parser::new_from_str(text),
        anchors: BTreeMap::new(),
        added_bytes: 0,
    };
    let mut root = None;
    loop {
        let (event, line) = loader.take()?;
        if event == Event::StreamEnd {
            return Ok(root);
        }
        if !matches!(event, Event::DocumentStart(_)) {
            continue;
        }
        let (first, first_line) = loader.take()?;
        if matches!(&first, Event::Scalar(text, ScalarStyle::Plain, 0, None) if text.is_empty()) {
            continue;
        }
        if root.is_some() {
            return Err(format!(
                "line {line}: a second document starts here: put each one into a file of its own"
            ));
        }
        root = Some((loader.node(first, first_line, 0)?, first_line));
    }
}

struct Loader<'a> {
    events: Parser<'a, StrInput<'a>>,
    /// The complete nodes that have an anchor, by the parser's number for it.
    anchors: BTreeMap<usize, Rc<Node>>,
    /// What aliases and merge keys have added so far.
    added_bytes: usize,
}

impl<'a> Loader<'a> {
    /// Returns the next event with its line.
    fn take(&mut self) -> Result<(Event<'a>, usize), String> {
        match self.events.next_event() {
            Some(Ok((event, span))) => Ok((event, span.start.line())),
            Some(Err(error)) => Err(syntax_error(&error)),
            None => Ok((Event::StreamEnd, 0)),
        }
    }

    /// Reads the node that starts with an event. `depth` counts the lists and mappings around it.
    fn node(&mut self, event: Event<'a>, line: usize, depth: usize) -> Result<Rc<Node>, String> {
        let (anchor, content) = match event {
            Event::Alias(anchor) => return self.alias(anchor, line, depth),
            Event::Scalar(text, style, anchor, tag) => {
                let value = scalar::typed(&text, style, tag.as_deref())
                    .map_err(|reason| format!("line {line}: {reason}"))?;
                (anchor, Content::Scalar(text.into_owned(), value))
            }
            Event::SequenceStart(anchor, tag) => {
                check_tag(line, tag.as_deref(), "!!seq")?;
                check_depth(line, depth + 1)?;
                (anchor, Content::List(self.items(depth + 1)?))
            }
            Event::MappingStart(anchor, tag) => {
                check_tag(line, tag.as_deref(), "!!map")?;
                check_depth(line, depth + 1)?;
                (anchor, Content::Mapping(self.fields(depth + 1)?))
            }
            Event::Nothing
            | Event::StreamStart
            | Event::StreamEnd
            | Event::DocumentStart(_)
            | Event::DocumentEnd
            | Event::SequenceEnd
            | Event::MappingEnd => return Err(format!("line {line}: this is not YAML: a value is missing")),
        };
        let node = Rc::new(Node::new(content));
        // The parser gives 0 to a node without an anchor.
        if anchor != 0 {
            self.anchors.insert(anchor, Rc::clone(&node));
        }
        Ok(node)
    }

    fn alias(&mut self, anchor: usize, line: usize, depth: usize) -> Result<Rc<Node>, String> {
        let Some(node) = self.anchors.get(&anchor).map(Rc::clone) else {
            return Err(format!(
                "line {line}: this alias is inside its own anchor, so the value has no end"
            ));
        };
        check_depth(line, depth + node.levels)?;
        self.count_added(line, node.bytes)?;
        Ok(node)
    }

    fn count_added(&mut self, line: usize, bytes: usize) -> Result<(), String> {
        self.added_bytes += bytes;
        if self.added_bytes <= alias_bytes_max() {
            return Ok(());
        }
        Err(format!(
            "line {line}: aliases add more than {} bytes to the file: use fewer, or split the file",
            alias_bytes_max()
        ))
    }

    fn items(&mut self, depth: usize) -> Result<Vec<Rc<Node>>, String> {
        let mut items = Vec::new();
        loop {
            let (event, line) = self.take()?;
            if event == Event::SequenceEnd {
                return Ok(items);
            }
            items.push(self.node(event, line, depth)?);
        }
    }

    fn fields(&mut self, depth: usize) -> Result<Vec<Field>, String> {
        let mut fields: BTreeMap<String, (usize, Rc<Node>)> = BTreeMap::new();
        let mut merged: Option<(usize, Rc<Node>)> = None;
        loop {
            let (event, line) = self.take()?;
            if event == Event::MappingEnd {
                break;
            }
            let is_merge = scalar::is_merge_key(&event);
            let key = self.node(event, line, depth)?;
            let name = name_of(&key).map_err(|reason| format!("line {line}: {reason}"))?;
            let (event, value_line) = self.take()?;
            let value = self.node(event, value_line, depth)?;
            let earlier = match is_merge {
                true => merged.replace((line, value)),
                false => fields.insert(name.to_owned(), (line, value)),
            };
            if let Some((first, _)) = earlier {
                let remedy = if is_merge {
                    "write `<<: [*a, *b]`"
                } else {
                    "remove one"
                };
                return Err(format!(
                    "line {line}: `{name:.80}` is also set in line {first}: {remedy}"
                ));
            }
        }
        if let Some((line, sources)) = merged {
            for field in merged_fields(line, &sources)? {
                // Nested merges copy a name several times, even without an alias.
                self.count_added(line, field.name.len() + NODE_BYTES)?;
                // The mapping's own fields have priority, and then those of earlier sources.
                fields
                    .entry(field.name.clone())
                    .or_insert_with(|| (line, Rc::clone(&field.value)));
            }
        }
        let fields = fields
            .into_iter()
            .map(|(name, (line, value))| Field { name, line, value });
        Ok(fields.collect())
    }
}

/// Returns the fields that the value of `<<` offers, in their order.
fn merged_fields(line: usize, value: &Rc<Node>) -> Result<Vec<&Field>, String> {
    let sources = match &value.content {
        Content::List(items) => items.as_slice(),
        Content::Scalar(..) | Content::Mapping(_) => std::slice::from_ref(value),
    };
    let mut all = Vec::new();
    for source in sources {
        let Content::Mapping(fields) = &source.content else {
            return Err(format!(
                "line {line}: `<<` needs a mapping or a list of mappings: put it in quotes if it is a name"
            ));
        };
        all.extend(fields);
    }
    Ok(all)
}

fn name_of(key: &Node) -> Result<&str, &'static str> {
    match &key.content {
        Content::Scalar(text, Some(_)) if text.is_empty() => Err("the name before `:` is missing"),
        Content::Scalar(text, _) => Ok(text.as_str()),
        Content::List(_) | Content::Mapping(_) => {
            Err("a list or a mapping cannot be a name: put text such as `{{ a }}` in quotes")
        }
    }
}

/// Rejects a tag on a list or a mapping, except the one that it has anyway.
fn check_tag(line: usize, tag: Option<&Tag>, expected: &str) -> Result<(), String> {
    if tag
        .map(scalar::tag_name)
        .is_none_or(|name| name == "!" || name == expected)
    {
        return Ok(());
    }
    Err(format!("line {line}: {}", scalar::UNKNOWN_TAG))
}

fn syntax_error(error: &ScanError) -> String {
    let reason = match error.info() {
        // The parser's message has the first character of the value.
        info if info.starts_with("unexpected character") => "a value that starts with this sign needs quotes",
        info if info.ends_with("unknown anchor") => {
            "this alias has no anchor before it, and a value that starts with `*` needs quotes"
        }
        "invalid indentation"
        | "invalid indentation in flow construct"
        | "invalid indentation in quoted scalar" => {
            "invalid indentation: indent each line of a value further than its name, also a closing bracket"
        }
        info => info,
    };
    let start = error.marker();
    format!(
        "line {}: column {}: this is not YAML: {reason}",
        start.line(),
        start.col() + 1
    )
}
