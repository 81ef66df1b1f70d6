//! Every option and environment variable of `sbatch`, `srun` and `salloc`.
//!
//! An option is implemented, listed in `--help` as having no effect, or refused by name.

use mesos_batch_api::{Gpus, Memory, Mpi, hostlist};

use super::{Export, GpuBind, Options};
use crate::ValueError::{self, Expected};
use crate::getopt::{Flag, Syntax, set};
use crate::layout::or;
use crate::time;
use crate::values::{features, list, mebibytes, number, positive, warning, yes_or_no};

pub(super) const SBATCH: Syntax<Options> = Syntax {
    usage: "sbatch [OPTIONS] [SCRIPT [ARGUMENTS]]\n\nSubmits a script, by default from stdin.",
    flags: &[BATCH, JOB, RESOURCES, FILES],
    ..SALLOC
};

pub(super) const SRUN: Syntax<Options> = Syntax {
    usage: "srun [OPTIONS] PROGRAM [ARGUMENTS]\n\nRuns parallel tasks as a step of the current job, or as a new job.",
    flags: &[STEP, INTERACTIVE, JOB, RESOURCES, FILES],
    ..SALLOC
};

pub(super) const SALLOC: Syntax<Options> = Syntax {
    usage: "salloc [OPTIONS] [PROGRAM [ARGUMENTS]]\n\nHolds nodes while a local program runs, by default a shell.",
    flags: &[INTERACTIVE, JOB, RESOURCES],
    ignored: &[
        "--get-user-env[=MODE]",
        "--hint=HINT",
        "--ignore-pbs",
        "--mail-type=TYPES",
        "--mail-user=USER",
        "--mem-bind --mem_bind=TYPE",
        "--ntasks-per-core=N",
        "-s --oversubscribe",
        "-q --qos=NAME",
        "--threads-per-core=N",
        "--time-min=TIME",
        "-v --verbose",
        "--wait-all-nodes=0|1",
        "--wckey=KEY",
    ],
    unsupported: "--acctg-freq, --batch, --bb, --bbf, --bcast, --cluster-constraint, --container, --contiguous, \
        -S --core-spec, --cores-per-socket, --cpu-freq, --deadline, --epilog, --export-file, -B --extra-node-info, --gid, \
        --gpu-freq, --gpus-per-socket, --het-group, --json, -L --licenses, --mincpus, \
        --multi-prog, --network, -k --no-kill, --no-shell, -F --nodefile, --ntasks-per-socket, \
        -O --overcommit, --prefer, -E --preserve-env, --priority, --profile, --prolog, --propagate, --reboot, \
        --reservation, --sockets-per-node, --spread-job, --switches, --task-epilog, --task-prolog, --test-only, \
        --uid, --x11",
    permutes: false,
};

#[rustfmt::skip]
const JOB: &[Flag<Options>] = &[
    Flag("-J --job-name=NAME", "name of the job", |o, v| set(&mut o.spec.name, v.into())),
    Flag("-t --time=TIME", "time limit: M, M:S, H:M:S or D-H[:M[:S]]", |o, v| set(&mut o.spec.time_limit_secs, time::limit(v)?)),
    Flag("--signal=[B:]SIGNAL[@SECS]", "signal the tasks (B: the script) before the limit, and at a preemption", |o, v| set(&mut o.warning, Some(warning(v)?))),
    Flag("-d --dependency=TYPE:ID", "wait for other jobs, as in afterok:12", |o, v| set(&mut o.dependency, v.into())),
    Flag("-b --begin=TIME", "earliest start, as in now+1hour", |o, v| set(&mut o.spec.begin, Some(o.clock.parse_future(v)?))),
    Flag("--preemptible", "use what is idle, and give way to other work", |o, _| set(&mut o.spec.preemptible, true)),
    Flag("-H --hold", "wait for `scontrol release`", |o, _| set(&mut o.spec.is_held, true)),
    Flag("--nice[=N]", "lower the priority, by default by 100", |o, v| set(&mut o.spec.nice, number(&or(v, "100"))?)),
    Flag("-D --chdir=DIR", "working directory", |o, v| set(&mut o.chdir, Some(v.into()))),
    Flag("-p --partition=NAMES", "partitions, in order of preference", |o, v| set(&mut o.spec.request.partitions, list(v).unwrap_or_default())),
    Flag("-M --clusters --cluster=NAME", "must be `all` or this cluster", |o, v| set(&mut o.clusters, list(v)?)),
    Flag("--role=ROLE", "Mesos role to charge", |o, v| set(&mut o.spec.role, v.into())),
    Flag("-A --account=NAME", "a label for accounting", |o, v| set(&mut o.spec.account, v.into())),
    Flag("--comment=TEXT", "a note", |o, v| set(&mut o.spec.comment, v.into())),
    Flag("-Q --quiet", "print no notices", |o, _| set(&mut o.is_quiet, true)),
];

