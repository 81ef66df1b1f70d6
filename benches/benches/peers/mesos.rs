//! Mesos, with its registry on disk.

use std::time::Instant;

use mesos_benches::daemons::{self, Daemon, free_port, remove_cgroups, scratch};
use mesos_benches::emulated::Group;
use mesos_benches::http::{get_json, request};
use mesos_benches::{Result, is_full, ms};
use serde_json::{Value, json};

use crate::{FAILOVER, METRICS, Results, is_chosen, median, shell, until};

const FLAGS: [&str; 2] = ["--services", "--services_port=0"];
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
fn start_masters(n: usize) -> Result<Group> {
    let mut masters = Group::of(n, &FLAGS)?;
    until("the services scheduler accepts an app", || {
        masters.find_leader()?;
        Ok(request(masters.leader().address, "PUT", APPS, &app("/service", 0)).is_ok())
    })?;
    Ok(masters)
}

fn on_one_agent(results: &mut Results, system: &'static str, flags: &[&str]) -> Result<()> {
    let (masters, shell, work_dir) =
        (start_masters(1)?, shell()?, format!("--work_dir={}", scratch()?.display()));
    let (master, address) = (format!("--master={}", masters.list()), masters.leader().address);
    let arguments = [&["agent", &master, &work_dir, "--resources=cpus:64;mem:65536"], flags].concat();
    let agent = Daemon::start(&arguments, free_port()?)?;
    until("the agent is registered", || Ok(masters.count("agents", "") == Some(1)))?;

    let execute = format!("exec '{}' execute {master} --cpus=0.1 --mem=32", daemons::binary()?.display());
    let n_finished = || masters.count("tasks", "state:finished").ok_or("the master does not list its tasks");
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
    agent.stop();
    masters.stop();
    Ok(())
}

/// Returns the seconds from the kill until an app is created.
fn fail_over() -> Result<f64> {
    let mut masters = start_masters(3)?;
    let killed = masters.kill_leader();
    let accepts = |master: &Daemon| request(master.address, "PUT", APPS, &app("/new", 0)).is_ok();
    until("a master accepts an app", || Ok(masters.running().iter().any(accepts)))?;
    let took = ms(killed) / 1e3;
    let has_both = |master: &Daemon| {
        ["service", "new"].iter().all(|id| get_json(master.address, &format!("{APPS}/{id}")).is_ok())
    };
    until("the leader has both apps", || Ok(masters.running().iter().any(has_both)))?;
    masters.stop();
    Ok(took)
}
