//! The planner on a [`Model`] of the master.

use mesos_api::resources::Resources;
use mesos_batch_api::Reason;
use mesos_capacity::{AgentCapacity, Amounts, Availability};
use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use serde_json::{Value, json};

use super::model::Model;
use super::*;

const SMALL: &str = "cpus:2;mem:1024";
const NONE: [JobId; 0] = [];

/// A job's slot has the job's ID.
#[derive(Default)]
struct Fixture {
    planner: Planner,
    model: Model,
    jobs: Vec<Job>,
    running: BTreeMap<JobId, Vec<NodeShare>>,
    now: Timestamp,
}

fn cpus(n: f64) -> Amounts {
    [("cpus".to_owned(), n)].into()
}

/// `spec` has the fields of the request, of the spec and of the owner side by side.
fn job(id: JobId, spec: &Value) -> Job {
    let mut job: Job = serde_json::from_value(json!({"id": id, "spec": spec, "owner": spec})).unwrap();
    job.spec.request = serde_json::from_value(spec.clone()).unwrap();
    job
}

impl Fixture {
    fn new(agents: &[&str]) -> Fixture {
        let mut it = Fixture::default();
        for (n, total) in (1..).zip(agents) {
            it.model.add_agent(&format!("n{n}"), &Resources::parse(total, "*").unwrap().scalar_quantities());
        }
        it.run();
        it
    }

    fn agent(&mut self, name: &str) -> &mut AgentCapacity {
        self.model.capacity.agents.get_mut(name).unwrap()
    }

    fn add(&mut self, spec: Value) -> &mut Self {
        let job = Job { submitted_at: self.now, ..job(self.jobs.len() as JobId + 1, &spec) };
        self.planner.set_demand(&job, 1);
        self.jobs.push(job);
        self
    }

    fn at(&mut self, secs: u64) -> &mut Self {
        self.now = Timestamp(secs * 1000);
        self
    }

    fn end(&mut self, id: JobId) -> &mut Self {
        self.running.remove(&id).unwrap();
        self.planner.ended(id, self.now);
        self
    }

    /// Offers the cluster to each role in turn until nothing more starts, and returns the jobs that have started.
    fn run(&mut self) -> Vec<JobId> {
        self.planner.set_capacity(self.model.capacity.clone(), self.now);
        let mut started = Vec::new();
        for role in self.planner.wanted_roles().into_iter().map(str::to_owned).collect::<Vec<_>>() {
            self.model.offer(&mut self.planner, &role, self.now);
            for Placement { job, nodes, .. } in self.planner.plan(self.now) {
                self.planner.started(job, &self.jobs[job as usize - 1], &nodes, self.now);
                self.running.insert(job, nodes);
                started.push(job);
            }
        }
        if !started.is_empty() {
            started.extend(self.run());
        }
        started
    }

    fn why(&self, id: JobId) -> (Reason, u64, Option<u64>) {
        let why = self.planner.explain(id, self.now).unwrap();
        (why.reason, why.position.unwrap(), why.expected_start.map(|it| it.0 / 1000))
    }

    fn claimed(&self) -> Vec<String> {
        self.planner.capacity_request().claim.into_keys().collect()
    }
}

const MIXED: [&str; 3] = ["cpus:4;mem:1024;gpus:2", SMALL, "cpus:4;mem:4096"];

#[test]
fn requests_are_divided_among_nodes() {
    for (request, expected) in [
        (json!({}), "n2 1 1 128 0"),
        (json!({"tasks": 3}), "n3 3 3 384 0"),
        (json!({"tasks": 9}), "n1 4 4 512 0, n2 2 2 256 0, n3 3 3 384 0"),
        (json!({"tasks": 6}), "n1 4 4 512 0, n3 2 2 256 0"),
        (json!({"tasks": 6, "tasks_per_node": 4}), "n1 3 3 384 0, n3 3 3 384 0"),
        (json!({"nodes": 2, "tasks": 3}), "n2 2 2 256 0, n3 1 1 128 0"),
        (json!({"nodes": 1, "nodes_max": 9, "tasks_per_node": 3}), "n1 3 3 384 0, n3 3 3 384 0"),
        (json!({"tasks": 2, "gpus": {"per_task": 1}}), "n1 2 2 256 2"),
        (json!({"gpus": {"total": 2}, "cpus_per_task": 0.1}), "n1 1 0.1 32 2"),
        (json!({"is_exclusive": true, "required_nodes": ["n3"]}), "n3 1 4 4096 0"),
        (json!({"excluded_nodes": ["n2"], "memory": {"per_node": 0}}), "n3 1 1 4096 0"),
        (json!({"constraints": [["hostname", "LIKE", ".1"]]}), "n1 1 1 128 0"),
    ] {
        let mut it = Fixture::new(&MIXED);
        set_policy(&mut it, json!({"set_cpus_per_gpu": 0}));
        assert_eq!(it.add(request.clone()).run(), [1], "{request}");
        let text =
            |it: &NodeShare| format!("{} {} {} {} {}", it.host, it.tasks, it.cpus, it.mem_mib, it.gpus);
        assert_eq!(it.running[&1].iter().map(text).collect::<Vec<_>>().join(", "), expected, "{request}");
    }
}

