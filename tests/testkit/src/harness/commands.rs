//! Runs the `mesos` binary and other programs, and polls the state of daemons.

use std::net::{SocketAddr, TcpListener};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::{SOON, eventually_is, eventually_ok};

/// A command that hangs fails its test, which prints the logs of its cluster.
const COMMAND_TIMEOUT_SECS: u32 = 300;

/// The `mesos` binary.
pub fn mesos() -> Command {
    program(&binary())
}

/// The path of the `mesos` binary. `TEST_MESOS` overrides it.
pub fn binary() -> PathBuf {
    // Cached, because `/proc/self` does not exist inside a machine.
    static BINARY: LazyLock<PathBuf> = LazyLock::new(|| {
        std::env::var_os("TEST_MESOS").map_or_else(|| crate::artifact("mesos"), PathBuf::from)
    });
    BINARY.clone()
}

/// Like `mesos`, for another binary that takes the same flags.
pub fn program(path: &Path) -> Command {
    let mut command = Command::new(path);
    for (name, _) in std::env::vars().filter(|(name, _)| name.to_ascii_uppercase().starts_with("MESOS_")) {
        command.env_remove(name);
    }
    // No file can be created there, so no `mesos local` continues with the directory that another test has left.
    command.env("XDG_STATE_HOME", "/dev/null");
    super::defaults::apply(&mut command);
    command
}

/// The exit code and output of a process. Invalid UTF-8 is replaced.
#[derive(Debug)]
pub struct CapturedOutput {
    /// The exit code, or `None` if a signal killed the process.
    pub code: Option<i32>,
    /// Everything written to stdout.
    pub stdout: String,
    /// Everything written to stderr.
    pub stderr: String,
}

impl CapturedOutput {
    /// Returns the exit code, stdout and stderr.
    pub fn into_parts(self) -> (Option<i32>, String, String) {
        (self.code, self.stdout, self.stderr)
    }

    /// Returns the exit code, and stdout followed by stderr.
    pub fn into_combined(self) -> (Option<i32>, String) {
        (self.code, self.stdout + &self.stderr)
    }

    /// Like `into_combined`, without trailing whitespace, and with -1 as the code of a killed process.
    pub fn into_trimmed(self) -> (i32, String) {
        let (code, text) = self.into_combined();
        (code.unwrap_or(-1), text.trim_end().to_owned())
    }
}

/// Makes SIGALRM kill `command` after [`COMMAND_TIMEOUT_SECS`]. The alarm survives exec, and children do not inherit it.
pub(super) fn with_deadline(command: &mut Command) -> &mut Command {
    let set_alarm = || {
        nix::unistd::alarm::set(COMMAND_TIMEOUT_SECS);
        Ok(())
    };
    // SAFETY: alarm(2) is async-signal-safe.
    unsafe { command.pre_exec(set_alarm) }
}

/// Runs `command` until it exits, and captures its output. Panics if that takes over five minutes.
#[track_caller]
pub fn capture(command: &mut Command) -> CapturedOutput {
    let output = with_deadline(command).output().expect("the command starts");
    let has_timed_out = output.status.signal() == Some(nix::libc::SIGALRM);
    assert!(!has_timed_out, "{command:?} has not exited: {}", String::from_utf8_lossy(&output.stderr));
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    CapturedOutput { code: output.status.code(), stdout: text(&output.stdout), stderr: text(&output.stderr) }
}

/// Like [`capture`], but panics on failure. Returns the trimmed stdout.
#[track_caller]
pub fn output_of(command: &mut Command) -> String {
    let output = capture(command);
    assert_eq!(output.code, Some(0), "{command:?}: {output:?}");
    output.stdout.trim().to_owned()
}

/// Returns the command for a shell script that stops at its first error.
pub fn script(text: &str) -> Command {
    let mut shell = program(Path::new("sh"));
    shell.args(["-ec", text]);
    shell
}

/// Sends a signal, written as for kill(1), such as `-TERM`. Panics if the process does not exist.
#[track_caller]
pub fn signal(pid: u32, name: &str) {
    assert!(try_signal(pid.cast_signed(), name), "could not send {name} to {pid}");
}

/// Like [`signal`], but returns whether the process exists. A negative `pid` names a process group.
#[track_caller]
pub fn try_signal(pid: i32, name: &str) -> bool {
    let signal: Signal = name.replace('-', "SIG").parse().expect("the name of a signal");
    kill(Pid::from_raw(pid), signal).is_ok()
}

/// Returns a free port below the kernel's ephemeral range.
pub fn free_port() -> u16 {
    static N_GIVEN: AtomicU32 = AtomicU32::new(0);
    const FIRST: u32 = 17_000;
    // Ports from 29,000 up are for tasks.
    const N: u32 = 12_000;
    // Each test process starts at a different port.
    let first = std::process::id().wrapping_mul(97);
    loop {
        let nth = first.wrapping_add(N_GIVEN.fetch_add(1, Ordering::Relaxed));
        let port = u16::try_from(FIRST + nth % N).expect("a port");
        if let Ok(probe) = TcpListener::bind(("127.0.0.1", port)) {
            // A child that another thread has forked keeps a copy of the socket until it execs. Closing would leave that copy
            // listening, whereas shutdown(2) affects all copies.
            let _ = std::net::TcpStream::from(std::os::fd::OwnedFd::from(probe))
                .shutdown(std::net::Shutdown::Both);
            return port;
        }
    }
}

/// Returns the status and body of `GET path`, or `None` without a response.
pub fn get(port: u16, path: &str) -> Option<(u16, String)> {
    request(port, "GET", path, &[], b"")
}

