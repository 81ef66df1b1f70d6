//! Finds the process that holds the other end of a connection.
//!
//! Any process can claim to be an executor. But the kernel knows which process holds a socket. The agent accepts a call
//! or a message only if a process of the executor's container holds the other end of the connection.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

/// A file descriptor that is the other end of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Holder {
    /// `/proc/PID/fd/N`.
    descriptor: PathBuf,
    /// The target of that link: `socket:[INODE]`.
    socket: String,
}

impl Holder {
    /// Whether the descriptor still refers to that socket. While the socket is open, no other one can have its port, so
    /// a new search is not needed.
    pub(crate) fn holds(&self) -> bool {
        link(&self.descriptor).as_ref() == Some(&self.socket)
    }
}

/// Whether one of the `processes` holds the socket from `peer` to `local`. Every launch asks this, so the common case, a container
/// in the host's network, does not read the table of all connections.
pub(crate) fn is_held(processes: &[u32], peer: SocketAddr, local: SocketAddr) -> bool {
    let is_open_there = |inode: u64| {
        let socket = format!("socket:[{inode}]");
        let descriptors = processes.iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/fd")));
        descriptors.flatten().flatten().any(|it| link(&it.path()).as_ref() == Some(&socket))
    };
    libprocess::access::peer_inode(peer, local).is_some_and(is_open_there)
        || find(processes, peer, local.port()).is_some()
}

/// Finds the socket with the address `peer` that is connected to the port `to`, if one of the `processes` holds it.
/// Blocks while it reads the system's table of connections.
pub(crate) fn find(processes: &[u32], peer: SocketAddr, to: u16) -> Option<Holder> {
    // A container's processes can be in several network namespaces: the supervisor of a Docker container is in the host's.
    let mut by_network: BTreeMap<_, Vec<u32>> = BTreeMap::new();
    for pid in processes {
        by_network.entry(fs::read_link(format!("/proc/{pid}/ns/net")).ok()).or_default().push(*pid);
    }
    by_network.values().find_map(|processes| find_in_network(processes, peer, to))
}

fn find_in_network(processes: &[u32], peer: SocketAddr, to: u16) -> Option<Holder> {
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
            // Without CAP_SYS_PTRACE the agent cannot see the descriptors of other users' processes. Then it compares
            // only the user.
            None if hidden_from == Some(uid) => PathBuf::new(),
            None => return None,
        };
        found = Some(Holder { descriptor, socket: name });
    }
    found
}

/// Whether this machine still has a socket with the address `peer` that is connected to the port `to`.
pub(crate) fn is_open(peer: SocketAddr, to: u16) -> bool {
    !sockets_at(std::process::id(), peer, to).is_empty()
}

struct Socket {
    /// `socket:[INODE]`, the target of links to it.
    name: String,
    uid: u32,
}

fn link(descriptor: &PathBuf) -> Option<String> {
    fs::read_link(descriptor).ok()?.into_os_string().into_string().ok()
}

/// The sockets with that address that are connected to the port `to`, in the network that the process `pid` sees.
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

/// An address as the kernel writes it: words of its own byte order in hexadecimal digits, then the port.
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
    use std::time::{Duration, Instant};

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
            assert!(holder.holds() && is_open(peer, dial.1));
            assert!(is_held(&[std::process::id()], peer, dial.into()), "{listen}");
            // Now only a child holds the socket, as its standard input.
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
            let deadline = Instant::now() + Duration::from_secs(20);
            while is_open(peer, dial.1) {
                assert!(Instant::now() < deadline, "{listen} stays open");
            }
        }
    }
}
