//! Checks and health checks of a task: runs the probes, and evaluates their results.

mod checked;
mod checker;
mod docker;
pub mod session;

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::time::Duration;

use libprocess::Time;
use mesos_api::v1::{
    CheckInfo, CheckStatusInfo, CommandInfo, HealthCheck, check_info, check_status_info, health_check,
    network_info,
};

pub use self::checked::{CheckAction, TaskChecks};
pub use self::checker::{CheckCommand, ProbeLocation, ProbeRequest};
use crate::images::http;
use mesos_api::wait_status;

/// How long the result of a check that was killed before its timeout is held back. When a task exits, its running check is
/// killed first, and the exit is reported afterwards.
pub const KILLED_CHECK_DELAY: Duration = Duration::from_secs(5);
/// The timeout used for a check whose `timeout_seconds` is 0, which means no timeout.
const NO_TIMEOUT: Duration = Duration::from_secs(3600);

/// What to probe, and how.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Probe {
    /// Runs a command and evaluates its exit code.
    Command(CommandInfo),
    /// Sends an HTTP GET to a local address and evaluates the status code.
    Http { https: bool, address: SocketAddr, path: String },
    /// Tests whether a local port accepts TCP connections.
    Tcp { address: SocketAddr },
}

/// The result of a probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProbeResult {
    /// The command's exit code, and the end of its output.
    Exited(i32, String),
    /// The HTTP status code.
    HttpStatus(u16),
    /// Whether the TCP connection succeeded.
    Connected(bool),
    /// The probe timed out or could not run.
    Inconclusive(String),
}

impl ProbeResult {
    /// Returns whether the result is healthy. `statuses` lists the healthy HTTP status codes; if empty, 200
    /// to 399 are healthy.
    pub fn is_healthy(&self, statuses: &[u32]) -> bool {
        match self {
            ProbeResult::Exited(code, _) => *code == 0,
            ProbeResult::HttpStatus(status) if statuses.is_empty() => (200..400).contains(status),
            ProbeResult::HttpStatus(status) => statuses.contains(&u32::from(*status)),
            ProbeResult::Connected(connected) => *connected,
            ProbeResult::Inconclusive(_) => false,
        }
    }

    pub(crate) fn timed_out(timeout: Duration) -> ProbeResult {
        ProbeResult::Inconclusive(format!(
            "the check timed out after {}",
            mesos_api::duration::format(timeout)
        ))
    }

    /// Describes the result for the message of a status update.
    fn describe(&self, with_output: bool) -> String {
        match self {
            ProbeResult::Exited(code, output) if with_output && !output.is_empty() => {
                format!("the check exited with status {code}: {output}")
            }
            ProbeResult::Exited(code, _) => format!("the check exited with status {code}"),
            ProbeResult::HttpStatus(status) => format!("HTTP status {status}"),
            ProbeResult::Connected(true) => "the TCP connection succeeded".to_owned(),
            ProbeResult::Connected(false) => "the TCP connection failed".to_owned(),
            ProbeResult::Inconclusive(reason) => reason.clone(),
        }
    }

    /// Returns the result of a command with this wait status, and this end of its output.
    pub fn of_exit(status: Option<i32>, output: String) -> ProbeResult {
        match status.map(|status| (wait_status::exit_code(status), status)) {
            Some((Some(code), _)) => ProbeResult::Exited(code, output),
            Some((None, status)) => {
                ProbeResult::Inconclusive(format!("the check {}", wait_status::describe(status)))
            }
            None => ProbeResult::Inconclusive("the check exited with an unknown status".to_owned()),
        }
    }
}

/// A probe with its schedule.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct CheckPlan {
    pub(crate) probe: Probe,
    /// The time from the task's start to the first run.
    pub(crate) delay: Duration,
    /// The time from the end of one run to the start of the next.
    pub(crate) interval: Duration,
    /// The timeout of one run.
    pub(crate) timeout: Duration,
}

fn seconds(given: Option<f64>, default: f64) -> Duration {
    Duration::try_from_secs_f64(given.unwrap_or(default)).unwrap_or(Duration::from_secs_f64(default))
}

fn timeout(given: Option<f64>) -> Duration {
    let timeout = seconds(given, 20.0);
    if timeout.is_zero() { NO_TIMEOUT } else { timeout }
}

fn local(protocol: Option<i32>, port: u32) -> Option<SocketAddr> {
    let ip = match protocol {
        Some(protocol) if protocol == network_info::Protocol::IPv6 as i32 => IpAddr::V6(Ipv6Addr::LOCALHOST),
        _ => IpAddr::V4(Ipv4Addr::LOCALHOST),
    };
    Some(SocketAddr::new(ip, u16::try_from(port).ok()?))
}

