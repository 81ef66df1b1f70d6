//! A row of the queue in Slurm's terms, and the filters that select rows.

use mesos_api::Timestamp;
use mesos_api::gpus::{GpuAmount, GpuShare};
use mesos_batch_api::{
    Dependency, Exit, Filter, Gpus, Job, JobRow, Listing, Memory, NodeShare, Reason, State, hostlist,
};

use crate::layout::{or_null, size, size_in};
use crate::values::list;
use crate::{Clock, ValueError};

/// What a job without a memory request reserves for each CPU, in MiB.
pub(crate) const DEFAULT_MEM_PER_CPU: u64 = 128;

pub(crate) const OUT_OF_MEMORY_CODE: &str = "0:125";

const STATES: [State; 10] = {
    use State::*;
    [Pending, Running, Completing, Completed, Failed, Cancelled, Timeout, NodeFail, OutOfMemory, Preempted]
};

/// Slurm's states that no job has here. Filters may still name them.
const ABSENT_STATES: &str = "BOOT_FAIL BF CONFIGURING CF DEADLINE DL REQUEUED RQ REQUEUE_FED RF REQUEUE_HOLD RH \
    RESIZING RS RESV_DEL_HOLD RD REVOKED RV SIGNALING SI SPECIAL_EXIT SE STAGE_OUT SO STOPPED ST SUSPENDED S";

/// Returns the long and the short name of a state.
pub(crate) fn state_names(state: State) -> [&'static str; 2] {
    match state {
        State::Pending => ["PENDING", "PD"],
        State::Running => ["RUNNING", "R"],
        State::Completing => ["COMPLETING", "CG"],
        State::Completed => ["COMPLETED", "CD"],
        State::Failed => ["FAILED", "F"],
        State::Cancelled => ["CANCELLED", "CA"],
        State::Timeout => ["TIMEOUT", "TO"],
        State::NodeFail => ["NODE_FAIL", "NF"],
        State::OutOfMemory => ["OUT_OF_MEMORY", "OOM"],
        State::Preempted => ["PREEMPTED", "PR"],
    }
}

pub(crate) fn exit_code(exit: &Exit) -> String {
    format!("{}:{}", exit.code, exit.signal)
}

/// The filters of `squeue`, `sacct` and `scancel`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selection {
    /// What the queue evaluates. The client evaluates the other fields.
    pub filter: Filter,
    pub accounts: Vec<String>,
    pub hosts: Vec<String>,
    has_only_absent_states: bool,
}

impl Selection {
    pub(crate) fn set_states(&mut self, text: &str) -> Result<(), ValueError> {
        self.filter.states.clear();
        for name in list(&text.to_ascii_uppercase())? {
            match STATES.into_iter().find(|it| state_names(*it).contains(&name.as_str())) {
                Some(state) => self.filter.states.push(state),
                None if name == "ALL" => self.filter.states.extend(STATES),
                None if ABSENT_STATES.split(' ').any(|it| it == name) => {}
                None => return Err(ValueError::Expected("all, or states such as PENDING, R or COMPLETED")),
            }
        }
        self.has_only_absent_states = self.filter.states.is_empty();
        Ok(())
    }

    pub(crate) fn can_match(&self) -> bool {
        !self.has_only_absent_states
    }

    pub(crate) fn matches(&self, record: &Record) -> bool {
        let partitions = &self.filter.partitions;
        let has_partition = partitions.is_empty()
            || record.row.partitions(record.job).iter().any(|it| partitions.contains(it));
        let has_account = self.accounts.is_empty() || self.accounts.contains(&record.job.spec.account);
        let has_host =
            self.hosts.is_empty() || record.row.nodes.iter().any(|it| self.hosts.contains(&it.host));
        self.can_match() && has_partition && has_account && has_host
    }
}

/// A job, an array task, or a group of array tasks.
#[derive(Clone, Copy)]
pub(crate) struct Record<'a> {
    pub job: &'a Job,
    pub row: &'a JobRow,
    /// The row's index, or one index of its group.
    pub index: Option<u32>,
    /// Whether the task has a later attempt.
    pub is_earlier: bool,
    /// Has the queue's time.
    pub clock: Clock,
}

