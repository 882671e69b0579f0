//! What a change keeps, for each attribute of serde.

use std::mem::take;
use std::sync::atomic::{AtomicU32, Ordering};

use serde::ser::SerializeStruct as _;

use super::*;

/// Defines types that can be rows.
macro_rules! rows {
    ($($definition:item)+) => {$(
        #[derive(Serialize, Deserialize)]
        $definition
    )+};
}

rows! {
    struct Owner {
        #[serde(default, skip_serializing)]
        bonus: u32,
        credit: u32,
    }
    struct Flat<T> {
        state: State,
        #[serde(flatten)]
        inner: T,
    }
    enum Queue {
        #[serde(alias = "Waiting")]
        Queued,
        #[serde(other)]
        Unknown,
    }
    struct Id {
        id: u32,
    }
}

#[test]
fn a_retired_field_is_removed_wherever_it_is() {
    rows! {
        #[serde(tag = "t")]
        enum Tagged { A(Owner) }
        #[serde(untagged)]
        enum Untagged { A(Owner), B(Json) }
    }
    let pay = |owner: &mut Owner| owner.credit += take(&mut owner.bonus);
    for bonus in [0, 5] {
        let stored = json!({"bonus": bonus, "credit": 1, "t": "A", "state": "Open"});
        let expected = json!({"credit": 1 + bonus, "t": "A", "state": "Open"});
        assert_eq!(change(&stored, pay), expected);
        assert_eq!(
            change(&stored, |row: &mut Flat<Owner>| pay(&mut row.inner)),
            expected
        );
        assert_eq!(change(&stored, |Tagged::A(owner)| pay(owner)), expected);
        let untagged = |row: &mut Untagged| match row {
            Untagged::A(owner) => pay(owner),
            Untagged::B(json) => panic!("{json} is an owner"),
        };
        assert_eq!(change(&stored, untagged), expected);
    }
}

