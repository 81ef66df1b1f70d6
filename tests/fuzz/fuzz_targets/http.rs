//! Fuzzes HTTP decoding. Request framing must not depend on how the input is chunked, and decompression must
//! stop at the size limit.
#![cfg_attr(fuzzing, no_main)]

use libprocess::fuzzing::{http_decoding, http_framing};
use mesos_fuzz::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let Some((size, stream)) = input.split_first() else { return };
    assert_eq!(http_framing(stream, usize::from(*size)), http_framing(stream, stream.len()));
    let limit = usize::from(*size) << 8;
    let (_, unpacked) = http_decoding(stream, limit);
    assert!(unpacked.is_none_or(|bytes| bytes <= limit));
});
