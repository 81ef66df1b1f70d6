//! ACCEPT: launches tasks on offered resources, and applies reservation and volume operations. Unused
//! resources return to the allocator with an offer filter.

use libprocess::quoted;
use mesos_api::internal::{ResourceVersionUuid, RunTaskGroupMessage, RunTaskMessage};
use mesos_api::resources::{Entry, ResourceError, Resources};
use mesos_api::secrets::{of_executor, of_task};
use mesos_api::v1::offer::{Operation, operation};
use mesos_api::v1::scheduler::call::Accept;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{
    AgentId, ExecutorInfo, Filters, FrameworkId, FrameworkInfo, OperationState, OperationStatus, Resource,
    TaskInfo, TaskState,
};

use super::not_launched::RejectedTasks;
use crate::cluster::authorization::AuthorizationError;
use crate::cluster::effect::{AgentMessage, AllocatorCall, FrameworkMetric};
use crate::cluster::records::agent::Agent;
use crate::cluster::records::framework::Connection;
use crate::cluster::records::task::TaskRecord;
use crate::cluster::reservations::error::NotRegistered;
use crate::cluster::reservations::{AcceptedResources, OperationError};
use crate::cluster::resource_format::{adapt_resources, prepare_resources};
use crate::cluster::secrets::{ResolveError, SecretResolver};
use crate::cluster::tables::WaitingLaunch;
use crate::cluster::validation::health::infer_health_check_type;
use crate::cluster::validation::task::{LaunchTarget, TaskError};
use crate::cluster::{Cluster, audit, validation};

