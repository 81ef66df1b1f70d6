//! Fuzzes the APIs of services and jobs with sequences of requests, within limits of time, stack and memory.
#![no_main]

use frameworks::fuzzing::{CountingAllocator, services_and_jobs};
use libfuzzer_sys::fuzz_target;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fuzz_target!(|input: &[u8]| services_and_jobs(input));
