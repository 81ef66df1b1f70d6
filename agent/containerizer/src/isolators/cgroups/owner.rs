//! The cgroup of each container names the work directory of its agent. So an agent finds the containers that have outlived their
//! supervisor, whatever its flags and its log say, and never touches another's.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{XattrFlags, getxattr, setxattr};

use super::{MOUNT_POINT, teardown};
use crate::plan::IsolatorError;

/// Only root can read or write it. See xattr(7).
const ATTRIBUTE: &str = "trusted.mesos.agent";

/// Identifies a work directory on this host, even among agents that have the same path in different mount namespaces.
#[derive(Debug, Clone, Copy)]
pub struct Owner(pub u64);

impl Owner {
    /// # Errors
    ///
    /// The errors of stat(2).
    pub fn of(work_dir: &Path) -> io::Result<Owner> {
        let found = fs::metadata(work_dir)?;
        let identity = format!("{}:{}:{}", found.dev(), found.ino(), fs::canonicalize(work_dir)?.display());
        // FNV-1a, because the value must not change with the version of the standard library.
        let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        Ok(Owner(identity.bytes().fold(0xcbf2_9ce4_8422_2325, step)))
    }

    /// Does nothing for an agent in a user namespace, which then finds only the containers in its log.
    pub(super) fn mark(self, group: &Path) {
        let _ = setxattr(group, ATTRIBUTE, &self.0.to_be_bytes(), XattrFlags::empty());
    }

    /// Returns the marked cgroups below `top`.
    fn find(self, top: &Path) -> Vec<PathBuf> {
        let within = |group: PathBuf| {
            let mut value = [0; 8];
            match getxattr(&group, ATTRIBUTE, &mut value[..]) {
                Ok(_) => Vec::from_iter((value == self.0.to_be_bytes()).then_some(group)),
                Err(_) => self.find(&group),
            }
        };
        teardown::inside(top).flat_map(within).collect()
    }

    /// Kills the containers that are not `running`. Blocks until those are gone that are not `known` either, because nothing
    /// accounts for their resources. Both sets have container IDs.
    ///
    /// # Errors
    ///
    /// Fails after about 15 seconds if a process of an unknown container is blocked in the kernel.
    pub fn kill_orphans(
        self,
        running: &BTreeSet<String>,
        known: &BTreeSet<String>,
    ) -> Result<(), IsolatorError> {
        let is_in = |ids: &BTreeSet<String>, group: &Path| {
            group.file_name().and_then(|it| it.to_str()).is_some_and(|id| ids.contains(id))
        };
        let mut orphans = self.find(Path::new(MOUNT_POINT));
        orphans.retain(|it| !is_in(running, it) && teardown::kill_each(it) > 0);
        for group in orphans.iter().filter(|it| !is_in(known, it)) {
            tracing::warn!(cgroup = %group.display(), "killing a container that has outlived its supervisor");
            teardown::kill_all(group);
            if !teardown::wait_until_empty(group) {
                return Err(IsolatorError {
                    isolator: "cgroups",
                    what: format!("kill the container in `{}`", group.display()),
                    source: io::Error::other("a process is blocked in the kernel; try again when it is gone"),
                });
            }
        }
        Ok(())
    }
}
