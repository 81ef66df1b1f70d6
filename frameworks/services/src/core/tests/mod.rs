//! An in-memory cluster: agents that run whatever they are given, and a scheduler that may crash at any time.

mod addresses;
mod capacity;
mod checks;
mod clock;
mod histories;
mod lifecycle;
mod named_volumes;
mod placement;
mod problems;
mod process;
mod releases;
mod replacement;
mod restore;
mod rollout;
mod schedule;
mod stack_histories;
mod stacks;
mod volume_copies;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::process_options::ResolvedImage;
use mesos_api::release::{Progress, ReleaseRequest, ReleaseStatus};
use mesos_api::resources::Resources;
use mesos_api::v1::offer::Operation;
use mesos_api::v1::{Offer, Resource, TaskInfo, TaskState, TaskStatus};
use mesos_services_api::marathon;
use serde_json::{Value, json};
use uuid::Uuid;

use super::*;
use crate::scheduler::api::marathon::Groups;
use crate::spec::ServiceSpec;
use crate::stacks::Cause;

pub(crate) fn offer(host: &str, attributes: &str, resources: &str) -> Offer {
    Offer {
        id: "o".into(),
        framework_id: "f".into(),
        agent_id: host.into(),
        hostname: host.to_owned(),
        attributes: mesos_api::attributes::parse(attributes).unwrap(),
        resources: Resources::parse(resources, "*").unwrap().to_messages(),
        ..Offer::default()
    }
}

pub(crate) fn instance(id: &str) -> Instance {
    Instance {
        id: id.into(),
        launches: 1,
        agent_id: "agent".into(),
        host: "h".to_owned(),
        role: "*".to_owned(),
        task: Some(Task::new(Vec::new(), false, Timestamp(0))),
        ..Instance::default()
    }
}

pub(super) fn id(text: &str) -> PathId {
    PathId::resolve(text, &PathId::root()).unwrap()
}

fn specs(definitions: Value) -> BTreeMap<PathId, Option<ServiceSpec>> {
    let Value::Array(definitions) = definitions else { panic!("a list") };
    let read = |definition| {
        let Value::Object(object) = definition else { panic!("an object") };
        let (id, app) = marathon::read(object).unwrap();
        (id, Some(app))
    };
    definitions.into_iter().map(read).collect()
}

fn command_of(task: &TaskInfo) -> &str {
    task.command.as_ref().unwrap().value()
}

impl Services {
    /// Responds to a single offer without waiting for other agents.
    pub(crate) fn offer(
        &mut self,
        offer: &Offer,
        now: Timestamp,
        uuid: impl FnMut() -> Uuid,
    ) -> Vec<Operation> {
        self.all.values_mut().for_each(|it| it.search = None);
        self.offers(std::slice::from_ref(offer), now, uuid).remove(0)
    }
}

/// A task on an agent.
struct Running {
    agent: String,
    info: TaskInfo,
    state: TaskState,
    is_withdrawn: bool,
    is_killed: bool,
}

/// A cluster with unlimited resources.
struct ServicesFixture {
    services: Services,
    groups: Groups,
    transitions: Vec<Transition>,
    /// The persisted entries.
    stored: BTreeMap<String, String>,
    now: Timestamp,
    n_ids: u128,
    agents: BTreeMap<String, Vec<Resource>>,
    unreachable_agents: BTreeSet<String>,
    tasks: BTreeMap<String, Running>,
    /// Every task that has been launched, in order.
    launched: Vec<TaskInfo>,
    /// What the registry resolves any tag to. `None` while it is down.
    digest: Option<u8>,
    /// The `VOLUME`s of every image.
    image_volumes: BTreeSet<String>,
    /// The minimum number of healthy instances that every withdrawal or kill must leave.
    keep: usize,
}

