//! Fuzzes the APIs of services and the batch queue with request sequences, under time, stack and memory limits.
#![cfg_attr(fuzzing, no_main)]

use mesos_batch::fuzzing::CountingAllocator;
use mesos_batch::fuzzing::services_and_jobs;
use mesos_fuzz::fuzz_target;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fuzz_target!(|input: &[u8]| services_and_jobs(input));
