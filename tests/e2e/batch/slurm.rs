//! Slurm's commands, called by a shell through their links.

use mesos_testkit::{SOON, capture, eventually_is, free_port, mesos, program, shared_dir};

use super::Site;

/// Returns the exit code, and stdout followed by stderr.
fn outcome(site: &Site, script: &str) -> (i32, String) {
    capture(&mut site.shell(script)).into_trimmed()
}

#[track_caller]
fn wait_for(site: &Site, script: &str, expected: &str) {
    eventually_is(SOON, script, expected.to_owned(), || outcome(site, script).1);
}

#[test]
fn jobs_are_submitted_changed_and_accounted() {
    let site = Site::start();
    wait_for(&site, "sinfo -h -o '%P %t %D'", "main* idle 2");
    let script = "#!/bin/sh\n#SBATCH -o %a.out\necho $1 $A ${B-unset} $(umask)\nexit $SLURM_ARRAY_TASK_ID";
    std::fs::write(site.dir.path().join("job"), script).unwrap();
    let submit = "umask 027; A=1 B=2 sbatch --wait -a 0,3 --export=A job x 2>warnings";
    assert_eq!(outcome(&site, submit), (3, "Submitted batch job 1".into()));
    assert_eq!(site.run("cat 3.out"), "x 1 unset 0027\n");
    assert_eq!(site.run("sacct -nPX -j1 -o JobID,State,ExitCode"), "1_0|COMPLETED|0:0\n1_3|FAILED|3:0\n");

    site.run("scontrol update JobId=$(sbatch --parsable -d afterok:1 job) JobName=late TimeLimit=90");
    wait_for(&site, "squeue -h -o '%j %l %R'", "late 1:30:00 (DependencyNeverSatisfied)");
    assert_eq!(site.run("scancel -n late; squeue -h; squeue -h -t all -n late -o %t"), "CA\n");
    assert_eq!(outcome(&site, "squeue -j 99"), (1, "slurm_load_jobs error: Invalid job id specified".into()));
    assert_eq!(outcome(&site, "sbatch --mem=1T job").0, 1);
    assert_eq!(outcome(&site, "sbatch --mem=lots job").0, 255);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_node_that_is_set_down_requeues_its_job() {
    let site = Site::start();
    wait_for(&site, "sinfo -ho %D", "2");
    site.run("sbatch --wrap 'echo run ${SLURM_RESTART_COUNT-0} > state; exec sleep 100'");
    wait_for(&site, "cat state", "run 0");
    let node = format!("NodeName={}", site.run("sinfo -ho %N").trim());
    assert_eq!(outcome(&site, &format!("scontrol update {node} State=DOWN Reason=test")).0, 1);
    let admin = site.cluster.admin();
    admin.ok(&["slurm", "scontrol", "update", &node, "State=DOWN", "Reason=test"]);
    wait_for(&site, "squeue -ho %t; sinfo -ho %t", "PD\ndown");
    admin.ok(&["slurm", "scontrol", "update", &node, "State=RESUME"]);
    wait_for(&site, "grep -c 'run [1-9]' state", "1");
    site.run("scancel 1");
    wait_for(&site, "squeue -h", "");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn without_a_master_no_job_is_reported_as_gone() {
    let master = format!("127.0.0.1:{}", free_port());
    let (code, text) =
        capture(mesos().args(["slurm", "squeue", "-j1"]).env("MESOS_MASTER", master)).into_trimmed();
    assert!(
        code == 1 && text.starts_with("slurm_load_jobs error: Unable to contact slurm controller"),
        "{text}"
    );
}

#[test]
fn install_replaces_other_programs_only_with_force() {
    let dir = shared_dir();
    let srun = dir.path().join("srun");
    std::fs::write(&srun, "another program").unwrap();
    let install =
        |flags: &[&str]| capture(mesos().args(["slurm", "install"]).arg(dir.path()).args(flags)).code;
    assert_eq!((install(&[]), std::fs::read_dir(&dir).unwrap().count()), (Some(6), 1));
    assert_eq!((install(&["--force"]), install(&[])), (Some(0), Some(0)));
    assert_eq!(capture(program(&srun).arg("--version")).stdout, "slurm 22.05.8\n");
}
