//! Decodes and validates agent reregistration messages.
//!
//! This needs no cluster state, so it runs on worker threads, in batches.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use mesos_api::internal::ReregisterSlaveMessage;
use mesos_api::resources::{ResourceError, Resources, upgrade_all};
use mesos_api::v1::resource::AllocationInfo;
use mesos_api::v1::{AgentInfo, FrameworkId, TaskId};
use mesos_api::wire;
use mesos_api::wire::WireValue;

use crate::cluster::records::framework::single_role;
use crate::cluster::records::sums::sum;
use crate::cluster::records::task::{TaskDecoder, TaskRecord};
use crate::cluster::validation;
use crate::cluster::validation::agent::AgentError;

/// The field number of `tasks` in a `ReregisterSlaveMessage`.
const TASKS: u32 = 3;

/// A decoded and validated `ReregisterSlaveMessage`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Reregistration {
    /// The message without `slave` and `tasks`, which are moved to the fields below.
    pub(crate) message: Box<ReregisterSlaveMessage>,
    pub(crate) info: Arc<AgentInfo>,
    /// Sorted by framework; empty when the message is invalid.
    pub(crate) tasks: Vec<Arc<TaskRecord>>,
    /// The ids of `tasks`.
    pub(crate) task_ids: OrdSet<(FrameworkId, TaskId)>,
    /// Resources used by each framework's tasks.
    pub(crate) used: OrdMap<FrameworkId, Resources>,
    /// The agent's resources; empty when the message is invalid.
    pub(crate) total: Resources,
    /// The result of stateless validation.
    pub(crate) valid: Result<(), AgentError>,
    /// The size of the encoded message.
    pub(crate) n_bytes: usize,
}

impl Reregistration {
    /// Decodes and validates a `ReregisterSlaveMessage`. Upgrades resources to the current format and
    /// converts tasks to records.
    ///
    /// # Errors
    ///
    /// Fails if `body` cannot be decoded. Validation errors are stored in `valid` instead.
    pub(crate) fn read(body: &[u8]) -> Result<Self, wire::DecodeError> {
        wire::check::<ReregisterSlaveMessage>(body)?;
        // Tasks make up most of the message, so they use a faster, specialized decoder.
        let (mut listed, mut others) = (Vec::new(), Vec::new());
        for field in wire::fields(body) {
            match (field.number, field.value) {
                (TASKS, WireValue::Bytes(task)) => listed.push(task),
                _ => others.extend_from_slice(field.whole),
            }
        }
        let mut message = Box::new(wire::decode_checked::<ReregisterSlaveMessage>(&others)?);
        let (tasks, valid) = match prepare(&mut message, &listed) {
            Ok(tasks) => (tasks, Ok(())),
            Err(why) => (Vec::new(), Err(why)),
        };
        let total = match valid {
            Ok(()) => crate::cluster::records::agent::total(&message.slave, &message.checkpointed_resources),
            Err(_) => Resources::new(),
        };
        let task_ids = tasks.iter().map(|task| (task.framework_id.clone(), task.task_id.clone())).collect();
        let info = Arc::new(std::mem::take(&mut message.slave));
        let used = used(&tasks);
        Ok(Reregistration { message, info, tasks, task_ids, used, total, valid, n_bytes: body.len() })
    }
}

/// Sums task resources per framework, omitting frameworks that use none. `tasks` must be sorted by framework.
fn used(tasks: &[Arc<TaskRecord>]) -> OrdMap<FrameworkId, Resources> {
    let of_one = |tasks: &[Arc<TaskRecord>]| {
        let framework_id = tasks.first()?.framework_id.clone();
        let used = sum(tasks.iter().filter(|task| task.holds_resources()).map(|task| task.resources()));
        (!used.is_empty()).then_some((framework_id, used))
    };
    tasks.chunk_by(|one, next| one.framework_id == next.framework_id).filter_map(of_one).collect()
}

