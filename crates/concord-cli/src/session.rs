//! What every command that asks a cluster has: its connection and its output.

use concord_client::http::{Client, Event, Follow};

use crate::args::ClientArgs;
use crate::error::CliError;
use crate::input;
use crate::output::{self, Out};

/// The state of a running client command: its connection and its output.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) out: Out,
}

impl Session {
    pub(crate) fn new(args: &ClientArgs) -> Result<Self, CliError> {
        Ok(Self {
            client: Client::secured(
                &args.endpoints,
                args.timeout,
                &args.tls.client_tls().map_err(CliError::Usage)?,
                input::token(args.token_file.as_deref())?
                    .as_deref()
                    .map(String::as_str),
            )?,
            out: Out::new(args.output),
        })
    }

    /// Returns whether the output is a terminal.
    pub(crate) fn is_watched(&self) -> bool {
        output::is_watched()
    }

    /// Returns the next event of a stream. Fails if the output has no reader any more.
    pub(crate) async fn next_event(&self, follow: &mut Follow) -> Result<Event, CliError> {
        tokio::select! {
            biased;
            // An event that is ready has priority over the check of the output.
            event = follow.next() => Ok(event?),
            () = output::reader_gone() => Err(CliError::ReaderGone),
        }
    }
}
