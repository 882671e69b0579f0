//! The arguments of `concord cert`.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand, ValueHint};

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, arg_required_else_help = true)]
pub(crate) struct CertArgs {
    #[command(subcommand)]
    pub(crate) command: Option<CertCommand>,
    #[command(flatten)]
    pub(crate) https: HttpsCertArgs,
}

/// A self-signed certificate for HTTPS in development.
#[derive(Clone, Debug, Args)]
pub(crate) struct HttpsCertArgs {
    /// Without a command: create a self-signed certificate for HTTPS in development, for this host name or address. It is
    /// also valid for the names below it, and for this machine. Can be repeated.
    #[arg(long, value_name = "NAME", default_value = "localhost")]
    pub(crate) host: Vec<String>,
    /// The validity in days.
    #[arg(long, default_value_t = 365, value_parser = days())]
    pub(crate) days: u32,
    #[command(flatten)]
    pub(crate) out: CertOutArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CertCommand {
    /// Create an authority: a certificate that signs others, and its key.
    Ca(CaArgs),
    /// Create the certificate of a node, for its peers and its clients.
    Node(NodeCertArgs),
    /// Create the certificate of a client.
    Client(ClientCertArgs),
    /// Show the contents and the validity of certificates.
    Show {
        /// A PEM file.
        #[arg(value_hint = ValueHint::FilePath)]
        file: PathBuf,
    },
}

/// Where to write files.
#[derive(Clone, Debug, Args)]
pub(crate) struct CertOutArgs {
    /// The output directory. It is created if it does not exist.
    #[arg(long, default_value = "certs", value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub(crate) out: PathBuf,
    /// Replace existing files.
    #[arg(long)]
    pub(crate) force: bool,
}

/// The authority that signs a certificate.
#[derive(Clone, Debug, Args)]
pub(crate) struct SignerArgs {
    /// The certificate of the authority [default: ca.pem in --out].
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub(crate) ca: Option<PathBuf>,
    /// The key of the authority [default: ca-key.pem beside it].
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub(crate) ca_key: Option<PathBuf>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct CaArgs {
    /// The name of the authority.
    #[arg(long, default_value = "concord CA", value_parser = common_name)]
    pub(crate) name: String,
    /// The validity in days.
    #[arg(long, default_value_t = 3650, value_parser = days())]
    pub(crate) days: u32,
    #[command(flatten)]
    pub(crate) out: CertOutArgs,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct NodeCertArgs {
    /// The id of the node. Its peers check it.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) node_id: u64,
    /// A host name under which clients reach the node. Can be repeated.
    #[arg(long, value_name = "NAME")]
    pub(crate) host: Vec<String>,
    /// An IP address under which clients reach the node. Can be repeated.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) ip: Vec<IpAddr>,
    /// Also bind the certificate to this cluster. The id has 32 hexadecimal digits, as printed by
    /// `concord status`.
    #[arg(long, value_name = "ID", value_parser = cluster_id)]
    pub(crate) cluster: Option<u128>,
    /// The validity in days.
    #[arg(long, default_value_t = 365, value_parser = days())]
    pub(crate) days: u32,
    #[command(flatten)]
    pub(crate) signer: SignerArgs,
    #[command(flatten)]
    pub(crate) out: CertOutArgs,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct ClientCertArgs {
    /// The name of the client.
    #[arg(value_parser = common_name)]
    pub(crate) name: String,
    /// The validity in days.
    #[arg(long, default_value_t = 365, value_parser = days())]
    pub(crate) days: u32,
    #[command(flatten)]
    pub(crate) signer: SignerArgs,
    #[command(flatten)]
    pub(crate) out: CertOutArgs,
}

fn days() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=36_500)
}

fn common_name(text: &str) -> Result<String, String> {
    // 64 characters: RFC 5280, ub-common-name.
    if text.is_empty() || text.chars().count() > 64 || text.contains(char::is_control) {
        return Err("must be 1 to 64 characters, none of them a control character".to_owned());
    }
    Ok(text.to_owned())
}

fn cluster_id(text: &str) -> Result<u128, String> {
    let id = u128::from_str_radix(text, 16).ok().filter(|_| text.len() == 32);
    id.ok_or_else(|| "must be 32 hexadecimal digits".to_owned())
}
