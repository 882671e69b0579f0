//! Tests the rules that an operator can change, by handshakes.

use rcgen::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, DistinguishedName, DnType, DnValue, IsCa, Issuer};
use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;

use super::*;

/// Writes the files of two holders, which one authority has signed. The second has these uses.
fn pair(uses: &[ExtendedKeyUsagePurpose]) -> (TempDir, [TlsSettings; 2]) {
    let directory = TempDir::new().unwrap();
    let path = |name: &str| directory.path().join(name);
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    fs::write(path("ca"), params.self_signed(&key).unwrap().pem()).unwrap();
    write_key(&path("ca.key"), &key.serialize_pem(), 0o600);
    let issuer = Issuer::new(params, key);
    write_revocations(directory.path(), &issuer);
    let holders = [("a", &[ServerAuth, ClientAuth][..]), ("b", uses)].map(|(name, uses)| {
        let mut params = CertificateParams::new([format!("*.{name}.example")]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(name.as_bytes().to_vec().into());
        params.extended_key_usages = uses.to_vec();
        let key = KeyPair::generate().unwrap();
        let settings = TlsSettings::new(path(name), path(&format!("{name}.key"))).ca(path("ca"));
        fs::write(
            &settings.certificate,
            params.signed_by(&key, &issuer).unwrap().pem(),
        )
        .unwrap();
        write_key(&settings.key, &key.serialize_pem(), 0o600);
        settings
    });
    (directory, holders)
}

/// Writes a list that revokes the second holder.
fn write_revocations(directory: &Path, issuer: &Issuer<'_, KeyPair>) {
    write_revocation_of(b"b", directory, issuer);
}

pub(super) fn write_revocation_of(serial: &[u8], directory: &Path, issuer: &Issuer<'_, KeyPair>) {
    let list = rcgen::CertificateRevocationListParams {
        this_update: rcgen::date_time_ymd(2020, 1, 1),
        next_update: rcgen::date_time_ymd(2021, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![rcgen::RevokedCertParams {
            serial_number: serial.to_vec().into(),
            revocation_time: rcgen::date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        }],
        key_identifier_method: rcgen::KeyIdMethod::Sha256,
    };
    let list = list.signed_by(issuer).unwrap();
    fs::write(directory.join("crl.pem"), list.pem().unwrap()).unwrap();
    fs::write(directory.join("crl.der"), list.der()).unwrap();
}

fn client_of(holder: &TlsSettings) -> ClientConfig {
    let trust = Trust::File(holder.ca.as_ref().unwrap());
    client_config(trust, Some((&holder.certificate, &holder.key))).unwrap()
}

fn dialer_of(peer: &Tls) -> ClientConfig {
    ClientConfig::clone(peer.loaded().client.as_ref().unwrap())
}

fn without_node_ids() -> TlsRules {
    TlsRules {
        node_ids: false,
        ..TlsRules::STANDARD
    }
}

async fn accepts(listener: &Tls, client: ClientConfig) -> bool {
    let (near, far) = tokio::io::duplex(1 << 16);
    let name = ServerName::try_from("x.a.example").unwrap();
    let connecting = TlsConnector::from(Arc::new(client)).connect(name, near);
    let (accepted, _client) = tokio::join!(listener.accept(far, Duration::from_secs(60)), connecting);
    accepted.is_ok()
}

#[tokio::test]
async fn a_peer_without_a_node_id_needs_both_uses_and_an_allowed_name() {
    let both = [ServerAuth, ClientAuth];
    for (uses, name, host, is_accepted) in [
        (&both[..], None, None, true),
        (&[ClientAuth], None, None, false),
        (&both, Some("b"), Some("x.b.example"), true),
        (&both, Some("a"), None, false),
        (&both, None, Some("x.y.b.example"), false),
    ] {
        let (_directory, [own, other]) = pair(uses);
        assert!(Tls::open(TlsPurpose::Peers, own.clone()).is_err());
        let rules = TlsRules {
            node_ids: false,
            allowed_names: name.into_iter().map(str::to_owned).collect(),
            allowed_hosts: host.into_iter().map(str::to_owned).collect(),
            ..TlsRules::STANDARD
        };
        let trust = Trust::File(other.ca.as_ref().unwrap());
        let mut client = client_config(trust, Some((&other.certificate, &other.key))).unwrap();
        client.alpn_protocols = vec![b"concord-peer/1".to_vec()];
        let listener = Tls::open_with(TlsPurpose::Peers, own, rules).unwrap();
        assert_eq!(
            accepts(&listener, client).await,
            is_accepted,
            "{uses:?} {name:?} {host:?}"
        );
    }
}

#[tokio::test]
async fn a_client_of_the_older_version_needs_an_allowed_suite() {
    let (_directory, [mut own, _]) = pair(&[]);
    let (roots, _) = policy::authorities(&PemFile::read(&own.ca.take().unwrap()).unwrap()).unwrap();
    for (suite, is_accepted) in [
        (Some("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305"), true),
        (Some("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"), false),
        (None, false),
    ] {
        let rules = TlsRules {
            tls12_suites: Some(suite.into_iter().map(str::to_owned).collect()),
            ..TlsRules::STANDARD
        };
        let client = ClientConfig::builder_with_provider(policy::provider())
            .with_protocol_versions(&[&rustls::version::TLS12])
            .unwrap()
            .with_root_certificates(Arc::clone(&roots))
            .with_no_client_auth();
        let listener = Tls::open_with(CLIENTS, own.clone(), rules).unwrap();
        assert_eq!(accepts(&listener, client).await, is_accepted, "{suite:?}");
    }
}

#[tokio::test]
async fn a_revoked_certificate_is_rejected_by_every_listener() {
    let (directory, [own, revoked]) = pair(&[ServerAuth, ClientAuth]);
    let with = |file| TlsRules {
        revocations: Some(directory.path().join(file)),
        ..without_node_ids()
    };
    for (purpose, file) in [
        (CLIENTS, "crl.pem"),
        (CLIENTS, "crl.der"),
        (TlsPurpose::Peers, "crl.pem"),
    ] {
        let listener = Tls::open_with(purpose, own.clone(), with(file)).unwrap();
        assert!(accepts(&listener, client_of(&own)).await, "{file}");
        assert!(!accepts(&listener, client_of(&revoked)).await, "{file}");
    }
    let error = Tls::open_with(CLIENTS, own, with("ca")).unwrap_err();
    assert!(error.to_string().contains("no valid revocation list"), "{error}");
    let peer = Tls::open_with(TlsPurpose::Peers, revoked, with("crl.der")).unwrap();
    assert!(peer.status().rejection.unwrap().contains("revocation list"));
}

#[tokio::test]
async fn a_client_needs_an_allowed_host_and_that_needs_an_authority() {
    let (_directory, [mut own, other]) = pair(&[ClientAuth]);
    let rules = TlsRules {
        client_hosts: vec!["x.b.example".to_owned()],
        ..TlsRules::STANDARD
    };
    let listener = Tls::open_with(CLIENTS, own.clone(), rules.clone()).unwrap();
    assert!(accepts(&listener, client_of(&other)).await);
    assert!(!accepts(&listener, client_of(&own)).await);
    own.ca = None;
    assert!(Tls::open_with(CLIENTS, own, rules).is_err());
}

#[tokio::test]
async fn a_peer_connects_with_its_outgoing_certificate() {
    let (_directory, [own, outgoing]) = pair(&[ClientAuth]);
    let rules = TlsRules {
        outgoing_certificate: Some(outgoing.certificate),
        outgoing_key: Some(outgoing.key),
        ..without_node_ids()
    };
    let peer = Tls::open_with(TlsPurpose::Peers, own.clone(), rules).unwrap();
    assert!(accepts(&peer, dialer_of(&peer)).await);
    let strict = Tls::open_with(TlsPurpose::Peers, own, without_node_ids()).unwrap();
    assert!(!accepts(&strict, dialer_of(&peer)).await);
}

#[tokio::test]
async fn peers_can_share_the_certificate_that_they_trust() {
    let [(one, _), (other, _)] = [pair(&[]), pair(&[])];
    let open = |directory: &TempDir, has_ca: bool| {
        let mut files = TlsSettings::new(directory.path().join("ca"), directory.path().join("ca.key"));
        files.ca = has_ca.then(|| files.certificate.clone());
        let rules = TlsRules {
            ca_required: false,
            ..without_node_ids()
        };
        Tls::open_with(TlsPurpose::Peers, files, rules).unwrap()
    };
    assert!(accepts(&open(&one, true), dialer_of(&open(&one, true))).await);
    assert!(!accepts(&open(&one, true), dialer_of(&open(&other, false))).await);
    assert!(accepts(&open(&one, false), dialer_of(&open(&other, false))).await);
}

#[tokio::test(start_paused = true)]
async fn one_reason_for_rejections_does_not_hide_another_in_the_log() {
    let (_directory, [own, _]) = pair(&[]);
    let listener = Tls::open(CLIENTS, own).unwrap();
    let admitted = ["expired at 1", "expired at 2", "has version 1"].map(|why| listener.admit_reason(why));
    assert_eq!(admitted, [Some(0), None, Some(0)]);
}

#[tokio::test]
async fn a_revocation_concerns_only_the_certificates_of_its_issuer() {
    let (directory, [own, revoked]) = pair(&[ServerAuth, ClientAuth]);
    let path = |name: &str| directory.path().join(name);
    let root_key = KeyPair::from_pem(&fs::read_to_string(path("ca.key")).unwrap()).unwrap();
    let root = Issuer::new(CertificateParams::default(), root_key);

    // The intermediate has the serial number of its first client, which it revokes.
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "intermediate");
    params.serial_number = Some(b"b".to_vec().into());
    let chain = params.signed_by(&key, &root).unwrap().pem();
    let intermediate = Issuer::new(params, key);
    let [first, second] = ["b", "c"].map(|serial| {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.serial_number = Some(serial.as_bytes().to_vec().into());
        let file = path(&format!("client-{serial}"));
        let holder = TlsSettings::new(&file, file.with_extension("key")).ca(path("ca"));
        fs::write(
            &file,
            params.signed_by(&key, &intermediate).unwrap().pem() + &chain,
        )
        .unwrap();
        write_key(&holder.key, &key.serialize_pem(), 0o600);
        holder
    });
    let rules = TlsRules {
        revocations: Some(path("crl.pem")),
        ..TlsRules::STANDARD
    };
    for (issuer, accepted) in [
        (&intermediate, [false, true, true]),
        (&root, [false, false, false]),
    ] {
        write_revocations(directory.path(), issuer);
        let listener = Tls::open_with(CLIENTS, own.clone(), rules.clone()).unwrap();
        for (holder, is_accepted) in [&first, &second, &revoked].into_iter().zip(accepted) {
            assert_eq!(
                accepts(&listener, client_of(holder)).await,
                is_accepted,
                "{holder:?}"
            );
        }
    }
}

/// Returns an authority whose name has these parts, in this order.
fn authority_named(parts: &[(DnType, DnValue)]) -> (String, Issuer<'static, KeyPair>) {
    authority_with(parts, KeyPair::generate().unwrap())
}

fn authority_with(parts: &[(DnType, DnValue)], key: KeyPair) -> (String, Issuer<'static, KeyPair>) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name = DistinguishedName::new();
    for (kind, value) in parts {
        params.distinguished_name.push(kind.clone(), value.clone());
    }
    (params.self_signed(&key).unwrap().pem(), Issuer::new(params, key))
}

#[tokio::test]
async fn a_revocation_applies_however_its_tool_has_written_the_issuer() {
    let (directory, [own, _]) = pair(&[ClientAuth]);
    let path = |name: &str| directory.path().join(name);
    let organization = |value: DnValue| (DnType::OrganizationName, value);
    let shop = organization("Müller Shop".into());
    let name = (DnType::CommonName, DnValue::from("Shop CA"));
    let email = DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]);
    let email = (email, DnValue::Ia5String("ops@shop.example".try_into().unwrap()));
    let (authority, issuer) = authority_named(&[name.clone(), shop.clone(), email.clone()]);
    let (other_authority, other) = authority_named(std::slice::from_ref(&shop));
    let trusted = fs::read_to_string(path("ca")).unwrap() + &authority + &other_authority;
    fs::write(path("ca"), trusted).unwrap();

    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    params.serial_number = Some(b"b".to_vec().into());
    let client = TlsSettings::new(path("client"), path("client.key")).ca(path("ca"));
    fs::write(
        &client.certificate,
        params.signed_by(&key, &issuer).unwrap().pem(),
    )
    .unwrap();
    write_key(&client.key, &key.serialize_pem(), 0o600);
    let rules = TlsRules {
        revocations: Some(path("crl.der")),
        ..TlsRules::STANDARD
    };
    let in_utf16 = organization(DnValue::BmpString("MÜLLER  shop".try_into().unwrap()));
    let undecodable = organization(DnValue::UniversalString("Müller Shop".try_into().unwrap()));
    for (parts, is_revoked) in [
        (vec![name.clone(), shop.clone(), email.clone()], true),
        (vec![name.clone(), shop.clone()], true),
        (vec![email.clone(), shop.clone(), name.clone()], true),
        (vec![in_utf16, name.clone()], true),
        (vec![undecodable, name.clone()], true),
        (vec![organization("Other Shop".into()), name], false),
        // The exact name of the other authority, which has not signed the list.
        (vec![shop], true),
    ] {
        write_revocations(directory.path(), &authority_named(&parts).1);
        let listener = Tls::open_with(CLIENTS, own.clone(), rules.clone()).unwrap();
        assert_eq!(
            accepts(&listener, client_of(&client)).await,
            !is_revoked,
            "{parts:?}"
        );
    }
    write_revocations(directory.path(), &other);
    let listener = Tls::open_with(CLIENTS, own, rules).unwrap();
    assert!(accepts(&listener, client_of(&client)).await);
}

