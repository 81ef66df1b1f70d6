//! `SLURM_TASK_PID`, whose value is known only between fork(2) and execve(2). Nothing may be allocated there.

use std::collections::BTreeMap;
use std::ffi::{CString, c_char};
use std::io::{self, Write};

/// Room for the name, a PID and the final zero.
const ENTRY_BYTES: usize = 32;

unsafe extern "C" {
    static mut environ: *const *const c_char;
}

/// The variable's entry in an environment.
#[derive(Default)]
pub(crate) struct TaskPid([u8; ENTRY_BYTES]);

impl TaskPid {
    /// Returns the entry with the PID of the calling process. Async-signal-safe.
    pub(crate) fn of_this_process(&mut self) -> *const c_char {
        // There is room for any PID.
        let _ = write!(&mut self.0[..ENTRY_BYTES - 1], "SLURM_TASK_PID={}", nix::unistd::getpid());
        self.0.as_ptr().cast()
    }
}

/// The environment of a rank. `Command::env` could not have the variable.
pub(crate) struct RankEnvironment {
    entries: Vec<CString>,
    task_pid: TaskPid,
    /// Has room for the addresses of all entries, and for the final null pointer.
    addresses: Vec<usize>,
}

impl RankEnvironment {
    /// Later variables override earlier ones.
    pub(crate) fn new(variables: Vec<(String, String)>) -> io::Result<RankEnvironment> {
        let mut variables = BTreeMap::from_iter(variables);
        variables.remove("SLURM_TASK_PID");
        let entries = variables.iter().map(|(name, value)| CString::new(format!("{name}={value}")));
        let entries = entries.collect::<Result<Vec<_>, _>>()?;
        Ok(RankEnvironment {
            addresses: Vec::with_capacity(entries.len() + 2),
            entries,
            task_pid: TaskPid::default(),
        })
    }

    /// Makes this the environment that execvp(3) passes on. Async-signal-safe.
    ///
    /// # Safety
    ///
    /// Call it once, in a child that has a single thread, and keep `self` in place until it executes its program.
    pub(crate) unsafe fn install(&mut self) {
        let entries = self
            .entries
            .iter()
            .map(|entry| entry.as_ptr())
            .chain([self.task_pid.of_this_process(), std::ptr::null()]);
        self.addresses.extend(entries.map(<*const c_char>::expose_provenance));
        // SAFETY: no other thread reads the variable.
        unsafe { environ = self.addresses.as_ptr().cast() };
    }
}
