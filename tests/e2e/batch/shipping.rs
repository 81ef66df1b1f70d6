//! Jobs that run in a copy of the submitter's directory.

use mesos_testkit::binary;

use super::Site;

/// Runs a script that stops at the first failure, in a directory of its own.
#[track_caller]
fn run(script: &str) -> String {
    let mesos = format!("mesos() {{ {} \"$@\"; }}", binary().display());
    Site::start().run(&format!("set -e; {mesos}; mkdir project; cd project; {script}"))
}

#[test]
fn files_come_back_without_overwriting_local_edits() {
    let output = run("echo secret > .gitignore; echo old | tee secret edited kept > /dev/null
        gate=$(mesos submit -d --name=gate --ship=always -- sh -c 'echo first > made')
        id=$(mesos submit -d --after=$gate --ship=always -- sh -c 'test ! -e secret && cat made | tee edited kept')
        sleep 0.05; echo mine > edited
        mesos jobs wait $id >&2
        cat edited edited.job-* kept sh.results/replaced/kept sh.results/1.out
        mesos jobs fetch $gate --to=../other --release >&2
        cat ../other/made");
    assert_eq!(output, "mine\nfirst\nfirst\nold\nfirst\nfirst\n");
}

#[test]
fn a_job_does_not_run_in_another_directory_of_the_same_path() {
    let output = run("echo original > input; top=$(dirname $PWD)
        gate=$(mesos submit -d --name=gate --chdir=$top -- sh -c 'until [ -e open ]; do sleep 0.05; done')
        id=$(mesos submit -d --after=$gate --array=1-2 -- cp input output-{})
        mv ../project ../moved; mkdir -p $top/project/cp.results; touch $top/open
        mesos jobs wait $id >&2
        cat output-1 output-2; ls $top/project");
    assert_eq!(output, "original\noriginal\ncp.results\n");
}

#[test]
fn a_retry_finds_its_checkpoint_and_all_nodes_of_a_gang_return_files() {
    let output =
        run("mesos submit --ship=always --retries=1 -- sh -c 'echo x >> state; test $(wc -l < state) = 2'
        mesos submit --ship=always --nodes=2 -- srun sh -c 'cp state rank-$SLURM_PROCID'
        cat rank-0 rank-1
        mesos submit --ship=always --ship_max=1KB -- true 2>&1 | grep -o 'raise --ship_max'");
    assert_eq!(output, "x\nx\nx\nx\nraise --ship_max\n");
}

#[test]
fn a_retry_replaces_the_files_of_the_failed_attempt() {
    let output = run("mesos submit --ship=always --array=1-2 --name=a -- 'echo ${SLURM_RESTART_COUNT-0} > o{}; grep -q 1 o{}' >&2 || cat o1
        mesos jobs retry a >&2
        mesos jobs wait a >&2
        cat o1 o2");
    assert_eq!(output, "0\n1\n1\n");
}
