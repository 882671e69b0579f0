//! Reads certificates and keys from PEM files, with a size limit and with line numbers in errors.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use concord_input::limits::FILE_BYTES_MAX;
use concord_input::text;
use rustls::pki_types::pem::{PemObject as _, SectionKind};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

use super::revocation::RevocationList;
use crate::tls::limits::REVOCATIONS_BYTES_MAX;

/// Why TLS cannot be set up. Never contains a part of a key.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// A file is malformed.
    #[error("{}:{line}: {reason}", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The line of the error, counted from 1.
        line: usize,
        /// The error at that line.
        reason: String,
    },
    /// A file, or a combination of two files, is unusable.
    #[error("{}: {reason}", path.display())]
    Unfit {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
    /// Peers must be verified, but no authority is configured for this.
    #[error("there is no certificate authority to verify peers with")]
    NoAuthority,
}

impl TlsError {
    /// Returns the file that the error is about.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::Unreadable { path, .. } | Self::Malformed { path, .. } | Self::Unfit { path, .. } => {
                Some(path)
            }
            Self::NoAuthority => None,
        }
    }

    pub(super) fn unfit(path: &Path, reason: impl Into<String>) -> Self {
        Self::Unfit {
            path: path.to_owned(),
            reason: reason.into(),
        }
    }
}

const ENCRYPTED_KEY: &str = "the private key in it is encrypted, which is not supported: write it without a password, as `openssl pkey` does";

/// The header of a key with encryption in the format of RFC 1421.
const LEGACY_ENCRYPTED: &[u8] = b"Proc-Type: 4,ENCRYPTED";

/// A byte order mark, which stands inside a file if `cat` has joined several.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The first byte of a certificate, a key or a revocation list in DER.
const DER_SEQUENCE: u8 = 0x30;

/// The content of a PEM file.
#[derive(Debug)]
pub(super) struct PemFile {
    path: PathBuf,
    text: Zeroizing<Vec<u8>>,
}

/// A section that starts with `-----BEGIN`.
struct Section {
    kind: SectionKind,
    der: Vec<u8>,
    line: usize,
}

/// Returns where a section begins in a line: at its start, or directly after the end of another section. The second
/// case occurs if `cat` has joined two files, and the first one had no line feed at its end.
fn begin_in(line: &[u8]) -> Option<usize> {
    const BEGIN: &[u8] = b"-----BEGIN ";
    let begin = line.windows(BEGIN.len()).position(|bytes| bytes == BEGIN)?;
    let before = line.get(..begin)?;
    let is_end = before.starts_with(b"-----END ") && before.ends_with(b"-----");
    (before.is_empty() || before == BYTE_ORDER_MARK || is_end).then_some(begin)
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).any(|bytes| bytes == part)
}

impl PemFile {
    pub(super) fn read(path: &Path) -> Result<Self, TlsError> {
        Self::read_if(path, FILE_BYTES_MAX, |_| Ok(()))
    }

    pub(super) fn read_revocations(path: &Path) -> Result<Self, TlsError> {
        Self::read_if(path, REVOCATIONS_BYTES_MAX, |_| Ok(()))
    }

    /// Reads a file that must be private to its owner.
    pub(super) fn read_private(path: &Path) -> Result<Self, TlsError> {
        Self::read_if(path, FILE_BYTES_MAX, |file| check_is_private(path, file))
    }

    fn read_if(
        path: &Path,
        bytes_max: u64,
        check: impl Fn(&File) -> Result<(), TlsError>,
    ) -> Result<Self, TlsError> {
        let unreadable = |source| TlsError::Unreadable {
            path: path.to_owned(),
            source,
        };
        let file = File::open(path).map_err(unreadable)?;
        check(&file)?;
        let bytes = text::read_bytes_upto(file, bytes_max).map_err(|error| {
            match error.kind() == io::ErrorKind::FileTooLarge {
                true => TlsError::unfit(path, error.to_string()),
                false => unreadable(error),
            }
        })?;
        // The text between the sections may have any encoding.
        let converted = Zeroizing::new(text::converted(&bytes).into_owned());
        let text = match contains(&converted, b"-----BEGIN ") {
            true => converted,
            // A revocation list may be DER.
            false => Zeroizing::new(bytes.to_vec()),
        };
        Ok(Self {
            path: path.to_owned(),
            text,
        })
    }

    /// Returns a hash of the content, which reveals nothing about it.
    pub(super) fn digest(&self) -> [u8; 32] {
        Sha256::digest(self.text.as_slice()).into()
    }

    fn malformed(&self, line: usize, reason: impl Into<String>) -> TlsError {
        TlsError::Malformed {
            path: self.path.clone(),
            line,
            reason: reason.into(),
        }
    }

