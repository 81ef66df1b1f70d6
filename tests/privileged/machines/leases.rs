//! A fault outlasts the agent timeout. A batch job with a lease must never run twice at once.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use mesos_testkit::{Cluster, output_of, processes_in, processes_with};
use nix::libc;
use nix::sys::signal::Signal;
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;

use crate::stalls::signal_all;
use crate::{lines, until};

/// Prints its attempt's number. It ignores SIGTERM, and has left the script's session.
const SCRIPT: &str = "echo $PPID > worker; trap '' TERM; \
                      setsid sh -c 'while echo ${SLURM_RESTART_COUNT:-0}; do sleep 0.2; done' & wait";

/// A job on the first of two machines. No isolator helps to end it.
struct Job {
    cluster: Cluster,
    dir: PathBuf,
    /// The PID of the job's worker.
    worker: u32,
}

impl Job {
    fn start(option: &str) -> Job {
        let mut cluster = Cluster::builder()
            .open()
            .workers(1)
            .master_flags(&["--agent_ping_timeout=6secs"])
            .agent_flags(&["--isolation=posix/cpu,posix/mem"])
            .build();
        for (n, machine) in cluster.machines.iter_mut().enumerate() {
            machine.agent_flags.set(&[&format!("--hostname=n{n}")]);
        }
        cluster.start_master(0);
        cluster.start_agent(0);
        cluster.wait_for_agents(1);
        let dir = cluster.dir.path().join("job");
        fs::create_dir(&dir).expect("a directory");
        let sbatch = ["slurm", "sbatch", "-Q", option, "-o", "out", "--open-mode=append", "--wrap", SCRIPT];
        output_of(cluster.command().args(sbatch).current_dir(&dir));
        let mut job = Job { cluster, dir, worker: 0 };
        job.wait_for_lines(25);
        job.worker = lines(job.dir.join("worker"))[0].parse().expect("a PID");
        job
    }

    fn output(&self) -> Vec<String> {
        lines(self.dir.join("out"))
    }

    fn wait_for_lines(&self, n: usize) {
        let before = self.output().len();
        until("the job prints", || self.output().len() >= before + n);
    }

    /// Waits until the job goes on, and returns the attempts in the order of their output.
    fn attempts(&self) -> Vec<String> {
        self.wait_for_lines(10);
        let mut attempts = self.output();
        attempts.retain(|line| !line.contains("DUE TO NODE FAILURE"));
        attempts.dedup();
        attempts
    }

    /// Sends `signal` to the agent, and lets `disable` do the same for the worker. The job must move to the other agent.
    fn lose_node(mut self, signal: Signal, disable: impl FnOnce(u32)) {
        let sandboxes = self.cluster.dir.path().join("agent");
        let orphans = [processes_in(&self.dir), processes_in(&sandboxes)].concat();
        self.cluster.start_agent(1);
        let agent = self.cluster.agents[0].pid();
        signal_all(&[agent], signal);
        disable(self.worker);
        until("the job starts again", || self.output().iter().filter(|line| *line == "1").count() >= 10);
        signal_all(&[agent], Signal::SIGCONT);
        until("the first attempt is killed", || {
            // The parent of a traced process learns of its exit only after the tracer has. See ptrace(2).
            let _ = waitpid(
                Pid::from_raw(self.worker.cast_signed()),
                Some(WaitPidFlag::WNOHANG | WaitPidFlag::__WALL),
            );
            processes_in(self.cluster.dir.path()).iter().all(|pid| !orphans.contains(pid))
        });
        assert_eq!(self.attempts(), ["0", "1"]);
    }
}

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn the_agent_and_the_worker_are_stopped() {
    Job::start("--at-most-once").lose_node(Signal::SIGSTOP, |worker| signal_all(&[worker], Signal::SIGSTOP));
}

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn the_agent_and_the_worker_are_killed() {
    Job::start("--at-most-once").lose_node(Signal::SIGKILL, |worker| signal_all(&[worker], Signal::SIGKILL));
}

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn the_agent_and_the_supervisor_are_stopped() {
    let job = Job::start("--at-most-once");
    let [supervisor] = processes_with(&format!("supervisor {}", job.cluster.machines[0].dir.display()))[..]
    else {
        panic!("the agent has one supervisor");
    };
    job.lose_node(Signal::SIGSTOP, |_| signal_all(&[supervisor], Signal::SIGSTOP));
}

/// SIGCONT does not continue a thread that a debugger has stopped.
#[test]
#[ignore = "needs root: cargo xtask machines"]
fn the_worker_is_in_a_debugger() {
    Job::start("--at-most-once").lose_node(Signal::SIGSTOP, |worker| {
        // SAFETY: `PTRACE_ATTACH` ignores the address and the data.
        assert_eq!(unsafe { libc::ptrace(libc::PTRACE_ATTACH, worker, 0_usize, 0_usize) }, 0);
    });
}

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn only_a_job_with_a_lease_stops_with_the_master() {
    let jobs = ["--at-most-once", "--requeue"].map(Job::start);
    jobs.iter().for_each(|job| job.cluster.masters[0].signal("-STOP"));
    until("the job is killed", || {
        let modified =
            fs::metadata(jobs[0].dir.join("out")).and_then(|it| it.modified()).expect("the output");
        modified.elapsed().is_ok_and(|idle| idle > Duration::from_secs(10))
    });
    assert_eq!(jobs[1].attempts(), ["0"]);
    jobs.iter().for_each(|job| job.cluster.masters[0].signal("-CONT"));
    assert_eq!(jobs.map(|job| job.attempts()), [&["0", "1"][..], &["0"]]);
}
