//! Containers as process trees.
//!
//! No process can escape its container's tree. The container's first process is a subreaper
//! (`PR_SET_CHILD_SUBREAPER`; see prctl(2)), so orphaned descendants stay under it even after `setsid` or a
//! double fork. The agent process is also a subreaper, so it adopts whatever a first process leaves behind.
//!
//! These orphans must be distinguished from the first processes of running containers, which may belong to
//! another agent in the same OS process. Each first process is therefore marked; see `mark`. Any unmarked
//! child in a different session is an orphan.
//!
//! The containers' loggers and terminals are also children of the agent process. They stay in its session, in
//! their own process groups.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::process::{Output, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesos_api::v1::ContainerId;
use mesos_process_tree::{
    Stat, adopt_orphans, children, descendants, kill_any_tree, read, signal, signal_by_number,
};
use nix::errno::Errno;
use nix::sys::signal::Signal;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getpgrp, getsid};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{PidfdFlags, Resource, Rlimit, getrlimit, pidfd_open, prlimit};

use super::Tracker;
use crate::images::Stop;

/// The maximum number of sweeps for a container's remaining processes. Each sweep kills everything it finds,
/// so many sweeps mean a very busy host or a process that forks faster than it can be killed.
const SWEEP_ROUNDS_MAX: usize = 2_500;
/// The pause between sweeps: roughly the time that a killed process takes to exit.
const SWEEP_PAUSE: Duration = Duration::from_millis(2);
/// How many pauses container cleanup waits for the logger, which has at most two full pipes left to write.
const LOGGER_PAUSES_MAX: usize = 2_500;

/// The containers of one agent, each a process tree.
#[derive(Default)]
pub struct ProcessTrees {
    /// The spawned processes by pid, kept until their container terminates.
    started: Mutex<BTreeMap<u32, Started>>,
    /// The pids of the loggers, with their container.
    loggers: Mutex<BTreeMap<u32, ContainerId>>,
}

/// A process that was started for a container.
struct Started {
    container: ContainerId,
    /// Set if a previous agent run started the process.
    adopted: Option<Adopted>,
}

/// The first process of a recovered container. The agent is not its parent, unless the previous agent ran in
/// the same OS process.
#[derive(Clone, Copy)]
struct Adopted {
    started_ticks: u64,
    /// See [`mark`]. All of the container's processes inherit it.
    mark: u64,
    /// The parent, which adopts the processes that the first process leaves behind.
    parent: u32,
}

impl Started {
    /// Returns whether `pid` still refers to this process.
    fn is(&self, pid: u32) -> bool {
        match self.adopted {
            None => is_marked(pid),
            Some(adopted) => Stat::of(pid)
                .is_some_and(|stat| stat.started_ticks == adopted.started_ticks && stat.state != 'Z'),
        }
    }
}

impl ProcessTrees {
    /// Creates a tracker and makes this process a subreaper.
    pub fn new() -> ProcessTrees {
        if let Err(error) = adopt_orphans() {
            tracing::error!(%error, "cannot adopt orphans: processes may outlive their container");
        }
        ProcessTrees::default()
    }

    fn started(&self) -> MutexGuard<'_, BTreeMap<u32, Started>> {
        self.started.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn loggers(&self) -> MutexGuard<'_, BTreeMap<u32, ContainerId>> {
        self.loggers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits up to `n_pauses` pauses for the container's logger to exit, then forgets it.
    fn release_logger(&self, container: &ContainerId, n_pauses: usize) {
        let Some(pid) = self.loggers().iter().find(|(_, of)| *of == container).map(|(pid, _)| *pid) else {
            return;
        };
        let child = Pid::from_raw(pid as i32);
        let runs =
            || is_marked(pid) && waitpid(child, Some(WaitPidFlag::WNOHANG)) == Ok(WaitStatus::StillAlive);
        for _ in (0..n_pauses).take_while(|_| runs()) {
            pause_until_exit(pid);
        }
        if is_marked(pid) {
            // Clear the mark, so that the logger is reaped with a later container's orphans.
            let none = Rlimit { current: Some(0), maximum: Some(0) };
            let _ = prlimit(rustix::process::Pid::from_raw(pid as i32), Resource::Locks, none);
        }
        self.loggers().retain(|_, of| of != container);
    }

