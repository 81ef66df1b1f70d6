//! Random histories of the batch queue, with the real masters, allocator, agents and schedulers.
//!
//! Clients use the HTTP API. The checks compare what they are told with what the [workers](worker) have really run.

mod faults;
mod policy;
mod pool;
pub mod worker;

use std::collections::BTreeMap;
use std::time::Duration;

use libprocess::http::Method;
use mesos_batch_api::{Array, JobId, JobRow, JobView, Listing, QUEUE_PATH, Query, State, Submitted};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use self::worker::Run;
use crate::containers::SERVES;
use crate::services::change;
use crate::world::{N_AGENTS, SimulatedCluster};

/// How long a cluster without further faults may take to do what is due.
const DUE_WITHIN_SECS: f64 = 400.0;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

struct History {
    world: SimulatedCluster,
    n_submissions: usize,
}

/// Runs a history for each seed, and names all seeds that fail.
fn for_seeds(n: u32, run: fn(&mut History)) {
    let fails = |seed: &u64| std::panic::catch_unwind(|| run(&mut History::new(*seed))).is_err();
    let failed: Vec<u64> = mesos_testkit::seeds(1, n).filter(fails).collect();
    assert!(failed.is_empty(), "repeat with SEED set to one of {failed:?}");
}

/// Returns a `JobSpec` with `cpus` on each of `nodes`.
fn spec(nodes: u64, cpus: u64, time_limit_secs: u64) -> Value {
    json!({"request": {"nodes": nodes, "tasks_per_node": cpus}, "time_limit_secs": time_limit_secs})
}

fn array(n_tasks: u32) -> Value {
    json!(Array { indices: (1..=n_tasks).into(), ..Array::default() })
}

impl History {
    fn new(seed: u64) -> History {
        History::in_world(SimulatedCluster::with_queue(seed))
    }

    fn in_world(world: SimulatedCluster) -> History {
        let mut history = History { world, n_submissions: 0 };
        history.world.sim.log_nothing();
        history.world.sim.network().move_values();
        history.wait_until("all agents register", |it| (0..N_AGENTS).all(|n| it.world.is_registered(n)));
        history
    }

    /// In seconds, like [`Run::period`].
    fn now(&self) -> f64 {
        self.world.sim.now().as_secs_f64()
    }

    fn pause(&mut self, longest_ms: u64) {
        let pause = Duration::from_millis(self.world.draw(1..longest_ms));
        self.world.run_for(pause);
    }

    fn wait_for<T>(&mut self, what: &str, mut poll: impl FnMut(&mut History) -> Option<T>) -> T {
        let deadline = self.now() + DUE_WITHIN_SECS;
        loop {
            if let Some(result) = poll(self) {
                return result;
            }
            assert!(self.now() < deadline, "timed out until {what}\n{}", self.dump());
            self.world.run_for(Duration::from_secs(1));
        }
    }

    fn wait_until(&mut self, what: &str, mut is_reached: impl FnMut(&mut History) -> bool) {
        self.wait_for(what, |it| is_reached(it).then_some(()));
    }

    fn dump(&mut self) -> String {
        let jobs = self.post::<Listing>("query", &json!({})).unwrap_or_default().jobs;
        let lines = jobs.iter().map(|it| format!("{}\n", json!([it.job.id, it.job.spec, it.rows])));
        format!("{}running tasks: {:?}", lines.collect::<String>(), self.running_tasks())
    }

    /// Returns `None` if the client would have to repeat the request.
    fn post<T: DeserializeOwned>(&mut self, route: &str, body: &Value) -> Option<T> {
        let path = format!("{QUEUE_PATH}/{route}");
        let (status, text) = self.world.ask(Method::POST, &path, &body.to_string(), REQUEST_TIMEOUT)?;
        assert!(!status.is_client_error(), "{body}: {status} {text}");
        status.is_success().then(|| serde_json::from_str(&text).unwrap())
    }

    fn submission(&mut self, user: &str, spec: &Value, run_secs: u64) -> Value {
        self.n_submissions += 1;
        let program = json!({"command": {"argv": ["sleep", run_secs.to_string()]}});
        json!({"key": self.n_submissions.to_string(), "user": user, "spec": spec, "program": program})
    }

