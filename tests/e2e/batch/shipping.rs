//! Jobs that run in a copy of the submitter's directory.

use mesos_testkit::binary;

use super::Site;

/// Runs a script that stops at the first failure, in a directory of its own.
#[track_caller]
fn run(script: &str) -> String {
    run_on(&Site::start(), script)
}

#[track_caller]
fn run_on(site: &Site, script: &str) -> String {
    let mesos = format!("mesos() {{ {} \"$@\"; }}", binary().display());
    site.run(&format!("set -e; {mesos}; mkdir project; cd project; {script}"))
}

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
fn a_job_that_empties_its_directory_keeps_its_output() {
    let output = run("mesos submit --name=a --ship=always -- 'echo one; until [ -s a.results/1.out ]; do sleep 0.01; done; rm -r ./*; echo two'
        cat a.results/1.out");
    assert_eq!(output, "one\ntwo\none\ntwo\n");
}

#[test]
fn failed_jobs_destroy_no_version_of_an_output() {
    let output = run("echo good > model
        for n in 1 2; do mesos submit --name=a --output=model -- 'echo bad >> model; false' || true; done
        for it in a.results/earlier/*/before/model model; do echo $(cat $it); done");
    assert_eq!(output, "good\ngood bad\ngood bad bad\n");
}

#[test]
fn a_job_makes_no_directory_a_git_repository() {
    let output = run("mesos submit --name=a --output=out -- 'mkdir out; echo ref: refs/heads/main > out/HEAD; ln -s out/HEAD .' >&2 || echo $?
        find . -name 'HEAD*' | sort");
    assert_eq!(output, "9\n./a.results/1/HEAD.from-job\n./a.results/1/out/HEAD.from-job\n");
}

#[test]
fn no_stage_starts_without_a_part_of_its_input() {
    let output = run("for part in .git .aws; do
            mesos submit --name=a$part --output=out -- \"mkdir -p out/$part; touch out/$part/config out/data\" >&2 || echo $?
            mesos submit --name=b --after=a$part -- true >&2 || echo $?
        done; ls -A out");
    assert_eq!(output, "9\n6\n9\n6\ndata\n");
}

#[test]
fn a_sweep_remembers_an_output_that_it_has_withheld() {
    let output =
        run("sweep() { mesos submit --name=s --array=$1 --output='o-{}' $2 -- 'echo job > o-{}' >&2; }
        sweep 1 -d; echo mine > o-1; mesos wait s >&2 || echo $?; sweep 1-2 || echo $?
        cp s.results/1/o-1 .; sweep 1-2; mesos submit --name=b --after=s -- cat o-1 o-2");
    assert_eq!(output, "9\n6\njob\njob\n");
}

#[test]
fn a_stage_continues_with_its_own_version_of_its_input() {
    let output = run("mesos submit --name=a --output=ckpt -- 'echo a > ckpt' >&2
        for n in 1 2 3; do
            mesos submit --name=b --after=a --output=ckpt -- 'echo b >> ckpt; [ $(wc -l < ckpt) = 3 ]' >&2 || echo $?
        done; echo $(cat ckpt)");
    assert_eq!(output, "1\n6\na b b\n");
}

#[test]
fn a_sweep_does_not_succeed_without_an_output() {
    let output = run("sweep() { mesos submit --name=s --array=$1 --output='o-{}' -- 'echo {} > o-{}' >&2; }
        sweep 1-2; rm o-2; sweep 1-2 || echo $?; sweep 1-3 || echo $?; sweep 1,3
        cp s.results/2/o-2 .; sweep 1-3; cat o-*");
    assert_eq!(output, "6\n6\n1\n2\n3\n");
}

#[test]
fn no_command_succeeds_while_an_output_is_missing_or_is_from_an_unrelated_job() {
    let output = run("sweep() { mesos submit --name=s --array=1-2 --output='o-{}' -- 'echo {} > o-{}'; }
        both() { mesos wait s >&2 && echo -n 0 || echo -n $?; sweep >&2 && echo 0 || echo $?; }
        sweep >&2; both
        rm o-1; both; cp s.results/1/o-1 .; both
        mesos submit --name=other --output=o-2 -- 'echo other > o-2'; both; cp s.results/2/o-2 .
        mesos submit --name=next --after=s --output='o-*' -- 'rm o-1; echo next > o-2'; both");
    assert_eq!(output, "00\n96\n00\n96\n00\n");
}

#[test]
fn only_the_outputs_that_a_job_has_now_count_whatever_their_names() {
    let output = run(
        r#"job() { mesos submit --name=a $1 -- 'mkdir -p out/.git raw; touch out/.git/x "raw/$(printf "\351")"; cat ok' >&2; }
        job --output=out || echo $?; touch ok; job --output=raw; mesos wait a >&2; ls raw | wc -l"#,
    );
    assert_eq!(output, "9\n1\n");
}

#[test]
fn no_output_is_taken_for_delivered_after_its_results_were_removed() {
    let output = run("echo stale > o; mesos submit -d --name=a --output=o --output=p -- 'echo new | tee o > p' >&2; rm -r a.results
        mesos wait a >&2 || echo $?; mesos submit --name=b --after=a -- cat o || echo $?
        cat o; test ! -e p; cp a.results/1/? .; mesos wait a >&2; mesos submit --name=b --after=a -- cat o");
    assert_eq!(output, "9\n6\nstale\nnew\n");
}

#[test]
fn the_nodes_of_a_job_cannot_overwrite_an_output_unnoticed() {
    let output = run("mesos submit --name=same --nodes=2 --output=config -- srun sh -c 'echo 1 > config'
        mesos submit --name=a --nodes=2 --output=all -- srun sh -c 'echo $SLURM_PROCID >> all' || echo $?");
    assert_eq!(output, "9\n");
}

#[test]
fn an_output_keeps_no_file_of_an_attempt_that_two_retries_have_replaced() {
    let output = run(r#"task='n=${SLURM_RESTART_COUNT:-0}; rm -rf out; mkdir out; touch out/$n; test $n = 2'
        mesos submit --name=a --output=out -- "$task" >&2 || mesos retry -y a >&2
        until sacct -nXj 1 -o State | grep -q FAILED; do sleep 0.05; done
        mesos retry -y a >&2; mesos wait a >&2; ls out a.results/earlier/job-1/1.attempt-1/out"#);
    assert_eq!(output, "a.results/earlier/job-1/1.attempt-1/out:\n0\n\nout:\n2\n");
}

#[test]
fn a_failed_retry_deletes_no_file_that_the_job_has_started_with() {
    let output = run(
        r#"task='if [ -z "$SLURM_RESTART_COUNT" ]; then echo b > out/model; else rm out/model; touch out/log; fi; false'
        mesos submit -d --hold --name=a --output=out -- 'mkdir out; echo a > out/model' >&2
        mesos submit -d --name=b --after=a --output=out -- "$task" >&2; mesos promote a >&2
        mesos wait b >&2 || mesos retry -y b >&2; for job in b a; do mesos wait $job >&2 || echo $?; done; cat out/model"#,
    );
    assert_eq!(output, "9\n9\nb\n", "the file stays, although the retry has discarded its version");
}

#[test]
fn a_version_that_a_retry_has_discarded_is_not_in_place() {
    let output = run(r#"mkdir out; echo before > out/x
        task='if [ -z "$SLURM_RESTART_COUNT" ]; then echo failed > out/x; else rm out/x; touch out/y; fi; false'
        mesos submit --name=a --output=out -- "$task" >&2 || mesos retry -y a >&2
        mesos wait a >&2 || chmod g+w out/x; mesos wait a >&2 || echo $?; cat out/x
        cp a.results/earlier/job-1/before/out/x out; mesos wait a >&2 || echo $?"#);
    assert_eq!(output, "9\nfailed\n1\n");
}

#[test]
fn a_deletion_is_saved_although_the_attempt_has_written_nothing() {
    let output = run(r#"mkdir out; touch out/shipped
        task='case ${SLURM_RESTART_COUNT:-0} in 0) rm out/shipped; false;; 1) echo has $(ls out); touch out/partial; false;; 2) rm out/partial; false;; 3) echo has $(ls out); touch out/whole;; esac'
        mesos submit --name=a --output=out -- "$task" >&2 || true
        for n in 1 2 3; do mesos retry -y a >&2; mesos wait a >&2 || true; done
        cat a.results/1.out.attempt-2 a.results/1.out; ls out"#);
    assert_eq!(output, "has\nhas\nwhole\n");
}

#[test]
fn a_retry_deletes_nothing_that_another_node_has_saved() {
    let output = run(r#"mkdir out; echo old > out/1
        echo 'rm out/1; echo new > out/$SLURM_NODEID' > rank
        task='if [ -z "$SLURM_RESTART_COUNT" ]; then srun sh rank; false; else cat out/0 out/1; fi'
        mesos submit --name=a --nodes=2 --output=out -- "$task" >&2 || mesos retry -y a >&2
        mesos wait a >&2; cat a.results/1.out"#);
    assert_eq!(output, "new\nnew\n");
}

#[test]
fn a_retry_starts_without_what_the_failed_attempt_has_deleted() {
    let output = run(r#"mkdir -p q/todo; touch q/todo/1 q/todo/2
        task='mkdir -p q/done; next=$(ls q/todo | head -n 1); mv q/todo/$next q/done; echo $next >> q/log; test $next = 2'
        mesos submit --name=a --output=q -- "$task" >&2 || ls q/todo
        mesos retry -y a >&2; mesos wait a >&2; cat q/log; find q -type f | sort"#);
    assert_eq!(output, "1\n2\n1\n2\nq/done/1\nq/done/2\nq/log\n");
}

#[test]
fn a_job_is_fetched_although_an_output_of_its_dependency_is_not_in_place() {
    let output =
        run("mesos submit -d --hold --name=a --output=d --output=x -- 'mkdir -p d; echo a | tee d/a > x' >&2
        b() { mesos submit $1 --name=b --array=1 --after=a --output=d -- 'cp x d/b' >&2; }; b -d
        mkdir d; echo mine | tee d/a > x; mesos promote a >&2
        mesos wait b >&2 || echo $?; b || echo $?; cat d/b
        cp a.results/1/d/a d; mesos wait b >&2 || echo $?; cp a.results/1/x .; mesos wait b a >&2");
    assert_eq!(output, "9\n6\na\n9\n");
}

#[test]
fn the_nodes_and_tasks_of_a_job_may_each_clear_their_common_output() {
    let output = run(r#"mkdir out; touch out/0 out/1 out/stale
        mesos submit --name=a --nodes=2 --output=out -- srun sh -c 'rm out/*; echo a > out/$SLURM_PROCID'
        mesos submit --name=b --array=0-1 --output=out -- 'rm out/*; echo b > out/{}' >&2; grep . out/*"#);
    assert_eq!(output, "out/0:b\nout/1:b\n");
}

#[test]
fn a_file_of_another_node_that_a_retry_has_renamed_or_replaced_does_not_come_back() {
    let output = run(r#"echo 'mkdir -p out; echo $SLURM_NODEID > out/$1$SLURM_NODEID' > rank
        task='if [ -z "$SLURM_RESTART_COUNT" ]; then srun sh rank a; srun sh rank b; srun sh rank c; false
            else srun sh rank b; mv out/a1 out/renamed; rm out/a0 out/b1; echo new > out/c1; fi'
        mesos submit --name=a --nodes=2 --output=out -- "$task" >&2 || mesos retry -y a >&2
        mesos wait a >&2; grep . out/*"#);
    assert_eq!(
        output, "out/b0:0\nout/b1:1\nout/c0:0\nout/c1:new\nout/renamed:1\n",
        "the other node has written `b1` again"
    );
}

#[test]
fn no_array_task_finds_what_another_has_done_to_its_copy() {
    let output = run(r#"echo input > config; unset TMPDIR
        sweep() { mesos submit --name=$1 --array=1-4 --at-once=1 --output="$1-{}" -- "echo \$(ls -A; ls \$TMPDIR; cat config) > $1-{}; $2" >&2; }
        sweep adds 'touch ckpt $TMPDIR/ckpt; mkdir .git __pycache__'; cat adds-* | sort -u; mv adds* ..
        sweep edits 'echo {} >> config'; cat edits-* | sort -u; mv edits* ..
        sweep deletes 'rm config'; cat deletes-* | sort -u"#);
    assert_eq!(
        output,
        "adds.results config input\nconfig edits.results input\nconfig deletes.results input\n"
    );
}

#[test]
fn a_temporary_file_that_was_saved_is_no_change_of_an_output() {
    let output = run(r#"mkdir out; touch out/stale
        task='if [ -z "$SLURM_RESTART_COUNT" ]; then srun sh -c "touch out/tmp\$SLURM_NODEID"; false; else rm out/tmp*; fi'
        mesos submit --name=a --nodes=2 --retries=1 --output=out -- "$task" 2>&1 | grep -om1 'has not written its output `out`'"#);
    assert_eq!(output, "has not written its output `out`\n");
}

#[test]
fn an_unreadable_directory_in_an_output_fails_the_job_and_replaces_no_save() {
    let output = run(
        r#"task='if [ -z "$SLURM_RESTART_COUNT" ]; then mkdir -p ck/sub; echo kept > ck/sub/w; false; else touch ck/log; chmod 644 ck/*; fi'
        mesos submit --retries=1 --output=ck -- "$task" 2>&1 | grep -om1 '`ck/sub` is not readable'; cat ck/sub/w"#,
    );
    assert_eq!(output, "`ck/sub` is not readable\nkept\n");
}

#[test]
fn braces_in_an_output_are_placeholders_or_are_refused() {
    let output = run("for flags in '--output={a,b}' '--output=o{}' '--grid=seed=1 --output={sed}' '--grid=seed=1 --output=o{seed}{#}'; do
            mesos submit $flags -- 'touch o1{#} {seed}' >&2 && echo 0 || echo $?
        done");
    assert_eq!(output, "2\n2\n2\n0\n");
}

#[test]
fn a_job_whose_results_a_later_job_has_taken_over_has_no_outputs_in_place() {
    let output = run("job() { N=$1 mesos submit $2 --name=a --output=o -- 'echo $N > o; exit $N' >&2; }
        job 0; job 1 || true; cd ..; mv project moved; cd moved; mesos wait 1 >&2 || echo $?
        job 0 -d; mesos wait 1 3 >&2 || cat o");
    assert_eq!(output, "9\n0\n");
}

#[test]
fn recreated_results_are_not_taken_for_complete() {
    let output = run("sweep() { mesos submit $1 --ship=always --name=a -- 'echo {}' >&2; }
        sweep --array=1; sweep '-d --array=1-2'; rm -r a.results; mesos wait a >&2
        mesos submit --name=b --after=a -- true 2>&1 | grep -o 'were removed'");
    assert_eq!(output, "were removed\n");
}

#[test]
fn a_refused_submission_changes_nothing_for_the_earlier_job() {
    let output = run(
        r#"job() { mesos submit $1 --name=a --output=o -- 'echo job | tee o; test -n "$SLURM_RESTART_COUNT"' >&2; }
        job || cp -r a.results ../before
        for flag in --cpus=99 --ship=never "$(seq -f --output=%g 200)"; do job "$flag" || diff -r ../before a.results; done
        mesos retry -y a >&2; mesos wait a >&2; rm o
        job --cpus=99 || mesos wait a >&2 || echo $?"#,
    );
    assert_eq!(output, "9\n");
}

#[test]
fn an_empty_directory_is_no_output() {
    let output =
        run("mesos submit --output=out -- mkdir -p out/run 2>&1 | grep -om1 'has not written its output'");
    assert_eq!(output, "has not written its output\n");
}

#[test]
fn a_single_job_is_no_task_of_an_array_and_keeps_its_output() {
    let output = run("job() { mesos submit --ship=always $1 -- 'echo seed {}' >&2; }
        job; job --array=1-2; job; job '--name=echo --array=1' || echo refused; grep seed echo-2.results/*.out echo.results/1.out echo.results/earlier/*/1.out");
    let expected = [
        "refused",
        "echo-2.results/1.out:seed 1",
        "echo-2.results/2.out:seed 2",
        "echo.results/1.out:seed {}",
        "echo.results/earlier/job-1/1.out:seed {}",
    ];
    assert_eq!(Vec::from_iter(output.lines()), expected);
}

#[test]
fn a_job_gets_the_results_that_a_wait_for_its_dependency_would_fetch() {
    let output = run(r#"top=$PWD/..
        task="echo out {}\$SLURM_RESTART_COUNT; echo {} | tee f o{} >/dev/null; [ {} = 1 -o -e $top/fixed ] || { touch old; echo old >&2; false; }"
        sweep() { mesos submit $1 --name=a --output='o{}' --array=1-2 -- "$task" >&2; }
        list() { mesos submit $2 --name=$1 --after=a -- 'grep -r . a.results/?/ a.results/?.??? | sort; ls a.results/?' >&2; }
        sweep || sweep || touch $top/fixed; mesos retry -y a >&2; list early -d
        mesos wait early >&2; list late; diff early.results/1.out late.results/1.out; grep : early.results/1.out"#);
    let expected = "1.out:out 1\n1/f:1\n1/o1:1\n2.out:out 21\n2/f:2\n2/o2:2\n1:\n2:\n";
    assert_eq!(output.replace("a.results/", ""), expected);
}

#[test]
fn a_job_gets_the_files_of_its_dependencies_wherever_they_have_run() {
    // A job may have a private `/tmp`, and would then never share its directory.
    let output = run("cd $(mktemp -dp /var/tmp); trap \"rm -r $PWD\" EXIT; chmod 777 .
        for ship in auto always; do for flag in --ship=auto --output=o; do
            rm -rf data *.results; mesos submit -d --hold --ship=$ship --name=a -- 'echo out; echo file > data' >&2
            mesos submit -d $flag --name=b --after=a -- 'touch o; echo $(cat a.results/1.out data a.results/1/data)' >&2
            mesos promote a >&2; mesos wait b >&2; echo $(cat b.results/1.out; ls data b.results/1/o); rm -f o
        done; done");
    let expected =
        ["out file data", "out file b.results/1/o data", "out file b.results/1/o", "out file b.results/1/o"];
    assert_eq!(Vec::from_iter(output.lines()), expected);
}

#[test]
fn a_job_that_cannot_get_the_files_of_its_dependency_fails() {
    let output = run(
        "chmod 777 .; pair() { rm -rf *.results; mesos submit -d --hold --ship=$1 --name=a -- echo >&2
            mesos submit -d --ship=$2 --name=b --after=a -- true >&2; }
        pair always never; mesos promote a >&2; mesos wait b 2>&1 | grep -om1 'lacks results of job 1'
        mesos wait a >&2; mesos retry -y b >&2; mesos wait b >&2
        pair never 'auto --output=o'; rm b.results/.shipment-*; mesos promote a >&2; mesos wait b 2>&1 | grep -om1 'cannot reach'",
    );
    assert_eq!(output, "lacks results of job 1\ncannot reach\n");
}

#[test]
fn a_copy_has_no_incomplete_journal() {
    let output = run("mesos submit -d --hold --ship=always --name=a -- echo >&2
        mesos submit -d --ship=always --name=b --after=a -- 'echo a.results/*.out a.results/*.jsonl' >&2
        mesos promote a >&2; mesos wait b >&2; cat b.results/1.out");
    assert_eq!(output, "a.results/1.out a.results/*.jsonl\n");
}

/// Task 1 is fetched before the later job is submitted, and task 2 is not.
#[test]
fn a_job_gets_all_current_results_of_its_dependency_or_none() {
    let output = run(
        r#"for rule in '.gitignore *.results' '.gitignore loss' '.mesosignore loss' '.mesosignore a.results'; do
            rm -rf .*ignore *.results ok; echo "${rule#* }" > ${rule% *}
            sweep() { mesos submit $1 --ship=always --name=a --array=1-2 -- 'touch loss; [ {} = 1 -o -e ok ]' >&2; }
            list() { mesos submit $1 --name=b --after=a -- 'echo $(find . -name loss | sort)'; }
            sweep || touch ok; sweep '-d --hold'; list -d >&2
            mesos promote a >&2; mesos wait b >&2; cat b.results/1.out; list
        done; echo a.results/*/loss
        echo 'a.results/*' > .mesosignore; list 2>&1 | grep -o 'all or none'"#,
    );
    let all = "./a.results/1/loss ./a.results/2/loss\n";
    assert_eq!(output, all.repeat(6) + "\n\na.results/1/loss a.results/2/loss\nall or none\n");
}

#[test]
fn a_job_after_one_that_ran_in_a_copy_runs_in_a_copy_whatever_has_been_fetched() {
    // A job may have a private `/tmp`, and would then never share its directory.
    let output = run("cd $(mktemp -dp /var/tmp); trap \"rm -r $PWD\" EXIT; chmod 777 .
        for flag in --output=o --ship=always --ship=auto; do for detach in -d ''; do
            rm -rf o made *.results; mesos submit $detach $flag --name=a -- touch o >&2
            mesos submit --name=b --after=a -- touch made >&2; find . -name made
        done; done");
    assert_eq!(output, "./b.results/1/made\n".repeat(4) + &"./made\n".repeat(2));
}

#[test]
fn a_stage_that_is_named_by_its_id_passes_on_the_ignored_outputs_before_it() {
    let output = run("echo data > .gitignore; mesos submit --name=a --output=data -- 'echo 1 > data' >&2
        mesos submit --name=b --after=a -- true >&2; mesos submit --after=2 -- cat data");
    assert_eq!(output, "1\n");
}

#[test]
fn only_a_command_that_looks_at_a_job_takes_its_name_in_another_directory() {
    let output = run(r#"mkdir a b; (cd a; mesos submit --name=x -- echo a >&2); cd b
        for line in 'wait x' 'stop x' 'retry x' 'exec x -- true' 'submit --after=x -- true'; do
            mesos $line 2>&1 | grep -c 'in other directories .*: job 1$'
        done
        mesos logs x; mesos submit --name=x --chdir=/ -- echo b; mesos wait x >&2; mesos logs x
        cd ..; mesos logs x 2>&1 | grep -o 'job 1, job 2'"#);
    assert_eq!(output, "1\n1\n1\n1\n1\na\nb\nb\njob 1, job 2\n");
}

#[test]
fn a_journal_that_a_job_has_returned_as_a_symlink_is_not_followed() {
    let output = run("printf old > notes
        mesos submit --ship=always --name=a -- 'mkdir b.results; ln -s ../../../notes b.results/results.jsonl' >&2
        cd a.results/1; mesos submit --name=b -- true >&2 || cat b.results/results.jsonl");
    assert_eq!(output, "old");
}

#[test]
fn jobs_and_tasks_may_use_transparent_huge_pages() {
    // 42 is `PR_GET_THP_DISABLE`.
    let output = run("echo 'import ctypes; print(\"disabled\", ctypes.CDLL(None).prctl(42, 0, 0, 0, 0))' > thp.py
        mesos submit -- python3 thp.py; mesos execute --command=\"python3 -c '$(cat thp.py)'\" | grep disabled");
    assert_eq!(output, "disabled 0\ndisabled 0\n");
}

#[test]
fn a_job_after_one_that_may_run_in_place_is_not_promised_the_directory_as_it_is_now() {
    let output = run("mesos submit -d --hold --name=a -- true >&2
        mesos submit -d --ship=always --after=a -- true 2>&1 | grep -o 'both jobs --ship=always'");
    assert_eq!(output, "both jobs --ship=always\n");
}

#[test]
fn a_change_of_permissions_does_not_write_an_output() {
    let output = run("echo old > m
        mesos submit --name=a --output=m -- 'chmod 600 m; ln m l' 2>&1 | grep -o 'has not written'
        mesos submit --name=b --output=m -- touch m >&2");
    assert_eq!(output, "has not written\n");
}

#[test]
fn a_file_that_is_hidden_from_git_replaces_no_other() {
    let output = run("mesos submit --ship=always --name=a -- 'echo 1 > HEAD; echo 2 > HEAD.from-job' >&2
        cd a.results; cat 1/HEAD.from-job 1/HEAD.from-job.from-job");
    assert_eq!(output, "1\n2\n");
}

#[test]
fn the_results_do_not_have_the_values_of_variables() {
    let output = run("mesos submit --name=a --env=KEY=secret -- true; grep -rhoE 'KEY|secret' a.results");
    assert_eq!(output, "KEY\n");
}

#[test]
fn a_task_that_has_succeeded_is_not_requeued() {
    let output = run("id=$(mesos submit -d --name=a --output=d -- 'echo a >> d')
        until sacct -nXj $id -o State | grep -q COMPLETED; do sleep 0.05; done
        mesos restart a 2>&1 | grep -o 'keeps its result'
        scontrol requeue $id >&2 || echo refused
        mesos wait a >&2; cat d");
    assert_eq!(output, "keeps its result\nrefused\na\n");
}

#[test]
fn a_sweep_gets_no_further_tasks_once_its_input_has_changed() {
    let output = run("prep() { mesos submit --name=prep --output=d -- 'echo >> d' >&2; }
        fit() { mesos submit --name=fit --after=prep --array=$1 -- true; }
        prep; fit 1-2 >&2; prep; fit 3-4 2>&1 | grep -o 'older than job prep'");
    assert_eq!(output, "older than job prep\n");
}

#[test]
fn the_rest_of_a_sweep_is_not_copied_under_the_name_of_the_whole() {
    let output = run("sweep() { mesos submit $2 --name=a --array=$1 --output='o{}' -- 'touch o{}'; }
        sweep 1 >&2; id=$(sweep 1-2 -d)
        until sacct -nXj $id -o State | grep -q COMPLETED; do sleep 0.05; done
        mesos cp a ../other 2>&1 | grep -o 'only the rest'
        mesos cp $id ../other >&2; cd ../other; echo a.results/*/o?");
    assert_eq!(output, "only the rest\na.results/2/o2\n");
}

#[test]
fn a_file_replaces_a_directory_in_an_output() {
    let output = run("mkdir -p out/d/e; echo old > out/d/e/f
        mesos submit --name=a --output=out -- 'rm -r out/d; echo new > out/d' >&2
        cat out/d a.results/earlier/job-1/before/out/d/e/f");
    assert_eq!(output, "new\nold\n");
}

#[test]
fn a_job_does_not_run_in_another_directory_of_the_same_path() {
    let output = run("echo original > input; top=$(dirname $PWD)
        id=$(mesos submit -d --hold --array=1-2 -- cp input output-{})
        mv ../project ../moved; mkdir -p $top/project/cp.results; mesos promote $id >&2
        mesos wait $id >&2
        cat cp.results/1/output-1 cp.results/2/output-2; ls $top/project");
    assert_eq!(output, "original\noriginal\ncp.results\n");
}

#[test]
fn a_retry_keeps_the_earlier_output_and_prints_its_own_once() {
    let output = run("chmod 777 .; for ship in always never; do
            mesos submit --name=$ship --ship=$ship --retries=1 -- \
                sh -c \"if printenv SLURM_RESTART_COUNT >&2; then echo second; sleep 0.5; else echo first; false; fi\" > ../printed
            grep -c second ../printed; cat $ship.results/1.out.attempt-1 $ship.results/1.out
        done");
    assert_eq!(output, "1\nfirst\nsecond\n".repeat(2));
}

#[test]
fn output_does_not_overwrite_what_a_job_wrote_to_its_output_file() {
    let script = "mkdir -p x.results; echo own > x.results/1.out; echo printed";
    let output =
        run(&format!("mesos submit --name=x --ship=always -- sh -c '{script}' >&2; cat x.results/1.out"));
    assert_eq!(output, "own\nprinted\n");
}

#[test]
fn logs_show_the_latest_attempt_before_it_is_fetched() {
    let output =
        run("mesos submit --name=x --ship=always -- sh -c 'echo try${SLURM_RESTART_COUNT:-0}; false' || true
        mesos retry x --yes >&2
        mesos logs -f x");
    assert_eq!(output, "try0\ntry1\n");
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
        until [ -e ck ]; do mesos cp $id >&2; done
        kill -9 $(ps -o ppid= -p $(pgrep -xf "sleep 9$$"))
        mesos wait $id >&2; cat a.results/1.out"#,
    );
    assert_eq!(output, "saved\n");
}

#[test]
fn outputs_come_back_after_a_time_limit() {
    let output = run(
        r#"mesos submit --output=ck --time=1secs -- 'trap "echo last > ck; exit" TERM; sleep 100 & wait' || cat ck"#,
    );
    assert_eq!(output, "last\n");
}

#[test]
fn a_retry_sets_aside_the_files_of_the_failed_attempt() {
    let output = run("mesos submit --output='o{}' --array=1-2 --name=a -- 'echo ${SLURM_RESTART_COUNT-0} > o{}; grep -q 1 o{}' >&2 || cat o1
        mesos retry a >&2
        mesos wait a >&2
        cat o1 o2 a.results/2/o2 a.results/earlier/job-1/2.attempt-1/o2");
    assert_eq!(output, "0\n1\n1\n1\n0\n");
}

/// The job's user shares only a directory that it may write to. Moving the directory makes the agent use a copy.
#[test]
fn the_last_attempt_wins_when_only_one_attempt_runs_in_a_copy() {
    let output = run("umask 0; chmod 777 .; echo 1 > b1
        submit() { mesos submit -d --hold --array=1-1 --name=$1 -- 'echo ${SLURM_RESTART_COUNT-0} > '$1'{}; cat '$1'{}; test -n \"$SLURM_RESTART_COUNT\"'; }
        a=$(submit a); b=$(submit b)
        mesos promote $a >&2; mesos wait $a >&2 || cat a1
        cd ..; mv project moved
        mesos retry $a >&2; mesos promote $b >&2
        mesos wait $a >&2; mesos wait $b >&2 || mv moved project
        mesos retry $b >&2
        timeout 60 sh -c 'until [ -s project/b.results/1.out ]; do sleep 0.05; done'
        cd project; mesos wait $a $b >&2
        cat a.results/1/a1 a.results/1.out b1 b.results/1.out b.results/earlier/job-2/1.attempt-1/b1");
    assert_eq!(output, "0\n1\n1\n1\n1\n0\n");
}

#[test]
fn a_pipeline_ends_with_its_last_version_and_never_misses_a_file() {
    let output = run("mesos submit -d --hold --name=a --output=f -- 'echo a > f' >&2
        mesos submit -d --name=b --output=f --after=a -- 'echo b >> f' >&2
        mesos promote a >&2
        mesos submit --after=b -- cat f
        mesos wait a b >&2
        cat f*");
    assert_eq!(output, "a\nb\na\nb\n");
}

#[test]
fn a_job_neither_reads_nor_replaces_credentials_or_the_hidden_files_of_the_home_directory() {
    let output = run("mkdir -p p/.ssh; echo mine | tee .profile p/.ssh/id > /dev/null
        HOME=$PWD mesos submit --output='*' --name=a -- 'set -e; mkdir p/.ssh; for f in .profile .zshrc p/.ssh/id p/.x; do echo job >> $f; done' || echo $?
        test ! -e .zshrc; cat .profile p/.ssh/id a.results/1/.profile a.results/1/p/.ssh/id p/.x");
    assert_eq!(output, "9\nmine\nmine\njob\njob\njob\n");
}

#[test]
fn secrets_stay_behind_in_a_worktree_behind_symlinks_and_despite_nested_rules() {
    let output = run("mkdir -p main/.git/info main/.git/worktrees/w w/d w/ssh w/aws .aws/sso; export HOME=$PWD
        echo ../.. > main/.git/worktrees/w/commondir; echo .env > main/.git/info/exclude
        ln -s w/ssh .ssh; ln -s ../../w/aws/key .aws/sso/key; cd w; echo 'gitdir: ../main/.git/worktrees/w' > .git
        echo '*.pem' > .mesosignore; echo '!a.pem' > d/.gitignore; touch .env d/a.pem d/a.py ssh/id aws/key
        mesos submit --ship=always --name=a -- 'find . -type f -not -name \"*ignore\" -not -path \"*.results/*\"'");
    assert_eq!(output, "./d/a.py\n");
}

#[test]
fn a_git_directory_is_neither_read_nor_written() {
    let output = run("mkdir -p .bare/hooks; touch .bare/HEAD; echo 'gitdir: ./.bare' > .git
        mesos submit --output='.b*' --output=sub --name=a -- 'set -e; mkdir .bare .bare/hooks sub sub/.git; touch .bare/hooks/pre-commit' || echo $?
        ls -A .bare/hooks sub
        for path in .bare/hooks sub/.git . ..; do mesos submit --output=$path -- true || echo $?; done
        ln -s missing .mesosignore; mesos submit --ship=always -- true 2>&1 | grep -c mesosignore || true");
    assert_eq!(output, "9\n.bare/hooks:\n\nsub:\n2\n2\n2\n2\n1\n");
}

#[test]
fn a_virtualenv_is_no_result_and_a_private_output_stays_private() {
    let output = run("echo secret > key; chmod 600 key
        mesos submit --output=key --name=a -- 'mkdir .venv; touch .venv/pyvenv.cfg; echo job > key; chmod 644 key'
        stat -c %a key; ls -A a.results/1");
    assert_eq!(output, "600\nkey\n");
}

#[test]
fn a_results_directory_that_the_user_has_filled_is_refused() {
    let output = run("mkdir a.results; echo mine > a.results/1.out
        mesos submit --name=a -- echo job 2>&1 | grep -c 'not from `mesos submit`' || true; cat a.results/1.out");
    assert_eq!(output, "1\nmine\n");
}

#[test]
fn no_output_is_written_through_a_symlink() {
    let output =
        run("id=$(mesos submit -d --name=a --output=out/x -- 'mkdir out; echo job > out/x'); ln -s .. out
        mesos wait $id 2>&1 | grep -o 'is a symlink'; test ! -e ../x; cat a.results/1/out/x
        mesos submit --name=b --output=out/y -- true 2>&1 | grep -o 'no output is saved'
        rm out; mesos wait $id >&2; cat out/x");
    assert_eq!(output, "is a symlink\njob\nno output is saved\njob\n");
}

#[test]
fn a_resubmission_keeps_the_files_of_the_earlier_job() {
    let output = run("for n in 1 2; do N=$n mesos submit --ship=always --name=a -- 'echo $N > model'; done
        cat a.results/earlier/job-1/1/model a.results/1/model");
    assert_eq!(output, "1\n2\n");
}

#[test]
fn the_limit_of_the_team_bounds_the_input_and_the_results() {
    let site = Site::start();
    site.cluster.admin().ok(&["admin", "queue", "file-limit", mesos_testkit::TEAM, "200KB"]);
    let script = "echo log > .gitignore; touch log
        mesos submit --ship=always --dry-run -- true || echo $?; ls
        head -c 300K /dev/urandom > big
        mesos submit --ship=always -- true 2>&1 | grep -o 'limit of 200 KiB at .big'
        rm big; mesos submit --ship=always --name=a -- 'head -c 300K /dev/urandom > big; touch small' || ls a.results/1";
    assert_eq!(run_on(&site, script), "       4 B  .gitignore\n8\nlog\nlimit of 200 KiB at `big\nsmall\n");
}

#[test]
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
fn a_dependency_is_never_missed_by_its_successor_or_from_another_directory() {
    let output = run(&format!(
        "echo 0 > checkpoint
        mesos submit --output=checkpoint --name=first -- '{} submit -d --name=next \\
            --after=$SLURM_JOB_ID -- cp checkpoint seen && echo 1 > checkpoint' >&2
        mesos wait 2 >&2; mesos cp 2 . >&2; cat next.results/1/seen
        mkdir sub; id=$(cd sub; mesos submit -d --output=data -- 'echo new > data')
        mesos submit --after=$id -- cat sub/data > ../refusal 2>&1 || cat ../refusal >&2
        grep -o 'submit both jobs' ../refusal
        mesos wait $id >&2; mesos submit --ship=always -- cat sub/data",
        binary().display()
    ));
    assert_eq!(output, "1\nsubmit both jobs\nnew\n");
}

#[test]
fn a_job_that_leaves_its_output_as_it_was_fails_and_no_dependent_starts() {
    let output = run("echo stale > model; for n in 1 2; do
            mesos submit -d --hold --name=a$n --output=model --nodes=$n -- true >&2
            mesos submit -d --name=b$n --after=a$n -- true >&2; mesos promote a$n >&2
            mesos wait a$n 2>&1 | grep -om1 'has not written its output `model`'
            mesos wait b$n 2>&1 | grep -om1 cancelled
        done
        mesos submit --output=model -- 'touch model; cat model'");
    assert_eq!(output, "has not written its output `model`\ncancelled\n".repeat(2) + "stale\n");
}

#[test]
fn a_dependency_with_outputs_in_an_unrelated_directory_is_refused() {
    let output = run("mkdir a b; id=$(cd a; mesos submit -d --output=data -- 'echo new > data')
        cd b; for flag in --ship=auto --chdir=/; do mesos submit $flag --after=$id -- true 2>&1 | grep -o 'submit both jobs'; done
        cd ../a; mesos submit --chdir=/ --after=$id -- true 2>&1 | grep -o 'omit --chdir'");
    assert_eq!(output, "submit both jobs\nsubmit both jobs\nomit --chdir\n");
}

#[test]
fn a_task_without_its_own_output_fails_and_no_dependent_starts() {
    let output = run("echo stale > o2; mesos submit -d --hold --name=a --array=1-3 --at-once=1 --output='o{}' -- '[ {} = 2 ] || touch o{}' >&2
        mesos submit -d --name=b --after=a -- 'echo started' >&2; mesos promote a >&2
        mesos wait a > ../summary 2>&1 || grep -o '2 succeeded, 1 failed' ../summary
        mesos why a 2>&1 | grep -om1 'has not written its output `o2`'
        mesos wait b 2>&1 | grep -o cancelled");
    assert_eq!(output, "2 succeeded, 1 failed\nhas not written its output `o2`\ncancelled\n");
}

#[test]
fn a_job_gets_the_unfetched_files_of_an_indirect_dependency() {
    let output = run("echo old > x; mesos submit -d --output=x --name=a -- 'echo new > x' >&2
        mesos submit -d --name=b --after=a -- true >&2
        mesos submit --ship=always --name=c --after=b -- 'cat x'");
    assert_eq!(output, "new\n");
}

#[test]
fn following_a_job_fetches_its_dependencies_first() {
    let output = run("for n in 1 2; do
            rm -rf parts; echo 0 > f
            N=$n mesos submit -d --output=parts --output=f --name=a -- 'mkdir -p parts; touch parts/$N; echo 1 > f' >&2
            mesos submit --output=f --name=b --after=a -- 'ls parts; echo 0 > f'
            mesos submit --output=g --name=c --after=b --array=1 -- cp f g 2>&1 | grep -o 'older than job b' || cat g
        done");
    assert_eq!(output, "1\n0\n2\nolder than job b\n");
}

#[test]
fn an_array_that_is_older_than_its_dependency_is_refused() {
    let output = run("prep() { N=$1 mesos submit --name=prep --output=data -- 'echo $N > data' >&2; }
        fit() { mesos submit $1 --name=fit --after=prep --array=1-2 --output='f{}' -- cp data 'f{}' >&2; }
        prep 1; fit; fit; cat f2
        prep 2; fit || echo $?; fit -d || echo $?
        rm -r fit.results; fit; cat f2");
    assert_eq!(output, "1\n6\n6\n2\n");
}

#[test]
fn a_retried_pipeline_is_fetched_in_order() {
    let output = run("echo 0 > f
        mesos submit -d --hold --output=ck --output=f --output=n --name=a -- '[ -e ck ] || { touch ck; exit 3; }; sleep 0.3; echo 1 | tee f n' >&2
        mesos submit -d --output=f --name=b --after=a -- 'echo 0 > f' >&2
        mesos promote a >&2; mesos wait b >&2 || echo cancelled
        mesos retry a >&2; mesos retry b >&2; mesos wait b >&2; cat f n");
    assert_eq!(output, "cancelled\n0\n1\n");
}

#[test]
fn a_dependent_job_gets_the_ignored_outputs_of_a_resumed_array() {
    let output = run(r#"echo '*.model' > .gitignore; task='[ {} = 1 -o -e ok ] && touch {}.model'
        mesos submit --output='{}.model' --name=a --array=1-2 -- "$task" >&2 || touch ok
        mesos submit -d --output='{}.model' --name=a --array=1-2 -- "$task" >&2
        for n in 1 2; do mesos submit --ship=always --after=a -- 'echo *.model'; done"#);
    assert_eq!(output, "1.model 2.model\n1.model 2.model\n");
}

#[test]
fn a_wait_elsewhere_does_not_succeed_without_the_outputs() {
    let output = run("id=$(mesos submit -d --output=made -- 'echo 1 > made'); mv ../project ../hidden; mkdir ../other; cd ../other
        mesos wait $id >&2 || echo $?
        cd ../hidden; mesos wait $id >&2; cat made");
    assert_eq!(output, "9\n1\n");
}

#[test]
fn files_can_be_fetched_elsewhere_and_released() {
    let output = run("id=$(mesos submit -d --ship=always -- 'echo 1 > made'); mv ../project ../hidden; mkdir ../other; cd ../other
        mesos wait $id 2>&1 | grep -o 'not fetched'
        mesos cp $id . --release >&2; cat echo.results/1/made");
    assert_eq!(output, "not fetched\n1\n");
}

#[test]
fn a_job_whose_files_were_released_is_not_retried() {
    let output =
        run("for name in a a b; do mesos submit --ship=always --name=$name -- false >&2 || true; done
        mesos retry 1 2>&1 | grep -o 'taken over'
        mesos cp 3 --release >&2; mesos retry 3 2>&1 | grep -o 'no longer has'
        mesos retry 2");
    assert_eq!(output, "taken over\nno longer has\n2: requeued\n");
}

#[test]
fn all_nodes_of_a_shipped_job_have_a_home_and_a_private_tmpdir() {
    let output = run(r#"unset TMPDIR; HOME=/no/such/home mesos submit --ship=always --nodes=2 --name=a -- \
            'srun stat -c %a $TMPDIR && srun mkdir -p ~/.cache ~/out' 2> ../warnings
        grep -o 'home/out. was written outside' ../warnings"#);
    assert_eq!(output, "700\n700\nhome/out\" was written outside\n");
}

#[test]
fn the_warning_about_home_counts_files_and_tasks() {
    let output = run("HOME=/no/such/home mesos submit --ship=always --array=1-3 -- 'touch ~/a{} ~/b{}' 2>&1");
    for part in ["2 files or directories", "`mesos cp JOB:home DIR`", "3 array tasks had such warnings"] {
        assert!(output.contains(part), "{output}");
    }
}

#[test]
fn a_task_does_not_find_what_another_has_left_beside_its_copy() {
    let output = run("for path in '~/ckpt' ../ckpt; do
            HOME=/no/such/home mesos submit --ship=always --array=1-3 --at-once=1 -- \"mkdir $path\" 2> /dev/null
        done");
    assert_eq!(output.matches("3 succeeded, 0 failed").count(), 2, "{output}");
}

#[test]
fn a_stale_stage_is_noticed_whatever_the_clock_has_said() {
    let output =
        run(r#"prep() { echo $1 > in; mesos submit --name=prep --output=d -- cp in d > /dev/null; }; prep 1
        mesos submit --name=fit --after=prep --output=f -- 'cp d f' > /dev/null
        # As if the master's clock had been far ahead.
        sed -i 's/"submitted_at":"2/"submitted_at":"3/' fit.results/job.json
        grep -c '"submitted_at":"3' fit.results/job.json
        prep 2
        mesos submit --after=fit -- cat f 2>&1 | grep -o 'older than .prep.'"#);
    assert_eq!(output, "1\nolder than `prep`\n");
}

#[test]
fn results_that_are_removed_during_a_wait_stay_on_the_masters() {
    let output = run(r#"gate=$PWD/../gate
        mesos submit -d --name=g --array=1-2 --at-once=1 --output='o{}' -- \
            "echo {} > o{}; until [ {} = 1 -o -e $gate ]; do sleep 0.1; done" > /dev/null
        mesos wait g > /dev/null 2> ../errors &
        until grep -qs '"step":1' g.results/results.jsonl; do sleep 0.1; done
        rm -r g.results o1; touch $gate
        wait $! || echo $?
        grep -c 'were removed or moved' ../errors
        (cd ..; mesos wait g > /dev/null 2>&1 || true)
        mesos cp g ../rescued > /dev/null 2>&1; find ../rescued -name 'o?' -exec cat {} + | sort -u"#);
    assert_eq!(output, "9\n1\n1\n2\n");
}

#[test]
fn cp_leaves_the_results_of_another_job_alone() {
    let output = run(r#"mkdir ../other; mesos submit --name=a --ship=always -- echo first > /dev/null
        for n in 2 3; do
            mkdir ../$n; (cd ../$n; mesos submit -d --name=a --ship=always -- echo $n > /dev/null)
            mesos wait $n > /dev/null
        done
        mesos cp 2 ../other > /dev/null
        for to in . ../other; do mesos cp 3 $to 2>&1 | grep -c 'has other results'; done
        cat a.results/1.out ../other/a.results/1.out"#);
    assert_eq!(output, "1\n1\nfirst\n2\n");
}

#[test]
fn a_wait_fails_for_a_stage_that_after_would_refuse() {
    let output =
        run(r#"prep() { echo $1 > in; mesos submit --name=prep --output=d -- cp in d > /dev/null; }; prep 1
        mesos submit --name=fit --after=prep --output=f -- cp d f > /dev/null
        wait_for() { mesos wait fit > /dev/null 2> ../errors || echo $?; grep -o "$1" ../errors; }
        prep 2; wait_for 'older than'
        rm -r d prep.results; wait_for 'were removed'"#);
    assert_eq!(output, "9\nolder than\n9\nwere removed\n");
}

#[test]
fn a_single_job_has_no_placeholders() {
    assert_eq!(run("mesos submit --env='A={}' -- sh -c 'echo $A {} \"{#}\"'"), "{} {} {#}\n");
}

#[test]
fn output_is_complete_and_a_refusal_leaves_nothing() {
    let output = run("mesos submit --cpus=99 -- true || ls
        mesos submit --ship=always -- 'seq 500000; sleep 0.5' | wc -l
        id=$(mesos submit -d --ship=always -- 'echo back | tee file'); rm -r echo.results
        mesos wait $id >&2
        cat echo.results/1/file echo.results/1.out");
    assert_eq!(output, "500000\nback\nback\n");
}

#[test]
fn lost_input_is_shipped_again_and_tasks_with_lost_results_run_again() {
    let site = Site::start();
    std::os::unix::fs::symlink(site.cluster.dir.path().join("master"), site.dir.path().join("cluster"))
        .unwrap();
    let script = "mesos submit -d --hold --name=held --output=input -- 'echo again > input' >&2
        sweep() { mesos submit $1 --name=sweep --output='out-{}' --array=1-2 -- 'echo {} > out-{}'; }
        id=$(sweep -d); (cd ..; mv project hidden; mesos wait $id >&2 || test $? = 9; mv hidden project)
        mv $(find ../cluster/ -maxdepth 3 -name shipping) ../lost
        mesos wait $id > report 2>&1 || echo $?; grep -c '^2 succeeded\\|no longer have its files' report
        mesos promote held >&2; mesos wait held >&2; sweep >&2
        cat input out-1 out-2";
    assert_eq!(run_on(&site, script), "9\n2\nagain\n1\n2\n");
}

#[test]
fn the_search_path_follows_the_copy_and_a_large_directory_needs_sharing() {
    let output = run("mkdir bin; echo echo tool > bin/tool; chmod +x bin/tool; PATH=$PWD/bin:$PATH
        mesos submit -d --hold --name=small -- tool >&2
        truncate -s 11G large; mesos submit -d --hold --name=large -- tool >&2
        mv ../project ../moved; mesos promote 1 2 >&2
        mesos wait 1 2 2>&1 | grep -o 'only on agents that share'
        cat small.results/1.out");
    assert_eq!(output, "only on agents that share\ntool\n");
}

#[test]
fn an_output_that_is_a_symlink_has_its_content_or_fails_the_job() {
    let output = run("echo old > best
        mesos submit --output=best --output=ck -- 'echo new > ep3; ln -sf ep3 best; mkdir ck; touch ck/1; ln -s 1 ck/last; ln -s / ck/root' 2>&1 |
            grep -o 'the output `ck/root` is a symlink'
        cat best; ls -F ck; mesos wait 1 >&2 || echo failed");
    assert_eq!(output, "the output `ck/root` is a symlink\nnew\n1\nlast@\nfailed\n");
}

#[test]
fn a_job_starts_with_the_unfetched_output_of_an_earlier_job() {
    let output = run("id=$(mesos submit -d --name=a --output=ck -- 'echo a >> ck')
        until sacct -nXj $id -o State | grep -q COMPLETED; do sleep 0.05; done
        mesos submit --name=b --output=ck -- 'echo b >> ck'; cat ck");
    assert_eq!(output, "a\nb\n");
}

#[test]
fn a_job_waits_for_the_output_of_a_cancelled_job() {
    let output = run(
        r#"id=$(mesos submit -d --name=a --output=ck -- 'trap "sleep 2; echo last > ck; exit" TERM; echo up; sleep 100 & wait')
        until mesos logs $id | grep -q up; do sleep 0.05; done; mesos stop --yes $id >&2
        mesos submit --name=b --output=ck -- 'cat ck; echo next > ck'"#,
    );
    assert_eq!(output, "last\n");
}

#[test]
fn array_tasks_cannot_overwrite_an_output_unnoticed() {
    let output = run("mesos submit --name=same --array=1-2 --output=config -- 'echo 1 > config' >&2
        mesos submit -d --hold --name=a --array=1-2 --output=all -- 'echo {} > all' >&2
        id=$(mesos submit -d --name=b --after=a -- true); mesos promote a >&2
        until mesos show $id | grep -q 'different versions'; do sleep 0.05; done
        mesos wait a >&2 || echo $?");
    assert_eq!(output, "9\n");
}

#[test]
fn a_fetch_keeps_what_another_job_has_delivered() {
    let output = run("mesos submit -d --hold --name=early --output=f -- 'echo early > f' >&2
        mesos submit -d --hold --name=same --output=f -- 'echo late > f' >&2
        mesos submit --name=late --output=f -- 'echo late > f'
        mesos promote early same >&2; mesos wait same >&2
        mesos wait early >&2 || echo $?; cat f early.results/1/f");
    assert_eq!(output, "9\nlate\nearly\n");
}

#[test]
fn a_job_does_not_start_with_one_of_two_versions_of_an_output() {
    let output = run(
        r#"for name in x y; do mesos submit -d --hold --name=$name --output=f -- "echo $name > f" >&2; done
        id=$(mesos submit -d --after=x,y -- cat f); mesos promote x y >&2
        until mesos show $id | grep -q 'jobs 1 and 2 have written different versions'; do sleep 0.05; done
        mesos wait x >&2; mesos wait y >&2 || echo $?; cat f"#,
    );
    assert_eq!(output, "9\nx\n");
}

#[test]
fn what_a_stage_deletes_in_its_outputs_stays_deleted_unless_it_fails() {
    let output = run("mkdir d; touch d/shipped
        mesos submit -d --hold --name=a --output=d -- 'mkdir d/tmp; touch d/tmp/x d/kept' >&2
        mesos submit -d --name=b --after=a --output=d -- 'rm -r d/tmp d/shipped' >&2
        mesos submit -d --name=c --after=b -- 'ls d' >&2
        mesos promote a >&2; mesos wait c >&2; cat c.results/1.out; ls d
        for end in false true; do mesos submit --name=$end --output=d -- \"rm -r d; $end\" || ls d; done");
    assert_eq!(output, "kept\n".repeat(4));
}

#[test]
fn a_job_that_empties_its_output_or_fails_on_another_node_deletes_nothing() {
    let output = run("mkdir d; touch d/a d/b
        mesos submit --name=empties --output=d -- 'rm d/*; false | cat' || ls d
        mesos submit --name=gang --nodes=2 --output=d -- 'srun rm -f d/a; false' || ls d");
    assert_eq!(output, "a\nb\n".repeat(2));
}

#[test]
fn two_versions_of_an_output_collide_although_two_commands_fetch_them() {
    let output = run(r#"gate=$PWD/../gate
        mesos submit -d --name=a --array=1-2 --at-once=1 --output=f -- "[ {} = 1 ] || until [ -e $gate ]; do sleep 0.1; done; echo {} > f" >&2
        until [ -e f ]; do mesos cp a >&2 || sleep 0.1; done
        touch $gate
        mesos wait a >&2 || echo $?"#);
    assert_eq!(output, "9\n");
}

#[test]
fn a_job_does_not_start_with_one_of_two_versions_if_the_other_was_fetched() {
    let output = run(r#"mesos submit -d --hold --name=y --output=f -- 'echo y > f' >&2
        mesos submit --name=x --output=f -- 'echo x > f'
        id=$(mesos submit -d --after=x,y -- cat f); mesos promote y >&2
        until mesos show $id | grep -q 'jobs 2 and 1 have written different versions'; do sleep 0.05; done
        mesos submit -d --hold --name=successor --after=x --output=f -- 'echo successor > f' >&2
        mesos submit -d --name=last --after=successor -- cat f >&2; mesos promote successor >&2
        mesos wait last >&2; mesos logs last"#);
    assert_eq!(output, "successor\n");
}

#[test]
fn a_stage_starts_with_the_outputs_of_all_fetched_stages_or_is_refused() {
    let output = run(r#"echo data > .gitignore
        a() { mesos submit --name=a --output=data -- 'mkdir -p data; echo 1 > data/x; echo 2 > data/y' >&2; }
        b() { mesos submit --name=b --after=a --output=sum -- 'cat data/* > sum' >&2; }
        c() { mesos submit --name=c --after=b --ship=always -- 'cat data/* | wc -l' 2> ../why || grep -o "$1" ../why; }
        a; b; c
        mv data/y ..; c 'data/y`, an output of `a`, is no longer here'
        mv ../y data; c
        a; c '`b` are older than `a`'
        b; c"#);
    assert_eq!(output, "2\ndata/y`, an output of `a`, is no longer here\n2\n`b` are older than `a`\n2\n");
}

#[test]
fn a_stage_is_refused_if_an_output_before_it_has_other_contents() {
    let output = run(r#"mesos submit --name=a --output=x -- 'echo a > x' >&2
        after_a() { mesos submit --after=a --ship=always "$@" 2> ../why || grep -o 'has changed' ../why; }
        touch x; after_a --name=b -- cat x
        echo edit > x; after_a --name=d --output=x -- cat x
        cp a.results/1/x x; for n in 1 2; do after_a --name=c --output=x -- 'echo c >> x; echo $(cat x)'; done
        after_a --name=b -- cat x"#);
    assert_eq!(output, "a\nhas changed\na c\nhas changed\nhas changed\n");
}

#[test]
fn a_stage_is_not_reattached_after_its_input_was_submitted_again() {
    let output = run(r#"a() { mesos submit --name=a --output=x -- 'date > x' >&2; }
        b() { mesos submit --name=b --after=a "$@" -- sleep 600; }
        a; b --detach >&2; a
        b 2>&1 | grep -o 'job 2 still uses an older run of a'"#);
    assert_eq!(output, "job 2 still uses an older run of a\n");
}

#[test]
fn a_stale_stage_is_also_refused_by_its_id_and_without_its_results() {
    let output = run(r#"stage() { mesos submit --name=$1 ${2:+--after=$2} --output=$1 -- "date > $1" 2>&1; }
        stage a >&2; stage b 1 >&2; stage c b >&2; stage a >&2
        stage d 2 | grep -o 'older than `a`'
        rm -r b.results; stage d b | grep -o 'job 2 were removed'
        stage d c | grep -o '`c` depends on, were removed'"#);
    assert_eq!(output, "older than `a`\njob 2 were removed\n`c` depends on, were removed\n");
}

#[test]
fn a_sweep_keeps_its_dependencies_and_checks_them_although_it_has_finished() {
    let output = run(r#"stage() { mesos submit --name=$1 ${2:+--after=$2} --output=$1 -- "date > $1" >&2; }
        sweep() { mesos submit --name=s "$@" -- true >&2 && echo 0 || echo refused; }
        stage a; stage b a; sweep --array=1 --after=b; sweep --array=1-2; sweep --array=1 --after=a
        sweep --array=1 --after=b; stage a; sweep --array=1 --after=b"#);
    assert_eq!(output, "0\nrefused\nrefused\n0\nrefused\n");
}

#[test]
fn stages_can_run_in_a_loop() {
    let output =
        run(r#"stage() { mesos submit --name=$1 ${2:+--after=$2} --output=log -- "echo $1 >> log" >&2; }
        stage a; stage b a; stage c b; stage a c; stage b a; stage c b; echo $(cat log)"#);
    assert_eq!(output, "a b c a b c\n");
}

#[test]
fn a_command_with_other_variables_does_not_follow_the_earlier_job() {
    let output = run("RATE=1 mesos submit -d --hold --name=a -- printenv RATE >&2
        RATE=2 mesos submit --hold --name=a -- printenv RATE 2>&1 | grep -o 'mesos wait 1'");
    assert_eq!(output, "mesos wait 1\n");
}
