//! The jobs to replay: from a trace, or generated.

use std::path::Path;

use mesos_api::Timestamp;
use mesos_api::resources::{ParseError, Resources};
use mesos_batch_api::{Gpus, Job, Memory, Request};
use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

use super::Nodes;
use crate::scenario::{InvalidLine, ScenarioError, read_text, trace};

/// The work that a generated workload submits, as a fraction of what the cluster can do in the same time.
const LOAD: f64 = 0.95;

/// A job and its actual run time.
#[derive(Clone, Debug)]
pub struct TracedJob {
    pub(super) job: Job,
    /// At most the time limit.
    pub(super) run_secs: u64,
    /// Whether the time limit ends the job before its recorded run time.
    pub times_out: bool,
}

impl TracedJob {
    /// Times are in seconds. A limit that is not positive means none.
    fn new(user: String, request: Request, submitted: f64, run: f64, limit: f64) -> TracedJob {
        let whole = |secs: f64| u64::from(secs.ceil() as u32);
        let mut job = Job { submitted_at: Timestamp(0).after_secs(whole(submitted)), ..Job::default() };
        let limit = (limit > 0.0).then(|| whole(limit));
        (job.owner.user, job.spec.request, job.spec.time_limit_secs) = (user, request, limit);
        let run_secs = whole(run).clamp(1, limit.unwrap_or(u64::MAX));
        TracedJob { job, run_secs, times_out: run_secs < whole(run) }
    }
}

#[derive(Debug, thiserror::Error)]
enum LineError {
    #[error("expected the 18 numbers of the Standard Workload Format, or the header `{}`", trace::HEADER)]
    Swf,
    #[error(transparent)]
    Resources(#[from] ParseError),
}

/// Reads a trace in the Standard Workload Format (Chapin et al., JSSPP 1999), or in the [CSV format](trace) of
/// scenarios. It may be gzip-compressed.
///
/// # Errors
/// If the file cannot be read, or a line is invalid.
pub fn read_trace(path: &Path) -> Result<Vec<TracedJob>, ScenarioError> {
    let text = read_text(path)?;
    let invalid =
        |line, error: LineError| InvalidLine::in_line(&text, line, &error.to_string()).in_file(path);
    let is_comment = |line: &str| line.trim_start().starts_with([';', '#']);
    // Below the header of a table, a row that looks like a comment has an empty cell, or an error of a spreadsheet such as `#N/A`.
    let n_comments = text.lines().take_while(|line| is_comment(line) || line.trim().is_empty()).count();
    let table = "\n".repeat(n_comments) + text.splitn(n_comments + 1, '\n').last().unwrap_or_default();
    let mut jobs = Vec::new();
    if trace::starts_with_header(&table) {
        for (line, job) in trace::read_jobs(&table).map_err(|fault| fault.in_file(path))? {
            jobs.extend(tasks_of(job).map_err(|error| invalid(line, error))?);
        }
        return Ok(jobs);
    }
    for (number, line) in
        (1..).zip(text.lines()).filter(|(_, line)| !is_comment(line) && !line.trim().is_empty())
    {
        jobs.extend(parse_swf(line).map_err(|error| invalid(number, error))?);
    }
    Ok(jobs)
}

/// Returns `None` for a job that never ran. An unknown value is -1.
fn parse_swf(line: &str) -> Result<Option<TracedJob>, LineError> {
    let numbers: Option<Vec<f64>> = line.split_whitespace().map(|it| it.parse().ok()).collect();
    let numbers: [f64; 18] = numbers.and_then(|it| it.try_into().ok()).ok_or(LineError::Swf)?;
    let [_, submitted, _, run, allocated, _, _, requested, limit, _, _, user, ..] = numbers;
    let tasks = if allocated > 0.0 { allocated } else { requested } as u32;
    let request = Request { tasks: Some(tasks), ..Request::default() };
    Ok((run >= 0.0 && tasks > 0).then(|| TracedJob::new(user.to_string(), request, submitted, run, limit)))
}

/// Each task becomes a job of the framework's user. The longest task sets the time limit.
fn tasks_of(job: trace::Job) -> Result<Vec<TracedJob>, LineError> {
    let trace::Job { submit, framework, durations, resources } = job;
    let resources = Resources::parse(&resources, "*")?;
    let request = Request {
        cpus_per_task: Some(resources.cpus().to_f64()),
        memory: Some(Memory::PerNode((resources.mem().to_f64() as u64).max(1))),
        gpus: Some(Gpus::PerNode(resources.gpus().to_f64().ceil() as u32)),
        ..Request::default()
    };
    let limit = durations.iter().copied().fold(1.0, f64::max);
    Ok(durations
        .iter()
        .map(|run| TracedJob::new(framework.clone(), request.clone(), submit, *run, limit))
        .collect())
}

/// Generates a job on a part of one node: up to half of its CPUs, with 2 GiB each, for 5 minutes to 4 hours. Both are log-uniform.
pub(super) fn backlog_job(nodes: &Nodes, is_preemptible: bool, rng: &mut Xoshiro256PlusPlus) -> TracedJob {
    let mut draw = |least: f64, most: f64| least * (most / least).powf(rng.random());
    let cpus = draw(1.0, (nodes.cpus_each() / 2.0).max(1.0)).round();
    let request =
        Request { cpus_per_task: Some(cpus), memory: Some(Memory::PerCpu(2048)), ..Request::default() };
    let run = draw(300.0, 4.0 * 3600.0);
    let mut traced = TracedJob::new("user".to_owned(), request, 0.0, run, run * draw(1.0, 3.0));
    traced.job.spec.preemptible = is_preemptible;
    traced
}

/// Generates jobs of 8 users that arrive at random and would keep 95 % of the CPUs busy.
///
/// A fifth are gangs of whole nodes, and the others use a part of one node. Sizes and run times (1 minute to 4 hours)
/// are log-uniform. Time limits overestimate by a factor of up to 3.
pub fn mixed_workload(n_jobs: u32, nodes: &Nodes, seed: u64) -> Vec<TracedJob> {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    let (count, cpus) = (f64::from(nodes.count), nodes.cpus_each().max(1.0));
    let (mut jobs, mut work) = (Vec::new(), 0.0);
    for n in 0..n_jobs {
        let mut draw = |least: f64, most: f64| least * (most / least).powf(rng.random());
        let (n_nodes, tasks) = if n % 5 == 0 {
            (draw(count.min(2.0), count).round(), cpus)
        } else {
            (1.0, draw(1.0, cpus).floor())
        };
        let request =
            Request { nodes: Some(n_nodes as u32), tasks_per_node: Some(tasks as u32), ..Request::default() };
        let run = draw(60.0, 4.0 * 3600.0);
        work += n_nodes * tasks * run;
        jobs.push(TracedJob::new(format!("user{}", n % 8), request, 0.0, run, run * draw(1.0, 3.0)));
    }
    let period = work / (count * cpus * LOAD);
    for traced in &mut jobs {
        traced.job.submitted_at = Timestamp(0).after_secs((rng.random::<f64>() * period) as u64);
    }
    jobs
}