impl<'a> Record<'a> {
    /// Returns the rows of a listing by job and index.
    pub(crate) fn all(listing: &'a Listing, clock: Clock) -> Vec<Record<'a>> {
        let clock = Clock { now: listing.now, ..clock };
        let rows = listing.jobs.iter().flat_map(|view| {
            let earlier = view.earlier_attempts.iter().map(|row| (row, true));
            earlier
                .chain(view.rows.iter().map(|row| (row, false)))
                .map(move |(row, is_earlier)| (&view.job, row, is_earlier))
        });
        let index =
            |row: &JobRow| row.index.or_else(|| row.group.as_ref().filter(|it| it.len() == 1)?.first());
        let mut all: Vec<_> = rows
            .map(|(job, row, is_earlier)| Record { job, row, index: index(row), is_earlier, clock })
            .collect();
        all.sort_by_key(|it| {
            (it.job.id, it.index.or_else(|| it.row.group.as_ref()?.first()), it.row.restarts)
        });
        all
    }

    /// Returns a record for each task of a group.
    pub(crate) fn ungrouped(self) -> impl Iterator<Item = Record<'a>> {
        let tasks =
            self.row.group.iter().flat_map(|it| it.iter()).map(move |it| Record { index: Some(it), ..self });
        tasks.chain(self.row.group.is_none().then_some(self))
    }

    /// `12`, `12_3` or `12_[0-5,9%2]`.
    pub(crate) fn id(&self) -> String {
        match (self.index, self.indices()) {
            (Some(index), _) => format!("{}_{index}", self.job.id),
            (None, Some(indices)) => format!("{}_[{indices}]", self.job.id),
            (None, None) => self.job.id.to_string(),
        }
    }

    /// `3` or `0-5,9%2`.
    pub(crate) fn indices(&self) -> Option<String> {
        self.index.map(|it| it.to_string()).or_else(|| {
            let limit = self.job.spec.array.as_ref()?.running_max.map(|it| format!("%{it}"));
            Some(format!("{}{}", self.row.group.as_ref()?, limit.unwrap_or_default()))
        })
    }

    pub(crate) fn reason(&self) -> String {
        match self.row.state {
            // The variants have Slurm's names.
            State::Pending => return format!("{:?}", self.row.reason),
            State::Failed if self.row.exit.code == 0 || !self.row.message.is_empty() => "JobLaunchFailure",
            State::Failed => "NonZeroExitCode",
            State::Timeout => "TimeLimit",
            State::NodeFail => "NodeDown",
            State::OutOfMemory => "OutOfMemory",
            _ => "None",
        }
        .to_owned()
    }

    /// The job's own exit code. Only its `batch` step shows how a terminated script exited.
    pub(crate) fn exit_code(&self) -> String {
        match self.row.state {
            State::Failed if self.row.exit == Exit::default() => "1:0".to_owned(),
            State::Failed => exit_code(&self.row.exit),
            State::OutOfMemory => OUT_OF_MEMORY_CODE.to_owned(),
            _ => "0:0".to_owned(),
        }
    }

    /// A number that is higher for jobs that start earlier, and 0 for held jobs.
    pub(crate) fn priority(&self) -> u64 {
        let unranked = u64::from(self.row.reason != Reason::JobHeldUser);
        self.row.position.map_or(unranked, |it| u64::from(u32::MAX).saturating_sub(it))
    }

    pub(crate) fn partition(&self) -> String {
        self.row.partitions(self.job).join(",")
    }

    pub(crate) fn uid(&self) -> String {
        self.job.owner.uid.map(|it| it.to_string()).unwrap_or_default()
    }

    /// `None` also for a requeued job, whose row may describe its previous attempt.
    pub(crate) fn started_at(&self) -> Option<Timestamp> {
        self.row.started_at.filter(|_| self.row.state != State::Pending)
    }

    pub(crate) fn actual_or_expected_start(&self) -> Option<Timestamp> {
        self.started_at().or(self.row.ended_at).or(self.row.expected_start).or(self.job.spec.begin)
    }

    pub(crate) fn actual_or_expected_end(&self) -> Option<Timestamp> {
        self.row
            .ended_at
            .or_else(|| Some(self.actual_or_expected_start()?.after_secs(self.job.spec.time_limit_secs?)))
    }

    pub(crate) fn elapsed_secs(&self) -> u64 {
        self.started_at().map_or(0, |start| self.row.ended_at.unwrap_or(self.clock.now).secs_since(start))
    }

    pub(crate) fn time_limit(&self, format: impl Fn(u64) -> String) -> String {
        self.job.spec.time_limit_secs.map_or("UNLIMITED".to_owned(), format)
    }

    pub(crate) fn hosts(&self) -> impl Iterator<Item = &str> {
        self.row.nodes.iter().filter(|_| self.row.state != State::Pending).map(|it| it.host.as_str())
    }

    pub(crate) fn node_list(&self) -> String {
        hostlist::fold(self.hosts())
    }

    /// As allocated, or else the minimum that the request implies. The same holds for the other amounts.
    pub(crate) fn n_nodes(&self) -> u64 {
        let request = &self.job.spec.request;
        let implied = request.tasks.zip(request.tasks_per_node).map(|(all, each)| all.div_ceil(each.max(1)));
        let requested = request.nodes.or(implied).unwrap_or(1) as usize;
        self.row.nodes.len().max(requested).max(request.required_nodes.len()).max(1) as u64
    }

