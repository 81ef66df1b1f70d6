//! `cargo bench --workspace --bench scale [-- AGENTS… | connections]`: masters with 50,000 agents (or
//! `AGENTS`) and ten tasks per agent. Needs the release binary: run `cargo build --release` first.
//!
//! Three masters run as separate processes. This process emulates the agents, with ten CPUs each, and runs
//! ten frameworks that use every CPU. 90% of the tasks never finish; the rest take 30 s on average, as in the
//! Mesos paper (Hindman et al., NSDI 2011). All processes share this machine's cores.
//!
//! - Overhead (figure 10 of the paper): from starting a new framework until its single zero-length task has
//!   finished.
//! - Views: the requests that the web UI makes.
//! - Failover: the leader is killed.
//! - Placements: the short tasks take 4 s, so they finish faster than the master can replace them. Each sends
//!   two status updates, which are acknowledged. Skipped if `AGENTS` is given.
//! - Connections: the agents above share 1,000 connections. Here 20,000 agents have one each, to a single
//!   master. That needs a hard limit of 27,000 open files; with a lower limit, fewer agents start.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Command, Stdio};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use mesos_benches::emulated::{Frameworks, Load, Racks};
use mesos_benches::host::eventually;
use mesos_benches::http::get_json;
use mesos_benches::{
    Result, Target, chosen_parts, host, is_full, masters, ms, note, percentile, print_load, rate, row, sized,
};
use mesos_testkit::{Cluster, free_port};
use nix::sys::resource::{Resource, getrlimit};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    host::run(|| {
        let parts = chosen_parts();
        if parts.first().is_some_and(|it| it == "emulate") {
            return emulate(&parts[1..]);
        }
        print_load();
        if parts.is_empty() {
            bench(if is_full() { 50_000 } else { 50 })?;
            return connections();
        }
        parts.iter().try_for_each(|part| match part.as_str() {
            "connections" => connections(),
            n => bench(n.parse().map_err(|_| format!("`{n}` is not a number of agents, nor `connections`"))?),
        })
    })
}

fn bench(n_agents: usize) -> Result<()> {
    let n_tasks = 10 * n_agents as u64;
    println!("{n_agents} agents, {n_tasks} tasks");
    let mut cluster = masters::start(3, &["--allocation_interval=10ms"])?;
    let start = Instant::now();
    let agents = Racks::start(&cluster, n_agents, "cpus:10;mem:10240")?;
    note("all agents register", ms(start) / 1e3, "s");
    note("  memory of the leader", gigabytes(&cluster), "GB");

    let start = Instant::now();
    let load = Load { n_lasting: n_tasks / 10 * 9, mean_ms: sized(30_000).into(), ..Load::default() };
    let frameworks = Frameworks::start(&cluster, 10, load)?;
    let load = &frameworks.load;
    for tenth in 1..=10 {
        eventually("tasks start", || load.n_started.load(Relaxed) >= n_tasks / 10 * tenth)?;
    }
    note("all tasks start", ms(start) / 1e3, "s");
    // Let the frameworks replace the tasks that finished in the meantime.
    std::thread::sleep(Duration::from_millis(sized(10_000)));
    overhead(&cluster, &frameworks)?;
    row("memory of the leader", gigabytes(&cluster), "GB", Target::AtMost(3.0));
    lists(&cluster)?;

    let killed = masters::kill_leader(&mut cluster);
    let took = frameworks.first_offer(killed)?.as_secs_f64();
    row("from killing the leader to the first offer", took, "s", Target::AtMost(5.0));
    agents.wait_for_all(&cluster)?;
    note("  until all agents have reregistered", ms(killed) / 1e3, "s");
    note("  memory of the new leader", gigabytes(&cluster), "GB");
    let n_running = masters::metric(&cluster, "master/tasks_running");
    assert!(n_running >= Some(load.n_lasting as f64), "only {n_running:?} tasks run after the failover");

    if chosen_parts().is_empty() {
        placements(&cluster, load)?;
    }
    drop(cluster);
    frameworks.stop();
    agents.stop();
    Ok(())
}

fn gigabytes(cluster: &Cluster) -> f64 {
    masters::leader(cluster).memory("VmRSS") as f64 / 1e9
}

fn overhead(cluster: &Cluster, frameworks: &Frameworks) -> Result<()> {
    let n_started = || frameworks.load.n_started.load(Relaxed);
    let (start, used, before) = (Instant::now(), masters::leader(cluster).cpu_time(), n_started());
    let mut took = Vec::new();
    for _ in 0..sized(300) {
        took.push(frameworks.overhead()?.as_secs_f64() * 1e3);
        // Make the measurement span more than one round of pings.
        std::thread::sleep(Duration::from_millis(50));
    }
    let used = masters::leader(cluster).cpu_time() - used;
    note("overhead of a launch, median", percentile(&mut took, 0.5), "ms");
    row("  99th percentile", percentile(&mut took, 0.99), "ms", Target::AtMost(50.0));
    note("  other launches meanwhile", rate(n_started() - before, start.elapsed()), "tasks/s");
    note("  the leader uses", used.div_duration_f64(start.elapsed()), "cores");
    Ok(())
}

