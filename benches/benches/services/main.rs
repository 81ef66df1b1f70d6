//! `cargo bench -p mesos-benches --bench services [-- start | address]`: the services
//! scheduler. Needs the release binary: run `cargo build --release` first.
//!
//! - `start`: scales an app from 0 to 1,000 `sleep` instances on 20 real agents, then kills the leader of
//!   three masters.
//! - `address`: requests lost at a published port in upgrades, a drain and an agent restart, and its throughput against
//!   a direct connection. Needs root, iproute2 and nftables.

mod address;

use std::io;
use std::time::Instant;

use mesos_benches::daemons::{Daemon, eventually, free_port, scratch};
use mesos_benches::emulated::Group;
use mesos_benches::http::{get_json, request};
use mesos_benches::{Result, Target, daemons, ms, print_load, row, runs, sized};
use serde_json::{Value, json};

const FLAGS: [&str; 2] = ["--services", "--services_port=0"];

fn main() -> io::Result<()> {
    if std::env::args().nth(1).is_some_and(|it| it == "serve") {
        return address::serve();
    }
    daemons::run(|| {
        print_load();
        let parts = [("start", start as fn() -> _), ("address", address::bench)];
        parts.into_iter().filter(|(name, _)| runs(name)).try_for_each(|(_, part)| part())
    })
}

fn app(id: &str, instances: usize) -> Value {
    json!({"id": id, "cmd": "sleep infinity", "cpus": 0.1, "mem": 32, "instances": instances})
}

fn get(masters: &Group, path: &str) -> Value {
    get_json(masters.leader().address, &format!("/services/v2/{path}")).unwrap_or_default()
}

/// Waits until the scheduler is serving and has no running deployment.
fn settle(masters: &Group) -> io::Result<()> {
    eventually("no deployment is left", || get(masters, "deployments") == json!([]))
}

/// Deploys `apps` and returns the milliseconds until the deployment finishes.
fn deploy(masters: &Group, apps: Vec<Value>) -> io::Result<f64> {
    settle(masters)?;
    let start = Instant::now();
    request(masters.leader().address, "PUT", "/services/v2/apps", &apps.into())?;
    settle(masters).map(|()| ms(start))
}

/// Kills the leader, and waits until the new leader reports the instances of `/app-0`.
fn fail_over(masters: &mut Group, n_instances: usize) -> io::Result<()> {
    let killed = masters.kill_leader();
    masters.find_leader()?;
    eventually("the next leader has the app", || {
        get(masters, "apps/app-0")["app"]["tasksRunning"] == n_instances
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
    let (mut masters, work) = (Group::start(&FLAGS)?, scratch()?);
    let (list, n_agents) = (format!("--master={}", masters.list()), sized(20));
    let agent = |n| {
        let work_dir = format!("--work_dir={}/{n}", work.display());
        Daemon::start(&["agent", &list, &work_dir, "--resources=cpus:5;mem:4096"], free_port()?)
    };
    let agents = (0..n_agents).map(agent).collect::<io::Result<Vec<_>>>()?;
    eventually("all agents are registered", || masters.count("agents", "") == Some(n_agents))?;
    deploy(&masters, vec![app("/app-0", 0)])?;
    let took = deploy(&masters, vec![app("/app-0", sized(1_000))])?;
    row("from 0 to 1,000 instances on 20 agents", took / 1e3, "s", Target::AtMost(10.0));
    fail_over(&mut masters, sized(1_000))?;
    masters.stop();
    agents.into_iter().for_each(Daemon::stop);
    Ok(())
}
