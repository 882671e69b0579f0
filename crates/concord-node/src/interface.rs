//! For crates that serve a node to clients, as `concord-http` does. Applications do not need this module.
//!
//! ```text
//!   Config::interface ─▶ Interface: check ─▶ certificates ─▶ bind ─▶ the node starts ─▶ Bound::serve ─▶ Server
//!                                                 shutdown: drain ─▶ Server::shutdown ─▶ the node stops
//! ```
//!
//! An interface sends requests to a node on behalf of a [`Caller`](crate::authorizer::Caller): see [`LocalNode::on_behalf_of`]. Names in this module
//! may change in any release.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use concord_net::tls::Tls;
use futures::future::BoxFuture;

pub use crate::bootstrap::check as check_root_token;
use crate::compose::OpenError;
pub use crate::compose::Running;
use crate::config::{Config, ConfigError};
use crate::local::LocalNode;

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

/// A running listener.
pub trait Server: Send + Sync {
    /// The name of the interface, such as `http`.
    fn name(&self) -> &'static str;

    /// The address that it listens on.
    fn local_addr(&self) -> SocketAddr;

    /// How long it continues to serve requests after a shutdown has begun.
    fn drain(&self) -> Option<Duration>;

    /// The number of open connections, and their limit. `None`: it does not report them here.
    fn connections(&self) -> Option<(usize, usize)> {
        None
    }

    /// Accepts no more requests, and waits for those in flight.
    fn shutdown(self: Box<Self>) -> BoxFuture<'static, ()>;
}