    /// Returns the error for a file that lacks what it should have. Its encoding may be the cause, unless it is DER.
    fn missing(&self, reason: &str) -> TlsError {
        let is_der = self.text.first() == Some(&DER_SEQUENCE);
        let utf8 = Zeroizing::new(text::converted(&self.text).into_owned());
        match text::checked(&utf8) {
            Err(cause) if !is_der => TlsError::unfit(&self.path, format!("{reason}: {cause}")),
            Ok(_) | Err(_) => TlsError::unfit(&self.path, reason),
        }
    }

    fn sections(&self) -> Result<Vec<Section>, TlsError> {
        let mut begins = Vec::new();
        let mut offset = 0;
        for (number, line) in self.text.split_inclusive(|byte| *byte == b'\n').enumerate() {
            begins.extend(begin_in(line).map(|begin| (offset + begin, number + 1)));
            offset += line.len();
        }
        let ends = begins.iter().skip(1).map(|(offset, _)| *offset).chain([offset]);
        let mut sections = Vec::new();
        for (&(begin, line), end) in begins.iter().zip(ends) {
            let text = self.text.get(begin..end).unwrap_or_default();
            match <(SectionKind, Vec<u8>)>::pem_slice_iter(text).next() {
                Some(Ok((kind, der))) => sections.push(Section { kind, der, line }),
                // A kind of section that is not needed here.
                None => {}
                Some(Err(_)) if contains(text, LEGACY_ENCRYPTED) => {
                    return Err(self.malformed(line, ENCRYPTED_KEY));
                }
                // The library's error quotes the file, which may contain a key.
                Some(Err(_)) => return Err(self.malformed(line, "this PEM section is damaged")),
            }
        }
        Ok(sections)
    }

    /// Returns all certificates with their lines. Fails if there is none.
    pub(super) fn certificates(&self) -> Result<Vec<(usize, CertificateDer<'static>)>, TlsError> {
        let certificates: Vec<_> = self
            .sections()?
            .into_iter()
            .filter(|section| section.kind == SectionKind::Certificate)
            .map(|section| (section.line, CertificateDer::from(section.der)))
            .collect();
        if certificates.is_empty() {
            return Err(self.missing("there is no PEM certificate in it"));
        }
        Ok(certificates)
    }

    /// Returns all revocation lists. The file may also be one list as DER.
    pub(super) fn revocation_lists(
        &self,
        authorities: &[CertificateDer<'_>],
    ) -> Result<Vec<RevocationList>, TlsError> {
        let sections = self.sections()?;
        let lists = sections.iter().filter(|section| section.kind == SectionKind::Crl);
        let mut lists: Vec<&[u8]> = lists.map(|section| section.der.as_slice()).collect();
        if lists.is_empty() {
            lists.push(&self.text);
        }
        let read = |der| RevocationList::read(der, authorities);
        let lists: Option<Vec<_>> = lists.into_iter().map(read).collect();
        let reason = "there is no valid revocation list in it: create one as `openssl ca -gencrl` does";
        lists.ok_or_else(|| self.missing(reason))
    }

    /// Returns the private key.
    pub(super) fn key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        let mut keys = self.sections()?.into_iter().filter_map(|section| {
            PrivateKeyDer::from_pem(section.kind, section.der).map(|key| (section.line, key))
        });
        let Some((_, key)) = keys.next() else {
            let encrypted = contains(&self.text, b"ENCRYPTED");
            return Err(self.missing(match encrypted {
                true => ENCRYPTED_KEY,
                false => "there is no PEM private key in it",
            }));
        };
        match keys.next() {
            Some((line, _)) => Err(self.malformed(line, "this is a second private key")),
            None => Ok(key),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn at(&self, line: usize, reason: impl Into<String>) -> TlsError {
        self.malformed(line, reason)
    }
}

/// Rejects a key that all users of the machine can read, or that users other than its owner can change. A group may
/// read it, because Kubernetes and service managers provide keys in this way.
fn check_is_private(path: &Path, file: &File) -> Result<(), TlsError> {
    const OTHERS: u32 = 0o007;
    const GROUP_CHANGES: u32 = 0o030;
    let metadata = file.metadata().map_err(|source| TlsError::Unreadable {
        path: path.to_owned(),
        source,
    })?;
    let Some(mode) = crate::os::mode_of(&metadata) else {
        return Ok(());
    };
    if mode & (OTHERS | GROUP_CHANGES) == 0 {
        return Ok(());
    }
    let reason = format!(
        "mode {mode:03o} gives others access to the private key: \
         `chmod 600` it, or 640 for a group"
    );
    Err(TlsError::unfit(path, reason))
}
