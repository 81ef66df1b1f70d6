//! Turns the options of `srun` into a request for a step.

use anyhow::ensure;
use mesos_batch_api::protocol::Allocation;
use mesos_batch_api::{Gpus, Memory};
use mesos_batch_worker::steps::StepRequest;
use mesos_slurm::options::Options;

use crate::commands::slurm::notices::Notices;
use crate::commands::slurm::submission::unused_nodes_warning;

/// Returns `--job-name`, or else the base name of the program.
fn name(options: &Options) -> String {
    let program = options.command.first().and_then(|path| path.rsplit('/').next());
    program.filter(|_| options.spec.name.is_empty()).unwrap_or(&options.spec.name).to_owned()
}

/// For a job that was allocated with these options.
pub(super) fn whole_job(options: &Options) -> StepRequest {
    StepRequest { name: name(options), ..Default::default() }
}

/// For a step of an existing job.
pub(super) fn within(
    allocation: &Allocation,
    options: &Options,
    notices: Notices,
) -> anyhow::Result<StepRequest> {
    check(allocation, options)?;
    let (own, of_job) = (&options.spec.request, &allocation.job.spec.request);
    let skipped = allocation.nodes.iter().take(options.relative.unwrap_or(0) as usize);
    // As in Slurm, the defaults come from the environment, where a script can change them.
    let inherited = |name| std::env::var(name).ok().filter(|_| options.job_id.is_none())?.parse::<u32>().ok();
    let (nodes, nodes_max) = match inherited("SLURM_JOB_NUM_NODES") {
        Some(all) if own.nodes.is_none() => (Some(1), Some(all)),
        _ => (own.nodes, own.nodes_max),
    };
    let tasks = own.tasks.or_else(|| inherited("SLURM_NTASKS"));
    if let Some(warning) = unused_nodes_warning(own.nodes.or(nodes_max), tasks) {
        notices.info(warning);
    }
    // A job's share is not divided among its steps.
    let of_step = own.gpus.clone().filter(|gpus| !matches!(gpus, Gpus::Share(_)));
    Ok(StepRequest {
        name: name(options),
        nodes,
        nodes_max,
        tasks,
        tasks_per_node: own.tasks_per_node.or((tasks.is_none() && own.cpus_per_task.is_none()).then_some(1)),
        cpus_per_task: own.cpus_per_task,
        gpus: of_step.or_else(|| of_job.gpus.clone().filter(|it| matches!(it, Gpus::PerTask(_)))),
        required_nodes: own.required_nodes.clone(),
        excluded_nodes: skipped.map(|node| &node.host).chain(&own.excluded_nodes).cloned().collect(),
        is_exact: !options.is_whole && (options.is_exact || own.is_exclusive || own.cpus_per_task.is_some()),
        overlaps: options.overlaps,
    })
}

fn check(allocation: &Allocation, options: &Options) -> anyhow::Result<()> {
    let spec = &options.spec;
    let job_options = [
        ("--begin", spec.begin.is_some()),
        ("--dependency", !spec.dependencies.is_empty()),
        ("--hold", spec.is_held),
        ("--signal", options.warning.is_some()),
    ];
    for (name, is_set) in job_options {
        ensure!(!is_set, "{name} applies to jobs, not to steps; pass it to sbatch or salloc");
    }
    if let (Some(Memory::PerNode(mib) | Memory::PerCpu(mib)), Some(_)) =
        (&spec.request.memory, &allocation.job.spec.request.memory)
    {
        let most = allocation.nodes.iter().map(|node| node.mem_mib).max().unwrap_or(0);
        ensure!(*mib <= most, "Memory required by task is not available: the job has {most} MiB on a node");
    }
    Ok(())
}
