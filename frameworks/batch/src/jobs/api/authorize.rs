//! Limits a request to the jobs that its client may see and change.

use libprocess::http::Method;
use mesos_auth::Action;
use mesos_auth::directory::teams::Level;
use mesos_services::access::{self, Denied};

use super::{ApiError, Call};
use crate::jobs::core::{Job, JobError, JobRecord};

impl From<Denied> for ApiError {
    fn from(denied: Denied) -> ApiError {
        ApiError::new(denied.status(), denied.to_string())
    }
}

impl Call<'_> {
    fn may_view(&self, job: &Job) -> bool {
        access::may_view(&self.permissions, Some(job.role()), job.app.user.as_deref())
    }

    /// Returns the jobs that the client may see. Every list starts from here.
    pub(super) fn visible(&self) -> impl Iterator<Item = &JobRecord> {
        self.scheduler.jobs.iter().filter(|record| self.may_view(&record.job))
    }

    /// Looks up a job. A hidden job does not exist, except for a change that the client may make.
    pub(super) fn record(&self, id: &str) -> Result<&JobRecord, ApiError> {
        let is_change = !matches!(self.request.method, Method::GET | Method::HEAD);
        let is_shown =
            |it: &&JobRecord| self.may_view(&it.job) || is_change && self.check_job(&it.job).is_ok();
        self.scheduler.jobs.get(id).filter(is_shown).ok_or_else(|| JobError::NoJob(id.to_owned()).into())
    }

    /// Returns the team that an ID names: `eng` for `eng.nightly`.
    fn team_of<'a>(&self, id: &'a str) -> Option<&'a str> {
        Some(id.split_once('.')?.0).filter(|name| access::is_team(&self.permissions, name))
    }

    fn refuse(&self) -> Result<(), ApiError> {
        Err(match Denied::outside_teams(&self.permissions, |team| format!("{team}.")) {
            Some(denied) => denied.into(),
            None => ApiError::new(403, "not authorized to run tasks; see `run_tasks` in --acls"),
        })
    }

    /// Checks that the client may change at least something. Runs before the body is parsed.
    pub(super) fn check_any_change(&self) -> Result<(), ApiError> {
        if self.permissions.allow_some(Action::RunTask) { Ok(()) } else { self.refuse() }
    }

    /// Checks that the client may run tasks in the job's role and as its users.
    pub(super) fn check_job(&self, job: &Job) -> Result<(), ApiError> {
        Ok(access::check_run_app(&self.permissions, &job.app)?)
    }

    /// Checks that the client may change the job `id`, which need not exist yet, and start and stop its runs.
    pub(super) fn check_change(&self, id: &str) -> Result<(), ApiError> {
        let is_member = self.team_of(id).is_some_and(|team| self.permissions.has_level(team, Level::Member));
        if access::is_tenant(&self.permissions) && !is_member {
            return self.refuse();
        }
        // A request without a body adds little, and may be the one that stops a run.
        if let Some(team) = self.team_of(id).filter(|_| !self.request.body.is_empty()) {
            let share = self.scheduler.check_share(&self.permissions, team, self.request.body.len());
            share.map_err(|error| ApiError::new(507, error.to_string()))?;
        }
        self.scheduler.jobs.get(id).map_or(Ok(()), |record| self.check_job(&record.job))
    }

    /// Authorizes a definition of the job `id` that names `user`, and returns the role and the user to store. An existing
    /// job keeps its role, and also the scheduler's user if it runs as that user.
    pub(super) fn authorize_owner(
        &self,
        id: &str,
        user: Option<&str>,
    ) -> Result<(Option<String>, Option<String>), ApiError> {
        self.check_change(id)?;
        let old = self.scheduler.jobs.get(id).map(|record| &record.job.app);
        let role = old.map_or_else(|| self.team_of(id), |old| old.role.as_deref());
        let takes_default = role.is_none() && old.is_none_or(|old| old.user.is_some());
        let user = user.or(self.scheduler.default_user.as_deref().filter(|_| takes_default));
        access::check_run(&self.permissions, role, user)?;
        Ok((role.map(str::to_owned), user.map(str::to_owned)))
    }

    /// Checks a job's new dependencies. A dependency reveals when the parent succeeds, and can prevent its deletion.
    pub(super) fn check_parents(&self, job: &Job) -> Result<(), ApiError> {
        let old = self.scheduler.jobs.get(&job.id).map_or(&[][..], |old| &old.job.parents);
        for parent in job.parents.iter().filter(|parent| **parent != job.id && !old.contains(parent)) {
            if access::is_tenant(&self.permissions) {
                self.check_change(parent)?;
            }
            self.record(parent).map_err(|_| JobError::NoParent(parent.clone()))?;
        }
        Ok(())
    }

    /// Deleting a job modifies the jobs that depend on it, so the client must be authorized for them too.
    pub(super) fn check_dependents_of(&self, id: &str) -> Result<(), ApiError> {
        let jobs = self.scheduler.jobs.iter().map(|record| &record.job);
        jobs.filter(|job| job.parents.iter().any(|parent| parent == id))
            .try_for_each(|job| self.check_job(job))
    }
}
