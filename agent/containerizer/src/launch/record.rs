//! The record of how a container's program was launched, from which checks and `mesos exec` get their environment,
//! user and directory.
//!
//! The environment contains secrets, so the record is never written to disk. For a restarted agent, the container's
//! first process holds it in a sealed memfd. See memfd_create(2).

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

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

    /// Approximates the record of a container that was launched before agents kept records, so that its checks keep
    /// passing after an upgrade. Up to two launchers, with one variable each, precede the program in `processes`.
    pub(crate) fn of_legacy_container(processes: &[u32], sandbox: &Path) -> LaunchRecord {
        let read = |pid: &u32| -> BTreeMap<String, String> {
            let bytes = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
            let text = String::from_utf8_lossy(&bytes);
            let variables = text.split('\0').filter_map(|variable| variable.split_once('='));
            variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
        };
        let environment = processes.iter().take(3).map(read).find(|it| it.len() > 1).unwrap_or_default();
        let sandbox_in_image = environment.get("MESOS_SANDBOX").map(PathBuf::from).filter(|it| it != sandbox);
        let in_image = processes.get(1).filter(|_| sandbox_in_image.is_some());
        let directory = in_image.and_then(|pid| fs::read_link(format!("/proc/{pid}/cwd")).ok());
        let directory = directory.unwrap_or_else(|| sandbox.to_owned());
        LaunchRecord { environment, directory, sandbox_in_image, ..LaunchRecord::default() }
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
