//! The real queue, with a master and workers that respond at once and never fail.

use std::collections::BTreeMap;

use mesos_api::Timestamp;
use mesos_api::v1::{TaskState, TaskStatus};
use mesos_batch::plan::model::Model;
use mesos_batch::queue::{Effect, Queue, QueueError};
use mesos_batch_api::protocol::{Outcome, Report};
use mesos_batch_api::{Command, JobId, JobSpec, NodeShare, Program, State, Submission};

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
    running: BTreeMap<(Timestamp, JobId), Vec<NodeShare>>,
}

fn ready() -> Report {
    Report { endpoint: Some(Default::default()), ..Report::default() }
}

impl Cluster {
    pub(super) fn new(nodes: &Nodes, origin: Timestamp) -> Cluster {
        let (mut queue, mut master) = (Queue::default(), Model::default());
        (1..=nodes.count).for_each(|n| master.add_agent(&format!("n{n}"), &nodes.resources));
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

    pub(super) fn next_end(&self) -> Option<Timestamp> {
        self.running.keys().next().map(|(end, _)| *end)
    }

    /// Completes the jobs whose run time is over.
    pub(super) fn advance_to(&mut self, now: Timestamp) {
        self.now = now;
        while let Some(job) = self.running.first_entry().filter(|it| it.key().0 <= now) {
            let nodes = job.remove();
            let outcomes = vec![Outcome { sequence: 1, state: State::Completed, ..Outcome::default() }];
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
            if let Effect::Launch { placement, .. } = effect {
                self.launch(placement.job, placement.nodes);
            }
        }
        self.queue.planner.resources_returned();
    }

    fn launch(&mut self, id: JobId, nodes: Vec<NodeShare>) {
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
        self.running.insert((end, id), nodes);
    }

    fn report(&mut self, nodes: &[NodeShare], report: &Report) {
        nodes.iter().for_each(|it| self.queue.report(&it.task_id, &it.agent_id, report.clone(), self.now));
    }
}
