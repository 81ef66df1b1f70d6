//! A multi-frame zstd decoder. The library decodes a single frame, but a layer may have one frame per file.

use std::io::{self, BufRead, Read};

use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

pub(super) struct MultiFrameDecoder<R> {
    packed: R,
    decoder: FrameDecoder,
}

impl<R> MultiFrameDecoder<R> {
    pub(super) fn new(packed: R) -> MultiFrameDecoder<R> {
        MultiFrameDecoder { packed, decoder: FrameDecoder::new() }
    }
}

impl<R: BufRead> Read for MultiFrameDecoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.decoder.can_collect() == 0 {
            if !self.decoder.is_finished() {
                let one = BlockDecodingStrategy::UptoBlocks(1);
                self.decoder.decode_blocks(&mut self.packed, one).map_err(io::Error::other)?;
                continue;
            }
            let checksum = self.decoder.get_checksum_from_data();
            if checksum.is_some() && checksum != self.decoder.get_calculated_checksum() {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "a zstd frame does not match its checksum",
                ));
            }
            // No frame starts with a zero, so that is padding.
            if matches!(self.packed.fill_buf()?, [] | [0, ..]) {
                return Ok(0);
            }
            match self.decoder.reset(&mut self.packed) {
                Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                    length,
                    ..
                })) => {
                    io::copy(&mut self.packed.by_ref().take(length.into()), &mut io::sink())?;
                }
                begun => begun.map_err(io::Error::other)?,
            }
        }
        self.decoder.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};

    use super::*;

    #[test]
    fn all_frames_are_read_and_truncation_is_an_error() {
        let frame = |text: &str| compress_to_vec(text.as_bytes(), CompressionLevel::Fastest);
        let skipped = vec![0x50, 0x2a, 0x4d, 0x18, 1, 0, 0, 0, 7];
        let packed = [frame("one "), skipped, frame("two")].concat();
        assert_eq!(io::read_to_string(MultiFrameDecoder::new(&packed[..])).unwrap(), "one two");
        assert!(io::read_to_string(MultiFrameDecoder::new(&packed[..packed.len() - 1])).is_err());
    }

    #[test]
    fn a_changed_byte_fails_the_checksum() {
        let mut packed = compress_to_vec(&b"one"[..], CompressionLevel::Uncompressed);
        *packed.iter_mut().find(|byte| **byte == b'o').unwrap() = b'a';
        let error = io::read_to_string(MultiFrameDecoder::new(&packed[..])).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
