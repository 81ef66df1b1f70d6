//! The example `counter`, unchanged in every mode. It never loses an acknowledged increment.

#[path = "../../frameworks/actors/examples/counter.rs"]
#[allow(dead_code, reason = "its `main` is not called")]
pub(crate) mod example;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use libprocess::http::{Body, Method};
use libprocess::{Address, sim};
use mesos_actors::{ActorError, Cluster};
use mesos_testkit::{self as kit, SOON, eventually_some};

use crate::{program, real, simulated};

const NAMES: [&str; 3] = ["a", "b", "c"];

/// What a client knows about one counter.
#[derive(Clone, Copy, Default)]
struct Bounds {
    acknowledged: u64,
    attempted: u64,
}

impl Bounds {
    /// Records an increment that was sent after the previous one had returned.
    fn record(&mut self, count: Option<u64>) -> Option<u64> {
        self.attempted += 1;
        let count = count?;
        assert!(count > self.acknowledged, "an increment was lost: {count} follows {}", self.acknowledged);
        assert!(count <= self.attempted, "{} attempts were counted as {count}", self.attempted);
        self.acknowledged = count;
        Some(count)
    }
}

/// Returns the status and the body.
pub(crate) fn http(address: Address, request: &str) -> (u16, String) {
    let (mut stream, mut response) = (TcpStream::connect(address).unwrap(), String::new());
    write!(stream, "{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").unwrap();
    stream.read_to_string(&mut response).unwrap();
    (response[9..12].parse().unwrap(), response.split_once("\r\n\r\n").unwrap().1.to_owned())
}

/// Increments each counter, and retries until that is acknowledged.
fn increment_all(address: Address, bounds: &mut [Bounds; 3]) {
    for (name, bounds) in NAMES.iter().zip(bounds) {
        eventually_some(SOON, "an increment is acknowledged", || {
            let (status, body) = http(address, &format!("POST /counters/{name}"));
            bounds.record((status == 200).then(|| body.trim().parse().unwrap()))
        });
    }
}

pub(crate) fn in_one_process_across_runs() {
    let (dir, mut bounds) = (tempfile::tempdir().unwrap(), [Bounds::default(); 3]);
    for run in 1..=2 {
        let cluster = Cluster::in_process_with_state(program::types(), dir.path()).unwrap();
        let (address, _) = example::start(&cluster, "127.0.0.1:0").unwrap();
        increment_all(address, &mut bounds);
        assert_eq!(http(address, "GET /counters"), (200, format!("a {run}\nb {run}\nc {run}\n")));
        for private in ["/metrics", "/__processes__", "/logging/toggle", "/__link__", "/shard-0/../metrics"] {
            assert_eq!(http(address, &format!("GET {private}")).0, 404, "{private}");
        }
        assert_eq!(cluster.shutdown().wait(SOON), Ok(Ok(())));
    }
}

pub(crate) fn a_second_copy_in_one_process_is_refused() {
    let (dir, mut bounds) = (tempfile::tempdir().unwrap(), [Bounds::default(); 3]);
    let [first, second] =
        [(); 2].map(|()| Cluster::in_process_with_state(program::types(), dir.path().join("state")).unwrap());
    let (address, _) = example::start(&first, "127.0.0.1:0").unwrap();
    increment_all(address, &mut bounds);
    let (_, shards) = example::start(&second, "127.0.0.1:0").unwrap();
    let error = shards[0].exited().wait(SOON).unwrap().unwrap_err().to_string();
    assert!(error.contains("another copy of this program"), "{error}");
    increment_all(address, &mut bounds);
    assert_eq!(first.shutdown().wait(SOON), Ok(Ok(())));
}

pub(crate) fn a_second_copy_on_a_cluster_ends_the_first() {
    let (mesos, mut bounds) = (kit::Cluster::start(), [Bounds::default(); 3]);
    let [first, second] = [(); 2].map(|()| real::connect_as_member(&mesos));
    let (address, shards) = example::start(&first, "127.0.0.1:0").unwrap();
    increment_all(address, &mut bounds);
    let (address, _) = example::start(&second, "127.0.0.1:0").unwrap();
    increment_all(address, &mut bounds);
    for shard in shards {
        assert_eq!(shard.exited().wait(SOON), Ok(Err(ActorError::Replaced)));
    }
    assert_eq!(first.shutdown().wait(SOON), Ok(Err(ActorError::Replaced)));
    increment_all(address, &mut bounds);
    assert_eq!(second.shutdown().wait(SOON), Ok(Ok(())));
}

