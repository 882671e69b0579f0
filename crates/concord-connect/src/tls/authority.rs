//! Reads what a program needs to sign certificates in the name of an authority, whichever tool has created it.

use std::path::Path;

use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer, alg_id};
use zeroize::Zeroizing;

use super::certificate::{self, OCTETS, SEQUENCE};
use super::files::{PemFile, TlsError};
use super::policy::{UNKNOWN_KEY, provider};

/// The first field of a key in PKCS #8: the integer 0.
const PKCS8_VERSION: &[u8] = &[0x02, 0x01, 0x00];

/// An authority with its private key.
#[non_exhaustive]
pub struct Authority {
    /// Its name, which a certificate must repeat exactly.
    pub subject: Vec<NamePart>,
    /// The identifier of its key. OpenSSL does not find the authority of a certificate that names another one.
    pub key_identifier: Option<Vec<u8>>,
    /// Its private key, as DER in PKCS #8.
    pub key: Zeroizing<Vec<u8>>,
}

/// A part of the name in a certificate, such as the organization.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NamePart {
    /// The object identifier of its meaning.
    pub id: Vec<u64>,
    /// The ASN.1 tag of its text: `UTF8String`, `PrintableString` or `IA5String`.
    pub tag: u8,
    /// Its text.
    pub text: String,
}

impl Authority {
    /// Reads the first certificate of a file, and its key in PKCS #8, PKCS #1 or SEC 1. Blocks.
    ///
    /// # Errors
    ///
    /// Those of [`super::check_key`], or if the name of the authority is not text.
    pub fn read(certificate: &Path, key: &Path) -> Result<Self, TlsError> {
        super::check_key(certificate, key)?;
        let first = PemFile::read(certificate)?.certificates()?.into_iter().next();
        let der = first.as_ref().map_or(&[][..], |(_, der)| der);
        let odd_name = || TlsError::unfit(certificate, "the name of the authority is not UTF-8 or ASCII");
        let private = PemFile::read_private(key)?.key()?;
        Ok(Self {
            subject: certificate::subject(der).ok_or_else(odd_name)?,
            key_identifier: certificate::key_identifier(der),
            key: pkcs8(&private).ok_or_else(|| TlsError::unfit(key, UNKNOWN_KEY))?,
        })
    }
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authority")
            .field("subject", &self.subject)
            .finish_non_exhaustive()
    }
}

/// Returns a key in PKCS #8, which is a key of the other formats behind the name of its algorithm (RFC 5208).
fn pkcs8(key: &PrivateKeyDer<'_>) -> Option<Zeroizing<Vec<u8>>> {
    if let PrivateKeyDer::Pkcs8(key) = key {
        return Some(Zeroizing::new(key.secret_pkcs8_der().to_vec()));
    }
    let inner = wrapped(OCTETS, &[key.secret_der()])?;
    [alg_id::RSA_ENCRYPTION, alg_id::ECDSA_P256, alg_id::ECDSA_P384]
        .iter()
        .find_map(|algorithm| {
            let algorithm = wrapped(SEQUENCE, &[algorithm.as_ref()])?;
            let whole = wrapped(SEQUENCE, &[PKCS8_VERSION, &algorithm, &inner])?;
            let tried = PrivatePkcs8KeyDer::from(whole.to_vec()).into();
            provider()
                .key_provider
                .load_private_key(tried)
                .is_ok()
                .then_some(whole)
        })
}

/// Returns a value of DER with this content.
fn wrapped(tag: u8, parts: &[&[u8]]) -> Option<Zeroizing<Vec<u8>>> {
    let length = u16::try_from(parts.iter().map(|part| part.len()).sum::<usize>()).ok()?;
    let mut value = Zeroizing::new(Vec::with_capacity(usize::from(length) + 4));
    match length.to_be_bytes() {
        [0, low @ 0..=0x7f] => value.extend([tag, low]),
        [0, low] => value.extend([tag, 0x81, low]),
        [high, low] => value.extend([tag, 0x82, high, low]),
    }
    value.extend(parts.iter().copied().flatten());
    Some(value)
}
