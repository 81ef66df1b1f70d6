//! Preemptible jobs and the memory of partitions, through the commands of members and admins.

use mesos_testkit::{SOON, binary, capture, eventually_is};

use super::Site;

impl Site {
    #[track_caller]
    fn wait_for_output(&self, script: &str, expected: &str) {
        eventually_is(SOON, script, expected.to_owned(), || self.run(script));
    }
}

#[test]
fn a_preemptible_job_gets_its_signal_gives_way_and_runs_again() {
    let site = Site::start();
    site.run(
        r#"mkfifo gate
        printf '#!/bin/sh\ntrap "echo saved >>log; exit 1" USR1\necho "start $SLURM_RESTART_COUNT" >>log\n[ "$SLURM_RESTART_COUNT" ] && exit\nsleep 999 & wait\n' >sweep
        touch log
        sbatch -J sweep --preemptible -N2 --exclusive --signal=B:USR1@10 -t 60 sweep"#,
    );
    site.wait_for_output("cat log", "start \n");
    site.run("sbatch -J urgent --wrap 'cat gate'");
    site.wait_for_output("squeue -h -S j -o '%j %T'", "sweep PENDING\nurgent RUNNING\n");
    let why = site.run(&format!("{} why 1", binary().display()));
    assert!(why.contains("Its last attempt was preempted for job 2"), "{why}");

    site.run("echo >gate");
    site.wait_for_output(
        "sacct -nPXD -j 1 -o State,SystemComment",
        "PREEMPTED|preempted for job 2\nCOMPLETED|\n",
    );
    assert_eq!(site.run("cat log"), "start \nsaved\nstart 1\n");
}

#[test]
fn sacct_has_the_preempted_attempt_of_a_task_that_waits_with_others() {
    let site = Site::start();
    site.run("sbatch -J sweep --preemptible --array=1-2 -N2 --exclusive --wrap 'touch started; sleep 999'");
    site.wait_for_output("ls | grep started || true", "started\n");
    site.run("sbatch --wrap 'sleep 999'");
    site.wait_for_output(
        "sacct -nPXD --name=sweep -o JobID,State | grep PREEMPTED || true",
        "1_1|PREEMPTED\n",
    );
}

#[test]
fn a_job_that_may_not_be_requeued_ends_as_preempted() {
    let site = Site::start();
    site.cluster.admin().ok(&["admin", "queue", "partition", "spare", "--preemptible", "--grace=1secs"]);
    site.run(
        "sbatch -p spare --no-requeue -N2 --exclusive --wrap 'trap \"\" TERM; touch started; sleep 999'",
    );
    site.wait_for_output("ls | grep started || true", "started\n");
    site.run("sbatch --wait --wrap true");
    site.wait_for_output("sacct -nPX -j 1 -o State", "PREEMPTED\n");
}

#[test]
fn a_partition_has_a_default_and_a_maximum_of_memory() {
    let site = Site::start();
    let partition = site.run("sinfo -h -o %R");
    let limits = ["--default-mem-per-cpu=100M", "--max-mem=300M"];
    site.cluster.admin().ok(&[&["admin", "queue", "partition", partition.trim()], &limits[..]].concat());
    assert_eq!(site.run("srun -c2 printenv SLURM_MEM_PER_CPU"), "100\n");
    let refusal = capture(&mut site.shell("sbatch --mem=301M --wrap true"));
    assert!(refusal.code == Some(1) && refusal.stderr.contains("allows at most 300 MiB"), "{refusal:?}");
}
