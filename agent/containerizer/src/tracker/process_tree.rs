//! Process trees: finds the descendants of a process, and kills a whole tree.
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
use std::io::{self, Read as _};
use std::process::{Output, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesos_api::v1::ContainerId;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getpgrp, getsid};
use procfs::FromRead;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{
    PidfdFlags, Resource, Rlimit, WaitId, WaitIdOptions, getrlimit, pidfd_open, prlimit, waitid,
};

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

/// Makes this process a subreaper, so that orphaned descendants become its children.
pub(crate) fn adopt_orphans() -> io::Result<()> {
    nix::sys::prctl::set_child_subreaper(true).map_err(io::Error::from)
}

/// Returns whether this process has children, including zombies. Much cheaper than scanning `/proc`.
pub(crate) fn has_children() -> bool {
    // `__WALL` includes children that send no signal on exit.
    let all = WaitIdOptions::from_bits_retain(nix::libc::__WALL as u32);
    let peek = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT | all;
    !matches!(waitid(WaitId::All, peek), Err(rustix::io::Errno::CHILD))
}

/// Reads a `/proc` file. These report size 0, so `fs::read_to_string` would use many small reads.
fn read(path: &str) -> io::Result<String> {
    let mut bytes = Vec::with_capacity(4096);
    // `take` avoids the system calls that query the size.
    fs::File::open(path)?.take(u64::MAX).read_to_end(&mut bytes)?;
    // A process can give itself a name that is not UTF-8.
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn parse_pids(text: &str) -> impl Iterator<Item = u32> {
    text.split_ascii_whitespace().filter_map(|pid| pid.parse().ok())
}

/// Returns the numeric entries of a `/proc` directory.
fn pids_in(directory: &str) -> Vec<u32> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// Returns the pids of all processes.
pub(crate) fn all() -> Vec<u32> {
    pids_in("/proc")
}

/// The children of `pid`, zombies included.
fn children(pid: u32) -> Vec<u32> {
    let mut found = Vec::new();
    for thread in pids_in(&format!("/proc/{pid}/task")) {
        match read(&format!("/proc/{pid}/task/{thread}/children")) {
            Ok(list) => found.extend(parse_pids(&list)),
            Err(_) if fs::exists("/proc/thread-self/children").unwrap_or(false) => {}
            // This kernel has no `children` files, so scan all processes.
            Err(_) => {
                let is_child = |child: &u32| Stat::of(*child).is_some_and(|stat| stat.parent == pid);
                return all().into_iter().filter(is_child).collect();
            }
        }
    }
    found
}

/// All descendants of `pid`, parents before children, without `pid` itself.
pub fn descendants(pid: u32) -> Vec<u32> {
    let mut found = children(pid);
    let mut seen: BTreeSet<u32> = found.iter().copied().collect();
    let mut at = 0;
    while let Some(parent) = found.get(at).copied() {
        found.extend(children(parent).into_iter().filter(|child| seen.insert(*child)));
        at += 1;
    }
    found
}

/// The fields of `/proc/<pid>/stat` that the agent uses. See proc(5).
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Stat {
    /// The parent's pid.
    pub parent: u32,
    /// The process group id.
    pub group: u32,
    /// The session id.
    pub session: u32,
    /// `R`, `S`, `Z` and so on.
    pub state: char,
    /// User CPU time in clock ticks, including reaped children.
    pub user_ticks: u64,
    /// System CPU time in clock ticks, including reaped children.
    pub system_ticks: u64,
    /// The number of threads.
    pub threads: u32,
    /// The resident set size, in pages.
    pub resident_pages: u64,
    /// The start time, in clock ticks since boot.
    pub started_ticks: u64,
}

impl Stat {
    /// Reads a process's stat file. Returns `None` if there is no such process.
    pub fn of(pid: u32) -> Option<Stat> {
        Stat::parse(&read(&format!("/proc/{pid}/stat")).ok()?)
    }

    fn parse(text: &str) -> Option<Stat> {
        let stat = procfs::process::Stat::from_read(text.as_bytes()).ok()?;
        Some(Stat {
            state: stat.state,
            parent: stat.ppid.try_into().ok()?,
            group: stat.pgrp.try_into().ok()?,
            session: stat.session.try_into().ok()?,
            user_ticks: stat.utime.checked_add_signed(stat.cutime)?,
            system_ticks: stat.stime.checked_add_signed(stat.cstime)?,
            threads: stat.num_threads.try_into().ok()?,
            resident_pages: stat.rss,
            started_ticks: stat.starttime,
        })
    }
}

/// The number of clock ticks per second.
pub(crate) fn ticks_per_second() -> f64 {
    nix::unistd::sysconf(nix::unistd::SysconfVar::CLK_TCK).ok().flatten().map_or(100.0, |ticks| ticks as f64)
}

fn signal(pid: u32, signal: Signal) {
    // The process may have exited already. If the signal failed for another reason, the next sweep finds the
    // process again.
    let _ = kill(Pid::from_raw(pid as i32), signal);
}

/// Tells a container's init to wait for the processes that outlive the program. Executors ignore this signal by default.
pub(crate) const WAIT_FOR_ALL: Signal = Signal::SIGURG;

/// Whether any descendant of `pid` has yet to exit.
pub fn has_live_descendants(pid: u32) -> bool {
    descendants(pid).into_iter().filter_map(Stat::of).any(|it| it.state != 'Z' || it.threads > 1)
}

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

/// Sends a signal, which may be a real-time signal. Ignores a process that has exited.
pub fn signal_by_number(pid: u32, number: i32) {
    // SAFETY: kill(2) touches no memory.
    unsafe { nix::libc::kill(pid.cast_signed(), number) };
}

/// Kills `top`, a child of this process, and all its descendants. First stops them with SIGSTOP, parents
/// before children, until no new ones appear, because a stopped process cannot fork.
///
/// A child keeps its pid until it is reaped. If `top` is no longer a child, the pid may have been reused, and
/// nothing is killed.
pub fn kill_tree(top: u32) {
    if Stat::of(top).is_none_or(|stat| stat.parent != std::process::id()) {
        return;
    }
    kill_any_tree(top);
}

/// Kills any process and all its descendants, and returns their pids.
pub(crate) fn kill_any_tree(top: u32) -> BTreeSet<u32> {
    signal(top, Signal::SIGSTOP);
    kill_all(top, BTreeSet::from([top]))
}

/// Kills all descendants of `pid`, but not `pid` itself.
pub fn kill_descendants(pid: u32) {
    if pid != std::process::id() || has_children() {
        kill_all(pid, BTreeSet::new());
    }
}

/// Sends SIGSTOP to the descendants of `top` until no new ones appear, and returns their pids.
pub fn stop_descendants(top: u32) -> BTreeSet<u32> {
    let mut stopped = BTreeSet::new();
    loop {
        let new: Vec<u32> = descendants(top).into_iter().filter(|pid| stopped.insert(*pid)).collect();
        if new.is_empty() {
            return stopped;
        }
        for pid in new {
            signal(pid, Signal::SIGSTOP);
        }
    }
}

fn kill_all(top: u32, mut stopped: BTreeSet<u32>) -> BTreeSet<u32> {
    stopped.extend(stop_descendants(top));
    for pid in &stopped {
        signal(*pid, Signal::SIGKILL);
    }
    stopped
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
    fn a_stat_line_is_read_whatever_the_process_is_called() {
        let line = "42 (a) b) S 7 42 40 0 -1 4194560 500 900 0 0 11 22 33 44 20 0 3 0 12345 9999 77 1844 0 \
                    0 0 0 0 0 0 0 0 0 0 0 17 1 0 0 0 0 0 0 0 0 0 0 0 0 0\n";
        let stat = Stat::parse(line).unwrap();
        assert_eq!((stat.parent, stat.group, stat.session, stat.state), (7, 42, 40, 'S'));
        assert_eq!((stat.user_ticks, stat.system_ticks), (11 + 33, 22 + 44));
        assert_eq!((stat.threads, stat.resident_pages, stat.started_ticks), (3, 77, 12345));
        assert_eq!(Stat::parse("42 (x"), None);
    }

    #[test]
    fn a_process_name_need_not_be_utf8() {
        std::thread::spawn(|| {
            nix::sys::prctl::set_name(c"\xff) (\n\xfe").unwrap();
            let stat = Stat::of(nix::unistd::gettid().as_raw() as u32).unwrap();
            assert_eq!(stat.parent, std::os::unix::process::parent_id());
        })
        .join()
        .unwrap();
    }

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
    fn nothing_but_a_child_of_this_process_is_killed() {
        let mut child = Command::new("/bin/sh").args(["-c", "sleep 100 & wait"]).spawn().unwrap();
        eventually(Duration::from_secs(10), "the grandchild starts", || !descendants(child.id()).is_empty());
        let grandchild = descendants(child.id())[0];
        kill_tree(grandchild);
        let stat = Stat::of(grandchild).unwrap();
        assert!(!"TZ".contains(stat.state), "it was killed: {stat:?}");
        kill_tree(child.id());
        child.wait().unwrap();
    }

    #[test]
    fn a_grandchild_is_killed_with_its_tree() {
        let mut child = Command::new("/bin/sh").args(["-c", "sleep 100 & wait"]).spawn().unwrap();
        eventually(Duration::from_secs(10), "the grandchild starts", || !descendants(child.id()).is_empty());
        let grandchild = descendants(child.id())[0];
        assert!(descendants(std::process::id()).contains(&grandchild));
        kill_tree(child.id());
        child.wait().unwrap();
        eventually(Duration::from_secs(10), "the grandchild is killed", || {
            Stat::of(grandchild).is_none_or(|stat| stat.state == 'Z')
        });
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
