//! The cases that hold for every handle, and the three deployments that they run against.
//!
//! A case gets two handles of an empty store, which use different nodes if there are several. On an embedded node, each
//! case is a test of its own. A cluster runs all cases in turn, is emptied between them, and names those that fail.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use concord_kv::cluster::NodeId;
use concord_kv::document::document_to_json;
use concord_kv::{Concord, Config, Error, PeerConfig, Record, Secret, Value};
use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use serde_json::{Value as Json, json};

use crate::api_suite::cluster::{Cluster, secret};
use crate::api_suite::patience::{PATIENCE, eventually};

type Case = for<'a> fn(&'a Concord, &'a Concord) -> LocalBoxFuture<'a, ()>;

macro_rules! cases {
    ($($($module:ident)::+: [$($case:ident),+ $(,)?])+) => {
        mod listed {
            $(pub(super) use crate::api_suite::$($module)::+::{$($case),+};)+
        }

        const CASES: &[(&str, Case)] =
            &[$($((stringify!($case), |db, other| listed::$case(db, other).boxed_local()),)+)+];

        mod on_an_embedded_node {
            $($(#[tokio::test]
            async fn $case() {
                super::run_alone(stringify!($case)).await;
            })+)+
        }
    };
}

cases! {
    keys: [
        values_read_back_with_their_metadata,
        deletes_are_idempotent,
        values_stay_exact,
        any_key_works,
        every_read_level_sees_an_acknowledged_write,
        keys_expire_on_time_and_not_before,
        touch_resets_and_put_clears_a_ttl,
        numbers_add_up,
        a_repeated_write_is_applied_once,
        scans_keep_to_their_range_and_order,
        pages_of_a_scan_show_one_revision,
        history_can_be_read_until_it_is_compacted,
    ]
    undo: [
        a_rollback_is_previewed_confirmed_and_watched,
        a_rollback_is_atomic_beside_a_busy_writer,
        indexes_and_quotas_see_an_undo_as_ordinary_writes,
    ]
    data_plane: [
        conditions_decide_whether_a_write_happens,
        expired_keys_are_absent_to_conditions,
        a_bulk_request_is_one_revision,
        one_bad_item_refuses_all_and_is_named,
    ]
    txns: [
        one_branch_is_performed_at_one_revision,
        every_compare_can_decide,
        a_transaction_names_the_part_that_is_wrong,
        money_is_neither_lost_nor_made,
    ]
    queries: [
        filters_and_orders_find_what_they_say,
        pages_of_a_query_show_one_revision,
        bounds_of_work_are_errors_with_a_cursor,
        a_delete_by_filter_is_atomic,
    ]
    indexes: [
        an_index_finds_existing_and_new_records,
        lookups_by_range_are_in_the_order_of_values,
        pages_of_a_lookup_show_one_revision,
        a_unique_index_refuses_the_second_writer,
        an_index_of_several_fields_finds_by_the_leading_ones,
        an_index_names_the_records_that_it_cannot_have,
        a_faulty_extractor_is_shown_with_its_place,
        an_index_without_what_was_there_is_completed_by_a_reindex,
    ]
    compression: [
        every_read_gives_back_what_was_put,
        conditions_and_filters_see_the_content,
        a_retry_may_be_compressed_another_way,
    ]
    leases: [
        keys_go_with_their_lease,
        a_lease_that_is_not_kept_alive_ends,
        a_keep_alive_is_never_answered_from_memory,
        the_holder_of_a_lease_learns_that_it_has_ended,
        a_key_has_a_ttl_or_a_lease_and_not_both,
    ]
    watches: [
        a_watch_receives_every_change_and_nothing_else,
        each_watcher_gets_what_its_filter_lets_through,
        a_watch_begins_at_any_revision_of_the_history,
    ]
    subscriptions: [
        consumers_go_on_behind_what_is_acknowledged,
        predicates_let_through_what_they_are_true_of,
        a_subscription_behind_compaction_can_be_reset,
    ]
    recipes::locks: [
        a_former_holder_cannot_write_under_its_lock,
        a_cancelled_waiter_leaves_no_keys,
        a_holder_learns_at_once_that_it_has_lost,
        a_waiter_that_loses_its_place_gets_an_error,
        a_lock_is_free_when_the_lease_of_its_holder_ends,
        one_holds_at_a_time,
    ]
    recipes::counted: [
        readers_share_a_lock_and_a_waiting_writer_is_not_overtaken,
        no_more_permits_are_held_than_there_are,
        permits_are_given_back_and_their_number_is_agreed_on,
        all_waiters_of_a_gate_continue_when_it_opens,
        a_barrier_opens_only_when_all_have_arrived_or_left,
        no_number_is_given_out_twice,
    ]
    recipes::changes: [whose_lease_has_ended_holds_nothing_and_writes_nothing]
    recipes::elections: [
        leaders_follow_each_other_and_every_node_sees_them,
        a_leader_that_is_deposed_proclaims_nothing,
        an_observer_behind_compaction_receives_the_current_leader,
    ]
    recipes::registry: [
        instances_are_found_on_every_node_for_as_long_as_they_live,
        a_replaced_instance_cannot_write_any_more,
    ]
    recipes::drains: [
        a_drain_outlasts_a_restart_and_ends_no_process,
        a_failing_instance_stays_visible_and_replaces_nobody,
    ]
    recipes::rates: [no_more_is_granted_than_allowed, permits_come_back_with_time_and_not_faster]
    administration: [
        a_token_has_the_rights_of_its_roles,
        a_rotated_or_revoked_secret_is_refused,
        a_tenant_is_confined_and_counted,
        settings_and_the_limit_of_the_store_apply_to_all_nodes,
    ]
    refusals: [bad_input_is_refused_and_writes_nothing]
}

