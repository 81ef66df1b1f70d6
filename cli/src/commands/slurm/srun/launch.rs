//! Decides the environment, the GPUs and the streams of each rank.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use mesos_batch_api::environment::{self, fold_counts};
use mesos_batch_api::protocol::Allocation;
use mesos_batch_api::{FilenameContext, Gpus, Mpi, Output, hostlist};
use mesos_batch_worker::steps::{Contact, Grant, NodeLaunch, RankSpec, Sink, Source, StepNode, World};
use mesos_slurm::Environment;
use mesos_slurm::options::Options;

use crate::commands::slurm::{interactive, submission};
use crate::submitter;

const NULL: &str = "/dev/null";

/// A value of `--input`, `--output` or `--error`. See "IO Redirection" in srun(1).
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Redirect<'a> {
    /// The stream of `srun` itself.
    Inherit,
    /// The stream of `srun` for this rank, and nothing for the others.
    Rank(u32),
    /// One file, which `srun` opens.
    SharedFile(&'a str),
    /// Files that the nodes open.
    NodeFiles(&'a str),
}

impl Redirect<'_> {
    fn parse(value: Option<&str>, n_ranks: u32) -> Redirect<'_> {
        let varies =
            |field: &str| field.trim_start_matches(|c: char| c.is_ascii_digit()).starts_with(['t', 'n', 'N']);
        match value {
            None | Some("all" | "-") => Redirect::Inherit,
            Some("none" | NULL) => Redirect::NodeFiles(NULL),
            Some(pattern) if pattern.replace("%%", "").split('%').skip(1).any(varies) => {
                Redirect::NodeFiles(pattern)
            }
            Some(text) => text
                .parse()
                .ok()
                .filter(|&rank| rank < n_ranks)
                .map_or(Redirect::SharedFile(text), Redirect::Rank),
        }
    }
}

pub(super) struct Launcher<'a> {
    pub(super) options: &'a Options,
    allocation: &'a Allocation,
    pub(super) grant: &'a Grant,
    directory: PathBuf,
    n_ranks: u32,
    /// For stdin, stdout and stderr.
    pub(super) redirects: [Redirect<'a>; 3],
}

