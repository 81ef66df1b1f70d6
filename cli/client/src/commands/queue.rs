//! `mesos admin queue`: the partitions and limits of the batch queue, and its accounting.

use std::collections::BTreeSet;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use jiff::civil::{Date, date};
use mesos_api::flag::Bytes;
use mesos_batch_api::{
    AccountedUsage, Partition, PartitionUpdate, Policy, PolicyChange, UserLimit, hostlist,
};

use super::submit::flags::{time_limit, whole_secs};
use crate::change::ChangeFlags;
use crate::error::CommandError;
use crate::lists::{List, ListFlags, OutputFlags, amount, column, lines_of};
use crate::output::{counted, megabytes, now, outln, print, span};

static PARTITIONS: List<Partition> = List {
    columns: &[
        column("PARTITION", |it| it.name.clone() + if it.is_default { " (default)" } else { "" }),
        column("NODES", |it| if it.nodes.is_empty() { "all".to_owned() } else { hostlist::fold(&it.nodes) }),
        amount("DEFAULT TIME", |it| time(it.default_time_secs)),
        amount("MAX TIME", |it| time(it.max_time_secs)),
        amount("MEM PER CPU", |partition| memory(partition.default_mem_per_cpu_mib)),
        amount("MAX MEM", |partition| memory(partition.max_mem_mib)),
        column("PREEMPTIBLE", |partition| {
            let grace = time(partition.grace_secs.or(Some(Partition::GRACE_SECS_DEFAULT)));
            format!(
                "{}, with {grace} of grace",
                if partition.is_preemptible { "always" } else { "on request" }
            )
        }),
    ],
    ..List::of("partitions", &["name"])
};

static USAGE: List<AccountedUsage> = List {
    columns: &[
        column("TEAM", |it| it.role.clone()),
        column("USER", |it| it.user.clone()),
        amount("CPU HOURS", |it| format!("{:.2}", it.cpu_hours)),
        amount("GPU HOURS", |it| format!("{:.2}", it.gpu_hours)),
    ],
    ..List::of("usage", &["user", "role"])
};

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos admin queue                                list the partitions and limits
  mesos admin queue partition gpu --nodes='g[1-4]' --default-time=1hrs --max-time=2days
  mesos admin queue partition main --default-mem-per-cpu=2G --max-mem=100G
  mesos admin queue partition spare --preemptible --grace=1mins
  mesos admin queue limit '*' --gpus=4             for each user; `mesos admin quota` limits a team
  mesos admin queue usage --from=2026-01-01 --to=2026-03-31")]
