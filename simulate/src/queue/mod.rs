//! Replays a trace through the batch queue, and through first come, first served (FCFS).
//!
//! Offers and launches take no time, and each job runs as long as it did in the trace.

mod cluster;
mod plot;
mod pool;
mod workload;

use std::collections::VecDeque;

use cluster::Cluster;
use mesos_api::resources::Quantities;
use mesos_batch::queue::QueueError;
pub use plot::{plot, plot_pool};
pub use pool::{Layout, PoolOutcome, run_pool};
pub use workload::{TracedJob, mixed_workload, read_trace};

/// Identical nodes.
#[derive(Clone, Debug)]
pub struct Nodes {
    /// At least 1.
    pub count: u32,
    /// Of each node.
    pub resources: Quantities,
}

impl Nodes {
    fn cpus_each(&self) -> f64 {
        self.resources.get(&"cpus".into()).to_f64()
    }

    /// Removes the jobs that the queue would refuse, and returns the reasons.
    pub fn refuse_infeasible(&self, jobs: &mut Vec<TracedJob>) -> Vec<QueueError> {
        let (mut cluster, mut errors) = (Cluster::new(self, Default::default()), Vec::new());
        jobs.retain(|job| match cluster.submit(job) {
            Ok(()) | Err(QueueError::Limit(_)) => true,
            Err(error) => {
                errors.push(error);
                false
            }
        });
        errors
    }
}

/// The order in which jobs start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// Fair share with backfill, as in a real cluster.
    Queue,
    /// No job starts before an earlier job. The placement is the same.
    Fcfs,
}

impl Policy {
    /// In the order of tables and legends.
    pub const ALL: [Policy; 2] = [Policy::Queue, Policy::Fcfs];

    /// Returns the label in tables and legends.
    pub fn name(self) -> &'static str {
        match self {
            Policy::Queue => "fair share and backfill",
            Policy::Fcfs => "first come, first served",
        }
    }
}

/// When one job ran. Times are in seconds since the first submission.
#[derive(Clone, Debug, PartialEq)]
struct Run {
    submitted: f64,
    start: f64,
    end: f64,
    /// The fraction of the cluster's CPUs.
    share: f64,
    n_nodes: usize,
}

/// The schedule that a policy has produced.
#[derive(Clone, Debug, PartialEq)]
pub struct Replay {
    /// The policy.
    pub policy: Policy,
    runs: Vec<Run>,
}

impl Replay {
    /// Returns the seconds from the first submission until the last job has ended.
    pub fn makespan(&self) -> f64 {
        self.runs.iter().map(|it| it.end).fold(0.0, f64::max)
    }

    /// Returns the mean fraction of the CPUs that is allocated during the makespan.
    pub fn utilization(&self) -> f64 {
        self.utilization_during(0.0, self.makespan())
    }

    fn utilization_during(&self, from: f64, to: f64) -> f64 {
        self.runs
            .iter()
            .map(|it| it.share * (it.end.min(to) - it.start.max(from)).max(0.0) / (to - from))
            .sum()
    }

    /// Returns the seconds from submission to start of each job with at least `nodes_min` nodes.
    pub fn waits(&self, nodes_min: usize) -> Vec<f64> {
        self.runs.iter().filter(|it| it.n_nodes >= nodes_min).map(|it| it.start - it.submitted).collect()
    }
}

/// Runs all jobs. They must be [feasible](Nodes::refuse_infeasible).
pub fn replay(jobs: &[TracedJob], nodes: &Nodes, policy: Policy) -> Replay {
    let mut arrivals: VecDeque<&TracedJob> = jobs.iter().collect();
    arrivals.make_contiguous().sort_by_key(|it| it.job.submitted_at);
    let mut next = arrivals.front().map(|it| it.job.submitted_at);
    let mut cluster = Cluster::new(nodes, next.unwrap_or_default());
    while let Some(now) = next {
        cluster.advance_to(now);
        loop {
            // Under FCFS, the queue gets one waiting job at a time. A user who is at the queue's limit tries again later.
            while let Some(job) = arrivals.front() {
                let is_due = job.job.submitted_at <= now;
                if !is_due || (policy != Policy::Queue && cluster.has_waiting_jobs()) {
                    break;
                }
                if cluster.submit(job).is_err() {
                    break;
                }
                arrivals.pop_front();
            }
            if !cluster.start_jobs() {
                break;
            }
        }
        let arrival = arrivals.front().map(|it| it.job.submitted_at).filter(|at| *at > now);
        next = arrival.into_iter().chain(cluster.next_end()).min();
    }
    Replay { policy, runs: cluster.runs }
}

#[cfg(test)]
mod tests {
    use mesos_api::resources::Resources;

    use super::*;

    fn trace(text: &str) -> Result<Vec<TracedJob>, crate::scenario::ScenarioError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        read_trace(file.path())
    }

    #[test]
    fn a_short_job_overtakes_a_gang_except_under_fcfs() {
        let line = |(secs, cpus)| format!("1 7 -1 {secs} {cpus} -1 -1 -1 {secs} -1 1 1 1 -1 -1 -1 -1 -1\n");
        let lines = [(100, 2), (100, 4), (100, 2), (-1, 1), (1, 5)].map(line).concat();
        let mut jobs = trace(&format!("; Version: 2.2\n{lines}")).unwrap();
        let nodes = Nodes {
            count: 2,
            resources: Resources::parse("cpus:2;mem:512", "*").unwrap().scalar_quantities(),
        };
        assert_eq!(nodes.refuse_infeasible(&mut jobs).len(), 1);
        let [queue, fcfs] = Policy::ALL.map(|policy| replay(&jobs, &nodes, policy));
        assert_eq!((queue.waits(1), queue.utilization()), (vec![0.0, 0.0, 100.0], 1.0));
        assert_eq!(fcfs.waits(1), [0.0, 100.0, 200.0]);
    }

    #[test]
    fn the_header_selects_the_format() {
        let line = "0,ads,3,10,cpus:1;mem:64";
        assert_eq!(trace(&format!("{}\n{line}", crate::scenario::trace::HEADER)).unwrap().len(), 3);
        let saved =
            "\u{feff}Submit;Framework;Tasks;Durations;Resources\r\n;;;;\r\n0;ads;3;10;\"cpus:1;mem:64\"\r\n";
        assert_eq!(trace(saved).unwrap().len(), 3);
        let error = trace(&format!("# A comment\n{}\n#N/A,ads,3,10,cpus:1", crate::scenario::trace::HEADER))
            .unwrap_err();
        assert!(error.to_string().contains("line 3: expected `submit` in seconds"), "{error}");
        assert!(trace(line).unwrap_err().to_string().contains("line 1: expected the 18 numbers"));
    }
}
