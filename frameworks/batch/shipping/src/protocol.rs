//! The requests that submitters and workers send to the leading master. All are idempotent.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use schemars::JsonSchema;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sha2::{Digest, Sha256};

use crate::Writer;
use crate::error::size;

/// The first byte of an archive, before its tar data. `check_version` in `remote.rs` is the place for a migration. The web UI reads archives
/// too, in `queue/files.js`.
pub const ARCHIVE_VERSION: u8 = 1;
/// The version of release 1.0.0, which every later release reads.
pub(crate) const OLDEST_ARCHIVE_VERSION: u8 = 1;
/// The maximum size of a chunk or a record.
pub const OBJECT_BYTES_MAX: usize = 640 << 10;
/// The highest limit for the files of a team. It bounds the length of a record's list of chunks.
pub const LIMIT_BYTES_MAX: u64 = 256 << 30;
/// The maximum number of names in a reply.
pub const NAMES_MAX: usize = 4096;
/// The record of the submitter's directory.
pub const INPUT: &str = "input";
/// An empty record by which the submitter allows the masters to delete the shipment once no active job needs it.
pub const DISCARDED: &str = "released";

const FRAME_PREFIX: &[u8] = b"ship:";

/// The SHA-256 of a chunk.
pub type Hash = [u8; 32];

/// Returns the name of a chunk.
pub fn hash(bytes: &[u8]) -> Hash {
    Sha256::digest(bytes).into()
}

/// What an archive from a worker has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ArchiveKind {
    /// What an attempt has written, except for the declared outputs.
    #[default]
    Result,
    /// The declared outputs that a task has written in all its attempts so far. It supersedes the task's earlier saves on that node.
    /// It also has what the task has deleted in the outputs that it shares with no other task.
    Save,
    /// What the first node of a gang has changed since its previous step, for the other nodes.
    Step,
}

/// The name of a record with files that a task wrote on one node. Earlier attempts sort first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ArchiveName {
    /// Which files it has.
    pub kind: ArchiveKind,
    /// How many attempts of the task came before.
    pub restarts: u32,
    /// See [`worker_id`].
    pub worker: u64,
    /// Results and steps are numbered per worker, and saves per task and node.
    pub sequence: u32,
    /// The array index, or 1.
    pub index: u32,
    /// The node's place in the gang.
    pub node: u32,
}

impl ArchiveName {
    /// Returns `None` for the name of any other record.
    pub fn parse(record: &str) -> Option<ArchiveName> {
        let mut parts = record.split('-');
        let kind = match parts.next()? {
            "save" => ArchiveKind::Save,
            "step" => ArchiveKind::Step,
            _ => ArchiveKind::Result,
        };
        let worker = u64::from_str_radix(parts.next()?, 16).ok()?;
        let mut next = || parts.next()?.parse().ok();
        let name =
            ArchiveName { kind, worker, sequence: next()?, index: next()?, node: next()?, restarts: next()? };
        (name.to_string() == record).then_some(name)
    }

    /// Returns whose files it has.
    pub fn writer(&self) -> Writer {
        Writer { index: self.index, node: self.node }
    }

    /// Returns the latest save of each array index and node.
    pub fn latest_saves(all: impl IntoIterator<Item = ArchiveName>) -> BTreeMap<(u32, u32), ArchiveName> {
        let mut saves = Vec::from_iter(all.into_iter().filter(|it| it.kind == ArchiveKind::Save));
        saves.sort_unstable_by_key(|it| (it.sequence, it.restarts, it.worker));
        saves.into_iter().map(|it| ((it.index, it.node), it)).collect()
    }
}

impl fmt::Display for ArchiveName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ArchiveName { kind, worker, sequence, index, node, restarts } = self;
        let kind = match kind {
            ArchiveKind::Result => "result",
            ArchiveKind::Save => "save",
            ArchiveKind::Step => "step",
        };
        write!(f, "{kind}-{worker:x}-{sequence}-{index}-{node}-{restarts}")
    }
}

/// Derives a 48-bit ID for a worker, and so for its copy of the directory, from text that is unique to the worker.
pub fn worker_id(unique: &str) -> u64 {
    hash(unique.as_bytes())[..6].iter().fold(0, |id, byte| id << 8 | u64::from(*byte))
}

