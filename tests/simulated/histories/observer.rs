//! Watches the tasks and disks of the agents, and the scheduler's public API. It checks these invariants:
//!
//! - Capacity holds: a healthy instance is withdrawn only if enough others serve, and killed only once withdrawn.
//! - An instance keeps its volume, no volume has two users, and no empty volume takes the place of data.
//! - No app, task or volume is deleted unless a request has named it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

use libprocess::Time;
use libprocess::http::Method;
use mesos_agent::Disk as _;
use mesos_api::v1::{AgentId, TaskInfo};
use serde_json::{Value, json};

use crate::containers::{CRASHES, HANGS};
use crate::services::TIMEOUT;
use crate::world::{N_AGENTS, SimulatedCluster};

/// Shorter than the shutdown delay, so that no withdrawal is missed.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long after a fault the scheduler may still act on older knowledge.
const REACTION_TIME: Duration = Duration::from_secs(8);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The app with a named volume, which outlives the app.
pub const NAMED: &str = "/db-stack/store";

pub fn is_good(command: &str) -> bool {
    !command.starts_with(CRASHES) && !command.starts_with(HANGS)
}

pub struct App {
    /// As created.
    pub definition: Value,
    /// Whether a bad version may have become good, because a partition hid its crash.
    pub may_stay_bad: bool,
    /// The lowest instance count since the app last had no deployment.
    fewest: usize,
    /// The highest instance count ever.
    most: usize,
}

impl App {
    pub fn new(definition: Value) -> App {
        App {
            may_stay_bad: false,
            fewest: 0,
            most: definition["instances"].as_u64().unwrap() as usize,
            definition,
        }
    }
}

struct Task {
    app: String,
    instance: String,
    agent: usize,
    command: String,
    volume: Option<String>,
    is_running: bool,
    /// When a fault or a request last hit the task.
    disturbed_at: Option<Time>,
    /// Whether the task's agent was ever vacated or lost, or the task is a replacement that may become unnecessary.
    may_move: bool,
}

pub struct Observer {
    pub world: SimulatedCluster,
    pub apps: BTreeMap<&'static str, App>,
    /// The index of the agent that drains or has maintenance due.
    pub vacated: Option<usize>,
    /// The index of the agent that is partitioned or powered off.
    pub lost: Option<usize>,
    pub n_withdrawals: u64,
    agent_ids: Vec<AgentId>,
    tasks: BTreeMap<String, Task>,
    published: BTreeSet<String>,
    polled_at: Time,
    /// The time of the latest request.
    changed_at: Option<Time>,
    /// The instances that a request has deleted with their volumes.
    deleted: BTreeSet<String>,
    history: Vec<String>,
}

impl Drop for Observer {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}\nreplay with SEED={}", self.history.join("\n"), self.world.sim.seed().0);
        }
    }
}

impl Observer {
    pub fn new(mut world: SimulatedCluster) -> Observer {
        while !(0..N_AGENTS).all(|n| world.is_registered(n)) {
            world.run_for(POLL_INTERVAL);
        }
        Observer {
            agent_ids: (0..N_AGENTS).map(|n| world.agent_id(n).unwrap()).collect(),
            polled_at: world.sim.now(),
            changed_at: None,
            world,
            apps: BTreeMap::new(),
            vacated: None,
            lost: None,
            n_withdrawals: 0,
            tasks: BTreeMap::new(),
            published: BTreeSet::new(),
            deleted: BTreeSet::new(),
            history: Vec::new(),
        }
    }

    pub fn log(&mut self, line: impl Display) {
        self.history.push(format!("{:.2} {line}", self.world.sim.now().as_secs_f64()));
    }

    pub fn dump(&mut self) -> String {
        let stacks: Vec<_> = self.apps.keys().map(|id| format!("v1/stacks{id}")).collect();
        let paths = stacks.iter().map(String::as_str).chain(["deployments", "queue", "tasks"]);
        paths.map(|path| format!("{path}: {}", self.get(path))).collect::<Vec<_>>().join("\n")
    }

    /// Retries a request until a leader answers it.
    fn ask(&mut self, method: Method, path: &str, body: &Value) -> (u16, String) {
        let (end, body) =
            (self.world.sim.now() + TIMEOUT, if body.is_null() { String::new() } else { body.to_string() });
        loop {
            match self.world.ask(method.clone(), path, &body, REQUEST_TIMEOUT) {
                Some((status, text)) if status.as_u16() != 503 && !status.is_redirection() => {
                    return (status.as_u16(), text);
                }
                answer => assert!(self.world.sim.now() < end, "{path}: {answer:?}"),
            }
            self.world.run_for(POLL_INTERVAL);
        }
    }

    pub fn get(&mut self, path: &str) -> Value {
        let (status, text) = self.ask(Method::GET, &url_of(path), &Value::Null);
        assert_eq!(status, 200, "{path}: {text}");
        serde_json::from_str(&text).unwrap()
    }

