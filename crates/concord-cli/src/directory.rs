//! `--dir` and `concord console`: commands for the data directory of a program, which need not serve HTTP.
//!
//! The command is a guest of that directory. What it would ask the routes of a server, it asks the same routes in its
//! own process, which use the guest.

use std::path::Path;
use std::time::Duration;

use concord_http::Gateway;
use concord_kv::{Concord, Config};
use concord_remote::http::{Client, ClientTls};

use crate::args::{ClientArgs, ConsoleArgs, Output};
use crate::error::CliError;
use crate::input;
use crate::os::Signals;
use crate::output::Out;

/// How much longer the client of the routes waits than the guest behind them, whose error names the owner.
const ROUTES_GRACE: Duration = Duration::from_secs(1);

/// A guest, and the routes that use it.
#[derive(Debug)]
pub(crate) struct Directory {
    pub(crate) db: Concord,
    gateway: Gateway,
    secret: concord_kv::Secret,
}

impl Directory {
    async fn open(
        path: &Path,
        timeout: Duration,
        token_file: Option<&Path>,
        port: u16,
    ) -> Result<Self, CliError> {
        let (token, mut random) = (input::token(token_file)?, [0; 16]);
        getrandom::fill(&mut random).map_err(|error| {
            CliError::io("cannot make a secret", std::io::Error::other(error.to_string()))
        })?;
        let secret = format!("{:032x}", u128::from_be_bytes(random));
        let timeout = timeout.min(concord_kv::limits::REQUEST_TIMEOUT_MAX);
        // A command blocks on its input and output. If it is the owner, its guests must not wait for that.
        let db = Concord::open_for_command(Config::at(path).request_timeout(timeout).own_thread()).await?;
        let db = token.map_or_else(|| db.clone(), |token| db.as_principal(&token));
        let gateway = Gateway::start(db.clone(), &secret, port).await;
        Ok(Self {
            gateway: gateway
                .map_err(|error| CliError::io(format!("cannot listen on 127.0.0.1:{port}"), error))?,
            secret: concord_kv::Secret::new(secret),
            db,
        })
    }

    /// Opens the directory of a client command, and returns it with a client of its routes.
    pub(crate) async fn with_client(path: &Path, args: &ClientArgs) -> Result<(Self, Client), CliError> {
        let directory = Self::open(path, args.timeout, args.token_file.as_deref(), 0).await?;
        let (endpoints, timeout) = (
            [directory.gateway.address().to_string()],
            args.timeout.saturating_add(ROUTES_GRACE),
        );
        let client = Client::secured(
            endpoints,
            timeout,
            &ClientTls::default(),
            Some(directory.secret.expose()),
        )?;
        Ok((directory, client))
    }

    /// Leaves the directory. If this command runs the node, another process can then take over at once.
    pub(crate) async fn close(self) -> Result<(), CliError> {
        Ok(self.db.shutdown().await?)
    }
}

/// `concord console`
pub(crate) async fn console(args: &ConsoleArgs) -> Result<(), CliError> {
    let path = args.dir.as_deref();
    let path = path.ok_or_else(|| {
        CliError::Usage("`console` needs `--dir`. A server has its console at /console".to_owned())
    })?;
    let mut signals = Signals::new()?;
    let directory = Directory::open(path, args.timeout, args.token_file.as_deref(), args.port).await?;
    let (address, secret) = (directory.gateway.address(), directory.secret.expose());
    let mut out = Out::new(Output::Table);
    out.line(format!("http://{address}/{secret}/console/"))?;
    out.hint("this address gives access to the data: keep it to yourself. Ctrl-C stops the console")?;
    out.flush()?;
    drop(out);
    tokio::select! {
        biased;
        // The error of a failed node is the result of the command.
        _ = directory.db.stopped() => {}
        _ = signals.next() => {}
    }
    directory.close().await
}
