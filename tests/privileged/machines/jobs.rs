//! Batch jobs on a machine that has only one agent.

use mesos_testkit::Cluster;

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn a_job_and_its_tasks_are_bound_to_their_cpus() {
    let cluster = Cluster::builder().network().agent_flags(&["--resources=cpus:2;mem:2048"]).start();
    let nproc =
        |options: &[&str]| cluster.ok(&[&["slurm", "srun", "--chdir=/"], options, &["nproc"]].concat());
    assert_eq!([nproc(&["-c1"]), nproc(&["-c2"])].map(|it| it.trim().to_owned()), ["1", "2"]);
    assert_eq!(nproc(&["-n2"]).trim(), "1\n1");
    assert_eq!(nproc(&["-n2", "--cpu-bind=none"]).trim(), "2\n2");
}
