//! The flags of `mesos submit`, and the job that they describe.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::time::Duration;

use anyhow::bail;
use clap::{ArgAction, Args, ValueEnum};
use mesos_api::gpus::GpuAmount;
use mesos_auth::directory::secrets::SecretName;
use mesos_batch_api::{
    Array, Command, Gpus, JobSpec, Memory, Program, Request, Submission, Sweep, Warning, hostlist,
};
use mesos_batch_shipping::Outputs;
use mesos_batch_shipping::journal::Definition;

use super::continuation::Choice;
use super::results::sha256;
use super::sweep::SweepFlags;
use super::terminal;
use crate::client::ClusterFlags;
use crate::error::CommandError;
use crate::task_flags::TaskFlags;
use crate::tenancy::TenancyFlags;
use crate::{flags, submitter};

/// How much of a script is searched for `#SBATCH` lines.
const SCRIPT_HEAD_BYTES: u64 = 16 << 10;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos submit -- python train.py                         print its output, and exit with its status
  mesos submit --detach --gpus=1 --time=2hrs -- ./train   print the job's ID; see `mesos ps`
  mesos submit --output=ckpt --retries=3 -- ./train       each attempt starts with ckpt, which also comes back here
  mesos submit --tty --gpus=1                             a shell in a copy of this directory
  mesos submit --array=1-10000 -- ./process {}
  mesos submit --lines=files.txt -- 'gzip < {} > {}.gz'
  mesos submit --table=runs.csv --output='fit-{name}.pt' -- ./fit {name} --rate={rate}
  mesos submit --grid=rate=0.1,0.01 --grid=seed=1,2,3 --env=SEED={seed} -- python train.py --rate={rate}
  mesos submit --after=process -- ./merge                 once `process` has succeeded, and with its results
  mesos submit --nodes=2 -- mesos slurm srun hostname

