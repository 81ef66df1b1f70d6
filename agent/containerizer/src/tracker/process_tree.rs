//! Process trees: finds the descendants of a process, and kills a whole tree.
//!
//! No process can leave the tree of its container. The container's first process adopts its orphaned descendants
//! (`PR_SET_CHILD_SUBREAPER`), so they stay below it while it lives, even after `setsid` or a double fork. This program
//! is a subreaper, too, so the processes that a first process leaves behind become children of this program.
//!
//! Such orphans must be distinguished from the first processes of running containers, which may belong to another agent
//! in the same program. So each first process is marked, see [`mark`]. Every other child of this program in another
//! session is an orphan.
//!
//! Loggers and terminals of containers are children of this program, too. They stay in its session, in process groups of
//! their own.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read as _};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::v1::ContainerId;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getpgrp, getsid};
use rustix::process::{Resource, Rlimit, WaitId, WaitIdOptions, getrlimit, prlimit, waitid};

use super::Tracker;

/// How many times to search for remaining processes of a container. Each round kills all that it finds, so many rounds
/// mean a very busy machine, or a process that forks faster than it can be killed.
const SWEEP_ROUNDS_MAX: usize = 2_500;
/// The pause between rounds: the time that a killed process takes to disappear.
const SWEEP_PAUSE: Duration = Duration::from_millis(2);
/// How many pauses the end of a container waits for its logger, which has at most two full pipes left to write.
const LOGGER_PAUSES_MAX: usize = 2_500;

/// The containers of one agent, each a process tree.
#[derive(Default)]
pub(crate) struct ProcessTrees {
    /// The pids of the started processes, with their container, until the container has ended.
    started: Mutex<BTreeMap<u32, Started>>,
    /// The pids of the loggers, with their container.
    loggers: Mutex<BTreeMap<u32, ContainerId>>,
}

/// A process that was started for a container.
struct Started {
    container: ContainerId,
    /// Set if an earlier agent has started it.
    adopted: Option<Adopted>,
}

/// The first process of a container of an earlier agent. The agent is not its parent, unless both are in one program.
#[derive(Clone, Copy)]
struct Adopted {
    started_ticks: u64,
    /// See [`mark`]. All processes of the container have it.
    mark: u64,
    /// It adopts the processes that the first one leaves behind.
    parent: u32,
}

impl Started {
    /// Whether this is still the process with that pid.
    fn is(&self, pid: u32) -> bool {
        match self.adopted {
            None => is_marked(pid),
            Some(adopted) => Stat::of(pid)
                .is_some_and(|stat| stat.started_ticks == adopted.started_ticks && stat.state != 'Z'),
        }
    }
}

