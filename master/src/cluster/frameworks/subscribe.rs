//! The framework lifecycle: subscription, disconnection, failover and removal.

use std::time::Duration;

use libprocess::{Upid, quoted};
use mesos_api::internal::{
    FrameworkErrorMessage, FrameworkRegisteredMessage, FrameworkReregisteredMessage, ShutdownFrameworkMessage,
};
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{FrameworkId, TaskState};
use mesos_auth::Action;
use mesos_auth::audit::{Entry, Outcome};
use mesos_auth::directory::Directory;
use mesos_auth::directory::teams::Level;
use uuid::Uuid;

use crate::cluster::authentication::AuthenticationError;
use crate::cluster::authorization::AuthorizationError;
use crate::cluster::effect::{AgentMessage, AllocatorCall, Effect, FrameworkEvent, Timeout};
use crate::cluster::records::framework::{Connection, Framework, Subscription};
use crate::cluster::records::task::TaskRecord;
use crate::cluster::validation::framework::FrameworkError;
use crate::cluster::{Cluster, ClusterChange, validation};

/// Why a subscription is rejected. The scheduler receives the text in an ERROR event.
#[derive(Debug, thiserror::Error)]
enum SubscribeError {
    #[error("Framework has been removed")]
    Removed,
    #[error("Framework ID is not known yet; retry when all agents have reregistered")]
    UnknownId,
    #[error(transparent)]
    Unauthenticated(#[from] AuthenticationError),
    #[error(transparent)]
    Unauthorized(#[from] AuthorizationError),
    #[error(transparent)]
    Invalid(#[from] FrameworkError),
}

impl Cluster {
    /// Handles a first subscription or a resubscription.
    pub(crate) fn subscribe(&mut self, mut subscription: Subscription) {
        // Drivers send an empty ID when they have none.
        if subscription.info.id.as_ref().is_some_and(|id| id.value.is_empty()) {
            subscription.info.id = None;
        }
        let again = subscription.info.id.is_some();
        self.count(if again {
            "master/messages_reregister_framework"
        } else {
            "master/messages_register_framework"
        });
        let checked = self.check_subscription(&mut subscription);
        self.audit_subscription(&subscription, &checked);
        if let Err(why) = checked {
            return self.refuse(subscription.connection, why);
        }
        // Drivers retry until they get a reply, so ignore duplicates.
        if self.owners.is_waiting(&subscription.connection) {
            return;
        }
        if let Connection::Driver(pid) = &subscription.connection
            && !again
            && let Some(id) = self.frameworks.of_driver(pid).cloned()
        {
            let event = self.registered_event(&id);
            return self.send_to_framework(&id, event);
        }
        let id = subscription.info.id.clone().unwrap_or_else(|| self.allocate_framework_id());
        if self.needs_owner(&id, &subscription.info) {
            self.store_owner(id, subscription);
        } else {
            self.admit_framework(id, subscription);
        }
    }

    fn audit_subscription(&mut self, subscription: &Subscription, result: &Result<(), SubscribeError>) {
        if !self.config.has_audit_log {
            return;
        }
        let outcome = match result {
            Ok(()) => Outcome::Ok,
            Err(SubscribeError::Unauthenticated(_)) => Outcome::Unauthenticated,
            Err(SubscribeError::Unauthorized(_)) => Outcome::Denied,
            Err(_) => Outcome::Failed,
        };
        let Subscription { connection, info, .. } = subscription;
        let object = format!("name={}", quoted(&info.name));
        let entry = Box::new(Entry::new(info.principal.as_deref(), "SUBSCRIBE", object, outcome));
        self.effects.push(Effect::Audit { from: Some(connection.clone()), entry });
    }

    /// Validates and authorizes a subscription, and fills in the principal of an authenticated driver.
    fn check_subscription(&self, subscription: &mut Subscription) -> Result<(), SubscribeError> {
        let Subscription { connection, info, options, .. } = subscription;
        self.identify_driver(connection, info)?;
        validation::framework::info(info, &self.config)?;
        if info.id.as_ref().is_some_and(|id| self.frameworks.is_completed(id)) {
            return Err(SubscribeError::Removed);
        }
        self.authorize_roles(info)?;
        // After authorization, because it compiles regular expressions.
        validation::framework::options(info, options, &self.config)?;
        let Some(id) = &info.id else { return Ok(()) };
        if self.owners.get(id).is_some_and(|owner| owner.principal != info.principal) {
            return Err(FrameworkError::PrincipalChanged.into());
        }
        if let Some(framework) = self.frameworks.get(id) {
            validation::framework::unchanged_principal(&framework.info, info)?;
        } else if self.owners.get(id).is_none() {
            // The ID may be that of another team's former framework, whose sandboxes are still on the agents.
            let permissions = self.permissions_of(info);
            if permissions.directory().is_some() && !permissions.allow(Action::RegisterFramework, None) {
                let is_final = self.agents.recovered().is_empty();
                return Err(if is_final { SubscribeError::Removed } else { SubscribeError::UnknownId });
            }
        }
        Ok(())
    }

    /// Generates an unused framework ID. IDs are predictable, so a scheduler may already have claimed the
    /// next one.
    fn allocate_framework_id(&mut self) -> FrameworkId {
        loop {
            let id = self.ids.next_framework();
            if self.frameworks.get(&id).is_none()
                && !self.frameworks.is_completed(&id)
                && !self.owners.has(&id)
            {
                return id;
            }
        }
    }

    /// Continues a subscription whose owner is now stored. It is checked again, because the state may have changed.
    pub(super) fn resume_subscription(&mut self, id: FrameworkId, mut subscription: Subscription) {
        match self.check_subscription(&mut subscription) {
            Ok(()) => self.admit_framework(id, subscription),
            Err(why) => self.refuse(subscription.connection, why),
        }
    }

    fn admit_framework(&mut self, id: FrameworkId, subscription: Subscription) {
        if subscription.info.id.is_none() && self.frameworks.get(&id).is_none() {
            self.subscribe_new(id, subscription);
        } else {
            self.resubscribe(id, subscription);
        }
    }

    fn subscribe_new(&mut self, id: FrameworkId, subscription: Subscription) {
        let Subscription { connection, info, options, .. } = subscription;
        tracing::info!(framework = %id, name = %quoted(&info.name), "framework subscribed");
        self.frameworks.insert(Framework::new(
            id.clone(),
            info.clone(),
            options.clone(),
            self.now,
            self.wall_time,
        ));
        self.connect_framework(&id, connection);
        self.frameworks.set_active(&id, true);
        self.framework_changed(&id, ClusterChange::FrameworkAdded);
        self.push(Effect::UpdateRoleMetrics(id.clone()));
        let info = Box::new(self.frameworks.get(&id).map(|it| (*it.info).clone()).unwrap_or(info));
        self.allocator(AllocatorCall::AddFramework {
            id: id.clone(),
            info,
            used: Vec::new(),
            active: true,
            options,
        });
        let event = self.registered_event(&id);
        self.confirm_subscription(&id, event);
    }

    fn resubscribe(&mut self, id: FrameworkId, subscription: Subscription) {
        let Subscription { connection, mut info, force, options } = subscription;
        if let Connection::Driver(pid) = &connection
            && self.frameworks.of_driver(pid).is_some_and(|other| *other != id)
        {
            tracing::warn!(pid = %quoted(pid), framework = %quoted(&id), "ignoring a subscription: its driver belongs to another framework");
            return;
        }
        if self.frameworks.get(&id).is_none() {
            // The framework subscribed with an earlier master, or chose its own ID.
            self.recover_framework(&id, info.clone());
        }
        let Some(framework) = self.frameworks.get(&id) else { return };
        if let Err(why) = validation::framework::unchanged_principal(&framework.info, &info) {
            return self.refuse(connection, why);
        }
        // These two fields are immutable, because running tasks were launched with them.
        info.user = framework.info.user.clone();
        info.checkpoint = framework.info.checkpoint;
        let (recovered, old) = (framework.recovered, framework.connection.clone());
        let takes_over = force || matches!(connection, Connection::Stream(_));
        if !recovered && !takes_over && old.is_some() && old.as_ref() != Some(&connection) {
            return self.refuse(connection, "Framework failed over");
        }
        tracing::info!(framework = %id, recovered, "framework resubscribed");
        self.change_framework(&id, info, options);

        if let Some(old) = old.filter(|old| *old != connection && takes_over) {
            self.refuse(old, "Framework failed over");
        }
        // A scheduler that takes over has never seen the old offers, so it needs no rescind events.
        self.withdraw_offers_of_framework(&id, !takes_over);
        let by_driver = matches!(connection, Connection::Driver(_));
        self.connect_framework(&id, connection);
        self.frameworks.set_active(&id, true);
        self.framework_changed(&id, ClusterChange::FrameworkUpdated);
        self.allocator(AllocatorCall::ActivateFramework(id.clone()));
        // The event selects whether a driver calls `registered` (the scheduler is new to this master) or
        // `reregistered`.
        let event = if (recovered && by_driver) || (!recovered && takes_over) {
            self.registered_event(&id)
        } else {
            self.reregistered_event(&id)
        };
        self.confirm_subscription(&id, event);
        self.broadcast_framework(&id);
    }

    fn registered_event(&self, id: &FrameworkId) -> FrameworkEvent {
        FrameworkEvent::Registered(FrameworkRegisteredMessage {
            framework_id: id.clone(),
            master_info: self.info.clone(),
        })
    }

    fn reregistered_event(&self, id: &FrameworkId) -> FrameworkEvent {
        FrameworkEvent::Reregistered(FrameworkReregisteredMessage {
            framework_id: id.clone(),
            master_info: self.info.clone(),
        })
    }

    fn confirm_subscription(&mut self, id: &FrameworkId, event: FrameworkEvent) {
        self.send_to_framework(id, event);
        if let Some(Connection::Stream(stream)) = self.frameworks.get(id).and_then(|it| it.connection.clone())
        {
            self.push(Effect::Heartbeat(stream));
        }
    }

    fn connect_framework(&mut self, id: &FrameworkId, connection: Connection) {
        if let Connection::Driver(pid) = &connection {
            self.push(Effect::Link(pid.clone()));
        }
        self.count_call(id, mesos_api::v1::scheduler::call::Type::Subscribe);
        self.set_connection(id, Some(connection));
        self.frameworks.record_subscription(id, self.now, self.wall_time);
    }

    /// Handles a broken link to a driver.
    pub(crate) fn driver_exited(&mut self, pid: &Upid) {
        self.clear_authentication(pid);
        self.owners.cancel(&Connection::Driver(pid.clone()));
        if let Some(id) = self.frameworks.of_driver(pid).cloned() {
            // If the driver is still alive, this error makes it resubscribe.
            let event =
                FrameworkEvent::Error(FrameworkErrorMessage { message: "Framework disconnected".into() });
            self.send_to_framework(&id, event);
            self.disconnect_framework(&id);
        }
    }

    /// Handles a stream that the client closed or read too slowly.
    pub(crate) fn stream_closed(&mut self, stream: &Uuid) {
        self.owners.cancel(&Connection::Stream(*stream));
        if let Some(id) = self.frameworks.of_stream(stream).cloned() {
            self.disconnect_framework(&id);
        }
    }

    /// Disconnects the driver or agent at `pid`. A framework's tasks keep running until its failover timeout.
    pub(crate) fn credential_revoked(&mut self, pid: &Upid) {
        if self.frameworks.of_driver(pid).is_some() {
            self.refuse(
                Connection::Driver(pid.clone()),
                "The framework's credential was revoked or has expired",
            );
        }
        self.driver_exited(pid);
        self.agent_exited(pid);
    }

    /// Disconnects the frameworks whose principals may no longer use their roles.
    pub(crate) fn disconnect_unauthorized_frameworks(&mut self) {
        for framework in self.frameworks.registered().clone().values() {
            if let Some(connection) = &framework.connection
                && let Err(why) = self.authorize_roles(&framework.info)
            {
                self.refuse(connection.clone(), why);
                self.disconnect_framework(&framework.id);
            }
        }
    }

    /// Returns the frameworks whose accounts were removed, or have left a team in which they have tasks. An agent may report such a
    /// framework at any time after a failover, so call this periodically.
    pub(crate) fn frameworks_without_access(&self, directory: &Directory) -> Vec<FrameworkId> {
        // A restored directory may lack a membership that is about to be added again.
        if self.is_restore_pending() {
            return Vec::new();
        }
        let mut found = Vec::new();
        for framework in self.frameworks.registered().values() {
            let account = framework.info.principal();
            let is_foreign = |role: &str| {
                directory
                    .team_of_role(role)
                    .is_some_and(|(team, _)| directory.level(account, team) < Some(Level::Member))
            };
            // Someone outside a team may be a cluster admin, or be allowed by the ACLs.
            let has_left = directory.accounts.contains_key(account)
                && framework.roles_in_use().into_iter().any(is_foreign)
                && self.authorize_roles(&framework.info).is_err();
            if has_left || self.is_account_removed(framework, directory) {
                found.push(framework.id.clone());
            }
        }
        found
    }

    fn is_account_removed(&self, framework: &Framework, directory: &Directory) -> bool {
        let account = framework.info.principal();
        let version = self.owners.get(&framework.id).and_then(|it| it.account_version);
        directory.removed_accounts.contains_key(account)
            || version.is_some_and(|it| directory.is_name_reused(account, it))
    }

    /// Tears down one of the [`frameworks_without_access`](Self::frameworks_without_access).
    pub(crate) fn revoke_framework(&mut self, id: &FrameworkId, directory: &Directory) {
        let Some(framework) = self.frameworks.get(id) else { return };
        let is_account_removed = self.is_account_removed(framework, directory);
        let message = "The framework is no longer authorized: its account was removed, or its access revoked"
            .to_owned();
        self.send_to_framework(id, FrameworkEvent::Error(FrameworkErrorMessage { message }));
        self.shut_down_framework(id);
        // An absent agent may report the framework to a later leader, which needs the record to tell its account from a namesake.
        if !is_account_removed {
            self.remove_owner(id);
        }
    }

    fn disconnect_framework(&mut self, id: &FrameworkId) {
        tracing::info!(framework = %id, "framework disconnected");
        self.set_connection(id, None);
        self.deactivate_framework(id, false);
        self.framework_changed(id, ClusterChange::FrameworkDisconnected);
        let Some(framework) = self.frameworks.get(id) else { return };
        let after = Duration::try_from_secs_f64(framework.info.failover_timeout()).unwrap_or(Duration::MAX);
        let then = Timeout::FrameworkFailover { id: id.clone(), subscription: framework.subscription };
        self.push(Effect::Delay { after, then });
    }

    /// Stops offers to a framework and withdraws its outstanding offers. Sends rescind events if `notify` is
    /// true.
    pub(crate) fn deactivate_framework(&mut self, id: &FrameworkId, notify: bool) {
        if self.frameworks.set_active(id, false) {
            self.allocator(AllocatorCall::DeactivateFramework(id.clone()));
        }
        self.withdraw_offers_of_framework(id, notify);
    }

    /// Handles a driver's request to stop receiving offers.
    pub(crate) fn deactivate_driver(&mut self, id: &FrameworkId, from: &Upid) {
        self.count("master/messages_deactivate_framework");
        if self.framework_of(id, from).is_some_and(|framework| framework.active) {
            self.deactivate_framework(id, true);
        }
    }

    /// Removes a framework that has not resubscribed within its failover timeout.
    pub(crate) fn failover_timed_out(&mut self, id: &FrameworkId, subscription: u64) {
        let waits = |it: &Framework| !it.is_connected() && it.subscription == subscription;
        let Some(framework) = self.frameworks.get(id).filter(|it| waits(it)) else { return };
        let after = Duration::try_from_secs_f64(framework.info.failover_timeout()).unwrap_or(Duration::MAX);
        if self.is_restore_pending() && after >= Duration::from_secs(1) {
            // A scheduler with restored state stays away until the operator accepts the restore.
            self.push(Effect::Delay {
                after,
                then: Timeout::FrameworkFailover { id: id.clone(), subscription },
            });
        } else {
            tracing::info!(framework = %id, "framework did not resubscribe within its failover timeout");
            self.remove_framework(id);
        }
    }

    /// Removes a framework, and shuts down its tasks and executors on all agents. Its id cannot be used again.
    pub(crate) fn remove_framework(&mut self, id: &FrameworkId) {
        if self.frameworks.get(id).is_some() {
            self.shut_down_framework(id);
            self.remove_owner(id);
        }
    }

    /// Like `remove_framework`, but keeps the owner record.
    fn shut_down_framework(&mut self, id: &FrameworkId) {
        let Some(framework) = self.frameworks.get(id) else { return };
        tracing::info!(framework = %id, name = %quoted(&framework.info.name), "removing framework");
        let stream = match &framework.connection {
            Some(Connection::Stream(stream)) => Some(*stream),
            _ => None,
        };
        self.deactivate_framework(id, false);
        let agents = self.agents_to_notify(id);
        for pid in agents {
            self.send(
                &pid,
                AgentMessage::ShutdownFramework(ShutdownFrameworkMessage { framework_id: id.clone() }),
            );
        }
        self.mark_tasks_killed(id);
        let executors = self.frameworks.get(id).map(|it| it.executors.clone()).unwrap_or_default();
        for (agent_id, executor_id) in executors.keys() {
            self.remove_executor(id, agent_id, executor_id);
        }
        self.acknowledge_operations_of(id);
        self.allocator(AllocatorCall::RemoveFramework(id.clone()));
        let draining: Vec<_> = self.agents.admin_states().keys().cloned().collect();
        for agent_id in draining {
            self.check_drained(&agent_id);
        }
        self.frameworks.record_unregistration(id, self.wall_time);
        self.set_connection(id, None);
        self.framework_changed(id, ClusterChange::FrameworkRemoved);
        self.complete_framework(id);
        if let Some(stream) = stream {
            self.push(Effect::CloseStream(stream));
        }
    }

    /// Marks all tasks of a removed framework as killed, without sending status updates.
    fn mark_tasks_killed(&mut self, id: &FrameworkId) {
        let Some(framework) = self.frameworks.get(id) else { return };
        let message = format!("Framework {id} removed");
        let tasks: Vec<_> = framework.tasks.values().cloned().collect();
        let lost: Vec<_> = framework.unreachable_tasks.iter().cloned().collect();
        for task in tasks {
            // A scheduler that aborts because a task has failed leaves that update unacknowledged. Keep its reason.
            if !task.state().is_terminal() {
                let (state, reason) = (TaskState::TaskKilled, Reason::FrameworkRemoved);
                let update = self.master_update(id, &task, state, reason, message.clone());
                self.update_task(id, &task.task_id, &update);
            }
            self.remove_task(id, &task.task_id);
        }
        for mut task in lost {
            let update = self.master_update(
                id,
                &task,
                TaskState::TaskKilled,
                Reason::FrameworkRemoved,
                message.clone(),
            );
            if TaskRecord::update(&mut task, &update).changed {
                self.run_task_end_hooks(&task);
            }
            self.agents.forget_unreachable_task(&task.agent_id, id, &task.task_id);
            self.frameworks.take_unreachable_task(&task.agent_id, id, &task.task_id);
            self.frameworks.add_completed_task(id, task, self.config.max_completed_tasks);
        }
    }
}
