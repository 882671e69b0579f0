//! The permissions of a principal by key, laid out for fast checks.
//!
//! ```text
//! rights at a key = direct
//!                 ∪ for each role without ACLs: its permissions
//!                 ∪ for each role with ACLs, for each ACL that matches: the permissions that are in both
//! ```
//!
//! Because roles are combined by union, an ACL of one role never takes away what another role grants
//! (D-SEC-5).
//!
//! Most ACLs have a range of keys: one key, all keys with a prefix, or any other range. These are cut into
//! segments, each with the sum of the permissions of all ACLs there. A key lies in one segment, which one
//! binary search finds. A range has a permission if every segment that it touches has it, whether one ACL
//! covers the range or several do together. Only patterns such as `a*b` are compared with each key.
//!
//! Rights never change after they are built, so they are stored in a few contiguous allocations. With
//! thousands of callers, each allocation that a check touches can be a cache miss.
//!
//! ```text
//!   segments  a: read   a:b read+write   a:c read   a; none       each up to the next one
//!   starts    a:  *:z  b:                                         literal prefixes of the other patterns, in
//!                                                                 order. Each links to the longest other prefix
//!                                                                 that it starts with: `a:b` to `a:`
//! ```
//!
//! To find all literal prefixes of a key, one binary search finds the last prefix that does not sort after
//! the key. The links to shorter prefixes lead to all others.

use std::collections::BTreeMap;

use concord_core::key::KeyRange;
use concord_core::view::KeyFilter;

use crate::pattern::{self, Pattern};
use crate::permission::{Permission, Permissions};

const READ: Permissions = Permissions::of(&[Permission::Read]);
const ABOUT_KEYS: Permissions = Permissions::of(&[Permission::Read, Permission::Write, Permission::Delete]);

/// Where a permission is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place<'a> {
    /// At this key.
    Key(&'a [u8]),
    /// At every key of this range, whether the key exists or not.
    Range(&'a KeyRange),
    /// At one key at least. For requests that have no key yet, and for reads whose answer is filtered by key.
    Anywhere,
    /// In the cluster: its settings and its policy. ACLs count here if they cover every key, and never for `admin`.
    Cluster,
}

/// The permissions of a principal, by key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Rights {
    everywhere: Permissions,
    /// The union of all permissions, at whatever key they apply.
    anywhere: Permissions,
    /// The bytes of all bounds, literal prefixes and tails of patterns.
    text: Box<[u8]>,
    /// The permissions of all ACLs with a range of keys, in order.
    segments: Box<[Segment]>,
    /// Sorted by literal prefix, without duplicates.
    starts: Box<[Start]>,
    globs: Box<[Glob]>,
    /// Outside of these ranges only the `everywhere` permissions can allow a read.
    readable: Box<[KeyRange]>,
}

/// A range of offsets in the text or in the globs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Piece {
    begin: u32,
    end: u32,
}

/// The permissions at all keys from a bound to that of the next segment. The last segment has no end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Segment {
    from: Piece,
    permissions: Permissions,
}

/// The patterns with the same literal prefix that have no range of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Start {
    literal: Piece,
    /// The index of the longest other literal prefix that this one starts with, or [`NO_START`].
    shorter: u32,
    globs: Piece,
}

/// The part of a pattern after its literal prefix, with the permissions of the pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Glob {
    tail: Piece,
    permissions: Permissions,
}

const NO_START: u32 = u32::MAX;

impl Rights {
    /// Grants these permissions at every key and in the cluster.
    #[must_use]
    pub(crate) fn everywhere(permissions: Permissions) -> Self {
        Self::new(permissions, [])
    }

