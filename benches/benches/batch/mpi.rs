//! `srun` of an MPI program that only starts and ends, beside Slurm.

use mesos_benches::shell::Shell;
use mesos_benches::slurm::Slurm;
use mesos_benches::{Result, Target, is_full, note, row};

const N_RANKS: u32 = 2;
const SOURCE: &str = "#include <mpi.h>\nint main() { MPI_Init(0, 0); return MPI_Finalize(); }";
/// Each library's name in Debian's commands, and its value of `--mpi`.
const LIBRARIES: [(&str, &str); 2] = [("mpich", "pmi2"), ("openmpi", "pmix")];

/// Returns the milliseconds of `srun`, or `None` if the library is not installed.
fn measure(shell: &Shell, library: &str, interface: &str) -> Result<Option<f64>> {
    if shell.run(&format!("printf '{SOURCE}' | mpicc.{library} -xc -o {library} -")).is_err() {
        return Ok(None);
    }
    shell.latency(&format!("srun --mpi={interface} -n{N_RANKS} ./{library}")).map(Some)
}

pub(super) fn bench() -> Result<()> {
    let (_cluster, shell) = super::start(1, N_RANKS)?;
    let slurm = if is_full() { Slurm::start(N_RANKS)? } else { None };
    for (library, interface) in LIBRARIES {
        let Some(ours) = measure(&shell, library, interface)? else {
            println!("{library} is not installed, skipping it");
            continue;
        };
        note(&format!("Mesos: `srun` of {library}"), ours, "ms");
        let Some(slurm) = &slurm else { continue };
        let Some(theirs) = measure(&slurm.shell, library, interface)? else { continue };
        note(&format!("Slurm: `srun` of {library}"), theirs, "ms");
        note("  one rank without a launcher", shell.latency(&format!("./{library}"))?, "ms");
        row(&format!("`srun` of {library}: speed against Slurm"), theirs / ours, "x", Target::AtLeast(2.0));
    }
    Ok(())
}