fn lists(cluster: &Cluster) -> Result<()> {
    for path in ["/views/summary", "/views/agents?rows=60", "/views/tasks?rows=60", "/metrics/snapshot"] {
        let mut took = Vec::new();
        for _ in 0..5 {
            let (leader, start) = (masters::leader_address(cluster), Instant::now());
            get_json(leader, path)?;
            took.push(ms(start));
            // The metrics endpoint is rate-limited to two requests per second.
            std::thread::sleep(Duration::from_millis(sized(500)));
        }
        note(&format!("GET {path}, median"), percentile(&mut took, 0.5), "ms");
    }
    Ok(())
}

fn placements(cluster: &Cluster, load: &Load) -> Result<()> {
    load.mean_ms.store(sized(4_000), Relaxed);
    std::thread::sleep(Duration::from_millis(sized(20_000)));
    let (start, before) = (Instant::now(), load.n_started.load(Relaxed));
    std::thread::sleep(Duration::from_millis(sized(60_000)));
    let per_second = rate(load.n_started.load(Relaxed) - before, start.elapsed());
    row("placements, for a minute", per_second, "tasks/s", Target::AtLeast(10_000.0));
    note("  memory of the leader", gigabytes(cluster), "GB");
    Ok(())
}

/// Measures the master's cost per agent when each agent has its own connection.
fn connections() -> Result<()> {
    // An emulated agent needs two file descriptors, and a third while the master verifies its address.
    const AGENTS_PER_PROCESS: u32 = 2_500;
    // A master uses at most three quarters of its limit for connections. The frameworks and this benchmark need some.
    let (wanted, limit) = (if is_full() { 20_000 } else { 5 }, getrlimit(Resource::RLIMIT_NOFILE)?.1);
    let n_agents = (limit / 4 * 3 - 100).min(wanted) as u32;
    println!(
        "{n_agents} agents with a connection each, of {wanted}; the hard limit on open files is {limit}"
    );
    let cluster = masters::start(1, &["--allocation_interval=10ms"])?;
    let (master, before) = (masters::leader(&cluster), masters::leader(&cluster).memory("RssAnon"));
    let kilobytes_each = || (master.memory("RssAnon") as f64 - before as f64) / 1e3 / f64::from(n_agents);
    let (mut emulators, port) = (Vec::new(), free_port());
    for first in (0..n_agents).step_by(AGENTS_PER_PROCESS as usize) {
        let end = n_agents.min(first + AGENTS_PER_PROCESS);
        let mut emulator = Command::new(std::env::current_exe()?);
        emulator.args(["emulate", &masters::list(&cluster).to_string()]);
        emulators.push(
            emulator
                .args([port.into(), first, end].map(|it| it.to_string()))
                .stdin(Stdio::piped())
                .spawn()?,
        );
        eventually("the agents register", || {
            masters::metric(&cluster, "master/slaves_active") == Some(end.into())
        })?;
    }
    note(
        "the master's CPU time to register an agent",
        master.cpu_time().as_secs_f64() * 1e3 / f64::from(n_agents),
        "ms",
    );
    let (start, used) = (Instant::now(), master.cpu_time());
    // Two rounds of pings.
    std::thread::sleep(Duration::from_millis(sized(30_000)));
    note("the idle master uses", (master.cpu_time() - used).div_duration_f64(start.elapsed()), "cores");
    note("  file descriptors", master.n_descriptors() as f64, "");
    note("  memory for each agent", kilobytes_each(), "KB");
    let frameworks =
        Frameworks::start(&cluster, 10, Load { mean_ms: sized(4_000).into(), ..Load::default() })?;
    for n_each in [5, 10] {
        eventually("tasks start", || {
            frameworks.load.n_started.load(Relaxed) >= n_each * u64::from(n_agents)
        })?;
    }
    note("  with ten tasks", kilobytes_each(), "KB");
    assert_eq!(masters::metric(&cluster, "master/slaves_active"), Some(n_agents.into()), "no agent is lost");
    drop(cluster);
    frameworks.stop();
    emulators.iter_mut().try_for_each(|it| it.wait().map(drop))?;
    Ok(())
}

/// Runs the agents `FIRST..END` of [`connections`] until stdin is closed.
fn emulate(arguments: &[String]) -> Result<()> {
    let [masters, port, first, end] = arguments else { return Err("expected MASTERS PORT FIRST END".into()) };
    libprocess::open_files::raise_limit();
    // Each agent has its own IP, because the listeners and the connections would use up the ephemeral ports of one.
    let (port, base) = (port.parse::<u16>()?, Ipv4Addr::new(127, 1, 0, 1).to_bits());
    let address = |n: u32| SocketAddr::from((Ipv4Addr::from_bits(base + n), port));
    let addresses: Vec<_> = (first.parse()?..end.parse()?).map(address).collect();
    let _agents = Racks::spawn(&addresses, &masters.parse()?, addresses.len(), "cpus:10;mem:10240")?;
    std::io::stdin().read_line(&mut String::new())?;
    std::process::exit(0)
}
