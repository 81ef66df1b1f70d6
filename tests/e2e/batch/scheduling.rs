//! The planner with the real master and allocator.

use mesos_testkit::{SOON, TEAM, binary, eventually_is};

use super::Site;

#[test]
fn a_short_job_backfills_and_a_long_job_waits_for_the_gang() {
    let site = Site::start();
    site.run(
        "mkfifo gate
        sbatch -t 10 --wrap 'cat gate'
        sbatch -N2 --exclusive --wrap 'echo gang >>order'
        sbatch -t 20 --wrap 'echo long >>order'
        sbatch -t 1 --wait --wrap 'echo short >>order'",
    );
    assert_eq!(site.run("squeue -h -t PD -o %r"), "Resources\nPriority\n");
    site.run("echo >gate");
    eventually_is(SOON, "all jobs have run", "short\ngang\nlong\n".to_owned(), || site.run("cat order"));
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_gang_starts_although_one_offer_would_use_up_its_quota() {
    let site = Site::start();
    site.cluster.admin().ok(&["admin", "quota", "set", TEAM, "--limit", "cpus:2", "--yes"]);
    site.run(&format!("{} submit --nodes=2 -- true", binary().display()));
}
