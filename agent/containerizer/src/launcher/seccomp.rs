//! Installs seccomp filters. See seccomp(2).

use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use seccompiler::{Error, apply_filter};

use crate::plan::Filters;

impl Filters {
    /// Installs the filters on this thread and its future children. Also sets no_new_privs.
    pub(super) fn install(&self) -> io::Result<()> {
        let installed = self.0.iter().try_for_each(|program| apply_filter(program));
        installed.map_err(|error| match error {
            Error::Prctl(error) | Error::Seccomp(error) => error,
            _ => io::ErrorKind::InvalidInput.into(),
        })
    }

    /// Installs the filters in the child process only, just before exec.
    pub(super) fn limit(self, command: &mut Command) {
        // SAFETY: the closure only makes system calls, which is safe between fork and exec.
        unsafe { command.pre_exec(move || self.install()) };
    }
}
