//! Tests of requests for backups.

use std::time::Duration;

use crate::{Concord, Config};

/// A node removes the incomplete file of an interrupted backup, but not that of a backup whose caller has left.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_is_completed_although_its_caller_has_left() {
    let directory = tempfile::tempdir().unwrap();
    let db = Concord::open(Config::at(directory.path())).await.unwrap();
    // Writing this takes longer than requesting the next backup.
    for number in 0..8 {
        let mut value = vec![0; 1 << 20];
        getrandom::fill(&mut value).unwrap();
        db.put(format!("k{number}"), value).await.unwrap();
    }
    let backups = directory.path().join("backups");
    let has_begun = async {
        while std::fs::read_dir(&backups).map_or(0, Iterator::count) == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await; // tidy-allow(sleep): a file gives no other sign
        }
    };
    let requests = db.backups();
    tokio::select! {
        biased;
        () = has_begun => {}
        made = requests.create() => drop(made.unwrap()),
    }
    requests.create().await.unwrap();
    let listed = requests.list().await.unwrap();
    assert_eq!(listed.len(), 2, "{listed:?}");
    assert!(listed.iter().all(|listed| listed.backup.is_ok()), "{listed:?}");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_plan_of_a_restore_reserves_memory_for_a_large_policy() {
    let db = super::link::open().await;
    let (backups, options) = (db.backups(), crate::backup::RestoreOptions::default());
    let small = backups.create().await.unwrap().name;
    let patterns: Vec<String> = (0..700).map(|number| format!("{number:0900}")).collect();
    for role in ["one", "other"] {
        let rights = concord_auth::Permissions::of(&[concord_auth::Permission::Read]);
        db.create_role_at(role, rights, &patterns).await.unwrap();
    }
    let large = backups.create().await.unwrap().name;
    let budget = db.service().budget();
    let taken = budget
        .try_reserve("the test", budget.bytes_max() - (1 << 20))
        .unwrap();
    backups.plan_restore(&small, options).await.unwrap();
    let refused = backups.plan_restore(&large, options).await.unwrap_err();
    assert_eq!(refused.code(), "overloaded");
    assert!(
        refused.message().starts_with("the policy of the backup needs"),
        "{refused}"
    );
    drop(taken);
    backups.plan_restore(&large, options).await.unwrap();
    db.shutdown().await.unwrap();
}