async fn run_alone(name: &str) {
    let db = Concord::open(Config::temporary()).await.unwrap();
    let (_, case) = CASES.iter().find(|(found, _)| *found == name).unwrap();
    case(&db, &db).await;
    db.shutdown().await.unwrap();
}

async fn run_all(db: &Concord, other: &Concord) {
    let (mut failed, began) = (Vec::new(), tokio::time::Instant::now());
    for (name, case) in CASES {
        eprintln!("after {:.1?}: {name}", began.elapsed());
        let ran = AssertUnwindSafe(case(db, other)).catch_unwind();
        if !matches!(tokio::time::timeout(PATIENCE * 3, ran).await, Ok(Ok(()))) {
            failed.push(name);
        }
        empty(db).await;
        // The other node may lag.
        other.exists("any").await.unwrap();
    }
    assert!(failed.is_empty(), "these cases have failed: {failed:#?}");
}

/// Removes what a case has left. Tokens, roles and tenants stay: each case has its own names for them.
async fn empty(db: &Concord) {
    for (lease, _) in db.leases().await.unwrap().into_inner() {
        // A guard that was dropped may be faster.
        db.lease_revoke(lease.id).await.ok();
    }
    for index in db.indexes().await.unwrap().into_inner() {
        db.drop_index(index.definition.name().to_string()).await.unwrap();
    }
    for subscription in db.subscriptions().await.unwrap().into_inner() {
        db.delete_subscription(subscription.name).await.unwrap();
    }
    while db.query().delete_where().await.unwrap().more {}
}