#[test]
fn a_refusal_names_the_largest_request_that_fits() {
    let planner = Fixture::new(&MIXED).planner;
    for (request, expected) in [
        (json!({"cpus_per_task": 5}), "5 CPUs on one node, but the largest that would fit is 4"),
        (json!({"gpus": {"per_node": 1}, "memory": {"per_node": 2000}}), "would fit is 1024"),
        (json!({"memory": {"per_cpu": u64::MAX}, "tasks": u32::MAX}), "would fit is 4096"),
        (json!({"nodes": 4}), "4 nodes, but the largest number that would fit is 3"),
        (json!({"nodes": 2, "tasks": 9}), "9 tasks, but the largest number that would fit is 8"),
        (json!({"gpus": {"total": 3}}), "3 GPUs, but the largest number that would fit is 2"),
        (json!({"nodes": 1, "tasks": 3, "tasks_per_node": 2}), "at least 2 nodes"),
        (json!({"required_nodes": ["x"]}), "hostname `x`"),
        (json!({"features": [["ssd"]]}), "has the requested features"),
        (json!({"cpus_per_task": -1}), "not a valid amount"),
    ] {
        let error = planner.check(&job(1, &request).spec).unwrap_err().to_string();
        assert!(error.contains(expected), "{request}: {error}");
    }
    assert_eq!(Planner::default().check(&job(1, &json!({"nodes": 99})).spec), Ok(()));
}

#[test]
fn only_jobs_that_end_in_time_backfill() {
    let mut it = Fixture::new(&[SMALL; 2]);
    it.add(json!({"time_limit_secs": 100})).add(json!({"tasks": 4, "time_limit_secs": 50}));
    it.add(json!({"time_limit_secs": 101})).add(json!({})).add(json!({"time_limit_secs": 100}));
    assert_eq!(it.run(), [1, 5]);
    assert_eq!([it.why(2), it.why(3)], [(Reason::Resources, 1, Some(100)), (Reason::Priority, 2, Some(150))]);
    assert_eq!(it.claimed(), ["n1", "n2"]);
    assert!(!it.planner.may_continue(5, Timestamp(1000)));
    assert_eq!(it.at(20).end(1).end(5).run(), [2]);
}

#[test]
fn a_job_stays_first_once_resources_are_idle_for_it() {
    let mut it = Fixture::new(&[SMALL]);
    assert_eq!(it.add(json!({})).add(json!({})).add(json!({"tasks": 2})).run(), [1, 2]);
    assert_eq!(it.at(100).end(1).run(), NONE);
    assert_eq!(it.add(json!({"user": "new"})).run(), NONE);
    assert_eq!([it.why(3), it.why(4)], [(Reason::Resources, 1, None), (Reason::Priority, 2, None)]);
    assert_eq!(it.end(2).run(), [3]);
}

#[test]
fn usage_orders_users_survives_a_failover_and_decays() {
    let (mut it, alice) = (Fixture::new(&[SMALL]), json!({"user": "alice", "tasks": 2}));
    it.at(1).add(alice.clone()).run();
    it.at(101).end(1);
    let mut stored = it.planner.take_dirty().into_iter().map(|(key, value)| (key, value.unwrap())).collect();
    it.planner = Planner::load(&mut stored).unwrap();
    assert_eq!(it.add(alice).add(json!({"user": "bob"})).run(), [3]);
    assert_eq!(it.planner.usage(it.now.after_secs(7 * 86_400))[0].cpu_secs.round(), 100.0);
}

#[test]
fn a_job_behind_a_higher_priority_is_told_so() {
    let mut it = Fixture::new(&[SMALL]);
    it.model.capacity.roles.entry("a".into()).or_default().priority = 5;
    for role in ["a", "a", "a", "b"] {
        it.add(json!({"role": role, "tasks": 2}));
    }
    assert_eq!(it.run(), [1]);
    let messages = [3, 4].map(|id| it.planner.explain(id, it.now).unwrap().message);
    assert_eq!(messages, ["", "role b has priority 0, and jobs of a role with priority 5 go first"]);
}

