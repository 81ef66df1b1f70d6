//! The framework as a program of its own: `pi MASTER:PORT`. Agents download it, and start it as the executor.

use std::time::Duration;

use mesos_driver::run::{Cancel, ExecutorCommand};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    match &std::env::args().skip(1).collect::<Vec<_>>()[..] {
        [mode] if mode == "--executor" => println!("{:?}", mesos_pi::executor()?),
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
            println!("{}", mesos_pi::run(&node, masters, options, (), &Cancel::new())?);
            node.shutdown().wait(Duration::from_secs(5))?;
        }
        _ => return Err("usage: pi MASTER:PORT".into()),
    }
    Ok(())
}