/// Validates the message and its encoded tasks (`listed`), and upgrades both to the current format.
fn prepare(
    message: &mut ReregisterSlaveMessage,
    listed: &[&[u8]],
) -> Result<Vec<Arc<TaskRecord>>, AgentError> {
    validation::agent::reregister(message)?;
    upgrade(message)?;
    let roles = single_roles(message);
    fill_roles(message, &roles);
    let mut reader = TaskDecoder::new(&roles);
    let tasks = listed.iter().map(|task| reader.read(task).map(Arc::new));
    let mut tasks: Vec<_> = tasks.collect::<Result<_, _>>()?;
    validation::agent::listed_tasks(message, &tasks)?;
    tasks.sort_by(|one, other| one.framework_id.cmp(&other.framework_id));
    Ok(tasks)
}

fn upgrade(message: &mut ReregisterSlaveMessage) -> Result<(), ResourceError> {
    upgrade_all(&mut message.slave.resources)?;
    upgrade_all(&mut message.checkpointed_resources)?;
    message.executor_infos.iter_mut().try_for_each(|executor| upgrade_all(&mut executor.resources))
}

/// Returns the role of each single-role framework. Old agents omit the role from allocated resources.
fn single_roles(message: &ReregisterSlaveMessage) -> BTreeMap<FrameworkId, String> {
    message.frameworks.iter().filter_map(|info| Some((info.id.clone()?, single_role(info)?))).collect()
}

fn fill_roles(message: &mut ReregisterSlaveMessage, roles: &BTreeMap<FrameworkId, String>) {
    for executor in &mut message.executor_infos {
        let Some(role) = executor.framework_id.as_ref().and_then(|id| roles.get(id)) else { continue };
        for resource in &mut executor.resources {
            resource.allocation_info.get_or_insert_with(|| AllocationInfo { role: Some(role.clone()) });
        }
    }
}

#[cfg(test)]
mod tests {
    use mesos_api::v1::framework_info::{Capability, capability};
    use mesos_api::v1::value::Scalar;
    use mesos_api::v1::{ExecutorInfo, FrameworkInfo, Task, TaskState};
    use prost::Message as _;

    use super::*;