#[test]
fn roles_share_by_weight_within_their_limits() {
    let mut it = Fixture::new(&["cpus:10;mem:9999"]);
    it.model.capacity.roles.entry("b".into()).or_default().weight = Some(2.0);
    it.model.capacity.roles.entry("c".into()).or_default().limits = cpus(1.0);
    for role in ["a", "b", "c/x"] {
        (0..10).for_each(|_| _ = it.add(json!({"role": role})));
    }
    it.run();
    assert_eq!([1..11, 11..21, 21..31].map(|ids| it.running.range(ids).count()), [3, 6, 1]);
    it.add(json!({"role": "c", "tasks": 2})).run();
    assert_eq!(it.why(31).0, Reason::Quota);
}

#[test]
fn nothing_is_kept_idle_for_a_job_that_cannot_fit_beside_services() {
    let mut it = Fixture::new(&[SMALL]);
    it.agent("n1").services = cpus(1.0);
    assert_eq!(it.add(json!({"tasks": 2})).add(json!({})).run(), [2]);
    assert!(it.claimed().is_empty());
}

#[test]
fn a_service_has_time_to_restart_in_place() {
    let mut it = Fixture::new(&[SMALL]);
    it.agent("n1").services = cpus(2.0);
    it.add(json!({})).run();
    it.agent("n1").services.clear();
    assert_eq!((it.at(9).run(), it.claimed()), (vec![], vec![]));
    assert_eq!(it.at(10).run(), [1]);
}

#[test]
fn nothing_is_claimed_while_services_have_to_move() {
    let mut it = Fixture::new(&[SMALL; 3]);
    it.agent("n3").services = cpus(2.0);
    it.add(json!({})).add(json!({"tasks": 4})).run();
    it.model.capacity.agents.remove("n3");
    for (secs, n_claimed) in [(1, 0), (360, 0), (361, 2)] {
        it.at(secs).run();
        assert_eq!(it.claimed().len(), n_claimed);
    }
}

#[test]
fn a_claim_gives_up_on_tasks_that_never_terminate() {
    let mut it = Fixture::new(&[SMALL]);
    it.agent("n1").others = cpus(1.0);
    assert_eq!(it.add(json!({"tasks": 2})).add(json!({})).run(), NONE);
    assert_eq!((it.at(1).run(), it.claimed()), (vec![], vec!["n1".to_owned()]));
    assert_eq!((it.at(301).run(), it.claimed()), (vec![2], vec![]));
}

#[test]
fn other_frameworks_get_a_turn_between_claims() {
    let mut it = Fixture::new(&[SMALL]);
    (0..4).for_each(|_| _ = it.add(json!({"tasks": 2})));
    it.run();
    it.agent("n1").is_contested = true;
    assert_eq!((it.at(10).end(1).run(), it.claimed()), (vec![2], vec![]));
    it.agent("n1").is_contested = false;
    it.at(20).end(2).run();
    it.at(22).run();
    assert_eq!(it.claimed(), ["n1"]);
}

#[test]
fn jobs_avoid_maintenance_and_inactive_nodes() {
    let mut it = Fixture::new(&[SMALL; 2]);
    it.agent("n1").maintenance = Some(Timestamp(60_000)..Timestamp(90_000));
    it.agent("n2").availability = Availability::Down;
    it.add(json!({"nodes": 2})).add(json!({"time_limit_secs": 61})).add(json!({"time_limit_secs": 60}));
    assert_eq!(it.run(), [3]);
    assert_eq!((it.why(1).0, it.why(2).2), (Reason::ReqNodeNotAvail, Some(90)));
}

#[test]
fn a_gang_releases_its_offers_if_a_node_is_never_offered() {
    let mut it = Fixture::new(&[SMALL; 2]);
    it.add(json!({"nodes": 2})).agent("n2").availability = Availability::Down;
    it.model.offer(&mut it.planner, "*", it.now);
    for (secs, n_declines) in [(0, 0), (14, 0), (15, 1)] {
        assert!(it.planner.plan(Timestamp(secs * 1000)).is_empty());
        assert_eq!(
            (it.planner.take_declines().len(), it.planner.take_revive()),
            (n_declines, n_declines == 0)
        );
    }
}

