//! Secrets as files. They are stored on a ramfs, so they are never swapped, and only the container sees them.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};

use mesos_api::process_options::FileTree;
use nix::mount::{MntFlags, MsFlags, mount, umount2};

use crate::plan::{Secret, SecretAccess};

/// A directory that exists on every host. The ramfs is mounted over it while a secret is being bind-mounted.
const STAGING_MOUNT: &str = "/sys";

/// A file that holds a secret. Dropping it unmounts the ramfs, but bind mounts of the file remain valid.
pub(super) struct SecretFile;

impl Secret {
    /// Writes the secret to a new ramfs. The process must be in its own mount namespace.
    pub(super) fn file(&self) -> io::Result<SecretFile> {
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
        mount(Some("ramfs"), STAGING_MOUNT, Some("ramfs"), flags, Some("mode=700"))?;
        let file = SecretFile;
        fs::write(file.path(), &self.0)?;
        // Readable by every user in the container.
        fs::set_permissions(file.path(), Permissions::from_mode(0o444))?;
        Ok(file)
    }
}

impl SecretFile {
    /// Unpacks shipped files on a new tmpfs. The process must be in its own mount namespace.
    pub(super) fn of_tree(tree: &FileTree, owner: Option<(u32, u32)>) -> io::Result<SecretFile> {
        mount(
            Some("tmpfs"),
            STAGING_MOUNT,
            Some("tmpfs"),
            MsFlags::MS_NOSUID | MsFlags::MS_NODEV,
            Some("mode=700"),
        )?;
        let file = SecretFile;
        crate::sandbox::file_tree::unpack(tree, &file.path(), owner)?;
        Ok(file)
    }

    /// The file is on a filesystem without setuid programs that only this container sees, so any owner is harmless.
    pub(super) fn set_access(&self, access: SecretAccess) -> io::Result<()> {
        chown(self.path(), access.uid, access.gid)?;
        match access.mode {
            Some(mode) => fs::set_permissions(self.path(), Permissions::from_mode(mode & 0o777)),
            None => Ok(()),
        }
    }

    pub(super) fn path(&self) -> PathBuf {
        Path::new(STAGING_MOUNT).join("secret")
    }
}

impl Drop for SecretFile {
    fn drop(&mut self) {
        let _ = umount2(STAGING_MOUNT, MntFlags::MNT_DETACH);
    }
}
