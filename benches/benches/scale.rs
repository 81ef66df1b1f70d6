//! `cargo bench -p mesos-benches --bench scale [-- AGENTS… | connections]`: masters with 100,000 agents (or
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
//! - Connections: the agents above share 1,000 connections. Here 8,000 agents have one each, to a single
//!   master. The file descriptor limit allows no more.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use mesos_benches::daemons::eventually;
use mesos_benches::emulated::{Frameworks, Group, Load, Racks};
use mesos_benches::http::get_json;
use mesos_benches::{
    Result, Target, chosen_parts, daemons, is_full, ms, note, percentile, print_load, rate, row, sized,
};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    daemons::run(|| {
        print_load();
        let parts = chosen_parts();
        if parts.is_empty() {
            bench(if is_full() { 100_000 } else { 50 })?;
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
    let mut masters = Group::start(&["--allocation_interval=10ms"])?;
    let start = Instant::now();
    let agents = Racks::start(&masters, n_agents, "cpus:10;mem:10240")?;
    note("all agents register", ms(start) / 1e3, "s");
    note("  memory of the leader", gigabytes(&masters)?, "GB");

    let start = Instant::now();
    let load = Load { n_lasting: n_tasks / 10 * 9, mean_ms: sized(30_000).into(), ..Load::default() };
    let frameworks = Frameworks::start(&masters, 10, load)?;
    let load = &frameworks.load;
    for tenth in 1..=10 {
        eventually("tasks start", || load.n_started.load(Relaxed) >= n_tasks / 10 * tenth)?;
    }
    note("all tasks start", ms(start) / 1e3, "s");
    // Let the frameworks replace the tasks that finished in the meantime.
    std::thread::sleep(Duration::from_millis(sized(10_000)));
    overhead(&masters, &frameworks)?;
    row("memory of the leader", gigabytes(&masters)?, "GB", Target::AtMost(3.0));
    lists(&masters)?;

    let killed = masters.kill_leader();
    let took = frameworks.first_offer(killed)?.as_secs_f64();
    row("from killing the leader to the first offer", took, "s", Target::AtMost(5.0));
    masters.find_leader()?;
    agents.wait_for_all(&masters)?;
    note("  until all agents have reregistered", ms(killed) / 1e3, "s");
    note("  memory of the new leader", gigabytes(&masters)?, "GB");
    let n_running = masters.metric("master/tasks_running");
    assert!(n_running >= Some(load.n_lasting as f64), "only {n_running:?} tasks run after the failover");

    if chosen_parts().is_empty() {
        placements(&masters, load)?;
    }
    masters.stop();
    frameworks.stop();
    agents.stop();
    Ok(())
}

fn gigabytes(masters: &Group) -> Result<f64> {
    Ok(masters.leader().resident_bytes()? as f64 / 1e9)
}

fn overhead(masters: &Group, frameworks: &Frameworks) -> Result<()> {
    let n_started = || frameworks.load.n_started.load(Relaxed);
    let (start, used, before) = (Instant::now(), masters.leader().cpu_time()?, n_started());
    let mut took = Vec::new();
    for _ in 0..sized(300) {
        took.push(frameworks.overhead()?.as_secs_f64() * 1e3);
        // Make the measurement span more than one round of pings.
        std::thread::sleep(Duration::from_millis(50));
    }
    let used = masters.leader().cpu_time()? - used;
    note("overhead of a launch, median", percentile(&mut took, 0.5), "ms");
    row("  99th percentile", percentile(&mut took, 0.99), "ms", Target::AtMost(50.0));
    note("  other launches meanwhile", rate(n_started() - before, start.elapsed()), "tasks/s");
    note("  the leader uses", used.div_duration_f64(start.elapsed()), "cores");
    Ok(())
}

fn lists(masters: &Group) -> Result<()> {
    for path in ["/views/summary", "/views/agents?rows=60", "/views/tasks?rows=60", "/metrics/snapshot"] {
        let mut took = Vec::new();
        for _ in 0..5 {
            let start = Instant::now();
            get_json(masters.leader().address, path)?;
            took.push(ms(start));
            // The metrics endpoint is rate-limited to two requests per second.
            std::thread::sleep(Duration::from_millis(sized(500)));
        }
        note(&format!("GET {path}, median"), percentile(&mut took, 0.5), "ms");
    }
    Ok(())
}

fn placements(masters: &Group, load: &Load) -> Result<()> {
    load.mean_ms.store(sized(4_000), Relaxed);
    std::thread::sleep(Duration::from_millis(sized(20_000)));
    let (start, before) = (Instant::now(), load.n_started.load(Relaxed));
    std::thread::sleep(Duration::from_millis(sized(60_000)));
    let per_second = rate(load.n_started.load(Relaxed) - before, start.elapsed());
    row("placements, for a minute", per_second, "tasks/s", Target::AtLeast(10_000.0));
    note("  memory of the leader", gigabytes(masters)?, "GB");
    Ok(())
}

/// Measures the master's cost per agent when each agent has its own connection.
fn connections() -> Result<()> {
    let n_agents = if is_full() { 8_000 } else { 5 };
    println!("{n_agents} agents with a connection each");
    let masters = Group::of(1, &["--allocation_interval=10ms"])?;
    let (master, before) = (masters.leader(), masters.leader().anonymous_bytes()?);
    let kilobytes_each =
        || master.anonymous_bytes().map(|now| (now as f64 - before as f64) / 1e3 / n_agents as f64);
    let agents = Racks::of(n_agents, &masters, n_agents, "cpus:10;mem:10240")?;
    let (start, used) = (Instant::now(), master.cpu_time()?);
    // Two rounds of pings.
    std::thread::sleep(Duration::from_millis(sized(30_000)));
    note("the idle master uses", (master.cpu_time()? - used).div_duration_f64(start.elapsed()), "cores");
    note("  memory for each agent", kilobytes_each()?, "KB");
    let frameworks =
        Frameworks::start(&masters, 10, Load { mean_ms: sized(4_000).into(), ..Load::default() })?;
    for n_each in (5..=if is_full() { 50 } else { 5 }).step_by(5) {
        eventually("tasks start", || frameworks.load.n_started.load(Relaxed) >= n_each * n_agents as u64)?;
    }
    note("  with ten tasks, after it has run fifty", kilobytes_each()?, "KB");
    masters.stop();
    frameworks.stop();
    agents.stop();
    Ok(())
}
