//! The scheduler: between the jobs and the cluster.
//!
//! What changes is written to the disk before anything follows from it: a task is launched after its run is stored, and a client
//! hears of its change after the definition is.

use std::collections::BTreeMap;
use std::time::Duration;

use api::v1::framework_info::capability::Type;
use api::v1::{
    DurationInfo, FrameworkId, FrameworkInfo, KillPolicy, MasterInfo, Offer, OfferId, TaskInfo, TaskStatus,
};
use auth::Rights;
use libprocess::http::{Request, Response};

use super::core::{Jobs, Kill};
use crate::driver::{Scheduler, SchedulerCalls, refuse_for};
use crate::host::{Hosted, Unstored};
use crate::services::Moment;

/// Runs begin on full seconds.
const TICK_MS: u64 = 1000;
/// How often agents are asked for the states of all tasks.
const RECONCILIATION: Duration = Duration::from_secs(10 * 60);
/// For how long offers are refused that nobody needs. New needs ask for them at once.
const REFUSAL: Duration = Duration::from_secs(120);
/// For how long an offer is refused that does not fit those who wait.
const SHORT_REFUSAL: Duration = Duration::from_secs(5);

pub(super) type Calls<'a> = SchedulerCalls<'a, JobScheduler>;

/// The scheduler's state.
pub struct JobScheduler {
    pub(super) jobs: Jobs,
    unstored: Unstored<JobScheduler>,
    /// Whether the master was told that no offers are needed.
    is_suppressed: bool,
}

impl Hosted for JobScheduler {
    const ID: &'static str = super::ID;
    const FRAMEWORK: &'static str = super::FRAMEWORK;
    const CAPABILITIES: &'static [Type] =
        &[Type::MultiRole, Type::PartitionAware, Type::ReservationRefinement, Type::GpuResources];
    const PATHS: &'static [(&'static str, &'static str)] = super::api::PATHS;
    type Listener = ();

    fn load(
        entries: BTreeMap<String, String>,
        unstored: Unstored<JobScheduler>,
    ) -> Result<JobScheduler, String> {
        Ok(JobScheduler { jobs: Jobs::load(entries)?, unstored, is_suppressed: false })
    }

    fn roles(&self) -> Vec<String> {
        vec!["*".to_owned()]
    }

    fn begin(&mut self, _: &FrameworkInfo, (): &()) {}

    fn ended((): &()) {}

    fn unstored(&mut self) -> &mut Unstored<JobScheduler> {
        &mut self.unstored
    }

    fn after_change(&mut self, calls: &mut Calls<'_>) {
        self.unstored.add(self.jobs.take_unstored());
        let kills = self.jobs.take_kills();
        if !kills.is_empty() {
            self.unstored.then(move |_, calls| kills.into_iter().for_each(|kill| carry_out(kill, calls)));
        }
        if !calls.is_connected() && self.jobs.iter().next().is_some() {
            calls.register();
        }
        let wants_offers = self.jobs.wants_offers(Moment::of(calls.now()));
        if wants_offers == self.is_suppressed {
            self.is_suppressed = !wants_offers;
            if wants_offers { calls.revive(Vec::new()) } else { calls.suppress(Vec::new()) }
        }
        Unstored::write(self, calls);
    }

    fn answer(&mut self, calls: &mut Calls<'_>, path: &str, request: Request, rights: Rights) -> Response {
        super::api::answer(self, calls, path, request, rights)
    }
}

impl Scheduler for JobScheduler {
    fn registered(&mut self, calls: &mut Calls<'_>, id: &FrameworkId, _: &MasterInfo) {
        self.unstored.framework_is(Some(id));
        self.jobs.set_seed(calls.uuid().as_u64_pair().0);
        self.reconcile(calls);
        self.tick(calls);
        calls.after(RECONCILIATION, Self::reconcile_regularly);
    }

    fn reregistered(&mut self, calls: &mut Calls<'_>, _: &MasterInfo) {
        self.is_suppressed = false;
        self.reconcile(calls);
        self.after_change(calls);
    }

    fn resource_offers(&mut self, calls: &mut Calls<'_>, offers: Vec<Offer>) {
        let now = Moment::of(calls.now());
        let mut launches: Vec<(OfferId, Vec<TaskInfo>)> = Vec::new();
        let mut unused = Vec::new();
        for offer in offers {
            let tasks = self.jobs.offer(&offer, now);
            if tasks.is_empty() { unused.push(offer.id) } else { launches.push((offer.id, tasks)) }
        }
        if !unused.is_empty() {
            let refusal = if self.jobs.wants_offers(now) { SHORT_REFUSAL } else { REFUSAL };
            calls.decline(unused, Some(refuse_for(refusal)));
        }
        if !launches.is_empty() {
            self.unstored.then(move |_, calls| {
                for (offer, tasks) in launches {
                    calls.launch(vec![offer], tasks, Some(refuse_for(SHORT_REFUSAL)));
                }
            });
        }
        self.after_change(calls);
    }

    fn status_update(&mut self, calls: &mut Calls<'_>, status: TaskStatus) {
        self.jobs.status(&status, Moment::of(calls.now()));
        // So that the agent tells it again if this program dies before it is stored.
        self.unstored.then(move |_, calls| calls.acknowledge(&status));
        self.after_change(calls);
    }

    fn error(&mut self, calls: &mut Calls<'_>, message: &str) {
        tracing::error!(message, "the master refuses the scheduler of jobs");
        // The next start registers anew, with the same jobs.
        if message == "Framework has been removed" {
            self.unstored.framework_is(None);
            Unstored::write(self, calls);
        }
    }
}

impl JobScheduler {
    fn tick(&mut self, calls: &mut Calls<'_>) {
        let now = Moment::of(calls.now());
        self.jobs.tick(now);
        self.after_change(calls);
        calls.after(Duration::from_millis(TICK_MS - now.0 % TICK_MS), Self::tick);
    }

    fn reconcile_regularly(&mut self, calls: &mut Calls<'_>) {
        self.reconcile(calls);
        calls.after(RECONCILIATION, Self::reconcile_regularly);
    }

    /// Asks for the states of all tasks of runs, and then for tasks that belong to none.
    fn reconcile(&mut self, calls: &mut Calls<'_>) {
        let known: Vec<_> =
            self.jobs.tasks().map(|(task, agent)| (task.into(), Some(agent.into()))).collect();
        if !known.is_empty() {
            calls.reconcile(known);
        }
        calls.reconcile(Vec::new());
    }
}

fn carry_out(kill: Kill, calls: &mut Calls<'_>) {
    let period = |secs: u32| DurationInfo { nanoseconds: i64::from(secs) * 1_000_000_000 };
    let policy = kill.grace_secs.map(|secs| KillPolicy { grace_period: Some(period(secs)) });
    calls.kill(kill.task_id.as_str().into(), Some(kill.agent_id.as_str().into()), policy);
}
