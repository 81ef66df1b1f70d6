//! Decodes concatenated zstd frames. Unlike the library's reader, it accepts zeros after the last frame.

use std::io::{self, BufRead, Read};

use zstd::zstd_safe::{DCtx, InBuffer, OutBuffer, get_error_name};

pub(super) struct MultiFrameDecoder<R> {
    packed: R,
    decoder: DCtx<'static>,
    is_in_frame: bool,
}

impl<R> MultiFrameDecoder<R> {
    pub(super) fn new(packed: R) -> MultiFrameDecoder<R> {
        MultiFrameDecoder { packed, decoder: DCtx::create(), is_in_frame: false }
    }
}

impl<R: BufRead> Read for MultiFrameDecoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut output = OutBuffer::around(buffer);
        while output.pos() == 0 && output.capacity() > 0 {
            let packed = self.packed.fill_buf()?;
            // No frame starts with a zero, so that is padding.
            if !self.is_in_frame && matches!(packed, [] | [0, ..]) {
                break;
            }
            let is_at_end = packed.is_empty();
            let mut input = InBuffer::around(packed);
            let n_wanted = self.decoder.decompress_stream(&mut output, &mut input).map_err(|code| {
                io::Error::new(io::ErrorKind::InvalidData, format!("zstd: {}", get_error_name(code)))
            })?;
            let n_consumed = input.pos();
            self.packed.consume(n_consumed);
            self.is_in_frame = n_wanted > 0;
            if is_at_end && self.is_in_frame && output.pos() == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(output.pos())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn frame(text: &str) -> Vec<u8> {
        let mut encoder = zstd::Encoder::new(Vec::new(), 1).unwrap();
        encoder.include_checksum(true).unwrap();
        encoder.write_all(text.as_bytes()).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn all_frames_are_read_and_truncation_is_an_error() {
        let skipped = vec![0x50, 0x2a, 0x4d, 0x18, 1, 0, 0, 0, 7];
        let packed = [frame("one "), skipped, frame("two")].concat();
        assert_eq!(io::read_to_string(MultiFrameDecoder::new(&packed[..])).unwrap(), "one two");
        assert!(io::read_to_string(MultiFrameDecoder::new(&packed[..packed.len() - 1])).is_err());
    }

    #[test]
    fn zeros_after_the_last_frame_are_ignored() {
        let packed = [frame("one"), vec![0; 512]].concat();
        assert_eq!(io::read_to_string(MultiFrameDecoder::new(&packed[..])).unwrap(), "one");
    }

    #[test]
    fn a_changed_byte_fails_the_checksum() {
        let mut packed = frame("one");
        *packed.iter_mut().find(|byte| **byte == b'o').unwrap() = b'a';
        let error = io::read_to_string(MultiFrameDecoder::new(&packed[..])).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
