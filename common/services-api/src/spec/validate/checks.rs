//! The rules for a template's checks.

use super::Validator;
use crate::spec::{CHECK_TIMEOUT_MAX, Command, PortRef, Probe};

impl Validator<'_> {
    pub(super) fn checks(&mut self) {
        self.health_checks();
        self.readiness_check();
        if let Some(check) = &self.spec.template.check {
            self.probe(&check.probe, check.interval_seconds, "/template/check");
            let has_tls = matches!(&check.probe, Probe::Http(it) if it.tls);
            self.reject_if(has_tls, "/template/check/probe", "can use TLS only in health checks");
        }
    }

    fn health_checks(&mut self) {
        let checks = &self.spec.template.health_checks;
        for (n, check) in checks.iter().enumerate() {
            let path = format!("/template/health_checks/{n}");
            self.probe(&check.probe, check.interval_seconds, &path);
            if check.from_scheduler {
                self.timeout(check.timeout_seconds, &path);
                self.scheduler_port(check.probe.port(), &path);
            }
        }
        let on_agent = || checks.iter().filter(|it| !it.from_scheduler);
        self.reject_if(
            on_agent().count() > 1 && on_agent().any(|it| it.shell_line().is_none()),
            "/template/health_checks",
            "can have at most one Mesos health check, which the agent runs, unless all of these are shell commands",
        );
        // Status updates report on the first check.
        self.reject_if(
            !checks.is_sorted_by_key(|it| it.from_scheduler),
            "/template/health_checks",
            "must list the agent's checks before the scheduler's",
        );
    }

    fn readiness_check(&mut self) {
        let Some(check) = &self.spec.template.readiness_check else { return };
        let (path, ports) = ("/template/readiness_check", &self.spec.template.network.ports);
        self.reject_if(
            check.timeout_seconds >= check.interval_seconds,
            format_args!("{path}/timeout_seconds"),
            "must be less than the interval",
        );
        self.timeout(check.timeout_seconds, path);
        self.scheduler_port(Some(check.http.port), path);
        let is_known = match check.http.port {
            PortRef::Index(n) => ports.get(n).is_some_and(|it| n == 0 || it.name.is_some()),
            PortRef::Number(_) => false,
        };
        self.reject_if(
            !is_known,
            format_args!("{path}/http/port"),
            "must be the first port, or a port with a name",
        );
    }

    fn scheduler_port(&mut self, port: Option<PortRef>, path: &str) {
        self.reject_if(port.is_none(), path, "the scheduler cannot run a command");
        self.reject_if(
            matches!(port, Some(PortRef::Index(n)) if self.spec.is_private_port(n)),
            path,
            "the scheduler cannot reach a port that is published only on loopback; use a health check that the agent runs",
        );
    }

    fn probe(&mut self, probe: &Probe, interval: u32, path: &str) {
        let n_ports = self.spec.template.network.ports.len();
        let is_empty = match probe {
            Probe::Command(Command::Shell(line)) => line.is_empty(),
            Probe::Command(Command::Argv(arguments)) => arguments.first().is_none_or(String::is_empty),
            _ => false,
        };
        self.reject_if(is_empty, format_args!("{path}/probe/command"), "must not be empty");
        self.reject_if(
            matches!(probe.port(), Some(PortRef::Index(n)) if n >= n_ports),
            format_args!("{path}/probe"),
            format_args!("port indices must address an element of the ports array: there are {n_ports}"),
        );
        self.reject_if(interval == 0, format_args!("{path}/interval_seconds"), "must be greater than 0");
    }

    fn timeout(&mut self, seconds: u32, path: &str) {
        self.reject_if(
            seconds > CHECK_TIMEOUT_MAX,
            format_args!("{path}/timeout_seconds"),
            format_args!("must not be greater than {CHECK_TIMEOUT_MAX}"),
        );
    }
}
