//! The simulator as a test tool: panics, the log of losses, held messages, many seeds and shrinking.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use libprocess::sim::{Failure, Simulation, check, try_check};
use libprocess::{Context, Message, Process};
use serde::{Deserialize, Serialize};

use crate::support::{Idle, Inbox, SOON, nodes, simulation};

const SECOND: Duration = Duration::from_secs(1);

#[test]
#[should_panic(expected = "the balance is negative")]
fn a_panic_in_a_process_fails_the_run() {
    let (mut sim, [a]) = simulation();
    sim.spawn(a, "account", Idle).unwrap().call(|_, _| panic!("the balance is negative"));
    sim.run_for(SECOND);
}

#[test]
#[should_panic(expected = "the disk is corrupt")]
fn a_panic_in_blocking_work_that_nobody_waits_for_fails_the_run() {
    let (mut sim, [a]) = simulation();
    sim.spawn(a, "store", Idle)
        .unwrap()
        .call(|_, ctx| drop(ctx.blocking::<()>(|| panic!("the disk is corrupt"))));
    sim.run_for(SECOND);
}

#[test]
fn every_lost_message_is_logged_once() {
    type Fault = fn(&mut Simulation, [libprocess::sim::SimNode; 2]);
    let nothing: Fault = |_, _| {};
    let faults: [(&str, Fault, Fault); 6] = [
        ("loss", |sim, _| _ = sim.network().loss(1.0), nothing),
        ("cut before", |sim, [a, b]| _ = sim.network().cut(a, b), nothing),
        ("cut in flight", nothing, |sim, [a, b]| _ = sim.network().cut(a, b)),
        ("crash before", |sim, [_, b]| sim.crash(b), nothing),
        ("no handler", nothing, nothing),
        (
            "crash while stopped",
            |sim, [_, b]| sim.stop(b),
            |sim, [_, b]| {
                sim.run_for(SECOND);
                sim.crash(b);
            },
        ),
    ];
    for (name, before, after) in faults {
        let (mut sim, nodes) = simulation();
        let idle = sim.spawn(nodes[1], "idle", Idle).unwrap();
        before(&mut sim, nodes);
        sim.send(nodes[0], &idle, 1_u32);
        after(&mut sim, nodes);
        sim.run_for(SOON);
        let log = sim.log();
        assert_eq!(
            log.matches("lost std::u32").count() + log.matches("undeliverable").count(),
            1,
            "{name}:\n{log}"
        );
    }
}

#[test]
fn held_messages_are_delivered_in_order() {
    let (mut sim, [a, b]) = simulation();
    let (inbox, received) = Inbox::<u32>::new();
    let inbox = sim.spawn(b, "inbox", inbox).unwrap();
    let run = |sim: &mut Simulation| {
        sim.run_for(SOON);
        received.try_iter().collect::<Vec<_>>()
    };
    sim.network().hold(a, b);
    (1..=3_u32).for_each(|n| sim.send(a, &inbox, n));
    assert_eq!((run(&mut sim), sim.network().held(a, b)), (vec![], vec![u32::name().to_owned(); 3]));
    sim.network().deliver_next(a, b);
    assert_eq!(run(&mut sim), [1]);
    sim.network().resume(a, b);
    sim.send(a, &inbox, 4_u32);
    assert_eq!(run(&mut sim), [2, 3, 4]);
}

#[derive(Serialize, Deserialize, Message)]
#[message(reply = ())]
struct Deposit;

/// Has a bug: a retried deposit is counted twice.
struct Bank(u32);

impl Process for Bank {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_ask(|bank, Deposit, _| bank.0 += 1);
    }
}

fn deposit_with_retries(sim: &mut Simulation, loss: f64) {
    let [client, server, bystander] = nodes(sim);
    let bank = sim.spawn(server, "bank", Bank(0)).unwrap();
    sim.network().loss(loss);
    sim.crash(bystander);
    for _ in 0..20 {
        while sim.ask(client, &bank, Deposit, SECOND).is_err() {}
    }
    assert_eq!(sim.with(&bank, |bank| bank.0), Some(20), "the balance is wrong");
}

#[test]
fn a_failure_is_shrunk_to_the_one_fault_that_causes_it() {
    check(0..5, |sim| deposit_with_retries(sim, 0.0));
    let failure = try_check(0..5, |sim| deposit_with_retries(sim, 0.3)).unwrap_err();
    let Failure::Panic { faults, n_faults_before, diagram, .. } = &failure else { panic!("{failure}") };
    assert!(*n_faults_before > 5, "{failure}");
    assert!(faults.len() == 1, "{failure}");
    assert!(faults[0].to_string().starts_with("lose std::() from 10.0.0.2:5050"), "{failure}");
    assert_eq!(diagram.matches("p1--xp0").count(), 1, "{failure}");
}

#[test]
fn a_scenario_that_differs_between_runs_is_reported() {
    let n_runs = AtomicU64::new(0);
    let failure = try_check([1], |sim| {
        let [a] = nodes(sim);
        sim.spawn(a, format!("run{}", n_runs.fetch_add(1, Ordering::Relaxed)), Idle).unwrap();
        sim.run_for(SECOND);
    });
    let Err(Failure::Nondeterministic { first, second, .. }) = failure else { panic!("{failure:?}") };
    assert!(first.contains("run0"), "{first} / {second}");
    assert!(second.contains("run1"), "{first} / {second}");
}
