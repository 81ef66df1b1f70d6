//! `network/ports`: containers that share the network of their machine listen only on ports that they have.
//!
//! One thread looks at the sockets of all containers, with a pause between rounds.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::resources::{Ranges, Resources};
use api::v1::task_status::Reason;
use api::v1::{ContainerId, Resource, value};
use libprocess::{Future, Promise};

use super::{Isolator, IsolatorError, Limitation};
use crate::containers::launch::Preparation;
use crate::containers::tracker::{leftovers, process_tree};
use crate::containers::{Ceiling, ContainerConfig};

/// How often the thread looks whether its agent still runs.
const LOOK: Duration = Duration::from_secs(1);

/// What the flags say.
#[derive(Debug, Clone, Default)]
pub(crate) struct Settings {
    /// `--container_ports_watch_interval`
    pub(crate) interval: Duration,
    /// `--enforce_container_ports`
    pub(crate) enforces: bool,
    /// The agent's ports, with `--check_agent_port_range_only`. Containers may listen on all others.
    pub(crate) only: Option<Ranges>,
}

#[derive(Default)]
struct Watched {
    /// The first process.
    pid: u32,
    /// Ports that were in the log.
    noted: BTreeSet<u16>,
    exceeded: Option<Promise<Limitation>>,
}

#[derive(Default)]
struct Containers {
    /// Of the outermost containers. Those inside use them, too.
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
                    shared.look();
                    waited = Duration::ZERO;
                }
                drop(shared);
                let pause = LOOK.min(interval).max(Duration::from_millis(1));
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

    fn look(&self) {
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
                if !watched.noted.insert(port) {
                    continue;
                }
                tracing::warn!(container = %id, port, "a container listens on a port that it does not have");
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

/// The ports on which somebody waits for TCP connections, by the inodes of the sockets.
fn listening() -> HashMap<u64, u16> {
    let texts = ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| fs::read_to_string(path).unwrap_or_default());
    texts.iter().flat_map(|text| text.lines().skip(1)).filter_map(listener).collect()
}

/// A line of the kernel's table: its number, `ADDRESS:PORT` of both ends, the state, six other fields, the inode.
fn listener(line: &str) -> Option<(u64, u16)> {
    let mut fields = line.split_whitespace().skip(1);
    let (_, port) = fields.next()?.split_once(':')?;
    let is_listening = fields.nth(1)? == "0A";
    let inode = fields.nth(5)?.parse().ok()?;
    is_listening.then_some((inode, u16::from_str_radix(port, 16).ok()?))
}

/// The ports on which a container listens, without those of our own executors, which wait for their agent.
fn ports_of(first: u32, listening: &HashMap<u64, u16>) -> BTreeSet<u16> {
    let namespace = |pid: u32, kind: &str| fs::read_link(format!("/proc/{pid}/ns/{kind}")).ok();
    if namespace(first, "net") != namespace(std::process::id(), "net") {
        return BTreeSet::new();
    }
    // With a namespace for processes, the launcher goes on in its child.
    let has_child = namespace(first, "pid") != namespace(first, "pid_for_children");
    let is_ours = |pid: u32| {
        let is_first =
            pid == first || has_child && process_tree::Stat::of(pid).is_some_and(|stat| stat.parent == first);
        let words = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        is_first && words.split(|byte| *byte == 0).skip(1).take(2).eq([&b"containerizer"[..], b"launch"])
    };
    let processes = std::iter::once(first).chain(process_tree::descendants(first));
    let (ours, others): (Vec<_>, Vec<_>) = processes.partition(|pid| is_ours(*pid));
    let open: BTreeSet<u64> = others.into_iter().flat_map(sockets_of).collect();
    // A child of an executor has its sockets until it executes the task's program.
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
        // These two cannot fail.
        let _ = self.update(&config.id, &config.resources, config.limits);
        if let Some(pid) = config.forked_pid.as_deref().and_then(leftovers::forked) {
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

    fn update(&self, id: &ContainerId, resources: &[Resource], _: Ceiling) -> Result<(), IsolatorError> {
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
    use std::time::Instant;

    use super::*;

    #[test]
    fn a_socket_that_a_child_shares_with_its_executor_does_not_count() {
        let directory = tempfile::tempdir().unwrap();
        // The shell forks for `cat`, which ends with its input.
        fs::write(directory.path().join("containerizer"), "cat; :").unwrap();
        for (word, is_blamed) in [("launch", false), ("other", true)] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let port = listener.local_addr().unwrap().port();
            let mut shell = Command::new("sh");
            shell.args(["containerizer", word]).current_dir(directory.path());
            let mut shell = shell.stdin(Stdio::piped()).stdout(OwnedFd::from(listener)).spawn().unwrap();
            let deadline = Instant::now() + Duration::from_secs(60);
            while process_tree::descendants(shell.id()).is_empty() {
                assert!(Instant::now() < deadline, "the shell has not forked");
            }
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
