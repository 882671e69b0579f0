//! Tests certificates of other tools, and the end of a client's certificate.

use rcgen::{BasicConstraints, IsCa};
use rustls::pki_types::ServerName;
use rustls::pki_types::pem::PemObject as _;

use super::*;

const RSA: (&str, &str) = (
    include_str!("../../../testdata/rsa.pem"),
    include_str!("../../../testdata/rsa-key.pem"),
);
const EC: (&str, &str) = (
    include_str!("../../../testdata/ec.pem"),
    include_str!("../../../testdata/ec-key.pem"),
);

/// Returns files with this certificate and key, which trust `ca`.
fn files_of((certificate, key): (&str, &str), ca: &str) -> Files {
    let files = files();
    fs::write(&files.settings.certificate, certificate).unwrap();
    write_key(&files.settings.key, key, 0o600);
    fs::write(files.settings.ca.as_ref().unwrap(), ca).unwrap();
    files
}

/// Returns the first error of a handshake, in words.
async fn handshake(server: &Files, client: &Files, host: &'static str) -> Result<(), String> {
    let tls = Tls::open(CLIENTS, server.settings.clone()).unwrap();
    let TlsSettings { certificate, key, ca } = &client.settings;
    let config = client_config(Trust::File(ca.as_ref().unwrap()), Some((certificate, key))).unwrap();
    let (ours, theirs) = tokio::io::duplex(1 << 16);
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let connecting = connector.connect(ServerName::try_from(host).unwrap(), theirs);
    let (accepted, connected) = tokio::join!(tls.accept(ours, Duration::from_secs(60)), connecting);
    connected.map_err(|error| words(&error).unwrap())?;
    accepted.map(drop).map_err(|error| error.to_string())
}

#[tokio::test(start_paused = true)]
async fn the_certificate_of_an_authority_is_accepted_only_if_it_is_trusted_and_names_the_host() {
    let (server, client) = (files_of(RSA, EC.0), files_of(EC, RSA.0));
    assert_eq!(handshake(&server, &client, "127.0.0.1").await, Ok(()));
    let error = handshake(&server, &client, "db.example").await.unwrap_err();
    assert!(error.contains("not valid for name"), "{error}");
    for (server, client) in [(&server, &files_of(EC, EC.0)), (&files_of(RSA, RSA.0), &client)] {
        let error = handshake(server, client, "127.0.0.1").await.unwrap_err();
        assert!(error.contains("is not itself trusted"), "{error}");
    }
}

/// Returns a self-signed certificate of an authority that ends at this time, and its key.
fn ending(end: SystemTime) -> (String, String) {
    let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = end.into();
    let key = KeyPair::generate().unwrap();
    (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
}

#[tokio::test(start_paused = true)]
async fn a_trusted_certificate_is_refused_after_its_end() {
    let (certificate, key) = ending(SystemTime::now() - Duration::from_secs(60));
    let (old, other) = (files_of((&certificate, &key), EC.0), files_of(EC, &certificate));
    for (server, client) in [(&old, &other), (&other, &old)] {
        let error = handshake(server, client, "127.0.0.1").await.unwrap_err();
        assert!(error.contains("expired"), "{error}");
    }
}

fn chain(pem: &str) -> Vec<CertificateDer<'static>> {
    vec![CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()]
}

#[tokio::test]
async fn unsupported_certificates_are_described_with_a_remedy() {
    let files = files_of(RSA, EC.0);
    let tls = Arc::new(Tls::open(CLIENTS, files.settings.clone()).unwrap());
    for (pem, expected) in [
        (
            include_str!("../../../testdata/version-1.pem"),
            "X.509 version 1: create one",
        ),
        (
            include_str!("../../../testdata/sha-512.pem"),
            "such as ECDSA with SHA-512",
        ),
    ] {
        let reason = Arc::clone(&tls).refusal(chain(pem)).await;
        assert!(reason.contains(expected), "{reason}");
    }
}

#[tokio::test]
async fn a_client_is_refused_when_its_certificate_ends_or_its_authority_is_removed() {
    let (short, _) = ending(SystemTime::now() + Duration::from_secs(1));
    let files = files_of(RSA, &format!("{}{short}", EC.0));
    let tls = Arc::new(Tls::open(CLIENTS, files.settings.clone()).unwrap());
    let lasting = tokio::spawn(Arc::clone(&tls).refusal(chain(EC.0)));
    assert!(Arc::clone(&tls).refusal(chain(&short)).await.contains("expired"));
    assert!(!lasting.is_finished());
    fs::write(files.settings.ca.as_ref().unwrap(), RSA.0).unwrap();
    assert_eq!(tls.reload().unwrap(), Reloaded::Changed);
    assert!(lasting.await.unwrap().contains("not itself trusted"));
}

#[test]
fn an_authority_gives_its_name_and_a_key_in_pkcs_8_also_from_utf_16() {
    for pair in [RSA, EC] {
        let files = files_of(pair, pair.0);
        let TlsSettings { certificate, key, .. } = &files.settings;
        let unmarked: Vec<u8> = pair.1.encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(key, &unmarked).unwrap();
        let error = Authority::read(certificate, key).err().unwrap().to_string();
        assert!(error.contains("UTF-16 without a byte order mark"), "{error}");
        fs::write(key, [b"\xff\xfe".as_slice(), &unmarked].concat()).unwrap();
        let authority = Authority::read(certificate, key).unwrap();
        assert!(KeyPair::try_from(authority.key.as_slice()).is_ok());
        assert_eq!(authority.key_identifier.unwrap().len(), 20);
        let email = authority.subject.last().unwrap();
        assert_eq!(
            (email.id.as_slice(), email.text.as_str()),
            (&[1, 2, 840, 113_549, 1, 9, 1][..], "ca@example.org")
        );
    }
}