    pub(crate) fn n_tasks(&self) -> u64 {
        let request = &self.job.spec.request;
        request.tasks.map_or(self.n_nodes() * u64::from(request.tasks_per_node.unwrap_or(1)), u64::from)
    }

    pub(crate) fn cpus_per_task(&self) -> u64 {
        self.job.spec.request.cpus_per_task.unwrap_or(1.0).ceil() as u64
    }

    pub(crate) fn cpus_per_node(&self) -> u64 {
        self.cpus_per_task().saturating_mul(self.job.spec.request.tasks_per_node.unwrap_or(1).into())
    }

    pub(crate) fn n_cpus(&self) -> u64 {
        match self.row.nodes.iter().map(|it| it.cpus.ceil() as u64).sum() {
            0 => self.n_tasks().saturating_mul(self.cpus_per_task()),
            allocated => allocated,
        }
    }

    /// The memory as it was requested: for each node or for each CPU.
    pub(crate) fn min_memory(&self) -> String {
        size(
            self.job
                .spec
                .request
                .memory
                .as_ref()
                .map_or(DEFAULT_MEM_PER_CPU, |(Memory::PerNode(it) | Memory::PerCpu(it))| *it),
        )
    }

    /// Without a `unit`, chooses one that suits the amount.
    pub(crate) fn total_memory(&self, unit: Option<char>) -> String {
        let mib = match self.job.spec.request.memory {
            Some(Memory::PerNode(0)) => self.row.nodes.iter().map(|it| it.mem_mib).sum(),
            Some(Memory::PerNode(mib)) => mib.saturating_mul(self.n_nodes()),
            Some(Memory::PerCpu(mib)) => mib.saturating_mul(self.n_cpus()),
            None => DEFAULT_MEM_PER_CPU.saturating_mul(self.n_cpus()),
        };
        unit.map_or_else(|| size(mib), |unit| size_in(mib.saturating_mul(1024), unit))
    }

    /// The trackable resources: `cpu=2,gres/gpu=1,mem=1G,node=1`.
    pub(crate) fn tres(&self, unit: Option<char>) -> String {
        let gpus = match self.job.spec.request.gpus {
            None => String::new(),
            Some(Gpus::Total(count)) => format!("gres/gpu={count},"),
            Some(Gpus::PerNode(count)) => {
                format!("gres/gpu={},", self.n_nodes().saturating_mul(count.into()))
            }
            Some(Gpus::PerTask(count)) => {
                format!("gres/gpu={},", self.n_tasks().saturating_mul(count.into()))
            }
            Some(Gpus::Share(share)) => {
                format!("gres/shard={},", self.n_nodes().saturating_mul(self.shards(share)))
            }
        };
        format!("cpu={},{gpus}mem={},node={}", self.n_cpus(), self.total_memory(unit), self.n_nodes())
    }

    /// Returns the shards on each node, rounded up. For an amount of memory, they are known only once the job has a node.
    fn shards(&self, share: GpuShare) -> u64 {
        let fraction =
            self.row.nodes.first().map_or(GpuAmount::Share(share).at_least().to_f64(), NodeShare::gpus_held);
        (fraction * Gpus::SHARDS as f64).ceil() as u64
    }

    pub(crate) fn tres_per_node(&self) -> String {
        match self.job.spec.request.gpus {
            Some(Gpus::PerNode(count)) => format!("gres:gpu:{count}"),
            Some(Gpus::Share(share)) => format!("gres:shard:{}", self.shards(share)),
            _ => "N/A".to_owned(),
        }
    }

    pub(crate) fn features(&self) -> String {
        or_null(&self.job.spec.request.features.iter().map(|it| it.join("&")).collect::<Vec<_>>().join("|"))
    }

    /// The dependencies, while the job waits for them.
    pub(crate) fn dependency(&self) -> String {
        let status = match self.row.reason {
            Reason::Dependency | Reason::JobHeldUser => "unfulfilled",
            Reason::DependencyNeverSatisfied => "failed",
            _ => return or_null(""),
        };
        let conditions = self.job.spec.dependencies.iter().map(|dependency| match dependency {
            Dependency::After(job) => format!("after:{job}({status})"),
            Dependency::AfterOk(job) => format!("afterok:{job}({status})"),
            Dependency::AfterNotOk(job) => format!("afternotok:{job}({status})"),
            Dependency::AfterAny(job) => format!("afterany:{job}({status})"),
            Dependency::AfterCorr(job) => format!("aftercorr:{job}({status})"),
            Dependency::Singleton => format!("singleton({status})"),
        });
        or_null(&conditions.collect::<Vec<_>>().join(if self.job.spec.needs_any_dependency {
            "?"
        } else {
            ","
        }))
    }
}
