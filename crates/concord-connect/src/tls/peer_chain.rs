//! Tells the open connection of a peer that its certificate is revoked.
//!
//! Unlike that of a client, such a connection outlasts the expiry of its certificate and the removal of its authority. A late
//! renewal would otherwise end a quorum at once.

use std::io;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, UnixTime};

use super::verify::Side;
use super::{Tls, TlsFailure, TlsServerStream};

/// The certificates that the other side of a connection relies on: those that it has sent, and its intermediate authorities in
/// the CA file. It keeps the latter, because an operator may remove one from the file and revoke it in the same reload.
#[derive(Debug)]
pub struct PeerChain {
    tls: Arc<Tls>,
    certificates: Vec<CertificateDer<'static>>,
}

impl PeerChain {
    /// Returns the chain of a peer that has connected to this node. `None` if there is no file of revocation lists.
    ///
    /// # Errors
    ///
    /// If a reload during the handshake has ended the trust in the peer.
    pub fn of_dialer<S>(
        tls: &Arc<Tls>,
        stream: &TlsServerStream<S>,
    ) -> Result<Option<Arc<Self>>, TlsFailure> {
        Self::new(tls, Side::Client, stream.get_ref().1.peer_certificates())
    }

    /// Does the same for a peer that this node has connected to.
    ///
    /// # Errors
    ///
    /// Those of [`PeerChain::of_dialer`].
    pub fn of_listener<S>(
        tls: &Arc<Tls>,
        stream: &tokio_rustls::client::TlsStream<S>,
    ) -> Result<Option<Arc<Self>>, TlsFailure> {
        Self::new(tls, Side::Server, stream.get_ref().1.peer_certificates())
    }

    pub(super) fn new(
        tls: &Arc<Tls>,
        side: Side,
        sent: Option<&[CertificateDer<'static>]>,
    ) -> Result<Option<Arc<Self>>, TlsFailure> {
        if tls.rules.revocations.is_none() {
            return Ok(None);
        }
        let Some(sent @ [own, between @ ..]) = sent else {
            return Ok(None);
        };
        // The handshake may have used the files before a reload. The authorities must be those that accept the chain.
        let loaded = tls.loaded();
        let checked = loaded.verifier.check(side, own, between, UnixTime::now());
        checked.map_err(|error| TlsFailure::Refused(io::Error::other(error)))?;
        let mut certificates = sent.to_vec();
        loaded.verifier.complete(&mut certificates);
        Ok(Some(Arc::new(Self {
            tls: Arc::clone(tls),
            certificates,
        })))
    }

    /// Returns whether the present revocation lists name one of the certificates.
    pub fn is_revoked(&self) -> bool {
        let loaded = self.tls.loaded();
        self.certificates.iter().any(|one| loaded.verifier.is_listed(one))
    }
}
