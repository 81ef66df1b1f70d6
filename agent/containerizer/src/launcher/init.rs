//! The processes that stay with a program: its init, and the launcher outside its PID namespace.
//!
//! An init starts the program, reaps the container's orphans and kills the processes that the program leaves behind. A first
//! process kills its container if the supervisor dies. If it is killed too, the kernel kills the program's process group, or
//! process 1 unless that has changed its user. Only a cgroup finds the rest.
//!
//! A container's orphans stay in its process tree. This init or `agent/executors/src/reaper.rs` adopts them,
//! or in an image the command itself, as process 1.

use std::io::{self, IsTerminal, PipeReader, PipeWriter, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use mesos_process_tree::{ProcessGroup, adopt_orphans, kill_descendants};
use mesos_supervisor::fork_server::Supervisor;
use mesos_supervisor::{WAIT_FOR_ALL, confirm};
use nix::errno::Errno;
use nix::libc;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::prctl::{set_name, set_pdeathsig};
use nix::sys::resource::{Resource, setrlimit};
use nix::sys::signal::{SigHandler, SigSet, Signal, kill, raise, signal};
use nix::sys::wait::waitpid;
use nix::unistd::{ForkResult, Pid, getpgid, getpid, setpgid, setsid, tcsetpgrp};
use rustix::process::{WaitOptions, wait};

/// Signals that init ignores because they are meant for the program. The container itself is destroyed with
/// SIGKILL.
const IGNORED_SIGNALS: [Signal; 6] =
    [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGQUIT, Signal::SIGUSR1, Signal::SIGUSR2];

/// What process 1 sends just before it executes the program, and again if that fails.
const EXECUTING: &str = "x";

/// The stack of a child until it executes its program, apart from the pointers to its arguments.
const SPAWN_STACK_BYTES: usize = 64 << 10;

/// The two sides of a fork into a PID namespace.
pub(super) enum Forked {
    Outside(FirstChild),
    Inside(Parent),
}

/// The first process inside the PID namespace.
pub(super) struct FirstChild {
    pid: Pid,
    pipe: PipeReader,
}

/// The parent of this process.
pub(super) enum Parent {
    Supervisor(Supervisor),
    /// The pipe to the launcher outside the PID namespace. It is closed on exec.
    Launcher(PipeWriter),
}

pub(super) fn fork() -> io::Result<Forked> {
    let (pipe, to_parent) = io::pipe()?;
    // SAFETY: the launcher is single-threaded.
    match unsafe { nix::unistd::fork() }? {
        ForkResult::Parent { child } => Ok(Forked::Outside(FirstChild { pid: child, pipe })),
        ForkResult::Child => {
            // A child does not inherit this. In a shared PID namespace, orphans would outlive their container.
            adopt_orphans()?;
            Ok(Forked::Inside(Parent::Launcher(to_parent)))
        }
    }
}

impl FirstChild {
    /// Waits for the child, which only its parent can do, and exits with the program's status. An init sends that status,
    /// because process 1 cannot terminate itself with a signal. See pid_namespaces(7).
    pub(super) fn follow(mut self, control: OwnedFd, is_init: bool, parent: &Parent) -> io::Result<ExitCode> {
        let reaper = Reaper::new(parent)?;
        if is_init {
            // The init answers the supervisor itself.
            drop(control);
            let ended = reaper.reap_until(Some(self.pid.as_raw()))?;
            return Ok(exit_with_status(self.read().parse().unwrap_or(ended)));
        }
        let control = (self.read() == EXECUTING).then_some(control);
        control.iter().for_each(confirm);
        let ended = reaper.reap_until(Some(self.pid.as_raw()))?;
        control.iter().for_each(confirm);
        Ok(exit_with_status(ended))
    }

    /// Returns all that the child sends until it exits or executes a program.
    fn read(&mut self) -> String {
        let mut text = String::new();
        let _ = self.pipe.read_to_string(&mut text);
        text
    }
}

impl Parent {
    /// Makes the kernel kill this process when its parent dies. A change of credentials undoes that, so call it after the
    /// last one. See PR_SET_PDEATHSIG(2const).
    pub(super) fn die_with(&self) -> io::Result<()> {
        set_pdeathsig(Signal::SIGKILL)?;
        if self.has_died() { Err(Errno::ESRCH.into()) } else { Ok(()) }
    }

    fn has_died(&self) -> bool {
        match self {
            Parent::Supervisor(supervisor) => supervisor.has_died(),
            // getppid(2) returns 0 for a parent in another PID namespace. A pipe without a reader has `POLLERR`.
            Parent::Launcher(pipe) => {
                poll(&mut [PollFd::new(pipe.as_fd(), PollFlags::empty())], PollTimeout::ZERO) == Ok(1)
            }
        }
    }

    /// Calls `exec`, which returns only if it fails, and lets the parent know the outcome.
    pub(super) fn around_exec(&self, exec: impl FnOnce() -> io::Error) -> io::Error {
        self.send(EXECUTING);
        let error = self.die_with().err().unwrap_or_else(exec);
        self.send(EXECUTING);
        error
    }

    fn send(&self, text: &str) {
        if let Parent::Launcher(pipe) = self {
            let _ = (&*pipe).write_all(text.as_bytes());
        }
    }
}

/// Keeps the signals for a task's process group, as from `kill 0` or Ctrl-C, away from init. The task gets a session of its
/// own. With a terminal, which belongs to init's session, it becomes the foreground process group instead.
pub(super) fn detach(task: &mut Command) {
    let (input, has_terminal) = (io::stdin(), io::stdin().is_terminal());
    let detach = move || {
        if !has_terminal {
            return Ok(setsid().map(drop)?);
        }
        setpgid(getpid(), getpid())?;
        // tcsetpgrp(3) stops a background process with SIGTTOU unless that signal is ignored.
        handle(&[Signal::SIGTTOU], SigHandler::SigIgn);
        tcsetpgrp(&input, getpid())?;
        handle(&[Signal::SIGTTOU], SigHandler::SigDfl);
        Ok(())
    };
    // SAFETY: the closure only makes system calls.
    unsafe { task.pre_exec(detach) };
}

/// Starts the program as a child, as posix_spawn(3) does. [`Command::spawn`] falls back to fork(2) for a command with
/// `pre_exec` closures, and copying this process's page tables only to free them costs as much as a short program.
pub(super) fn spawn(command: &mut Command) -> io::Result<Pid> {
    // `exec` would leave this process with the changed environment.
    debug_assert_eq!(command.get_envs().len(), 0);
    // For a script without `#!`, execvp(3) copies those pointers onto the stack.
    let mut stack = Vec::<u128>::with_capacity(
        (SPAWN_STACK_BYTES + command.get_args().len() * size_of::<usize>()) / size_of::<u128>(),
    );
    let (top, mut failure) = (stack.spare_capacity_mut().as_mut_ptr_range().end, None);
    let mut exec = || failure = Some(command.exec());
    let mut exec: &mut dyn FnMut() = &mut exec;
    extern "C" fn call(exec: *mut libc::c_void) -> libc::c_int {
        // SAFETY: the argument points to `exec`, which its suspended owner does not use meanwhile.
        unsafe { (*exec.cast::<&mut dyn FnMut()>())() };
        libc::EXIT_FAILURE
    }
    let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::SIGCHLD;
    // SAFETY: this process is single-threaded, and suspended until the child has executed its program or exited, so the two
    // never use their shared memory at once. The child has an aligned stack of its own. A successful
    // `exec` leaves the environment's lock held for reading, and this process does not change the environment afterwards.
    let child = unsafe { libc::clone(call, top.cast(), flags, (&raw mut exec).cast()) };
    let child = Pid::from_raw(Errno::result(child)?);
    failure.map_or(Ok(child), |error| {
        let _ = waitpid(child, None);
        Err(error)
    })
}

/// Waits for the program, sends its wait status to `parent`, and exits with the same status. Confirms the launch on
/// `control` once the container can receive signals.
pub(super) fn run(program: Pid, control: OwnedFd, parent: &Parent) -> io::Result<ExitCode> {
    SigSet::from(WAIT_FOR_ALL).thread_block()?;
    let reaper = Reaper::new(parent)?;
    // The death of process 1 kills its whole namespace.
    let group = (std::process::id() != 1).then(|| ProcessGroup::start(|| Ok(getpgid(Some(program))?)));
    let group = group.transpose()?;
    confirm(&control);
    let ended = reaper.reap_until(Some(program.as_raw()))?;
    confirm(control);
    if !is_pending(WAIT_FOR_ALL) {
        kill_descendants();
    }
    // This ends with ECHILD.
    let _ = reaper.reap_until(None);
    drop(group);
    parent.send(&ended.to_string());
    Ok(exit_with_status(ended))
}

/// Waits for this process's children, and kills them if its parent dies or its terminal hangs up.
struct Reaper<'a> {
    parent: &'a Parent,
    wakeups: SigSet,
    had_terminal: bool,
}

