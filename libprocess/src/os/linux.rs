//! What only Linux has. Elsewhere these calls fail, so that a client that shares this crate's types compiles for macOS.

#![cfg_attr(not(feature = "http"), allow(dead_code, unused_imports, reason = "much of it serves only HTTP"))]

#[cfg(target_os = "linux")]
pub(crate) use self::native::*;
#[cfg(not(target_os = "linux"))]
pub(crate) use self::unsupported::*;

/// See sysinfo(2).
pub(crate) struct System {
    /// Over 1, 5 and 15 minutes.
    pub(crate) load: [f64; 3],
    pub(crate) mem_total_bytes: u64,
    pub(crate) mem_free_bytes: u64,
}

#[cfg(target_os = "linux")]
mod native {
    use std::os::fd::OwnedFd;

    pub(crate) use nix::libc::{TCP_KEEPIDLE, TCP_USER_TIMEOUT};
    use rustix::io::Result;
    use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink, socket_with};
    use rustix::process::{Pid, PidfdFlags, Resource, Rlimit, pidfd_open, prlimit};

    /// From `linux/tcp.h`, since Linux 6.15.
    pub(crate) const TCP_RTO_MAX_MS: std::ffi::c_int = 44;

    pub(crate) fn system() -> std::io::Result<super::System> {
        let info = nix::sys::sysinfo::sysinfo()?;
        Ok(super::System {
            load: info.load_average().into(),
            mem_total_bytes: info.ram_total(),
            mem_free_bytes: info.ram_unused(),
        })
    }

    pub(crate) fn pidfd(pid: Pid) -> Result<OwnedFd> {
        pidfd_open(pid, PidfdFlags::NONBLOCK)
    }

    pub(crate) fn limit_open_files(pid: Pid, limit: Rlimit) -> Result<Rlimit> {
        prlimit(Some(pid), Resource::Nofile, limit)
    }

    /// Opens a socket for sock_diag(7).
    pub(crate) fn sock_diag() -> Result<OwnedFd> {
        socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, Some(netlink::SOCK_DIAG))
    }
}

#[cfg(not(target_os = "linux"))]
mod unsupported {
    use std::ffi::c_int;
    use std::os::fd::OwnedFd;

    pub(crate) use nix::libc::TCP_KEEPALIVE as TCP_KEEPIDLE;
    use rustix::io::{Errno, Result};
    use rustix::process::{Pid, Rlimit};

    /// No such option: setsockopt(2) refuses it.
    pub(crate) const TCP_USER_TIMEOUT: c_int = -1;
    pub(crate) const TCP_RTO_MAX_MS: c_int = -1;

    pub(crate) fn system() -> std::io::Result<super::System> {
        Err(Errno::NOSYS.into())
    }

    pub(crate) fn pidfd(_: Pid) -> Result<OwnedFd> {
        Err(Errno::NOSYS)
    }

    pub(crate) fn limit_open_files(_: Pid, _: Rlimit) -> Result<Rlimit> {
        Err(Errno::NOSYS)
    }

    pub(crate) fn sock_diag() -> Result<OwnedFd> {
        Err(Errno::NOSYS)
    }
}
