//! The framework as a program of its own: `particles MASTER:PORT FILE`. Agents download it, and start it as the executor.

use std::time::Duration;

use mesos_driver::run::{Cancel, ExecutorCommand};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    match &std::env::args().skip(1).collect::<Vec<_>>()[..] {
        [mode] if mode == "--executor" => println!("{:?}", mesos_particles::executor()?),
        [masters, input] => {
            let masters = masters.parse()?;
            let executor = ExecutorCommand::ship("--executor", &masters)?;
            let options = mesos_particles::Options {
                input: input.into(),
                tasks: 8,
                strict: false,
                executor,
                role: None,
                account: None,
            };
            let node = mesos_driver::bind_node_for(&masters)?;
            println!("{}", mesos_particles::run(&node, masters, options, (), &Cancel::new())?);
            node.shutdown().wait(Duration::from_secs(5))?;
        }
        _ => return Err("usage: particles MASTER:PORT FILE".into()),
    }
    Ok(())
}
