use std::sync::Arc;
use std::time::Duration;

use mesos_api::v1::AgentInfo;
use parking_lot::Mutex;
use rand::RngExt as _;

use super::{FAULTS, Group, SETTLE, agent};
use crate::raft::{ELECTION_TICKS, LEASE, SHORT_LEASE, SHORT_PROMISE_TICKS, TICK};
use crate::{Operation, RegistrarError, RegistryOperation};

/// Simulates one group. Returns the numbers of acknowledged operations, leaders and completed changes, and a
/// digest of all events.
fn live(seed: u64, size: usize) -> (usize, usize, [usize; 3], u64) {
    let mut group = Group::new(seed, size, 1);
    // Half of the groups bootstrap without faults.
    if seed.is_multiple_of(2) {
        group.run_for(Duration::from_secs(3));
    }
    let end = group.sim.now() + FAULTS;
    while group.sim.now() < end {
        let pause = Duration::from_millis(group.rng.random_range(1..400));
        group.run_for(pause);
        if group.rng.random_bool(0.5) {
            group.random_fault();
        }
        if group.rng.random_bool(0.2) {
            group.operate();
        }
        if group.requests.len() < 20 {
            (0..group.rng.random_range(0..6)).for_each(|_| group.request());
        }
        group.disturb();
        group.poll_client();
        group.poll_operator();
    }
    group.heal();
    group.request();
    let (mut deadline, mut has_new_list) = (group.sim.now() + SETTLE, false);
    while !group.settled() {
        if group.sim.now() >= deadline && !has_new_list && group.leader().is_none() && group.give_new_list() {
            (deadline, has_new_list) = (deadline + SETTLE, true);
        }
        assert!(group.sim.now() < deadline, "the group of {size} has not settled: {}", group.describe());
        group.run_for(Duration::from_millis(100));
        group.replace_failed();
        group.poll_client();
        group.complete();
        group.poll_operator();
    }
    (0..size).for_each(|n| group.check_registry(n));
    (group.n_acknowledged, group.n_leaders, group.operator.done, group.sim.digest())
}

