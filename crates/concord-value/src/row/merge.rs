//! Adds to a changed row the stored parts that its type does not read. [`Probe`] finds out which those are.
//!
//! Each function takes one part in three versions: as it is stored, and as the type writes it before and after the change.

use concord_core::document::packed::{Head, head};

use super::items;
use super::node::{Field, NO_SHAPE, Node, Object, Step};
use super::probe::{Owner, Probe, ReadBack};
use crate::pack::Outline;

/// The number of stored fields of one object that are tested as the old name of a field.
const ALIAS_PROBES_MAX: usize = 64;

/// Returns the bytes to store, or `None` for those of `after`. The type always reads the result as the changed row.
pub(super) fn merge(
    stored: &[u8],
    before: &Outline,
    after: &Outline,
    read_back: ReadBack,
) -> Option<Vec<u8>> {
    let (stored, before) = (Node::of_document(stored)?, Node::of_outline(before)?);
    let after = Node::of_outline(after)?;
    let mut probe = Probe::new(&after, read_back)?;
    let merged = part(&mut probe, [&stored, &before, &after], (&NO_SHAPE, &[]));
    // A kept field can make an untagged enum choose another variant.
    (merged != after)
        .then(|| merged.to_bytes())
        .filter(|bytes| probe.accepts(bytes))
}

fn part<'a>(probe: &mut Probe<'a>, versions: [&Node<'a>; 3], owner: Owner<'a>) -> Node<'a> {
    match versions {
        [stored, before, after] if stored == before => after.clone(),
        [Node::Object(stored), Node::Object(before), Node::Object(after)] => {
            Node::Object(object(probe, [stored, before, after]))
        }
        [Node::List(stored), Node::List(before), Node::List(after)] => {
            Node::List(list(probe, [stored, before, after], owner))
        }
        [stored, before, after] => {
            let is_kept =
                before == after && (is_rounded(stored, before) || probe.is_catch_all(owner, before));
            if is_kept { stored } else { after }.clone()
        }
    }
}

fn part_at<'a>(
    probe: &mut Probe<'a>,
    step: Step<'a>,
    versions: [&Node<'a>; 3],
    owner: Owner<'a>,
) -> Node<'a> {
    probe.path.push(step);
    let merged = part(probe, versions, owner);
    probe.path.pop();
    merged
}

fn list<'a>(
    probe: &mut Probe<'a>,
    [stored, before, after]: [&[Node<'a>]; 3],
    owner: Owner<'a>,
) -> Vec<Node<'a>> {
    let sources = items::sources(stored, before);
    let old = |place: usize| Some((stored.get((*sources.get(place)?)?)?, before.get(place)?));
    let items = after.iter().zip(items::origins(before, after)).enumerate();
    let merged = items.map(|(place, (item, origin))| match origin.and_then(old) {
        Some((stored, before)) => part_at(probe, Step::Item(place), [stored, before, item], owner),
        None => item.clone(),
    });
    merged.collect()
}

/// A stored field that the type writes neither before nor after the change.
struct Extra<'a, 'b> {
    field: &'b Field<'a>,
    is_read: bool,
}

