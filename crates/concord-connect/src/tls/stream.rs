//! TLS handshakes, and the resulting streams.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier as _;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::certificate::CertificateFacts;
use super::{Tls, TlsError, reasons};
use crate::tls::limits::{EXPIRY_CHECK_INTERVAL, PARTING_BYTES_MAX, PARTING_TIMEOUT};

/// The listener's side of a connection.
pub type TlsServerStream<S> = tokio_rustls::server::TlsStream<S>;

/// The first byte of every TLS record of a handshake.
pub const HANDSHAKE_RECORD: u8 = 0x16;
/// The first byte of a TLS record that reports an error.
pub const ALERT_RECORD: u8 = 0x15;

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsFailure {
    /// The received bytes are not TLS.
    #[error("the other side does not use TLS, which this node requires")]
    NotTls,
    /// The other side ended the connection without a reason.
    #[error(
        "the other side closed the connection during the TLS handshake: it stopped, or it does not use TLS"
    )]
    Abandoned,
    /// The two sides have no common parameters, or one of them rejects the other's certificate.
    #[error("{}", words(.0).unwrap_or_else(|| .0.to_string()))]
    Refused(io::Error),
    /// The handshake took longer than this.
    #[error("no TLS handshake within {} ms", .0.as_millis())]
    Timeout(Duration),
    /// The names in the other side's certificate are unusable.
    #[error(transparent)]
    Certificate(#[from] super::UnfitCertificate),
    /// The other side's certificate is not valid for its address.
    #[error("the other side's certificate is for [{}], and not for its address {address}", hosts.join(", "))]
    Address {
        /// The host name or IP address of the other side.
        address: String,
        /// The hosts in the certificate.
        hosts: Vec<String>,
    },
    /// This side has no TLS configuration for outgoing connections.
    #[error(transparent)]
    Setup(#[from] TlsError),
}

/// Returns the TLS error that caused an error, if there is one.
fn cause_of<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if let Some(found) = error.downcast_ref() {
            return Some(found);
        }
        // The `source` of an I/O error skips the error that it wraps.
        let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        if let Some(found) = inner.and_then(|inner| cause_of(inner)) {
            return Some(found);
        }
        cause = error.source();
    }
    None
}

