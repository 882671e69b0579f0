//! A second connection of a guest, for a thread that cannot rely on the runtime of the first one.

use std::path::PathBuf;

use concord_remote::socket::SocketLink;
use futures::future::{BoxFuture, FutureExt as _};

use super::directory::SOCKET;
use crate::concord::{Backend, Concord};
use crate::error::{Error, ErrorKind};
use crate::os;

impl Concord {
    /// Returns a handle with the same token, and the future that carries its calls until the connection ends. `None`:
    /// this is no guest.
    pub(in crate::concord) fn second_connection(&self) -> Option<(Self, BoxFuture<'static, Error>)> {
        let (true, Backend::Remote(remote)) = (self.is_guest(), &self.0) else {
            return None;
        };
        let (directory, link) = (
            PathBuf::from(remote.calls.endpoints().first()?),
            SocketLink::default(),
        );
        let db = Self::from(remote.calls.over_other_socket(link.clone()));
        let carry = async move {
            let mut stream = os::connect(&directory, SOCKET).await?;
            link.greet(&mut stream, false)
                .await?
                .map_err(std::io::Error::other)?;
            link.run(stream).await;
            Ok(())
        };
        let ended = carry.map(|ended: std::io::Result<()>| {
            let reason = ended
                .err()
                .map_or_else(|| "it has ended".to_owned(), |error| error.to_string());
            Error::new(
                ErrorKind::NotReady,
                format!("no connection to the owner: {reason}"),
            )
        });
        Some((db, ended.boxed()))
    }
}
