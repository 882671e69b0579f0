//! Finds the old item from which each item of a changed list has come. Items have no identity, so their content decides.

use std::collections::{BTreeMap, VecDeque};

use super::node::Node;

/// The number of pairs of changed items that are compared. Beyond it, their positions decide.
const COMPARISONS_MAX: usize = 1 << 16;

/// Items with their positions.
type Items<'a> = Vec<(usize, &'a Node<'a>)>;

/// Returns for each item that a type has read its position in the stored list. Only a set changes the positions.
pub(super) fn sources(stored: &[Node<'_>], read: &[Node<'_>]) -> Vec<Option<usize>> {
    let by_content = origins(stored, read);
    let in_order: Vec<_> = (0..read.len()).map(Some).collect();
    let score = |places: &[Option<usize>]| -> usize {
        let pairs = places.iter().zip(read);
        pairs
            .filter_map(|(place, item)| Some(equal_fields(stored.get((*place)?)?, item)))
            .sum()
    };
    if stored.len() == read.len() && score(&in_order) >= score(&by_content) {
        return in_order;
    }
    by_content
}

/// Returns for each new item its position in `old`, if it has one.
///
/// An equal item is the same one, wherever it is. The other items are compared with those that follow the same equal
/// item. So an item that is appended inherits nothing from one that was removed at the front.
pub(super) fn origins(old: &[Node<'_>], new: &[Node<'_>]) -> Vec<Option<usize>> {
    let stays = |place: &usize| old.len() == new.len() && old.get(*place) == new.get(*place);
    let mut unused: BTreeMap<_, VecDeque<usize>> = BTreeMap::new();
    for (place, item) in old.iter().enumerate().filter(|(place, _)| !stays(place)) {
        unused.entry(item.to_bytes()).or_default().push_back(place);
    }
    let mut found = BTreeMap::new();
    // The old and the new items without an equal one, by the old position of the equal item before them.
    let mut gaps: BTreeMap<Option<usize>, (Items<'_>, Items<'_>)> = BTreeMap::new();
    let mut last = None;
    for (place, item) in new.iter().enumerate() {
        match Some(place)
            .filter(stays)
            .or_else(|| unused.get_mut(&item.to_bytes())?.pop_front())
        {
            Some(origin) => {
                found.insert(origin, place);
                last = Some(origin);
            }
            None => gaps.entry(last).or_default().1.push((place, item)),
        }
    }
    for (place, item) in old
        .iter()
        .enumerate()
        .filter(|(place, _)| !found.contains_key(place))
    {
        let last = found.range(..place).next_back().map(|(origin, _)| *origin);
        gaps.entry(last).or_default().0.push((place, item));
    }
    found.extend(gaps.values().flat_map(|(old, new)| similar(old, new)));
    let by_place: BTreeMap<_, _> = found.into_iter().map(|(origin, place)| (place, origin)).collect();
    (0..new.len())
        .map(|place| by_place.get(&place).copied())
        .collect()
}

/// Returns the positions of the old and new items that are each other's best match.
fn similar(old: &Items<'_>, new: &Items<'_>) -> Vec<(usize, usize)> {
    if old.len().saturating_mul(new.len()) > COMPARISONS_MAX {
        let in_order = old.iter().zip(new).filter(|_| old.len() == new.len());
        return in_order.map(|(old, new)| (old.0, new.0)).collect();
    }
    let pair = |offset: usize| {
        let origin = best_match(new, offset, old)?;
        (best_match(old, origin, new)? == offset).then_some((old.get(origin)?.0, new.get(offset)?.0))
    };
    (0..new.len()).filter_map(pair).collect()
}

/// Returns the only item of `others` that has the most fields in common with an item of `own`. If both lists have the
/// same length, the same offset decides a tie.
fn best_match(own: &Items<'_>, offset: usize, others: &Items<'_>) -> Option<usize> {
    let item = own.get(offset)?.1;
    let (mut best, mut best_score) = (None, (0, false));
    for (candidate, (_, other)) in others.iter().enumerate() {
        let score = (
            equal_fields(item, other),
            own.len() == others.len() && candidate == offset,
        );
        if score >= best_score {
            (best, best_score) = ((score > best_score).then_some(candidate), score);
        }
    }
    best
}

fn equal_fields(one: &Node<'_>, other: &Node<'_>) -> usize {
    match (one, other) {
        (Node::Object(one), Node::Object(other)) => one
            .fields
            .iter()
            .filter_map(|(name, field)| Some(equal_fields(field, other.get(name)?)))
            .sum(),
        (Node::List(one), Node::List(other)) => one
            .iter()
            .zip(other)
            .map(|(one, other)| equal_fields(one, other))
            .sum(),
        _ => usize::from(one == other),
    }
}
