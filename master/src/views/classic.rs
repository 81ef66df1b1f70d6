//! The v0 state endpoints of Apache Mesos: `/state`, `/state-summary`, `/slaves`, `/frameworks` and `/tasks`.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesos_api::resources::{Classic, Resources};
use mesos_api::v1::{AgentId, AgentInfo, ExecutorInfo, Task, TaskState};
use mesos_auth::Action;
use mesos_http::classic::full_resources;
use mesos_http::json::{Array, Object};
use mesos_http::{classic, write_version};

use super::{Document, Write};
use crate::cluster::records::agent::Agent;
use crate::cluster::records::framework::{Connection, Framework};
use crate::cluster::records::offer::OfferRecord;
use crate::cluster::records::sums::sum;
use crate::cluster::records::task::TaskRecord;
use crate::redirect::write_leader;
use crate::snapshot::Snapshot;

pub(crate) const STATE: Document = document("state", state);
pub(crate) const SUMMARY: Document = document("summary", summary);
pub(crate) const SLAVES: Document = document("slaves", |snapshot, out| out.extend(slaves(snapshot, None)));
pub(crate) const FRAMEWORKS: Document =
    document("frameworks", |snapshot, out| out.extend(frameworks(snapshot, None)));
pub(crate) const ROLES: Document =
    document("roles", |snapshot, out| out.extend(super::roles::document(snapshot)));

const fn document(name: &'static str, write: fn(&Snapshot, &mut Vec<u8>)) -> Document {
    Document { name, write: Write::Append(write), answer: |request, body| request.json(body) }
}

