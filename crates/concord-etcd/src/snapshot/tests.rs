//! Snapshots of etcd are read, and those of Concord read back as their data.

use std::collections::BTreeMap;
use std::io::Cursor;
use std::time::Duration;

use concord_core::view::ReadView;
use concord_kv::{Concord, Config};

use super::page::{FREE_LIST, Meta};
use super::tree::{Pages, Sink, Tree, Unfinished};
use super::{SnapshotError, SnapshotFile, SnapshotKey, write};
use crate::auth::Exported;

fn sample(name: &str) -> Vec<u8> {
    let packed: &[u8] = match name {
        "3.4" => include_bytes!("../../testdata/etcd-3.4.db.zst"),
        _ => include_bytes!("../../testdata/etcd-3.5.db.zst"),
    };
    zstd::decode_all(packed).unwrap()
}

fn open(file: Vec<u8>) -> Result<SnapshotFile<Cursor<Vec<u8>>>, SnapshotError> {
    SnapshotFile::open(Cursor::new(file))
}

fn live(file: Vec<u8>) -> Result<Vec<SnapshotKey>, SnapshotError> {
    open(file)?.live_keys()?.collect()
}

/// The files were made by etcd 3.4.16 and 3.5.1. They have writes, deletes, transactions, a compaction, leases, a
/// branch and a value of several pages.
#[test]
fn snapshots_of_etcd_have_the_keys_that_etcd_returns() {
    for release in ["3.4", "3.5"] {
        let mut file = open(sample(release)).unwrap();
        let leases = file.leases().unwrap();
        let lengths: Vec<i64> = leases.iter().map(|lease| lease.ttl_seconds).collect();
        assert_eq!(lengths, [600, 1200]);

        let keys: Vec<SnapshotKey> = file.live_keys().unwrap().map(Result::unwrap).collect();
        assert!(keys.is_sorted_by_key(|found| found.mod_revision));
        assert_eq!(keys.len(), 55);
        let found: BTreeMap<&[u8], &SnapshotKey> = keys.iter().map(|found| (&*found.key, found)).collect();
        let facts = |key: &str| {
            let found = found[key.as_bytes()];
            (
                found.create_revision,
                found.mod_revision,
                found.version,
                found.lease,
            )
        };
        assert_eq!(facts("key/001"), (2, 43, 2, 0));
        assert_eq!(facts("key/000"), (134, 134, 1, 0), "created again after a delete");
        assert_eq!(facts("txn/a"), (135, 135, 1, 0));
        assert_eq!(facts("txn/b"), (135, 135, 1, 0));
        assert_eq!(facts("leased/a"), (136, 136, 1, leases[0].id));
        assert_eq!(
            facts("leased/b"),
            (137, 138, 2, 0),
            "written again without its lease"
        );
        assert!(!found.contains_key(b"key/005".as_slice()), "deleted");
        assert_eq!(&*found[b"key/001".as_slice()].value, b"value 1 of round 1");
        assert_eq!(&*found[b"binary".as_slice()].value, b"\xff\0binary");
        assert_eq!(&*found[b"long".as_slice()].value, [b'x'; 10_000]);
    }
}

#[test]
fn a_copy_of_the_database_has_no_digest_and_the_same_keys() {
    let mut copy = sample("3.5");
    copy.truncate(copy.len() - 32);
    assert_eq!(live(copy).unwrap(), live(sample("3.5")).unwrap());
}

#[test]
fn damage_is_reported_with_its_offset() {
    let mut file = sample("3.5");
    let digest_at = file.len() - 32;
    file[9_000] ^= 1;
    let message = open(file.clone()).unwrap_err().to_string();
    assert_eq!(
        message,
        format!("damaged at byte {digest_at}: the SHA-256 of the file does not match its content")
    );
    let cut = open(file[..9_000].to_vec()).unwrap_err().to_string();
    assert!(
        cut.starts_with("damaged at byte 9000: the file is cut off"),
        "{cut}"
    );
    let cut = open(file[..8_192].to_vec()).unwrap_err().to_string();
    assert!(
        cut.starts_with("damaged at byte 8192: the file is cut off"),
        "{cut}"
    );
    let other = open(vec![7; 8_192]).unwrap_err().to_string();
    assert_eq!(other, "damaged at byte 0: this is not a database of etcd");
    assert!(open(Vec::new()).is_err());
}

/// The numbers of a generator by Marsaglia, the same in each run.
struct Numbers(u64);

impl Numbers {
    fn below(&mut self, limit: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 % limit as u64).unwrap()
    }
}

