//! The facts of a certificate: its names and its validity.
//!
//! Reads only certificates with a verified chain, or files of the operator. `verify` decides whether to trust a
//! certificate. webpki reads the names of nodes, and this module reads the rest.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use concord_core::calendar::days_from_epoch;
use concord_core::ids::NodeId;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm};

use super::authority::NamePart;
use crate::tls::limits::CERTIFICATE_WARNING_DAYS;

const DAY_SECONDS: i64 = 86_400;

/// The prefix of a node's name in a certificate, before the node id.
pub const NODE_URI: &str = "concord://node/";
/// The prefix of a cluster's name in a certificate, before the cluster id with 32 hexadecimal digits.
pub const CLUSTER_URI: &str = "concord://cluster/";

/// The facts of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateFacts {
    /// The common name, if there is exactly one and it is printable.
    pub common_name: Option<String>,
    /// The node that the certificate is for. `None`: it is not valid for a node.
    pub node_id: Option<NodeId>,
    /// The cluster of the node, if the certificate names one.
    pub cluster_id: Option<u128>,
    /// The host names and addresses for which clients accept the certificate.
    pub hosts: Vec<String>,
    /// The start of its validity, in seconds since the Unix epoch.
    pub not_before: i64,
    /// The end of its validity, in seconds since the Unix epoch.
    pub not_after: i64,
}

/// The certificate is unreadable, or its names are ambiguous.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UnfitCertificate(pub(crate) &'static str);

impl CertificateFacts {
    /// Reads the certificate of a client, server or node.
    ///
    /// # Errors
    ///
    /// If it is malformed, or names several nodes or clusters.
    pub fn read(der: &CertificateDer<'_>) -> Result<Self, UnfitCertificate> {
        let mut facts = Self::read_issuer(der)?;
        let certificate = webpki::EndEntityCert::try_from(der).map_err(|error| {
            UnfitCertificate(if error == webpki::Error::UnsupportedCertVersion {
                "certificate has X.509 version 1: create one with extensions, which has version 3"
            } else {
                "certificate is malformed"
            })
        })?;
        for uri in certificate.valid_uri_names() {
            if let Some(id) = uri.strip_prefix(NODE_URI) {
                let id =
                    decimal(id).ok_or(UnfitCertificate("certificate names a node with an invalid id"))?;
                if facts.node_id.replace(NodeId::new(id)).is_some() {
                    return Err(UnfitCertificate("certificate names several nodes"));
                }
            } else if let Some(id) = uri.strip_prefix(CLUSTER_URI) {
                let id = hexadecimal(id)
                    .ok_or(UnfitCertificate("certificate names a cluster with an invalid id"))?;
                if facts.cluster_id.replace(id).is_some() {
                    return Err(UnfitCertificate("certificate names several clusters"));
                }
            }
        }
        Ok(facts)
    }

    /// Reads the certificate of an authority, which has no names of nodes.
    ///
    /// # Errors
    ///
    /// If it is malformed.
    pub(crate) fn read_issuer(der: &CertificateDer<'_>) -> Result<Self, UnfitCertificate> {
        read_outline(der).ok_or(UnfitCertificate("certificate is malformed"))
    }

    /// Returns whether an alternative name stands for this host name or IP address. A `*` stands for one label.
    pub fn names_host(&self, host: &str) -> bool {
        if let Ok(address) = host.trim_matches(['[', ']']).parse::<IpAddr>() {
            return self.hosts.contains(&address.to_canonical().to_string());
        }
        let host = host.trim_end_matches('.');
        self.hosts.iter().any(
            |pattern| match (pattern.strip_prefix("*."), host.split_once('.')) {
                (Some(domain), Some((_, rest))) => domain.eq_ignore_ascii_case(rest),
                _ => pattern.eq_ignore_ascii_case(host),
            },
        )
    }

    /// Returns the number of days until the certificate expires; negative if it has expired.
    pub fn days_left(&self, now: SystemTime) -> i64 {
        self.seconds_left(now).div_euclid(DAY_SECONDS)
    }

    /// Returns whether its renewal is overdue. A short-lived certificate is not renewed before the last third of its life.
    pub(super) fn expires_soon(&self, now: SystemTime) -> bool {
        let life_seconds = self.not_after.saturating_sub(self.not_before);
        self.seconds_left(now) < (CERTIFICATE_WARNING_DAYS * DAY_SECONDS).min(life_seconds / 3)
    }

    fn seconds_left(&self, now: SystemTime) -> i64 {
        let now = now
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or(Duration::ZERO)
            .as_secs();
        self.not_after
            .saturating_sub(i64::try_from(now).unwrap_or(i64::MAX))
    }
}

