//! Builds the tree of one YAML document, with its aliases and merge keys resolved.
//!
//! An alias shares the node of its anchor. Each node knows its size and depth with all aliases expanded, so both limits are
//! checked before anything is expanded.

use std::collections::BTreeMap;
use std::rc::Rc;

use granit_parser::{ErrorKind, Event, Parser, ScanError, StrInput, Tag};
use serde::{Serialize, Serializer};

use super::scalar::{self, Ambiguity, Meaning};
use crate::commands::data::lines::cost::bytes_as_json;
use crate::commands::data::lines::limits::{alias_bytes_max, check_depth};
use crate::commands::data::lines::settings::refusal;

/// What a name or a value counts beside its text, so that aliases of empty values are limited too.
const NODE_BYTES: usize = 32;

pub(super) struct Node {
    pub(super) content: Content,
    bytes: usize,
    /// The levels of lists and mappings, including this one.
    levels: usize,
}

pub(super) enum Content {
    /// A key uses the text, so `80` and `true` are names.
    Scalar(String, Meaning),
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
            Content::Scalar(text, _) => bytes_as_json(text.as_bytes()),
            Content::List(items) => items.iter().map(|item| item.bytes).sum(),
            Content::Mapping(fields) => fields
                .iter()
                .map(|field| NODE_BYTES + bytes_as_json(field.name.as_bytes()) + field.value.bytes)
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
            Content::Scalar(text, Meaning::Text | Meaning::Ambiguous(_)) => serializer.serialize_str(text),
            Content::Scalar(_, Meaning::Value(value)) => value.serialize(serializer),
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
        if matches!(event, Event::StreamEnd { .. }) {
            return Ok(root);
        }
        if !matches!(event, Event::DocumentStart { .. }) {
            continue;
        }
        let (first, first_line) = loader.take()?;
        if first.tag().is_none() && first.scalar().is_some_and(|(_, style)| scalar::is_omitted(style)) {
            continue;
        }
        if root.is_some() {
            let remedy = "put each one into a file of its own";
            return Err(refusal(line, "a second document starts here", remedy));
        }
        root = Some((loader.node(&first, first_line, 0, "")?, first_line));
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
            None => Ok((Event::stream_end(), 0)),
        }
    }

    /// Reads a node that is not a name. It is the value of `name`, or within that value.
    fn value(
        &mut self,
        event: &Event<'a>,
        line: usize,
        depth: usize,
        name: &str,
    ) -> Result<Rc<Node>, String> {
        let node = self.node(event, line, depth, name)?;
        if let Content::Scalar(_, Meaning::Ambiguous(Ambiguity { problem, remedy })) = &node.content {
            return Err(refusal(
                line,
                &format!("a value of `{name:.80}` {problem}"),
                remedy,
            ));
        }
        Ok(node)
    }

    /// Reads the node that starts with an event. `depth` counts the lists and mappings around it.
    fn node(&mut self, event: &Event<'a>, line: usize, depth: usize, name: &str) -> Result<Rc<Node>, String> {
        if let Some(anchor) = event.alias_id() {
            return self.alias(anchor, line, depth);
        }
        let content = if let Some((text, style)) = event.scalar() {
            // The parser gives `~` for a scalar that is left out.
            let text = if scalar::is_omitted(style) { "" } else { text };
            let meaning = scalar::meaning(text, style, event.tag());
            Content::Scalar(
                text.to_owned(),
                meaning.map_err(|reason| format!("line {line}: {reason}"))?,
            )
        } else if matches!(event, Event::SequenceStart { .. }) {
            check_tag(line, event.tag(), "!!seq")?;
            check_depth(line, depth + 1)?;
            Content::List(self.items(depth + 1, name)?)
        } else if matches!(event, Event::MappingStart { .. }) {
            check_tag(line, event.tag(), "!!map")?;
            check_depth(line, depth + 1)?;
            Content::Mapping(self.fields(depth + 1)?)
        } else {
            return Err(format!("line {line}: this is not YAML: a value is missing"));
        };
        let node = Rc::new(Node::new(content));
        if let Some(anchor) = event.anchor_id() {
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

    fn items(&mut self, depth: usize, name: &str) -> Result<Vec<Rc<Node>>, String> {
        let mut items = Vec::new();
        loop {
            let (event, line) = self.take()?;
            if matches!(event, Event::SequenceEnd { .. }) {
                return Ok(items);
            }
            items.push(self.value(&event, line, depth, name)?);
        }
    }

    fn fields(&mut self, depth: usize) -> Result<Vec<Field>, String> {
        let mut fields: BTreeMap<String, (usize, Rc<Node>)> = BTreeMap::new();
        let mut merged: Option<(usize, Rc<Node>)> = None;
        loop {
            let (event, line) = self.take()?;
            if matches!(event, Event::MappingEnd { .. }) {
                break;
            }
            let is_merge = scalar::is_merge_key(&event);
            let key = self.node(&event, line, depth, "")?;
            let name = name_of(&key).map_err(|reason| format!("line {line}: {reason}"))?;
            let (event, value_line) = self.take()?;
            let value = self.value(&event, value_line, depth, name)?;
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
        Content::Scalar(text, Meaning::Value(_)) if text.is_empty() => Err("the name before `:` is missing"),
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
    let reason = if matches!(error.kind(), ErrorKind::UnexpectedCharacter { .. }) {
        // The parser's message has the first character of the value.
        "a value that starts with this sign needs quotes".to_owned()
    } else if matches!(error.kind(), ErrorKind::UnknownAnchor) {
        "this alias has no anchor before it, and a value that starts with `*` needs quotes".to_owned()
    } else {
        error.info()
    };
    let start = error.marker();
    format!(
        "line {}: column {}: this is not YAML: {reason}",
        start.line(),
        start.col() + 1
    )
}
