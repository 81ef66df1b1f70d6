//! Tests the containerizer with a shell script as the launcher and with fake isolators that record their
//! calls.

use std::collections::VecDeque;
use std::fs;
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

use libprocess::Node;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{CommandInfo, ContainerStatus, ResourceStatistics, TaskState};
use mesos_testkit::{eventually_ok, eventually_some};

use super::*;
use crate::fetcher::FetcherSettings;
use crate::images::ImageSettings;
use crate::isolators::{Isolator, IsolatorError, Limitation};
use crate::launch::{Preparation, Program};
use crate::tracker::{ProcessTrees, Stat, Tracker};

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
    directory: tempfile::TempDir,
    config: ContainerConfig,
}

impl Fixture {
    /// Launches the container `c` with a shell script as the launcher.
    fn launch(script: &str, isolators: Vec<Arc<dyn Isolator>>) -> Fixture {
        let directory = tempfile::tempdir().unwrap();
        let launcher = directory.path().join("launcher");
        // Write the script from a child process. If another test forks while this process has the file open
        // for writing, exec fails with ETXTBSY.
        let write = r#"printf '#!/bin/sh\n[ "$2" = log ] && exit\n%s\n' "$1" >"$0" && chmod 755 "$0""#;
        assert!(
            Command::new("sh").args(["-c", write]).arg(&launcher).arg(script).status().unwrap().success()
        );
        let settings = ContainerizerSettings {
            launcher,
            own_program: None,
            fork_server: None,
            isolators: isolators.into(),
            left_out: Default::default(),
            docker: None,
            runs_processes: true,
            isolates_on_request: false,
            separates_teams: false,
            image_semantics: crate::flags::ImageSemantics::Docker,
            default_container: None,
            fetcher: FetcherSettings {
                frameworks_home: None,
                hadoop_home: None,
                keeps_query: false,
                environment: Default::default(),
                stall: Duration::from_secs(60),
                cache: directory.path().join("fetch"),
                cache_bytes: 1 << 20,
            },
            tracker: Arc::new(ProcessTrees::new()),
            layout: mesos_checkpoint::Layout::new(directory.path()),
            sandbox_directory: "/sandbox".into(),
            limits: [None; 2],
            images: ImageSettings::in_directory(directory.path()),
        };
        let config = ContainerConfig {
            launched_for: None,
            id: "c".into(),
            command: CommandInfo { value: Some("true".into()), ..Default::default() },
            container: None,
            environment: BTreeMap::new(),
            sandbox: directory.path().join("sandbox"),
            user: None,
            resources: Vec::new(),
            limits: ResourceLimits::default(),
            rates: Default::default(),
            stdio: None,
            trusts_image_users: false,
            account: None,
            parent: None,
            image: None,
            volume_images: Vec::new(),
            forked_pid: None,
        };
        let node = Node::local().unwrap();
        let listener = node.spawn("listener", Listener::default()).unwrap();
        let launched = config.clone();
        let started = listener.dispatch(move |_, ctx| {
            let containerizer = Arc::new(MesosContainerizer::start(settings, ctx).unwrap());
            let news =
                ctx.defer(|listener: &mut Listener, news: Report, _| listener.news.push_back(news.kind));
            containerizer.launch(launched, news);
            containerizer
        });
        let containerizer = started.wait(LIMIT).unwrap();
        Fixture { node, listener, containerizer, directory, config }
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
        let kept = self.containerizer.actor.dispatch(|it, _| it.containers.len());
        assert_eq!(kept.wait(LIMIT).unwrap(), 0);
        self.node.shutdown().wait(LIMIT).unwrap();
        ended
    }
}

#[test]
fn a_failed_container_actor_kills_its_processes_and_reports_termination() {
    // Starts a grandchild in another session.
    let stage = Fixture::launch(
        "read plan; read go; exec setsid sh -c 'setsid sleep 1000 & exec sleep 1000'",
        vec![],
    );
    stage.is_forked();
    let processes = stage.until_processes(2);
    stage.containerizer.with(&"c".into(), |_, _| panic!("on purpose"));
    let ended = stage.until_ended();
    // The workload turns this into TASK_FAILED and REASON_EXECUTOR_TERMINATED.
    assert_eq!((ended.state, ended.reason), (None, None));
    assert!(ended.message.contains("failed"), "{}", ended.message);
    assert!(processes.into_iter().all(|pid| Stat::of(pid).is_none_or(|stat| stat.state == 'Z')));
}

