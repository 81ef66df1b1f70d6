//! Fuzzes link framing. The decoded frames must not depend on how the input is chunked. The first byte is the
//! chunk size.
#![cfg_attr(fuzzing, no_main)]

use libprocess::fuzzing::{frames, handshake};
use mesos_fuzz::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let Some((size, stream)) = input.split_first() else { return };
    assert_eq!(frames(stream, usize::from(*size)), frames(stream, stream.len()));
    handshake(stream);
});
