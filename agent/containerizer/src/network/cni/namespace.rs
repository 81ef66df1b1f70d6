//! Creates and enters network namespaces. See network_namespaces(7).

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use mesos_api::team_ids::TeamIds;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};

use crate::host::team_namespace::create_network_namespace;

/// Creates a network namespace with a loopback interface. With `ids`, a team's user namespace owns it.
pub(super) fn create(ids: Option<TeamIds>) -> io::Result<File> {
    on_new_thread(|| {
        match ids {
            Some(ids) => setns(create_network_namespace(ids)?, CloneFlags::CLONE_NEWNET)?,
            None => unshare(CloneFlags::CLONE_NEWNET)?,
        }
        crate::host::namespaces::raise_loopback()?;
        File::open("/proc/thread-self/ns/net")
    })
}

/// Returns a path at which a launcher can open `namespace` while this process keeps it open.
pub(super) fn path_of(namespace: &File) -> PathBuf {
    format!("/proc/{}/fd/{}", std::process::id(), namespace.as_raw_fd()).into()
}

/// Keeps `namespace` alive with a bind mount on `file`.
pub(super) fn pin(namespace: &File, file: &Path) -> io::Result<()> {
    File::create(file)?;
    Ok(mount(Some(&path_of(namespace)), file, None::<&str>, MsFlags::MS_BIND, None::<&str>)?)
}

/// Runs `work` in the network namespace at `file`.
pub(super) fn enter<T: Send>(file: &Path, work: impl FnOnce() -> T + Send) -> io::Result<T> {
    on_new_thread(|| {
        setns(File::open(file)?, CloneFlags::CLONE_NEWNET)?;
        Ok(work())
    })
}

/// Runs `work` on a short-lived thread, so that all other threads keep their namespace.
fn on_new_thread<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, work)?;
        thread.join().map_err(|_| io::Error::other("the namespace thread panicked"))?
    })
}
