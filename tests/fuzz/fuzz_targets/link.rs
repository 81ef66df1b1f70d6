//! Fuzzes link framing. The decoded frames must not depend on how the input is chunked. The first byte is the
//! chunk size.
#![no_main]

use libfuzzer_sys::fuzz_target;
use libprocess::fuzzing::{frames, handshake};

fuzz_target!(|input: &[u8]| {
    let Some((size, stream)) = input.split_first() else { return };
    assert_eq!(frames(stream, usize::from(*size)), frames(stream, stream.len()));
    handshake(stream);
});
