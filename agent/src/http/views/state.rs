//! `/state` and `/flags`.

use std::collections::BTreeMap;

use libprocess::Context;
use libprocess::http::{Request, Response};
use mesos_api::resources::{Classic, Resources};
use mesos_api::v1::TaskInfo;
use mesos_auth::gate::forbidden;
use mesos_auth::{Action, Permissions};
use mesos_http::classic::full_resources;
use mesos_http::json::Object;
use mesos_http::{classic, write_version};

use crate::actor::{Agent, capabilities};
use crate::flags::Flags;
use crate::http::permissions::{can_view_executor, can_view_framework, can_view_role, can_view_tasks};
use crate::workload::{Executor, Framework, Workload};

pub(in crate::http) fn flags(agent: &mut Agent, request: Request, _ctx: &mut Context<Agent>) -> Response {
    if !agent.security.permissions(request.principal.clone()).allow(Action::ViewFlags, None) {
        return forbidden();
    }
    let mut out = Vec::new();
    let mut object = Object::new(&mut out);
    object.serialize("flags", &agent.flags.shown());
    // The defaults of the embedding program's flags are unknown here.
    let own = Flags { others: BTreeMap::new(), ..(*agent.flags).clone() };
    object.serialize("changed", &mesos_api::flag::changed(&own, &Flags::new("", "")));
    object.end();
    request.json(out)
}

pub(in crate::http) fn state(agent: &mut Agent, request: Request, ctx: &mut Context<Agent>) -> Response {
    let mut out = Vec::new();
    let permissions = agent.security.permissions(request.principal.clone());
    write(agent, &permissions, &ctx.upid().to_string(), Object::new(&mut out));
    request.json(out)
}

