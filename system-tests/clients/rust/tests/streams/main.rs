//! Watches, leases, locks and elections of the client `etcd-client` over a real port.

mod lease;
mod lock;
mod watch;

use concord_etcd::Etcd;
use concord_kv::{Concord, Config};
use etcd_client::Client;

/// Starts a node with the etcd API.
async fn node() -> Concord {
    Concord::open(Config::temporary().interface(Etcd::at("127.0.0.1:0")))
        .await
        .unwrap()
}

/// Opens a connection of its own.
async fn client(db: &Concord) -> Client {
    let address = db.running().interface_address("etcd").unwrap();
    Client::connect([address.to_string()], None).await.unwrap()
}
