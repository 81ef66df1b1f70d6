//! Runs masters and agents as child processes, and stops them when the benchmark exits.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

use crate::{TIMEOUT, is_full};

/// The grace period for a daemon to exit before it gets SIGKILL. An agent waits for its executors.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);

/// Running daemons, newest last.
static RUNNING: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

/// Held during cleanup. A signal also makes the benchmark itself fail, and cleanup must not run twice.
static CLEANUP: Mutex<()> = Mutex::new(());

/// Directories to remove.
static SCRATCH: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

fn lock<T>(mutex: &'static Mutex<T>) -> MutexGuard<'static, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Stops all daemons, newest first so that agents exit before their masters, and removes all scratch
/// directories.
fn clean_up() {
    let running = std::mem::take(&mut *lock(&RUNNING));
    for pid in running.into_iter().rev() {
        stop(pid);
    }
    for path in std::mem::take(&mut *lock(&SCRATCH)) {
        // Tasks outlive an agent that was killed.
        for pid in processes_in(&path) {
            let _ = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL);
        }
        if let Err(error) = std::fs::remove_dir_all(&path) {
            eprintln!("could not remove {}: {error}", path.display());
        }
    }
}

fn stop(pid: Pid) {
    let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    // SIGTERM would leave an agent's tasks running.
    let is_agent = line.split(|byte| *byte == 0).nth(1) == Some(b"agent");
    let _ = kill(pid, if is_agent { Signal::SIGUSR1 } else { Signal::SIGTERM });
    // `waitpid` fails if the child has already been reaped.
    while matches!(waitpid(pid, Some(WaitPidFlag::WNOHANG)), Ok(WaitStatus::StillAlive)) {
        if Instant::now() > deadline {
            eprintln!("process {pid} has not exited {SHUTDOWN_TIMEOUT:?} after SIGTERM; killing it");
            let _ = kill(pid, Signal::SIGKILL);
            let _ = waitpid(pid, None);
            return;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Returns the PIDs of container processes whose sandbox is under `directory`.
pub fn processes_in(directory: &Path) -> Vec<u32> {
    let marker = format!("MESOS_DIRECTORY={}", directory.display());
    let is_in = |pid: &u32| {
        let environment = std::fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
        environment.split(|byte| *byte == 0).any(|variable| variable.starts_with(marker.as_bytes()))
    };
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = processes.filter_map(|process| process.file_name().to_str()?.parse().ok());
    pids.filter(is_in).collect()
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
    let path = tempfile::Builder::new().prefix("mesos-bench-").tempdir()?.keep();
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

/// The benchmark is `target/release/deps/NAME`, or `target/debug/deps/NAME` as a smoke test.
pub(crate) fn profile_directory() -> io::Result<PathBuf> {
    Ok(std::env::current_exe()?.ancestors().nth(2).unwrap_or(Path::new("target/release")).to_owned())
}

/// Returns the path of the `mesos` binary from the same build profile as this benchmark.
///
/// # Errors
///
/// `NotFound` if the binary has not been built.
pub fn binary() -> io::Result<PathBuf> {
    let path = profile_directory()?.join("mesos");
    if !path.is_file() {
        let build = if is_full() { "cargo build --release" } else { "cargo test --workspace --no-run" };
        let what = format!("{} does not exist; build it with `{build}`", path.display());
        return Err(io::Error::new(io::ErrorKind::NotFound, what));
    }
    Ok(path)
}

/// Builds a `mesos` command with null stdin and stdout, and without the `MESOS_*` and `LIBPROCESS_*`
/// variables that would override flags.
pub fn mesos(arguments: &[&str]) -> io::Result<Command> {
    let mut command = Command::new(binary()?);
    let ours =
        |name: &str| name.to_ascii_uppercase().starts_with("MESOS_") || name.starts_with("LIBPROCESS_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(ours)) {
        command.env_remove(name);
    }
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null());
    Ok(command)
}

/// A running daemon.
#[derive(Debug)]
pub struct Daemon {
    pid: Pid,
    /// The listen address.
    pub address: SocketAddr,
}

impl Daemon {
    /// Spawns `mesos` with `arguments`, without waiting for it to be ready.
    pub fn start(arguments: &[&str], port: u16) -> io::Result<Daemon> {
        Daemon::start_at(arguments, SocketAddr::from(([127, 0, 0, 1], port)))
    }

    /// Like `start`, on any address of the calling thread's network namespace.
    pub fn start_at(arguments: &[&str], address: SocketAddr) -> io::Result<Daemon> {
        let (ip_flag, port_flag) = (format!("--ip={}", address.ip()), format!("--port={}", address.port()));
        let mut arguments = arguments.to_vec();
        arguments.extend_from_slice(&[&ip_flag, &port_flag, "--logging_level=ERROR"]);
        let child = mesos(&arguments)?.spawn()?;
        let pid = Pid::from_raw(child.id().cast_signed());
        lock(&RUNNING).push(pid);
        Ok(Daemon { pid, address })
    }

    /// Starts a master with `flags` and waits until it serves requests.
    pub fn master(flags: &[&str]) -> io::Result<Daemon> {
        let mut arguments = vec!["master"];
        arguments.extend_from_slice(flags);
        let daemon = Daemon::start(&arguments, free_port()?)?;
        eventually("the master serves", || super::http::get_json(daemon.address, "/slaves").is_ok())?;
        Ok(daemon)
    }

    /// Starts one master of a multi-master group, without waiting for it to be ready.
    pub fn group_master(flags: &[&str], port: u16) -> io::Result<Daemon> {
        let mut arguments = vec!["master"];
        arguments.extend_from_slice(flags);
        Daemon::start(&arguments, port)
    }

    /// Starts an agent of `master` with these flags, and waits until it is registered.
    pub fn agent(master: &Daemon, flags: &[&str]) -> io::Result<Daemon> {
        Daemon::agent_at(free_port()?, master, flags)
    }

    /// Like `agent`, but on a given port. A restarted agent needs its previous port to recover its tasks.
    pub fn agent_at(port: u16, master: &Daemon, flags: &[&str]) -> io::Result<Daemon> {
        let master_flag = format!("--master={}", master.address);
        let mut arguments = vec!["agent", &master_flag, "--registration_backoff_factor=10ms"];
        arguments.extend_from_slice(flags);
        let daemon = Daemon::start(&arguments, port)?;
        eventually("the agent is registered", || {
            let slaves = super::http::get_json(master.address, "/slaves").unwrap_or_default();
            slaves["slaves"].as_array().is_some_and(|slaves| !slaves.is_empty())
        })?;
        Ok(daemon)
    }

    /// Returns the daemon's resident set size in bytes.
    pub fn resident_bytes(&self) -> io::Result<u64> {
        self.bytes_of("VmRSS:")
    }

    /// Returns the daemon's anonymous resident memory in bytes, which excludes the executable's shared pages.
    pub fn anonymous_bytes(&self) -> io::Result<u64> {
        self.bytes_of("RssAnon:")
    }

    fn bytes_of(&self, field: &str) -> io::Result<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid))?;
        let line = status.lines().find_map(|line| line.strip_prefix(field));
        let kib = line.and_then(|line| line.trim().trim_end_matches(" kB").parse::<u64>().ok());
        Ok(kib.ok_or_else(|| io::Error::other(format!("/proc does not show {field}")))? * 1024)
    }

    /// Returns the daemon's thread count.
    pub fn n_threads(&self) -> io::Result<usize> {
        Ok(std::fs::read_dir(format!("/proc/{}/task", self.pid))?.count())
    }

    /// Returns the daemon's number of open file descriptors.
    pub fn n_descriptors(&self) -> io::Result<usize> {
        Ok(std::fs::read_dir(format!("/proc/{}/fd", self.pid))?.count())
    }

    /// Returns the daemon's user and system CPU time.
    pub fn cpu_time(&self) -> io::Result<Duration> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.pid))?;
        // The parenthesized `comm` field may contain spaces. `utime` and `stime` are the 12th and 13th fields
        // after it. See proc(5).
        let values = stat.rsplit_once(')').map_or("", |(_, values)| values);
        let ticks: u64 =
            values.split_whitespace().skip(11).take(2).filter_map(|it| it.parse::<u64>().ok()).sum();
        let per_second = nix::unistd::sysconf(nix::unistd::SysconfVar::CLK_TCK).ok().flatten().unwrap_or(100);
        Ok(Duration::from_secs_f64(ticks as f64 / per_second as f64))
    }

    /// Kills the daemon with SIGKILL, to simulate a crash.
    pub fn kill(self) {
        let _ = kill(self.pid, Signal::SIGKILL);
        let _ = waitpid(self.pid, None);
        lock(&RUNNING).retain(|pid| *pid != self.pid);
    }

    /// Shuts the daemon down gracefully.
    pub fn stop(self) {
        stop(self.pid);
        lock(&RUNNING).retain(|pid| *pid != self.pid);
    }
}

/// Returns an unused port that this process has not handed out before, below the kernel's ephemeral port
/// range.
///
/// # Errors
///
/// `AddrInUse` if no port is free.
pub fn free_port() -> io::Result<u16> {
    static N_GIVEN: AtomicU32 = AtomicU32::new(0);
    const FIRST: u32 = 18_000;
    const N: u32 = 10_000;
    // Start each benchmark process at a different offset.
    let next = || (FIRST + (std::process::id() * 97 + N_GIVEN.fetch_add(1, Ordering::Relaxed)) % N) as u16;
    let mut ports = std::iter::repeat_with(next).take(N as usize);
    ports.find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()).ok_or(io::ErrorKind::AddrInUse.into())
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