#[rustfmt::skip]
const RESOURCES: &[Flag<Options>] = &[
    Flag("-N --nodes=MIN[-MAX]", "number of nodes", Options::set_nodes),
    Flag("-n --ntasks=N", "number of tasks", |o, v| set(&mut o.spec.request.tasks, Some(positive(v)?))),
    Flag("--ntasks-per-node --tasks-per-node=N", "tasks on each node", |o, v| set(&mut o.spec.request.tasks_per_node, Some(positive(v)?))),
    Flag("-c --cpus-per-task=N", "CPUs for each task", |o, v| set(&mut o.spec.request.cpus_per_task, Some(positive(v)?.into()))),
    Flag("--mem=SIZE", "memory on each node, in MiB or with a unit", |o, v| o.set_memory(Memory::PerNode(mebibytes(v)?))),
    Flag("--mem-per-cpu=SIZE", "memory for each CPU", |o, v| o.set_memory(Memory::PerCpu(mebibytes(v)?))),
    Flag("--tmp=SIZE", "disk space on each node", |o, v| o.set_scalar("disk", mebibytes(v)?)),
    Flag("--gres=NAME[:TYPE][:N]", "GPUs, `shard`s (eighths of a GPU) or other resources on each node", Options::set_gres),
    Flag("-G --gpus=[TYPE:]N", "GPUs in total", |o, v| o.set_gpus(v, Gpus::Total)),
    Flag("--gpus-per-node=[TYPE:]N", "GPUs on each node", |o, v| o.set_gpus(v, Gpus::PerNode)),
    Flag("--gpus-per-task=[TYPE:]N", "GPUs for each task", |o, v| o.set_gpus(v, Gpus::PerTask)),
    Flag("--ntasks-per-gpu=N", "tasks for each GPU", |o, v| set(&mut o.per_gpu.tasks, Some(positive(v)?))),
    Flag("--cpus-per-gpu=N", "CPUs for each GPU", |o, v| set(&mut o.per_gpu.cpus, Some(positive(v)?))),
    Flag("--mem-per-gpu=SIZE", "memory for each GPU", |o, v| set(&mut o.per_gpu.mem_mib, Some(mebibytes(v)?))),
    Flag("--gpu-bind=none|closest|per_task:N|single:N|map_gpu:LIST", "the GPUs that each task sees", |o, v| set(&mut o.gpu_bind, Some(GpuBind::parse(v)?))),
    Flag("--cpu-bind --cpu_bind=TYPE", "`none` lets all tasks use all CPUs of the job; other types divide them", |o, v| set(&mut o.is_unbound, v.split(',').any(|it| it == "no" || it == "none"))),
    Flag("--gres-flags=FLAGS", "tasks can always reach each other's GPUs", |_, v| gres_flags(v)),
    Flag("--exclusive", "whole nodes; for a step, the same as --exact", |o, _| set(&mut o.spec.request.is_exclusive, true)),
    Flag("-w --nodelist=HOSTS", "nodes to include", |o, v| set(&mut o.spec.request.required_nodes, hosts(v)?)),
    Flag("-x --exclude=HOSTS", "nodes to avoid", |o, v| set(&mut o.spec.request.excluded_nodes, hosts(v)?)),
    Flag("-C --constraint=FEATURES", "agent attributes, joined by & or |", |o, v| set(&mut o.spec.request.features, features(v)?)),
    Flag("-m --distribution=block|cyclic", "number ranks node by node, or round-robin", |o, v| set(&mut o.is_cyclic, is_cyclic(v)?)),
];

