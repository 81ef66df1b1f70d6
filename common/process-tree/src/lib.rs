//! Finds, signals and kills the descendants of a process, through `/proc`. See proc(5).

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test waits with a deadline"))]

mod exec;
mod group;

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read as _};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use procfs::FromRead;
use rustix::process::{WaitId, WaitIdOptions, waitid};

pub use self::exec::{explain_exec_error, is_static};
pub use self::group::ProcessGroup;

/// Makes this process a subreaper, so that orphaned descendants become its children.
///
/// # Errors
///
/// The errors of `PR_SET_CHILD_SUBREAPER` in prctl(2).
pub fn adopt_orphans() -> io::Result<()> {
    nix::sys::prctl::set_child_subreaper(true).map_err(io::Error::from)
}

/// Returns whether this process has children, including zombies. Much cheaper than scanning `/proc`.
pub fn has_children() -> bool {
    // `__WALL` includes children that send no signal on exit.
    let all = WaitIdOptions::from_bits_retain(nix::libc::__WALL as u32);
    let peek = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT | all;
    !matches!(waitid(WaitId::All, peek), Err(rustix::io::Errno::CHILD))
}

/// Reads a `/proc` file. These report size 0, so `fs::read_to_string` would use many small reads.
///
/// # Errors
///
/// The errors of open(2) and read(2).
pub fn read(path: &str) -> io::Result<String> {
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

/// The children of `pid`, zombies included.
pub fn children(pid: u32) -> Vec<u32> {
    let mut found = Vec::new();
    for thread in pids_in(&format!("/proc/{pid}/task")) {
        match read(&format!("/proc/{pid}/task/{thread}/children")) {
            Ok(list) => found.extend(parse_pids(&list)),
            Err(_) if fs::exists("/proc/thread-self/children").unwrap_or(false) => {}
            // This kernel has no `children` files, so scan all processes.
            Err(_) => {
                let is_child = |child: &u32| Stat::of(*child).is_some_and(|stat| stat.parent == pid);
                return pids_in("/proc").into_iter().filter(is_child).collect();
            }
        }
    }
    found
}

/// The children of this process's main thread, which also gets the orphans that the process adopts. Unlike [`children`],
/// this does not read a file for each thread.
pub fn own_children() -> Vec<u32> {
    let own = std::process::id();
    read(&format!("/proc/{own}/task/{own}/children"))
        .map_or_else(|_| children(own), |it| parse_pids(&it).collect())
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

/// The fields of `/proc/<pid>/stat` that are of use here. See proc(5).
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
pub fn ticks_per_second() -> f64 {
    nix::unistd::sysconf(nix::unistd::SysconfVar::CLK_TCK).ok().flatten().map_or(100.0, |ticks| ticks as f64)
}

/// Sends a signal. Ignores a process that has exited.
pub fn signal(pid: u32, signal: Signal) {
    // The process may have exited already. If the signal failed for another reason, the next sweep finds the
    // process again.
    let _ = kill(Pid::from_raw(pid as i32), signal);
}

/// Sends a signal, which may be a real-time signal. Ignores a process that has exited.
pub fn signal_by_number(pid: u32, number: i32) {
    // SAFETY: kill(2) touches no memory.
    unsafe { nix::libc::kill(pid.cast_signed(), number) };
}

/// The most scans of a process tree. Its processes can resume each other, and so keep forking for ever.
const SCANS_MAX: usize = 8;

/// Kills a process and its descendants, and returns their pids. Descendants that resist [`stop_descendants`] may survive as
/// orphans of the nearest subreaper.
pub fn kill_tree(top: u32) -> BTreeSet<u32> {
    signal(top, Signal::SIGSTOP);
    let mut stopped = stop_descendants(top);
    stopped.insert(top);
    stopped.iter().for_each(|pid| signal(*pid, Signal::SIGKILL));
    stopped
}

/// Kills all descendants of this process, which must be a subreaper.
pub fn kill_descendants() {
    let mut killed = BTreeSet::new();
    while has_children() {
        let stopped = stop_descendants(std::process::id());
        if stopped.is_subset(&killed) {
            return;
        }
        stopped.iter().for_each(|pid| signal(*pid, Signal::SIGKILL));
        killed = stopped;
    }
}

/// Sends SIGSTOP to the descendants of `top`, parents before children, until no new ones appear or eight scans are done.
/// Returns the pids of the last scan, because earlier ones may have been reused.
pub fn stop_descendants(top: u32) -> BTreeSet<u32> {
    let mut stopped = BTreeSet::new();
    for _ in 0..SCANS_MAX {
        let found = descendants(top);
        let new: Vec<_> = found.iter().copied().filter(|pid| !stopped.contains(pid)).collect();
        new.iter().for_each(|pid| signal(*pid, Signal::SIGSTOP));
        stopped = found.into_iter().collect();
        if new.is_empty() {
            break;
        }
    }
    stopped
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::Duration;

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
}
