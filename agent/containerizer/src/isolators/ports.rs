//! `network/ports`: checks that containers on the host network listen only on the ports allocated to them.
//!
//! One thread scans the sockets of all containers and sleeps between rounds.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, io};

use libprocess::{Future, Promise};
use mesos_api::resources::{Ranges, Resources};
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{ContainerId, Resource, value};
use procfs::net::TcpState;

use crate::plan::{ContainerConfig, Isolator, IsolatorError, Limitation, Preparation, ResourceLimits};

/// How often the thread checks whether the isolator has been dropped.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The port isolator's settings from the agent's flags.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// `--container_ports_watch_interval`
    pub interval: Duration,
    /// `--enforce_container_ports`
    pub enforces: bool,
    /// The agent's port range, with `--check_agent_port_range_only`. Containers may listen on any port
    /// outside it.
    pub only: Option<Ranges>,
}

#[derive(Default)]
struct Watched {
    /// The pid of the container's first process.
    pid: u32,
    /// The violations that have already been logged.
    logged: BTreeSet<u16>,
    exceeded: Option<Promise<Limitation>>,
}

#[derive(Default)]
struct Containers {
    /// The ports allocated to each top-level container. Nested containers share them.
    ports: BTreeMap<ContainerId, Ranges>,
    watched: BTreeMap<ContainerId, Watched>,
}

struct Shared {
    settings: Settings,
    containers: Mutex<Containers>,
}

pub(super) struct Ports(Arc<Shared>);

impl Ports {
    #[expect(clippy::disallowed_methods, reason = "a thread of its own, not an actor")]
    pub(super) fn start(settings: Settings) -> io::Result<Ports> {
        let interval = settings.interval;
        let shared = Arc::new(Shared { settings, containers: Mutex::default() });
        let weak = Arc::downgrade(&shared);
        std::thread::Builder::new().name("ports".to_owned()).spawn(move || {
            let mut waited = Duration::ZERO;
            while let Some(shared) = weak.upgrade() {
                if waited >= interval {
                    shared.scan();
                    waited = Duration::ZERO;
                }
                drop(shared);
                let pause = POLL_INTERVAL.min(interval).max(Duration::from_millis(1));
                std::thread::sleep(pause);
                waited += pause;
            }
        })?;
        Ok(Ports(shared))
    }
}

fn has(ports: &Ranges, port: u16) -> bool {
    ports.iter().any(|range| (range.begin..=range.end).contains(&u64::from(port)))
}

impl Shared {
    fn containers(&self) -> MutexGuard<'_, Containers> {
        self.containers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn scan(&self) {
        let listening = listening();
        let all: Vec<_> = self.containers().watched.iter().map(|(id, it)| (id.clone(), it.pid)).collect();
        for (id, pid) in all {
            let open = ports_of(pid, &listening);
            let mut containers = self.containers();
            let own = containers.ports.get(id.root()).cloned().unwrap_or_default();
            let is_wrong = |port: &u16| {
                !has(&own, *port) && self.settings.only.as_ref().is_none_or(|only| has(only, *port))
            };
            let Some(watched) = containers.watched.get_mut(&id) else { continue };
            for port in open.into_iter().filter(is_wrong) {
                if !watched.logged.insert(port) {
                    continue;
                }
                tracing::warn!(container = %id, port, "a container listens on an unallocated port");
                if let Some(exceeded) = watched.exceeded.take() {
                    exceeded.set(limitation(port));
                }
            }
        }
    }
}

fn limitation(port: u16) -> Limitation {
    let range = value::Range { begin: port.into(), end: port.into() };
    let used = Resource {
        name: "ports".into(),
        r#type: value::Type::Ranges as i32,
        ranges: Some(value::Ranges { range: vec![range] }),
        ..Default::default()
    };
    Limitation {
        reason: Reason::ContainerLimitation,
        resources: vec![used],
        message: format!("Listening on port {port}, which is not among the container's resources"),
    }
}

/// Returns the ports of all listening TCP sockets, by socket inode.
fn listening() -> HashMap<u64, u16> {
    let sockets = [procfs::net::tcp(), procfs::net::tcp6()].into_iter().flatten().flatten();
    sockets.filter(|it| it.state == TcpState::Listen).map(|it| (it.inode, it.local_address.port())).collect()
}

