//! Accepts a certificate that is itself among the trusted authorities, such as the one that `openssl req -x509` makes.
//!
//! webpki rejects the certificate of an authority in the place of a server or client. To accept it gives nobody more
//! rights: whoever has its key can sign any other certificate.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{DigitallySignedStruct, Error, SignatureScheme};

use super::reasons::webpki_error;

/// The checks of `inner`, with an exception for the trusted certificates.
#[derive(Debug)]
pub(super) struct OrTrusted {
    pub(super) trusted: Vec<CertificateDer<'static>>,
    pub(super) inner: Arc<dyn ServerCertVerifier>,
}

/// Whether the exception applies. webpki reports this error only for a certificate that is valid at this time.
pub(super) fn is_excused(
    trusted: &[CertificateDer<'static>],
    error: &Error,
    certificate: &CertificateDer<'_>,
) -> bool {
    webpki_error(error) == Some(&webpki::Error::CaUsedAsEndEntity) && trusted.contains(certificate)
}

impl ServerCertVerifier for OrTrusted {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self
            .inner
            .verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
        {
            Err(error) if is_excused(&self.trusted, &error, end_entity) => {
                verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
                Ok(ServerCertVerified::assertion())
            }
            outcome => outcome,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}
