//! Messages between registrars, except for snapshot transfer.

use std::net::SocketAddr;

use mesos_detector::Lineage;
use serde::{Deserialize, Serialize};

/// A message between two Raft members.
#[derive(Debug, Clone, Serialize, Deserialize, libprocess::Message)]
#[message(name = "mesos.raft.Message", codec = libprocess::codec::bincode)]
pub(crate) struct RaftMessage {
    /// The group ID. The sender and receiver IDs are inside `bytes`.
    pub(crate) group: u64,
    /// Protobuf, encoded by raft-rs.
    pub(crate) bytes: Vec<u8>,
}

/// Why a master sends [`Hello`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Purpose {
    /// To bootstrap a group with the receiver.
    Found,
    /// To add the receiver to the sender's group.
    Add,
    /// To find out why the sender has no group or no leader.
    Ask,
}

/// Asks a master to identify itself.
#[derive(Debug, Clone, Serialize, Deserialize, libprocess::Message)]
#[message(name = "mesos.raft.Hello", codec = libprocess::codec::bincode)]
pub(crate) struct Hello {
    /// Echoed in the reply.
    pub(crate) nonce: u64,
    /// The `host:port` of the sender.
    pub(crate) own: String,
    pub(crate) purpose: Purpose,
    /// The group that the sender wants to bootstrap, or leads.
    pub(crate) group: u64,
    /// The sender's `--masters`.
    pub(crate) masters: Vec<String>,
}

/// The reply to [`Hello`].
#[derive(Debug, Clone, Serialize, Deserialize, libprocess::Message)]
#[message(name = "mesos.raft.Introduction", codec = libprocess::codec::bincode)]
pub(crate) struct Introduction {
    pub(crate) nonce: u64,
    /// The sender's member ID.
    pub(crate) id: u64,
    /// The advertised address of the sender's node.
    pub(crate) address: SocketAddr,
    /// Whether the sender has never joined a group or voted.
    pub(crate) unused: bool,
    /// The group that the sender has promised to join. It ignores all others.
    pub(crate) promised: Option<u64>,
    /// The sender's `--masters`.
    pub(crate) masters: Vec<String>,
    /// The sender's group ID, or 0 for none.
    pub(crate) group: u64,
    /// The index of the sender's last applied entry.
    pub(crate) applied: u64,
    /// The members of that group, as ID and `host:port`.
    pub(crate) members: Vec<(u64, String)>,
}

/// Announces a restored lineage. A master that it supersedes leaves its group.
#[derive(Debug, Clone, Serialize, Deserialize, libprocess::Message)]
#[message(name = "mesos.raft.Fence", codec = libprocess::codec::bincode)]
pub(crate) struct Fence {
    /// Echoed in the reply.
    pub(crate) nonce: u64,
    pub(crate) lineage: Lineage,
    /// The secrets of the groups that the sender was restored from. They authenticate an unknown sender.
    pub(crate) secrets: Vec<u64>,
}

/// The reply to [`Fence`], only from a master of an older lineage.
#[derive(Debug, Clone, Serialize, Deserialize, libprocess::Message)]
#[message(name = "mesos.raft.Superseded", codec = libprocess::codec::bincode)]
pub(crate) struct Superseded {
    pub(crate) nonce: u64,
    pub(crate) is_fenced: bool,
}

/// Maximum number of masters in a valid message.
const MASTERS_MAX: usize = 64;

const ADDRESS_BYTES_MAX: usize = 300;

impl Hello {
    pub(crate) fn is_valid(&self) -> bool {
        self.own.len() <= ADDRESS_BYTES_MAX && are_valid(self.masters.iter())
    }
}

impl Introduction {
    pub(crate) fn is_valid(&self) -> bool {
        self.id != 0 && are_valid(self.masters.iter()) && are_valid(self.members.iter().map(|(_, at)| at))
    }
}

fn are_valid<'a>(addresses: impl ExactSizeIterator<Item = &'a String>) -> bool {
    addresses.len() <= MASTERS_MAX && { addresses }.all(|address| address.len() <= ADDRESS_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use libprocess::Message;

    use super::*;

    /// Masters of two builds exchange these messages during an upgrade.
    #[test]
    fn messages_have_a_fixed_encoding() {
        let raft = RaftMessage { group: 9, bytes: vec![1, 2, 3] };
        check(&raft, "0903010203");
        let hello = Hello {
            nonce: 300,
            own: "a:1".into(),
            purpose: Purpose::Ask,
            group: 9,
            masters: vec!["a:1".into(), "b:2".into()],
        };
        check(&hello, "fb2c0103613a3102090203613a3103623a32");
        let introduction = Introduction {
            nonce: 300,
            id: 7,
            address: ([10, 0, 0, 1], 5050).into(),
            unused: false,
            promised: Some(9),
            masters: vec!["a:1".into()],
            group: 9,
            applied: 70_000,
            members: vec![(7, "a:1".into())],
        };
        check(&introduction, "fb2c0107000a000001fbba130001090103613a3109fc70110100010703613a31");
    }

    fn check<M: Message + std::fmt::Debug>(message: &M, written: &str) {
        let bytes: Vec<u8> = (0..written.len() / 2)
            .map(|n| u8::from_str_radix(&written[2 * n..2 * n + 2], 16).unwrap())
            .collect();
        let read = M::decode(&bytes).unwrap();
        assert_eq!(format!("{read:?}"), format!("{message:?}"));
        let mut out = Vec::new();
        message.encode(&mut out).unwrap();
        assert_eq!(out[..bytes.len()], bytes, "{}", M::name());
    }
}