impl ProcessTrees {
    /// Makes this program adopt orphans from now on.
    pub(crate) fn new() -> ProcessTrees {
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

    /// Waits for the container's logger to exit, for so many pauses at most, and forgets it.
    #[expect(clippy::disallowed_methods, reason = "it does not run on an actor's thread")]
    fn release_logger(&self, container: &ContainerId, n_pauses: usize) {
        let Some(pid) = self.loggers().iter().find(|(_, of)| *of == container).map(|(pid, _)| *pid) else {
            return;
        };
        let child = Pid::from_raw(pid as i32);
        let runs =
            || is_marked(pid) && waitpid(child, Some(WaitPidFlag::WNOHANG)) == Ok(WaitStatus::StillAlive);
        for _ in (0..n_pauses).take_while(|_| runs()) {
            std::thread::sleep(SWEEP_PAUSE);
        }
        if is_marked(pid) {
            // Without its mark, it is reaped with the orphans of a later container.
            let none = Rlimit { current: Some(0), maximum: Some(0) };
            let _ = prlimit(rustix::process::Pid::from_raw(pid as i32), Resource::Locks, none);
        }
        self.loggers().retain(|_, of| of != container);
    }

    /// The processes started for the container that still run, or are not reaped yet.
    fn roots(&self, container: &ContainerId) -> Vec<u32> {
        let started = self.started();
        let roots = started.iter().filter(|(pid, it)| it.container == *container && it.is(**pid));
        roots.map(|(pid, _)| *pid).collect()
    }

    /// Takes the processes started for the container out of the table.
    fn take(&self, container: &ContainerId) -> BTreeMap<u32, Started> {
        let mut started = self.started();
        let pids: Vec<u32> =
            started.iter().filter(|(_, it)| it.container == *container).map(|(pid, _)| *pid).collect();
        pids.iter().filter_map(|pid| started.remove_entry(pid)).collect()
    }

    /// The remaining processes of ended containers, from all agents in this program. Also loggers and terminals that have
    /// ended, because nobody else reaps them.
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
        // Check the session before the mark: a first process is marked before it leaves this program's session.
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
        // So that no other agent in this program reaps it, and frees its pid.
        if let Err(error) = mark(pid) {
            tracing::warn!(pid, %error, "cannot mark a logger; the end of its container will not wait for it");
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
    fn end(&self, container: &ContainerId) -> bool {
        let started = self.take(container);
        let adopted: Vec<Adopted> = started.values().filter_map(|it| it.adopted).collect();
        for round in 0..SWEEP_ROUNDS_MAX {
            if round > 0 {
                std::thread::sleep(SWEEP_PAUSE);
            }
            let roots = started.iter().filter(|(pid, it)| it.is(**pid)).map(|(pid, _)| *pid);
            let left: BTreeSet<u32> =
                roots.chain(self.orphans()).chain(adopted.iter().flat_map(left_behind)).collect();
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
        tracing::error!(left = ?self.orphans(), "orphans of a container are still there after SIGKILL");
        self.release_logger(container, 0);
        false
    }
}

/// Kills the containers that were being started when the agent ended.
impl Drop for ProcessTrees {
    fn drop(&mut self) {
        let left: BTreeSet<ContainerId> = self.started().values().map(|it| it.container.clone()).collect();
        for container in &left {
            self.end(container);
        }
    }
}

/// Marks a child of this program as the first process of a container.
///
/// The mark is the process's limit of file locks (RLIMIT_LOCKS), which Linux ignores since 2.4.25. Descendants inherit
/// it, but the value contains the pids of this program and of the child, so only the child itself matches.
pub(super) fn mark(pid: u32) -> io::Result<()> {
    let mark = Some(mark_of(pid));
    let child = rustix::process::Pid::from_raw(pid as i32);
    prlimit(child, Resource::Locks, Rlimit { current: mark, maximum: mark })?;
    Ok(())
}

/// The mark is lower than this program's own limit, because only root can raise a limit.
fn mark_of(pid: u32) -> u64 {
    let own = getrlimit(Resource::Locks).maximum.unwrap_or(u64::MAX).min(1 << 62);
    // Linux has no pids of more than 22 bits.
    own.saturating_sub(1 + (u64::from(std::process::id()) << 22 | u64::from(pid)))
}

fn is_marked(pid: u32) -> bool {
    mark_on(pid) == Some(mark_of(pid))
}

/// The mark of a process. Its descendants have it, too.
fn mark_on(pid: u32) -> Option<u64> {
    let limits = read(&format!("/proc/{pid}/limits")).ok()?;
    let locks = limits.lines().find_map(|line| line.strip_prefix("Max file locks"))?;
    locks.split_ascii_whitespace().nth(1)?.parse().ok()
}

/// The processes that the first process of an adopted container has left behind.
fn left_behind(adopted: &Adopted) -> Vec<u32> {
    let mut found = children(adopted.parent);
    found.retain(|pid| {
        mark_on(*pid) == Some(adopted.mark) && Stat::of(*pid).is_some_and(|stat| stat.state != 'Z')
    });
    found
}

/// From now on, orphaned descendants become children of this process.
pub(crate) fn adopt_orphans() -> io::Result<()> {
    nix::sys::prctl::set_child_subreaper(true).map_err(io::Error::from)
}

/// Whether this process has children, zombies included. Much cheaper than a look at `/proc`.
pub(crate) fn has_children() -> bool {
    // Also those that send no signal at their end.
    let all = WaitIdOptions::from_bits_retain(nix::libc::__WALL as u32);
    let peek = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT | all;
    !matches!(waitid(WaitId::All, peek), Err(rustix::io::Errno::CHILD))
}

/// Reads a file of `/proc`. These have no size, so `fs::read_to_string` would read them in many small pieces.
fn read(path: &str) -> io::Result<String> {
    let mut bytes = Vec::with_capacity(4096);
    // With `take` there is no call that asks for the size.
    fs::File::open(path)?.take(u64::MAX).read_to_end(&mut bytes)?;
    // A process can give itself a name that is not UTF-8.
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn parse_pids(text: &str) -> impl Iterator<Item = u32> {
    text.split_ascii_whitespace().filter_map(|pid| pid.parse().ok())
}

/// The pids in a directory of `/proc`.
fn pids_in(directory: &str) -> Vec<u32> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// All processes.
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
            // This kernel does not list the children of a thread.
            Err(_) => {
                let is_child = |child: &u32| Stat::of(*child).is_some_and(|stat| stat.parent == pid);
                return all().into_iter().filter(is_child).collect();
            }
        }
    }
    found
}

/// All descendants of `pid`, parents before children, without `pid` itself.
pub(crate) fn descendants(pid: u32) -> Vec<u32> {
    let mut found = children(pid);
    let mut seen: BTreeSet<u32> = found.iter().copied().collect();
    let mut at = 0;
    while let Some(parent) = found.get(at).copied() {
        found.extend(children(parent).into_iter().filter(|child| seen.insert(*child)));
        at += 1;
    }
    found
}

/// The fields of `/proc/<pid>/stat` that the agent uses.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Stat {
    pub(crate) parent: u32,
    pub(crate) group: u32,
    pub(crate) session: u32,
    /// `R`, `S`, `Z` and so on.
    pub(crate) state: char,
    /// Time in user mode, in clock ticks, with that of children it has waited for.
    pub(crate) user_ticks: u64,
    /// Time in the kernel, likewise.
    pub(crate) system_ticks: u64,
    pub(crate) threads: u32,
    pub(crate) resident_pages: u64,
    /// Its start time, in clock ticks after the boot.
    pub(crate) started_ticks: u64,
}

