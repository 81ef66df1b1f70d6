//! `cargo bench --workspace --bench agent`: per-task overhead on one agent, and agent recovery time.
//! Needs the release binary: run `cargo build --release` first.
//!
//! The master and the agent run as separate processes. Calls use the v1 scheduler API with JSON.
//!
//! - Task group: from the ACCEPT to three TASK_RUNNING updates, median of 20.
//! - Launch storm: one ACCEPT launches 1,000 `sleep` tasks. Time to the first and the last TASK_RUNNING.
//!   The floor starts the same commands from a thread per core.
//! - Memory: proportional set size (PSS) of each task's launcher process.
//! - `mesos exec`: wall time of the command, median of 20.
//! - Recovery: the agent is killed while it runs the 1,000 tasks. Time from its restart until it has
//!   reregistered.
//! - Fetcher cache: 50 tasks fetch the same archive of 100 MB from a local server, compared with a single task.
//!   `TMPDIR` selects the filesystem; XFS and Btrfs have reflinks.
//!
//! `-- tasks` or `-- fetch` runs one half.

use std::error::Error;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use mesos_api::v1::scheduler::call;
use mesos_api::v1::{ExecutorInfo, TaskGroupInfo, TaskInfo, TaskState, command_info, executor_info, offer};
use mesos_benches::host::eventually;
use mesos_benches::http::get_json;
use mesos_benches::launch::{accept, accept_operation, offer_of, resources, task};
use mesos_benches::scheduler::{Scheduler, of};
use mesos_benches::{Target, host, is_full, masters, ms, note, percentile, print_load, row, runs, sized};
use mesos_testkit::Cluster;

const RESOURCES: &str = "--resources=cpus:1000;mem:262144;disk:65536";
const SLEEP: &str = "exec sleep 10000";

fn main() {
    host::run(bench)
}

fn bench() -> Result<(), Box<dyn Error>> {
    print_load();
    if runs("tasks") {
        tasks(start()?)?;
    }
    // Runs last because it keeps the disk busy for a while, and on a fresh agent because the first one has
    // been under load.
    if runs("fetch") {
        fetch(&start()?)?;
    }
    Ok(())
}

fn start() -> io::Result<Cluster> {
    let flags = [RESOURCES, "--registration_backoff_factor=10ms"];
    Ok(masters::cluster()?.agent_flags(&flags).start())
}

fn tasks(mut cluster: Cluster) -> Result<(), Box<dyn Error>> {
    let (master, work) = (masters::leader_address(&cluster), &cluster.dir.path().to_owned());
    let mut scheduler = Scheduler::subscribe(master)?;
    let mut took = Vec::new();
    for n in 0..sized(20) {
        took.push(launch_group(&mut scheduler, n)?);
    }
    row("a group of three, to TASK_RUNNING, median", percentile(&mut took, 0.5), "ms", Target::AtMost(15.0));

    let n_tasks = sized(1000);
    let floor = floor(n_tasks)?;
    let offer = offer_of(&mut scheduler, "cpus:900")?;
    let tasks = (0..n_tasks).map(|n| task(&offer, format!("storm-{n}"), SLEEP, "cpus:0.1;mem:32"));
    let (tasks, start) = (tasks.collect(), Instant::now());
    accept(&mut scheduler, offer, tasks)?;
    scheduler.wait_for(TaskState::TaskRunning)?;
    row("1,000 tasks at once: the first runs after", ms(start), "ms", Target::AtMost(20.0));
    for _ in 1..n_tasks {
        scheduler.wait_for(TaskState::TaskRunning)?;
    }
    let last = ms(start) / 1e3;
    note("  the last one", last, "s");
    row("  relative to the floor", last / floor, "x", Target::AtMost(1.7));
    scheduler.settle()?;
    row("  launcher memory per task (PSS)", launcher_bytes(work) / 1e6, "MB", Target::AtMost(0.7));

    let mut took = Vec::new();
    for _ in 0..sized(20) {
        let mut command = cluster.command();
        command.args(["exec", "storm-1", "--", "true"]).stdin(Stdio::null()).stdout(Stdio::null());
        let start = Instant::now();
        let status = command.status()?;
        took.push(ms(start));
        if !status.success() {
            return Err(format!("`mesos exec` failed: {status}").into());
        }
    }
    row("mesos exec TASK -- true, median", percentile(&mut took, 0.5), "ms", Target::AtMost(40.0));

    cluster.agents[0].kill();
    eventually("the master marks the agent inactive", || is_active(master) == Some(false))?;
    let start = Instant::now();
    cluster.start_agent(0);
    eventually("the agent reregisters", || is_active(master) == Some(true))?;
    row("agent recovery with 1,000 tasks", ms(start) / 1e3, "s", Target::AtMost(1.0));
    let running = get_json(master, "/metrics/snapshot")?["master/tasks_running"].as_f64();
    if running != Some(n_tasks as f64) {
        return Err(format!("{running:?} of {n_tasks} tasks run after the crash").into());
    }
    scheduler.call(of(call::Type::Teardown))?;
    scheduler.settle()?;
    eventually("all tasks have exited", || host::processes_in(work).is_empty())?;
    Ok(())
}

/// Returns the seconds in which `n` shells execute `sleep`, without a cluster manager.
fn floor(n: usize) -> io::Result<f64> {
    let n_threads = std::thread::available_parallelism()?.get();
    let spawn = |first: usize| -> Vec<io::Result<Child>> {
        (first..n).step_by(n_threads).map(|_| Command::new("sh").args(["-c", SLEEP]).spawn()).collect()
    };
    let start = Instant::now();
    let children: Vec<_> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..n_threads).map(|first| scope.spawn(move || spawn(first))).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap_or_default()).collect()
    });
    let took = ms(start) / 1e3;
    let stop = |mut child: Child| child.kill().and_then(|()| child.wait());
    let stopped: Vec<_> = children.into_iter().map(|child| child.and_then(stop)).collect();
    stopped.into_iter().try_for_each(|status| status.map(drop)).map(|()| took)
}

