//! Jobs under crashes, partitions, lost messages and failovers.

use mesos_batch_api::{Action, Control, Controlled, Filter};

use super::*;

const N_EVENTS: usize = 60;
/// The timeout for agents, and time for a failover.
const NODE_LOSS_NOTICED_SECS: f64 = 35.0;

/// What the users have asked for.
#[derive(Default)]
struct Clients {
    /// The submissions to repeat.
    unanswered: Vec<Value>,
    acknowledged: Vec<JobId>,
    cancelled: Vec<JobId>,
}

impl Clients {
    fn add_job(&mut self, it: &mut History) {
        // Two CPUs of each agent fit beside the service.
        let mut spec = spec(it.world.draw(1..5), it.world.draw(1..3), 60);
        let mut run_secs = it.world.draw(1..25);
        spec["role"] = json!(format!("role{}", it.world.draw(0..2)));
        spec["no_requeue"] = json!(it.world.draw(0..4) == 0);
        spec["at_most_once"] = json!(it.world.draw(0..4) > 0);
        if it.world.draw(0..4) == 0 {
            spec["array"] = array(6);
            spec["request"]["nodes"] = json!(it.world.draw(1..3));
            run_secs %= 3;
        }
        let user = format!("user{}", it.world.draw(0..3));
        self.unanswered.push(it.submission(&user, &spec, run_secs));
    }

    /// Returns whether all submissions are acknowledged.
    fn submit(&mut self, it: &mut History) -> bool {
        while let Some(submitted) =
            self.unanswered.last().and_then(|last| it.post::<Submitted>("submit", last))
        {
            self.unanswered.pop();
            self.acknowledged.push(submitted.id);
        }
        self.unanswered.is_empty()
    }

    fn control(&mut self, it: &mut History, action: Action) {
        let Some(&id) = self.acknowledged.iter().nth_back(it.world.draw(0..4) as usize) else { return };
        self.cancelled.extend((action == Action::Cancel).then_some(id));
        let filter = Filter { jobs: vec![id.into()], ..Filter::default() };
        it.post::<Controlled>("control", &json!(Control::new(filter, action)));
    }

    fn check_outcome(&self, view: &JobView, runs: &[Run]) {
        for row in &view.rows {
            let is_justified = match row.state {
                State::Completed => true,
                State::Cancelled => self.cancelled.contains(&view.job.id),
                // A task fails at the third crash of a worker.
                State::NodeFail => {
                    view.job.spec.no_requeue
                        || (row.restarts >= 2 && row.message == "the executor terminated")
                }
                _ => false,
            };
            assert!(is_justified, "job {} ended as {}", view.job.id, json!(row));
        }
        let is_repeated = |a: &Run| runs.iter().any(|b| a.index == b.index && a.gang != b.gang);
        assert!(!view.job.spec.no_requeue || !runs.iter().any(is_repeated), "requeued: {runs:?}");
    }
}

fn agent_of(run: &Run) -> usize {
    run.host.trim_start_matches("host-").parse().unwrap()
}

#[test]
fn an_acknowledged_job_is_never_lost_and_with_a_lease_never_runs_twice_at_once() {
    for_seeds(1, |it| {
        let mut clients = Clients::default();
        it.deploy_service(2);
        for _ in 0..N_EVENTS {
            let agent = it.world.draw(0..N_AGENTS as u64) as usize;
            match it.world.draw(0..20) {
                0..4 => clients.add_job(it),
                4 => clients.control(it, Action::Cancel),
                5 => clients.control(it, Action::Requeue),
                6 => it.world.isolate_agent(agent),
                7 => it.world.replace_leader(),
                8 => it.world.heal(),
                9 => _ = it.try_list(&clients.acknowledged),
                _ => it.world.inject_fault(),
            }
            clients.submit(it);
            // Some events hit while the messages of the previous event are in flight.
            let longest_ms = [20, 500, 6_000][it.world.draw(0..3) as usize];
            it.pause(longest_ms);
        }
        it.world.heal();
        it.wait_until("all jobs are accepted", |it| clients.submit(it));
        it.drain();
        it.list(&clients.acknowledged);
        it.check().iter().for_each(|view| clients.check_outcome(view, &it.runs_of(view.job.id)));
    });
}

#[test]
fn a_lost_node_fails_or_requeues_the_whole_gang() {
    for_seeds(2, |it| {
        let n_nodes = it.world.draw(2..4);
        let no_requeue = it.world.sim.seed().0 % 2 == 1;
        let mut gang = spec(n_nodes, 4, 1000);
        (gang["no_requeue"], gang["at_most_once"]) = (json!(no_requeue), json!(!no_requeue));
        let id = it.submit("alice", &gang, 999);
        it.wait_until("the gang starts", |it| it.runs().len() as u64 == n_nodes);
        let agent = agent_of(&it.runs()[it.world.draw(0..n_nodes) as usize]);
        if it.world.draw(0..3) == 0 {
            it.world.cut_power(agent)
        } else {
            it.world.isolate_agent(agent)
        }
        it.pause(10_000);
        if it.world.draw(0..2) == 0 {
            it.world.replace_leader();
        }
        let (state, n_attempts) = if no_requeue { (State::NodeFail, 1) } else { (State::Running, 2) };
        let deadline = it.now() + NODE_LOSS_NOTICED_SECS;
        it.wait_until("the gang fails or restarts", |it| {
            it.runs().len() as u64 == n_attempts * n_nodes && it.row(id).state == state
        });
        assert!(it.now() < deadline, "{:.0} s late", it.now() - deadline);
        it.world.heal();
        it.wait_until("the orphan is killed", |it| {
            it.running_tasks().len() as u64 == (n_attempts - 1) * n_nodes
        });
        it.check();
    });
}

#[test]
#[should_panic(expected = "twice at once")]
fn a_job_without_a_lease_overlaps_with_its_replacement() {
    let mut it = History::new(0);
    it.submit("alice", &spec(1, 1, 1000), 999);
    let agent = agent_of(&it.wait_for("the job starts", |it| it.runs().pop()));
    it.world.isolate_agent(agent);
    it.wait_until("the job restarts", |it| it.runs().len() == 2);
    it.world.run_for(Duration::from_secs(1));
    check_never_twice_at_once(&Vec::from_iter(&it.runs()));
}

#[test]
fn a_leased_job_that_ends_while_no_master_answers_keeps_its_outcome() {
    let mut it = History::new(0);
    let mut job = spec(1, 1, 1000);
    job["at_most_once"] = json!(true);
    let id = it.submit("alice", &job, 3);
    it.wait_for("the job starts", |it| it.runs().pop());
    (0..N_AGENTS).for_each(|agent| it.world.isolate_agent(agent));
    it.wait_until("its worker is stopped", |it| it.running_tasks().is_empty());
    it.world.heal();
    it.drain();
    assert_eq!((it.row(id).state, it.runs().len()), (State::Completed, 1));
}