/// Reads the 64 digits that [`hex`] returns for a hash.
pub fn parse_hash(text: &str) -> Option<Hash> {
    let (pairs, []) = text.as_bytes().as_chunks::<2>() else { return None };
    let bytes = pairs.iter().map(|pair| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok());
    bytes.collect::<Option<Vec<u8>>>()?.try_into().ok()
}

/// Returns two hexadecimal digits for each byte.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// An operation on one of the caller's shipments. Each owner has a separate namespace.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FileRequest")]
pub struct Request {
    /// The shipment's ID. The first write creates the shipment.
    pub shipment: u64,
    /// The role whose team is charged for a write. Empty stands for the caller's default. A job's writes are charged to its own team.
    #[serde(default)]
    pub role: String,
    /// What to do.
    pub operation: Operation,
}

/// Record names have up to 80 ASCII letters, digits and hyphens.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "FileOperation")]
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
    /// Asks how many bytes the team may store.
    Limit,
    /// Makes the masters copy all shipments to each other. Repeat it with the pass from [`Reply::Repairing`].
    Repair(Option<RepairPass>),
}

impl Operation {
    /// Returns whether it concerns a team's limit. Discarding has to work when that is exhausted.
    pub fn is_charged(&self) -> bool {
        match self {
            Operation::LinkChunk(_) | Operation::PutChunk(_) | Operation::Limit => true,
            Operation::PutRecord(name, _) => name != DISCARDED,
            _ => false,
        }
    }
}

/// Identifies one comparison of the masters' disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct RepairPass {
    pub(crate) term: u64,
    pub(crate) number: u64,
}

/// The reply to a [`Request`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "FileReply")]
pub enum Reply {
    /// A quorum of the masters has fsynced the write.
    Stored,
    /// There is no such chunk or record.
    Missing,
    /// The chunk or record.
    Data(Data),
    /// Sorted names of records.
    Names(Vec<String>),
    /// In bytes.
    Limit(u64),
    /// This pass has not finished yet.
    Repairing(RepairPass),
    /// The pass has finished. These masters, as `host:port`, may still lack files.
    Repaired(BTreeSet<String>),
    /// A write may have reached some masters.
    Failed(StoreError),
}

impl Reply {
    /// Returns the replies that precede the first request for which the masters were unavailable.
    pub fn until_unavailable(replies: Vec<Reply>) -> Vec<Reply> {
        replies.into_iter().take_while(|reply| *reply != Reply::Failed(StoreError::Unavailable)).collect()
    }

    /// Returns whether a write was refused for lack of room.
    pub fn is_full(&self) -> bool {
        matches!(self, Reply::Failed(StoreError::Full { .. } | StoreError::TeamFull { .. }))
    }
}

/// Why the masters could not perform an operation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, thiserror::Error, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum StoreError {
    #[error("the masters are busy, or too few of them respond")]
    Unavailable,
    #[error("the request has an invalid name or too much data, or is for the files of another job or team")]
    Invalid,
    #[error(
        "the masters have no room for more shipped files ({} in all); run `mesos cp JOB --release` for ended jobs, or \
         raise the masters' --max_shipping_size", size(*limit)
    )]
    Full { limit: u64 },
    #[error(
        "the team's shipped files have reached its limit of {}; run `mesos cp JOB --release` for ended jobs, or ask an \
         admin for `mesos admin queue file-limit`", size(*limit)
    )]
    TeamFull { limit: u64 },
    #[error("a master cannot access the shipped files: {0}")]
    Disk(String),
}

/// Bytes that are serialized as Base64.
#[derive(Clone, Debug, Default, PartialEq, JsonSchema)]
#[schemars(inline)]
pub struct Data(#[schemars(with = "String")] pub Bytes);

impl From<Vec<u8>> for Data {
    fn from(bytes: Vec<u8>) -> Data {
        Data(bytes.into())
    }
}

impl Serialize for Data {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Data {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Data, D::Error> {
        BASE64_STANDARD.decode(String::deserialize(deserializer)?).map(Data::from).map_err(D::Error::custom)
    }
}

/// One request or reply as a framework message. During an upgrade, the worker or the queue may be of 1.0.0, which has no batches.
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
