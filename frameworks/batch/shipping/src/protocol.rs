//! The requests that submitters and workers send to the leading master. All are idempotent.

use std::collections::BTreeSet;
use std::fmt;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sha2::{Digest, Sha256};

/// The maximum size of a chunk or a record.
pub const OBJECT_BYTES_MAX: usize = 640 << 10;
/// The maximum number of names in a reply.
pub const NAMES_MAX: usize = 4096;
/// The record of the submitter's directory.
pub const INPUT: &str = "input";
/// An empty record by which a worker asks the submitter for [`INPUT`].
pub const WANTED: &str = "wanted";
/// An empty record by which the submitter says that it cannot upload [`INPUT`].
pub const WITHHELD: &str = "withheld";
/// An empty record that says that the job has run in the submitter's directory, so its results lack some of its files.
pub const SHARED: &str = "shared";
/// An empty record from the submitter of a dependent job. It tells a job that wrote no files from one whose files are lost.
pub const REQUIRED: &str = "required";
/// An empty record by which the submitter allows the masters to delete the shipment once no active job needs it.
pub const RELEASED: &str = "released";

const FRAME_PREFIX: &[u8] = b"ship:";

/// The SHA-256 of a chunk.
pub type Hash = [u8; 32];

pub(crate) fn hash(bytes: &[u8]) -> Hash {
    Sha256::digest(bytes).into()
}

/// The name of the record with the files that one attempt wrote on one node. Earlier attempts sort first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ResultName {
    /// How many attempts of the task came before.
    pub restarts: u32,
    /// See [`worker_id`].
    pub worker: u64,
    /// How many results the worker has stored before.
    pub sequence: u32,
    /// The array index, or 1.
    pub index: u32,
    /// The node's place in the gang.
    pub node: u32,
}

impl ResultName {
    /// Returns `None` if the record is not a result.
    pub fn parse(record: &str) -> Option<ResultName> {
        let mut parts = record.strip_prefix("result-")?.split('-');
        let worker = u64::from_str_radix(parts.next()?, 16).ok()?;
        let mut next = || parts.next()?.parse().ok();
        let name = ResultName { worker, sequence: next()?, index: next()?, node: next()?, restarts: next()? };
        (name.to_string() == record).then_some(name)
    }

    /// Returns whether this result was written later in the same copy, or by a later attempt of the same task.
    pub fn follows(&self, other: &ResultName) -> bool {
        match self.worker == other.worker {
            true => self.sequence > other.sequence,
            false => self.index == other.index && self.restarts > other.restarts,
        }
    }
}

impl fmt::Display for ResultName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ResultName { worker, sequence, index, node, restarts } = self;
        write!(f, "result-{worker:x}-{sequence}-{index}-{node}-{restarts}")
    }
}

/// Derives a 48-bit ID for a worker, and so for its copy of the directory, from text that is unique to the worker.
pub fn worker_id(unique: &str) -> u64 {
    hash(unique.as_bytes())[..6].iter().fold(0, |id, byte| id << 8 | u64::from(*byte))
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// An operation on one of the caller's shipments. Each owner has a separate namespace.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Request {
    /// The shipment's ID. The first write creates the shipment.
    pub shipment: u64,
    /// What to do.
    pub operation: Operation,
}

/// Record names have up to 80 ASCII letters, digits and hyphens.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// Adds a chunk that the owner has uploaded before, or replies [`Reply::Missing`].
    LinkChunk(Hash),
    /// Adds a chunk.
    PutChunk(Data),
    /// Reads a chunk.
    GetChunk(Hash),
    /// Adds a record, unless it exists. Replies [`Reply::Missing`] unless a quorum has all its chunks.
    PutRecord(String, Data),
    /// Reads a record.
    GetRecord(String),
    /// Lists the first [`NAMES_MAX`] records whose names sort after this name.
    ListAfter(String),
    /// Makes the masters copy all shipments to each other. Repeat it with the pass from [`Reply::Repairing`].
    Repair(Option<RepairPass>),
}

/// Identifies one comparison of the masters' disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RepairPass {
    pub(crate) term: u64,
    pub(crate) number: u64,
}

/// The reply to a [`Request`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// A quorum of the masters has fsynced the write.
    Stored,
    /// There is no such chunk or record.
    Missing,
    /// The chunk or record.
    Data(Data),
    /// Sorted names of records.
    Names(Vec<String>),
    /// This pass has not finished yet.
    Repairing(RepairPass),
    /// The pass has finished. These masters, as `host:port`, may still lack files.
    Repaired(BTreeSet<String>),
    /// A write may have reached some masters.
    Failed(StoreError),
}

/// Why the masters could not perform an operation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum StoreError {
    #[error("the masters are busy, or too few of them respond")]
    Unavailable,
    #[error("the request has an invalid name or too much data, or is for the files of another job")]
    Invalid,
    #[error(
        "the masters have no room for more shipped files ({} MiB in all, half of that for each user); \
         run `mesos jobs fetch --release` for ended jobs, or raise the masters' --max_shipping_size", limit >> 20
    )]
    Full { limit: u64 },
    #[error("a master cannot access the shipped files: {0}")]
    Disk(String),
}

/// Bytes that are serialized as Base64.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Data(pub Vec<u8>);

impl Serialize for Data {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Data {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Data, D::Error> {
        BASE64_STANDARD.decode(String::deserialize(deserializer)?).map(Data).map_err(D::Error::custom)
    }
}

/// A request or a reply as a framework message.
#[derive(Debug, Serialize, Deserialize)]
pub struct Frame<T> {
    /// A reply has the number of its request.
    pub number: u64,
    /// A [`Request`] or a [`Reply`].
    pub body: T,
}

impl<T: Serialize + DeserializeOwned> Frame<T> {
    /// Encodes the frame as JSON, after a prefix that no other message between a worker and the queue has.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = FRAME_PREFIX.to_vec();
        serde_json::to_writer(&mut bytes, self).expect("requests and replies have no maps");
        bytes
    }

    /// Returns `None` for any other message.
    pub fn decode(bytes: &[u8]) -> Option<Frame<T>> {
        serde_json::from_slice(
            bytes.strip_prefix(FRAME_PREFIX).filter(|it| it.len() <= 2 * OBJECT_BYTES_MAX)?,
        )
        .ok()
    }
}
