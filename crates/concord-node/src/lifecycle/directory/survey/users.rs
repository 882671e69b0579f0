//! Finds the user who could not use the files of this process: new files are private to their user.

use std::path::Path;
use std::{fs, io};

use crate::lifecycle::directory::needs::Needs;
use crate::lifecycle::directory::{Opener, manifest};
use crate::os;

const ROOT: u32 = 0;

/// Returns the user whose directory this process would spoil as its owner.
pub(super) fn other_user(
    opener: Opener,
    is_on_demand: bool,
    needs: Option<&Needs>,
    root: &Path,
) -> Option<u32> {
    let (user, identity) = (os::user()?, root.join("identity"));
    let Some(store_user) = os::user_of(&identity) else {
        // I35: whoever happens to be first must not take an empty directory from its owner.
        let owner = os::user_of(root).filter(|owner| is_on_demand && ![ROOT, user].contains(owner))?;
        return (user_of_new_file(root) != Some(owner)).then_some(owner);
    };
    if os::check_writable(&identity).is_err_and(|it| it.kind() == io::ErrorKind::PermissionDenied) {
        return Some(store_user);
    }
    // On a mount that forces an owner, the files of every user have that one.
    let is_forced = needs.is_some_and(|needs| needs.user == Some(user) && needs.files_user != needs.user);
    // A platform may give each start of a program another user, with the same group.
    let may_change = opener == Opener::Program && !is_on_demand && user != ROOT;
    let last_user = needs.map_or(Some(store_user), |_| os::user_of(&root.join(manifest::NAME)));
    last_user.filter(|last| *last != user && !is_forced && !may_change)
}

/// Only a new file shows whether a mount forces an owner.
fn user_of_new_file(root: &Path) -> Option<u32> {
    let path = root.join(format!("user-{}.tmp", std::process::id()));
    drop(os::create_readable(&path).ok()?);
    let user = os::user_of(&path);
    fs::remove_file(path).ok().and(user)
}
