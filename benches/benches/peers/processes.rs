//! The processes of a system: its daemons, its supervisors, and the instances of its service.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{fs, io};

/// The program that an instance runs.
const INSTANCE: &str = "sleep";

struct Process {
    pid: u32,
    parent: u32,
    name: String,
}

impl Process {
    /// See proc_pid_stat(5).
    fn parse(stat: &str) -> Option<Process> {
        let (pid, rest) = stat.split_once(" (")?;
        let (name, rest) = rest.rsplit_once(") ")?;
        let parent = rest.split(' ').nth(1)?.parse().ok()?;
        Some(Process { pid: pid.parse().ok()?, parent, name: name.to_owned() })
    }

    fn file(&self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.pid).into()
    }

    /// Returns the proportional set size (PSS) in bytes, or `None` if the process has exited.
    fn pss(&self) -> Option<f64> {
        let rollup = fs::read_to_string(self.file("smaps_rollup")).ok()?;
        let kib = rollup.lines().find_map(|line| line.strip_prefix("Pss:"))?;
        Some(kib.trim_end_matches("kB").trim().parse::<f64>().ok()? * 1024.0)
    }
}

/// Returns the processes that `is_root` selects, and their descendants, without this process.
fn trees(is_root: impl Fn(&Process) -> bool) -> io::Result<Vec<Process>> {
    let (mut pending, mut children) = (Vec::new(), BTreeMap::<u32, Vec<Process>>::new());
    for entry in fs::read_dir("/proc")?.flatten() {
        let stat = fs::read_to_string(entry.path().join("stat")).unwrap_or_default();
        match Process::parse(&stat) {
            Some(process) if process.pid == std::process::id() => {}
            Some(process) if is_root(&process) => pending.push(process),
            Some(process) => children.entry(process.parent).or_default().push(process),
            None => {}
        }
    }
    let mut found = Vec::new();
    while let Some(process) = pending.pop() {
        pending.extend(children.remove(&process.pid).unwrap_or_default());
        found.push(process);
    }
    Ok(found)
}

/// Returns the processes of the running system. Its daemons may detach, so they are found by the benchmark's own network
/// namespace. A smoke test has none, and finds only its descendants.
fn of_system() -> io::Result<Vec<Process>> {
    if !mesos_benches::is_full() {
        return trees(|process| process.parent == std::process::id());
    }
    let own = fs::read_link("/proc/thread-self/ns/net")?;
    trees(|process| fs::read_link(process.file("ns/net")).is_ok_and(|namespace| namespace == own))
}

pub(crate) fn n_instances() -> io::Result<usize> {
    Ok(of_system()?.iter().filter(|process| process.name == INSTANCE).count())
}

/// Returns the PSS of the system's processes without the instances, in bytes.
pub(crate) fn overhead_bytes() -> io::Result<f64> {
    Ok(of_system()?.iter().filter(|process| process.name != INSTANCE).filter_map(Process::pss).sum())
}

/// Returns the first argument of each instance.
pub(crate) fn arguments_of_instances() -> io::Result<Vec<String>> {
    let argument = |process: &Process| {
        let command_line = fs::read_to_string(process.file("cmdline")).ok()?;
        command_line.split('\0').nth(1).map(str::to_owned)
    };
    Ok(of_system()?.iter().filter(|it| it.name == INSTANCE).filter_map(argument).collect())
}
