//! Decodes a reregistering agent's tasks directly into records.
//!
//! Decoding a full `Task` message for each would be slower, and a failover brings hundreds of thousands of
//! tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesos_api::resources::{ResourceError, Resources, upgrade_all};
use mesos_api::v1::resource::AllocationInfo;
use mesos_api::v1::{AgentId, ExecutorId, FrameworkId, Resource, TaskId, TaskState};
use mesos_api::wire;
use mesos_api::wire::WireValue;
use prost::Message;

use crate::cluster::records::task::field;
use crate::cluster::records::task::record::TaskRecord;

/// Why the resources of a listed task cannot be read.
#[derive(Debug)]
pub(crate) enum ListedResourcesError {
    Undecodable(prost::DecodeError),
    Invalid(ResourceError),
}

/// Decodes the tasks of one agent. Consecutive records share equal agent IDs, framework IDs and resources.
pub(crate) struct TaskDecoder<'a> {
    /// The role of each single-role framework, for resources that omit it.
    roles: &'a BTreeMap<FrameworkId, String>,
    agent_id: LastMessage<AgentId>,
    framework_id: LastMessage<FrameworkId>,
    last: Option<LastResources>,
    /// Buffers for the current task: its encoded resources, and its other fields without the ids.
    resources: Vec<u8>,
    rest: Vec<u8>,
}

/// The last decoded message, reused while the bytes are the same.
#[derive(Default)]
struct LastMessage<M> {
    wire: Vec<u8>,
    message: M,
}

impl<M: Message + Default + Clone> LastMessage<M> {
    fn read(&mut self, wire: &[u8]) -> M {
        if self.wire != wire {
            self.message = read(wire);
            self.wire = wire.to_vec();
        }
        self.message.clone()
    }
}

/// The previous task's resources, cached for the next task.
struct LastResources {
    framework_id: FrameworkId,
    /// The encoding that the agent sent.
    wire: Vec<u8>,
    /// The encoding after the upgrade to the current format.
    upgraded: Vec<u8>,
    resources: Arc<Resources>,
}

/// Decodes only the resources of a [`Task`](mesos_api::v1::Task).
#[derive(Clone, PartialEq, prost::Message)]
struct TaskResources {
    #[prost(message, repeated, tag = "7")]
    resources: Vec<Resource>,
}

impl<'a> TaskDecoder<'a> {
    pub(crate) fn new(roles: &'a BTreeMap<FrameworkId, String>) -> Self {
        TaskDecoder {
            roles,
            agent_id: LastMessage::default(),
            framework_id: LastMessage::default(),
            last: None,
            resources: Vec::new(),
            rest: Vec::new(),
        }
    }

    /// Reads a task whose bytes were [checked](wire::check).
    ///
    /// # Errors
    /// If its resources are invalid.
    pub(crate) fn read(&mut self, task: &[u8]) -> Result<TaskRecord, ListedResourcesError> {
        self.resources.clear();
        self.rest.clear();
        let (mut task_id, mut framework_id, mut agent_id) = Default::default();
        let (mut executor_id, mut state) = (None::<ExecutorId>, TaskState::default());
        let (mut forwarded, mut first_status_time) = (None, None);
        for it in wire::fields(task) {
            // If a field occurs twice the last value wins, as in protobuf.
            match (it.number, it.value) {
                (field::TASK_ID, WireValue::Bytes(id)) => task_id = read::<TaskId>(id),
                (field::FRAMEWORK_ID, WireValue::Bytes(id)) => framework_id = self.framework_id.read(id),
                (field::AGENT_ID, WireValue::Bytes(id)) => agent_id = self.agent_id.read(id),
                (field::EXECUTOR_ID, WireValue::Bytes(id)) => executor_id = Some(read(id)),
                (field::RESOURCES, _) => self.resources.extend_from_slice(it.whole),
                (number, value) => {
                    self.rest.extend_from_slice(it.whole);
                    match (number, value) {
                        (field::STATE, WireValue::Varint(number)) => state = state_of(number),
                        (field::STATUS_UPDATE_STATE, WireValue::Varint(number)) => {
                            forwarded = Some(state_of(number));
                        }
                        (field::STATUSES, WireValue::Bytes(status)) => {
                            first_status_time = first_status_time.or_else(|| Some(timestamp(status)));
                        }
                        _ => {}
                    }
                }
            }
        }
        let last = LastResources::of(&mut self.last, &self.resources, &framework_id, self.roles)?;
        let rest = [&*self.rest, &last.upgraded].concat().into_boxed_slice();
        let resources = last.resources.clone();
        let (json, v1_json, brief) = Default::default();
        Ok(TaskRecord {
            task_id,
            framework_id,
            agent_id,
            executor_id,
            state,
            forwarded,
            first_status_time,
            resources,
            rest,
            json,
            v1_json,
            brief,
        })
    }
}

