//! An owner and its guests in one process: what gives a hit, and what ends one.

#![cfg(unix)]

mod histories;
mod worker;

use std::fs;
use std::time::Duration;

use bytes::Bytes;
use concord_auth::Permissions;
use concord_core::wire::Wire as _;
use concord_core::{Machine as _, Store};
use concord_node::config::{AuditConfig, Config, PeerConfig, Secret};
use concord_node::directory::STAMPS;
use futures::FutureExt as _;

use super::cache::{CACHE_BYTES_MAX, VALUE_BYTES_MAX};
use super::credits::{CREDITS_FIRST, PROBE_INTERVAL};
use super::format::Grant;
use super::*;
use crate::concord::answer_call;
use crate::concord::shared::tests::{config, number, open, until};
use crate::error::ErrorKind;

const HOUR: Duration = Duration::from_secs(3_600);

/// Returns an owner and a guest. The key `k` has the number 1.
async fn pair(config: Config) -> (Concord, Concord) {
    let owner = Concord::open(config.clone()).await.unwrap();
    owner.root_token().await;
    owner.put("k", 1).await.unwrap();
    (owner, Concord::open(config).await.unwrap())
}

/// Returns the answer that a guest has without a round trip.
fn hit(guest: &Concord, key: &str) -> Option<Found> {
    guest.get(key).into_future().answer().cloned().map(Result::unwrap)
}

/// Reads a key until that is a hit. A slow machine may outlast a stamp.
async fn warm(guest: &Concord, key: &str) {
    until(async || guest.get(key).await.is_ok() && hit(guest, key).is_some()).await;
}

async fn is_stamped(db: &Concord, key: &str) -> bool {
    db.get_with_stamp(key.as_bytes(), db.read_plan())
        .await
        .unwrap()
        .1
        .is_some()
}

#[tokio::test]
async fn i6_each_kind_of_change_ends_the_hits_of_its_key() {
    let dir = tempfile::tempdir().unwrap();
    let (owner, guest) = pair(config(dir.path())).await;
    let first = owner.revision();
    for step in 0..6 {
        warm(&guest, "k").await;
        let changed = match step {
            0 => owner.increment("k", 1).await.map(drop),
            1 => owner.touch("k", HOUR).await.map(drop),
            2 => guest.delete("k").await.map(drop),
            3 => owner.put_many([("j", 5), ("k", 5)]).await.map(drop),
            4 => owner.rollback("k", first).await.map(drop),
            _ => guest.put("k", 7).await.map(drop),
        };
        changed.unwrap();
        assert!(hit(&guest, "k").is_none(), "{step}");
        warm(&guest, "k").await;
        let expected = owner.get("k").await.unwrap().data.to_wire();
        assert_eq!(guest.get("k").await.unwrap().data.to_wire(), expected);
    }
    assert!(guest.get("k").strong().into_future().answer().is_none());
    guest.shutdown().await.unwrap();
    assert_eq!(guest.get("k").await.unwrap_err().kind(), ErrorKind::ShuttingDown);
    owner.shutdown().await.unwrap();
    assert!(!dir.path().join(STAMPS).exists());
}

