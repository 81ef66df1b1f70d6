//! `srun` and `salloc`.

use mesos_testkit::{Daemon, SOON, eventually_is, sleepers, unique_sleep};

use super::Site;

#[test]
fn srun_connects_the_streams_of_ranks_on_two_nodes() {
    let site = Site::start();
    let rank = "echo $(cat) $SLURM_NODEID $SLURM_LOCALID; echo e$SLURM_PROCID >&2; exit $SLURM_PROCID";
    let script = format!(
        "echo in | srun -J io -N2 --tasks-per-node=2 -l -e err%t sh -c '{rank}' >out; echo $?; sort out; cat err2"
    );
    assert_eq!(site.run(&script), "3\n0: in 0 0\n1: in 0 1\n2: in 1 0\n3: in 1 1\n2: e2\n");
    site.wait_for_results("io", "FAILED|3:0\nFAILED|3:0\n");
}

#[test]
fn steps_within_salloc_need_no_master() {
    let site = Site::start();
    let steps = "export MESOS_MASTER=127.0.0.1:1; echo ${SLURM_PROCID-none}; srun printenv SLURM_STEP_ID; \
                 srun -N3 true || echo refused; srun -n1 ./missing";
    assert_eq!(site.run(&format!("salloc -J two -N2 sh -c '{steps}'; echo $?")), "none\n0\n0\nrefused\n2\n");
    site.wait_for_results("two", "FAILED|2:0\nCOMPLETED|0:0\nFAILED|2:0\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_step_kills_the_daemons_that_it_leaves() {
    let (site, sleep) = (Site::start(), unique_sleep());
    let step = format!("srun sh -c \"setsid -f {sleep}; until [ -e go ]; do sleep 0.05; done\"");
    let _salloc = Daemon::start(
        &mut site.shell(&format!("exec salloc -Q sh -c '{step}; while [ -e go ]; do sleep 0.05; done'")),
    );
    eventually_is(SOON, "the daemon runs", 1, || sleepers(&sleep).len());
    site.run("touch go");
    eventually_is(SOON, "the daemon is killed", 0, || sleepers(&sleep).len());
    assert_eq!(site.run("squeue -h -o %T"), "RUNNING\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_signal_to_srun_ends_its_ranks_and_its_job() {
    let (site, sleep) = (Site::start(), unique_sleep());
    for (signal, code) in [("-TERM", Some(143)), ("-KILL", None)] {
        let mut srun = Daemon::start(&mut site.shell(&format!("exec srun -N2 {sleep}")));
        eventually_is(SOON, "the ranks run", 2, || sleepers(&sleep).len());
        srun.signal(signal);
        assert_eq!(srun.wait(SOON).code(), code);
        eventually_is(SOON, "the job has ended", String::new(), || site.run("squeue -h"));
        eventually_is(SOON, "the ranks have exited", 0, || sleepers(&sleep).len());
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn one_failure_can_terminate_all_ranks() {
    let script = "srun -N2 -K sh -c '[ $SLURM_PROCID = 0 ] && exit 3; exec sleep 100'; echo $?";
    assert_eq!(Site::start().run(script), "143\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_step_has_the_limits_of_srun_and_can_be_cancelled_alone() {
    let (site, sleep) = (Site::start(), unique_sleep());
    let script = format!("ulimit -Sn 222; srun --overlap {sleep} & srun --overlap {sleep}");
    site.run(&format!("sbatch -o out --wrap '{script}; wait; srun sh -c \"ulimit -n\"'"));
    eventually_is(SOON, "the ranks run", 2, || sleepers(&sleep).len());
    for (running, next) in [("1.0\n1.1\n1.batch\n", "1.1"), ("1.0\n1.batch\n", "1.0")] {
        eventually_is(SOON, "the steps", running.to_owned(), || site.run("squeue -hs -o %i"));
        site.run(&format!("scancel {next}"));
    }
    eventually_is(SOON, "the script continues", "222\n".to_owned(), || site.run("tail -n1 out"));
}
