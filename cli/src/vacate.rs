//! Follows the instances of services as they leave agents, before a drain or maintenance. See [`mesos_api::vacate`].

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use mesos_api::v1::master::call;
use mesos_api::v1::{Resource, Task};

use crate::change::{Agent, counted, has_id, hosts};
use crate::client::Client;
use crate::output::span;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns whether a task is tied to its agent by persistent volumes. A pod's volumes belong to its executor, but all
/// resources of such an instance have a labelled reservation.
fn is_resident(task: &Task) -> bool {
    task.resources.iter().any(|it: &Resource| it.reservations.iter().any(|it| it.labels.is_some()))
}

/// Counts the tasks on `agents` that their scheduler can move to another agent.
pub(crate) fn movable_tasks(client: &Client, agents: &[Agent]) -> anyhow::Result<usize> {
    let frameworks = client.ask(call::Type::GetFrameworks)?.get_frameworks.unwrap_or_default().frameworks;
    let infos = frameworks.into_iter().map(|it| it.framework_info);
    let vacating: BTreeSet<_> =
        infos.filter(mesos_api::vacate::is_supported).filter_map(|it| it.id).collect();
    if vacating.is_empty()
        || client
            .agents()?
            .iter()
            .all(|other| other.deactivated() || agents.iter().any(|it| has_id(other, &it.id)))
    {
        return Ok(0);
    }
    let is_movable = |task: &&Task| {
        vacating.contains(&task.framework_id)
            && agents.iter().any(|it| it.id == task.agent_id.as_str())
            && !task.state().is_terminal()
            && !is_resident(task)
    };
    Ok(client
        .ask(call::Type::GetTasks)?
        .get_tasks
        .unwrap_or_default()
        .tasks
        .iter()
        .filter(is_movable)
        .count())
}

/// Tells the operator why the command waits, and how to stop waiting.
pub(crate) fn announce(agents: &[Agent], n_tasks: usize) {
    eprintln!(
        "{}: moving {} of services first. `mesos status` shows obstacles; repeat with --grace=0secs to stop waiting",
        hosts(agents),
        counted(n_tasks as f64, "task")
    );
}

/// Waits until no movable task is left on `agents`, or until `limit` has passed.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
pub(crate) fn wait(client: &Client, agents: &[Agent], limit: Duration) -> anyhow::Result<()> {
    let started = Instant::now();
    while let left @ 1.. = movable_tasks(client, agents)? {
        if started.elapsed() >= limit {
            let (tasks, limit) = (counted(left as f64, "task"), span(limit.as_secs_f64()));
            eprintln!(
                "{}: {tasks} of services did not move within {limit}, and will be killed",
                hosts(agents)
            );
            break;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
