//! The containerizer with a real supervisor, and with fake isolators that record their calls.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use libprocess::{Future, Node, Pid, Process, Promise};
use mesos_agent::{Isolator, IsolatorError, Limitation, Preparation};
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{CommandInfo, ContainerId, ContainerStatus, Resource, ResourceStatistics, TaskState};
use mesos_containerizer::images::ImageSettings;
use mesos_containerizer::images::fetcher::FetcherSettings;
use mesos_containerizer::plan::ImageSemantics;
use mesos_containerizer::{
    ContainerConfig, Containerizer, ContainerizerSettings, MesosContainerizer, Report, ReportKind,
    ResourceLimits, Stat, Termination,
};
use mesos_supervisor::{Client, Limit};
use mesos_testkit::{eventually_ok, eventually_some};
use nix::sys::signal::Signal;

const LIMIT: Duration = Duration::from_secs(30);

/// Receives the reports in place of an agent.
#[derive(Default)]
struct Listener {
    news: VecDeque<ReportKind>,
}

impl Process for Listener {}

struct Fixture {
    node: Node,
    listener: Pid<Listener>,
    containerizer: Arc<MesosContainerizer>,
}

fn settings(directory: &Path, isolators: Vec<Arc<dyn Isolator>>) -> ContainerizerSettings {
    let launcher = Path::new(env!("CARGO_BIN_EXE_agent-test-helper"));
    ContainerizerSettings {
        launcher: launcher.into(),
        supervisor: Arc::new(Client::new(mesos_supervisor::Settings {
            directory: directory.join("supervisor"),
            program: launcher.into(),
            protected: None,
            cgroup: None,
        })),
        isolators: isolators.into(),
        left_out: Default::default(),
        limits_capabilities: false,
        docker: None,
        runs_processes: true,
        isolates_on_request: false,
        separates_teams: false,
        image_semantics: ImageSemantics::Docker,
        default_container: None,
        fetcher: FetcherSettings {
            frameworks_home: None,
            hadoop_home: None,
            keeps_query: false,
            environment: Default::default(),
            stall: LIMIT,
            cache: directory.join("fetch"),
            cache_bytes: 1 << 20,
        },
        layout: mesos_checkpoint::Layout::new(directory),
        sandbox_directory: "/sandbox".into(),
        limits: [Limit { bytes: 1 << 20, kept: 1 }; 2],
        images: ImageSettings {
            store: directory.join("store"),
            registry: String::new(),
            mirrors: String::new(),
            accounts: None,
            secrets: Default::default(),
            stall: LIMIT,
            pull_timeout: LIMIT,
            provisioned: directory.join("provisioned"),
            headroom: 0.0,
            gc: None,
        },
    }
}

impl Fixture {
    /// Launches the container `c`, or recovers it if there is no script.
    fn start(directory: &Path, script: Option<&str>, isolators: Vec<Arc<dyn Isolator>>) -> Fixture {
        let settings = settings(directory, isolators);
        settings.supervisor.attach().unwrap();
        assert_eq!(settings.supervisor.states().contains_key("c"), script.is_none());
        let config = ContainerConfig {
            id: "c".into(),
            command: CommandInfo { value: script.map(str::to_owned), ..Default::default() },
            sandbox: directory.join("sandbox"),
            is_checkpointed: true,
            ..Default::default()
        };
        let node = Node::local().unwrap();
        let listener = node.spawn("listener", Listener::default()).unwrap();
        let started = listener.dispatch(move |_, ctx| {
            let containerizer = Arc::new(MesosContainerizer::start(settings, ctx).unwrap());
            let news =
                ctx.defer(|listener: &mut Listener, news: Report, _| listener.news.push_back(news.kind));
            match config.command.value {
                Some(_) => containerizer.launch(config, news),
                None => containerizer.recover(config, news),
            }
            containerizer
        });
        Fixture { node, listener, containerizer: started.wait(LIMIT).unwrap() }
    }

    #[track_caller]
    fn next_report(&self) -> ReportKind {
        eventually_some(LIMIT, "the container reports", || {
            self.listener.dispatch(|listener, _| listener.news.pop_front()).wait(LIMIT).unwrap()
        })
    }

    fn is_forked(&self) {
        assert!(matches!(self.next_report(), ReportKind::Forked { .. }), "the container did not start");
    }

