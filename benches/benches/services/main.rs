//! `cargo bench --workspace --bench services [-- start | address]`: the services
//! scheduler. Needs the release binary: run `cargo build --release` first.
//!
//! - `start`: scales an app from 0 to 1,000 `sleep` instances on 20 real agents, then kills the leader of
//!   three masters.
//! - `address`: requests lost at a published port in upgrades, a drain and an agent restart, and its throughput against
//!   a direct connection and plain routing. Needs root, iproute2 and nftables.

mod address;

use std::io;
use std::time::Instant;

use mesos_benches::host::eventually;
use mesos_benches::http::request;
use mesos_benches::{Result, Target, host, masters, ms, print_load, row, runs, sized};
use mesos_testkit::Cluster;
use serde_json::{Value, json};

fn main() -> io::Result<()> {
    if std::env::args().nth(1).is_some_and(|it| it == "serve") {
        return address::serve();
    }
    host::run(|| {
        print_load();
        let parts = [("start", start as fn() -> _), ("address", address::bench)];
        parts.into_iter().filter(|(name, _)| runs(name)).try_for_each(|(_, part)| part())
    })
}

fn app(id: &str, instances: usize) -> Value {
    json!({"id": id, "cmd": "sleep infinity", "cpus": 0.1, "mem": 32, "instances": instances})
}

/// Waits until the scheduler is serving and has no running deployment.
fn settle(cluster: &Cluster) -> io::Result<()> {
    eventually("no deployment is left", || cluster.get("/services/v2/deployments") == json!([]))
}

/// Deploys `apps` and returns the milliseconds until the deployment finishes.
fn deploy(cluster: &Cluster, apps: Vec<Value>) -> io::Result<f64> {
    settle(cluster)?;
    let (leader, start) = (masters::leader_address(cluster), Instant::now());
    request(leader, "PUT", "/services/v2/apps", &apps.into())?;
    settle(cluster).map(|()| ms(start))
}

/// Kills the leader, and waits until the new leader reports the instances of `/app-0`.
fn fail_over(cluster: &mut Cluster, n_instances: usize) -> io::Result<()> {
    let killed = masters::kill_leader(cluster);
    eventually("the next leader has the app", || {
        cluster.get("/services/v2/apps/app-0")["app"]["tasksRunning"] == n_instances
    })?;
    row(
        "  from killing the leader until the next one serves /v2",
        ms(killed) / 1e3,
        "s",
        Target::AtMost(2.0),
    );
    Ok(())
}

fn start() -> Result<()> {
    let mut cluster = masters::cluster()?
        .masters(3)
        .workers(sized(20))
        .dedicated_masters()
        .master_flags(&["--services"])
        .agent_flags(&["--resources=cpus:5;mem:4096"])
        .start();
    deploy(&cluster, vec![app("/app-0", 0)])?;
    let took = deploy(&cluster, vec![app("/app-0", sized(1_000))])?;
    row("from 0 to 1,000 instances on 20 agents", took / 1e3, "s", Target::AtMost(10.0));
    Ok(fail_over(&mut cluster, sized(1_000))?)
}