    /// Grants `everywhere` at every key and in the cluster, and the `scoped` permissions where their patterns
    /// match.
    pub(crate) fn new(
        everywhere: Permissions,
        scoped: impl IntoIterator<Item = (Pattern, Permissions)>,
    ) -> Self {
        let (mut anywhere, mut ranges) = (everywhere, Vec::new());
        let mut globs: BTreeMap<Pattern, Permissions> = BTreeMap::new();
        for (pattern, permissions) in scoped {
            if permissions == Permissions::NONE {
                continue;
            }
            anywhere = anywhere.union(permissions);
            if let Some(range) = pattern.range() {
                ranges.push((range, permissions));
            } else {
                let known = globs.entry(pattern).or_insert(Permissions::NONE);
                *known = known.union(permissions);
            }
        }
        // The order of the patterns does not fit: `a*b` sorts after `a!*b`, but its literal prefix sorts before
        // it.
        let mut by_start: BTreeMap<&[u8], Vec<(&[u8], Permissions)>> = BTreeMap::new();
        for (pattern, permissions) in &globs {
            let (literal, tail) = pattern.parts();
            by_start.entry(literal).or_default().push((tail, *permissions));
        }
        let mut layout = Layout::default();
        layout.add_ranges(&ranges);
        for (literal, tails) in by_start {
            layout.add(literal, &tails);
        }
        layout.finish(everywhere, anywhere)
    }

    /// Returns the permissions that apply at every key and in the cluster.
    #[must_use]
    pub const fn at_every_key(&self) -> Permissions {
        self.everywhere
    }

    /// Returns the permissions at a key.
    #[must_use]
    pub fn at(&self, key: &[u8]) -> Permissions {
        let mut sum = self.everywhere;
        if let Some(segment) = self.segment_of(key).and_then(|place| self.segments.get(place)) {
            sum = sum.union(segment.permissions);
        }
        for (start, rest) in self.starts_of(key) {
            for glob in self.globs_of(start) {
                if pattern::matches(self.text(glob.tail), rest) {
                    sum = sum.union(glob.permissions);
                }
            }
        }
        sum
    }

    /// Returns the permissions at every key of a range. Patterns such as `a*b` grant nothing over a range.
    #[must_use]
    pub(crate) fn over(&self, range: &KeyRange) -> Permissions {
        let Some(first) = self.segment_of(range.start()) else {
            return self.everywhere;
        };
        let is_before = |segment: &Segment| range.end().is_none_or(|end| self.text(segment.from) < end);
        // An empty range needs the permissions at its start.
        let behind = self.segments.partition_point(is_before).max(first + 1);
        let touched = self.segments.get(first..behind).unwrap_or_default().iter();
        let common = touched
            .map(|segment| segment.permissions)
            .reduce(Permissions::intersection);
        self.everywhere.union(common.unwrap_or(Permissions::NONE))
    }

    /// Returns the permissions at a place.
    #[must_use]
    pub(crate) fn in_place(&self, place: Place<'_>) -> Permissions {
        match place {
            Place::Key(key) => self.at(key),
            Place::Range(range) if range.start().is_empty() => self
                .over(range)
                .union(self.over(&range.intersection(&every_key()))),
            Place::Range(range) => self.over(range),
            Place::Anywhere => self.anywhere,
            Place::Cluster => self
                .everywhere
                .union(self.over(&every_key()).intersection(ABOUT_KEYS)),
        }
    }

    /// Returns whether these permissions apply at every key, so that answers need no filter by key.
    #[must_use]
    pub const fn covers_everywhere(&self, needed: Permissions) -> bool {
        self.everywhere.covers(needed)
    }

