//! Lets each handshake of a client use the present content of its files, so that it outlives its certificates.
//!
//! The files are small, and a handshake is rare, so they are read within it. While they are unusable, as between the writes
//! of a certificate and of its key, the last usable content applies.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use concord_input::path::make_absolute;
use parking_lot::Mutex;
use rustls::client::ResolvesClientCert;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{DigitallySignedStruct, Error, SignatureScheme};

use super::files::{PemFile, TlsError};
use super::policy::{self, Identity, Origin};
use super::with_cause;
use crate::tls::log_window::LogWindow;

type Read<T, const FILES: usize> = fn(&[PathBuf; FILES]) -> Result<Arc<T>, TlsError>;

/// What some files contain.
struct Renewed<T: ?Sized, const FILES: usize> {
    paths: [PathBuf; FILES],
    read: Read<T, FILES>,
    last: Mutex<Arc<T>>,
    lines: LogWindow,
}

impl<T: ?Sized, const FILES: usize> Renewed<T, FILES> {
    fn open(paths: [&Path; FILES], read: Read<T, FILES>) -> Result<Self, TlsError> {
        let mut paths = paths.map(Path::to_owned);
        let last = Mutex::new(read(&paths)?);
        paths.iter_mut().for_each(make_absolute);
        Ok(Self {
            paths,
            read,
            last,
            lines: LogWindow::default(),
        })
    }

    fn present(&self) -> Arc<T> {
        // A pipe can be read only once.
        if self.paths.iter().all(|path| path.is_file()) {
            match (self.read)(&self.paths) {
                Ok(content) => *self.last.lock() = content,
                Err(error) => self.warn(&error),
            }
        }
        self.last()
    }

    fn last(&self) -> Arc<T> {
        Arc::clone(&self.last.lock())
    }

    fn warn(&self, error: &TlsError) {
        if self.lines.admit().is_some() {
            tracing::warn!(error = with_cause(error), "new certificates are not used");
        }
    }
}

impl<T: ?Sized, const FILES: usize> fmt::Debug for Renewed<T, FILES> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(&self.paths).finish()
    }
}

/// Returns the certificate of a client. Blocks.
pub(super) fn identity(certificate: &Path, key: &Path) -> Result<Arc<dyn ResolvesClientCert>, TlsError> {
    Ok(Arc::new(Renewed::open([certificate, key], read_identity)?))
}

fn read_identity([certificate, key]: &[PathBuf; 2]) -> Result<Arc<CertifiedKey>, TlsError> {
    let identity = Identity::new(&PemFile::read(certificate)?, &PemFile::read_private(key)?)?;
    policy::certified(identity, Origin { certificate, key })
}

impl ResolvesClientCert for Renewed<CertifiedKey, 2> {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.present())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Returns the check of servers against the authorities in a file. Blocks.
pub(super) fn authorities(path: &Path) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
    Ok(Arc::new(Renewed::open([path], read_authorities)?))
}

fn read_authorities([path]: &[PathBuf; 1]) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
    let file = PemFile::read(path)?;
    policy::authorities(&file)?;
    let trusted = file.certificates()?.into_iter().map(|(_, one)| one).collect();
    policy::named_servers(trusted, path)?.ok_or_else(|| TlsError::unfit(path, "there is no authority in it"))
}

impl ServerCertVerifier for Renewed<dyn ServerCertVerifier, 1> {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.present()
            .verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.last().verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.last().verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.last().supported_verify_schemes()
    }
}