fn state(snapshot: &Snapshot, out: &mut Vec<u8>) {
    let info = &snapshot.info;
    let mut object = Object::new(out);
    write_version(&mut object);
    object.serialize("start_time", &snapshot.started.as_secs_f64());
    object.optional("elected_time", snapshot.elected.map(|at| at.as_secs_f64()).as_ref());
    object.field("id", &info.id);
    object.field("pid", info.pid());
    object.field("hostname", info.hostname());
    let mut capabilities = object.array("capabilities");
    for capability in &info.capabilities {
        capabilities.serialize(capability.r#type().as_str_name());
    }
    capabilities.end();
    let active = snapshot.agents.values().filter(|agent| agent.active).count();
    // Apache Mesos writes these counts as doubles, and typed clients insist on that.
    object.serialize("activated_slaves", &(active as f64));
    object.serialize("deactivated_slaves", &((snapshot.agents.len() - active) as f64));
    object.serialize("unreachable_slaves", &(snapshot.unreachable.len() as f64));
    object.optional("domain", info.domain.as_ref());
    object.field("leader", info.pid());
    write_leader(&mut object, info);
    if snapshot.permissions.allow(Action::ViewFlags, None) {
        object.optional("cluster", snapshot.cluster_name.as_ref());
        object.optional("log_dir", snapshot.flags.get("log_dir"));
        object.optional("external_log_file", snapshot.flags.get("external_log_file"));
        object.serialize("flags", &*snapshot.flags);
    }
    let mut slaves = object.array("slaves");
    for agent in snapshot.agents.values() {
        let mut slave = slaves.object();
        agent_fields(&mut slave, agent, snapshot);
        slave.end();
    }
    slaves.end();
    recovered(&mut object, snapshot, None);
    framework_lists(&mut object, snapshot, None);
    object.array("orphan_tasks").end();
    object.array("unregistered_frameworks").end();
    object.end();
}

/// `/slaves`: all agents or one, with their resources in full.
pub(crate) fn slaves(snapshot: &Snapshot, only: Option<&str>) -> Vec<u8> {
    let mut out = Vec::new();
    let mut object = Object::new(&mut out);
    let mut slaves = object.array("slaves");
    for agent in snapshot.agents.values().filter(|agent| only.is_none_or(|id| agent.id.value == id)) {
        let mut slave = slaves.object();
        agent_fields(&mut slave, agent, snapshot);
        let mut full = slave.object("reserved_resources_full");
        for (role, resources) in agent.total.reservations() {
            full.serialize(&role, &full_resources(&resources));
        }
        full.end();
        slave.serialize("unreserved_resources_full", &full_resources(&agent.total.unreserved()));
        slave.serialize("used_resources_full", &full_resources(&agent.total_used()));
        slave.serialize("offered_resources_full", &full_resources(&offered(agent.offers.iter(), snapshot)));
        slave.end();
    }
    slaves.end();
    recovered(&mut object, snapshot, only);
    object.end();
    out
}

/// `/frameworks`: all frameworks, or only the framework with ID `only`.
pub(crate) fn frameworks(snapshot: &Snapshot, only: Option<&str>) -> Vec<u8> {
    let mut out = Vec::new();
    let mut object = Object::new(&mut out);
    framework_lists(&mut object, snapshot, only);
    object.array("unregistered_frameworks").end();
    object.end();
    out
}

fn framework_lists(object: &mut Object<'_>, snapshot: &Snapshot, only: Option<&str>) {
    let wanted = |framework: &&Arc<Framework>| only.is_none_or(|id| framework.id.value == id);
    let mut list = object.array("frameworks");
    for framework in snapshot.frameworks.values().filter(wanted) {
        framework_fields(list.object(), framework, snapshot);
    }
    list.end();
    let mut list = object.array("completed_frameworks");
    for framework in snapshot.completed.iter().filter(wanted) {
        framework_fields(list.object(), framework, snapshot);
    }
    list.end();
}

fn recovered(object: &mut Object<'_>, snapshot: &Snapshot, only: Option<&str>) {
    let mut list = object.array("recovered_slaves");
    for (id, info) in snapshot.recovered.iter().filter(|(id, _)| only.is_none_or(|only| id.value == only)) {
        let mut slave = list.object();
        identity(&mut slave, id, info);
        slave.end();
    }
    list.end();
}

fn identity(slave: &mut Object<'_>, id: &AgentId, info: &AgentInfo) {
    slave.field("id", &id.value);
    slave.field("hostname", &info.hostname);
    slave.serialize("port", &info.port());
    classic::attributes(slave.object("attributes"), &info.attributes);
    slave.optional("domain", info.domain.as_ref());
}

fn agent_fields(slave: &mut Object<'_>, agent: &Agent, snapshot: &Snapshot) {
    identity(slave, &agent.id, &agent.info);
    slave.field("pid", &agent.pid.to_string());
    slave.serialize("registered_time", &agent.registered.as_secs_f64());
    slave.optional("reregistered_time", agent.reregistered.map(|at| at.as_secs_f64()).as_ref());
    slave.serialize("resources", &Classic(&agent.total));
    slave.serialize("used_resources", &Classic(&agent.total_used()));
    slave.serialize("offered_resources", &Classic(&offered(agent.offers.iter(), snapshot)));
    let mut reserved = slave.object("reserved_resources");
    for (role, resources) in agent.total.reservations() {
        reserved.serialize(&role, &Classic(&resources));
    }
    reserved.end();
    slave.serialize("unreserved_resources", &Classic(&agent.total.unreserved()));
    slave.serialize("active", &agent.active);
    let admin_state = snapshot.admin_states.get(&agent.id).copied().unwrap_or_default();
    slave.serialize("deactivated", &admin_state.deactivated);
    slave.optional("drain_info", admin_state.drain.as_ref());
    let drain_sent = agent.drain_sent.map(|at| at.as_secs_f64());
    slave.optional("estimated_drain_start_time_seconds", drain_sent.as_ref());
    slave.field("version", mesos_http::api_level_of(&agent.version));
    let mut capabilities = slave.array("capabilities");
    for capability in &agent.capability_list {
        capabilities.serialize(capability.r#type().as_str_name());
    }
    capabilities.end();
}

fn offered<'a>(ids: impl Iterator<Item = &'a mesos_api::v1::OfferId>, snapshot: &Snapshot) -> Resources {
    sum(ids.filter_map(|id| snapshot.offers.get(id)).map(|offer| &offer.resources))
}

/// Writes the framework fields that are shared with `/state-summary`.
fn framework_identity(object: &mut Object<'_>, framework: &Framework, used: &Resources, offered: &Resources) {
    let info = &framework.info;
    object.field("id", &framework.id.value);
    if let Some(Connection::Driver(pid)) = &framework.connection {
        object.field("pid", &pid.to_string());
    }
    object.serialize("used_resources", &Classic(used));
    object.serialize("offered_resources", &Classic(offered));
    let mut capabilities = object.array("capabilities");
    for capability in &info.capabilities {
        capabilities.serialize(capability.r#type().as_str_name());
    }
    capabilities.end();
    object.field("webui_url", info.webui_url());
    object.serialize("active", &framework.active);
    object.serialize("connected", &framework.is_connected());
    object.serialize("recovered", &framework.recovered);
}

fn framework_fields(mut object: Object<'_>, framework: &Framework, snapshot: &Snapshot) {
    let info = &framework.info;
    let used = framework.total_used();
    let offered = offered(framework.offers.iter(), snapshot);
    framework_identity(&mut object, framework, &used, &offered);
    classic::framework_info(&mut object, info);
    object.serialize("registered_time", &framework.registered.as_secs_f64());
    object.serialize("unregistered_time", &framework.unregistered.map_or(0.0, |at| at.as_secs_f64()));
    object.serialize("resources", &Classic(&(used + &offered)));
    object.optional("reregistered_time", framework.reregistered.map(|at| at.as_secs_f64()).as_ref());
    tasks_field(object.array("tasks"), framework.tasks.values());
    tasks_field(object.array("unreachable_tasks"), framework.unreachable_tasks.iter());
    tasks_field(object.array("completed_tasks"), framework.completed_tasks.iter());
    let mut offers = object.array("offers");
    for offer in framework.offers.iter().filter_map(|id| snapshot.offers.get(id)) {
        offer_fields(offers.object(), offer);
    }
    offers.end();
    let mut executors = object.array("executors");
    for ((agent_id, _), executor) in &framework.executors {
        executor_fields(executors.object(), framework, agent_id, executor);
    }
    executors.end();
    object.optional("labels", info.labels.as_ref().map(|labels| &labels.labels));
    match &framework.options.constraints {
        Some(constraints) => object.serialize("offer_constraints", constraints),
        None => object.object("offer_constraints").end(),
    }
    object.end();
}

fn tasks_field<'a>(mut array: Array<'_>, tasks: impl Iterator<Item = &'a Arc<TaskRecord>>) {
    for task in tasks {
        array.raw(task.json(task_fragment));
    }
    array.end();
}

/// Renders a task for all v0 endpoints. The result is cached until the task changes state.
fn task_fragment(task: &Task) -> Vec<u8> {
    let mut out = Vec::with_capacity(768);
    classic::task(Object::new(&mut out), task);
    out.shrink_to_fit();
    out
}

fn offer_fields(mut object: Object<'_>, offer: &OfferRecord) {
    object.field("id", &offer.id().value);
    object.field("framework_id", &offer.framework_id().value);
    object.optional("allocation_info", offer.allocation_info().as_ref());
    object.field("slave_id", &offer.agent_id().value);
    object.serialize("resources", &Classic(&offer.resources));
    object.end();
}

fn executor_fields(
    mut object: Object<'_>,
    framework: &Framework,
    agent_id: &AgentId,
    executor: &ExecutorInfo,
) {
    object.field("executor_id", &executor.executor_id.value);
    object.field("name", executor.name());
    object.field("framework_id", &framework.id.value);
    match &executor.command {
        Some(command) => classic::command(object.object("command"), command),
        None => object.object("command").end(),
    }
    let resources = Resources::from_checked(&executor.resources);
    object.serialize("resources", &Classic(&resources));
    object.optional("role", resources.allocation_role());
    object.optional("labels", executor.labels.as_ref().map(|labels| &labels.labels));
    object.optional("type", executor.r#type.map(|_| executor.r#type().as_str_name()));
    object.field("slave_id", &agent_id.value);
    object.end();
}

/// The task states that `/state-summary` counts.
const COUNTED: [TaskState; 10] = [
    TaskState::TaskStaging,
    TaskState::TaskStarting,
    TaskState::TaskRunning,
    TaskState::TaskKilling,
    TaskState::TaskFinished,
    TaskState::TaskKilled,
    TaskState::TaskFailed,
    TaskState::TaskLost,
    TaskState::TaskError,
    TaskState::TaskUnreachable,
];

#[derive(Default, Clone)]
struct Counts<'a> {
    by_state: BTreeMap<i32, u64>,
    others: std::collections::BTreeSet<&'a str>,
}

impl Counts<'_> {
    fn write(&self, object: &mut Object<'_>, others: &str) {
        for state in COUNTED {
            let count = self.by_state.get(&i32::from(state)).copied().unwrap_or(0);
            object.serialize(state.as_str_name(), &count);
        }
        object.serialize(others, &self.others);
    }
}

