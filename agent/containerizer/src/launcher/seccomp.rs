//! Installs seccomp filters. See seccomp(2).

use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use seccompiler::{Error, apply_filter};

use nix::errno::Errno;
use nix::libc;

use crate::plan::{Capabilities, Filters, Profile};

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

/// Installs the profiles for a container that may gain its whole bounding set. Needs CAP_SYS_ADMIN, and leaves no_new_privs unset.
pub(super) fn install_as_root(profiles: &[Profile], granted: Option<&Capabilities>) -> io::Result<()> {
    let mut bounding = caps::all();
    bounding.retain(|it| granted.is_none_or(|granted| granted.bounding.contains(&it.index())));
    for profile in profiles {
        for filter in profile.filters(&bounding).map_err(io::Error::other)?.0.iter() {
            let len = filter.len().try_into().map_err(io::Error::other)?;
            let program = libc::sock_fprog { len, filter: filter.as_ptr().cast_mut().cast() };
            // SAFETY: the kernel only reads the program, whose instructions have the layout of `sock_filter`.
            Errno::result(unsafe {
                libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, 0, &raw const program)
            })?;
        }
    }
    Ok(())
}