/// Returns the plan for a health check, or `None` if its definition is incomplete.
pub(crate) fn plan_health(check: &HealthCheck) -> Option<CheckPlan> {
    let kind = match health_check::Type::try_from(check.r#type.unwrap_or_default()) {
        Ok(health_check::Type::Unknown) | Err(_) if check.command.is_some() => health_check::Type::Command,
        Ok(health_check::Type::Unknown) | Err(_) => health_check::Type::Http,
        Ok(kind) => kind,
    };
    let probe = match kind {
        health_check::Type::Command => Probe::Command(check.command.clone()?),
        health_check::Type::Tcp => {
            let tcp = check.tcp.as_ref()?;
            Probe::Tcp { address: local(tcp.protocol, tcp.port)? }
        }
        _ => {
            let http = check.http.as_ref()?;
            Probe::Http {
                https: http.scheme.as_deref() == Some("https"),
                address: local(http.protocol, http.port)?,
                path: http.path.clone().unwrap_or_default(),
            }
        }
    };
    Some(CheckPlan {
        probe,
        delay: seconds(check.delay_seconds, 15.0),
        interval: seconds(check.interval_seconds, 10.0),
        timeout: timeout(check.timeout_seconds),
    })
}

/// Returns the plan for a check, or `None` if its definition is incomplete.
pub(crate) fn plan_check(check: &CheckInfo) -> Option<CheckPlan> {
    let probe = match check.r#type() {
        check_info::Type::Command => Probe::Command(check.command.as_ref()?.command.clone()),
        check_info::Type::Http => {
            let http = check.http.as_ref()?;
            let path = http.path.clone().unwrap_or_default();
            Probe::Http { https: false, address: local(None, http.port)?, path }
        }
        check_info::Type::Tcp => Probe::Tcp { address: local(None, check.tcp.as_ref()?.port)? },
        check_info::Type::Unknown => return None,
    };
    Some(CheckPlan {
        probe,
        delay: seconds(check.delay_seconds, 15.0),
        interval: seconds(check.interval_seconds, 10.0),
        timeout: timeout(check.timeout_seconds),
    })
}

/// What to do after a health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HealthVerdict {
    /// Do nothing.
    Ignore,
    /// The check failed within the grace period, so the task's health is still unknown.
    InGracePeriod,
    /// Report the task's health to its framework.
    Report { healthy: bool },
    /// Report that the task is unhealthy, and kill it.
    Kill,
}

/// A task's health over time.
#[derive(Debug, Clone)]
pub(crate) struct Health {
    /// Failures before this time are ignored, unless there was a success.
    grace_until: Time,
    /// See [`ProbeResult::is_healthy`].
    statuses: Vec<u32>,
    failures_max: u32,
    failures: u32,
    was_healthy: bool,
    reported: Option<bool>,
}

impl Health {
    pub(crate) fn new(check: &HealthCheck, now: Time) -> Health {
        Health {
            grace_until: now + seconds(check.grace_period_seconds, 10.0),
            statuses: check.http.as_ref().map(|http| http.statuses.clone()).unwrap_or_default(),
            failures_max: check.consecutive_failures.unwrap_or(3),
            failures: 0,
            was_healthy: false,
            reported: None,
        }
    }

    /// Handles a probe result. A success is reported if it is the first or follows a failure. Failures are
    /// ignored during the grace period. After that each one is reported, and `failures_max` consecutive
    /// failures kill the task.
    pub(crate) fn evaluate(&mut self, result: &ProbeResult, now: Time) -> HealthVerdict {
        if result.is_healthy(&self.statuses) {
            self.was_healthy = true;
            self.failures = 0;
            if self.reported.replace(true) == Some(true) {
                return HealthVerdict::Ignore;
            }
            return HealthVerdict::Report { healthy: true };
        }
        if !self.was_healthy && now < self.grace_until {
            return HealthVerdict::InGracePeriod;
        }
        self.failures += 1;
        self.reported = Some(false);
        if self.failures_max > 0 && self.failures >= self.failures_max {
            return HealthVerdict::Kill;
        }
        HealthVerdict::Report { healthy: false }
    }
}

/// The status of a check before its first result.
pub(crate) fn empty_status(check: &CheckInfo) -> CheckStatusInfo {
    let kind = check.r#type();
    CheckStatusInfo {
        r#type: Some(kind as i32),
        command: (kind == check_info::Type::Command).then(Default::default),
        http: (kind == check_info::Type::Http).then(Default::default),
        tcp: (kind == check_info::Type::Tcp).then(Default::default),
    }
}