impl LastResources {
    /// Returns a task's resources, reusing the cached value if the bytes and framework match.
    fn of<'a>(
        before: &'a mut Option<LastResources>,
        wire: &[u8],
        framework_id: &FrameworkId,
        roles: &BTreeMap<FrameworkId, String>,
    ) -> Result<&'a LastResources, ListedResourcesError> {
        let alike = |it: &LastResources| it.wire == wire && it.framework_id == *framework_id;
        let last = match before.take().filter(alike) {
            Some(last) => last,
            None => LastResources::read(wire, framework_id, roles.get(framework_id))?,
        };
        Ok(before.insert(last))
    }

    fn read(
        wire: &[u8],
        framework_id: &FrameworkId,
        role: Option<&String>,
    ) -> Result<LastResources, ListedResourcesError> {
        let invalid = ListedResourcesError::Invalid;
        let mut task = TaskResources::decode(wire).map_err(ListedResourcesError::Undecodable)?;
        upgrade_all(&mut task.resources).map_err(invalid)?;
        if let Some(role) = role {
            for it in &mut task.resources {
                it.allocation_info.get_or_insert_with(|| AllocationInfo { role: Some(role.clone()) });
            }
        }
        let resources = Resources::try_from(&task.resources).map_err(invalid)?;
        Ok(LastResources {
            framework_id: framework_id.clone(),
            wire: wire.to_vec(),
            upgraded: task.encode_to_vec(),
            resources: Arc::new(resources),
        })
    }
}

/// Decodes a message whose bytes were checked.
fn read<M: Message + Default>(wire: &[u8]) -> M {
    M::decode(wire).unwrap_or_default()
}

/// Decodes a task state. As in prost, an unknown number maps to the default state.
pub(super) fn state_of(number: u64) -> TaskState {
    // Negative enum values are sign-extended to 64 bits, so keep the low 32 bits.
    TaskState::try_from((number as u32).cast_signed()).unwrap_or_default()
}