/// With one user, no job overtakes the first waiting job, so that job starts no later than it was told.
#[test]
fn random_jobs_all_run_and_the_first_is_never_delayed() {
    for seed in 0..15 {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut below = |n: u64| rng.random_range(0..n);
        let (mut it, n_users) = (Fixture::new(&["cpus:4;mem:1024;gpus:2"; 3]), 1 + seed % 3);
        let (mut ends, mut promises) = (BTreeSet::new(), BTreeMap::new());
        while it.jobs.len() < 30 || !ends.is_empty() {
            if it.jobs.len() < 30 && below(3) > 0 {
                it.add(json!({
                    "nodes": 1 + below(3), "tasks_per_node": 1 + below(4), "gpus": {"per_node": below(3)},
                    "time_limit_secs": 1 + below(99), "user": below(n_users).to_string(), "role": format!("r{}", below(n_users)),
                }));
            } else if let Some(&(secs, _)) = ends.first() {
                let later = ends.split_off(&(secs + 1, 0));
                std::mem::replace(&mut ends, later).into_iter().for_each(|(_, id)| _ = it.at(secs).end(id));
            }
            for id in it.run() {
                let spec = &it.jobs[id as usize - 1].spec;
                assert_eq!(Some(it.running[&id].len() as u32), spec.request.nodes, "seed {seed}");
                assert!(promises.get(&id).is_none_or(|at| it.now <= *at), "seed {seed}: job {id} is late");
                ends.insert((it.now.0 / 1000 + 1 + below(spec.time_limit_secs.unwrap()), id));
            }
            let first = it.planner.outlook.bookings.first().filter(|_| !it.planner.demands.is_empty());
            if let Some(first) = first.filter(|_| n_users == 1 || it.planner.pinned.is_some()) {
                promises.entry(first.ticket.job).or_insert(first.start);
            }
            let mut gpus = BTreeSet::new();
            let mut cpus = BTreeSet::new();
            for node in it.running.values().flatten() {
                assert!(
                    node.cpu_ids.iter().all(|id| *id < 4 && cpus.insert((&node.host, id))),
                    "seed {seed}"
                );
                assert_eq!(node.cpu_ids.len() as f64, node.cpus, "seed {seed}");
                assert!(
                    node.gpu_ids.iter().all(|id| *id < 2 && gpus.insert((&node.host, id))),
                    "seed {seed}"
                );
            }
        }
        assert!(it.planner.demands.is_empty(), "seed {seed}: jobs wait in an empty cluster");
    }
}

#[test]
fn a_contested_claim_yields_unless_the_job_starts_within_a_day() {
    for (limit, n_claimed) in [(json!(null), 0), (json!(999_999), 0), (json!(86_400), 1)] {
        let mut it = Fixture::new(&[SMALL]);
        it.add(json!({"time_limit_secs": limit})).add(json!({"tasks": 2})).run();
        it.agent("n1").is_contested = true;
        for (secs, n_claimed) in [(1000, 1), (1299, 1), (1300, n_claimed), (2000, n_claimed)] {
            it.at(secs).run();
            assert_eq!(it.claimed().len(), n_claimed, "limit {limit}, at {secs}");
        }
        it.agent("n1").others = cpus(1.0);
        assert_eq!((it.end(1).run(), it.claimed().len()), (vec![], 1));
    }
}

#[test]
fn a_contested_claim_waits_for_its_agents_to_reregister() {
    let mut it = Fixture::new(&[SMALL; 2]);
    it.add(json!({})).add(json!({"tasks": 4})).run();
    it.agent("n1").is_contested = true;
    it.agent("n2").availability = Availability::Down;
    for (secs, n_claimed) in [(1, 2), (2, 2), (31, 2), (32, 0)] {
        it.at(secs).run();
        assert_eq!(it.claimed().len(), n_claimed, "at {secs}");
    }
}

#[test]
fn a_heavy_user_gets_one_job_a_day_past_an_endless_series_of_new_users() {
    let mut it = Fixture::new(&[SMALL]);
    // The second job never fits, and must not use up the promotion.
    for tasks in [2, 3, 2, 2] {
        it.add(json!({"user": "heavy", "tasks": tasks}));
    }
    let (mut running, mut starts) = (it.run()[0], Vec::new());
    for hour in 1..=60 {
        it.at(hour * 3600).add(json!({"user": hour.to_string(), "tasks": 2})).run();
        assert!(hour != 24 || it.why(3).1 == 1);
        running = it.end(running).run()[0];
        starts.extend((running <= 4).then_some((running, hour)));
    }
    assert_eq!(starts, [(3, 24), (4, 48)]);
}

