//! Warns if a command works on a prefix that its token may read only in part.
//!
//! The warning follows from the rights alone. It does not depend on whether a hidden key exists.

use concord_kv::access::{Permission, Permissions};
use concord_kv::{Concord, Error, ErrorKind};

use crate::escape::shown;
use crate::output::note;

/// Prints a note unless the token may read every key with this prefix. `effect` says what the command does with the others.
pub(super) async fn warn_if_partial(db: &Concord, prefix: &str, effect: &str) {
    let keys = match prefix {
        "" => "every key".to_owned(),
        _ => format!("every key with the prefix `{}`", shown(prefix)),
    };
    match reads_all(db, prefix).await {
        Ok(true) => {}
        Ok(false) => note(&format!("the token may not read {keys}: {effect}")),
        Err(error) => note(&format!(
            "cannot check whether the token may read {keys}: {error}"
        )),
    }
}

/// All released servers refuse such a watch to a token that lacks a part of the prefix.
async fn reads_all(db: &Concord, prefix: &str) -> Result<bool, Error> {
    if db
        .whoami()
        .await?
        .everywhere
        .covers(Permissions::of(&[Permission::Read]))
    {
        return Ok(true);
    }
    match db.watch().prefix(prefix).whole().await {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == ErrorKind::Forbidden => Ok(false),
        Err(error) => Err(error),
    }
}
