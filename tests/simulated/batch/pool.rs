//! Preemptible jobs, other jobs and services on the same agents and GPUs. Each agent checks for itself that its memory and its GPUs
//! are never given out twice.

use super::*;

const N_EVENTS: usize = 50;
/// How long a preemption may take. A simulated process stops as soon as it is told to.
const PREEMPTION_SECS: f64 = 5.0;

impl History {
    fn with_gpus(seed: u64) -> History {
        History::in_world(SimulatedCluster::with_queue(seed).with_gpus())
    }

    /// Returns a job of any size that fits on the agents.
    fn random_spec(&mut self, is_preemptible: bool) -> Value {
        let mut spec = spec(self.world.draw(1..3), self.world.draw(1..3), 200);
        spec["preemptible"] = json!(is_preemptible);
        spec["role"] = json!(format!("team{}", self.world.draw(0..2)));
        spec["request"]["memory"] = json!({"per_node": 100 * self.world.draw(1..8)});
        spec["request"]["gpus"] = match self.world.draw(0..4) {
            0 => Value::Null,
            1 => json!({"per_node": 1}),
            _ => json!({"share": self.world.draw(1..8) as f64 / 10.0}),
        };
        spec
    }

    fn scale_service(&mut self, instances: u64) {
        let app = json!({"id": "/model", "cmd": SERVES, "cpus": 0.5, "mem": 200, "gpus": 1, "instances": instances});
        change(&mut self.world, &Method::PUT, "/services/v2/apps/model?force=true", &app);
    }

    fn n_instances(&self, service: &str) -> usize {
        self.running_tasks().iter().filter(|id| id.starts_with(service)).count()
    }
}

/// Submits jobs and scales a service, with `fault` in between. Returns all jobs once they have ended.
fn run_events(history: &mut History, fault: fn(&mut History)) -> Vec<JobView> {
    for _ in 0..N_EVENTS {
        match history.world.draw(0..10) {
            0..4 => {
                let (spec, run_secs) = (history.random_spec(true), history.world.draw(5..40));
                history.submit("sweeper", &spec, run_secs);
            }
            4..7 => {
                let (spec, run_secs) = (history.random_spec(false), history.world.draw(1..10));
                history.submit("owner", &spec, run_secs);
            }
            7 => {
                let instances = history.world.draw(0..4);
                history.scale_service(instances);
            }
            _ => fault(history),
        }
        let longest_ms = [20, 500, 4_000][history.world.draw(0..3) as usize];
        history.pause(longest_ms);
    }
    history.scale_service(0);
    history.drain();
    history.check()
}

fn for_gpu_seeds(n: u32, run: fn(&mut History)) {
    let fails = |seed: &u64| std::panic::catch_unwind(|| run(&mut History::with_gpus(*seed))).is_err();
    let failed: Vec<u64> = mesos_testkit::seeds(1, n).filter(fails).collect();
    assert!(failed.is_empty(), "repeat with SEED set to one of {failed:?}");
}

#[test]
fn only_preemptible_jobs_lose_work_and_none_is_lost_also_across_restarts_and_failovers() {
    for_gpu_seeds(6, |history| {
        let jobs = run_events(history, |history| match history.world.draw(0..N_AGENTS as u64 + 2) as usize {
            agent @ 0..N_AGENTS => history.world.restart_agent(agent),
            _ => history.world.replace_leader(),
        });
        let mut n_repeated = 0;
        for JobView { job, rows, .. } in jobs {
            assert_eq!(rows[0].state, State::Completed, "job {}: {:?}", job.id, rows[0]);
            let n_extra_runs = history.runs_of(job.id).len() - job.spec.request.nodes.unwrap() as usize;
            assert!(job.spec.preemptible || n_extra_runs == 0, "job {} has lost work: {:?}", job.id, rows[0]);
            n_repeated += usize::from(n_extra_runs > 0);
        }
        assert!(n_repeated > 0, "nothing was preempted");
    });
}

#[test]
fn a_service_takes_the_gpu_of_the_job_that_has_run_the_shortest() {
    let mut history = History::with_gpus(0);
    let mut spec = spec(1, 1, 1000);
    (spec["preemptible"], spec["request"]["gpus"]) = (json!(true), json!({"per_node": 1}));
    let mut jobs = Vec::new();
    for _ in 0..2 * N_AGENTS {
        let id = history.submit("sweeper", &spec, 900);
        history.wait_for("a job starts", |history| history.start_of(id));
        history.world.run_for(Duration::from_secs(5));
        jobs.push(id);
    }
    let deadline = history.now() + PREEMPTION_SECS;
    history.scale_service(1);
    history.wait_until("the service starts", |history| history.n_instances("model") == 1);
    assert!(history.now() < deadline, "{:.1} s late", history.now() - deadline);

    let youngest = jobs.pop().unwrap();
    assert!(jobs.iter().all(|id| history.row(*id).state == State::Running));
    let JobRow { state: State::Pending, previous: Some(previous), .. } = history.row(youngest) else {
        panic!("{}", history.dump());
    };
    assert_eq!(
        (previous.state, previous.message.as_str()),
        (State::Preempted, "preempted for the service /model")
    );
}

#[test]
fn a_replacement_takes_the_cpus_of_jobs_and_growth_waits() {
    for_seeds(1, |history| {
        history.deploy_service(1);
        history.wait_until("the service starts", |history| history.n_instances("web") == 1);
        let mut filler = spec(1, 1, 2000);
        filler["array"] = array(40);
        let jobs = history.submit("owner", &filler, 1900);
        history.wait_until("jobs hold all other CPUs", |history| history.runs().len() == 4 * N_AGENTS - 1);

        let has_service = |computer: &crate::containers::Computer| {
            computer.tasks.lock().running().any(|id| id.as_str().starts_with("web"))
        };
        let lost = history.world.computers().iter().position(has_service).unwrap();
        let agent_id = history.world.agent_id(lost).unwrap();
        let drain = json!({"type": "DRAIN_AGENT", "drain_agent": {"agent_id": {"value": agent_id.as_str()}}});
        let deadline = history.now() + 3.0;
        change(&mut history.world, &Method::POST, "/api/v1", &drain);
        history.wait_until("the service moves", |history| {
            history
                .world
                .computers()
                .iter()
                .enumerate()
                .any(|(n, computer)| n != lost && has_service(computer))
        });
        assert!(history.now() < deadline, "{:.1} s late", history.now() - deadline);

        history.wait_until("the old instance stops", |history| history.n_instances("web") == 1);
        change(
            &mut history.world,
            &Method::PUT,
            "/services/v2/apps/web?force=true",
            &json!({"instances": 2}),
        );
        history.world.run_for(Duration::from_secs(20));
        assert_eq!(history.n_instances("web"), 1);
        let elsewhere = Vec::from_iter(
            history.runs_of(jobs).into_iter().filter(|run| run.host != format!("host-{lost}")),
        );
        assert_eq!(elsewhere.len(), 4 * (N_AGENTS - 1));
        assert!(elsewhere.iter().all(|run| run.period.end > history.now() - 1.0), "a job was stopped");
    });
}
