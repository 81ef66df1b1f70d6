//! Follows the instances of services as they leave agents, before a drain or maintenance. See [`mesos_api::vacate`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesos_api::v1::master::call;
use mesos_api::v1::{Resource, Task};

use crate::change::{Agent, counted, has_id, hosts, scalar, volume_id};
use crate::client::Client;
use crate::output::span;
use crate::poll::poll;
use crate::problems::{Problem, facts};
use crate::volume_names::{name_of, with_sizes};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const SERVICES_SHOWN_MAX: usize = 20;

/// Returns whether a task is tied to its agent by persistent volumes. Its resources then have a labelled reservation.
fn is_resident(task: &Task) -> bool {
    task.resources.iter().any(|it: &Resource| it.reservations.iter().any(|it| it.labels.is_some()))
}

/// Returns the tasks of services on `agents`, each with whether its scheduler can move it to another agent.
fn service_tasks(client: &Client, agents: &[Agent]) -> anyhow::Result<Vec<(bool, Task)>> {
    let frameworks = client.ask(call::Type::GetFrameworks)?.get_frameworks.unwrap_or_default().frameworks;
    let infos = frameworks.into_iter().map(|it| it.framework_info);
    let vacating: BTreeSet<_> =
        infos.filter(mesos_api::vacate::is_supported).filter_map(|it| it.id).collect();
    if vacating.is_empty() {
        return Ok(Vec::new());
    }
    let is_leaving = |other| agents.iter().any(|it| has_id(other, &it.id));
    let all = client.agents()?;
    let has_other = all.iter().any(|other| !other.deactivated() && !is_leaving(other));
    let tasks = client.ask(call::Type::GetTasks)?.get_tasks.unwrap_or_default().tasks.into_iter();
    let tasks = tasks.filter(|task| {
        vacating.contains(&task.framework_id)
            && agents.iter().any(|it| it.id == task.agent_id.as_str())
            && !task.state().is_terminal()
    });
    Ok(tasks.map(|task| (has_other && !is_resident(&task), task)).collect())
}

/// Counts the tasks on `agents` that their scheduler can move to another agent.
pub(crate) fn movable_tasks(client: &Client, agents: &[Agent]) -> anyhow::Result<usize> {
    Ok(service_tasks(client, agents)?.iter().filter(|(moves, _)| *moves).count())
}

/// What happens to the services on agents that leave, by ID.
#[derive(Default)]
pub(crate) struct Impact {
    /// Their instances have volumes on the agents.
    resident: BTreeSet<String>,
    /// The size of each of these volumes in MB, by its name.
    volumes: BTreeMap<String, f64>,
    /// No other agent is active.
    stranded: BTreeSet<String>,
    moving: BTreeSet<String>,
    /// The agents whose tasks the leader does not know.
    recovering: Vec<Agent>,
}

impl Impact {
    pub(crate) fn of(client: &Client, agents: &[Agent]) -> anyhow::Result<Impact> {
        Impact::after(&BTreeSet::new(), client, agents)
    }

    /// Like `of`, once the volumes with the paths in `moved` have left.
    pub(crate) fn after(
        moved: &BTreeSet<String>,
        client: &Client,
        agents: &[Agent],
    ) -> anyhow::Result<Impact> {
        let recovering = agents.iter().filter(|it| it.is_recovering()).cloned().collect();
        let mut impact = Impact { recovering, ..Impact::default() };
        if agents.iter().all(|it| it.tasks == 0.0) {
            return Ok(impact);
        }
        for (moves, task) in service_tasks(client, agents)? {
            let Some((path, _)) = task.task_id.as_str().split_once(".instance-") else { continue };
            let volumes = task
                .resources
                .iter()
                .filter_map(|resource| Some((name_of(volume_id(resource)?), scalar(resource))));
            let volumes = BTreeMap::from_iter(volumes);
            if volumes.keys().any(|name| moved.contains(name)) {
                continue;
            }
            impact.volumes.extend(volumes);
            let services = match (moves, is_resident(&task)) {
                (true, _) => &mut impact.moving,
                (false, true) => &mut impact.resident,
                (false, false) => &mut impact.stranded,
            };
            services.insert(format!("/{}", path.replace('_', "/")));
        }
        Ok(impact)
    }

    /// Describes the instances that are not replaced.
    fn outages(&self) -> impl Iterator<Item = String> {
        let mut held_back = format!("their volumes cannot move by themselves: {}", with_sizes(&self.volumes));
        if self.volumes.keys().any(|name| name.starts_with('/')) {
            held_back += " (`mesos agents drain --move-volumes=AGENT` moves those of stacks)";
        }
        let causes = [(&self.resident, held_back), (&self.stranded, "no other agent is active".to_owned())];
        let known = causes.into_iter().filter_map(|(services, cause)| {
            Some(format!("instances of {} stay down, because {cause}", names(services)?))
        });
        known.chain((!self.recovering.is_empty()).then(|| {
            let hosts = hosts(&self.recovering);
            format!("the leader has not heard from {hosts} yet, and any instances with volumes there will stay down")
        }))
    }

    /// Returns the clauses for a confirmation prompt, each with a leading `; `.
    pub(crate) fn clauses(&self) -> String {
        let moving =
            names(&self.moving).map(|it| format!("instances of {it} move if another agent suits them"));
        self.outages().chain(moving).map(|it| format!("; {it}")).collect()
    }

    /// Returns why services cannot move, such as a quota. Each service is named only once.
    pub(crate) fn new_obstacles(&mut self, client: &Client) -> Vec<String> {
        if self.moving.is_empty() {
            return Vec::new();
        }
        // The drain continues, whether or not the master can explain it.
        let problems: Vec<Problem> = client.rows("problems", "kind:=waiting").unwrap_or_default();
        let mut obstacles = Vec::new();
        for problem in &problems {
            let Some(service) = problem.service.as_deref() else { continue };
            if self.moving.remove(service) {
                obstacles.push(facts(problem));
            }
        }
        obstacles
    }

    /// Prints the outages, because `--yes` skips the prompt.
    pub(crate) fn warn(&self, agents: &[Agent]) {
        self.outages().for_each(|outage| eprintln!("warning: {}: {outage}", hosts(agents)));
    }
}

/// Lists the first [`SERVICES_SHOWN_MAX`] services. `None` if there are none.
fn names(services: &BTreeSet<String>) -> Option<String> {
    let shown =
        services.iter().take(SERVICES_SHOWN_MAX).cloned().reduce(|all, one| format!("{all}, {one}"))?;
    Some(match services.len().saturating_sub(SERVICES_SHOWN_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    })
}

/// Tells the operator why the command waits, and how to stop waiting.
pub(crate) fn announce(agents: &[Agent], n_tasks: usize) {
    eprintln!(
        "{}: moving {} of services first. They wait for a replacement and for their scheduler (`mesos ps`, `mesos frameworks`); repeat with --grace=0secs to stop waiting",
        hosts(agents),
        counted(n_tasks as f64, "task")
    );
}

/// Waits until no movable task is left on `agents`, or until `limit` has passed.
pub(crate) fn wait(client: &Client, agents: &[Agent], limit: Duration) -> anyhow::Result<()> {
    if let left @ 1.. =
        poll(limit, POLL_INTERVAL, || movable_tasks(client, agents), |it| !matches!(it, Ok(1..)))?
    {
        let (tasks, limit) = (counted(left as f64, "task"), span(limit.as_secs_f64()));
        eprintln!("{}: {tasks} of services did not move within {limit}, and will be killed", hosts(agents));
    }
    Ok(())
}