/// Parses an id in the only accepted form: no sign, no leading zero, and not 0. Two different texts therefore never
/// name the same node.
fn decimal(text: &str) -> Option<u64> {
    let id: u64 = text.parse().ok()?;
    (id != 0 && id.to_string() == text).then_some(id)
}

fn hexadecimal(text: &str) -> Option<u128> {
    let id = u128::from_str_radix(text, 16).ok()?;
    (format!("{id:032x}") == text).then_some(id)
}

const INTEGER: u8 = 0x02;
const BITS: u8 = 0x03;
const OID: u8 = 0x06;
const UTF8: u8 = 0x0c;
const PRINTABLE: u8 = 0x13;
const TELETEX: u8 = 0x14;
const IA5: u8 = 0x16;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const BMP: u8 = 0x1e;
pub(super) const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const VERSION: u8 = 0xa0;
pub(super) const OCTETS: u8 = 0x04;
const EXTENSIONS: u8 = 0xa3;
const DNS_NAME: u8 = 0x82;
const IP_ADDRESS: u8 = 0x87;
/// The object identifier 2.5.29.17.
const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 0x11];
/// The object identifier 2.5.29.14.
const KEY_IDENTIFIER: &[u8] = &[0x55, 0x1d, 0x0e];
/// The object identifier 2.5.4.3.
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];

/// The fields of a certificate that this module reads; see RFC 5280, section 4.1.
struct Fields<'a> {
    serial: &'a [u8],
    issuer: &'a [u8],
    validity: &'a [u8],
    subject: &'a [u8],
    /// All fields after the subject.
    rest: &'a [u8],
}

fn fields(mut der: &[u8]) -> Option<Fields<'_>> {
    let mut certificate = take(&mut der, SEQUENCE)?;
    let mut body = take(&mut certificate, SEQUENCE)?;
    if body.first() == Some(&VERSION) {
        take(&mut body, VERSION)?;
    }
    let serial = take(&mut body, INTEGER)?;
    take(&mut body, SEQUENCE)?;
    Some(Fields {
        serial,
        issuer: take(&mut body, SEQUENCE)?,
        validity: take(&mut body, SEQUENCE)?,
        subject: take(&mut body, SEQUENCE)?,
        rest: body,
    })
}

/// Returns the issuer's name and the serial number, which together name one certificate.
pub(super) fn issuer_and_serial(der: &[u8]) -> Option<(Vec<RawPart<'_>>, &[u8])> {
    let fields = fields(der)?;
    Some((name_parts(fields.issuer)?, fields.serial))
}

/// Returns the parts of the subject as they are encoded.
pub(super) fn raw_subject(der: &[u8]) -> Option<Vec<RawPart<'_>>> {
    name_parts(fields(der)?.subject)
}

/// Returns the issuer's name and the serial numbers of a revocation list; see RFC 5280, section 5.1. The verifier of rustls
/// cannot do this work: it rejects lists of version 1, which `openssl ca -gencrl` writes unless it has a file for their numbers.
pub(super) fn revoked_serials(mut der: &[u8]) -> Option<(Vec<RawPart<'_>>, Vec<&[u8]>)> {
    let mut list = take(&mut der, SEQUENCE).filter(|_| der.is_empty())?;
    let mut body = take(&mut list, SEQUENCE)?;
    if body.first() == Some(&INTEGER) {
        take(&mut body, INTEGER)?;
    }
    // The algorithm, the issuer, and the times of this and the next update.
    take(&mut body, SEQUENCE)?;
    let issuer = take(&mut body, SEQUENCE)?;
    take_time(&mut body)?;
    if matches!(body.first(), Some(&(UTC_TIME | GENERALIZED_TIME))) {
        take_time(&mut body)?;
    }
    let mut serials = Vec::new();
    if body.first() == Some(&SEQUENCE) {
        let mut entries = take(&mut body, SEQUENCE)?;
        while !entries.is_empty() {
            serials.push(take(&mut take(&mut entries, SEQUENCE)?, INTEGER)?);
        }
    }
    Some((name_parts(issuer)?, serials))
}

/// Returns whether the key of this authority has signed a certificate or a revocation list, with one of these algorithms.
pub(super) fn is_signed_by(
    der: &[u8],
    authority: &[u8],
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    let (Some((message, signature)), Some(key)) = (signed_part(der), public_key(authority)) else {
        return false;
    };
    algorithms.iter().any(|algorithm| {
        *algorithm.public_key_alg_id() == *key.algorithm
            && *algorithm.signature_alg_id() == *signature.algorithm
            && algorithm
                .verify_signature(key.bits, message, signature.bits)
                .is_ok()
    })
}