/// Returns the status of a check after a probe. An inconclusive probe gives an empty status.
pub(crate) fn status_of(check: &CheckInfo, result: &ProbeResult) -> CheckStatusInfo {
    let mut status = empty_status(check);
    match result {
        ProbeResult::Exited(code, _) => {
            status.command = Some(check_status_info::Command { exit_code: Some(*code) })
        }
        ProbeResult::HttpStatus(code) => {
            status.http = Some(check_status_info::Http { status_code: Some(u32::from(*code)) });
        }
        ProbeResult::Connected(connected) => {
            status.tcp = Some(check_status_info::Tcp { succeeded: Some(*connected) });
        }
        ProbeResult::Inconclusive(_) => {}
    }
    status
}

/// Runs an HTTP or TCP probe. Blocks for at most about `timeout`.
pub(crate) fn probe_network(probe: &Probe, timeout: Duration) -> ProbeResult {
    match probe {
        Probe::Tcp { address } => {
            ProbeResult::Connected(TcpStream::connect_timeout(address, timeout).is_ok())
        }
        Probe::Http { https, address, path } => {
            let url = format!("http{}://{address}{path}", if *https { "s" } else { "" });
            let plain = (!https).then(|| http_get(*address, path, timeout));
            let is_final = |answer: &std::io::Result<u16>| !matches!(answer, Ok(300..400));
            match plain.filter(is_final).unwrap_or_else(|| http_get_with_redirects(&url, timeout)) {
                Ok(status) => ProbeResult::HttpStatus(status),
                Err(error) => ProbeResult::Inconclusive(format!("{url}: {error}")),
            }
        }
        Probe::Command(_) => ProbeResult::Inconclusive("a command is not probed over the network".to_owned()),
    }
}

/// Sends a GET request, and returns the response's status code.
///
/// Does not use ureq, which requires a complete, well-formed response head. A task's health endpoint may be a script that
/// prints only the status line.
fn http_get(address: SocketAddr, path: &str, timeout: Duration) -> std::io::Result<u16> {
    let invalid = || std::io::Error::other("the response is not HTTP");
    if path.contains(|c: char| c.is_ascii_control() || c == ' ') {
        return Err(std::io::Error::other("the path contains a space or a control character"));
    }
    let path = if path.is_empty() { "/" } else { path };
    let mut stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    let request =
        format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nUser-Agent: mesos\r\nConnection: close\r\n\r\n");
    // Use a single write, because a server may respond and close the connection after the first line.
    stream.write_all(request.as_bytes())?;
    // Only `HTTP/1.1 200` is needed.
    let mut head = [0; 12];
    stream.read_exact(&mut head)?;
    let text = std::str::from_utf8(&head).map_err(|_| invalid())?;
    text.strip_prefix("HTTP/1.").and_then(|rest| rest.get(2..)?.parse().ok()).ok_or_else(invalid)
}

