//! The worker: the executor that runs a batch job, and its steps, on one node.
//!
//! The agent starts it inside the job's container, as the job's user. It has three threads:
//!
//! - The *executor* talks to the queue. It never touches the job's files, which may be on a hung
//!   filesystem.
//! - The *runner* starts, supervises and reaps one attempt after another. A short array task involves no other thread.
//! - The [step server](steps) serves `srun`.
//!
//! The executor and the runner share the state machine in `attempts`, which does no I/O.
//!
//! The agent's launcher calls the worker's entry point without an exec. `scratch.rs` gives a job its `TMPDIR`
//! and a path to its shipped directory that is the same on all nodes, `affinity.rs` binds it to the CPUs that
//! the planner has chosen, and `oom.rs` notices the kernel's kills.
//!
//! A worker runs one attempt at a time, and reaps all its processes before it starts the next.

#![cfg_attr(not(test), deny(clippy::print_stderr, reason = "panics on a full disk; use `try_eprintln!`"))]

mod affinity;
#[doc(hidden)] // For simulated clusters.
pub mod attempts;
mod clock;
mod directory_map;
mod entry;
mod environment;
mod error;
mod event;
mod executor;
mod logs;
mod oom;
mod output;
mod output_file;
mod pmix_settings;
mod processes;
mod program;
mod runner;
mod scratch;
mod spawn;
pub mod steps;
mod task_pid;
mod watchdog;
mod workspace;

pub use self::output_file::open_output;

use std::error::Error;
use std::process::ExitCode;

use mesos_api::error::with_causes;
use mesos_api::try_eprintln;
use mesos_driver::ExecutorDriver;

/// Runs a worker until its task has ended. Call it in a process that an agent has launched, before starting any thread.
pub fn main() -> ExitCode {
    let result = run();
    processes::kill_all();
    result.map_or_else(
        |error| {
            try_eprintln!("{}", with_causes(&*error));
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

fn run() -> Result<(), Box<dyn Error>> {
    processes::become_reaper()?;
    // SAFETY: no thread has been started yet.
    unsafe { pmix_settings::configure_pmix() };
    // This program's allocator has disabled transparent huge pages, which the job would inherit.
    nix::sys::prctl::set_thp_disable(false)?;
    ExecutorDriver::run_on_this_thread(
        executor::Worker::default(),
        mesos_driver::ExecutorEnvironment::of_built_in()?,
    )?;
    Ok(())
}