    /// Sends a change. Its task or deployment may have ended in the meantime.
    pub fn request(&mut self, method: Method, path: &str, body: &Value) {
        let (status, text) = self.ask(method.clone(), &url_of(path), body);
        self.changed_at = Some(self.world.sim.now());
        self.log(format!("{method} {path} {body}: {status}"));
        assert!(matches!(status, 200..300 | 404 | 409), "{text}");
    }

    /// Calls the master's operator API.
    pub fn operate(&mut self, kind: &str, arguments: &Value) -> String {
        let mut call = json!({"type": kind});
        if !arguments.is_null() {
            call[kind.to_lowercase()] = arguments.clone();
        }
        let (status, text) = self.ask(Method::POST, "/api/v1", &call);
        self.log(format!("{kind} {arguments}: {status}"));
        text
    }

    pub fn operate_agent(&mut self, kind: &str, agent: usize) {
        self.log(format!("{kind} of agent {agent}"));
        self.operate(kind, &json!({"agent_id": {"value": self.agent_ids[agent].as_str()}}));
    }

    /// Returns an app, which must exist, and records its instance count.
    pub fn app(&mut self, id: &str) -> Value {
        let app = self.get(&format!("apps{id}"))["app"].take();
        let (n, known) = (app["instances"].as_u64().unwrap() as usize, self.apps.get_mut(id).unwrap());
        let is_idle = app["deployments"] == json!([]) && app["tasksRunning"] == n;
        // A scale-down that was cancelled at once still withdraws its instances.
        let is_idle = is_idle && self.changed_at.is_none_or(|at| at + POLL_INTERVAL < self.polled_at);
        known.fewest = if is_idle { n } else { known.fewest.min(n) };
        known.most = known.most.max(n);
        app
    }

    pub fn running(&self, app: &str) -> Vec<String> {
        self.tasks.iter().filter(|(_, it)| it.app == app && it.is_running).map(|(id, _)| id.clone()).collect()
    }

    pub fn agents_of(&self, app: &str) -> BTreeSet<usize> {
        self.running(app).iter().map(|id| self.tasks[id].agent).collect()
    }

    /// Returns whether exactly `n` tasks run, all of them working and published.
    pub fn serves(&self, app: &str, n: usize, command: &str) -> bool {
        let is_right = |it: &str| is_good(it) && it == command;
        let running = self.running(app);
        running.len() == n
            && running.iter().all(|id| self.published.contains(id) && is_right(&self.tasks[id].command))
    }

    /// Allows the kill of a task.
    pub fn name_task(&mut self, id: &str, with_volume: bool) {
        let task = self.tasks.get_mut(id).unwrap();
        task.disturbed_at = Some(self.world.sim.now());
        self.deleted.extend(with_volume.then(|| task.instance.clone()));
    }

    /// Allows the deletion of an app with its tasks and volumes.
    pub fn name_app(&mut self, id: &str) {
        self.apps.remove(id);
        self.observe_tasks();
        self.deleted.extend(self.tasks.values().filter(|it| it.app == id).map(|it| it.instance.clone()));
    }

    pub fn fail_checks(&mut self, id: &str, n: usize) {
        self.log(format!("{id} fails {n} checks"));
        self.name_task(id, false);
        self.world.computers()[self.tasks[id].agent].tasks.lock().failing_checks.insert(id.into(), n);
    }

    /// Advances time by `span`, and checks the invariants.
    pub fn watch(&mut self, span: Duration) {
        let end = self.world.sim.now() + span;
        while self.world.sim.now() < end {
            let step = POLL_INTERVAL.min(end - self.world.sim.now());
            let _ = self.world.sim.run_until(step, |_| false);
            let endpoints = self.world.ask(Method::GET, "/services/v2/endpoints", "", REQUEST_TIMEOUT);
            self.observe_tasks();
            if let Some((_, text)) = endpoints.filter(|(status, _)| status.is_success()) {
                self.observe_endpoints(&serde_json::from_str(&text).unwrap());
                self.polled_at = self.world.sim.now();
            }
        }
        // Checks the invariants of masters and agents.
        self.world.run_for(Duration::ZERO);
    }

    fn is_disturbed(&self, task: &Task) -> bool {
        task.disturbed_at.is_some_and(|at| self.world.sim.now() < at + REACTION_TIME)
    }

    /// Returns whether only the scheduler can have stopped the task.
    fn is_protected(&self, task: &Task) -> bool {
        is_good(&task.command)
            && !self.is_disturbed(task)
            && !self.deleted.contains(&task.instance)
            && self.apps.contains_key(task.app.as_str())
    }

