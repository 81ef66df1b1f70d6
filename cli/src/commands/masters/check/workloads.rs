//! Checks the agents of `/slaves`, and the frameworks and tasks of `/frameworks`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use mesos_api::error::with_causes;
use mesos_api::v1::resource::reservation_info;
use mesos_api::v1::{ContainerInfo, Label, Labels, Resource, TaskInfo, container_info, value};
use mesos_api::{json, resources};
use serde::Deserialize;
use serde_json::Value;

use super::flags::Flags;
use super::report::{Report, Severity, Subject, listed};

/// The failover timeout, in seconds, that leaves an operator time to repair a scheduler's connection.
const SAFE_FAILOVER_TIMEOUT_SECS: f64 = 300.0;

#[derive(Deserialize)]
pub(super) struct Agent {
    #[serde(default)]
    pub(super) id: String,
    pub(super) hostname: String,
    /// `slave(1)@IP:PORT`
    pub(super) pid: String,
    #[serde(default)]
    version: String,
    /// `Resource` messages, by role.
    #[serde(default)]
    reserved_resources_full: BTreeMap<String, Vec<Value>>,
    #[serde(default)]
    unreserved_resources_full: Vec<Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Framework {
    name: String,
    /// Only schedulers that use a driver have one.
    pid: String,
    checkpoint: bool,
    /// In seconds.
    failover_timeout: f64,
    tasks: Vec<Task>,
    unreachable_tasks: Vec<Task>,
    completed_tasks: Vec<Task>,
}

impl Framework {
    /// Includes completed tasks, because a batch framework may have no running task right now.
    pub(super) fn tasks(&self) -> impl Iterator<Item = &Task> {
        self.tasks.iter().chain(&self.unreachable_tasks).chain(&self.completed_tasks)
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Task {
    id: String,
    name: String,
    slave_id: String,
    /// A `ContainerInfo` message.
    container: Option<Value>,
    resources: TaskResources,
    /// Numbers, or the string `Infinity`.
    limits: BTreeMap<String, Value>,
    labels: Vec<TaskLabel>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TaskResources {
    gpus: f64,
}

#[derive(Deserialize)]
struct TaskLabel {
    key: String,
}

impl Task {
    /// Returns the pod `/shop/web` for Marathon's task ID `shop_web.instance-UUID.CONTAINER.1`. An app has `_app` there.
    fn pod(&self) -> Option<String> {
        let (path, instance) = self.id.split_once(".instance-")?;
        (instance.split('.').nth(1)? != "_app").then(|| format!("/{}", path.replace('_', "/")))
    }

    fn unenforced_limit(&self, isolation: &str) -> Option<String> {
        let scalar = |it: &Value| value::Scalar { value: it.as_f64().unwrap_or(f64::INFINITY) };
        let limits = self.limits.iter().map(|(name, it)| (name.clone(), scalar(it))).collect();
        let labels = self.labels.iter().map(|it| Label { key: it.key.clone(), value: None }).collect();
        let container = self.container.as_ref().and_then(|it| json::from_value(it).ok());
        let task = TaskInfo { container, limits, labels: Some(Labels { labels }), ..TaskInfo::default() };
        mesos_agent::unenforced_limit(&task, isolation)
    }
}

pub(super) fn check_agent(agent: &Agent, flags: Option<&Flags>, report: &mut Report) {
    let subject = Subject::Agent(agent.hostname.clone());
    let mut add = |severity, problem: &str, advice: &str| report.add(severity, problem, advice, &subject);
    let mut numbers = agent.version.split('.').map(|it| it.parse::<u32>().ok());
    let version = numbers.next().flatten().zip(numbers.next().flatten());
    if version < Some((1, 4)) {
        let problem = format!("The version `{}` is older than 1.4", agent.version);
        add(Severity::Blocker, &problem, "Upgrade the agent to Apache Mesos 1.4 or later first.");
    } else if version < Some((1, 9)) {
        let advice = "Schedule maintenance instead, and stop its tasks through their frameworks.";
        add(Severity::Note, "Agents older than 1.9 cannot be drained", advice);
    }

    let (mut volumes, mut roles) = (BTreeSet::new(), BTreeSet::new());
    for resource in agent.reserved_resources_full.values().flatten().chain(&agent.unreserved_resources_full) {
        let upgraded = |mut it: Resource| resources::upgrade(&mut it).is_ok().then_some(it);
        let Some(resource) = json::from_value::<Resource>(resource).ok().and_then(upgraded) else {
            add(Severity::Unchecked, &format!("A resource is not valid: {resource}"), "Check it by hand.");
            continue;
        };
        let volume = resource.disk.as_ref().and_then(|disk| Some(disk.persistence.as_ref()?.id.clone()));
        if resource.provider_id.is_some() {
            let what = volume.map_or(resource.name, |id| format!("persistent volume {id}"));
            let advice =
                "Move the data to a PATH or MOUNT disk in --resources, or keep this agent on Apache Mesos.";
            add(Severity::Blocker, &format!("Resource providers are not supported: {what}"), advice);
            continue;
        }
        volumes.extend(volume);
        let dynamic =
            resource.reservations.into_iter().filter(|it| it.r#type() == reservation_info::Type::Dynamic);
        roles.extend(dynamic.filter_map(|it| it.role));
    }
    let problem = match (volumes.is_empty(), roles.is_empty()) {
        (false, _) => format!("Persistent volumes stay in the agent's work directory: {}", listed(volumes)),
        (true, false) => {
            format!("Dynamic reservations stay in the agent's work directory: {}", listed(roles))
        }
        (true, true) => return,
    };
    let work_dir = flags.and_then(|it| it.get("work_dir")).map(|it| format!("={it}")).unwrap_or_default();
    let advice = format!(
        "Start the new agent with the same --work_dir{work_dir} and the same --resources. Do not mark the agent as gone."
    );
    add(Severity::Note, &problem, &advice);
}

pub(super) fn check_scheduler(framework: &Framework, report: &mut Report) {
    let subject = Subject::Framework(framework.name.clone());
    let pods: BTreeSet<_> = framework.tasks().filter_map(Task::pod).collect();
    if !pods.is_empty() {
        let problem = format!("The built-in service scheduler does not support pods: {}", listed(pods));
        let advice = "Keep Marathon for them, or rewrite each container as an app before you leave Marathon.";
        report.add(Severity::Note, &problem, advice, &subject);
    }
    if !framework.checkpoint {
        let advice = "Enable `checkpoint` in the framework, or expect to relaunch its tasks.";
        report.add(
            Severity::Note,
            "Tasks are lost when their agent restarts or disconnects",
            advice,
            &subject,
        );
    }
    if framework.failover_timeout < SAFE_FAILOVER_TIMEOUT_SECS {
        let problem =
            format!("Tasks are killed if the scheduler is disconnected for {} s", framework.failover_timeout);
        report.add(
            Severity::Note,
            &problem,
            "Set the framework's `failover_timeout` to 5 minutes or more.",
            &subject,
        );
    }
}

/// Checks each task with the functions that launch it. `isolations` has the `--isolation` of the agents, by ID.
pub(super) fn check_tasks(framework: &Framework, isolations: &BTreeMap<&str, String>, report: &mut Report) {
    for task in framework.tasks() {
        let subject = Subject::Task { framework: framework.name.clone(), task: task.name.clone() };
        let isolation = isolations.get(task.slave_id.as_str()).map(String::as_str);
        if let Some(problem) = isolation.and_then(|it| task.unenforced_limit(it)) {
            let advice = "Add cgroups/cpu and cgroups/mem to the new agent's --isolation, or remove the task's `limits`.";
            report.add(Severity::Blocker, &format!("A task would fail: {problem}"), advice, &subject);
        }
        let Some(container) = &task.container else { continue };
        let container: ContainerInfo = match json::from_value(container) {
            Ok(container) => container,
            Err(error) => {
                let problem = format!("A container is not valid: {error}");
                report.add(Severity::Unchecked, &problem, "Check it by hand.", &subject);
                continue;
            }
        };
        let problems = match container.r#type() {
            container_info::Type::Mesos => mesos_agent::unsupported_features(&container, isolation),
            container_info::Type::Docker => {
                let n_gpus = task.resources.gpus;
                // Assume that an unknown agent suits the task.
                let allocates_gpus =
                    isolation.map_or(n_gpus > 0.0, |it| it.split(',').any(|it| it.trim() == "gpu/nvidia"));
                let checked = mesos_agent::check_docker_container(&container, n_gpus, allocates_gpus);
                for warning in checked.iter().flatten() {
                    let problem = format!("A task would run with a warning: {warning}");
                    report.add(
                        Severity::Note,
                        &problem,
                        "Change the task's definition if it needs the setting.",
                        &subject,
                    );
                }
                checked.err().iter().map(|error| with_causes(error)).collect()
            }
        };
        for problem in problems {
            let advice = "Change the task's definition or the new agent's --isolation, or keep agents for it on Apache Mesos.";
            report.add(Severity::Blocker, &format!("A task would fail: {problem}"), advice, &subject);
        }
    }
}

pub(super) fn check_addresses(
    agents: &[Agent],
    frameworks: &[Framework],
    master: &Subject,
    report: &mut Report,
) {
    let pids = agents.iter().map(|it| &it.pid).chain(frameworks.iter().map(|it| &it.pid));
    let addresses = pids.filter_map(|pid| pid.split_once('@')?.1.parse::<SocketAddr>().ok());
    let remote: BTreeSet<IpAddr> = addresses.map(|it| it.ip()).filter(|ip| !ip.is_loopback()).collect();
    if !remote.is_empty() {
        let advice = format!(
            "Unless the masters have all five --authenticate_… flags and the daemons have TLS, start the masters and agents with \
             --trusted_networks. It must cover the masters, every HTTP client that does not authenticate, and {}.",
            listed(remote)
        );
        report.add(
            Severity::Note,
            "The new daemons refuse remote peers that do not authenticate",
            &advice,
            master,
        );
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn volumes_providers_and_old_versions_are_reported() {
        let disk = |mut fields: Value| {
            let plain = json!({"name": "disk", "type": "SCALAR", "scalar": {"value": 9.0}, "role": "db"});
            fields.as_object_mut().unwrap().extend(plain.as_object().unwrap().clone());
            fields
        };
        let agent = json!({"hostname": "a1", "pid": "slave(1)@10.0.0.1:5051", "version": "1.7.3", "reserved_resources_full": {
            "db": [
                disk(json!({"reservation": {}, "disk": {"persistence": {"id": "ledger"}}})),
                disk(json!({"provider_id": {"value": "p"}, "disk": {"persistence": {"id": "lvm"}}})),
            ],
        }});
        let (agent, mut report) = (serde_json::from_value(agent).unwrap(), Report::default());
        check_agent(&agent, Some(&[("work_dir".to_owned(), "/srv/mesos".to_owned())].into()), &mut report);
        check_addresses(&[agent], &[], &Subject::Master("m".to_owned()), &mut report);
        let text = report.to_string();
        for expected in [
            "blocker: Resource providers are not supported: persistent volume lvm\n",
            "note: Agents older than 1.9",
            "work directory: ledger\n",
            "--work_dir=/srv/mesos",
            "and 10.0.0.1.\n",
            "blockers: 1, unchecked: 0, notes: 3",
        ] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
    }

    #[test]
    fn a_task_is_checked_against_the_isolators_of_its_agent() {
        let check = |mut task: Value, isolation: &str| {
            task["slave_id"] = json!("S0");
            let (framework, mut report) =
                (serde_json::from_value(json!({"tasks": [task]})).unwrap(), Report::default());
            check_tasks(&framework, &[("S0", isolation.to_owned())].into(), &mut report);
            (report.is_clear(), report.to_string())
        };
        let docker = |field: &str, value: Value| json!({"container": {"type": "DOCKER", "docker": {"image": "i"}, field: value}});
        let mut gpus = docker("linux_info", json!({}));
        gpus["resources"] = json!({"gpus": 1.0, "ports": "[1-2]"});
        for (task, isolator) in [
            (json!({"limits": {"cpus": 2.0, "mem": "Infinity"}}), "cgroups/cpu"),
            (json!({"container": {"type": "MESOS", "rlimit_info": {}}}), "posix/rlimits"),
            (json!({"container": {"type": "MESOS", "network_infos": [{"name": "n"}]}}), "network/cni"),
            (gpus, "gpu/nvidia"),
        ] {
            let (is_clear, text) = check(task.clone(), "posix/cpu");
            assert!(!is_clear && text.contains(isolator), "{text}");
            assert!(check(task, isolator).0, "{isolator}");
        }
        let mut limited = docker("volumes", json!([]));
        limited["limits"] = json!({"mem": 512.0});
        assert!(check(limited, "posix/mem").0);
        assert!(!check(docker("hostname", json!("on-the-host-network")), "").0);
        assert!(check(docker("rlimit_info", json!({"rlimits": [{"type": "RLMT_CORE"}]})), "").0);
        let (is_clear, text) = check(docker("linux_info", json!({"effective_capabilities": {}})), "");
        assert!(is_clear && text.contains("ignores `linux_info`"), "{text}");
    }

    #[test]
    fn tasks_that_would_fail_are_reported_also_after_they_have_completed() {
        let docker = |key: &str| json!({"type": "DOCKER", "docker": {"image": "i", "parameters": [{"key": key, "value": "x"}]}});
        let appc = json!({"type": "MESOS", "mesos": {"image": {"type": "APPC", "appc": {"name": "i"}}}});
        let framework = json!({
            "name": "marathon",
            "tasks": [{"name": "web", "container": docker("net-alias")}, {"name": "old", "container": appc}, {"name": "plain"}],
            "completed_tasks": [{"name": "job", "container": docker("no-such-option")}],
        });
        let (framework, mut report) = (serde_json::from_value(framework).unwrap(), Report::default());
        check_tasks(&framework, &BTreeMap::new(), &mut report);
        check_scheduler(&framework, &mut report);
        let text = report.to_string();
        for expected in
            ["task old of marathon", "no-such-option", "task job of", "blockers: 2, unchecked: 0, notes: 2"]
        {
            assert!(text.contains(expected), "{expected}: {text}");
        }
    }

    #[test]
    fn the_pods_of_marathon_are_named() {
        let ids = [
            "shop_pair.instance-1f3c.main.1",
            "shop_pair.instance-1f3c.proxy.1",
            "web.instance-77de._app.2",
            "db.9e0f",
        ];
        let framework = json!({"name": "marathon", "tasks": ids.map(|id| json!({"id": id}))});
        let mut report = Report::default();
        check_scheduler(&serde_json::from_value(framework).unwrap(), &mut report);
        assert!(report.to_string().contains("does not support pods: /shop/pair\n"), "{report}");
    }
}
