//! Health checks, readiness checks, and checks that are only reported. Durations are in seconds.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Command, is_default};

/// What a check tries.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Probe {
    /// Runs a command in the container, which must exit with status 0.
    Command(Command),
    /// Opens a TCP connection.
    Tcp(PortRef),
    /// Sends a GET request.
    Http(HttpProbe),
}

impl Default for Probe {
    fn default() -> Probe {
        Probe::Http(HttpProbe::default())
    }
}

impl Probe {
    /// Returns the port that it connects to, unless it runs a command.
    pub fn port(&self) -> Option<PortRef> {
        match self {
            Probe::Command(_) => None,
            Probe::Tcp(port) | Probe::Http(HttpProbe { port, .. }) => Some(*port),
        }
    }
}

/// A GET request to an instance.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct HttpProbe {
    /// The default is the service's first port.
    pub port: PortRef,
    /// The path, with its query.
    pub path: String,
    /// Whether to use HTTPS. The certificate is not verified.
    #[serde(skip_serializing_if = "is_default")]
    pub tls: bool,
}

impl Default for HttpProbe {
    fn default() -> HttpProbe {
        HttpProbe { port: PortRef::Index(0), path: "/".to_owned(), tls: false }
    }
}

impl HttpProbe {
    /// Returns the scheme of its URL.
    pub fn scheme(&self) -> &'static str {
        if self.tls { "https" } else { "http" }
    }
}

/// The port that a check connects to.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PortRef {
    /// One of `network.ports`, counted from 0.
    Index(usize),
    /// A port number.
    Number(u16),
}

/// A check that gets an instance replaced when it keeps failing.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct HealthCheck {
    /// An HTTP status from 200 to 399 passes.
    pub probe: Probe,
    /// Whether the scheduler connects over the network, instead of the agent from within the container's network.
    #[serde(skip_serializing_if = "is_default")]
    pub from_scheduler: bool,
    /// Whether to connect over IPv6.
    #[serde(skip_serializing_if = "is_default")]
    pub ipv6: bool,
    /// Whether the scheduler ignores responses with a 1xx status.
    #[serde(skip_serializing_if = "is_default")]
    pub ignore_1xx: bool,
    /// The time before the agent's first check.
    pub delay_seconds: u32,
    /// The time between two checks.
    pub interval_seconds: u32,
    /// The time after which a check has failed.
    pub timeout_seconds: u32,
    /// The time after the start in which failures do not count, until the first success.
    pub grace_seconds: u32,
    /// The number of consecutive failures after which the instance is replaced. 0 is never.
    pub max_failures: u32,
}

impl Default for HealthCheck {
    fn default() -> HealthCheck {
        HealthCheck {
            probe: Probe::default(),
            from_scheduler: false,
            ipv6: false,
            ignore_1xx: false,
            delay_seconds: 0,
            interval_seconds: 5,
            timeout_seconds: 5,
            grace_seconds: 300,
            max_failures: 3,
        }
    }
}

impl HealthCheck {
    /// Returns the one check that a Mesos task can have. Several commands run in turn, on the schedule of the first.
    pub fn for_agent(checks: &[HealthCheck]) -> Option<HealthCheck> {
        let on_agent: Vec<_> = checks.iter().filter(|it| !it.from_scheduler).collect();
        let mut check = HealthCheck::clone(on_agent.first()?);
        if on_agent.len() > 1 {
            // The newline ends a trailing comment.
            let subshells: Vec<_> =
                on_agent.iter().filter_map(|it| it.shell_line()).map(|it| format!("( {it}\n)")).collect();
            check.probe = Probe::Command(Command::Shell(subshells.join(" && ")));
            for other in &on_agent[1..] {
                check.timeout_seconds = check.timeout_seconds.saturating_add(other.timeout_seconds);
                check.grace_seconds = check.grace_seconds.max(other.grace_seconds);
            }
        }
        Some(check)
    }

    pub(super) fn shell_line(&self) -> Option<&str> {
        match &self.probe {
            Probe::Command(Command::Shell(line)) => Some(line),
            _ => None,
        }
    }
}

/// A request that the scheduler sends to a new instance until it is ready.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ReadinessCheck {
    /// The name in the results.
    pub name: String,
    /// Its port is the first of the service, or one with a name.
    pub http: HttpProbe,
    /// The time between two checks.
    pub interval_seconds: u32,
    /// Less than the interval.
    pub timeout_seconds: u32,
    /// The status codes that mean ready.
    pub ready_codes: Vec<u16>,
    /// Whether the results include the last response.
    pub keep_response: bool,
}

impl Default for ReadinessCheck {
    fn default() -> ReadinessCheck {
        ReadinessCheck {
            name: "ready".to_owned(),
            http: HttpProbe::default(),
            interval_seconds: 5,
            timeout_seconds: 4,
            ready_codes: vec![200],
            keep_response: false,
        }
    }
}

/// A check that the agent runs, and whose result is only reported.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Check {
    /// It cannot use TLS.
    pub probe: Probe,
    /// The time before the first check.
    pub delay_seconds: u32,
    /// The time between two checks.
    pub interval_seconds: u32,
    /// The time after which a check has no result.
    pub timeout_seconds: u32,
}