impl ServicesFixture {
    fn new(agents: &[&str]) -> ServicesFixture {
        let resources = || offer("h", "", "cpus:100;mem:100000;disk:100000;ports:[1-60000]").resources;
        ServicesFixture {
            services: Services::default(),
            groups: Groups::default(),
            transitions: Vec::new(),
            stored: BTreeMap::new(),
            now: Timestamp(1),
            n_ids: 0,
            agents: agents.iter().map(|name| ((*name).to_owned(), resources())).collect(),
            unreachable_agents: BTreeSet::new(),
            tasks: BTreeMap::new(),
            launched: Vec::new(),
            digest: Some(0),
            image_volumes: BTreeSet::new(),
            keep: 0,
        }
    }

    fn uuid(&mut self) -> Uuid {
        self.n_ids += 1;
        Uuid::from_u128(self.n_ids)
    }

    fn request(&mut self, mut request: Request) -> Result<Timestamp, ChangeError> {
        self.groups.pass_down(&self.services, &mut request, &Default::default())?;
        let id = self.uuid().to_string();
        let version = self.services.update(&request, &id, self.now);
        self.act();
        version
    }

    /// Updates services. Each new one is a stack of its own.
    fn update(&mut self, definitions: Value) -> Result<Timestamp, ChangeError> {
        self.request(Request { services: specs(definitions), ..Request::default() })
    }

    /// Deploys the stack `/s`.
    fn deploy(&mut self, definitions: Value, prunes: bool) -> Result<Timestamp, ChangeError> {
        let mut services = specs(definitions);
        let existing = self.services.stacks.get(&id("/s")).filter(|_| prunes);
        for service in existing.into_iter().flat_map(|it| it.latest().services.keys()) {
            services.entry(service.clone()).or_insert(None);
        }
        let (cause, refresh, new_stacks) = (Cause::Deploy, Refresh::ByPolicy, [id("/s")].into());
        self.request(Request { services, new_stacks, cause, prunes, refresh, ..Request::default() })
    }

    /// Makes a request about one service that keeps its spec, except for what `edit` changes.
    fn change(&mut self, service: &str, cause: Cause, edit: impl Fn(&mut ServiceSpec)) -> Option<Timestamp> {
        let mut app = ServiceSpec::clone(&self.services.spec(&id(service))?.written);
        edit(&mut app);
        let services = [(id(service), Some(app))].into();
        self.request(Request { services, cause, ..Request::default() }).ok()
    }

    /// Runs the agent `a` second by second. The first word of a command says what its task does: `crash` and `finish` exit
    /// after a second, `slow` finishes at the next full 20 s, `hang` never starts, and anything else keeps running.
    fn run(&mut self, secs: u64) {
        for _ in 0..secs {
            self.now = self.now.after_secs(1);
            self.services.tick(self.now);
            self.act();
            let operations = self.answer("a");
            self.act();
            self.apply_operations("a", operations);
            let pulls: Vec<_> = self.tasks.keys().filter(|it| it.contains(".pull-")).cloned().collect();
            pulls.iter().for_each(|task| self.finish_pull(task));
            let next = |task: &Running| match (command_of(&task.info).split(' ').next()?, task.state) {
                _ if task.is_killed => Some(TaskState::TaskKilled),
                ("hang", _) => None,
                (_, TaskState::TaskStaging) => Some(TaskState::TaskRunning),
                ("slow", _) if (self.now.0 / 1000).is_multiple_of(20) => Some(TaskState::TaskFinished),
                ("finish", _) => Some(TaskState::TaskFinished),
                (word, _) => (word == "crash").then_some(TaskState::TaskFailed),
            };
            let updates: Vec<_> =
                self.tasks.iter().filter_map(|(id, it)| Some((id.clone(), next(it)?))).collect();
            updates.into_iter().for_each(|(task, state)| self.send_status(&task, state));
        }
    }

    fn finish_pull(&mut self, task_id: &str) {
        self.tasks.remove(task_id);
        let (state, message) = match self.digest {
            Some(n) => {
                let volumes = self.image_volumes.clone();
                let image =
                    ResolvedImage { digest: format!("sha256:{n:064}"), volumes, ..ResolvedImage::default() };
                (TaskState::TaskFinished, json!(image).to_string())
            }
            None => (TaskState::TaskFailed, "the registry is down".to_owned()),
        };
        let status = TaskStatus {
            task_id: task_id.into(),
            state: state as i32,
            message: Some(message),
            ..TaskStatus::default()
        };
        self.services.status(&status, self.now);
        self.act();
    }

