//! The batch queue.

mod hosting;
mod pool;
mod scheduling;
mod shipping;
mod slurm;
mod steps;
mod submit;
mod worker;

use std::process::{Command, Stdio};

use mesos_testkit::{Cluster, SOON, binary, capture, eventually_is, shared_dir};

/// A member's shell, and two nodes with two CPUs each.
struct Site {
    cluster: Cluster,
    dir: tempfile::TempDir,
}

impl Site {
    fn start() -> Site {
        let cluster = Cluster::builder().workers(1).agent_flags(&["--resources=cpus:2;mem:1024"]).start();
        let site = Site { cluster, dir: shared_dir() };
        site.run(&format!("{} slurm install .", binary().display()));
        site
    }

    fn shell(&self, script: &str) -> Command {
        let mut shell = self.cluster.member().program("sh".as_ref());
        shell.args(["-c", &format!("PATH=$PWD:$PATH; {script}")]).current_dir(&self.dir).stdin(Stdio::null());
        shell
    }

    /// Returns the stdout of a script that has to succeed.
    #[track_caller]
    fn run(&self, script: &str) -> String {
        let output = capture(&mut self.shell(script));
        assert_eq!(output.code, Some(0), "{script}: {output:?}");
        output.stdout
    }

    #[track_caller]
    fn wait_for_results(&self, name: &str, rows: &str) {
        let script = format!("sacct -nP -S now-1hour --name={name} -o State,ExitCode | sed 's/ by [0-9]*//'");
        eventually_is(SOON, "the job has ended", rows.to_owned(), || self.run(&script));
    }
}