impl Reaper<'_> {
    /// Call it after the last change of credentials.
    fn new(parent: &Parent) -> io::Result<Reaper<'_>> {
        // `pkill -9 mesos` would leave nobody to find the container's processes.
        set_name(c"container-init")?;
        handle(&IGNORED_SIGNALS, SigHandler::SigIgn);
        let wakeups = Signal::SIGCHLD | Signal::SIGCONT;
        wakeups.thread_block()?;
        match parent {
            // This signal also wakes a process that has been stopped.
            Parent::Supervisor(_) => set_pdeathsig(Signal::SIGCONT)?,
            Parent::Launcher(_) => parent.die_with()?,
        }
        Ok(Reaper { parent, wakeups, had_terminal: io::stdout().is_terminal() })
    }

    /// Reaps children until `child` exits, and returns its raw wait status. See waitpid(2). The `nix` wrapper fails for
    /// a process that a real-time signal has killed.
    fn reap_until(&self, child: Option<i32>) -> io::Result<i32> {
        loop {
            while let Some((pid, status)) = wait(WaitOptions::NOHANG)? {
                if Some(pid.as_raw_nonzero().get()) == child {
                    return Ok(status.as_raw());
                }
            }
            // A hangup sends SIGCONT to the session leader. Process 1 would ignore the SIGHUP, and run on without its output.
            // Unlike vhangup(2), closing the master side also unlinks the terminal.
            let has_hung_up =
                self.had_terminal && nix::sys::stat::fstat(io::stdout()).is_ok_and(|it| it.st_nlink == 0);
            if has_hung_up || self.parent.has_died() {
                // `/proc` may be of another PID namespace, which has none of these processes.
                child.into_iter().for_each(|pid| _ = kill(Pid::from_raw(pid), Signal::SIGKILL));
                kill_descendants();
            }
            self.wakeups.wait()?;
        }
    }
}

