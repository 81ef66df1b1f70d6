//! Checks of instances: whether they are healthy, whether they are ready, and what else a user wants to know.

use serde::{Deserialize, Serialize};

/// How to find out whether an instance of an app works.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct HealthCheck {
    /// `HTTP`, `HTTPS` and `TCP` are done by the scheduler; `MESOS_HTTP`, `MESOS_HTTPS`, `MESOS_TCP` and `COMMAND` on the agent.
    pub(crate) protocol: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) path: Option<String>,
    /// Which of the ports, from 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) port_index: Option<usize>,
    /// Another port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) port: Option<u16>,
    /// For `COMMAND`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) command: Option<CheckCommand>,
    /// Until it was healthy once, failures do not count for so long.
    pub(crate) grace_period_seconds: u32,
    pub(crate) interval_seconds: u32,
    pub(crate) timeout_seconds: u32,
    /// Before the first one, on the agent.
    pub(crate) delay_seconds: u32,
    /// After so many failures in a row the instance is killed.
    pub(crate) max_consecutive_failures: u32,
    /// Whether HTTP answers below 200 count as none.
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
    /// Whether the agent does it.
    pub(crate) fn is_on_agent(&self) -> bool {
        self.protocol == "COMMAND" || self.protocol.starts_with("MESOS_")
    }
}

/// A shell command that succeeds while the instance is healthy.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct CheckCommand {
    pub(crate) value: String,
}

/// How to find out whether a new instance can take over from an old one.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ReadinessCheck {
    /// Its name in results.
    pub(crate) name: String,
    /// `HTTP` or `HTTPS`.
    pub(crate) protocol: String,
    pub(crate) path: String,
    pub(crate) port_name: String,
    pub(crate) interval_seconds: u32,
    pub(crate) timeout_seconds: u32,
    /// The answers that mean ready.
    pub(crate) http_status_codes_for_ready: Vec<u16>,
    /// Whether results have the last answer.
    pub(crate) preserve_last_response: bool,
}

impl Default for ReadinessCheck {
    fn default() -> ReadinessCheck {
        ReadinessCheck {
            name: "readinessCheck".to_owned(),
            protocol: "HTTP".to_owned(),
            path: "/".to_owned(),
            port_name: "http-api".to_owned(),
            interval_seconds: 30,
            timeout_seconds: 10,
            http_status_codes_for_ready: vec![200],
            preserve_last_response: false,
        }
    }
}

/// A check on the agent: a path, a port, or a command. `check` of apps and pods is only shown; `healthCheck` of pods kills.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Check {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) http: Option<Target>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tcp: Option<Target>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) exec: Option<Exec>,
    pub(crate) interval_seconds: u32,
    pub(crate) timeout_seconds: u32,
    pub(crate) delay_seconds: u32,
    /// Only of health checks, as in [`HealthCheck`].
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

/// A port to ask, with a path for HTTP. Apps name a port by its index, pods by its endpoint.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Target {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) endpoint: Option<String>,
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

/// How a container of a pod starts, or what a check runs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Exec {
    pub(crate) command: Command,
    /// Whether the arguments replace the entrypoint of the image. A shell command always does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) override_entrypoint: Option<bool>,
}

/// A line for the shell, or a program with its arguments.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Command {
    Shell(String),
    Argv(Vec<String>),
}