    /// Returns the processes spawned for the container that are still running or not yet reaped.
    fn roots(&self, container: &ContainerId) -> Vec<u32> {
        let started = self.started();
        let roots = started.iter().filter(|(pid, it)| it.container == *container && it.is(**pid));
        roots.map(|(pid, _)| *pid).collect()
    }

    /// Removes and returns the processes spawned for the container.
    fn take(&self, container: &ContainerId) -> BTreeMap<u32, Started> {
        let mut started = self.started();
        let pids: Vec<u32> =
            started.iter().filter(|(_, it)| it.container == *container).map(|(pid, _)| *pid).collect();
        pids.iter().filter_map(|pid| started.remove_entry(pid)).collect()
    }

    /// Returns the leftover processes of terminated containers, for all agents in this OS process. Includes
    /// exited loggers and terminals, which nothing else reaps.
    fn orphans(&self) -> Vec<u32> {
        let own_session = getsid(None).map_or(0, |session| session.as_raw() as u32);
        let own_group = getpgrp().as_raw() as u32;
        let is_orphan =
            |stat: Stat| stat.session != own_session || stat.state == 'Z' && stat.group != own_group;
        let mut found = children(std::process::id());
        {
            let (started, loggers) = (self.started(), self.loggers());
            found.retain(|pid| !started.contains_key(pid) && !loggers.contains_key(pid));
        }
        found.retain(|pid| !awaited().contains(pid));
        // Check the session before the mark: a first process is marked before it leaves the agent's session.
        found.retain(|pid| Stat::of(*pid).is_some_and(is_orphan) && !is_marked(*pid));
        found
    }
}

impl Tracker for ProcessTrees {
    fn add(&self, container: &ContainerId, pid: u32) {
        libprocess::open_files::restore_limit_of(pid);
        self.started().insert(pid, Started { container: container.clone(), adopted: None });
        if let Err(error) = mark(pid) {
            tracing::warn!(pid, %error, "cannot mark a process; another agent in this program may kill it as an orphan");
        }
    }

    fn add_logger(&self, container: &ContainerId, pid: u32) {
        self.loggers().insert(pid, container.clone());
        // Mark it so that no other agent in this OS process reaps it and frees its pid.
        if let Err(error) = mark(pid) {
            tracing::warn!(pid, %error, "cannot mark a logger; container cleanup will not wait for it");
        }
    }

    fn adopt(&self, container: &ContainerId, pid: u32) -> bool {
        let (Some(stat), Some(mark)) = (Stat::of(pid), mark_on(pid)) else { return false };
        let adopted = Some(Adopted { started_ticks: stat.started_ticks, mark, parent: stat.parent });
        self.started().insert(pid, Started { container: container.clone(), adopted });
        stat.state != 'Z'
    }

    fn leave(&self, container: &ContainerId) {
        self.take(container);
        self.release_logger(container, 0);
    }

    fn collected(&self, container: &ContainerId, pid: u32) {
        self.started().retain(|started, it| *started != pid || it.container != *container);
    }

    fn processes(&self, container: &ContainerId) -> Vec<u32> {
        let roots = self.roots(container);
        let descendants: Vec<u32> = roots.iter().flat_map(|pid| descendants(*pid)).collect();
        roots.into_iter().chain(descendants).collect()
    }

    fn signal(&self, container: &ContainerId, with: Signal) {
        self.processes(container).into_iter().for_each(|pid| signal(pid, with));
    }

    fn kill(&self, container: &ContainerId) {
        self.roots(container).into_iter().for_each(|pid| drop(kill_any_tree(pid)));
    }