fn summary(snapshot: &Snapshot, out: &mut Vec<u8>) {
    let mut by_agent: BTreeMap<&AgentId, Counts<'_>> = BTreeMap::new();
    let mut by_framework: BTreeMap<&str, Counts<'_>> = BTreeMap::new();
    for framework in snapshot.frameworks.values() {
        let own = by_framework.entry(&framework.id.value).or_default();
        let tasks = framework.tasks.values();
        for task in tasks.chain(framework.unreachable_tasks.iter()).chain(&framework.completed_tasks) {
            *own.by_state.entry(task.state().into()).or_default() += 1;
            own.others.insert(&task.agent_id.value);
            let agent = by_agent.entry(&task.agent_id).or_default();
            *agent.by_state.entry(task.state().into()).or_default() += 1;
            agent.others.insert(&framework.id.value);
        }
    }
    let mut object = Object::new(out);
    object.field("hostname", snapshot.info.hostname());
    object.optional("cluster", snapshot.cluster_name.as_ref());
    let mut slaves = object.array("slaves");
    for agent in snapshot.agents.values() {
        let mut slave = slaves.object();
        agent_fields(&mut slave, agent, snapshot);
        by_agent.remove(&agent.id).unwrap_or_default().write(&mut slave, "framework_ids");
        slave.end();
    }
    slaves.end();
    let mut frameworks = object.array("frameworks");
    for framework in snapshot.frameworks.values() {
        let mut shown = frameworks.object();
        let offered = offered(framework.offers.iter(), snapshot);
        framework_identity(&mut shown, framework, &framework.total_used(), &offered);
        shown.field("name", &framework.info.name);
        shown.field("hostname", framework.info.hostname());
        by_framework.remove(framework.id.as_str()).unwrap_or_default().write(&mut shown, "slave_ids");
        shown.end();
    }
    frameworks.end();
    object.end();
}

