//! A Slurm cluster of one node, from Debian's `slurmctld`, `slurmd` and `munge`.

use std::path::PathBuf;
use std::process::{Child, Stdio};

use crate::Result;
use crate::host::{eventually, scratch};
use crate::shell::Shell;
use mesos_testkit::free_port;

/// The daemons are killed on drop.
pub struct Slurm {
    /// Has Slurm's commands.
    pub shell: Shell,
    daemons: Vec<Child>,
}

impl Slurm {
    /// Starts Slurm without accounting, and with its scheduling delays turned off. See slurm.conf(5).
    /// Returns `None` unless `slurmctld` is on `PATH` or in `/usr/sbin`.
    pub fn start(n_cpus: u32) -> Result<Option<Slurm>> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let mut directories = std::env::split_paths(&path).chain([PathBuf::from("/usr/sbin")]);
        let Some(sbin) = directories.find(|it| it.join("slurmctld").exists()) else { return Ok(None) };
        // `PATH` may lead to our own `sbatch`.
        let path = format!("{0}:{0}/../bin:/usr/bin:/usr/sbin", sbin.display());
        let (directory, controller_port, node_port) = (scratch()?, free_port(), free_port());
        let dir = directory.display();
        let configuration = format!(
            "ClusterName=bench
            SlurmctldHost=localhost
            SlurmctldPort={controller_port}
            SlurmdPort={node_port}
            AuthInfo=socket={dir}/munge
            StateSaveLocation={dir}/state
            SlurmdSpoolDir={dir}/spool
            SlurmctldPidFile={dir}/slurmctld.pid
            SlurmdPidFile={dir}/slurmd.pid
            SlurmctldDebug=error
            SlurmdDebug=error
            ProctrackType=proctrack/pgid
            SelectType=select/cons_tres
            SelectTypeParameters=CR_CPU
            SchedulerParameters=batch_sched_delay=0,sched_min_interval=0,sched_interval=1
            SlurmdParameters=config_overrides
            NodeName=node NodeHostname=localhost NodeAddr=127.0.0.1 CPUs={n_cpus}
            PartitionName=main Nodes=node Default=YES\n"
        );
        std::fs::write(directory.join("slurm.conf"), configuration)?;
        let env = vec![("SLURM_CONF", format!("{dir}/slurm.conf")), ("PATH", path)];
        let mut slurm = Slurm { shell: Shell { directory, env, uid: None }, daemons: Vec::new() };
        slurm.shell.run("mkdir state spool; mungekey --keyfile=key")?;
        slurm.spawn("munged -Ff --socket=$PWD/munge --key-file=key --pid-file=munge.pid --seed-file=seed")?;
        eventually("munged listens", || slurm.shell.directory.join("munge").exists())?;
        slurm.spawn("slurmctld -D")?;
        slurm.spawn("slurmd -D -N node")?;
        eventually("Slurm's node is idle", || slurm.shell.run("sinfo -ho %t").is_ok_and(|it| it == "idle"))?;
        Ok(Some(slurm))
    }

    fn spawn(&mut self, daemon: &str) -> Result<()> {
        let mut command = self.shell.command(&format!("exec {daemon}"));
        self.daemons.push(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?);
        Ok(())
    }
}

impl Drop for Slurm {
    fn drop(&mut self) {
        for daemon in self.daemons.iter_mut().rev() {
            let _ = daemon.kill();
            let _ = daemon.wait();
        }
    }
}
