//! `cargo bench -p mesos-benches --bench cluster`: task latency and memory usage of a running master and
//! agent. Needs the release binary: run `cargo build --release` first.
//!
//! The master and the agent run as separate processes; the agent has 64 CPUs. Calls use the v1 scheduler API
//! with JSON.
//!
//! - Memory: resident set size of each idle daemon, two seconds after startup.
//! - `mesos execute`: wall time of the command, median of 20.
//! - Launch: from sending the ACCEPT to receiving TASK_RUNNING, one task at a time, median of 20.
//! - 100 tasks: from one ACCEPT that launches `true` 100 times to the last TASK_FINISHED, with every update
//!   acknowledged, median of 5.

use std::error::Error;
use std::io;
use std::process::Output;
use std::time::{Duration, Instant};

use mesos_api::v1::TaskState;
use mesos_api::v1::scheduler::call;
use mesos_benches::daemons::{Daemon, mesos, scratch};
use mesos_benches::launch::{accept, offer_of, task};
use mesos_benches::scheduler::{Scheduler, of};
use mesos_benches::{Target, daemons, is_full, note, percentile, print_load, row, sized};

fn main() {
    daemons::run(bench)
}

fn bench() -> Result<(), Box<dyn Error>> {
    daemons::binary()?;
    print_load();
    let work = scratch()?;
    let work_dir = format!("--work_dir={}", work.join("agent").display());
    let started = Instant::now();
    let master = Daemon::master(&[&format!("--work_dir={}", work.join("master").display())])?;
    let resources = "--resources=cpus:64;mem:65536;disk:65536;ports:[31000-32000]";
    let agent = Daemon::agent(&master, &[&work_dir, resources])?;
    if is_full() {
        // No event signals that a process is idle.
        std::thread::sleep(Duration::from_secs(2).saturating_sub(started.elapsed()));
    }
    for (name, daemon) in [("master", &master), ("agent", &agent)] {
        let mb = daemon.resident_bytes()? as f64 / 1e6;
        row(&format!("resident memory of an idle {name}"), mb, "MB", Target::AtMost(20.0));
        note("  excluding the executable's pages", daemon.anonymous_bytes()? as f64 / 1e6, "MB");
    }

    let mut took = Vec::new();
    for _ in 0..sized(20) {
        took.push(execute(&master)?);
    }
    row("mesos execute --command='echo hi', median", percentile(&mut took, 0.5), "ms", Target::AtMost(60.0));
    note("  the slowest", percentile(&mut took, 1.0), "ms");

    let mut scheduler = Scheduler::subscribe(master.address)?;
    let mut took = Vec::new();
    for n in 0..sized(20) {
        took.push(launch_one(&mut scheduler, n)?);
    }
    row("launch to TASK_RUNNING, HTTP API, median", percentile(&mut took, 0.5), "ms", Target::AtMost(8.0));
    note("  the slowest", percentile(&mut took, 1.0), "ms");

    let mut per_second = Vec::new();
    for n in 0..sized(5) {
        per_second.push(launch_many(&mut scheduler, n)?);
    }
    let what = "100 `true` tasks at once, HTTP API, median";
    row(what, percentile(&mut per_second, 0.5), "tasks/s", Target::AtLeast(800.0));
    scheduler.call(of(call::Type::Teardown))?;
    scheduler.settle()?;
    Ok(())
}

/// Returns the wall time of one `mesos execute` in milliseconds.
fn execute(master: &Daemon) -> io::Result<f64> {
    let master = format!("--master={}", master.address);
    let mut command = mesos(&["execute", &master, "--name=bench", "--command=echo hi"])?;
    let start = Instant::now();
    let Output { status, stderr, .. } = command.output()?;
    let took = start.elapsed().as_secs_f64() * 1e3;
    if !status.success() {
        let said = String::from_utf8_lossy(&stderr);
        return Err(io::Error::other(format!("`mesos execute` failed: {status}: {said}")));
    }
    Ok(took)
}

/// Returns the milliseconds from launching a task to TASK_RUNNING, then kills the task.
fn launch_one(scheduler: &mut Scheduler, n: usize) -> io::Result<f64> {
    let offer = offer_of(scheduler, "cpus:1;mem:128")?;
    let task = task(&offer, format!("one-{n}"), "sleep 1000", "cpus:1;mem:128");
    let (task_id, agent_id) = (task.task_id.clone(), offer.agent_id.clone());
    let start = Instant::now();
    accept(scheduler, offer, vec![task])?;
    scheduler.wait_for(TaskState::TaskRunning)?;
    let took = start.elapsed().as_secs_f64() * 1e3;
    let kill = call::Kill { task_id, agent_id: Some(agent_id), kill_policy: None };
    scheduler.call(mesos_api::v1::scheduler::Call { kill: Some(kill), ..of(call::Type::Kill) })?;
    scheduler.wait_for(TaskState::TaskKilled)?;
    scheduler.settle()?;
    Ok(took)
}

/// Launches 100 tasks at once and returns the tasks finished per second.
fn launch_many(scheduler: &mut Scheduler, n: usize) -> io::Result<f64> {
    let offer = offer_of(scheduler, "cpus:64")?;
    let n_tasks = sized(100);
    let tasks =
        (0..n_tasks).map(|task_n| task(&offer, format!("many-{n}-{task_n}"), "true", "cpus:0.1;mem:32"));
    let tasks = tasks.collect();
    let start = Instant::now();
    accept(scheduler, offer, tasks)?;
    for _ in 0..n_tasks {
        scheduler.wait_for(TaskState::TaskFinished)?;
    }
    let took = start.elapsed();
    scheduler.settle()?;
    Ok(n_tasks as f64 / took.as_secs_f64())
}
