//! Verifies the certificates of clients and peers: their authority, their uses, revocations and the [`TlsRules`].
//!
//! Addresses and node ids are not compared here. `listener` and `dialer` of `concord-net` do that after the handshake.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};

use super::TlsPurpose;
use super::certificate::{CertificateFacts, UnfitCertificate};
use super::files::{PemFile, TlsError};
use super::policy::{authorities, provider};
use super::revocation::RevocationList;
use super::rules::TlsRules;
use super::trusted::is_excused;

fn refusal(why: UnfitCertificate) -> Error {
    Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(why))))
}

/// The side of a connection that shows a certificate.
#[derive(Clone, Copy, Debug)]
pub(super) enum Side {
    Server,
    Client,
}

/// The content of a file of authorities.
#[derive(Debug)]
struct Authorities {
    certificates: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
    clients: Arc<dyn ClientCertVerifier>,
}

impl Authorities {
    fn read(file: &PemFile) -> Result<Self, TlsError> {
        let (roots, _) = authorities(file)?;
        let clients = required_clients(Arc::clone(&roots), provider());
        Ok(Self {
            certificates: file.certificates()?.into_iter().map(|(_, one)| one).collect(),
            clients: clients.map_err(|reason| TlsError::unfit(file.path(), reason))?,
            roots,
        })
    }
}

/// The checks of the other side's certificate.
#[derive(Debug)]
pub(super) struct Verifier {
    purpose: TlsPurpose,
    /// `None`: any issuer is accepted, because [`TlsRules::ca_required`] is off.
    authorities: Option<Authorities>,
    revocations: Vec<RevocationList>,
    rules: TlsRules,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub(super) fn new(
        purpose: TlsPurpose,
        ca: Option<&PemFile>,
        revocations: Option<&PemFile>,
        rules: &TlsRules,
    ) -> Result<Self, TlsError> {
        let authorities = ca.map(Authorities::read).transpose()?;
        let trusted = authorities.as_ref().map_or(&[][..], |known| &known.certificates);
        let revocations = revocations
            .map(|file| file.revocation_lists(trusted))
            .transpose()?;
        Ok(Self {
            purpose,
            authorities,
            revocations: revocations.unwrap_or_default(),
            rules: rules.clone(),
            algorithms: provider().signature_verification_algorithms,
        })
    }

    /// Checks a certificate for one use.
    pub(super) fn check(
        &self,
        side: Side,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        if let Some(Authorities {
            certificates,
            roots,
            clients,
        }) = &self.authorities
        {
            let signed = match side {
                Side::Client => clients.verify_client_cert(own, between, now).map(drop),
                Side::Server => {
                    let parsed = ParsedCertificate::try_from(own)?;
                    verify_server_cert_signed_by_trust_anchor(
                        &parsed,
                        roots,
                        between,
                        now,
                        self.algorithms.all,
                    )
                }
            };
            if let Err(error) = signed
                && !is_excused(certificates, &error, own)
            {
                return Err(error);
            }
        }
        let is_revoked = |one: &[u8]| self.revocations.iter().any(|list| list.revokes(one));
        if is_revoked(own) || between.iter().any(|one| is_revoked(one)) {
            return Err(CertificateError::Revoked.into());
        }
        let facts = CertificateFacts::read(own).map_err(refusal)?;
        match self.purpose {
            TlsPurpose::Peers => self.rules.check_peer(&facts).map_err(refusal),
            TlsPurpose::Clients(_) => self.rules.check_client(&facts).map_err(refusal),
        }
    }
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        let authorities = self.authorities.as_ref();
        authorities
            .map(|known| known.clients.root_hint_subjects())
            .unwrap_or_default()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(Side::Client, end_entity, intermediates, now)?;
        // Without a node in it, only its use for servers tells the certificate of a peer from that of a client.
        if self.purpose == TlsPurpose::Peers
            && !self.rules.node_ids
            && self.rules.outgoing_certificate.is_none()
        {
            self.check(Side::Server, end_entity, intermediates, now)?;
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(Side::Server, end_entity, intermediates, now)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Requires every client to present a certificate that one of these authorities has signed.
pub(super) fn required_clients(
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, String> {
    WebPkiClientVerifier::builder_with_provider(roots, provider)
        .build()
        .map_err(|error| error.to_string())
}
