//! The election.

use concord_kv::ErrorKind;
use concord_server::Concord;
use futures::TryStreamExt as _;

use super::{LONG, soon, take_away, until};

/// All nodes see the same leaders in the same order, each with a greater token (D-REC-1).
pub(crate) async fn leaders_follow_each_other_and_every_node_sees_them(db: &Concord, peer: &Concord) {
    let observed = peer.election("head").observe().unwrap();
    let mut observed = Box::pin(observed);
    assert_eq!(
        soon("the state now", observed.try_next()).await.unwrap(),
        Some(None)
    );

    let first = db.election("head").ttl(LONG);
    let first = first.campaign("first").await.unwrap();
    let received = soon("the first", observed.try_next()).await.unwrap();
    let received = received.unwrap().expect("there is a leader");
    assert_eq!((received.text(), received.token), (Some("first"), first.token()));

    let second = peer.election("head").ttl(LONG);
    let campaign = tokio::spawn({
        let second = second.clone();
        async move { second.campaign("second").await.unwrap() }
    });
    until("it is a candidate", async || {
        second.candidates().await.unwrap().len() == 2
    })
    .await;
    first.proclaim("first, elsewhere").await.unwrap();
    let received = soon("the news", observed.try_next()).await.unwrap().unwrap();
    let received = received.expect("it still leads");
    assert_eq!(
        (received.text(), received.token),
        (Some("first, elsewhere"), first.token())
    );
    assert_eq!(second.leader().await.unwrap(), Some(received));

    let token = first.token();
    first.resign().await.unwrap();
    let second = soon("its turn", campaign).await.unwrap();
    assert!(second.token() > token);
    let received = soon("the second", observed.try_next()).await.unwrap().unwrap();
    assert_eq!(received.map(|leader| leader.token), Some(second.token()));
    drop(second);
    assert_eq!(soon("none", observed.try_next()).await.unwrap(), Some(None));
}

/// D-REC-3: a former leader cannot proclaim a value.
pub(crate) async fn a_leader_that_is_deposed_proclaims_nothing(db: &Concord, _: &Concord) {
    let election = db.election("head").ttl(LONG);
    let old = election.campaign("old").await.unwrap();
    take_away(db, &old).await;
    soon("it is told", old.lost()).await;
    let new = election.campaign("new").await.unwrap();
    let late = old.proclaim("still me").await.unwrap_err();
    assert_eq!(late.kind(), ErrorKind::ConditionFailed);
    let leader = election.leader().await.unwrap().unwrap();
    assert_eq!((leader.text(), leader.lease), (Some("new"), new.lease()));
    let others = election.campaign_within(std::time::Duration::from_millis(20), "other");
    assert!(others.await.unwrap().is_none());
    new.resign().await.unwrap();
    until("there is no leader", async || {
        election.leader().await.unwrap().is_none()
    })
    .await;
}

/// The observer does not receive every leader in between, but it receives the current one.
pub(crate) async fn an_observer_behind_compaction_receives_the_current_leader(db: &Concord, _: &Concord) {
    let election = db.election("head").ttl(LONG);
    let mut observed = Box::pin(election.observe().unwrap());
    assert_eq!(observed.try_next().await.unwrap(), Some(None));
    let mut tokens = Vec::new();
    for _ in 0..3 {
        let leadership = election.campaign("x").await.unwrap();
        tokens.push(leadership.token());
        leadership.resign().await.unwrap();
    }
    let last = election.campaign("last").await.unwrap();
    db.compact(last.token()).await.unwrap();
    let received = soon("the leader", async {
        loop {
            let leader = observed.try_next().await.unwrap().expect("it does not end");
            if let Some(leader) = leader.filter(|leader| !tokens.contains(&leader.token)) {
                break leader;
            }
        }
    });
    assert_eq!(received.await.text(), Some("last"));
    drop(last);
}