#[tokio::test]
async fn a_revocation_still_applies_when_a_successor_has_the_rewritten_name() {
    let (directory, [own, _]) = pair(&[ClientAuth]);
    let path = |name: &str| directory.path().join(name);
    let name = (DnType::CommonName, DnValue::from("Shop CA"));
    let shop = (DnType::OrganizationName, DnValue::from("Shop"));
    let (authority, issuer) = authority_named(&[name.clone(), shop.clone()]);
    let same_key = || KeyPair::from_pem(&issuer.key().serialize_pem()).unwrap();
    let rewritten_name = [shop, name];
    let (renewed, rewritten) = authority_with(&rewritten_name, same_key());
    let (rekeyed, successor) = authority_named(&rewritten_name);
    let root = fs::read_to_string(path("ca")).unwrap();
    let rules = TlsRules {
        revocations: Some(path("crl.der")),
        ..TlsRules::STANDARD
    };
    let (short, random) = (&[0x42][..], &[0x42; 20][..]);
    for (trusted, signer, serial, is_revoked) in [
        (&renewed, &rewritten, short, true),
        (&renewed, &rewritten, random, true),
        (&rekeyed, &rewritten, short, true),
        (&rekeyed, &rewritten, random, true),
        (&rekeyed, &successor, short, false),
        (&rekeyed, &successor, random, true),
    ] {
        fs::write(path("ca"), format!("{root}{authority}{trusted}")).unwrap();
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.serial_number = Some(serial.to_vec().into());
        let client = TlsSettings::new(path("client"), path("client.key")).ca(path("ca"));
        let certificate = params.signed_by(&key, &issuer).unwrap();
        fs::write(&client.certificate, certificate.pem()).unwrap();
        write_key(&client.key, &key.serialize_pem(), 0o600);
        for (revoked, is_accepted) in [(&[0x43][..], true), (serial, !is_revoked)] {
            write_revocation_of(revoked, directory.path(), signer);
            let listener = Tls::open_with(CLIENTS, own.clone(), rules.clone()).unwrap();
            let accepted = accepts(&listener, client_of(&client)).await;
            assert_eq!(accepted, is_accepted, "{serial:?} {is_revoked}");
        }
    }
}

