//! A framework that launches the tasks of a test and records their status updates.

use std::sync::Arc;
use std::time::Duration;

use libprocess::Node;
use mesos_api::resources::Resources;
use mesos_api::v1::framework_info::{Capability, capability};
use mesos_api::v1::{
    CommandInfo, ContainerInfo, ExecutorInfo, FrameworkInfo, Offer, Resource, TaskGroupInfo, TaskInfo,
    TaskStatus, executor_info, offer, value,
};
use mesos_driver::{Scheduler, SchedulerCalls, SchedulerDriver, ids_of, refuse_for};
use parking_lot::Mutex;

use crate::{SOON, eventually, eventually_ok, processes_with};

/// Shared by the test and the scheduler.
#[derive(Default)]
struct Shared {
    to_launch: Vec<TaskInfo>,
    /// Tasks to launch as a task group.
    group: Vec<TaskInfo>,
    updates: Vec<TaskStatus>,
}

struct Launcher(Arc<Mutex<Shared>>);

impl Scheduler for Launcher {
    fn resource_offers(&mut self, calls: &mut SchedulerCalls<'_, Self>, offers: Vec<Offer>) {
        // An offer may hold only what one terminated task has freed, or lack the agent's revocable resources. The master
        // answers a task that does not fit with TASK_ERROR, so such a task waits for a later offer.
        let mut remaining = Resources::from_checked(offers.iter().flat_map(|it| &it.resources)).unallocated();
        let mut take = |needed: Resources| {
            let fits = remaining.contains(&needed);
            if fits {
                remaining -= &needed;
            }
            fits
        };
        let mut shared = self.0.lock();
        let of_executor = vec![scalar("cpus", 0.1), scalar("mem", 32.0), scalar("disk", 10.0)];
        let of_group = shared.group.iter().flat_map(|task| &task.resources).chain(&of_executor);
        let (mut group, mut tasks) = (Vec::new(), Vec::new());
        if !shared.group.is_empty() && take(Resources::from_checked(of_group)) {
            group = std::mem::take(&mut shared.group);
        } else {
            let queued = std::mem::take(&mut shared.to_launch).into_iter();
            (tasks, shared.to_launch) =
                queued.partition(|task| take(Resources::from_checked(&task.resources)));
        }
        drop(shared);
        for task in &mut tasks {
            task.agent_id = offers[0].agent_id.clone();
        }
        // Use a short offer filter, because tests launch tasks one after another.
        let filters = Some(refuse_for(Duration::from_millis(50)));
        if group.is_empty() {
            return calls.launch(ids_of(&offers), tasks, filters);
        }
        group.iter_mut().for_each(|task| task.agent_id = offers[0].agent_id.clone());
        let executor = ExecutorInfo {
            r#type: Some(executor_info::Type::Default as i32),
            executor_id: format!("executor of {}", group[0].name).into(),
            framework_id: calls.framework_id().cloned(),
            resources: of_executor,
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
        self.0.lock().updates.push(status);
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
pub fn task(id: &str, command: &str) -> TaskInfo {
    TaskInfo {
        name: id.into(),
        task_id: id.into(),
        resources: vec![scalar("cpus", 0.1), scalar("mem", 32.0)],
        command: Some(CommandInfo { value: Some(command.into()), ..Default::default() }),
        ..Default::default()
    }
}

/// A framework with its driver.
pub struct Framework {
    node: Node,
    driver: SchedulerDriver<Launcher>,
    shared: Arc<Mutex<Shared>>,
}

impl Framework {
    /// Starts a checkpointing, partition-aware framework.
    pub fn start(master_port: u16) -> Framework {
        Framework::with(master_port, &[])
    }

    /// Like `start`, with additional capabilities.
    pub fn with(master_port: u16, capabilities: &[capability::Type]) -> Framework {
        Framework::start_with(master_port, true, capabilities)
    }

    /// Starts a framework that neither checkpoints nor is partition-aware. Its tasks are lost when their
    /// agent disconnects.
    pub fn plain(master_port: u16) -> Framework {
        Framework::start_with(master_port, false, &[])
    }

    fn start_with(master_port: u16, modern: bool, capabilities: &[capability::Type]) -> Framework {
        let node = Node::builder().listen("127.0.0.1:0").start().expect("a node");
        let shared = Arc::<Mutex<Shared>>::default();
        let aware = modern.then_some(capability::Type::PartitionAware);
        let capabilities = aware.iter().chain(capabilities);
        let capabilities = capabilities.map(|it| Capability { r#type: Some(*it as i32) }).collect();
        let info = FrameworkInfo {
            user: crate::task_user().into(),
            name: "a test".into(),
            checkpoint: Some(modern),
            capabilities,
            ..Default::default()
        };
        let masters: mesos_detector::Masters = format!("127.0.0.1:{master_port}").parse().expect("a master");
        let driver = SchedulerDriver::start(&node, Launcher(shared.clone()), info, masters).expect("started");
        Framework { node, driver, shared }
    }

    /// Launches a task with a shell command.
    pub fn launch(&self, id: &str, command: &str) {
        self.launch_in(None, id, command);
    }

    /// Like `launch`, with a `ContainerInfo`.
    pub fn launch_in(&self, container: Option<ContainerInfo>, id: &str, command: &str) {
        self.launch_with(id, command, |task| task.container = container);
    }

    /// Like `launch`, but lets `change` modify the `TaskInfo` first.
    pub fn launch_with(&self, id: &str, command: &str, change: impl FnOnce(&mut TaskInfo)) {
        let mut task = task(id, command);
        change(&mut task);
        self.shared.lock().to_launch.push(task);
    }

    /// Launches a task group under the default executor.
    pub fn launch_group(&self, tasks: Vec<TaskInfo>) {
        self.shared.lock().group = tasks;
    }

    /// Asks the master to kill a task. Does not wait for the status update.
    pub fn kill(&self, id: &str) {
        let id = id.into();
        self.driver.with(|_, calls| calls.kill(id, None, None)).wait(SOON).expect("killed");
    }

    /// Returns a task's status updates so far, without duplicates.
    pub fn updates(&self, id: &str) -> Vec<TaskStatus> {
        let mut updates: Vec<TaskStatus> = self.shared.lock().updates.clone();
        updates.retain(|status| status.task_id.value == id);
        updates.dedup_by(|one, other| one.uuid.is_some() && one.uuid == other.uuid);
        updates
    }

    /// Returns a task's states so far, without duplicate updates.
    pub fn states(&self, id: &str) -> Vec<String> {
        self.updates(id).iter().map(|status| status.state().as_str_name().to_owned()).collect()
    }

    /// Waits until a task reaches a state, and returns the update.
    #[track_caller]
    pub fn until(&self, id: &str, state: &str) -> TaskStatus {
        self.until_it(id, &format!("is {state}"), |status| status.state().as_str_name() == state)
    }

    /// Waits for a status update of the task that satisfies `is_it`.
    #[track_caller]
    pub fn until_it(&self, id: &str, what: &str, is_it: impl Fn(&TaskStatus) -> bool) -> TaskStatus {
        eventually_ok(SOON, &format!("{id} {what}"), || {
            let found =
                self.shared.lock().updates.iter().find(|it| it.task_id.value == id && is_it(it)).cloned();
            found.ok_or_else(|| format!("its states were {:?}", self.states(id)))
        })
    }
}

impl Drop for Framework {
    fn drop(&mut self) {
        let id = self.driver.with(|_, calls| calls.framework_id().cloned()).wait(SOON).ok().flatten();
        self.driver.stop(false);
        let _ = self.driver.join_timeout(SOON);
        // Otherwise a test could kill the agent first, leaving the executors waiting for its recovery.
        if let (Some(id), false) = (id, std::thread::panicking()) {
            eventually(SOON, "its executors end", || processes_with(&id.value).is_empty());
        }
        let _ = self.node.shutdown().wait(SOON);
    }
}

/// Subscribes a framework over HTTP that never responds to an offer. Dropping the returned stream disconnects it.
#[must_use]
pub fn mute_framework(port: u16, name: &str) -> mesos_client::Body {
    let call = serde_json::json!({ "type": "SUBSCRIBE", "subscribe": { "framework_info": { "user": "root", "name": name } } });
    let master = std::net::SocketAddr::from(([127, 0, 0, 1], port)).into();
    let mut connection = mesos_client::HttpClient::new().connect(&master, SOON).expect("the master listens");
    let headers = [("Content-Type", "application/json")];
    let response = connection.request("POST", "/api/v1/scheduler", &headers, call.to_string().as_bytes());
    let response = response.expect("the master responds");
    assert_eq!(response.status, 200);
    response.body
}
