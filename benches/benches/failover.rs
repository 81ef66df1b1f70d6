//! `cargo bench --workspace --bench failover [-- registry | storm | process | group | takeover]`: master
//! failover time in a large cluster. Needs the release binary: run `cargo build --release` first.
//!
//! - `registry`: three in-process registrars with real connections and one disk; every write is fsynced.
//!   First one operation at a time, then 1,000 in flight.
//! - `storm`: all agents reregister at once with a master that has just recovered its registry. Measures from
//!   the first reregistration sent to the last one acknowledged. The master runs on an in-process node with
//!   two threads. The agents share 100 other nodes with two threads in total; each node has one
//!   pre-established connection to the master. Meanwhile a probe on each master thread measures scheduling
//!   delay every 10 ms, as heartbeats and pings would experience it.
//! - `process`: like `storm`, with the master in its own OS process. Also reports its memory usage.
//! - `group`: like `storm`, with three masters in their own OS processes. 1,000 of the agents are registered
//!   beforehand and are pinged every 2 s. The leader is polled every 2 ms for the time since it last heard
//!   from the other masters; its lease lasts at most 675 ms from then. Fails if the leader changes or loses an agent.
//! - `takeover`: three master processes, with 100 agents and a scheduler driver on in-process nodes. The
//!   leader is killed 50 times, then transfers leadership 20 times. Measures the time until the driver gets
//!   the new leader's first offer.

use std::error::Error;
use std::path::Path;

use mesos_benches::emulated::{Frameworks, Load, Racks};
use mesos_benches::failover::registry::Registrars;
use mesos_benches::failover::storm::{Figures, Storm};
use mesos_benches::failover::{group, storm};
use mesos_benches::host::scratch;
use mesos_benches::{Target, host, is_full, masters, note, percentile, print_load, row, runs, sized};

/// The same global allocator as in the `mesos` binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The size of Apache Mesos's own benchmark.
const LARGE: Storm = Storm { n_agents: 20_000, n_tasks: 5, n_nodes: 100 };
const HUGE: Storm = Storm { n_agents: 40_000, n_tasks: 10, n_nodes: 100 };
/// One connection per agent. The file descriptor limit does not allow many more.
const WIDE: Storm = Storm { n_agents: 8_000, n_tasks: 10, n_nodes: 8_000 };

fn main() {
    host::run(bench)
}

fn bench() -> Result<(), Box<dyn Error>> {
    print_load();
    let work = scratch()?;
    if runs("registry") {
        registry(&work)?;
    }
    if runs("storm") {
        for (name, storm, bound) in
            [("20,000 agents, 5 tasks each", LARGE, 0.6), ("40,000 agents, 10 tasks each", HUGE, 3.0)]
        {
            let mut best = storm::in_one_process(storm.sized(), &work)?;
            for _ in 1..if is_full() { 3 } else { 1 } {
                let figures = storm::in_one_process(storm.sized(), &work)?;
                if figures.seconds < best.seconds {
                    best = figures;
                }
            }
            row(&format!("{name}, all in one process, best of 3"), best.seconds, "s", Target::AtMost(bound));
            note("  CPU time, agents included", best.cpu_seconds, "s");
            show(&best);
        }
    }
    if runs("process") {
        let figures = storm::with_a_process(HUGE.sized())?;
        let what = "40,000 agents, 10 tasks each, the master in its own process";
        row(what, figures.seconds, "s", Target::AtMost(3.0));
        let mb = figures.resident_bytes.unwrap_or_default() as f64 / 1e6;
        row("  resident memory of the master", mb, "MB", Target::AtMost(1000.0));
        show(&figures);
        let figures = storm::with_a_process(WIDE.sized())?;
        row("8,000 agents, each with a connection of its own", figures.seconds, "s", Target::AtMost(0.6));
        show(&figures);
    }
    if runs("group") {
        let figures = group::in_a_group(HUGE.sized())?;
        note("40,000 agents, 10 tasks each, a group of three masters", figures.seconds, "s");
        // The bound is the lease duration.
        row("  longest time without a heartbeat", figures.heartbeat_gap_ms, "ms", Target::AtMost(675.0));
        let bound = Target::AtMost(group::PING_INTERVAL.as_secs_f64() * 1.5);
        row("  longest time between two pings, due every 2 s", figures.ping_gap_seconds, "s", bound);
        row("  longest wait for a response", figures.answer_gap_ms, "ms", Target::AtMost(600.0));
    }
    if runs("takeover") {
        takeover()?;
    }
    Ok(())
}

fn registry(work: &Path) -> Result<(), Box<dyn Error>> {
    let group = Registrars::start(&work.join("registry"))?;
    let mut took = group.one_at_a_time(sized(200))?;
    row("registry operation, one at a time, median", percentile(&mut took, 0.5), "ms", Target::AtMost(5.0));
    note("  the slowest of 200", percentile(&mut took, 1.0), "ms");
    let rate = group.concurrent(sized(100_000), sized(1_000))?;
    row("registry operations, 1,000 in flight", rate, "per second", Target::AtLeast(20_000.0));
    group.stop()
}

fn show(figures: &Figures) {
    // A heartbeat that is delayed longer may trigger an election.
    row("  longest scheduling delay", figures.longest_wait_ms, "ms", Target::AtMost(600.0));
    note("  reregistrations deferred", figures.n_deferred as f64, "times");
}

fn takeover() -> Result<(), Box<dyn Error>> {
    let mut cluster = masters::start(3, &[])?;
    let agents = Racks::start(&cluster, sized(100), "cpus:64;mem:65536")?;
    let framework = Frameworks::start(&cluster, 1, Load::default())?;
    let mut took = Vec::new();
    for _ in 0..sized(50) {
        took.push(framework.first_offer(masters::kill_leader(&mut cluster))?.as_secs_f64());
        masters::heal(&mut cluster)?;
        agents.wait_for_all(&cluster)?;
    }
    let (median, slowest) = (percentile(&mut took, 0.5), percentile(&mut took, 1.0));
    row("from killing the leader to the first offer, median of 50", median, "s", Target::AtMost(0.5));
    row("  the slowest", slowest, "s", Target::AtMost(3.0));
    let mut took = Vec::new();
    for _ in 0..sized(20) {
        took.push(framework.first_offer(masters::transfer(&cluster)?)?.as_secs_f64());
        masters::heal(&mut cluster)?;
        agents.wait_for_all(&cluster)?;
    }
    let (median, slowest) = (percentile(&mut took, 0.5), percentile(&mut took, 1.0));
    row("from leadership transfer to the first offer, median of 20", median, "s", Target::AtMost(0.3));
    note("  the slowest", slowest, "s");
    drop(cluster);
    framework.stop();
    agents.stop();
    Ok(())
}
