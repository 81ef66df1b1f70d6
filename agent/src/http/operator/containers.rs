//! Agent API calls for nested and standalone containers.

use libprocess::http::StatusCode;
use libprocess::{Context, Future};
use mesos_api::rates::Rate;
use mesos_api::v1::agent::{Call, Response as Said, call, response};
use mesos_api::v1::{ContainerId, TaskResourceLimitation};
use mesos_containerizer::{ResourceLimits, Termination};

use super::{Reply, missing};
use crate::actor::Agent;
use crate::actor::nested::{Launched, NestedLaunch, Refused};

/// Handles a container call. Returns `None` for other call types.
pub(super) fn operate(agent: &mut Agent, call: Call, ctx: &mut Context<Agent>) -> Option<Future<Reply>> {
    let kind = call.r#type();
    let done = |done: Result<(), Refused>| Future::ready(done.map(|()| (StatusCode::OK, None)));
    let missing = || Future::ready(Err(missing(kind)));
    Some(match kind {
        call::Type::LaunchContainer => match call.launch_container {
            None => missing(),
            Some(it) if !Rate::all_in(&it.limits).is_empty() => {
                let why = "Only a command task can have limits on disk I/O or bandwidth";
                Future::ready(Err((StatusCode::BAD_REQUEST, why.to_owned())))
            }
            Some(it) => launch(
                agent,
                NestedLaunch {
                    id: it.container_id,
                    command: it.command,
                    container: it.container,
                    resources: it.resources,
                    limits: ResourceLimits::of(&it.limits),
                },
                ctx,
            ),
        },
        call::Type::LaunchNestedContainer => match call.launch_nested_container {
            None => missing(),
            Some(it) if it.container_id.parent.is_none() => {
                let why = "Expecting 'container_id.parent' to be present";
                Future::ready(Err((StatusCode::BAD_REQUEST, why.to_owned())))
            }
            Some(it) => launch(
                agent,
                NestedLaunch {
                    id: it.container_id,
                    command: it.command,
                    container: it.container,
                    resources: Vec::new(),
                    limits: ResourceLimits::default(),
                },
                ctx,
            ),
        },
        // Only reached from the built-in executors, which do not read the output.
        call::Type::LaunchNestedContainerSession => match call.launch_nested_container_session {
            None => missing(),
            Some(it) => {
                let Some(outer) = it.container_id.parent.as_deref().cloned() else { return Some(missing()) };
                agent
                    .launch_check(outer, it.container_id.value, it.command.unwrap_or_default(), ctx)
                    .map(|launched| launched.map(|_| (StatusCode::OK, None)))
            }
        },
        call::Type::WaitContainer => match call.wait_container {
            None => missing(),
            Some(it) => wait(agent, &it.container_id, ctx, |ended| Said {
                r#type: Some(response::Type::WaitContainer as i32),
                wait_container: Some(ended),
                ..Default::default()
            }),
        },
        call::Type::WaitNestedContainer => match call.wait_nested_container {
            None => missing(),
            Some(it) => wait(agent, &it.container_id, ctx, |ended| Said {
                r#type: Some(response::Type::WaitNestedContainer as i32),
                wait_nested_container: Some(response::WaitNestedContainer {
                    exit_status: ended.exit_status,
                    state: ended.state,
                    reason: ended.reason,
                    limitation: ended.limitation,
                    message: ended.message,
                }),
                ..Default::default()
            }),
        },
        call::Type::KillContainer => match call.kill_container {
            None => missing(),
            Some(it) => done(agent.kill_nested(&it.container_id, it.signal)),
        },
        call::Type::KillNestedContainer => match call.kill_nested_container {
            None => missing(),
            Some(it) => done(agent.kill_nested(&it.container_id, it.signal)),
        },
        call::Type::RemoveContainer => match call.remove_container {
            None => missing(),
            Some(it) => done(agent.remove_nested(&it.container_id, ctx)),
        },
        call::Type::RemoveNestedContainer => match call.remove_nested_container {
            None => missing(),
            Some(it) => done(agent.remove_nested(&it.container_id, ctx)),
        },
        call::Type::PruneImages => {
            let excluded = call.prune_images.unwrap_or_default().excluded_images;
            let excluded = excluded.into_iter().filter_map(|image| Some(image.docker?.name)).collect();
            let pruned = agent.containerizer().map(|it| it.prune_images(excluded));
            pruned.unwrap_or_else(|| Future::ready(Ok(()))).map(|pruned| match pruned {
                Ok(()) => Ok((StatusCode::OK, None)),
                Err(why) => Err((StatusCode::INTERNAL_SERVER_ERROR, mesos_api::error::with_causes(&why))),
            })
        }
        _ => return None,
    })
}

fn launch(agent: &mut Agent, launch: NestedLaunch, ctx: &mut Context<Agent>) -> Future<Reply> {
    agent.launch_nested(launch, ctx).map(|launched| {
        launched.map(|launched| match launched {
            Launched::Now => (StatusCode::OK, None),
            Launched::Already => (StatusCode::ACCEPTED, None),
        })
    })
}

fn wait(
    agent: &mut Agent,
    id: &ContainerId,
    ctx: &mut Context<Agent>,
    say: impl FnOnce(response::WaitContainer) -> Said + Send + 'static,
) -> Future<Reply> {
    let mut ended = match agent.wait_for_nested(id) {
        Ok(ended) => ended.map(wait_response),
        Err(refused) => return Future::ready(Err(refused)),
    };
    // The message of a check's container is the end of its output.
    if let Some(output) = agent.take_check_output(id) {
        ended = ctx.and_then(ended, move |_, ended, ctx| {
            let line = ctx.try_blocking(move || output.into_line());
            line.map(move |line| response::WaitContainer { message: Some(line), ..ended })
        });
    }
    ended.map(|ended| Ok((StatusCode::OK, Some(say(ended)))))
}

fn wait_response(ended: Termination) -> response::WaitContainer {
    let resources = ended.limited_resources;
    response::WaitContainer {
        exit_status: ended.status,
        state: ended.state.map(|state| state as i32),
        reason: ended.reason.map(|reason| reason as i32),
        limitation: (!resources.is_empty()).then_some(TaskResourceLimitation { resources }),
        // Without a reason, the message adds nothing to the exit status.
        message: ended.reason.map(|_| ended.message),
    }
}
