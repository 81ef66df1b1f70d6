//! The scheduler: launches a task for each request, and turns its status updates into events for the actor's proxy.

use std::collections::BTreeMap;
use std::time::Duration;

use libprocess::{ExitReason, Future, Promise, Time, codec};
use mesos_api::inspection::{InspectTask, Inspection};
use mesos_api::resources::Resources;
use mesos_api::v1::{
    CommandInfo, ContainerInfo, Environment, ExecutorInfo, FrameworkId, Image, MasterInfo, Offer, TaskInfo,
    TaskState, TaskStatus, container_info, environment, image, task_status,
};
use mesos_driver::run::ExecutorCommand;
use mesos_driver::{OfferRemainder, ReconciliationSchedule, Scheduler, SchedulerCalls, refuse_for};

use super::executor::{ARGUMENT, TaskData, encode};
use crate::error::ConnectError;
use crate::launcher::{InstanceEvent, LaunchRequest, Placement};
use crate::spec::{Fields, TaskSpec};

/// How long declined resources are withheld, and how long a request waits for an agent that it does not avoid.
const OFFER_FILTER: Duration = Duration::from_secs(1);
const WARN_IF_PENDING_FOR: Duration = Duration::from_secs(5);

type Calls<'a> = SchedulerCalls<'a, ActorScheduler>;

struct Launched {
    request: LaunchRequest,
    placement: Placement,
    fields: Fields,
}

pub(super) struct ActorScheduler {
    command: ExecutorCommand,
    key_pem: String,
    /// The requests without a task, oldest first, with their times of arrival.
    pending: Vec<(LaunchRequest, Time)>,
    launched: BTreeMap<String, Launched>,
    registered: Option<Promise<Result<(), ConnectError>>>,
    pub(super) why_no_master: Option<String>,
    /// Why the driver has aborted.
    error: Option<String>,
}

impl Scheduler for ActorScheduler {
    const RECONCILIATION: Option<ReconciliationSchedule> =
        Some(ReconciliationSchedule::every(Duration::from_secs(10)));

    fn registered(&mut self, _: &mut Calls, _: &FrameworkId, _: &MasterInfo) {
        if let Some(registered) = self.registered.take() {
            registered.set(Ok(()));
        }
    }

    fn no_master(&mut self, _: &mut Calls, why: &str, _: Duration) {
        self.why_no_master = Some(why.to_owned());
    }

    /// Implicit reconciliation also finds replaced instances whose agent has returned.
    fn reconcile(&mut self, calls: &mut Calls) {
        let ids = |Launched { placement: it, .. }: &Launched| {
            (it.task_id.as_str().into(), Some(it.agent_id.as_str().into()))
        };
        calls.reconcile_all(self.launched.values().map(ids).collect());
    }

    /// Spreads the actors: each request takes the offer with the most free CPUs.
    fn resource_offers(&mut self, calls: &mut Calls, offers: Vec<Offer>) {
        let mut offers: Vec<_> =
            offers.into_iter().map(|offer| (OfferRemainder::new(&offer), offer, Vec::new())).collect();
        for (request, since) in std::mem::take(&mut self.pending) {
            let is_avoided = |offer: &Offer| request.avoided.contains(offer.agent_id.as_str());
            let takes_any = calls.now().saturating_since(since) >= OFFER_FILTER;
            offers.sort_by_cached_key(|(free, offer, _)| {
                (is_avoided(offer), std::cmp::Reverse(free.resources().cpus()))
            });
            let running = self.launched.values().map(|it| (&it.request.spec, &it.fields));
            let is_usable = |offer: &Offer| {
                (takes_any || !is_avoided(offer)) && request.spec.allows(offer, running.clone())
            };
            let mut usable = offers.iter_mut().filter(|(_, offer, _)| is_usable(offer));
            match usable
                .find_map(|(free, offer, tasks)| Some((free.take(&request.spec.resources)?, offer, tasks)))
            {
                Some((resources, offer, tasks)) => tasks.push(self.add_task(request, offer, &resources)),
                None => self.pending.push((request, since)),
            }
        }
        calls.set_wants_offers(!self.pending.is_empty());
        for (_, offer, tasks) in offers {
            calls.launch(vec![offer.id], tasks, Some(refuse_for(OFFER_FILTER)));
        }
    }

    fn status_update(&mut self, calls: &mut Calls, status: TaskStatus) {
        let Some(Launched { request, placement, .. }) = self.launched.get(status.task_id.as_str()) else {
            if matches!(
                status.state(),
                TaskState::TaskStaging | TaskState::TaskStarting | TaskState::TaskRunning
            ) {
                calls.kill(status.task_id, status.agent_id, None);
            }
            return;
        };
        if let Some(event) = event_for(&status, placement) {
            request.events.call(event);
        }
        if status.state().is_terminal() {
            self.launched.remove(status.task_id.as_str());
        }
    }

    fn inspect_task(&mut self, InspectTask { task_id, path }: InspectTask) -> Future<Inspection> {
        let (promise, inspection) = Promise::new();
        match self.launched.get(&task_id) {
            Some(launched) => _ = launched.request.events.call(InstanceEvent::Inspect(path, promise)),
            None => promise.set(Inspection::Failed("this instance has been replaced".to_owned())),
        }
        inspection
    }

    fn error(&mut self, calls: &mut Calls, message: &str) {
        // A framework that is merely aborted would keep its tasks.
        calls.stop(false);
        self.error = Some(message.to_owned());
        if let Some(registered) = self.registered.take() {
            registered.set(Err(ConnectError::Refused(message.to_owned())));
        }
        for request in self.pending.iter().map(|it| &it.0).chain(self.launched.values().map(|it| &it.request))
        {
            request.events.call(InstanceEvent::FrameworkRemoved(message.to_owned()));
        }
    }
}

