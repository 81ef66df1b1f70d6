//! Scheduler-side health and readiness checks, run over HTTP or TCP from the scheduler's host.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use libprocess::Time;
use serde_json::{Value, json};
use ureq::config::IpFamily;
use ureq::tls::TlsConfig;

use super::{Calls, ServiceScheduler};
use crate::core::{CheckFailure, Instance, ManagedService, Timestamp, check_address};
use crate::scheduler::check_queue::CheckQueue;
use crate::spec::{self, CHECK_TIMEOUT_MAX, HttpProbe};
use mesos_host::Hosted;

/// The maximum number of response body bytes to read for a result.
const BODY_MAX: u64 = 10 << 10;

/// The maximum number of characters of a response body in a problem report.
const EXCERPT_MAX: usize = 100;

/// Tracks when each check is next due, keyed by task ID and health check index. The index is `None` for the
/// readiness check.
#[derive(Default)]
pub(super) struct Checks {
    next: BTreeMap<Key, Time>,
    /// Checks that are queued or running. A check never overlaps with itself.
    pending: BTreeSet<Key>,
    queue: CheckQueue<(Key, Probe, CheckKind)>,
}

type Key = (String, Option<usize>);

/// The target and timeout of a check.
struct Probe {
    host: String,
    port: u16,
    /// The scheme and path of an HTTP(S) probe. `None` for a TCP probe.
    path: Option<(&'static str, String)>,
    is_ipv6: bool,
    timeout: Duration,
}

struct ProbeResponse {
    status: u16,
    content_type: String,
    body: String,
}

/// How a probe's result is interpreted.
enum CheckKind {
    Health { ignores_1xx: bool },
    Readiness { name: String, codes: Vec<u16>, shows_answer: bool },
}

/// Queues the checks that are due. Call this every second.
pub(super) fn due(scheduler: &mut ServiceScheduler, calls: &mut Calls<'_>) {
    let now = calls.now();
    let Checks { next, pending, queue } = &mut scheduler.checks;
    let before = std::mem::take(next);
    for (id, managed) in &scheduler.services.all {
        for instance in managed.instances.values().filter(|it| it.is_running()) {
            for (key, interval, probe, purpose) in checks(managed, instance) {
                let mut due = before.get(&key).copied().unwrap_or(now);
                if due <= now && pending.insert(key.clone()) {
                    due = now + Duration::from_secs(interval.max(1).into());
                    queue.push(id.clone(), (key.clone(), probe, purpose));
                }
                next.insert(key, due);
            }
        }
    }
    queue.retain(|(key, ..)| next.contains_key(key));
    pending.retain(|key| next.contains_key(key));
    start_queued(scheduler, calls);
}

/// Starts queued checks while threads are available. Each completed check starts the next.
fn start_queued(scheduler: &mut ServiceScheduler, calls: &mut Calls<'_>) {
    while let Some((service, (key, probe, purpose))) = scheduler.checks.queue.start() {
        let stalls = calls.stalls();
        calls.blocking(
            move || run_probe(&probe),
            move |scheduler: &mut ServiceScheduler, answer, calls| {
                scheduler.checks.queue.finish(&service);
                scheduler.checks.pending.remove(&key);
                // A probe that timed out while this process was stalled says nothing about the task.
                if answer.is_ok() || calls.stalls() == stalls {
                    let now = scheduler.now(calls);
                    scheduler.record_result(&key.0, key.1, answer, purpose, now);
                }
                scheduler.after_change(calls);
                start_queued(scheduler, calls);
            },
        );
    }
}

/// Returns an instance's scheduler-side checks, with their intervals in seconds.
fn checks(managed: &ManagedService, instance: &Instance) -> Vec<(Key, u32, Probe, CheckKind)> {
    let (template, task_id) = (&managed.spec_of(instance).template, instance.task_id());
    let probe = |port, http: Option<&HttpProbe>, is_ipv6, timeout: u32| {
        let (host, port) = check_address(port, &template.network, instance)?;
        let timeout = Duration::from_secs(timeout.clamp(1, CHECK_TIMEOUT_MAX).into());
        Some(Probe { host, port, path: http.map(|it| (it.scheme(), it.path.clone())), is_ipv6, timeout })
    };
    let health = template.health_checks.iter().enumerate().filter(|(_, check)| check.from_scheduler);
    let health = health.filter_map(|(n, check)| {
        let http = if let spec::Probe::Http(http) = &check.probe { Some(http) } else { None };
        let probe = probe(check.probe.port()?, http, check.ipv6, check.timeout_seconds)?;
        Some((
            (task_id.clone(), Some(n)),
            check.interval_seconds,
            probe,
            CheckKind::Health { ignores_1xx: check.ignore_1xx },
        ))
    });
    let mut readiness = None;
    if !instance.checks.has_been_ready()
        && let Some(check) = &template.readiness_check
        && let Some(probe) = probe(check.http.port, Some(&check.http), false, check.timeout_seconds)
    {
        let purpose = CheckKind::Readiness {
            name: check.name.clone(),
            codes: check.ready_codes.clone(),
            shows_answer: check.keep_response,
        };
        readiness = Some(((task_id.clone(), None), check.interval_seconds, probe, purpose));
    }
    health.chain(readiness).collect()
}

impl ServiceScheduler {
    fn record_result(
        &mut self,
        task: &str,
        n: Option<usize>,
        answer: Result<Option<ProbeResponse>, ProbeError>,
        purpose: CheckKind,
        now: Timestamp,
    ) {
        let described = describe_failure(&answer);
        match purpose {
            CheckKind::Health { ignores_1xx } => {
                let failure = match answer {
                    Ok(Some(answer)) if ignores_1xx && answer.status < 200 => return,
                    Ok(Some(answer)) if !(200..400).contains(&answer.status) => {
                        Some(format!("HTTP status {}", answer.status))
                    }
                    Ok(_) => None,
                    Err(error) => Some(error.to_string()),
                };
                self.services.note_check(task, n, failure.is_some().then_some(described));
                self.services.record_health(task, n.unwrap_or(0), failure, now);
            }
            CheckKind::Readiness { name, codes, shows_answer } => {
                let answer = answer.ok().flatten();
                let is_ready = answer.as_ref().is_some_and(|answer| codes.contains(&answer.status));
                let mut result = json!({"name": name, "taskId": task, "ready": is_ready});
                if let Some(answer) = answer.filter(|_| shows_answer) {
                    result["lastResponse"] = render_response(answer);
                }
                self.services.note_check(task, None, (!is_ready).then_some(described));
                self.services.record_readiness(task, is_ready, result, now);
            }
        }
    }
}

/// Describes a probe's result, in case it counts as a failure.
fn describe_failure(answer: &Result<Option<ProbeResponse>, ProbeError>) -> CheckFailure {
    let cause = match answer {
        Ok(Some(ProbeResponse { status, content_type, body })) => {
            // The beginning of an HTML page says nothing.
            let words = body.split_whitespace().take_while(|_| !content_type.starts_with("text/html"));
            let excerpt: String =
                words.flat_map(|word| " ".chars().chain(word.chars())).take(EXCERPT_MAX).collect();
            format!("HTTP status {status}{}{excerpt}", if excerpt.is_empty() { "" } else { ":" })
        }
        Ok(None) => String::new(),
        Err(error) => error.to_string(),
    };
    CheckFailure { cause, is_answer: answer.is_ok() }
}

fn render_response(answer: ProbeResponse) -> Value {
    json!({"status": answer.status, "contentType": answer.content_type, "body": answer.body})
}

/// Why a health or readiness probe got no response.
#[derive(Debug, thiserror::Error)]
enum ProbeError {
    #[error("{host} has no address")]
    NoAddress { host: String },
    #[error(transparent)]
    Connect(#[from] std::io::Error),
    #[error(transparent)]
    Http(#[from] ureq::Error),
}

/// Runs a probe. Returns the response for HTTP(S), and `None` for a successful TCP connection. Blocks.
fn run_probe(probe: &Probe) -> Result<Option<ProbeResponse>, ProbeError> {
    let Some((scheme, path)) = &probe.path else {
        let mut failed = ProbeError::NoAddress { host: probe.host.clone() };
        for address in (&*probe.host, probe.port).to_socket_addrs()? {
            match TcpStream::connect_timeout(&address, probe.timeout) {
                Ok(_) => return Ok(None),
                Err(error) => failed = ProbeError::Connect(error),
            }
        }
        return Err(failed);
    };
    #[expect(deprecated, reason = "the provider with post-quantum algorithms takes minutes to compile")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    // Skip verification: instances have certificates for their public names, not for the agents' hostnames.
    let tls = TlsConfig::builder().unversioned_rustls_crypto_provider(provider).disable_verification(true);
    let config = ureq::Agent::config_builder()
        .tls_config(tls.build())
        .ip_family(if probe.is_ipv6 { IpFamily::Ipv6Only } else { IpFamily::Any })
        .timeout_global(Some(probe.timeout))
        .http_status_as_error(false)
        .max_redirects(0)
        .proxy(None)
        .user_agent("mesos")
        .build();
    let host = if probe.host.contains(':') { format!("[{}]", probe.host) } else { probe.host.clone() };
    let url = format!("{scheme}://{host}:{}/{}", probe.port, path.trim_start_matches('/'));
    let mut response = ureq::Agent::new_with_config(config).get(url).call()?;
    let content_type = response.headers().get("Content-Type").and_then(|it| it.to_str().ok());
    let content_type = content_type.unwrap_or_default().to_owned();
    let status = response.status().as_u16();
    let body = response.body_mut().with_config().limit(BODY_MAX).lossy_utf8(true).read_to_string();
    Ok(Some(ProbeResponse { status, content_type, body: body.unwrap_or_default() }))
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_server_answers_or_not() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let probe = |path: Option<&str>| Probe {
            host: "127.0.0.1".to_owned(),
            port,
            path: path.map(|path| ("http", path.to_owned())),
            is_ipv6: false,
            timeout: Duration::from_secs(10),
        };
        let server = std::thread::spawn(move || {
            for _ in 0..2 {
                let (mut client, _) = listener.accept().unwrap();
                let mut request = [0; 1000];
                let n = client.read(&mut request).unwrap();
                if n > 0 {
                    assert!(request.starts_with(b"GET /up HTTP/1.1\r\n"));
                    client
                        .write_all(b"HTTP/1.1 302 Found\r\nLocation: /\r\nContent-Length: 2\r\n\r\nhi")
                        .unwrap();
                }
            }
        });
        assert!(run_probe(&probe(None)).unwrap().is_none());
        let answer = run_probe(&probe(Some("up"))).unwrap().unwrap();
        assert_eq!((answer.status, answer.body.as_str()), (302, "hi"));
        server.join().unwrap();
        assert!(run_probe(&probe(None)).is_err());
        assert!(run_probe(&probe(Some("/"))).is_err());
    }
}
