//! The same Compose file and image on Mesos and on Docker Swarm, each with one machine.
//!
//! The file avoids Swarm's routing mesh, because that needs IPVS, which not every kernel has.

use std::net::SocketAddr;
use std::time::Instant;

use mesos_benches::host::{remove_cgroups, scratch};
use mesos_benches::http::Connection;
use mesos_benches::peers::Docker;
use mesos_benches::{Result, ms};
use mesos_testkit::{Cluster, TestImage};

use crate::{DEPLOY, METRICS, Results, SCALE, STACK_MEMORY, UPDATE, is_chosen, processes, shell, until};

const REPLICAS: usize = 50;
const PORT: u16 = 8000;
/// The arguments of `sleep`, by which the two versions of the replicas differ.
const OLD: &str = "99991";
const NEW: &str = "99992";
const SWARM: &str = "Swarm";

fn image() -> TestImage {
    TestImage::with(&["/bin/busybox", "/bin/sleep"])
}

/// Neither program handles SIGTERM. Swarm does not wait for `monitor`, so Mesos need not either.
fn compose_file(system: &str, replicas: usize, version: &str) -> String {
    // Swarm's virtual addresses need IPVS, which not every kernel has.
    let endpoint_mode = if system == SWARM { "dnsrr" } else { "vip" };
    format!(
        r#"version: "3.8"
services:
  web:
    image: bench:latest
    command: [/bin/busybox, httpd, -f, -p, "80", -h, /etc]
    stop_signal: SIGKILL
    ports: [{{target: 80, published: {PORT}, mode: host}}]
    deploy: {{endpoint_mode: {endpoint_mode}}}
  worker:
    image: bench:latest
    command: [/bin/sleep, "{version}"]
    stop_signal: SIGKILL
    deploy:
      replicas: {replicas}
      endpoint_mode: {endpoint_mode}
      update_config: {{order: start-first, parallelism: 10, monitor: 0s}}
"#
    )
}

fn answers() -> bool {
    let web = SocketAddr::from(([127, 0, 0, 1], PORT));
    Connection::open(web).and_then(|mut it| it.get("/name", &mut Vec::new())).is_ok()
}

/// `deploy` applies the Compose file at a path, and does not wait. Its effect is observed from outside.
fn measure(results: &mut Results, system: &'static str, deploy: impl Fn(&str) -> Result<()>) -> Result<()> {
    let path = scratch()?.join("compose.yaml");
    let time = |replicas: usize, version: &str| -> Result<f64> {
        std::fs::write(&path, compose_file(system, replicas, version))?;
        let start = Instant::now();
        deploy(&path.to_string_lossy())?;
        until("the stack runs as its file says", || {
            let running = processes::arguments_of_instances()?;
            Ok(running.len() == replicas && running.iter().all(|it| it == version) && answers())
        })?;
        Ok(ms(start) / 1e3)
    };
    let mut add = |metric, value| results.add_one(metric, system, value);
    add(DEPLOY, time(0, OLD)?);
    add(SCALE, time(REPLICAS, OLD)?);
    add(STACK_MEMORY, processes::overhead_bytes()? / 1e6);
    add(UPDATE, time(REPLICAS, NEW)?);
    Ok(())
}

/// Runs as a member, on a machine from `mesos init`.
pub(crate) fn on_mesos(results: &mut Results) -> Result<()> {
    if !is_chosen("stack", &METRICS) {
        return Ok(());
    }
    let cluster = Cluster::builder().agent_flags(&["--resources=cpus:64;mem:65536"]).start();
    let images = cluster.dir.path().join("images");
    std::fs::create_dir(&images)?;
    image().save(&images.join("bench:latest.tar"));
    // Both systems have run the image once before they are timed.
    cluster.ok(&["execute", "--image=bench:latest", "--", "/bin/sleep", "0"]);
    measure(results, "Mesos", |file| {
        cluster.ok(&["deploy", file, "--stack=bench", "--yes", "--no-wait"]);
        Ok(())
    })?;
    cluster.ok(&["rm", "stack:bench", "--yes"]);
    Ok(())
}

pub(crate) fn on_swarm(results: &mut Results) -> Result<()> {
    let shell = shell()?;
    let Ok(version) = shell.run("dockerd --version") else {
        results.note("Docker is not installed".to_owned());
        return Ok(());
    };
    if !is_chosen("stack", &METRICS) {
        return Ok(());
    }
    let version = version.trim_start_matches("Docker version ").split(['+', ',']).next().unwrap_or_default();
    results.note(format!("Swarm {version}: docker stack deploy, no routing mesh"));
    let cgroup = format!("mesos-bench-swarm-{}", std::process::id());
    let docker = Docker::start(&shell.directory, &cgroup, &image().layers[0])?;
    docker.call(&["swarm", "init", "--advertise-addr=127.0.0.2"])?;
    docker.call(&["run", "--rm", "bench", "/bin/sleep", "0"])?;
    let measured = measure(results, SWARM, |file| {
        docker.call(&["stack", "deploy", "--resolve-image=never", "--compose-file", file, "bench"])?;
        Ok(())
    });
    docker.call(&["swarm", "leave", "--force"])?;
    drop(docker);
    until("Swarm's containers have exited", || Ok(remove_cgroups(&cgroup)))?;
    measured
}
