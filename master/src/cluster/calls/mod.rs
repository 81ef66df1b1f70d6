//! Handlers for the calls of HTTP schedulers and drivers, one file per call.

mod accept;
mod acknowledge;
mod beyond_offers;
mod decline;
mod drivers;
mod inverse_offers;
mod kill;
mod message;
mod not_launched;
mod reconcile;
mod revive;
mod shutdown;
mod update_framework;

use libprocess::quoted;
use mesos_api::v1::FrameworkId;
use mesos_api::v1::scheduler::Call;
use mesos_api::v1::scheduler::call::Type;
use mesos_auth::audit::Outcome;
pub(crate) use update_framework::UpdateRefused;

use crate::cluster::Cluster;

impl Cluster {
    /// Executes a validated call. Returns false for an unknown type, and for SUBSCRIBE and UPDATE_FRAMEWORK,
    /// which return a response and have their own entry points.
    pub(crate) fn call(&mut self, framework_id: &FrameworkId, call: Call) -> bool {
        let kind = call.r#type();
        self.count_call(framework_id, kind);
        self.audit_termination(framework_id, &call);
        match kind {
            Type::Teardown => self.teardown(framework_id),
            Type::Accept => self.accept(framework_id, call.accept.unwrap_or_default()),
            Type::Decline => self.decline(framework_id, call.decline.unwrap_or_default()),
            Type::AcceptInverseOffers => {
                self.accept_inverse_offers(framework_id, call.accept_inverse_offers.unwrap_or_default())
            }
            Type::DeclineInverseOffers => {
                self.decline_inverse_offers(framework_id, call.decline_inverse_offers.unwrap_or_default())
            }
            Type::Revive => self.revive(framework_id, call.revive.unwrap_or_default().roles),
            Type::Suppress => self.suppress(framework_id, call.suppress.unwrap_or_default().roles),
            Type::Kill => self.kill(framework_id, call.kill.unwrap_or_default()),
            Type::Shutdown => self.shutdown_executor(framework_id, call.shutdown.unwrap_or_default()),
            Type::Acknowledge => self.acknowledge(framework_id, call.acknowledge.unwrap_or_default()),
            Type::AcknowledgeOperationStatus => {
                self.acknowledge_operation(
                    framework_id,
                    call.acknowledge_operation_status.unwrap_or_default(),
                );
            }
            Type::Reconcile => {
                let tasks = call.reconcile.unwrap_or_default().tasks;
                let tasks: Vec<_> = tasks.into_iter().map(|task| (task.task_id, task.agent_id)).collect();
                self.reconcile(framework_id, &tasks);
            }
            Type::ReconcileOperations => {
                self.reconcile_operations(framework_id, call.reconcile_operations.unwrap_or_default());
            }
            Type::Message => self.message(framework_id, call.message.unwrap_or_default()),
            // The allocator ignores resource requests, as in Apache Mesos.
            Type::Request => self.count("master/messages_resource_request"),
            Type::Subscribe | Type::UpdateFramework | Type::Unknown => return false,
        }
        true
    }

    /// Records the calls that terminate tasks. A framework is always authorized for them.
    fn audit_termination(&mut self, id: &FrameworkId, call: &Call) {
        let object = match (call.r#type(), &call.kill, &call.shutdown) {
            (Type::Teardown, ..) => String::new(),
            (Type::Kill, Some(kill), _) => format!("task_id={} ", quoted(&kill.task_id)),
            (Type::Shutdown, _, Some(shutdown)) => format!("executor_id={} ", quoted(&shutdown.executor_id)),
            _ => return,
        };
        self.audit(id, call.r#type().as_str_name(), format_args!("{object}"), Outcome::Ok);
    }

    fn teardown(&mut self, framework_id: &FrameworkId) {
        self.count("master/messages_unregister_framework");
        self.remove_framework(framework_id);
    }
}
