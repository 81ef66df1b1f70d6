//! The files that the supervisor keeps beside a task's `stdout` and `stderr`, for the agent and the CLI that read them.

/// An empty file that appears when output cannot be written. It takes no block, so a full disk usually has room for it.
pub const LOSS_FILE: &str = ".output-lost";

/// Returns the name of the file that lets a reader follow `log` across rotations. It appears with the first rotation.
/// Its size is a sequence lock: twice the number of rotations, plus 1 while files are being renamed.
pub fn counter_file(log: &str) -> String {
    format!(".{log}.rotations")
}

/// Returns the name of the index of `log`, such as `stdout` or `stdout.1`. The index is a sequence of [`Mark`]s, and
/// appears with the first output. The agent's `/files/browse` omits it.
pub fn index_file(log: &str) -> String {
    format!(".{log}.mesos-times")
}

/// Says when the bytes from an offset up to the next mark were written. A mark is in the index before its bytes are in
/// the file. The container can overwrite both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark {
    /// In bytes from the beginning of the file.
    pub offset: u64,
    /// In nanoseconds since the Unix epoch.
    pub time: u64,
}

impl Mark {
    /// The encoded size: `offset` and `time`, both little-endian.
    pub const BYTES: usize = 16;

    /// Decodes the complete marks in `bytes`.
    pub fn decode_all(bytes: &[u8]) -> impl Iterator<Item = Mark> {
        let marks = bytes.as_chunks::<{ Mark::BYTES }>().0.iter().map(|it| u128::from_le_bytes(*it));
        marks.map(|both| Mark { offset: both as u64, time: (both >> 64) as u64 })
    }

    /// Returns the bytes of the mark in an index.
    pub fn encode(self) -> [u8; Mark::BYTES] {
        (u128::from(self.offset) | u128::from(self.time) << 64).to_le_bytes()
    }
}
