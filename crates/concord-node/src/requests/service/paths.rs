//! Shows the paths of a node only to callers who may read its status.
//!
//! The archive and the life cycle know no caller, so their messages name files, buckets and errors of the system. Each
//! such message passes this module on its way to a client.

use std::path::{MAIN_SEPARATOR, Path, is_separator};

use concord_auth::Read;

use super::Service;
use crate::error::{Error, ErrorKind};
use crate::requests::authorizer::Caller;

const HIDDEN: &str = "the cause names a file, a backup or the archive of this node, so only an administrator can see it: read the log of the node";

impl Service {
    /// Returns an error about the state of this node or of its archive, as this caller may see it.
    #[doc(hidden)]
    pub fn error_for(&self, caller: &Caller, error: Error) -> Error {
        let is_private = error.kind() == ErrorKind::BackupFailed || self.names_path(error.message());
        match is_private && !self.permits(caller, &Read::Status) {
            true => error.with_message(HIDDEN),
            false => error,
        }
    }

    /// Does the same for the reason why this node is not ready.
    pub(crate) fn reason_for(&self, caller: &Caller, reason: String) -> String {
        let error = self.error_for(caller, Error::new(ErrorKind::NotReady, reason));
        error.message().to_owned()
    }

    /// Does the same for the error of any request. Other kinds may quote a key, which can look like a path.
    #[cold]
    pub(super) fn hide_paths(&self, caller: &Caller, error: &mut Error) {
        if error.kind() == ErrorKind::NotReady {
            *error = self.error_for(caller, error.clone());
        }
    }

    fn names_path(&self, message: &str) -> bool {
        self.backups.paths().any(|path| names(message, path))
    }
}

/// Returns whether a message names a directory or something in it. A path such as `data` is also a word.
fn names(message: &str, directory: &Path) -> bool {
    let directory = directory.to_string_lossy();
    match directory.contains(is_separator) {
        true => message.contains(&*directory),
        false => message.contains(&format!("{directory}{MAIN_SEPARATOR}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_that_is_also_the_name_of_a_directory_is_no_path() {
        for (message, directory, is_named) in [
            ("this node has received no data yet", "data", false),
            ("data/log/1.log was deleted", "data", true),
            ("s3://bucket/prefix is encrypted", "s3://bucket/prefix", true),
            ("see docs/operations/outage.md", "/var/lib/concord", false),
        ] {
            assert_eq!(names(message, Path::new(directory)), is_named, "{message}");
        }
    }
}
