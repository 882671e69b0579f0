//! Creates the certificates of a test.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use concord_net::tls::{Tls, TlsPurpose, TlsSettings};
use rcgen::{
    BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, KeyUsagePurpose, SanType, date_time_ymd,
};
use tempfile::TempDir;

/// The serial number of each intermediate authority.
pub(crate) const INTERMEDIATE: u64 = 2;

/// An authority, and a directory for the certificates that it signs.
pub(crate) struct Authority {
    pub(crate) directory: TempDir,
    issuer: Issuer<'static, KeyPair>,
    pub(crate) certificate: String,
    written: AtomicUsize,
}

/// The names in a certificate, and whether it has expired.
#[derive(Default)]
pub(crate) struct Holder {
    pub(crate) common_name: Option<&'static str>,
    pub(crate) uris: Vec<String>,
    pub(crate) expired: bool,
    /// The only host. `None`: those of this machine.
    pub(crate) host: Option<&'static str>,
    /// `None`: a random one.
    pub(crate) serial: Option<u64>,
}

impl Holder {
    pub(crate) fn node(id: u64) -> Self {
        Self {
            uris: vec![format!("concord://node/{id}")],
            ..Self::default()
        }
    }
}

impl Authority {
    pub(crate) fn new() -> Self {
        Self::below(None)
    }

    /// Returns an intermediate authority with the serial number [`INTERMEDIATE`]. Its `ca.pem` has both authorities.
    pub(crate) fn intermediate(&self) -> Self {
        Self::below(Some(self))
    }

    fn below(root: Option<&Self>) -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params
            .distinguished_name
            .push(rcgen::DnType::CommonName, "authority of a test");
        let key = KeyPair::generate().unwrap();
        let certificate = match root {
            Some(root) => {
                params
                    .distinguished_name
                    .push(rcgen::DnType::CommonName, "intermediate");
                params.serial_number = Some(INTERMEDIATE.into());
                params.signed_by(&key, &root.issuer).unwrap().pem() + &root.certificate
            }
            None => params.self_signed(&key).unwrap().pem(),
        };
        let directory = TempDir::new().unwrap();
        std::fs::write(directory.path().join("ca.pem"), &certificate).unwrap();
        Self {
            directory,
            issuer: Issuer::new(params, key),
            certificate,
            written: AtomicUsize::new(0),
        }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Returns a new certificate and its key in PEM format.
    pub(crate) fn sign(&self, holder: &Holder) -> (String, String) {
        let hosts = holder
            .host
            .map_or(vec!["localhost", "127.0.0.1"], |host| vec![host]);
        let mut params =
            CertificateParams::new(hosts.into_iter().map(str::to_owned).collect::<Vec<_>>()).unwrap();
        let uris = holder
            .uris
            .iter()
            .map(|uri| SanType::URI(uri.as_str().try_into().unwrap()));
        params.subject_alt_names.extend(uris);
        params.distinguished_name = rcgen::DistinguishedName::new();
        if let Some(name) = holder.common_name {
            params.distinguished_name.push(rcgen::DnType::CommonName, name);
        }
        params.serial_number = holder.serial.map(Into::into);
        if holder.expired {
            params.not_after = date_time_ymd(2020, 1, 1);
        }
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        (certificate.pem(), key.serialize_pem())
    }

    /// Writes a new certificate and its key to files, and returns their paths.
    pub(crate) fn write(&self, name: &str, holder: &Holder) -> TlsSettings {
        let (certificate, key) = self.sign(holder);
        let settings = TlsSettings::new(
            self.path(&format!("{name}.pem")),
            self.path(&format!("{name}-key.pem")),
        )
        .ca(self.path("ca.pem"));
        std::fs::write(&settings.certificate, certificate).unwrap();
        write_key(&settings.key, &key, 0o600);
        settings
    }

    /// Replaces a file with a list that revokes these serial numbers.
    pub(crate) fn revoke(&self, serials: &[u64], file: &Path) {
        let revoked = |serial: &u64| rcgen::RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = rcgen::CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2021, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: rcgen::KeyIdMethod::Sha256,
        };
        let next = file.with_extension("next");
        std::fs::write(&next, list.signed_by(&self.issuer).unwrap().der()).unwrap();
        std::fs::rename(next, file).unwrap();
    }

    /// Returns the TLS configuration of a node.
    pub(crate) fn peer(&self, id: u64) -> Arc<Tls> {
        self.peer_as(&Holder::node(id))
    }

    pub(crate) fn peer_as(&self, holder: &Holder) -> Arc<Tls> {
        let id = self.written.fetch_add(1, Ordering::Relaxed);
        let settings = self.write(&format!("peer-{id}"), holder);
        Arc::new(Tls::open(TlsPurpose::Peers, settings).unwrap())
    }
}

pub(crate) fn write_key(path: &Path, key: &str, mode: u32) {
    use std::os::unix::fs::PermissionsExt as _;
    std::fs::write(path, key).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
}
