//! The real queue, with a master and workers that respond at once and never fail.

use std::collections::BTreeMap;

use mesos_api::Timestamp;
use mesos_api::preemptible::Preemptible;
use mesos_api::resources::{Name, Quantities, Scalar};
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{TaskState, TaskStatus};
use mesos_batch::plan::model::Model;
use mesos_batch::queue::{Effect, Queue, QueueError};
use mesos_batch_api::protocol::{Outcome, Report};
use mesos_batch_api::{Command, JobId, JobSpec, NodeShare, Program, State, Submission};
use mesos_capacity::{Load, PreemptibleTask, amounts};

use super::{Nodes, Run, TracedJob};

const ROLE: &str = "*";

pub(super) struct Cluster {
    /// In the order of their starts.
    pub(super) runs: Vec<Run>,
    queue: Queue,
    master: Model,
    total_cpus: f64,
    /// The time of the first submission.
    origin: Timestamp,
    now: Timestamp,
    /// The submit time in the trace, and the run time in seconds.
    waiting: BTreeMap<JobId, (Timestamp, u64)>,
    /// By the time at which they end.
    running: BTreeMap<(Timestamp, JobId), Attempt>,
}

struct Attempt {
    nodes: Vec<NodeShare>,
    started: Timestamp,
    /// The job's entry in [`Cluster::waiting`].
    job: (Timestamp, u64),
    preemptible: Option<Preemptible>,
    is_preempted: bool,
}

/// What a preemption has cost.
#[derive(Default)]
pub(super) struct Preempted {
    pub(super) grace_secs: u64,
    pub(super) lost_cpu_secs: f64,
}

impl Attempt {
    fn cpus(&self) -> f64 {
        self.nodes.iter().map(|node| node.cpus).sum()
    }

    fn held_on(&self, node: &str) -> Option<Quantities> {
        let share = self.nodes.iter().find(|share| share.agent_id == node)?;
        Some(
            [
                (Name::CPUS, Scalar::from_f64(share.cpus).ok()?),
                (Name::MEM, Scalar::from_units(share.mem_mib)),
            ]
            .into_iter()
            .collect(),
        )
    }
}

/// Returns the agent ID of the node with this index.
fn node_name(index: usize) -> String {
    format!("n{}", index + 1)
}

fn ready() -> Report {
    Report { endpoint: Some(Default::default()), ..Report::default() }
}

impl Cluster {
    pub(super) fn new(nodes: &Nodes, origin: Timestamp) -> Cluster {
        let (mut queue, mut master) = (Queue::default(), Model::default());
        (0..nodes.count as usize).for_each(|index| master.add_agent(&node_name(index), &nodes.resources));
        queue.planner.set_capacity(master.capacity.clone(), origin);
        Cluster {
            runs: Vec::new(),
            queue,
            master,
            total_cpus: nodes.cpus_each() * f64::from(nodes.count),
            origin,
            now: origin,
            waiting: BTreeMap::new(),
            running: BTreeMap::new(),
        }
    }

    pub(super) fn submit(&mut self, TracedJob { job, run_secs, .. }: &TracedJob) -> Result<(), QueueError> {
        let submission = Submission {
            spec: JobSpec { role: ROLE.to_owned(), ..job.spec.clone() },
            program: Program { command: Command::Argv(vec!["job".to_owned()]), ..Program::default() },
            ..Submission::default()
        };
        let id = self.queue.submit(submission, job.owner.clone(), self.now)?.id;
        self.waiting.insert(id, (job.submitted_at, *run_secs));
        Ok(())
    }

