//! The owner, mode, modification time and extended attributes of a file in an image.

use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::Path;

use mesos_api::team_ids::TeamIds;
use nix::unistd::geteuid;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, XattrFlags, lremovexattr, lsetxattr, utimensat};
use rustix::io::Errno;

use crate::host::xattrs;

const ACL_USER: u8 = 2;
const ACL_GROUP: u8 = 8;

#[derive(Debug, Default)]
pub(super) struct Attributes {
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) mode: u32,
    pub(super) mtime: Timespec,
    /// Names and values.
    pub(super) xattrs: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Attributes {
    pub(super) fn read(path: &Path, metadata: &Metadata) -> io::Result<Attributes> {
        let xattrs = xattrs::read(path)?;
        let (uid, gid, mode) = (metadata.uid(), metadata.gid(), metadata.mode());
        Ok(Attributes { uid, gid, mode, mtime: mtime_of(metadata), xattrs })
    }

    /// Translates the owner, and the users and groups in ACLs, from an image's IDs to the host's.
    pub(super) fn shift(&mut self, ids: TeamIds) {
        (self.uid, self.gid) = (ids.shift(self.uid), ids.shift(self.gid));
        let acls = self.xattrs.iter_mut().filter(|(name, _)| name.starts_with(b"system.posix_acl_"));
        // See `linux/posix_acl_xattr.h`: a version, then entries of a tag, permissions and an ID.
        for entry in acls.flat_map(|(_, acl)| acl.get_mut(4..).unwrap_or_default().as_chunks_mut::<8>().0) {
            if let [ACL_USER | ACL_GROUP, 0, _, _, a, b, c, d] = *entry {
                entry[4..].copy_from_slice(&ids.shift(u32::from_le_bytes([a, b, c, d])).to_le_bytes());
            }
        }
    }

    /// Replaces the attributes of `path`, without following a symlink.
    pub(super) fn apply(&self, path: &Path) -> io::Result<()> {
        let (kind, mut mode) = (fs::symlink_metadata(path)?.file_type(), self.mode & 0o7777);
        if geteuid().is_root() {
            // First, because chown(2) clears the setuid and setgid bits and the file capabilities.
            lchown(path, Some(self.uid), Some(self.gid))?;
        } else {
            // The agent must be able to copy and delete its files.
            mode |= if kind.is_dir() { 0o700 } else { 0o400 };
        }
        // These are from an earlier entry, or from the parent's default ACL.
        for name in xattrs::names(path)? {
            lremovexattr(path, &name[..])?;
        }
        for (name, value) in self.xattrs.iter().filter(|(name, _)| xattrs::is_portable(name)) {
            match lsetxattr(path, &name[..], value, XattrFlags::empty()) {
                // Like Docker, skip what the filesystem, the file type or the agent's privileges rule out.
                Err(Errno::NOTSUP | Errno::PERM) => {}
                result => result?,
            }
        }
        if !kind.is_symlink() {
            fs::set_permissions(path, Permissions::from_mode(mode))?;
        }
        set_mtime(path, self.mtime)
    }
}

pub(super) fn mtime_of(metadata: &Metadata) -> Timespec {
    Timespec { tv_sec: metadata.mtime(), tv_nsec: metadata.mtime_nsec() }
}

pub(super) fn set_mtime(path: &Path, time: Timespec) -> io::Result<()> {
    let times = Timestamps { last_access: time, last_modification: time };
    Ok(utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}
