//! Reads when the parts of an output file were written, from the index that the agent's supervisor keeps beside it.

use std::collections::VecDeque;

use mesos_log_format::{Mark, index_file};

use super::sandbox::Sandbox;

/// How much of an index is read at once.
const READ_BYTES_MAX: u64 = 1 << 20;

/// Bytes that were written together.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Piece {
    /// In nanoseconds since the Unix epoch, by the agent's clock. `None` for what precedes the first mark, and for the
    /// files of daemons and of Apache's agents.
    pub(super) time: Option<u64>,
    pub(super) data: Vec<u8>,
}

/// The index of a file that is read from front to back.
#[derive(Default)]
pub(super) struct Times {
    /// How many bytes of the index have been read.
    n_read: u64,
    /// The time of the last mark that the reader has passed.
    current: Option<u64>,
    /// The marks ahead of the reader, with increasing offsets.
    ahead: VecDeque<Mark>,
}

impl Times {
    /// Reads the marks of the bytes from `begin` to `end`, which must be in the file already.
    pub(super) fn load(&mut self, sandbox: &Sandbox, file: &str, begin: u64, end: u64) -> anyhow::Result<()> {
        while self.ahead.back().is_none_or(|it| it.offset < end) && self.read(sandbox, file)? {
            self.pass(begin);
        }
        Ok(())
    }

    /// Returns how many of a file's first `size` bytes were written before `time`, or `None` if it has no index.
    pub(super) fn offset_at(
        sandbox: &Sandbox,
        file: &str,
        size: u64,
        time: u64,
    ) -> anyhow::Result<Option<u64>> {
        let mut times = Times::default();
        loop {
            let has_more = times.read(sandbox, file)?;
            if let Some(newer) = times.ahead.iter().find(|it| it.time >= time) {
                return Ok(Some(newer.offset));
            }
            times.pass(u64::MAX);
            if !has_more {
                return Ok(times.current.map(|_| size));
            }
        }
    }

    /// Reads one chunk of the index. Returns whether more follow.
    fn read(&mut self, sandbox: &Sandbox, file: &str) -> anyhow::Result<bool> {
        let Some((size, bytes)) = sandbox.read_many(&index_file(file), self.n_read, READ_BYTES_MAX)? else {
            return Ok(false);
        };
        Ok(self.extend(&bytes) && self.n_read < size)
    }

    /// Adds the marks in a chunk, and returns whether it had any. The index ends at a hole, which reads as zeros: a task can
    /// make one of any size.
    fn extend(&mut self, bytes: &[u8]) -> bool {
        let before = self.n_read;
        for mark in Mark::decode_all(bytes).take_while(|mark| mark.time > 0) {
            self.push(mark);
            self.n_read += Mark::BYTES as u64;
        }
        self.n_read > before
    }

    fn push(&mut self, mark: Mark) {
        // The task has truncated its file, or a write has failed.
        while self.ahead.back().is_some_and(|it| it.offset >= mark.offset) {
            self.ahead.pop_back();
        }
        self.ahead.push_back(mark);
    }

    fn pass(&mut self, offset: u64) {
        while self.ahead.front().is_some_and(|it| it.offset <= offset) {
            self.current = self.ahead.pop_front().map(|it| it.time);
        }
    }

    /// Cuts the bytes at `offset` at each mark.
    pub(super) fn cut(&mut self, mut offset: u64, mut data: &[u8]) -> Vec<Piece> {
        let mut pieces = Vec::new();
        while !data.is_empty() {
            self.pass(offset);
            let length = self.ahead.front().map_or(u64::MAX, |it| it.offset - offset).min(data.len() as u64);
            let (piece, rest) = data.split_at(length as usize);
            pieces.push(Piece { time: self.current, data: piece.to_vec() });
            (offset, data) = (offset + length, rest);
        }
        pieces
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_ends_at_a_hole() {
        let mut times = Times::default();
        assert!(times.extend(&[[1; Mark::BYTES], [0; Mark::BYTES], [2; Mark::BYTES]].concat()));
        assert!(!times.extend(&[0; 4 * Mark::BYTES]));
        assert_eq!((times.n_read, times.ahead.len()), (Mark::BYTES as u64, 1));
    }

    #[test]
    fn chunks_are_cut_at_the_marks_even_if_those_go_back() {
        let mut times = Times::default();
        for (offset, time) in [(2, 10), (9, 15), (4, 20), (7, 30)] {
            times.push(Mark { offset, time });
        }
        let pieces = times.cut(0, b"abcde").into_iter().chain(times.cut(5, b"fghijk"));
        let shown: Vec<_> = pieces.map(|it| (it.time, String::from_utf8(it.data).unwrap())).collect();
        let expected =
            [(None, "ab"), (Some(10), "cd"), (Some(20), "e"), (Some(20), "fg"), (Some(30), "hijk")];
        assert_eq!(shown, expected.map(|(time, text)| (time, text.to_owned())));
    }
}
