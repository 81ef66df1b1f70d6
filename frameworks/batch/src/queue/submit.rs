//! How jobs enter and leave the queue.

use mesos_api::Timestamp;
use mesos_api::store::Size;
use mesos_batch_api::{
    Command, IndexSet, Job, JobId, JobSpec, Origin, Owner, Program, State, Submission, Submitted,
};

use super::programs::{ProgramRef, Retained};
use super::record::Record;
use super::tasks::{self, Tasks};
use super::{InvalidRequest, LimitError, Queue, QueueError, validate};

/// The limits on the jobs of one owner that have not ended.
const JOBS_MAX: usize = 100_000;
pub(super) const BYTES_MAX: usize = 64 << 20;
/// The maximum size of a script, its environment and the values of a sweep together.
const PROGRAM_BYTES_MAX: usize = 8 << 20;
/// How much of a command is displayed.
const COMMAND_CHARS_MAX: usize = 256;
/// How many idempotency keys of ended jobs are remembered.
const ENDED_KEYS_MAX: usize = 20_000;
/// How long a completed job can be requeued. This is Slurm's default `MinJobAge`.
const COMPLETED_RETENTION_SECS: u64 = 300;
/// How long any other job can be retried.
const FAILED_RETENTION_SECS: u64 = 7 * 86_400;

/// What an owner has in the queue, without programs.
#[derive(Clone, Copy, Default)]
pub(super) struct Footprint {
    n_jobs: usize,
    pub(super) n_bytes: usize,
}

fn display_command(program: &Program) -> String {
    match &program.command {
        Command::Argv(argv) if program.label.is_empty() => {
            validate::shorten(&argv.join(" "), COMMAND_CHARS_MAX)
        }
        _ => validate::shorten(&program.label, COMMAND_CHARS_MAX),
    }
}

/// Returns about how many bytes a job takes in the store.
pub(super) fn stored_size(job: &Job) -> usize {
    const OVERHEAD: usize = 160;
    serde_json::to_string(job).map_or(0, |json| json.len()) + OVERHEAD
}

impl Queue {
    /// Adds a job, or returns the job that the owner has already submitted with the same key. The role must be set.
    ///
    /// # Errors
    ///
    /// [`QueueError::Invalid`], [`QueueError::Policy`], [`QueueError::Infeasible`] or [`QueueError::Limit`].
    pub fn submit(
        &mut self,
        submission: Submission,
        owner: Owner,
        now: Timestamp,
    ) -> Result<Submitted, QueueError> {
        validate::submission(&submission)?;
        let Submission { key, mut spec, program, dry_run, .. } = submission;
        if let Some(&id) = self.keys.get(&(owner.name().to_owned(), key.clone())) {
            return Ok(Submitted { id, owner, ..Submitted::default() });
        }
        self.planner.policy().apply_defaults(&mut spec)?;
        self.planner.policy().enforce_time_limit(&mut spec)?;
        self.planner.policy().enforce_memory(&mut spec)?;
        self.planner.check(&spec)?;
        self.planner.check_user_limit(&spec, owner.name())?;
        if program.command == Command::Allocation {
            // Another attempt would have no client.
            (spec.origin, spec.no_requeue, spec.retries) = (Origin::Interactive, true, 0);
        }
        let mut warnings = self.check_dependencies(&spec)?;
        warnings.extend(self.planner.quota_warning(&spec));
        let mut job = self.new_job(spec, owner.clone(), display_command(&program), now);
        self.check_same_files(&job, &job.spec.dependencies)?;
        (job.directory, job.output) = (program.directory.clone(), program.output.clone());
        job.submitted_from =
            Some(program.submit_directory.clone()).filter(|it| !it.is_empty() && *it != job.directory);
        if job.spec.shipment.is_some() {
            job.submit_host.clone_from(&program.submit_host);
        }
        let program = self.programs.encode(owner.name(), program).map_err(InvalidRequest::from)?;
        let what = "the size of the command, its environment and its values in bytes";
        validate::at_most(what, program.n_bytes(), PROGRAM_BYTES_MAX)?;
        self.check_limits(&owner, 1, stored_size(&job) + program.n_bytes())?;
        if dry_run {
            return Ok(Submitted { id: 0, owner, warnings });
        }
        let reference = program.reference.clone();
        self.programs.insert(owner.name(), program);
        Ok(Submitted { id: self.admit(job, key, reference, now), owner, warnings })
    }

    fn new_job(&self, spec: JobSpec, owner: Owner, command: String, now: Timestamp) -> Job {
        Job { id: self.counters.job + 1, spec, owner, command, submitted_at: now, ..Job::default() }
    }

    /// Returns about what an owner's jobs take of the store, with the programs that are kept for a retry.
    pub fn size_of(&self, owner: &str) -> Size {
        let (used, (n_programs, program_bytes)) =
            (self.footprints.get(owner).copied().unwrap_or_default(), self.programs.stored(owner));
        Size { entries: (used.n_jobs + n_programs) as u64, bytes: (used.n_bytes + program_bytes) as u64 }
    }

