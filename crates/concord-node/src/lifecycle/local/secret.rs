//! Changes the cluster secret of a running node.

use concord_auth::{AdminAction, HiddenText as Secret};

use super::LocalNode;
use crate::error::{Error, ErrorKind};

impl LocalNode {
    /// Sets the cluster secret of this node and its second one: see [`concord_net::ClusterSecret::change`].
    pub async fn change_cluster_secret(&self, secret: &Secret, second: Option<&Secret>) -> Result<(), Error> {
        let change = async |_| {
            let no_peers = || Error::new(ErrorKind::Unsupported, "this node has no peer listener");
            let transport = self.running().transport.as_ref().ok_or_else(no_peers)?;
            let second = second.map(|second| second.expose().as_bytes());
            let changed = transport.secret().change(secret.expose().as_bytes(), second);
            changed.map_err(|error| Error::invalid_request(error.to_string()))
        };
        let facts = vec![("change", "secret".to_owned().into())];
        self.administer(AdminAction::ChangeMembers, facts, change).await
    }
}
