//! The framework as a program of its own: `pi MASTER:PORT`. Agents download it, and start it as the executor.

use std::process::ExitCode;
use std::time::Duration;

use mesos_driver::Outcome;
use mesos_driver::run::{Cancel, ExecutorCommand, PrintNotes, exit_code};

fn main() -> ExitCode {
    exit_code(run())
}

fn run() -> Result<Outcome, Box<dyn std::error::Error>> {
    match &std::env::args().skip(1).collect::<Vec<_>>()[..] {
        [mode] if mode == "--executor" => Ok(mesos_pi::executor()?),
        [masters] => {
            let masters = masters.parse()?;
            let executor = ExecutorCommand::ship("--executor", &masters)?;
            let options = mesos_pi::Options {
                tasks: 20,
                points_per_task: 2_000_000,
                seed: 1,
                executor,
                role: None,
                account: None,
            };
            let node = mesos_driver::bind_node_for(&masters)?;
            let summary = mesos_pi::run(&node, masters, options, PrintNotes, &Cancel::new());
            // Flush the teardown to the master, also if the run has failed.
            let flushed = node.shutdown().wait(Duration::from_secs(5));
            println!("{}", summary?);
            flushed?;
            Ok(Outcome::Stopped)
        }
        _ => Err("usage: pi MASTER:PORT".into()),
    }
}
