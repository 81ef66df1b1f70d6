//! `cargo bench -p mesos-benches --bench cluster`: task latency and memory usage of a running master and
//! agent. Needs the release binary: run `cargo build --release` first.
//!
//! The master and the agent run as separate processes; the agent has 64 CPUs. Calls use the v1 scheduler API
//! with JSON.
//!
//! - Memory: resident set size of each idle daemon, two seconds after startup.
//! - `mesos --version`: wall time above that of `/bin/true`, median of 100 pairs.
//! - `mesos execute`: wall time of the command, without and with output, median of 20.
//! - Launch: from sending the ACCEPT to receiving TASK_RUNNING, one task at a time, median of 20.
//!
//! `--bench peers` measures the throughput of short tasks.

use std::error::Error;
use std::io;
use std::process::{Command, Output};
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
    for _ in 0..sized(100) {
        took.push(time(mesos(&["--version"])?)? - time(Command::new("/bin/true"))?);
    }
    row("mesos --version, above /bin/true, median", percentile(&mut took, 0.5), "ms", Target::AtMost(3.0));
    let master_flag = format!("--master={}", master.address);
    for (command, bound) in [("true", 10.0), ("echo hi", 60.0)] {
        let took = (0..sized(20)).map(|_| time(mesos(&["execute", &master_flag, "--", command])?));
        let median = percentile(&mut took.collect::<io::Result<Vec<_>>>()?, 0.5);
        row(&format!("mesos execute -- {command}, median"), median, "ms", Target::AtMost(bound));
    }

    let mut scheduler = Scheduler::subscribe(master.address)?;
    let mut took = Vec::new();
    for n in 0..sized(20) {
        took.push(launch_one(&mut scheduler, n)?);
    }
    row("launch to TASK_RUNNING, HTTP API, median", percentile(&mut took, 0.5), "ms", Target::AtMost(8.0));
    note("  the slowest", percentile(&mut took, 1.0), "ms");

    scheduler.call(of(call::Type::Teardown))?;
    scheduler.settle()?;
    Ok(())
}

/// Returns the wall time of a command in milliseconds.
fn time(mut command: Command) -> io::Result<f64> {
    let start = Instant::now();
    let Output { status, stderr, .. } = command.output()?;
    let took = start.elapsed().as_secs_f64() * 1e3;
    if !status.success() {
        let said = String::from_utf8_lossy(&stderr);
        return Err(io::Error::other(format!("{command:?} failed: {status}: {said}")));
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
