//! A test binary with the `mesos` subcommands that agents launch, and an agent itself.

use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::ExitCode;
use std::time::Duration;

fn main() -> ExitCode {
    let mut words = std::env::args_os().skip(1);
    let two = [words.next(), words.next()].map(|word| word.and_then(|word| word.into_string().ok()));
    match two.each_ref().map(|word| word.as_deref()) {
        [Some("containerizer"), Some("fork-server")] => mesos_agent::programs::fork_server(None),
        [Some("containerizer"), Some("reclaim")] => mesos_agent::programs::reclaim(),
        [Some("containerizer"), Some("supervisor")] => mesos_agent::programs::supervisor(),
        [Some("executor"), Some("command")] => mesos_agent::programs::command_executor(),
        [Some("executor"), Some("default")] => mesos_agent::programs::default_executor(),
        [Some("relay"), None] => relay().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS),
        [Some(master), Some(work_dir)] => match run_agent(master, work_dir) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("{error}");
                ExitCode::FAILURE
            }
        },
        _ => ExitCode::FAILURE,
    }
}

fn run_agent(master: &str, work_dir: &str) -> Result<(), Box<dyn std::error::Error>> {
    let node = libprocess::Node::builder().listen("127.0.0.1:0").delegate("slave(1)").start()?;
    let mut flags = mesos_agent::Flags::new(master, work_dir);
    flags.registration_backoff_factor = Duration::from_millis(20).into();
    flags.resources = Some("cpus:64;mem:65536".to_owned());
    let agent = mesos_agent::start(&node, flags)?;
    while agent.ended().wait(Duration::from_secs(3600)).is_err() {}
    Ok(())
}

/// An executor that forwards connections from a test to the agent. It writes the port that it listens on to the file
/// `port`.
fn relay() -> std::io::Result<()> {
    let agent = std::env::var("MESOS_AGENT_ENDPOINT").map_err(std::io::Error::other)?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    std::fs::write("port.new", listener.local_addr()?.port().to_string())?;
    std::fs::rename("port.new", "port")?;
    for test in listener.incoming() {
        let (test, agent) = (test?, TcpStream::connect(&agent)?);
        for (mut from, mut to) in [(test.try_clone()?, agent.try_clone()?), (agent, test)] {
            std::thread::spawn(move || {
                let _ = std::io::copy(&mut from, &mut to);
                let _ = to.shutdown(Shutdown::Write);
            });
        }
    }
    Ok(())
}
