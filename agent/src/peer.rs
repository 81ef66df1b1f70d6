//! Finds the local process that owns the peer socket of a TCP connection.
//!
//! Any process can claim to be an executor, but the kernel knows which processes have a socket open. The
//! agent accepts a call or message only if the peer socket belongs to a process in the executor's container.
//! See proc(5).

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

/// A file descriptor that refers to a connection's peer socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PeerSocket {
    /// `/proc/PID/fd/N`.
    descriptor: PathBuf,
    /// The target of that link: `socket:[INODE]`.
    socket: String,
}

impl PeerSocket {
    /// Returns whether the descriptor still refers to the same socket. No other socket can take its port
    /// while it is open, so no new search is needed.
    pub(crate) fn holds(&self) -> bool {
        link(&self.descriptor).as_ref() == Some(&self.socket)
    }
}

/// Returns whether one of `processes` has the socket from `peer` to `local` open. This runs on every launch,
/// so the common case, a container on the host network, avoids reading the TCP table.
pub(crate) fn is_held(processes: &[u32], peer: SocketAddr, local: SocketAddr) -> bool {
    let is_open_there = |inode: u64| {
        let socket = format!("socket:[{inode}]");
        let descriptors = processes.iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/fd")));
        descriptors.flatten().flatten().any(|it| link(&it.path()).as_ref() == Some(&socket))
    };
    libprocess::access::peer_inode(peer, local).is_some_and(is_open_there)
        || find(processes, peer, local.port()).is_some()
}

/// Finds the socket bound to `peer` and connected to port `to`, if one of `processes` has it open. Blocks
/// while reading `/proc/PID/net/tcp`.
pub(crate) fn find(processes: &[u32], peer: SocketAddr, to: u16) -> Option<PeerSocket> {
    // A container's processes can be in several network namespaces: the shim of a Docker container is in the host's.
    let mut by_network: BTreeMap<_, Vec<u32>> = BTreeMap::new();
    for pid in processes {
        by_network.entry(fs::read_link(format!("/proc/{pid}/ns/net")).ok()).or_default().push(*pid);
    }
    by_network.values().find_map(|processes| find_in_network(processes, peer, to))
}

fn find_in_network(processes: &[u32], peer: SocketAddr, to: u16) -> Option<PeerSocket> {
    let user_of = |pid: &u32| fs::metadata(format!("/proc/{pid}")).ok().map(|process| process.uid());
    let mut held = BTreeMap::new();
    let mut hidden_from = None;
    for pid in processes {
        let descriptors = fs::read_dir(format!("/proc/{pid}/fd"));
        if descriptors.as_ref().is_err_and(|error| error.kind() == ErrorKind::PermissionDenied) {
            hidden_from = user_of(pid);
        }
        for descriptor in descriptors.into_iter().flatten().flatten() {
            let descriptor = descriptor.path();
            match fs::read_link(&descriptor) {
                Ok(target) => drop(held.insert(target.to_string_lossy().into_owned(), descriptor)),
                Err(error) if error.kind() == ErrorKind::PermissionDenied => hidden_from = user_of(pid),
                Err(_) => {}
            }
        }
    }
    // Several connections to different machines may match. Then the container must hold all of them.
    let mut found = None;
    // A process may exit at any time, and its table is then empty.
    let is_alive = |pid: &u32| fs::exists(format!("/proc/{pid}/net/tcp")).unwrap_or(false);
    let mut tables = processes.iter().map(|pid| (sockets_at(*pid, peer, to), pid));
    let (sockets, _) = tables.find(|(sockets, pid)| !sockets.is_empty() || is_alive(pid))?;
    for Socket { name, uid } in sockets {
        let descriptor = match held.get(&name) {
            Some(descriptor) => descriptor.clone(),
            // Without CAP_SYS_PTRACE the agent cannot read the descriptors of other users' processes. Fall
            // back to comparing UIDs.
            None if hidden_from == Some(uid) => PathBuf::new(),
            None => return None,
        };
        found = Some(PeerSocket { descriptor, socket: name });
    }
    found
}