/// Returns the status and body of `POST path`, or `None` without a response.
pub fn post(port: u16, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Option<(u16, String)> {
    request(port, "POST", path, headers, body)
}

/// Sends one HTTP request to a loopback port on a new connection. Returns the status and body, or `None`
/// without a response. `Host` defaults to `localhost`.
pub fn request(
    port: u16,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Option<(u16, String)> {
    let address = SocketAddr::from(([127, 0, 0, 1], port)).into();
    let mut connection = mesos_client::HttpClient::new().connect(&address, Duration::from_secs(10)).ok()?;
    let host = headers.iter().all(|(name, _)| *name != "Host").then_some(("Host", "localhost"));
    let headers: Vec<_> = headers.iter().copied().chain(host).chain([("Connection", "close")]).collect();
    let response = connection.request(method, path, &headers, body).ok()?.into_text().ok()?;
    Some((response.status, response.body))
}

/// Returns the JSON response to `GET path`, or null on failure.
pub fn get_json(port: u16, path: &str) -> serde_json::Value {
    let body = get(port, path).filter(|(status, _)| *status == 200).map(|(_, body)| body);
    body.and_then(|body| serde_json::from_str(&body).ok()).unwrap_or_default()
}

/// The PIDs of all processes.
pub fn pids() -> impl Iterator<Item = u32> {
    let entries = std::fs::read_dir("/proc").expect("/proc").flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Returns the arguments of a process, joined by spaces, or `None` if it has exited.
pub fn command_line(pid: u32) -> Option<String> {
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).ok().filter(|line| !line.is_empty())?;
    Some(String::from_utf8_lossy(&line).trim_end_matches('\0').replace('\0', " "))
}

/// The other processes with `marker` on their command line.
pub fn processes_with(marker: &str) -> Vec<u32> {
    // The space lets a marker match the end of the last argument, as it does the end of any other.
    let has_marker = |pid: &u32| command_line(*pid).is_some_and(|line| (line + " ").contains(marker));
    pids().filter(|pid| *pid != std::process::id()).filter(has_marker).collect()
}

/// Returns whether a process with `marker` on its command line waits for a frozen file system. Needs root.
///
/// The state `D` does not tell: a shell is in it during each `vfork`, and any process during a page fault.
pub fn is_blocked_by_fsfreeze(marker: &str) -> bool {
    let kernel_stack = |pid| std::fs::read_to_string(format!("/proc/{pid}/stack")).ok();
    processes_with(marker).into_iter().filter_map(kernel_stack).any(|it| it.contains("mnt_want_write"))
}

/// The processes whose working directory is below `dir`, such as the containers of an agent.
pub fn processes_in(dir: &Path) -> Vec<u32> {
    let is_inside =
        |pid: &u32| std::fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|it| it.starts_with(dir));
    pids().filter(is_inside).collect()
}

/// Returns a `sleep` command of more than an hour that differs on every call and in every test process, for
/// use as a marker with [`processes_with`] and [`sleepers`].
pub fn unique_sleep() -> String {
    static N_GIVEN: AtomicU32 = AtomicU32::new(0);
    // The PID has a fixed width, so that no marker is a prefix of another.
    format!("sleep {}.{:07}", 5000 + N_GIVEN.fetch_add(1, Ordering::Relaxed), std::process::id())
}

/// Returns the PIDs of the `sleep` processes that run `command`, excluding shells and executors that have it
/// on their command line.
pub fn sleepers(command: &str) -> Vec<u32> {
    let mut found = processes_with(command);
    found.retain(|pid| {
        std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|comm| comm.trim() == "sleep")
    });
    found
}

/// Waits until the master on `port` leads and serves `/state`. `/health` responds earlier.
#[track_caller]
pub fn wait_for_master(port: u16) {
    eventually_is(SOON, "the master serves `/state`", Some(200), || {
        get(port, "/state").map(|(status, _)| status)
    });
}

/// Runs `mesos status` against `masters`, an [`address_list`], until its output satisfies `is_expected`.
#[track_caller]
fn wait_for_status(masters: &str, what: &str, is_expected: impl Fn(&CapturedOutput) -> bool) -> String {
    eventually_ok(SOON, what, || {
        let output = capture(mesos().arg("status").env("MESOS_MASTER", masters));
        if is_expected(&output) {
            return Ok(output.stdout);
        }
        // Each poll starts a process.
        std::thread::sleep(Duration::from_millis(200));
        Err(format!("{output:?}"))
    })
}

/// Waits until `mesos status` exits with 8 and prints `text`. Returns its output.
#[track_caller]
pub fn wait_for_problem(masters: &str, text: &str) -> String {
    let what = format!("`mesos status` reports {text:?}");
    wait_for_status(masters, &what, |output| output.code == Some(8) && output.stdout.contains(text))
}

/// Waits until `mesos status` exits with 0.
#[track_caller]
pub fn wait_for_no_problems(masters: &str) {
    wait_for_status(masters, "`mesos status` reports no problems", |output| output.code == Some(0));
}

/// Formats loopback ports as the value of `--masters` or `--master`.
pub fn address_list(ports: &[u16]) -> String {
    ports.iter().map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(",")
}

/// Wraps a command in a shell that runs `first` beforehand, such as `ulimit -n 100`.
pub fn after(first: &str, command: &Command) -> Command {
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &format!("{first}; exec \"$@\""), "sh"])
        .arg(command.get_program())
        .args(command.get_args())
        .envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    shell
}
