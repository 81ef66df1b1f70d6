//! Encodes netlink requests and reads their replies. See netlink(7).
//!
//! The `netlink-packet-*` crates model every message of a family. The bridge sends a few fixed requests, of two families.

use std::io;
use std::os::fd::OwnedFd;

use nix::libc;
use rustix::io::retry_on_intr;
use rustix::net::{AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType};

/// The size of `nlmsghdr`.
const HEADER_LEN: usize = 16;
/// `NLA_F_NESTED`
const NESTED: u16 = 1 << 15;
/// The kernel's limit for one datagram of a dump.
const DATAGRAM_MAX: usize = 32 * 1024;

/// A fixed-size header, followed by attributes.
#[derive(Default)]
pub(super) struct Payload(Vec<u8>);

impl Payload {
    pub(super) fn new(header: &[u8]) -> Payload {
        Payload(header.to_vec())
    }

    pub(super) fn with(mut self, kind: u16, value: impl AsRef<[u8]>) -> Payload {
        let value = value.as_ref();
        self.0.extend((4 + value.len() as u16).to_ne_bytes());
        self.0.extend(kind.to_ne_bytes());
        self.0.extend(value);
        self.0.resize(self.0.len().next_multiple_of(4), 0);
        self
    }

    pub(super) fn nest(self, kind: u16, inner: Payload) -> Payload {
        self.with(kind | NESTED, inner.0)
    }
}

/// Returns the `N` bytes at `offset`.
pub(super) fn field<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

/// Returns the value of the first attribute of a kind.
pub(super) fn attribute(mut attributes: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(u16::from_ne_bytes(field(attributes, 0)?));
        let value = attributes.get(4..length)?;
        if u16::from_ne_bytes(field(attributes, 2)?) & !NESTED == kind {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

/// A socket that acts on the network namespace of the thread that opened it.
pub(super) struct Netlink(OwnedFd);

impl Netlink {
    /// Opens a socket. `None` is `NETLINK_ROUTE`.
    pub(super) fn open(protocol: Option<Protocol>) -> io::Result<Netlink> {
        let flags = SocketFlags::CLOEXEC;
        Ok(Netlink(rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, protocol)?))
    }

    /// Sends a request, and calls `on_reply` with the payload of each reply until the kernel reports the result.
    pub(super) fn request(
        &self,
        kind: u16,
        flags: libc::c_int,
        payload: Payload,
        mut on_reply: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        let mut buffer = Vec::with_capacity(DATAGRAM_MAX);
        buffer.extend(((HEADER_LEN + payload.0.len()) as u32).to_ne_bytes());
        buffer.extend(kind.to_ne_bytes());
        buffer.extend(((flags | libc::NLM_F_REQUEST | libc::NLM_F_ACK) as u16).to_ne_bytes());
        buffer.extend([0; 8]); // Sequence number and port ID.
        buffer.extend(payload.0);
        retry_on_intr(|| rustix::net::send(&self.0, &buffer, SendFlags::empty()))?;
        buffer = vec![0; DATAGRAM_MAX];
        loop {
            let (length, _) =
                retry_on_intr(|| rustix::net::recv(&self.0, &mut buffer[..], RecvFlags::empty()))?;
            let mut rest = &buffer[..length];
            while !rest.is_empty() {
                let (kind, payload) = next_message(&mut rest).ok_or(io::ErrorKind::InvalidData)?;
                if matches!(i32::from(kind), libc::NLMSG_ERROR | libc::NLMSG_DONE) {
                    let code = field(payload, 0).map_or(0, i32::from_ne_bytes);
                    return if code < 0 { Err(io::Error::from_raw_os_error(-code)) } else { Ok(()) };
                }
                on_reply(payload);
            }
        }
    }
}

/// Consumes a message, and returns its kind and payload.
fn next_message<'a>(bytes: &mut &'a [u8]) -> Option<(u16, &'a [u8])> {
    let all = *bytes;
    let length = u32::from_ne_bytes(field(all, 0)?) as usize;
    *bytes = all.get(length.next_multiple_of(4)..).unwrap_or_default();
    Some((u16::from_ne_bytes(field(all, 4)?), all.get(HEADER_LEN..length)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_are_padded_and_found_again() {
        let payload = Payload::default().with(1, "a").nest(2, Payload::default().with(7, "hello"));
        assert_eq!(payload.0.len(), 8 + 4 + 12);
        assert_eq!(attribute(attribute(&payload.0, 2).unwrap(), 7), Some(&b"hello"[..]));
        assert_eq!(attribute(&payload.0, 3), None);
        assert_eq!(attribute(&[0; 8], 3), None);
    }
}
