//! How `sbatch`, `srun` and `salloc` turn their options into a job.

use std::path::Path;

use anyhow::ensure;
use mesos_batch_api::{Command, Output, Program, Shipment, Submitted};
use mesos_slurm::Environment;
use mesos_slurm::options::{Options, Tool};

use super::clock;
use super::connection::{Queue, check_clusters, check_hosts};
use super::notices::Notices;
use crate::submitter;
use crate::submitter::environment;

/// The `PATH` of a job that does not inherit one.
const LOGIN_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

pub(super) fn parse(tool: Tool, args: &[String]) -> anyhow::Result<Options> {
    Ok(Options::parse(tool, args, &environment(), clock())?)
}

/// Applies the options to what the job inherits from this process.
pub(super) fn program(options: &Options, command: Command, output: Output) -> anyhow::Result<Program> {
    let mut program = Program { command, output, warning: options.warning.clone(), ..submitter::program()? };
    if let Some(directory) = &options.chdir {
        program.directory = submitter::path_text(&std::path::absolute(directory)?)?;
    }
    if Shipment::copy_around(Path::new(&program.directory)).is_some() {
        eprintln!(
            "warning: the new job's directory is a temporary copy on this node, which is deleted when the current job ends; \
             use `mesos submit`, or --chdir with a shared directory"
        );
    }
    program.env = options.export.apply(program.env);
    if !options.export.is_all() {
        program.env = login_environment()?.into_iter().chain(program.env).collect();
    }
    set_default_tmpdir(&mut program.env);
    // The job's steps default to these. The values of an enclosing job must not apply.
    let open_mode = options.appends.map(|appends| if appends { "a" } else { "t" }.to_owned());
    let distribution = options.is_cyclic.then(|| "cyclic".to_owned());
    for (name, value) in [
        ("SLURM_DISTRIBUTION", distribution),
        ("SLURM_GPU_BIND", options.gpu_bind.as_ref().map(|it| it.text.clone())),
        ("SLURM_OPEN_MODE", open_mode),
        ("SLURM_EXPORT_ENV", options.export.0.clone()),
    ] {
        program.env.remove(name);
        program.env.extend(value.map(|it| (name.to_owned(), it)));
    }
    Ok(program)
}

/// Slurm always sets `TMPDIR`, so scripts use it unchecked, as in `rm -r $TMPDIR/work`.
pub(super) fn set_default_tmpdir(env: &mut Environment) {
    env.entry("TMPDIR".to_owned()).or_insert_with(|| "/tmp".to_owned());
}

/// Returns Slurm's warning if there are fewer tasks than nodes.
pub(super) fn unused_nodes_warning(nodes: Option<u32>, tasks: Option<u32>) -> Option<String> {
    let (nodes, tasks) = nodes.zip(tasks).filter(|(nodes, tasks)| nodes > tasks)?;
    Some(format!("Warning: can't run {tasks} processes on {nodes} nodes, setting nnodes to {tasks}"))
}

/// Submits a job, and prints the queue's warnings.
pub(super) fn send(
    queue: &Queue,
    options: &Options,
    default_name: &str,
    program: Program,
    notices: Notices,
) -> anyhow::Result<Submitted> {
    check_clusters(queue, &options.clusters)?;
    let mut spec = options.spec.clone();
    if let Some(last) = spec.array.as_ref().and_then(|it| it.indices.last()) {
        let max = queue.cluster()?.array_size_max;
        ensure!(u64::from(last) <= max, "Invalid job array specification: the highest index is {max}");
    }
    let hosts = [&spec.request.required_nodes[..], &spec.request.excluded_nodes].concat();
    if !hosts.is_empty() {
        check_hosts(&queue.cluster()?, &hosts)?;
    }
    if let Some(warning) = unused_nodes_warning(spec.request.nodes, spec.request.tasks) {
        notices.info(warning);
        (spec.request.nodes, spec.request.nodes_max) = (spec.request.tasks, None);
    }
    if spec.name.is_empty() {
        default_name.clone_into(&mut spec.name);
    }
    let submitted = queue.submit(spec, program)?;
    submitted.warnings.iter().for_each(|warning| notices.warn(format_args!("warning: {warning}")));
    Ok(submitted)
}

/// Returns what login(1) sets. `PATH` starts with the directory of our links, so that the job finds `srun`.
fn login_environment() -> anyhow::Result<Environment> {
    let user = super::user()?;
    let links = super::install::directory_on_path().map(|it| format!("{}:", it.display()));
    let variables = [
        ("HOME", submitter::path_text(&user.dir)?),
        ("LOGNAME", user.name.clone()),
        ("PATH", links.unwrap_or_default() + LOGIN_PATH),
        ("SHELL", submitter::path_text(&user.shell)?),
        ("USER", user.name),
    ];
    Ok(variables.map(|(name, value)| (name.to_owned(), value)).into())
}