/// Sends a GET request with support for TLS and redirects, and returns the status code. As in Apache Mesos,
/// certificates are not verified, because none is issued for a task's address.
fn http_get_with_redirects(url: &str, timeout: Duration) -> std::io::Result<u16> {
    let config = ureq::Agent::config_builder()
        .tls_config(http::tls().disable_verification(true).build())
        .http_status_as_error(false)
        .proxy(None)
        .timeout_global(Some(timeout));
    let answer = config.build().new_agent().get(url).call().map_err(ureq::Error::into_io)?;
    Ok(answer.status().as_u16())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    fn verdicts(check: &HealthCheck, findings: &[(f64, bool)]) -> Vec<HealthVerdict> {
        let at = Time::from_secs_f64;
        let mut health = Health::new(check, at(0.0));
        let judged = findings.iter().map(|(now, up)| health.evaluate(&ProbeResult::Connected(*up), at(*now)));
        judged.collect()
    }

    #[test]
    fn failures_in_the_grace_period_do_not_count_until_the_first_success() {
        let check = HealthCheck { grace_period_seconds: Some(10.0), ..Default::default() };
        let up = HealthVerdict::Report { healthy: true };
        let down = HealthVerdict::Report { healthy: false };
        assert_eq!(verdicts(&check, &[(1.0, false), (2.0, false)]), [HealthVerdict::InGracePeriod; 2]);
        assert_eq!(
            verdicts(&check, &[(1.0, true), (2.0, true), (3.0, false)]),
            [up, HealthVerdict::Ignore, down]
        );
        assert_eq!(verdicts(&check, &[(11.0, false), (12.0, true)]), [down, up]);
    }

    #[test]
    fn enough_failures_in_a_row_kill() {
        let check = HealthCheck { consecutive_failures: Some(2), ..Default::default() };
        let [down, up] = [false, true].map(|healthy| HealthVerdict::Report { healthy });
        let findings = [(20.0, false), (21.0, true), (22.0, false), (23.0, false)];
        assert_eq!(verdicts(&check, &findings), [down, up, down, HealthVerdict::Kill]);
    }

    #[test]
    fn a_plan_is_made_from_the_description_of_a_check() {
        let http = health_check::HttpCheckInfo { port: 80, path: Some("/x".into()), ..Default::default() };
        let plan = plan_health(&HealthCheck { http: Some(http), ..Default::default() }).unwrap();
        let address = "127.0.0.1:80".parse().unwrap();
        assert_eq!(plan.probe, Probe::Http { https: false, address, path: "/x".into() });
        assert_eq!((plan.delay.as_secs(), plan.interval.as_secs(), plan.timeout.as_secs()), (15, 10, 20));
        assert_eq!(plan_health(&HealthCheck::default()), None);
        let endless = HealthCheck {
            command: Some(CommandInfo::default()),
            timeout_seconds: Some(0.0),
            ..Default::default()
        };
        assert_eq!(plan_health(&endless).unwrap().timeout, NO_TIMEOUT);
        assert_eq!(plan_check(&CheckInfo::default()), None);
    }

    /// Reads a whole request, responds, and returns the request's path.
    fn answer(stream: &mut TcpStream, status: fn(&str) -> &'static str) -> std::io::Result<String> {
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            stream.read_exact(&mut byte)?;
            request.push(byte[0]);
        }
        let request = String::from_utf8_lossy(&request);
        let path = request.split(' ').nth(1).unwrap_or_default().to_owned();
        let status = status(&path);
        let head = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
        stream.write_all(head.as_bytes())?;
        Ok(path)
    }

    #[test]
    fn a_redirection_is_followed() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                // The probe closes the connection after the status, so writing the rest may fail.
                let _ = answer(&mut stream, |path| match path {
                    "/up" => "302 Found\r\nLocation: /there",
                    _ => "503 Service Unavailable",
                });
            }
        });
        let probe = Probe::Http { https: false, address, path: "/up".into() };
        assert_eq!(probe_network(&probe, Duration::from_secs(30)), ProbeResult::HttpStatus(503));
    }

    #[test]
    fn a_status_line_without_headers_is_a_response() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\n").unwrap();
            let _ = stream.read_to_end(&mut Vec::new());
        });
        let probe = Probe::Http { https: false, address, path: String::new() };
        assert_eq!(probe_network(&probe, Duration::from_secs(30)), ProbeResult::HttpStatus(200));
    }

    #[test]
    fn servers_and_ports_are_probed() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let soon = Duration::from_secs(30);
        assert_eq!(probe_network(&Probe::Tcp { address }, soon), ProbeResult::Connected(true));
        drop(listener.accept().unwrap());
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            answer(&mut stream, |_| "404 Not Found").unwrap()
        });
        let probe = Probe::Http { https: false, address, path: "/up".into() };
        assert_eq!(probe_network(&probe, soon), ProbeResult::HttpStatus(404));
        assert_eq!(server.join().unwrap(), "/up");
        // Nothing listens on this port. The port used above may belong to another process by now.
        let unused = "127.0.0.1:1".parse().unwrap();
        assert_eq!(probe_network(&Probe::Tcp { address: unused }, soon), ProbeResult::Connected(false));
        let probe = Probe::Http { https: false, address: unused, path: String::new() };
        assert!(matches!(probe_network(&probe, soon), ProbeResult::Inconclusive(_)));
    }

    #[test]
    fn a_health_check_names_its_statuses_and_its_ip_version() {
        let http = health_check::HttpCheckInfo { statuses: vec![401], ..Default::default() };
        let (check, late) =
            (HealthCheck { http: Some(http), ..Default::default() }, Time::from_secs_f64(99.0));
        let mut health = Health::new(&check, Time::default());
        assert_eq!(
            health.evaluate(&ProbeResult::HttpStatus(401), late),
            HealthVerdict::Report { healthy: true }
        );
        assert_eq!(
            health.evaluate(&ProbeResult::HttpStatus(200), late),
            HealthVerdict::Report { healthy: false }
        );
        let check =
            mesos_api::json::from_slice(br#"{"type":"TCP","tcp":{"port":80,"protocol":"IPv6"}}"#).unwrap();
        assert_eq!(plan_health(&check).unwrap().probe, Probe::Tcp { address: "[::1]:80".parse().unwrap() });
    }
}