#[test]
fn a_job_beyond_its_quota_shrinks_or_gets_a_warning() {
    let mut it = Fixture::new(&[SMALL; 3]);
    it.model.capacity.roles.entry("other".into()).or_default().guarantees = cpus(4.0);
    it.add(json!({"role": "a", "nodes": 3})).add(json!({"role": "a", "nodes": 1, "nodes_max": 3}));
    assert_eq!((it.run(), it.running[&2].len()), (vec![2], 2));
    let [rigid, flexible] = [0, 1].map(|n| it.planner.quota_warning(&it.jobs[n].spec));
    assert!(rigid.unwrap().contains("the guarantees of other roles") && flexible.is_none());
}

fn set_policy(it: &mut Fixture, change: Value) {
    let policy = it.planner.policy().clone().changed(serde_json::from_value(change).unwrap()).unwrap();
    it.planner.set_policy(policy);
}

#[test]
fn a_gang_runs_within_one_of_its_partitions() {
    let mut it = Fixture::new(&[SMALL; 3]);
    set_policy(&mut it, json!({"set_partition": {"name": "a", "nodes": ["n1"]}}));
    set_policy(&mut it, json!({"set_partition": {"name": "b", "nodes": ["n2", "n3"]}}));
    let request = |nodes| json!({"partitions": ["a", "b"], "nodes": nodes});
    assert!(it.planner.check(&job(1, &request(3)).spec).is_err());
    assert_eq!(it.add(request(2)).add(request(1)).run(), [1, 2]);
    let places =
        |id| Vec::from_iter(it.running[&id].iter().map(|it| format!("{} {}", it.host, it.partition)));
    assert_eq!([places(1), places(2)], [vec!["n2 b", "n3 b"], vec!["n1 a"]]);
}

#[test]
fn a_user_stays_within_the_limit_and_delays_nobody() {
    let mut it = Fixture::new(&["cpus:8;mem:4096;gpus:6"]);
    set_policy(&mut it, json!({"set_user_limit": ["*", {"gpus": 2}]}));
    let of = |user: &str, gpus: u32| json!({"user": user, "gpus": {"total": gpus}});
    assert!(it.planner.check_user_limit(&job(1, &of("a", 3)).spec, "a").is_err());
    assert_eq!(it.add(of("a", 1)).add(of("a", 2)).add(of("b", 2)).run(), [1, 3]);
    assert_eq!(it.why(2).0, Reason::Quota);
    assert_eq!(it.end(1).run(), [2]);
    assert!(it.planner.may_continue(2, it.now));
    set_policy(&mut it, json!({"set_user_limit": ["a", {"gpus": 1}]}));
    assert!(!it.planner.may_continue(2, it.now));
}

#[test]
fn jobs_without_gpus_leave_a_cpu_for_each_gpu_if_they_can() {
    let mut it = Fixture::new(&["cpus:4;mem:4096;gpus:2"]);
    let small = || json!({"user": "a", "time_limit_secs": 60});
    assert_eq!(it.add(small()).add(small()).add(small()).run(), [1, 2]);
    assert_eq!(it.add(json!({"user": "b", "gpus": {"total": 2}, "time_limit_secs": 60})).run(), [4]);
    assert_eq!(Fixture::new(&["cpus:4;mem:4096;gpus:2"]).add(json!({"cpus_per_task": 4})).run(), [1]);
}

#[test]
fn a_negative_nice_value_goes_before_fair_share() {
    let mut it = Fixture::new(&[SMALL]);
    let of = |user: &str, nice: i32| json!({"user": user, "nice": nice, "cpus_per_task": 2});
    assert_eq!(it.add(of("heavy", 0)).run(), [1]);
    assert_eq!(it.at(1000).end(1).add(of("light", 0)).add(of("heavy", -1)).run(), [3]);
}

#[test]
fn usage_is_accounted_by_day_for_over_a_year_and_survives_a_failover() {
    const DAY: u64 = 86_400;
    let mut it = Fixture::new(&["cpus:4;mem:4096;gpus:2"]);
    assert_eq!(it.at(DAY / 2).add(json!({"cpus_per_task": 2, "gpus": {"total": 1}})).run(), [1]);
    (1..=600).for_each(|day| drop(it.planner.plan(Timestamp(day * DAY * 1000))));
    let hours = |planner: &Planner, days, secs: u64| {
        Vec::from_iter(
            planner.accounting(&days, Timestamp(secs * 1000)).iter().map(|it| (it.cpu_hours, it.gpu_hours)),
        )
    };
    assert_eq!(hours(&it.planner, 599..=600, 600 * DAY + DAY / 2), [(72.0, 36.0)]);
    let mut entries =
        it.planner.take_dirty().into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
    let loaded = Planner::load(&mut entries).unwrap();
    assert_eq!(hours(&loaded, 200..=299, 0), [(4800.0, 2400.0)]);
    assert_eq!(hours(&loaded, 0..=50, 0), []);
}