/// Without a SHA-256, all parts of the reader see the damage.
#[test]
fn no_damage_makes_the_reader_panic_or_run_forever() {
    let whole = sample("3.5");
    let whole = &whole[..whole.len() - 32];
    let mut numbers = Numbers(0x5eed);
    let (mut found, mut read) = (0, 0);
    for _ in 0..400 {
        let mut file = whole.to_vec();
        if numbers.below(4) == 0 {
            file.truncate(numbers.below(whole.len() / 512) * 512);
        }
        for _ in 0..=numbers.below(8) {
            // Most damage hits the heads of pages and their elements, which refer to other bytes.
            let page = numbers.below(whole.len() / 4096) * 4096;
            let within = if numbers.below(4) == 0 { 4096 } else { 64 };
            let at = page + numbers.below(within);
            if let Some(byte) = file.get_mut(at) {
                *byte = [*byte ^ 1 << numbers.below(8), 0xff, 0][numbers.below(3)];
            }
        }
        let leases = open(file.clone()).and_then(|mut file| file.leases());
        match leases.and_then(|_| live(file)) {
            Ok(_) => read += 1,
            Err(SnapshotError::Damaged { .. }) => found += 1,
            Err(error) => panic!("{error:?}"),
        }
    }
    assert!(found > 200 && read > 0, "{found} damaged, {read} read");
}

/// Small files could otherwise keep the reader busy for hours.
#[test]
fn pages_and_entries_that_are_used_twice_are_rejected() {
    let entries: Vec<_> = (0..300_u64)
        .map(|n| (n.to_be_bytes().to_vec(), vec![b'v'; 500]))
        .collect();
    let whole = database(&entries);
    let read = |file: Vec<u8>| {
        let mut file = open(file).unwrap();
        let entries = file.bucket(b"bucket").unwrap().unwrap();
        entries.collect::<Result<Vec<_>, _>>().unwrap_err().to_string()
    };
    // The branch above the leaves is the last page before that with the name of the bucket.
    let branch = whole.len() - 2 * 4096;
    let mut circle = whole.clone();
    let own = u64::try_from(branch / 4096).unwrap().to_le_bytes();
    circle[branch + 24..branch + 32].copy_from_slice(&own);
    assert!(read(circle).contains("pages refer to each other in a circle"));

    // The only leaf is page 3. Each value now includes all entries after it.
    let entries: Vec<_> = (0..100_u64)
        .map(|n| (n.to_be_bytes().to_vec(), vec![b'v'; 10]))
        .collect();
    let mut overlap = database(&entries);
    let leaf = 3 * 4096;
    for at in (leaf + 16..).step_by(16).take(entries.len()) {
        let distance = u32::from_le_bytes(overlap[at + 4..at + 8].try_into().unwrap());
        let rest = u32::try_from(leaf + 4096 - at).unwrap() - distance - 8;
        overlap[at + 12..at + 16].copy_from_slice(&rest.to_le_bytes());
    }
    assert!(read(overlap).contains("the entries of a bucket overlap"));
}

struct Kept(Vec<u8>);

impl Sink for Kept {
    fn put(&mut self, bytes: &[u8]) -> Result<(), Unfinished> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

/// Returns a database with one bucket.
fn database(entries: &[(Vec<u8>, Vec<u8>)]) -> Vec<u8> {
    let mut pages = Pages {
        sink: Kept(vec![0; 2 * 4096]),
        next: 2,
    };
    pages.write(FREE_LIST, 0, &[], &[]).unwrap();
    let mut tree = Tree::new(&mut pages);
    for (key, value) in entries {
        tree.push(key, value).unwrap();
    }
    let bucket = tree.finish().unwrap();
    let mut names = Tree::new(&mut pages);
    names.push_bucket("bucket", bucket).unwrap();
    let root = names.finish().unwrap();
    let meta = Meta {
        page_bytes: 4096,
        root,
        free_list: 2,
        pages: pages.next,
        transaction: 1,
    };
    let mut file = pages.sink.0;
    assert_eq!(file.len() as u64, meta.pages * 4096);
    file[..4096].copy_from_slice(&meta.to_page(0));
    file
}

#[test]
fn trees_of_any_size_read_back() {
    // Around the numbers of entries at which leaves, branches and levels are full.
    let sizes = [0, 1, 2, 45, 46, 4_300, 4_400, 4_500, 30_000];
    for (size, value_bytes) in sizes
        .into_iter()
        .map(|size| (size, 50))
        .chain([(3, 9_000), (300, 2_100)])
    {
        let entries: Vec<_> = (0..size as u64)
            .map(|n| (n.to_be_bytes().to_vec(), vec![b'v'; value_bytes]))
            .collect();
        let mut file = open(database(&entries)).unwrap();
        let read = file.bucket(b"bucket").unwrap().unwrap().map(Result::unwrap);
        let read: Vec<_> = read
            .map(|entry| (entry.key.to_vec(), entry.value.to_vec()))
            .collect();
        assert!(read == entries, "{size} entries");
        assert!(file.bucket(b"other").unwrap().is_none());
    }
}

fn snapshot_of(view: &ReadView) -> Vec<u8> {
    let (mut file, mut remaining) = (Vec::new(), u64::MAX);
    let written = write(
        view,
        &Exported::of(view),
        || true,
        |piece| {
            assert!(piece.remaining <= remaining && !piece.bytes.is_empty());
            remaining = piece.remaining;
            file.extend_from_slice(&piece.bytes);
            if remaining > 0 {
                assert_eq!(file.len() % 4096, 0);
            }
            Ok(())
        },
    );
    written.unwrap();
    assert_eq!(remaining, 0);
    file
}

#[tokio::test]
async fn a_snapshot_has_the_live_keys_with_their_revisions_versions_and_leases() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    let lease = db.lease_grant(Duration::from_secs(30)).await.unwrap();
    for round in 0..3 {
        for n in 0..150 {
            db.put(format!("key:{:03}", n * 7 % 150), format!("{round}"))
                .await
                .unwrap();
        }
    }
    db.put("leased", "1").lease(lease.id).await.unwrap();
    db.put("short", "1")
        .ttl(Duration::from_millis(90_500))
        .await
        .unwrap();
    db.put("long", "1").ttl(Duration::from_hours(240)).await.unwrap();
    db.put_doc("document", &serde_json::json!({"b": [1, null], "a": "x"}))
        .await
        .unwrap();
    db.put("packed", "z".repeat(20_000)).await.unwrap();
    db.delete("key:007").await.unwrap();