fn object<'a>(probe: &mut Probe<'a>, [stored, before, after]: [&Object<'a>; 3]) -> Object<'a> {
    let shape = after.shape;
    let is_extra = |(name, _): &&Field<'a>| before.get(name).is_none() && after.get(name).is_none();
    let mut extra: Vec<_> = stored.fields.iter().filter(is_extra).collect();
    let outer = variant_change(probe, before, after, !extra.is_empty());
    extra.retain(|_| outer.is_none());
    // A field that `skip_serializing_if` leaves out is unchanged, and can have unknown parts.
    let is_skipped = |field: &&Field<'a>| shape.fields.iter().any(|name| name.as_bytes() == field.0);
    let (skipped, extra): (Vec<_>, Vec<_>) = extra.into_iter().partition(is_skipped);
    let answers = probe.reads(shape, &extra).into_iter().zip(extra);
    let mut extra: Vec<_> = answers.map(|(is_read, field)| Extra { field, is_read }).collect();

    let mut fields = Vec::with_capacity(stored.fields.len());
    for new @ (name, value) in &after.fields {
        let inherits = outer.is_none_or(|outer| outer.iter().any(|own| own == name));
        let Some(old) = before.get(name).filter(|_| inherits) else {
            fields.push(new.clone());
            continue;
        };
        match stored
            .get(name)
            .or_else(|| aliased(probe, after, new, &mut extra))
        {
            Some(source) => fields.push((*name, field(probe, after, name, [source, old, value]))),
            // Another version may have this field under another name, and would reject a row with both.
            None if *old == Node::NULL && *value == Node::NULL => {}
            None => fields.push(new.clone()),
        }
    }
    let unknown = extra
        .iter()
        .filter(|extra| !extra.is_read)
        .map(|extra| extra.field);
    fields.extend(unknown.chain(skipped).cloned());
    fields.sort_by_key(|(name, _)| *name);
    Object { fields, shape }
}

fn field<'a>(
    probe: &mut Probe<'a>,
    parent: &Object<'a>,
    name: &'a [u8],
    versions: [&Node<'a>; 3],
) -> Node<'a> {
    let (is_struct, [.., after]) = (parent.shape.name.is_some(), versions);
    let owner = (parent.shape, if is_struct { name } else { &[] });
    let merged = part_at(probe, Step::Field(name), versions, owner);
    if is_struct && merged != *after && probe.ignores(owner) {
        return after.clone();
    }
    merged
}

/// Returns the value that is stored under an alias of a field.
fn aliased<'a, 'b>(
    probe: &mut Probe<'a>,
    parent: &Object<'a>,
    field: &Field<'a>,
    extra: &mut [Extra<'a, 'b>],
) -> Option<&'b Node<'a>> {
    // A flattened enum takes one name of its variant and ignores a second one, so its alias has not counted as read.
    let is_candidate = |extra: &&mut Extra<'a, 'b>| extra.is_read || parent.shape.name.is_none();
    let mut candidates = extra.iter_mut().filter(is_candidate).take(ALIAS_PROBES_MAX);
    let found = candidates.find(|extra| probe.is_alias(parent.shape, extra.field.0, field))?;
    found.is_read = true;
    Some(&found.field.1)
}

/// If the object is now another variant of an enum, returns the fields that are certainly not a part of that enum.
fn variant_change<'a>(
    probe: &mut Probe<'a>,
    before: &Object<'a>,
    after: &Object<'a>,
    has_extra: bool,
) -> Option<&'a [Vec<u8>]> {
    let (old, new) = (before.shape, after.shape);
    for tag in &new.tags {
        let mut old_tags = old.tags.iter();
        if !old_tags.any(|old| old.name == tag.name && old.variant == tag.variant) && probe.is_tag(new, tag) {
            return Some(&tag.outer);
        }
    }
    let has_changed = if old.name == new.name && old.fields == new.fields {
        new.name.is_none() && has_extra && probe.has_gained_variant(before, after)
    } else {
        probe.is_untagged(new)
    };
    has_changed.then_some(&[])
}

/// Returns whether `before` is the stored number as a float. The stored one may have more digits, or be an integer.
fn is_rounded(stored: &Node<'_>, before: &Node<'_>) -> bool {
    let (Node::Atom(stored), Node::Atom(before)) = (stored, before) else {
        return false;
    };
    let (exact, rounded) = match (head(stored), head(before)) {
        (Some((Head::Float(exact), _)), Some((Head::Float(rounded), _))) => (exact.get(), rounded.get()),
        (Some((Head::Integer(exact), _)), Some((Head::Float(rounded), _))) => {
            let (signed, unsigned) = (exact.as_i64(), exact.as_u64().unwrap_or_default());
            (
                signed.map_or(unsigned as f64, |exact| exact as f64),
                rounded.get(),
            )
        }
        _ => return false,
    };
    (exact - rounded).abs() <= rounded.abs() * f64::from(f32::EPSILON)
}
