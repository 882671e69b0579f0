//! What one row shows of a path of its type. A struct also names the fields that it leaves out.

use std::any::type_name;
use std::mem::Discriminant;

use concord_core::index::PathStep;
use serde::Serialize;

use super::node::Node;
use crate::pack::outline;

/// Whether the type of a row has a path. Of several answers, the smallest counts.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Presence {
    /// The row has the path, or its struct has skipped the last field.
    Present,
    /// The path ends early, at a null or in an empty list.
    Unknown,
    /// A value on the path lacks the next step.
    #[non_exhaustive]
    Absent {
        /// The fields of that value.
        fields: Vec<String>,
        /// Whether that value is the row itself, and a struct. A map or an enum can have other fields in the next row.
        is_struct: bool,
    },
}

/// Returns what a row shows of a path.
pub fn presence<T: Serialize>(row: &T, path: &[PathStep]) -> Presence {
    // Serde writes a variant of an untagged enum like a struct. Only an enum has a discriminant of its own.
    let is_enum = size_of::<Discriminant<T>>() != size_of::<Discriminant<()>>();
    let name = type_name::<T>()
        .split('<')
        .next()
        .and_then(|path| path.rsplit("::").next());
    let outline = outline(row).ok();
    let root = outline.as_ref().and_then(Node::of_outline);
    root.map_or(Presence::Unknown, |root| {
        below(&root, path, name.filter(|_| !is_enum))
    })
}

fn below(node: &Node<'_>, path: &[PathStep], struct_name: Option<&str>) -> Presence {
    let Some((step, rest)) = path.split_first() else {
        return Presence::Present;
    };
    match (step, node) {
        (PathStep::Field(name), Node::Object(object)) => {
            let shape = object.shape;
            let skipped = shape.fields.contains(&name.as_str()).then_some(Node::NULL);
            if let Some(field) = object.get(name.as_bytes()).or(skipped.as_ref()) {
                return below(field, rest, None);
            }
            let written = object
                .fields
                .iter()
                .map(|(name, _)| String::from_utf8_lossy(name).into_owned());
            Presence::Absent {
                fields: match shape.name {
                    Some(_) => shape.fields.iter().map(ToString::to_string).collect(),
                    None => written.collect(),
                },
                is_struct: struct_name.is_some() && shape.name == struct_name,
            }
        }
        (PathStep::Each, Node::List(items)) => {
            let found = items.iter().map(|item| below(item, rest, None));
            found.min().unwrap_or(Presence::Unknown)
        }
        _ if *node == Node::NULL => Presence::Unknown,
        _ => Presence::Absent {
            fields: Vec::new(),
            is_struct: false,
        },
    }
}