    /// Returns whether these rights certainly include `other`. A pattern such as `a*b` is included only by the same
    /// pattern, or by rights on all keys with its literal prefix.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        let ends = other.segments.iter().skip(1).map(Some).chain([None]);
        let has_segment = |(segment, next): (&Segment, Option<&Segment>)| {
            let from = other.text(segment.from).to_vec();
            let range = match next {
                Some(next) => KeyRange::between(from, other.text(next.from).to_vec()),
                None => KeyRange::from(from),
            };
            self.over(&range).covers(segment.permissions)
        };
        let has_globs = |start: &Start| {
            let literal = other.text(start.literal);
            let below = self.over(&KeyRange::prefix(literal.to_vec()));
            let same = self.starts_of(literal).find(|(_, rest)| rest.is_empty());
            let own = same.map_or(&[][..], |(start, _)| self.globs_of(start));
            other.globs_of(start).iter().all(|glob| {
                let same = own.iter().find(|it| self.text(it.tail) == other.text(glob.tail));
                let granted = same.map_or(below, |it| below.union(it.permissions));
                granted.covers(glob.permissions)
            })
        };
        self.everywhere.covers(other.everywhere)
            && other.segments.iter().zip(ends).all(has_segment)
            && other.starts.iter().all(has_globs)
    }

    /// Returns whether a key of a range may be readable. A pattern such as `a*b` counts for all keys with its literal
    /// prefix, so `false` is certain.
    pub(crate) fn reads_part_of(&self, range: &KeyRange) -> bool {
        self.everywhere.covers(READ) || range.overlapping(&self.readable).next().is_some()
    }

    /// Returns the index of the segment in which a key lies.
    fn segment_of(&self, key: &[u8]) -> Option<usize> {
        let behind = self
            .segments
            .partition_point(|segment| self.text(segment.from) <= key);
        behind.checked_sub(1)
    }

    /// Returns the literal prefixes of a key, the longest first, each with the rest of the key.
    fn starts_of<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = (&'a Start, &'a [u8])> {
        let behind = self
            .starts
            .partition_point(|start| self.text(start.literal) <= key);
        let mut next = behind.checked_sub(1).and_then(|place| self.starts.get(place));
        std::iter::from_fn(move || {
            let start = next?;
            next = self.starts.get(start.shorter as usize);
            Some(start)
        })
        .filter_map(|start| Some((start, key.strip_prefix(self.text(start.literal))?)))
    }

    fn globs_of(&self, start: &Start) -> &[Glob] {
        let globs = start.globs.begin as usize..start.globs.end as usize;
        self.globs.get(globs).unwrap_or_default()
    }

    fn text(&self, piece: Piece) -> &[u8] {
        let piece = piece.begin as usize..piece.end as usize;
        self.text.get(piece).unwrap_or_default()
    }
}

/// Builds [`Rights`].
#[derive(Default)]
struct Layout {
    text: Vec<u8>,
    segments: Vec<Segment>,
    starts: Vec<Start>,
    globs: Vec<Glob>,
    readable: Vec<KeyRange>,
    /// The prefixes that the last added prefix starts with, and itself: bytes and index.
    open: Vec<(Vec<u8>, u32)>,
}

impl Layout {
    /// Cuts ranges into segments.
    fn add_ranges(&mut self, ranges: &[(KeyRange, Permissions)]) {
        let begins = ranges
            .iter()
            .map(|(range, permissions)| (range.start(), true, *permissions));
        let ends = ranges
            .iter()
            .filter_map(|(range, permissions)| Some((range.end()?, false, *permissions)));
        let mut bounds: Vec<(&[u8], bool, Permissions)> = begins.chain(ends).collect();
        bounds.sort_unstable_by_key(|(at, _, _)| *at);
        // How many ranges at the current bound grant each permission.
        let mut grants = Permission::ALL.map(|permission| (Permissions::of(&[permission]), 0_i64));
        let mut before = Permissions::NONE;
        for same in bounds.chunk_by(|(one, _, _), (other, _, _)| one == other) {
            for (_, is_begin, permissions) in same {
                for (_, count) in grants.iter_mut().filter(|(one, _)| permissions.covers(*one)) {
                    *count += if *is_begin { 1 } else { -1 };
                }
            }
            let granted = grants.iter().filter(|(_, count)| *count > 0);
            let permissions = granted.fold(Permissions::NONE, |sum, (one, _)| sum.union(*one));
            if let Some((at, _, _)) = same.first()
                && permissions != before
            {
                let from = self.push(at);
                self.segments.push(Segment { from, permissions });
                before = permissions;
            }
        }
        let reads = ranges.iter().filter(|(_, permissions)| permissions.covers(READ));
        self.readable.extend(reads.map(|(range, _)| range.clone()));
    }

