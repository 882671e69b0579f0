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
use super::revocation::{
    RevocationList, has_issued, is_listed, is_self_signed, names_as_issuer, take_revoked,
};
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
    /// Those that are not revoked.
    certificates: Vec<CertificateDer<'static>>,
    revoked: Vec<CertificateDer<'static>>,
    /// The names of all. A client of a revoked one then still shows its certificate, and the log has the real reason.
    names: Vec<DistinguishedName>,
    roots: Arc<RootCertStore>,
    /// `None`: all authorities are revoked.
    clients: Option<Arc<dyn ClientCertVerifier>>,
}

impl Authorities {
    /// Returns the authorities of a file that the lists leave, and the lists.
    fn read(file: &PemFile, revocations: Option<&PemFile>) -> Result<(Self, Vec<RevocationList>), TlsError> {
        let (all, _) = authorities(file)?;
        let mut certificates: Vec<_> = file.certificates()?.into_iter().map(|(_, one)| one).collect();
        let lists = match revocations {
            Some(file) => file.revocation_lists(&certificates)?,
            None => Vec::new(),
        };
        let revoked = take_revoked(&mut certificates, &lists);
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        let roots = Arc::new(roots);
        let clients = (!roots.is_empty()).then(|| required_clients(Arc::clone(&roots), provider()));
        let clients = clients.transpose();
        let authorities = Self {
            certificates,
            revoked,
            names: all.subjects(),
            roots,
            clients: clients.map_err(|reason| TlsError::unfit(file.path(), reason))?,
        };
        Ok((authorities, lists))
    }

    /// Checks that one of them has issued a certificate for this use.
    fn check(
        &self,
        side: Side,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<(), Error> {
        let signed = match (side, &self.clients) {
            (_, None) => Err(CertificateError::UnknownIssuer.into()),
            (Side::Client, Some(clients)) => clients.verify_client_cert(own, between, now).map(drop),
            (Side::Server, Some(_)) => {
                let parsed = ParsedCertificate::try_from(own)?;
                verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, between, now, algorithms.all)
            }
        };
        let Err(error) = signed else { return Ok(()) };
        if is_excused(&self.certificates, &error, own) {
            return Ok(());
        }
        let is_of_revoked = |one: &CertificateDer<'_>| self.revoked.iter().any(|it| names_as_issuer(one, it));
        if error == CertificateError::UnknownIssuer.into()
            && (is_of_revoked(own) || between.iter().any(is_of_revoked))
        {
            return Err(CertificateError::Revoked.into());
        }
        Err(error)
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
        // Lists need authorities: see `TlsRules::check_without_authority`.
        let read = ca.map(|ca| Authorities::read(ca, revocations));
        let (authorities, revocations) = read.transpose()?.unzip();
        Ok(Self {
            purpose,
            authorities,
            revocations: revocations.unwrap_or_default(),
            rules: rules.clone(),
            algorithms: provider().signature_verification_algorithms,
        })
    }

    /// Returns whether the file has authorities, and the lists have revoked all of them.
    pub(super) fn has_revoked_all_authorities(&self) -> bool {
        let authorities = self.authorities.as_ref();
        authorities.is_some_and(|known| known.certificates.is_empty())
    }

    /// Returns whether a revocation list names this certificate itself.
    pub(super) fn is_listed(&self, certificate: &[u8]) -> bool {
        is_listed(&self.revocations, certificate)
    }

    /// Adds the intermediate authorities of the file that a verified chain descends from. Its holder need not send them.
    pub(super) fn complete(&self, chain: &mut Vec<CertificateDer<'static>>) {
        let Some(known) = &self.authorities else { return };
        let mut next = 0;
        while let Some(certificate) = chain.get(next) {
            let is_missing = |one: &&CertificateDer<'static>| {
                !chain.contains(one) && has_issued(one, certificate) && !is_self_signed(one)
            };
            let issuers: Vec<_> = known.certificates.iter().filter(is_missing).cloned().collect();
            chain.extend(issuers);
            next += 1;
        }
    }

    /// Checks a certificate for one use.
    pub(super) fn check(
        &self,
        side: Side,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        if let Some(authorities) = &self.authorities {
            authorities.check(side, own, between, now, self.algorithms)?;
        }
        if self.is_listed(own) || between.iter().any(|one| self.is_listed(one)) {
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
        authorities.map_or(&[], |known| &known.names)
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