    #[track_caller]
    fn until_processes(&self, n: usize) -> Vec<u32> {
        eventually_ok(LIMIT, &format!("the container has {n} processes"), || {
            let processes = self.containerizer.processes(&"c".into());
            if processes.len() == n { Ok(processes) } else { Err(format!("{processes:?}")) }
        })
    }

    fn until_ended(self) -> Termination {
        let ReportKind::Terminated(ended) = self.next_report() else { panic!("the container started") };
        assert_eq!(self.containerizer.processes(&"c".into()), [0; 0]);
        self.node.shutdown().wait(LIMIT).unwrap();
        ended
    }
}

/// An isolator that records its calls.
struct Fake {
    name: &'static str,
    calls: Arc<Mutex<Vec<String>>>,
    preparation: Mutex<Option<Preparation>>,
    limit: Mutex<Option<Promise<Limitation>>>,
    pid: Mutex<u32>,
}

impl Fake {
    fn new(name: &'static str, calls: &Arc<Mutex<Vec<String>>>, preparation: Preparation) -> Arc<Fake> {
        let (calls, preparation) = (calls.clone(), Mutex::new(Some(preparation)));
        Arc::new(Fake { name, calls, preparation, limit: Mutex::default(), pid: Mutex::default() })
    }

    fn record(&self, what: &str) {
        self.calls.lock().unwrap().push(format!("{} {what}", self.name));
    }
}

impl Isolator for Fake {
    fn name(&self) -> &'static str {
        self.name
    }

    fn prepare(&self, _: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        self.record("prepare");
        Ok(self.preparation.lock().unwrap().take().expect("it is called once"))
    }

    fn isolate(&self, _: &ContainerId, pid: u32) -> Result<(), IsolatorError> {
        self.record("isolate");
        *self.pid.lock().unwrap() = pid;
        assert_ne!(self.name, "broken", "on purpose");
        Ok(())
    }

    fn watch(&self, _: &ContainerId) -> Option<Future<Limitation>> {
        let (promise, limit) = Promise::new();
        *self.limit.lock().unwrap() = Some(promise);
        Some(limit)
    }

    fn update(
        &self,
        _: &ContainerId,
        resources: &[Resource],
        _: ResourceLimits,
    ) -> Result<(), IsolatorError> {
        self.record(&format!("update {}", resources[0].name));
        Ok(())
    }

    fn counts_processes(&self) -> bool {
        true
    }

    fn usage(&self, _: &ContainerId, processes: &[Stat], usage: &mut ResourceStatistics) {
        usage.processes = Some(processes.len() as u32);
    }

    fn status(&self, _: &ContainerId, status: &mut ContainerStatus) {
        status.executor_pid = Some(7);
    }

    fn cleanup(&self, _: &ContainerId) -> Result<(), IsolatorError> {
        self.record("cleanup");
        Ok(())
    }
}

fn mem(megabytes: f64) -> Vec<Resource> {
    let scalar = Some(mesos_api::v1::value::Scalar { value: megabytes });
    vec![Resource { name: "mem".into(), scalar, ..Default::default() }]
}

#[test]
fn isolators_prepare_measure_and_limit_a_container_and_clean_up_in_reverse() {
    let (calls, directory) = (Arc::default(), tempfile::tempdir().unwrap());
    let preparation = Preparation::default().variable("COLOR", "green").command("/bin/echo", &["first"]);
    let one = Fake::new("one", &calls, preparation);
    let two = Fake::new("two", &calls, Preparation::default());
    let stage =
        Fixture::start(directory.path(), Some("echo $COLOR; exec sleep 1000"), vec![one.clone(), two]);
    stage.is_forked();
    let container = ContainerId::from("c");
    stage.containerizer.update(&container, mem(64.0), ResourceLimits::default()).wait(LIMIT).unwrap();
    let stdout = || std::fs::read_to_string(directory.path().join("sandbox/stdout")).unwrap();
    mesos_testkit::eventually(LIMIT, "the command and then the program run", || stdout() == "first\ngreen\n");
    let usage = stage.containerizer.usage(&container).wait(LIMIT).unwrap().unwrap();
    assert_eq!((usage.statistics.processes, usage.status.executor_pid), (Some(2), Some(7)));
    assert_eq!(usage.statistics.mem_limit_bytes, Some(64 << 20));
    let (reason, resources, message) = (Reason::ContainerLimitationMemory, mem(65.0), "too much".to_owned());
    one.limit.lock().unwrap().take().unwrap().set(Limitation { reason, resources, message });
    let ended = stage.until_ended();
    assert_eq!((ended.state, ended.reason), (Some(TaskState::TaskFailed), Some(reason)));
    assert_eq!((ended.limited_resources, ended.message.as_str()), (mem(65.0), "too much"));
    let calls: &[String] = &calls.lock().unwrap();
    let expected =
        ["one prepare", "two prepare", "one isolate", "two isolate", "one update mem", "two update mem"];
    assert_eq!(calls, [&expected[..], &["two cleanup", "one cleanup"]].concat());
}

