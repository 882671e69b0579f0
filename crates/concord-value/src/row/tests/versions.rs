//! Two versions of a type update one row in turn. The model is a value of the new type that gets all changes in memory.

use std::fmt::Debug;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

/// A change that both versions can make, or from 100 on, only the new one.
type Change = (u8, u8);

trait Version: Serialize + DeserializeOwned + Default + PartialEq + Debug {
    fn apply(&mut self, change: Change);
}

/// Defines an enum with one kind of tag. The new version has a further field in both variants.
macro_rules! payment {
    ($name:ident($($tagging:tt)*) $card:literal $alias:literal $($verified:ident)?) => {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        #[serde($($tagging)*)]
        pub(super) enum $name {
            #[serde(rename = $card, alias = $alias)]
            Card { last: u8, $(#[serde(default)] $verified: bool)? },
            Bank { iban: u8, $(#[serde(default)] $verified: bool)? },
        }

        impl Default for $name {
            fn default() -> Self {
                Self::Card { last: 0, $($verified: false)? }
            }
        }

        impl Version for $name {
            fn apply(&mut self, (kind, n): Change) {
                let is_card = matches!(self, Self::Card { .. });
                let (Self::Card { last: number, $($verified)? } | Self::Bank { iban: number, $($verified)? }) = self;
                $(*$verified |= kind == 100;)?
                match kind {
                    0 => *number = n,
                    1 if is_card => *self = Self::Bank { iban: n, $($verified: false)? },
                    1 => *self = Self::default(),
                    _ => {}
                }
            }
        }
    };
}

macro_rules! payments {
    ($($rest:tt)+) => {
        payment!(External() $($rest)+);
        payment!(Internal(tag = "t") $($rest)+);
        payment!(Adjacent(tag = "t", content = "c") $($rest)+);
        payment!(Untagged(untagged) $($rest)+);
    };
}

/// The changes that both versions make alike.
macro_rules! common_changes {
    ($row:ident, $change:ident) => {
        let (kind, n) = $change;
        $row.pay.apply($change);
        let place = usize::from(n) % $row.lines.len().max(1);
        match (kind, $row.lines.get_mut(place)) {
            (2, _) => $row.note = (n % 2 == 0).then(|| n.to_string()),
            (3, _) => $row.state = if n % 2 == 0 { State::Open } else { State::Queued },
            (4, _) => {
                $row.next += 1;
                $row.lines.push(Line::new($row.next));
            }
            (5, Some(line)) => line.n = line.n.wrapping_add(1),
            (6, Some(_)) => drop($row.lines.remove(place)),
            (7, _) => $row.lines.reverse(),
            (8, _) => $row.place.by_id.entry(n % 2).or_default().n = n,
            (9, _) => drop($row.place.by_id.remove(&(n % 2))),
            (10, _) => $row.bonus += u32::from(n),
            _ => {}
        }
    };
}

mod old {
    use super::*;

    payments!("Visa" "Card");

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    enum State {
        #[default]
        Open,
        #[serde(rename = "Waiting", alias = "Queued")]
        Queued,
        #[serde(other)]
        Unknown,
    }

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Line {
        sku: u32,
        n: u8,
    }

    impl Line {
        fn new(sku: u32) -> Self {
            Self { sku, n: 0 }
        }
    }

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Place {
        by_id: BTreeMap<u8, Line>,
    }

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    pub(super) struct Row<P> {
        #[serde(alias = "comment")]
        note: Option<String>,
        #[serde(default)]
        bonus: u32,
        state: State,
        next: u32,
        #[serde(alias = "items")]
        lines: Vec<Line>,
        place: Place,
        #[serde(alias = "payment")]
        pay: P,
    }

    impl<P: Version> Version for Row<P> {
        fn apply(&mut self, change: Change) {
            common_changes!(self, change);
        }
    }
}

mod new {
    use super::*;

    payments!("Card" "Visa" verified);

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    enum State {
        #[default]
        Open,
        #[serde(alias = "Waiting")]
        Queued,
        Held,
    }

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Gift {
        #[serde(default)]
        gift: u8,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        wishes: Vec<u8>,
    }

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Line {
        sku: u32,
        n: u8,
        #[serde(flatten)]
        extra: Gift,
    }

    impl Line {
        fn new(sku: u32) -> Self {
            Self {
                sku,
                ..Self::default()
            }
        }
    }

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Place {
        by_id: BTreeMap<u8, Line>,
        floor: Option<u8>,
    }

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    pub(super) struct Row<P> {
        #[serde(rename = "comment", alias = "note")]
        note: Option<String>,
        #[serde(default, skip_serializing)]
        bonus: u32,
        #[serde(default)]
        credit: u32,
        state: State,
        next: u32,
        #[serde(rename = "items", alias = "lines")]
        lines: Vec<Line>,
        place: Place,
        #[serde(rename = "payment", alias = "pay")]
        pay: P,
    }

    impl<P> Row<P> {
        pub(super) fn retire_bonus(&mut self) {
            self.credit += std::mem::take(&mut self.bonus);
        }
    }

    impl<P: Version> Version for Row<P> {
        fn apply(&mut self, change: Change) {
            common_changes!(self, change);
            let (kind, n) = change;
            let lines = self.lines.iter_mut().chain(self.place.by_id.values_mut());
            match kind {
                101 => self.state = State::Held,
                102 => self.place.floor = Some(n),
                103 => lines.zip(1..).for_each(|(line, gift)| line.extra.gift = gift),
                104 => lines.for_each(|line| line.extra.wishes.push(n)),
                _ => {}
            }
        }
    }
}

/// Updates the row, and checks that it then holds what the update returns, in its final form.
fn update<T: Version>(stored: &mut Value, change: impl FnOnce(&mut T)) {
    let mut row: T = stored.parse().unwrap();
    let value = edited(stored, &mut row, change)
        .unwrap()
        .unwrap_or(stored.clone());
    assert_eq!(changed(Some(stored), &row).unwrap().bytes(), value.bytes());
    let mut again: T = value.parse().unwrap();
    assert_eq!(again, row);
    assert_eq!(edited(&value, &mut again, |_| {}), Ok(None));
    *stored = value;
}

fn take_turns<Old: Version, New: Version>(changes: &[(bool, Change)]) {
    let mut stored = replaced(&old::Row::<Old>::default()).unwrap();
    let mut model = new::Row::<New>::default();
    for (is_new, change) in changes.iter().copied() {
        model.apply(change);
        if is_new || change.0 >= 100 {
            model.retire_bonus();
            update(&mut stored, |row: &mut new::Row<New>| {
                row.apply(change);
                row.retire_bonus();
            });
            // No old name remains, and each default is stored. Only a `None` can be absent.
            let (mut found, expected) = (stored.parse::<Json>().unwrap(), json!(model));
            found["place"]["floor"] = found["place"]["floor"].take();
            assert_eq!(found, expected);
        } else {
            update(&mut stored, |row: &mut old::Row<Old>| row.apply(change));
        }
        assert_eq!(stored.parse::<new::Row<New>>().unwrap(), model);
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 48,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn two_versions_of_a_type_lose_nothing_of_each_other(
        tagging in 0..4,
        changes in vec((any::<bool>(), (prop_oneof![2 => 0..12_u8, 1 => 100..105_u8], 0..8_u8)), 10..25),
    ) {
        match tagging {
            0 => take_turns::<old::External, new::External>(&changes),
            1 => take_turns::<old::Internal, new::Internal>(&changes),
            2 => take_turns::<old::Adjacent, new::Adjacent>(&changes),
            _ => take_turns::<old::Untagged, new::Untagged>(&changes),
        }
    }
}