    #[expect(clippy::disallowed_methods, reason = "it does not run on an actor's thread")]
    fn kill_and_wait(&self, container: &ContainerId) -> bool {
        let started = self.take(container);
        let adopted: Vec<Adopted> = started.values().filter_map(|it| it.adopted).collect();
        for round in 0..SWEEP_ROUNDS_MAX {
            if round > 0 {
                std::thread::sleep(SWEEP_PAUSE);
            }
            let roots = started.iter().filter(|(pid, it)| it.is(**pid)).map(|(pid, _)| *pid);
            let left: BTreeSet<u32> =
                roots.chain(self.orphans()).chain(adopted.iter().flat_map(surviving_processes)).collect();
            if left.is_empty() {
                self.release_logger(container, LOGGER_PAUSES_MAX);
                return true;
            }
            for pid in left {
                kill_any_tree(pid);
                match waitpid(Pid::from_raw(pid as i32), Some(WaitPidFlag::WNOHANG)) {
                    Ok(_) | Err(Errno::ECHILD) => {}
                    Err(error) => tracing::warn!(pid, %error, "cannot reap an orphan"),
                }
            }
        }
        tracing::error!(left = ?self.orphans(), "orphans of a container survived SIGKILL");
        self.release_logger(container, 0);
        false
    }
}

/// Kills the containers that were being launched when the agent shut down.
impl Drop for ProcessTrees {
    fn drop(&mut self) {
        // Adopted containers are checkpointed, so the next agent recovers them. `adopt` runs on another thread, and
        // can follow the `leave` of an agent that exits during recovery.
        let left: BTreeSet<ContainerId> = self
            .started()
            .values()
            .filter(|it| it.adopted.is_none())
            .map(|it| it.container.clone())
            .collect();
        for container in &left {
            self.kill_and_wait(container);
        }
    }
}

/// Returns the children that [`output`] waits for.
fn awaited() -> MutexGuard<'static, BTreeSet<u32>> {
    static AWAITED: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());
    AWAITED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs a program that has its own process group. With `Command::output`, the cleanup of any container could reap it
/// as an orphan, and its exit status would be lost.
pub(crate) fn output(command: &mut std::process::Command) -> io::Result<Output> {
    let mut pids = awaited();
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let pid = child.id();
    pids.insert(pid);
    drop(pids);
    let output = child.wait_with_output();
    awaited().remove(&pid);
    output
}

/// Sleeps for [`SWEEP_PAUSE`], or until the process exits. See pidfd_open(2), which needs Linux 5.3.
fn pause_until_exit(pid: u32) {
    let pid = rustix::process::Pid::from_raw(pid.cast_signed());
    let process = pid.and_then(|pid| pidfd_open(pid, PidfdFlags::empty()).ok());
    let mut exit = process.as_ref().map(|it| PollFd::new(it, PollFlags::IN));
    let _ = poll(exit.as_mut_slice(), Some(&Timespec::try_from(SWEEP_PAUSE).unwrap_or_default()));
}

/// Marks a child of this process as the first process of a container.
///
/// The mark is stored in RLIMIT_LOCKS, which Linux has ignored since 2.4.25 (see getrlimit(2)). Descendants
/// inherit it, but the value encodes the pids of this process and of the child, so only the child itself
/// matches.
pub(super) fn mark(pid: u32) -> io::Result<()> {
    let mark = Some(mark_of(pid));
    let child = rustix::process::Pid::from_raw(pid as i32);
    prlimit(child, Resource::Locks, Rlimit { current: mark, maximum: mark })?;
    Ok(())
}

/// Returns the mark for a child. It is below this process's own limit, because only root can raise a hard
/// limit.
fn mark_of(pid: u32) -> u64 {
    let own = getrlimit(Resource::Locks).maximum.unwrap_or(u64::MAX).min(1 << 62);
    // Linux pids have at most 22 bits.
    own.saturating_sub(1 + (u64::from(std::process::id()) << 22 | u64::from(pid)))
}

fn is_marked(pid: u32) -> bool {
    mark_on(pid) == Some(mark_of(pid))
}

/// Reads the mark that a process has or has inherited.
fn mark_on(pid: u32) -> Option<u64> {
    // Not procfs, which would parse every limit of each candidate process for this one value.
    let limits = read(&format!("/proc/{pid}/limits")).ok()?;
    let locks = limits.lines().find_map(|line| line.strip_prefix("Max file locks"))?;
    locks.split_ascii_whitespace().nth(1)?.parse().ok()
}

/// Returns the processes that a recovered container's first process left behind.
fn surviving_processes(adopted: &Adopted) -> Vec<u32> {
    let mut found = children(adopted.parent);
    found.retain(|pid| {
        mark_on(*pid) == Some(adopted.mark) && Stat::of(*pid).is_some_and(|stat| stat.state != 'Z')
    });
    found
}