    fn framework(id: &str, multi_role: bool) -> FrameworkInfo {
        let capabilities = if multi_role {
            vec![Capability { r#type: Some(capability::Type::MultiRole.into()) }]
        } else {
            Vec::new()
        };
        #[allow(deprecated)] // Frameworks with a single role set `role`.
        FrameworkInfo {
            id: Some(id.into()),
            role: (!multi_role).then(|| "prod".to_owned()),
            capabilities,
            ..FrameworkInfo::default()
        }
    }

    fn task(id: &str, framework: &str, resources: &str) -> Task {
        Task {
            task_id: id.into(),
            framework_id: framework.into(),
            agent_id: "an-agent-with-a-long-id".into(),
            state: TaskState::TaskRunning.into(),
            resources: Resources::parse(resources, "*").unwrap().to_messages(),
            ..Task::default()
        }
    }

    fn message(tasks: Vec<Task>) -> ReregisterSlaveMessage {
        ReregisterSlaveMessage {
            slave: AgentInfo {
                id: Some("an-agent-with-a-long-id".into()),
                hostname: "h".into(),
                resources: Resources::parse("cpus:8;mem:1024", "*").unwrap().to_messages(),
                ..AgentInfo::default()
            },
            frameworks: vec![framework("one-role", false), framework("many-roles", true)],
            tasks,
            ..ReregisterSlaveMessage::default()
        }
    }

    fn read(message: &ReregisterSlaveMessage) -> Reregistration {
        Reregistration::read(&message.encode_to_vec()).unwrap()
    }

    #[test]
    fn tasks_and_executors_get_the_only_role_of_their_framework() {
        let reregistration = read(&ReregisterSlaveMessage {
            executor_infos: vec![ExecutorInfo {
                executor_id: "e".into(),
                framework_id: Some("one-role".into()),
                resources: Resources::parse("mem:32", "*").unwrap().to_messages(),
                ..ExecutorInfo::default()
            }],
            ..message(vec![
                task("t1", "one-role", "cpus:1"),
                task("t2", "one-role", "cpus:2"),
                task("t3", "many-roles", "cpus:1"),
            ])
        });
        assert_eq!(reregistration.valid, Ok(()));
        assert!(reregistration.message.tasks.is_empty());
        assert_eq!(reregistration.total, Resources::parse("cpus:8;mem:1024", "*").unwrap());
        let roles =
            reregistration.tasks.iter().map(|it| (it.task_id.as_str(), it.resources().allocation_role()));
        assert_eq!(roles.collect::<Vec<_>>(), [("t3", None), ("t1", Some("prod")), ("t2", Some("prod"))]);
        let executor = &reregistration.message.executor_infos[0].resources[0];
        assert_eq!(executor.allocation_info.as_ref().unwrap().role(), "prod");
    }

    #[test]
    fn an_invalid_message_yields_no_tasks() {
        let sound = || task("t1", "many-roles", "cpus:1");
        let mut wrong = sound();
        wrong.resources[0].scalar = Some(Scalar { value: -1.0 });
        let running = Task { executor_id: Some("e".into()), ..sound() };
        for (tasks, expected) in [
            (vec![sound(), task("t2", "unheard-of", "cpus:1")], "framework unheard-of, which is not listed"),
            (vec![Task { agent_id: "another".into(), ..sound() }], "names agent another"),
            (
                vec![sound(), task("t2", "one-role", "cpus:1"), sound()],
                "t1 of framework many-roles is listed twice",
            ),
            (vec![running], "runs under executor e, which is not listed"),
            (vec![wrong], "Invalid resources: "),
        ] {
            let reregistration = read(&message(tasks));
            let why = reregistration.valid.unwrap_err().to_string();
            assert!(why.contains(expected), "{why}");
            assert!(reregistration.tasks.is_empty());
            assert!(reregistration.task_ids.is_empty());
            assert!(reregistration.used.is_empty());
        }
    }

    #[test]
    fn used_resources_are_summed_for_each_framework() {
        let ended = Task { state: TaskState::TaskFinished.into(), ..task("t4", "many-roles", "cpus:1") };
        let reregistration = read(&message(vec![
            task("t1", "many-roles", "cpus:1"),
            task("t2", "one-role", "cpus:2"),
            task("t3", "many-roles", "cpus:0.5"),
            ended,
        ]));
        let used: Vec<_> =
            reregistration.used.iter().map(|(id, used)| (id.as_str(), used.to_string())).collect();
        assert_eq!(used.iter().map(|(id, _)| *id).collect::<Vec<_>>(), ["many-roles", "one-role"]);
        assert!(used[0].1.contains("1.5"), "{used:?}");
        assert!(used[1].1.contains('2'), "{used:?}");
        let ids: Vec<_> = reregistration.task_ids.iter().map(|(_, task_id)| task_id.as_str()).collect();
        assert_eq!(ids, ["t1", "t3", "t4", "t2"]);
    }

    #[test]
    fn the_error_names_the_undecodable_field() {
        let mut wrong = message(vec![task("t1", "many-roles", "cpus:1"), task("t2", "many-roles", "cpus:1")]);
        wrong.tasks[1].state = 99;
        let error = Reregistration::read(&wrong.encode_to_vec()).unwrap_err().to_string();
        assert_eq!(error, "Missing required fields: tasks[1].state");
        let cut = message(vec![task("t1", "many-roles", "cpus:1")]).encode_to_vec();
        let text = Reregistration::read(&cut[..cut.len() - 1]).unwrap_err().to_string();
        assert!(text.contains("unexpected end of input"), "{text:?}");
    }
}
