//! Fuzzes the services and jobs APIs with request sequences, under time, stack and memory limits.
#![no_main]

use mesos_batch::fuzzing::CountingAllocator;
use mesos_batch::fuzzing::services_and_jobs;
use libfuzzer_sys::fuzz_target;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fuzz_target!(|input: &[u8]| services_and_jobs(input));