pub(crate) fn in_a_simulation_with_faults() {
    sim::check(mesos_testkit::seeds(1, 12), |sim| {
        let [program, nodes @ ..] = [1, 2, 3].map(|n| sim.node(([10, 0, 0, n], 5051).into()));
        let start = |sim: &mut sim::Simulation| {
            let (cluster, agents) = Cluster::simulated(program::types(), sim, program).unwrap();
            nodes.iter().for_each(|node| agents.add(sim, *node, simulated::AGENT).unwrap());
            example::start(&cluster, "").unwrap();
            agents
        };
        let (mut agents, mut bounds, seed) = (start(sim), [Bounds::default(); 3], sim.seed().0);
        for round in 0..10 {
            sim.network().loss(0.03);
            let post = |sim: &mut sim::Simulation, name| {
                sim.request(program, Method::POST, &format!("/counters/{name}"), "")
            };
            let mut responses = NAMES.map(|name| Some(post(sim, name)));
            // The fault hits each step of a write in turn.
            sim.run_for(Duration::from_micros((seed * 10 + round) * 1777 % 20_000));
            let node = nodes[(round % 2) as usize];
            match (seed + round) % 4 {
                0 => sim.crash(node),
                1 => sim.stop(node),
                2 => _ = sim.network().partition(&[program], &[node]),
                _ => [program, nodes[0], nodes[1]].into_iter().for_each(|node| sim.crash(node)),
            }
            // Long enough for the shards to be replaced while the old ones still run.
            sim.run_for(Duration::from_secs(100));
            sim.network().heal().loss(0.0);
            sim.resume(node);
            if !sim.is_up(program) {
                [program, nodes[0], nodes[1]].into_iter().for_each(|node| sim.restart(node));
                agents = start(sim);
            } else if !sim.is_up(node) {
                sim.restart(node);
                agents.add(sim, node, simulated::AGENT).unwrap();
            }
            for (n, name) in NAMES.into_iter().enumerate() {
                let is_acknowledged = (0..30).any(|_| {
                    let response = responses[n].take().unwrap_or_else(|| post(sim, name));
                    let count = sim.wait(response, SOON).ok().and_then(|response| match response.body {
                        Body::Bytes(body) if response.status == 200 => {
                            str::from_utf8(&body).ok()?.trim().parse().ok()
                        }
                        _ => None,
                    });
                    bounds[n].record(count).is_some()
                });
                assert!(is_acknowledged, "`{name}` stays unavailable");
            }
        }
    });
}

pub(crate) fn on_a_secure_cluster_that_loses_an_agent_and_its_master() {
    let mut mesos = kit::Cluster::builder().workers(1).start();
    let (cluster, mut bounds) = (real::connect_as_member(&mesos), [Bounds::default(); 3]);
    let (address, shards) = example::start(&cluster, "127.0.0.1:0").unwrap();
    increment_all(address, &mut bounds);

    let metrics = mesos.ok(&["actors", "shard-0", "--metrics"]);
    assert!(metrics.contains("shard_increments 1"), "{metrics}");
    assert!(mesos.ok(&["actors", "shard-0", "--for=100ms"]).contains("\nshard-0 "));
    mesos.add_team("other");
    let refused = mesos.add_person("otto", "other", "member").run(&["actors", "shard-0"]);
    assert!(refused.stderr.contains("no agent or placed actor matches"), "{}", refused.stderr);

    let placements = || shards.iter().map(|shard| shard.ready().wait(SOON).unwrap().unwrap().task_id);
    let before = Vec::from_iter(placements());
    std::thread::scope(|scope| {
        scope.spawn(|| (0..20).for_each(|_| increment_all(address, &mut bounds)));
        // Every agent that has a shard loses it, and the worker stays down.
        mesos.agents[1] = kit::Daemon::default();
        real::signal_executors(&mesos, nix::sys::signal::SIGKILL);
    });
    increment_all(address, &mut bounds);
    assert!(placements().all(|task_id| !before.contains(&task_id)));

    mesos.start_master(0);
    increment_all(address, &mut bounds);
    assert_eq!(cluster.shutdown().wait(SOON), Ok(Ok(())));

    let cluster = real::connect_as_member(&mesos);
    increment_all(example::start(&cluster, "127.0.0.1:0").unwrap().0, &mut bounds);
    assert_eq!(cluster.shutdown().wait(SOON), Ok(Ok(())));
}
