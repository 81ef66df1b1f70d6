//! The executor: runs the host of one instance of an actor, and exits with it.

use std::time::Duration;

use libprocess::{FutureError, Node, Pid, Runtime, StopError, Upid, codec};
use mesos_api::error::with_causes;
use mesos_api::resources::Resources;
use mesos_api::try_eprintln;
use mesos_api::v1::{TaskId, TaskInfo, TaskState, TaskStatus};
use mesos_driver::{Executor, ExecutorCalls, ExecutorDriver, ExecutorEnvironment, Outcome, bind_node_with};
use serde::{Deserialize, Serialize};

use crate::host::{Ending, Exit, Host};
use crate::key::SharedKey;
use crate::types::{ActorTypes, symptom};

/// The argument that makes a program an executor. Child processes would inherit an environment variable.
pub(super) const ARGUMENT: &str = "--mesos-actor-executor";
/// How long a killed actor has to finish its messages and their work.
const GRACE_PERIOD: Duration = Duration::from_secs(3);
const HEALTH_INTERVAL: Duration = Duration::from_secs(2);
const LAST_UPDATE_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Serialize, Deserialize)]
pub(super) struct TaskData {
    pub(super) proxy: Upid,
    pub(super) key_pem: String,
}

/// Encodes the `data` field of a task or status update.
pub(super) fn encode(value: &impl Serialize) -> Option<Vec<u8>> {
    let mut data = Vec::new();
    codec::encode(value, &mut data).ok().map(|()| data)
}

impl ActorTypes {
    /// If an agent has started this process, runs its actor and exits. Otherwise returns `self`.
    ///
    /// Call it at the top of `main`, after setting up logging. Everything before the call also runs on the agents, without the
    /// program's arguments, environment and files.
    #[must_use]
    pub fn run_if_executor(self) -> ActorTypes {
        run_if_executor(&self);
        self
    }
}

/// See [`ActorTypes::run_if_executor`].
fn run_if_executor(types: &ActorTypes) {
    if std::env::args_os().nth(1).is_none_or(|argument| argument != ARGUMENT) {
        return;
    }
    let executor =
        ActorExecutor { types: types.clone(), instance: None, has_reported: false, is_shutting_down: false };
    let run = || ExecutorDriver::run_on_this_thread(executor, ExecutorEnvironment::from_env()?);
    // The calling thread may belong to `#[tokio::main]`, inside which no other runtime can start.
    match std::thread::spawn(run).join() {
        Ok(Ok(Outcome::Stopped)) => std::process::exit(0),
        Ok(Ok(Outcome::Aborted(why))) => {
            try_eprintln!("the executor has aborted: {}", why.unwrap_or_default())
        }
        Ok(Err(error)) => try_eprintln!("{}", with_causes(&error)),
        Err(_already_printed) => {}
    }
    std::process::exit(1);
}

struct ActorExecutor {
    types: ActorTypes,
    instance: Option<Instance>,
    /// Whether the terminal status update has been sent.
    has_reported: bool,
    is_shutting_down: bool,
}

struct Instance {
    task_id: TaskId,
    node: Node,
    host: Pid<Host>,
    actor_name: String,
    /// What was last reported about a stuck actor.
    symptom: Option<String>,
}

type Calls<'a> = ExecutorCalls<'a, ActorExecutor>;

impl Executor for ActorExecutor {
    const NEEDS_REGISTRATION_INFO: bool = false;

    fn launch_task(&mut self, calls: &mut Calls, task: TaskInfo) {
        match self.start_host(&task) {
            Ok((instance, exited)) => {
                self.report(task.task_id, TaskState::TaskRunning, None, encode(instance.host.upid()), calls);
                self.instance = Some(instance);
                calls.after(HEALTH_INTERVAL, Self::check_health);
                calls.then(exited, Self::host_exited);
            }
            Err(error) => {
                self.report(task.task_id, TaskState::TaskFailed, Some(with_causes(&*error)), None, calls)
            }
        }
    }

    fn kill_task(&mut self, calls: &mut Calls, _: &TaskId) {
        self.kill(calls);
    }

