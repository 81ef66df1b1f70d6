//! `/containers`, `/monitor/statistics`, `/monitor/history` and `/containerizer/debug`: the status and usage of the containers.

use std::time::Duration;

use libprocess::http::{Answer, Request, Response, StatusCode};
use libprocess::{Context, Future, Promise};
use mesos_api::v1::{ContainerId, ContainerStatus, ExecutorId, FrameworkId, ResourceStatistics};
use mesos_auth::{Action, Permissions};
use serde::Serialize;
use serde_json::json;

use crate::actor::Agent;
use crate::http::permissions::can_view_container;
use crate::workload::{Executor, ExecutorState, describe};

/// Maximum queueing time for a statistics request. These requests are rate-limited, because each reads every
/// process of every container.
const WAIT_MAX: Duration = Duration::from_secs(10);

pub(in crate::http) fn statistics(agent: &mut Agent, request: Request, ctx: &mut Context<Agent>) -> Answer {
    match agent.statistics.reserve_within(ctx.now(), WAIT_MAX) {
        Some(Duration::ZERO) => statistics_now(agent, request).into(),
        Some(wait) => {
            let (promise, answer) = Promise::new();
            ctx.delay(wait, move |agent, _| promise.follow(statistics_now(agent, request)));
            answer.into()
        }
        None => {
            let text = "Too many requests for statistics are waiting already.";
            Response::text(StatusCode::SERVICE_UNAVAILABLE, text).into()
        }
    }
}

fn statistics_now(agent: &mut Agent, request: Request) -> Future<Response> {
    let permissions = agent.security.permissions(request.principal.clone());
    let all = with_usage(agent, &permissions, |container| {
        container.id.parent.is_none() && container.executor.is_some()
    });
    all.map(move |all| {
        let running = all.iter().filter(|container| container.statistics.is_some());
        request.json(documents(running, false))
    })
}

pub(in crate::http) fn containers(agent: &mut Agent, request: Request, _ctx: &mut Context<Agent>) -> Answer {
    let query = |name: &str| request.query.get(name).cloned();
    let shows = |name: &str| request.query.get(name).is_some_and(|value| value == "true" || value == "1");
    let (nested, standalone) = (shows("show_nested"), shows("show_standalone"));
    let (container_id, framework_id, executor_id) =
        (query("container_id"), query("framework_id"), query("executor_id"));
    if (container_id.is_some() && (framework_id.is_some() || executor_id.is_some()))
        || (executor_id.is_some() && framework_id.is_none())
    {
        let text = "Expecting 'container_id' alone, or 'framework_id' with or without 'executor_id'";
        return Response::text(StatusCode::BAD_REQUEST, text).into();
    }
    let wanted = |asked: &Option<String>, is: Option<&str>| asked.is_none() || asked.as_deref() == is;
    let permissions = agent.security.permissions(request.principal.clone());
    let all = with_usage(agent, &permissions, |container| {
        let executor = container.executor.as_ref();
        container.is_listed(nested, standalone)
            && wanted(&container_id, Some(&container.id.to_string()))
            && wanted(&framework_id, executor.map(|it| &*it.framework_id.value))
            && wanted(&executor_id, executor.map(|it| &*it.executor_id.value))
    });
    all.map(move |all| request.json(documents(all.iter(), true))).into()
}

/// Returns the [samples](mesos_api::usage::Sample) of one executor. It has none if the client may not view it.
pub(in crate::http) fn history(agent: &mut Agent, request: Request, _ctx: &mut Context<Agent>) -> Response {
    let Some((framework, executor)) = request.query.get("framework_id").zip(request.query.get("executor_id"))
    else {
        return Response::text(StatusCode::BAD_REQUEST, "Expecting 'framework_id' and 'executor_id'");
    };
    let permissions = agent.security.permissions(request.principal.clone());
    let series = agent.usage.series.get(&(framework.as_str().into(), executor.as_str().into()));
    if !permissions.allow(Action::GetEndpoint, Some("/containers")) {
        return Response::text(StatusCode::FORBIDDEN, "Not authorized to view containers");
    }
    let visible = series.filter(|it| permissions.allow(Action::ViewContainer, Some(&it.user)));
    Response::json(
        serde_json::to_vec(&Vec::from_iter(visible.into_iter().flat_map(|it| &it.samples)))
            .unwrap_or_default(),
    )
}

