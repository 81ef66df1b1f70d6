//! Reads the environment variables that an agent sets for an executor.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use libprocess::interfaces::source_ip;
use libprocess::{Address, Node, NodeBuilder, StartError, Upid};
use mesos_api::v1::{AgentId, ExecutorId, FrameworkId};
use mesos_auth::token;
use mesos_auth::token::Token;

/// The environment variables that an agent sets for an executor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExecutorEnvironment {
    /// `MESOS_FRAMEWORK_ID`
    pub framework_id: FrameworkId,
    /// `MESOS_EXECUTOR_ID`
    pub executor_id: ExecutorId,
    /// `MESOS_SLAVE_ID`
    pub agent_id: AgentId,
    /// `MESOS_SLAVE_PID`: the agent's libprocess address.
    pub agent: Upid,
    /// `MESOS_DIRECTORY`, the sandbox.
    pub directory: PathBuf,
    /// `MESOS_CHECKPOINT`: whether the executor keeps running while its agent restarts.
    pub checkpoint: bool,
    /// `MESOS_RECOVERY_TIMEOUT`: how long the executor waits for a restarted agent.
    pub recovery_timeout: Duration,
    /// `MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD`: the time from a shutdown until the agent kills the executor.
    pub shutdown_grace_period: Duration,
    /// `LIBPROCESS_IP`: the address to bind. Defaults to the local address that routes to the agent.
    pub ip: Option<IpAddr>,
    /// `LIBPROCESS_PORT`; 0 means any free port.
    pub port: u16,
    /// `MESOS_EXECUTOR_AUTHENTICATION_TOKEN`: the token for authenticating with the agent.
    pub token: Option<Token>,
}

/// An error reading the executor's environment variables.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnvironmentError {
    /// A variable is not set.
    #[error("`{0}` is not set; executors are started by an agent")]
    Missing(&'static str),
    /// A variable has an invalid value.
    #[error("`{name}` is `{value}`, which is not {expected}")]
    Invalid {
        /// The variable's name.
        name: &'static str,
        /// The invalid value.
        value: String,
        /// A description of the expected format.
        expected: &'static str,
    },
}

impl ExecutorEnvironment {
    /// Like [`from_env`](Self::from_env), for an executor that is built into the agent. It shares its environment with its
    /// task, so it ignores `LIBPROCESS_PORT` and an invalid `LIBPROCESS_IP`, which may be meant for the task.
    ///
    /// # Errors
    ///
    /// [`EnvironmentError`] if a variable is missing or invalid.
    pub fn of_built_in() -> Result<ExecutorEnvironment, EnvironmentError> {
        let variable = |name: &str| {
            std::env::var(name).ok().filter(|value| match name {
                "LIBPROCESS_PORT" => false,
                "LIBPROCESS_IP" => value.parse::<IpAddr>().is_ok(),
                _ => true,
            })
        };
        let mut environment = ExecutorEnvironment::read(variable)?;
        // The executor runs on the agent's host, so it can listen on the agent's address.
        environment.ip = environment.ip.or(Some(environment.agent.address().ip()));
        let port = variable(mesos_api::built_in::EXECUTOR_PORT_VARIABLE);
        environment.port = port.and_then(|port| port.parse().ok()).unwrap_or(0);
        Ok(environment)
    }

    /// Reads the environment of the current process.
    ///
    /// # Errors
    ///
    /// Returns `EnvironmentError` if a required variable is missing or a value is invalid.
    pub fn from_env() -> Result<ExecutorEnvironment, EnvironmentError> {
        ExecutorEnvironment::read(|name| std::env::var(name).ok())
    }

