//! The paths of `--output`.

use super::run;

#[test]
fn only_declared_outputs_leave_the_results_directory() {
    let output = run("echo secret > .gitignore; echo old | tee secret input model > /dev/null
        mesos submit --name=a --output=model -- 'test ! -e secret && echo new | tee input model secret made > /dev/null'
        cat input secret model; ls . a.results/1");
    assert_eq!(
        output,
        "old\nold\nnew\n.:\na.results\ninput\nmodel\nsecret\n\na.results/1:\ninput\nmade\nmodel\nsecret\n"
    );
}

#[test]
fn a_failure_replaces_no_output_and_the_next_submission_starts_with_its_save() {
    let output = run(r#"echo good > model
        job() { mesos submit $1 --name=a --output=model -- 'echo more >> model; [ $(wc -l < model) = 4 ]' || echo $(cat model) / $(cat a.results/1/model); }
        job; job --start-over; job; job; echo $(cat model) / $(cat a.results/earlier/job-4/before/model)"#);
    assert_eq!(
        output,
        "good / good more\ngood / good more\ngood / good more more\ngood more more more / good\n"
    );
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_job_makes_no_directory_a_git_repository() {
    let output = run("mesos submit --name=a --output=out -- 'mkdir out; echo ref: refs/heads/main > out/HEAD; ln -s out/HEAD .' >&2 || echo $?
        find . -name 'HEAD*' | sort");
    assert_eq!(output, "9\n./a.results/1/HEAD.from-job\n./a.results/1/out/HEAD.from-job\n");
}

#[test]
fn an_output_replaces_what_is_there_once_and_is_the_users_from_then_on() {
    let output = run(
        r#"sweep() { mesos submit --name=s --array=$1 --output='o-{}' $2 -- 'echo job > o-{}' >&2; }
        sweep 1-2 '-d --hold'; echo mine > o-1; mesos promote s >&2; mesos wait s >&2; cat o-1 s.results/earlier/job-1/before/o-1
        echo edited > o-1; rm o-2; mesos wait s >&2; sweep 1-3; grep . o-*"#,
    );
    assert_eq!(output, "job\nmine\no-1:edited\no-3:job\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn only_the_outputs_that_a_job_has_now_count_whatever_their_names() {
    let output = run(
        r#"job() { mesos submit --name=a $1 -- 'mkdir -p out/.git raw; touch out/.git/x "raw/$(printf "\351")"; cat ok' >&2; }
        job --output=out || echo $?; touch ok; job '--output=raw --start-over'; mesos wait a >&2; ls raw | wc -l"#,
    );
    assert_eq!(output, "1\n1\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn no_output_is_copied_into_place_from_results_that_were_made_again() {
    let output = run(
        r#"echo stale > o; mesos submit -d --name=a --output=o -- 'echo new > o' >&2; rm -r a.results
        mesos wait a >&2 || echo $?; mesos submit --name=b --after=a -- cat o || echo $?; cat o a.results/1/o"#,
    );
    assert_eq!(output, "9\n6\nstale\nnew\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn the_nodes_of_a_job_cannot_overwrite_an_output_unnoticed() {
    let output = run("mesos submit --name=same --nodes=2 --output=config -- srun sh -c 'echo 1 > config'
        mesos submit --name=a --nodes=2 --output=all -- srun sh -c 'echo $SLURM_PROCID >> all' || echo $?");
    assert_eq!(output, "9\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn an_output_keeps_no_file_of_an_attempt_that_two_retries_have_replaced() {
    let output = run(r#"task='n=${SLURM_RESTART_COUNT:-0}; rm -rf out; mkdir out; touch out/$n; test $n = 2'
        mesos submit --name=a --output=out -- "$task" >&2 || mesos retry -y a >&2
        until sacct -nXj 1 -o State | grep -q FAILED; do sleep 0.05; done
        mesos retry -y a >&2; mesos wait a >&2; ls out a.results/earlier/job-1/1.attempt-1/out"#);
    assert_eq!(output, "a.results/earlier/job-1/1.attempt-1/out:\n0\n\nout:\n2\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_deletion_is_saved_although_the_attempt_has_written_nothing() {
    let output = run(r#"mkdir out; touch out/shipped
        task='case ${SLURM_RESTART_COUNT:-0} in 0) rm out/shipped; false;; 1) echo has $(ls out); touch out/partial; false;; 2) rm out/partial; false;; 3) echo has $(ls out); touch out/whole;; esac'
        mesos submit --name=a --output=out -- "$task" >&2 || true
        for n in 1 2 3; do mesos retry -y a >&2; mesos wait a >&2 || true; done
        cat a.results/1.out.attempt-2 a.results/1.out; ls out"#);
    assert_eq!(output, "has\nhas\nwhole\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_retry_starts_without_what_the_failed_attempt_has_deleted() {
    let output = run(r#"mkdir -p q/todo; touch q/todo/1 q/todo/2
        task='mkdir -p q/done; next=$(ls q/todo | head -n 1); mv q/todo/$next q/done; echo $next >> q/log; test $next = 2'
        mesos submit --name=a --output=q -- "$task" >&2 || ls q/todo
        mesos retry -y a >&2; mesos wait a >&2; cat q/log; find q -type f | sort"#);
    assert_eq!(output, "1\n2\n1\n2\nq/done/1\nq/done/2\nq/log\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn the_nodes_and_tasks_of_a_job_may_each_clear_their_common_output() {
    let output = run(r#"mkdir out; touch out/0 out/1 out/stale
        mesos submit --name=a --nodes=2 --output=out -- srun sh -c 'rm out/*; echo a > out/$SLURM_PROCID'
        mesos submit --name=b --array=0-1 --output=out -- 'rm out/*; echo b > out/{}' >&2; grep . out/*"#);
    assert_eq!(output, "out/0:b\nout/1:b\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_temporary_file_that_was_saved_is_no_change_of_an_output() {
    let output = run(r#"mkdir out; touch out/stale
        task='if [ -z "$SLURM_RESTART_COUNT" ]; then touch out/tmp; false; else rm out/tmp*; fi'
        mesos submit --name=a --retries=1 --output=out -- "$task" 2>&1 | grep -om1 'has not written its output `out`'"#);
    assert_eq!(output, "has not written its output `out`\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn an_unreadable_directory_in_an_output_fails_the_job_and_replaces_no_save() {
    let output = run(
        r#"task='if [ -z "$SLURM_RESTART_COUNT" ]; then mkdir -p ck/sub; echo kept > ck/sub/w; false; else touch ck/log; chmod 644 ck/*; fi'
        mesos submit --name=a --retries=1 --output=ck -- "$task" 2>&1 | grep -om1 '`ck/sub` is not readable'; cat a.results/1/ck/sub/w"#,
    );
    assert_eq!(output, "`ck/sub` is not readable\nkept\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn braces_in_an_output_are_placeholders_or_are_refused() {
    let output = run("for flags in '--output={a,b}' '--output=o{}' '--grid=seed=1 --output={sed}' '--grid=seed=1 --output=o{seed}{#}'; do
            mesos submit $flags -- 'touch o1{#} {seed}' >&2 && echo 0 || echo $?
        done");
    assert_eq!(output, "2\n2\n2\n0\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_job_whose_results_a_later_job_has_taken_over_has_no_outputs_in_place() {
    let output = run("job() { N=$1 mesos submit $2 --name=a --output=o -- 'echo $N > o; exit $N' >&2; }
        job 0; job 1 || true; cd ..; mv project moved; cd moved; mesos wait 1 >&2 || echo $?
        job 0 -d; mesos wait 1 3 >&2 || cat o");
    assert_eq!(output, "9\n0\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn an_empty_directory_is_no_output() {
    let output =
        run("mesos submit --output=out -- mkdir -p out/run 2>&1 | grep -om1 'has not written its output'");
    assert_eq!(output, "has not written its output\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_change_of_permissions_does_not_write_an_output() {
    let output = run("echo old > m
        mesos submit --name=a --output=m -- 'chmod 600 m; ln m l' 2>&1 | grep -o 'has not written'
        mesos submit --name=b --output=m -- touch m >&2");
    assert_eq!(output, "has not written\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_file_replaces_a_directory_in_an_output() {
    let output = run("mkdir -p out/d/e; echo old > out/d/e/f
        mesos submit --name=a --output=out -- 'rm -r out/d; echo new > out/d' >&2
        cat out/d a.results/earlier/job-1/before/out/d/e/f");
    assert_eq!(output, "new\nold\n");
}

#[test]
fn a_retry_and_a_resubmission_start_with_the_outputs_even_if_they_are_ignored() {
    let output = run("echo state > .gitignore
        step() { N=$1 mesos submit --output=state/n --retries=1 -- 'mkdir -p state; echo x >> state/n; test $(wc -l < state/n) = $N'; }
        step 2; step 4; wc -l < state/n");
    assert_eq!(output, "4\n");
}

#[test]
fn each_node_of_a_gang_returns_its_own_files() {
    let output = run("mesos submit --name=a --output='rank-*' --nodes=2 -- srun sh -c 'echo $SLURM_PROCID | tee rank-$SLURM_PROCID > same'
        cat rank-0 rank-1 a.results/1/same a.results/1.node-1/same");
    assert_eq!(output, "0\n1\n0\n1\n");
}

#[test]
fn outputs_are_saved_while_the_job_runs_and_survive_its_worker() {
    let output = run(
        r#"id=$(mesos submit -d --name=a --output=ck -- "cat ck && exit; echo saved > ck; exec sleep 9$$")
        until [ -e a.results/1/ck ]; do mesos cp $id >&2; done
        task=$(dirname $(grep -lszx "9$$" /proc/[0-9]*/cmdline | while read -r file; do grep -lszx sleep $file; done))
        kill -9 $(sed -n 's/^PPid://p' $task/status)
        mesos wait $id >&2; cat a.results/1.out"#,
    );
    assert_eq!(output, "saved\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn the_last_save_of_a_job_at_its_time_limit_is_among_its_results() {
    let output = run(
        r#"mesos submit --name=a --output=ck --time=1secs -- 'trap "echo last > ck; exit" TERM; sleep 100 & wait' || cat a.results/1/ck; test ! -e ck"#,
    );
    assert_eq!(output, "last\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_retry_sets_aside_the_files_of_the_failed_attempt() {
    let output = run("mesos submit --output='o{}' --array=1-2 --name=a -- 'echo ${SLURM_RESTART_COUNT-0} > o{}; grep -q 1 o{}' >&2 || cat a.results/1/o1
        mesos retry a >&2
        mesos wait a >&2
        cat o1 o2 a.results/2/o2 a.results/earlier/job-1/2.attempt-1/o2");
    assert_eq!(output, "0\n1\n1\n1\n0\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_virtualenv_is_no_result_and_a_private_output_stays_private() {
    let output = run("echo secret > key; chmod 600 key
        mesos submit --output=key --name=a -- 'mkdir .venv; touch .venv/pyvenv.cfg; echo job > key; chmod 644 key'
        stat -c %a key; ls -A a.results/1");
    assert_eq!(output, "600\nkey\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn no_output_is_written_through_a_symlink() {
    let output =
        run("id=$(mesos submit -d --name=a --output=out/x -- 'mkdir out; echo job > out/x'); ln -s .. out
        mesos wait $id 2>&1 | grep -o 'is a symlink'; test ! -e ../x; cat a.results/1/out/x
        mesos submit --name=b --output=out/y -- true 2>&1 | grep -o 'no output is saved'
        rm out; mesos wait $id >&2; cat out/x");
    assert_eq!(output, "is a symlink\njob\nno output is saved\njob\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_wait_elsewhere_does_not_succeed_without_the_outputs() {
    let output = run("id=$(mesos submit -d --output=made -- 'echo 1 > made'); mv ../project ../hidden; mkdir ../other; cd ../other
        mesos wait $id >&2 || echo $?
        cd ../hidden; mesos wait $id >&2; cat made");
    assert_eq!(output, "9\n1\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn an_output_that_is_a_symlink_has_its_content_or_fails_the_job() {
    let output = run("echo old > best
        mesos submit --name=a --output=best --output=ck -- 'echo new > ep3; ln -sf ep3 best; mkdir ck; touch ck/1; ln -s 1 ck/last; ln -s / ck/root' 2>&1 |
            grep -o 'the output `ck/root` is a symlink'
        cat best a.results/1/best; ls -F a.results/1/ck; mesos wait 1 >&2 || echo failed");
    assert_eq!(output, "the output `ck/root` is a symlink\nold\nnew\n1\nlast@\nroot@\nfailed\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn array_tasks_cannot_overwrite_an_output_unnoticed() {
    let output = run("mesos submit --name=same --array=1-2 --output=config -- 'echo 1 > config' >&2
        mesos submit -d --hold --name=a --array=1-2 --output=all -- 'echo {} > all' >&2
        id=$(mesos submit -d --name=b --after=a -- true); mesos promote a >&2
        until mesos show $id | grep -q 'different versions'; do sleep 0.05; done
        mesos wait a >&2 || echo $?");
    assert_eq!(output, "9\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_job_that_empties_its_output_or_fails_on_another_node_deletes_nothing() {
    let output = run("mkdir d; touch d/a d/b
        mesos submit --name=empties --output=d -- 'rm d/*; false | cat' || ls d
        mesos submit --name=gang --nodes=2 --output=d -- 'srun rm -f d/a; false' || ls d");
    assert_eq!(output, "a\nb\n".repeat(2));
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn two_versions_of_an_output_collide_although_two_commands_fetch_them() {
    let output = run(r#"gate=$PWD/../gate
        mesos submit -d --name=a --array=1-2 --at-once=1 --output=f -- "[ {} = 1 ] || until [ -e $gate ]; do sleep 0.1; done; echo {} > f" >&2
        until [ -e f ]; do mesos cp a >&2 || sleep 0.1; done
        touch $gate
        mesos wait a >&2 || echo $?"#);
    assert_eq!(output, "9\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_resumed_gang_keeps_what_its_other_nodes_have_saved() {
    let output = run(
        r#"echo 'mkdir -p out; [ -e out/$SLURM_NODEID ] || echo $SLURM_NODEID > out/$SLURM_NODEID' > rank
        mesos submit --name=a --nodes=2 --retries=1 --output=out -- 'srun sh rank; test -n "$SLURM_RESTART_COUNT"'; cat out/*"#,
    );
    assert_eq!(output, "0\n1\n");
}
