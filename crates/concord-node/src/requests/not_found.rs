//! Errors about something that a request names: a thing that does not exist, or a key whose condition does not hold.

use concord_core::command::Command;
use concord_core::facts::Subject;
use concord_core::ids::Revision;
use concord_core::key::Key;
use concord_core::reply::Rejection;

use crate::error::{Error, ErrorKind};

/// A named thing that a request may not find, or not find as it requires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Named {
    /// A key.
    Key(Key),
    /// An index.
    Index(String),
    /// A subscription.
    Subscription(String),
}

impl Named {
    /// Returns the named thing that a command requires. Only commands that require one pay for the copy.
    pub(crate) fn in_command(command: &Command) -> Option<Self> {
        command.facts().subject.map(|subject| match subject {
            Subject::Key(key) => Self::Key(key.clone()),
            Subject::Index(name) => Self::index(name.as_str()),
            Subject::Subscription(name) => Self::Subscription(name.as_str().to_owned()),
        })
    }

    /// Returns the index with this name.
    pub fn index(name: &str) -> Self {
        Self::Index(name.to_owned())
    }

    /// Returns the error for a thing that does not exist.
    pub fn not_found(self) -> Error {
        let (kind, name) = match self {
            Self::Key(key) => return no_key(key.as_bytes()),
            Self::Index(name) => ("index", name),
            Self::Subscription(name) => ("subscription", name),
        };
        Error::new(ErrorKind::NotFound, format!("there is no {kind} `{name}`")).with(kind, name)
    }
}

/// Returns the error for a key that does not exist at this revision: for interfaces.
pub fn key_not_found(key: &[u8], revision: Revision) -> Error {
    no_key(key).at_revision(revision)
}

fn no_key(key: &[u8]) -> Error {
    about_key(Rejection::NotFound.into(), ":", key)
}

/// Adds a key to an error: to the message, after the word `link`, and as a fact for programs if the key is text.
fn about_key(error: Error, link: &str, key: &[u8]) -> Error {
    match std::str::from_utf8(key) {
        Ok(text) => {
            let message = format!("{}{link} `{text}`", error.message());
            error.with_message(message).with("key", text.to_owned())
        }
        Err(_) => {
            let message = format!("{}{link} `{}`", error.message(), key.escape_ascii());
            error.with_message(message)
        }
    }
}

/// Converts a rejection to an error. `about` is the thing that the command required.
pub(crate) fn refusal(rejection: Rejection, about: Option<Named>) -> Error {
    match (&rejection, about) {
        (Rejection::NotFound, Some(Named::Key(key))) => no_key(key.as_bytes()),
        (Rejection::ConditionFailed { .. }, Some(Named::Key(key))) => {
            about_key(rejection.into(), " for key", key.as_bytes())
        }
        (Rejection::IndexNotFound | Rejection::SubscriptionNotFound, Some(named)) => named.not_found(),
        _ => rejection.into(),
    }
}

#[cfg(test)]
mod tests {
    use concord_core::command::Lifetime;

    use super::*;

    /// A caller that writes many keys has to know which one was rejected.
    #[test]
    fn an_error_names_the_key_of_the_command() {
        let touch = |key: &'static [u8]| Command::Touch {
            key: Key::copy_of(key).unwrap(),
            lifetime: Lifetime::Forever,
        };
        let error = |key| refusal(Rejection::NotFound, Named::in_command(&touch(key)));
        let found = error(b"a b");
        assert_eq!(found.message(), "key not found: `a b`");
        assert_eq!(
            format!("{found:?}"),
            "Error(not_found: key not found: `a b`, key=Text(\"a b\"))"
        );
        let binary = error(b"a\xff");
        assert_eq!(binary.message(), "key not found: `a\\xff`");
        assert_eq!(binary.details().count(), 0);
        let failed = Rejection::ConditionFailed { current: None };
        let failed = refusal(failed, Named::in_command(&touch(b"k")));
        assert_eq!(failed.message(), "condition does not hold for key `k`");
    }
}
