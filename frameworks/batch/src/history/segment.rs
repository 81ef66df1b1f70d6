//! A segment of the history: consecutive records of one owner, as lines of text.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use flate2::Compression;
use flate2::bufread::{ZlibDecoder, ZlibEncoder};
use mesos_batch_api::{IndexSet, JobId, Owner};
use serde::{Deserialize, Serialize};

/// The memory that the indexes need for each [`Part`], in bytes.
const PART_BYTES: usize = 160;
/// The memory for each range of [`Part::indices`], in bytes.
const RANGE_BYTES: usize = 24;

/// What a segment has of one job. Loading and searching read only the parts, never the records.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Part {
    /// The position of the first result among all results of the job.
    pub(super) start: u64,
    /// The position after the last result.
    pub(super) end: u64,
    /// The array indices of those results.
    #[serde(default, skip_serializing_if = "IndexSet::is_empty")]
    pub(super) indices: IndexSet,
    /// The array indices that have a [`Kind::Attempt`] here.
    #[serde(default, skip_serializing_if = "IndexSet::is_empty")]
    pub(super) requeued: IndexSet,
    /// When the job left the queue, in milliseconds since the epoch. Only the job's last part counts.
    pub(super) closed: Option<u64>,
    /// The [`name_hash`] of the job that has left the queue, so that a search by name reads no other job. 1.0.0 did not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) name: Option<u32>,
}

pub(super) fn name_hash(name: &str) -> u32 {
    let mut crc = flate2::Crc::new();
    crc.update(name.as_bytes());
    crc.sum()
}

/// The type of a record.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Result,
    /// An attempt after which its task was requeued.
    Attempt,
    Ended,
}

impl Kind {
    /// Returns how a line starts. The record's JSON follows.
    pub(super) fn prefix(self, job: JobId) -> String {
        match self {
            Kind::Result => format!("{job} result "),
            Kind::Attempt => format!("{job} attempt "),
            Kind::Ended => format!("{job} ended "),
        }
    }
}

/// One entry of the store.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Segment {
    pub(super) owner: String,
    /// The Unix users under which the owner's ended jobs ran. A search for other users skips the segment.
    pub(super) identities: BTreeSet<Owner>,
    pub(super) parts: BTreeMap<JobId, Part>,
    /// Whether `text` is in zlib format (RFC 1950) and base64.
    pub(super) is_compressed: bool,
    pub(super) text: String,
}

impl Segment {
    /// Estimates the memory that the segment takes, in bytes.
    pub(super) fn size(&self) -> usize {
        let part = |part: &Part| {
            PART_BYTES + RANGE_BYTES * (part.indices.ranges().len() + part.requeued.ranges().len())
        };
        self.text.len() + self.parts.values().map(part).sum::<usize>()
    }

    /// Appends the owner's next segment. Neither may be compressed.
    pub(super) fn append(&mut self, next: Segment) {
        self.text += &next.text;
        self.identities.extend(next.identities);
        for (job, later) in next.parts {
            let part = self.parts.entry(job).or_insert(Part { start: later.start, ..Part::default() });
            part.indices.insert_all(&later.indices);
            part.requeued.insert_all(&later.requeued);
            (part.end, part.closed, part.name) = (later.end, later.closed, later.name);
        }
    }

    pub(super) fn compress(&mut self) {
        let mut bytes = Vec::new();
        let mut encoder = ZlibEncoder::new(self.text.as_bytes(), Compression::new(2));
        encoder.read_to_end(&mut bytes).expect("reading from memory does not fail");
        (self.text, self.is_compressed) = (BASE64.encode(bytes), true);
    }

    pub(super) fn decompress(&self) -> io::Result<String> {
        io::read_to_string(ZlibDecoder::new(&BASE64.decode(&self.text).map_err(io::Error::other)?[..]))
    }
}
