//! Reads the second cluster secret.

use std::io;
use std::path::Path;

use concord_auth::HiddenText as Secret;

use super::PeerConfig;

impl PeerConfig {
    /// Reads [`PeerConfig::second_secret`] from a file. A file that is missing or empty has none, so that the same
    /// settings serve before, during and after a change of the secret. Blocks.
    ///
    /// # Errors
    ///
    /// If the file exists and cannot be read as text.
    pub(crate) fn read_second_secret(&mut self, path: &Path) -> io::Result<()> {
        self.second_secret = match concord_input::secret::read_shared(path) {
            Ok(text) => (!text.is_empty()).then(|| Secret::new(text.as_str())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        Ok(())
    }
}
