//! What every command that asks a cluster has: its connections and its output.

use std::path::PathBuf;

use concord_kv::Concord;
use concord_kv::interface::directory::Opener;
use concord_remote::Calls;

use crate::args::ClientArgs;
use crate::credentials::{self, Variables};
use crate::directory::Directory;
use crate::error::CliError;
use crate::output::Out;
use crate::request_target::Target;

/// Returns a handle for a second cluster. It never gets the credentials in the variables, which belong to the first.
pub(crate) fn other_cluster(args: &ClientArgs) -> Result<Concord, CliError> {
    let (client, _) = credentials::client(args, Variables::Ignored)?;
    Ok(Calls::new(client).into())
}

/// The state of a running client command.
#[derive(Debug)]
pub(crate) struct Session {
    /// For data, recipes and access control.
    pub(crate) db: Concord,
    /// For single nodes, for the operation of the cluster, and for input that is the body of an HTTP request.
    pub(crate) target: Target,
    pub(crate) out: Out,
    /// What both reach with `--dir`.
    pub(crate) directory: Option<Directory>,
    /// The file from which both take their token.
    pub(crate) token_file: Option<PathBuf>,
}

impl Session {
    pub(crate) async fn new(args: &ClientArgs, opener: Opener) -> Result<Self, CliError> {
        let (db, target, directory, token_file) = match &args.dir {
            Some(path) => {
                let directory =
                    Directory::open(path, opener, args.timeout, args.token_file.as_deref()).await?;
                let target = Target::Directory {
                    db: directory.db.clone(),
                    path: path.display().to_string(),
                };
                (
                    directory.db.clone(),
                    target,
                    Some(directory),
                    args.token_file.clone(),
                )
            }
            None => {
                let (client, token_file) = credentials::client(args, Variables::Used)?;
                (
                    Calls::new(client.clone()).into(),
                    Target::Servers(client),
                    None,
                    token_file,
                )
            }
        };
        Ok(Self {
            db,
            target,
            out: Out::new(args.output),
            directory,
            token_file,
        })
    }
}