    fn observe_tasks(&mut self) {
        let (mut running, mut launched) = (BTreeSet::new(), Vec::new());
        for (agent, computer) in self.world.computers().iter().enumerate() {
            let mut tasks = computer.tasks.lock();
            running.extend(tasks.running().map(ToString::to_string));
            launched.extend(tasks.launches.drain(..).map(|it| (agent, it)));
        }
        launched.into_iter().for_each(|(agent, info)| self.started(agent, &info, &running));
        let mut stopped = Vec::new();
        for (id, task) in
            self.tasks.iter_mut().filter(|(id, it)| it.is_running || self.published.contains(*id))
        {
            let (is_lost, is_vacated) = (self.lost == Some(task.agent), self.vacated == Some(task.agent));
            task.may_move |= is_lost || is_vacated;
            if let Some(app) = self.apps.get_mut(task.app.as_str()) {
                app.may_stay_bad |= is_lost && task.command.starts_with(CRASHES);
            }
            if is_lost || (is_vacated && !task.app.starts_with("/web")) {
                task.disturbed_at = Some(self.world.sim.now());
            }
            if !running.contains(id) && std::mem::take(&mut task.is_running) {
                stopped.push(id.clone());
            }
        }
        for id in stopped {
            self.log(format!("  {id} stopped"));
            let task = &self.tasks[&id];
            assert!(
                !self.is_protected(task) || !self.published.contains(&id),
                "{id} was killed while published"
            );
            assert!(!task.app.ends_with('2') || task.may_move, "{id} was killed, but no request named it");
        }
    }

    fn started(&mut self, agent: usize, info: &TaskInfo, running: &BTreeSet<String>) {
        let (id, command) = (info.task_id.to_string(), info.command.as_ref().unwrap().value().to_owned());
        self.log(format!("  {id} runs `{command}` on agent {agent}"));
        let (app, instance) = (
            format!("/{}", id.split('.').next().unwrap().replace('_', "/")),
            id.rsplitn(3, '.').nth(2).unwrap().to_owned(),
        );
        let volume =
            info.resources.iter().find_map(|it| Some(it.disk.as_ref()?.persistence.as_ref()?.id.clone()));
        assert_eq!(volume.is_some(), app.starts_with("/db"), "the volume of {id}");
        for (other_id, other) in self.tasks.iter().filter(|_| volume.is_some()) {
            let has_same_volume = (other.agent, &other.volume) == (agent, &volume);
            assert_eq!(
                other.instance == instance || (app == NAMED && other.app == NAMED),
                has_same_volume,
                "the volumes of {id} and {other_id}"
            );
            assert!(!has_same_volume || !running.contains(other_id), "{id} and {other_id} share a volume");
        }
        let task = Task {
            app: app.clone(),
            instance,
            agent,
            command,
            volume,
            is_running: true,
            disturbed_at: None,
            may_move: self.tasks.values().any(|it| it.app == app && it.may_move && it.is_running),
        };
        self.tasks.insert(id.clone(), task);
        let n_volumes = self.volumes().iter().filter(|(owner, ..)| *owner == app).count();
        assert!(
            self.apps.get(app.as_str()).is_none_or(|it| n_volumes <= it.most),
            "{id} got an empty volume"
        );
    }

    /// Returns the app, agent and ID of each volume that has been used and not deleted.
    fn volumes(&self) -> BTreeSet<(&str, usize, &String)> {
        let kept = self.tasks.values().filter(|it| it.app == NAMED || !self.deleted.contains(&it.instance));
        kept.filter_map(|it| Some((it.app.as_str(), it.agent, it.volume.as_ref()?))).collect()
    }

    pub fn check_volumes_exist(&self) {
        for (_, agent, volume) in self.volumes() {
            let on_disk =
                self.world.computers()[agent].disk.list(Path::new("/agent/volumes/roles/marathon")).unwrap();
            assert!(on_disk.contains(volume), "{volume} was destroyed, but no request named it: {on_disk:?}");
        }
    }

    fn observe_endpoints(&mut self, document: &Value) {
        let instances =
            document["apps"].as_array().unwrap().iter().flat_map(|app| app["instances"].as_array().unwrap());
        let ids = instances.map(|it| it["taskId"].as_str().unwrap().to_owned());
        let published: BTreeSet<_> = ids.filter(|id| self.tasks.contains_key(id)).collect();
        let before = std::mem::replace(&mut self.published, published.clone());
        for id in published.difference(&before) {
            self.log(format!("  {id} published"));
            assert!(!self.tasks[id].command.starts_with(HANGS), "{id} was published, but never ready");
        }
        for id in before.difference(&published) {
            self.log(format!("  {id} withdrawn"));
            if self.is_protected(&self.tasks[id]) {
                self.check_capacity(id);
            }
        }
    }

    fn check_capacity(&mut self, withdrawn: &str) {
        self.n_withdrawals += 1;
        let app = self.tasks[withdrawn].app.clone();
        self.app(&app);
        let task = &self.tasks[withdrawn];
        let others = self.tasks.iter().filter(|(_, it)| it.app == app).filter(|(id, it)| {
            self.is_disturbed(it) || (it.is_running && is_good(&it.command) && self.published.contains(*id))
        });
        let n_serving = others.filter(|(_, it)| app != "/logs" || it.agent == task.agent).count();
        // An instance with a volume stops before its replacement starts.
        let needed = if app == "/logs" {
            1
        } else {
            self.apps[app.as_str()].fewest.saturating_sub(usize::from(task.volume.is_some()))
        };
        assert!(n_serving >= needed, "{withdrawn} was withdrawn, which leaves {n_serving} of {needed}");
    }
}

/// Paths are relative to Marathon's API, unless they start with `v1/`.
fn url_of(path: &str) -> String {
    format!("/services/{}{path}", if path.starts_with("v1/") { "" } else { "v2/" })
}
