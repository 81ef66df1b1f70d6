//! Fuzzes the frames of a link. They must not depend on how the bytes are split. The first byte is the size of the
//! pieces.
#![no_main]

use libfuzzer_sys::fuzz_target;
use libprocess::fuzzing::{frames, handshake};

fuzz_target!(|input: &[u8]| {
    let Some((size, stream)) = input.split_first() else { return };
    assert_eq!(frames(stream, usize::from(*size)), frames(stream, stream.len()));
    handshake(stream);
});
