//! Internal to Concord: use `concord-kv` or `concord-handle` instead. Provides TLS for all listeners and
//! clients: certificates from files, one policy, and reloads.

pub mod limits;
mod log_window;
mod os;
mod tls;

pub use self::log_window::LogWindow;
pub use self::tls::{
    ALERT_RECORD, Authority, CLUSTER_URI, CertificateFacts, HANDSHAKE_RECORD, NODE_URI, NamePart, PeerChain,
    Reloaded, Tls, TlsError, TlsFailure, TlsPurpose, TlsRules, TlsServerStream, TlsSettings, TlsStatus,
    Trust, UnfitCertificate, check_issued, check_key, client_config, is_peers_end, is_refused,
    read_certificates, words,
};
