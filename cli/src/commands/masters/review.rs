//! `mesos admin masters diff` and `mesos admin masters accept`: the operator's review of a restore.
//!
//! The comparison runs here, on a fresh backup and the leader's state.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use libprocess::Upid;
use mesos_api::Timestamp;
use mesos_api::store::{List, Transaction};
use mesos_api::v1::machine_info::Mode;
use mesos_api::v1::master::call;
use mesos_api::v1::master::response::GetState;
use mesos_api::v1::{AgentId, MachineId};
use mesos_host::{Consequence, Difference, LoadError, RestorePlan};
use mesos_master::{MachineKey, PendingRestore, Registry};

use super::backup::download;
use crate::change::ChangeFlags;
use crate::client::{Client, known};
use crate::error::CommandError;
use crate::http;
use crate::output::{counted, outln};

/// How long `accept` waits for the agents of the backup to reregister.
const AGENTS_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const NOT_PENDING: &str = "no restore is pending";
pub(super) const REVOCATIONS_LOST: &str = "Warning: if this master's keys come from a copy, the accounts, tokens, team rights and \
    machines that were revoked after both that copy and the backup are valid again. Review `mesos admin accounts`, `mesos admin \
    accounts tokens`, `mesos admin teams` and `mesos admin nodes`, and revoke them again. Secrets are always as in the backup: \
    set those that you have rotated since, and remove those that you have removed (`mesos secrets`).";

/// The consequences of accepting the pending restore now.
struct Review {
    taken_at: Option<Timestamp>,
    has_accounts: bool,
    differences: Vec<Difference>,
    /// The schedulers' writes, each with the owner of its entries.
    writes: Vec<(String, Transaction)>,
}

pub(super) fn now() -> Timestamp {
    Timestamp((crate::output::now() * 1000.0) as u64)
}

pub(super) fn diff(client: &Client) -> anyhow::Result<ExitCode> {
    let Some(review) = Review::fetch(client)? else {
        outln!("{NOT_PENDING}");
        return Ok(ExitCode::SUCCESS);
    };
    review.print();
    outln!(
        "To keep a change, make it again now, for example with `mesos deploy`. Then run `mesos admin masters accept`."
    );
    Ok(ExitCode::from(CommandError::DryRun.exit_code()))
}

pub(super) fn accept(flags: &ChangeFlags, force: bool) -> anyhow::Result<ExitCode> {
    let client = flags.client()?;
    let is_blocked = |review: &Review| {
        !force && !flags.dry_run && review.differences.iter().any(|it| it.consequence == Consequence::Unknown)
    };
    let is_final = |it: &anyhow::Result<_>| !matches!(it, Ok(Some(review)) if is_blocked(review));
    let Some(shown) = crate::poll::poll(AGENTS_TIMEOUT, POLL_INTERVAL, || Review::fetch(&client), is_final)?
    else {
        outln!("{NOT_PENDING}");
        return Ok(ExitCode::SUCCESS);
    };
    shown.print();
    if is_blocked(&shown) {
        let why =
            "agents are missing, so the list is incomplete; start them, mark them gone, or pass --force";
        bail!(CommandError::Conflict(why.to_owned()));
    }
    flags.confirm(
        &format!("Accepts the restore, with {}", counted(shown.differences.len() as f64, "difference")),
        true,
    )?;
    // The prompt may have been open for long.
    if let Some(current) = Review::fetch(&client)? {
        let mut harmful = current.differences.iter().filter(|it| it.consequence <= Consequence::Replace);
        if let Some(new) = harmful.find(|it| shown.differences.binary_search(it).is_err()) {
            let why =
                format!("nothing was accepted, because {} has changed meanwhile; run this again", new.object);
            bail!(CommandError::Conflict(why));
        }
        let body = serde_json::to_string(&current.writes)?;
        let response = known(http::send(&client.leader()?, "POST", "/master/masters/accept", &body)?)?;
        if response.status != 200 {
            bail!("the leader did not confirm; run this again: {}", response.body.trim());
        }
    }
    outln!("accepted the restore; services and jobs resume");
    Ok(ExitCode::SUCCESS)
}

type Planner = fn(List, &GetState, Timestamp) -> Result<RestorePlan, LoadError>;