/// The pagination and filter parameters of `/tasks`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Page {
    limit: usize,
    offset: usize,
    ascending: bool,
    framework_id: Option<String>,
    task_id: Option<String>,
}

impl Page {
    /// Parses the query as Apache Mesos does: non-numeric values are ignored, and a negative number means no
    /// limit.
    pub(crate) fn of(query: &BTreeMap<String, String>) -> Self {
        let number = |name: &str, default| {
            let given = query.get(name).and_then(|text| text.parse::<i64>().ok());
            given.map_or(default, |number| usize::try_from(number).unwrap_or(usize::MAX))
        };
        Page {
            limit: number("limit", 100),
            offset: number("offset", 0),
            ascending: query.get("order").is_some_and(|order| order == "asc"),
            framework_id: query.get("framework_id").cloned(),
            task_id: query.get("task_id").cloned(),
        }
    }
}

/// `/tasks`: a page of the tasks, ordered by the time of their first status.
pub(crate) fn tasks(snapshot: &Snapshot, page: &Page) -> Vec<u8> {
    let mut tasks: Vec<&Arc<TaskRecord>> = Vec::new();
    for framework in snapshot.frameworks.values().chain(&snapshot.completed) {
        if page.framework_id.as_ref().is_some_and(|id| framework.id.value != *id) {
            continue;
        }
        let all = framework.tasks.values();
        let all = all.chain(framework.unreachable_tasks.iter()).chain(&framework.completed_tasks);
        tasks.extend(all.filter(|task| page.task_id.as_ref().is_none_or(|id| task.task_id.value == *id)));
    }
    // A task without a status counts as the oldest.
    let time = |task: &TaskRecord| task.first_status_time().unwrap_or(f64::NEG_INFINITY);
    if page.ascending {
        tasks.sort_by(|a, b| time(a).total_cmp(&time(b)));
    } else {
        tasks.sort_by(|a, b| time(b).total_cmp(&time(a)));
    }
    let mut out = Vec::new();
    let mut object = Object::new(&mut out);
    tasks_field(object.array("tasks"), tasks.into_iter().skip(page.offset).take(page.limit));
    object.end();
    out
}

#[cfg(test)]
pub(crate) mod tests;
