//! `mesos stop`, `restart`, `scale`, `rollback`, `promote`, `retry` and `rm`: the verbs that change existing work.

use std::process::ExitCode;

use anyhow::{bail, ensure};
use clap::Args;
use mesos_api::names::Kind::{self, Job, Service, Stack};
use mesos_api::names::Object;
use mesos_batch_api::Action;
use mesos_services_api::responses::ServiceRow;
use mesos_services_api::stacks::Change;

use super::job_control;
use super::services::{DeploymentFlags, follow, request};
use crate::change::ChangeFlags;
use crate::error::{CommandError, is_missing};
use crate::names::{resolve, resolve_all};
use crate::output::outln;

#[derive(Args, Debug, Clone)]
pub(crate) struct Selection {
    /// Names or IDs, as in `mesos ps`. Tasks of a job array are 12_3 or 12_[4-9].
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    #[command(flatten)]
    go: DeploymentFlags,
}

#[derive(Args, Debug, Clone)]
pub(crate) struct StopFlags {
    /// Only keep pending jobs from starting, until `mesos promote`.
    #[arg(long = "hold")]
    hold: bool,
    #[command(flatten)]
    selection: Selection,
}

#[derive(Args, Debug, Clone)]
pub(crate) struct PromoteFlags {
    /// Promote only the version that this revision of the stack has deployed. Defaults to the latest revision.
    #[arg(long = "revision", value_name = "N")]
    revision: Option<u64>,
    #[command(flatten)]
    selection: Selection,
}

#[derive(Args, Debug, Clone)]
pub(crate) struct ScaleFlags {
    #[arg(value_name = "SERVICE")]
    name: String,
    #[arg(value_name = "REPLICAS")]
    replicas: u32,
    #[command(flatten)]
    go: DeploymentFlags,
}

#[derive(Args, Debug, Clone)]
pub(crate) struct RollbackFlags {
    /// A stack, or one of its services.
    #[arg(value_name = "STACK")]
    name: String,
    /// A number from `mesos show STACK`. Defaults to the previous release: the last good revision that differs in more than
    /// its numbers of instances. Directly after an automatic rollback, that changes nothing.
    revision: Option<u64>,
    #[command(flatten)]
    go: DeploymentFlags,
}

#[derive(Args, Debug, Clone)]
pub(crate) struct RetryFlags {
    /// Names or IDs of jobs, or tasks of an array such as 12_3 or 12_[4-9].
    #[arg(value_name = "JOB", required = true)]
    names: Vec<String>,
    #[command(flatten)]
    change: ChangeFlags,
}

/// What a command is applied to. Jobs and services have separate plans.
enum Selected {
    Jobs(Vec<Object>),
    Services(Vec<Object>),
}

impl Selection {
    fn resolve(&self, kinds: &[Kind]) -> anyhow::Result<Selected> {
        let objects = resolve_all(&self.go.change.client()?, &self.names, kinds)?;
        let (jobs, others): (Vec<_>, Vec<_>) = objects.into_iter().partition(|it| it.kind == Job);
        match (jobs.first(), others.first()) {
            (_, None) => Ok(Selected::Jobs(jobs)),
            (None, _) => Ok(Selected::Services(others)),
            (Some(job), Some(other)) => {
                bail!(CommandError::Usage(format!("change {job} and {other} with separate commands")))
            }
        }
    }

    /// Returns the named services, and the members of the named stacks for which the command `applies`.
    fn services(
        &self,
        objects: &[Object],
        verb: &str,
        applies: impl Fn(&ServiceRow) -> bool,
    ) -> anyhow::Result<Vec<String>> {
        let (services, mut ids) = (self.go.services()?, Vec::new());
        for object in objects {
            let members =
                services.members(object)?.into_iter().filter(|it| object.kind == Service || applies(it));
            let members = Vec::from_iter(members.map(|it| it.id));
            if members.is_empty() {
                bail!(CommandError::Conflict(format!(
                    "{object} has nothing to {verb}; see `mesos show {}`",
                    object.id
                )));
            }
            ids.extend(members);
        }
        Ok(ids)
    }

    fn control(&self, jobs: &[Object], action: Action, done: &str) -> anyhow::Result<ExitCode> {
        if self.go.force {
            bail!(CommandError::Usage("--force has no effect for a job".to_owned()));
        }
        job_control::apply(&self.go.change, jobs, action, done, self.go.wait.then_some(self.go.timeout))
            .map(|()| ExitCode::SUCCESS)
    }
}

