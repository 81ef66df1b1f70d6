//! Scheduler driver: the half of a framework that answers offers.

mod calls;
mod handle;
mod process;
mod session;

pub use calls::{InvalidFramework, SchedulerCalls, ids_of, refuse_for};
pub use handle::SchedulerDriver;
pub use process::SchedulerProcess;

use std::time::Duration;

use api::v1::{AgentId, ExecutorId, FrameworkId, MasterInfo, Offer, OfferId, TaskStatus};
use auth::Account;

/// A framework's scheduler. The driver calls its methods; it answers through [`SchedulerCalls`].
///
/// One actor calls all methods, one at a time. They must not block. By default offers are declined, and the other
/// methods do nothing.
pub trait Scheduler: Sized + Send + 'static {
    /// The master has registered the framework, with this id.
    fn registered(&mut self, calls: &mut SchedulerCalls<'_, Self>, id: &FrameworkId, master: &MasterInfo) {
        let _ = (calls, id, master);
    }

    /// After a disconnection a master, perhaps another one, has reregistered the framework.
    ///
    /// Messages may have been lost meanwhile. A scheduler with tasks should ask for their state with
    /// [`reconcile`](SchedulerCalls::reconcile).
    fn reregistered(&mut self, calls: &mut SchedulerCalls<'_, Self>, master: &MasterInfo) {
        let _ = (calls, master);
    }

    /// The connection to the master is lost; the driver registers again. Offers are void; tasks go on running.
    fn disconnected(&mut self, calls: &mut SchedulerCalls<'_, Self>) {
        let _ = calls;
    }

    /// The framework is not registered, because no master answers or leads. `why` is a text for users. The driver goes
    /// on trying. Called within a second of the driver's start and then once a minute.
    fn no_master(&mut self, calls: &mut SchedulerCalls<'_, Self>, why: &str, since_start: Duration) {
        let _ = (calls, why, since_start);
    }

    /// Resources to use or to decline. The master holds them for this framework until it answers.
    fn resource_offers(&mut self, calls: &mut SchedulerCalls<'_, Self>, offers: Vec<Offer>) {
        let unused = offers.into_iter().map(|offer| offer.id).collect();
        calls.decline(unused, None);
    }

    /// The master has rescinded an offer.
    fn offer_rescinded(&mut self, calls: &mut SchedulerCalls<'_, Self>, offer: &OfferId) {
        let _ = (calls, offer);
    }

    /// The state of a task. The same update may arrive more than once. The driver acknowledges it when this method
    /// returns; see [`SchedulerOptions::implicit_acknowledgements`].
    fn status_update(&mut self, calls: &mut SchedulerCalls<'_, Self>, status: TaskStatus) {
        let _ = (calls, status);
    }

    /// A message from one of the framework's executors. Such messages may be lost.
    fn framework_message(
        &mut self,
        calls: &mut SchedulerCalls<'_, Self>,
        executor: &ExecutorId,
        agent: &AgentId,
        data: &[u8],
    ) {
        let _ = (calls, executor, agent, data);
    }

    /// An agent is lost. The states of its tasks arrive as [status updates](Self::status_update).
    fn agent_lost(&mut self, calls: &mut SchedulerCalls<'_, Self>, agent: &AgentId) {
        let _ = (calls, agent);
    }

    /// An executor has ended. `status` is its raw wait status, or −1 if that is unknown.
    fn executor_lost(
        &mut self,
        calls: &mut SchedulerCalls<'_, Self>,
        executor: &ExecutorId,
        agent: &AgentId,
        status: i32,
    ) {
        let _ = (calls, executor, agent, status);
    }

    /// The driver cannot go on, for example because the master refuses the framework. It aborts after this.
    fn error(&mut self, calls: &mut SchedulerCalls<'_, Self>, message: &str) {
        let _ = (calls, message);
    }
}

/// Options of a scheduler's driver.
#[derive(Clone, Debug)]
pub struct SchedulerOptions {
    /// The driver acknowledges each status update when [`Scheduler::status_update`] returns. Otherwise the scheduler
    /// calls [`SchedulerCalls::acknowledge`] after it has stored the update.
    pub implicit_acknowledgements: bool,
    /// The longest wait between the first and the second attempt to register. It doubles with each further attempt.
    pub registration_backoff: Duration,
    /// With which the driver proves to masters who it is, if they want to know.
    pub account: Option<Account>,
    /// The framework gets no offers for these roles until it calls [`SchedulerCalls::revive`].
    pub suppressed_roles: Vec<String>,
    /// The driver waits for [`SchedulerCalls::register`]. By default it registers the framework when it starts.
    pub registers_later: bool,
}

impl Default for SchedulerOptions {
    fn default() -> Self {
        SchedulerOptions {
            implicit_acknowledgements: true,
            registration_backoff: Duration::from_millis(250),
            account: None,
            suppressed_roles: Vec::new(),
            registers_later: false,
        }
    }
}
