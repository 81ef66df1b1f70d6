//! Which job starts when, while services and another framework compete for the agents.

use super::*;

/// What offers, launches and the drift of the leader's clock may add to an expected start.
const START_SLACK_SECS: f64 = 4.0;
const FAILOVER_SECS: f64 = 6.0;
/// The longest task of the other framework.
const FOREIGN_TASK_SECS: f64 = 15.0;

impl History {
    /// Submits a job for a part of one node. It uses up to all of its time limit.
    fn submit_small(&mut self, limit_secs: std::ops::Range<u64>) -> JobId {
        let limit = self.world.draw(limit_secs);
        let (spec, run_secs) = (spec(1, self.world.draw(1..3), limit), limit - self.world.draw(1..3));
        self.submit("small", &spec, run_secs)
    }

    /// Submits small jobs until the gang starts, which it must by `deadline`.
    fn compete_with(&mut self, gang: JobId, deadline: f64) {
        while self.start_of(gang).is_none() {
            assert!(self.now() < deadline, "job {gang} is delayed\n{}", self.dump());
            self.submit_small(3..30);
            self.pause(3_000);
        }
    }

    fn operate(&mut self, kind: &str, body: &Value) {
        change(&mut self.world, &Method::POST, "/api/v1", &json!({"type": kind, kind.to_lowercase(): body}));
    }

    /// Returns how many CPUs a job has used on average from `since` until now.
    fn mean_cpus(&self, id: JobId, since: f64) -> f64 {
        let cpu_secs = |it: &Run| it.cpus * (it.period.end - it.period.start.max(since)).max(0.0);
        self.runs_of(id).iter().map(cpu_secs).sum::<f64>() / (self.now() - since)
    }

    fn peak_cpus(&self, id: JobId) -> f64 {
        let runs = self.runs_of(id);
        let at = |time| runs.iter().filter(|it| it.period.contains(&time)).map(|it| it.cpus).sum();
        runs.iter().map(|it| at(it.period.start)).fold(0.0, f64::max)
    }
}

#[test]
fn neither_backfill_nor_a_service_delays_the_first_job() {
    for_seeds(1, |it| {
        for _ in 0..it.world.draw(1..5) {
            let id = it.submit_small(20..30);
            it.wait_for("a job starts in an idle cluster", |it| it.start_of(id));
        }
        let gang = it.submit("gang", &spec(4, 4, 5), 2);
        let Listing { jobs, now, .. } = it.list(&[gang]);
        let JobRow { position: Some(1), expected_start: Some(expected), .. } = jobs[0].rows[0] else {
            panic!("no expected start: {jobs:?}");
        };
        let mut deadline = it.now() + expected.secs_since(now) as f64 + START_SLACK_SECS;
        let short = it.submit_small(3..8);
        // The queue sends its claim once per second.
        it.world.run_for(Duration::from_millis(1100));
        it.deploy_service(1);
        it.world.with_framework(|framework| framework.want = 4);
        it.world.run_for(Duration::from_secs(4));
        match it.world.sim.seed().0 % 3 {
            2 => {}
            fault => {
                if fault == 0 {
                    it.world.replace_leader()
                } else {
                    it.world.restart_agent(0)
                }
                deadline += FAILOVER_SECS;
            }
        }
        it.compete_with(gang, deadline);
        assert!(it.start_of(short).is_some_and(|at| Some(at) < it.start_of(gang)), "nothing was backfilled");
        it.wait_until("the service starts", |it| it.running_tasks().iter().any(|id| id.starts_with("web")));
        it.check();
    });
}

#[test]
fn gangs_neither_deadlock_nor_starve_beside_a_greedy_framework() {
    for_seeds(1, |it| {
        it.world.with_framework(|framework| framework.want = 99);
        it.pause(5_000);
        let has_quotas = it.world.draw(0..2) == 0;
        for role in ["a", "b", "c"] {
            // Any two of the gangs need a common node.
            let (nodes, cpus) = (it.world.draw(3..5), it.world.draw(3..5));
            if has_quotas {
                let quota = json!({"role": role, "limits": {"cpus": {"value": nodes * cpus}}});
                it.operate("UPDATE_QUOTA", &json!({"quota_configs": [quota]}));
            }
            let mut gang = spec(nodes, cpus, 5);
            gang["role"] = json!(role);
            it.submit(role, &gang, 2);
        }
        let deadline = it.now() + 3.0 * (FOREIGN_TASK_SECS + 5.0 + 2.0 * START_SLACK_SECS);
        it.drain();
        assert!(it.now() < deadline, "{:.0} s late: {:?}", it.now() - deadline, it.runs());
        assert!(it.check().iter().all(|view| view.rows[0].state == State::Completed));
    });
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn roles_share_by_weight_and_quota_and_their_users_equally() {
    for_seeds(1, |it| {
        let (weight, limit) = (it.world.draw(1..4) as f64, it.world.draw(1..3) as f64);
        it.operate("UPDATE_WEIGHTS", &json!({"weight_infos": [{"role": "a", "weight": weight}]}));
        it.operate(
            "UPDATE_QUOTA",
            &json!({"quota_configs": [{"role": "c", "limits": {"cpus": {"value": limit}}}]}),
        );
        let share = (16.0 - limit) / (weight + 1.0);
        let half = share * weight / 2.0;
        let mut users =
            [("alice", "a", half), ("bob", "a", half), ("carol", "b", share), ("dave", "c", limit)];
        // The first user takes the whole cluster.
        users.rotate_left(it.world.draw(0..4) as usize);
        let ids = users.map(|(user, role, _)| {
            let (mut spec, run_secs) = (spec(1, 1, 10), it.world.draw(6..10));
            (spec["role"], spec["array"]) = (json!(role), array(1000));
            it.pause(1_000);
            it.submit(user, &spec, run_secs)
        });
        if it.world.draw(0..2) == 0 {
            it.world.replace_leader();
        }
        it.world.run_for(Duration::from_secs(15));
        let since = it.now();
        it.world.run_for(Duration::from_secs(15));
        let used = ids.map(|id| it.mean_cpus(id, since));
        for (((user, role, due), id), cpus) in users.into_iter().zip(ids).zip(used) {
            // Tasks are indivisible, and CPUs are idle while workers are replaced.
            assert!(
                (cpus - due).abs() < (due / 3.0).min(1.5),
                "{user} has {cpus:.1} CPUs: {used:.1?} for {users:.1?}"
            );
            assert!(role != "c" || it.peak_cpus(id) <= limit, "{user} has exceeded the quota");
        }
        it.check();
    });
}
