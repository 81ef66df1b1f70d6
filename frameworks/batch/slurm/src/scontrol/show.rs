//! The output of `scontrol show`.

use std::path::Path;

use mesos_batch_api::{
    ClusterView, FilenameContext, Listing, Memory, NodeState, Origin, Output, Partition, State, hostlist,
};

use crate::layout::{or_null, printable};
use crate::node::Node;
use crate::record::{DEFAULT_MEM_PER_CPU, Record, exit_code, state_names};
use crate::time::duration;
use crate::{Clock, MIN_JOB_AGE_SECS, VERSION};

/// Describes each row of a listing.
pub fn jobs(listing: &Listing, clock: Clock, is_one_line: bool) -> String {
    let records = Record::all(listing, clock);
    if records.is_empty() {
        return "No jobs in the system\n".to_owned();
    }
    records.iter().map(|it| block(&[status(it), resources(it), files(it)].concat(), is_one_line)).collect()
}

/// Describes the nodes with these hostnames, or all nodes if there are none.
pub fn nodes(cluster: &ClusterView, hosts: &[String], is_one_line: bool) -> String {
    let describe = |node: &Node| {
        let state = match node.0.state {
            NodeState::Up => node.load_names()[0].to_ascii_uppercase(),
            NodeState::Drain => node.load_names()[0].to_ascii_uppercase() + "+DRAIN",
            NodeState::Down => "DOWN".to_owned(),
        };
        let lines = [
            format!("NodeName={}", node.host()),
            format!("CPUAlloc={} CPUTot={}", node.used("cpus"), node.total("cpus")),
            format!("AvailableFeatures={}", node.features()),
            format!("Gres={}", node.gres()),
            format!("NodeAddr={0} NodeHostName={0}", node.host()),
            format!("RealMemory={} AllocMem={}", node.total("mem"), node.used("mem")),
            format!("State={state} TmpDisk={}", node.total("disk")),
            format!("Partitions={}", Vec::from_iter(cluster.policy.partitions_of(node.host())).join(",")),
        ];
        block(&lines, is_one_line)
    };
    Node::all(cluster)
        .iter()
        .filter(|it| hosts.is_empty() || hosts.contains(&it.0.host))
        .map(describe)
        .collect()
}

/// Describes a partition.
pub fn partition(cluster: &ClusterView, partition: &Partition, is_one_line: bool) -> String {
    let nodes = Vec::from_iter(Node::all(cluster).into_iter().filter(|it| partition.contains(it.host())));
    let [cpus, mem, gpus] =
        ["cpus", "mem", "gpus"].map(|name| nodes.iter().map(|it| it.total(name)).sum::<u64>());
    let gpus = if gpus > 0 { format!(",gres/gpu={gpus}") } else { String::new() };
    let lines = [
        format!("PartitionName={}", partition.name),
        format!(
            "AllowAccounts=ALL Default={} DefaultTime={} MaxNodes=UNLIMITED MaxTime={}",
            if partition.is_default { "YES" } else { "NO" },
            partition.default_time_secs.map_or("NONE".to_owned(), duration),
            partition.max_time_secs.map_or("UNLIMITED".to_owned(), duration)
        ),
        format!("Nodes={}", or_null(&hostlist::fold(nodes.iter().map(Node::host)))),
        format!(
            "GraceTime={} PreemptMode={}",
            partition.grace_secs.unwrap_or(Partition::GRACE_SECS_DEFAULT),
            if partition.is_preemptible { "REQUEUE" } else { "OFF" }
        ),
        format!("State=UP TotalCPUs={cpus} TotalNodes={}", nodes.len()),
        format!(
            "DefMemPerCPU={} MaxMemPerNode={}",
            partition.default_mem_per_cpu_mib.unwrap_or(DEFAULT_MEM_PER_CPU),
            partition.max_mem_mib.map_or("UNLIMITED".to_owned(), |mib| mib.to_string())
        ),
        format!("TRES=cpu={cpus},mem={mem}M,node={}{gpus}", nodes.len()),
    ];
    block(&lines, is_one_line)
}

/// Lists the settings of slurm.conf(5) that have a counterpart in the queue.
pub fn config(cluster: &ClusterView, clock: Clock) -> String {
    let settings = [
        ("ClusterName", cluster.name.clone()),
        ("DefMemPerCPU", DEFAULT_MEM_PER_CPU.to_string()),
        // An exclusive bound on the indices.
        ("MaxArraySize", cluster.array_size_max.saturating_add(1).to_string()),
        ("MinJobAge", format!("{MIN_JOB_AGE_SECS} sec")),
        ("MpiDefault", "pmi2,pmix".to_owned()),
        ("SchedulerType", "sched/backfill".to_owned()),
        ("SLURM_VERSION", VERSION.to_owned()),
    ];
    let lines = settings.map(|(name, value)| format!("{name:23} = {value}\n"));
    format!("Configuration data as of {}\n{}", clock.format(Some(clock.now), "now"), lines.concat())
}

