//! Size limits on messages from frameworks and agents.
//!
//! The limits are checked before any other validation, and the error names the limit. Normal clients stay far
//! below them.
//!
//! Without limits, the cost of a request could far exceed its size: many fields are processed once per task,
//! role or agent, or compared pairwise.

use mesos_api::ids::ID_BYTES_MAX;
use mesos_api::v1::scheduler::Call;
use mesos_api::v1::{AgentInfo, ExecutorInfo, FrameworkInfo, Labels, OfferId, Resource, TaskInfo};
use prost::Message as _;

/// A message exceeds a size limit.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(crate) enum LimitError {
    #[error("{what} has {length} bytes; at most {most} are accepted")]
    TooLong { what: &'static str, length: usize, most: usize },
    #[error("There are {n} {what}; at most {most} are accepted")]
    TooMany { n: usize, what: &'static str, most: usize },
}

/// Maximum length of a framework, task, user or principal name. These names appear in lists and logs.
const NAME_BYTES: usize = 4 << 10;
/// Maximum length of a hostname. DNS allows 253 bytes.
const HOSTNAME_BYTES: usize = 255;
/// Maximum roles per framework. The allocator keeps a queue per role, and a multi-tenant framework has
/// hundreds.
const ROLES: usize = 1_000;
/// Maximum labels per framework or task. Every task list includes them.
const LABELS: usize = 1_000;
/// Maximum attributes per agent. Every framework's offer constraints are matched against them.
const ATTRIBUTES: usize = 1_000;
/// Maximum resources, reservations or volumes per agent. They are compared pairwise.
const RESOURCES_OF_AGENT: usize = 1_000;
/// Maximum resources per task or executor. They are compared pairwise, for up to thousands of tasks per call.
const RESOURCES_OF_TASK: usize = 100;
/// Maximum tasks per call. They all go to one agent, which runs hundreds. Each rejected task gets its own
/// status update.
const TASKS: usize = 10_000;
/// Maximum operations per call. Some frameworks use one operation per task.
const OPERATIONS: usize = 10_000;
/// Maximum size of a task group's executor times the number of tasks. The message to the agent repeats the
/// executor for each task, and must fit in one frame.
const GROUP_BYTES: usize = 32 << 20;
/// Maximum offers per call. A framework may decline the offers of every agent in the largest cluster at once.
const OFFERS: usize = 100_000;
/// Maximum tasks or operations per reconciliation request. Each gets its own status update.
const RECONCILED: usize = 100_000;
/// Maximum frameworks per reregistering agent. The master and the allocator keep each framework until it is
/// removed.
const FRAMEWORKS_OF_AGENT: usize = 10_000;
/// Maximum size of a `FrameworkInfo`. It is sent with every task, and broadcast to agents when it changes.
const FRAMEWORK_BYTES: usize = 128 << 10;
/// Allowance for the fields that a master adds to an accepted `FrameworkInfo`: the ID, and the user from an
/// earlier subscription.
const ADDED_BYTES: usize = NAME_BYTES + 1024;
/// Maximum size of an `AgentInfo`. It is stored in a Raft log entry, which must fit in one message between
/// masters to be replicated.
const AGENT_BYTES: usize = 256 << 10;

fn bytes(what: &'static str, length: usize, most: usize) -> Result<(), LimitError> {
    if length <= most { Ok(()) } else { Err(LimitError::TooLong { what, length, most }) }
}

fn count(what: &'static str, n: usize, most: usize) -> Result<(), LimitError> {
    if n <= most { Ok(()) } else { Err(LimitError::TooMany { n, what, most }) }
}

fn id(what: &'static str, id: impl AsRef<str>) -> Result<(), LimitError> {
    bytes(what, id.as_ref().len(), ID_BYTES_MAX)
}

fn labels(labels: Option<&Labels>) -> Result<(), LimitError> {
    count("labels", labels.map_or(0, |it| it.labels.len()), LABELS)
}

pub(crate) fn framework(info: &FrameworkInfo) -> Result<(), LimitError> {
    bytes("'FrameworkInfo.name'", info.name.len(), NAME_BYTES)?;
    bytes("'FrameworkInfo.user'", info.user.len(), NAME_BYTES)?;
    bytes("'FrameworkInfo.principal'", info.principal().len(), NAME_BYTES)?;
    bytes("'FrameworkInfo.hostname'", info.hostname().len(), HOSTNAME_BYTES)?;
    count("roles", info.roles.len(), ROLES)?;
    labels(info.labels.as_ref())?;
    // Exclude the ID, which a framework sends only when it resubscribes.
    let id = info.id.as_ref().map_or(0, |id| id.encoded_len() + 2);
    bytes("'FrameworkInfo'", info.encoded_len().saturating_sub(id), FRAMEWORK_BYTES)
}

/// Limits the roles in a call, which must be a subset of the framework's roles.
pub(crate) fn roles(roles: &[String]) -> Result<(), LimitError> {
    count("roles", roles.len(), ROLES)
}

/// Limits an agent's info and its checkpointed reservations and volumes.
pub(crate) fn agent(info: &AgentInfo, checkpointed: &[Resource]) -> Result<(), LimitError> {
    bytes("The agent's hostname", info.hostname.len(), HOSTNAME_BYTES)?;
    count("attributes", info.attributes.len(), ATTRIBUTES)?;
    count("resources", info.resources.len().max(checkpointed.len()), RESOURCES_OF_AGENT)?;
    bytes("The agent's info", info.encoded_len(), AGENT_BYTES)
}

/// Limits the frameworks of a reregistering agent. Rejects only what no master could have accepted, so that
/// one framework cannot cause the loss of an agent.
pub(crate) fn frameworks(infos: &[FrameworkInfo]) -> Result<(), LimitError> {
    count("frameworks", infos.len(), FRAMEWORKS_OF_AGENT)?;
    let most = FRAMEWORK_BYTES + ADDED_BYTES;
    infos.iter().try_for_each(|info| bytes("A framework on the agent", info.encoded_len(), most))
}

pub(crate) fn task(task: &TaskInfo) -> Result<(), LimitError> {
    bytes("'TaskInfo.name'", task.name.len(), NAME_BYTES)?;
    labels(task.labels.as_ref())?;
    resources(&task.resources)
}

/// Limits the total size of a task group's executor copies.
pub(crate) fn group(executor: &ExecutorInfo, n_tasks: usize) -> Result<(), LimitError> {
    let length = executor.encoded_len().saturating_mul(n_tasks);
    bytes("The executor of the group, counted once for each task,", length, GROUP_BYTES)
}

/// Limits the resources of a task or executor.
pub(crate) fn resources(resources: &[Resource]) -> Result<(), LimitError> {
    count("resources", resources.len(), RESOURCES_OF_TASK)
}

/// Limits a scheduler call. Its tasks are checked individually by [`task`].
pub(crate) fn call(call: &Call) -> Result<(), LimitError> {
    if let Some(it) = &call.framework_id {
        id("The framework's id", it)?;
    }
    if let Some(accept) = &call.accept {
        offers(&accept.offer_ids)?;
        count("operations", accept.operations.len(), OPERATIONS)?;
        let tasks = accept.operations.iter().map(|operation| {
            operation.launch.as_ref().map_or(0, |it| it.task_infos.len())
                + operation.launch_group.as_ref().map_or(0, |it| it.task_group.tasks.len())
        });
        count("tasks", tasks.sum(), TASKS)?;
    }
    let declined = call.decline.as_ref().map(|it| &it.offer_ids);
    let accepted = call.accept_inverse_offers.as_ref().map(|it| &it.inverse_offer_ids);
    let refused = call.decline_inverse_offers.as_ref().map(|it| &it.inverse_offer_ids);
    [declined, accepted, refused].into_iter().flatten().try_for_each(|ids| offers(ids))?;
    if let Some(kill) = &call.kill {
        id("The task's id", &kill.task_id)?;
        kill.agent_id.iter().try_for_each(|it| id("The agent's id", it))?;
    }
    if let Some(acknowledge) = &call.acknowledge {
        id("The task's id", &acknowledge.task_id)?;
        id("The agent's id", &acknowledge.agent_id)?;
    }
    for (agent_id, executor_id) in [
        call.shutdown.as_ref().map(|it| (&it.agent_id, &it.executor_id)),
        call.message.as_ref().map(|it| (&it.agent_id, &it.executor_id)),
    ]
    .into_iter()
    .flatten()
    {
        id("The agent's id", agent_id)?;
        id("The executor's id", executor_id)?;
    }
    if let Some(reconcile) = &call.reconcile {
        count("tasks to reconcile", reconcile.tasks.len(), RECONCILED)?;
        for task in &reconcile.tasks {
            id("The task's id", &task.task_id)?;
            task.agent_id.iter().try_for_each(|it| id("The agent's id", it))?;
        }
    }
    if let Some(reconcile) = &call.reconcile_operations {
        count("operations to reconcile", reconcile.operations.len(), RECONCILED)?;
    }
    let revived = call.revive.as_ref().map(|it| &it.roles);
    let suppressed = call.suppress.as_ref().map(|it| &it.roles);
    [revived, suppressed].into_iter().flatten().try_for_each(|it| roles(it))
}

fn offers(ids: &[OfferId]) -> Result<(), LimitError> {
    count("offers", ids.len(), OFFERS)?;
    ids.iter().try_for_each(|it| id("An offer's id", it))
}

#[cfg(test)]
mod tests {
    use mesos_api::v1::scheduler::call;

    use super::*;

    #[test]
    fn an_accepted_framework_does_not_block_its_agents() {
        let mut info = FrameworkInfo { name: "f".into(), ..Default::default() };
        info.webui_url = Some("x".repeat(FRAMEWORK_BYTES - info.encoded_len() - 4));
        assert_eq!((info.encoded_len(), framework(&info)), (FRAMEWORK_BYTES, Ok(())));
        info.id = Some("7e1c5d5c-0d3c-4a3a-9d58-1d9a3c8f0b11-0000".into());
        info.user = "u".repeat(NAME_BYTES);
        assert_eq!(frameworks(std::slice::from_ref(&info)), Ok(()));
        info.user.clear();
        assert_eq!(framework(&info), Ok(()), "it subscribes again");
    }

    #[test]
    fn calls_of_the_largest_cluster_pass_and_errors_name_the_limit() {
        let accept = |offer_ids: Vec<OfferId>, n_tasks: usize| {
            let launch =
                mesos_api::v1::offer::operation::Launch { task_infos: vec![TaskInfo::default(); n_tasks] };
            let operation = mesos_api::v1::offer::Operation { launch: Some(launch), ..Default::default() };
            let accept = call::Accept { offer_ids, operations: vec![operation], filters: None };
            Call { accept: Some(accept), ..Call::default() }
        };
        let decline = |n: usize| {
            let decline = call::Decline { offer_ids: vec!["O1".into(); n], filters: None };
            Call { decline: Some(decline), ..Call::default() }
        };
        let revive =
            |n: usize| Call { revive: Some(call::Revive { roles: vec!["a".into(); n] }), ..Call::default() };
        let kill = |id: usize| {
            let kill = call::Kill { task_id: "t".repeat(id).into(), ..Default::default() };
            Call { kill: Some(kill), ..Call::default() }
        };
        for good in [accept(vec!["O1".into()], 10_000), decline(50_000), revive(1_000), kill(255)] {
            assert_eq!(call(&good), Ok(()));
        }
        for (bad, why) in [
            (
                accept(vec!["x".repeat(3 << 20).into()], 1),
                "An offer's id has 3145728 bytes; at most 255 are accepted",
            ),
            (accept(vec![], 10_001), "There are 10001 tasks; at most 10000 are accepted"),
            (decline(100_001), "There are 100001 offers; at most 100000 are accepted"),
            (revive(1_001), "There are 1001 roles; at most 1000 are accepted"),
            (kill(256), "The task's id has 256 bytes; at most 255 are accepted"),
        ] {
            assert_eq!(call(&bad).unwrap_err().to_string(), why);
        }
    }
}