The job runs with your environment, in a copy of this directory; see --ship for when it runs in the directory itself. Each task adds a
line to NAME.results/results.jsonl. Task 17 prints to NAME.results/17.out and 17.err, and what it writes in a copy comes to NAME.results/17/.
The index replaces {#}, and also {} in an --array without values. It is in $MESOS_STEP and $SLURM_ARRAY_TASK_ID too. The job's stdin is empty.

Ctrl-C cancels the job. If anything else ends this program, the job keeps running, and the same command follows it again. Once an array
has ended, the same command runs the tasks that have not succeeded, and any new ones. If files or flags have changed since, it says which,
and needs --keep or --start-over.

Exit codes: a single job's own status; for an array, 0 if all tasks succeed and 1 otherwise; 4 if TLS or authentication is required, 5 if
no master answers within a minute, 6 if it needs --keep or --start-over, 8 after --dry-run, 9 if its results are lost before all are fetched, or an --output cannot come into place.")]
#[command(mut_arg("role", |it| it.long("team").value_name("TEAM").help("Team that the job belongs to. Defaults to yours (`mesos admin teams use`)")))]
pub(crate) struct SubmitFlags {
    /// Name of the job. Defaults to the program's name, numbered if another command has results under that name.
    #[arg(long = "name")]
    pub(super) name: Option<String>,
    /// Print the job's ID and exit. `mesos wait ID` collects the results.
    #[arg(short = 'd', long = "detach")]
    pub(super) detach: bool,
    /// Run the command, or else a shell, with this terminal. The job ends with the session, and what it has written comes back.
    #[arg(short = 't', long = "tty", conflicts_with_all = ["detach", "array", "lines", "table", "grid", "retries", "warn_before"])]
    pub(super) tty: bool,
    /// Check the job, list the files that would be shipped, and submit nothing.
    #[arg(long = "dry-run")]
    pub(super) dry_run: bool,
    #[command(flatten)]
    pub(super) sweep: SweepFlags,
    /// Cancel the tasks that have not started once this many have failed.
    #[arg(long = "max-fails", value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_fails: Option<u32>,
    /// Keep the earlier results and saves of this name although the inputs have changed, and run only the other tasks.
    #[arg(long = "keep", conflicts_with = "start_over")]
    keep: bool,
    /// Set the earlier results of this name aside, drop its saves, and run all tasks.
    #[arg(long = "start-over")]
    start_over: bool,
    /// Maximum number of array tasks running concurrently.
    #[arg(long = "at-once", value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    at_once: Option<u32>,
    /// Start after these jobs, given by ID or name, have succeeded. In their directory, it starts with their --output files and NAME.results. If one of them fails, this job is cancelled.
    #[arg(long = "after", value_name = "JOB,…", value_delimiter = ',', action = ArgAction::Set)]
    pub(super) after: Vec<String>,
    /// Do not start until `mesos promote`.
    #[arg(long = "hold")]
    hold: bool,
    /// Number of agents, which are allocated together. The command runs on the first; `srun` and `mpirun` use them all.
    #[arg(long = "nodes", value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    nodes: Option<u32>,
    /// Partitions to run in, in order of preference. `mesos admin queue` lists them.
    #[arg(long = "partition", value_name = "NAME,…", value_delimiter = ',', action = ArgAction::Set)]
    partition: Vec<String>,
    /// Hostnames of agents that the job must run on, such as g1 or 'g[1-2]'.
    #[arg(long = "node", value_name = "HOSTS")]
    node: Option<String>,
    /// Model of the GPUs, such as a100: the agents' attribute `gpu`.
    #[arg(long = "gpu-type", value_name = "TYPE")]
    gpu_type: Option<String>,
    /// Time limit for each attempt, such as 90secs, 2hrs or 02:00:00. A job with a limit can start ahead of larger jobs.
    #[arg(long = "time", value_name = "DURATION", value_parser = time_limit)]
    time: Option<mesos_api::flag::Duration>,
    /// Send SIGUSR1 to the command this long before its time limit.
    #[arg(long = "warn-before", value_name = "DURATION", requires = "time")]
    warn_before: Option<mesos_api::flag::Duration>,
    /// How many times a task that fails is run again.
    #[arg(long = "retries", value_name = "N", default_value_t = 0)]
    retries: u32,
    /// Use whatever is idle, also beyond your limit. The job gives way to all other work: it gets SIGTERM and a grace period, its
    /// outputs are saved, and it is queued again without using a retry.
    #[arg(long = "preemptible", conflicts_with = "tty")]
    preemptible: bool,
    /// Kill a task whose node loses contact with the masters for a minute, so that it never overlaps with its next attempt.
    #[arg(long = "at-most-once")]
    at_most_once: bool,
    /// Resources for each task on each node. --cpus, --mem, --disk and --gpus take precedence. Without `mem`, the job gets
    /// its partition's default. If there is none, 128 MB are reserved for each CPU, and memory is not limited.
    #[arg(long = "resources", default_value = "cpus:1")]
    resources: String,
    #[command(flatten)]
    task: Box<TaskFlags>,
    /// Docker or OCI image to run in, e.g. python:3. As with `apptainer exec`, only your command runs: if it needs the image's
    /// entrypoint, begin with that. The image's environment variables override yours. Each job gets the current version of the tag.
    #[arg(long = "image", value_name = "NAME")]
    image: Option<String>,
    /// Secret from `mesos secrets` with the credentials for the image's registry: the config.json of `docker login`.
    #[arg(long = "pull-secret", value_name = "TEAM/NAME", requires = "image")]
    pull_secret: Option<SecretName>,
    /// Working directory on each agent, which need not be shared. Files written there stay on the agent. With --image, it must be in a --volume.
    #[arg(long = "chdir", value_name = "DIR", value_parser = absolute)]
    pub(super) chdir: Option<String>,
    #[command(flatten)]
    pub(super) shipping: ShipFlags,
    #[command(flatten)]
    pub(super) tenancy: TenancyFlags,
    /// Minimum level logged to stderr.
    #[arg(long = "logging-level", value_name = "LEVEL", default_value = "ERROR", value_parser = flags::LOG_LEVELS)]
    pub(super) logging_level: String,
    #[command(flatten)]
    pub(super) cluster: ClusterFlags,
}

#[derive(Args, Debug, Clone)]
pub(super) struct ShipFlags {
    /// When the job runs in a copy of this directory, which lacks what .gitignore and .mesosignore list.
    #[arg(long = "ship", value_name = "WHEN", default_value = "auto")]
    pub(super) ship: When,
    /// A file or directory that the job writes, such as model.pt or 'out-{}.csv'. It is saved while the job runs, given to the
    /// next attempt and to dependent jobs, and copied here after a success. A task that has not written it has failed. The job then runs in a copy.
    /// Repeatable.
    #[arg(long = "output", value_name = "PATH", value_parser = Outputs::normalize, action = ArgAction::Append, conflicts_with = "chdir")]
    pub(super) outputs: Vec<String>,
}

#[derive(ValueEnum, Debug, Clone, Copy)]
pub(super) enum When {
    /// As the jobs of --after. Without those, always, unless the whole cluster is on this machine and runs the job as you, as `mesos local`
    /// does. There, only with an --image or an --output.
    Auto,
    /// Even on such a cluster, so that later edits do not affect the job.
    Always,
    /// Run in this directory itself, on the agents that share it. On a shared filesystem, you can set MESOS_SHIP=never.
    Never,
}

#[derive(Debug, thiserror::Error)]
#[error("expected an absolute path, such as /srv/data")]
struct RelativePath;

fn absolute(path: &str) -> Result<String, RelativePath> {
    path.starts_with('/').then(|| path.to_owned()).ok_or(RelativePath)
}

/// Also accepts Slurm's `HOURS:MINUTES:SECONDS`. Its shorter forms are easily misread, and are refused.
pub(crate) fn time_limit(text: &str) -> anyhow::Result<mesos_api::flag::Duration> {
    let parts: Option<Vec<u64>> = text.split(':').map(|it| it.parse::<u32>().ok().map(u64::from)).collect();
    Ok(match parts.as_deref() {
        Some([hours, minutes, secs]) => Duration::from_secs(3600 * hours + 60 * minutes + secs).into(),
        Some([_, _]) => bail!("expected HOURS:MINUTES:SECONDS, or a duration such as 90mins"),
        _ => crate::flags::duration(text)?.into(),
    })
}

pub(crate) fn whole_secs(duration: mesos_api::flag::Duration) -> u64 {
    duration.as_secs_f64().ceil() as u64
}

impl SubmitFlags {
    /// Returns the job without its name, role, dependencies and output, and what its results depend on.
    pub(super) fn job(&self) -> anyhow::Result<(Submission, Definition)> {
        let command = self.command()?;
        let program = self.program(&command)?;
        let array = self.sweep.all_indices(&program.sweep)?.map(|indices| Array {
            indices,
            running_max: self.at_once,
            failures_max: self.max_fails,
        });
        if array.is_none() && self.max_fails.is_some() {
            bail!(CommandError::Usage("--max-fails needs --array, --lines, --table or --grid".to_owned()));
        }
        let spec = JobSpec {
            request: self.request()?,
            array,
            cancels_on_failed_dependency: true,
            time_limit_secs: self.time.map(whole_secs),
            retries: self.retries,
            at_most_once: self.at_most_once,
            preemptible: self.preemptible,
            is_held: self.hold,
            ..JobSpec::default()
        };
        // Teammates may not see a job's variables, but may read the copies that the journal is shipped to.
        let env = program.sweep.env.iter();
        let env = env.map(|(name, value)| format!("--env={name}=(sha256:{:.16})", sha256(value.as_bytes())));
        let mounts =
            program.volumes.iter().map(|it| format!("--volume={}:{}", it.host_path(), it.container_path));
        // The queue would refuse them only after the upload.
        let checked = program.sweep.check_outputs(&self.shipping.outputs, spec.array.is_some());
        checked.map_err(|error| CommandError::Usage(error.to_string()))?;
        let outputs = self.shipping.outputs.iter().map(|it| format!("--output={it}"));
        // A single job starts over, whereas an array would mix the tasks from different dependencies.
        let after = self.after.iter().filter(|_| spec.array.is_some()).map(|it| format!("--after={it}"));
        let flags = env
            .chain(BTreeSet::from_iter(after))
            .chain(mounts)
            .chain(outputs)
            .chain(self.image.iter().map(|it| format!("--image={it}")))
            .collect();
        let definition =
            Definition { command, chdir: self.chdir.clone(), flags, is_array: spec.array.is_some() };
        Ok((
            Submission { spec, program, user: self.tenancy.user.clone(), ..Submission::default() },
            definition,
        ))
    }

    /// Returns the user's answer in advance to a change of the inputs.
    pub(super) fn choice(&self) -> Option<Choice> {
        self.keep.then_some(Choice::Keep).or(self.start_over.then_some(Choice::StartOver))
    }

    /// Prints what the user may expect of these flags, and does not get.
    pub(super) fn warn(&self, submission: &Submission) {
        if let Some(script) = self.sbatch_script() {
            eprintln!(
                "warning: the #SBATCH lines of {script} are ignored; pass them as flags, or use `mesos slurm sbatch`"
            );
        }
        let paths = submission.program.volumes.iter().map(|volume| &volume.container_path);
        for path in paths.filter(|path| !path.starts_with('/')) {
            eprintln!("warning: `{path}` is at $MESOS_SANDBOX/{path}, not in the job's working directory");
        }
    }

    /// Returns the program's name without its directory and extension.
    pub(super) fn program_name(&self) -> &str {
        if self.tty && self.task.arguments.is_empty() {
            return "shell";
        }
        let program = self.task.arguments.first().and_then(|it| it.split_whitespace().next());
        let stem = program.and_then(|it| Path::new(it).file_stem()?.to_str());
        stem.filter(|it| it.chars().all(|c| c.is_alphanumeric() || "+-._".contains(c))).unwrap_or("job")
    }

    /// Returns the script that the command runs, directly or through an interpreter, if it has options for `sbatch`.
    fn sbatch_script(&self) -> Option<&str> {
        let has_options = |path: &&str| {
            let mut start = Vec::new();
            Path::new(path).is_file()
                && File::open(path).and_then(|it| it.take(SCRIPT_HEAD_BYTES).read_to_end(&mut start)).is_ok()
                && start.split(|byte| *byte == b'\n').any(|line| line.starts_with(b"#SBATCH "))
        };
        self.task.arguments.iter().flat_map(|it| it.split_whitespace()).take(2).find(has_options)
    }

    pub(super) fn command(&self) -> Result<Vec<String>, CommandError> {
        match (self.task.shell_line(true), &self.task.arguments[..]) {
            (Some(line), _) => Ok(["/bin/sh", "-c", line].map(str::to_owned).to_vec()),
            (None, []) if self.tty => Ok(terminal::shell()),
            (None, []) => Err(CommandError::Usage("nothing to run; pass a command after `--`".to_owned())),
            (None, words) => Ok(words.to_vec()),
        }
    }

    fn program(&self, command: &[String]) -> anyhow::Result<Program> {
        let own = submitter::program()?;
        let is_shell = self.task.shell_line(true).is_some();
        let mut sweep = Sweep { env: self.task.env(), is_shell, ..Sweep::default() };
        self.sweep.fill(&mut sweep, command)?;
        Ok(Program {
            command: Command::Argv(if self.tty { terminal::holder() } else { command.to_vec() }),
            sweep,
            directory: self.chdir.clone().unwrap_or(own.directory),
            requires_user: self.tenancy.user.is_some(),
            image: self.image.clone(),
            pull_secret: self.pull_secret.as_ref().map(SecretName::to_string),
            volumes: self.task.task_volumes()?,
            secret_env: self.task.secrets.variables().collect(),
            warning: self.warn_before.map(|before| Warning {
                // SIGUSR1 on the node, which need not have the number that it has here.
                signal: 10,
                before_secs: whole_secs(before),
                target: mesos_batch_api::SignalTarget::Main,
            }),
            ..own
        })
    }

    fn request(&self) -> anyhow::Result<Request> {
        let mut request = Request {
            nodes: self.nodes,
            partitions: self.partition.clone(),
            required_nodes: self.node.as_deref().map(hostlist::expand).transpose()?.unwrap_or_default(),
            features: self.gpu_type.iter().map(|it| vec![format!("gpu:{it}")]).collect(),
            ..Request::default()
        };
        for resource in self.task.resources_but_gpus(&self.resources)?.to_unreserved().to_messages() {
            match (&*resource.name, resource.scalar.map(|it| it.value)) {
                (name, None) => bail!(CommandError::Usage(format!("--resources: `{name}` must be a number"))),
                ("cpus", cpus) => request.cpus_per_task = cpus,
                ("mem", Some(mib)) => request.memory = Some(Memory::PerNode(mib.ceil() as u64)),
                ("gpus", Some(n)) if n.fract() == 0.0 => request.gpus = Some(Gpus::PerNode(n as u32)),
                ("gpus", _) => bail!(CommandError::Usage(
                    "--resources: gpus must be an integer; for a share, pass --gpus".to_owned()
                )),
                (name, Some(amount)) => _ = request.other.insert(name.to_owned(), amount),
            }
        }
        match self.task.gpus {
            None | Some(GpuAmount::NONE) => {}
            Some(GpuAmount::Whole(count)) => request.gpus = Some(Gpus::PerNode(count)),
            Some(GpuAmount::Share(share)) => request.gpus = Some(Gpus::Share(share)),
        }
        if self.gpu_type.is_some() && request.gpus.is_none() {
            bail!(CommandError::Usage("--gpu-type needs --gpus".to_owned()));
        }
        // `Resources` drops an amount that rounds to 0, and the queue would then use its default.
        for (name, _) in self.task.amounts() {
            match name {
                "cpus" if request.cpus_per_task.is_none() => {
                    bail!(CommandError::Usage("--cpus must be at least 0.001".to_owned()))
                }
                "mem" if request.memory.is_none() => {
                    bail!(CommandError::Usage("--mem must be more than 0; omit it for no limit".to_owned()))
                }
                _ => {}
            }
        }
        Ok(request)
    }
}
