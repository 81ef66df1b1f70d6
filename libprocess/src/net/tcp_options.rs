//! Socket options that control how long a TCP connection survives a network outage, and how soon it recovers.
//! See tcp(7).
//!
//! The kernel doubles the retransmission timeout (RTO) after each loss. By default, a connection that was cut
//! for 52 s therefore recovers only after 102 s, by which time its peer is considered lost. The RTO is capped
//! to avoid this.

use std::os::fd::{AsRawFd, RawFd};
use std::time::Duration;

use nix::libc::{self, c_int};
use nix::sys::socket::{SockaddrStorage, getpeername};
use tokio::net::TcpStream;

use crate::os::linux::{TCP_KEEPIDLE, TCP_RTO_MAX_MS, TCP_USER_TIMEOUT};

/// The RTO cap. It lets a connection recover from a one-minute outage within the 75 s agent timeout.
const RTO_MAX: Duration = Duration::from_secs(10);
/// The RTO cap for links, on kernels that support [`TCP_RTO_MAX_MS`].
const LINK_RTO_MAX: Duration = Duration::from_secs(2);

/// Configures a connection that has no application-level keepalive. It closes once the peer's kernel has been
/// silent for about 90 s. The kernel of a stalled process still responds.
pub(crate) fn tolerate_outages(stream: &TcpStream) {
    let fd = stream.as_raw_fd();
    enable_keepalive(fd, 15, 5, 15);
    set_millis(fd, TCP_USER_TIMEOUT, Duration::ZERO);
    set_millis(fd, TCP_RTO_MAX_MS, RTO_MAX);
}

/// Configures a connection for a request that the client can retry elsewhere. It closes within 8 s of an
/// outage.
pub(crate) fn fail_fast(stream: &TcpStream) {
    let fd = stream.as_raw_fd();
    enable_keepalive(fd, 2, 1, 3);
    set_millis(fd, TCP_USER_TIMEOUT, Duration::from_secs(8));
}

/// The retransmission settings of a link. Must not outlive its socket.
pub(crate) struct LinkRetransmission {
    fd: RawFd,
    limit: Duration,
    has_rto_max: bool,
}

impl LinkRetransmission {
    /// Sets `TCP_USER_TIMEOUT` to `limit`, so that the kernel keeps retransmitting for that long. See tcp(7).
    pub(crate) fn new(stream: &TcpStream, limit: Duration) -> LinkRetransmission {
        let fd = stream.as_raw_fd();
        set_millis(fd, TCP_USER_TIMEOUT, limit);
        LinkRetransmission { fd, limit, has_rto_max: set_millis(fd, TCP_RTO_MAX_MS, LINK_RTO_MAX) }
    }

    /// Reports how long the peer has been silent. Call this at least once a second during the silence, and
    /// with `None` when the peer responds again.
    ///
    /// Older kernels cannot cap the RTO, but never set the retransmission timer beyond `TCP_USER_TIMEOUT`
    /// (`tcp_clamp_rto_to_user_timeout`, Linux 4.19). A timeout that is kept [`RTO_MAX`] ahead never expires,
    /// and so acts as a cap.
    pub(crate) fn set_silence(&self, silence: Option<Duration>) {
        if !self.has_rto_max {
            set_millis(self.fd, TCP_USER_TIMEOUT, silence.map_or(self.limit, |it| it + RTO_MAX));
        }
    }
}

fn enable_keepalive(fd: RawFd, idle_secs: c_int, interval_secs: c_int, n_probes: c_int) {
    set(fd, libc::SOL_SOCKET, libc::SO_KEEPALIVE, 1);
    set(fd, libc::IPPROTO_TCP, TCP_KEEPIDLE, idle_secs);
    set(fd, libc::IPPROTO_TCP, libc::TCP_KEEPINTVL, interval_secs);
    set(fd, libc::IPPROTO_TCP, libc::TCP_KEEPCNT, n_probes);
}

fn set_millis(fd: RawFd, option: c_int, time: Duration) -> bool {
    set(fd, libc::IPPROTO_TCP, option, c_int::try_from(time.as_millis()).unwrap_or(c_int::MAX))
}

/// Returns how many bytes the peer of a live connection has yet to acknowledge. A FIN counts as one. See `SIOCOUTQ` in tcp(7).
pub(crate) fn n_unacknowledged(fd: RawFd) -> c_int {
    let mut n_bytes: c_int = 0;
    // SAFETY: the kernel only writes one `int` to `n_bytes`, which lives until the call returns.
    let is_known = unsafe { libc::ioctl(fd, libc::TIOCOUTQ, &raw mut n_bytes) == 0 };
    if is_known && n_bytes > 0 && getpeername::<SockaddrStorage>(fd).is_ok() { n_bytes } else { 0 }
}

/// Calls setsockopt(2). Returns false if the kernel rejects the option, which is not fatal.
fn set(fd: RawFd, level: c_int, option: c_int, value: c_int) -> bool {
    let size = size_of::<c_int>() as libc::socklen_t;
    // SAFETY: the kernel only reads `size` bytes from `value`, which lives until the call returns.
    unsafe { libc::setsockopt(fd, level, option, (&raw const value).cast(), size) == 0 }
}