    /// Reads the environment through the lookup function `variable`.
    ///
    /// # Errors
    ///
    /// Returns `EnvironmentError` if a required variable is missing or a value is invalid.
    pub fn read(variable: impl Fn(&str) -> Option<String>) -> Result<ExecutorEnvironment, EnvironmentError> {
        let text = |name: &'static str| variable(name).ok_or(EnvironmentError::Missing(name));
        let invalid = |name, value: &str, expected| EnvironmentError::Invalid {
            name,
            value: value.to_owned(),
            expected,
        };
        let duration = |name, otherwise| match variable(name) {
            None => Ok(otherwise),
            Some(value) => mesos_api::duration::parse(&value)
                .map_err(|_| invalid(name, &value, "a duration such as `5secs`")),
        };
        let agent = text("MESOS_SLAVE_PID")?;
        let ip = variable("LIBPROCESS_IP")
            .map(|value| value.parse().map_err(|_| invalid("LIBPROCESS_IP", &value, "an IP address")));
        let port = variable("LIBPROCESS_PORT").map(|value| {
            value.parse().map_err(|_| invalid("LIBPROCESS_PORT", &value, "a number up to 65535"))
        });
        Ok(ExecutorEnvironment {
            framework_id: text("MESOS_FRAMEWORK_ID")?.into(),
            executor_id: text("MESOS_EXECUTOR_ID")?.into(),
            agent_id: text("MESOS_SLAVE_ID")?.into(),
            agent: Upid::parse_ip(&agent)
                .ok_or_else(|| invalid("MESOS_SLAVE_PID", &agent, "a process: `id@ip:port`"))?,
            directory: text("MESOS_DIRECTORY")?.into(),
            checkpoint: variable("MESOS_CHECKPOINT").is_some_and(|value| value == "1"),
            recovery_timeout: duration("MESOS_RECOVERY_TIMEOUT", Duration::from_mins(15))?,
            shutdown_grace_period: duration("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD", Duration::from_secs(5))?,
            ip: ip.transpose()?,
            port: port.transpose()?.unwrap_or(0),
            token: variable(token::VARIABLE).map(Token),
        })
    }

    /// Starts a node that the agent can reach.
    ///
    /// # Errors
    ///
    /// Fails if there is no route to the agent or the address cannot be bound.
    pub fn start_node(&self) -> Result<Node, StartError> {
        self.node_builder()?.start()
    }

    /// Anybody on the network can connect to an executor, and it has no accounts. So it serves no pages.
    pub(super) fn node_builder(&self) -> Result<NodeBuilder, StartError> {
        Ok(Node::builder().listen(self.listen_address()?.to_string()).without_built_ins())
    }

    fn listen_address(&self) -> Result<Address, StartError> {
        let ip = match self.ip {
            Some(ip) => ip,
            None => source_ip(self.agent.address()).map_err(StartError::NoAddress)?,
        };
        Ok(Address::new(ip, self.port))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMPLETE: [(&str, &str); 8] = [
        ("MESOS_FRAMEWORK_ID", "f"),
        ("MESOS_EXECUTOR_ID", "e"),
        ("MESOS_SLAVE_ID", "a"),
        ("MESOS_SLAVE_PID", "slave(1)@127.0.0.1:5051"),
        ("MESOS_DIRECTORY", "/sandbox"),
        ("MESOS_CHECKPOINT", "1"),
        ("MESOS_RECOVERY_TIMEOUT", "15mins"),
        ("LIBPROCESS_PORT", "0"),
    ];

    fn read(change: (&str, Option<&str>)) -> Result<ExecutorEnvironment, EnvironmentError> {
        ExecutorEnvironment::read(|name| match name == change.0 {
            true => change.1.map(str::to_owned),
            false => COMPLETE.iter().find(|it| it.0 == name).map(|it| it.1.to_owned()),
        })
    }

    #[test]
    fn the_environment_of_an_agent_is_read() {
        let environment = read(("", None)).unwrap();
        assert_eq!(environment.agent.to_string(), "slave(1)@127.0.0.1:5051");
        assert!(environment.checkpoint);
        assert_eq!(environment.shutdown_grace_period, Duration::from_secs(5));
        assert_eq!(environment.recovery_timeout, Duration::from_secs(900));
        assert!(!read(("MESOS_CHECKPOINT", Some("0"))).unwrap().checkpoint);
    }

    #[test]
    fn an_error_names_the_variable() {
        for (change, message) in [
            (("MESOS_SLAVE_PID", None), "`MESOS_SLAVE_PID` is not set; executors are started by an agent"),
            (
                ("MESOS_SLAVE_PID", Some("x")),
                "`MESOS_SLAVE_PID` is `x`, which is not a process: `id@ip:port`",
            ),
            (
                ("MESOS_RECOVERY_TIMEOUT", Some("soon")),
                "`MESOS_RECOVERY_TIMEOUT` is `soon`, which is not a duration such as `5secs`",
            ),
            (
                ("LIBPROCESS_PORT", Some("70000")),
                "`LIBPROCESS_PORT` is `70000`, which is not a number up to 65535",
            ),
            (("LIBPROCESS_IP", Some("here")), "`LIBPROCESS_IP` is `here`, which is not an IP address"),
        ] {
            assert_eq!(read(change).unwrap_err().to_string(), message);
        }
    }
}
