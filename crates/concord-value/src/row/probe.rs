//! Finds out what a type reads, by letting it read altered copies of the new row.
//!
//! Serde cannot be asked: it buffers flattened structs and tagged enums before it ignores a field. Answers are
//! remembered for each shape, so a long list needs no more probes than one of its items.

use std::collections::BTreeMap;

use super::node::{Field, Node, Object, Step, is_alike};
use crate::pack::{Shape, Tag};

/// The number of different values of one field that are tested for `#[serde(other)]`. It bounds the work for a list
/// whose items are all converted, such as times in an old format.
const CATCH_ALL_PROBES_MAX: usize = 64;

/// A string that no variant has as its name.
const NO_VARIANT: Node<'static> = Node::Atom(b"\xa3?#?");
const TRUE: Node<'static> = Node::Atom(&[0xc3]);

/// Reads bytes as the type of the row. Returns what the type then writes, or serde's message.
pub(super) type ReadBack = fn(&[u8]) -> Result<Vec<u8>, String>;

/// The field of a struct in which a value is. All values of a map have the same owner, without a name.
pub(super) type Owner<'a> = (&'a Shape, &'a [u8]);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Question<'a> {
    Reads(&'a Shape, &'a [u8]),
    Ignores(Owner<'a>),
    IsAlias(&'a Shape, &'a [u8], &'a [u8]),
    IsCatchAll(Owner<'a>, Vec<u8>),
    IsTag(&'a Shape, &'a [u8]),
    IsUntagged(&'a Shape),
    NeedsFields(&'a Shape, Vec<&'a [u8]>),
}

pub(super) struct Probe<'a> {
    row: &'a Node<'a>,
    read_back: ReadBack,
    /// What the type makes of the unaltered row.
    expected: Vec<u8>,
    /// The place in the row that questions are about.
    pub(super) path: Vec<Step<'a>>,
    answers: BTreeMap<Question<'a>, bool>,
    catch_all_probes: BTreeMap<Owner<'a>, usize>,
}

impl<'a> Probe<'a> {
    pub(super) fn new(row: &'a Node<'a>, read_back: ReadBack) -> Option<Self> {
        Some(Self {
            row,
            read_back,
            expected: read_back(&row.to_bytes()).ok()?,
            path: Vec::new(),
            answers: BTreeMap::new(),
            catch_all_probes: BTreeMap::new(),
        })
    }

    /// Returns whether the type reads these bytes as the new row.
    pub(super) fn accepts(&self, bytes: &[u8]) -> bool {
        self.is_same(&(self.read_back)(bytes))
    }

    fn is_same(&self, found: &Result<Vec<u8>, String>) -> bool {
        let is_expected = |read: &Vec<u8>| is_alike(read, &self.expected);
        // A type that fills a field from a clock never reads the same twice. Then only errors count.
        let is_unsteady = || (self.read_back)(&self.row.to_bytes()).is_ok_and(|again| !is_expected(&again));
        found
            .as_ref()
            .is_ok_and(|found| is_expected(found) || is_unsteady())
    }

    fn read(&self, alter: impl FnOnce(&mut Node<'a>)) -> Result<Vec<u8>, String> {
        let mut row = self.row.clone();
        alter(row.at(&self.path).expect("the path was found in this row"));
        (self.read_back)(&row.to_bytes())
    }

    /// Reads the row with other fields in the object at the path. They come first, because of two variants of a
    /// flattened enum serde takes the first.
    fn read_fields(&self, removed: &[&[u8]], added: Vec<Field<'a>>) -> Result<Vec<u8>, String> {
        self.read(|node| {
            if let Node::Object(object) = node {
                object.fields.retain(|(name, _)| !removed.contains(name));
                object.fields.splice(..0, added);
            }
        })
    }

    fn ask(&mut self, question: Question<'a>, find: impl FnOnce(&mut Self) -> bool) -> bool {
        if let Some(answer) = self.answers.get(&question) {
            return *answer;
        }
        let answer = find(self);
        self.answers.insert(question, answer);
        answer
    }

    /// Returns for each of these fields, which the new object lacks, whether its type reads it.
    pub(super) fn reads(&mut self, shape: &'a Shape, fields: &[&Field<'a>]) -> Vec<bool> {
        let question = |field: &Field<'a>| Question::Reads(shape, field.0);
        let mut open = fields.to_vec();
        open.retain(|field| !self.answers.contains_key(&question(field)));
        self.find_read(shape, &open);
        let answers = fields.iter().map(|field| self.answers.get(&question(field)));
        answers.map(|answer| answer == Some(&true)).collect()
    }

    /// Adds each field twice. Serde rejects that if it knows the name, even if the value has no effect.
    fn find_read(&mut self, shape: &'a Shape, fields: &[&Field<'a>]) {
        if fields.is_empty() {
            return;
        }
        let twice = fields.iter().chain(fields).map(|field| (*field).clone());
        let is_any_read = !self.is_same(&self.read_fields(&[], twice.collect()));
        if is_any_read && fields.len() > 1 {
            let (left, right) = fields.split_at(fields.len() / 2);
            self.find_read(shape, left);
            return self.find_read(shape, right);
        }
        let answers = fields
            .iter()
            .map(|field| (Question::Reads(shape, field.0), is_any_read));
        self.answers.extend(answers);
    }

    /// Returns whether a struct writes this field without reading it, as with `skip_deserializing`.
    pub(super) fn ignores(&mut self, owner: Owner<'a>) -> bool {
        self.ask(Question::Ignores(owner), |probe| {
            probe.is_same(&probe.read_fields(&[owner.1], vec![(owner.1, TRUE); 2]))
        })
    }

    /// Returns whether `alias` is another name of this field of the new object.
    pub(super) fn is_alias(&mut self, shape: &'a Shape, alias: &'a [u8], (name, value): &Field<'a>) -> bool {
        self.ask(Question::IsAlias(shape, alias, name), |probe| {
            let renamed = || vec![(alias, value.clone())];
            // The first test alone would also pass for a field that has its default.
            probe.is_same(&probe.read_fields(&[name], renamed()))
                && (probe.read_fields(&[], renamed()).is_err()
                    || !probe.is_same(&probe.read_fields(&[name], Vec::new())))
        })
    }

    /// Returns whether `value`, which is at the path, is what the type makes of a variant that it does not know.
    pub(super) fn is_catch_all(&mut self, owner: Owner<'a>, value: &Node<'a>) -> bool {
        self.ask(Question::IsCatchAll(owner, value.to_bytes()), |probe| {
            let probes = probe.catch_all_probes.entry(owner).or_default();
            *probes += 1;
            *probes <= CATCH_ALL_PROBES_MAX && probe.is_same(&probe.read(|node| *node = NO_VARIANT))
        })
    }

    /// Returns whether this field of the new object selects the variant of an enum.
    pub(super) fn is_tag(&mut self, shape: &'a Shape, tag: &'a Tag) -> bool {
        let name = tag.name.as_slice();
        tag.is_adjacent
            || self.ask(Question::IsTag(shape, name), |probe| {
                match probe.read_fields(&[name], vec![(name, TRUE)]) {
                    Err(reason) => reason.contains("variant identifier") || reason.contains("untagged enum"),
                    // A flattened `Option` turns the error into `None`.
                    found @ Ok(_) => !probe.is_same(&found),
                }
            })
    }

    /// Returns whether an untagged enum reads the new object. A struct has its own complaint about another type.
    pub(super) fn is_untagged(&mut self, shape: &'a Shape) -> bool {
        self.ask(Question::IsUntagged(shape), |probe| {
            let found = probe.read(|node| *node = TRUE);
            !found.is_err_and(|reason| reason.starts_with("invalid type"))
        })
    }

    /// Returns whether the fields that `after` has gained select the variant of a flattened, untagged enum.
    pub(super) fn has_gained_variant(&mut self, before: &Object<'a>, after: &Object<'a>) -> bool {
        let names = after.fields.iter().map(|(name, _)| *name);
        let gained: Vec<_> = names.filter(|name| before.get(name).is_none()).collect();
        !gained.is_empty()
            && self.ask(Question::NeedsFields(after.shape, gained.clone()), |probe| {
                let found = probe.read_fields(&gained, Vec::new());
                found.is_err_and(|reason| reason.contains("untagged enum"))
            })
    }
}