impl<'a> Launcher<'a> {
    pub(super) fn new(
        options: &'a Options,
        allocation: &'a Allocation,
        grant: &'a Grant,
    ) -> anyhow::Result<Launcher<'a>> {
        let directory = std::path::absolute(options.chdir.as_deref().unwrap_or("."));
        let directory = directory.context("cannot determine the working directory")?;
        let n_ranks = grant.nodes.iter().map(|node| node.tasks).sum();
        let (input, output) = (options.input.as_deref(), options.output.as_deref());
        let mut redirects =
            [input, output, options.error.as_deref().or(output)].map(|it| Redirect::parse(it, n_ranks));
        if options.has_pty {
            ensure!(
                redirects == [Redirect::Inherit; 3],
                "--pty cannot be combined with --input, --output or --error"
            );
            redirects = [Redirect::Rank(0); 3];
        }
        Ok(Launcher { options, allocation, grant, directory, n_ranks, redirects })
    }

    /// Returns one launch for each node of the step. `own` is the address at which the nodes see `srun`.
    pub(super) fn launches(&self, own: SocketAddr) -> anyhow::Result<Vec<NodeLaunch>> {
        let program = submitter::program()?;
        let mut common = NodeLaunch {
            step: self.grant.id,
            argv: self.options.command.clone(),
            env: self.environment(program.env)?,
            directory: self.remote_directory().to_owned(),
            umask: program.umask,
            rlimits: program.rlimits,
            appends: self.appends(),
            is_line_buffered: self.n_ranks > 1 && !self.options.is_unbuffered,
            ..Default::default()
        };
        common.env.extend(["LAUNCH_NODE_IPADDR", "SRUN_COMM_HOST"].map(|name| variable(name, own.ip())));
        common.env.extend(["SRUN_COMM_PORT", "STEP_LAUNCHER_PORT"].map(|name| variable(name, own.port())));
        common.env.extend(program.umask.map(|mask| variable("UMASK", format!("{mask:04o}"))));
        let mut launches: Vec<_> = self
            .grant
            .nodes
            .iter()
            .map(|node| {
                // Steps that run side by side must not all choose the first CPUs, so only a step with all tasks of the node is bound.
                let share = self
                    .allocation
                    .nodes
                    .get(node.index)
                    .filter(|it| it.tasks == node.tasks && it.tasks > 1 && !self.options.is_unbound);
                let cpus_per_rank = share.map(|it| it.cpu_ids.len() / it.tasks as usize);
                NodeLaunch { gpus: node.gpus.clone(), cpus_per_rank, ..common.clone() }
            })
            .collect();
        for (rank, (place, local_rank)) in (0..).zip(self.distribution()) {
            launches[place].ranks.push(self.rank(place, rank, local_rank));
        }
        for (place, launch) in launches.iter_mut().enumerate() {
            launch.env.extend(self.node_variables(place, &launch.ranks));
            launch.world = self.world(place);
        }
        Ok(launches)
    }

    fn world(&self, node: usize) -> Option<World> {
        let attempt = &self.allocation.attempt;
        (self.options.mpi != Mpi::None).then(|| World {
            mpi: self.options.mpi,
            // Open MPI derives the names of its files and its shared memory from it.
            name: format!("slurm.pmix.{}.{}.{}", attempt.raw_id, attempt.restarts, self.grant.id),
            hosts: self.grant.nodes.iter().map(|node| self.host(node).to_owned()).collect(),
            node_of_rank: self.distribution().into_iter().map(|(place, _)| place).collect(),
            node,
        })
    }

    /// Returns, for each rank, the index of its node in the step and its local rank there.
    fn distribution(&self) -> Vec<(usize, u32)> {
        let nodes = self.grant.nodes.iter().enumerate();
        let mut ranks: Vec<_> =
            nodes.flat_map(|(place, node)| (0..node.tasks).map(move |local| (place, local))).collect();
        if self.options.is_cyclic {
            ranks.sort_by_key(|(_, local)| *local);
        }
        ranks
    }

    /// A shipped directory is in the sandbox, which has another path on each node.
    fn remote_directory(&self) -> &Path {
        let sandbox = Contact::directory().filter(|_| self.is_inside_job());
        sandbox
            .and_then(|it| self.directory.strip_prefix(it.canonicalize().ok()?).ok())
            .unwrap_or(&self.directory)
    }

    pub(super) fn is_inside_job(&self) -> bool {
        std::env::var("SLURM_JOB_ID").is_ok_and(|id| id.parse() == Ok(self.allocation.attempt.raw_id))
    }

    pub(super) fn appends(&self) -> bool {
        self.options
            .appends
            .unwrap_or(matches!(self.allocation.job.output, Output::Patterns { appends: true, .. }))
    }

    fn host(&self, node: &StepNode) -> &'a str {
        &self.allocation.nodes[node.index].host
    }

    /// Returns the host of each rank.
    pub(super) fn hosts(&self) -> Vec<String> {
        self.distribution().iter().map(|(place, _)| self.host(&self.grant.nodes[*place]).to_owned()).collect()
    }

    /// Returns the path of a [`Redirect::SharedFile`].
    pub(super) fn shared_file(&self, redirect: Redirect) -> Option<PathBuf> {
        let Redirect::SharedFile(pattern) = redirect else { return None };
        Some(self.directory.join(self.expand(pattern, 0, 0)))
    }

    fn expand(&self, pattern: &str, node: usize, rank: u32) -> PathBuf {
        let Allocation { job, attempt, .. } = self.allocation;
        let (step, host) = (Some(self.grant.id), self.host(&self.grant.nodes[node]));
        FilenameContext { job, raw_id: attempt.raw_id, index: attempt.index, step, host, node, rank }
            .expand(pattern)
            .into()
    }

    /// Within a job, the script's changes to the job's variables are kept.
    fn environment(&self, own: Environment) -> anyhow::Result<Vec<(String, String)>> {
        let mut inherited = self.options.export.apply(own);
        inherited.retain(|name, _| !environment::describes_mpi_rank(name));
        submission::set_default_tmpdir(&mut inherited);
        if self.options.chdir.is_some() {
            inherited.insert("PWD".to_owned(), submitter::path_text(&self.directory)?);
        }
        if !self.is_inside_job() {
            inherited.retain(|name, _| !environment::describes_job(name));
        }
        let of_job = interactive::job_variables(self.allocation)?;
        Ok(of_job.into_iter().chain(inherited).chain(self.step_variables()).collect())
    }

    fn step_variables(&self) -> impl Iterator<Item = (String, String)> {
        let (nodes, request) = (&self.grant.nodes, &self.options.spec.request);
        let values: [(&[&str], _); 8] = [
            (&["JOB_NAME"], Some(self.options.spec.name.clone()).filter(|it| !it.is_empty())),
            (&["STEP_ID", "STEPID"], Some(self.grant.id.to_string())),
            (&["STEP_NODELIST"], Some(hostlist::fold(nodes.iter().map(|node| self.host(node))))),
            (&["STEP_NUM_NODES", "NNODES"], Some(nodes.len().to_string())),
            (&["STEP_NUM_TASKS", "NTASKS", "NPROCS"], Some(self.n_ranks.to_string())),
            (
                &["STEP_TASKS_PER_NODE", "TASKS_PER_NODE"],
                Some(fold_counts(nodes.iter().map(|node| node.tasks))),
            ),
            (
                &["NTASKS_PER_NODE"],
                request.tasks_per_node.filter(|_| !self.exceeds_tasks_per_node()).map(|it| it.to_string()),
            ),
            (&["CPUS_PER_TASK"], request.cpus_per_task.map(|it| it.to_string())),
        ];
        values.into_iter().flat_map(|(names, value)| {
            names.iter().filter_map(move |name| Some(variable(name, value.as_ref()?)))
        })
    }

    fn node_variables(&self, place: usize, ranks: &[RankSpec]) -> impl Iterator<Item = (String, String)> {
        let node = &self.grant.nodes[place];
        let of_job =
            environment::node_variables(&self.allocation.job, &self.allocation.nodes[node.index], &[]);
        of_job.into_iter().chain([
            variable("NODEID", place),
            variable("CPUS_ON_NODE", node.millicpus.div_ceil(1000)),
            variable("GTIDS", ranks.iter().map(|it| it.rank.to_string()).collect::<Vec<_>>().join(",")),
        ])
    }

    fn rank(&self, place: usize, rank: u32, local_rank: u32) -> RankSpec {
        let [stdin, stdout, stderr] = self.redirects.map(|redirect| match redirect {
            Redirect::NodeFiles(pattern) => Some(self.expand(pattern, place, rank)),
            Redirect::Rank(only) if only != rank => Some(NULL.into()),
            _ => None,
        });
        let width = (self.n_ranks - 1).to_string().len();
        RankSpec {
            rank,
            env: vec![variable("PROCID", rank), variable("LOCALID", local_rank)],
            gpus: self.gpus(&self.grant.nodes[place], local_rank),
            label: if self.options.labels { format!("{rank:width$}: ") } else { String::new() },
            terminal: (self.options.has_pty && rank == 0).then(super::console::window_size),
            stdin: stdin.map_or(Source::Client, Source::File),
            stdout: stdout.map_or(Sink::Client, Sink::File),
            stderr: stderr.map_or(Sink::Client, Sink::File),
        }
    }

    fn gpus(&self, node: &StepNode, local_rank: u32) -> Vec<u32> {
        if let Some(binding) = &self.options.gpu_bind {
            return binding.select(&node.gpus, local_rank);
        }
        match self.options.spec.request.gpus.as_ref().or(self.allocation.job.spec.request.gpus.as_ref()) {
            Some(&Gpus::PerTask(each)) => {
                node.gpus.iter().copied().skip((local_rank * each) as usize).take(each as usize).collect()
            }
            _ => node.gpus.clone(),
        }
    }

    /// Returns what the user probably does not expect of this step.
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let (per_node, n_nodes) =
            (self.options.spec.request.tasks_per_node.unwrap_or(0), self.grant.nodes.len());
        let tasks = || {
            format!(
                "can't honor --ntasks-per-node set to {per_node} which doesn't match the requested tasks {} \
                 with the number of requested nodes {n_nodes}. Ignoring --ntasks-per-node.",
                self.n_ranks
            )
        };
        self.exceeds_tasks_per_node().then(tasks).into_iter()
    }

    fn exceeds_tasks_per_node(&self) -> bool {
        let limit = self.options.spec.request.tasks_per_node.unwrap_or(u32::MAX);
        self.grant.nodes.iter().all(|node| node.tasks > limit)
    }
}

fn variable(name: &str, value: impl ToString) -> (String, String) {
    (format!("SLURM_{name}"), value.to_string())
}
