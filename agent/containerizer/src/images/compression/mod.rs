//! Detects the compression of a stream by its magic number. File names and media types are often wrong.

mod zstd;

use std::io::{self, BufRead, Read};

use bzip2::bufread::BzDecoder;
use flate2::bufread::GzDecoder;

/// How many bytes [`Compression::detect`] needs.
pub(crate) const MAGIC_BYTES_MAX: u64 = 7;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Compression {
    None,
    Bzip2,
    Gzip,
    Xz,
    Zstd,
}

impl Compression {
    /// Inspects the start of a buffered file without consuming it.
    pub(crate) fn detect(file: &mut impl BufRead) -> io::Result<Compression> {
        Ok(match file.fill_buf()? {
            [b'B', b'Z', b'h', b'1'..=b'9', 0x31, 0x41, 0x59, ..] => Compression::Bzip2,
            [0x1f, 0x8b, ..] => Compression::Gzip,
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Compression::Xz,
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Compression::Zstd,
            _ => Compression::None,
        })
    }

    /// Returns the decompressed stream. Its checksum follows the data, so read it to the end: a tar reader stops earlier.
    pub(crate) fn decoder<'a>(self, file: impl BufRead + 'a) -> Box<dyn Read + 'a> {
        match self {
            Compression::None => Box::new(file),
            Compression::Bzip2 => Box::new(Members::new(file, b'B', BzDecoder::new, BzDecoder::into_inner)),
            Compression::Gzip => Box::new(Members::new(file, 0x1f, GzDecoder::new, GzDecoder::into_inner)),
            Compression::Xz => Box::new(lzma_rust2::XzReader::new(file, true)),
            Compression::Zstd => Box::new(zstd::MultiFrameDecoder::new(file)),
        }
    }
}

/// Decodes concatenated gzip or bzip2 members. Unlike the libraries' decoders, it ignores what follows the last member, as
/// libarchive does: bsdtar(1) pads its output with zeros.
struct Members<R, D> {
    decoder: Option<D>,
    /// The first byte of a member.
    magic: u8,
    open: fn(R) -> D,
    close: fn(D) -> R,
}

impl<R, D> Members<R, D> {
    fn new(packed: R, magic: u8, open: fn(R) -> D, close: fn(D) -> R) -> Self {
        Members { decoder: Some(open(packed)), magic, open, close }
    }
}

impl<R: BufRead, D: Read> Read for Members<R, D> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(decoder) = &mut self.decoder {
            let length = decoder.read(buffer)?;
            if length > 0 || buffer.is_empty() {
                return Ok(length);
            }
            if let Some(mut packed) = self.decoder.take().map(self.close)
                && packed.fill_buf()?.first() == Some(&self.magic)
            {
                self.decoder = Some((self.open)(packed));
            }
        }
        Ok(0)
    }
}