#[tokio::test]
async fn a_new_connection_of_a_client_uses_its_present_files() {
    let (_old_directory, [old_server, old]) = pair(&[ClientAuth]);
    let (_new_directory, [new_server, new]) = pair(&[ClientAuth]);
    let [old_server, new_server] = [old_server, new_server].map(|files| Tls::open(CLIENTS, files).unwrap());
    let client = client_of(&old);
    assert!(!accepts(&new_server, client.clone()).await);

    // The key does not belong to this certificate yet.
    fs::copy(&new.certificate, &old.certificate).unwrap();
    assert!(accepts(&old_server, client.clone()).await);

    fs::copy(&new.key, &old.key).unwrap();
    fs::copy(new.ca.unwrap(), old.ca.unwrap()).unwrap();
    assert!(accepts(&new_server, client.clone()).await);
    assert!(!accepts(&old_server, client).await);
}

#[test]
fn a_short_lived_certificate_causes_a_warning_only_in_the_last_third_of_its_life() {
    const DAY: u32 = 86_400;
    let (_directory, [own, _]) = pair(&[]);
    let mut status = Tls::open(CLIENTS, own).unwrap().status();
    for (life, age, warns) in [
        (DAY, DAY / 2, false),
        (DAY, DAY / 4 * 3, true),
        (6 * DAY, 3 * DAY, false),
        (6 * DAY, 5 * DAY, true),
        (365 * DAY, 334 * DAY, false),
        (365 * DAY, 336 * DAY, true),
    ] {
        status.certificate.not_before = 0;
        status.certificate.not_after = life.into();
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(age.into());
        assert_eq!(!status.warnings(now).is_empty(), warns, "{life} {age}");
    }
}
