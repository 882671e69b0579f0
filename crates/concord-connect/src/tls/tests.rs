//! Tests the errors for unusable files.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, SystemTime};

use rcgen::{CertificateParams, KeyPair, SanType};
use tempfile::TempDir;

use super::*;

mod foreign;
mod revoked;
mod rules;

struct Files {
    directory: TempDir,
    settings: TlsSettings,
}

fn files() -> Files {
    let directory = TempDir::new().unwrap();
    let (certificate, key) = make();
    let path = |name: &str| directory.path().join(name);
    let settings = TlsSettings::new(path("cert.pem"), path("key.pem")).ca(path("ca.pem"));
    fs::write(&settings.certificate, &certificate).unwrap();
    fs::write(path("ca.pem"), certificate).unwrap();
    write_key(&settings.key, &key, 0o600);
    Files { directory, settings }
}

fn make() -> (String, String) {
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    params
        .subject_alt_names
        .push(SanType::URI("concord://node/1".try_into().unwrap()));
    let key = KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap().pem();
    (certificate, key.serialize_pem())
}

fn write_key(path: &Path, key: &str, mode: u32) {
    fs::write(path, key).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

const CLIENTS: TlsPurpose = TlsPurpose::Clients(&[b"h2", b"http/1.1"]);

impl Files {
    #[track_caller]
    fn refused(&self) -> String {
        let message = [CLIENTS, TlsPurpose::Peers]
            .map(|purpose| with_cause(&Tls::open(purpose, self.settings.clone()).unwrap_err()));
        assert_eq!(message[0], message[1], "every listener reads files alike");
        let [message, _] = message;
        assert!(!message.contains("MIG"), "a part of a key: {message}");
        message
    }
}

#[test]
fn good_files_open_for_both() {
    let files = files();
    for purpose in [CLIENTS, TlsPurpose::Peers] {
        let tls = Tls::open(purpose, files.settings.clone()).unwrap();
        assert_eq!(
            tls.status().warnings(SystemTime::UNIX_EPOCH),
            Vec::<String>::new()
        );
        assert!(!format!("{tls:?}").contains("BEGIN"));
    }
}

/// D-SEC-10: if a configured file is missing, TLS is never skipped.
#[test]
fn d_sec_10_missing_file_is_refused_by_its_name() {
    for name in ["cert.pem", "key.pem", "ca.pem"] {
        let files = files();
        fs::remove_file(files.directory.path().join(name)).unwrap();
        let message = files.refused();
        assert!(
            message.contains(name) && message.contains("No such file"),
            "{message}"
        );
    }
}

/// D-SEC-10: the same applies to a file without an authority.
#[test]
fn d_sec_10_file_without_what_it_is_for_is_refused() {
    for name in ["cert.pem", "key.pem", "ca.pem"] {
        for content in [
            "",
            "hello",
            "-----BEGIN CERTIFICATE REQUEST-----\nAAAA\n-----END CERTIFICATE REQUEST-----\n",
        ] {
            let files = files();
            fs::write(files.directory.path().join(name), content).unwrap();
            let message = files.refused();
            assert!(
                message.contains(name) && message.contains("there is no PEM"),
                "{message}"
            );
        }
    }
    let files = files();
    let error = Tls::open(
        TlsPurpose::Peers,
        TlsSettings {
            ca: None,
            ..files.settings.clone()
        },
    );
    assert!(matches!(error, Err(TlsError::NoAuthority)));
}

#[test]
fn damaged_pem_is_refused_with_its_line_and_without_its_content() {
    let files = files();
    let good = fs::read_to_string(&files.settings.certificate).unwrap();
    let damaged = format!("# a comment\n{good}{}", good.replacen('M', "*", 1));
    let line = 2 + good.lines().count();
    fs::write(&files.settings.certificate, damaged).unwrap();
    let message = files.refused();
    assert!(
        message.contains(&format!("cert.pem:{line}: this PEM section is damaged")),
        "{message}"
    );
    let key = fs::read_to_string(&files.settings.key).unwrap();
    let (cut, _) = key.split_at(key.len() / 2);
    let files = self::files();
    write_key(&files.settings.key, cut, 0o600);
    assert!(files.refused().contains("key.pem:1: this PEM section is damaged"));
}

#[test]
fn certificate_that_is_not_one_is_refused_with_its_line() {
    let files = files();
    let content = "\n-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    fs::write(&files.settings.certificate, content).unwrap();
    assert!(files.refused().contains("cert.pem:2: certificate is malformed"));
}

#[test]
fn key_of_another_certificate_is_refused() {
    let files = files();
    write_key(&files.settings.key, &make().1, 0o600);
    let message = files.refused();
    assert!(
        message.contains("key.pem: this is not the key of the certificate in"),
        "{message}"
    );
}

#[test]
fn second_or_encrypted_key_is_refused() {
    let files = files();
    let two = make().1 + &make().1;
    write_key(&files.settings.key, &two, 0o600);
    assert!(files.refused().contains("this is a second private key"));
    let encrypted = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
    write_key(&files.settings.key, encrypted, 0o600);
    assert!(files.refused().contains("is encrypted, which is not supported"));
}

/// Created by `openssl x509 -req` without extensions.
const VERSION_1: &str = "-----BEGIN CERTIFICATE-----
MIIBGTCBvwIUL5qQg8PV6R9zLERsZyse+rExROIwCgYIKoZIzj0EAwIwDjEMMAoG
A1UEAwwDb2xkMCAXDTI2MTIxODE4MjYwN1oYDzIxMjYxMTI0MTgyNjA3WjAOMQww
CgYDVQQDDANvbGQwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAAQ39WqtcLTKwhnW
6EAStHLEkNXfHeLz8uXjXRjc0lPWAIRQ+zzdgHmqOP2QaGPxLgXSjBvm+Srp18gX
YDItFM0tMAoGCCqGSM49BAMCA0kAMEYCIQCxHgKjlt6coKY+aoX6E95VI4fE9/8y
DRLIWCDiojgNYQIhANFFn8szUDMLfVsQ/u4CC+d4gS0jEr2qxD2ZO6SMCHWz
-----END CERTIFICATE-----
";

#[test]
fn files_that_were_put_together_by_hand_are_read_whole() {
    let files = files();
    let own = fs::read_to_string(&files.settings.certificate).unwrap();
    let authority = make().0;
    let joined = format!("\u{feff}{}{authority}", own.trim_end());
    assert!(joined.contains("-----END CERTIFICATE----------BEGIN"));
    fs::write(&files.settings.certificate, joined).unwrap();
    let read = read_certificates(&files.settings.certificate).unwrap();
    assert_eq!(read.len(), 2);
    for purpose in [CLIENTS, TlsPurpose::Peers] {
        assert!(Tls::open(purpose, files.settings.clone()).is_ok());
    }
    let line = authority.lines().count() + 1;
    fs::write(&files.settings.certificate, authority + &own).unwrap();
    let message = files.refused();
    let expected = format!("cert.pem:{line}: the key belongs to this certificate, which must be the first");
    assert!(message.contains(&expected), "{message}");
}

#[test]
fn certificates_and_keys_that_cannot_be_used_say_why() {
    let files = files();
    let legacy = "-----BEGIN EC PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,E20C\n\nAAAA\n\
                  -----END EC PRIVATE KEY-----\n";
    write_key(&files.settings.key, legacy, 0o600);
    assert!(
        files
            .refused()
            .contains("key.pem:1: the private key in it is encrypted")
    );
    let unknown = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";
    write_key(&files.settings.key, unknown, 0o600);
    assert!(files.refused().contains("use ECDSA (P-256 or P-384)"));
    fs::write(&files.settings.certificate, VERSION_1).unwrap();
    assert!(
        files
            .refused()
            .contains("cert.pem:1: certificate has X.509 version 1")
    );
}

/// A node is a server to the peers that connect to it, and a client to those that it connects to.
#[test]
fn a_node_needs_a_certificate_for_both_uses() {
    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
    for (uses, only) in [
        (vec![ServerAuth], Some("servers")),
        (vec![ClientAuth], Some("clients")),
        (vec![ServerAuth, ClientAuth], None),
    ] {
        let files = files();
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        let node = SanType::URI("concord://node/1".try_into().unwrap());
        params.subject_alt_names.push(node);
        params.extended_key_usages = uses;
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap().pem();
        fs::write(&files.settings.certificate, &certificate).unwrap();
        write_key(&files.settings.key, &key.serialize_pem(), 0o600);
        let opened = Tls::open(TlsPurpose::Peers, files.settings.clone());
        match only {
            Some(only) => {
                let message = opened.unwrap_err().to_string();
                assert!(message.contains(&format!("for {only} only")), "{message}");
            }
            None => assert!(opened.is_ok()),
        }
        assert!(Tls::open(CLIENTS, files.settings.clone()).is_ok());
    }
}

#[test]
fn key_that_others_can_read_or_change_is_refused() {
    let files = files();
    for mode in [0o604, 0o644, 0o620, 0o601, 0o666] {
        fs::set_permissions(&files.settings.key, fs::Permissions::from_mode(mode)).unwrap();
        let message = files.refused();
        assert!(
            message.contains(&format!("mode {mode:03o} gives others access to the private key")),
            "{message}"
        );
    }
    for mode in [0o600, 0o400, 0o640, 0o440] {
        fs::set_permissions(&files.settings.key, fs::Permissions::from_mode(mode)).unwrap();
        assert!(Tls::open(CLIENTS, files.settings.clone()).is_ok(), "{mode:o}");
    }
}

#[test]
fn huge_file_is_refused() {
    let files = files();
    fs::write(&files.settings.certificate, vec![b'a'; (1 << 20) + 1]).unwrap();
    assert!(files.refused().contains("more than 1 MiB"));
}

#[test]
fn client_certificate_is_no_nodes_and_serves_clients() {
    let files = files();
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    let certificate = params.self_signed(&key).unwrap().pem();
    fs::write(&files.settings.certificate, certificate).unwrap();
    write_key(&files.settings.key, &key.serialize_pem(), 0o600);
    let message = Tls::open(TlsPurpose::Peers, files.settings.clone())
        .unwrap_err()
        .to_string();
    assert!(message.contains("certificate names no node"), "{message}");
    assert!(Tls::open(CLIENTS, files.settings.clone()).is_ok());
}

#[test]
fn what_ends_soon_or_could_not_be_read_is_warned_of() {
    let files = files();
    let tls = Tls::open(CLIENTS, files.settings.clone()).unwrap();
    let end = tls.status().certificate.not_after.unsigned_abs();
    let at = |days: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(end - days * 86_400);
    assert_eq!(tls.status().warnings(at(31)), Vec::<String>::new());
    let both = [
        "the certificate expires in 29 days",
        "the certificate authority expires in 29 days",
    ];
    assert_eq!(tls.status().warnings(at(29)), both);
    let later = at(0) + Duration::from_secs(1);
    assert_eq!(
        tls.status().warnings(later),
        [
            "the certificate has expired",
            "the certificate authority has expired"
        ]
    );
    fs::remove_file(&files.settings.key).unwrap();
    tls.reload().unwrap_err();
    let warnings = tls.status().warnings(at(31));
    assert!(
        warnings[0].starts_with("new certificates are not used: cannot read"),
        "{warnings:?}"
    );
}
