//! A framework that launches the tasks of a test and records their status updates.
#![allow(dead_code, reason = "each test file uses its part")]

use std::sync::Arc;
use std::time::Duration;

use api::resources::Resources;
use api::v1::framework_info::{Capability, capability};
use api::v1::{
    CommandInfo, ContainerInfo, ExecutorInfo, FrameworkInfo, Offer, Resource, TaskGroupInfo, TaskInfo,
    TaskStatus, executor_info, offer, value,
};
use frameworks::driver::{Scheduler, SchedulerCalls, SchedulerDriver, ids_of, refuse_for};
use libprocess::Node;
use parking_lot::Mutex;

use super::support::{SOON, eventually, processes_with};

/// Shared by the test and the scheduler.
#[derive(Default)]
struct Shared {
    to_launch: Vec<TaskInfo>,
    /// To launch together.
    group: Vec<TaskInfo>,
    heard: Vec<TaskStatus>,
}

struct Launcher(Arc<Mutex<Shared>>);

impl Scheduler for Launcher {
    fn resource_offers(&mut self, calls: &mut SchedulerCalls<'_, Self>, offers: Vec<Offer>) {
        // An agent offers revocable resources later than its own.
        let offered = Resources::from_checked(offers.iter().flat_map(|it| &it.resources)).unallocated();
        let is_offered =
            |task: &TaskInfo| offered.contains(&Resources::from_checked(&task.resources).revocable());
        let mut shared = self.0.lock();
        let (mut tasks, later): (Vec<_>, _) = shared.to_launch.drain(..).partition(is_offered);
        shared.to_launch = later;
        drop(shared);
        for task in &mut tasks {
            task.agent_id = offers[0].agent_id.clone();
        }
        // A short filter: tests launch one task after the other.
        let filters = Some(refuse_for(Duration::from_millis(50)));
        let mut group = std::mem::take(&mut self.0.lock().group);
        if group.is_empty() {
            return calls.launch(ids_of(&offers), tasks, filters);
        }
        group.iter_mut().for_each(|task| task.agent_id = offers[0].agent_id.clone());
        let executor = ExecutorInfo {
            r#type: Some(executor_info::Type::Default as i32),
            executor_id: format!("executor of {}", group[0].name).into(),
            framework_id: calls.framework_id().cloned(),
            resources: vec![scalar("cpus", 0.1), scalar("mem", 32.0), scalar("disk", 10.0)],
            ..Default::default()
        };
        let launch = offer::Operation {
            r#type: Some(offer::operation::Type::LaunchGroup as i32),
            launch_group: Some(offer::operation::LaunchGroup {
                executor,
                task_group: TaskGroupInfo { tasks: group },
            }),
            ..Default::default()
        };
        calls.accept(ids_of(&offers), vec![launch], filters);
    }

    fn status_update(&mut self, _calls: &mut SchedulerCalls<'_, Self>, status: TaskStatus) {
        self.0.lock().heard.push(status);
    }
}

fn scalar(name: &str, amount: f64) -> Resource {
    Resource {
        name: name.into(),
        r#type: value::Type::Scalar as i32,
        scalar: Some(value::Scalar { value: amount }),
        ..Default::default()
    }
}

/// A small task with a shell command.
pub(crate) fn task(id: &str, command: &str) -> TaskInfo {
    TaskInfo {
        name: id.into(),
        task_id: id.into(),
        resources: vec![scalar("cpus", 0.1), scalar("mem", 32.0)],
        command: Some(CommandInfo { value: Some(command.into()), ..Default::default() }),
        ..Default::default()
    }
}

/// A framework with its driver.
pub(crate) struct Framework {
    node: Node,
    driver: SchedulerDriver<Launcher>,
    shared: Arc<Mutex<Shared>>,
}

impl Framework {
    /// A framework that checkpoints and is aware of partitions.
    pub(crate) fn start(master_port: u16) -> Framework {
        Framework::with(master_port, &[])
    }

