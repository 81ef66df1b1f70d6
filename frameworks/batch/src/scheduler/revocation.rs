//! Ends what was derived from a credential when that credential ends: jobs, their tokens, and the keys of step clients.
//!
//! The queue stores no credential itself.

use libprocess::Time;
use mesos_api::Timestamp;
use mesos_auth::Permissions;
use mesos_batch_api::Job;

use super::JobScheduler;
use crate::queue::{Credential, Queue};
use crate::scheduler::http::Identity;
use crate::scheduler::http::identity::why_revoked;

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
