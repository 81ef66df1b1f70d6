//! Definitions of health checks, readiness checks and general checks.

use serde::{Deserialize, Deserializer, Serialize};

/// The `portName` of a readiness check that names none.
pub(super) const DEFAULT_PORT_NAME: &str = "http-api";

/// A health check of an app.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HealthCheck {
    /// The scheduler runs `HTTP`, `HTTPS` and `TCP` checks. The agent runs `MESOS_HTTP`, `MESOS_HTTPS`,
    /// `MESOS_TCP` and `COMMAND` checks.
    pub(crate) protocol: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) path: Option<String>,
    /// The zero-based index of the app's port to probe.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) port_index: Option<usize>,
    /// An explicit port to probe instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) port: Option<u16>,
    /// The command of a `COMMAND` check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) command: Option<CheckCommand>,
    /// Failures are ignored for this long after the task starts, until the first success.
    pub(crate) grace_period_seconds: u32,
    pub(crate) interval_seconds: u32,
    pub(crate) timeout_seconds: u32,
    /// The delay before the first agent-side check.
    pub(crate) delay_seconds: u32,
    /// The instance is killed after this many consecutive failures.
    pub(crate) max_consecutive_failures: u32,
    /// Whether 1xx responses are ignored.
    #[serde(rename = "ignoreHttp1xx")]
    pub(crate) ignore_http_1xx: bool,
    /// `IPv4` or `IPv6`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ip_protocol: Option<String>,
}

impl Default for HealthCheck {
    fn default() -> HealthCheck {
        HealthCheck {
            protocol: "HTTP".to_owned(),
            path: None,
            port_index: None,
            port: None,
            command: None,
            grace_period_seconds: 300,
            interval_seconds: 60,
            timeout_seconds: 20,
            delay_seconds: 15,
            max_consecutive_failures: 3,
            ignore_http_1xx: false,
            ip_protocol: None,
        }
    }
}

impl HealthCheck {
    /// Returns whether the agent runs this check.
    pub(crate) fn is_on_agent(&self) -> bool {
        self.protocol == "COMMAND" || self.protocol.starts_with("MESOS_")
    }
}

/// Sets `portIndex` to 0 where no port is named: marathon-lb finds a port's check by its index.
pub(super) fn with_port_indices<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<HealthCheck>, D::Error> {
    let mut checks = Vec::<HealthCheck>::deserialize(deserializer)?;
    for check in checks.iter_mut().filter(|it| it.protocol != "COMMAND" && it.port.is_none()) {
        check.port_index.get_or_insert(0);
    }
    Ok(checks)
}

/// A shell command that succeeds while the instance is healthy.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct CheckCommand {
    pub(crate) value: String,
}

/// A readiness check, which tells whether a new instance can replace an old one.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ReadinessCheck {
    /// The name shown in the results.
    pub(crate) name: String,
    /// `HTTP` or `HTTPS`.
    pub(crate) protocol: String,
    pub(crate) path: String,
    pub(crate) port_name: String,
    pub(crate) interval_seconds: u32,
    pub(crate) timeout_seconds: u32,
    /// The status codes that mean ready.
    pub(crate) http_status_codes_for_ready: Vec<u16>,
    /// Whether the results include the last response.
    pub(crate) preserve_last_response: bool,
}

impl Default for ReadinessCheck {
    fn default() -> ReadinessCheck {
        ReadinessCheck {
            name: "readinessCheck".to_owned(),
            protocol: "HTTP".to_owned(),
            path: "/".to_owned(),
            port_name: DEFAULT_PORT_NAME.to_owned(),
            interval_seconds: 30,
            timeout_seconds: 10,
            http_status_codes_for_ready: vec![200],
            preserve_last_response: false,
        }
    }
}

/// An agent-side HTTP, TCP or command check. Its result is only reported.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Check {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) http: Option<CheckTarget>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tcp: Option<CheckTarget>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) exec: Option<Exec>,
    pub(crate) interval_seconds: u32,
    pub(crate) timeout_seconds: u32,
    pub(crate) delay_seconds: u32,
    /// For health checks only. See [`HealthCheck`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) grace_period_seconds: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) max_consecutive_failures: Option<u32>,
}

impl Default for Check {
    fn default() -> Check {
        Check {
            http: None,
            tcp: None,
            exec: None,
            interval_seconds: 60,
            timeout_seconds: 20,
            delay_seconds: 15,
            grace_period_seconds: None,
            max_consecutive_failures: None,
        }
    }
}

/// The port that a check probes, with a path for HTTP.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct CheckTarget {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) port_index: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) port: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) path: Option<String>,
    /// `HTTP` or `HTTPS`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) scheme: Option<String>,
}

/// The command of a check.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Exec {
    pub(crate) command: Command,
}

/// A shell command, or a program with its arguments.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Command {
    /// A command line for `sh -c`.
    Shell(String),
    /// The program and its arguments, run without a shell.
    Argv(Vec<String>),
}
