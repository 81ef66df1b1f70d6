//! Builds the checks that an agent runs.

use mesos_api::v1::{self, CheckInfo, CommandInfo, check_info, health_check, network_info};

use super::super::ports::{AssignedPort, check_port};
use crate::spec::{Check, Command, HealthCheck, Probe};

fn command(command: &Command) -> CommandInfo {
    let (shell, value, arguments) = match command.clone() {
        Command::Shell(line) => (true, Some(line), Vec::new()),
        Command::Argv(all) => (false, all.first().cloned(), all),
    };
    CommandInfo { shell: Some(shell), value, arguments, ..CommandInfo::default() }
}

pub(super) fn health(check: &HealthCheck, ports: &[AssignedPort<'_>]) -> v1::HealthCheck {
    let protocol = check.ipv6.then_some(network_info::Protocol::IPv6 as i32);
    let mut info = v1::HealthCheck {
        delay_seconds: Some(check.delay_seconds.into()),
        interval_seconds: Some(check.interval_seconds.into()),
        timeout_seconds: Some(check.timeout_seconds.into()),
        consecutive_failures: Some(check.max_failures),
        grace_period_seconds: Some(check.grace_seconds.into()),
        ..v1::HealthCheck::default()
    };
    let kind = match &check.probe {
        Probe::Command(it) => {
            info.command = Some(command(it));
            health_check::Type::Command
        }
        Probe::Tcp(port) => {
            info.tcp = Some(health_check::TcpCheckInfo { port: check_port(*port, ports), protocol });
            health_check::Type::Tcp
        }
        Probe::Http(it) => {
            let (port, scheme, path) =
                (check_port(it.port, ports), Some(it.scheme().to_owned()), Some(it.path.clone()));
            info.http =
                Some(health_check::HttpCheckInfo { port, protocol, scheme, path, ..Default::default() });
            health_check::Type::Http
        }
    };
    v1::HealthCheck { r#type: Some(kind as i32), ..info }
}

/// Builds a check whose result is only reported.
pub(super) fn general(check: &Check, ports: &[AssignedPort<'_>]) -> CheckInfo {
    let mut info = CheckInfo {
        delay_seconds: Some(check.delay_seconds.into()),
        interval_seconds: Some(check.interval_seconds.into()),
        timeout_seconds: Some(check.timeout_seconds.into()),
        ..CheckInfo::default()
    };
    let kind = match &check.probe {
        Probe::Command(it) => {
            info.command = Some(check_info::Command { command: command(it) });
            check_info::Type::Command
        }
        Probe::Tcp(port) => {
            info.tcp = Some(check_info::Tcp { port: check_port(*port, ports) });
            check_info::Type::Tcp
        }
        Probe::Http(it) => {
            info.http =
                Some(check_info::Http { port: check_port(it.port, ports), path: Some(it.path.clone()) });
            check_info::Type::Http
        }
    };
    CheckInfo { r#type: Some(kind as i32), ..info }
}
