//! Whether a job runs in a copy or in the directory itself, and which jobs can follow each other.

use mesos_testkit::{Cluster, binary, output_of, program, shared_dir};

use super::{in_project, run};

#[test]
fn a_job_runs_where_its_dependency_does_and_gets_its_files() {
    let output = run("chmod 777 .; for ship in never always; do
            rm -rf data *.results; mesos submit -d --hold --ship=$ship --name=a -- 'echo out; echo file > data' >&2
            mesos submit -d --name=b --after=a -- 'touch o; echo $(cat a.results/1.out data a.results/1/data)' >&2
            mesos promote a >&2; mesos wait b >&2; echo $(cat b.results/1.out; ls data o b.results/1/o); rm -f o
        done");
    assert_eq!(output, "out file data o\nout file b.results/1/o\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_job_in_a_copy_and_a_job_without_one_cannot_follow_each_other() {
    let output = run(
        r#"chmod 777 .; for pair in '--ship=never --ship=always' '--ship=always --ship=never' '--chdir=/ --output=o' '--chdir=/ --ship=never'; do
            rm -rf *.results; mesos submit -d --hold ${pair% *} --name=a -- true >&2
            b() { mesos submit ${pair#* } --name=b --after=a -- true 2>&1 | grep -c 'would not see the same files'; }
            b; mesos promote a >&2; mesos wait a >&2; b
        done"#,
    );
    assert_eq!(output, "1\n".repeat(8));
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_job_of_sbatch_and_a_job_in_a_copy_cannot_follow_each_other() {
    let output = run(
        r#"copy=$(mesos submit -d --hold --output=o -- touch o); other=$(sbatch --parsable --hold --wrap true)
        refused() { "$@" 2>&1 | grep -c 'would not see the same files'; }
        refused sbatch --dependency=afterok:$copy --wrap 'cat o'
        refused sbatch --dependency=singleton --job-name=touch --wrap 'cat o'
        refused scontrol update job=$other dependency=afterany:$copy
        refused mesos submit --name=b --output=o --after=$other -- touch o
        scontrol update job=$copy dependency=afterok:$other 2>&1 | grep -c 'another --after'
        sbatch --parsable --dependency=afterok:$(mesos submit -d --name=b --after=$other -- true) --wrap true"#,
    );
    assert_eq!(output, "1\n1\n1\n1\n1\n4\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_job_does_not_start_in_the_directory_without_the_output_of_a_job_with_chdir() {
    let output = run(r#"chmod 777 .
        pair() { mesos submit -d --hold --name=$1 $2 --chdir=$PWD -- echo a >&2
            mesos submit -d --name=after-$1 --after=$1 $2 --chdir=$PWD -- cat $1.results/1.out >&2; }
        pair a 2>&1 | grep -c 'only with `mesos wait 1`'
        pair b --ship=never; mesos promote b >&2; mesos wait after-b >&2; cat after-b.results/1.out"#);
    assert_eq!(output, "1\na\n");
}

#[test]
fn a_sweep_is_continued_only_where_it_has_begun() {
    let output = run(r#"chmod 777 .; for pair in 'never always' 'always never'; do
            sweep() { mesos submit --name=s --ship=$1 --array=$2 -- 'touch p-{}'; }
            rm -rf s.results; sweep ${pair% *} 1 >&2
            sweep ${pair#* } 1-2 2>&1 | grep -o 'ship has changed'; sweep ${pair% *} 1-2 >&2
        done; echo p-* s.results/*/p-*"#);
    assert_eq!(output, "ship has changed\nship has changed\np-1 p-2 s.results/1/p-1 s.results/2/p-2\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn only_a_cluster_of_your_own_runs_a_job_in_place_by_default_and_not_after_a_copy() {
    let (cluster, directory) = (Cluster::open(), shared_dir());
    let script = "for flag in --output=o --ship=always --ship=auto; do for detach in -d ''; do
            rm -rf o made *.results; mesos submit $detach $flag --name=a -- touch o >&2
            mesos submit --name=b --after=a -- touch made >&2; find . -name made
        done; done";
    let mut shell = program("sh".as_ref());
    shell.env("MESOS_MASTER", cluster.address()).env_remove("MESOS_USER").current_dir(&directory);
    let output = output_of(shell.args(["-c", &in_project(script)]));
    assert_eq!(
        Vec::from_iter(output.lines()),
        [["./b.results/1/made"; 4].as_slice(), &["./made"; 2]].concat()
    );
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_job_does_not_run_in_another_directory_of_the_same_path() {
    let output = run("chmod 777 .; echo original > input; top=$(dirname $PWD)
        for ship in always never; do mesos submit -d --hold --name=$ship --ship=$ship -- cp input output >&2; done
        mv ../project ../moved; mkdir -pm 777 $top/project $top/project/never.results; mesos promote 1 2 >&2
        mesos wait 1 >&2; mesos wait 2 2>&1 | grep -om1 'does not share'
        cat always.results/1/output; ls $top/project");
    assert_eq!(output, "does not share\noriginal\nnever.results\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_job_that_is_submitted_from_a_copy_outlives_that_copy() {
    let output = run(&format!(
        "gate=$(dirname $PWD)/gate
        inner=\"echo begin > out; touch $gate.started; until [ -e $gate ]; do sleep 0.05; done; echo end >> out\"
        mesos submit --ship=always --name=outer --time=2mins -- \"
            {} submit -d --name=inner --time=2mins -- '$inner' || exit
            until [ -e $gate.started ]; do sleep 0.05; done\" >&2
        touch $gate; mesos wait 2 >&2; mesos cp 2 . >&2; cat inner.results/1/out",
        binary().display()
    ));
    assert_eq!(output, "begin\nend\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn the_search_path_follows_the_copy_and_a_large_directory_needs_sharing() {
    let output = run("chmod 777 .; mkdir bin; echo echo tool > bin/tool; chmod +x bin/tool; PATH=$PWD/bin:$PATH
        mesos submit -d --hold --ship=always --name=small -- tool >&2
        truncate -s 11G large; mesos submit --ship=always --name=large -- tool 2>&1 | grep -o 'pass --ship=never'
        MESOS_SHIP=never mesos submit --name=large -- tool
        mv ../project ../moved; mesos promote 1 >&2; mesos wait 1 >&2; cat small.results/1.out");
    assert_eq!(output, "pass --ship=never\ntool\ntool\n");
}
