//! Network namespaces that a bind mount keeps alive. See network_namespaces(7).

use std::fs::File;
use std::io;
use std::path::Path;

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};

/// Creates a network namespace with a loopback interface, and pins it with a bind mount on `file`.
pub(super) fn create(file: &Path) -> io::Result<()> {
    File::create(file)?;
    on_new_thread(|| {
        unshare(CloneFlags::CLONE_NEWNET)?;
        mount(Some("/proc/thread-self/ns/net"), file, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
        crate::launch::raise_loopback()
    })
}

/// Runs `work` in the network namespace that is mounted on `file`.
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
