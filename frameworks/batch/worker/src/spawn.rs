//! Starts the main process of an attempt.
//!
//! posix_spawn(3) cannot set resource limits, so `std::process::Command` would use fork(2). Copying the worker's page tables
//! would then dominate a short array task. This module uses `CLONE_VM | CLONE_VFORK`, as posix_spawn does. See clone(2).

use std::collections::BTreeMap;
use std::ffi::{CStr, CString, c_char};
use std::io;
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicI32, Ordering};

use mesos_api::try_eprintln;
use nix::errno::Errno;
use nix::libc;
use nix::sched::{CloneFlags, clone};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{SigHandler, SigSet, Signal, signal};
use nix::sys::wait::waitpid;
use nix::unistd::{Pid, dup2_stderr, dup2_stdin, dup2_stdout, setpgid};

use crate::task_pid::TaskPid;

const STACK_BYTES: usize = 64 << 10;

/// The soft and hard limits of the job's processes, where they differ from the worker's.
#[derive(Clone, Default)]
pub(crate) struct Limits(Vec<(Resource, libc::rlim_t, libc::rlim_t)>);

impl Limits {
    /// Caps the submitter's soft limits at the container's hard limits.
    pub(crate) fn new(requested: &BTreeMap<String, Option<u64>>) -> Limits {
        let changes = mesos_batch_api::RLIMITS.into_iter().filter_map(|(name, resource)| {
            let wanted = requested.get(name)?.unwrap_or(libc::RLIM_INFINITY);
            let (soft, hard) = getrlimit(resource).ok()?;
            if wanted > hard {
                try_eprintln!("the submitter's RLIMIT_{name} is reduced to this node's hard limit, {hard}");
            }
            (wanted.min(hard) != soft).then_some((resource, wanted.min(hard), hard))
        });
        Limits(changes.collect())
    }

    /// Async-signal-safe.
    pub(crate) fn apply(&self) -> nix::Result<()> {
        self.0.iter().try_for_each(|&(resource, soft, hard)| setrlimit(resource, soft, hard))
    }
}

/// Owns the stack on which a child runs until execve(2).
pub(crate) struct Spawner(Vec<u8>);

impl Spawner {
    pub(crate) fn new() -> Spawner {
        Spawner(vec![0; STACK_BYTES])
    }

    /// Starts a program in a new process group, in the worker's working directory. No other thread may reap meanwhile.
    pub(crate) fn spawn<'a>(
        &mut self,
        path: &CStr,
        argv: &[CString],
        env: impl IntoIterator<Item = &'a CString>,
        stdio: [BorrowedFd<'_>; 3],
        limits: &Limits,
    ) -> io::Result<Pid> {
        let (argv, mut env, errno) = (pointers(argv), pointers(env), AtomicI32::new(0));
        let (mut task_pid, task_pid_at) = (TaskPid::default(), env.len() - 1);
        env.push(std::ptr::null());
        let mut exec = || -> nix::Result<!> {
            prepare_child(stdio, limits)?;
            env[task_pid_at] = task_pid.of_this_process();
            // SAFETY: both lists end with a null pointer, and their strings are borrowed for this whole function.
            unsafe { libc::execve(path.as_ptr(), argv.as_ptr(), env.as_ptr()) };
            Err(Errno::last())
        };
        let child = Box::new(|| {
            let Err(error) = exec();
            errno.store(error as i32, Ordering::SeqCst);
            127
        });
        // SAFETY: this thread is suspended until the child has called execve or exited, so the child's borrows and stack stay
        // valid. The child only makes system calls: it does not allocate, lock or panic. The worker has no handlers for
        // asynchronous signals, which could otherwise run in the child.
        let pid = unsafe {
            clone(child, &mut self.0, CloneFlags::CLONE_VM | CloneFlags::CLONE_VFORK, Some(libc::SIGCHLD))
        }?;
        match errno.load(Ordering::SeqCst) {
            0 => Ok(pid),
            code => {
                waitpid(pid, None)?;
                Err(io::Error::from_raw_os_error(code))
            }
        }
    }
}

fn pointers<'a>(strings: impl IntoIterator<Item = &'a CString>) -> Vec<*const c_char> {
    strings.into_iter().map(|string| string.as_ptr()).chain([std::ptr::null()]).collect()
}

fn prepare_child([stdin, stdout, stderr]: [BorrowedFd<'_>; 3], limits: &Limits) -> nix::Result<()> {
    setpgid(Pid::from_raw(0), Pid::from_raw(0))?;
    dup2_stdin(stdin)?;
    dup2_stdout(stdout)?;
    dup2_stderr(stderr)?;
    limits.apply()?;
    // SAFETY: this installs no handler. It undoes the Rust runtime's `SIG_IGN`.
    unsafe { signal(Signal::SIGPIPE, SigHandler::SigDfl) }?;
    SigSet::empty().thread_set_mask()
}
