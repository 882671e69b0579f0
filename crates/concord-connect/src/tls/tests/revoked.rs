//! Tests revoked authorities, and the size of revocation lists.

use rcgen::{BasicConstraints, DnType, IsCa, Issuer};

use super::rules::write_revocation_of;
use super::*;

/// A certificate whose serial number is its name.
struct Holder {
    certificate: rcgen::Certificate,
    issuer: Issuer<'static, KeyPair>,
}

impl Holder {
    fn new(name: &str, is_ca: IsCa, key: KeyPair, parent: Option<&Self>) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = is_ca;
        params
            .distinguished_name
            .push(DnType::CommonName, name.trim_end_matches('2'));
        params.serial_number = Some(name.as_bytes().to_vec().into());
        let uri = SanType::URI("concord://node/2".try_into().unwrap());
        params.subject_alt_names.push(uri);
        let certificate = match parent {
            Some(parent) => params.signed_by(&key, &parent.issuer).unwrap(),
            None => params.self_signed(&key).unwrap(),
        };
        let issuer = Issuer::new(params, key);
        Self { certificate, issuer }
    }

    fn authority(name: &str, parent: Option<&Self>) -> Self {
        Self::new(name, AUTHORITY, KeyPair::generate().unwrap(), parent)
    }

    fn leaf(&self) -> Vec<CertificateDer<'static>> {
        let leaf = Self::new("leaf", IsCa::NoCa, KeyPair::generate().unwrap(), Some(self));
        vec![leaf.certificate.der().clone()]
    }
}

const AUTHORITY: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

impl Files {
    fn trust(&self, authorities: &[&Holder]) {
        let text: String = authorities.iter().map(|one| one.certificate.pem()).collect();
        fs::write(self.settings.ca.as_ref().unwrap(), text).unwrap();
    }

    fn revoke(&self, name: &str, issuer: &Holder) {
        write_revocation_of(name.as_bytes(), self.directory.path(), &issuer.issuer);
    }

    fn list(&self) -> PathBuf {
        self.directory.path().join("crl.pem")
    }

    fn open(&self, purpose: TlsPurpose) -> Result<Arc<Tls>, TlsError> {
        let rules = TlsRules {
            revocations: Some(self.list()),
            ..TlsRules::STANDARD
        };
        Tls::open_with(purpose, self.settings.clone(), rules).map(Arc::new)
    }

