//! `cargo bench -p mesos-benches --bench oversubscription`: the throughput gained by offering allocated but
//! unused resources. Needs the release binary: run `cargo build --release` first.
//!
//! Services hold all but half a CPU and use a tenth of their allocation. Batch tasks of half a CPU each
//! compute for about half a second. Without oversubscription they run sequentially.

use std::error::Error;
use std::io;
use std::time::Instant;

use mesos_api::resources::Resources;
use mesos_api::v1::framework_info::capability;
use mesos_api::v1::resource::RevocableInfo;
use mesos_api::v1::scheduler::event::Type;
use mesos_api::v1::{Offer, TaskInfo, TaskState};
use mesos_benches::daemons::{Daemon, eventually, scratch};
use mesos_benches::http::get_json;
use mesos_benches::launch::{accept, offer_of, task};
use mesos_benches::scheduler::Scheduler;
use mesos_benches::{Target, daemons, note, print_load, row, sized};

/// Busy about 10% of the time.
const SERVICE: &str = "while :; do i=0; while [ $i -lt 10000 ]; do i=$((i+1)); done; sleep 0.1; done";
const WORK: &str = "i=0; while [ $i -lt 500000 ]; do i=$((i+1)); done";
/// CPUs per batch task.
const CPUS: f64 = 0.5;

fn main() {
    daemons::run(bench)
}

fn bench() -> Result<(), Box<dyn Error>> {
    daemons::binary()?;
    print_load();
    let without = tasks_per_minute("none")?;
    let with = tasks_per_minute("measured:margin=0.2,window=3secs")?;
    note("tasks beside idle services, without oversubscription", without, "1/min");
    note("  with the estimator `measured`", with, "1/min");
    row("  times as many", with / without, "", Target::AtLeast(1.5));
    Ok(())
}

fn tasks_per_minute(estimator: &str) -> Result<f64, Box<dyn Error>> {
    let work = scratch()?;
    let master = Daemon::master(&[&format!("--work_dir={}", work.join("master").display())])?;
    let n_cores = std::thread::available_parallelism()?.get();
    let agent = Daemon::agent(
        &master,
        &[
            &format!("--work_dir={}", work.join("agent").display()),
            &format!("--resources=cpus:{n_cores};mem:65536;disk:1024"),
            &format!("--resource_estimator={estimator}"),
            "--oversubscribed_resources_interval=500ms",
        ],
    )?;
    let mut scheduler = Scheduler::subscribe_with(master.address, &[capability::Type::RevocableResources])?;
    let offer = offer_of(&mut scheduler, &format!("cpus:{n_cores}"))?;
    let services = (0..n_cores).map(|n| {
        let cpus = if n == 0 { 1.0 - CPUS } else { 1.0 };
        task(&offer, format!("service-{n}"), SERVICE, &format!("cpus:{cpus};mem:32"))
    });
    let services = services.collect();
    accept(&mut scheduler, offer, services)?;
    for _ in 0..n_cores {
        scheduler.wait_for(TaskState::TaskRunning)?;
    }
    if estimator != "none" {
        eventually("there are revocable resources", || {
            let slaves = get_json(master.address, "/slaves").unwrap_or_default();
            slaves["slaves"][0]["resources"]["cpus_revocable"].as_f64() > Some(0.0)
        })?;
    }
    let (n_tasks, start) = (sized(30), Instant::now());
    run(&mut scheduler, n_tasks)?;
    let took = start.elapsed();
    agent.stop();
    Ok(n_tasks as f64 / took.as_secs_f64() * 60.0)
}

/// Launches tasks on every offer that fits until `n_tasks` have finished.
fn run(scheduler: &mut Scheduler, n_tasks: usize) -> io::Result<()> {
    let (mut n_started, mut n_running, mut n_finished) = (0, 0, 0);
    while n_finished < n_tasks {
        let event = scheduler.next_event()?;
        match event.r#type() {
            Type::Offers => {
                for offer in event.offers.into_iter().flat_map(|offers| offers.offers) {
                    let wanted = n_tasks - n_finished - n_running;
                    let tasks: Vec<_> = fitting(&offer, n_started).take(wanted).collect();
                    n_started += tasks.len();
                    n_running += tasks.len();
                    accept(scheduler, offer, tasks)?;
                }
            }
            Type::Update => {
                let status = scheduler.acknowledge(event)?;
                match status.state() {
                    TaskState::TaskStarting | TaskState::TaskRunning => {}
                    TaskState::TaskFinished => (n_running, n_finished) = (n_running - 1, n_finished + 1),
                    // The offer was rescinded because the estimate changed.
                    _ => n_running -= 1,
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns the tasks that fit an offer, using both regular and revocable resources.
fn fitting(offer: &Offer, first: usize) -> impl Iterator<Item = TaskInfo> {
    let offered = Resources::from_checked(&offer.resources);
    let n_of = |resources: Resources| (resources.cpus().to_f64() / CPUS) as usize;
    let (regular, revocable) = (n_of(offered.non_revocable()), n_of(offered.revocable()));
    (0..regular + revocable).map(move |n| {
        let mut task = task(offer, format!("work-{}", first + n), WORK, &format!("cpus:{CPUS};mem:32"));
        let cpus = task.resources.iter_mut().find(|resource| resource.name == "cpus");
        if let Some(cpus) = cpus.filter(|_| n >= regular) {
            cpus.revocable = Some(RevocableInfo {});
        }
        task
    })
}
