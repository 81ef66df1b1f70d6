//! Fuzzes the APIs of services and the batch queue with request sequences, under time, stack and memory limits.
#![cfg_attr(fuzzing, no_main)]

use mesos_fuzz::fuzz_target;
use mesos_fuzz::schedulers::CountingAllocator;
use mesos_fuzz::schedulers::services_and_jobs;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fuzz_target!(|input: &[u8]| services_and_jobs(input));