    /// Checks that an owner may add so many jobs and bytes.
    pub(super) fn check_limits(
        &self,
        owner: &Owner,
        n_jobs: usize,
        n_bytes: usize,
    ) -> Result<(), LimitError> {
        let user = owner.name();
        let used = self.footprints.get(user).copied().unwrap_or_default();
        if used.n_jobs + n_jobs > JOBS_MAX {
            return Err(LimitError::Jobs { user: user.to_owned(), max: JOBS_MAX });
        }
        if used.n_bytes + self.programs.n_bytes(user) + n_bytes > BYTES_MAX {
            return Err(LimitError::Bytes { user: user.to_owned(), max_mib: BYTES_MAX >> 20 });
        }
        Ok(())
    }

    fn admit(&mut self, job: Job, key: String, program: ProgramRef, now: Timestamp) -> JobId {
        self.counters.job += tasks::numbered(&job).map_or(1, IndexSet::len);
        let pending = tasks::all_of(&job);
        let held = if job.spec.is_held { pending.clone() } else { IndexSet::default() };
        let mut record = Record::new(job, key, program, Tasks { pending, held, ..Tasks::default() });
        record.keep_alive(now);
        self.enqueue(record)
    }

    /// Returns an ended job to the queue. The caller revives some of its tasks.
    pub(super) fn reopen(&mut self, id: JobId) -> Option<JobId> {
        let ended = self.find(id)?.ended().into_owned();
        let Retained { program, restarts, .. } = self.programs.take_retained(id)?;
        let closed = self.history.reopen(id)?;
        let tasks = Tasks { ended, restarts, ..Tasks::default() };
        Some(self.enqueue(Record::new(closed.job, closed.key, program, tasks)))
    }

    fn enqueue(&mut self, mut record: Record) -> JobId {
        let id = record.job.id;
        record.conditions = self.conditions(&record.job);
        record.n_bytes = stored_size(&record.job);
        self.insert(record);
        self.touch(id);
        id
    }

    /// Adds a record to all indexes.
    pub(super) fn insert(&mut self, record: Record) {
        let (id, owner) = (record.job.id, record.job.owner.name());
        self.programs.acquire(owner, &record.program);
        if !record.key.is_empty() {
            self.keys.insert((owner.to_owned(), record.key.clone()), id);
        }
        let footprint = self.footprints.entry(owner.to_owned()).or_default();
        footprint.n_jobs += 1;
        footprint.n_bytes += record.n_bytes;
        *self.roles.entry(record.job.spec.role.clone()).or_default() += 1;
        self.dependencies.insert(&record);
        self.stale.insert(id);
        self.jobs.insert(id, Box::new(record));
    }

    /// Moves a job whose tasks have all ended to the history.
    pub(super) fn close(&mut self, id: JobId, now: Timestamp) {
        let Some(record) = self.jobs.remove(&id) else { return };
        self.unindex(&record);
        self.dirty.jobs.insert(id);
        let Record { job, key, program, tasks: Tasks { ended, restarts, .. }, .. } = *record;
        let is_final = job.spec.no_requeue || ended.keys().all(|state| *state == State::Completed);
        let lifetime_secs = if is_final { COMPLETED_RETENTION_SECS } else { FAILED_RETENTION_SECS };
        let expires_at = now.after_secs(lifetime_secs);
        let owner = job.owner.name().to_owned();
        let shipment = job.spec.shipment.as_ref().map(|it| it.id);
        let retained =
            Retained { owner, program, restarts, expires_at, lifetime_secs, shipment, is_discarded: false };
        self.programs.retain(id, retained, now);
        self.remember_key(&job, &key);
        self.wake_singleton(&job);
        self.history.close(job, ended, key, now);
    }

    fn unindex(&mut self, record: &Record) {
        let Job { id, owner, spec, .. } = &record.job;
        match self.footprints.get_mut(owner.name()) {
            Some(Footprint { n_jobs: n_jobs @ 2.., n_bytes }) => {
                *n_jobs -= 1;
                *n_bytes -= record.n_bytes;
            }
            _ => _ = self.footprints.remove(owner.name()),
        }
        match self.roles.get_mut(&spec.role) {
            Some(n_jobs @ 2..) => *n_jobs -= 1,
            _ => _ = self.roles.remove(&spec.role),
        }
        if let Some(at) = record.wake_at {
            self.timers.remove(&(at, *id));
        }
        self.dependencies.remove(record);
    }

    /// Keeps the idempotency key of an ended job. A short job can end before its client repeats the submission.
    pub(super) fn remember_key(&mut self, job: &Job, key: &str) {
        if key.is_empty() {
            return;
        }
        let key = (job.owner.name().to_owned(), key.to_owned());
        self.keys.insert(key.clone(), job.id);
        self.ended_keys.push_back(key);
        if self.ended_keys.len() > ENDED_KEYS_MAX
            && let Some(oldest) = self.ended_keys.pop_front()
        {
            self.keys.remove(&oldest);
        }
    }
}
