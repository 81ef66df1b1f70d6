//! Mesos, with its registry on disk: as `mesos init` sets it up, and without TLS and isolation.

use std::net::SocketAddr;
use std::time::Instant;

use mesos_benches::shell::Shell;
use mesos_benches::{Result, host, is_full, masters, member, ms};
use mesos_testkit::{Cluster, Role};
use serde_json::{Value, json};

use crate::tasks::Runner;
use crate::{FAILOVER, METRICS, N_ROUNDS, Results, is_chosen, repeat, shell, until};

pub(crate) const ISOLATED: &str = "Mesos";
pub(crate) const NOT_ISOLATED: &str = "Mesos, no isolation";

const APPS: &str = "/services/v2/apps";
const N_CPUS: u32 = 64;

pub(crate) fn bench(results: &mut Results) -> Result<()> {
    results.note(format!(
        "Mesos {}: mesos execute; a member after mesos init, with TLS and isolation. \"No isolation\" has neither",
        env!("CARGO_PKG_VERSION")
    ));
    // Each run has a new cluster, whose daemons have no memory to reuse.
    for _ in 0..if is_full() { N_ROUNDS } else { 1 } {
        if is_chosen("service", &METRICS) {
            let (cluster, shell) = if is_full() { start_isolated()? } else { start_open()? };
            run_service(results, &cluster, &shell)?;
        }
        if is_full() {
            crate::stack::on_mesos(results)?;
        }
    }
    if is_chosen("failover", &METRICS) {
        results.add(FAILOVER, ISOLATED, repeat(N_ROUNDS, fail_over)?);
    }
    Ok(())
}

pub(crate) fn isolated(_: &mut Results) -> Result<Option<Runner<'static>>> {
    Ok(Some(runner(ISOLATED, start_isolated()?)))
}

pub(crate) fn not_isolated(_: &mut Results) -> Result<Option<Runner<'static>>> {
    Ok(Some(runner(NOT_ISOLATED, start_open()?)))
}

fn start_isolated() -> Result<(Cluster, Shell)> {
    let cluster = member::cluster(N_CPUS)?.start();
    let shell = member::shell(&cluster)?;
    Ok((cluster, shell))
}

fn start_open() -> Result<(Cluster, Shell)> {
    let mut cluster = masters::start(1, &["--services"])?;
    cluster.machines[0].agent_flags.set(&[&format!("--resources=cpus:{N_CPUS};mem:{}", 1024 * N_CPUS)]);
    cluster.start_agent(0);
    cluster.wait_for_agents(1);
    let binary = host::binary()?;
    let path = format!("{}:/usr/bin:/bin", binary.parent().unwrap_or(&binary).display());
    let shell = Shell { env: vec![("PATH", path), ("MESOS_MASTER", cluster.address())], ..shell()? };
    Ok((cluster, shell))
}

fn runner(system: &'static str, (cluster, shell): (Cluster, Shell)) -> Runner<'static> {
    let run = move |program: &str, n_tasks| {
        let n_finished = || {
            masters::count(&cluster, "tasks", "state:finished").ok_or("the master does not list its tasks")
        };
        let (before, start) = (n_finished()?, Instant::now());
        let execute = format!("exec mesos execute --cpus=0.1 --mem=32 --instances={n_tasks} -- '{program}'");
        let has_succeeded = shell.run(&execute).is_ok();
        Ok((ms(start), if has_succeeded { n_finished()? - before } else { 0 }))
    };
    Runner { system, run: Box::new(run) }
}

fn run_service(results: &mut Results, cluster: &Cluster, shell: &Shell) -> Result<()> {
    shell.run("mesos run service --min-healthy=0secs --cpus=0.1 --mem=32 -- 'exec sleep 9999'")?;
    shell.run("mesos scale service 0 --yes")?;
    let scale =
        |n_instances| shell.run(&format!("exec mesos scale service {n_instances} --yes --no-wait")).map(drop);
    let n_running =
        || Ok(masters::count(cluster, "tasks", "state:running").ok_or("the master does not list its tasks")?);
    results.run_service(ISOLATED, scale, n_running)
}

fn app(id: &str) -> Value {
    json!([{"id": id, "cmd": "exec sleep 9999", "cpus": 0.1, "mem": 32, "instances": 0, "portDefinitions": []}])
}

/// Returns the seconds from the kill until an app is created.
fn fail_over() -> Result<f64> {
    let mut cluster = member::cluster(N_CPUS)?.masters(3).start();
    let client = cluster.client(Some(&cluster.member().token));
    let addresses = Vec::from_iter(cluster.machines.iter().map(|machine| machine.address(Role::Master)));
    let create = |id: &str| {
        let body = app(id).to_string();
        let accepts = |master: &SocketAddr| {
            let response = client.send(&(*master).into(), "PUT", APPS, &body);
            response.is_ok_and(|response| (200..300).contains(&response.status))
        };
        until("a master accepts an app", || Ok(addresses.iter().any(accepts)))
    };
    create("/dev/old")?;
    masters::heal(&mut cluster)?;
    let killed = masters::kill_leader(&mut cluster);
    create("/dev/new")?;
    let took = ms(killed) / 1e3;
    until("the leader has both apps", || {
        Ok(["dev/old", "dev/new"].iter().all(|id| cluster.get(&format!("{APPS}/{id}")).is_object()))
    })?;
    Ok(took)
}