    /// Returns whether the certificate is refused as revoked. All listeners and sides must agree.
    #[track_caller]
    fn is_revoked(&self, chain: &[CertificateDer<'static>]) -> bool {
        let uses = [
            (CLIENTS, Side::Client),
            (TlsPurpose::Peers, Side::Client),
            (TlsPurpose::Peers, Side::Server),
        ];
        let outcomes = uses.map(|(purpose, side)| {
            let loaded = self.open(purpose).unwrap().loaded();
            loaded
                .verifier
                .check(side, &chain[0], &chain[1..], UnixTime::now())
        });
        if outcomes == [Ok(()), Ok(()), Ok(())] {
            return false;
        }
        assert_eq!(
            outcomes,
            [(); 3].map(|()| Err(rustls::CertificateError::Revoked.into()))
        );
        true
    }
}

#[test]
fn a_revoked_intermediate_in_the_ca_file_is_dropped_with_those_below_it() {
    let (files, root) = (files(), Holder::authority("root", None));
    let [middle, sibling] = ["middle", "sibling"].map(|name| Holder::authority(name, Some(&root)));
    let low = Holder::authority("low", Some(&middle));
    let lowest = Holder::authority("lowest", Some(&low));
    files.trust(&[&lowest, &low, &root, &middle, &sibling]);
    let leaves = [&root, &sibling, &middle, &low, &lowest].map(Holder::leaf);
    for (name, issuer, revoked) in [
        ("other", &root, [false; 5]),
        ("middle", &root, [false, false, true, true, true]),
        ("low", &middle, [false, false, false, true, true]),
        ("low", &root, [false; 5]),
    ] {
        files.revoke(name, issuer);
        assert_eq!(
            leaves.each_ref().map(|leaf| files.is_revoked(leaf)),
            revoked,
            "{name}"
        );
    }
}

#[test]
fn an_intermediate_that_was_issued_again_replaces_its_revoked_certificate() {
    let (files, root) = (files(), Holder::authority("root", None));
    let middle = Holder::authority("middle", Some(&root));
    let same_key = KeyPair::from_pem(&middle.issuer.key().serialize_pem()).unwrap();
    let renewed = Holder::new("middle2", AUTHORITY, same_key, Some(&root));
    let low = Holder::authority("low", Some(&middle));
    files.trust(&[&root, &middle, &renewed, &low]);
    files.revoke("middle", &root);
    assert!(!files.is_revoked(&middle.leaf()));
    assert!(!files.is_revoked(&low.leaf()));
}

#[test]
fn a_self_signed_authority_is_never_dropped() {
    let (files, root) = (files(), Holder::authority("root", None));
    files.trust(&[&root]);
    files.revoke("root", &root);
    assert!(!files.is_revoked(&root.leaf()));
}

#[test]
fn an_intermediate_with_the_name_of_its_root_is_not_self_signed() {
    let (files, root) = (files(), Holder::authority("root", None));
    let namesake = Holder::authority("root2", Some(&root));
    files.trust(&[&namesake]);
    files.revoke("root2", &root);
    assert!(files.is_revoked(&namesake.leaf()));
}

#[test]
fn without_a_remaining_authority_the_files_load_and_every_certificate_is_refused() {
    let (files, root) = (files(), Holder::authority("root", None));
    let middle = Holder::authority("middle", Some(&root));
    files.trust(&[&middle]);
    for purpose in [CLIENTS, TlsPurpose::Peers] {
        files.revoke("other", &root);
        let tls = files.open(purpose).unwrap();
        let warnings = || tls.status().warnings(SystemTime::UNIX_EPOCH).join("; ");
        assert_eq!(warnings(), "");
        files.revoke("middle", &root);
        assert_eq!(tls.reload().unwrap(), Reloaded::Changed);
        assert!(warnings().contains("every certificate is refused"));
        let verifier = &tls.loaded().verifier;
        assert!(verifier.client_auth_mandatory());
        for certificate in [&root.leaf()[0], middle.certificate.der()] {
            assert!(
                verifier
                    .verify_client_cert(certificate, &[], UnixTime::now())
                    .is_err()
            );
        }
    }
    assert!(files.is_revoked(&middle.leaf()));
}

#[test]
fn only_a_revocation_ends_the_chain_of_a_peer_even_after_its_authority_has_left_the_file() {
    let (files, root) = (files(), Holder::authority("root", None));
    let middle = Holder::authority("middle", Some(&root));
    let low = Holder::authority("low", Some(&middle));
    let leaf = low.leaf();
    for (name, issuer, is_revoked) in [
        ("leaf", &low, true),
        ("low", &middle, true),
        ("middle", &root, true),
        ("root", &root, false),
    ] {
        files.trust(&[&root, &middle, &low]);
        files.revoke("other", &root);
        let tls = files.open(TlsPurpose::Peers).unwrap();
        let chain = PeerChain::new(&tls, Side::Client, Some(&leaf)).unwrap().unwrap();
        files.trust(&[&root]);
        tls.reload().unwrap();
        assert!(!chain.is_revoked(), "{name}");
        // This handshake has begun before the reload.
        assert!(PeerChain::new(&tls, Side::Client, Some(&leaf)).is_err());
        files.revoke(name, issuer);
        tls.reload().unwrap();
        assert_eq!(chain.is_revoked(), is_revoked, "{name}");
    }
}

/// Encodes a value with a length of three bytes.
fn der(tag: u8, value: &[u8]) -> Vec<u8> {
    let [0, length @ ..] = u32::try_from(value.len()).unwrap().to_be_bytes() else {
        panic!("too long");
    };
    [&[tag, 0x83], &length[..], value].concat()
}

#[test]
fn a_revocation_list_may_have_16_mib() {
    let (files, root) = (files(), Holder::authority("root", None));
    files.trust(&[&root]);
    let name = der(
        0x30,
        &der(
            0x31,
            &der(0x30, &[der(6, &[0x55, 4, 3]), der(12, b"root")].concat()),
        ),
    );
    let list = |padding: usize| {
        let serials = [&b"zebra"[..], &vec![1; padding], b"leaf", b"ant", b"lea"];
        let entries = serials.map(|serial| der(0x30, &der(2, serial))).concat();
        let body = [
            der(0x30, &[]),
            name.clone(),
            der(0x17, b"200101000000Z"),
            der(0x30, &entries),
        ];
        der(0x30, &der(0x30, &body.concat()))
    };
    let padding = (16 << 20) - list(0).len();
    fs::write(files.list(), list(padding)).unwrap();
    let tls = files.open(CLIENTS).unwrap();
    assert!(tls.loaded().verifier.is_listed(&root.leaf()[0]));
    assert!(!tls.loaded().verifier.is_listed(root.certificate.der()));
    fs::write(files.list(), list(padding + 1)).unwrap();
    let error = tls.reload().unwrap_err().to_string();
    assert!(error.ends_with("crl.pem: file has more than 16 MiB"), "{error}");
}
