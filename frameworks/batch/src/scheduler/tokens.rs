//! The tokens with which commands in a job act for the job's owner.

use std::collections::BTreeMap;
use std::time::Duration;

use libprocess::Time;
use mesos_auth::token::Key;
use mesos_batch_api::Job;
use mesos_batch_api::protocol::QueueAccess;
use mesos_services::host::{Entry, LoadError};

use super::JobScheduler;

/// The store key of the seed.
const SEED: &str = "token-seed";

/// The signing key's sources.
pub(crate) struct Tokens {
    /// Random, and stored so that tokens survive a failover.
    seed: Option<String>,
    /// With this key mixed in, a copy of the registry is not enough to forge a token.
    pub(super) cluster_key: Option<Key>,
}

impl Tokens {
    pub(super) fn load(entries: &mut BTreeMap<String, String>) -> Result<Tokens, LoadError> {
        let seed = entries.remove(SEED).map(|it| serde_json::from_str(&it)).transpose();
        let seed = seed.map_err(|source| LoadError::Corrupt { key: SEED.to_owned(), source })?;
        Ok(Tokens { seed, cluster_key: None })
    }

    /// Returns the entry to store if there was no seed yet.
    pub(super) fn initialize(&mut self, random: impl FnOnce() -> String) -> Option<Entry> {
        self.seed
            .is_none()
            .then(|| (SEED.to_owned(), Some(mesos_api::json::to_string(self.seed.insert(random())))))
    }

    fn key(&self) -> Option<Key> {
        let purpose = format!("job tokens {}", self.seed.as_ref()?);
        Some(self.cluster_key.as_ref().map_or_else(|| Key::new(&*purpose), |key| key.for_purpose(&purpose)))
    }
}

/// Includes the submission time, because two restores of one backup can assign the same ID.
fn subject(job: &Job) -> String {
    format!("job:{}:{}", job.id, job.submitted_at.0)
}

impl JobScheduler {
    pub(super) fn access_for(&self, job: &Job) -> Option<QueueAccess> {
        let settings = self.settings.queue.as_ref().filter(|it| it.issues_tokens)?;
        // A token expires with its job, not at a time.
        let never = Time::EPOCH + Duration::from_secs(u32::MAX.into());
        let token = self.tokens.key()?.account_token(&subject(job), never);
        Some(QueueAccess { masters: self.masters.clone(), token, ca: settings.ca.clone() })
    }

    /// Returns `None` if the token is forged, or if its job has ended.
    pub(crate) fn job_of_token(&self, token: &str) -> Option<&Job> {
        let name = self.tokens.key()?.check(token, Time::EPOCH).ok()?.name?;
        self.queue.job(name.split(':').nth(1)?.parse().ok()?).filter(|job| subject(job) == name)
    }
}