    /// The same with more capabilities.
    pub(crate) fn with(master_port: u16, capabilities: &[capability::Type]) -> Framework {
        Framework::start_with(master_port, true, capabilities)
    }

    /// A framework without both: its tasks are lost when their agent is disconnected.
    pub(crate) fn plain(master_port: u16) -> Framework {
        Framework::start_with(master_port, false, &[])
    }

    fn start_with(master_port: u16, modern: bool, capabilities: &[capability::Type]) -> Framework {
        let node = Node::builder().listen("127.0.0.1:0").start().expect("a node");
        let shared = Arc::<Mutex<Shared>>::default();
        let aware = modern.then_some(capability::Type::PartitionAware);
        let capabilities = aware.iter().chain(capabilities);
        let capabilities = capabilities.map(|it| Capability { r#type: Some(*it as i32) }).collect();
        let info = FrameworkInfo {
            user: "root".into(),
            name: "a test".into(),
            checkpoint: Some(modern),
            capabilities,
            ..Default::default()
        };
        let masters: detector::Masters = format!("127.0.0.1:{master_port}").parse().expect("a master");
        let driver = SchedulerDriver::start(&node, Launcher(shared.clone()), info, masters).expect("started");
        Framework { node, driver, shared }
    }

    /// Launches a task with a shell command.
    pub(crate) fn launch(&self, id: &str, command: &str) {
        self.launch_in(None, id, command);
    }

    /// The same in a container with special wishes.
    pub(crate) fn launch_in(&self, container: Option<ContainerInfo>, id: &str, command: &str) {
        self.launch_with(id, command, |task| task.container = container);
    }

    /// The same, with a change of its description.
    pub(crate) fn launch_with(&self, id: &str, command: &str, change: impl FnOnce(&mut TaskInfo)) {
        let mut task = task(id, command);
        change(&mut task);
        self.shared.lock().to_launch.push(task);
    }

    /// Launches tasks together, under the default executor.
    pub(crate) fn launch_group(&self, tasks: Vec<TaskInfo>) {
        self.shared.lock().group = tasks;
    }

    pub(crate) fn kill(&self, id: &str) {
        let id = id.into();
        self.driver.with(|_, calls| calls.kill(id, None, None)).wait(SOON).expect("killed");
    }

    /// All states of a task until now, without repeated updates.
    pub(crate) fn heard(&self, id: &str) -> Vec<String> {
        let mut heard: Vec<TaskStatus> = self.shared.lock().heard.clone();
        heard.retain(|status| status.task_id.value == id);
        heard.dedup_by(|one, other| one.uuid.is_some() && one.uuid == other.uuid);
        heard.iter().map(|status| status.state().as_str_name().to_owned()).collect()
    }

    /// Waits until a task reaches a state, and returns the update.
    #[track_caller]
    pub(crate) fn until(&self, id: &str, state: &str) -> TaskStatus {
        self.until_it(id, &format!("is {state}"), |status| status.state().as_str_name() == state)
    }

    /// Waits for an update of a task that is as the test wants it.
    #[track_caller]
    pub(crate) fn until_it(&self, id: &str, what: &str, is_it: impl Fn(&TaskStatus) -> bool) -> TaskStatus {
        let mut found = None;
        eventually(SOON, &format!("{id} {what}"), || {
            let shared = self.shared.lock();
            found = shared.heard.iter().find(|it| it.task_id.value == id && is_it(it)).cloned();
            found.is_some()
        });
        found.expect("found")
    }
}

impl Drop for Framework {
    fn drop(&mut self) {
        let id = self.driver.with(|_, calls| calls.framework_id().cloned()).wait(SOON).ok().flatten();
        self.driver.stop(false);
        let _ = self.driver.join_for(SOON);
        // Otherwise a test could kill the agent first, and the executors would wait for the next one.
        if let (Some(id), false) = (id, std::thread::panicking()) {
            eventually(SOON, "its executors end", || processes_with(&id.value).is_empty());
        }
        let _ = self.node.shutdown().wait(SOON);
    }
}
