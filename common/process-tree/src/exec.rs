//! Explains why a program cannot be executed.

use std::io;
use std::path::Path;

use nix::sys::statvfs::{FsFlags, statvfs};

/// Adds the cause to an error of execve(2) if `program` is on a `noexec` mount. Its mode then shows nothing wrong.
pub fn explain_exec_error(program: &Path, error: io::Error) -> io::Error {
    let is_denied = error.kind() == io::ErrorKind::PermissionDenied;
    if is_denied && statvfs(program).is_ok_and(|mount| mount.flags().contains(FsFlags::ST_NOEXEC)) {
        let machine = nix::unistd::gethostname().unwrap_or_default();
        return io::Error::new(
            error.kind(),
            format!("its file system is mounted `noexec` on {}", machine.display()),
        );
    }
    error
}

/// Returns whether this program is statically linked. `cfg!` cannot tell, because the release applies `crt-static`
/// only to the last crate.
pub fn is_static() -> bool {
    // SAFETY: getauxval(3) has no preconditions. `AT_BASE` is the address of the dynamic loader.
    unsafe { nix::libc::getauxval(nix::libc::AT_BASE) == 0 }
}
