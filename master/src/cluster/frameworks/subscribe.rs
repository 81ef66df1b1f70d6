//! Frameworks subscribe, disconnect, fail over and are removed.

use std::time::Duration;

use api::internal::{FrameworkRegisteredMessage, FrameworkReregisteredMessage, ShutdownFrameworkMessage};
use api::v1::task_status::Reason;
use api::v1::{FrameworkId, FrameworkInfo, TaskState};
use libprocess::{Upid, quoted};
use uuid::Uuid;

use crate::cluster::effect::{
    AgentMessage, AllocatorCall, Connection, Effect, FrameworkEvent, OfferOptions, Timeout,
};
use crate::cluster::frameworks::Framework;
use crate::cluster::tasks::TaskRecord;
use crate::cluster::validation;
use crate::cluster::{Change, Cluster};
use crate::registry::Refused;

/// A request to subscribe.
#[derive(Debug, Clone)]
pub(crate) struct Subscription {
    pub connection: Connection,
    /// With `id` set if the framework subscribed before.
    pub info: FrameworkInfo,
    /// Whether a driver may replace another one. A stream always may.
    pub force: bool,
    pub options: OfferOptions,
}

impl Cluster {
    /// A framework subscribes for the first time, or again.
    pub(crate) fn subscribe(&mut self, mut subscription: Subscription) {
        // Drivers send an empty id for none.
        if subscription.info.id.as_ref().is_some_and(|id| id.value.is_empty()) {
            subscription.info.id = None;
        }
        let again = subscription.info.id.is_some();
        self.count(if again {
            "master/messages_reregister_framework"
        } else {
            "master/messages_register_framework"
        });
        if let Err(why) = self.check_subscription(&mut subscription) {
            return self.refuse(subscription.connection, why);
        }
        // Drivers repeat the request until they get an answer.
        if self.owners.is_waiting(&subscription.connection) {
            return;
        }
        if let Connection::Driver(pid) = &subscription.connection
            && !again
            && let Some(id) = self.frameworks.of_driver(pid).cloned()
        {
            let event = self.registered_event(&id);
            return self.tell(&id, event);
        }
        let id = subscription.info.id.clone().unwrap_or_else(|| self.unused_framework_id());
        if self.needs_owner(&id, &subscription.info) {
            self.store_owner(id, subscription);
        } else {
            self.admit_framework(id, subscription);
        }
    }

    /// Validates and authorizes a subscription, and fills in the principal of an authenticated driver.
    fn check_subscription(&self, subscription: &mut Subscription) -> Result<(), String> {
        let Subscription { connection, info, options, .. } = subscription;
        self.identify_driver(connection, info)?;
        validation::framework::info(info, &self.rules)?;
        if info.id.as_ref().is_some_and(|id| self.frameworks.is_completed(id)) {
            return Err("Framework has been removed".to_owned());
        }
        self.authorize_roles(info)?;
        // After authorization, because it compiles regular expressions.
        validation::framework::options(info, options, &self.rules)?;
        let Some(id) = &info.id else { return Ok(()) };
        if self.owners.get(id).is_some_and(|owner| owner.principal != info.principal) {
            return Err(Refused::OtherOwner.to_string());
        }
        self.frameworks
            .get(id)
            .map_or(Ok(()), |it| validation::framework::unchanged_principal(&it.info, info))
    }

