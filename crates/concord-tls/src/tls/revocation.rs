//! Decides whether a revocation list concerns a certificate. In doubt, it does.
//!
//! A serial number is unique only for its issuer, but tools do not copy the issuer's name exactly. Go's `CreateCRL`, which cfssl
//! calls, drops some parts, sorts the others, and encodes them anew. Not here: the encoding of lists (`certificate`).

use std::collections::BTreeSet;

use rustls::pki_types::CertificateDer;

use super::certificate::{RawPart, is_signed_by, issuer_and_serial, raw_subject, revoked_serials, text_of};
use super::policy::provider;

/// A serial number of this many bytes is random, so two authorities with similar names do not share it.
const RANDOM_SERIAL_BYTES: usize = 8;

/// One revocation list.
#[derive(Debug)]
pub(super) struct RevocationList {
    issuer: Vec<Part>,
    /// The trusted authority that has the exact name `issuer`, and has signed the list. Short serial numbers then concern no
    /// authority with another name and another key.
    signer: Option<CertificateDer<'static>>,
    serials: BTreeSet<Vec<u8>>,
}

/// A part of a name, such as `O=Shop`.
#[derive(Debug, PartialEq, Eq)]
struct Part {
    id: Vec<u8>,
    value: Value,
}

#[derive(Debug, PartialEq, Eq)]
enum Value {
    /// In lower case, with single spaces.
    Text(String),
    Undecodable(Vec<u8>),
}

impl RevocationList {
    /// Returns `None` if the list is malformed. `authorities` must come from the operator: with the certificates that a client
    /// sends, that client could direct a list away from itself.
    pub(super) fn read(der: &[u8], authorities: &[CertificateDer<'_>]) -> Option<Self> {
        let (issuer, serials) = revoked_serials(der)?;
        let issuer = name_of(&issuer);
        let signer = authorities.iter().find(|authority| {
            raw_subject(authority).is_some_and(|subject| name_of(&subject) == issuer)
                && has_signed(authority, der)
        });
        Some(Self {
            signer: signer.map(|signer| signer.clone().into_owned()),
            issuer,
            serials: serials.into_iter().map(<[u8]>::to_vec).collect(),
        })
    }

    pub(super) fn revokes(&self, certificate: &[u8]) -> bool {
        let Some((issuer, serial)) = issuer_and_serial(certificate) else {
            return false;
        };
        if !self.serials.contains(serial) {
            return false;
        }
        let issuer = name_of(&issuer);
        if issuer == self.issuer {
            return true;
        }
        if !(self.issuer.iter()).all(|part| issuer.iter().any(|other| part.may_be(other))) {
            return false;
        }
        // The rewritten name may be the exact name of the issuer's successor. cfssl renews an authority with the same key.
        match &self.signer {
            Some(signer) if serial.len() < RANDOM_SERIAL_BYTES => has_signed(signer, certificate),
            Some(_) | None => true,
        }
    }
}

fn has_signed(authority: &[u8], der: &[u8]) -> bool {
    is_signed_by(der, authority, provider().signature_verification_algorithms.all)
}

impl Part {
    fn may_be(&self, other: &Self) -> bool {
        let is_undecodable = |part: &Self| matches!(part.value, Value::Undecodable(_));
        self.id == other.id && (self.value == other.value || is_undecodable(self) || is_undecodable(other))
    }
}

fn name_of(parts: &[RawPart<'_>]) -> Vec<Part> {
    let part = |&(id, tag, bytes): &RawPart<'_>| {
        let value = match text_of(tag, bytes) {
            Some(text) => Value::Text(Vec::from_iter(text.split_whitespace()).join(" ").to_lowercase()),
            None => Value::Undecodable(bytes.to_vec()),
        };
        Part {
            id: id.to_vec(),
            value,
        }
    };
    parts.iter().map(part).collect()
}
