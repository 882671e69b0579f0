//! TLS for HTTP connections.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use concord_kv::config::{ConfigError, HttpConfig, TlsNames, open_tls};
use concord_net::tls::{CertificateFacts, Tls, TlsFailure, TlsPurpose, TlsServerStream};
use futures::future::{BoxFuture, FutureExt as _};
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};

use crate::accept::socket::Stream;

/// The TLS settings of all listeners for clients.
pub(crate) const TLS_SETTINGS: TlsNames = TlsNames {
    certificate: "http.tls.certificate",
    key: "http.tls.key",
    ca: "http.tls.client_ca",
    revocations: "http.tls.revocations",
};

/// The protocols that the node offers in the TLS handshake, the preferred one first.
const PROTOCOLS: &[&[u8]] = &[b"h2", b"http/1.1"];

/// The first byte of every TLS handshake record. No HTTP request starts with it.
const HANDSHAKE_RECORD: u8 = 0x16;
/// The number of bytes to read from a plaintext request, so that its client can read the response.
const PLAINTEXT_BYTES_MAX: usize = 64 << 10;
/// The time limit for that.
const PLAINTEXT_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads the certificates of a listener from their files. `None`: it uses no TLS. Blocks.
///
/// # Errors
///
/// Names the setting whose file is unusable.
pub fn certificates(http: &HttpConfig) -> Result<Option<Tls>, ConfigError> {
    let open = |files| {
        open_tls(
            TLS_SETTINGS,
            TlsPurpose::Clients(PROTOCOLS),
            files,
            &http.tls_rules,
        )
    };
    http.tls.as_ref().map(open).transpose()
}

/// The verified certificate of a client. If client certificates are required, it is in the extensions of each
/// request.
#[derive(Clone, Debug)]
pub struct ClientCertificate(Arc<CertificateFacts>);

impl ClientCertificate {
    /// Returns the common name of the client, if the certificate has exactly one. Returns `None` for the certificate
    /// of a node: a node must authenticate with a token.
    pub fn common_name(&self) -> Option<&str> {
        let name = self.0.common_name.as_deref();
        name.filter(|_| self.0.node_id.is_none())
    }
}

/// A TLS connection.
pub(crate) struct Secured {
    pub(crate) stream: TlsServerStream<BufReader<Box<dyn Stream>>>,
    pub(crate) client: Option<ClientCertificate>,
    /// Completes when the certificate of the client has expired or is revoked, or its authority was removed.
    pub(crate) refused: BoxFuture<'static, ()>,
}

/// Performs the TLS handshake within the time limit. `None`: the connection is closed and the reason was logged.
/// `refusal` is the JSON body of the response to a plaintext request.
pub(crate) async fn secure(
    tls: &Arc<Tls>,
    stream: Box<dyn Stream>,
    source: Option<IpAddr>,
    limit: Duration,
    (name, refusal): (&str, impl FnOnce() -> Vec<u8>),
) -> Option<Secured> {
    // The buffer keeps the first byte. Longer reads bypass it.
    let mut stream = BufReader::with_capacity(1, stream);
    match tokio::time::timeout(limit, stream.fill_buf()).await {
        Ok(Ok([HANDSHAKE_RECORD])) => {}
        Ok(Ok([_])) => {
            tracing::debug!("{name} connection closed: the client does not use TLS");
            // If the client does not close the connection in time, drop it.
            let _ = tokio::time::timeout(PLAINTEXT_TIMEOUT, turn_away(stream, &refusal())).await;
            return None;
        }
        Ok(_) | Err(_) => return None,
    }
    match tls.accept(stream, limit).await {
        Ok((stream, facts)) => {
            let client = facts.map(|facts| ClientCertificate(Arc::new(facts)));
            if let Some(client) = &client {
                tracing::debug!(name = client.common_name(), "accepted a client certificate");
            }
            let refused = tls.until_refused(&stream);
            let tls = Arc::clone(tls);
            let refused = async move {
                let Some(refused) = refused else {
                    return std::future::pending().await;
                };
                let why = refused.await;
                if let Some(withheld) = tls.admit_line() {
                    let remote = source.map(tracing::field::display);
                    tracing::warn!(
                        remote,
                        why,
                        withheld,
                        "closed the connection of a client whose certificate is no longer accepted"
                    );
                }
            }
            .boxed();
            Some(Secured {
                stream,
                client,
                refused,
            })
        }
        // Log the reason for the operator. The client receives only a TLS alert.
        Err(error @ (TlsFailure::Refused(_) | TlsFailure::Certificate(_))) => {
            if let Some(withheld) = tls.admit_reason(&error.to_string()) {
                let remote = source.map(tracing::field::display);
                tracing::warn!(remote, why = %error, withheld, "rejected a client in the TLS handshake");
            }
            None
        }
        Err(error) => {
            tracing::debug!(%error, "{name} connection closed during the TLS handshake");
            None
        }
    }
}

/// Answers a plaintext request with a plaintext error. Ignores the content of the request.
async fn turn_away(mut stream: impl AsyncRead + AsyncWrite + Unpin, body: &[u8]) -> io::Result<()> {
    let head = format!(
        "HTTP/1.1 400 Bad Request\r\ncontent-type: application/json\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes()).await?;
    stream.write_all(body).await?;
    stream.shutdown().await?;
    // Closing a socket with unread data resets the connection, and the client would lose the response.
    let mut rest = [0; 4096];
    let mut left = PLAINTEXT_BYTES_MAX;
    while left > 0 {
        match stream.read(&mut rest).await? {
            0 => break,
            count => left = left.saturating_sub(count),
        }
    }
    Ok(())
}
