//! Entry points into the decoders of untrusted input, for the fuzz targets. Not a public API.

use crate::server::fuzzing as http;
use crate::transport::fuzzing as transport;

/// Decodes a peer's frames in chunks of `size` bytes. Returns the number of frames.
pub fn frames(stream: &[u8], size: usize) -> usize {
    transport::frames(stream, size)
}

/// Returns whether `bytes` begin with a link handshake.
pub fn handshake(bytes: &[u8]) -> bool {
    transport::handshake(bytes)
}

/// Scans for the end of a request head and of a chunked body, reading `size` bytes at a time. Returns the
/// length of each.
pub fn http_framing(stream: &[u8], size: usize) -> (usize, usize) {
    http::framing(stream, size)
}

/// Decodes a query, and a compressed body of at most `limit` bytes. Returns the number of values and of bytes.
#[cfg(feature = "gzip")]
pub fn http_decoding(input: &[u8], limit: usize) -> (usize, Option<usize>) {
    http::decoding(input, limit)
}
