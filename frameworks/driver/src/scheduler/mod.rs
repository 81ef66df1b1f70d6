//! Scheduler driver: the half of a framework that answers offers.

mod auth_failure;
mod calls;
mod handle;
mod launch_backoff;
mod process;
mod reconciliation;
mod session;

use std::time::Duration;

pub use auth_failure::AuthFailure;
pub use calls::{InvalidFramework, SchedulerCalls, ids_of, refuse_for};
pub use handle::SchedulerDriver;
use mesos_api::inspection::{InspectTask, Inspection};
use mesos_api::internal::{ProgramChunkMessage, ReadProgramMessage};
use mesos_api::problems::{ProblemRequest, WorkloadProblem};
use mesos_api::v1::{AgentId, ExecutorId, FrameworkId, MasterInfo, Offer, OfferId, TaskStatus};
use mesos_auth::Account;
pub use process::SchedulerProcess;
pub use reconciliation::ReconciliationSchedule;

/// A framework's scheduler. The driver calls its methods; it answers through [`SchedulerCalls`].
///
/// One actor calls all methods, one at a time. They must not block. By default offers are declined, and the other
/// methods do nothing.
///
/// # Examples
///
/// A scheduler that launches each task of a queue on the first offer with enough resources:
///
/// ```
/// use mesos_api::resources::Resources;
/// use mesos_api::v1::{Offer, TaskInfo};
/// use mesos_driver::{OfferRemainder, Scheduler, SchedulerCalls};
///
/// struct Queue {
///     waiting: Vec<TaskInfo>,
///     per_task: Resources,
/// }
///
/// impl Scheduler for Queue {
///     fn resource_offers(&mut self, calls: &mut SchedulerCalls<'_, Self>, offers: Vec<Offer>) {
///         for offer in offers {
///             let mut remainder = OfferRemainder::new(&offer);
///             let mut tasks = Vec::new();
///             while let Some(resources) = remainder.take(&self.per_task)
///                 && let Some(task) = self.waiting.pop()
///             {
///                 let (agent_id, resources) = (offer.agent_id.clone(), resources.to_messages());
///                 tasks.push(TaskInfo { agent_id, resources, ..task });
///             }
///             // Declines what the tasks do not use.
///             calls.launch(vec![offer.id], tasks, None);
///         }
///         calls.set_wants_offers(!self.waiting.is_empty());
///     }
/// }
/// ```
pub trait Scheduler: Sized + Send + 'static {
    /// When the driver calls [`reconcile`](Self::reconcile). By default it never does.
    const RECONCILIATION: Option<ReconciliationSchedule> = None;

    /// Whether the driver declines an agent's offers for a while after a task has failed or was dropped there: for
    /// 100 ms, doubling up to 2 s, until a task finishes on that agent. For schedulers that retry tasks and have no
    /// backoff of their own.
    const LAUNCH_BACKOFF: bool = false;

    /// Called when the master has registered the framework under `id`.
    fn registered(&mut self, calls: &mut SchedulerCalls<'_, Self>, id: &FrameworkId, master: &MasterInfo) {
        let _ = (calls, id, master);
    }

    /// Called when the framework has reregistered after a disconnection, possibly with a new master.
    ///
    /// Messages may have been lost in between. A scheduler with tasks should call
    /// [`reconcile`](SchedulerCalls::reconcile).
    fn reregistered(&mut self, calls: &mut SchedulerCalls<'_, Self>, master: &MasterInfo) {
        let _ = (calls, master);
    }

    /// A reconciliation round is due; see [`RECONCILIATION`](Self::RECONCILIATION). Pass the tasks that are not yet
    /// terminal to [`SchedulerCalls::reconcile_tasks`] or [`SchedulerCalls::reconcile_all`].
    fn reconcile(&mut self, calls: &mut SchedulerCalls<'_, Self>) {
        let _ = calls;
    }

    /// Called when the connection to the master is lost. The driver reregisters automatically. Outstanding
    /// offers are invalid; tasks keep running.
    fn disconnected(&mut self, calls: &mut SchedulerCalls<'_, Self>) {
        let _ = calls;
    }

    /// Called while the framework is unregistered because no master is reachable or leading: within a second
    /// of startup, then once a minute. `why` is a human-readable reason. The driver keeps retrying.
    fn no_master(&mut self, calls: &mut SchedulerCalls<'_, Self>, why: &str, since_start: Duration) {
        let _ = (calls, why, since_start);
    }

    /// Called with resource offers. The master holds the resources for this framework until it accepts or
    /// declines them.
    fn resource_offers(&mut self, calls: &mut SchedulerCalls<'_, Self>, offers: Vec<Offer>) {
        let unused = offers.into_iter().map(|offer| offer.id).collect();
        calls.decline(unused, None);
    }

    /// Called when the master has rescinded an offer.
    fn offer_rescinded(&mut self, calls: &mut SchedulerCalls<'_, Self>, offer: &OfferId) {
        let _ = (calls, offer);
    }

    /// Called with a task status update. Delivery is at-least-once. The driver acknowledges the update when
    /// this returns; see [`SchedulerOptions::implicit_acknowledgements`].
    fn status_update(&mut self, calls: &mut SchedulerCalls<'_, Self>, status: TaskStatus) {
        let _ = (calls, status);
    }

    /// Called with a message from one of the framework's executors. Delivery is best-effort.
    fn framework_message(
        &mut self,
        calls: &mut SchedulerCalls<'_, Self>,
        executor: &ExecutorId,
        agent: &AgentId,
        data: &[u8],
    ) {
        let _ = (calls, executor, agent, data);
    }

    /// Returns what `mesos status` reports about this framework's workloads. Called every second if the framework has
    /// the [`label`](mesos_api::problems::label), and never with a master of Apache Mesos.
    fn problems(
        &mut self,
        calls: &mut SchedulerCalls<'_, Self>,
        request: ProblemRequest,
    ) -> Vec<WorkloadProblem> {
        let _ = (calls, request);
        Vec::new()
    }

    /// Answers `mesos actors` for one of this framework's tasks. Called only if the framework has the
    /// [`label`](mesos_api::inspection::label).
    fn inspect_task(&mut self, request: InspectTask) -> libprocess::Future<Inspection> {
        libprocess::Future::ready(Inspection::Failed(format!("the task {} runs no actors", request.task_id)))
    }

    /// Returns a part of a file that an agent fetches [through the master](mesos_api::shipping::RELAY_SERVER), or `None` if
    /// this scheduler has no such file. The master has verified the request's agent.
    fn read_file(&mut self, read: &ReadProgramMessage) -> Option<libprocess::Future<ProgramChunkMessage>> {
        let _ = read;
        None
    }

    /// Called when an agent is lost. Its tasks are reported through [status updates](Self::status_update).
    fn agent_lost(&mut self, calls: &mut SchedulerCalls<'_, Self>, agent: &AgentId) {
        let _ = (calls, agent);
    }

    /// Called when an executor has terminated. `status` is its raw wait status, or −1 if unknown.
    fn executor_lost(
        &mut self,
        calls: &mut SchedulerCalls<'_, Self>,
        executor: &ExecutorId,
        agent: &AgentId,
        status: i32,
    ) {
        let _ = (calls, executor, agent, status);
    }

    /// Called on an unrecoverable error, such as the master rejecting the framework. The driver aborts
    /// afterwards.
    fn error(&mut self, calls: &mut SchedulerCalls<'_, Self>, message: &str) {
        let _ = (calls, message);
    }
}

/// Options for a scheduler driver.
#[derive(Clone, Debug)]
pub struct SchedulerOptions {
    /// Whether the driver acknowledges each status update when [`Scheduler::status_update`] returns. If
    /// false, the scheduler must call [`SchedulerCalls::acknowledge`] once it has persisted the update.
    pub implicit_acknowledgements: bool,
    /// Maximum delay between the first and second registration attempts. It doubles with each further
    /// attempt.
    pub registration_backoff: Duration,
    /// The credential for authenticating with the master.
    pub account: Option<Account>,
    /// The framework gets no offers for these roles until it calls [`SchedulerCalls::revive`].
    pub suppressed_roles: Vec<String>,
    /// If true, the driver waits for [`SchedulerCalls::register`] instead of registering at startup.
    pub manual_registration: bool,
}

impl Default for SchedulerOptions {
    fn default() -> Self {
        SchedulerOptions {
            implicit_acknowledgements: true,
            registration_backoff: Duration::from_millis(250),
            account: None,
            suppressed_roles: Vec::new(),
            manual_registration: false,
        }
    }
}