/// Returns whether a certificate is signed with one of these algorithms.
pub(super) fn is_signed_with(der: &[u8], algorithms: &[&dyn SignatureVerificationAlgorithm]) -> bool {
    let Some((_, signature)) = signed_part(der) else {
        return false;
    };
    algorithms
        .iter()
        .any(|algorithm| *algorithm.signature_alg_id() == *signature.algorithm)
}

/// A public key or a signature.
struct AlgorithmAndBits<'a> {
    algorithm: &'a [u8],
    bits: &'a [u8],
}

fn algorithm_and_bits(mut rest: &[u8]) -> Option<AlgorithmAndBits<'_>> {
    Some(AlgorithmAndBits {
        algorithm: take(&mut rest, SEQUENCE)?,
        // The first byte is the number of unused bits.
        bits: take(&mut rest, BITS)?.strip_prefix(&[0])?,
    })
}

/// Returns the bytes that are signed in a certificate or a revocation list, and their signature.
fn signed_part(mut der: &[u8]) -> Option<(&[u8], AlgorithmAndBits<'_>)> {
    let whole = take(&mut der, SEQUENCE)?;
    let mut rest = whole;
    take(&mut rest, SEQUENCE)?;
    Some((whole.get(..whole.len() - rest.len())?, algorithm_and_bits(rest)?))
}

fn public_key(der: &[u8]) -> Option<AlgorithmAndBits<'_>> {
    algorithm_and_bits(take(&mut fields(der)?.rest, SEQUENCE)?)
}

/// Returns the text of a part of a name, unless its encoding is unknown or ambiguous.
pub(super) fn text_of(tag: u8, value: &[u8]) -> Option<String> {
    match tag {
        UTF8 => str::from_utf8(value).ok().map(str::to_owned),
        // Tools disagree about the other bytes of these types.
        PRINTABLE | IA5 | TELETEX if value.is_ascii() => str::from_utf8(value).ok().map(str::to_owned),
        BMP => {
            let (units, []) = value.as_chunks() else {
                return None;
            };
            let units = units.iter().copied().map(u16::from_be_bytes);
            char::decode_utf16(units).collect::<Result<_, _>>().ok()
        }
        _ => None,
    }
}

/// Reads the validity, the common name and the hosts.
fn read_outline(der: &[u8]) -> Option<CertificateFacts> {
    let mut fields = fields(der)?;
    Some(CertificateFacts {
        common_name: common_name(fields.subject)?,
        node_id: None,
        cluster_id: None,
        hosts: hosts(fields.rest).unwrap_or_default(),
        not_before: take_time(&mut fields.validity)?,
        not_after: take_time(&mut fields.validity)?,
    })
}

/// Returns the parts of the subject, if all of them are text.
pub(super) fn subject(der: &[u8]) -> Option<Vec<NamePart>> {
    let part = |(id, tag, value): (&[u8], u8, &[u8])| {
        let text = str::from_utf8(value)
            .ok()
            .filter(|_| matches!(tag, UTF8 | PRINTABLE | IA5))?;
        Some(NamePart {
            id: object_id(id)?,
            tag,
            text: text.to_owned(),
        })
    };
    name_parts(fields(der)?.subject)?.into_iter().map(part).collect()
}

/// Returns the numbers of an object identifier. Each has seven bits in a byte, and the first two share their bytes.
fn object_id(bytes: &[u8]) -> Option<Vec<u64>> {
    let number = |bytes: &[u8]| {
        bytes
            .iter()
            .fold(0, |number, byte| number << 7 | u64::from(byte & 0x7f))
    };
    let mut numbers = bytes.split_inclusive(|byte| *byte < 0x80).map(number);
    let both = numbers.next()?;
    let first = (both / 40).min(2);
    Some([first, both - first * 40].into_iter().chain(numbers).collect())
}

/// Returns the identifier of the certificate's key, if it has one.
pub(super) fn key_identifier(der: &[u8]) -> Option<Vec<u8>> {
    let mut value = extension(fields(der)?.rest, KEY_IDENTIFIER)?;
    take(&mut value, OCTETS).map(<[u8]>::to_vec)
}

/// Returns the value of an extension, from the fields after the subject.
fn extension<'a>(mut rest: &'a [u8], id: &[u8]) -> Option<&'a [u8]> {
    let mut field = take_next(&mut rest, EXTENSIONS)?;
    let mut extensions = take(&mut field, SEQUENCE)?;
    loop {
        let mut extension = take(&mut extensions, SEQUENCE)?;
        if take(&mut extension, OID)? == id {
            // An optional field before the value says whether the extension is critical.
            return take_next(&mut extension, OCTETS);
        }
    }
}

