//! Keeps from containers what the agent has inherited from the shell or service manager that started it.

use nix::errno::Errno;
use nix::libc;

/// Gives this process an empty session keyring. The keys in an inherited one stay readable after setuid(2). See
/// session-keyring(7).
pub(super) fn replace_session_keyring() -> nix::Result<()> {
    let name = std::ptr::null::<libc::c_char>();
    // SAFETY: a null name requests an anonymous keyring.
    match Errno::result(unsafe { libc::syscall(libc::SYS_keyctl, libc::KEYCTL_JOIN_SESSION_KEYRING, name) }) {
        // The kernel has no keyrings, or a seccomp filter that the container inherits denies them.
        Ok(_) | Err(Errno::ENOSYS | Errno::EPERM) => Ok(()),
        Err(error) => Err(error),
    }
}
