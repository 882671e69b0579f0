//! An interface in the configuration of a node, before it serves.

use std::fmt;
use std::sync::Arc;

use concord_net::tls::Tls;
use futures::future::BoxFuture;

use crate::configuration::config::{Config, ConfigError};
use crate::lifecycle::local::LocalNode;
use crate::lifecycle::local::running::Server;
use crate::lifecycle::open_error::OpenError;

/// An interface that serves a node to clients. It starts with the node and stops before it.
pub trait Interface: fmt::Debug + Send + Sync {
    /// Checks the interface's settings without accessing files or the network.
    ///
    /// # Errors
    ///
    /// The first invalid setting, or the first pair of settings that contradict each other.
    fn check(&self, config: &Config) -> Result<(), ConfigError>;

    /// Returns a sentence for each setting that is valid but risky.
    fn warnings(&self, config: &Config) -> Vec<String>;

    /// Returns the certificates that the interface presents, with its name. The node checks their files for changes
    /// while it runs. Blocks.
    ///
    /// # Errors
    ///
    /// Names the setting whose file is unusable.
    fn certificates(&self) -> Result<Option<(&'static str, Tls)>, ConfigError>;

    /// Returns this interface with absolute paths. `None` if it has no paths. Blocks.
    #[doc(hidden)]
    fn with_resolved_paths(&self) -> Option<Arc<dyn Interface>> {
        None
    }

    /// Binds the addresses of the interface. This happens before the node writes anything, so an address in use leaves
    /// no incomplete data directory.
    fn bind(&self) -> BoxFuture<'_, Result<Box<dyn Bound>, OpenError>>;
}

/// An interface that has bound its addresses but does not serve yet.
pub trait Bound: Send {
    /// Starts to serve a node, with the certificates from [`Interface::certificates`].
    ///
    /// # Errors
    ///
    /// If it cannot listen on an address.
    fn serve(
        self: Box<Self>,
        node: &LocalNode,
        config: &Config,
        tls: Option<Arc<Tls>>,
    ) -> Result<Vec<Box<dyn Server>>, OpenError>;
}