#[tokio::test]
async fn i16_a_hit_names_the_current_revision() {
    let dir = tempfile::tempdir().unwrap();
    let (owner, guest) = pair(config(dir.path())).await;
    let mut hits = 0;
    // More writes than the owner updates the head for.
    for count in 0..300 {
        let written = owner.put(format!("other{count}"), 0).await.unwrap();
        hits += usize::from(hit(&guest, "k").is_some());
        assert_eq!(guest.get("k").await.unwrap().revision, written.revision);
        assert_eq!(guest.revision(), written.revision);
    }
    assert!(hits > 150, "{hits}");
    owner.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_table_has_hits_and_its_answers_give_no_other_read_an_old_revision() {
    let dir = tempfile::tempdir().unwrap();
    let (owner, guest) = pair(config(dir.path())).await;
    let table = guest.table::<i64>("row:");
    for value in 0..3 {
        owner.put("row:a", value).await.unwrap();
        assert_eq!(table.get("a").await.unwrap().unwrap().value, value);
        until(async || table.get("a").await.is_ok() && table.get("a").now_or_never().is_some()).await;
        let written = owner.put("other", value).await.unwrap();
        assert_eq!(guest.get("row:a").await.unwrap().revision, written.revision);
    }
    owner.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_change_of_many_keys_ends_all_their_hits() {
    let dir = tempfile::tempdir().unwrap();
    let (owner, guest) = pair(config(dir.path())).await;
    let before = owner.revision();
    let keys: Vec<_> = (0..700).map(|count| format!("many{count}")).collect();
    for part in keys.chunks(350) {
        owner
            .put_many(part.iter().map(|key| (key.as_str(), 1)))
            .await
            .unwrap();
    }
    for key in &keys {
        warm(&guest, key).await;
    }
    owner.rollback("many", before).await.unwrap();
    warm(&guest, "k").await;
    assert!(keys.iter().all(|key| hit(&guest, key).is_none()));
    owner.shutdown().await.unwrap();
}

#[tokio::test]
async fn i17_a_stamp_ends_before_its_key_or_its_token_although_the_owner_is_paused() {
    let dir = tempfile::tempdir().unwrap();
    let (owner, guest) = pair(config(dir.path()).with_auth()).await;
    let ttl = Duration::from_millis(800);
    let mut viewer = guest.clone();
    until(async || {
        let token = owner.create_token().role("viewer").ttl(ttl).await.unwrap();
        viewer = guest.as_principal(token.secret.expose());
        owner.put("brief", 1).ttl(ttl).await.unwrap();
        drop(tokio::join!(viewer.get("k"), guest.get("brief")));
        hit(&viewer, "k").is_some() && hit(&guest, "brief").is_some_and(|found| found.is_some())
    })
    .await;
    // tidy-allow(sleep): the owner has this thread, and must not run until both have expired
    std::thread::sleep(ttl);
    assert!(hit(&viewer, "k").is_none() && hit(&guest, "brief").is_none());
    owner.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_answer_serves_only_its_caller_and_only_while_that_has_the_right() {
    let dir = tempfile::tempdir().unwrap();
    let (owner, guest) = pair(config(dir.path()).with_auth()).await;
    let read = Permissions::of(&[concord_auth::Permission::Read]);
    owner.create_role_at("narrow", read, &["own"]).await.unwrap();
    let token = owner.create_token().role("narrow").await.unwrap();
    let secret = token.secret.expose();
    let narrow = guest.as_principal(secret);
    for hidden in ["k", "absent"] {
        warm(&guest, hidden).await;
        assert_eq!(narrow.get(hidden).await.unwrap_err().kind(), ErrorKind::Forbidden);
        assert!(guest.as_principal("").get(hidden).await.is_err());
        assert_eq!(
            owner
                .as_principal(secret)
                .stamps_of(&[hidden.as_bytes()], owner.revision()),
            None
        );
    }
    warm(&narrow, "own").await;
    owner.take_role(secret, "narrow").await.unwrap();
    warm(&guest, "own").await;
    assert_eq!(narrow.get("own").await.unwrap_err().kind(), ErrorKind::Forbidden);
    owner.shutdown().await.unwrap();
}

#[tokio::test]
async fn tenants_leases_outdated_reads_and_earlier_machine_versions_get_no_stamp() {
    let dir = tempfile::tempdir().unwrap();
    let (owner, guest) = pair(config(dir.path()).with_auth()).await;
    let outdated = owner.revision();
    owner.tenants().create("shop").await.unwrap();
    let token = owner.create_token().role("tenant_shop").await.unwrap();
    assert!(!is_stamped(&guest.as_principal(token.secret.expose()), "shop:k").await);
    assert!(is_stamped(&guest, "shop:k").await);
    let lease = owner.lease(HOUR).await.unwrap();
    owner.put("held", 1).lease(lease.id()).await.unwrap();
    assert!(!is_stamped(&guest, "held").await);
    assert_eq!(owner.stamps_of(&[b"k"], outdated), None);
    let first_version = Store::empty().view();
    assert_eq!(
        owner
            .service()
            .cache_lifetime(owner.caller(), b"k", &first_version),
        None
    );
    owner.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_member_and_an_owner_that_audits_reads_grant_no_stamp() {
    let dir = tempfile::tempdir().unwrap();
    let peers = PeerConfig::new("127.0.0.1:0", Secret::new("only for the tests of this file"));
    let mut audit = AuditConfig::default();
    audit.log_reads = true;
    let member = config(&dir.path().join("member")).peers(peers);
    let audited = config(&dir.path().join("audited")).audit(audit);
    for config in [member, audited] {
        let (owner, guest) = pair(config).await;
        assert!(!is_stamped(&guest, "k").await);
        guest.shutdown().await.unwrap();
        owner.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn a_damaged_short_or_foreign_file_gives_misses_until_the_owner_repairs_it() {
    let dir = tempfile::tempdir().unwrap();
    let (owner, guest) = pair(config(dir.path())).await;
    let path = dir.path().join(STAMPS);
    for step in 0..5 {
        let newcomer = open(dir.path()).await;
        warm(&guest, "k").await;
        let bytes = fs::read(&path).unwrap();
        let damaged = match step {
            0 => fs::write(&path, vec![0xff; bytes.len()]),
            1 => fs::write(&path, &bytes[..bytes.len() - 1]),
            2 => fs::write(&path, []),
            3 => fs::remove_file(&path),
            _ => fs::remove_file(&path).and_then(|()| fs::write(&path, &bytes)),
        };
        damaged.unwrap();
        assert!(step > 2 || hit(&guest, "k").is_none());
        // The copy has the right stamp, and even a lock.
        let _locked = fs::File::open(&path).inspect(|file| drop(file.try_lock()));
        let before = number(&newcomer, "k").await;
        owner.increment("k", 1).await.unwrap();
        assert_eq!(number(&guest, "k").await, before + 1);
        assert_eq!(number(&newcomer, "k").await, before + 1);
        warm(&newcomer, "k").await;
    }
    guest.shutdown().await.unwrap();
    owner.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_node_without_guests_empties_the_file_of_its_predecessor_too() {
    let dir = tempfile::tempdir().unwrap();
    open(dir.path()).await.shutdown().await.unwrap();
    let path = dir.path().join(STAMPS);
    fs::write(&path, [1; 64]).unwrap();
    let of_client = fs::File::open(&path).unwrap();
    let alone = Concord::open(Config::at(dir.path())).await.unwrap();
    assert!(of_client.metadata().unwrap().len() == 0 && !path.exists());
    alone.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_memory_of_a_cache_is_bounded() {
    let dir = tempfile::tempdir().unwrap();
    let (owner, guest) = pair(config(dir.path())).await;
    let cache = &guest.guest().unwrap().guest.progress.cache;
    owner.put("large", "v".repeat(VALUE_BYTES_MAX + 1)).await.unwrap();
    guest.get("large").await.unwrap();
    assert_eq!(cache.answer_count(), 0);
    let most = CACHE_BYTES_MAX / VALUE_BYTES_MAX;
    for key in (0..most + 2).map(|count| count.to_string()) {
        owner.put(&key, "v".repeat(VALUE_BYTES_MAX)).await.unwrap();
        guest.get(&key).await.unwrap();
        assert!((1..most).contains(&cache.answer_count()));
    }
    owner.shutdown().await.unwrap();
}

#[tokio::test]
async fn reads_without_hits_stop_asking_for_stamps_and_repeated_reads_begin_again() {
    let dir = tempfile::tempdir().unwrap();
    let (owner, guest) = pair(config(dir.path())).await;
    let cache = &guest.guest().unwrap().guest.progress.cache;
    for count in 0..CREDITS_FIRST + 4 * PROBE_INTERVAL {
        guest.get(format!("once{count}")).await.unwrap();
    }
    assert_eq!(cache.answer_count(), CREDITS_FIRST as usize + 4);
    warm(&guest, "k").await;
    let before = cache.answer_count();
    for key in ["a", "b", "c"] {
        guest.get(key).await.unwrap();
    }
    assert_eq!(cache.answer_count(), before + 3);
    owner.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_bytes_of_the_call_stay_and_only_the_socket_for_guests_answers_it() {
    let dir = tempfile::tempdir().unwrap();
    let (owner, _guest) = pair(config(dir.path())).await;
    let node = || owner.node().unwrap().clone();
    let call = Bytes::from_static(b"\x79\0\0\0\x01k\x01");
    assert!(is_stamped_get(&call));
    let answered = answer(node(), call.clone()).await.unwrap();
    let (found, grant) = <(Found, Option<Grant>)>::from_wire(&answered).unwrap();
    assert!(found.is_some() && grant.is_some());
    let shortened = (0..call.len()).map(|length| call.slice(..length));
    for malformed in shortened.chain([[&call[..], b"x"].concat().into()]) {
        assert_eq!(
            answer(node(), malformed).await.unwrap_err().kind(),
            ErrorKind::InvalidRequest
        );
    }
    assert_eq!(
        answer_call(node(), call).await.unwrap_err().kind(),
        ErrorKind::Unsupported
    );
    owner.shutdown().await.unwrap();
}
