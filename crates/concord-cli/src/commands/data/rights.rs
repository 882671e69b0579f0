//! Finds out whether a token may read all keys with a prefix, for the commands that treat an unseen key as absent.
//!
//! The answer follows from the rights alone. It does not depend on whether a hidden key exists.

use concord_kv::access::{Permission, Permissions};
use concord_kv::{Concord, Error, ErrorKind};

use super::rate::Retry;
use crate::error::CliError;
use crate::escape::shown;
use crate::output::note;

/// The keys that a command works on.
struct Scope {
    prefix: String,
    /// Whether the token may read all of them.
    is_whole: bool,
}

impl Scope {
    /// For the token of a tenant, no prefix means its namespace.
    async fn of(db: &Concord, given: &str) -> Result<Self, Error> {
        let retry = Retry::per_request(db);
        let caller = retry.send(|| db.whoami()).await?;
        if caller.everywhere.covers(Permissions::of(&[Permission::Read])) {
            return Ok(Self {
                prefix: given.to_owned(),
                is_whole: true,
            });
        }
        let prefix = match &caller.tenant {
            Some(tenant) if given.is_empty() => format!("{tenant}:"),
            Some(_) | None => given.to_owned(),
        };
        let is_whole = may_watch_all(db, &prefix, retry).await?;
        Ok(Self { prefix, is_whole })
    }

    fn gap(&self) -> String {
        match self.prefix.as_str() {
            "" => "the token may not read every key".to_owned(),
            prefix => format!(
                "the token may not read every key with the prefix `{}`",
                shown(prefix)
            ),
        }
    }
}

/// Returns the prefix that `export` or `diff` reads. Fails if the token may read only a part, unless `--partial` accepts that.
pub(super) async fn readable(db: &Concord, given: &str, accepts_part: bool) -> Result<String, CliError> {
    if accepts_part {
        return Ok(given.to_owned());
    }
    let scope = Scope::of(db, given).await?;
    if scope.is_whole {
        return Ok(scope.prefix);
    }
    // A node refuses a scan if the token may read no key of its range. `--partial` does not help then.
    let scan = || db.scan().prefix(given).keys_only().limit(1);
    let message = match Retry::per_request(db).send(scan).await {
        Ok(_) => format!(
            "{}: use a narrower prefix or another token, or leave out the hidden keys with --partial",
            scope.gap()
        ),
        Err(error) if error.kind() != ErrorKind::Forbidden => return Err(error.into()),
        Err(_) if given.is_empty() => "the token may read no key: use another token".to_owned(),
        Err(_) => format!(
            "the token may read no key with the prefix `{}`: check the prefix, or use another token",
            shown(given)
        ),
    };
    Err(CliError::request("forbidden", message))
}

/// Returns the prefix under which `--prune` deletes. It is that of an export, so that no key is deleted for being outside of it.
pub(super) async fn prunable(db: &Concord, given: &str) -> Result<String, Error> {
    let scope = Scope::of(db, given).await?;
    if !scope.is_whole {
        note(&format!("{}: --prune does not delete hidden keys", scope.gap()));
    }
    Ok(scope.prefix)
}

/// Returns the prefix of an export if the token may read all of its keys, as a compare of that range needs.
pub(super) async fn comparable(db: &Concord, given: &str) -> Result<Option<String>, Error> {
    let scope = Scope::of(db, given).await?;
    Ok(scope.is_whole.then_some(scope.prefix))
}

/// All released servers refuse such a watch to a token that lacks a part of the prefix.
async fn may_watch_all(db: &Concord, prefix: &str, retry: Retry) -> Result<bool, Error> {
    match retry.send(|| db.watch().prefix(prefix).whole()).await {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == ErrorKind::Forbidden => Ok(false),
        // A node counts a watch only after it has authorized it, so an export needs no free watch.
        Err(error) if is_limit_of_watches(&error) => Ok(true),
        Err(error) => Err(error),
    }
}

/// Any other overload can come before the authorization. Only its text identifies the limit of the node.
fn is_limit_of_watches(error: &Error) -> bool {
    let is_of_tenant = error.text("quota") == Some("watches of this tenant");
    let is_of_node = error.message().contains("watches are open on this node");
    error.kind() == ErrorKind::Overloaded && (is_of_tenant || is_of_node)
}
