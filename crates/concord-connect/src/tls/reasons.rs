//! Says why a certificate is not accepted, and how to make one that is. The libraries have only names for most reasons.

use rustls::{CertificateError, Error};

use super::certificate::UnfitCertificate;

pub(super) const UNSUPPORTED_ALGORITHM: &str = "\
    or its authority uses an unsupported algorithm, such as ECDSA with SHA-512, the curve P-521 or SHA-1: \
    use RSA with SHA-256, SHA-384 or SHA-512, ECDSA (P-256 or P-384) with SHA-256 or SHA-384, or Ed25519";

/// Returns the error of webpki that rustls passes on.
pub(super) fn webpki_error(error: &Error) -> Option<&webpki::Error> {
    let Error::InvalidCertificate(CertificateError::Other(other)) = error else {
        return None;
    };
    other.0.downcast_ref()
}

/// Describes the rejection of a certificate, in a text that starts with "certificate". `None` for other errors.
pub(super) fn of_certificate(error: &Error) -> Option<String> {
    let Error::InvalidCertificate(why) = error else {
        return None;
    };
    if let CertificateError::Other(other) = why
        && let Some(unfit) = other.0.downcast_ref::<UnfitCertificate>()
    {
        return Some(unfit.to_string());
    }
    Some(
        match webpki_error(error).and_then(of_webpki).or_else(|| of_rustls(why)) {
            Some(reason) => format!("certificate {reason}"),
            None => format!("certificate is not accepted: {why}"),
        },
    )
}

fn of_webpki(error: &webpki::Error) -> Option<&'static str> {
    use webpki::Error as E;
    let reasons = [
        (
            E::CaUsedAsEndEntity,
            "is that of an authority, and is not itself trusted here: trust it, or create one with \
             basicConstraints=CA:FALSE, as `concord cert` does",
        ),
        (
            E::UnsupportedCertVersion,
            "has X.509 version 1: create one with an extension, for example with \
             `openssl x509 -req -extfile FILE` and the line extendedKeyUsage=clientAuth in FILE, or with `concord cert`",
        ),
        (
            E::EndEntityUsedAsCa,
            "is signed by one that is no authority: create the authority with basicConstraints=CA:TRUE",
        ),
        (
            E::PathLenConstraintViolated,
            "has more intermediate certificates than its authority allows",
        ),
        (
            E::NameConstraintViolation,
            "has a name that its authority may not sign",
        ),
        (
            E::UnsupportedCriticalExtension,
            "has an unknown extension that is marked as critical: create one without that mark",
        ),
    ];
    reasons
        .into_iter()
        .find(|(known, _)| known == error)
        .map(|(_, reason)| reason)
}

fn of_rustls(why: &CertificateError) -> Option<&'static str> {
    use CertificateError as E;
    if let E::UnsupportedSignatureAlgorithmContext { .. }
    | E::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } = why
    {
        return Some(UNSUPPORTED_ALGORITHM);
    }
    let reasons = [
        (
            E::UnknownIssuer,
            "is not accepted: no trusted authority has signed it (UnknownIssuer)",
        ),
        (
            E::BadSignature,
            "is not accepted: the trusted authority of that name has another key, or an RSA key of less than 2048 \
             bits (BadSignature)",
        ),
        (E::Revoked, "or its authority is in the revocation list"),
        (E::BadEncoding, "is malformed"),
    ];
    reasons
        .into_iter()
        .find(|(known, _)| known == why)
        .map(|(_, reason)| reason)
}