    fn task_ids(&self) -> Vec<String> {
        self.tasks.keys().cloned().collect()
    }

    fn remove(&mut self, service: &str) {
        let services = [(id(service), None)].into();
        self.request(Request { services, ..Request::default() }).unwrap();
    }

    /// Persists the changes, then runs their side effects.
    fn act(&mut self) {
        let transitions = self.services.take_transitions();
        self.groups.follow(&transitions);
        self.transitions.extend(transitions);
        for (key, value) in self.services.take_dirty() {
            match value {
                Some(value) => _ = self.stored.insert(key, value),
                None => _ = self.stored.remove(&key),
            }
        }
        let is_withdrawn =
            |task: &&String| self.services.instance(task).is_some_and(|(_, it)| it.is_withdrawn());
        for task in self.tasks.keys().filter(is_withdrawn).cloned().collect::<Vec<_>>() {
            self.withdraw(&task);
        }
        for effect in self.services.take_effects() {
            if let Effect::Kill { task_id, .. } = effect {
                self.receive_kill(&task_id);
            }
        }
    }

    fn receive_kill(&mut self, task_id: &str) {
        self.withdraw(task_id);
        if let Some(task) = self.tasks.get_mut(task_id) {
            task.is_killed = true;
        }
    }

    fn withdraw(&mut self, task_id: &str) {
        let was_serving = self.is_serving(task_id);
        let Some(task) = self.tasks.get_mut(task_id).filter(|task| !task.is_withdrawn) else { return };
        task.is_withdrawn = true;
        let left = self.tasks.keys().filter(|task| self.is_serving(task)).count();
        assert!(
            !was_serving || left >= self.keep,
            "after the end of {task_id} only {left} of {} serve",
            self.keep
        );
    }

    /// Returns whether a task is the current task of an instance.
    fn is_known(&self, task_id: &str) -> bool {
        self.services.tasks().any(|(task, _)| task == task_id)
    }

    /// Returns whether a task is running, reachable and known to the scheduler.
    fn is_serving(&self, task_id: &str) -> bool {
        let task = self.tasks.get(task_id).filter(|task| self.is_known(task_id) && !task.is_withdrawn);
        task.is_some_and(|task| {
            task.state == TaskState::TaskRunning && !self.unreachable_agents.contains(&task.agent)
        })
    }

    fn send_status(&mut self, task_id: &str, state: TaskState) {
        let agent = self.tasks.get(task_id).map(|task| task.agent.as_str().into());
        match self.tasks.get_mut(task_id) {
            Some(task) if !state.is_terminal() && state != TaskState::TaskUnreachable => task.state = state,
            Some(_) if state.is_terminal() => _ = self.tasks.remove(task_id),
            _ => {}
        }
        let status = TaskStatus {
            task_id: task_id.into(),
            state: state as i32,
            agent_id: agent,
            ..TaskStatus::default()
        };
        self.services.status(&status, self.now);
        self.act();
    }

    /// Applies operations on an agent: launches tasks, and makes reservations and volumes.
    fn apply_operations(&mut self, agent: &str, operations: Vec<Operation>) -> Vec<String> {
        let mut launched = Vec::new();
        for operation in operations {
            let tasks = operation.launch.clone().map(|it| it.task_infos);
            let Some(tasks) = tasks else {
                let mut all = Resources::from_checked(&self.agents[agent]);
                let conversion = mesos_api::resources::Conversion::of(&operation).unwrap().unallocated();
                conversion.apply(&mut all).expect("the agent has what is converted");
                self.agents.insert(agent.to_owned(), all.to_messages());
                continue;
            };
            for info in tasks {
                let id = info.task_id.to_string();
                launched.push(id.clone());
                self.launched.push(info.clone());
                let state = TaskState::TaskStaging;
                self.tasks.insert(
                    id,
                    Running { agent: agent.to_owned(), info, state, is_withdrawn: false, is_killed: false },
                );
            }
        }
        launched
    }

