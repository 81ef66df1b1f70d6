//! The host that a benchmark runs on: its scratch directories, and the processes that they leave behind.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use mesos_testkit::{pids, processes_with};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::{TIMEOUT, is_full};

/// Held during cleanup. A signal also makes the benchmark itself fail, and cleanup must not run twice.
static CLEANUP: Mutex<()> = Mutex::new(());

/// Directories to remove.
static SCRATCH: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

fn lock<T>(mutex: &'static Mutex<T>) -> MutexGuard<'static, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Removes all scratch directories. After a signal no destructor has run, so it first kills their daemons and tasks.
fn clean_up() {
    for path in std::mem::take(&mut *lock(&SCRATCH)) {
        let daemons = processes_with(&format!("--work_dir={}/", path.display()));
        for pid in daemons.into_iter().chain(processes_in(&path)) {
            let _ = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL);
        }
        if let Err(error) = std::fs::remove_dir_all(&path) {
            eprintln!("could not remove {}: {error}", path.display());
        }
    }
}

/// Returns the PIDs of container processes whose sandbox is under `directory`.
pub fn processes_in(directory: &Path) -> Vec<u32> {
    let marker = format!("MESOS_DIRECTORY={}", directory.display());
    let is_in = |pid: &u32| {
        let environment = std::fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
        environment.split(|byte| *byte == 0).any(|variable| variable.starts_with(marker.as_bytes()))
    };
    pids().filter(is_in).collect()
}

/// Runs a benchmark and exits. Cleans up on success, error, panic, SIGINT and SIGTERM.
pub fn run(bench: impl FnOnce() -> Result<(), Box<dyn std::error::Error>>) -> ! {
    let watching = tokio::runtime::Builder::new_current_thread().enable_io().build().map(|runtime| {
        std::thread::spawn(move || {
            runtime.block_on(async {
                use tokio::signal::unix::{SignalKind, signal};
                let (Ok(mut interrupt), Ok(mut terminate)) =
                    (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
                else {
                    return;
                };
                tokio::select! {
                    _ = interrupt.recv() => {}
                    _ = terminate.recv() => {}
                }
                let _cleanup = lock(&CLEANUP);
                clean_up();
                std::process::exit(130);
            });
        })
    });
    if let Err(error) = watching {
        eprintln!("cannot handle signals; Ctrl-C will leave processes behind: {error}");
    }
    let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(bench));
    let _cleanup = lock(&CLEANUP);
    clean_up();
    std::process::exit(match outcome {
        Ok(Ok(())) => 0,
        Ok(Err(error)) => {
            eprintln!("the bench failed: {error}");
            1
        }
        // The panic has printed its message.
        Err(_) => 101,
    });
}

/// Creates a temporary directory that is removed when the benchmark exits.
pub fn scratch() -> io::Result<PathBuf> {
    scratch_in(&std::env::temp_dir())
}

/// Like [`scratch`], below `parent`.
pub fn scratch_in(parent: &Path) -> io::Result<PathBuf> {
    let path = tempfile::Builder::new().prefix("mesos-bench-").tempdir_in(parent)?.keep();
    lock(&SCRATCH).push(path.clone());
    Ok(path)
}

/// Removes the root cgroup `name`, which an agent leaves behind, and its descendants. Returns false if some are in use.
pub fn remove_cgroups(name: &str) -> bool {
    fn entries(path: &Path) -> impl Iterator<Item = PathBuf> {
        std::fs::read_dir(path).into_iter().flatten().flatten().map(|it| it.path())
    }
    fn remove(path: &Path) -> bool {
        !path.is_dir() || entries(path).all(|it| remove(&it)) && std::fs::remove_dir(path).is_ok()
    }
    let root = Path::new("/sys/fs/cgroup");
    entries(root).chain([root.to_owned()]).all(|hierarchy| remove(&hierarchy.join(name)))
}

/// Returns the path of the `mesos` binary from the same build profile as this benchmark.
///
/// # Errors
///
/// `NotFound` if the binary has not been built.
pub fn binary() -> io::Result<PathBuf> {
    let path = mesos_testkit::binary();
    if !path.is_file() {
        let build = if is_full() { "cargo build --release" } else { "cargo test --workspace --no-run" };
        let what = format!("{} does not exist; build it with `{build}`", path.display());
        return Err(io::Error::new(io::ErrorKind::NotFound, what));
    }
    Ok(path)
}

/// Polls `is_true` until it holds.
///
/// # Errors
///
/// `TimedOut` after [`TIMEOUT`].
pub fn eventually(what: &str, mut is_true: impl FnMut() -> bool) -> io::Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    while !is_true() {
        if Instant::now() > deadline {
            return Err(io::Error::new(
                io::ErrorKind::TimedOut,
                format!("timed out after {TIMEOUT:?} waiting until {what}"),
            ));
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    Ok(())
}