/// Describes the TLS error that caused an error of another library, if there is one.
pub fn words(error: &(dyn Error + 'static)) -> Option<String> {
    cause_of(error).map(words_of)
}

/// Whether the other side rejected the handshake. Nothing that was sent can then have had an effect.
pub fn is_refused(error: &(dyn Error + 'static)) -> bool {
    use rustls::AlertDescription as Alert;
    matches!(
        cause_of(error),
        Some(rustls::Error::AlertReceived(
            Alert::CertificateRequired
                | Alert::BadCertificate
                | Alert::UnsupportedCertificate
                | Alert::CertificateExpired
                | Alert::CertificateUnknown
                | Alert::CertificateRevoked
                | Alert::UnknownCA
                | Alert::DecryptError
                | Alert::AccessDenied
        ))
    )
}

/// Returns the library's message, with an explanation for certificates.
fn words_of(error: &rustls::Error) -> String {
    use rustls::{Error, InvalidMessage};
    if let Error::NoApplicationProtocol
    | Error::AlertReceived(rustls::AlertDescription::NoApplicationProtocol) = error
    {
        return "the other side speaks another protocol, as a client port or a member of etcd does. etcd and Concord \
                cannot share a cluster"
            .to_owned();
    }
    if let Error::AlertReceived(rustls::AlertDescription::HandshakeFailure) = error {
        return "the other side refused the TLS handshake (HandshakeFailure); its log says why. Its certificate may have \
                an unsupported key, such as P-521".to_owned();
    }
    if let Error::AlertReceived(alert) = error {
        return format!("the other side refused the TLS handshake ({alert:?}); its log says why");
    }
    if let Some(reason) = reasons::of_certificate(error) {
        return format!("the other side's {reason}");
    }
    if *error == Error::InvalidMessage(InvalidMessage::InvalidContentType) {
        return "the other side does not use TLS".to_owned();
    }
    if *error == Error::NoCertificatesPresented {
        return "the other side has no certificate. Clients also send none if theirs is from another authority, or has an \
                unsupported key such as P-521".to_owned();
    }
    error.to_string()
}

impl From<io::Error> for TlsFailure {
    fn from(error: io::Error) -> Self {
        if is_peers_end(&error) {
            return Self::Abandoned;
        }
        match error
            .get_ref()
            .and_then(|inner| inner.downcast_ref::<rustls::Error>())
        {
            Some(rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType)) => Self::NotTls,
            _ => Self::Refused(error),
        }
    }
}

impl Tls {
    /// Performs the handshake of a listener on a new connection. Also returns the facts of the other side's
    /// certificate, if one was required.
    ///
    /// # Errors
    ///
    /// [`TlsFailure`]. The connection is then closed.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        limit: Duration,
    ) -> Result<(TlsServerStream<S>, Option<CertificateFacts>), TlsFailure> {
        let acceptor = TlsAcceptor::from(Arc::clone(&self.loaded().server));
        let stream = match tokio::time::timeout(limit, acceptor.accept(stream).into_fallible()).await {
            Ok(Ok(stream)) => stream,
            Ok(Err((error, stream))) => {
                part(stream).await;
                return Err(error.into());
            }
            Err(_) => return Err(TlsFailure::Timeout(limit)),
        };
        let facts = facts_of(stream.get_ref().1.peer_certificates())?;
        Ok((stream, facts))
    }

    /// Returns a future that ends, with the reason, when a new handshake with the certificate of this client would fail:
    /// it has expired or is revoked, or a reload has removed its authority. `None`: the client has shown no certificate.
    pub fn until_refused<S>(
        self: &Arc<Self>,
        stream: &TlsServerStream<S>,
    ) -> Option<impl Future<Output = String> + Send + use<S>> {
        let chain = stream.get_ref().1.peer_certificates()?.to_vec();
        Some(Arc::clone(self).refusal(chain))
    }

    pub(super) async fn refusal(self: Arc<Self>, chain: Vec<CertificateDer<'static>>) -> String {
        let mut reloads = self.reloads.subscribe();
        loop {
            let now = UnixTime::now();
            // The first check finds a reload that has happened since the handshake began.
            if let Some((own, between)) = chain.split_first()
                && let Err(error) = self.loaded().verifier.verify_client_cert(own, between, now)
            {
                return words_of(&error);
            }
            let facts = chain
                .iter()
                .filter_map(|one| CertificateFacts::read_issuer(one).ok());
            let ends = facts.filter_map(|facts| u64::try_from(facts.not_after).ok());
            let end = ends.filter(|end| *end >= now.as_secs()).min().unwrap_or(u64::MAX);
            while let Some(left) = end.checked_sub(UnixTime::now().as_secs()) {
                let pause = Duration::from_secs(left.saturating_add(1)).min(EXPIRY_CHECK_INTERVAL);
                if tokio::time::timeout(pause, reloads.changed()).await.is_ok() {
                    break;
                }
            }
        }
    }

    /// Performs the handshake of an outgoing connection. Also returns the facts of the other side's certificate.
    ///
    /// # Errors
    ///
    /// If there are no trusted authorities, or the handshake fails or takes longer than `limit`.
    pub async fn connect(
        &self,
        stream: TcpStream,
        limit: Duration,
    ) -> Result<
        (
            tokio_rustls::client::TlsStream<TcpStream>,
            Option<CertificateFacts>,
        ),
        TlsFailure,
    > {
        let loaded = self.loaded();
        let client = loaded.client.as_ref().ok_or(TlsError::NoAuthority)?;
        let connector = TlsConnector::from(Arc::clone(client));
        // This name is neither sent nor checked: see `verify`.
        let nobody = ServerName::IpAddress(std::net::Ipv4Addr::UNSPECIFIED.into());
        let stream = tokio::time::timeout(limit, connector.connect(nobody, stream))
            .await
            .map_err(|_| TlsFailure::Timeout(limit))??;
        let facts = facts_of(stream.get_ref().1.peer_certificates())?;
        Ok((stream, facts))
    }
}

/// Closes a connection in such a way that the other side can read the reason. If a socket is closed with unread data,
/// the connection is reset, and the last sent data is lost.
async fn part<S: AsyncRead + AsyncWrite + Unpin>(mut stream: S) {
    let leave = async {
        stream.shutdown().await?;
        let mut rest = [0; 1024];
        let mut left = PARTING_BYTES_MAX;
        while left > 0 {
            match stream.read(&mut rest).await? {
                0 => break,
                count => left = left.saturating_sub(count),
            }
        }
        io::Result::Ok(())
    };
    // After the timeout, the connection is dropped in any case.
    let _ = tokio::time::timeout(PARTING_TIMEOUT, leave).await;
}

fn facts_of(chain: Option<&[CertificateDer<'_>]>) -> Result<Option<CertificateFacts>, TlsFailure> {
    let Some(certificate) = chain.and_then(<[_]>::first) else {
        return Ok(None);
    };
    Ok(Some(CertificateFacts::read(certificate)?))
}

/// Whether an error means that the peer or its operating system has closed the connection.
pub fn is_peers_end(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(
        error.kind(),
        BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof
    )
}
