//! Internal to Concord: use `concord-kv` instead. Accepts HTTP connections for the interfaces of a node.
//!
//! The requests are up to the interface.
//!
//! ```text
//!   Address ─▶ Listener: accept ── permit ── (TLS) ── hyper connection ── Application::service
//! ```
//!
//! The listener limits the number of connections, the time for handshakes, request heads and slow clients, the memory
//! for large responses and for clients without a token, and the time of a shutdown.

// One folder for each subject. Its file says what belongs there.
mod accept;
mod connection;
mod limits;

mod application;
mod os;

pub use self::accept::address::{Address, SocketFile};
pub use self::accept::exposure::{Exposure, check_certificates};
pub use self::accept::listener::{Limits, Listener};
pub use self::accept::tls::{ClientCertificate, certificates};
pub use self::application::{Application, Client};
pub use self::connection::progress::Progress;
pub use self::connection::unread_body::{Rest, lend};
pub use self::limits::large_response::MayPause;
pub use self::limits::write_timeout::Traffic;