    fn update_acknowledged(&mut self, calls: &mut Calls, status: &TaskStatus) {
        if status.state().is_terminal() {
            calls.stop();
        }
    }

    fn shutdown(&mut self, calls: &mut Calls) {
        if self.instance.is_some() && !self.has_reported {
            self.is_shutting_down = true;
            calls.defer_stop_connected();
            self.kill(calls);
        }
    }
}

impl ActorExecutor {
    fn start_host(&self, task: &TaskInfo) -> Result<(Instance, Exit), Box<dyn std::error::Error>> {
        let TaskData { proxy, key_pem } = codec::decode("task data", task.data())?;
        let key = SharedKey::from_pem(key_pem)?;
        // These workers run the host and the actor's children. The driver keeps its own thread, so that it can always exit.
        let runtime = Runtime::new(Resources::from_checked(&task.resources).cpus().to_f64().ceil() as usize)?;
        // The agent's address is reachable in the cluster. There may be no route to the program's address.
        let agent = ExecutorEnvironment::from_env()?.agent;
        let node = bind_node_with(&agent.into(), key.node().runtime(runtime))?;
        let (host, exited) = Host::spawn(node.reference(), task.task_id.as_str(), self.types.clone(), proxy)?;
        Ok((
            Instance {
                task_id: task.task_id.clone(),
                node,
                host,
                actor_name: task.name.clone(),
                symptom: None,
            },
            exited,
        ))
    }

    /// Reports the task as unhealthy while its actor is stuck, which `mesos status` shows.
    fn check_health(&mut self, calls: &mut Calls) {
        let Some(instance) = &mut self.instance else { return };
        let current = instance.node.find(&instance.actor_name).as_ref().and_then(symptom);
        if current != instance.symptom && !self.has_reported {
            instance.symptom.clone_from(&current);
            // Only TASK_STAGING is refused.
            _ = calls.send_status_update(TaskStatus {
                task_id: instance.task_id.clone(),
                state: TaskState::TaskRunning.into(),
                healthy: Some(current.is_none()),
                message: current,
                ..Default::default()
            });
        }
        calls.after(HEALTH_INTERVAL, Self::check_health);
    }

    fn kill(&mut self, calls: &mut Calls) {
        let Some(Instance { task_id, node, host, .. }) = &self.instance else { return };
        node.stop(host, GRACE_PERIOD).on_complete(drop);
        let task_id = task_id.clone();
        calls.timeout(GRACE_PERIOD, |executor, calls| {
            executor.report(task_id, TaskState::TaskKilled, None, None, calls)
        });
    }

    fn host_exited(&mut self, exit: Result<Option<Ending>, FutureError>, calls: &mut Calls) {
        let Some(task_id) = self.instance.as_ref().map(|instance| instance.task_id.clone()) else { return };
        let Ok(Some(ending)) = exit else {
            return self.report(task_id, TaskState::TaskKilled, None, None, calls);
        };
        let ending = match ending {
            Err(StopError::Failed { process, reason }) => {
                Err(StopError::Failed { process, reason: reason.truncated() })
            }
            ending => ending.map(|reason| reason.truncated()),
        };
        let (state, message) = match &ending {
            Ok(reason) if reason.is_normal() => (TaskState::TaskFinished, format!("The actor {reason}")),
            Ok(reason) => (TaskState::TaskFailed, format!("The actor {reason}")),
            Err(error) => (TaskState::TaskFailed, format!("The actor did not stop cleanly: {error}")),
        };
        self.report(task_id, state, Some(message), encode(&ending), calls);
    }

    fn report(
        &mut self,
        task_id: TaskId,
        state: TaskState,
        message: Option<String>,
        data: Option<Vec<u8>>,
        calls: &mut Calls,
    ) {
        if self.has_reported {
            return;
        }
        self.has_reported = state.is_terminal();
        // Only TASK_STAGING is refused.
        _ = calls.send_status_update(TaskStatus {
            task_id,
            state: state.into(),
            message,
            data,
            ..Default::default()
        });
        // An agent that is gone, or is removing the framework, acknowledges nothing.
        if self.is_shutting_down {
            calls.after(LAST_UPDATE_TIMEOUT, |_, calls| calls.stop());
        }
    }
}