    /// Ids are predictable, and a scheduler may have chosen the next one for itself.
    fn unused_framework_id(&mut self) -> FrameworkId {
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
            self.subscribe_again(id, subscription);
        }
    }

    fn subscribe_new(&mut self, id: FrameworkId, subscription: Subscription) {
        let Subscription { connection, info, options, .. } = subscription;
        tracing::info!(framework = %id, name = %quoted(&info.name), "framework subscribes");
        self.frameworks.insert(Framework::new(id.clone(), info.clone(), options.clone(), self.now));
        self.connect_framework(&id, connection);
        if let Some(framework) = self.frameworks.get_mut(&id) {
            framework.active = true;
        }
        self.framework_changed(&id, Change::FrameworkAdded);
        self.push(Effect::ShowRoles(id.clone()));
        let info = Box::new(self.frameworks.get(&id).map(|it| (*it.info).clone()).unwrap_or(info));
        self.allocator(AllocatorCall::AddFramework {
            id: id.clone(),
            info,
            used: Vec::new(),
            active: true,
            options,
        });
        let event = self.registered_event(&id);
        self.welcome(&id, event);
    }

    fn subscribe_again(&mut self, id: FrameworkId, subscription: Subscription) {
        let Subscription { connection, mut info, force, options } = subscription;
        if let Connection::Driver(pid) = &connection
            && self.frameworks.of_driver(pid).is_some_and(|other| *other != id)
        {
            tracing::warn!(pid = %quoted(pid), framework = %quoted(&id), "ignoring a subscription: its driver belongs to another framework");
            return;
        }
        if self.frameworks.get(&id).is_none() {
            // It subscribed with an earlier master, or chose its own id.
            self.recover_framework(&id, info.clone());
        }
        let Some(framework) = self.frameworks.get(&id) else { return };
        if let Err(why) = validation::framework::unchanged_principal(&framework.info, &info) {
            return self.refuse(connection, why);
        }
        // These two cannot change, because running tasks were started with them.
        info.user = framework.info.user.clone();
        info.checkpoint = framework.info.checkpoint;
        let (recovered, old) = (framework.recovered, framework.connection.clone());
        let takes_over = force || matches!(connection, Connection::Stream(_));
        if !recovered && !takes_over && old.is_some() && old.as_ref() != Some(&connection) {
            return self.refuse(connection, "Framework failed over");
        }
        tracing::info!(framework = %id, recovered, "framework subscribes again");
        self.change_framework(&id, info, options);

        if let Some(old) = old.filter(|old| *old != connection && takes_over) {
            self.refuse(old, "Framework failed over");
        }
        // A scheduler that takes over does not know the old offers, so it need not be told.
        self.withdraw_offers_of_framework(&id, !takes_over);
        let by_driver = matches!(connection, Connection::Driver(_));
        self.connect_framework(&id, connection);
        if let Some(framework) = self.frameworks.get_mut(&id) {
            framework.active = true;
        }
        self.framework_changed(&id, Change::FrameworkUpdated);
        self.allocator(AllocatorCall::ActivateFramework(id.clone()));
        // Drivers call `registered` on their scheduler if the master did not know it, and else `reregistered`.
        let event = if (recovered && by_driver) || (!recovered && takes_over) {
            self.registered_event(&id)
        } else {
            self.reregistered_event(&id)
        };
        self.welcome(&id, event);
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

    fn welcome(&mut self, id: &FrameworkId, event: FrameworkEvent) {
        self.tell(id, event);
        if let Some(Connection::Stream(stream)) = self.frameworks.get(id).and_then(|it| it.connection.clone())
        {
            self.push(Effect::Heartbeat(stream));
        }
    }

    fn connect_framework(&mut self, id: &FrameworkId, connection: Connection) {
        if let Connection::Driver(pid) = &connection {
            self.push(Effect::Link(pid.clone()));
        }
        self.count_call(id, api::v1::scheduler::call::Type::Subscribe);
        self.set_connection(id, Some(connection));
        let now = self.now;
        if let Some(framework) = self.frameworks.get_mut(id) {
            framework.subscription += 1;
            if framework.subscription > 1 || framework.recovered {
                framework.reregistered = Some(now);
            }
            framework.recovered = false;
        }
    }

    /// The link to a driver broke.
    pub(crate) fn driver_exited(&mut self, pid: &Upid) {
        self.forget_proof(pid);
        self.owners.cancel(&Connection::Driver(pid.clone()));
        if let Some(id) = self.frameworks.of_driver(pid).cloned() {
            // If only the connection broke, the driver learns from this that it has to subscribe again.
            let event = FrameworkEvent::Error(api::internal::FrameworkErrorMessage {
                message: "Framework disconnected".into(),
            });
            self.tell(&id, event);
            self.disconnect_framework(&id);
        }
    }

    /// The client closed a stream, or read it too slowly.
    pub(crate) fn stream_closed(&mut self, stream: &Uuid) {
        self.owners.cancel(&Connection::Stream(*stream));
        if let Some(id) = self.frameworks.of_stream(stream).cloned() {
            self.disconnect_framework(&id);
        }
    }

    fn disconnect_framework(&mut self, id: &FrameworkId) {
        tracing::info!(framework = %id, "framework disconnected");
        self.set_connection(id, None);
        self.deactivate_framework(id, false);
        self.framework_changed(id, Change::FrameworkDisconnected);
        let Some(framework) = self.frameworks.get(id) else { return };
        let after = Duration::try_from_secs_f64(framework.info.failover_timeout()).unwrap_or(Duration::MAX);
        let then = Timeout::FrameworkFailover { id: id.clone(), subscription: framework.subscription };
        self.push(Effect::Delay { after, then });
    }

    /// Stops offers to a framework and withdraws the ones it has. `tell` says whether it is told.
    pub(crate) fn deactivate_framework(&mut self, id: &FrameworkId, tell: bool) {
        if let Some(framework) = self.frameworks.get_mut(id)
            && std::mem::replace(&mut framework.active, false)
        {
            self.allocator(AllocatorCall::DeactivateFramework(id.clone()));
        }
        self.withdraw_offers_of_framework(id, tell);
    }

    /// A driver asks for no more offers.
    pub(crate) fn deactivate_driver(&mut self, id: &FrameworkId, from: &Upid) {
        self.count("master/messages_deactivate_framework");
        if self.framework_of(id, from).is_some_and(|framework| framework.active) {
            self.deactivate_framework(id, true);
        }
    }

    /// A disconnected framework had time to subscribe again.
    pub(crate) fn failover_timed_out(&mut self, id: &FrameworkId, subscription: u64) {
        let waits = |it: &Framework| !it.is_connected() && it.subscription == subscription;
        if self.frameworks.get(id).is_some_and(waits) {
            tracing::info!(framework = %id, "framework did not subscribe again in time");
            self.remove_framework(id);
        }
    }

    /// Removes a framework, and shuts down its tasks and executors on all agents. Its id cannot be used again.
    pub(crate) fn remove_framework(&mut self, id: &FrameworkId) {
        let Some(framework) = self.frameworks.get(id) else { return };
        tracing::info!(framework = %id, name = %quoted(&framework.info.name), "removing framework");
        let stream = match &framework.connection {
            Some(Connection::Stream(stream)) => Some(*stream),
            _ => None,
        };
        self.deactivate_framework(id, false);
        let agents = self.agents_to_tell_of(id);
        for pid in agents {
            self.send(
                &pid,
                AgentMessage::ShutdownFramework(ShutdownFrameworkMessage { framework_id: id.clone() }),
            );
        }
        self.end_tasks(id);
        let executors = self.frameworks.get(id).map(|it| it.executors.clone()).unwrap_or_default();
        for (agent_id, executor_id) in executors.keys() {
            self.remove_executor(id, agent_id, executor_id);
        }
        self.acknowledge_operations_of(id);
        self.allocator(AllocatorCall::RemoveFramework(id.clone()));
        let draining: Vec<_> = self.agents.orders.keys().cloned().collect();
        for agent_id in draining {
            self.check_drained(&agent_id);
        }
        let now = self.now;
        if let Some(framework) = self.frameworks.get_mut(id) {
            framework.unregistered = Some(now);
        }
        self.set_connection(id, None);
        self.framework_changed(id, Change::FrameworkRemoved);
        self.remove_owner(id);
        for forgotten in self.frameworks.complete(id, self.rules.max_completed_frameworks) {
            self.push(Effect::StopCounting(forgotten));
        }
        if let Some(stream) = stream {
            self.push(Effect::Hangup(stream));
        }
    }

    /// Marks all tasks of a removed framework as killed, without telling it.
    fn end_tasks(&mut self, id: &FrameworkId) {
        let Some(framework) = self.frameworks.get(id) else { return };
        let message = format!("Framework {id} removed");
        let tasks: Vec<_> = framework.tasks.values().cloned().collect();
        let lost: Vec<_> = framework.unreachable_tasks.iter().cloned().collect();
        for task in tasks {
            let update = self.master_update(
                id,
                &task,
                TaskState::TaskKilled,
                Reason::FrameworkRemoved,
                message.clone(),
            );
            self.update_task(id, &task.task_id, &update);
            self.remove_task(id, &task.task_id);
        }
        let bound = self.rules.max_completed_tasks;
        for mut task in lost {
            let update = self.master_update(
                id,
                &task,
                TaskState::TaskKilled,
                Reason::FrameworkRemoved,
                message.clone(),
            );
            if TaskRecord::update(&mut task, &update).changed {
                self.tell_hooks_of_end(&task);
            }
            self.forget_unreachable_task(&task.agent_id, id, &task.task_id);
            if let Some(framework) = self.frameworks.get_mut(id) {
                framework.unreachable_tasks.remove(&task.task_id);
                framework.complete(task, bound);
            }
        }
    }
}
