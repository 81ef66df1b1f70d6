//! A process that ends with the test.

use std::fs;
use std::io::Read;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::stderr;
use crate::{SOON, eventually, eventually_some, processes_with};

/// A process that is killed on drop. The default value is a process that was never started.
#[derive(Default)]
pub struct Daemon(Process);

#[derive(Default)]
enum Process {
    #[default]
    NotStarted,
    Child(Child),
    /// Whichever process has this text on its command line. A test may restart it with `mesos admin nodes start`.
    Detached(String),
}

impl From<Child> for Daemon {
    fn from(child: Child) -> Daemon {
        Daemon(Process::Child(child))
    }
}

impl Daemon {
    /// Spawns `command` with stdin redirected from `/dev/null`. Unless the command redirects its stderr, that is printed only if
    /// the test fails.
    #[track_caller]
    pub fn start(command: &mut Command) -> Daemon {
        stderr::capture(command);
        command.stdin(Stdio::null()).spawn().expect("the command starts").into()
    }

    pub(super) fn detached(marker: String) -> Daemon {
        Daemon(Process::Detached(marker))
    }

    fn find_pid(&self) -> Option<u32> {
        match &self.0 {
            Process::NotStarted => None,
            Process::Child(child) => Some(child.id()),
            Process::Detached(marker) => processes_with(marker).first().copied(),
        }
    }

    /// Returns the process ID, as the test sees it.
    #[track_caller]
    pub fn pid(&self) -> u32 {
        self.find_pid().expect("the process runs")
    }

    /// Sends a signal, written as for kill(1), such as `-TERM`.
    #[track_caller]
    pub fn signal(&self, name: &str) {
        crate::signal(self.pid(), name);
    }

    /// Like `signal`, but does nothing if the process has exited.
    pub(super) fn try_signal(&self, signal: Signal) {
        if let Some(pid) = self.find_pid() {
            let _ = kill(Pid::from_raw(pid.cast_signed()), signal);
        }
    }

    /// Kills the process if it runs, and waits until its ports and locks are free.
    pub fn kill(&mut self) {
        if let Process::Child(child) = &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
        } else if let Some(pid) = self.find_pid() {
            self.try_signal(Signal::SIGKILL);
            // The command line disappears before the last thread has closed the files.
            let n_threads = || fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count);
            eventually(SOON, "a killed process exits", || n_threads() <= 1);
        }
    }

    /// Waits for a process that the test has spawned to exit.
    #[track_caller]
    pub fn wait(&mut self, timeout: Duration) -> ExitStatus {
        let Process::Child(child) = &mut self.0 else { panic!("the test has not spawned this process") };
        eventually_some(timeout, "a process exits", || child.try_wait().expect("a child can be waited for"))
    }

    /// Returns whether the process is still running. Reaps the process if it has exited.
    pub fn is_running(&mut self) -> bool {
        match &mut self.0 {
            Process::Child(child) => child.try_wait().expect("a child can be waited for").is_none(),
            _ => self.find_pid().is_some(),
        }
    }

    /// Returns whether the process runs and is not stopped by a signal.
    pub(super) fn can_respond(&self) -> bool {
        self.stat().first().is_some_and(|state| matches!(state.as_str(), "R" | "S" | "D"))
    }

    /// Reads the process's stdout to EOF.
    pub fn output(&mut self) -> String {
        let mut text = String::new();
        if let Process::Child(Child { stdout: Some(stdout), .. }) = &mut self.0 {
            stdout.read_to_string(&mut text).expect("text");
        }
        text
    }

    /// Returns a size in bytes from proc_pid_status(5), such as `VmRSS`, `VmHWM` or `RssAnon`.
    #[track_caller]
    pub fn memory(&self, field: &str) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("the process runs");
        let value = status.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        let kib: Option<u64> = value.and_then(|value| value.trim().strip_suffix(" kB")?.parse().ok());
        1024 * kib.expect("the field is a size")
    }

    /// Returns the number of open file descriptors.
    pub fn n_descriptors(&self) -> usize {
        fs::read_dir(format!("/proc/{}/fd", self.pid())).expect("the process runs").count()
    }

    /// Returns the user and system CPU time.
    pub fn cpu_time(&self) -> Duration {
        // `utime` and `stime`, in `USER_HZ`, which is 100 on every architecture that we support.
        let ticks =
            self.stat()[11..13].iter().map(|ticks| ticks.parse::<u64>().expect("a number")).sum::<u64>();
        Duration::from_millis(10 * ticks)
    }

    /// The fields of proc_pid_stat(5) after `comm`, which may contain spaces. Empty if there is no such process.
    fn stat(&self) -> Vec<String> {
        let stat = self.find_pid().and_then(|pid| fs::read_to_string(format!("/proc/{pid}/stat")).ok());
        let stat = stat.unwrap_or_default();
        stat.rsplit(')').next().unwrap_or_default().split_whitespace().map(str::to_owned).collect()
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            stderr::print_captured();
        }
    }
}
