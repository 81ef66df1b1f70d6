//! `cargo bench -p mesos-benches --bench simulate`: how long `mesos simulate` takes for a day of a busy cluster.

use mesos_benches::{Target, note, row, sized, timed};
use mesos_simulate::scenario::Scenario;

/// The same global allocator as in the `mesos` binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Returns a one-day scenario with `n_agents` agents of 16 CPUs. Five teams submit jobs of 100 tasks, for 80%
/// CPU utilization.
fn day(n_agents: u32, n_jobs: u32) -> String {
    let mut text = format!(
        "end = \"1days\"\n[[agents]]\nname = \"node\"\ncount = {n_agents}\nresources = \"cpus:16;mem:65536\"\n"
    );
    let every = 86_400 / n_jobs.max(1);
    let seconds = 0.8 * f64::from(n_agents) * 16.0 * 86_400.0 / (f64::from(n_jobs) * 5.0 * 100.0);
    for team in ["ads", "web", "search", "maps", "mail"] {
        text.push_str(&format!(
            "[[frameworks]]\nname = \"{team}\"\n[[frameworks.jobs]]\ncount = {n_jobs}\nevery = \"exponential {every}secs\"\n\
             tasks = 100\nresources = \"cpus:1;mem:2048\"\nduration = \"exponential {seconds:.0}secs\"\n"
        ));
    }
    text
}

fn main() {
    let (n_agents, n_jobs) = (sized(1_000u32), sized(1_000u32));
    let scenario = Scenario::parse(&day(n_agents, n_jobs), &[]).expect("a good scenario");
    let mut outcome = None;
    let took = timed(|| outcome = mesos_simulate::run(&scenario, &mut |_| {}).ok());
    let outcome = outcome.expect("a run");
    let n_tasks: u64 = outcome.frameworks.iter().map(|it| it.n_finished).sum();
    assert!(n_tasks > u64::from(n_jobs) * 5 * 80, "only {n_tasks} tasks have finished");
    note("tasks that finished within the day", n_tasks as f64, "tasks");
    row("a day of 1,000 agents with 500,000 tasks, simulated", took.as_secs_f64(), "s", Target::AtMost(60.0));
}
