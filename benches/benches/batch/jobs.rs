//! Separate jobs through Slurm's commands, on Mesos and on Slurm in turns.

use mesos_benches::samples::{Measure, alternate};
use mesos_benches::shell::Shell;
use mesos_benches::slurm::Slurm;
use mesos_benches::{Result, Target, is_full, member, sized};

/// The number of separate jobs, and the CPUs that the node declares for them. Even when tuned, Slurm refills a freed CPU only
/// about once per second, so a node with fewer CPUs would measure that interval.
const N_JOBS: u32 = 1000;
const N_RANKS: u32 = 2;
const MPI_SOURCE: &str = "#include <mpi.h>\nint main() { MPI_Init(0, 0); return MPI_Finalize(); }";
/// Each library's name in Debian's commands, and its value of `--mpi`.
const MPI_LIBRARIES: [(&str, &str); 2] = [("mpich", "pmi2"), ("openmpi", "pmix")];

/// The shell of a member, and that of a Slurm cluster if there is one.
struct Systems<'a> {
    ours: &'a Shell,
    theirs: Option<&'a Shell>,
}

impl Systems<'_> {
    fn shells(&self) -> impl Iterator<Item = &Shell> {
        std::iter::once(self.ours).chain(self.theirs)
    }

    /// Prints the milliseconds that `measure` returns for each system, and their ratio.
    fn compare(
        &self,
        what: &str,
        n_rounds: usize,
        target: f64,
        measure: impl Fn(&Shell) -> Result<f64>,
    ) -> Result<()> {
        let mut measures: Vec<Measure<'_>> = Vec::new();
        for shell in self.shells() {
            measures.push(Box::new(|| measure(shell)));
        }
        let samples = alternate(n_rounds, &mut measures)?;
        samples[0].print(what, "ms");
        if let Some(theirs) = samples.get(1) {
            theirs.print("  with Slurm", "ms");
            theirs.divided_by(&samples[0]).print_ratio("  speed against Slurm", Target::AtLeast(target));
        }
        Ok(())
    }
}

fn with_systems(n_cpus: u32, measure: impl FnOnce(&Systems<'_>) -> Result<()>) -> Result<()> {
    let cluster = member::cluster(n_cpus)?.start();
    let slurm = if is_full() { Slurm::start(n_cpus)? } else { None };
    if is_full() && slurm.is_none() {
        println!("Slurm is not installed, skipping the comparison");
    }
    measure(&Systems { ours: &member::shell(&cluster)?, theirs: slurm.as_ref().map(|slurm| &slurm.shell) })
}

pub(crate) fn bench() -> Result<()> {
    with_systems(N_JOBS, |systems| {
        systems.compare("`srun true`", 31, 3.0, |shell| shell.time("exec srun true"))?;
        systems.compare("1,000 jobs of `true`", 3, 5.0, many_jobs)
    })
}

/// Returns the milliseconds from the first submission to the last end.
fn many_jobs(shell: &Shell) -> Result<f64> {
    let (name, n_jobs) = (rand::random::<u64>(), sized(N_JOBS));
    let took_ms = shell.time(&format!(
        r#"for i in $(seq {n_jobs}); do sbatch -Q -J {name} -o /dev/null --wrap true; done
        while [ -n "$(squeue -h -o %i)" ]; do sleep 0.1; done"#
    ))?;
    let n_completed = shell.run(&format!("squeue -h -n {name} -t CD -o %i"))?.lines().count();
    assert_eq!(n_completed, n_jobs as usize, "all jobs have completed");
    Ok(took_ms)
}

/// Times `srun` of an MPI program that only starts and ends.
pub(crate) fn mpi() -> Result<()> {
    with_systems(N_RANKS, |systems| {
        for (library, interface) in MPI_LIBRARIES {
            let compile = format!("printf '{MPI_SOURCE}' | mpicc.{library} -xc -o {library} -");
            if systems.shells().any(|shell| shell.run(&compile).is_err()) {
                println!("{library} is not installed, skipping it");
                continue;
            }
            let srun = format!("exec srun --mpi={interface} -n{N_RANKS} ./{library}");
            systems.compare(&format!("`srun` of {library}"), 11, 2.0, |shell| shell.time(&srun))?;
            let mut alone: [Measure<'_>; 1] = [Box::new(|| systems.ours.time(&format!("exec ./{library}")))];
            alternate(5, &mut alone)?[0].print("  one rank without a launcher", "ms");
        }
        Ok(())
    })
}