/// Tells a container's init to wait for the processes that outlive the program. Executors ignore this signal by default.
pub(crate) const WAIT_FOR_ALL: Signal = Signal::SIGURG;

/// Asks a program to exit. `launcher` is the executor or the container's first process that has started it.
pub fn request_stop(launcher: u32, stop: Stop) {
    let [own, of_children] =
        ["pid", "pid_for_children"].map(|kind| fs::read_link(format!("/proc/{launcher}/ns/{kind}")).ok());
    // A launcher outside the container's PID namespace has a second launcher as its only child.
    let mut processes = descendants(launcher).into_iter();
    let init = if own == of_children { Some(launcher) } else { processes.next() };
    if let (Stop::Shell(_), Some(init)) = (stop, init) {
        signal(init, WAIT_FOR_ALL);
    }
    match stop {
        // The program is the oldest child.
        Stop::Main(number) => processes.take(1).for_each(|pid| signal_by_number(pid, number)),
        Stop::All(number) | Stop::Shell(number) => processes.for_each(|pid| signal_by_number(pid, number)),
    }
}

/// Returns a shell command that starts a new session once a line is written to the pipe, as the launcher
/// does.
#[cfg(test)]
pub(crate) fn in_own_session(script: &str) -> (std::process::Command, io::PipeWriter) {
    let (waits, go) = io::pipe().unwrap();
    let mut command = std::process::Command::new("/bin/sh");
    command.args(["-c", "read go; exec setsid sh -c \"$0\"", script]).stdin(waits);
    (command, go)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::process::Command;

    use mesos_testkit::eventually;

    use super::*;

    #[test]
    fn cleanup_kills_orphans_but_not_another_agents_processes() {
        let (ours, theirs) = (ProcessTrees::new(), ProcessTrees::new());
        let container = ContainerId::from("c");
        let [first, _] = [&ours, &theirs].map(|trees| {
            let (mut command, go) = in_own_session("env -i setsid sleep 1000 & exec sleep 1000");
            let pid = command.spawn().unwrap().id();
            trees.add(&container, pid);
            writeln!(&go).unwrap();
            eventually(Duration::from_secs(20), "both processes", || trees.processes(&container).len() == 2);
            pid
        });
        let orphan = ours.processes(&container)[1];
        signal(first, Signal::SIGKILL);
        waitpid(Pid::from_raw(first as i32), None).unwrap();
        assert!(ours.kill_and_wait(&container));
        assert_eq!(Stat::of(orphan), None);
        let others = theirs.processes(&container);
        assert_eq!(others.len(), 2);
        // Dropping a tracker kills its containers.
        drop(theirs);
        assert!(others.into_iter().all(|pid| Stat::of(pid).is_none()));
    }

    #[test]
    fn an_awaited_program_is_not_an_orphan() {
        use std::os::unix::process::CommandExt;

        let file = tempfile::NamedTempFile::new().unwrap();
        let mut command = Command::new("/bin/sh");
        // The loop keeps the pipes open, so the shell stays a zombie.
        let script = "echo $$ >$0; while test -e $0; do sleep 0.05; done &";
        command.process_group(0).args(["-c", script]).arg(file.path());
        let waiter = std::thread::spawn(move || output(&mut command));
        let pid = || fs::read_to_string(file.path()).unwrap().trim().parse::<u32>().ok();
        eventually(Duration::from_secs(60), "the shell exits", || {
            pid().and_then(Stat::of).is_some_and(|stat| stat.state == 'Z')
        });
        assert!(!ProcessTrees::default().orphans().contains(&pid().unwrap()));
        drop(file);
        assert!(waiter.join().unwrap().unwrap().status.success());
    }

    #[test]
    fn dropping_the_tracker_spares_an_adopted_container() {
        let mut program = Command::new("sleep").arg("60").spawn().unwrap();
        mark(program.id()).unwrap();
        let tracker = ProcessTrees::new();
        assert!(tracker.adopt(&"c".into(), program.id()));
        drop(tracker);
        assert!(matches!(program.try_wait(), Ok(None)), "the container was killed");
        program.kill().unwrap();
        program.wait().unwrap();
    }
}
