//! Reaps and signals the processes of an attempt.
//!
//! The worker is a subreaper and runs one attempt at a time, so its descendants are exactly that attempt's processes, also
//! after setsid(2) or a double fork. See PR_SET_CHILD_SUBREAPER(2const).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use mesos_batch_api::{Exit, Usage};
use mesos_process_tree::{ProcessGroup, Stat, ticks_per_second};
use nix::errno::Errno;
use nix::libc;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::unistd::{Pid, SysconfVar, sysconf};
use parking_lot::Mutex;

use crate::environment::STEP_VARIABLE;

/// See [`terminate_all`].
const SIGCONT_LEAD: Duration = Duration::from_millis(100);
/// The kernel counts resident pages per CPU, and sums them up lazily.
const RSS_ERROR_KIB: libc::c_long = 1024;

pub(crate) type OnExit = Box<dyn FnOnce(Exit, Usage) + Send>;

/// Adopts orphans, and blocks SIGCHLD for signalfd(2). Later threads inherit the signal mask.
pub(crate) fn become_reaper() -> nix::Result<()> {
    nix::sys::prctl::set_child_subreaper(true)?;
    SigSet::from(Signal::SIGCHLD).thread_block()
}

pub(crate) fn signal_leader(group: &ProcessGroup, signal: i32) {
    mesos_process_tree::signal_by_number(group.leader().as_raw().cast_unsigned(), signal);
}

/// Signals the outermost processes that have a handler, or else the leader. A shell would die of the signal, and not forward it.
pub(crate) fn signal_handlers(group: &ProcessGroup, signal: i32) {
    let (mut pending, mut handlers) = (vec![group.leader().as_raw().cast_unsigned()], BTreeSet::new());
    while let Some(pid) = pending.pop() {
        if catches(pid, signal) {
            handlers.insert(pid);
        } else {
            pending.extend(mesos_process_tree::children(pid));
        }
    }
    if handlers.is_empty() {
        signal_leader(group, signal);
    }
    for pid in handlers {
        mesos_process_tree::signal_by_number(pid, signal);
    }
}

/// The worker's children.
pub(crate) struct Children {
    exits: SignalFd,
    /// Locked during a spawn, so that no rank is reaped before it is listed.
    ranks: Mutex<BTreeMap<Pid, (ProcessGroup, OnExit)>>,
}

impl Children {
    pub(crate) fn new() -> nix::Result<Children> {
        let exits =
            SignalFd::with_flags(&Signal::SIGCHLD.into(), SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK)?;
        Ok(Children { exits, ranks: Mutex::default() })
    }

    /// Returns a signalfd that is readable after a child has exited.
    pub(crate) fn notifier(&self) -> BorrowedFd<'_> {
        self.exits.as_fd()
    }

    /// Starts a rank of a step. `command` has to create a process group.
    pub(crate) fn spawn_rank(&self, command: &mut Command, on_exit: OnExit) -> io::Result<Pid> {
        // SAFETY: the closure makes only system calls, and does not allocate.
        unsafe { command.pre_exec(move || Ok(SigSet::empty().thread_set_mask()?)) };
        let mut ranks = self.ranks.lock();
        let group = ProcessGroup::start(|| Ok(Pid::from_raw(command.spawn()?.id().cast_signed())))?;
        let pid = group.leader();
        ranks.insert(pid, (group, on_exit));
        Ok(pid)
    }

    /// Calls `reaped` for each child that has exited. Returns whether any child is left.
    pub(crate) fn reap(&self, mut reaped: impl FnMut(Pid, &Exit, &Usage)) -> bool {
        let mut ranks = self.ranks.lock();
        loop {
            let Ok(exited) = wait4() else { return false };
            let Some((pid, exit, usage)) = exited else { return true };
            reaped(pid, &exit, &usage);
            if let Some((_, on_exit)) = ranks.remove(&pid) {
                on_exit(exit, usage);
            }
        }
    }
}

/// Reaps a child without blocking. Fails with `ECHILD` if there are no children.
fn wait4() -> nix::Result<Option<(Pid, Exit, Usage)>> {
    let mut status = 0;
    // SAFETY: zeroes are a valid `rusage`, and the call writes only through the two pointers.
    let (pid, used) = unsafe {
        let mut used: libc::rusage = std::mem::zeroed();
        (Errno::result(libc::wait4(-1, &raw mut status, libc::WNOHANG | libc::__WALL, &raw mut used))?, used)
    };
    let status = ExitStatus::from_raw(status);
    let exit = Exit { code: status.code().unwrap_or(0), signal: status.signal().unwrap_or(0) };
    let micros = |time: libc::timeval| time.tv_sec as u64 * 1_000_000 + time.tv_usec as u64;
    let cpu_ms = (micros(used.ru_utime) + micros(used.ru_stime)) / 1000;
    Ok((pid != 0).then(|| {
        (
            Pid::from_raw(pid),
            exit,
            Usage { cpu_ms, peak_memory_kib: own_peak_kib(used.ru_maxrss), ..Usage::default() },
        )
    }))
}

