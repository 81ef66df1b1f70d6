//! Inspects and configures namespaces. See namespaces(7).

use std::os::fd::AsRawFd;
use std::{fs, io};

use nix::libc;

/// Returns a process inside a container's namespaces. `processes` lists parents first. With a PID namespace, the first
/// process and the helpers of a rootless network are outside.
pub(crate) fn inner_process(processes: &[u32]) -> Option<u32> {
    let namespace = |pid: u32, kind: &str| std::fs::read_link(format!("/proc/{pid}/ns/{kind}")).ok();
    let (first, others) = processes.split_first()?;
    let inner = namespace(*first, "pid_for_children");
    Some(others.iter().copied().find(|pid| namespace(*pid, "pid") == inner).unwrap_or(*first))
}

pub(crate) fn raise_loopback() -> io::Result<()> {
    let socket = std::os::unix::net::UnixDatagram::unbound()?;
    // SAFETY: `ifreq` has only integer fields and a nullable pointer, so all zeroes is valid.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    request.ifr_name[..2].copy_from_slice(&b"lo".map(|byte| byte as libc::c_char));
    request.ifr_ifru.ifru_flags = libc::IFF_UP as libc::c_short;
    // SAFETY: `SIOCSIFFLAGS` only reads the `ifreq`.
    let done = unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS as _, &raw const request) };
    if done < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Returns whether a process is in the agent's mount namespace.
pub(crate) fn shares_mounts_with_agent(pid: u32) -> bool {
    let mounts = |pid: u32| fs::read_link(format!("/proc/{pid}/ns/mnt")).ok();
    mounts(pid) == mounts(std::process::id())
}