#[rustfmt::skip]
const FILES: &[Flag<Options>] = &[
    Flag("-i --input=PATTERN", "file for stdin", |o, v| set(&mut o.input, Some(v.into()))),
    Flag("-o --output=PATTERN", "file for stdout, with %j %A %a %x %u %N %t", |o, v| set(&mut o.output, Some(v.into()))),
    Flag("-e --error=PATTERN", "file for stderr", |o, v| set(&mut o.error, Some(v.into()))),
    Flag("--open-mode=append|truncate", "how to open these files", |o, v| set(&mut o.appends, Some(appends(v)?))),
    Flag("--export=ALL|NONE|A,B=1", "environment variables to pass on", |o, v| set(&mut o.export, Export(Some(v.into())))),
];

#[rustfmt::skip]
const BATCH: &[Flag<Options>] = &[
    Flag("--wrap=COMMAND", "run a shell command instead of a script", |o, v| set(&mut o.wrap, Some(v.into()))),
    Flag("-a --array=INDICES[%N]", "job array such as 0-9, with at most N running", |o, v| set(&mut o.array, Some(v.into()))),
    Flag("--parsable", "print only the job ID", |o, _| set(&mut o.is_parsable, true)),
    Flag("-W --wait", "wait for the job, and exit with its code", |o, _| set(&mut o.waits, true)),
    Flag("--requeue", "run again after the loss of a node or a preemption (default)", |o, _| set(&mut o.spec.no_requeue, false)),
    Flag("--at-most-once", "stop when the node loses the masters, so that no two attempts overlap", |o, _| set(&mut o.spec.at_most_once, true)),
    Flag("--no-requeue", "never run again", |o, _| set(&mut o.spec.no_requeue, true)),
    Flag("--kill-on-invalid-dep=yes|no", "cancel if a dependency fails", |o, v| set(&mut o.spec.cancels_on_failed_dependency, yes_or_no(v)?)),
];

#[rustfmt::skip]
const INTERACTIVE: &[Flag<Options>] = &[
    Flag("-I --immediate[=SECS]", "fail unless resources are granted this soon", |o, v| set(&mut o.immediate_secs, Some(secs(&or(v, "1"))?))),
];

#[rustfmt::skip]
const STEP: &[Flag<Options>] = &[
    Flag("--jobid=ID", "run in this job", |o, v| set(&mut o.job_id, Some(number(v)?))),
    Flag("-r --relative=N", "start at this node of the job, from 0", |o, v| set(&mut o.relative, Some(number(v)?))),
    Flag("--exact", "hold only the requested CPUs", |o, _| set(&mut o.is_exact, true)),
    Flag("--whole", "hold all of the job's CPUs on the step's nodes", |o, _| set(&mut o.is_whole, true)),
    Flag("--overlap", "share CPUs with other steps", |o, _| set(&mut o.overlaps, true)),
    Flag("-l --label", "prefix each line with the rank", |o, _| set(&mut o.labels, true)),
    Flag("-u --unbuffered", "forward incomplete lines", |o, _| set(&mut o.is_unbuffered, true)),
    Flag("--pty", "give rank 0 a terminal", |o, _| set(&mut o.has_pty, true)),
    Flag("-K --kill-on-bad-exit[=0|1]", "kill all tasks if one fails", |o, v| set(&mut o.kills_on_bad_exit, yes_or_no(v)?)),
    Flag("-W --wait=SECS", "kill all tasks this long after one exits", |o, v| set(&mut o.wait_secs, Some(secs(v)?).filter(|it| *it > 0))),
    Flag("--mpi=pmi2|pmix|none", "how MPI tasks find each other; by default, either way", |o, v| set(&mut o.mpi, mpi(v)?)),
];

