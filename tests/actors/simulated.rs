//! Actors on simulated agents.

use std::time::Duration;

use libprocess::sim::{self, SimNode, Simulation};
use libprocess::{Context, Future, FutureError, Process, StopError, Upid};
use mesos_actors::{ActorError, ActorOptions, ActorRef, Cluster, SimulatedAgents};
use mesos_testkit::seeds;

use crate::program::{self, Counter, RESOURCES, Request, Wait};

pub(crate) const AGENT: &str = "cpus:1;mem:1024";
const MINUTE: Duration = Duration::from_secs(60);

impl Wait for Simulation {
    fn wait_for<T: Send + 'static>(&mut self, future: Future<T>) -> Result<T, FutureError> {
        self.wait(future, 60 * MINUTE)
    }
}

fn start(sim: &mut Simulation) -> (Cluster, SimulatedAgents) {
    let [program, nodes @ ..] = [1, 2, 3].map(|n| sim.node(([10, 0, 0, n], 5051).into()));
    let (cluster, agents) = Cluster::simulated(program::types(), sim, program).unwrap();
    nodes.into_iter().for_each(|node| agents.add(sim, node, AGENT).unwrap());
    (cluster, agents)
}

fn node_of(sim: &mut Simulation, actor: &ActorRef) -> SimNode {
    let placement = sim.wait_for(actor.ready()).unwrap().unwrap();
    sim.node_at(placement.agent_id.parse().unwrap()).unwrap()
}

pub(crate) fn the_program_runs_in_a_simulation() {
    sim::check(seeds(2, 20), |sim| {
        sim.expect_panics();
        program::run(&start(sim).0, sim);
    });
}

pub(crate) fn an_actor_survives_crashes_and_lost_messages() {
    sim::check(seeds(2, 20), |sim| {
        let (cluster, agents) = start(sim);
        sim.network().loss(0.2);
        let counter = cluster.spawn("counter", Counter(7), RESOURCES).unwrap();
        // More crashes than the restart limit allows.
        for _ in 0..8 {
            let node = node_of(sim, &counter);
            sim.crash(node);
            let total = (0..100)
                .find_map(|_| sim.wait_for(cluster.node().ask(&counter, Request::Add(0), MINUTE / 20)).ok());
            assert_eq!(total, Some(7));
            sim.restart(node);
            agents.add(sim, node, AGENT).unwrap();
        }
    });
}

pub(crate) fn an_actor_is_replaced_only_after_a_long_stall() {
    sim::check(seeds(2, 5), |sim| {
        let (cluster, _) = start(sim);
        let counter = cluster.spawn("counter", Counter(0), RESOURCES).unwrap();
        let node = node_of(sim, &counter);
        let first = sim.wait_for(counter.ready()).unwrap().unwrap();
        let totals = [Duration::ZERO, MINUTE, 2 * MINUTE].map(|stall| {
            sim.stop(node);
            sim.run_for(stall);
            sim.resume(node);
            sim.run_for(MINUTE);
            let total = sim.wait_for(cluster.node().ask(&counter, Request::Add(1), MINUTE)).unwrap();
            (total, sim.wait_for(counter.ready()).unwrap().unwrap() == first)
        });
        assert_eq!(totals, [(1, true), (2, true), (1, false)]);
    });
}

pub(crate) fn a_stop_between_two_instances_reports_the_failure_of_the_first() {
    sim::check(seeds(2, 5), |sim| {
        let [program, node] = [1, 2].map(|n| sim.node(([10, 0, 0, n], 5051).into()));
        let (cluster, agents) = Cluster::simulated(program::types(), sim, program).unwrap();
        agents.add(sim, node, AGENT).unwrap();
        let counter = cluster.spawn("counter", Counter(0), RESOURCES).unwrap();
        sim.wait_for(counter.ready()).unwrap().unwrap();
        // No other agent can run the next instance.
        sim.crash(node);
        sim.run_for(5 * MINUTE);
        let stopped = sim.wait_for(counter.stop()).unwrap();
        let has_failed =
            matches!(stopped, Err(ActorError::StopFailed { error: StopError::Failed { .. }, .. }));
        assert!(has_failed, "{stopped:?}");
    });
}

