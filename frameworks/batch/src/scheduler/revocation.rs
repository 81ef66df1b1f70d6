//! Ends what was derived from a credential when that credential ends: jobs, their tokens, and the keys of step clients.
//!
//! The queue stores no credential itself.

use libprocess::Time;
use mesos_api::Timestamp;
use mesos_auth::{Action, Permissions};
use mesos_batch_api::Job;

use super::JobScheduler;
use crate::http::Identity;
use crate::queue::{Credential, Queue};

/// Returns why a job may no longer run in a managed cluster. `any` are the permissions of any client.
pub(crate) fn why_revoked(job: &Job, any: &Permissions) -> Option<&'static str> {
    let directory = any.directory().filter(|it| it.version > 0)?;
    let (owner, access) = (job.owner.principal.as_deref()?, &job.spec.access);
    let is_new_account =
        directory.accounts.get(owner).is_some_and(|it| it.version > access.directory_version);
    if is_new_account || !any.of_principal(Some(owner)).allow(Action::RegisterFramework, Some(&job.spec.role))
    {
        return Some("its account was removed, or has left the team");
    }
    let is_from_removed_machine = access.agents.iter().any(|it| directory.is_agent_revoked(it));
    is_from_removed_machine.then_some("it was submitted from a machine that has been removed")
}

fn is_valid(queue: &Queue, job: &Job, credential: &Credential, any: &Permissions, now: Time) -> bool {
    match credential {
        Credential::None => true,
        Credential::Job(attempt) => {
            queue.live_attempt(attempt).is_some_and(|it| Identity::of_attempt(attempt, &it, any).is_some())
        }
        Credential::Account(name, token) => {
            token
                .as_ref()
                .zip(any.directory())
                .is_none_or(|(id, directory)| directory.is_token_valid(id, now))
                && Identity::of_account(any.of_principal(Some(name))).may_enter(job)
        }
    }
}

impl JobScheduler {
    /// Cancels the jobs that the directory no longer allows. Call this before any job is launched.
    pub(super) fn revoke_jobs(&mut self, now: Timestamp) {
        let any = &self.settings.permissions;
        let Some(version) = any.directory().map(|it| it.version) else { return };
        if std::mem::replace(&mut self.directory_version, version) != version {
            let revoked = self.queue.active_jobs().filter_map(|job| Some((job.id, why_revoked(job, any)?)));
            for (id, why) in revoked.collect::<Vec<_>>() {
                self.queue.revoke(id, why, now);
            }
        }
    }

    pub(super) fn expire_clients(&mut self, wall_time: Time) {
        let settings = &self.settings;
        self.queue.expire_clients(|queue, job, credential| {
            is_valid(queue, job, credential, &settings.permissions, wall_time)
        });
    }
}
