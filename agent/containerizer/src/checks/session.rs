//! Runs any probe as a session in its task's container, where it has the task's user, network and limits. The agent, which
//! may be root, never connects to where a task tells it to.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use mesos_api::v1::{CommandInfo, Environment, environment};
use serde::{Deserialize, Serialize};

use super::{Probe, ProbeResult, probe_network};
use mesos_api::wait_status;

/// The arguments of the `mesos` command that stand for [`main`]. The launcher calls it, so no image needs the binary.
pub const ARGUMENTS: [&str; 2] = ["containerizer", "probe"];
/// The environment variable with a [`NetworkProbe`], as JSON.
const VARIABLE: &str = "MESOS_PROBE";

#[derive(Serialize, Deserialize)]
struct NetworkProbe {
    address: std::net::SocketAddr,
    /// Whether to use TLS, and the path. `None` for a TCP probe.
    http: Option<(bool, String)>,
    timeout: Duration,
}

/// Returns the session's command. `launcher` is the path of the `mesos` binary.
pub(crate) fn command(probe: &Probe, timeout: Duration, launcher: &Path) -> CommandInfo {
    let (address, http) = match probe {
        // A check has its task's user, and fetches nothing.
        Probe::Command(command) => return CommandInfo { user: None, uris: Vec::new(), ..command.clone() },
        Probe::Http { https, address, path } => (*address, Some((*https, path.clone()))),
        Probe::Tcp { address } => (*address, None),
    };
    let value = serde_json::to_string(&NetworkProbe { address, http, timeout }).ok();
    let variables = vec![environment::Variable { name: VARIABLE.to_owned(), value, ..Default::default() }];
    let launcher = launcher.display().to_string();
    CommandInfo {
        shell: Some(false),
        arguments: std::iter::once(launcher.clone()).chain(ARGUMENTS.map(str::to_owned)).collect(),
        value: Some(launcher),
        environment: Some(Environment { variables }),
        ..Default::default()
    }
}

/// Returns the result of a session that has exited with this wait status, and whose output ends with `output`.
pub(crate) fn result(probe: &Probe, status: i32, output: String) -> ProbeResult {
    match (probe, wait_status::exit_code(status)) {
        (Probe::Command(_), _) | (_, None) => ProbeResult::of_exit(Some(status), output),
        (Probe::Tcp { .. }, Some(code)) => ProbeResult::Connected(code == 0),
        (Probe::Http { .. }, Some(code)) => match output.parse() {
            Ok(status) if code == 0 => ProbeResult::HttpStatus(status),
            _ => ProbeResult::Inconclusive(output),
        },
    }
}

/// Runs the probe in `MESOS_PROBE`. Succeeds if the server has answered, and prints the HTTP status or the error.
pub fn main() -> ExitCode {
    let asked = std::env::var(VARIABLE).ok().and_then(|text| serde_json::from_str(&text).ok());
    let Some(NetworkProbe { address, http, timeout }) = asked else { return ExitCode::FAILURE };
    let probe = http.map_or(Probe::Tcp { address }, |(https, path)| Probe::Http { https, address, path });
    let (has_answered, text) = match probe_network(&probe, timeout) {
        ProbeResult::HttpStatus(status) => (true, status.to_string()),
        other => (other == ProbeResult::Connected(true), other.describe(false)),
    };
    mesos_api::try_eprintln!("{text}");
    if has_answered { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