/// Returns whether the agent's network namespace still has a socket bound to `peer` and connected to port
/// `to`.
pub(crate) fn is_open(peer: SocketAddr, to: u16) -> bool {
    !sockets_at(std::process::id(), peer, to).is_empty()
}

struct Socket {
    /// `socket:[INODE]`, as shown in `/proc/PID/fd`.
    name: String,
    uid: u32,
}

fn link(descriptor: &PathBuf) -> Option<String> {
    fs::read_link(descriptor).ok()?.into_os_string().into_string().ok()
}

/// Returns the sockets bound to `address` and connected to port `to`, in the network namespace of `pid`.
fn sockets_at(pid: u32, address: SocketAddr, to: u16) -> Vec<Socket> {
    let address = SocketAddr::new(address.ip().to_canonical(), address.port());
    let tables = ["tcp", "tcp6"].map(|table| fs::read_to_string(format!("/proc/{pid}/net/{table}")));
    let sockets = tables.iter().flatten().flat_map(|table| table.lines().skip(1)).filter_map(|line| {
        let mut fields = line.split_ascii_whitespace();
        let (local, remote) = (parse(fields.nth(1)?)?, parse(fields.next()?)?);
        let (uid, inode) = (fields.nth(4)?.parse().ok()?, fields.nth(1)?);
        // A closed socket has the inode 0.
        let is_it = local == address && remote.port() == to && inode != "0";
        is_it.then(|| Socket { name: format!("socket:[{inode}]"), uid })
    });
    sockets.collect()
}

/// Parses an address from `/proc/net/tcp`: native-endian 32-bit words in hex, then the port.
fn parse(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let mut bytes = Vec::with_capacity(16);
    for at in (0..ip.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(ip.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match bytes.len() {
        4 => IpAddr::from(Ipv4Addr::from(<[u8; 4]>::try_from(bytes).ok()?)),
        _ => IpAddr::from(Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?)).to_canonical(),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::OwnedFd;
    use std::process::{Command, Stdio};
    use std::time::Duration;

    use mesos_testkit::eventually;

    use super::*;

    #[test]
    fn a_connection_belongs_to_a_process_while_it_is_open() {
        for (listen, dial) in [("127.0.0.1:0", "127.0.0.1"), ("[::1]:0", "::1"), ("[::]:0", "127.0.0.1")] {
            let Ok(listener) = TcpListener::bind(listen) else { continue };
            let dial = (dial.parse::<IpAddr>().unwrap(), listener.local_addr().unwrap().port());
            let find = |pid, peer| find(&[pid], peer, dial.1);
            let ours = TcpStream::connect(dial).unwrap();
            let (_kept, peer) = listener.accept().unwrap();
            let holder = find(std::process::id(), peer).unwrap();
            assert!(holder.holds());
            assert!(is_open(peer, dial.1));
            assert!(is_held(&[std::process::id()], peer, dial.into()), "{listen}");
            // Now only a child holds the socket, as its stdin.
            let mut child =
                Command::new("sleep").arg("1000").stdin(Stdio::from(OwnedFd::from(ours))).spawn().unwrap();
            assert!(!holder.holds(), "{listen}");
            assert!(find(child.id(), peer).is_some_and(|holder| holder.holds()), "{listen}");
            let another = TcpStream::connect(dial).unwrap();
            assert_eq!(find(child.id(), another.local_addr().unwrap()), None, "{listen}");
            assert!(!is_held(&[child.id()], another.local_addr().unwrap(), dial.into()), "{listen}");
            child.kill().unwrap();
            child.wait().unwrap();
            assert_eq!(find(std::process::id(), peer), None, "{listen}");
            // A child of another test has the socket, too, between its `fork` and its `exec`.
            eventually(Duration::from_secs(20), &format!("{listen} is closed"), || !is_open(peer, dial.1));
        }
    }
}