    let view = db.backups().view("test").await.unwrap();
    let file = snapshot_of(&view);
    let mut snapshot = open(file.clone()).unwrap();
    assert_eq!(file.len() % 512, 32, "a SHA-256 follows the database");
    let leases: BTreeMap<i64, i64> = snapshot
        .leases()
        .unwrap()
        .into_iter()
        .map(|lease| (lease.id, lease.ttl_seconds))
        .collect();
    let keys = live(file).unwrap();
    assert_eq!(keys.len(), view.len());
    assert!(keys.is_sorted_by_key(|found| found.mod_revision));
    for found in keys {
        let record = view.get(&found.key).unwrap();
        let expected = (
            record.create_revision().get(),
            record.mod_revision().get(),
            record.version(),
        );
        let numbers = [found.create_revision, found.mod_revision, found.version].map(i64::unsigned_abs);
        assert_eq!(numbers, <[u64; 3]>::from(expected));
        let ttl = leases.get(&found.lease).copied();
        match &*found.key {
            b"leased" => assert_eq!((found.lease.unsigned_abs(), ttl), (lease.id.get(), Some(30))),
            // Rounded up, by less than one part in 512. The clock may have moved on since the write.
            b"short" => assert!((85..=91).contains(&ttl.unwrap()), "{ttl:?}"),
            b"long" => assert!((863_990..=865_690).contains(&ttl.unwrap()), "{ttl:?}"),
            b"document" => assert_eq!(&*found.value, br#"{"a":"x","b":[1,null]}"#),
            _ => assert_eq!((found.lease, &*record.value().unwrap()), (0, &*found.value)),
        }
    }
    db.shutdown().await.unwrap();
}

/// Tools take the revision of a snapshot from its last entry.
#[tokio::test]
async fn the_last_entry_has_the_revision_of_the_store() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    for key in ["a", "b"] {
        db.put(key, "1").await.unwrap();
    }
    for last in ["delete", "put"] {
        match last {
            "delete" => drop(db.delete("b").await.unwrap()),
            _ => drop(db.put("a", "2").await.unwrap()),
        }
        let view = db.backups().view("test").await.unwrap();
        let mut snapshot = open(snapshot_of(&view)).unwrap();
        let entries = snapshot.bucket(b"key").unwrap().unwrap();
        let entry = entries.last().unwrap().unwrap();
        assert_eq!(
            entry.key[..8],
            db.revision().get().to_be_bytes(),
            "after a {last}"
        );
        assert_eq!(entry.key.ends_with(b"t"), last == "delete");
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_snapshot_ends_when_its_receiver_goes() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    let view = db.backups().view("test").await.unwrap();
    assert_eq!(
        write(&view, &Exported::of(&view), || false, |_| panic!("not sent")),
        Err(Unfinished::Cancelled)
    );
    assert_eq!(
        write(
            &view,
            &Exported::of(&view),
            || true,
            |_| Err(Unfinished::Cancelled)
        ),
        Err(Unfinished::Cancelled)
    );
    db.shutdown().await.unwrap();
}
