//! The shim: the host process that starts a Docker container and waits for it.

use std::io::{self, Read};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use mesos_api::error::with_causes;
use mesos_api::try_eprintln;
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{SigSet, Signal};
use serde::{Deserialize, Serialize};

use super::container::{Container, RunError};
use super::engine::EngineError;
use super::{AgentConfig, CreateRequest, container, session};

/// The exit code for a container that failed to start, as with `docker run`.
const NOT_STARTED: u8 = 125;

/// The arguments of `mesos` that run [`main`].
pub const ARGUMENTS: [&str; 2] = ["containerizer", "docker"];

/// The configuration that the agent passes to a shim.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ShimConfig {
    /// `--docker_socket`
    pub(crate) socket: PathBuf,
    /// `--docker_config`
    pub(crate) accounts: Option<String>,
    /// The name, sandbox, volumes and DNS settings that the agent assigned.
    #[serde(rename = "place")]
    pub agent_config: AgentConfig,
    /// The create request for a custom executor. `None` for a task, whose container is defined by its
    /// `TaskInfo`.
    pub(crate) executor: Option<CreateRequest>,
}

impl ShimConfig {
    /// The environment variable that holds the configuration as JSON.
    pub(super) const VARIABLE: &str = "MESOS_DOCKER_ORDERS";

    /// Reads the configuration. Returns `None` if this process is not a shim.
    pub fn from_environment() -> Option<ShimConfig> {
        serde_json::from_str(&std::env::var(ShimConfig::VARIABLE).ok()?).ok()
    }
}

/// Runs one container, which can be stopped at any time, even before it has started. All methods block.
pub struct Shim {
    /// The configuration from the agent.
    pub config: ShimConfig,
    is_cancelled: AtomicBool,
    /// Held while the engine may run a container that `container` does not have yet.
    starting: Mutex<()>,
    container: OnceLock<Container>,
}

impl Shim {
    /// Creates a shim without contacting the engine.
    pub fn new(config: ShimConfig) -> Shim {
        Shim {
            config,
            is_cancelled: AtomicBool::new(false),
            starting: Mutex::default(),
            container: OnceLock::new(),
        }
    }

    /// Starts the container and returns it with its output stream.
    pub fn start(&self, description: &CreateRequest) -> Result<(&Container, impl Read + use<>), RunError> {
        let (container, output) = container::create(&self.config, description, &self.is_cancelled)?;
        let _starting = self.starting.lock();
        if self.is_cancelled.load(Ordering::Relaxed) {
            return Err(RunError::Cancelled);
        }
        let container = container::start(container, description)?;
        let container = self.container.get_or_init(|| container);
        if self.is_cancelled.load(Ordering::Relaxed) {
            self.request_stop();
        }
        Ok((container, output))
    }

    /// The container, once it has started.
    pub fn container(&self) -> Option<&Container> {
        self.container.get()
    }

    /// Sends the stop signal, or cancels the start if the container is not running yet.
    pub fn request_stop(&self) {
        self.stop_with(Container::request_stop);
    }

    /// Sends SIGKILL to the container, or cancels its start. Errors are printed to stderr.
    pub fn kill(&self) {
        self.stop_with(Container::kill);
    }

    /// Kills the container and exits if the supervisor dies, because the engine would keep the container running. Call it
    /// before any other thread is started.
    ///
    /// # Errors
    ///
    /// The errors of prctl(2), and of starting a thread.
    pub fn die_with_supervisor(self: Arc<Self>) -> io::Result<()> {
        let hangup = SigSet::from(Signal::SIGHUP);
        hangup.thread_block()?;
        // Replaces the launcher's SIGKILL.
        set_pdeathsig(Signal::SIGHUP)?;
        let watch = move || {
            let _ = hangup.wait();
            self.is_cancelled.store(true, Ordering::Relaxed);
            let _starting = self.starting.lock();
            self.kill();
            std::process::exit(128 + Signal::SIGHUP as i32)
        };
        std::thread::Builder::new().spawn(watch).map(drop)
    }

    fn stop_with(&self, end: fn(&Container) -> Result<(), EngineError>) {
        self.is_cancelled.store(true, Ordering::Relaxed);
        if let Some(Err(error)) = self.container().map(end) {
            try_eprintln!("{}", with_causes(&error));
        }
    }
}

/// `mesos containerizer docker`: runs a custom executor in a container and exits with its exit code. On
/// SIGTERM, sends the stop signal to the executor.
///
/// With the further arguments `exec SOCKET ID STDIN`, it relays an exec session instead.
pub fn main() -> ExitCode {
    let exit_code = |code: Option<i64>| {
        code.and_then(|it| u8::try_from(it).ok()).map_or(ExitCode::FAILURE, ExitCode::from)
    };
    let not_started = |error: &dyn std::error::Error| {
        try_eprintln!("{}", with_causes(error));
        ExitCode::from(NOT_STARTED)
    };
    if let [_, _, _, word, socket, exec, input] = &std::env::args().collect::<Vec<_>>()[..]
        && word == "exec"
    {
        return session::relay(socket.as_ref(), exec, input.as_ref())
            .map_or_else(|error| not_started(&error), exit_code);
    }
    let config = ShimConfig::from_environment();
    let Some((description, config)) = config.and_then(|it| Some((it.executor.clone()?, it))) else {
        try_eprintln!("`mesos containerizer docker` must be started by an agent");
        return ExitCode::FAILURE;
    };
    let shim = Arc::new(Shim::new(config));
    // Threads inherit the mask, so only the waiting thread receives SIGTERM.
    let requests = SigSet::from(Signal::SIGTERM);
    let blocked = requests.thread_block().map_err(io::Error::from);
    if let Err(error) = blocked.and_then(|()| shim.clone().die_with_supervisor()) {
        return not_started(&error);
    }
    let stopped = shim.clone();
    std::thread::spawn(move || {
        while requests.wait().is_ok() {
            stopped.request_stop();
        }
    });
    match shim.start(&description) {
        Ok((container, output)) => exit_code(container.follow(output).code.map(i64::from)),
        Err(error) => not_started(&error),
    }
}
