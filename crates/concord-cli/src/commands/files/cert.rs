//! `concord cert`: creates an authority, certificates for nodes and clients, and a self-signed one for development.
//!
//! These commands work only on files. The required contents of a node certificate are defined in
//! `concord_net::tls`. For the use of certificates see `docs/operations/tls.md`.

use std::fs;
use std::io::Write as _;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use concord_net::tls::{
    Authority, CLUSTER_URI, CertificateFacts, NODE_URI, NamePart, TlsError, check_issued, read_certificates,
};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, SanType, date_time_ymd,
};
use zeroize::Zeroizing;

use crate::args::{
    CaArgs, CertArgs, CertCommand, CertOutArgs, ClientCertArgs, HttpsCertArgs, NodeCertArgs, Output,
    SignerArgs,
};
use crate::error::CliError;
use crate::output::Out;

/// Certificates start in the past, so that they are valid at once on machines whose clocks are slightly
/// behind.
const BACKDATE: Duration = Duration::from_mins(5);

/// `concord cert ...`
pub(crate) fn run(args: &CertArgs) -> Result<(), CliError> {
    let mut out = Out::new(Output::Table);
    match &args.command {
        None => https(&args.https, &mut out)?,
        Some(CertCommand::Ca(args)) => ca(args, &mut out)?,
        Some(CertCommand::Node(args)) => node(args, &mut out)?,
        Some(CertCommand::Client(args)) => client(args, &mut out)?,
        Some(CertCommand::Show { file }) => show(file, &mut out)?,
    }
    out.flush()
}

fn https(args: &HttpsCertArgs, out: &mut Out) -> Result<(), CliError> {
    let mut params = params(args.days)?;
    let first = args.host.first().map_or("localhost", String::as_str);
    let is_name = |host: &&String| host.parse::<IpAddr>().is_err() && !host.starts_with('*');
    let below = args.host.iter().filter(is_name).map(|host| format!("*.{host}"));
    let local = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
    for host in args.host.iter().cloned().chain(below).chain(local) {
        let name = alternative_name(&host)?;
        if !params.subject_alt_names.contains(&name) {
            params.subject_alt_names.push(name);
        }
    }
    params
        .distinguished_name
        .push(DnType::CommonName, format!("{first:.64}"));
    params.is_ca = IsCa::ExplicitNoCa;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let files = Files::claim_as(&args.out, "selfsigned.pem", "selfsigned_key.pem")?;
    let key = KeyPair::generate().map_err(cannot_make)?;
    files.write(&params.self_signed(&key).map_err(cannot_make)?.pem(), &key)?;
    files.report(out, first)?;
    out.line(format!(
        "\nAdd to the configuration of the node:\n  [http.tls]\n{}\n\
         Clients must trust it: concord --ca-cert {} ...\n\
         Use it only for development. For a cluster, begin with `concord cert ca`.",
        files.settings(),
        files.certificate.display()
    ))
}

/// Returns the entry for a host name or an address. Clients do not accept an address that is entered as a name.
fn alternative_name(host: &str) -> Result<SanType, CliError> {
    if let Ok(address) = host.parse() {
        return Ok(SanType::IpAddress(address));
    }
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._*".contains(c);
    let name = host
        .try_into()
        .ok()
        .filter(|_| !host.is_empty() && host.chars().all(is_plain));
    let invalid = || {
        CliError::Usage(format!(
            "`{host}` is not a valid host name: write it without a scheme and a port"
        ))
    };
    name.map(SanType::DnsName).ok_or_else(invalid)
}

