//! Looks up the UID of the peer of a local TCP connection. `SO_PEERCRED` works only for Unix domain sockets.

use std::net::{IpAddr, SocketAddr};

use rustix::net::{AddressFamily, RecvFlags, SendFlags};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u8 = 10;
/// The sizes of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_LEN: u32 = 16 + 56;

/// The owner UID and inode of a socket.
#[derive(Debug, PartialEq)]
struct Owner {
    uid: u32,
    inode: u64,
}

/// Returns the UID that created the socket from `peer` to `local`, or `None` if this network namespace has no
/// such socket.
pub(super) fn of(peer: SocketAddr, local: SocketAddr) -> Option<u32> {
    let (peer, local) = (canonical(peer), canonical(local));
    // Some sandboxes, such as gVisor, lack sock_diag. The `/proc` fallback is slower, because it lists every
    // socket.
    let owner = by_netlink(peer, local).or_else(|| by_table(peer, local))?;
    // The kernel reports uid 0 for a closed socket, so a client could become root by closing right after its request.
    (owner.inode != 0 || owner.uid != 0).then_some(owner.uid)
}

/// Like [`of`], for an accepted connection.
#[cfg(feature = "http")]
pub(crate) fn of_stream(stream: &tokio::net::TcpStream) -> Option<u32> {
    of(stream.peer_addr().ok()?, stream.local_addr().ok()?)
}

/// Returns the inode of the open socket from `peer` to `local`, as shown in `/proc/PID/fd`. Runs in constant
/// time. Returns `None` if this network namespace has no such socket, or the kernel lacks sock_diag(7).
pub fn peer_inode(peer: SocketAddr, local: SocketAddr) -> Option<u64> {
    by_netlink(canonical(peer), canonical(local)).map(|owner| owner.inode).filter(|inode| *inode != 0)
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Looks up one socket. See sock_diag(7).
fn by_netlink(peer: SocketAddr, local: SocketAddr) -> Option<Owner> {
    let family = if peer.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let mut request = Vec::new();
    request.extend(REQUEST_LEN.to_ne_bytes());
    request.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request.extend(NLM_F_REQUEST.to_ne_bytes());
    request.extend([0; 8]); // Sequence number and port id.
    request.extend([u8::try_from(family.as_raw()).ok()?, IPPROTO_TCP, 0, 0]);
    request.extend([0xff; 4]); // Every state.
    request.extend([peer, local].iter().flat_map(|it| it.port().to_be_bytes()));
    for address in [peer, local] {
        request.extend(octets(address.ip()).into_iter().chain([0; 12]).take(16));
    }
    request.extend([0; 4]); // Every interface.
    request.extend([0xff; 8]); // INET_DIAG_NOCOOKIE
    let socket = crate::os::linux::sock_diag().ok()?;
    rustix::net::send(&socket, &request, SendFlags::empty()).ok()?;
    // The reply is ready when `send` returns: an `nlmsghdr` followed by an `inet_diag_msg`.
    let mut answer = [0; 512];
    let (len, _) = rustix::net::recv(&socket, &mut answer, RecvFlags::DONTWAIT).ok()?;
    let answer = answer.get(..len)?;
    let word = |at: usize| Some(u32::from_ne_bytes(answer.get(at..at + 4)?.try_into().ok()?));
    // Without such a connection, the kernel reports the listener on the peer's port, if there is one.
    let is_connection =
        answer.get(4..6)? == SOCK_DIAG_BY_FAMILY.to_ne_bytes() && *answer.get(17)? != TCP_LISTEN;
    is_connection.then_some(Owner { uid: word(80)?, inode: word(84)?.into() })
}

/// Searches `/proc/net/tcp` and `tcp6`. See proc_net(5).
fn by_table(peer: SocketAddr, local: SocketAddr) -> Option<Owner> {
    let mapped = |ip| match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().into(),
        IpAddr::V6(_) => ip,
    };
    [("tcp", false), ("tcp6", true)].into_iter().find_map(|(table, is_v6)| {
        let [peer, local] = [peer, local].map(|address| {
            let octets = octets(if is_v6 { mapped(address.ip()) } else { address.ip() });
            let words = octets.as_chunks().0.iter().map(|word| format!("{:08X}", u32::from_ne_bytes(*word)));
            format!("{}:{:04X}", words.collect::<String>(), address.port())
        });
        let table = std::fs::read_to_string(format!("/proc/net/{table}")).ok()?;
        let addresses = format!(" {peer} {local} ");
        let mut fields = table.lines().find(|line| line.contains(&addresses))?.split_ascii_whitespace();
        Some(Owner { uid: fields.nth(7)?.parse().ok()?, inode: fields.nth(1)?.parse().ok()? })
    })
}

fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::time::Duration;

    use mesos_testkit::eventually;

    use super::*;

    #[test]
    fn both_lookups_find_the_owner_of_an_open_socket() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (accepted, peer) = listener.accept().unwrap();
        let local = accepted.local_addr().unwrap();
        assert_eq!(of(peer, local), Some(nix::unistd::geteuid().as_raw()));
        // The kernel may skip a row of `/proc/net/tcp` while other sockets open and close.
        assert_eq!(by_netlink(peer, local), (0..100).find_map(|_| by_table(peer, local)));
    }

    #[test]
    fn listener_is_not_mistaken_for_a_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        assert_eq!(of(listener.local_addr().unwrap(), "127.0.0.1:9".parse().unwrap()), None);
    }

    #[test]
    fn closed_socket_is_not_attributed_to_root() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (accepted, peer) = listener.accept().unwrap();
        drop(client);
        // A child of another test holds the socket between its fork and its exec.
        eventually(Duration::from_secs(20), "the closed socket no longer counts as root's", || {
            of(peer, accepted.local_addr().unwrap()) != Some(0)
        });
    }
}
