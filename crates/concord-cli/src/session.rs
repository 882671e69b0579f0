//! What every command that asks a cluster has: its connections and its output.

use std::path::PathBuf;

use concord_kv::Concord;
use concord_kv::interface::directory::Opener;
use concord_remote::Calls;
use concord_remote::http::{Client, Request};
use serde_json::Value;

use crate::args::ClientArgs;
use crate::credentials::{self, Variables};
use crate::directory::Directory;
use crate::error::CliError;
use crate::output::Out;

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
    pub(crate) client: Client,
    pub(crate) out: Out,
    /// What both reach with `--dir`.
    pub(crate) directory: Option<Directory>,
    /// The file from which both take their token.
    pub(crate) token_file: Option<PathBuf>,
}

impl Session {
    pub(crate) async fn new(args: &ClientArgs, opener: Opener) -> Result<Self, CliError> {
        let (db, client, directory, token_file) = match &args.dir {
            Some(path) => {
                let (directory, client) = Directory::with_client(path, opener, args).await?;
                (
                    directory.db.clone(),
                    client,
                    Some(directory),
                    args.token_file.clone(),
                )
            }
            None => {
                let (client, token_file) = credentials::client(args, Variables::Used)?;
                (Calls::new(client.clone()).into(), client, None, token_file)
            }
        };
        Ok(Self {
            db,
            client,
            out: Out::new(args.output),
            directory,
            token_file,
        })
    }

    /// Reads all pages of a list of the HTTP interface.
    pub(crate) async fn list(&self, path: &str, field: &str) -> Result<Vec<Value>, CliError> {
        let (mut all, mut after) = (Vec::new(), None);
        loop {
            let request = Request::get(path).query("after", after.as_deref());
            let answer: Value = self.client.send(&request).await?.data()?;
            let page = answer.get(field).and_then(Value::as_array);
            all.extend(page.into_iter().flatten().cloned());
            match answer.get("next").and_then(Value::as_str) {
                Some(next) => after = Some(next.to_owned()),
                None => return Ok(all),
            }
        }
    }
}