impl Review {
    /// Returns `None` if no restore is pending.
    fn fetch(client: &Client) -> anyhow::Result<Option<Review>> {
        let (backup, _) = download(client)?;
        let registry = backup.registry();
        let Some(pending) = registry.pending_restore() else { return Ok(None) };
        let state = client.ask(call::Type::GetState)?.get_state.ok_or_else(|| client.not_a_master())?;
        let mut differences = compare_agents(registry, pending, &state);
        let (mut writes, mut planned) = (Vec::new(), BTreeSet::new());
        let schedulers: [(&str, Planner); 2] = [
            (mesos_services::ID, mesos_services::Host::plan_restore),
            (mesos_batch::ID, mesos_batch::Host::plan_restore),
        ];
        for (owner, plan) in schedulers {
            // A scheduler without entries may have started its first task after the backup.
            let stored =
                registry.stores().find(|(name, _)| *name == owner).map(|(_, entries)| entries.list(""));
            let plan = plan(stored.unwrap_or_default(), &state, now())
                .with_context(|| format!("cannot read the stored state of `{owner}`"))?;
            differences.extend(plan.differences);
            planned.extend(plan.framework_id);
            if plan.writes != Transaction::default() {
                writes.push((owner.to_owned(), plan.writes));
            }
        }
        for info in state.get_frameworks.iter().flat_map(|it| &it.frameworks).map(|it| &it.framework_info) {
            if let Some(id) = info.id.as_ref().filter(|id| !planned.contains(*id)) {
                let detail = "the masters have no services or jobs for it; its tasks are left running";
                differences.push(Consequence::Keep.of(format!("framework {} ({id})", info.name), detail));
            }
        }
        differences.sort();
        Ok(Some(Review {
            taken_at: pending.taken_at_ms.map(Timestamp),
            has_accounts: registry.has_accounts(),
            differences,
            writes,
        }))
    }

    fn print(&self) {
        let source =
            self.taken_at.map_or("a copy of a registry".to_owned(), |at| format!("the backup of {at}"));
        outln!(
            "Restored from {source}. Later changes to specs, quotas, weights, drains and maintenance are lost."
        );
        if self.has_accounts {
            outln!("{REVOCATIONS_LOST}");
        }
        if self.differences.is_empty() {
            outln!("The tasks and volumes match the restored state.");
        }
        for Difference { consequence, object, detail } in &self.differences {
            let verb = match consequence {
                Consequence::Lost => "lost",
                Consequence::Delete => "delete",
                Consequence::Kill => "kill",
                Consequence::Replace => "replace",
                Consequence::Start => "start",
                Consequence::Adopt => "adopt",
                Consequence::Keep => "keep",
                Consequence::Unknown => "unknown",
            };
            // Frameworks and agents choose their names.
            outln!("  {verb:8} {object}: {detail}");
        }
    }
}

fn compare_agents(registry: &Registry, pending: &PendingRestore, state: &GetState) -> Vec<Difference> {
    let mut differences = Vec::new();
    let mut missing: BTreeSet<&AgentId> = pending.agents.iter().collect();
    for agent in state.get_agents.iter().flat_map(|it| &it.agents) {
        let Some(id) = &agent.agent_info.id else { continue };
        let hostname = &agent.agent_info.hostname;
        let mut add = |consequence: Consequence, detail: &str| {
            differences.push(consequence.of(format!("agent {hostname} ({id})"), detail))
        };
        if !missing.remove(id) {
            add(Consequence::Keep, "it joined or returned after the backup");
        }
        if pending.cancelled_drains.contains(id) && agent.deactivated() {
            add(
                Consequence::Keep,
                "its drain was cancelled, and it is deactivated; reactivate it or drain it again",
            );
        } else if agent.deactivated() {
            add(
                Consequence::Keep,
                "it is drained or deactivated, so no task restarts on it; if it should run tasks, `mesos agents reactivate` it first",
            );
        }
        let ip = Upid::parse_ip(agent.pid()).map(|pid| pid.address().ip().to_string());
        let machine = registry.machine(&MachineKey::of(&MachineId { hostname: Some(hostname.clone()), ip }));
        if machine.is_some_and(|machine| machine.mode() == Mode::Down) {
            add(
                Consequence::Kill,
                "it is shut down with all its tasks, because its machine is down; see `mesos admin maintenance stop`",
            );
        }
    }
    registry.gone().for_each(|(id, _)| _ = missing.remove(id));
    let detail = "it has not reregistered; until it does, its tasks that are newer than the backup keep running, and no command stops them";
    differences.extend(missing.into_iter().map(|id| Consequence::Unknown.of(format!("agent {id}"), detail)));
    differences
}
