//! Changes the cluster secret of a running node.

use std::io;
use std::path::Path;

use concord_auth::{AdminAction, HiddenText as Secret};

use super::LocalNode;
use crate::config::PeerConfig;
use crate::error::{Error, ErrorKind};

impl PeerConfig {
    /// Reads [`PeerConfig::second_secret`] from a file. A file that is missing or empty has none, so that the same
    /// settings serve before, during and after a change of the secret. Blocks.
    ///
    /// # Errors
    ///
    /// If the file exists and cannot be read as text.
    pub fn read_second_secret(&mut self, path: &Path) -> io::Result<()> {
        self.second_secret = match concord_input::secret::read_shared(path) {
            Ok(text) => (!text.is_empty()).then(|| Secret::new(text.as_str())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        Ok(())
    }
}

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