/// Returns the timestamp of an encoded status, in seconds since the Unix epoch.
fn timestamp(status: &[u8]) -> f64 {
    let at = |it: wire::WireField<'_>| match (it.number, it.value) {
        (field::TIMESTAMP, WireValue::Fixed64(bits)) => Some(f64::from_bits(bits)),
        _ => None,
    };
    wire::fields(status).filter_map(at).last().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use mesos_api::v1::resource::ReservationInfo;
    use mesos_api::v1::{Label, Labels, Task, TaskStatus};

    use super::*;
    use crate::cluster::validation::agent::AgentError;

    fn statuses(states: &[TaskState]) -> Vec<TaskStatus> {
        let status = |(n, state): (usize, &TaskState)| TaskStatus {
            task_id: "t".into(),
            state: (*state).into(),
            timestamp: Some(n as f64 + 0.5),
            ..TaskStatus::default()
        };
        states.iter().enumerate().map(status).collect()
    }

    fn task(id: &str) -> Task {
        Task {
            name: "a task".into(),
            task_id: id.into(),
            framework_id: "a-framework-with-a-long-id".into(),
            agent_id: "an-agent-with-a-long-id".into(),
            executor_id: Some("e".into()),
            state: TaskState::TaskRunning.into(),
            resources: Resources::parse("cpus:1;mem:32", "*").unwrap().to_messages(),
            statuses: statuses(&[TaskState::TaskStarting, TaskState::TaskRunning]),
            status_update_state: Some(TaskState::TaskStarting.into()),
            status_update_uuid: Some(vec![7; 16]),
            labels: Some(Labels { labels: vec![Label { key: "k".into(), value: Some("v".into()) }] }),
            limits: [("mem".to_owned(), mesos_api::v1::value::Scalar { value: 64.0 })].into(),
            ..Task::default()
        }
    }

    #[test]
    fn a_record_equals_the_one_made_from_the_message() {
        let roles = BTreeMap::new();
        let mut listed = TaskDecoder::new(&roles);
        let bare = Task { state: TaskState::TaskStaging.into(), ..Task::default() };
        let undated = Task { statuses: vec![TaskStatus::default()], ..task("undated") };
        for task in [task("one"), bare, undated, task("two")] {
            let read = listed.read(&task.encode_to_vec()).unwrap();
            let made = TaskRecord::from(task.clone());
            assert_eq!((&read, read.to_task()), (&made, task));
            assert_eq!((read.state(), read.forwarded_state()), (made.state(), made.forwarded_state()));
            assert_eq!(
                (read.first_status_time(), read.resources()),
                (made.first_status_time(), made.resources())
            );
            assert_eq!(
                (read.forwarded_uuid(), read.last_status()),
                (made.forwarded_uuid(), made.last_status())
            );
        }
    }

    #[test]
    fn reordered_repeated_and_unknown_fields_are_read_as_by_prost() {
        let roles = BTreeMap::new();
        let (first, last) = (task("first"), Task { statuses: Vec::new(), ..task("last") });
        let mut backwards: Vec<_> = Vec::new();
        let wire = first.encode_to_vec();
        wire::fields(&wire).for_each(|it| backwards.insert(0, it.whole));
        let unknown = [0xfa, 0x3f, 1, 9];
        for wire in [
            backwards.concat(),
            [wire.clone(), last.encode_to_vec()].concat(),
            [&wire, &unknown[..]].concat(),
        ] {
            wire::check::<Task>(&wire).unwrap();
            let read = TaskDecoder::new(&roles).read(&wire).unwrap();
            assert_eq!(read.to_task(), Task::decode(&*wire).unwrap());
            assert_eq!(read, TaskRecord::from(Task::decode(&*wire).unwrap()));
        }
    }

    #[test]
    fn tasks_share_equal_ids_and_resources() {
        let roles = BTreeMap::from([("one-role".into(), "prod".to_owned())]);
        let mut listed = TaskDecoder::new(&roles);
        let mut read = |id: &str, framework: &str, resources: &str| {
            let resources = Resources::parse(resources, "*").unwrap().to_messages();
            let task = Task { framework_id: framework.into(), resources, ..task(id) };
            listed.read(&task.encode_to_vec()).unwrap()
        };
        let (first, second) = (read("t1", "one-role", "cpus:1"), read("t2", "one-role", "cpus:1"));
        let (third, fourth) = (read("t3", "one-role", "cpus:2"), read("t4", "many-roles", "cpus:2"));
        assert!(std::ptr::eq(first.resources(), second.resources()));
        assert_ne!(second.resources(), third.resources());
        let roles =
            [&first, &second, &third, &fourth].map(|it| it.resources().allocation_role().map(str::to_owned));
        assert_eq!(roles, [Some("prod".to_owned()), Some("prod".to_owned()), Some("prod".to_owned()), None]);
        let text = |it: &TaskRecord| it.agent_id.as_str().as_ptr();
        assert_eq!(text(&first), text(&fourth));
        assert_eq!(first.to_task().resources[0].allocation_info.as_ref().unwrap().role(), "prod");
    }

    #[test]
    fn old_resources_are_converted_and_invalid_ones_refused() {
        let roles = BTreeMap::new();
        let mut listed = TaskDecoder::new(&roles);
        let mut old = task("t");
        #[allow(deprecated)]
        for resource in &mut old.resources {
            resource.role = Some("prod".into());
            resource.reservation =
                Some(ReservationInfo { principal: Some("p".into()), ..Default::default() });
        }
        let read = listed.read(&old.encode_to_vec()).unwrap();
        assert_eq!(read.to_task().resources[0].reservations[0].role(), "prod");
        assert!(read.resources().iter().all(|it| it.reservation_role() == Some("prod")));

        let mut wrong = task("t");
        wrong.resources[0].scalar = Some(mesos_api::v1::value::Scalar { value: -1.0 });
        let why = AgentError::from(listed.read(&wrong.encode_to_vec()).unwrap_err()).to_string();
        assert!(why.starts_with("Invalid resources: "), "{why}");
        assert_eq!(listed.read(&old.encode_to_vec()).unwrap(), read);
    }
}
