//! The tree of a row during a merge. It borrows names and scalars from the bytes of the document.

use concord_core::document::packed::{Head, head};

use crate::pack::{Outline, SHAPE_MARKER, Shape};

/// A longer list of bytes is a single node, so that it costs no memory. It cannot be a set, so its order counts.
const BYTE_NODES_MAX: usize = 256;

/// The shape of a stored map, of which no type is known.
pub(super) static NO_SHAPE: Shape = Shape::new("", None);

#[derive(Clone, PartialEq)]
pub(super) enum Node<'a> {
    /// The bytes of a scalar, or of a long list of bytes.
    Atom(&'a [u8]),
    List(Vec<Self>),
    Object(Object<'a>),
}

pub(super) type Field<'a> = (&'a [u8], Node<'a>);

#[derive(Clone)]
pub(super) struct Object<'a> {
    /// In the order of their names, except in a probe.
    pub(super) fields: Vec<Field<'a>>,
    pub(super) shape: &'a Shape,
}

#[derive(Clone, Copy)]
pub(super) enum Step<'a> {
    Field(&'a [u8]),
    Item(usize),
}

/// The shape is not a part of the content.
impl PartialEq for Object<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.fields == other.fields
    }
}

impl<'a> Object<'a> {
    fn place(&self, name: &[u8]) -> Option<usize> {
        self.fields.binary_search_by(|(own, _)| (*own).cmp(name)).ok()
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<&Node<'a>> {
        Some(&self.fields.get(self.place(name)?)?.1)
    }
}

impl<'a> Node<'a> {
    pub(super) const NULL: Self = Self::Atom(&[0xc0]);

    pub(super) fn of_document(mut bytes: &'a [u8]) -> Option<Self> {
        Self::take(&mut bytes, &[])
    }

    pub(super) fn of_outline(outline: &'a Outline) -> Option<Self> {
        Self::take(&mut outline.bytes.as_slice(), &outline.shapes)
    }

    /// Reads the next item. The depth of a document bounds the recursion.
    fn take(bytes: &mut &'a [u8], shapes: &'a [Shape]) -> Option<Self> {
        let mut shape = &NO_SHAPE;
        if let [SHAPE_MARKER, rest @ ..] = *bytes {
            let (place, rest) = rest.split_first_chunk()?;
            (shape, *bytes) = (shapes.get(u32::from_be_bytes(*place) as usize)?, rest);
        }
        let whole = *bytes;
        let (item, rest) = head(whole)?;
        *bytes = rest;
        if let Head::Map(count) = item {
            let field = |_| {
                let (Head::String(name), rest) = head(bytes)? else {
                    return None;
                };
                *bytes = rest;
                Some((name, Self::take(bytes, shapes)?))
            };
            let fields = (0..count).map(field).collect::<Option<_>>()?;
            return Some(Self::Object(Object { fields, shape }));
        }
        if let Head::List(count) = item {
            let Some(behind) = behind_bytes(rest, count) else {
                let items = (0..count).map(|_| Self::take(bytes, shapes));
                return items.collect::<Option<_>>().map(Self::List);
            };
            *bytes = behind;
        }
        whole.get(..whole.len() - bytes.len()).map(Self::Atom)
    }

    pub(super) fn at(&mut self, path: &[Step<'_>]) -> Option<&mut Self> {
        path.iter().try_fold(self, |parent, step| match (parent, *step) {
            (Self::List(items), Step::Item(place)) => items.get_mut(place),
            (Self::Object(object), Step::Field(name)) => {
                let place = object.place(name)?;
                Some(&mut object.fields.get_mut(place)?.1)
            }
            _ => None,
        })
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.append(&mut out);
        out
    }

    fn append(&self, out: &mut Vec<u8>) {
        let begin =
            |head: Head<'_>, out: &mut Vec<u8>| head.append(out).expect("documents are shorter than 4 GiB");
        match self {
            Self::Atom(bytes) => out.extend_from_slice(bytes),
            Self::List(items) => {
                begin(Head::List(items.len()), out);
                items.iter().for_each(|item| item.append(out));
            }
            Self::Object(object) => {
                begin(Head::Map(object.fields.len()), out);
                for (name, value) in &object.fields {
                    begin(Head::String(name), out);
                    value.append(out);
                }
            }
        }
    }

    fn sorted(mut self) -> Self {
        let sort = |node: &mut Self| *node = std::mem::replace(node, Self::NULL).sorted();
        match &mut self {
            Self::Atom(_) => {}
            Self::List(items) => {
                items.iter_mut().for_each(sort);
                items.sort_by_cached_key(Self::to_bytes);
            }
            Self::Object(object) => object.fields.iter_mut().for_each(|(_, value)| sort(value)),
        }
        self
    }
}

/// Returns what follows the items of a list, if it is a long list of bytes.
fn behind_bytes(mut items: &[u8], mut count: usize) -> Option<&[u8]> {
    if count <= BYTE_NODES_MAX {
        return None;
    }
    while count > 0 {
        let ([0..0x80, rest @ ..] | [0xcc, _, rest @ ..]) = items else {
            return None;
        };
        (items, count) = (rest, count - 1);
    }
    Some(items)
}

/// Returns whether two documents are equal except for the order in their lists, because a hash set has no stable one.
pub(super) fn is_alike(one: &[u8], other: &[u8]) -> bool {
    let sorted = |bytes| Node::of_document(bytes).map(Node::sorted);
    one == other || one.len() == other.len() && sorted(one) == sorted(other)
}
