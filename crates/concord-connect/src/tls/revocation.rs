//! Decides whether a revocation list concerns a certificate. In doubt, it does.
//!
//! A serial number is unique only for its issuer, but tools do not copy the issuer's name exactly. Go's `CreateCRL`, which cfssl
//! calls, drops some parts, sorts the others, and encodes them anew. Not here: the encoding of lists (`certificate`).

use std::ops::Range;

use rustls::pki_types::CertificateDer;

use super::certificate::{
    RawPart, is_signed_by, is_signed_with, issuer_and_serial, raw_subject, revoked_serials, text_of,
};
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
    serials: Serials,
}

/// A set of serial numbers. They share one buffer, because a list can have several hundred thousand.
#[derive(Debug, Default)]
struct Serials {
    bytes: Vec<u8>,
    /// Sorted by the bytes that they stand for.
    ranges: Vec<Range<usize>>,
}

impl Serials {
    fn new(mut serials: Vec<&[u8]>) -> Self {
        serials.sort_unstable();
        let mut set = Self::default();
        set.ranges.reserve_exact(serials.len());
        for serial in serials {
            set.ranges.push(set.bytes.len()..set.bytes.len() + serial.len());
            set.bytes.extend_from_slice(serial);
        }
        set
    }

    fn contains(&self, serial: &[u8]) -> bool {
        let compare = |range: &Range<usize>| self.bytes.get(range.clone()).cmp(&Some(serial));
        self.ranges.binary_search_by(compare).is_ok()
    }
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
            serials: Serials::new(serials),
        })
    }

    fn revokes(&self, certificate: &[u8]) -> bool {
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

/// Returns whether one of the lists names a certificate.
pub(super) fn is_listed(lists: &[RevocationList], certificate: &[u8]) -> bool {
    lists.iter().any(|list| list.revokes(certificate))
}

/// Removes the authorities that a list names, and those that only such an authority has issued. Returns them.
///
/// A self-signed authority stays. No other authority vouches for it, and one that counts its serial numbers can share its own
/// with the first certificate that it has issued.
pub(super) fn take_revoked(
    authorities: &mut Vec<CertificateDer<'static>>,
    lists: &[RevocationList],
) -> Vec<CertificateDer<'static>> {
    let mut revoked: Vec<_> = authorities
        .extract_if(.., |one| is_listed(lists, one) && !is_self_signed(one))
        .collect();
    loop {
        let has_lost_its_issuers = |one: &CertificateDer<'_>| {
            revoked.iter().any(|issuer| has_issued(issuer, one))
                && !is_self_signed(one)
                && !authorities.iter().any(|issuer| has_issued(issuer, one))
        };
        match authorities.iter().position(has_lost_its_issuers) {
            Some(at) => revoked.push(authorities.remove(at)),
            None => return revoked,
        }
    }
}

/// Returns whether a certificate has the name of this authority as its issuer. Anyone can make such a certificate.
pub(super) fn names_as_issuer(certificate: &[u8], authority: &[u8]) -> bool {
    match (issuer_and_serial(certificate), raw_subject(authority)) {
        (Some((issuer, _)), Some(subject)) => name_of(&issuer) == name_of(&subject),
        (None, _) | (_, None) => false,
    }
}

/// Returns whether an authority has issued a certificate. The name alone decides if the algorithm of the signature is
/// unsupported, as with an old root that has signed itself with SHA-1. So both must be trusted or verified already.
pub(super) fn has_issued(authority: &[u8], certificate: &[u8]) -> bool {
    if !names_as_issuer(certificate, authority) {
        return false;
    }
    let algorithms = provider().signature_verification_algorithms.all;
    !is_signed_with(certificate, algorithms) || has_signed(authority, certificate)
}

pub(super) fn is_self_signed(certificate: &[u8]) -> bool {
    has_issued(certificate, certificate)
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