    fn submit(&mut self, user: &str, spec: &Value, run_secs: u64) -> JobId {
        let submission = self.submission(user, spec, run_secs);
        self.wait_for("a job is accepted", |it| it.post::<Submitted>("submit", &submission)).id
    }

    /// Lists these jobs, or all jobs, including those that have ended.
    fn list(&mut self, ids: &[JobId]) -> Listing {
        self.wait_for("the queue responds", |it| it.try_list(ids))
    }

    fn try_list(&mut self, ids: &[JobId]) -> Option<Listing> {
        let mut query = Query { ended_since: Some(Default::default()), ..Default::default() };
        query.filter.jobs = ids.iter().map(|id| (*id).into()).collect();
        let listing: Listing = self.post("query", &json!(query))?;
        assert!(listing.unknown.is_empty(), "acknowledged jobs are lost: {:?}", listing.unknown);
        Some(listing)
    }

    fn row(&mut self, id: JobId) -> JobRow {
        self.list(&[id]).jobs.remove(0).rows.remove(0)
    }

    fn deploy_service(&mut self, instances: u64) {
        let app = json!({"id": "web", "cmd": SERVES, "cpus": 1, "mem": 64, "instances": instances});
        change(&mut self.world, &Method::POST, "/services/v2/apps", &app);
    }

    fn running_tasks(&self) -> Vec<String> {
        let computers = self.world.computers();
        computers
            .iter()
            .flat_map(|it| it.tasks.lock().running().map(ToString::to_string).collect::<Vec<_>>())
            .collect()
    }

    /// In the order of their starts.
    fn runs(&self) -> Vec<Run> {
        let mut runs: Vec<Run> =
            self.world.computers().iter().flat_map(|it| it.tasks.lock().runs.clone()).collect();
        runs.sort_by(|a, b| a.period.start.total_cmp(&b.period.start));
        runs
    }

    fn runs_of(&self, id: JobId) -> Vec<Run> {
        self.runs().into_iter().filter(|it| it.job == id).collect()
    }

    fn start_of(&self, id: JobId) -> Option<f64> {
        self.runs_of(id).first().map(|it| it.period.start)
    }

    /// Waits until all jobs have ended and all workers have exited.
    fn drain(&mut self) {
        self.wait_until("all jobs end", |it| {
            !it.running_tasks().iter().any(|id| mesos_batch::queue::is_worker(id))
                && it.post::<Listing>("query", &json!({})).is_some_and(|it| it.jobs.is_empty())
        });
    }

    /// Checks what must hold in every history, and returns all jobs.
    fn check(&mut self) -> Vec<JobView> {
        let (jobs, runs) = (self.list(&[]).jobs, self.runs());
        assert_eq!(jobs.len(), self.n_submissions, "each submission is one job");
        let ready_at =
            self.world.computers().iter().flat_map(|it| it.tasks.lock().ready_at.clone()).collect();
        for view in &jobs {
            let runs: Vec<&Run> = runs.iter().filter(|it| it.job == view.job.id).collect();
            check_all_or_none(view, &runs, &ready_at);
            if view.job.spec.at_most_once {
                check_never_twice_at_once(&runs);
            }
            for row in view.rows.iter().filter(|it| it.state == State::Completed) {
                assert!(
                    runs.iter().any(|it| it.index == row.index && it.has_completed),
                    "never completed: {row:?}"
                );
            }
        }
        jobs
    }
}

/// No process starts before the job has a worker on each of its nodes.
fn check_all_or_none(view: &JobView, runs: &[&Run], ready_at: &BTreeMap<String, f64>) {
    for run in runs {
        let ready = run.gang.iter().filter(|id| ready_at.get(*id).is_some_and(|at| *at <= run.period.start));
        assert_eq!(Some(ready.count() as u32), view.job.spec.request.nodes, "a partial gang: {run:?}");
    }
}

/// Once a gang has started a task, no node of an earlier gang runs it.
fn check_never_twice_at_once(runs: &[&Run]) {
    for (n, later) in runs.iter().enumerate() {
        for earlier in runs[..n].iter().filter(|it| it.index == later.index && it.gang != later.gang) {
            assert!(earlier.period.end <= later.period.start, "twice at once: {earlier:?} and {later:?}");
        }
    }
}