impl Stat {
    /// Reads the file; `None` if there is no such process.
    pub(crate) fn of(pid: u32) -> Option<Stat> {
        Stat::parse(&read(&format!("/proc/{pid}/stat")).ok()?)
    }

    fn parse(text: &str) -> Option<Stat> {
        // The name is in parentheses, and may itself contain spaces and parentheses.
        let fields: Vec<&str> = text[text.rfind(')')? + 1..].split_ascii_whitespace().collect();
        let number = |at: usize| fields.get(at)?.parse::<u64>().ok();
        Some(Stat {
            state: fields.first()?.chars().next()?,
            parent: number(1)? as u32,
            group: number(2)? as u32,
            session: number(3)? as u32,
            user_ticks: number(11)? + number(13)?,
            system_ticks: number(12)? + number(14)?,
            threads: number(17)? as u32,
            resident_pages: number(21)?,
            started_ticks: number(19)?,
        })
    }
}

/// The number of clock ticks per second.
pub(crate) fn ticks_per_second() -> f64 {
    nix::unistd::sysconf(nix::unistd::SysconfVar::CLK_TCK).ok().flatten().map_or(100.0, |ticks| ticks as f64)
}

fn signal(pid: u32, signal: Signal) {
    // The process may have ended already. If the signal failed for another reason, the next round finds the process
    // again.
    let _ = kill(Pid::from_raw(pid as i32), signal);
}

/// Sends a signal to all descendants of `pid`, but not to `pid` itself. Processes that are forked meanwhile may be
/// missed.
pub(crate) fn signal_descendants(pid: u32, with: Signal) {
    for descendant in descendants(pid) {
        signal(descendant, with);
    }
}