    pub(super) fn has_waiting_jobs(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn n_waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Returns the CPUs of the running jobs, without those that are in their grace period.
    pub(super) fn working_cpus(&self) -> f64 {
        self.running.values().filter(|attempt| !attempt.is_preempted).map(Attempt::cpus).sum()
    }

    pub(super) fn held_on(&self, node: usize) -> Quantities {
        let name = node_name(node);
        self.running
            .values()
            .filter_map(|attempt| attempt.held_on(&name))
            .fold(Quantities::new(), |sum, held| sum + &held)
    }

    /// Returns the tasks that may still be preempted on a node with the resources `total`.
    pub(super) fn preemptible_on(&self, node: usize, total: &Quantities) -> Vec<PreemptibleTask> {
        let name = node_name(node);
        let describe = |attempt: &Attempt| {
            Some(PreemptibleTask::new(
                attempt.preemptible?,
                Load::of_task(attempt.held_on(&name)?, None),
                total,
                self.now.0,
            ))
        };
        self.running.values().filter(|attempt| !attempt.is_preempted).filter_map(describe).collect()
    }

    /// Tells the queue what services hold on each node.
    pub(super) fn set_services(&mut self, by_node: &[Quantities]) {
        for (index, held) in by_node.iter().enumerate() {
            if let Some(agent) = self.master.capacity.agents.get_mut(&node_name(index)) {
                agent.services = amounts(held);
            }
        }
        self.queue.planner.set_capacity(self.master.capacity.clone(), self.now);
    }

    /// Makes a [gang](Preemptible::gang) stop at the end of its grace period.
    pub(super) fn preempt(&mut self, gang: u64) -> Preempted {
        let is_victim =
            |_: &_, attempt: &mut Attempt| attempt.preemptible.is_some_and(|label| label.gang == gang);
        let Some(((_, id), mut attempt)) = self.running.extract_if(.., is_victim).next() else {
            return Preempted::default();
        };
        for node in &attempt.nodes {
            let (state, reason) = (TaskState::TaskKilling.into(), Some(Reason::ContainerPreempted.into()));
            self.queue.status(
                &TaskStatus { task_id: node.task_id.as_str().into(), state, reason, ..TaskStatus::default() },
                self.now,
            );
        }
        let grace_secs = attempt.preemptible.map_or(0, |label| label.grace_secs);
        let lost_cpu_secs = attempt.cpus() * self.now.secs_since(attempt.started) as f64;
        attempt.is_preempted = true;
        self.running.insert((self.now.after_secs(grace_secs), id), attempt);
        Preempted { grace_secs, lost_cpu_secs }
    }

    pub(super) fn next_end(&self) -> Option<Timestamp> {
        self.running.keys().next().map(|(end, _)| *end)
    }

    /// Completes the jobs whose run time is over.
    pub(super) fn advance_to(&mut self, now: Timestamp) {
        self.now = now;
        while let Some(job) = self.running.first_entry().filter(|it| it.key().0 <= now) {
            let ((_, id), Attempt { nodes, job, is_preempted, .. }) = job.remove_entry();
            if is_preempted {
                self.waiting.insert(id, job);
            }
            let state = if is_preempted { State::Preempted } else { State::Completed };
            let outcomes = vec![Outcome { sequence: 1, state, ..Outcome::default() }];
            self.report(&nodes, &Report { received: 1, outcomes, ..ready() });
            for node in nodes {
                let state = TaskState::TaskFinished.into();
                self.queue.status(
                    &TaskStatus { task_id: node.task_id.into(), state, ..TaskStatus::default() },
                    now,
                );
            }
        }
        self.queue.tick(now);
    }

    /// Offers the free resources. Returns whether any job has started.
    pub(super) fn start_jobs(&mut self) -> bool {
        let n_started = self.runs.len();
        self.schedule();
        if self.queue.planner.take_revive() {
            self.master.offer(&mut self.queue.planner, ROLE, self.now);
            self.schedule();
        }
        self.runs.len() > n_started
    }

    fn schedule(&mut self) {
        self.queue.schedule(self.now);
        // There is no store, and no client watches.
        self.queue.take_dirty();
        self.queue.take_changed();
        for effect in self.queue.take_effects() {
            if let Effect::Launch { placement, preemptible, .. } = effect {
                self.launch(placement.job, placement.nodes, preemptible);
            }
        }
        self.queue.planner.resources_returned();
    }

    fn launch(&mut self, id: JobId, nodes: Vec<NodeShare>, preemptible: Option<Preemptible>) {
        let Some((submitted, run_secs)) = self.waiting.remove(&id) else { return };
        self.report(&nodes, &ready());
        self.report(&nodes, &Report { received: 1, ..ready() });
        let (end, secs) =
            (self.now.after_secs(run_secs), |time: Timestamp| time.secs_since(self.origin) as f64);
        self.runs.push(Run {
            submitted: secs(submitted),
            start: secs(self.now),
            end: secs(end),
            share: nodes.iter().map(|it| it.cpus).sum::<f64>() / self.total_cpus,
            n_nodes: nodes.len(),
        });
        let attempt = Attempt {
            nodes,
            started: self.now,
            job: (submitted, run_secs),
            preemptible,
            is_preempted: false,
        };
        self.running.insert((end, id), attempt);
    }

    fn report(&mut self, nodes: &[NodeShare], report: &Report) {
        nodes.iter().for_each(|it| self.queue.report(&it.task_id, &it.agent_id, report.clone(), self.now));
    }
}
