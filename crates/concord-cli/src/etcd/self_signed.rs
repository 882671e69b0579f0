//! Creates the certificates of `--auto-tls` and `--peer-auto-tls`, at the paths where etcd has them.
//!
//! etcd creates keys for the curve P-521, which Concord cannot use. Such files are replaced, and so are expired ones.
//! etcd can use the new ones.

use std::error::Error;
use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use concord_net::tls::{Tls, TlsPurpose, TlsRules, TlsSettings};
use concord_raft::os::OsDisk;
use concord_raft::ports::Disk as _;
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair};

use super::flags::Flags;
use super::translate::{CLIENTS, PEERS};
use super::values::number;

/// The longest validity. A certificate cannot end after the year 9999.
const YEARS_MAX: u64 = 1_000;

/// Whether a port uses a self-signed certificate. Its files may not exist yet.
pub(super) fn is_used(flags: &Flags) -> bool {
    CLIENTS.self_signed(flags).or(PEERS.self_signed(flags)).is_some()
}

/// Returns how long a new certificate is valid.
pub(super) fn years(flags: &Flags) -> Result<u64, String> {
    match flags.get("self-signed-cert-validity") {
        Some(value) if number(value)? == 0 => Err(value.wrong("must be 1 or more")),
        Some(value) => Ok(number(value)?.min(YEARS_MAX)),
        None => Ok(1),
    }
}

/// Creates the certificates that are missing or unusable.
pub(super) fn provide(flags: &Flags) -> Result<(), String> {
    for port in [CLIENTS, PEERS] {
        let Some(files) = port.self_signed(flags).filter(|files| !is_usable(files)) else {
            continue;
        };
        let urls = port.secure_urls(flags).into_iter().filter(|url| !url.is_file());
        let hosts = urls.map(|url| url.host.trim_matches(['[', ']']).to_owned());
        let path = files.certificate.display();
        create(&files, hosts.collect(), years(flags)?)
            .map_err(|error| format!("cannot create {path}: {error}"))?;
        tracing::warn!("created the self-signed certificate {path}");
    }
    Ok(())
}

fn is_usable(files: &TlsSettings) -> bool {
    let mut rules = TlsRules::STANDARD;
    rules.private_keys = false;
    let opened = Tls::open_with(TlsPurpose::Clients(&[]), files.clone(), rules);
    opened.is_ok_and(|tls| tls.status().certificate.days_left(SystemTime::now()) >= 0)
}

/// After a crash between the two files, the key does not fit the certificate, and the next start creates both again.
fn create(files: &TlsSettings, hosts: Vec<String>, years: u64) -> Result<(), Box<dyn Error>> {
    let now = rcgen::date_time_ymd(1970, 1, 1) + SystemTime::UNIX_EPOCH.elapsed()?;
    let (mut params, key) = (CertificateParams::new(hosts)?, KeyPair::generate()?);
    params.distinguished_name.push(DnType::CommonName, "etcd");
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    params.not_before = now - Duration::from_hours(1);
    params.not_after = now + Duration::from_hours(years * 365 * 24);
    replace(&files.key, &zeroize::Zeroizing::new(key.serialize_pem()), 0o600)?;
    Ok(replace(
        &files.certificate,
        &params.self_signed(&key)?.pem(),
        0o644,
    )?)
}

/// Writes a file, and keeps its former content with the extension `old`.
fn replace(path: &Path, text: &str, mode: u32) -> std::io::Result<()> {
    // This may create the data directory.
    OsDisk.create_dir_all(path.parent().unwrap_or(path))?;
    if path.exists() {
        fs::rename(path, path.with_extension("old"))?;
    }
    let mut file = crate::os::create_new(path, mode)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}
