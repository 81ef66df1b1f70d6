//! Executors that come with the agent. The launcher starts them as processes of their own. They exchange libprocess messages with
//! the agent.

mod checks;
pub(crate) mod command;
pub(crate) mod default;
mod link;
mod reaper;

use std::net::{IpAddr, SocketAddr};
use std::process::ExitCode;

use libprocess::{Node, Process, Runtime};

use self::link::Settings;
use crate::containers::tracker::process_tree;
use crate::error::with_causes;

/// Why the executor did not start.
#[derive(Debug, thiserror::Error)]
enum StartupError {
    #[error("the executor is started by an agent: {name} is not set, or is not {what}")]
    Environment { name: &'static str, what: &'static str },
    #[error("cannot start the thread that reaps orphans")]
    Reaper(#[source] std::io::Error),
    #[error(transparent)]
    Node(#[from] libprocess::StartError),
    #[error(transparent)]
    Spawn(#[from] libprocess::SpawnError),
}

/// Runs an executor until it terminates itself, then kills all that it has left running.
fn run<E: Process>(executor: impl FnOnce(Settings) -> E) -> ExitCode {
    match run_to_its_end(executor) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{}", with_causes(&error));
            ExitCode::FAILURE
        }
    }
}

fn run_to_its_end<E: Process>(executor: impl FnOnce(Settings) -> E) -> Result<(), StartupError> {
    let settings = Settings::from_environment(|name| std::env::var(name).ok())?;
    reaper::start().map_err(StartupError::Reaper)?;
    // The executor shares the agent's machine, so the agent's address is one it can listen on.
    let ip = std::env::var("LIBPROCESS_IP").ok().and_then(|ip| ip.parse::<IpAddr>().ok());
    let listen = SocketAddr::new(ip.unwrap_or(settings.agent.address().ip()), 0);
    let ended = Runtime::on_this_thread(|runtime| {
        let node = Node::builder().listen(listen.to_string()).runtime(runtime).start()?;
        let executor = node.spawn("executor(1)", executor(settings))?;
        Ok::<_, StartupError>(node.wait(&executor))
    });
    // Also settled if it ends by a panic.
    let _ = ended?;
    process_tree::kill_descendants(std::process::id());
    Ok(())
}