#[test]
fn an_absent_field_that_stays_none_stays_absent() {
    rows! {
        struct Old { note: Option<String>, tries: u32 }
        struct New { #[serde(alias = "note")] comment: Option<String>, tries: u32 }
    }
    let stored = change(&json!({"comment": "x", "tries": 0}), |old: &mut Old| {
        old.tries += 1
    });
    assert_eq!(stored, json!({"comment": "x", "tries": 1}));
    let cleared = change(&json!({"note": "x", "tries": 0}), |new: &mut New| {
        new.comment = None
    });
    assert_eq!(cleared, json!({"comment": null, "tries": 0}));
}

#[test]
fn aliases_get_their_present_names_and_keep_their_unknown_parts() {
    rows! {
        enum Pay { #[serde(alias = "Visa")] Card(Id) }
        struct Row {
            #[serde(rename = "states", alias = "queues")]
            list: Vec<Queue>,
            #[serde(alias = "payment")]
            pay: Pay,
        }
    }
    let card = json!({"id": 1, "new": 2});
    let stored = json!({"queues": ["Waiting", "Held"], "payment": {"Visa": card}});
    let expected = json!({"states": ["Queued", "Held"], "pay": {"Card": card}});
    assert_eq!(change(&stored, |_: &mut Row| {}), expected);
    let flat = change(&json!({"state": "Held", "Visa": card}), |_: &mut Flat<Pay>| {});
    assert_eq!(flat, json!({"state": "Held", "Card": card}));
}

#[test]
fn an_update_stores_the_defaults_that_it_returns() {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    fn next() -> u32 {
        NEXT.fetch_add(1, Ordering::Relaxed)
    }
    rows! {
        struct Job {
            #[serde(default)]
            priority: u32,
            #[serde(default = "next")]
            token: u32,
            #[serde(skip_deserializing, default = "next")]
            seen: u32,
            #[serde(skip_deserializing)]
            derived: u32,
        }
    }
    let stored = json!({"new": 1, "derived": 7}).into_value().unwrap();
    let mut job: Job = stored.parse().unwrap();
    let value = edited(&stored, &mut job, |_| {}).unwrap().unwrap();
    let expected = json!({"priority": 0, "token": job.token, "seen": job.seen, "derived": 0, "new": 1});
    assert_eq!(value.parse::<Json>().unwrap(), expected);
}

#[test]
fn what_a_type_skips_or_rounds_stays() {
    #[derive(Default, PartialEq, Serialize, Deserialize)]
    struct Look {
        size: u32,
    }
    fn is_default(look: &Look) -> bool {
        *look == Look::default()
    }
    rows! {
        struct Row {
            #[serde(skip)]
            cache: u32,
            #[serde(default, skip_serializing_if = "is_default")]
            look: Look,
            rates: [f32; 2],
        }
    }
    let stored = json!({"cache": 3, "look": {"size": 0, "dark": true}, "rates": [0.1, 7]});
    assert_eq!(change(&stored, |row: &mut Row| row.cache += 1), stored);
}

#[test]
fn another_variant_inherits_nothing() {
    rows! {
        #[serde(tag = "t")]
        enum Internal { Card(Id), Bank(Id), #[serde(other)] Unknown }
        #[serde(tag = "t", content = "c")]
        enum Adjacent { Card(Id), Bank(Id) }
        #[serde(untagged)]
        enum Untagged { Card { last: u32 }, Bank { iban: u32 } }
    }
    let (id, marked) = (|| Id { id: 1 }, json!({"id": 1, "verified": true}));
    for variant in ["Card", "Coin"] {
        let stored = json!({"t": variant, "id": 1, "verified": true, "state": "Held"});
        assert_eq!(change(&stored, |_: &mut Internal| {}), stored);
        assert_eq!(
            change(&stored, |pay| *pay = Internal::Bank(id())),
            json!({"t": "Bank", "id": 1})
        );
        let flat = change(&stored, |row: &mut Flat<_>| row.inner = Internal::Bank(id()));
        assert_eq!(flat, json!({"t": "Bank", "id": 1, "state": "Held"}));
    }
    let stored = json!({"t": "Card", "c": marked, "state": "Held"});
    let flat = change(&stored, |row: &mut Flat<_>| row.inner = Adjacent::Bank(id()));
    assert_eq!(flat, json!({"t": "Bank", "c": {"id": 1}, "state": "Held"}));

    let stored = json!({"last": 1, "verified": true, "state": "Open"});
    assert_eq!(
        change(&stored, |pay| *pay = Untagged::Bank { iban: 1 }),
        json!({"iban": 1})
    );
    let flat = change(&stored, |row: &mut Flat<_>| {
        row.inner = Untagged::Bank { iban: 1 }
    });
    assert_eq!(flat, json!({"iban": 1, "state": "Open"}));
}

#[test]
fn a_struct_that_is_written_by_hand_is_no_enum() {
    #[derive(Deserialize)]
    struct Host {
        name: String,
        port: Option<u16>,
    }
    impl Serialize for Host {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            let mut host = serializer.serialize_struct("Host", 2)?;
            host.serialize_field("name", self.name.as_str())?;
            if let Some(port) = self.port {
                host.serialize_field("port", &port)?;
            }
            host.end()
        }
    }
    let found = change(&json!({"name": "a", "new": 1}), |host: &mut Host| {
        (host.name, host.port) = ("b".to_owned(), Some(80));
    });
    assert_eq!(found, json!({"name": "b", "port": 80, "new": 1}));
}

#[test]
fn a_field_is_not_kept_if_it_would_select_another_variant() {
    rows! {
        #[serde(untagged)]
        enum Size { Exact { n: u32, unit: String }, Rough { n: i32 } }
    }
    let found = change(&json!({"n": -1, "unit": "m"}), |size| {
        *size = Size::Rough { n: 1 }
    });
    assert_eq!(found, json!({"n": 1}));
}