fn block(lines: &[String], is_one_line: bool) -> String {
    let lines: Vec<_> = lines.iter().map(|it| printable(it)).collect();
    if is_one_line { lines.join(" ") + "\n" } else { lines.join("\n   ") + "\n\n" }
}

fn status(record: &Record) -> Vec<String> {
    let (Record { job, row, .. }, spec) = (record, &record.job.spec);
    let throttle =
        spec.array.as_ref().and_then(|it| it.running_max).map(|it| format!("ArrayTaskThrottle={it} "));
    let array = record
        .indices()
        .map(|it| format!("ArrayJobId={} ArrayTaskId={it} {}", job.id, throttle.unwrap_or_default()));
    let time = |time| record.clock.format(time, "Unknown");
    let [requeue, batch] = [!spec.no_requeue, spec.origin != Origin::Interactive].map(u8::from);
    // Unlike sacct, this shows how a terminated script exited.
    let is_terminated = matches!(row.state, State::Cancelled | State::Timeout | State::Preempted);
    let exit = if is_terminated { exit_code(&row.exit) } else { record.exit_code() };
    let [state, _] = state_names(row.state);
    let (start, end) = (record.actual_or_expected_start(), record.actual_or_expected_end());
    vec![
        format!("JobId={} {}JobName={}", row.raw_id, array.unwrap_or_default(), spec.name),
        format!("UserId={}({})", job.owner.user, record.uid()),
        format!("Priority={} Nice={} Account={}", record.priority(), spec.nice, or_null(&spec.account)),
        format!("JobState={state} Reason={} Dependency={}", record.reason(), record.dependency()),
        format!("Requeue={requeue} Restarts={} BatchFlag={batch} ExitCode={}", row.restarts, exit),
        format!("RunTime={} TimeLimit={}", duration(record.elapsed_secs()), record.time_limit(duration)),
        format!("SubmitTime={}", time(Some(job.submitted_at))),
        format!("StartTime={} EndTime={}", time(start), time(end)),
    ]
}

fn resources(record: &Record) -> Vec<String> {
    let request = &record.job.spec.request;
    let [required, excluded] =
        [&request.required_nodes, &request.excluded_nodes].map(|it| or_null(&hostlist::fold(it)));
    let unit = if matches!(request.memory, Some(Memory::PerNode(_))) { "Node" } else { "CPU" };
    let (nodes, cpus, tasks) = (record.n_nodes(), record.n_cpus(), record.n_tasks());
    vec![
        format!("Partition={}", record.partition()),
        format!("ReqNodeList={required} ExcNodeList={excluded}"),
        format!("NodeList={}", record.node_list()),
        format!("BatchHost={}", or_null(record.hosts().next().unwrap_or_default())),
        format!("NumNodes={nodes} NumCPUs={cpus} NumTasks={tasks} CPUs/Task={}", record.cpus_per_task()),
        format!("TRES={}", record.tres(None)),
        format!("MinCPUsNode={} MinMemory{unit}={}", record.cpus_per_node(), record.min_memory()),
        format!("Features={}", record.features()),
    ]
}

fn files(record: &Record) -> Vec<String> {
    let job = record.job;
    let mut lines = vec![format!("Command={}", or_null(&job.command)), format!("WorkDir={}", job.directory)];
    let comments = [("Comment", &job.spec.comment), ("SystemComment", &record.row.message)];
    lines.extend(comments.iter().filter(|it| !it.1.is_empty()).map(|(key, text)| format!("{key}={text}")));
    if let Output::Patterns { stdout, stderr, .. } = &job.output {
        for (key, pattern) in [("StdErr", stderr.as_ref().unwrap_or(stdout)), ("StdOut", stdout)] {
            lines.push(format!(
                "{key}={}",
                Path::new(&job.directory).join(filename(record, pattern)).display()
            ));
        }
    }
    lines
}

fn filename(record: &Record, pattern: &str) -> String {
    let (Record { job, row, index, .. }, host) = (*record, record.hosts().next().unwrap_or("%N"));
    FilenameContext { job, raw_id: row.raw_id, index, step: None, host, node: 0, rank: 0 }.expand(pattern)
}
