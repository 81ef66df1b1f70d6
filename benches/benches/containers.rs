//! `cargo bench --workspace --bench containers`: isolation overhead, compared with other container
//! runtimes. Needs root and the release binary: run `cargo build --release` first.
//!
//! The agent runs with `--isolation=auto`. To select parts, append their names: `-- host bridge statistics`.
//!
//! - `start`: median time from the ACCEPT to TASK_RUNNING without isolators, with them, and with an image.
//! - `host`: a container that runs `/bin/true` from an image on the host network, through the agent API, `runc run` and
//!   `crun run`.
//! - `bridge`: the same on `mesos-bridge`, compared with `docker run`.
//! - `storm`: one ACCEPT launches 500 `true` tasks. Time to the last TASK_FINISHED.
//! - `statistics`: latency of `GET /containers` with 1,000 containers, and the CPU time that one request per second adds
//!   to an idle agent.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use mesos_api::v1::scheduler::call;
use mesos_api::v1::{ContainerInfo, Image, NetworkInfo, TaskState, container_info, image};
use mesos_benches::host::{eventually, scratch};
use mesos_benches::http::{Connection, JSON, get_json};
use mesos_benches::images::{Registry, layer, programs};
use mesos_benches::launch::{accept, offer_of, task};
use mesos_benches::scheduler::{Scheduler, of};
use mesos_benches::{
    Target, chosen_parts, host, is_full, masters, ms, note, peers, percentile, print_load, row, runs, sized,
};
use mesos_testkit::{Cluster, Role};
use serde_json::{Value, json};

const PARTS: [&str; 5] = ["start", "host", "bridge", "storm", "statistics"];
const RESOURCES: &str = "--resources=cpus:1000;mem:262144;disk:65536";

fn main() {
    host::run(bench)
}

/// A framework, on a cluster with one agent.
struct Launcher {
    scheduler: Scheduler,
    cluster: Cluster,
}

impl Launcher {
    fn start(agent_flags: &[&str]) -> io::Result<Launcher> {
        let cluster = masters::cluster()?.agent_flags(&[RESOURCES]).agent_flags(agent_flags).start();
        Ok(Launcher { scheduler: Scheduler::subscribe(masters::leader_address(&cluster))?, cluster })
    }

    fn agent(&self) -> SocketAddr {
        self.cluster.machines[0].address(Role::Agent)
    }

    /// Returns the milliseconds from the ACCEPT to TASK_RUNNING, then kills the task.
    fn launch(&mut self, id: &str, image: Option<&str>) -> io::Result<f64> {
        let scheduler = &mut self.scheduler;
        let offer = offer_of(scheduler, "cpus:0.1;mem:32")?;
        let agent_id = Some(offer.agent_id.clone());
        let mut task = task(&offer, id.to_owned(), "exec sleep 10000", "cpus:0.1;mem:32");
        let task_id = task.task_id.clone();
        task.container = image.map(container);
        let start = Instant::now();
        accept(scheduler, offer, vec![task])?;
        scheduler.wait_for(TaskState::TaskRunning)?;
        let took = ms(start);
        let kill = call::Kill { task_id, agent_id, kill_policy: None };
        scheduler.call(mesos_api::v1::scheduler::Call { kill: Some(kill), ..of(call::Type::Kill) })?;
        scheduler.wait_for(TaskState::TaskKilled)?;
        scheduler.settle()?;
        Ok(took)
    }
}

