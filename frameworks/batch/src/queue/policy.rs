//! Changes the [`Policy`], and holds changes of jobs to it.

use mesos_batch_api::{JobSpec, Policy, PolicyChange, Update};
use mesos_batch_shipping::protocol::LIMIT_BYTES_MAX;

use super::record::Record;
use super::{InvalidRequest, Queue, QueueError, validate};
use crate::plan::Infeasible;

impl Queue {
    pub(crate) fn policy(&self) -> &Policy {
        self.planner.policy()
    }

    /// Applies a change by a cluster admin.
    ///
    /// # Errors
    ///
    /// [`QueueError::Policy`], [`QueueError::Infeasible`] for an unknown node, or [`QueueError::Invalid`].
    pub fn change_policy(&mut self, change: PolicyChange) -> Result<&Policy, QueueError> {
        let old = self.planner.policy();
        match &change {
            PolicyChange::SetPartition(update) => {
                let known = old.partition(&update.name).ok();
                let added = update
                    .nodes
                    .iter()
                    .flatten()
                    .filter(|host| known.is_none_or(|it| !it.nodes.contains(*host)));
                if let Some(host) = self.planner.unknown_host(added) {
                    return Err(Infeasible::UnknownNode(validate::shorten(host, validate::TEXT_MAX)).into());
                }
                validate::time_limit(
                    update.default_time_secs.max(update.max_time_secs).filter(|it| *it > 0),
                )?;
                validate::memory(update.default_mem_per_cpu_mib.max(update.max_mem_mib).unwrap_or(0))?;
            }
            PolicyChange::RemovePartition(name) => {
                old.partition(name)?;
                if let Some(job) = self.active_jobs().find(|it| it.spec.request.partitions.contains(name)) {
                    return Err(InvalidRequest::PartitionInUse(job.id).into());
                }
            }
            PolicyChange::SetUserLimit(user, _) => {
                validate::at_most("the length of the user's name", user.len(), 256)?
            }
            PolicyChange::SetFileLimit(team, n_bytes) => {
                validate::at_most("the length of the team's name", team.len(), 256)?;
                validate::at_most(
                    "the limit in MiB",
                    (n_bytes >> 20) as usize,
                    (LIMIT_BYTES_MAX >> 20) as usize,
                )?;
            }
            PolicyChange::SetCpusPerGpu(_) => {}
        }
        self.planner.set_policy(old.clone().changed(change)?);
        Ok(self.planner.policy())
    }

    /// Returns a job's settings after `update`. Backfilling relies on the limit of a running job, so only an admin can raise it.
    pub(super) fn updated(
        &self,
        record: &Record,
        update: &Update,
        is_admin: bool,
    ) -> Result<JobSpec, QueueError> {
        let (old, policy, update) = (&record.job.spec, self.planner.policy(), update.clone());
        let mut spec = old.clone();
        spec.name = update.name.unwrap_or(spec.name);
        spec.comment = update.comment.unwrap_or(spec.comment);
        spec.begin = update.begin.or(spec.begin);
        spec.nice = update.nice.unwrap_or(spec.nice);
        spec.dependencies = update.dependencies.unwrap_or(spec.dependencies);
        if let Some(array) = &mut spec.array {
            array.running_max = update.running_max.or(array.running_max).filter(|max| *max > 0);
        }
        let has_moved = update.partitions.is_some();
        if let Some(partitions) = update.partitions {
            spec.request.partitions = partitions;
            policy.apply_defaults(&mut spec)?;
            policy.enforce_memory(&mut spec)?;
        }
        spec.time_limit_secs = update.time_limit_secs.or(spec.time_limit_secs).filter(|secs| *secs > 0);
        validate::settings(&spec)?;
        let is_longer = spec.time_limit_secs.unwrap_or(u64::MAX) > old.time_limit_secs.unwrap_or(u64::MAX);
        match is_admin {
            false if is_longer && !record.slots.is_empty() => {
                return Err(QueueError::NeedsAdmin("raise the time limit of a running job"));
            }
            false if spec.nice < old.nice => {
                return Err(QueueError::NeedsAdmin("raise the priority of a job"));
            }
            false if is_longer || has_moved => policy.enforce_time_limit(&mut spec)?,
            _ => {}
        }
        if spec.request != old.request {
            self.planner.check(&spec)?;
            self.planner.check_user_limit(&spec, record.job.owner.name())?;
        }
        Ok(spec)
    }
}
