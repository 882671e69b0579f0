//! Tests of typed lookups, pages and filtered watches.

use std::fmt::Debug;
use std::time::{Duration, SystemTime};

use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::link::{open, remote};
use crate::index::IndexValue;
use crate::table::{RowCursor, Time};
use crate::{Concord, Error};

#[derive(Serialize, Deserialize)]
struct Booking<F> {
    room: u8,
    field: F,
}

/// Inserts rows, of which the index must reject exactly the duplicates. Returns the others in order.
async fn fill<'a, S: Ord + Debug, F: Serialize + DeserializeOwned>(
    table: &crate::KeyedTable<u32, Booking<F>>,
    sources: &'a [S],
    rows: Vec<(u8, usize)>,
    stored: impl Fn(&S) -> F,
) -> Vec<(u8, &'a S, u32)> {
    let mut model: Vec<(u8, &S, u32)> = Vec::new();
    for (id, (room, at)) in (0..).zip(rows) {
        let (source, field) = (&sources[at], stored(&sources[at]));
        let is_taken = model.iter().any(|row| (row.0, row.1) == (room, source));
        let inserted = table.insert(id, &Booking { room, field }).await;
        assert_eq!(
            inserted.err().map(|error| error.code()),
            is_taken.then_some("unique_violation"),
            "{source:?}"
        );
        model.extend((!is_taken).then_some((room, source, id)));
    }
    model.sort();
    model
}

/// Compares an index of `($.room, path)` with a model. `sources` are in the order that the manual promises.
async fn check_form<S: Ord + Debug, F: Serialize + DeserializeOwned + Send>(
    db: &Concord,
    path: &str,
    sources: &[S],
    stored: impl Fn(&S) -> F,
    value: impl Fn(&S) -> IndexValue,
) {
    let table = db.table::<Booking<F>>("b:").keyed::<u32>();
    table
        .ensure_typed_index("i", &format!("($.room, {path})"))
        .unique()
        .await
        .unwrap();
    let runner = &mut TestRunner::deterministic();
    let place = || (0..3_u8, 0..sources.len());
    let rows = prop::collection::vec(place(), 25).new_tree(runner).unwrap();
    let model = fill(&table, sources, rows.current(), stored).await;
    let cases = prop::collection::vec((place(), 0..sources.len(), 0..5_u8, 1..4_usize), 30);
    for ((room, low), high, kind, size) in cases.new_tree(runner).unwrap().current() {
        let (low, high) = (&sources[low], &sources[high]);
        macro_rules! narrowed {
            ($lookup:expr) => {
                match kind {
                    0 => $lookup.equal(room).equal(value(low)),
                    1 => $lookup.equal(room).from(value(low)).before(value(high)),
                    2 => $lookup.equal(room).after(value(low)),
                    3 => $lookup.equal(room).upto(value(high)),
                    _ => $lookup.equal(room),
                }
            };
        }
        let matches = |source: &S| {
            [
                source == low,
                low <= source && source < high,
                source > low,
                source <= high,
                true,
            ][usize::from(kind)]
        };
        let expected: Vec<u32> = model
            .iter()
            .filter(|row| row.0 == room && matches(row.1))
            .map(|row| row.2)
            .collect();
        let all = narrowed!(table.lookup("i")).await.unwrap();
        assert_eq!(
            all.iter().map(|row| row.id).collect::<Vec<_>>(),
            expected,
            "{kind} {low:?} {high:?}"
        );
        assert_eq!(
            narrowed!(table.lookup("i")).count().await.unwrap(),
            expected.len() as u64
        );
        let in_tx = db.transaction(async |tx| narrowed!(tx.lookup(&table, "i")).await);
        let in_tx: Vec<_> = in_tx.await.unwrap().iter().map(|row| row.0).collect();
        assert_eq!(in_tx, expected);
        let (mut paged, mut cursor) = (Vec::new(), None::<RowCursor>);
        loop {
            let lookup = narrowed!(table.lookup("i")).limit(size);
            let page = lookup.cursor(cursor).page().await.unwrap();
            assert!(page.rows.len() <= size);
            paged.extend(page.rows.iter().map(|row| row.id));
            let Some(next) = page.cursor else { break };
            cursor = Some(next.to_string().parse().unwrap());
        }
        assert_eq!(paged, expected);
    }
    db.drop_index("i").await.unwrap();
    table.clear().await.unwrap();
}

/// Times around 1970 and around a whole second, and 400 days apart.
const MICROS: [i64; 9] = [
    -86_400_000_001,
    -1,
    0,
    1,
    1_800_000_000_000_000,
    1_800_000_000_000_001,
    1_800_000_000_500_000,
    1_800_000_001_000_000,
    1_834_560_000_000_000,
];

async fn check_times<S: Ord + Debug + Copy + Into<SystemTime>>(db: &Concord, sources: Vec<S>) {
    for (source, micros) in sources.iter().zip(MICROS.iter().cycle()) {
        assert_eq!(Time::of(*source).as_micros(), *micros);
        assert_eq!(SystemTime::from(Time::of(*source)), (*source).into());
    }
    check_form(
        db,
        "$.field",
        &sources,
        |time| Time::of(*time),
        |time| Time::of(*time).into(),
    )
    .await;
}