fn ca(args: &CaArgs, out: &mut Out) -> Result<(), CliError> {
    let files = Files::claim(&args.out, "ca")?;
    let mut params = params(args.days)?;
    params.distinguished_name.push(DnType::CommonName, &args.name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate().map_err(cannot_make)?;
    let certificate = params.self_signed(&key).map_err(cannot_make)?;
    files.write(&certificate.pem(), &key)?;
    files.report(out, "the authority")?;
    out.line(
        "\nDo not copy the key to the nodes: it can sign certificates of nodes and clients.\n\
         Next, create a certificate for each node:",
    )?;
    let authority = args.out.out.join("ca.pem");
    out.line(format!(
        "  concord cert node --ca {} --node-id 1 --host NAME --ip ADDRESS",
        authority.display()
    ))
}

fn node(args: &NodeCertArgs, out: &mut Out) -> Result<(), CliError> {
    let signer = Signer::load(&args.signer, &args.out)?;
    let files = Files::claim(&args.out, &format!("node-{}", args.node_id))?;
    let mut params = params(args.days)?;
    params
        .distinguished_name
        .push(DnType::CommonName, format!("node {}", args.node_id));
    for host in &args.host {
        params.subject_alt_names.push(alternative_name(host)?);
    }
    params
        .subject_alt_names
        .extend(args.ip.iter().copied().map(SanType::IpAddress));
    let mut uris = vec![format!("{NODE_URI}{}", args.node_id)];
    uris.extend(args.cluster.map(|id| format!("{CLUSTER_URI}{id:032x}")));
    for uri in uris {
        let uri = uri.as_str().try_into().map_err(cannot_make)?;
        params.subject_alt_names.push(SanType::URI(uri));
    }
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    signer.sign(params, &files)?;
    let authority = signer.hand_out(&args.out)?;
    files.report(out, &format!("node {}", args.node_id))?;
    out.line("\nAdd to the configuration of the node, for its peers:")?;
    out.line(format!(
        "  [peers.tls]\n{}\n  ca = {}",
        files.settings(),
        quoted(&authority)
    ))?;
    if args.host.is_empty() && args.ip.is_empty() {
        return out.line("Clients cannot use it, because it names no host: add --host or --ip.");
    }
    out.line("For its clients:")?;
    out.line(format!("  [http.tls]\n{}", files.settings()))?;
    out.line(format!(
        "Clients must trust the authority: concord --ca-cert {} ...",
        authority.display()
    ))
}

fn client(args: &ClientCertArgs, out: &mut Out) -> Result<(), CliError> {
    let signer = Signer::load(&args.signer, &args.out)?;
    let plain = |c: char| {
        if c.is_ascii_alphanumeric() || "-._".contains(c) {
            c
        } else {
            '_'
        }
    };
    let file: String = args.name.chars().map(plain).collect();
    let files = Files::claim(&args.out, &format!("client-{file}"))?;
    let mut params = params(args.days)?;
    params.distinguished_name.push(DnType::CommonName, &args.name);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    signer.sign(params, &files)?;
    files.report(out, &format!("client `{}`", args.name))?;
    out.line("\nTo connect to a node that requires client certificates (`http.tls.client_ca`):")?;
    out.line(format!(
        "  concord --endpoints https://HOST:4000 --ca-cert {} --client-cert {} --client-key {} status",
        signer.ca.display(),
        files.certificate.display(),
        files.key.display()
    ))
}

fn show(file: &Path, out: &mut Out) -> Result<(), CliError> {
    for facts in read_certificates(file).map_err(unusable)? {
        let CertificateFacts {
            common_name,
            node_id,
            cluster_id,
            hosts,
            not_before,
            not_after,
            ..
        } = &facts;
        let mut shown = vec![("name", common_name.clone().unwrap_or_default())];
        shown.extend(node_id.map(|id| ("node", id.to_string())));
        shown.extend(cluster_id.map(|id| ("cluster", format!("{id:032x}"))));
        let hosts = if hosts.is_empty() {
            "none"
        } else {
            &hosts.join(", ")
        };
        shown.push(("hosts", hosts.to_owned()));
        shown.push(("valid from", date(*not_before)));
        shown.push(("valid until", date(*not_after)));
        shown.push(("days left", facts.days_left(SystemTime::now()).to_string()));
        out.facts(shown)?;
    }
    Ok(())
}

fn date(seconds: i64) -> String {
    jiff::Timestamp::from_second(seconds).map_or_else(|_| seconds.to_string(), |time| time.to_string())
}

/// Returns the parameters that all certificates have in common.
fn params(days: u32) -> Result<CertificateParams, CliError> {
    let mut params = CertificateParams::new(Vec::new()).map_err(cannot_make)?;
    params.distinguished_name = DistinguishedName::new();
    let now = SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .map_err(|_| CliError::Usage("the clock of this machine is before 1970".to_owned()))?;
    let epoch = date_time_ymd(1970, 1, 1);
    params.not_before = epoch + now.saturating_sub(BACKDATE);
    params.not_after = epoch + now + Duration::from_hours(24) * days;
    Ok(params)
}

fn cannot_make(error: rcgen::Error) -> CliError {
    CliError::Usage(format!("cannot create the certificate: {error}"))
}

fn unusable(error: TlsError) -> CliError {
    let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}"));
    CliError::Usage(format!("{error}{}", cause.unwrap_or_default()))
}

/// Returns a part of the name of an authority with its original type, because names are compared byte by byte.
fn name_value(part: &NamePart) -> Result<DnValue, rcgen::Error> {
    const PRINTABLE_STRING: u8 = 0x13;
    const IA5_STRING: u8 = 0x16;
    let text = part.text.clone();
    Ok(match part.tag {
        PRINTABLE_STRING => DnValue::PrintableString(text.try_into()?),
        IA5_STRING => DnValue::Ia5String(text.try_into()?),
        _ => DnValue::Utf8String(text),
    })
}

/// The authority that signs certificates.
struct Signer {
    issuer: Issuer<'static, KeyPair>,
    ca: PathBuf,
}

