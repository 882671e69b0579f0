//! Tests the rules that an operator can change, by handshakes.

use rcgen::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, DnType, IsCa, Issuer};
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
    let issuer = Issuer::new(params, key);
    let holders = [("a", &[ServerAuth, ClientAuth][..]), ("b", uses)].map(|(name, uses)| {
        let mut params = CertificateParams::new([format!("*.{name}.example")]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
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
