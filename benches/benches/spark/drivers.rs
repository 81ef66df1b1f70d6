//! Runs the same 10,000 tasks through a Java scheduler and a Rust scheduler. Both use the same Java executor.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use libprocess::{Node, Upid};
use mesos_api::resources::{Name, Resources};
use mesos_api::v1::{CommandInfo, ExecutorInfo, FrameworkInfo, Offer, TaskInfo, TaskState, TaskStatus};
use mesos_benches::daemons::{Daemon, scratch};
use mesos_benches::launch::task;
use mesos_benches::{Result, TIMEOUT, Target, daemons, is_full, note, percentile, row, sized};
use mesos_driver::{Scheduler, SchedulerCalls, SchedulerDriver, refuse_for};

/// `class_path` must contain the classes `Burst` and `Tasks`, and the Mesos jar.
pub(crate) fn compare(class_path: &str) -> Result<()> {
    let (n_tasks, library) = (sized(10_000), daemons::binary()?.with_file_name("libmesos.so"));
    let master = Daemon::master(&["--registry=in_memory", "--allocation_interval=10ms"])?;
    let work_dir = format!("--work_dir={}", scratch()?.display());
    let _agent = Daemon::agent(&master, &[&work_dir, "--resources=cpus:2;mem:2048"])?;
    let (mut registered, mut java, mut rust) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..if is_full() { 3 } else { 1 } {
        let [first, last] = in_java(&master, &library, class_path, n_tasks)?;
        registered.push(first * 1e3);
        java.push(last);
        rust.push(in_rust(&master, class_path, n_tasks)?);
    }
    let [registered, java, rust] = [registered, java, rust].map(|mut took| percentile(&mut took, 0.5));
    row("a driver in Java, from its start to `registered`", registered, "ms", Target::AtMost(50.0));
    note("10,000 tasks through a scheduler in Rust", rust, "s");
    note("  through one in Java", java / rust, "times as long");
    Ok(())
}

/// Returns the seconds until the scheduler is registered, and until all tasks have finished.
fn in_java(master: &Daemon, library: &Path, class_path: &str, n_tasks: u64) -> Result<[f64; 2]> {
    let arguments = ["-cp", class_path, "Burst", &master.address.to_string(), &n_tasks.to_string()];
    let output = Command::new("java").args(arguments).env("MESOS_NATIVE_JAVA_LIBRARY", library).output()?;
    let seconds = |line: &str| line.strip_suffix(" s")?.rsplit(' ').next()?.parse().ok();
    match String::from_utf8_lossy(&output.stdout).lines().filter_map(seconds).collect::<Vec<_>>()[..] {
        [registered, _, finished] => Ok([registered, finished]),
        _ => Err(format!("the Java scheduler failed: {output:?}").into()),
    }
}

fn in_rust(master: &Daemon, class_path: &str, n_tasks: u64) -> Result<f64> {
    let command =
        CommandInfo { value: Some(format!("exec java -cp {class_path} Tasks")), ..Default::default() };
    let executor = ExecutorInfo { executor_id: "tasks".into(), command: Some(command), ..Default::default() };
    let info = FrameworkInfo { name: "burst".into(), checkpoint: Some(true), ..Default::default() };
    let (node, start) = (Node::builder().listen("127.0.0.1:0").start()?, Instant::now());
    let burst = Burst { executor, to_launch: 0..n_tasks, n_unfinished: n_tasks };
    let driver =
        SchedulerDriver::start(&node, burst, info, Upid::new(mesos_master::PROCESS_ID, master.address))?;
    driver.join_timeout(TIMEOUT).ok_or("the Rust scheduler's tasks did not finish")?;
    Ok(start.elapsed().as_secs_f64())
}

/// The Rust equivalent of `tests/jvm/Burst.java`.
struct Burst {
    executor: ExecutorInfo,
    to_launch: std::ops::Range<u64>,
    n_unfinished: u64,
}

impl Scheduler for Burst {
    fn resource_offers(&mut self, calls: &mut SchedulerCalls<'_, Self>, offers: Vec<Offer>) {
        for offer in offers {
            let cpus = Resources::from_checked(&offer.resources).scalar_quantities().get(&Name::CPUS);
            let tasks = self.to_launch.by_ref().take(cpus.thousandths() as usize / 10).map(|n| {
                let task = task(&offer, format!("task-{n}"), "", "cpus:0.01");
                TaskInfo {
                    name: "short".into(),
                    command: None,
                    executor: Some(self.executor.clone()),
                    ..task
                }
            });
            calls.launch(vec![offer.id.clone()], tasks.collect(), Some(refuse_for(Duration::ZERO)));
        }
    }

    fn status_update(&mut self, calls: &mut SchedulerCalls<'_, Self>, status: TaskStatus) {
        self.n_unfinished -= u64::from(status.state() == TaskState::TaskFinished);
        if self.n_unfinished == 0 {
            calls.stop(false);
        }
    }
}
