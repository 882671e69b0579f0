//! The arguments of `concord audit`.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, ValueHint};

use super::ClientArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum AuditCommand {
    /// Find lines of all nodes by principal, operation, result or key, the newest first. Fails if lines are missing.
    Query(Box<AuditQueryArgs>),
    /// Print all matching lines of all nodes in their original text, the oldest first. Fails if lines are missing.
    Export(Box<AuditExportArgs>),
    /// Verify that no line was edited, added, reordered or removed. Exits with 10 if one was.
    Verify(Box<AuditVerifyArgs>),
    /// Show the status of the node's audit log.
    Status(Box<ClientArgs>),
}

/// Selects lines of the audit log.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct AuditFilterArgs {
    /// The start of the period: 2026-11-22, 2026-11-22T05:49:09Z, or a time ago such as 1h.
    #[arg(long, value_name = "TIME")]
    pub(crate) from: Option<String>,
    /// The end of the period, included.
    #[arg(long, value_name = "TIME")]
    pub(crate) to: Option<String>,
    /// The id, name or secret of a token, or a kind of principal: token, anonymous, embedder.
    #[arg(long, value_parser = super::token_reference)]
    pub(crate) principal: Option<String>,
    /// The operation, for example put.
    #[arg(long)]
    pub(crate) operation: Option<String>,
    /// The result: ok, the name of an error, error for all errors, or denied.
    #[arg(long)]
    pub(crate) result: Option<String>,
    /// Only requests that refer to this key.
    #[arg(long, conflicts_with = "prefix")]
    pub(crate) key: Option<String>,
    /// Only requests that refer to keys with this prefix.
    #[arg(long)]
    pub(crate) prefix: Option<String>,
    /// Only requests of this tenant.
    #[arg(long)]
    pub(crate) tenant: Option<String>,
}

/// A log in a directory, instead of that of a running node.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct AuditDirArgs {
    /// Read the files in this directory instead of sending a request.
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub(crate) dir: Option<PathBuf>,
    /// The data directory to which `dir` belongs, if the command line has named that.
    #[arg(skip)]
    data_dir: Option<PathBuf>,
    /// A file with the secret of the log, to find keys that are stored as hashes.
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub(crate) secret_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct AuditQueryArgs {
    #[command(flatten)]
    pub(crate) filter: AuditFilterArgs,
    /// Print the oldest lines first.
    #[arg(long)]
    pub(crate) oldest: bool,
    /// The maximum number of lines.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    pub(crate) limit: u64,
    /// Search only the log of the node at the first endpoint.
    #[arg(long, conflicts_with = "dir")]
    pub(crate) this_node: bool,
    /// Continue after an earlier page.
    #[arg(long)]
    pub(crate) cursor: Option<String>,
    #[command(flatten)]
    pub(crate) place: AuditDirArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct AuditExportArgs {
    #[command(flatten)]
    pub(crate) filter: AuditFilterArgs,
    /// Export only the log of the node at the first endpoint.
    #[arg(long, conflicts_with = "dir")]
    pub(crate) this_node: bool,
    #[command(flatten)]
    pub(crate) place: AuditDirArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct AuditVerifyArgs {
    /// Verify the files in this directory, without a node. Without it, the node verifies its own log.
    #[arg(value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub(crate) dir: Option<PathBuf>,
    /// The data directory to which `dir` belongs, if the command line has named that.
    #[arg(skip)]
    data_dir: Option<PathBuf>,
    /// A file with the secret that seals the lines. Can be repeated if the secret was changed.
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub(crate) secret_file: Vec<PathBuf>,
    /// A line that you recorded earlier and that must exist, as its number and hash.
    #[arg(long, value_name = "SEQ:HASH")]
    pub(crate) expect: Vec<String>,
    /// The directory is a copy of some files, without the file head.json that states the end of the log.
    #[arg(long)]
    pub(crate) copy: bool,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

impl AuditCommand {
    pub(crate) fn client_args(&self) -> &ClientArgs {
        match self {
            Self::Query(args) => &args.client,
            Self::Export(args) => &args.client,
            Self::Verify(args) => &args.client,
            Self::Status(client) => client,
        }
    }
}

impl AuditCommand {
    /// Returns the directory of the files and their data directory, if the command can read files.
    pub(crate) fn dirs_mut(&mut self) -> Option<(&mut Option<PathBuf>, &mut Option<PathBuf>)> {
        match self {
            Self::Query(args) => Some((&mut args.place.dir, &mut args.place.data_dir)),
            Self::Export(args) => Some((&mut args.place.dir, &mut args.place.data_dir)),
            Self::Verify(args) => Some((&mut args.dir, &mut args.data_dir)),
            Self::Status(_) => None,
        }
    }

    /// Uses this file unless the command names a secret.
    pub(crate) fn default_secret(&mut self, file: Option<PathBuf>) {
        match self {
            Self::Query(args) => args.place.secret_file = args.place.secret_file.take().or(file),
            Self::Export(args) => args.place.secret_file = args.place.secret_file.take().or(file),
            Self::Verify(args) if args.secret_file.is_empty() => args.secret_file.extend(file),
            Self::Verify(_) | Self::Status(_) => {}
        }
    }

    /// Returns an option that is given although the command reads no files. `--dir` before the command names files too,
    /// which the parser of the command cannot see.
    pub(crate) fn option_without_files(&self) -> Option<&'static str> {
        let of_place = |place: &AuditDirArgs| {
            (place.dir.is_none() && place.secret_file.is_some()).then_some("--secret-file")
        };
        match self {
            Self::Query(args) => of_place(&args.place),
            Self::Export(args) => of_place(&args.place),
            Self::Verify(args) if args.dir.is_none() => {
                let options = [
                    ("--secret-file", !args.secret_file.is_empty()),
                    ("--expect", !args.expect.is_empty()),
                    ("--copy", args.copy),
                ];
                options
                    .into_iter()
                    .find_map(|(name, is_given)| is_given.then_some(name))
            }
            Self::Verify(_) | Self::Status(_) => None,
        }
    }

    /// Returns the data directory whose files the command reads.
    pub(crate) fn data_dir(&self) -> Option<&Path> {
        match self {
            Self::Query(args) => args.place.data_dir.as_deref(),
            Self::Export(args) => args.place.data_dir.as_deref(),
            Self::Verify(args) => args.data_dir.as_deref(),
            Self::Status(_) => None,
        }
    }
}
