//! The `SLURM_*` variables of a job. See "Output environment variables" in sbatch(1).

use crate::protocol::Attempt;
use crate::{Gpus, IndexSet, Job, Memory, NodeShare, hostlist};

/// Names and values. A later entry overrides an earlier one.
pub type Variables = Vec<(String, String)>;

fn slurm(name: &str, value: impl ToString) -> (String, String) {
    (format!("SLURM_{name}"), value.to_string())
}

/// Programs parse CPU counts as integers.
fn whole_cpus(cpus: f64) -> u32 {
    (cpus.ceil() as u32).max(1)
}

/// Returns the variables that are equal on all nodes and for all tasks of an array.
pub fn job_variables(job: &Job, cluster_name: &str, nodes: &[NodeShare]) -> Variables {
    let hosts = hostlist::fold(nodes.iter().map(|node| &node.host));
    let mut all = vec![
        slurm("JOB_NAME", &job.spec.name),
        slurm("JOB_NODELIST", &hosts),
        slurm("NODELIST", &hosts),
        slurm("JOB_NUM_NODES", nodes.len()),
        slurm("NNODES", nodes.len()),
        slurm("JOB_PARTITION", nodes.first().map_or("", |node| &node.partition)),
        slurm("JOB_QOS", "normal"),
        slurm("NODE_ALIASES", "(null)"),
        slurm("CLUSTER_NAME", cluster_name),
        slurm("TASKS_PER_NODE", fold_counts(nodes.iter().map(|node| task_slots(job, node)))),
        slurm("JOB_CPUS_PER_NODE", fold_counts(nodes.iter().map(|node| whole_cpus(node.cpus)))),
    ];
    all.extend(requested_variables(job, nodes));
    if let Some(array) = &job.spec.array {
        all.extend([
            slurm("ARRAY_JOB_ID", job.id),
            slurm("ARRAY_TASK_MIN", array.indices.first().unwrap_or(0)),
            slurm("ARRAY_TASK_MAX", array.indices.last().unwrap_or(0)),
            slurm("ARRAY_TASK_STEP", stride(&array.indices)),
            slurm("ARRAY_TASK_COUNT", array.indices.len()),
        ]);
    }
    all
}

/// Returns how many ranks `mpirun` starts on a node. Unless the user has counted the ranks, they fill an exclusive node.
fn task_slots(job: &Job, node: &NodeShare) -> u32 {
    let request = &job.spec.request;
    if request.is_exclusive && request.tasks.or(request.tasks_per_node).is_none() {
        node.tasks.max((node.cpus / request.cpus_per_task.unwrap_or(1.0)) as u32)
    } else {
        node.tasks
    }
}

/// Returns the variables that exist only if the user gave the matching option.
fn requested_variables(job: &Job, nodes: &[NodeShare]) -> Variables {
    let (request, mut all) = (&job.spec.request, Vec::new());
    if request.tasks.or(request.tasks_per_node).is_some() {
        let tasks: u64 = nodes.iter().map(|node| u64::from(node.tasks)).sum();
        all.extend([slurm("NTASKS", tasks), slurm("NPROCS", tasks)]);
    }
    all.extend(request.tasks_per_node.map(|n| slurm("NTASKS_PER_NODE", n)));
    all.extend(request.cpus_per_task.map(|n| slurm("CPUS_PER_TASK", whole_cpus(n))));
    all.extend(request.memory.as_ref().map(|memory| match memory {
        Memory::PerNode(0) => slurm("MEM_PER_NODE", nodes.iter().map(|node| node.mem_mib).min().unwrap_or(0)),
        Memory::PerNode(mib) => slurm("MEM_PER_NODE", mib),
        Memory::PerCpu(mib) => slurm("MEM_PER_CPU", mib),
    }));
    all.extend(request.gpus.as_ref().and_then(|gpus| match gpus {
        Gpus::Total(n) => Some(slurm("GPUS", n)),
        Gpus::PerNode(n) => Some(slurm("GPUS_PER_NODE", n)),
        Gpus::PerTask(n) => Some(slurm("GPUS_PER_TASK", n)),
        Gpus::Share(_) => None,
    }));
    all.extend(request.cpus_per_gpu.map(|n| slurm("CPUS_PER_GPU", n)));
    all.extend(request.mem_per_gpu.map(|mib| slurm("MEM_PER_GPU", mib)));
    all.extend((!job.spec.account.is_empty()).then(|| slurm("JOB_ACCOUNT", &job.spec.account)));
    all
}

/// Returns the distance between the indices if it is constant, and otherwise 1.
fn stride(indices: &IndexSet) -> u32 {
    let mut gaps = indices.iter().zip(indices.iter().skip(1)).map(|(low, high)| high - low);
    gaps.next().filter(|first| *first > 1 && gaps.all(|gap| gap == *first)).unwrap_or(1)
}

