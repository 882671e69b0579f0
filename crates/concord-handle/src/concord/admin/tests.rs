//! The bytes of administration, which clients and servers of different releases exchange.

use std::sync::Arc;

use concord_core::ids::LeaseId;
use concord_core::options::ReadConsistency;
use parking_lot::Mutex;

use super::*;
use crate::admin::restore::{RestoreOptions, RestoredPolicy};
use crate::concord::answer_call;
use crate::error::ErrorKind;
use crate::tests::link::{open, remote_with};

/// Returns the call that a remote handle sends first.
async fn sent(db: &Concord, work: impl AsyncFnOnce(&Concord)) -> Bytes {
    let calls = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&calls);
    let remote = remote_with(db, move |attempt| {
        seen.lock().push(attempt.call.clone());
        async {}
    });
    work(&remote).await;
    calls.lock().remove(0)
}

/// Returns the number and the fields of a numbered request, in hexadecimal.
async fn fields(db: &Concord, request: impl Administration) -> String {
    let call = sent(db, async |remote| drop(remote.administer(request).await)).await;
    const_hex::encode(call.strip_prefix(&call_of(REPORT, db.read_plan())[..]).unwrap())
}

/// Owners of 0.12.0 read these bytes.
#[tokio::test]
async fn the_bytes_of_numbered_requests_stay() {
    let db = &open().await;
    let name = || "b".to_owned();
    let consistency = ReadConsistency::Strong;
    let browse = BrowseRequest {
        prefix: "p".to_owned(),
        separators: "/".to_owned(),
        search: "s".to_owned(),
        in_values: true,
        limit: 5,
        cursor: None,
    };
    let held = ListHeld {
        is_election: true,
        prefix: "p".to_owned(),
        after: None,
        limit: 2,
    };
    let clean_up = CleanUpBackups {
        keep_count: Some(3),
        keep_days: None,
        dry_run: true,
    };
    let options = RestoreOptions {
        policy: RestoredPolicy::Backup,
        other_cluster: true,
    };
    let restore = RestoreBackup {
        name: name(),
        is_upload: false,
        options,
        dry_run: false,
    };
    let all = [
        fields(db, GetStatus).await,
        fields(db, ListMembers).await,
        fields(db, GetVoters).await,
        fields(db, GetSize).await,
        fields(db, CheckHealth).await,
        fields(db, browse).await,
        fields(db, held).await,
        fields(
            db,
            GetHolders {
                leases: vec![LeaseId::new(9)],
            },
        )
        .await,
        fields(db, ListBackups).await,
        fields(db, CreateBackup { consistency }).await,
        fields(db, VerifyBackup { name: name() }).await,
        fields(db, RemoveBackup { name: name() }).await,
        fields(db, clean_up).await,
        fields(db, restore).await,
        fields(db, GetRestoreProgress).await,
    ];
    assert_eq!(
        all.join(" "),
        "00 01 02 03 04 050170012f0173010500 060101700002 070109 08 0901 0a0162 0b0162 0c01030001 0e016200020100 0f"
    );
    let stream = async |remote: &Concord| drop(remote.backups().consistency(consistency).stream().await);
    assert!(sent(db, stream).await.ends_with(b"\x0d\x01"));
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_server_refuses_a_named_request_that_it_does_not_understand() {
    let db = open().await;
    let refusal = async |name: &str, json: String| {
        let mut call = call_of(NAMED, db.read_plan());
        (name.to_owned(), json).write(&mut call);
        answer_call(db.node().unwrap().clone(), call.into())
            .await
            .unwrap_err()
    };
    for name in ["search_audit", "search_cluster_audit"] {
        let known = r#"{"filter":{"from":1,"upto":2,"principal":"p","operation":"put","result":"ok","key":[107],
            "prefix":null,"tenant":"t","revisions":[3]},"oldest_first":true,"limit":4,"cursor":null}"#;
        assert!(
            refusal(name, known.to_owned())
                .await
                .message()
                .contains("no audit log")
        );
        for json in [r#"{"later":1}"#, r#"{"filter":{"later":1}}"#] {
            let error = refusal(name, json.to_owned()).await;
            assert_eq!(error.kind(), ErrorKind::InvalidRequest);
            assert!(error.message().contains("unknown field `later`"), "{error}");
        }
        let long = refusal(name, format!("{{{}}}", " ".repeat(1 << 16))).await;
        assert!(long.message().contains("is over"), "{long}");
    }
    assert_eq!(
        refusal("later", "{}".to_owned()).await.kind(),
        ErrorKind::Unsupported
    );
    db.shutdown().await.unwrap();
}

#[test]
fn an_answer_ignores_unknown_fields() {
    let voters = r#"{"wanted":null,"count":1,"standbys":0,"failures_tolerated":0,"later":true}"#;
    assert_eq!(serde_json::from_str::<Voters>(voters).unwrap().count, 1);
}
