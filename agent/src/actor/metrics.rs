//! The agent's metrics.

use libprocess::Context;
use libprocess::daemon::DaemonContext;
use mesos_api::internal::{StatusUpdate, agent_condition};
use mesos_api::resources::Resources;
use mesos_api::v1::TaskState;
use mesos_containerizer::host::machine::scalar_amount;

use super::{Agent, AgentState};
use crate::task_state;
use crate::workload::{ExecutorState, FrameworkState};

/// Counter names by terminal task state.
const TERMINAL_COUNTERS: [(TaskState, &str); 5] = [
    (TaskState::TaskFinished, "slave/tasks_finished"),
    (TaskState::TaskFailed, "slave/tasks_failed"),
    (TaskState::TaskKilled, "slave/tasks_killed"),
    (TaskState::TaskLost, "slave/tasks_lost"),
    (TaskState::TaskGone, "slave/tasks_gone"),
];

/// Returns the counter for the update's terminal state, or `None` if the state has no counter.
pub(super) fn terminal_counter(update: &StatusUpdate) -> Option<&'static str> {
    let state = task_state::of(&update.status);
    TERMINAL_COUNTERS.into_iter().find(|(end, _)| *end == state).map(|(_, counter)| counter)
}

/// Registers the agent's metrics.
pub(super) fn install(ctx: &mut Context<Agent>) {
    for name in [
        "valid_status_updates",
        "invalid_status_updates",
        "valid_framework_messages",
        "invalid_framework_messages",
        "unauthenticated_executor_messages",
    ] {
        ctx.metrics().counter(&format!("slave/{name}"));
    }
    for name in [
        "container_launch_errors",
        "recovery_errors",
        "executors_preempted",
        "executors_terminated",
        "test_launches",
    ] {
        ctx.metrics().counter(&format!("slave/{name}"));
    }
    for (_, counter) in TERMINAL_COUNTERS {
        ctx.metrics().counter(counter);
    }
    // There are no resource providers, but dashboards expect these names.
    ctx.metrics().gauge("resource_provider_manager/subscribed");
    for event in ["subscribe", "disconnect"] {
        ctx.metrics().counter(&format!("resource_provider_manager/events/{event}"));
    }
    ctx.pull_gauge("slave/registered", |agent: &Agent| f64::from(agent.state == AgentState::Running));
    ctx.pull_gauge("slave/cannot_checkpoint", |agent: &Agent| {
        f64::from(agent.checkpoints.refusal().is_some())
    });
    let conditions = [
        ("disk_space", agent_condition::Type::DiskSpace),
        ("disk_inodes", agent_condition::Type::DiskInodes),
        ("disk_unwritable", agent_condition::Type::DiskUnwritable),
        ("disk_hung", agent_condition::Type::DiskHung),
        ("launches_failing", agent_condition::Type::LaunchesFailing),
    ];
    for (name, kind) in conditions {
        ctx.pull_gauge(&format!("slave/conditions/{name}"), move |agent: &Agent| {
            f64::from(agent.conditions().iter().any(|it| it.r#type() == kind))
        });
    }
    ctx.pull_gauge("slave/frameworks_active", |agent: &Agent| {
        agent.workload.frameworks().filter(|framework| framework.state == FrameworkState::Running).count()
            as f64
    });
    let states = [
        ("registering", ExecutorState::Registering),
        ("recovering", ExecutorState::Recovering),
        ("running", ExecutorState::Running),
        ("terminating", ExecutorState::Terminating),
    ];
    for (name, state) in states {
        ctx.pull_gauge(&format!("slave/executors_{name}"), move |agent: &Agent| {
            agent.workload.executors().filter(|(_, executor)| executor.state == state).count() as f64
        });
    }
    let live = [
        ("staging", TaskState::TaskStaging),
        ("starting", TaskState::TaskStarting),
        ("running", TaskState::TaskRunning),
        ("killing", TaskState::TaskKilling),
    ];
    for (name, state) in live {
        ctx.pull_gauge(&format!("slave/tasks_{name}"), move |agent: &Agent| {
            let queued =
                |agent: &Agent| agent.workload.executors().map(|(_, e)| e.queued.len()).sum::<usize>();
            let launched = agent.workload.executors().flat_map(|(_, executor)| executor.launched.values());
            let launched = launched.filter(|task| task_state::of_task(task) == state).count();
            (launched + if state == TaskState::TaskStaging { queued(agent) } else { 0 }) as f64
        });
    }
    ctx.uptime_gauge("slave/uptime_secs");
    for name in ["cpus", "gpus", "mem", "disk"] {
        for (kind, is_revocable) in [("", false), ("_revocable", true)] {
            let amount = move |resources: Resources| {
                let of_kind = if is_revocable { resources.revocable() } else { resources.non_revocable() };
                scalar_amount(&of_kind.to_messages(), name)
            };
            let total = move |agent: &Agent| {
                let own = Resources::from_checked(&agent.workload.info.resources);
                amount(own + &agent.oversubscription.total)
            };
            let used = move |agent: &Agent| {
                let held = agent.workload.executors().flat_map(|(_, executor)| executor.resources());
                amount(Resources::from_checked(held))
            };
            ctx.pull_gauge(&format!("slave/{name}{kind}_total"), total);
            ctx.pull_gauge(&format!("slave/{name}{kind}_used"), used);
            ctx.pull_gauge(&format!("slave/{name}{kind}_percent"), move |agent: &Agent| {
                let total = total(agent);
                if total > 0.0 { used(agent) / total } else { 0.0 }
            });
        }
    }
}