/// Kills `top`, a child of this process, and all its descendants. Stops them first, parents before children, until
/// there are no new ones, because a stopped process cannot fork.
///
/// A child keeps its pid until this process has reaped it. If `top` is not a child any more, another process has its
/// pid, and nothing is killed.
pub(crate) fn kill_tree(top: u32) {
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
pub(crate) fn kill_descendants(pid: u32) {
    if pid != std::process::id() || has_children() {
        kill_all(pid, BTreeSet::new());
    }
}

fn kill_all(top: u32, mut stopped: BTreeSet<u32>) -> BTreeSet<u32> {
    loop {
        let new: Vec<u32> = descendants(top).into_iter().filter(|pid| stopped.insert(*pid)).collect();
        if new.is_empty() {
            break;
        }
        for pid in new {
            signal(pid, Signal::SIGSTOP);
        }
    }
    for pid in &stopped {
        signal(*pid, Signal::SIGKILL);
    }
    stopped
}

/// A shell command that begins a session of its own once a line is written to the pipe, as the launcher does.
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

    use super::*;

    #[test]
    fn a_stat_line_is_read_whatever_the_process_is_called() {
        let line = "42 (a) b) S 7 42 40 0 -1 4194560 500 900 0 0 11 22 33 44 20 0 3 0 12345 9999 77 1844 0";
        let stat = Stat::parse(line).unwrap();
        assert_eq!((stat.parent, stat.group, stat.session, stat.state), (7, 42, 40, 'S'));
        assert_eq!((stat.user_ticks, stat.system_ticks), (11 + 33, 22 + 44));
        assert_eq!((stat.threads, stat.resident_pages, stat.started_ticks), (3, 77, 12345));
        assert_eq!(Stat::parse("42 (x"), None);
    }

    fn until(what: &str, state: impl Fn() -> bool) {
        let deadline = std::time::Instant::now() + Duration::from_secs(20);
        while !state() {
            assert!(std::time::Instant::now() < deadline, "waited for: {what}");
        }
    }

    #[test]
    fn ending_a_container_kills_its_orphans_but_no_process_of_another_agent() {
        let (ours, theirs) = (ProcessTrees::new(), ProcessTrees::new());
        let container = ContainerId::from("c");
        let [first, _] = [&ours, &theirs].map(|trees| {
            let (mut command, go) = in_own_session("env -i setsid sleep 1000 & exec sleep 1000");
            let pid = command.spawn().unwrap().id();
            trees.add(&container, pid);
            writeln!(&go).unwrap();
            until("both processes", || trees.processes(&container).len() == 2);
            pid
        });
        let orphan = ours.processes(&container)[1];
        signal(first, Signal::SIGKILL);
        waitpid(Pid::from_raw(first as i32), None).unwrap();
        assert!(ours.end(&container));
        assert_eq!(Stat::of(orphan), None);
        let others = theirs.processes(&container);
        assert_eq!(others.len(), 2);
        // The containers of an agent end with it.
        drop(theirs);
        assert!(others.into_iter().all(|pid| Stat::of(pid).is_none()));
    }

    #[test]
    fn nothing_but_a_child_of_this_process_is_killed() {
        let mut child = Command::new("/bin/sh").args(["-c", "sleep 100 & wait"]).spawn().unwrap();
        let deadline = std::time::Instant::now() + Duration::from_secs(10);
        while descendants(child.id()).is_empty() {
            assert!(std::time::Instant::now() < deadline, "the grandchild never came");
        }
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
        let deadline = std::time::Instant::now() + Duration::from_secs(10);
        while descendants(child.id()).is_empty() {
            assert!(std::time::Instant::now() < deadline, "the grandchild never came");
        }
        let grandchild = descendants(child.id())[0];
        assert!(descendants(std::process::id()).contains(&grandchild));
        kill_tree(child.id());
        child.wait().unwrap();
        while Stat::of(grandchild).is_some_and(|stat| stat.state != 'Z') {
            assert!(std::time::Instant::now() < deadline, "the grandchild was not killed");
        }
    }
}
