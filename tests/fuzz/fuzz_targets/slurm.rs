//! Fuzzes the parsers of array indices, job IDs, hostlists and `#SBATCH` directives.
#![cfg_attr(fuzzing, no_main)]

use mesos_batch_api::{IndexSet, JobRef, hostlist};
use mesos_fuzz::fuzz_target;
use mesos_slurm::options::Options;
use mesos_slurm::{Clock, Environment};

fuzz_target!(|text: &str| {
    if let Ok(indices) = text.parse::<IndexSet>() {
        assert_eq!(indices.to_string().parse(), Ok(indices));
    }
    if let Ok(job) = text.parse::<JobRef>() {
        assert_eq!(job.to_string().parse(), Ok(job));
    }
    if let Ok(hosts) = hostlist::expand(text) {
        assert_eq!(hostlist::expand(&hostlist::fold(&hosts)), Ok(hosts));
    }
    let script = format!("#!/bin/sh\n#SBATCH {text}");
    _ = Options::with_script(&script, &[], &Environment::new(), Clock::default());
});