/// Returns the host names and addresses among the alternative names, in the fields after the subject.
fn hosts(rest: &[u8]) -> Option<Vec<String>> {
    let mut names = take(&mut extension(rest, ALTERNATIVE_NAMES)?, SEQUENCE)?;
    let mut hosts = Vec::new();
    while !names.is_empty() {
        let (tag, value) = take_any(&mut names)?;
        hosts.extend(host(tag, value));
    }
    Some(hosts)
}

fn host(tag: u8, value: &[u8]) -> Option<String> {
    match tag {
        DNS_NAME => {
            let name = str::from_utf8(value).ok()?;
            (!name.contains(char::is_control)).then(|| name.to_owned())
        }
        IP_ADDRESS => match <[u8; 4]>::try_from(value) {
            Ok(address) => Some(IpAddr::from(address).to_string()),
            Err(_) => Some(IpAddr::from(<[u8; 16]>::try_from(value).ok()?).to_string()),
        },
        _ => None,
    }
}

/// Returns the common name. The outer `None` means a malformed subject, the inner one that there is no single printable
/// name.
fn common_name(subject: &[u8]) -> Option<Option<String>> {
    let parts = name_parts(subject)?.into_iter();
    let names: Vec<Option<&str>> = parts
        .filter(|(id, ..)| *id == COMMON_NAME)
        .map(|(_, tag, value)| {
            str::from_utf8(value)
                .ok()
                .filter(|_| matches!(tag, UTF8 | PRINTABLE | IA5))
        })
        .collect();
    let single = match names.as_slice() {
        [Some(name)] if !name.is_empty() && !name.contains(char::is_control) => Some((*name).to_owned()),
        _ => None,
    };
    Some(single)
}

/// The object identifier, the tag and the value of a part of a name.
pub(super) type RawPart<'a> = (&'a [u8], u8, &'a [u8]);

fn name_parts(mut name: &[u8]) -> Option<Vec<RawPart<'_>>> {
    let mut all = Vec::new();
    while !name.is_empty() {
        let mut parts = take(&mut name, SET)?;
        while !parts.is_empty() {
            let mut part = take(&mut parts, SEQUENCE)?;
            let id = take(&mut part, OID)?;
            let (tag, value) = take_any(&mut part)?;
            all.push((id, tag, value));
        }
    }
    Some(all)
}

/// Takes the next value with this tag, and all before it.
fn take_next<'a>(rest: &mut &'a [u8], wanted: u8) -> Option<&'a [u8]> {
    let found = std::iter::from_fn(|| take_any(rest)).find(|(tag, _)| *tag == wanted);
    found.map(|(_, value)| value)
}

/// Takes one value with this tag from the front.
fn take<'a>(rest: &mut &'a [u8], wanted: u8) -> Option<&'a [u8]> {
    let (tag, value) = take_any(rest)?;
    (tag == wanted).then_some(value)
}

fn take_any<'a>(rest: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let (&tag, after) = rest.split_first()?;
    let (&first, mut after) = after.split_first()?;
    let length = match first {
        0..=0x7f => usize::from(first),
        // Lengths of one to three bytes, which is enough for any certificate, and for the largest revocation list.
        0x81..=0x83 => {
            let (digits, rest) = after.split_at_checked(usize::from(first & 0x7f))?;
            after = rest;
            digits
                .iter()
                .fold(0, |length, digit| length << 8 | usize::from(*digit))
        }
        _ => return None,
    };
    let (value, after) = after.split_at_checked(length)?;
    *rest = after;
    Some((tag, value))
}

fn take_time(rest: &mut &[u8]) -> Option<i64> {
    let (tag, text) = take_any(rest)?;
    let digits = text.strip_suffix(b"Z")?;
    let (year, digits) = match tag {
        UTC_TIME => {
            let (year, digits) = digits.split_at_checked(2)?;
            let year = number(year)?;
            (if year < 50 { 2000 + year } else { 1900 + year }, digits)
        }
        GENERALIZED_TIME => {
            let (year, digits) = digits.split_at_checked(4)?;
            (number(year)?, digits)
        }
        _ => return None,
    };
    let [month, day, hour, minute, second] = digits
        .chunks(2)
        .map(number)
        .collect::<Option<Vec<_>>>()?
        .try_into()
        .ok()?;
    if !(1..=12).contains(&month) || !(1..=31).contains(&day) || hour > 23 || minute > 59 || second > 59 {
        return None;
    }
    Some(((days_from_epoch(year, month, day) * 24 + hour) * 60 + minute) * 60 + second)
}

fn number(digits: &[u8]) -> Option<i64> {
    digits.iter().try_fold(0, |number, digit| {
        digit
            .is_ascii_digit()
            .then(|| number * 10 + i64::from(digit - b'0'))
    })
}

#[cfg(test)]
mod tests;