#[test]
fn if_the_actor_of_a_container_fails_its_process_is_killed_and_the_launch_has_failed() {
    let (broken, directory) =
        (Fake::new("broken", &Arc::default(), Preparation::default()), tempfile::tempdir().unwrap());
    let stage = Fixture::start(directory.path(), Some("sleep 1000"), vec![broken.clone()]);
    assert_eq!(stage.until_ended().reason, Some(Reason::ContainerLaunchFailed));
    let pid = *broken.pid.lock().unwrap();
    assert!(pid > 0 && Stat::of(pid).is_none());
}

#[test]
fn a_signal_during_the_setup_reaches_the_program() {
    let directory = tempfile::tempdir().unwrap();
    let marker = directory.path().join("started");
    let setup =
        Preparation::default().command("/bin/sh", &["-c", ": >\"$0\"; sleep 0.5", marker.to_str().unwrap()]);
    let stage = Fixture::start(
        directory.path(),
        Some("exec sleep 60"),
        vec![Fake::new("slow", &Arc::default(), setup)],
    );
    stage.is_forked();
    eventually_some(LIMIT, "the setup begins", || marker.exists().then_some(()));
    stage.containerizer.signal(&"c".into(), Signal::SIGTERM);
    assert_eq!(stage.until_ended().status, Some(Signal::SIGTERM as i32));
}

/// Blocks the recovery of a container until the sender is dropped.
struct SlowRecovery(Mutex<std::sync::mpsc::Receiver<()>>);

impl Isolator for SlowRecovery {
    fn name(&self) -> &'static str {
        "slow"
    }

    fn resume(&self, _: &ContainerConfig) {
        let _ = self.0.lock().unwrap().recv();
    }
}

#[test]
fn a_signal_during_recovery_reaches_the_program() {
    let directory = tempfile::tempdir().unwrap();
    let previous = Fixture::start(directory.path(), Some("exec sleep 1000"), vec![]);
    let processes = previous.until_processes(2);
    previous.node.shutdown().wait(LIMIT).unwrap();
    drop(previous);

    let (gate, closed) = std::sync::mpsc::channel();
    let stage = Fixture::start(directory.path(), None, vec![Arc::new(SlowRecovery(Mutex::new(closed)))]);
    stage.containerizer.signal(&"c".into(), Signal::SIGTERM);
    mesos_testkit::eventually(LIMIT, "the program exits", || Stat::of(processes[1]).is_none());
    drop(gate);
    stage.is_forked();
    assert_eq!(stage.until_ended().status, Some(Signal::SIGTERM as i32));
}

#[test]
fn a_container_kills_itself_if_its_supervisor_dies_while_there_is_no_agent() {
    let directory = tempfile::tempdir().unwrap();
    let stage = Fixture::start(directory.path(), Some("env -i setsid sleep 1000 & exec sleep 1000"), vec![]);
    let processes = stage.until_processes(3);
    // A signal waits until init has been set up, so this shows that it is.
    stage.containerizer.signal(&"c".into(), Signal::SIGSTOP);
    mesos_testkit::eventually(LIMIT, "it stops", || Stat::of(processes[0]).unwrap().state == 'T');
    stage.node.shutdown().wait(LIMIT).unwrap();
    let kill =
        |pid: u32, signal| nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid as i32), signal).unwrap();
    kill(Stat::of(processes[0]).unwrap().parent, Signal::SIGKILL);
    kill(processes[0], Signal::SIGCONT);
    let have_exited = || processes.iter().all(|pid| Stat::of(*pid).is_none_or(|it| it.state == 'Z'));
    mesos_testkit::eventually(LIMIT, "all its processes exit", have_exited);
}
