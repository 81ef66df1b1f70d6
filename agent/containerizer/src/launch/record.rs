//! The record of how a container's program was launched, from which checks and `mesos exec` get their environment,
//! user and directory.
//!
//! The environment contains secrets, so the record is never written to disk. For a restarted agent, the container's
//! first process holds it in a sealed memfd. See memfd_create(2).

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;

use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};
use serde::{Deserialize, Serialize};

use crate::images::{Account, Stop};

const MEMFD_NAME: &str = "mesos-launch-record";

/// How a container's program was launched. Newer agents read the records of older ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LaunchRecord {
    pub(crate) environment: BTreeMap<String, String>,
    /// See [`ContainerConfig::user`](crate::ContainerConfig::user).
    pub(crate) user: Option<String>,
    pub(crate) account: Option<Account>,
    /// The initial working directory, inside the container.
    pub(crate) directory: PathBuf,
    /// The sandbox's path inside the container. `None` on the host's filesystem.
    pub(crate) sandbox_in_image: Option<PathBuf>,
    pub(crate) stop: Stop,
    pub(crate) limits: Vec<super::ProcessLimit>,
}

impl LaunchRecord {
    /// Returns the memfd that the container's first process must keep open.
    pub(super) fn seal(&self) -> io::Result<File> {
        let mut file = File::from(memfd_create(MEMFD_NAME, MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?);
        file.write_all(&serde_json::to_vec(self)?)?;
        fcntl_add_seals(&file, SealFlags::WRITE | SealFlags::GROW | SealFlags::SHRINK)?;
        Ok(file)
    }

    /// Reads the record from a container's first process.
    pub(crate) fn recover(pid: u32) -> Option<LaunchRecord> {
        let name = PathBuf::from(format!("/memfd:{MEMFD_NAME} (deleted)"));
        let mut files = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten().map(|entry| entry.path());
        let file = files.find(|file| fs::read_link(file).is_ok_and(|target| target == name))?;
        serde_json::from_slice(&fs::read(file).ok()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sealed_record_is_recovered_and_cannot_be_changed() {
        let record =
            LaunchRecord { directory: "/app".into(), stop: Stop::Main(3), ..LaunchRecord::default() };
        let mut file = record.seal().unwrap();
        assert!(file.write_all(b"x").is_err());
        assert_eq!(LaunchRecord::recover(std::process::id()), Some(record));
    }
}