    /// Adds the patterns with this literal prefix. Prefixes must come in ascending order.
    fn add(&mut self, literal: &[u8], patterns: &[(&[u8], Permissions)]) {
        while self
            .open
            .last()
            .is_some_and(|(open, _)| !literal.starts_with(open))
        {
            self.open.pop();
        }
        let shorter = self.open.last().map_or(NO_START, |(_, place)| *place);
        let begin = offset(self.globs.len());
        for (tail, permissions) in patterns {
            let tail = self.push(tail);
            let permissions = *permissions;
            self.globs.push(Glob { tail, permissions });
        }
        let end = offset(self.globs.len());
        let literal_piece = self.push(literal);
        if patterns.iter().any(|(_, permissions)| permissions.covers(READ)) {
            self.readable.push(KeyRange::prefix(literal.to_vec()));
        }
        self.open.push((literal.to_vec(), offset(self.starts.len())));
        self.starts.push(Start {
            literal: literal_piece,
            shorter,
            globs: Piece { begin, end },
        });
    }

    fn push(&mut self, bytes: &[u8]) -> Piece {
        let begin = offset(self.text.len());
        self.text.extend_from_slice(bytes);
        Piece {
            begin,
            end: offset(self.text.len()),
        }
    }

    fn finish(self, everywhere: Permissions, anywhere: Permissions) -> Rights {
        Rights {
            everywhere,
            anywhere,
            text: self.text.into(),
            segments: self.segments.into(),
            starts: self.starts.into(),
            globs: self.globs.into(),
            readable: merged(self.readable).into(),
        }
    }
}

/// No key is empty, so the first possible key is one zero byte.
fn every_key() -> KeyRange {
    KeyRange::from(&b"\0"[..])
}

fn offset(place: usize) -> u32 {
    u32::try_from(place).expect("64 roles of 1,000 ACLs with two bounds of 1,024 bytes are 128 MiB")
}

/// Joins ranges that overlap or touch each other, and sorts them.
fn merged(mut ranges: Vec<KeyRange>) -> Vec<KeyRange> {
    ranges.sort_unstable_by(|one, other| one.start().cmp(other.start()));
    let mut merged: Vec<KeyRange> = Vec::with_capacity(ranges.len());
    for range in ranges.into_iter().filter(|range| !range.is_empty()) {
        match merged.last_mut() {
            Some(last) if last.end().is_none_or(|end| end >= range.start()) => {
                let is_longer = last
                    .end()
                    .is_some_and(|end| range.end().is_none_or(|other| other > end));
                if is_longer {
                    let start = last.start().to_vec();
                    *last = match range.end() {
                        Some(end) => KeyRange::between(start, end.to_vec()),
                        None => KeyRange::from(start),
                    };
                }
            }
            Some(_) | None => merged.push(range),
        }
    }
    merged
}

/// Filters reads down to the keys that the principal may read.
impl KeyFilter for Rights {
    fn shows(&self, key: &[u8]) -> bool {
        self.at(key).covers(READ)
    }

    fn shows_all(&self, range: &KeyRange) -> bool {
        // A pattern such as `a*b` grants nothing over a range, but it can match the only key of one.
        if range.end().and_then(|end| end.strip_suffix(b"\0")) == Some(range.start()) {
            return self.shows(range.start());
        }
        self.in_place(Place::Range(range)).covers(READ)
    }