#[tokio::test]
async fn lookups_of_times_of_each_library_agree_with_a_model() {
    let db = open().await;
    let start = SystemTime::UNIX_EPOCH - Duration::from_secs(100_000);
    let of_std = |micros: i64| start + Duration::from_micros((micros + 100_000_000_000).unsigned_abs());
    check_times(&db, MICROS.map(of_std).into()).await;
    let of_jiff = MICROS.map(|micros| jiff::Timestamp::from_microsecond(micros).unwrap());
    let stored = |time: &jiff::Timestamp| Time::from_micros(time.as_microsecond());
    check_form(&db, "$.field", &of_jiff, stored, |time| stored(time).into()).await;
    assert_eq!(
        jiff::Timestamp::try_from(SystemTime::from(stored(&of_jiff[0]))).unwrap(),
        of_jiff[0]
    );
    // The same times in two zones are duplicates.
    let zoned = || {
        [5_i8, -8]
            .into_iter()
            .flat_map(|hours| MICROS.map(|micros| (micros, hours)))
    };
    let of_chrono = zoned().map(|(micros, hours)| {
        let zone = chrono::FixedOffset::east_opt(i32::from(hours) * 3_600).unwrap();
        chrono::DateTime::from_timestamp_micros(micros)
            .unwrap()
            .with_timezone(&zone)
    });
    check_times(&db, of_chrono.collect()).await;
    let of_time = zoned().map(|(micros, hours)| {
        let time = time::OffsetDateTime::from_unix_timestamp_nanos(i128::from(micros) * 1_000).unwrap();
        time.to_offset(time::UtcOffset::from_hms(hours, 0, 0).unwrap())
    });
    check_times(&db, of_time.collect()).await;
    assert_eq!(
        Time::of(SystemTime::UNIX_EPOCH - Duration::from_nanos(100)).as_micros(),
        -1
    );
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn lookups_of_ids_and_enums_agree_with_a_model() {
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    enum Plain {
        Free,
        Held,
        Sold,
    }
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Tagged {
        Free,
        Held { by: String },
    }
    let node = open().await;
    let db = remote(&node);
    let ids = [0, 9, 10, 0xff, 1 << 64, 9 << 124, 10 << 124, u128::MAX].map(uuid::Uuid::from_u128);
    check_form(&db, "$.field", &ids, |id| *id, |id| IndexValue::of(id)).await;
    let plain = [Plain::Free, Plain::Held, Plain::Sold];
    check_form(
        &db,
        "$.field",
        &plain,
        |state| *state,
        |state| IndexValue::of(state),
    )
    .await;
    let tagged = |kind: &&str| match *kind {
        "Free" => Tagged::Free,
        _ => Tagged::Held { by: "ada".to_owned() },
    };
    check_form(&db, "$.field.kind", &["Free", "Held"], tagged, |kind| {
        (*kind).into()
    })
    .await;
    node.shutdown().await.unwrap();
}

fn code<T: Debug>(result: Result<T, Error>) -> &'static str {
    result.unwrap_err().code()
}

#[tokio::test]
async fn a_lookup_that_cannot_mean_anything_fails() {
    let node = open().await;
    for db in [node.clone(), remote(&node)] {
        let (users, orders) = (db.table::<u32>("user:"), db.table::<u32>("order:"));
        users.ensure_typed_index("users", "$").await.unwrap();
        users.put("ada", &1).await.unwrap();
        assert!(users.lookup("users").equal(2).await.unwrap().is_empty());
        for value in [1, 2] {
            assert_eq!(code(orders.lookup("users").equal(value).await), "not_found");
        }
        assert_eq!(code(orders.lookup("users").count().await), "not_found");
        assert_eq!(
            code(users.lookup("users").equal(1).before(5).await),
            "invalid_request"
        );
        assert_eq!(
            code(users.lookup("users").from(5).equal(1).await),
            "invalid_request"
        );
        assert_eq!(
            code(users.lookup("users").equal(&[1_u8][..]).await),
            "invalid_request"
        );
        let in_tx = db.transaction(async |tx| tx.lookup(&users, "users").from(&[1_u8][..]).await);
        assert_eq!(code(in_tx.await), "invalid_request");
        let keys = users.list().with(crate::read::Scan::keys_only).await;
        assert!(keys.unwrap_err().message().contains("keys_only"));
    }
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_filtered_watch_continues_a_list_and_reports_rows_that_leave() {
    let db = open().await;
    let prices = db.table::<u32>("price:").keyed::<u8>();
    for (id, price) in [(1, 5), (2, 50), (3, 7)] {
        prices.put(id, &price).await.unwrap();
    }
    let cheap = prices.query().filter("value < 10").with_revision().await.unwrap();
    assert!(cheap.rows.iter().map(|row| row.id).eq([1, 3]));
    let first = prices.list().limit(2).page().await.unwrap();
    for (id, price) in [(2, 60), (1, 20), (1, 30), (2, 9), (3, 8)] {
        prices.put(id, &price).await.unwrap();
    }
    prices.delete(1).await.unwrap();
    prices.delete(2).await.unwrap();
    db.put(prices.key(4), "4").await.unwrap();

    let second = prices.list().cursor(first.cursor).page().await.unwrap();
    assert!(second.rows.iter().map(|row| row.value).eq([7]) && second.revision == cheap.revision);
    assert_eq!(
        prices.list().limit(1).with_revision().await.unwrap().rows.len(),
        1
    );
    let watch = prices.watch().filter("value < most").bind("most", 10);
    let mut watcher = watch.from_revision(cheap.revision.next()).await.unwrap();
    for expected in [(1, None), (2, Some(9)), (3, Some(8)), (2, None), (4, Some(4))] {
        let event = watcher.next().await.unwrap().unwrap().events.remove(0).unwrap();
        assert_eq!(((event.id, event.value), event.previous), (expected, None));
    }
    assert_eq!(code(prices.watch().filter("ttl > 1").await), "invalid_request");
    db.shutdown().await.unwrap();
}
