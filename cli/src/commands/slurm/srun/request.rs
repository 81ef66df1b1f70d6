//! Turns the options of `srun` into a request for a step.

use anyhow::ensure;
use mesos_batch_api::protocol::Allocation;
use mesos_batch_api::{Gpus, Memory};
use mesos_batch_worker::steps::StepRequest;
use mesos_slurm::options::Options;

use crate::commands::slurm::interactive;

/// For a job that was allocated with these options.
pub(super) fn whole_job(options: &Options) -> StepRequest {
    StepRequest { name: interactive::name(options), ..Default::default() }
}

/// For a step of an existing job.
pub(super) fn within(allocation: &Allocation, options: &Options) -> anyhow::Result<StepRequest> {
    check(allocation, options)?;
    let (own, of_job) = (&options.spec.request, &allocation.job.spec.request);
    let skipped = allocation.nodes.iter().take(options.relative.unwrap_or(0) as usize);
    let has_layout = own.nodes.is_some() || own.tasks_per_node.is_some() || !own.required_nodes.is_empty();
    Ok(StepRequest {
        name: interactive::name(options),
        nodes: own.nodes,
        nodes_max: own.nodes_max,
        tasks: own
            .tasks
            .or_else(|| overridden_tasks(allocation).filter(|_| !has_layout && options.job_id.is_none())),
        tasks_per_node: own.tasks_per_node,
        cpus_per_task: own.cpus_per_task,
        gpus: own.gpus.clone().or_else(|| of_job.gpus.clone().filter(|it| matches!(it, Gpus::PerTask(_)))),
        required_nodes: own.required_nodes.clone(),
        excluded_nodes: skipped.map(|node| &node.host).chain(&own.excluded_nodes).cloned().collect(),
        is_exact: !options.is_whole && (options.is_exact || own.is_exclusive || own.cpus_per_task.is_some()),
        overlaps: options.overlaps,
    })
}

/// Returns `SLURM_NTASKS` if the script or an enclosing step has changed it.
fn overridden_tasks(allocation: &Allocation) -> Option<u32> {
    let of_job: u32 = allocation.nodes.iter().map(|node| node.tasks).sum();
    std::env::var("SLURM_NTASKS").ok()?.parse().ok().filter(|&tasks| tasks != of_job)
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