/// Adds a node, lets it vote and lead, and removes it again.
async fn members_change(db: &Concord, secret: Secret) {
    let peers = PeerConfig::new("127.0.0.1:0", secret).wait();
    let new = Concord::open(Config::temporary().peers(peers)).await.unwrap();
    let voters = async |count: usize| {
        let is_so = async || {
            let status = new.status().unwrap();
            (status.voters().count() == count && !status.changing_members).then_some(())
        };
        eventually("the change of the members", is_so).await;
    };
    // A node under load can miss heartbeats, and each of these may be repeated.
    let address = new.peer_address().unwrap();
    let id: NodeId = eventually("a learner", async || db.add_learner(&address).await.ok()).await;
    assert_eq!(id, new.node_id());
    eventually("a voter", async || db.promote(id.get()).await.ok()).await;
    voters(4).await;
    let leader = async || db.transfer_leadership(Some(id.get())).await.ok();
    eventually("a new leader", leader).await;
    put(db, "members", "four").await;
    assert_eq!(get(&new, "members").await, Some(json!("four")));
    eventually("the removal", async || db.remove_member(id.get()).await.ok()).await;
    assert!(db.transfer_leadership(Some(id.get())).await.is_err());
    // The node may have learned of its removal by now.
    if let Err(error) = new.shutdown().await {
        assert!(
            error.message().contains("was removed from the cluster"),
            "{error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_case_holds_for_three_embedded_nodes() {
    let cluster = Cluster::start_as(3, |config| config.request_timeout(PATIENCE)).await;
    run_all(cluster.node(1), cluster.node(2)).await;
    members_change(cluster.node(1), secret()).await;
    cluster.stop().await;
}

#[cfg(feature = "cli")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_case_holds_for_three_server_processes() {
    use crate::api_suite::cluster::ROOT;

    let mut cluster = crate::process::Cluster::of(3);
    for node in &mut cluster.nodes {
        let mut command = node.command();
        command
            .env("CONCORD_AUTH_MODE", "on")
            .env("CONCORD_ROOT_TOKEN", ROOT);
        node.start_as(command);
    }
    cluster.ready().await;
    let connect = |order: &[usize]| {
        let endpoints = order.iter().map(|place| cluster.nodes[*place].http.to_string());
        let config = concord_kv::RemoteConfig::new(endpoints).token(ROOT);
        Concord::connect_with(config.timeout(PATIENCE)).unwrap()
    };
    for place in 0..3 {
        let node = connect(&[place]);
        eventually("the first token", async || node.whoami().await.ok()).await;
    }
    let (db, other, of_first) = (connect(&[1, 2, 0]), connect(&[2, 0, 1]), connect(&[0, 1, 2]));
    run_all(&db, &other).await;
    members_change(&db, Secret::new("a secret for tests only")).await;
    let kill = async { cluster.nodes[0].kill() };
    crate::api_suite::recipes::failover::holders_and_waiters_outlast(&of_first, kill).await;
}

/// Stores a value, and returns the revision.
pub(crate) async fn put(
    db: &Concord,
    key: &str,
    value: impl concord_kv::write::IntoValue,
) -> concord_kv::Revision {
    db.put(key, value).await.unwrap().revision
}

/// Returns the value of a key.
pub(crate) async fn get(db: &Concord, key: &str) -> Option<Json> {
    let found = db.get(key).await.unwrap();
    found.as_ref().map(|entry| shown(&entry.to_value()))
}

/// Returns the time to live of a key that exists.
pub(crate) async fn ttl(db: &Concord, key: &str) -> Option<Duration> {
    db.ttl(key).await.unwrap().into_inner().unwrap().duration()
}

/// Returns text as a string of JSON, and a document as it is.
pub(crate) fn shown(value: &Value) -> Json {
    match value.as_text() {
        Some(text) => json!(text),
        None => serde_json::from_str(&document_to_json(&value.to_document().unwrap())).unwrap(),
    }
}

pub(crate) fn keys(records: &[Record]) -> Vec<String> {
    records.iter().map(|record| record.key.to_string()).collect()
}

/// Returns the error of a request that has written nothing.
#[track_caller]
pub(crate) fn refusal<T>(outcome: Result<T, Error>) -> Error {
    let error = outcome.map(drop).unwrap_err();
    assert!(!error.may_have_written(), "{error}");
    error
}

#[tokio::test]
async fn every_case_holds_for_guests_and_for_one_that_has_taken_over() {
    let dir = tempfile::tempdir().unwrap();
    let config = concord_kv::Config::at(dir.path())
        .shared()
        .request_timeout(PATIENCE);
    let open = async || Concord::open(config.clone()).await.unwrap();
    let (first, second) = (open().await, open().await);
    first.shutdown().await.unwrap();
    second.exists("any").await.unwrap();
    let guest = open().await;
    assert!(guest.is_guest() && !second.is_guest());
    run_all(&guest, &second).await;
    guest.shutdown().await.unwrap();
    second.shutdown().await.unwrap();
}