/// Returns whether the master lists the agent as active.
fn is_active(master: SocketAddr) -> Option<bool> {
    get_json(master, "/slaves").ok()?["slaves"][0]["active"].as_bool()
}

/// Returns the mean proportional set size of the launcher processes.
fn launcher_bytes(work: &Path) -> f64 {
    let is_launcher = |pid: &u32| {
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        line.split(|byte| *byte == 0).nth(2) == Some(b"launch")
    };
    let pids: Vec<u32> = host::processes_in(work).into_iter().filter(is_launcher).collect();
    let pss = |pid: &u32| {
        let text = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).unwrap_or_default();
        let line = text.lines().find_map(|line| line.strip_prefix("Pss:"));
        line.and_then(|line| line.trim().trim_end_matches(" kB").parse::<f64>().ok()).unwrap_or_default()
            * 1024.0
    };
    pids.iter().map(pss).sum::<f64>() / pids.len().max(1) as f64
}

/// Returns the milliseconds from launching a task group until its tasks run, then kills the group.
fn launch_group(scheduler: &mut Scheduler, n: usize) -> io::Result<f64> {
    let offer = offer_of(scheduler, "cpus:1;mem:256;disk:64")?;
    let tasks: Vec<TaskInfo> = (0..3)
        .map(|task_n| task(&offer, format!("group-{n}-{task_n}"), "sleep 10000", "cpus:0.1;mem:32"))
        .collect();
    let (task_id, agent_id) = (tasks[0].task_id.clone(), offer.agent_id.clone());
    let executor = ExecutorInfo {
        r#type: Some(executor_info::Type::Default.into()),
        executor_id: format!("group-{n}").into(),
        framework_id: Some(scheduler.framework_id.clone()),
        resources: resources("cpus:0.1;mem:32;disk:32"),
        ..ExecutorInfo::default()
    };
    let launch = offer::operation::LaunchGroup { executor, task_group: TaskGroupInfo { tasks } };
    let launch = offer::Operation {
        r#type: Some(offer::operation::Type::LaunchGroup.into()),
        launch_group: Some(launch),
        ..offer::Operation::default()
    };
    let start = Instant::now();
    accept_operation(scheduler, offer, launch)?;
    for _ in 0..3 {
        scheduler.wait_for(TaskState::TaskRunning)?;
    }
    let took = ms(start);
    let kill = call::Kill { task_id, agent_id: Some(agent_id), kill_policy: None };
    scheduler.call(mesos_api::v1::scheduler::Call { kill: Some(kill), ..of(call::Type::Kill) })?;
    for _ in 0..3 {
        scheduler.wait_for(TaskState::TaskKilled)?;
    }
    scheduler.settle()?;
    Ok(took)
}

/// Measures the fetcher cache with tasks that fetch the same URI.
fn fetch(cluster: &Cluster) -> Result<(), Box<dyn Error>> {
    let master = masters::leader_address(cluster);
    let bytes = if is_full() { 100_000_000 } else { 1_000_000 };
    let server = serve(archive(bytes)?)?;
    let mut took = Vec::new();
    for (round, n_tasks) in [1, sized(50)].into_iter().enumerate() {
        let mut scheduler = Scheduler::subscribe(master)?;
        let offer = offer_of(&mut scheduler, "cpus:900")?;
        let tasks = (0..n_tasks).map(|n| {
            let mut task = task(&offer, format!("fetch-{round}-{n}"), "test -s data/9", "cpus:0.1;mem:32");
            // Use a different file in each round, so that each round downloads once.
            let value = format!("http://{server}/file-{round}.tgz");
            let uri = command_info::Uri { value, cache: Some(true), ..Default::default() };
            task.command.get_or_insert_default().uris = vec![uri];
            task
        });
        let (tasks, start) = (tasks.collect(), Instant::now());
        accept(&mut scheduler, offer, tasks)?;
        for _ in 0..n_tasks {
            scheduler.wait_for(TaskState::TaskFinished)?;
        }
        took.push(ms(start) / 1e3);
        scheduler.call(of(call::Type::Teardown))?;
        scheduler.settle()?;
    }
    note("one task fetches an archive of 100 MB", took[0], "s");
    note("  fifty tasks fetch the same", took[1], "s");
    row("  relative to one task", took[1] / took[0], "x", Target::AtMost(2.0));
    Ok(())
}

/// Returns a gzipped tar archive of ten files with `bytes` bytes in all, which compress to about half.
fn archive(bytes: usize) -> io::Result<Vec<u8>> {
    let mut tar = tar::Builder::new(flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast()));
    let content: Vec<u8> = (0..bytes / 10).map(|_| rand::random::<u8>() % 16).collect();
    for n in 0..10 {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        tar.append_data(&mut header, format!("data/{n}"), &content[..])?;
    }
    tar.into_inner()?.finish()
}

/// Starts an HTTP server that answers every request with `body`.
fn serve(body: Vec<u8>) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    std::thread::spawn(move || {
        let bytes = body.len();
        for mut stream in listener.incoming().flatten() {
            let Ok(copy) = stream.try_clone() else { continue };
            BufReader::new(copy).lines().map_while(Result::ok).take_while(|it| !it.is_empty()).for_each(drop);
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {bytes}\r\nConnection: close\r\n\r\n");
            // The client may disconnect early.
            let _ = stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(&body));
        }
    });
    Ok(address)
}