/// Returns a child's `ru_maxrss`, or 0 if that may be the worker's size: Linux includes the time before execve(2).
fn own_peak_kib(max_rss: libc::c_long) -> u64 {
    let inherited = getrusage(UsageWho::RUSAGE_SELF).map_or(0, |worker| worker.max_rss());
    if max_rss > inherited + RSS_ERROR_KIB { max_rss as u64 } else { 0 }
}

pub(crate) fn descendants() -> Vec<Pid> {
    mesos_process_tree::descendants(std::process::id())
        .into_iter()
        .map(|pid| Pid::from_raw(pid.cast_signed()))
        .collect()
}

/// What the live processes use.
#[derive(Default)]
pub(crate) struct Sample {
    pub(crate) total: Usage,
    /// By step. The memory is the sum over the processes of its largest rank, as in Slurm's `MaxRSS`.
    pub(crate) steps: BTreeMap<u32, Usage>,
}

/// Measures the CPU time and the resident set sizes. `ru_maxrss` has only the largest process.
pub(crate) fn sample() -> Sample {
    let page_bytes = sysconf(SysconfVar::PAGE_SIZE).ok().flatten().unwrap_or(4096) as u64;
    let mut sample = Sample::default();
    // Each rank leads a session.
    let mut kib_by_session = BTreeMap::<u32, u64>::new();
    for pid in descendants() {
        let Some(stat) = Stat::of(pid.as_raw().cast_unsigned()) else { continue };
        let cpu_ms = ((stat.user_ticks + stat.system_ticks) as f64 * 1000.0 / ticks_per_second()) as u64;
        let kib = stat.resident_pages * page_bytes / 1024;
        sample.total.cpu_ms += cpu_ms;
        sample.total.peak_memory_kib += kib;
        let Some(step) = step_of(pid) else {
            sample.total.peak_script_memory_kib += kib;
            continue;
        };
        let of_rank = kib_by_session.entry(stat.session).or_default();
        *of_rank += kib;
        sample.steps.entry(step).or_default().add_node(&Usage {
            cpu_ms,
            peak_memory_kib: *of_rank,
            ..Usage::default()
        });
    }
    sample
}

fn stop_all() -> BTreeSet<u32> {
    mesos_process_tree::stop_descendants(std::process::id())
}

/// Sends SIGTERM while all processes are stopped, so that no new child misses it, and no script runs its next line.
///
/// A process with a handler for SIGCONT is continued a moment earlier. If bash gets two trapped signals at once during `wait`,
/// it runs only the trap for SIGCONT.
#[expect(clippy::disallowed_methods, reason = "the runner is not an actor")]
pub(crate) fn terminate_all() {
    let send = |pids: &[u32], signal| {
        pids.iter().rev().for_each(|pid| mesos_process_tree::signal_by_number(*pid, signal))
    };
    let (early, late): (Vec<_>, Vec<_>) =
        stop_all().into_iter().partition(|pid| catches(*pid, libc::SIGCONT));
    if !early.is_empty() {
        send(&early, libc::SIGCONT);
        std::thread::sleep(SIGCONT_LEAD);
    }
    send(&Vec::from_iter(mesos_process_tree::descendants(std::process::id())), libc::SIGTERM);
    send(&late, libc::SIGCONT);
}

/// Returns whether a process has a handler for a signal. See `SigCgt` in proc_pid_status(5).
fn catches(pid: u32, signal: i32) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let mask =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigCgt:")?.trim(), 16).ok());
    (1..=64).contains(&signal) && mask.is_some_and(|mask| mask & (1 << (signal - 1)) != 0)
}

pub(crate) fn kill_all() {
    mesos_process_tree::kill_descendants();
}

/// Returns whether all processes take SIGKILL, and one has yet to die of it, as when it is blocked in the kernel.
pub(crate) fn are_all_dying() -> bool {
    let mut live = descendants();
    live.retain(|pid| {
        Stat::of(pid.as_raw().cast_unsigned()).is_some_and(|it| it.state != 'Z' || it.threads > 1)
    });
    !live.is_empty()
        && live.iter().all(|pid| nix::sys::signal::kill(*pid, Signal::SIGKILL) != Err(Errno::EPERM))
}

/// Returns the ID of the step that a process belongs to.
pub(crate) fn step_of(pid: Pid) -> Option<u32> {
    let environ = std::fs::read(format!("/proc/{pid}/environ")).ok()?;
    let marker = environ
        .split(|&byte| byte == 0)
        .find_map(|it| it.strip_prefix(STEP_VARIABLE.as_bytes())?.strip_prefix(b"="))?;
    str::from_utf8(marker.rsplit(|&byte| byte == b'.').next()?).ok()?.parse().ok()
}
