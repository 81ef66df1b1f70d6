//! RecordIO, the framing of Mesos's streaming HTTP APIs.
//!
//! A record is its length in decimal digits, a newline, and then that many bytes. Chunk boundaries in the
//! stream may fall anywhere.

use bytes::{Buf, Bytes, BytesMut};

/// The default maximum record size, in bytes.
pub const RECORD_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Digits of the largest 64-bit length.
const DIGITS_MAX: usize = 20;

/// A framing error. It is fatal, because the start of the next record is unknown.
#[allow(missing_docs)] // The error messages document the variants.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordIoError {
    #[error("expected the length of a record in decimal digits and a newline, found {0:?}")]
    Length(String),
    #[error("a record of {length} bytes exceeds the limit of {limit} bytes")]
    TooLarge { length: u64, limit: usize },
}

/// Encodes a record with its length prefix.
pub fn encode(record: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(record.len() + DIGITS_MAX + 1);
    encode_into(record, &mut out);
    out
}

/// Appends a record with its length prefix to `out`.
pub fn encode_into(record: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(record.len().to_string().as_bytes());
    out.push(b'\n');
    out.extend_from_slice(record);
}

/// Splits a stream into records as its bytes arrive.
///
/// ```
/// let mut decoder = mesos_api::recordio::Decoder::new(1024);
/// decoder.feed(b"5\nhello3\nbo");
/// assert_eq!(decoder.next_record().unwrap().unwrap(), "hello");
/// assert_eq!(decoder.next_record().unwrap(), None);
/// decoder.feed(b"b");
/// assert_eq!(decoder.next_record().unwrap().unwrap(), "bob");
/// ```
#[derive(Debug)]
pub struct Decoder {
    buffer: BytesMut,
    /// Length of the record being read, once known.
    length: Option<usize>,
    record_bytes_max: usize,
    failed: Option<RecordIoError>,
}

impl Default for Decoder {
    fn default() -> Self {
        Decoder::new(RECORD_BYTES_MAX)
    }
}

impl Decoder {
    /// Creates a decoder that rejects records larger than `record_bytes_max` bytes.
    pub fn new(record_bytes_max: usize) -> Self {
        Decoder { buffer: BytesMut::new(), length: None, record_bytes_max, failed: None }
    }

    /// Buffers received bytes. Drain [`Decoder::next_record`] before the next call, so that at most one
    /// record and one chunk are held in memory.
    pub fn feed(&mut self, chunk: &[u8]) {
        if self.failed.is_none() {
            self.buffer.extend_from_slice(chunk);
        }
    }

    /// Returns the next complete record, or `None` if more bytes are needed.
    ///
    /// # Errors
    ///
    /// Fails if the length prefix is malformed or exceeds the limit. Every later call returns the same error.
    pub fn next_record(&mut self) -> Result<Option<Bytes>, RecordIoError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        self.advance().inspect_err(|error| {
            self.failed = Some(error.clone());
            self.buffer = BytesMut::new();
        })
    }

    fn advance(&mut self) -> Result<Option<Bytes>, RecordIoError> {
        let length = match self.length {
            Some(length) => length,
            None => match self.take_length()? {
                Some(length) => *self.length.insert(length),
                None => return Ok(None),
            },
        };
        if self.buffer.len() < length {
            return Ok(None);
        }
        self.length = None;
        Ok(Some(self.buffer.split_to(length).freeze()))
    }

    /// Consumes the length prefix. Returns `None` if its newline has not arrived yet.
    fn take_length(&mut self) -> Result<Option<usize>, RecordIoError> {
        let head = &self.buffer[..self.buffer.len().min(DIGITS_MAX + 1)];
        let n_digits = head.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let refused = || RecordIoError::Length(String::from_utf8_lossy(head).into_owned());
        match head.get(n_digits) {
            None if n_digits <= DIGITS_MAX => return Ok(None),
            Some(b'\n') if n_digits > 0 => {}
            _ => return Err(refused()),
        }
        // Twenty digits may still exceed 64 bits.
        let digits = std::str::from_utf8(&head[..n_digits]).map_err(|_| refused())?;
        let length: u64 = digits.parse().map_err(|_| refused())?;
        self.buffer.advance(n_digits + 1);
        match usize::try_from(length) {
            Ok(fits) if fits <= self.record_bytes_max => Ok(Some(fits)),
            _ => Err(RecordIoError::TooLarge { length, limit: self.record_bytes_max }),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn drain(decoder: &mut Decoder) -> Result<Vec<Vec<u8>>, RecordIoError> {
        let mut records = Vec::new();
        while let Some(record) = decoder.next_record()? {
            records.push(record.to_vec());
        }
        Ok(records)
    }

    fn decode(bytes: &[u8]) -> Result<Vec<Vec<u8>>, RecordIoError> {
        let mut decoder = Decoder::new(100);
        decoder.feed(bytes);
        drain(&mut decoder)
    }

    #[test]
    fn the_length_counts_bytes() {
        assert_eq!(encode("é\n".as_bytes()), b"3\n\xc3\xa9\n");
        assert_eq!(encode(b""), b"0\n");
    }

    #[test]
    fn a_stream_split_at_every_boundary_gives_the_same_records() {
        let records: [&[u8]; 4] = [b"one", b"", b"12\n3", b"\n"];
        let stream: Vec<u8> = records.iter().flat_map(|record| encode(record)).collect();
        for first in 0..=stream.len() {
            for second in first..=stream.len() {
                let mut decoder = Decoder::new(100);
                let mut found = Vec::new();
                for chunk in [&stream[..first], &stream[first..second], &stream[second..]] {
                    decoder.feed(chunk);
                    found.extend(drain(&mut decoder).unwrap());
                }
                assert_eq!(found, records);
                assert!(decoder.length.is_none());
                assert!(decoder.buffer.is_empty());
            }
        }
    }

    #[test]
    fn an_invalid_length_is_final() {
        for bad in
            ["x\n", "\n", "-1\nx", "1 \nx", "1\r\nx", "999999999999999999999\n", "99999999999999999999\n"]
        {
            assert!(matches!(decode(bad.as_bytes()), Err(RecordIoError::Length(_))), "{bad:?}");
        }
        let mut decoder = Decoder::new(100);
        decoder.feed(b"x");
        let error = decoder.next_record().unwrap_err();
        decoder.feed(b"1\na");
        assert_eq!(decoder.next_record().unwrap_err(), error);
        assert_eq!(decoder.buffer.len(), 0);
    }

    #[test]
    fn a_record_above_the_limit_is_refused_before_it_is_read() {
        assert_eq!(decode(b"101\n"), Err(RecordIoError::TooLarge { length: 101, limit: 100 }));
        assert_eq!(decode(&encode(&[7; 100])).unwrap(), [[7; 100]]);
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_without_a_panic(chunks in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 0..20)) {
            let mut decoder = Decoder::new(64);
            for chunk in chunks {
                decoder.feed(&chunk);
                while let Ok(Some(record)) = decoder.next_record() {
                    prop_assert!(record.len() <= 64);
                }
            }
        }
    }
}
