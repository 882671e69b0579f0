//! For crates that serve a node to clients, as `concord-http` does. Applications do not need this module.
//!
//! ```text
//!   Config::interface ─▶ Interface: check ─▶ certificates ─▶ bind ─▶ the node starts ─▶ Bound::serve ─▶ Server
//!                                                 shutdown: drain ─▶ Server::shutdown ─▶ the node stops
//! ```
//!
//! An interface sends requests to a node on behalf of a `Caller`: see `LocalNode::on_behalf_of`. Names in this module
//! may change in any release.

pub use concord_net::tls::Tls;

pub use crate::configuration::config::interface::{Bound, Interface};
pub use crate::lifecycle::compose::certificates::warnings as certificate_warnings;
pub use crate::lifecycle::compose::start_rules::running_majority;
pub use crate::lifecycle::first_token::check as check_root_token;
pub use crate::lifecycle::local::running::{Running, Server};
