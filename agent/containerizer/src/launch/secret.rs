//! Secrets as files. Their memory is never swapped, and only the container sees them.

use std::fmt;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use serde::{Deserialize, Serialize};

/// A directory that every machine has, and that is covered while a secret is mounted from there.
const COVERED: &str = "/sys";

/// The content of a secret. It does not appear in logs.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Secret(pub(crate) Vec<u8>);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

/// A file with a secret. Its name goes when this is dropped, but places where it is mounted keep it.
pub(super) struct SecretFile;

impl Secret {
    /// Only for a process with mounts of its own.
    pub(super) fn file(&self) -> io::Result<SecretFile> {
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
        mount(Some("ramfs"), COVERED, Some("ramfs"), flags, Some("mode=700"))?;
        let file = SecretFile;
        fs::write(file.path(), &self.0)?;
        // All programs in the container may read it, whatever their user.
        fs::set_permissions(file.path(), Permissions::from_mode(0o444))?;
        Ok(file)
    }
}

impl SecretFile {
    pub(super) fn path(&self) -> PathBuf {
        Path::new(COVERED).join("secret")
    }
}

impl Drop for SecretFile {
    fn drop(&mut self) {
        let _ = umount2(COVERED, MntFlags::MNT_DETACH);
    }
}
