//! A private directory in `/tmp` that has the same path on all nodes of a gang.
//!
//! The sandbox cannot serve: its path differs between nodes, while `srun` and `mpirun` send paths to other nodes unchanged. It is
//! also too long for the Unix sockets that programs create in `TMPDIR`.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};

use mesos_api::try_eprintln;
use mesos_batch_api::protocol::Launch;
use mesos_batch_api::{Origin, Shipment};
use mesos_batch_shipping::protocol::worker_id;
use nix::libc::{O_DIRECTORY, O_NOFOLLOW};
use nix::unistd::{AccessFlags, access, geteuid};

use crate::error::WorkerError;

const PARENT: &str = "/tmp";
const PREFIX: &str = "/tmp/mesos-job-";
const TMP: &str = "tmp";
/// The name of a replacement home directory, here and in the sandbox.
pub(crate) const HOME: &str = "home";

/// Has `tmp/`, and the symlinks `work` and `home`. The workers of a gang that are on one machine share it.
pub(crate) struct Scratch {
    path: PathBuf,
    /// Each worker holds a shared flock(2), which also keeps systemd-tmpfiles from deleting old entries.
    lock: File,
}

impl Scratch {
    /// Takes the launch after its directory is final. Returns `None` for Slurm's commands, and if `/tmp` is not writable.
    pub(crate) fn create(launch: &Launch, sandbox: &Path) -> Result<Option<Scratch>, WorkerError> {
        if launch.job.spec.origin != Origin::Submit || !is_writable(PARENT) {
            return Ok(None);
        }
        let path = PathBuf::from(format!("{PREFIX}{:012x}", worker_id(&format!("scratch {}", launch.nonce))));
        let create = || -> io::Result<Scratch> {
            create_private(&path)?;
            let lock = File::options().read(true).custom_flags(O_DIRECTORY | O_NOFOLLOW).open(&path)?;
            if lock.metadata()?.uid() != geteuid().as_raw() {
                return Err(io::Error::other("it belongs to another user"));
            }
            lock.lock_shared()?;
            let scratch = Scratch { path: path.clone(), lock };
            create_private(&path.join(TMP))?;
            create_private(&sandbox.join(HOME))?;
            unless_present(symlink(sandbox.join(HOME), path.join(HOME)))?;
            unless_present(symlink(&launch.program.directory, path.join(Shipment::COPY)))?;
            // `--chdir=$PWD` names a temporary directory, like the copy's own path.
            File::create(path.join(Shipment::COPY_MARKER))?;
            Ok(scratch)
        };
        create().map(Some).map_err(WorkerError::file("create", &path))
    }

    /// Empties `tmp/`. Returns false if that fails.
    pub(crate) fn reset(&self) -> bool {
        let tmp = self.path.join(TMP);
        fs::remove_dir_all(&tmp).and_then(|()| create_private(&tmp)).is_ok()
    }

    /// Replaces the variables that name directories which this node lacks.
    pub(crate) fn apply(&self, env: &mut BTreeMap<String, String>, launch: &Launch, has_copy: bool) {
        let path = |name| self.path.join(name).display().to_string();
        if !env.get("TMPDIR").is_some_and(|it| is_writable(it)) {
            env.insert("TMPDIR".to_owned(), path(TMP));
        }
        // Keep a read-only home directory, because it may contain the user's packages. `HOME` defaults to `/` if the UID has no
        // entry in the image's /etc/passwd.
        // The user's own home directory is read-only only in an image, and programs expect to write there.
        let is_own = |home: &str| fs::metadata(home).is_ok_and(|home| home.uid() == geteuid().as_raw());
        let is_frozen = |home: &str| launch.program.image.is_some() && is_own(home) && !is_writable(home);
        let is_home = |home: &String| {
            home != "/" && access(home.as_str(), AccessFlags::X_OK).is_ok() && !is_frozen(home)
        };
        if has_copy && !env.get("HOME").is_some_and(is_home) {
            env.insert("HOME".to_owned(), path(HOME));
        }
        // Open MPI and MPICH start the ranks in `PWD` if it leads to the working directory.
        let (directory, link) = (Path::new(&launch.program.directory), path(Shipment::COPY));
        if launch.nodes.len() > 1
            && Shipment::copy_around(directory).is_some()
            && fs::read_link(&link).is_ok_and(|it| it == directory)
        {
            env.insert("PWD".to_owned(), link);
        }
    }
}

impl Drop for Scratch {
    /// The last worker deletes the directory.
    fn drop(&mut self) {
        if self.lock.unlock().is_ok()
            && self.lock.try_lock().is_ok()
            && let Err(error) = fs::remove_dir_all(&self.path)
        {
            try_eprintln!("cannot remove {}: {error}", self.path.display());
        }
    }
}

/// Removes the directories of the job that has submitted this job. They are deleted when that job ends.
pub(crate) fn forget_inherited(env: &mut BTreeMap<String, String>, origin: Origin) {
    let mut remove =
        |name| env.get(name).is_some_and(|it| it.starts_with(PREFIX)) && env.remove(name).is_some();
    remove("HOME");
    // Slurm always sets `TMPDIR`.
    if remove("TMPDIR") && origin != Origin::Submit {
        env.insert("TMPDIR".to_owned(), PARENT.to_owned());
    }
}

fn is_writable(directory: &str) -> bool {
    access(directory, AccessFlags::W_OK | AccessFlags::X_OK).is_ok()
}

fn create_private(directory: &Path) -> io::Result<()> {
    unless_present(DirBuilder::new().mode(0o700).create(directory))
}

fn unless_present(created: io::Result<()>) -> io::Result<()> {
    created.or_else(|error| if error.kind() == ErrorKind::AlreadyExists { Ok(()) } else { Err(error) })
}
