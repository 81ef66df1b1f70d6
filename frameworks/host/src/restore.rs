//! Holds a scheduler after a restore, and plans what it will do when it resumes.
//!
//! Restored entries are older than the tasks. A scheduler that acted on them would kill the newer tasks, and launch
//! old specs on newer data. So a held scheduler serves its API, but does not register with the master.
//! `mesos admin masters diff` shows its [`RestorePlan`], and `mesos admin masters accept` commits the plan's writes and ends the
//! hold.

use std::collections::BTreeMap;
use std::time::Duration;

use libprocess::Context;
use mesos_api::Timestamp;
use mesos_api::store::{List, Query, Transaction, Version};
use mesos_api::v1::master::response::{GetState, get_agents};
use mesos_api::v1::{FrameworkId, FrameworkInfo, Task};
use serde_json::Value;

use super::commits::Commits;
use super::usage::Usage;
use super::{Host, Hosted, LoadError, persistence};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// What accepting a restore does to one object, most destructive first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Consequence {
    /// A volume of the backup no longer exists, and its service gets an empty one.
    Lost,
    /// A volume is destroyed with its data, or a reservation is removed.
    Delete,
    /// Tasks are killed and not replaced.
    Kill,
    /// Tasks are killed and launched again with the stored spec, which may roll them back.
    Replace,
    /// Something that does not run is launched.
    Start,
    /// A volume that is newer than the backup is assigned to its service again.
    Adopt,
    /// The object differs from the backup, and stays as it is.
    Keep,
    /// The object cannot be compared.
    Unknown,
}

/// One difference between the restored state and the cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Difference {
    /// What accepting the restore does about it.
    pub consequence: Consequence,
    /// The object's kind and name, such as `service /web`.
    pub object: String,
    /// An explanation for the operator.
    pub detail: String,
}

impl Consequence {
    /// Builds the difference that has this consequence for `object`.
    pub fn of(self, object: impl Into<String>, detail: impl Into<String>) -> Difference {
        Difference { consequence: self, object: object.into(), detail: detail.into() }
    }
}

/// What the agents have reported.
pub struct Inventory<'a> {
    /// The scheduler's non-terminal tasks, by task ID.
    pub tasks: BTreeMap<&'a str, &'a Task>,
    /// The scheduler's terminal tasks that the agents still remember, in no particular order.
    pub terminated: Vec<&'a Task>,
    /// The registered agents, by agent ID.
    pub agents: BTreeMap<&'a str, &'a get_agents::Agent>,
    /// The scheduler's principal, which its reservations carry.
    pub principal: &'a str,
    /// The wall-clock time.
    pub now: Timestamp,
}

impl Inventory<'_> {
    /// Names a task and its host, for [`Difference::object`].
    pub fn describe(&self, task: &Task) -> String {
        let id = task.agent_id.as_str();
        let agent = self.agents.get(id);
        let state = if agent.is_some_and(|it| it.deactivated()) { " (deactivated)" } else { "" };
        format!("task {} on {}{state}", task.task_id, agent.map_or(id, |it| &it.agent_info.hostname))
    }
}

/// What one scheduler does when a restore is accepted.
#[derive(Debug, Default)]
pub struct RestorePlan {
    /// The framework that the scheduler resumes as.
    pub framework_id: Option<FrameworkId>,
    /// In no particular order.
    pub differences: Vec<Difference>,
    /// To commit before the scheduler resumes. Fails if an entry has changed since it was listed.
    pub writes: Transaction,
}

impl<S: Hosted> Host<S> {
    /// Plans for this scheduler. `list` has its entries, and `state` is the leader's response to `GET_STATE`.
    ///
    /// # Errors
    ///
    /// Fails if an entry is corrupt.
    pub fn plan_restore(mut list: List, state: &GetState, now: Timestamp) -> Result<RestorePlan, LoadError> {
        let prefix = format!("{}:", S::ID);
        let versions: BTreeMap<_, _> =
            list.entries.iter().map(|(name, it)| (name.clone(), it.version)).collect();
        let mut usage = Usage::of(&list);
        Commits::recover(S::ID, &mut list, &mut usage);
        let (stored_id, entries) = persistence::read(S::ID, list)?;

        let frameworks = state.get_frameworks.iter().flat_map(|it| &it.frameworks);
        let is_own = |info: &&FrameworkInfo| info.principal() == S::ID;
        // The scheduler may have registered for the first time after the backup.
        let newer = frameworks.filter(|it| !it.connected).map(|it| &it.framework_info).find(is_own);
        let framework_id = stored_id.or_else(|| newer?.id.clone());

        let tasks = state.get_tasks.iter().flat_map(|it| it.tasks.iter().chain(&it.completed_tasks));
        let (terminated, tasks): (Vec<&Task>, Vec<&Task>) = tasks
            .filter(|it| Some(&it.framework_id) == framework_id.as_ref())
            .partition(|it| it.state().is_terminal());
        let agents = state.get_agents.iter().flat_map(|it| &it.agents);
        let inventory = Inventory {
            terminated,
            tasks: tasks.into_iter().map(|task| (task.task_id.as_str(), task)).collect(),
            agents: agents.filter_map(|it| Some((it.agent_info.id.as_ref()?.as_str(), it))).collect(),
            principal: S::ID,
            now,
        };
        let (differences, mut entries) = S::compare(entries, &inventory)?;
        let id = framework_id.as_ref().map(|id| Value::from(id.as_str()).to_string());
        entries.push((persistence::FRAMEWORK.to_owned(), id));

        let mut writes = Transaction::default();
        for (key, value) in entries {
            let name = format!("{prefix}{key}");
            writes.expected.insert(name.clone(), versions.get(&name).copied().unwrap_or(Version::NONE));
            match value {
                Some(value) => _ = writes.set.insert(name, value),
                None => _ = writes.delete.insert(name),
            }
        }
        Ok(RestorePlan { framework_id, differences, writes })
    }

    /// Restarts the held scheduler once the restore is accepted, so that it loads the plan's writes.
    pub(super) fn restart_when_accepted(&mut self, ctx: &mut Context<Self>) {
        let n = self.n_starts;
        ctx.delay(POLL_INTERVAL, move |host, ctx| {
            // Any short list carries the flag.
            let prefix = format!("{}:{}", S::ID, persistence::FRAMEWORK);
            ctx.then(host.options.store.list(Query { prefix, changed: None }), move |host, listed, ctx| {
                match listed {
                    _ if host.n_starts != n => {}
                    Ok(Ok(list)) if !list.restore_pending => {
                        host.stop_scheduler(ctx);
                        host.begin(ctx);
                    }
                    _ => host.restart_when_accepted(ctx),
                }
            });
        });
    }
}
