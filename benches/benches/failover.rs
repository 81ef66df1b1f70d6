//! `cargo bench -p mesos-benches --bench failover [-- registry | storm | process | group | takeover]`: how fast a new
//! master takes over a large cluster. Needs the release binary: `cargo build --release` first.
//!
//! - `registry`: three registrars on nodes of this process, with real connections and one disk; every write is synced.
//!   First one operation at a time, then 1,000 under way.
//! - `storm`: all agents reregister at once with a master that has just read its registry. The time is from the first
//!   reregistration sent to the last one acknowledged. The master has a node of this process with two threads. The
//!   agents share 100 other nodes with two threads in all; each node has one connection to the master, made before.
//!   Meanwhile a process on each of the master's threads asks for a turn every 10 ms, as heartbeats and pings do.
//! - `process`: the same with the master as a process of its own, and its memory.
//! - `group`: the same with a group of three masters, each a process of its own. 1,000 of the agents are registered
//!   before, and are pinged every 2 s. The leader is asked every 2 ms how long ago it received something from the other
//!   masters: its lease lasts 675 ms from then. The bench fails if the leader changes or loses an agent.
//! - `takeover`: three masters as processes of their own; 100 agents and a driver, each on a node of this process. The
//!   leader is killed fifty times, then it hands over twenty times. The time is until the driver has the first offer of
//!   the next leader.

use std::error::Error;
use std::path::Path;

use benches::daemons::{self, scratch};
use benches::emulated::{self, Frameworks, Load, Racks};
use benches::failover::group;
use benches::failover::registry::Group;
use benches::failover::storm::{self, Figures, Storm};
use benches::{Reach, is_full, note, percentile, print_load, row, runs, sized};

/// The allocator of the `mesos` command.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The size of Apache Mesos's own benchmark.
const LARGE: Storm = Storm { n_agents: 20_000, n_tasks: 5, n_nodes: 100 };
const HUGE: Storm = Storm { n_agents: 40_000, n_tasks: 10, n_nodes: 100 };
/// Each agent has a connection of its own. A process cannot open many more files.
const WIDE: Storm = Storm { n_agents: 8_000, n_tasks: 10, n_nodes: 8_000 };

fn main() {
    daemons::run(bench)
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
            row(&format!("{name}, all in one process, best of 3"), best.seconds, "s", Reach::AtMost(bound));
            note("  processor time, agents included", best.processor_seconds, "s");
            show(&best);
        }
    }
    if runs("process") {
        daemons::binary()?;
        let figures = storm::with_a_process(HUGE.sized(), &work)?;
        let what = "40,000 agents, 10 tasks each, the master in its own process";
        row(what, figures.seconds, "s", Reach::AtMost(3.0));
        let mb = figures.resident_bytes.unwrap_or_default() as f64 / 1e6;
        row("  resident memory of the master", mb, "MB", Reach::AtMost(1000.0));
        show(&figures);
        let figures = storm::with_a_process(WIDE.sized(), &work)?;
        row("8,000 agents, each with a connection of its own", figures.seconds, "s", Reach::AtMost(0.6));
        show(&figures);
    }
    if runs("group") {
        daemons::binary()?;
        let figures = group::in_a_group(HUGE.sized(), &work)?;
        note("40,000 agents, 10 tasks each, a group of three masters", figures.seconds, "s");
        // The bound is the lease.
        row("  longest time without a heartbeat", figures.heartbeat_gap_ms, "ms", Reach::AtMost(675.0));
        let bound = Reach::AtMost(group::PING_INTERVAL.as_secs_f64() * 1.5);
        row("  longest time between two pings, due every 2 s", figures.ping_gap_seconds, "s", bound);
        row("  longest wait for an answer", figures.answer_gap_ms, "ms", Reach::AtMost(600.0));
    }
    if runs("takeover") {
        takeover()?;
    }
    Ok(())
}

fn registry(work: &Path) -> Result<(), Box<dyn Error>> {
    let group = Group::start(&work.join("registry"))?;
    let mut took = group.one_at_a_time(sized(200))?;
    row("registry operation, one at a time, median", percentile(&mut took, 0.5), "ms", Reach::AtMost(5.0));
    note("  the slowest of 200", percentile(&mut took, 1.0), "ms");
    let rate = group.concurrent(sized(100_000), sized(1_000))?;
    row("registry operations, 1,000 under way", rate, "per second", Reach::AtLeast(20_000.0));
    group.end()
}

fn show(figures: &Figures) {
    // A heartbeat that waits longer may cause an election.
    row("  longest wait for a turn", figures.longest_wait_ms, "ms", Reach::AtMost(600.0));
    note("  agents told to come back later", figures.n_put_off as f64, "times");
}

fn takeover() -> Result<(), Box<dyn Error>> {
    daemons::binary()?;
    let mut masters = emulated::Group::start(&[])?;
    let agents = Racks::start(&masters, sized(100), "cpus:64;mem:65536")?;
    let framework = Frameworks::start(&masters, 1, Load::default())?;
    let mut took = Vec::new();
    for _ in 0..sized(50) {
        took.push(framework.first_offer(masters.kill_leader())?.as_secs_f64());
        masters.heal()?;
        agents.wait_for_all(&masters)?;
    }
    let (median, slowest) = (percentile(&mut took, 0.5), percentile(&mut took, 1.0));
    row("from the death of the leader to the first offer, median of 50", median, "s", Reach::AtMost(2.0));
    row("  the slowest", slowest, "s", Reach::AtMost(3.0));
    let mut took = Vec::new();
    for _ in 0..sized(20) {
        took.push(framework.first_offer(masters.transfer()?)?.as_secs_f64());
        masters.heal()?;
        agents.wait_for_all(&masters)?;
    }
    let (median, slowest) = (percentile(&mut took, 0.5), percentile(&mut took, 1.0));
    row("from handing over to the first offer, median of 20", median, "s", Reach::AtMost(0.3));
    note("  the slowest", slowest, "s");
    masters.end();
    framework.end();
    agents.end();
    Ok(())
}
