//! `cargo bench -p mesos-benches --bench services [-- start | many | address]`: the services
//! scheduler. Needs the release binary: run `cargo build --release` first.
//!
//! - `start`: scales an app from 0 to 1,000 `sleep` instances on 20 real agents, then kills the leader of
//!   three masters.
//! - `many`: 10,000 apps with 100,000 instances on 1,000 emulated agents. Memory is measured on the leading
//!   master, which hosts the scheduler.
//! - `address`: requests lost at a published port in upgrades, a drain and an agent restart, and its throughput against
//!   a direct connection. Needs root, iproute2 and nftables.

mod address;

use std::io;
use std::time::Instant;

use mesos_benches::daemons::{Daemon, eventually, free_port, scratch};
use mesos_benches::emulated::{Frameworks, Group, Load, Racks};
use mesos_benches::http::{Connection, get_json, request};
use mesos_benches::{Result, Target, daemons, ms, note, percentile, print_load, row, runs, sized};
use serde_json::{Value, json};

const FLAGS: [&str; 2] = ["--services", "--services_port=0"];

fn main() -> io::Result<()> {
    if std::env::args().nth(1).is_some_and(|it| it == "serve") {
        return address::serve();
    }
    daemons::run(|| {
        print_load();
        let parts = [("start", start as fn() -> _), ("many", many), ("address", address::bench)];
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

/// Kills the leader and returns the time of the kill. Waits until the new leader reports the instances of
/// `/app-0`.
fn fail_over(masters: &mut Group, n_instances: usize) -> io::Result<Instant> {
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
    Ok(killed)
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

fn many() -> Result<()> {
    let mut masters = Group::start(&FLAGS)?;
    let agents = Racks::start(&masters, sized(1_000), "cpus:11;mem:4096;ports:[31000-32000]")?;
    let apps: Vec<_> = (0..sized(10_000)).map(|n| app(&format!("/app-{n}"), 10)).collect();
    let took = apps.chunks(500).map(|apps| deploy(&masters, apps.to_vec())).sum::<io::Result<f64>>()?;
    note("10,000 apps with 100,000 instances start", took / 1e3, "s");

    let (mut lists, mut changes) = (Vec::new(), Vec::new());
    for n in 1..=sized(10) {
        let start = Instant::now();
        Connection::open(masters.leader().address)?.get("/services/v2/apps", &mut Vec::new())?;
        lists.push(ms(start) / 1e3);
        // Not until the deployment finishes, which includes the minimum healthy time.
        let start = Instant::now();
        request(
            masters.leader().address,
            "PUT",
            "/services/v2/apps",
            &json!([app(&format!("/app-{n}"), 11)]),
        )?;
        eventually("the new instance runs", || {
            get(&masters, &format!("apps/app-{n}"))["app"]["tasksRunning"] == 11
        })?;
        changes.push(ms(start));
        settle(&masters)?;
    }
    row("  memory", masters.leader().resident_bytes()? as f64 / 1e6, "MB", Target::AtMost(500.0));
    row("  GET /v2/apps", percentile(&mut lists, 0.5), "s", Target::AtMost(0.5));
    row(
        "  one app is changed, until its new instance runs",
        percentile(&mut changes, 0.5),
        "ms",
        Target::AtMost(50.0),
    );

    let other = Frameworks::start(&masters, 1, Load::default())?;
    let took = other.first_offer(fail_over(&mut masters, 10)?)?;
    row("  until another framework has an offer", took.as_secs_f64(), "s", Target::AtMost(2.0));
    agents.wait_for_all(&masters)?;
    assert_eq!(masters.count("tasks", "state:running"), Some(10 * apps.len() + changes.len()));
    masters.stop();
    other.stop();
    agents.stop();
    Ok(())
}