fn container(image: &str) -> ContainerInfo {
    let docker = Some(image::Docker { name: format!("{image}:1"), ..Default::default() });
    let image = Image { r#type: image::Type::Docker as i32, docker, ..Default::default() };
    ContainerInfo {
        r#type: container_info::Type::Mesos as i32,
        mesos: Some(container_info::MesosInfo { image: Some(image) }),
        ..Default::default()
    }
}

fn bench() -> Result<(), Box<dyn Error>> {
    host::binary()?;
    if !nix::unistd::geteuid().is_root() {
        if std::env::var("CI").as_deref() == Ok("true") {
            return Err("the bench `containers` needs root".into());
        }
        println!("skipped: containers with isolators need root");
        return Ok(());
    }
    if let Some(part) = chosen_parts().iter().find(|it| !PARTS.contains(&it.as_str())) {
        return Err(format!("unknown part `{part}`; choose from {}", PARTS.join(", ")).into());
    }
    print_load();
    peers::leave_host_network()?;
    let work = scratch()?;
    let registry = Registry::start()?;
    let root = layer(&programs(&["/bin/sh", "/bin/sleep", "/bin/true"])?, b"")?;
    registry.add("small", vec![root.clone()]);
    let above = (0..9u8).map(|n| layer(&Default::default(), &[n]));
    registry.add("layers", std::iter::once(Ok(root.clone())).chain(above).collect::<io::Result<_>>()?);
    let groups = format!("mesos-bench-{}", std::process::id());
    let flags = [
        "--isolation=auto",
        &format!("--cgroups_root={groups}"),
        &format!("--docker_registry=http://{}", registry.address),
    ];
    let mut isolated = Launcher::start(&flags)?;

    if runs("start") {
        let mut plain = Launcher::start(&[])?;
        starts(&mut plain, &mut isolated)?;
    }
    if runs("host") {
        on_host_network(&work.join("bundle"), isolated.agent())?;
    }
    if runs("bridge") {
        on_bridge(&work.join("docker"), isolated.agent(), &groups, &root.blob)?;
    }
    if runs("storm") {
        storm(&mut isolated.scheduler)?;
    }
    if runs("statistics") {
        statistics(&mut isolated)?;
    }

    drop(isolated);
    host::remove_cgroups(&groups);
    Ok(())
}

fn starts(plain: &mut Launcher, isolated: &mut Launcher) -> io::Result<()> {
    // Pull the image before measuring.
    isolated.launch("first", Some("layers"))?;
    let (mut without, mut with, mut in_image) = (Vec::new(), Vec::new(), Vec::new());
    for n in 0..sized(30) {
        without.push(plain.launch(&format!("plain-{n}"), None)?);
        with.push(isolated.launch(&format!("isolated-{n}"), None)?);
        in_image.push(isolated.launch(&format!("image-{n}"), Some("layers"))?);
    }
    let [without, with, in_image] = [without, with, in_image].map(|mut took| percentile(&mut took, 0.5));
    note("a task without isolators, to TASK_RUNNING, median", without, "ms");
    row("  with namespaces and cgroups: longer by", (with - without).max(0.001), "ms", Target::AtMost(3.0));
    row(
        "  with an image of ten layers, too: longer by",
        (in_image - with).max(0.001),
        "ms",
        Target::AtMost(10.0),
    );
    Ok(())
}

/// Sends a v1 API call to the agent and returns the response.
fn call_agent(agent: &mut Connection, call: &Value) -> io::Result<Value> {
    let mut body = Vec::new();
    let headers = [JSON[0], ("Accept", "application/json")];
    agent.request("POST", "/api/v1", &headers, call.to_string().as_bytes(), &mut body)?;
    Ok(serde_json::from_slice(&body).unwrap_or_default())
}

/// Runs `/bin/true` in `n` containers, one after the other, and returns the milliseconds from each launch to the exit.
fn lifecycles(agent: SocketAddr, container: &ContainerInfo, n: usize) -> Result<Vec<f64>, Box<dyn Error>> {
    let mut agent = Connection::open(agent)?;
    let mut took = Vec::new();
    for _ in 0..n {
        let id = json!({ "value": format!("life-{:x}", rand::random::<u64>()) });
        let launch = json!({ "type": "LAUNCH_CONTAINER", "launch_container": {
            "container_id": id, "command": { "shell": false, "value": "/bin/true" }, "container": container,
            "resources": [{ "name": "mem", "type": "SCALAR", "scalar": { "value": 32.0 } }],
        } });
        let wait = json!({ "type": "WAIT_CONTAINER", "wait_container": { "container_id": id } });
        let start = Instant::now();
        call_agent(&mut agent, &launch)?;
        let ended = call_agent(&mut agent, &wait)?;
        took.push(ms(start));
        if ended["wait_container"]["exit_status"] != 0 {
            return Err(format!("/bin/true has failed: {ended}").into());
        }
    }
    Ok(took)
}

/// Compares the agent with a peer, which `run_peer` runs a given number of times. The two take turns, because a
/// machine's speed drifts. The agent should be `factor` times as fast.
fn compare(
    agent: SocketAddr,
    container: &ContainerInfo,
    peer: &str,
    factor: f64,
    run_peer: impl Fn(usize) -> io::Result<Vec<f64>>,
) -> Result<(), Box<dyn Error>> {
    let (n_turns, n_runs) = if is_full() { (5, 10) } else { (1, 1) };
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..n_turns {
        ours.extend(lifecycles(agent, container, n_runs)?);
        theirs.extend(run_peer(n_runs)?);
    }
    let [ours, theirs] = [ours, theirs].map(|mut took| percentile(&mut took, 0.5));
    note(&format!("  by `{peer} run`"), theirs, "ms");
    row("  by the agent, taking turns with it", ours, "ms", Target::AtMost(theirs / factor));
    Ok(())
}

fn on_host_network(bundle: &Path, agent: SocketAddr) -> Result<(), Box<dyn Error>> {
    let container = container("small");
    let mut took = lifecycles(agent, &container, sized(20))?;
    note("launch to exit of /bin/true in an image, host network, median", percentile(&mut took, 0.5), "ms");
    // `runc` also generates the bundle that `crun` uses.
    if !peers::is_installed("runc") {
        return Ok(());
    }
    peers::make_bundle(bundle, "/bin/true")?;
    for (runtime, factor) in [("runc", 3.0), ("crun", 1.0)] {
        if peers::is_installed(runtime) {
            compare(agent, &container, runtime, factor, |n| peers::run_bundle(runtime, bundle, n))?;
        }
    }
    Ok(())
}

fn on_bridge(work: &Path, agent: SocketAddr, cgroup: &str, layer: &[u8]) -> Result<(), Box<dyn Error>> {
    let bridge = NetworkInfo { name: Some("mesos-bridge".into()), ..Default::default() };
    let container = ContainerInfo { network_infos: vec![bridge], ..container("small") };
    let mut took = lifecycles(agent, &container, sized(20))?;
    note("launch to exit of /bin/true in an image, bridge, median", percentile(&mut took, 0.5), "ms");
    // The engine takes seconds to start, which is too long for a smoke test.
    if !is_full() || !peers::is_installed("dockerd") {
        return Ok(());
    }
    let docker = peers::Docker::start(work, cgroup, layer)?;
    compare(agent, &container, "docker", 3.0, |n| (0..n).map(|_| docker.run("/bin/true")).collect())
}

fn storm(scheduler: &mut Scheduler) -> io::Result<()> {
    let n_tasks = sized(500);
    let offer = offer_of(scheduler, "cpus:900")?;
    let tasks = (0..n_tasks).map(|n| task(&offer, format!("storm-{n}"), "true", "cpus:0.1;mem:32"));
    let (tasks, start) = (tasks.collect(), Instant::now());
    accept(scheduler, offer, tasks)?;
    for _ in 0..n_tasks {
        scheduler.wait_for(TaskState::TaskFinished)?;
    }
    row("500 isolated tasks at once, until the last has finished", ms(start) / 1e3, "s", Target::AtMost(5.0));
    scheduler.settle()
}

fn statistics(launcher: &mut Launcher) -> Result<(), Box<dyn Error>> {
    let n_tasks: usize = sized(1000);
    let offer = offer_of(&mut launcher.scheduler, "cpus:900")?;
    let tasks =
        (0..n_tasks).map(|n| task(&offer, format!("stays-{n}"), "exec sleep 10000", "cpus:0.1;mem:32"));
    let tasks = tasks.collect();
    accept(&mut launcher.scheduler, offer, tasks)?;
    for _ in 0..n_tasks {
        launcher.scheduler.wait_for(TaskState::TaskRunning)?;
    }
    let n_looks: usize = sized(20);
    let interval = if is_full() { Duration::from_secs(1) } else { Duration::ZERO };
    // Exclude the end of the launches, and the first request, which opens the files.
    launcher.scheduler.settle()?;
    get_json(launcher.agent(), "/containers")?;
    std::thread::sleep(interval);
    let before = launcher.cluster.agents[0].cpu_time();
    std::thread::sleep(interval * n_looks as u32);
    let idle = (launcher.cluster.agents[0].cpu_time() - before).as_secs_f64() / n_looks as f64;
    let (mut took, before) = (Vec::new(), launcher.cluster.agents[0].cpu_time());
    for _ in 0..n_looks {
        let start = Instant::now();
        let all = get_json(launcher.agent(), "/containers")?;
        took.push(ms(start));
        let all = all.as_array().into_iter().flatten();
        let staying = all.filter(|it| it["executor_id"].as_str().is_some_and(|id| id.starts_with("stays-")));
        let measured = staying.filter(|it| it["statistics"]["mem_rss_bytes"].is_u64());
        if measured.count() != n_tasks {
            return Err(format!("not all of {n_tasks} containers are measured").into());
        }
        std::thread::sleep(interval.saturating_sub(start.elapsed()));
    }
    let used = (launcher.cluster.agents[0].cpu_time() - before).as_secs_f64() / n_looks as f64;
    row("statistics of 1,000 containers, median", percentile(&mut took, 0.5), "ms", Target::AtMost(50.0));
    note("  the agent without requests: of a core", idle * 100.0, "%");
    row("  added by one request per second", (used - idle) * 100.0, "%", Target::AtMost(3.0));
    launcher.scheduler.call(of(call::Type::Teardown))?;
    launcher.scheduler.settle()?;
    let containers = || get_json(launcher.agent(), "/containers").unwrap_or_default();
    eventually("all tasks have exited", || containers().as_array().is_some_and(Vec::is_empty))?;
    Ok(())
}
