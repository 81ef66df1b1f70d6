//! The bounds on what users and workers send.

use std::path::{Component, Path};

use mesos_batch_api::protocol::Report;
use mesos_batch_api::{
    Command, Dependency, Filter, Gpus, JobSpec, Memory, Origin, Program, Request, StepRow, Submission,
};

use super::{InvalidRequest, QueueError};

/// The maximum number of tasks in an array.
pub const ARRAY_SIZE_MAX: u64 = 10_000_000;
/// The bound on counts of nodes, ranks, CPUs and GPUs.
const COUNT_MAX: f64 = 1e6;
/// The bound on other resources. Products with counts stay far from overflow.
const AMOUNT_MAX: f64 = 1e10;
const TIME_LIMIT_MAX_SECS: u64 = 100 * 365 * 86_400;
/// The maximum length of a name, a comment or a message, in bytes.
pub(super) const TEXT_MAX: usize = 1024;
const PATH_MAX: usize = 4096;
pub(super) const DEPENDENCIES_MAX: usize = 1000;
const OUTPUTS_MAX: usize = 100;
const RANGES_MAX: usize = 10_000;
/// The maximum size of an attempt's steps. The latest steps are kept.
const STEPS_BYTES_MAX: usize = 256 << 10;
const STEP_SAMPLES_MAX: usize = 256;

fn within(what: &'static str, value: impl Into<f64>, min: f64, max: f64) -> Result<(), InvalidRequest> {
    let value = value.into();
    (min..=max).contains(&value).then_some(()).ok_or(InvalidRequest::OutOfRange { what, value, min, max })
}

pub(super) fn at_most(what: &'static str, value: usize, max: usize) -> Result<(), InvalidRequest> {
    within(what, value as f64, 0.0, max as f64)
}

/// Bounds the work of evaluating a filter. Check this before a [query](super::Queue::query).
///
/// # Errors
///
/// [`QueueError::Invalid`] if a list is too long.
pub fn check_filter(
    Filter { jobs, users, names, roles, partitions, states, .. }: &Filter,
) -> Result<(), QueueError> {
    at_most("the number of job IDs", jobs.len(), 20_000)?;
    let n_terms = users.len() + names.len() + roles.len() + partitions.len() + states.len();
    Ok(at_most("the number of users, names, roles, partitions and states", n_terms, 256)?)
}

pub(super) fn signal(number: i32) -> Result<(), InvalidRequest> {
    within("the signal", number, 1.0, 64.0)
}

pub(super) fn submission(Submission { key, spec, program, .. }: &Submission) -> Result<(), InvalidRequest> {
    match &program.command {
        Command::Allocation if spec.origin != Origin::Interactive => return Err(InvalidRequest::NoCommand),
        Command::Script { text, .. } if text.trim().is_empty() => return Err(InvalidRequest::NoCommand),
        Command::Allocation if spec.array.is_some() => return Err(InvalidRequest::InteractiveArray),
        Command::Argv(argv) => {
            within("the number of words in the command", argv.len() as f64, 1.0, COUNT_MAX)?
        }
        _ => {}
    }
    at_most("the length of the idempotency key", key.len(), 128)?;
    at_most("the length of the submitter's hostname", program.submit_host.len(), TEXT_MAX)?;
    at_most(
        "the length of the pull secret's name",
        program.pull_secret.as_ref().map_or(0, String::len),
        TEXT_MAX,
    )?;
    at_most(
        "the length of the directory",
        program.directory.len().max(program.submit_directory.len()),
        PATH_MAX,
    )?;
    at_most("the length of the output paths", serde_json::to_string(&program.output)?.len(), 2 * PATH_MAX)?;
    program.warning.iter().try_for_each(|warning| signal(warning.signal))?;
    request(&spec.request)?;
    settings(spec)?;
    let outputs = spec.shipment.as_ref().map_or(&[][..], |it| &it.outputs);
    let inherits_files = spec.shipment.as_ref().is_some_and(|it| !it.after.is_empty());
    if (inherits_files || !outputs.is_empty()) && !spec.runs_in_copy() {
        return Err(InvalidRequest::FilesWithoutCopy);
    }
    if let Some(path) = spec.node_directories(program).into_iter().find(|it| vanishes(it, spec, program)) {
        return Err(InvalidRequest::DirectoryInContainer(path.to_owned()));
    }
    Ok(program.sweep.check_outputs(outputs, spec.array.is_some())?)
}

/// Returns whether a directory would belong to the job's container, and not to its node.
fn vanishes(directory: &str, spec: &JobSpec, program: &Program) -> bool {
    let directory = Path::new(directory);
    let is_in_image = program.image.is_some() && spec.shipment.is_some();
    let is_private = directory.starts_with("/dev/shm") && !spec.access.is_login;
    let is_mounted = !directory.components().any(|it| it == Component::ParentDir)
        && program.volumes.iter().any(|it| directory.starts_with(&it.container_path));
    (is_in_image || is_private) && !is_mounted
}