/// Why a task or a task group is not launched.
#[derive(Debug, thiserror::Error)]
enum LaunchError {
    #[error("A {kind} operation must not have an id")]
    OperationId { kind: &'static str },
    #[error("Task '{task_id}' of this LAUNCH uses invalid resources: {error}")]
    MalformedResource { task_id: String, error: ResourceError },
    #[error(transparent)]
    NotRegistered(#[from] NotRegistered),
    #[error(transparent)]
    Unauthorized(#[from] AuthorizationError),
    #[error(transparent)]
    Invalid(#[from] TaskError),
    #[error(transparent)]
    Secret(#[from] ResolveError),
    #[error("Rejected by a hook: {}", quoted(.0))]
    Rejected(String),
    #[error("The agent no longer has the {0} for this task")]
    NoRoom(&'static str),
}

impl From<ResourceError> for LaunchError {
    fn from(error: ResourceError) -> LaunchError {
        TaskError::InvalidResources { error: error.into() }.into()
    }
}

impl Cluster {
    pub(crate) fn accept(&mut self, framework_id: &FrameworkId, accept: Accept) {
        let Accept { offer_ids, operations, filters } = accept;
        for operation in operations.iter().filter(|it| it.r#type() == operation::Type::Launch) {
            let is_empty = operation.launch.as_ref().is_none_or(|it| it.task_infos.is_empty());
            self.count(if is_empty {
                "master/messages_decline_offers"
            } else {
                "master/messages_launch_tasks"
            });
        }
        if offer_ids.is_empty() && self.hosted.contains(framework_id) {
            return self.launch_on_idle(framework_id, operations);
        }
        // Absent filters mean default filters, not none.
        let filters = filters.unwrap_or_default();
        let offers = match validation::offers::usable(&offer_ids, framework_id, &self.offers) {
            Ok(offers) => offers,
            Err(why) => {
                for id in &offer_ids {
                    self.discard_offer(id, None);
                }
                let why = format!("Task launched with invalid offers: {why}");
                return self.reject_all(framework_id, operations, None, Reason::InvalidOffers, &why);
            }
        };
        let agent_id = offers[0].agent_id().clone();
        if !self.agents.get(&agent_id).is_some_and(|agent| agent.connected) {
            // Currently unreachable, because an agent's offers are rescinded when it disconnects.
            for id in &offer_ids {
                self.discard_offer(id, None);
            }
            let why = "Task launched on an agent that is disconnected";
            return self.reject_all(
                framework_id,
                operations,
                Some(&agent_id),
                Reason::AgentDisconnected,
                why,
            );
        }
        let mut offered = Resources::new();
        for offer in &offers {
            self.take_offer(offer.id());
            offered += &offer.resources;
        }
        self.count_of(framework_id, "offers/accepted", offers.len());
        let role = offers[0].role.clone();
        self.apply_operations(framework_id, agent_id, role, operations, offered, Some(filters));
    }

    /// Applies operations to resources that the framework holds, and returns the rest to the allocator.
    pub(super) fn apply_operations(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: AgentId,
        role: String,
        operations: Vec<Operation>,
        offered: Resources,
        filters: Option<Filters>,
    ) {
        let mut accepted = AcceptedResources {
            all: offered.clone(),
            remaining: offered.clone(),
            resized: Resources::new(),
            secrets: SecretResolver::default(),
        };
        for operation in operations {
            self.apply_operation(framework_id, &agent_id, &role, operation, &mut accepted);
        }
        let AcceptedResources { all, remaining, resized, .. } = accepted;
        let used = all - &remaining - &resized;
        // Set the filter before recovering anything else. Otherwise the allocator could reoffer the same
        // resources.
        let declined = remaining.filter(|entry| offered.contains_entry(entry));
        let changed = remaining - &declined + &resized;
        // Many frameworks decline by launching no tasks.
        let is_decline = used.is_empty() && changed.is_empty();
        if !used.gpus().is_zero() {
            self.rescind_taken_gpus(&agent_id);
        }
        self.recover_offered(framework_id, &agent_id, declined, filters);
        self.recover_offered(framework_id, &agent_id, changed, None);
        if is_decline {
            self.allocator(AllocatorCall::PassOn { framework_id: framework_id.clone(), agent_id, role });
        } else if !used.is_empty() {
            self.allocator(AllocatorCall::Allocated {
                framework_id: framework_id.clone(),
                agent_id,
                resources: used,
            });
        }
    }

    fn apply_operation(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        role: &str,
        mut operation: Operation,
        accepted: &mut AcceptedResources,
    ) {
        use operation::Type;
        let has_id = operation.id.is_some();
        let kind = operation.r#type();
        if !matches!(kind, Type::Launch | Type::LaunchGroup) {
            let result = self.convert_offered(framework_id, agent_id, role, &mut operation, accepted);
            let outcome = audit::outcome(&result, |it| matches!(it, OperationError::Unauthorized(_)));
            self.audit(
                framework_id,
                kind.as_str_name(),
                format_args!("role={role} agent_id={agent_id} "),
                outcome,
            );
            match result {
                Ok(()) => self.count_operation(framework_id, kind),
                Err(why) => self.fail_operation(framework_id, operation.id, kind, &why.to_string()),
            }
            return;
        }
        let launch = operation.launch.iter().flat_map(|it| &it.task_infos);
        let group = operation.launch_group.iter().flat_map(|it| &it.task_group.tasks);
        self.share(framework_id, agent_id, role, launch.chain(group), accepted);
        match (kind, operation.launch, operation.launch_group) {
            (kind @ Type::Launch, Some(mut launch), _) => {
                self.count_operation(framework_id, kind);
                self.assign_users(framework_id, role, &mut launch.task_infos, None);
                let mut refused = RejectedTasks::default();
                let malformed = launch.task_infos.iter().find_map(malformed_resource);
                for mut task in launch.task_infos {
                    let result = if let Some((task_id, error)) = malformed.clone() {
                        Err(LaunchError::MalformedResource { task_id, error })
                    } else if has_id {
                        Err(LaunchError::OperationId { kind: kind.as_str_name() })
                    } else {
                        let allowed = self.authorize(framework_id, role, &task, task.executor.as_ref());
                        allowed
                            .map_err(LaunchError::from)
                            .and_then(|()| self.launch(framework_id, agent_id, role, &mut task, accepted))
                    };
                    self.audit_launch(framework_id, &task, &result);
                    if let Err(error) = result {
                        let (state, reason) =
                            self.refusal(framework_id, &error, Reason::TaskUnauthorized, Reason::TaskInvalid);
                        let why = error.to_string();
                        refused.record(&task, &why);
                        self.reject_task(framework_id, &task, Some(agent_id), state, reason, why);
                    }
                }
                refused.log(framework_id);
            }
            (kind @ Type::LaunchGroup, _, Some(launch)) => {
                self.count_operation(framework_id, kind);
                let operation::LaunchGroup { mut executor, task_group: mut group } = launch;
                self.assign_users(framework_id, role, &mut group.tasks, Some(&mut executor));
                let result = if has_id {
                    Err(LaunchError::OperationId { kind: kind.as_str_name() })
                } else {
                    let allowed = group
                        .tasks
                        .iter()
                        .try_for_each(|task| self.authorize(framework_id, role, task, Some(&executor)));
                    allowed.map_err(LaunchError::from).and_then(|()| {
                        self.launch_group(
                            framework_id,
                            agent_id,
                            role,
                            &mut executor,
                            &mut group.tasks,
                            accepted,
                        )
                    })
                };
                group.tasks.iter().for_each(|task| self.audit_launch(framework_id, task, &result));
                if let Err(error) = result {
                    let (state, reason) = self.refusal(
                        framework_id,
                        &error,
                        Reason::TaskGroupUnauthorized,
                        Reason::TaskGroupInvalid,
                    );
                    let why = error.to_string();
                    let mut refused = RejectedTasks::default();
                    for task in &group.tasks {
                        refused.record(task, &why);
                        self.reject_task(framework_id, task, Some(agent_id), state, reason, why.clone());
                    }
                    refused.log(framework_id);
                }
            }
            _ => {
                let why = OperationError::MissingBody { kind }.to_string();
                self.fail_operation(framework_id, operation.id, kind, &why);
            }
        }
    }

    /// Returns the state and the reason of a task that is not launched.
    fn refusal(
        &self,
        framework_id: &FrameworkId,
        error: &LaunchError,
        unauthorized: Reason,
        invalid: Reason,
    ) -> (TaskState, Reason) {
        match error {
            LaunchError::NoRoom(_) => (self.dropped_state(framework_id), Reason::InvalidOffers),
            LaunchError::Unauthorized(_) | LaunchError::Rejected(_) => (TaskState::TaskError, unauthorized),
            _ => (TaskState::TaskError, invalid),
        }
    }

    /// Returns the state of a task that did not reach its agent, through no fault of its own.
    pub(crate) fn dropped_state(&self, framework_id: &FrameworkId) -> TaskState {
        let is_aware =
            self.frameworks.get(framework_id).is_some_and(|framework| framework.capabilities.partition_aware);
        if is_aware { TaskState::TaskDropped } else { TaskState::TaskLost }
    }

    fn audit_launch(
        &mut self,
        framework_id: &FrameworkId,
        task: &TaskInfo,
        result: &Result<(), LaunchError>,
    ) {
        let outcome = audit::outcome(result, |it| {
            matches!(it, LaunchError::Unauthorized(_) | LaunchError::Rejected(_))
        });
        let (task, agent) = (quoted(&task.task_id), quoted(&task.agent_id));
        self.audit(framework_id, "LAUNCH", format_args!("task_id={task} agent_id={agent} "), outcome);
    }

    /// Adds copies of shared volumes, so that several tasks can use a volume that was offered once.
    fn share<'a>(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        role: &str,
        tasks: impl Iterator<Item = &'a TaskInfo>,
        accepted: &mut AcceptedResources,
    ) {
        let mut needed = Resources::new();
        for task in tasks.filter(|task| task.resources.iter().any(|it| it.shared.is_some())) {
            needed += &Resources::try_from(&task.resources).unwrap_or_default().shared().allocated(role);
        }
        let copies = |of: &Resources, wanted: &Resource| {
            let found = of.iter().find(|entry| entry.is_shared() && Resource::from(*entry) == *wanted);
            found.map_or(0, Entry::copies)
        };
        let mut missing = Resources::new();
        for entry in &needed {
            let one = Resource::from(entry);
            let more = entry.copies().saturating_sub(copies(&accepted.remaining, &one));
            if copies(&accepted.all, &one) > 0 && more > 0 {
                missing += &Resources::from_checked(std::iter::repeat_n(&one, more as usize));
            }
        }
        if !missing.is_empty() {
            accepted.all += &missing;
            accepted.remaining += &missing;
            let (framework_id, agent_id) = (framework_id.clone(), agent_id.clone());
            self.allocator(AllocatorCall::Share { framework_id, agent_id, resources: missing });
        }
    }

    fn authorize(
        &self,
        framework_id: &FrameworkId,
        role: &str,
        task: &TaskInfo,
        executor: Option<&ExecutorInfo>,
    ) -> Result<(), AuthorizationError> {
        self.frameworks.get(framework_id).map_or(Ok(()), |it| self.authorize_task(it, role, task, executor))
    }

    fn launch(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        role: &str,
        task: &mut TaskInfo,
        accepted: &mut AcceptedResources,
    ) -> Result<(), LaunchError> {
        prepare(task, role)?;
        self.restrict_unless_hosted(framework_id, task)?;
        if !self.overcommit_cpus(framework_id, agent_id, role, task, accepted) {
            return Err(LaunchError::NoRoom("CPUs"));
        }
        let AcceptedResources { remaining, secrets, .. } = accepted;
        if let Some(executor) = &mut task.executor {
            // Frameworks may omit their id here.
            executor.framework_id.get_or_insert_with(|| framework_id.clone());
        }
        let (framework, agent) = self.framework_and_agent(framework_id, agent_id)?;
        validation::task::single(task, LaunchTarget { framework, agent, available: remaining })?;
        if !self.has_gpus_for(agent, std::slice::from_ref(task)) {
            return Err(LaunchError::NoRoom("GPUs"));
        }
        self.config.hooks.admit(task, &framework.info, &agent.info).map_err(LaunchError::Rejected)?;
        self.config.hooks.label(task, &framework.info, &agent.info);
        self.label_team(framework, role, task);

        let launch_executor = match &task.executor {
            Some(executor) => !agent.has_executor(framework_id, &executor.executor_id),
            None => true,
        };
        let mut for_agent = task.clone();
        adapt(&mut for_agent, agent);
        let managed = self.config.managed.as_ref();
        secrets.resolve(managed, role, of_task(&mut for_agent))?;
        if launch_executor && let Some(executor) = &mut for_agent.executor {
            secrets.resolve(managed, role, of_executor(executor))?;
        }
        let message = RunTaskMessage {
            framework_id: Some(framework_id.clone()),
            framework: FrameworkInfo::default(),
            pid: framework.pid_for_agents(&self.info),
            task: for_agent,
            resource_version_uuids: resource_versions(agent),
            launch_executor: Some(launch_executor),
            trusts_image_users: self
                .trusts_images(framework, role, std::slice::from_ref(task))
                .then_some(true),
            team_number: self.team_number(role),
            allocated_ids: self.directory().map(|it| it.allocated_ids()),
        };
        let launch = WaitingLaunch {
            framework_id: framework_id.clone(),
            task_ids: vec![task.task_id.clone()],
            executor_id: task.executor.as_ref().map(|executor| executor.executor_id.clone()),
            starts_executor: launch_executor,
            connected_at: agent.connected_at,
            message: AgentMessage::RunTask(Box::new(message), framework.info.clone()),
        };
        if let Some(executor) = task.executor.clone().filter(|_| launch_executor) {
            self.add_executor_from(framework_id, agent_id, executor, remaining);
        }
        self.stage(framework_id, task, remaining);
        self.start_when_room(agent_id, launch);
        Ok(())
    }

    fn launch_group(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        role: &str,
        executor: &mut ExecutorInfo,
        tasks: &mut [TaskInfo],
        AcceptedResources { remaining, secrets, .. }: &mut AcceptedResources,
    ) -> Result<(), LaunchError> {
        validation::limits::group(executor, tasks.len()).map_err(TaskError::from)?;
        prepare_resources(&mut executor.resources, role)?;
        for task in tasks.iter_mut() {
            prepare(task, role)?;
            task.executor.get_or_insert_with(|| executor.clone());
            self.restrict_unless_hosted(framework_id, task)?;
        }
        let (framework, agent) = self.framework_and_agent(framework_id, agent_id)?;
        let group = mesos_api::v1::TaskGroupInfo { tasks: tasks.to_vec() };
        validation::task::group(executor, &group, LaunchTarget { framework, agent, available: remaining })?;
        if !self.has_gpus_for(agent, &group.tasks) {
            return Err(LaunchError::NoRoom("GPUs"));
        }
        for task in &group.tasks {
            self.config.hooks.admit(task, &framework.info, &agent.info).map_err(LaunchError::Rejected)?;
        }

        let launch_executor = !agent.has_executor(framework_id, &executor.executor_id);
        let mut for_agent = group;
        let mut executor_for_agent = executor.clone();
        for (task, for_agent) in tasks.iter_mut().zip(&mut for_agent.tasks) {
            self.config.hooks.label(task, &framework.info, &agent.info);
            self.label_team(framework, role, task);
            for_agent.labels.clone_from(&task.labels);
            adapt(for_agent, agent);
        }
        adapt_resources(&mut executor_for_agent.resources, agent);
        let managed = self.config.managed.as_ref();
        secrets.resolve(managed, role, for_agent.tasks.iter_mut().flat_map(of_task))?;
        if launch_executor {
            secrets.resolve(managed, role, of_executor(&mut executor_for_agent))?;
        }
        let message = RunTaskGroupMessage {
            framework: (*framework.info).clone(),
            executor: executor_for_agent,
            task_group: for_agent,
            resource_version_uuids: resource_versions(agent),
            launch_executor: Some(launch_executor),
            trusts_image_users: self.trusts_images(framework, role, tasks).then_some(true),
            team_number: self.team_number(role),
            allocated_ids: self.directory().map(|it| it.allocated_ids()),
        };
        let launch = WaitingLaunch {
            framework_id: framework_id.clone(),
            task_ids: tasks.iter().map(|task| task.task_id.clone()).collect(),
            executor_id: Some(executor.executor_id.clone()),
            starts_executor: launch_executor,
            connected_at: agent.connected_at,
            message: AgentMessage::RunTaskGroup(Box::new(message)),
        };
        if launch_executor {
            self.add_executor_from(framework_id, agent_id, executor.clone(), remaining);
        }
        for task in tasks.iter() {
            self.stage(framework_id, task, remaining);
        }
        self.start_when_room(agent_id, launch);
        Ok(())
    }

    pub(crate) fn framework_and_agent(
        &self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
    ) -> Result<(&crate::cluster::records::framework::Framework, &Agent), NotRegistered> {
        let framework = self.frameworks.get(framework_id).ok_or(NotRegistered::Framework)?;
        let agent = self.agents.get(agent_id).ok_or(NotRegistered::Agent)?;
        Ok((framework, agent))
    }

    fn add_executor_from(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        executor: ExecutorInfo,
        remaining: &mut Resources,
    ) {
        *remaining -= &Resources::from_checked(&executor.resources);
        self.add_executor(framework_id, agent_id, executor);
    }

    fn stage(&mut self, framework_id: &FrameworkId, task: &TaskInfo, remaining: &mut Resources) {
        let record = TaskRecord::staged(framework_id, task);
        *remaining -= record.resources();
        self.add_task(record);
    }

    fn count_operation(&mut self, framework_id: &FrameworkId, kind: operation::Type) {
        self.count_of(framework_id, "operations", 1);
        self.count_of(framework_id, FrameworkMetric::of_kind("operations/", kind.as_str_name()), 1);
    }

    /// Rejects all operations of an ACCEPT.
    pub(super) fn reject_all(
        &mut self,
        framework_id: &FrameworkId,
        operations: Vec<Operation>,
        agent_id: Option<&AgentId>,
        reason: Reason,
        why: &str,
    ) {
        let state = self.dropped_state(framework_id);
        let mut refused = RejectedTasks::default();
        for operation in operations {
            let kind = operation.r#type();
            let tasks: Vec<TaskInfo> = match (kind, operation.launch, operation.launch_group) {
                (operation::Type::Launch, Some(launch), _) => launch.task_infos,
                (operation::Type::LaunchGroup, _, Some(launch)) => launch.task_group.tasks,
                _ => {
                    self.fail_operation(framework_id, operation.id, kind, why);
                    continue;
                }
            };
            for task in tasks {
                let agent_id = agent_id.unwrap_or(&task.agent_id);
                refused.record(&task, why);
                self.reject_task(framework_id, &task, Some(agent_id), state, reason, why);
            }
        }
        refused.log(framework_id);
    }

    /// Reports a failed operation. Only an HTTP scheduler is notified, and only if the operation has an ID.
    /// Drivers have no event for operations.
    fn fail_operation(
        &mut self,
        framework_id: &FrameworkId,
        id: Option<mesos_api::v1::OperationId>,
        kind: operation::Type,
        why: &str,
    ) {
        tracing::warn!(framework = %framework_id, why, "dropping an operation");
        use operation::Type;
        // Launches are counted by the states of their tasks.
        if !matches!(kind, Type::Launch | Type::LaunchGroup) {
            self.count_terminal_operation(kind, OperationState::OperationError);
        }
        let by_stream = matches!(
            self.frameworks.get(framework_id).and_then(|it| it.connection.as_ref()),
            Some(Connection::Stream(_))
        );
        if let Some(id) = id.filter(|_| by_stream) {
            self.send_operation_status(
                framework_id,
                OperationStatus {
                    operation_id: Some(id),
                    state: OperationState::OperationError.into(),
                    message: Some(why.to_owned()),
                    ..OperationStatus::default()
                },
            );
        }
    }
}

/// Finds a malformed resource of a task or its executor. As in Apache Mesos, it fails the whole LAUNCH, whereas a fraction of a
/// GPU fails only its task.
fn malformed_resource(task: &TaskInfo) -> Option<(String, ResourceError)> {
    let all = task.resources.iter().chain(task.executor.iter().flat_map(|it| &it.resources));
    let error = all.map(Entry::try_from).find_map(Result::err)?;
    Some((quoted(&task.task_id).to_string(), error))
}

/// Fills in the fields that a framework may omit.
fn prepare(task: &mut TaskInfo, role: &str) -> Result<(), TaskError> {
    prepare_resources(&mut task.resources, role)?;
    if let Some(executor) = &mut task.executor {
        prepare_resources(&mut executor.resources, role)?;
    }
    if let Some(check) = &mut task.health_check {
        infer_health_check_type(check);
    }
    Ok(())
}

/// Converts a task to the format that its agent understands.
fn adapt(task: &mut TaskInfo, agent: &Agent) {
    adapt_resources(&mut task.resources, agent);
    if let Some(executor) = &mut task.executor {
        adapt_resources(&mut executor.resources, agent);
    }
}

fn resource_versions(agent: &Agent) -> Vec<ResourceVersionUuid> {
    agent
        .resource_version
        .iter()
        .map(|uuid| ResourceVersionUuid { resource_provider_id: None, uuid: uuid.clone() })
        .collect()
}