pub(crate) struct QueueFlags {
    #[command(subcommand)]
    command: Option<QueueCommand>,
    #[command(flatten)]
    list: ListFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum QueueCommand {
    /// Create or change a partition: a named set of nodes with limits on time and memory. Settings that are not named keep their values.
    Partition(PartitionFlags),
    /// Remove a partition.
    RemovePartition {
        name: String,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Limit what the running jobs of a user hold together. Without --cpus and --gpus, removes the user's limit.
    Limit {
        /// An account, or * for each user without a limit of their own.
        user: String,
        /// Maximum number of CPUs.
        #[arg(long, value_name = "N")]
        cpus: Option<u32>,
        /// Maximum number of GPUs.
        #[arg(long, value_name = "N")]
        gpus: Option<u32>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Set how many CPUs jobs without GPUs leave for each GPU of a node.
    CpusPerGpu {
        #[arg(value_name = "N")]
        cpus: u32,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Set how much space the files of a team's jobs may take on each master: shipped directories, and unfetched results.
    FileLimit {
        /// A team, or * for the jobs outside teams.
        team: String,
        /// Such as 50GB. The default is 10GB. The masters' --max_shipping_size bounds all teams together.
        size: Bytes,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Show the CPU-hours and GPU-hours that jobs have held, by team and user, for up to 15 months back.
    Usage {
        /// First day, in UTC. Defaults to the first day of the month of --to.
        #[arg(long, value_name = "YYYY-MM-DD")]
        from: Option<Date>,
        /// Last day, in UTC. Defaults to today.
        #[arg(long, value_name = "YYYY-MM-DD")]
        to: Option<Date>,
        #[command(flatten)]
        list: ListFlags,
    },
}

#[derive(Args, Debug, Clone)]
struct PartitionFlags {
    name: String,
    /// Hostnames, such as g1,g2 or 'g[1-4]', or `all`. A new partition has all nodes.
    #[arg(long, value_name = "HOSTS", value_parser = nodes)]
    nodes: Option<BTreeSet<String>>,
    /// Use it for the jobs that name no partition.
    #[arg(long = "default")]
    is_default: bool,
    /// Time limit of a job that has none, such as 1hrs, or `none`. Without it, such a job gets the maximum.
    #[arg(long = "default-time", value_name = "DURATION", value_parser = secs)]
    default_time_secs: Option<u64>,
    /// Highest time limit of a job, such as 2days, or `none`.
    #[arg(long = "max-time", value_name = "DURATION", value_parser = secs)]
    max_time_secs: Option<u64>,
    /// Memory of a job that names none, for each of its CPUs, such as 2G, or `none`. It is also that job's limit.
    #[arg(long = "default-mem-per-cpu", value_name = "SIZE", value_parser = mib)]
    default_mem_per_cpu_mib: Option<u64>,
    /// Most memory of a job on one node, such as 100G, or `none`. Without a default, a job that names none gets this.
    #[arg(long = "max-mem", value_name = "SIZE", value_parser = mib)]
    max_mem_mib: Option<u64>,
    /// Make all its jobs preemptible.
    #[arg(long = "preemptible")]
    is_preemptible: bool,
    /// Undo --preemptible: each job chooses for itself, as in a new partition.
    #[arg(long = "no-preemptible", conflicts_with = "is_preemptible")]
    is_not_preemptible: bool,
    /// How long a preemptible job may take to stop, up to 4mins. A new partition has 30secs.
    #[arg(long = "grace", value_name = "DURATION", value_parser = secs)]
    grace_secs: Option<u64>,
    #[command(flatten)]
    flags: ChangeFlags,
}

fn nodes(text: &str) -> anyhow::Result<BTreeSet<String>> {
    let hosts = BTreeSet::from_iter(hostlist::expand(text)?);
    anyhow::ensure!(!hosts.is_empty(), "expected hostnames, or `all`");
    Ok(if text == "all" { BTreeSet::new() } else { hosts })
}

fn secs(text: &str) -> anyhow::Result<u64> {
    if text == "none" { Ok(0) } else { time_limit(text).map(whole_secs) }
}

fn mib(text: &str) -> anyhow::Result<u64> {
    if text == "none" { Ok(0) } else { Ok(crate::task_flags::size::megabytes(text)?.ceil() as u64) }
}

fn memory(mib: Option<u64>) -> String {
    mib.map_or("–".to_owned(), |mib| megabytes(mib as f64))
}

fn time(secs: Option<u64>) -> String {
    secs.map_or("–".to_owned(), |it| span(it as f64))
}

pub(crate) fn run(QueueFlags { command, list }: QueueFlags) -> anyhow::Result<ExitCode> {
    let (change, flags) = match command {
        None if list.is_plain() => {
            print_policy(&list.cluster.client()?.queue().cluster()?.policy);
            return Ok(ExitCode::SUCCESS);
        }
        None => {
            return list
                .print(&PARTITIONS, |it| Ok(it.queue().cluster()?.policy.partitions))
                .map(|()| ExitCode::SUCCESS);
        }
        Some(QueueCommand::Usage { from, to, list }) => {
            return print_usage(from, to, &list).map(|()| ExitCode::SUCCESS);
        }
        Some(QueueCommand::Partition(partition)) => {
            let update = PartitionUpdate {
                name: partition.name,
                nodes: partition.nodes,
                is_default: partition.is_default.then_some(true),
                default_time_secs: partition.default_time_secs,
                max_time_secs: partition.max_time_secs,
                default_mem_per_cpu_mib: partition.default_mem_per_cpu_mib,
                max_mem_mib: partition.max_mem_mib,
                is_preemptible: (partition.is_preemptible || partition.is_not_preemptible)
                    .then_some(partition.is_preemptible),
                grace_secs: partition.grace_secs,
            };
            (PolicyChange::SetPartition(update), partition.flags)
        }
        Some(QueueCommand::RemovePartition { name, flags }) => (PolicyChange::RemovePartition(name), flags),
        Some(QueueCommand::Limit { user, cpus, gpus, flags }) => {
            (PolicyChange::SetUserLimit(user, cpus.or(gpus).map(|_| UserLimit { cpus, gpus })), flags)
        }
        Some(QueueCommand::FileLimit { team, size, flags }) => {
            (PolicyChange::SetFileLimit(team, size.0), flags)
        }
        Some(QueueCommand::CpusPerGpu { cpus, flags }) => (PolicyChange::SetCpusPerGpu(cpus), flags),
    };
    let queue = flags.client()?.queue();
    if flags.dry_run {
        print_policy(&queue.cluster()?.policy.changed(change)?);
        return Err(CommandError::DryRun.into());
    }
    print_policy(&queue.change_policy(&change)?);
    Ok(ExitCode::SUCCESS)
}

fn print_policy(policy: &Policy) {
    print(&lines_of(&PARTITIONS, &policy.partitions, &OutputFlags::default()));
    outln!("\nJobs without GPUs leave {} for each GPU.", counted(policy.cpus_per_gpu.into(), "CPU"));
    for (user, UserLimit { cpus, gpus }) in &policy.user_limits {
        let amounts = [(cpus, "CPU"), (gpus, "GPU")]
            .into_iter()
            .filter_map(|(n, what)| Some(counted((*n)?.into(), what)));
        let user = if user == Policy::ANY_USER { "a user without another limit" } else { user };
        outln!("The jobs of {user} hold at most {}.", Vec::from_iter(amounts).join(" and "));
    }
    for (team, n_bytes) in &policy.file_limits {
        outln!("The shipped files of the team {team} take at most {}.", Bytes(*n_bytes));
    }
}

fn print_usage(from: Option<Date>, to: Option<Date>, list: &ListFlags) -> anyhow::Result<()> {
    let to = to.unwrap_or(
        jiff::Timestamp::from_second(now() as i64)?.to_zoned_datetime(jiff::tz::TimeZone::UTC).date(),
    );
    let from = from.unwrap_or(to.first_of_month());
    anyhow::ensure!(from <= to, CommandError::Usage(format!("--from is after {to}")));
    let day = |it: Date| u64::try_from((it - date(1970, 1, 1)).get_days()).unwrap_or(0);
    eprintln!("from {from} to {to}, in UTC");
    list.print(&USAGE, |client| {
        let (users, mut rows) = (client.queue().accounting(day(from)..=day(to))?, Vec::new());
        for team in users.chunk_by(|a, b| a.role.split('/').next() == b.role.split('/').next()) {
            rows.extend_from_slice(team);
            // A program would count the hours twice.
            rows.extend((team.len() > 1 && list.is_plain()).then(|| AccountedUsage {
                role: team[0].role.split('/').next().unwrap_or_default().to_owned(),
                user: "(total)".to_owned(),
                cpu_hours: team.iter().map(|it| it.cpu_hours).sum(),
                gpu_hours: team.iter().map(|it| it.gpu_hours).sum(),
            }));
        }
        Ok(rows)
    })
}
