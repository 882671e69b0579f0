//! A token in a file, which the client reads again after `unauthorized`.
//!
//! A node refuses a token before it does any work, so the client may repeat any request with the new one.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use concord_input::path::make_absolute;
use concord_input::secret::read_credential;
use parking_lot::Mutex;

use super::credentials::{Credentials, Token};
use super::{Client, ClientError};
use crate::link::TokenVersion;

pub(super) struct TokenFile {
    path: PathBuf,
    last: Mutex<(Option<Token>, TokenVersion)>,
}

impl TokenFile {
    pub(super) fn token(&self) -> Option<Token> {
        self.last.lock().0.clone()
    }

    /// Keeps the last token while the file has none, because a writer may have truncated it. Blocks.
    fn read_again(&self) {
        // A pipe can be read only once.
        if !self.path.is_file() {
            return;
        }
        let mut last = self.last.lock();
        if let Some(token) = read(&self.path)
            && last.0.as_ref() != Some(&token)
        {
            *last = (Some(token), last.1 + 1);
        }
    }
}

fn read(path: &Path) -> Option<Token> {
    let text = read_credential(path).ok()?;
    if text.is_empty() {
        return None;
    }
    Token::new(&text).ok()
}

impl Client {
    /// Lets the token of this client follow the file from which it was read.
    #[doc(hidden)]
    #[must_use]
    pub fn with_token_file(mut self, path: &Path) -> Self {
        let Credentials::Token(token) = self.credentials.clone() else {
            return self;
        };
        let mut path = path.to_owned();
        make_absolute(&mut path);
        let last = Mutex::new((token, TokenVersion::default()));
        self.credentials = Credentials::File(Arc::new(TokenFile { path, last }));
        self
    }

    /// Returns the version of the token that the next request sends.
    pub(crate) fn token_version(&self) -> TokenVersion {
        match &self.credentials {
            Credentials::File(file) => file.last.lock().1,
            Credentials::Token(_) | Credentials::Password(_) => TokenVersion::default(),
        }
    }

    /// Returns whether `error` refuses a token that the file no longer has. `sent` is the version before that request.
    pub(crate) fn has_newer_token(&self, error: &ClientError, sent: TokenVersion) -> bool {
        let Credentials::File(file) = &self.credentials else {
            return false;
        };
        if error.code() != "unauthorized" {
            return false;
        }
        file.read_again();
        self.token_version() != sent
    }

    /// Makes an attempt, and a second one if the first has sent an outdated token.
    pub(super) async fn with_present_token<T, F: Future<Output = Result<T, ClientError>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<T, ClientError> {
        let sent = self.token_version();
        match attempt().await {
            Err(error) if self.has_newer_token(&error, sent) => Box::pin(attempt()).await,
            outcome => outcome,
        }
    }
}
