//! Converts scheduler driver messages to scheduler calls.
//!
//! Old drivers use a separate message type for each call, and newer drivers send a `Call`. Both are handled
//! by the same functions as the calls of HTTP schedulers.

use libprocess::{Upid, quoted};
use mesos_api::internal::*;
use mesos_api::v0;
use mesos_api::v1::FrameworkId;
use mesos_api::v1::offer::operation;
use mesos_api::v1::scheduler::{Call, call};

use crate::cluster::records::framework::{Connection, OfferOptions, Subscription};
use crate::cluster::{Cluster, validation};

impl Cluster {
    /// Subscribes a driver that has no framework ID yet.
    pub(crate) fn register_framework(&mut self, from: &Upid, message: RegisterFrameworkMessage) {
        let connection = Connection::Driver(from.clone());
        let mut info = message.framework;
        if info.id.take().is_some_and(|id| !id.value.is_empty()) {
            return self
                .refuse(connection, "Registering with 'id' already set; use ReregisterFrameworkMessage");
        }
        self.subscribe(Subscription { connection, info, force: false, options: OfferOptions::default() });
    }

    /// Subscribes a driver with an existing framework ID. It may replace another driver.
    pub(crate) fn reregister_framework(&mut self, from: &Upid, message: ReregisterFrameworkMessage) {
        let connection = Connection::Driver(from.clone());
        let info = message.framework;
        if info.id.as_ref().is_none_or(|id| id.value.is_empty()) {
            return self.refuse(connection, "Reregistering without an 'id'; use RegisterFrameworkMessage");
        }
        self.subscribe(Subscription {
            connection,
            info,
            force: message.failover,
            options: OfferOptions::default(),
        });
    }

    /// Handles a `Call` from a newer driver. Only SUBSCRIBE differs from the HTTP API.
    pub(crate) fn driver_call(&mut self, from: &Upid, message: v0::scheduler::Call) {
        if message.r#type() == v0::scheduler::call::Type::Subscribe {
            return self.driver_subscribe(from, message);
        }
        let call = v1_call(message);
        if matches!(call.r#type(), call::Type::AcknowledgeOperationStatus | call::Type::ReconcileOperations) {
            tracing::warn!(from = %quoted(from), kind = call.r#type().as_str_name(), "ignoring a call that drivers cannot make");
            return;
        }
        self.call_of_driver(from, call);
    }

    fn driver_subscribe(&mut self, from: &Upid, message: v0::scheduler::Call) {
        let connection = Connection::Driver(from.clone());
        let Some(subscribe) = message.subscribe else {
            return self.refuse(connection, "Expecting 'subscribe' to be present");
        };
        if let Err(why) =
            validation::call::subscription(message.framework_id.as_ref(), &subscribe.framework_info, None)
        {
            return self.refuse(connection, why);
        }
        let force = subscribe.force();
        let options = OfferOptions {
            suppressed_roles: subscribe.suppressed_roles,
            constraints: subscribe.offer_constraints,
        };
        self.subscribe(Subscription { connection, info: subscribe.framework_info, force, options });
    }

    fn driver_update(&mut self, id: &FrameworkId, from: &Upid, update: call::UpdateFramework) {
        let options =
            OfferOptions { suppressed_roles: update.suppressed_roles, constraints: update.offer_constraints };
        if let Err(refused) = self.update_framework(id, update.framework_info, options) {
            self.refuse(Connection::Driver(from.clone()), refused);
        }
    }