    fn ranges(&self) -> &[KeyRange] {
        &self.readable
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const WRITE: Permissions = Permissions::of(&[Permission::Write]);

    fn rights(scoped: &[(&'static str, Permissions)]) -> Rights {
        let scoped = scoped
            .iter()
            .map(|(pattern, permissions)| (Pattern::new(*pattern).unwrap(), *permissions));
        Rights::new(Permissions::NONE, scoped)
    }

    #[test]
    fn patterns_add_up_where_they_match() {
        let rights = rights(&[("a:*", READ), ("a:b*", WRITE), ("*:x", WRITE), ("a:bc", READ)]);
        assert_eq!(rights.at(b"a:1"), READ);
        assert_eq!(rights.at(b"a:b1"), READ.union(WRITE));
        assert_eq!(rights.at(b"b:x"), WRITE);
        assert_eq!(rights.at(b"a"), Permissions::NONE);
        assert_eq!(rights.in_place(Place::Anywhere), READ.union(WRITE));
        assert_eq!(
            rights.in_place(Place::Cluster),
            Permissions::NONE,
            "no ACL reaches the cluster"
        );
    }

    #[test]
    fn a_range_needs_the_permission_at_each_of_its_keys() {
        let rights = rights(&[("a:*", READ), ("a:b*", WRITE), ("*", WRITE)]);
        assert_eq!(rights.over(&KeyRange::prefix("a:")), READ.union(WRITE));
        assert_eq!(rights.over(&KeyRange::prefix("a")), WRITE);
        let halves = self::rights(&[("a*", READ), ("b*", READ), ("d*e", READ)]);
        assert_eq!(halves.over(&KeyRange::between("a", "c")), READ);
        for (start, end) in [("a", "c\0"), ("A", "c"), ("a", "d"), ("d", "e")] {
            let range = KeyRange::between(start, end);
            assert_eq!(halves.over(&range), Permissions::NONE, "{range:?}");
        }
        assert_eq!(halves.over(&KeyRange::from("b")), Permissions::NONE);
    }

    #[test]
    fn a_scan_seeks_where_something_may_be_read() {
        let rights = rights(&[
            ("b:*", READ),
            ("a:x*", READ),
            ("a:*:z", READ),
            ("c", READ),
            ("d:*", WRITE),
        ]);
        let expected = [
            KeyRange::prefix("a:"),
            KeyRange::prefix("b:"),
            KeyRange::between("c", "c\0"),
        ];
        assert_eq!(rights.ranges(), expected);
        assert!(rights.shows(b"a:1:z") && rights.shows(b"a:x") && rights.shows(b"c"));
        assert!(!rights.shows(b"a:1") && !rights.shows(b"cc") && !rights.shows(b"d:1"));
    }

    #[test]
    fn what_allows_nothing_is_not_kept() {
        assert_eq!(
            rights(&[("a*", Permissions::NONE)]),
            Rights::everywhere(Permissions::NONE)
        );
    }

    /// Few different bytes, so that prefixes start with each other. They include the smallest and the
    /// greatest byte and the wildcard.
    fn arb_text(longest: usize) -> impl Strategy<Value = Vec<u8>> {
        let byte = prop_oneof![
            4 => Just(b'a'), 2 => Just(b'b'), 2 => Just(b'*'), 1 => Just(0), 1 => Just(b'!'), 1 => Just(0xff),
        ];
        vec(byte, 0..=longest)
    }

    fn arb_range() -> impl Strategy<Value = KeyRange> {
        prop_oneof![
            arb_text(3).prop_map(KeyRange::prefix),
            arb_text(3).prop_map(KeyRange::from),
            (arb_text(3), arb_text(3)).prop_map(|(start, end)| KeyRange::between(start, end)),
        ]
    }

    fn arb_pattern() -> impl Strategy<Value = Option<Pattern>> {
        prop_oneof![
            arb_text(4).prop_map(|source| Pattern::new(source).ok()),
            arb_range().prop_map(|range| Pattern::of_range(&range).ok()),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]

        /// The layout grants the same as the rule applied pattern by pattern.
        #[test]
        fn included_rights_allow_nothing_more(
            scoped in vec((arb_pattern(), 0..16_u8), 0..6),
            kept in 0..6_usize,
            keys in vec(arb_text(5), 1..24),
        ) {
            let scoped = scoped
                .into_iter()
                .filter_map(|(pattern, bits)| Some((pattern?, Permissions::from_bits(bits)?)));
            let all = Rights::new(Permissions::NONE, scoped.clone());
            let part = Rights::new(Permissions::NONE, scoped.take(kept));
            prop_assert!(all.includes(&part));
            if part.includes(&all) {
                prop_assert!(keys.iter().all(|key| part.at(key) == all.at(key)));
            }
        }

        #[test]
        fn rights_are_the_union_of_what_matches(
            everywhere in 0..16_u8,
            scoped in vec((arb_pattern(), 0..16_u8), 0..24),
            keys in vec(arb_text(6), 1..12),
            ranges in vec(arb_range(), 1..6),
        ) {
            let permissions = |bits| Permissions::from_bits(bits).unwrap();
            let scoped: Vec<(Pattern, Permissions)> = scoped
                .into_iter()
                .filter_map(|(pattern, bits)| Some((pattern?, permissions(bits))))
                .collect();
            let everywhere = permissions(everywhere);
            let rights = Rights::new(everywhere, scoped.clone());
            let sum = |holds: &dyn Fn(&Pattern) -> bool| {
                let holding = scoped.iter().filter(|(pattern, _)| holds(pattern));
                holding.fold(everywhere, |sum, (_, permissions)| sum.union(*permissions))
            };
            for key in &keys {
                let at = rights.at(key);
                prop_assert_eq!(at, sum(&|pattern| pattern.matches(key)), "{:?}", key);
                if !at.covers(READ) && !key.is_empty() {
                    let mut around = ranges.iter().filter(|range| range.contains(key));
                    prop_assert!(around.all(|range| !rights.shows_all(range)));
                }
                if at.covers(READ) && !everywhere.covers(READ) {
                    prop_assert!(rights.ranges().iter().any(|range| range.contains(key)));
                    let mut around = ranges.iter().filter(|range| range.contains(key));
                    prop_assert!(around.all(|range| rights.reads_part_of(range)));
                }
            }
            // Between two bounds of ACLs the permissions are the same, so it is enough to look at the bounds.
            let areas: Vec<KeyRange> = scoped.iter().filter_map(|(pattern, _)| pattern.range()).collect();
            let bounds = areas.iter().flat_map(|area| [Some(area.start()), area.end()]).flatten();
            let bounds: Vec<&[u8]> = bounds.collect();
            for range in ranges.iter().filter(|range| !range.is_empty()) {
                let inside = bounds.iter().copied().filter(|bound| range.contains(bound));
                let at = |key: &[u8]| sum(&|pattern| pattern.range().is_some_and(|area| area.contains(key)));
                let common = inside.fold(at(range.start()), |common, key| common.intersection(at(key)));
                prop_assert_eq!(rights.over(range), common, "{:?}", range);
                prop_assert!(common.covers(sum(&|pattern| pattern.covers(range))));
                prop_assert!(rights.shows_all(range) || !common.covers(READ));
                let shared = rights.ranges().iter().filter(|shown| !shown.intersection(range).is_empty());
                prop_assert!(range.overlapping(rights.ranges()).eq(shared));
            }
            prop_assert_eq!(rights.in_place(Place::Anywhere), sum(&|_| true));
            let distinct: BTreeSet<_> = rights.starts.iter().map(|start| rights.text(start.literal)).collect();
            prop_assert_eq!(distinct.len(), rights.starts.len());
            for pair in rights.ranges().windows(2) {
                prop_assert!(pair[0].end().unwrap() < pair[1].start(), "{:?}", pair);
            }
        }
    }
}
