//! The process beside a Docker container.

use std::io::Read;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use nix::sys::signal::{SigSet, Signal};
use serde::{Deserialize, Serialize};

use super::container::{self, Container, RunError};
use super::engine::EngineError;
use super::{Description, Place};
use crate::error::with_causes;

/// The exit status of a container that could not be started, as that of `docker run`.
const NOT_STARTED: u8 = 125;

/// What the agent tells the process beside a container.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Orders {
    /// `--docker_socket`
    pub(crate) socket: PathBuf,
    /// `--docker_config`
    pub(crate) accounts: Option<String>,
    pub(crate) place: Place,
    /// The container of an executor. That of a task is described by the task.
    pub(crate) executor: Option<Description>,
}

impl Orders {
    /// The environment variable that has them.
    pub(super) const VARIABLE: &str = "MESOS_DOCKER_ORDERS";

    /// `None` if this process is beside no Docker container.
    pub(crate) fn from_environment() -> Option<Orders> {
        serde_json::from_str(&std::env::var(Orders::VARIABLE).ok()?).ok()
    }
}

/// A container that may be ended at any time, also before it has started. All methods block.
pub(crate) struct Supervisor {
    pub(crate) orders: Orders,
    is_cancelled: AtomicBool,
    container: OnceLock<Container>,
}

impl Supervisor {
    pub(crate) fn new(orders: Orders) -> Supervisor {
        Supervisor { orders, is_cancelled: AtomicBool::new(false), container: OnceLock::new() }
    }

    /// Starts the container, and returns it with its output.
    pub(crate) fn start(
        &self,
        description: &Description,
    ) -> Result<(&Container, impl Read + use<>), RunError> {
        let (container, output) = container::start(&self.orders, description, &self.is_cancelled)?;
        let container = self.container.get_or_init(|| container);
        if self.is_cancelled.load(Ordering::Relaxed) {
            self.ask_to_end();
        }
        Ok((container, output))
    }

    /// The container, once it has started.
    pub(crate) fn container(&self) -> Option<&Container> {
        self.container.get()
    }

    /// Asks the program to end. If it has not started yet, it never will.
    pub(crate) fn ask_to_end(&self) {
        self.end_with(Container::ask_to_end);
    }

    pub(crate) fn kill(&self) {
        self.end_with(Container::kill);
    }

    fn end_with(&self, end: fn(&Container) -> Result<(), EngineError>) {
        self.is_cancelled.store(true, Ordering::Relaxed);
        if let Some(Err(error)) = self.container().map(end) {
            eprintln!("{}", with_causes(&error));
        }
    }
}

/// `mesos containerizer docker`: runs an executor in a container, and ends as it does. A request to end is for the executor.
pub(crate) fn main() -> ExitCode {
    let orders = Orders::from_environment();
    let Some((description, orders)) = orders.and_then(|it| Some((it.executor.clone()?, it))) else {
        eprintln!("`mesos containerizer docker` is started by an agent, which says what to run");
        return ExitCode::FAILURE;
    };
    let supervisor = Arc::new(Supervisor::new(orders));
    let mut requests = SigSet::empty();
    requests.add(Signal::SIGTERM);
    // Threads that are started from here on do not get them either, except for the one that waits for them.
    if requests.thread_block().is_ok() {
        let supervisor = supervisor.clone();
        std::thread::spawn(move || {
            while requests.wait().is_ok() {
                supervisor.ask_to_end();
            }
        });
    }
    match supervisor.start(&description) {
        Ok((container, output)) => {
            let code = container.follow(output).code;
            code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from)
        }
        Err(error) => {
            eprintln!("{}", with_causes(&error));
            ExitCode::from(NOT_STARTED)
        }
    }
}
