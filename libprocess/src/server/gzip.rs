//! The `gzip` content coding (RFC 9110 §8.4.1.3) for request and response bodies.

use std::io::{Read, Write};

use bytes::Bytes;
use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use tokio::sync::Semaphore;

use crate::http::{HeaderMap, HeaderValue, header};

/// Minimum size of a response body, in bytes, for compression.
const WORTH_COMPRESSING: usize = 1024;
/// Response bodies up to this size are compressed on the arbiter's thread.
const INLINE_COMPRESSION_MAX: usize = 32 << 10;
/// Request bodies up to this compressed size are decompressed on the arbiter's thread.
const INLINE_DECOMPRESSION_MAX: usize = 4 << 10;
/// Limits concurrent decompression of larger bodies, whose decompressed size is unknown in advance.
static DECOMPRESSION_PERMITS: Semaphore = Semaphore::const_new(4);

/// Compresses a response body and sets its `Content-Encoding`, unless the body is small or already encoded.
pub(super) async fn compress_response(body: Bytes, headers: &mut HeaderMap) -> Bytes {
    if body.len() < WORTH_COMPRESSING || headers.contains_key(header::CONTENT_ENCODING) {
        return body;
    }
    let compressed = if body.len() <= INLINE_COMPRESSION_MAX {
        gzip(&body)
    } else {
        let body = body.clone();
        tokio::task::spawn_blocking(move || gzip(&body)).await.ok().flatten()
    };
    let Some(compressed) = compressed else { return body };
    headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    compressed.into()
}

/// Decompresses a request body to at most `limit` bytes.
pub(super) async fn decompress_request(body: Bytes, limit: usize) -> Result<Bytes, GunzipError> {
    if body.len() <= INLINE_DECOMPRESSION_MAX {
        return gunzip(&body, limit);
    }
    // Always succeeds, because the semaphore is never closed.
    let _permit = DECOMPRESSION_PERMITS.acquire().await;
    let work = tokio::task::spawn_blocking(move || gunzip(&body, limit));
    work.await.unwrap_or(Err(GunzipError::Corrupt))
}

/// Whether an `Accept-Encoding` header allows gzip, by name or by `*`, with a quality above zero.
pub(crate) fn accepts_gzip(header: &str) -> bool {
    let mut any = false;
    for coding in header.split(',') {
        let mut parts = coding.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default();
        let refused = parts.any(|parameter| {
            parameter
                .split_once('=')
                .filter(|(name, _)| name.trim().eq_ignore_ascii_case("q"))
                .is_some_and(|(_, q)| q.trim().parse().is_ok_and(|q: f32| q <= 0.0))
        });
        if name.eq_ignore_ascii_case("gzip") || name.eq_ignore_ascii_case("x-gzip") {
            return !refused;
        }
        any |= name == "*" && !refused;
    }
    any
}

/// Compresses with the fastest setting, because a client is waiting.
fn gzip(body: &[u8]) -> Option<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::with_capacity(body.len() / 4), Compression::fast());
    // Writing to memory does not fail.
    encoder.write_all(body).and_then(|()| encoder.finish()).ok()
}

/// An error from decompressing a request body.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum GunzipError {
    Corrupt,
    TooLarge,
}

/// Decompresses to at most `limit` bytes.
pub(crate) fn gunzip(body: &[u8], limit: usize) -> Result<Bytes, GunzipError> {
    let mut out = Vec::new();
    let mut decoder = MultiGzDecoder::new(body).take(limit as u64 + 1);
    decoder.read_to_end(&mut out).map_err(|_| GunzipError::Corrupt)?;
    if out.len() > limit {
        return Err(GunzipError::TooLarge);
    }
    Ok(out.into())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn gzip_is_accepted_unless_refused() {
        for (header, accepted) in [
            ("gzip", true),
            ("deflate, gzip;q=0.5", true),
            ("*", true),
            ("gzip;q=0", false),
            ("gzip; q=0.000, *", false),
            ("*;q=0", false),
            ("identity", false),
            ("", false),
        ] {
            assert_eq!(accepts_gzip(header), accepted, "{header}");
        }
    }

    #[test]
    fn decompression_stops_at_the_limit() {
        let bomb = gzip(&vec![0; 10 << 20]).unwrap();
        assert_eq!(gunzip(&bomb, 1 << 20), Err(GunzipError::TooLarge));
        assert_eq!(gunzip(&bomb[..bomb.len() / 2], 20 << 20), Err(GunzipError::Corrupt));
        assert_eq!(gunzip(b"plain", 100), Err(GunzipError::Corrupt));
    }

    proptest! {
        #[test]
        fn parsing_accept_encoding_never_panics(text in "\\PC*") {
            let _ = accepts_gzip(&text);
        }

        #[test]
        fn gzip_round_trips(body in prop::collection::vec(any::<u8>(), 0..2000)) {
            prop_assert_eq!(&gunzip(&gzip(&body).unwrap(), body.len()).unwrap()[..], &body[..]);
        }
    }
}