pub(crate) fn messages_wait_until_an_agent_has_room() {
    sim::check(seeds(2, 5), |sim| {
        let (cluster, _) = start(sim);
        let running = ["one", "two"].map(|name| cluster.spawn(name, Counter(0), AGENT).unwrap());
        assert_ne!(node_of(sim, &running[0]), node_of(sim, &running[1]));
        let waiting = cluster.spawn("three", Counter(3), AGENT).unwrap();
        drop(cluster.node().ask(&waiting, Request::Add(100), MINUTE / 2));
        let total = cluster.node().ask(&waiting, Request::Add(1), 10 * MINUTE);
        assert_eq!(sim.wait(waiting.ready(), MINUTE), Err(FutureError::TimedOut(MINUTE)));
        assert_eq!(sim.wait_for(running[0].stop()), Ok(Ok(())));
        assert_eq!(sim.wait_for(total), Ok(4));
    });
}

pub(crate) fn messages_arrive_once_and_in_order_despite_losses() {
    sim::check(seeds(2, 10), |sim| {
        let (cluster, _) = start(sim);
        let counter = cluster.spawn("counter", Counter(0), RESOURCES).unwrap();
        let (program, agent) = (sim.node_at(cluster.node().address()).unwrap(), node_of(sim, &counter));
        sim.network().loss(0.1).duplication(0.1);
        for n in 0..100 {
            cluster.node().send(&counter, Request::Expect(n));
            sim.settle();
            if n % 20 == 0 {
                sim.network().reset(program, agent);
            }
            sim.run_for(Duration::from_millis(100));
        }
        sim.network().loss(0.0);
        assert_eq!(sim.ask(program, &counter, Request::Add(0), MINUTE), Ok(100));
    });
}

pub(crate) fn an_unreachable_instance_is_replaced() {
    sim::check(seeds(2, 5), |sim| {
        let (cluster, _) = start(sim);
        let options = ActorOptions { unreachable_timeout: MINUTE / 4, ..RESOURCES.into() };
        let counter = cluster.spawn("counter", Counter(0), options).unwrap();
        let node = node_of(sim, &counter);
        sim.stop(node);
        let reply = sim.wait_for(cluster.node().ask(&counter, Request::Add(1), MINUTE / 2));
        assert!(matches!(reply, Err(FutureError::NoReply(_))), "{reply:?}");
        assert_ne!(node_of(sim, &counter), node);
    });
}

pub(crate) fn a_shutdown_reports_a_failure_that_the_program_has_not_seen() {
    sim::check(0..1, |sim| {
        sim.expect_panics();
        let (cluster, _) = start(sim);
        let counter = cluster.spawn("counter", Counter(0), RESOURCES).unwrap();
        for _ in 0..6 {
            cluster.node().send(&counter, Request::Panic);
            sim.run_for(Duration::from_secs(2));
        }
        cluster.spawn("counter", Counter(0), RESOURCES).unwrap();
        let result = sim.wait_for(cluster.shutdown());
        assert!(matches!(result, Ok(Err(ActorError::RestartLimit(_)))), "{result:?}");
    });
}

pub(crate) fn a_shutdown_stops_a_receiver_after_its_newer_sender() {
    sim::check(seeds(2, 10), |sim| {
        let (cluster, _) = start(sim);
        let [sink, source] =
            ["sink", "source"].map(|name| cluster.spawn(name, Counter(0), RESOURCES).unwrap());
        let total = cluster.node().ask(&source, Request::AddTo(sink.upid().clone(), 7), MINUTE);
        let local = cluster.node().spawn("local", Counter(0)).unwrap();
        cluster.node().send(&local, Request::Pause(MINUTE / 60));
        let local_total = cluster.node().ask(&local, Request::AddTo(sink.upid().clone(), 1), MINUTE);
        assert_eq!(sim.wait_for(cluster.shutdown()), Ok(Ok(())));
        assert_eq!(sim.wait_for(Future::all([total, local_total])), Ok(vec![7, 8]));
    });
}

pub(crate) fn a_shutdown_reports_a_message_to_a_receiver_that_has_stopped() {
    sim::check(seeds(2, 5), |sim| {
        let (cluster, _) = start(sim);
        let [source, sink] =
            ["source", "sink"].map(|name| cluster.spawn(name, Counter(0), RESOURCES).unwrap());
        cluster.node().send(&source, Request::Tell(sink.upid().clone(), 0));
        assert_eq!(sim.wait_for(cluster.shutdown()), Ok(Err(ActorError::MessagesDropped(1))));
    });
}

pub(crate) fn a_stop_reports_a_failure_of_its_last_message() {
    sim::check(seeds(2, 5), |sim| {
        sim.expect_panics();
        let (cluster, _) = start(sim);
        let counter = cluster.spawn("counter", Counter(0), RESOURCES).unwrap();
        for request in [Request::Pause(MINUTE / 60), Request::Panic] {
            cluster.node().send(&counter, request);
        }
        let result = sim.wait_for(counter.stop()).unwrap();
        assert!(
            matches!(result, Err(ActorError::StopFailed { error: StopError::Failed { .. }, .. })),
            "{result:?}"
        );
    });
}

