//! The processes of a job on its node.

use mesos_testkit::{SOON, eventually_is, sleepers, unique_sleep};

use super::Site;

fn parent(pid: u32) -> u32 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("the process exists");
    status.lines().find_map(|line| line.strip_prefix("PPid:")?.trim().parse().ok()).expect("a parent")
}

#[test]
fn a_script_has_the_submitters_limits_and_leaves_no_daemon() {
    let (site, sleep) = (Site::start(), unique_sleep());
    let job =
        format!("umask; ulimit -n >&2; srun -i none sh -c \"ulimit -n\"; cat; setsid -f {sleep}; exit 3");
    let script = format!(
        "echo input >in; umask 027; ulimit -Sn 333; sbatch -QW -J a -i in -o %x.out --wrap '{job}'; echo $?"
    );
    assert_eq!(site.run(&script), "3\n");
    assert_eq!(site.run("cat a.out; stat -c %a a.out"), "0027\n333\n333\ninput\n640\n");
    assert_eq!(sleepers(&sleep).len(), 0);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_job_whose_output_cannot_be_opened_does_not_run() {
    let script =
        "sbatch -QW -o missing/out --wrap 'touch ran' 2>err; echo $?; grep -c missing/out err; [ ! -e ran ]";
    assert_eq!(Site::start().run(script), "1\n1\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_child_can_write_a_checkpoint_after_its_cancelled_script_has_died() {
    let (site, sleep) = (Site::start(), unique_sleep());
    let child = format!("trap 'sleep 0.3; echo saved' TERM; {sleep} & wait");
    std::fs::write(site.dir.path().join("child"), child).unwrap();
    site.run("sbatch -J c -o out --wrap 'sh child; echo next'");
    eventually_is(SOON, "the job runs", 1, || sleepers(&sleep).len());
    site.run("scancel -n c");
    site.wait_for_results("c", "CANCELLED|0:0\nCANCELLED|0:15\n");
    let output = site.run("cat out");
    assert!(output.contains(" CANCELLED AT ") && output.ends_with("***\nsaved\n"), "{output}");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_killed_worker_leaves_no_process_and_its_job_starts_again() {
    let (site, sleep) = (Site::start(), unique_sleep());
    let job = format!("[ $SLURM_RESTART_COUNT ] && exit; setsid {sleep} & {sleep} & wait");
    site.run(&format!("sbatch -J k --wrap '{job}'"));
    eventually_is(SOON, "the job runs", 2, || sleepers(&sleep).len());
    // The script's `$PPID` may belong to another PID namespace.
    let worker = parent(parent(sleepers(&sleep)[0]));
    site.run(&format!("kill -KILL {worker}"));
    site.wait_for_results("k", "COMPLETED|0:0\nCOMPLETED|0:0\n");
    assert_eq!(sleepers(&sleep).len(), 0);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn jobs_and_tasks_may_use_transparent_huge_pages() {
    let show = "grep THP_enabled /proc/self/status";
    let site = super::Site::start();
    let mesos = mesos_testkit::binary();
    let has_huge_pages = std::path::Path::new("/sys/kernel/mm/transparent_hugepage").exists();
    let expected = format!("THP_enabled:\t{}\n", u8::from(has_huge_pages));
    assert_eq!(site.run(&format!("{} submit -- {show}", mesos.display())), expected);
    assert!(site.run(&format!("{} execute --command='{show}'", mesos.display())).contains(&expected));
}
