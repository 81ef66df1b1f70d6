//! Safe decoding of raft-rs messages, which use the protobuf 2 crate.
//!
//! protobuf 2 overflows the stack on deeply nested groups (RUSTSEC-2024-0437). prost rejects more than 100
//! levels of nesting, so it decodes the same bytes first, descending into every message in which protobuf 2
//! would follow a group.

use prost::Message as _;
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeV2, Message};

/// Why bytes are not a valid Raft message.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error(transparent)]
    Prost(#[from] prost::DecodeError),
    #[error(transparent)]
    Protobuf(#[from] protobuf::ProtobufError),
}

/// The nesting structure of a Raft message, without its scalar fields.
#[derive(Clone, PartialEq, prost::Message)]
struct MessageShape {
    #[prost(message, repeated, tag = "7")]
    entries: Vec<()>,
    #[prost(message, optional, tag = "9")]
    snapshot: Option<SnapshotShape>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct SnapshotShape {
    #[prost(message, optional, tag = "2")]
    metadata: Option<MetadataShape>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct MetadataShape {
    #[prost(message, optional, tag = "1")]
    conf_state: Option<()>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ChangeShape {
    #[prost(message, repeated, tag = "2")]
    changes: Vec<()>,
}

pub(crate) fn message(bytes: &[u8]) -> Result<Message, DecodeError> {
    MessageShape::decode(bytes)?;
    Ok(Message::parse_from_bytes(bytes)?)
}

/// Decodes the configuration change in a log entry.
pub(super) fn conf_change(bytes: &[u8]) -> Result<ConfChangeV2, DecodeError> {
    ChangeShape::decode(bytes)?;
    Ok(ConfChangeV2::parse_from_bytes(bytes)?)
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::{Entry, Snapshot};

    use super::*;

    /// An unknown field with 100,000 nested groups.
    fn nested() -> Vec<u8> {
        const DEPTH: usize = 100_000;
        // The start-group and end-group tags of field 100.
        [[0xa3, 0x06].repeat(DEPTH), [0xa4, 0x06].repeat(DEPTH)].concat()
    }

    /// Encodes a length-delimited field.
    fn field(number: u8, content: &[u8]) -> Vec<u8> {
        let mut bytes = vec![number << 3 | 2];
        prost::encoding::encode_varint(content.len() as u64, &mut bytes);
        [bytes, content.to_vec()].concat()
    }

    #[test]
    fn deep_nesting_is_an_error_and_not_a_crash() {
        let groups = nested();
        let conf_state = field(1, &groups);
        let metadata = field(2, &conf_state);
        for bytes in [groups.clone(), field(7, &groups), field(9, &groups), field(9, &field(2, &groups))] {
            let error = message(&bytes).unwrap_err().to_string();
            assert!(error.contains("recursion"), "{error:?}");
        }
        let error = message(&field(9, &metadata)).unwrap_err().to_string();
        assert!(error.contains("recursion"), "{error:?}");
        for bytes in [groups.clone(), field(2, &groups)] {
            let error = conf_change(&bytes).unwrap_err().to_string();
            assert!(error.contains("recursion"), "{error:?}");
        }
    }

    #[test]
    fn decodes_what_raft_encodes() {
        let mut sent = Message { to: 2, from: 1, term: 3, commit: 4, ..Default::default() };
        sent.entries.push(Entry { index: 5, term: 3, data: vec![1, 2].into(), ..Default::default() });
        let mut snapshot = Snapshot::default();
        snapshot.mut_metadata().mut_conf_state().voters = vec![1, 2, 3];
        sent.set_snapshot(snapshot);
        assert_eq!(message(&sent.write_to_bytes().unwrap()).unwrap(), sent);
    }
}
