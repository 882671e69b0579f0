//! The owner and the permissions of files with settings.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt as _, fchown};

use rustix::fs::{XattrFlags, fgetxattr, fremovexattr, fsetxattr};

/// Where Linux keeps the access control list of a file.
const ACL: &str = "system.posix_acl_access";
/// The largest extended attribute on Linux.
const ACL_BYTES_MAX: usize = 64 << 10;

/// Gives a new file the owner, the group and the permissions of another one.
pub(crate) fn copy_access(model: &File, new: &File) -> io::Result<()> {
    let wanted = model.metadata()?;
    let present = new.metadata()?;
    if present.uid() != wanted.uid() || present.gid() != wanted.gid() {
        fchown(new, Some(wanted.uid()), Some(wanted.gid()))?;
    }
    // With a list, the mode shows its mask. Without that list, the same mode would open the file to the whole group.
    let mut list = vec![0_u8; ACL_BYTES_MAX];
    if let Ok(length) = fgetxattr(model, ACL, list.as_mut_slice()) {
        list.truncate(length);
        fsetxattr(new, ACL, &list, XattrFlags::empty())?;
    } else {
        // This fails unless the new file has inherited a list from its folder.
        let _ = fremovexattr(new, ACL);
    }
    new.set_permissions(wanted.permissions())
}

/// Returns whether a file belongs to this user or to root, and not all users may write it.
///
/// Its group may, because Kubernetes gives the group of a pod that right in a volume.
pub(crate) fn is_trusted(file: &Metadata) -> bool {
    [0, rustix::process::geteuid().as_raw()].contains(&file.uid()) && file.mode() & 0o002 == 0
}