    /// Executes a call if the sender is the framework's driver.
    fn call_of_driver(&mut self, from: &Upid, call: Call) {
        if let Err(why) = validation::call::scheduler(&call, None) {
            return tracing::warn!(from = %quoted(from), why = why.to_string(), "ignoring an invalid call of a driver");
        }
        let Some(id) = call.framework_id.clone() else { return };
        match self.frameworks.get(&id) {
            Some(framework) if framework.pid() == Some(from) => match call.r#type() {
                call::Type::UpdateFramework => {
                    self.driver_update(&id, from, call.update_framework.unwrap_or_default());
                }
                _ => drop(self.call(&id, call)),
            },
            // Apache's drivers abort on any error, and this call may only have crossed the election.
            Some(framework) if framework.recovered && from.claimed_from().is_some() => {
                tracing::warn!(from = %quoted(from), framework = %quoted(&id), "ignoring a call of a framework that has not resubscribed")
            }
            Some(framework) if !framework.is_connected() => {
                self.refuse(Connection::Driver(from.clone()), "Framework disconnected");
            }
            Some(_) => {
                tracing::warn!(from = %quoted(from), framework = %quoted(&id), "ignoring a call: the sender is not the framework's driver")
            }
            None => {
                tracing::warn!(from = %quoted(from), framework = %quoted(&id), "ignoring a call of an unknown framework")
            }
        }
    }

    pub(crate) fn unregister_framework(&mut self, from: &Upid, message: UnregisterFrameworkMessage) {
        self.call_of_driver(from, new_call(message.framework_id, call::Type::Teardown));
    }

    pub(crate) fn deactivate_framework_message(&mut self, from: &Upid, message: DeactivateFrameworkMessage) {
        self.deactivate_driver(&message.framework_id, from);
    }

    pub(crate) fn resource_request(&mut self, from: &Upid, message: ResourceRequestMessage) {
        let request = Some(call::Request { requests: message.requests });
        self.call_of_driver(from, Call { request, ..new_call(message.framework_id, call::Type::Request) });
    }

    /// Handles `LaunchTasksMessage`. An empty task list declines the offers.
    pub(crate) fn launch_tasks(&mut self, from: &Upid, message: LaunchTasksMessage) {
        let LaunchTasksMessage { framework_id, tasks, filters, offer_ids } = message;
        let filters = Some(filters);
        let call = if tasks.is_empty() {
            Call {
                decline: Some(call::Decline { offer_ids, filters }),
                ..new_call(framework_id, call::Type::Decline)
            }
        } else {
            let operation = launch(tasks);
            let accept = call::Accept { offer_ids, operations: vec![operation], filters };
            Call { accept: Some(accept), ..new_call(framework_id, call::Type::Accept) }
        };
        self.call_of_driver(from, call);
    }

    pub(crate) fn revive_offers(&mut self, from: &Upid, message: ReviveOffersMessage) {
        let revive = Some(call::Revive { roles: message.roles });
        self.call_of_driver(from, Call { revive, ..new_call(message.framework_id, call::Type::Revive) });
    }

    pub(crate) fn kill_task(&mut self, from: &Upid, message: KillTaskMessage) {
        let KillTaskMessage { framework_id, task_id, kill_policy } = message;
        let kill = Some(call::Kill { task_id, agent_id: None, kill_policy });
        self.call_of_driver(from, Call { kill, ..new_call(framework_id, call::Type::Kill) });
    }

    pub(crate) fn acknowledge_status(&mut self, from: &Upid, message: StatusUpdateAcknowledgementMessage) {
        let StatusUpdateAcknowledgementMessage { slave_id, framework_id, task_id, uuid } = message;
        let acknowledge = Some(call::Acknowledge { agent_id: slave_id, task_id, uuid });
        self.call_of_driver(from, Call { acknowledge, ..new_call(framework_id, call::Type::Acknowledge) });
    }

    pub(crate) fn framework_to_executor(&mut self, from: &Upid, message: FrameworkToExecutorMessage) {
        let FrameworkToExecutorMessage { slave_id, framework_id, executor_id, data } = message;
        let message = Some(call::Message { agent_id: slave_id, executor_id, data });
        self.call_of_driver(from, Call { message, ..new_call(framework_id, call::Type::Message) });
    }

    pub(crate) fn reconcile_tasks(&mut self, from: &Upid, message: ReconcileTasksMessage) {
        let task = |status: mesos_api::v1::TaskStatus| call::reconcile::Task {
            task_id: status.task_id,
            agent_id: status.agent_id,
        };
        let reconcile = Some(call::Reconcile { tasks: message.statuses.into_iter().map(task).collect() });
        self.call_of_driver(
            from,
            Call { reconcile, ..new_call(message.framework_id, call::Type::Reconcile) },
        );
    }

    pub(crate) fn unregister_slave(&mut self, from: &Upid, message: UnregisterSlaveMessage) {
        self.unregister_agent(from, &message.slave_id);
    }
}

fn new_call(framework_id: FrameworkId, kind: call::Type) -> Call {
    Call { framework_id: Some(framework_id), r#type: Some(kind.into()), ..Call::default() }
}

fn launch(task_infos: Vec<mesos_api::v1::TaskInfo>) -> mesos_api::v1::offer::Operation {
    mesos_api::v1::offer::Operation {
        r#type: Some(operation::Type::Launch.into()),
        launch: Some(operation::Launch { task_infos }),
        ..Default::default()
    }
}

fn v1_call(message: v0::scheduler::Call) -> Call {
    Call {
        framework_id: message.framework_id,
        // The v0 and v1 enums use the same numbers.
        r#type: message.r#type,
        subscribe: None,
        accept: message.accept,
        decline: message.decline,
        accept_inverse_offers: message.accept_inverse_offers,
        decline_inverse_offers: message.decline_inverse_offers,
        revive: message.revive,
        kill: message.kill,
        shutdown: message.shutdown,
        acknowledge: message.acknowledge,
        acknowledge_operation_status: message.acknowledge_operation_status,
        reconcile: message.reconcile,
        reconcile_operations: message.reconcile_operations,
        message: message.message,
        request: message.request,
        suppress: message.suppress,
        update_framework: message.update_framework,
    }
}
