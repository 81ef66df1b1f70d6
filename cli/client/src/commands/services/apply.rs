//! Sends a change to the scheduler: shows its plan, asks if necessary, applies it, and waits.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgAction, Args};
use mesos_discovery::ClusterFeatures;
use mesos_services_api::stacks::{Action, Apply, Change, Plan};

use super::api::Services;
use super::follow::follow;
use crate::change::ChangeFlags;
use crate::output::{counted, print};
use crate::{flags, poll};

const FIRST_AGENT_TIMEOUT: Duration = Duration::from_secs(4);

/// Flags shared by the commands that create a revision.
#[derive(Args, Debug, Clone)]
pub(crate) struct DeploymentFlags {
    /// How long to wait for the change to take effect. On timeout the exit code is 7, and the scheduler continues.
    #[arg(long = "timeout", value_name = "DURATION", default_value = "10mins", value_parser = flags::duration)]
    pub(crate) timeout: Duration,

    /// Return once the change is stored, without waiting for it to take effect.
    #[arg(long = "no-wait", action = ArgAction::SetFalse)]
    pub(crate) wait: bool,

    /// Apply the change even if someone else changes the stack after the plan was shown.
    #[arg(long = "force")]
    pub(crate) force: bool,

    #[command(flatten)]
    pub(crate) change: ChangeFlags,
}

/// A change whose plan has been shown and confirmed.
pub(crate) struct Confirmed(Apply);

/// Returns a request without preconditions.
pub(crate) fn request(change: Change) -> Apply {
    Apply { change, dry_run: false, if_revisions: BTreeMap::new(), planned_secrets: BTreeSet::new() }
}

impl DeploymentFlags {
    pub(crate) fn services(&self) -> anyhow::Result<Services> {
        Ok(Services::of(&self.change.client()?))
    }

    /// Returns what the agents can do. In a cluster without agents it waits a moment, because the first may be registering.
    pub(crate) fn features(&self) -> anyhow::Result<ClusterFeatures> {
        let client = self.change.client()?;
        let timeout = if self.change.dry_run { Duration::ZERO } else { FIRST_AGENT_TIMEOUT };
        let get = || client.get_json::<ClusterFeatures>("/features");
        poll::poll(timeout, poll::INTERVAL, get, |it| {
            !it.as_ref().is_ok_and(|it| it.agents == 0 || it.pending > 0)
        })
    }

    /// Shows the plan of `request`, applies it, and waits.
    pub(crate) fn apply(&self, services: &Services, request: Apply) -> anyhow::Result<ExitCode> {
        let confirmed = self.confirm(services, request, |_| Ok(None))?;
        self.execute(services, confirmed)
    }

    /// Prints the plan, and asks for confirmation if the scheduler or `risk` calls for it. With `--dry-run`, fails unless the plan
    /// changes nothing. An error of `risk` refuses the plan.
    pub(crate) fn confirm(
        &self,
        services: &Services,
        request: Apply,
        risk: impl FnOnce(&Plan) -> anyhow::Result<Option<String>>,
    ) -> anyhow::Result<Confirmed> {
        let plan = services.apply(&Apply { dry_run: true, ..request.clone() })?;
        let risk = risk(&plan)?;
        crate::output::record("plan", &plan);
        plan.warnings.iter().chain(&risk).for_each(|warning| eprintln!("warning: {warning}"));
        if self.change.dry_run && !plan.is_empty() {
            self.change.confirm(&text(&plan), false)?;
        }
        print(&format!("{}\n", text(&plan)));
        if !plan.is_empty() {
            self.change.confirm(&summary(&plan), plan.needs_confirmation || risk.is_some())?;
        }
        let seen = plan.stacks.into_iter().filter(|_| !self.force).map(|(id, stack)| (id, stack.base));
        Ok(Confirmed(Apply { if_revisions: seen.collect(), ..request }))
    }

    pub(crate) fn execute(
        &self,
        services: &Services,
        Confirmed(request): Confirmed,
    ) -> anyhow::Result<ExitCode> {
        if self.change.dry_run {
            return Ok(ExitCode::SUCCESS);
        }
        self.wait(services, &services.apply(&request)?)
    }

    /// Waits for the revisions of a plan that has been applied.
    pub(crate) fn wait(&self, services: &Services, plan: &Plan) -> anyhow::Result<ExitCode> {
        if self.wait {
            follow(services, plan, self.timeout)?;
        }
        Ok(ExitCode::SUCCESS)
    }
}

fn text(plan: &Plan) -> String {
    let services = plan.services().into_iter().map(|(id, it)| {
        let mark = match it.action {
            Action::Create => '+',
            Action::Remove => '-',
            Action::Unchanged => ' ',
            Action::Pull => '?',
            _ => '~',
        };
        (id, mark, it.summary.as_str(), &it.details)
    });
    let mut entries: Vec<_> =
        services.chain(plan.groups.iter().map(|(id, it)| (id, '~', "a group", it))).collect();
    entries.sort();
    let width = entries.iter().map(|(id, ..)| id.len()).max().unwrap_or(0);
    let lines = entries.into_iter().map(|(id, mark, summary, details)| {
        details
            .iter()
            .fold(format!("{mark} {id:width$}  {summary}"), |text, line| format!("{text}\n      {line}"))
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// `2 services to update, 1 service to remove`
fn summary(plan: &Plan) -> String {
    let changed = plan.services().into_values().filter(|it| it.action != Action::Unchanged);
    let (removed, kept): (Vec<_>, Vec<_>) = changed.partition(|it| it.action == Action::Remove);
    let (pulled, updated): (Vec<_>, Vec<_>) = kept.into_iter().partition(|it| it.action == Action::Pull);
    let parts =
        [(updated.len(), "update"), (pulled.len(), "check for a newer image"), (removed.len(), "remove")];
    let parts = parts.into_iter().filter(|(n, _)| *n > 0);
    parts
        .map(|(n, verb)| format!("{} to {verb}", counted(n as f64, "service")))
        .collect::<Vec<_>>()
        .join(", ")
}