impl Signer {
    fn load(args: &SignerArgs, out: &CertOutArgs) -> Result<Self, CliError> {
        let ca = absolute(args.ca.clone().unwrap_or_else(|| out.out.join("ca.pem")));
        let key = args.ca_key.clone().unwrap_or_else(|| {
            let beside = ca.with_file_name("ca-key.pem");
            let is_there = beside.exists();
            if is_there {
                beside
            } else {
                out.out.join("ca-key.pem")
            }
        });
        if !ca.exists() {
            let reason = format!(
                "there is no authority at {}: create one with `concord cert ca`",
                ca.display()
            );
            return Err(CliError::Usage(reason));
        }
        let authority = Authority::read(&ca, &key).map_err(unusable)?;
        let key = KeyPair::try_from(authority.key.as_slice()).map_err(|error| {
            CliError::Usage(format!("{}: cannot sign with this key: {error}", key.display()))
        })?;
        let mut params = params(1)?;
        for part in &authority.subject {
            let value = name_value(part).map_err(cannot_make)?;
            params.distinguished_name.push(DnType::from_oid(&part.id), value);
        }
        if let Some(identifier) = authority.key_identifier {
            params.key_identifier_method = KeyIdMethod::PreSpecified(identifier);
        }
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Ok(Self {
            issuer: Issuer::new(params, key),
            ca,
        })
    }

    /// Copies the certificate of the authority into the output directory, so that nodes get everything from
    /// there. The key of the authority is not copied. Returns the path of the certificate.
    fn hand_out(&self, out: &CertOutArgs) -> Result<PathBuf, CliError> {
        let beside = absolute(out.out.join("ca.pem"));
        if beside.exists() {
            // The command for the first node has made the copy.
            let is_copy = fs::read(&beside).ok() == fs::read(&self.ca).ok();
            return Ok(if is_copy { beside } else { self.ca.clone() });
        }
        fs::copy(&self.ca, &beside)
            .map_err(|e| CliError::io(format!("cannot write {}", beside.display()), e))?;
        Ok(beside)
    }

    fn sign(&self, mut params: CertificateParams, files: &Files) -> Result<(), CliError> {
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().map_err(cannot_make)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(cannot_make)?;
        check_issued(certificate.der(), &self.ca).map_err(|error| {
            let reason = "this authority cannot sign here; use the tool that created it";
            CliError::Usage(format!("{error}: {reason}"))
        })?;
        files.write(&certificate.pem(), &key)
    }
}

/// The paths of a new certificate and its key.
struct Files {
    certificate: PathBuf,
    key: PathBuf,
    force: bool,
}

impl Files {
    /// Returns the paths of the new files. Fails if that would replace existing files without `--force`.
    fn claim(out: &CertOutArgs, name: &str) -> Result<Self, CliError> {
        Self::claim_as(out, &format!("{name}.pem"), &format!("{name}-key.pem"))
    }

    fn claim_as(out: &CertOutArgs, certificate: &str, key: &str) -> Result<Self, CliError> {
        let directory = absolute(out.out.clone());
        fs::create_dir_all(&directory)
            .map_err(|e| CliError::io(format!("cannot create {}", directory.display()), e))?;
        let files = Self {
            certificate: directory.join(certificate),
            key: directory.join(key),
            force: out.force,
        };
        for path in [&files.certificate, &files.key] {
            if !files.force && path.symlink_metadata().is_ok() {
                let reason = format!("{} exists: use --force to replace it", path.display());
                return Err(CliError::Usage(reason));
            }
        }
        Ok(files)
    }

    fn write(&self, certificate: &str, key: &KeyPair) -> Result<(), CliError> {
        self.put(&self.key, &Zeroizing::new(key.serialize_pem()), 0o600)?;
        self.put(&self.certificate, certificate, 0o644)
    }

    /// Writes a temporary file and renames it. The file is therefore either complete or absent, and has its
    /// final access mode from the start.
    fn put(&self, path: &Path, text: &str, mode: u32) -> Result<(), CliError> {
        let failed = |e| CliError::io(format!("cannot write {}", path.display()), e);
        let mut file = crate::temporary_file::beside(path, mode).map_err(failed)?;
        file.as_file_mut().write_all(text.as_bytes()).map_err(failed)?;
        file.as_file().sync_all().map_err(failed)?;
        let named = match self.force {
            true => file.persist(path),
            false => file.persist_noclobber(path),
        };
        named.map(drop).map_err(|refused| failed(refused.error))
    }

    fn report(&self, out: &mut Out, holder: &str) -> Result<(), CliError> {
        let facts = read_certificates(&self.certificate).map_err(unusable)?;
        let until = facts
            .first()
            .map(|facts| date(facts.not_after))
            .unwrap_or_default();
        out.line(format!(
            "{}: the certificate of {holder}, until {until}",
            self.certificate.display()
        ))?;
        out.line(format!("{}: its private key", self.key.display()))
    }

    fn settings(&self) -> String {
        let (certificate, key) = (quoted(&self.certificate), quoted(&self.key));
        format!("  certificate = {certificate}\n  key = {key}")
    }
}

fn absolute(path: PathBuf) -> PathBuf {
    std::path::absolute(&path).unwrap_or(path)
}

/// Returns a path as a string of TOML, in which a backslash could otherwise begin an escape.
fn quoted(path: &Path) -> toml::Value {
    path.display().to_string().into()
}