/// Returns the ports that a container listens on, except those on which the built-in executors listen for
/// their agent.
fn ports_of(first: u32, listening: &HashMap<u64, u16>) -> BTreeSet<u16> {
    let namespace = |pid: u32, kind: &str| fs::read_link(format!("/proc/{pid}/ns/{kind}")).ok();
    if namespace(first, "net") != namespace(std::process::id(), "net") {
        return BTreeSet::new();
    }
    // With a PID namespace, the launcher continues in its child.
    let has_child = namespace(first, "pid") != namespace(first, "pid_for_children");
    let is_ours = |pid: u32| {
        let is_first = pid == first
            || has_child && mesos_process_tree::Stat::of(pid).is_some_and(|stat| stat.parent == first);
        let words = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        is_first && words.split(|byte| *byte == 0).skip(1).take(2).eq([&b"containerizer"[..], b"launch"])
    };
    let processes = std::iter::once(first).chain(mesos_process_tree::descendants(first));
    let (ours, others): (Vec<_>, Vec<_>) = processes.partition(|pid| is_ours(*pid));
    let open: BTreeSet<u64> = others.into_iter().flat_map(sockets_of).collect();
    // An executor's child inherits its sockets until it execs the task's program.
    let of_executor: BTreeSet<u64> = ours.into_iter().flat_map(sockets_of).collect();
    open.difference(&of_executor).filter_map(|inode| listening.get(inode).copied()).collect()
}

/// The inodes of the sockets that a process has open.
fn sockets_of(pid: u32) -> impl Iterator<Item = u64> {
    let files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let links = files.filter_map(|file| fs::read_link(file.path()).ok());
    links.filter_map(|link| link.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok())
}

impl Isolator for Ports {
    fn name(&self) -> &'static str {
        "network/ports"
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        self.update(&config.id, &config.resources, config.limits)?;
        Ok(Preparation::default())
    }

    fn isolate(&self, container: &ContainerId, pid: u32) -> Result<(), IsolatorError> {
        self.0.containers().watched.insert(container.clone(), Watched { pid, ..Watched::default() });
        Ok(())
    }

    fn resume(&self, config: &ContainerConfig) {
        // Neither call can fail.
        let _ = self.update(&config.id, &config.resources, config.limits);
        if let Some(pid) = config.recovered_pid {
            let _ = self.isolate(&config.id, pid);
        }
    }

    fn watch(&self, container: &ContainerId) -> Option<Future<Limitation>> {
        let mut containers = self.0.containers();
        let watched = containers.watched.get_mut(container).filter(|_| self.0.settings.enforces)?;
        let (promise, exceeded) = Promise::new();
        watched.exceeded = Some(promise);
        Some(exceeded)
    }

    fn update(
        &self,
        id: &ContainerId,
        resources: &[Resource],
        _: ResourceLimits,
    ) -> Result<(), IsolatorError> {
        if id.parent.is_none() {
            let ports = Resources::from_checked(resources).ports();
            self.0.containers().ports.insert(id.clone(), ports);
        }
        Ok(())
    }

    fn cleanup(&self, container: &ContainerId) -> Result<(), IsolatorError> {
        let mut containers = self.0.containers();
        containers.ports.remove(container);
        containers.watched.remove(container);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::os::fd::OwnedFd;
    use std::process::{Command, Stdio};

    use mesos_testkit::eventually;

    use super::*;

    #[test]
    fn a_socket_that_a_child_shares_with_its_executor_does_not_count() {
        let directory = tempfile::tempdir().unwrap();
        // The shell forks for `cat`, which exits when its stdin closes.
        fs::write(directory.path().join("containerizer"), "cat; :").unwrap();
        for (word, is_blamed) in [("launch", false), ("other", true)] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let port = listener.local_addr().unwrap().port();
            let mut shell = Command::new("sh");
            shell.args(["containerizer", word]).current_dir(directory.path());
            let mut shell = shell.stdin(Stdio::piped()).stdout(OwnedFd::from(listener)).spawn().unwrap();
            eventually(Duration::from_secs(60), "the shell forks", || {
                !mesos_process_tree::descendants(shell.id()).is_empty()
            });
            assert_eq!(ports_of(shell.id(), &listening()).contains(&port), is_blamed);
            shell.wait().unwrap();
        }
    }

    #[test]
    fn the_ports_on_which_a_process_listens_are_found() {
        let [four, six] = ["127.0.0.1:0", "[::1]:0"].map(TcpListener::bind);
        let ports = ports_of(std::process::id(), &listening());
        for listener in [Some(four.unwrap()), six.ok()].into_iter().flatten() {
            assert!(ports.contains(&listener.local_addr().unwrap().port()), "{ports:?}");
        }
    }
}
