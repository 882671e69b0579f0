//! Tests of a change of the cluster secret while connections are open.

use std::sync::Arc;
use std::time::Duration;

use concord_net::{Listener, NetConfig};
use concord_raft::ports::{Inbound, Lane, PeerAddress, Transport as _, TransportError};

use crate::support::{Node, PATIENCE, secret, transport};

#[tokio::test]
async fn a_listener_accepts_both_secrets_and_closes_the_connections_of_a_removed_one() {
    let (own, old, new) = (secret(1), [1; 32], [2; 32]);
    let config = NetConfig {
        keepalive_interval: Duration::from_millis(20),
        ..NetConfig::default()
    };
    let listener = Listener::bind("127.0.0.1:0", own.clone(), config).await.unwrap();
    let serving = listener.serve(Node::start(1).await.engine as Arc<dyn Inbound>);
    let peer = PeerAddress {
        node_id: None,
        address: serving.local_addr().to_string(),
    };
    let (by_old, by_new) = (transport(2, 1), transport(3, 2));
    let refused = by_new.open(&peer, Lane::Forward).await;
    assert!(matches!(refused, Err(TransportError::Refused { .. })));

    own.change(&old, Some(&new)).unwrap();
    let mut of_new = by_new.open(&peer, Lane::Forward).await.unwrap();
    own.change(&new, Some(&old)).unwrap();
    let mut of_old = by_old.open(&peer, Lane::Forward).await.unwrap();
    own.change(&new, None).unwrap();
    let end = tokio::time::timeout(PATIENCE, of_old.receiver.recv()).await;
    assert_eq!(end.unwrap(), None);
    let refused = by_old.open(&peer, Lane::Forward).await;
    assert!(matches!(refused, Err(TransportError::Refused { .. })));
    of_new.sender.send("still open".into()).await.unwrap();
    assert_eq!(of_new.receiver.recv().await.unwrap(), "still open");
}
