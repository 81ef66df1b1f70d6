//! Fuzzes HTTP decoding. Request framing must not depend on how the input is chunked, and decompression must
//! stop at the size limit.
#![no_main]

use libfuzzer_sys::fuzz_target;
use libprocess::fuzzing::{http_decoding, http_framing};

fuzz_target!(|input: &[u8]| {
    let Some((size, stream)) = input.split_first() else { return };
    assert_eq!(http_framing(stream, usize::from(*size)), http_framing(stream, stream.len()));
    let limit = usize::from(*size) << 8;
    let (_, unpacked) = http_decoding(stream, limit);
    assert!(unpacked.is_none_or(|bytes| bytes <= limit));
});