/// Follow `SBATCH_` or `SALLOC_`.
pub(super) const JOB_VARIABLES: &[(&str, &str)] = &[
    ("ACCOUNT", "--account"),
    ("CONSTRAINT", "--constraint"),
    ("EXCLUSIVE", "--exclusive"),
    ("GPUS", "--gpus"),
    ("GPUS_PER_NODE", "--gpus-per-node"),
    ("GPUS_PER_TASK", "--gpus-per-task"),
    ("GPU_BIND", "--gpu-bind"),
    ("GRES", "--gres"),
    ("JOB_NAME", "--job-name"),
    ("MEM_PER_CPU", "--mem-per-cpu"),
    ("MEM_PER_NODE", "--mem"),
    ("PARTITION", "--partition"),
    ("RESERVATION", "--reservation"),
    ("ROLE", "--role"),
    ("SIGNAL", "--signal"),
    ("TIMELIMIT", "--time"),
];

/// Follow `SBATCH_`.
pub(super) const BATCH_VARIABLES: &[(&str, &str)] = &[
    ("ARRAY_INX", "--array"),
    ("ERROR", "--error"),
    ("EXPORT", "--export"),
    ("INPUT", "--input"),
    ("NO_REQUEUE", "--no-requeue"),
    ("OPEN_MODE", "--open-mode"),
    ("OUTPUT", "--output"),
    ("REQUEUE", "--requeue"),
    ("WAIT", "--wait"),
];

/// Omits the variables that describe the enclosing job, because a step takes its defaults from the job itself.
pub(super) const STEP_VARIABLES: &[(&str, &str)] = &[
    ("SLURM_ACCOUNT", "--account"),
    ("SLURM_DISTRIBUTION", "--distribution"),
    ("SLURM_EXACT", "--exact"),
    ("SLURM_EXPORT_ENV", "--export"),
    ("SLURM_GPU_BIND", "--gpu-bind"),
    ("SLURM_CPU_BIND", "--cpu-bind"),
    ("SLURM_KILL_BAD_EXIT", "--kill-on-bad-exit"),
    ("SLURM_LABELIO", "--label"),
    ("SLURM_MPI_TYPE", "--mpi"),
    ("SLURM_OPEN_MODE", "--open-mode"),
    ("SLURM_OVERLAP", "--overlap"),
    ("SLURM_PARTITION", "--partition"),
    ("SLURM_TIMELIMIT", "--time"),
    ("SLURM_UNBUFFEREDIO", "--unbuffered"),
    ("SRUN_CPUS_PER_TASK", "--cpus-per-task"),
    ("SRUN_EXPORT_ENV", "--export"),
];

fn require(is_valid: bool, expected: &'static str) -> Result<(), ValueError> {
    if is_valid { Ok(()) } else { Err(Expected(expected)) }
}

/// A job's devices are not divided among its tasks, and are not tied to CPUs. So these flags all hold.
fn gres_flags(text: &str) -> Result<(), ValueError> {
    let known = ["allow-task-sharing", "disable-binding", "enforce-binding"];
    require(
        list(text)?.iter().all(|it| known.contains(&it.as_str())),
        "allow-task-sharing, disable-binding or enforce-binding",
    )
}

fn mpi(text: &str) -> Result<Mpi, ValueError> {
    match text {
        "none" => Ok(Mpi::None),
        "pmi2" => Ok(Mpi::Pmi),
        // Slurm names its plugins after the versions of the library.
        _ if text == "pmix" || text.starts_with("pmix_v") => Ok(Mpi::Pmix),
        _ => Err(Expected("pmi2, pmix or none")),
    }
}

fn secs(text: &str) -> Result<u64, ValueError> {
    number::<u32>(text).map(u64::from)
}

fn hosts(text: &str) -> Result<Vec<String>, ValueError> {
    let mut seen = std::collections::BTreeSet::new();
    Ok(hostlist::expand(text)?.into_iter().filter(|it| seen.insert(it.clone())).collect())
}

/// Ignores the distribution over sockets and cores, because ranks are not pinned.
fn is_cyclic(text: &str) -> Result<bool, ValueError> {
    match text.split(':').next() {
        Some("block" | "*") => Ok(false),
        Some("cyclic") => Ok(true),
        _ => Err(Expected("block or cyclic")),
    }
}

fn appends(text: &str) -> Result<bool, ValueError> {
    match text.to_ascii_lowercase().as_str() {
        "a" | "append" => Ok(true),
        "t" | "truncate" => Ok(false),
        _ => Err(Expected("append or truncate")),
    }
}