/// Lists the containers whose first process has not been forked yet.
pub(in crate::http) fn debug(agent: &mut Agent, request: Request, _ctx: &mut Context<Agent>) -> Response {
    let permissions = agent.security.permissions(request.principal.clone());
    let executors = agent.workload.executors().map(|(_, executor)| executor);
    let executors = executors.filter(|executor| executor.state == ExecutorState::Registering);
    let all = executors.map(|executor| (&executor.container_id, executor.pid)).chain(agent.nested.running());
    let pending = all.filter(|(id, pid)| pid.is_none() && can_view_container(agent, &permissions, id)).map(|(id, _)| {
        json!({ "operation": "launch", "component": "containerizer", "args": { "containerId": id.to_string() } })
    });
    request.json(json!({ "pending": pending.collect::<Vec<_>>() }).to_string())
}

/// A running or launching container.
pub(in crate::http) struct Container {
    pub(in crate::http) id: ContainerId,
    /// The root container's executor, or `None` for standalone containers.
    pub(in crate::http) executor: Option<Owner>,
    pub(in crate::http) status: ContainerStatus,
    /// `None` if the container is not running.
    pub(in crate::http) statistics: Option<Box<ResourceStatistics>>,
}

impl Container {
    /// Applies `show_nested` and `show_standalone`. As in Apache Mesos, only a root container counts as standalone.
    pub(in crate::http) fn is_listed(&self, nested: bool, standalone: bool) -> bool {
        if self.id.parent.is_some() { nested } else { self.executor.is_some() || standalone }
    }
}

pub(in crate::http) struct Owner {
    pub(in crate::http) framework_id: FrameworkId,
    pub(in crate::http) executor_id: ExecutorId,
    pub(in crate::http) name: String,
    source: String,
}

/// Collects status and usage for the containers that match `wanted` and that the client may view.
pub(in crate::http) fn with_usage(
    agent: &mut Agent,
    permissions: &Permissions,
    wanted: impl Fn(&Container) -> bool,
) -> Future<Vec<Container>> {
    let Some(containerizer) = agent.containerizer() else { return Future::ready(Vec::new()) };
    let owner = |executor: &Executor| Owner {
        framework_id: executor.framework_id.clone(),
        executor_id: executor.id().clone(),
        name: executor.name().to_owned(),
        source: executor.info.source().to_owned(),
    };
    let executors = agent.workload.executors().map(|(_, executor)| (&executor.container_id, executor.pid));
    let all = executors.chain(agent.nested.running());
    let all = all.map(|(id, pid)| {
        let mut status = ContainerStatus::default();
        describe(&mut status, id, pid, &agent.workload.settings.ip);
        let executor = agent.workload.executor_of(id.root()).map(owner);
        Container { id: id.clone(), executor, status, statistics: None }
    });
    let all: Vec<_> = all.filter(|it| wanted(it) && can_view_container(agent, permissions, &it.id)).collect();
    // A container that terminates in the meantime has no usage.
    let usages = containerizer.usages(all.iter().map(|container| container.id.clone()).collect());
    usages.map(move |usages| {
        let mut all = all;
        for (container, usage) in all.iter_mut().zip(usages) {
            let Some(usage) = usage else { continue };
            container.statistics = Some(usage.statistics);
            let described = std::mem::replace(&mut container.status, usage.status);
            container.status.container_id = described.container_id;
            container.status.executor_pid = container.status.executor_pid.or(described.executor_pid);
            if container.status.network_infos.is_empty() {
                container.status.network_infos = described.network_infos;
            }
        }
        all
    })
}

/// The typical size of a [`Document`] as JSON.
const DOCUMENT_BYTES: usize = 1280;

#[derive(Serialize)]
struct Document<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    container_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    executor_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    executor_name: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    framework_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    statistics: Option<&'a ResourceStatistics>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<&'a ContainerStatus>,
}

fn documents<'a>(containers: impl Iterator<Item = &'a Container>, with_status: bool) -> Vec<u8> {
    let documents = containers.map(|container| {
        let owner = container.executor.as_ref();
        Document {
            container_id: with_status.then_some(&*container.id.value),
            executor_id: owner.map(|it| &*it.executor_id.value),
            executor_name: owner.map(|it| &*it.name),
            framework_id: owner.map(|it| &*it.framework_id.value),
            source: owner.map(|it| &*it.source),
            statistics: container.statistics.as_deref(),
            status: with_status.then_some(&container.status),
        }
    });
    let documents: Vec<_> = documents.collect();
    let mut json = Vec::with_capacity(documents.len() * DOCUMENT_BYTES);
    mesos_api::json::write(&mut json, &documents);
    json
}