/// Checks the parts of a job that can change after its submission.
pub(super) fn settings(spec: &JobSpec) -> Result<(), InvalidRequest> {
    at_most("the length of the name", spec.name.len(), TEXT_MAX)?;
    at_most("the length of the comment", spec.comment.len(), TEXT_MAX)?;
    at_most("the length of the account", spec.account.len(), TEXT_MAX)?;
    // They become environment variables.
    if spec.name.contains('\0') || spec.account.contains('\0') {
        return Err(InvalidRequest::Nul);
    }
    if let Some(array) = &spec.array {
        within("the number of array tasks", array.indices.len() as f64, 1.0, ARRAY_SIZE_MAX as f64)?;
        at_most("the number of separate ranges in the array", array.indices.ranges().len(), RANGES_MAX)?;
        within("the limit on running array tasks", array.running_max.unwrap_or(1), 1.0, u32::MAX.into())?;
        within("the limit on failed array tasks", array.failures_max.unwrap_or(1), 1.0, u32::MAX.into())?;
    }
    let n_correlated = spec.dependencies.iter().filter(|it| matches!(it, Dependency::AfterCorr(_))).count();
    at_most("the number of aftercorr dependencies", n_correlated, 16)?;
    at_most("the number of dependencies", spec.dependencies.len(), DEPENDENCIES_MAX)?;
    at_most(
        "the number of jobs before this job",
        spec.shipment.as_ref().map_or(0, |it| it.after.len()),
        1000,
    )?;
    at_most("the number of outputs", spec.shipment.as_ref().map_or(0, |it| it.outputs.len()), OUTPUTS_MAX)?;
    within("the number of retries", spec.retries, 0.0, 1000.0)?;
    time_limit(spec.time_limit_secs)?;
    at_most("the size of the job's settings in bytes", serde_json::to_string(spec)?.len(), 256 << 10)
}

pub(super) fn time_limit(secs: Option<u64>) -> Result<(), InvalidRequest> {
    within("the time limit in seconds", secs.unwrap_or(1) as f64, 1.0, TIME_LIMIT_MAX_SECS as f64)
}

pub(super) fn memory(mib: u64) -> Result<(), InvalidRequest> {
    within("the memory in MiB", mib as f64, 0.0, AMOUNT_MAX)
}

/// Keeps the planner's arithmetic in range. The planner checks the rest.
fn request(request: &Request) -> Result<(), InvalidRequest> {
    let nodes = request.nodes.unwrap_or(1);
    within("the number of nodes", nodes, 1.0, COUNT_MAX)?;
    within("the maximum number of nodes", request.nodes_max.unwrap_or(nodes), nodes.into(), COUNT_MAX)?;
    within("the number of tasks", request.tasks.unwrap_or(1), 1.0, COUNT_MAX)?;
    within("the number of tasks per node", request.tasks_per_node.unwrap_or(1), 1.0, COUNT_MAX)?;
    within("the number of CPUs per task", request.cpus_per_task.unwrap_or(1.0), 0.001, COUNT_MAX)?;
    if let Some(Memory::PerNode(mib) | Memory::PerCpu(mib)) = request.memory {
        memory(mib)?;
    }
    if let Some(Gpus::Total(n) | Gpus::PerNode(n) | Gpus::PerTask(n)) = request.gpus {
        within("the number of GPUs", n, 0.0, COUNT_MAX)?;
    }
    request.other.values().try_for_each(|amount| within("the amount of a resource", *amount, 0.0, AMOUNT_MAX))
}

/// Returns the start of a text as one line.
pub(super) fn shorten(text: &str, chars_max: usize) -> String {
    text.chars().take(chars_max).map(|it| if it.is_control() { ' ' } else { it }).collect()
}

/// Bounds what the queue keeps of a report. A worker runs as the job's user, who can forge its reports.
pub(super) fn trim_report(report: &mut Report) {
    let messages = report.outcomes.iter_mut().map(|it| &mut it.message);
    let endpoint = report.endpoint.iter_mut().flat_map(|it| [&mut it.address, &mut it.key.0]);
    for text in messages.chain(endpoint).chain(&mut report.unusable).chain(&mut report.image_digest) {
        *text = shorten(text, TEXT_MAX);
    }
    if let Some(running) = &mut report.running {
        trim_steps(&mut running.steps);
        running.step_usage =
            std::mem::take(&mut running.step_usage).into_iter().take(STEP_SAMPLES_MAX).collect();
    }
    for outcome in &mut report.outcomes {
        trim_steps(&mut outcome.steps);
        outcome.outputs.truncate(OUTPUTS_MAX);
        outcome.outputs.iter_mut().for_each(|it| it.path = shorten(&it.path, TEXT_MAX));
    }
}

fn trim_steps(steps: &mut Vec<StepRow>) {
    let mut n_bytes = 0;
    let last_dropped = steps.iter_mut().rposition(|step| {
        for text in step.hosts.iter_mut().chain([&mut step.name]) {
            *text = shorten(text, TEXT_MAX);
            n_bytes += size_of::<String>() + text.len();
        }
        n_bytes += size_of::<StepRow>();
        n_bytes > STEPS_BYTES_MAX
    });
    steps.drain(..last_dropped.map_or(0, |at| at + 1));
}
