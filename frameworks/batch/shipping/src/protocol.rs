//! The requests that submitters and workers send to the leading master. All are idempotent.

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
/// An empty record by which the submitter allows the masters to delete the shipment once no active job needs it.
pub const RELEASED: &str = "released";

const FRAME_PREFIX: &[u8] = b"ship:";

/// The SHA-256 of a chunk.
pub type Hash = [u8; 32];

pub(crate) fn hash(bytes: &[u8]) -> Hash {
    Sha256::digest(bytes).into()
}

/// The attempt that wrote a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writer {
    /// The array index, and the node's place in the gang.
    pub task: (u32, u32),
    /// How many attempts of that task came before.
    pub restarts: u32,
}

/// Names the record of a result. Names sort by the start of their worker, and then by the attempt's sequence number.
pub fn result_name(worker_started_ms: u64, task_id: &str, sequence: u64, writer: Writer) -> String {
    let (worker, Writer { task: (index, node), restarts }) = (hex(&hash(task_id.as_bytes())[..4]), writer);
    format!("result-{worker_started_ms:014}-{worker}-{sequence:010}-{index}-{node}-{restarts}")
}

/// Returns the attempt that wrote a record, or `None` if the record is not a result.
pub fn writer_of(record: &str) -> Option<Writer> {
    let mut numbers = record.strip_prefix("result-")?.split('-').skip(3).map_while(|it| it.parse().ok());
    Some(Writer { task: (numbers.next()?, numbers.next()?), restarts: numbers.next()? })
}

/// Returns a short name for the worker that wrote a record, or `None` if the record is not a result.
pub fn worker_of(record: &str) -> Option<&str> {
    record.strip_prefix("result-")?.split('-').nth(1)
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

/// Record names have up to 60 ASCII letters, digits and hyphens.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// Adds a chunk that the owner has uploaded before, or replies [`Reply::Missing`].
    LinkChunk(Hash),
    /// Adds a chunk.
    PutChunk(Data),
    /// Reads a chunk.
    GetChunk(Hash),
    /// Adds a record, unless it exists.
    PutRecord(String, Data),
    /// Reads a record.
    GetRecord(String),
    /// Lists the first [`NAMES_MAX`] records whose names sort after this name.
    ListAfter(String),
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
