//! Mesos, with its registry on disk.

use std::net::SocketAddr;
use std::time::Instant;

use mesos_benches::host::{self, remove_cgroups};
use mesos_benches::http::{get_json, request};
use mesos_benches::{Result, is_full, masters, ms};
use mesos_testkit::{Cluster, Role};
use serde_json::{Value, json};

use crate::{FAILOVER, METRICS, Results, is_chosen, median, shell, until};

const APPS: &str = "/services/v2/apps";

pub(crate) fn bench(results: &mut Results) -> Result<()> {
    results.note(format!(
        "Mesos {}: mesos execute; \"isolated\" is --isolation=auto",
        env!("CARGO_PKG_VERSION")
    ));
    on_one_agent(results, "Mesos", &[])?;
    if is_full() {
        let cgroup = format!("mesos-bench-{}", std::process::id());
        on_one_agent(results, "Mesos, isolated", &["--isolation=auto", &format!("--cgroups_root={cgroup}")])?;
        remove_cgroups(&cgroup);
        crate::stack::on_mesos(results)?;
    }
    if is_chosen("failover", &METRICS) {
        results.add(FAILOVER, "Mesos", median(5, fail_over)?);
    }
    Ok(())
}

fn app(id: &str, instances: usize) -> Value {
    json!([{"id": id, "cmd": "exec sleep 9999", "cpus": 0.1, "mem": 32, "instances": instances, "portDefinitions": []}])
}

/// Starts masters that have an app without instances.
fn start_masters(n: usize) -> Result<Cluster> {
    let cluster = masters::start(n, &["--services"])?;
    until("the services scheduler accepts an app", || {
        Ok(request(masters::leader_address(&cluster), "PUT", APPS, &app("/service", 0)).is_ok())
    })?;
    Ok(cluster)
}

fn on_one_agent(results: &mut Results, system: &'static str, flags: &[&str]) -> Result<()> {
    let (mut cluster, shell) = (start_masters(1)?, shell()?);
    let (master, address) = (format!("--master={}", cluster.address()), masters::leader_address(&cluster));
    cluster.machines[0].agent_flags.set(&[&["--resources=cpus:64;mem:65536"], flags].concat());
    cluster.start_agent(0);
    cluster.wait_for_agents(1);

    let execute = format!("exec '{}' execute {master} --cpus=0.1 --mem=32", host::binary()?.display());
    let n_finished =
        || masters::count(&cluster, "tasks", "state:finished").ok_or("the master does not list its tasks");
    results.run_tasks(system, |program, n| {
        let (before, start) = (n_finished()?, Instant::now());
        let has_succeeded = shell.run(&format!("{execute} --instances={n} -- '{program}'")).is_ok();
        Ok((ms(start), if has_succeeded { n_finished()? - before } else { 0 }))
    })?;
    if is_chosen("service", &METRICS) {
        let n_running = || {
            let shown = get_json(address, &format!("{APPS}/service"))?;
            Ok(shown["app"]["tasksRunning"].as_u64().unwrap_or_default() as usize)
        };
        results.run_service(
            system,
            |n| Ok(request(address, "PUT", APPS, &app("/service", n))?),
            n_running,
        )?;
    }
    Ok(())
}

/// Returns the seconds from the kill until an app is created.
fn fail_over() -> Result<f64> {
    let mut cluster = start_masters(3)?;
    let addresses = Vec::from_iter(cluster.machines.iter().map(|machine| machine.address(Role::Master)));
    let killed = masters::kill_leader(&mut cluster);
    let accepts = |master: &SocketAddr| request(*master, "PUT", APPS, &app("/new", 0)).is_ok();
    until("a master accepts an app", || Ok(addresses.iter().any(accepts)))?;
    let took = ms(killed) / 1e3;
    until("the leader has both apps", || {
        Ok(["service", "new"].iter().all(|id| cluster.get(&format!("{APPS}/{id}")).is_object()))
    })?;
    Ok(took)
}
