//! The options of `sbatch`, `srun` and `salloc`.
//!
//! ```
//! use mesos_slurm::options::Options;
//! use mesos_slurm::{Clock, Environment};
//!
//! let script = "#!/bin/sh\n#SBATCH --nodes=2 --time=5\nsrun hostname\n";
//! let options = Options::with_script(script, &["-N4".into()], &Environment::new(), Clock::default())?;
//! assert_eq!((options.spec.request.nodes, options.spec.time_limit_secs), (Some(4), Some(300)));
//! # Ok::<(), mesos_slurm::UsageError>(())
//! ```

mod export;
mod gpu_bind;
mod resources;
mod script;
mod table;

pub use export::Export;
pub use gpu_bind::GpuBind;
use mesos_batch_api::{JobId, JobSpec, Mpi, Origin, Warning};
use resources::{PerGpu, SetBySource};
pub use script::{ScriptError, check_script};
use table::{BATCH_VARIABLES, JOB_VARIABLES, SALLOC, SBATCH, SRUN, STEP_VARIABLES};

use crate::{Clock, Environment, UsageError, values};

/// A command that creates jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // The variants are the commands' names.
pub enum Tool {
    Sbatch,
    Srun,
    Salloc,
}

/// A parsed command line. Options that a [`Tool`] lacks keep their defaults.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// What the queue schedules by. The name is empty unless `--job-name` was given.
    pub spec: JobSpec,
    /// The script or program, and its arguments.
    pub command: Vec<String>,
    /// `--wrap`.
    pub wrap: Option<String>,
    /// `--chdir`, possibly relative.
    pub chdir: Option<String>,
    /// `--input`.
    pub input: Option<String>,
    /// `--output`.
    pub output: Option<String>,
    /// `--error`.
    pub error: Option<String>,
    /// `--open-mode`.
    pub appends: Option<bool>,
    /// `--export`.
    pub export: Export,
    /// `--signal`.
    pub warning: Option<Warning>,
    /// `--clusters`.
    pub clusters: Vec<String>,
    /// `--jobid`.
    pub job_id: Option<JobId>,
    /// `--immediate`.
    pub immediate_secs: Option<u64>,
    /// `--relative`.
    pub relative: Option<u32>,
    /// `srun --wait`.
    pub wait_secs: Option<u64>,
    /// `sbatch --wait`.
    pub waits: bool,
    /// `--parsable`.
    pub is_parsable: bool,
    /// `--quiet`.
    pub is_quiet: bool,
    /// `--label`.
    pub labels: bool,
    /// `--unbuffered`.
    pub is_unbuffered: bool,
    /// `--pty`.
    pub has_pty: bool,
    /// `--kill-on-bad-exit`.
    pub kills_on_bad_exit: bool,
    /// `--exact`.
    pub is_exact: bool,
    /// `--overlap`.
    pub overlaps: bool,
    /// `--whole`.
    pub is_whole: bool,
    /// `--distribution=cyclic`.
    pub is_cyclic: bool,
    /// `--cpu-bind=none`.
    pub is_unbound: bool,
    /// `--mpi`.
    pub mpi: Mpi,
    /// `--gpu-bind`.
    pub gpu_bind: Option<GpuBind>,
    // These two are checked last, so that the command line can override a directive meant for another cluster.
    array: Option<String>,
    dependency: String,
    per_gpu: PerGpu,
    set_by_source: SetBySource,
    clock: Clock,
}

impl Options {
    /// Parses the arguments after the command's name. They override the tool's environment variables.
    ///
    /// # Errors
    /// If an option is unknown, unsupported or invalid, or asks for help.
    pub fn parse(
        tool: Tool,
        args: &[String],
        env: &Environment,
        clock: Clock,
    ) -> Result<Options, UsageError> {
        Options { clock, ..Options::default() }.finish(tool, args, env)
    }

    /// Parses the arguments of `sbatch` far enough to find the script: `wrap` and `command` are set.
    ///
    /// # Errors
    /// As for [`Options::parse`].
    pub fn before_script(args: &[String], clock: Clock) -> Result<Options, UsageError> {
        let mut options = Options { clock, ..Options::default() };
        options.command = SBATCH.parse(&mut options, args)?;
        refuse_components(options.command.iter().take(1))?;
        Ok(options)
    }

    /// Parses the arguments of `sbatch`. They override its environment variables, which override the script's directives.
    ///
    /// # Errors
    /// As for [`Options::parse`].
    pub fn with_script(
        script: &str,
        args: &[String],
        env: &Environment,
        clock: Clock,
    ) -> Result<Options, UsageError> {
        let mut options = Options { clock, ..Options::default() };
        match SBATCH.parse_options(&mut options, &script::directives(script)?) {
            Err(UsageError::UnexpectedArgument(word)) if word == "hetjob" || word == "packjob" => {
                Err(heterogeneous())
            }
            // Printing the help would look like a successful submission.
            Err(UsageError::Information(_)) => {
                Err(UsageError::Unsupported("--help or --version in a directive".into()))
            }
            outcome => outcome.and_then(|()| options.finish(Tool::Sbatch, args, env)),
        }
    }

    fn finish(mut self, tool: Tool, args: &[String], env: &Environment) -> Result<Options, UsageError> {
        let (syntax, prefix, variables, origin) = match tool {
            Tool::Sbatch => (SBATCH, "SBATCH_", [JOB_VARIABLES, BATCH_VARIABLES].concat(), Origin::Sbatch),
            Tool::Srun => (SRUN, "", STEP_VARIABLES.to_vec(), Origin::Interactive),
            Tool::Salloc => (SALLOC, "SALLOC_", JOB_VARIABLES.to_vec(), Origin::Interactive),
        };
        self.set_by_source = SetBySource::default();
        syntax.read_environment(&mut self, env, prefix, &variables)?;
        if tool == Tool::Srun && self.export.is_all() {
            // The job has already applied the assignments of `ALL,B=4`, and its script may have changed them since.
            self.export = Export::default();
        }
        self.set_by_source = SetBySource::default();
        self.command = syntax.parse(&mut self, args)?;
        // Only srun takes a program for each component. For the others, a later colon is the program's own argument.
        refuse_components(self.command.iter().take(if tool == Tool::Srun { usize::MAX } else { 1 }))?;
        self.spec.origin = origin;
        self.spec.no_requeue |= origin == Origin::Interactive;
        self.per_gpu.apply(&mut self.spec.request)?;
        self.gpu_bind = self.gpu_bind.take().or(self.per_gpu.tasks.map(GpuBind::single));
        self.resolve_deferred()?;
        Ok(self)
    }

    fn resolve_deferred(&mut self) -> Result<(), UsageError> {
        let rejected = |what| move |cause| UsageError::Rejected { what, cause };
        let array = self.array.as_deref().map(values::array).transpose();
        self.spec.array = array.map_err(rejected("Invalid job array specification"))?;
        self.spec.dependencies =
            values::dependencies(&self.dependency).map_err(rejected("Job dependency problem"))?;
        self.spec.needs_any_dependency = self.dependency.contains('?');
        Ok(())
    }
}

/// Refuses the colon that separates the components of a heterogeneous job. A final colon is an argument: `sh -c :`.
fn refuse_components<'a>(words: impl ExactSizeIterator<Item = &'a String>) -> Result<(), UsageError> {
    let n_checked = words.len().saturating_sub(1).max(1);
    if words.take(n_checked).any(|it| it == ":") { Err(heterogeneous()) } else { Ok(()) }
}

fn heterogeneous() -> UsageError {
    UsageError::Unsupported("a heterogeneous job (hetjob)".to_owned())
}