/// An isolator that records its calls.
struct Fake {
    name: &'static str,
    calls: Arc<Mutex<Vec<String>>>,
    preparation: Mutex<Option<Preparation>>,
    limit: Mutex<Option<Promise<Limitation>>>,
}

impl Fake {
    fn new(name: &'static str, calls: &Arc<Mutex<Vec<String>>>, preparation: Preparation) -> Arc<Fake> {
        let (calls, preparation) = (calls.clone(), Mutex::new(Some(preparation)));
        Arc::new(Fake { name, calls, preparation, limit: Mutex::default() })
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

    fn isolate(&self, _: &ContainerId, _: u32) -> Result<(), IsolatorError> {
        self.record("isolate");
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
    let calls = Arc::default();
    let before = Program { path: "/bin/before".into(), arguments: vec![] };
    let preparation = Preparation {
        environment: [("COLOR".to_owned(), "green".to_owned())].into(),
        commands: vec![before],
        ..Default::default()
    };
    let one = Fake::new("one", &calls, preparation);
    let two = Fake::new("two", &calls, Preparation::default());
    let script =
        "read -r plan; printf %s \"$plan\" >\"$MESOS_DIRECTORY/plan\"; read go; exec setsid sleep 1000";
    let stage = Fixture::launch(script, vec![one.clone(), two]);
    stage.is_forked();
    let container = ContainerId::from("c");
    stage.containerizer.update(&container, mem(64.0), ResourceLimits::default()).wait(LIMIT).unwrap();
    stage.until_processes(1);
    let usage = stage.containerizer.usage(&container).wait(LIMIT).unwrap().unwrap();
    assert_eq!((usage.statistics.processes, usage.status.executor_pid), (Some(1), Some(7)));
    assert_eq!(usage.statistics.mem_limit_bytes, Some(64 << 20));
    let plan = eventually_some(LIMIT, "the launcher gets its plan", || {
        fs::read_to_string(stage.directory.path().join("sandbox/plan"))
            .ok()
            .filter(|plan| plan.ends_with('}'))
    });
    assert!(plan.contains(r#""COLOR":"green""#), "{plan}");
    assert!(plan.contains("/bin/before"), "{plan}");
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
fn if_the_actor_of_a_container_fails_before_the_first_process_the_launch_has_failed() {
    // `prepare` panics, because there is no preparation to return.
    let broken = Fake::new("broken", &Arc::default(), Preparation::default());
    broken.preparation.lock().unwrap().take();
    let stage = Fixture::launch("exit 1", vec![broken]);
    assert_eq!(stage.until_ended().reason, Some(Reason::ContainerLaunchFailed));
}

#[test]
fn a_signal_during_the_setup_reaches_the_program() {
    // Like PID 1 of a new namespace, this launcher ignores the signal.
    let script = r#"trap '' TERM; read plan; read go; : >"$0.started"; sleep 0.5; trap - TERM; exec sleep 60 </dev/null"#;
    let stage = Fixture::launch(script, vec![]);
    stage.is_forked();
    let marker = stage.directory.path().join("launcher.started");
    eventually_some(LIMIT, "the setup begins", || marker.exists().then_some(()));
    stage.containerizer.with(&"c".into(), |container, ctx| container.signal(Signal::SIGTERM, ctx));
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
    let (gate, closed) = std::sync::mpsc::channel();
    let stage = Fixture::launch("read plan; read go", vec![Arc::new(SlowRecovery(Mutex::new(closed)))]);
    stage.is_forked();
    assert!(matches!(stage.next_report(), ReportKind::Terminated(_)));

    // The container's actor reaps it.
    let pid = Command::new("sleep").arg("60").spawn().map(|child| child.id()).unwrap();
    let previous = ProcessTrees::new();
    previous.add(&"old".into(), pid);
    previous.leave(&"old".into());
    let pid_file = stage.directory.path().join("forked.pid");
    crate::tracker::orphans::checkpoint_pid(&pid_file, pid).unwrap();
    let config = ContainerConfig { id: "old".into(), forked_pid: Some(pid_file), ..stage.config.clone() };
    let containerizer = stage.containerizer.clone();
    stage.listener.call(move |_, ctx| {
        let report = ctx.defer(|listener: &mut Listener, it: Report, _| listener.news.push_back(it.kind));
        containerizer.recover(config, report);
        containerizer.with(&"old".into(), move |container, ctx| {
            container.signal(Signal::SIGTERM, ctx);
            drop(gate);
        });
    });
    stage.is_forked();
    assert_eq!(stage.until_ended().status, Some(Signal::SIGTERM as i32));
}