    /// Returns the scheduler's operations for an offer from `agent`.
    fn answer(&mut self, agent: &str) -> Vec<Operation> {
        let mut offered = offer(agent, "", "");
        offered.resources.clone_from(&self.agents[agent]);
        let mut n_ids = self.n_ids;
        let operations = self.services.offer(&offered, self.now, || {
            n_ids += 1;
            Uuid::from_u128(n_ids)
        });
        self.n_ids = n_ids;
        operations
    }

    /// Releases the unneeded reservations on the agents that are reachable, as the master would.
    fn release(&mut self) {
        let request =
            ReleaseRequest { reservations: self.services.releases.reservations(), ..Default::default() };
        let mut status = ReleaseStatus::default();
        let reachable = self.agents.keys().filter(|it| !self.unreachable_agents.contains(*it));
        for agent in reachable.cloned().collect::<Vec<_>>() {
            while let Some((owner, operation)) =
                request.operations(&Resources::from_checked(&self.agents[&agent])).pop()
            {
                self.apply_operations(&agent, vec![operation]);
                status.0.insert(owner, Progress::Released);
            }
            let here = request.reservations.iter().filter(|(_, it)| it.agent_id == agent);
            status.0.extend(here.map(|(owner, _)| (owner.clone(), Progress::Released)));
        }
        self.services.releases.update(&status, self.now);
        self.act();
    }

    /// Advances the clock past every timeout but the deadlines of upgrades, and makes an offer from every agent.
    fn offer(&mut self) -> Vec<String> {
        self.now = self.now.after_secs(400);
        self.services.postpone_deadlines(self.now);
        self.services.tick(self.now);
        self.act();
        self.release();
        let mut launched = Vec::new();
        for agent in self
            .agents
            .keys()
            .filter(|agent| !self.unreachable_agents.contains(*agent))
            .cloned()
            .collect::<Vec<_>>()
        {
            let operations = self.answer(&agent);
            self.act();
            launched.extend(self.apply_operations(&agent, operations));
        }
        launched
    }

    fn killed(&self) -> Vec<String> {
        let killed = self
            .tasks
            .iter()
            .filter(|(_, task)| task.is_killed && !self.unreachable_agents.contains(&task.agent));
        killed.map(|(id, _)| id.clone()).collect()
    }

    /// Runs without failures until the cluster is stable.
    fn settle(&mut self) {
        for _ in 0..200 {
            let launched = self.offer();
            let killed = self.killed();
            if launched.is_empty()
                && killed.is_empty()
                && self.services.all.values().all(|it| it.next_transition().is_none())
            {
                return;
            }
            for task in launched {
                self.send_status(&task, TaskState::TaskRunning);
            }
            for task in killed {
                self.send_status(&task, TaskState::TaskKilled);
            }
        }
        panic!("it does not end: {:?}", self.services.unfinished);
    }

    /// Crashes the scheduler, restarts it from the persisted entries, and reconciles all tasks.
    fn restart(&mut self) {
        self.services = Services::load(self.stored.clone()).unwrap();
        self.services.resume(self.now);
        self.act();
        for (task, state) in self.tasks.iter().map(|(id, it)| (id.clone(), it.state)).collect::<Vec<_>>() {
            let is_away = self.unreachable_agents.contains(&self.tasks[&task].agent);
            self.send_status(&task, if is_away { TaskState::TaskUnreachable } else { state });
        }
        // Agents no longer know the tasks that terminated in the meantime.
        let tasks = self.services.tasks().map(|(task, _)| task);
        for task in tasks.filter(|task| !self.tasks.contains_key(task)).collect::<Vec<_>>() {
            self.send_status(&task, TaskState::TaskGone);
        }
    }

    fn commands(&self) -> Vec<&str> {
        self.tasks.values().map(|task| command_of(&task.info)).collect()
    }
}

/// An app with a volume of 10 MB.
fn database(cmd: &str, instances: usize) -> Value {
    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 10}});
    let container = json!({"type": "MESOS", "volumes": [volume]});
    json!({"id": "/db", "cmd": cmd, "instances": instances, "container": container, "backoffSeconds": 0})
}