fn write(agent: &Agent, permissions: &Permissions, pid: &str, mut state: Object<'_>) {
    let workload = &agent.workload;
    let seen = |resources: Resources| resources.filter(|entry| can_view_role(permissions, entry));
    let total = seen(total(workload));
    let used = workload.executors().flat_map(|(_, executor)| executor.resources());
    let used = seen(Resources::from_checked(used).unallocated());
    write_version(&mut state);
    state.serialize("start_time", &agent.start_time.as_secs_f64());
    state.field("id", &workload.agent_id().value);
    state.field("pid", pid);
    state.field("hostname", &workload.info.hostname);
    let capabilities = capabilities();
    let capabilities: Vec<_> = capabilities.iter().map(|can| can.r#type().as_str_name()).collect();
    state.serialize("capabilities", &capabilities);
    state.serialize("resources", &Classic(&total));
    by_role(state.object("reserved_resources"), &total);
    state.serialize("unreserved_resources", &Classic(&total.unreserved()));
    let full: BTreeMap<_, _> =
        total.reservations().into_iter().map(|(role, of)| (role, full_resources(&of))).collect();
    state.serialize("reserved_resources_full", &full);
    state.serialize("unreserved_resources_full", &full_resources(&total.unreserved()));
    by_role(state.object("reserved_resources_allocated"), &used);
    state.serialize("unreserved_resources_allocated", &Classic(&used.unreserved()));
    if agent.oversubscription.estimator.is_some() {
        let mut estimate = state.object("oversubscription");
        estimate.serialize("resources", &Classic(&agent.oversubscription.total));
        estimate.field("assumes", &agent.oversubscription.why);
        estimate.end();
    }
    state.array("resource_providers").end();
    classic::attributes(state.object("attributes"), &workload.info.attributes);
    if permissions.allow(Action::ViewFlags, None) {
        let flags = agent.flags.shown();
        state.optional("log_dir", flags.get("log_dir"));
        state.optional("external_log_file", flags.get("external_log_file"));
        state.serialize("flags", &flags);
    }
    let sees = |it: &&Framework| can_view_framework(permissions, it);
    let mut list = state.array("frameworks");
    workload.frameworks().filter(sees).for_each(|it| framework(list.object(), it, permissions));
    list.end();
    let mut list = state.array("completed_frameworks");
    workload.completed_frameworks().filter(sees).for_each(|it| framework(list.object(), it, permissions));
    list.end();
    state.optional("drain_config", workload.draining.as_ref());
    state.optional(
        "estimated_drain_start_time_seconds",
        workload.drained_since.map(|secs| secs as i64).as_ref(),
    );
    state.optional("domain", workload.info.domain.as_ref());
    if let Some(master) = agent.registration.registered_with() {
        let hostname = agent.registration.master_hostname().map(str::to_owned);
        state.field("master_hostname", &hostname.unwrap_or_else(|| master.address().ip().to_string()));
    }
    state.end();
}

/// Returns the configured resources, with the dynamic reservations and persistent volumes that fit into them.
fn total(workload: &Workload) -> Resources {
    let mut total = Resources::from_checked(&workload.info.resources);
    for entry in Resources::from_checked(&workload.checkpointed_resources) {
        let plain = entry.clone().before_operations();
        if total.contains_entry(&plain) {
            total.subtract(&plain);
            total.push(entry);
        }
    }
    total
}

fn by_role(mut object: Object<'_>, resources: &Resources) {
    for (role, resources) in resources.reservations() {
        object.serialize(&role, &Classic(&resources));
    }
    object.end();
}

fn framework(mut object: Object<'_>, framework: &Framework, permissions: &Permissions) {
    let sees = |it: &&Executor| can_view_executor(permissions, framework, it);
    object.field("id", &framework.id.value);
    classic::framework_info(&mut object, &framework.info);
    let mut list = object.array("executors");
    framework
        .executors
        .values()
        .filter(sees)
        .for_each(|it| executor(list.object(), it, can_view_tasks(permissions, framework, it)));
    list.end();
    let mut list = object.array("completed_executors");
    framework
        .completed_executors
        .iter()
        .filter(sees)
        .for_each(|it| executor(list.object(), it, can_view_tasks(permissions, framework, it)));
    list.end();
    object.end();
}

fn executor(mut object: Object<'_>, executor: &Executor, with_tasks: bool) {
    let info = &executor.info;
    let resources = Resources::from_checked(executor.resources());
    object.field("id", &executor.id().value);
    object.field("name", info.name());
    object.field("source", info.source());
    object.field("container", &executor.container_id.to_string());
    object.field("directory", &executor.sandbox.display().to_string());
    object.serialize("resources", &Classic(&resources));
    let mut list = object.array("tasks");
    executor.launched.values().filter(|_| with_tasks).for_each(|it| classic::task(list.object(), it));
    list.end();
    let mut list = object.array("queued_tasks");
    executor.queued.values().filter(|_| with_tasks).for_each(|it| queued(list.object(), it));
    list.end();
    let mut list = object.array("completed_tasks");
    let completed = executor.completed.iter().chain(executor.terminated.values());
    completed.filter(|_| with_tasks).for_each(|it| classic::task(list.object(), it));
    list.end();
    object.optional("role", resources.allocation_role());
    object.optional("labels", info.labels.as_ref().map(|labels| &labels.labels));
    object.optional("type", info.r#type.map(|_| info.r#type().as_str_name()));
    object.end();
}

fn queued(mut object: Object<'_>, task: &TaskInfo) {
    let resources = Resources::from_checked(&task.resources);
    object.field("id", &task.task_id.value);
    object.field("name", &task.name);
    object.field("slave_id", &task.agent_id.value);
    object.serialize("resources", &Classic(&resources));
    object.field("role", resources.allocation_role().unwrap_or("*"));
    object.optional("executor_id", task.executor.as_ref().map(|executor| executor.executor_id.as_str()));
    if let Some(command) = &task.command {
        classic::command(object.object("command"), command);
    }
    object.optional("discovery", task.discovery.as_ref());
    object.end();
}
