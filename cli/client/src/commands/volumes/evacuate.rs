//! `mesos agents drain --move-volumes`: moves the named volumes that would hold services back on agents.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use mesos_services_api::spec::parse_persistence_id;
use mesos_services_api::stacks::Change;

use super::copy::{CopyFlags, move_to};
use crate::change::{Agent, ChangeFlags, resources_of, scalar, volume_id};
use crate::client::Client;
use crate::commands::services::follow::follow;
use crate::commands::services::{DeploymentFlags, Services, request};
use crate::error::CommandError;
use crate::lists::{AGENTS, find};
use crate::volume_names::{name_of, with_sizes};

/// How long the services may take to stop or to start, and a copy to be placed.
const STEP_TIMEOUT: Duration = Duration::from_mins(10);

/// The volumes to move, and the services that stop for it.
pub(crate) struct Evacuation {
    target: String,
    /// The size in MB by path.
    volumes: BTreeMap<String, f64>,
    /// These stay, because a copy runs in the image of a service.
    unmounted: BTreeMap<String, f64>,
    /// The number of instances by ID.
    services: BTreeMap<String, usize>,
}

/// Returns the size in MB of each named volume on `agents`, by path.
fn volumes_on(client: &Client, agents: &[Agent]) -> anyhow::Result<BTreeMap<String, f64>> {
    let mut volumes = BTreeMap::new();
    for agent in agents {
        for resource in resources_of(client, &agent.id)? {
            if let Some(id) = volume_id(&resource).filter(|id| parse_persistence_id(id).is_some()) {
                volumes.insert(name_of(id), scalar(&resource));
            }
        }
    }
    Ok(volumes)
}

impl Evacuation {
    /// Plans the move of the volumes on `agents` to the agent `target`. A volume that no service mounts stays.
    pub(crate) fn plan(client: &Client, agents: &[Agent], target: &str) -> anyhow::Result<Evacuation> {
        let target: Agent = find(&AGENTS, client, target, "")?;
        ensure!(
            target.state == "active" && agents.iter().all(|agent| agent.id != target.id),
            CommandError::Usage(format!(
                "the volumes need an active agent that is not drained, which {} is not",
                target.host
            ))
        );
        let mut volumes = volumes_on(client, agents)?;
        let mut mounted = BTreeSet::new();
        let mut services = BTreeMap::new();
        let mut stacks = BTreeSet::new();
        let rows = Services::of(client).rows("")?;
        for row in rows.iter().filter(|row| row.volumes.iter().any(|path| volumes.contains_key(path))) {
            if row.instances > 0 && !row.runs_once {
                services.insert(row.id.clone(), row.instances);
            }
            stacks.insert(&row.stack);
            mounted.extend(&row.volumes);
        }
        // A migration runs to its end, and may need any service of its stack.
        if let Some(run) =
            rows.iter().find(|row| row.runs_once && row.running > 0 && stacks.contains(&row.stack))
        {
            let id = &run.id;
            bail!(CommandError::Conflict(format!(
                "{id} is running, and may need the volumes; `mesos wait {id}` waits for its end"
            )));
        }
        let unmounted = volumes.extract_if(.., |path, _| !mounted.contains(path)).collect();
        Ok(Evacuation { target: target.host, volumes, unmounted, services })
    }

    /// Returns the clause for a confirmation prompt, with a leading `; `.
    pub(crate) fn clause(&self) -> String {
        let mut clause = String::new();
        if !self.unmounted.is_empty() {
            clause += &format!("; {} stay, because no service mounts them", with_sizes(&self.unmounted));
        }
        if !self.volumes.is_empty() {
            clause += &format!("; first {} move to {}", with_sizes(&self.volumes), self.target);
        }
        if !self.services.is_empty() {
            let services = Vec::from_iter(self.services.keys().map(String::as_str)).join(", ");
            clause += &format!(", during which {services} are stopped");
        }
        clause
    }

    pub(crate) fn paths(&self) -> BTreeSet<String> {
        self.volumes.keys().cloned().collect()
    }

    /// Stops the services, moves the volumes, and starts the services again, also after a failure.
    pub(crate) fn run(&self, change: &ChangeFlags) -> anyhow::Result<()> {
        let go = DeploymentFlags { timeout: STEP_TIMEOUT, wait: true, force: false, change: change.clone() };
        let services = go.services()?;
        let scale = |counts: BTreeMap<String, usize>| -> anyhow::Result<()> {
            if !counts.is_empty() {
                follow(&services, &services.apply(&request(Change::Scale(counts)))?, STEP_TIMEOUT)?;
            }
            Ok(())
        };
        if !self.unmounted.is_empty() {
            eprintln!(
                "warning: {} stay on the machine, because no service mounts them",
                with_sizes(&self.unmounted)
            );
        }
        for (id, instances) in &self.services {
            eprintln!(
                "stopping {id}; if this command is interrupted, `mesos scale {id} {instances}` starts it again"
            );
        }
        let stopped = scale(self.services.keys().map(|id| (id.clone(), 0)).collect());
        let moved = stopped.and_then(|()| self.move_volumes(&go));
        // One request for each service, because a refusal is for a whole request.
        let mut n_stopped = 0;
        for (id, instances) in &self.services {
            if let Err(error) = scale([(id.clone(), *instances)].into()) {
                eprintln!("{id} has not started again: {error:#}; `mesos scale {id} {instances}` starts it");
                n_stopped += 1;
            }
        }
        moved.context("nothing was drained")?;
        ensure!(n_stopped == 0, "the volumes have moved, but not all services run; nothing was drained");
        Ok(())
    }

    fn move_volumes(&self, go: &DeploymentFlags) -> anyhow::Result<()> {
        let mut moved = BTreeSet::new();
        for path in self.volumes.keys() {
            // It may have followed another volume of its service.
            if !moved.contains(path) {
                moved.extend(move_to(&CopyFlags { volume: path.clone(), go: go.clone() }, &self.target)?);
            }
        }
        Ok(())
    }
}
