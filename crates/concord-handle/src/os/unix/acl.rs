//! Gives a socket the access control list of its directory. Only Linux has lists that change the meaning of a mode.

#[cfg(target_os = "linux")]
pub(super) use self::linux::follow;

/// Returns `false`: the mode alone decides.
#[cfg(not(target_os = "linux"))]
pub(super) const fn follow(_: &std::path::Path, _: &std::path::Path, _: bool) -> std::io::Result<bool> {
    Ok(false)
}

#[cfg(target_os = "linux")]
mod linux {
    use std::io;
    use std::path::Path;

    use rustix::fs::{XattrFlags, getxattr, lgetxattr, lremovexattr, lsetxattr};
    use rustix::io::Errno;

    /// The list is a version of 4 bytes, and entries of a tag (2 bytes), permissions (2) and an id (4), little-endian.
    const ATTRIBUTE: &str = "system.posix_acl_access";
    const HEAD_BYTES: usize = 4;
    const LIST_BYTES_MAX: usize = 64 << 10;
    const OWNING_GROUP: u8 = 0x04;
    const WRITE: u8 = 0b010;
    const READ_AND_WRITE: u8 = 0b110;

    /// Lets exactly those entries of the list connect that may write the directory. Returns whether it has a list.
    /// `has_group` says that the socket belongs to the group of the directory.
    pub(in crate::os::unix) fn follow(directory: &Path, socket: &Path, has_group: bool) -> io::Result<bool> {
        let present = read(|buffer| lgetxattr(socket, ATTRIBUTE, buffer))?;
        let Some(mut list) = read(|buffer| getxattr(directory, ATTRIBUTE, buffer))? else {
            // The socket may have inherited a default list.
            if present.is_some() {
                lremovexattr(socket, ATTRIBUTE)?;
            }
            return Ok(false);
        };
        let entries = list.get_mut(HEAD_BYTES..).unwrap_or_default();
        for [tag, _, permissions, ..] in entries.as_chunks_mut::<8>().0 {
            let connects = *permissions & WRITE != 0 && (*tag != OWNING_GROUP || has_group);
            *permissions = if connects { READ_AND_WRITE } else { 0 };
        }
        if present.as_ref() != Some(&list) {
            lsetxattr(socket, ATTRIBUTE, &list, XattrFlags::empty())?;
        }
        Ok(true)
    }

    fn read(get: impl FnOnce(&mut [u8]) -> Result<usize, Errno>) -> io::Result<Option<Vec<u8>>> {
        let mut list = vec![0; LIST_BYTES_MAX];
        match get(&mut list) {
            Ok(length) => {
                list.truncate(length);
                Ok(Some(list))
            }
            Err(Errno::NODATA | Errno::NOTSUP) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}
