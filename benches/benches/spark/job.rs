//! Runs a Spark job on a new cluster and samples the executor's resource usage.

use std::error::Error;
use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use mesos_benches::daemons;
use mesos_benches::daemons::{Daemon, scratch};
use mesos_benches::http::get_json;
use serde_json::Value;

/// The agent does not refresh container statistics more often than this.
const INTERVAL: Duration = Duration::from_millis(500);

/// The executor's resource usage at one point in time.
#[derive(Clone, Copy, Default)]
pub(crate) struct Sample {
    /// Seconds since the start of the job.
    pub(crate) at: f64,
    pub(crate) cpus_allocated: f64,
    pub(crate) memory_allocated: f64,
    /// CPU time since the executor started.
    cpu_seconds: f64,
    /// In MB, like all memory values here.
    pub(crate) memory_used: f64,
}

pub(crate) struct Run {
    /// Wall time in seconds, including Spark's startup.
    pub(crate) took: f64,
    pub(crate) samples: Vec<Sample>,
    /// The job's stdout.
    pub(crate) output: String,
}

/// Runs a word count over `text` on a cluster with `n_cpus` CPUs.
pub(crate) fn count(spark: &Path, program: &Path, text: &Path, n_cpus: usize) -> Result<Run, Box<dyn Error>> {
    let library = daemons::binary()?.with_file_name("libmesos.so");
    if !library.is_file() {
        return Err(format!("{} does not exist; build it with `--workspace`", library.display()).into());
    }
    let work = scratch()?;
    let master = Daemon::master(&[&format!("--work_dir={}", work.join("master").display())])?;
    let agent = Daemon::agent(
        &master,
        &[
            &format!("--work_dir={}", work.join("agent").display()),
            &format!("--resources=cpus:{n_cpus};mem:4096;disk:4096"),
            "--hostname=127.0.0.1",
        ],
    )?;
    let log = work.join("log");
    let start = Instant::now();
    let job = Command::new(spark.join("bin/spark-submit"))
        .arg(format!("--master=mesos://{}", master.address))
        .args(["--conf", "spark.driver.host=127.0.0.1", "--conf", "spark.ui.enabled=false"])
        .args(["--conf", "spark.executor.memory=1g", "--class", "WordCount"])
        .args([program, text])
        .env("MESOS_NATIVE_JAVA_LIBRARY", library)
        .env("LIBPROCESS_IP", "127.0.0.1")
        .env("SPARK_LOCAL_IP", "127.0.0.1")
        .env("SPARK_HOME", spark)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(File::create(&log)?)
        .spawn()?;
    let has_exited = AtomicBool::new(false);
    let (done, took, samples) = thread::scope(|scope| {
        let samples = scope.spawn(|| {
            let mut samples = vec![Sample::default()];
            while !has_exited.load(Ordering::Relaxed) {
                thread::sleep(INTERVAL);
                samples.extend(sample(&master, &agent, start));
            }
            samples
        });
        let done = job.wait_with_output();
        let took = start.elapsed().as_secs_f64();
        has_exited.store(true, Ordering::Relaxed);
        (done, took, samples.join())
    });
    agent.stop();
    master.stop();
    let done = done?;
    if !done.status.success() {
        return Err(format!("Spark: {}\n{}", done.status, fs::read_to_string(log)?).into());
    }
    let samples = samples.map_err(|_| "the sampling thread panicked")?;
    Ok(Run { took, samples, output: String::from_utf8_lossy(&done.stdout).into_owned() })
}

/// Returns zeros while there is no executor, and `None` if the master or the agent does not respond.
fn sample(master: &Daemon, agent: &Daemon, start: Instant) -> Option<Sample> {
    let containers = get_json(agent.address, "/monitor/statistics").ok()?;
    let at = start.elapsed().as_secs_f64();
    let used = &containers[0]["statistics"];
    let agents = get_json(master.address, "/slaves").ok()?;
    let allocated = &agents["slaves"][0]["used_resources"];
    let number = |object: &Value, name: &str| object[name].as_f64().unwrap_or(0.0);
    Some(Sample {
        at,
        cpus_allocated: number(allocated, "cpus"),
        memory_allocated: number(allocated, "mem"),
        cpu_seconds: number(used, "cpus_user_time_secs") + number(used, "cpus_system_time_secs"),
        memory_used: number(used, "mem_rss_bytes") / 1e6,
    })
}

impl Run {
    pub(crate) fn cpu_seconds(&self) -> f64 {
        most(self.samples.iter().map(|sample| sample.cpu_seconds))
    }

    /// Returns the CPU usage between consecutive samples, each with the time of the later sample.
    pub(crate) fn cpus_used(&self) -> impl Iterator<Item = (f64, f64)> + Clone {
        self.samples.windows(2).map(|pair| {
            let used = pair[1].cpu_seconds - pair[0].cpu_seconds;
            (pair[1].at, used.max(0.0) / (pair[1].at - pair[0].at))
        })
    }
}

/// Returns the maximum of non-negative values.
pub(crate) fn most(values: impl Iterator<Item = f64>) -> f64 {
    values.fold(0.0, f64::max)
}