impl ActorScheduler {
    pub(super) fn new(
        command: ExecutorCommand,
        key_pem: String,
        registered: Promise<Result<(), ConnectError>>,
    ) -> Self {
        let (pending, launched, registered) = (Vec::new(), BTreeMap::new(), Some(registered));
        ActorScheduler { command, key_pem, pending, launched, registered, why_no_master: None, error: None }
    }

    pub(super) fn launch(&mut self, request: LaunchRequest, calls: &mut Calls) {
        if let Some(error) = &self.error {
            request.events.call(InstanceEvent::FrameworkRemoved(error.clone()));
            return;
        }
        let task_id = request.task_id.clone();
        self.pending.push((request, calls.now()));
        calls.revive(Vec::new());
        calls.after(WARN_IF_PENDING_FOR, move |scheduler, _| {
            if let Some((request, _)) = scheduler.pending.iter().find(|(it, _)| it.task_id == task_id) {
                let (actor, resources) = (request.proxy.id(), &request.spec.resources);
                let constraints = Vec::from_iter(request.spec.constraints.iter().map(ToString::to_string));
                let hint = format!("`mesos why '{resources}'` shows the agents that have room");
                tracing::warn!(
                    actor,
                    ?constraints,
                    "an actor is waiting for an agent that has room and fits its constraints; {hint}"
                );
            }
        });
    }

    /// If the kill is lost, reconciliation finds the task, and kills it again.
    pub(super) fn kill(&mut self, task_id: &str, calls: &mut Calls) {
        self.pending.retain(|(request, _)| request.task_id != task_id);
        if let Some(Launched { placement, .. }) = self.launched.remove(task_id) {
            calls.kill(task_id.into(), Some(placement.agent_id.into()), None);
        }
    }

    fn add_task(&mut self, request: LaunchRequest, offer: &Offer, resources: &Resources) -> TaskInfo {
        let (task_id, name) = (request.task_id.clone(), request.proxy.id().to_owned());
        let executor = ExecutorInfo {
            executor_id: task_id.as_str().into(),
            name: Some(name.clone()),
            command: Some(command(&self.command, &request.spec)),
            container: request.spec.image.clone().map(container),
            ..Default::default()
        };
        let task = TaskInfo {
            name,
            task_id: task_id.as_str().into(),
            agent_id: offer.agent_id.clone(),
            resources: resources.to_messages(),
            executor: Some(executor),
            data: encode(&TaskData { proxy: request.proxy.clone(), key_pem: self.key_pem.clone() }),
            ..Default::default()
        };
        let (agent_id, hostname) = (offer.agent_id.to_string(), offer.hostname.clone());
        let (fields, placement) =
            (request.spec.fields(offer), Placement { task_id: task_id.clone(), agent_id, hostname });
        self.launched.insert(task_id, Launched { request, placement, fields });
        task
    }
}

fn command(executor: &ExecutorCommand, spec: &TaskSpec) -> CommandInfo {
    let command = CommandInfo { environment: Some(environment(spec)), ..executor.to_command_info() };
    if spec.image.is_none() {
        return command;
    }
    // The program's path is relative to the sandbox, and an image has its own working directory.
    let script = format!(r#"exec "$MESOS_SANDBOX"/'{}' {ARGUMENT}"#, command.value().replace('\'', r"'\''"));
    CommandInfo { shell: Some(true), value: Some(script), arguments: Vec::new(), ..command }
}

fn environment(spec: &TaskSpec) -> Environment {
    let variable = |(name, value): (&String, &String)| environment::Variable {
        name: name.clone(),
        value: Some(value.clone()),
        ..Default::default()
    };
    Environment { variables: spec.environment.iter().map(variable).collect() }
}

fn container(image: String) -> ContainerInfo {
    let docker = Some(image::Docker { name: image, ..Default::default() });
    let image = Some(Image { r#type: image::Type::Docker.into(), docker, ..Default::default() });
    let mesos = Some(container_info::MesosInfo { image });
    ContainerInfo { r#type: container_info::Type::Mesos.into(), mesos, ..Default::default() }
}

/// Only the executor's own updates have data. An answer to a reconciliation has none.
fn event_for(status: &TaskStatus, placement: &Placement) -> Option<InstanceEvent> {
    // Memory statistics follow the first line after an OOM kill.
    let why = status.message().lines().next().unwrap_or(status.state().as_str_name());
    let crashed =
        || InstanceEvent::Crashed(placement.clone(), format!("{why}; see `mesos why {}`", status.task_id));
    Some(match (status.state(), codec::decode("ending", status.data())) {
        (TaskState::TaskStaging | TaskState::TaskStarting | TaskState::TaskKilling, _) => return None,
        (TaskState::TaskRunning, _) => {
            InstanceEvent::HostStarted(codec::decode("host", status.data()).ok()?, placement.clone())
        }
        (TaskState::TaskFinished | TaskState::TaskFailed, Ok(ending)) => InstanceEvent::Exited(ending),
        (TaskState::TaskFinished, _) => InstanceEvent::Exited(Ok(ExitReason::Finished)),
        (TaskState::TaskFailed | TaskState::TaskError, _) => crashed(),
        // The agent has refused the task, for example because its user does not exist there.
        (TaskState::TaskDropped, _) if status.source() == task_status::Source::Agent => crashed(),
        (TaskState::TaskKilled, _) => InstanceEvent::Lost("its task was killed".to_owned()),
        _ => InstanceEvent::Lost(why.to_owned()),
    })
}
