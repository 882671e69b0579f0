//! Finds the user who could not use the files of this process: new files are private to their user.

use std::path::Path;
use std::{fs, io};

use crate::lifecycle::directory::recorded::ProgramSettings;
use crate::lifecycle::directory::{Role, manifest};
use crate::os;

const ROOT: u32 = 0;

/// Returns the user whose directory this process would spoil as its owner.
pub(super) fn other_user(
    role: Role,
    starts_program: bool,
    program: Option<&ProgramSettings>,
    root: &Path,
) -> Option<u32> {
    let user = os::user()?;
    let identity = root.join("identity");
    let Some(store_user) = os::user_of(&identity) else {
        return other_user_of_empty(role, user, root);
    };
    if os::check_writable(&identity).is_err_and(|it| it.kind() == io::ErrorKind::PermissionDenied) {
        return Some(store_user);
    }
    // On a mount that forces an owner, the files of every user have that one. So the recorded user may continue.
    if program.is_some_and(|program| program.user == Some(user) && program.files_user != program.user) {
        return None;
    }
    // A platform may give each start of an application another user with the same group. So any user but root may start it.
    if role == Role::Application && starts_program && user != ROOT {
        return None;
    }
    let last_user = match program {
        Some(_) => os::user_of(&root.join(manifest::NAME))?,
        None => store_user,
    };
    (last_user != user).then_some(last_user)
}

/// I35: any client may start the server, so that must not take a directory without a store from its owner.
fn other_user_of_empty(role: Role, user: u32, root: &Path) -> Option<u32> {
    if !role.is_server() {
        return None;
    }
    let owner = os::user_of(root)?;
    if owner == ROOT || owner == user {
        return None;
    }
    if user_of_new_file(root) == Some(owner) {
        return None;
    }
    Some(owner)
}

/// Only a new file shows whether a mount forces an owner.
fn user_of_new_file(root: &Path) -> Option<u32> {
    let path = root.join(format!("user-{}.tmp", std::process::id()));
    drop(os::create_readable(&path).ok()?);
    let user = os::user_of(&path);
    fs::remove_file(path).ok().and(user)
}
