//! Read-only agent API calls.

use libprocess::Future;
use mesos_api::secrets::HideSecrets;
use mesos_api::v1::TimeInfo;
use mesos_api::v1::agent::{Call, Response as Said, call, response};
use mesos_auth::Permissions;

use crate::actor::Agent;
use crate::http::permissions::{can_view_executor, can_view_framework, can_view_operation, can_view_tasks};
use crate::http::views::containers::{Container, with_usage};
use crate::workload::{Executor, Framework, staging_task};

/// Handles a read-only call. Returns `None` for other call types.
pub(super) fn read(agent: &mut Agent, permissions: &Permissions, call: &Call) -> Option<Future<Said>> {
    let mut said = Said::default();
    let kind = match call.r#type() {
        call::Type::GetState => {
            said.get_state = Some(response::GetState {
                get_tasks: Some(tasks(agent, permissions)),
                get_executors: Some(executors(agent, permissions)),
                get_frameworks: Some(frameworks(agent, permissions)),
            });
            response::Type::GetState
        }
        call::Type::GetFrameworks => {
            said.get_frameworks = Some(frameworks(agent, permissions));
            response::Type::GetFrameworks
        }
        call::Type::GetExecutors => {
            said.get_executors = Some(executors(agent, permissions));
            response::Type::GetExecutors
        }
        call::Type::GetTasks => {
            said.get_tasks = Some(tasks(agent, permissions));
            response::Type::GetTasks
        }
        call::Type::GetAgent => {
            said.get_agent = Some(response::GetAgent {
                agent_info: Some(agent.workload.info.clone()),
                drain_config: agent.workload.draining,
                estimated_drain_start_time: (agent.workload.drained_since)
                    .map(|secs| TimeInfo { nanoseconds: (secs * 1e9) as i64 }),
            });
            response::Type::GetAgent
        }
        call::Type::GetOperations => {
            let operations =
                agent.operations.all().filter(|it| can_view_operation(permissions, it)).cloned().collect();
            said.get_operations = Some(response::GetOperations { operations });
            response::Type::GetOperations
        }
        call::Type::GetResourceProviders => {
            said.get_resource_providers = Some(response::GetResourceProviders::default());
            response::Type::GetResourceProviders
        }
        call::Type::GetContainers => {
            let shows = call.get_containers.unwrap_or_default();
            let all = with_usage(agent, permissions, |it| {
                it.is_listed(shows.show_nested(), shows.show_standalone())
            });
            return Some(all.map(|all| Said {
                r#type: Some(response::Type::GetContainers as i32),
                get_containers: Some(response::GetContainers {
                    containers: all.into_iter().map(shown).collect(),
                }),
                ..Default::default()
            }));
        }
        _ => return None,
    };
    said.r#type = Some(kind as i32);
    Some(Future::ready(said))
}

fn shown(container: Container) -> response::get_containers::Container {
    let (framework_id, executor_id, executor_name) = match container.executor {
        Some(executor) => (Some(executor.framework_id), Some(executor.executor_id), Some(executor.name)),
        None => (None, None, None),
    };
    response::get_containers::Container {
        framework_id,
        executor_id,
        executor_name,
        container_id: container.id.value.clone().into(),
        container_status: Some(container.status),
        resource_statistics: container.statistics.map(|it| *it),
    }
}

fn frameworks(agent: &Agent, permissions: &Permissions) -> response::GetFrameworks {
    let shown = |info: &mesos_api::v1::FrameworkInfo| response::get_frameworks::Framework {
        framework_info: info.clone(),
    };
    let sees = |it: &&Framework| can_view_framework(permissions, it);
    response::GetFrameworks {
        frameworks: agent.workload.frameworks().filter(sees).map(|it| shown(&it.info)).collect(),
        completed_frameworks: (agent.workload.completed_frameworks().filter(sees))
            .map(|it| shown(&it.info))
            .collect(),
    }
}

/// Returns the executors of all visible frameworks, each with its framework and whether it is live.
fn all<'a>(
    agent: &'a Agent,
    permissions: &'a Permissions,
) -> impl Iterator<Item = (&'a Framework, &'a Executor, bool)> {
    let frameworks = agent.workload.frameworks().chain(agent.workload.completed_frameworks());
    frameworks.filter(|framework| can_view_framework(permissions, framework)).flat_map(|framework| {
        let live = framework.executors.values().map(move |executor| (framework, executor, true));
        live.chain(framework.completed_executors.iter().map(move |executor| (framework, executor, false)))
    })
}

fn executors(agent: &Agent, permissions: &Permissions) -> response::GetExecutors {
    let mut shown = response::GetExecutors::default();
    let seen =
        all(agent, permissions).filter(|(framework, it, _)| can_view_executor(permissions, framework, it));
    for (_, executor, is_live) in seen {
        let list = if is_live { &mut shown.executors } else { &mut shown.completed_executors };
        list.push(response::get_executors::Executor {
            executor_info: executor.info.clone().without_secrets(),
        });
    }
    shown
}

fn tasks(agent: &Agent, permissions: &Permissions) -> response::GetTasks {
    let mut shown = response::GetTasks::default();
    for (_, executor, _) in
        all(agent, permissions).filter(|(framework, it, _)| can_view_tasks(permissions, framework, it))
    {
        let queued = executor.queued.values().cloned();
        shown
            .queued_tasks
            .extend(queued.map(|task| staging_task(task, &executor.framework_id, executor.for_command_task)));
        shown.launched_tasks.extend(executor.launched.values().cloned());
        shown.terminated_tasks.extend(executor.terminated.values().cloned());
        shown.completed_tasks.extend(executor.completed.iter().cloned());
    }
    shown
}