/// Records the changes of its links: whether each was to responsive.
#[derive(Default)]
struct Watcher(Vec<bool>);

impl Process for Watcher {
    fn unresponsive(&mut self, _: &Upid, _: &mut Context<Self>) {
        self.0.push(false);
    }

    fn responsive(&mut self, _: &Upid, _: &mut Context<Self>) {
        self.0.push(true);
    }
}

pub(crate) fn a_late_link_from_another_node_learns_of_a_stall() {
    sim::check(seeds(2, 5), |sim| {
        let (cluster, _) = start(sim);
        let counter = cluster.spawn("counter", Counter(0), RESOURCES).unwrap();
        let (stalled, other) = (node_of(sim, &counter), sim.node(([10, 0, 0, 9], 5051).into()));
        let watcher = sim.spawn(other, "watcher", Watcher::default()).unwrap();
        sim.stop(stalled);
        sim.run_for(MINUTE / 6);
        watcher.call(move |_, ctx| ctx.link(counter));
        sim.run_for(MINUTE / 6);
        sim.resume(stalled);
        sim.run_for(MINUTE / 6);
        assert_eq!(sim.wait_for(watcher.dispatch(|watcher, _| watcher.0.clone())), Ok(vec![false, true]));
    });
}

pub(crate) fn a_cancellation_overtakes_a_backlog_and_a_stop() {
    sim::check(0..1, |sim| {
        let (cluster, _) = start(sim);
        let counter = cluster.spawn("counter", Counter(0), RESOURCES).unwrap();
        let ask = |request, timeout| cluster.node().ask(&counter, request, timeout);
        cluster.node().send(&counter, Request::Pause(MINUTE / 10));
        drop(ask(Request::Add(100), MINUTE / 20));
        (0..12).for_each(|_| cluster.node().send(&counter, Request::Padding("x".repeat(1 << 20))));
        let total = ask(Request::Add(1), MINUTE);
        assert_eq!(sim.wait_for(counter.stop()), Ok(Ok(())));
        assert_eq!(sim.wait_for(total), Ok(1));
    });
}

pub(crate) fn constraints_decide_the_placement() {
    sim::check(0..2, |sim| {
        let (cluster, agents) = start(sim);
        let with_ssd = sim.node(([10, 0, 0, 4], 5051).into());
        agents.add_with_attributes(sim, with_ssd, AGENT, "disk:ssd").unwrap();
        let spawn = |name: &str, constraint: &str| {
            let options = ActorOptions { constraints: vec![constraint.to_owned()], ..RESOURCES.into() };
            cluster.spawn(name, Counter(0), options).unwrap()
        };
        for name in ["fast", "faster"] {
            assert_eq!(node_of(sim, &spawn(name, "disk:IS:ssd")), with_ssd);
        }
        let spread = ["a", "b", "c"].map(|name| node_of(sim, &spawn(name, "hostname:UNIQUE")));
        assert_eq!(std::collections::BTreeSet::from(spread).len(), 3);
        assert_eq!(
            sim.wait(spawn("d", "hostname:UNIQUE").ready(), MINUTE),
            Err(FutureError::TimedOut(MINUTE))
        );
    });
}

pub(crate) fn a_stop_includes_what_the_actor_has_spawned() {
    use std::sync::atomic::{AtomicBool, Ordering};

    static HAS_FINISHED: AtomicBool = AtomicBool::new(false);
    struct Helper;
    impl Process for Helper {}
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Spawner;
    impl Process for Spawner {
        fn initialize(&mut self, ctx: &mut Context<Self>) {
            ctx.spawn("helper", Helper).unwrap().call(|_, ctx| {
                let slept = ctx.sleep(Duration::from_secs(5));
                ctx.then(slept, |_, _, _| HAS_FINISHED.store(true, Ordering::Relaxed));
            });
        }
    }
    let mut sim = Simulation::new(sim::Seed(1));
    let [program, agent] = [1, 2].map(|n| sim.node(([10, 0, 0, n], 5051).into()));
    let types = mesos_actors::ActorTypes::new().register::<Spawner>();
    let (cluster, agents) = Cluster::simulated(types, &sim, program).unwrap();
    agents.add(&sim, agent, AGENT).unwrap();
    let spawner = cluster.spawn("spawner", Spawner, RESOURCES).unwrap();
    sim.wait_for(spawner.ready()).unwrap().unwrap();
    assert_eq!(sim.wait_for(spawner.stop()), Ok(Ok(())));
    assert!(HAS_FINISHED.load(Ordering::Relaxed));
}
