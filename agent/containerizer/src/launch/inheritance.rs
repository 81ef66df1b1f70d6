//! Keeps from containers what the agent has inherited from the shell or service manager that started it.

use std::os::fd::RawFd;
use std::sync::Once;

use nix::errno::Errno;
use nix::libc;

/// Sets close-on-exec on the agent's file descriptors, other than its standard streams. An inherited directory would lead
/// out of a container's root filesystem, as in CVE-2024-21626.
pub(super) fn close_files_on_exec() {
    // The agent opens its own files with `O_CLOEXEC`.
    static DONE: Once = Once::new();
    DONE.call_once(|| {
        let entries = std::fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
        let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<RawFd>().ok());
        for number in numbers.filter(|it| *it > libc::STDERR_FILENO) {
            // SAFETY: `F_SETFD` takes no pointer, and fails harmlessly if the descriptor has been closed.
            unsafe { libc::fcntl(number, libc::F_SETFD, libc::FD_CLOEXEC) };
        }
    });
}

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
