//! The extended attributes that images and copies of volumes carry. See xattr(7).

use std::io;
use std::path::Path;

use rustix::buffer::spare_capacity;
use rustix::fs::{lgetxattr, llistxattr};
use rustix::io::Errno;

/// The kernel's limit for a value and for the list of names, in bytes.
const XATTR_MAX: usize = 64 << 10;
const USUAL_LIST_MAX: usize = 256;

/// Returns whether an attribute belongs to its file. The others control overlayfs or the host's security modules.
pub(crate) fn is_portable(name: &[u8]) -> bool {
    name == b"security.capability"
        || name.starts_with(b"system.posix_acl_")
        || name.starts_with(b"user.") && !name.starts_with(b"user.overlay.")
}

/// Lists the portable attributes, without following a symlink.
pub(crate) fn names(path: &Path) -> io::Result<Vec<Vec<u8>>> {
    // The kernel allocates and clears a buffer as large as ours, so a small one comes first.
    let mut list = Vec::with_capacity(USUAL_LIST_MAX);
    let mut listed = llistxattr(path, spare_capacity(&mut list));
    if listed == Err(Errno::RANGE) {
        list = Vec::with_capacity(XATTR_MAX);
        listed = llistxattr(path, spare_capacity(&mut list));
    }
    match listed {
        Ok(_) | Err(Errno::NOTSUP) => {}
        Err(error) => return Err(error.into()),
    }
    Ok(list.split(|byte| *byte == 0).filter(|name| is_portable(name)).map(<[u8]>::to_vec).collect())
}

/// Returns the names and values of the portable attributes.
pub(crate) fn read(path: &Path) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
    let mut xattrs = Vec::new();
    for name in names(path)? {
        let mut value = Vec::with_capacity(XATTR_MAX);
        lgetxattr(path, &name[..], spare_capacity(&mut value))?;
        xattrs.push((name, value));
    }
    Ok(xattrs)
}

#[cfg(test)]
mod tests {
    use rustix::fs::{XattrFlags, lsetxattr};

    use super::*;

    #[test]
    fn a_long_list_of_names_is_complete() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for n in 0..4 {
            lsetxattr(file.path(), format!("user.{n:0100}"), b"1", XattrFlags::empty()).unwrap();
        }
        assert_eq!(names(file.path()).unwrap().len(), 4);
    }
}