fn is_pending(signal: Signal) -> bool {
    let mut pending = *SigSet::empty().as_ref();
    // SAFETY: both calls get a pointer to an initialized set.
    unsafe {
        libc::sigpending(&raw mut pending) == 0 && libc::sigismember(&raw const pending, signal as i32) == 1
    }
}

fn exit_with_status(ended: i32) -> ExitCode {
    match (ended >> 8) & 0xff {
        _ if ended & 0x7f != 0 => exit_by_signal(ended & 0x7f),
        // The exit handlers of a forked process take longer than the exit itself: they fault in pages only to free them.
        // SAFETY: _exit(2) is always safe to call, and this process has no buffered output.
        code => unsafe { libc::_exit(code) },
    }
}

/// Restores the signals that the agent may have inherited as ignored, as under nohup(1). A shell cannot trap such a signal.
pub(super) fn reset_signals() {
    // The Rust runtime has set these three, and a spawned program gets their defaults.
    let is_inherited = |it: &Signal| ![Signal::SIGPIPE, Signal::SIGSEGV, Signal::SIGBUS].contains(it);
    handle(&Signal::iterator().filter(is_inherited).collect::<Vec<_>>(), SigHandler::SigDfl);
    let _ = SigSet::empty().thread_set_mask();
}

/// Terminates this process with a signal, without a second core dump.
fn exit_by_signal(number: i32) -> ExitCode {
    if let Ok(by) = Signal::try_from(number) {
        let _ = setrlimit(Resource::RLIMIT_CORE, 0, 0);
        handle(&[by], SigHandler::SigDfl);
        let _ = raise(by);
    }
    ExitCode::from(128 + number as u8)
}

fn handle(signals: &[Signal], how: SigHandler) {
    for each in signals {
        // SAFETY: `how` is `SigIgn` or `SigDfl`, never a handler function.
        let _ = unsafe { signal(*each, how) };
    }
}