/// Returns the variables that tell where the job was submitted.
pub fn submit_variables(directory: &str, host: &str) -> Variables {
    vec![slurm("SUBMIT_DIR", directory), slurm("SUBMIT_HOST", host)]
}

/// Returns the variables that differ between the attempts of one worker.
pub fn attempt_variables(attempt: &Attempt) -> Variables {
    let mut all = vec![slurm("JOB_ID", attempt.raw_id), slurm("JOBID", attempt.raw_id)];
    all.extend(attempt.index.map(|index| slurm("ARRAY_TASK_ID", index)));
    all.extend((attempt.restarts > 0).then(|| slurm("RESTART_COUNT", attempt.restarts)));
    all
}

/// Returns the variables of the processes on one node. `gpus` are CUDA device IDs.
pub fn node_variables(job: &Job, node: &NodeShare, gpus: &[String]) -> Variables {
    let mut all = vec![
        ("SLURMD_NODENAME".to_owned(), node.host.clone()),
        slurm("TOPOLOGY_ADDR", &node.host),
        slurm("TOPOLOGY_ADDR_PATTERN", "node"),
        slurm("PRIO_PROCESS", 0),
        slurm("JOB_USER", &job.owner.user),
        slurm("CPUS_ON_NODE", whole_cpus(node.cpus)),
    ];
    if let Some(share) = &node.gpu_share {
        all.push(slurm("SHARDS_ON_NODE", (share.fraction * Gpus::SHARDS as f64).ceil()));
    }
    if !gpus.is_empty() {
        all.extend([
            slurm("GPUS_ON_NODE", gpus.len()),
            slurm("JOB_GPUS", gpus.join(",")),
            ("CUDA_VISIBLE_DEVICES".to_owned(), gpus.join(",")),
        ]);
    }
    all
}

/// Formats a count for each node, with repetitions folded: `2(x3),1`.
pub fn fold_counts(counts: impl IntoIterator<Item = u32>) -> String {
    let counts: Vec<u32> = counts.into_iter().collect();
    let runs = counts.chunk_by(|a, b| a == b).map(|run| match run.len() {
        1 => run[0].to_string(),
        n => format!("{}(x{n})", run[0]),
    });
    runs.collect::<Vec<_>>().join(",")
}

/// Returns whether a variable describes a job or a step. A job that another job submits must not inherit it.
pub fn describes_job(name: &str) -> bool {
    const PREFIXES: [&str; 23] = [
        "ARRAY_",
        "CPUS_",
        "GPUS",
        "GTIDS",
        "JOB_",
        "JOBID",
        "LOCALID",
        "MEM_PER_",
        "NNODES",
        "NODEID",
        "NODELIST",
        "NPROCS",
        "NTASKS",
        "PROCID",
        "RESTART_COUNT",
        "SHARDS_",
        "SRUN_COMM_",
        "STEP",
        "SUBMIT_",
        "TASKS_PER_NODE",
        "TASK_PID",
        "TOPOLOGY_",
        "LAUNCH_NODE_",
    ];
    name == "SLURMD_NODENAME"
        || describes_mpi_rank(name)
        || name.strip_prefix("SLURM_").is_some_and(|rest| PREFIXES.iter().any(|it| rest.starts_with(it)))
}

/// Returns whether a variable tells a rank how to reach its PMI or PMIx server. `PMIX_MCA_*` are the user's settings.
pub fn describes_mpi_rank(name: &str) -> bool {
    ["PMI_FD", "PMI_JOBID", "PMI_RANK", "PMI_SIZE"].contains(&name)
        || (name.starts_with("PMIX_") && !name.starts_with("PMIX_MCA_"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn the_number_of_tasks_is_set_only_if_requested() {
        let nodes = [("n1", 2), ("n2", 2), ("n3", 1)].map(|(host, tasks)| NodeShare {
            host: host.to_owned(),
            tasks,
            cpus: 0.5,
            ..Default::default()
        });
        let mut job = Job::default();
        let all = BTreeMap::from_iter(job_variables(&job, "c", &nodes));
        assert_eq!(all["SLURM_TASKS_PER_NODE"], "2(x2),1");
        assert_eq!(all["SLURM_JOB_CPUS_PER_NODE"], "1(x3)");
        assert!(!all.contains_key("SLURM_NTASKS"));
        job.spec.request.tasks_per_node = Some(2);
        assert_eq!(BTreeMap::from_iter(job_variables(&job, "c", &nodes))["SLURM_NTASKS"], "5");
    }

    #[test]
    fn only_evenly_spaced_indices_have_a_stride() {
        for (indices, expected) in [("1-7:3", 3), ("1,3,9", 1), ("5", 1), ("0-4000000000", 1)] {
            assert_eq!(stride(&indices.parse().unwrap()), expected, "{indices}");
        }
    }
}