fn apply(go: &DeploymentFlags, change: Change) -> anyhow::Result<ExitCode> {
    go.apply(&go.services()?, request(change))
}

pub(crate) fn stop(StopFlags { hold, selection }: StopFlags) -> anyhow::Result<ExitCode> {
    match selection.resolve(if hold { &[Job] } else { Kind::ALL })? {
        Selected::Jobs(jobs) if hold => selection.control(&jobs, Action::Hold, "held"),
        Selected::Jobs(jobs) => selection.control(&jobs, Action::Cancel, "cancelled"),
        Selected::Services(objects) => {
            let has_run = |it: &ServiceRow| it.state == "finished" || it.runs_once && it.state == "failed";
            let ids = selection.services(&objects, "stop", |it| !has_run(it))?;
            apply(&selection.go, Change::Scale(ids.into_iter().map(|id| (id, 0)).collect()))
        }
    }
}

pub(crate) fn restart(selection: Selection) -> anyhow::Result<ExitCode> {
    match selection.resolve(Kind::ALL)? {
        Selected::Jobs(jobs) => selection.control(&jobs, Action::Requeue, "requeued"),
        Selected::Services(objects) => {
            // A migration or a backup runs again only if it is named.
            let is_long_running = |it: &ServiceRow| {
                it.instances > 0 && it.schedule.is_none() && !it.runs_once && it.state != "finished"
            };
            apply(&selection.go, Change::Restart(selection.services(&objects, "restart", is_long_running)?))
        }
    }
}

pub(crate) fn scale(ScaleFlags { name, replicas, go }: ScaleFlags) -> anyhow::Result<ExitCode> {
    let id = resolve(&go.change.client()?, &name, &[Service])?.id;
    apply(&go, Change::Scale([(id, replicas as usize)].into()))
}

pub(crate) fn rollback(RollbackFlags { name, revision, go }: RollbackFlags) -> anyhow::Result<ExitCode> {
    let stack = resolve(&go.change.client()?, &name, &[Stack, Service])?.id;
    apply(&go, Change::Rollback { stack, revision })
}

pub(crate) fn promote(PromoteFlags { revision, selection }: PromoteFlags) -> anyhow::Result<ExitCode> {
    let ids = match selection.resolve(if revision.is_some() { &[Stack, Service] } else { Kind::ALL })? {
        Selected::Jobs(jobs) => return selection.control(&jobs, Action::Release, "released"),
        Selected::Services(objects) => selection.services(&objects, "promote", |it| it.state == "canary")?,
    };
    let go = &selection.go;
    for id in ids.iter().filter(|_| go.change.dry_run && !go.force) {
        ensure!(
            go.services()?.row(id)?.state == "canary",
            CommandError::Conflict(format!("{id} has no canaries to promote"))
        );
    }
    // The revisions are fixed before the question, so a deploy during it is not promoted.
    let services = go.services()?;
    let mut promotions = Vec::new();
    for id in ids {
        let plan = follow::latest(&services, &id)?;
        let latest = plan.stacks.values().next().map_or(0, |stack| stack.revision);
        promotions.push((id, revision.unwrap_or(latest), plan));
    }
    let named =
        Vec::from_iter(promotions.iter().map(|(id, revision, _)| format!("{id} (revision {revision})")));
    go.change.confirm(&format!("{}: the old instances will be replaced", named.join(", ")), false)?;
    for (id, revision, _) in &promotions {
        services.promote(id, *revision, go.force)?;
        outln!("{id}: promoted revision {revision}");
    }
    promotions.iter().try_fold(ExitCode::SUCCESS, |_, (_, _, plan)| go.wait(&services, plan))
}

pub(crate) fn retry(RetryFlags { names, change }: RetryFlags) -> anyhow::Result<ExitCode> {
    let jobs = resolve_all(&change.client()?, &names, &[Job])?;
    job_control::apply(&change, &jobs, Action::Retry, "requeued", None).map(|()| ExitCode::SUCCESS)
}

pub(crate) fn remove(selection: Selection) -> anyhow::Result<ExitCode> {
    let (client, mut ids) = (selection.go.change.client()?, Vec::new());
    for name in &selection.names {
        let is_path = name.starts_with('/') && name.ends_with('/') && !name.trim_matches('/').is_empty();
        match resolve(&client, name, &[Stack, Service]) {
            // One of Marathon's groups, or a team. The scheduler says if there is none.
            Err(error) if is_missing(&error) && is_path => ids.push(name.clone()),
            object => ids.extend(selection.services(&[object?], "remove", |_| true)?),
        }
    }
    apply(&selection.go, Change::Remove(ids))
}