#[test]
fn groups_keep_what_they_acknowledged() {
    let seeds = mesos_testkit::seeds(8, 100);
    let n_seeds = seeds.end - seeds.start;
    let n_threads = std::thread::available_parallelism().map_or(1, |n| n.get());
    let parts: Vec<_> = (0..n_threads)
        .map(|part| {
            let seeds = seeds.clone().skip(part).step_by(n_threads);
            let size = |seed: u64| if seed % 4 == 3 { 5 } else { 3 };
            std::thread::spawn(move || seeds.map(|seed| live(seed, size(seed))).collect::<Vec<_>>())
        })
        .collect();
    let lives = parts
        .into_iter()
        .flat_map(|part| part.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
    let (mut acknowledged, mut leaders, mut done) = (0, 0, [0; 3]);
    for (n_acknowledged, n_leaders, n_done, _) in lives {
        acknowledged += n_acknowledged;
        leaders += n_leaders;
        (0..3).for_each(|n| done[n] += n_done[n]);
    }
    let [added, removed, passed] = done;
    println!(
        "{n_seeds} groups: {acknowledged} operations acknowledged, {leaders} changes of leader; {added} masters \
         added, {removed} removed, {passed} leads passed on"
    );
    assert!(n_seeds < 10 || [added, removed, passed].iter().all(|n| *n as u64 > n_seeds / 5), "{done:?}");
    assert!(n_seeds < 10 || acknowledged as u64 > 20 * n_seeds, "only {acknowledged} operations");
    assert!(n_seeds < 10 || leaders as u64 > 2 * n_seeds, "only {leaders} leaders");
}

#[test]
fn a_seed_replays() {
    assert_eq!(live(5, 3), live(5, 3));
}

#[test]
fn a_follower_names_the_leader() {
    let mut group = Group::new(1, 3, 0);
    group.run_for(Duration::from_secs(4));
    let leader = group.leader().expect("a group without faults has a leader");
    let leader_upid = group.pids[leader].as_ref().map(|pid| pid.upid().to_string());
    let follower = group.pids[(leader + 1) % 3].clone().unwrap();
    let operation = Operation::from(RegistryOperation::RemoveAgent(agent(1)));
    let answer = Arc::new(Mutex::new(None));
    let answered = Arc::clone(&answer);
    group
        .sim
        .dispatch(&follower, |registrar, ctx| registrar.apply(operation, ctx))
        .flatten()
        .on_complete(move |result| *answered.lock() = result.ok());
    group.run_for(Duration::from_millis(100));
    assert_eq!(answer.lock().take(), Some(Err(RegistrarError::NotLeading { leader: leader_upid })));
}

#[test]
fn many_operations_can_wait_at_once() {
    let mut group = Group::new(1, 3, 0);
    group.run_for(Duration::from_secs(4));
    let leader = group.leader().expect("a group without faults has a leader");
    let pid = group.pids[leader].clone().unwrap();
    let outcomes = Arc::new(Mutex::new(Vec::new()));
    for n in 0..20_000 {
        let outcomes = Arc::clone(&outcomes);
        let info = AgentInfo { id: Some(agent(n)), ..Default::default() };
        let asked = group.sim.dispatch(&pid, move |registrar, ctx| {
            registrar.apply(Operation::from(RegistryOperation::AdmitAgent(info)), ctx)
        });
        asked.flatten().on_complete(move |result| outcomes.lock().push(result.ok()));
    }
    group.run_for(Duration::from_secs(5));
    let outcomes = outcomes.lock();
    assert_eq!(outcomes.len(), 20_000);
    assert!(outcomes.iter().all(|outcome| *outcome == Some(Ok(Ok(())))));
}

/// Returns how long it takes until another member may act after `fault` has hit the leader: for 20 seeds, sorted.
fn failover_times(fault: fn(&mut Group, usize)) -> Vec<Duration> {
    let mut took = Vec::new();
    for seed in 0..20 {
        let mut group = Group::new(seed, 3, 0);
        group.run_for(Duration::from_millis(4_000 + 5 * seed));
        let leader = group.leader().expect("a group without faults has a leader");
        fault(&mut group, leader);
        let lost = group.sim.now();
        while group.leader().is_none_or(|it| it == leader) {
            group.run_for(Duration::from_millis(10));
            assert!(group.sim.now() - lost < Duration::from_secs(5), "no leader, seed {seed}");
        }
        took.push(group.sim.now() - lost);
    }
    took.sort();
    took
}

/// Failover takes an election timeout, the pre-vote and vote rounds, and one committed entry. One election in
/// 150 is a split vote and takes another timeout.
#[test]
fn a_silent_leader_is_replaced_within_two_seconds() {
    let took = failover_times(Group::isolate);
    assert!(took[0] > LEASE - 2 * TICK, "{took:?}");
    assert!(took[10] < Duration::from_millis(1_500), "{took:?}");
    assert!(took[18] < Duration::from_secs(2), "{took:?}");
}

#[test]
fn a_leader_whose_connections_close_is_replaced_within_half_a_second() {
    let took = failover_times(Group::crash);
    assert!(took[19] < Duration::from_millis(500), "{took:?}");
}

/// A firewall resets the connections of a leader that keeps running. `run_for` checks that no two members hold a lease.
#[test]
#[ignore = "slow: cargo xtask long"]
fn a_leader_whose_connections_are_reset_loses_its_lease_before_it_is_replaced() {
    failover_times(|group, leader| {
        group.reset(leader);
        group.isolate(leader);
    });
    failover_times(|group, leader| {
        group.stall(leader, Duration::from_millis(200));
        group.run_for(2 * TICK);
        let now = group.sim.now_at(group.nodes[leader]);
        let until = group.look(leader, |member| member.lease_until()).flatten();
        assert!(until > Some(now + SHORT_LEASE), "a leader that has stalled asks for long leases");
        group.reset(leader);
        group.isolate(leader);
    });
}

#[test]
fn neither_a_reset_nor_a_short_stall_causes_an_election() {
    for seed in mesos_testkit::seeds(2, 10) {
        let mut group = Group::new(seed, 3, 0);
        group.run_for(Duration::from_secs(4));
        let leader = group.leader().expect("a group without faults has a leader");
        let term = group.look(leader, |member| member.term());
        group.reset(leader);
        group.run_for(Duration::from_secs(2));
        group.stall(leader, Duration::from_millis(550));
        group.run_for(Duration::from_secs(2));
        assert_eq!((group.leader(), group.look(leader, |member| member.term())), (Some(leader), term));
    }
}

/// A member that has acknowledged a heartbeat does not vote for 16 ticks, which is at least 750 ms. The lease lasts 675 ms from when the
/// heartbeat was sent, so it tolerates a clock drift of 10 %.
#[test]
fn a_lease_expires_before_members_may_vote_again() {
    for (lease, n_ticks) in [(LEASE, ELECTION_TICKS), (SHORT_LEASE, SHORT_PROMISE_TICKS)] {
        let promised = TICK * (n_ticks as u32 - 1);
        assert!(lease.mul_f64(1.1) < promised, "{lease:?} of {promised:?}");
    }
}
