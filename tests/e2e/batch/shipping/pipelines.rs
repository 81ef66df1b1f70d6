//! What a job gets of the jobs of its `--after`.

use mesos_testkit::binary;

use super::run;

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_stage_gets_all_of_an_output_that_may_not_come_into_place() {
    let output = run(r#"for part in .git .aws; do
            mesos submit --name=a$part --output=out -- "mkdir -p out/$part; touch out/$part/config out/data" >&2 || echo $?
            mesos submit --name=b --after=a$part -- ls out/$part
        done; test ! -e out"#);
    assert_eq!(output, "9\nconfig\n9\nconfig\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_stage_continues_with_its_save_and_runs_again_from_its_input() {
    let output = run(r#"mesos submit --name=a --output=ckpt -- 'echo a > ckpt' >&2
        for n in 1 2 3; do
            mesos submit --name=b --after=a --output=ckpt -- 'echo b >> ckpt; [ $(wc -l < ckpt) = 3 ]' >&2 || echo $?
        done; echo $(cat ckpt)"#);
    assert_eq!(output, "1\n1\na b b\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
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
#[ignore = "slow: cargo xtask long"]
fn a_later_job_gets_the_table_and_only_the_declared_outputs_of_a_sweep_that_is_not_fetched() {
    let output = run(r#"for rule in '' a.results; do
            rm -rf *.results *.csv; echo $rule > .mesosignore
            mesos submit -d --hold --name=a --grid=n=x,y --output='{n}.csv' -- 'touch {n}.csv scratch.csv' >&2
            mesos submit -d --name=b --after=a -- 'echo *.csv; cut -d, -f1-3 a.results/results.csv || ls -d *.results' >&2
            mesos promote a >&2; mesos wait b >&2; cat b.results/1.out
        done"#);
    assert_eq!(output, "x.csv y.csv\ntask,n,outcome\n1,x,succeeded\n2,y,succeeded\nx.csv y.csv\nb.results\n");
}

/// Task 1 is fetched before the later job is submitted, and task 2 is not.
#[test]
#[ignore = "slow: cargo xtask long"]
fn a_job_gets_all_current_results_of_its_dependency_or_none() {
    let output = run(
        r#"for rule in '.gitignore *.results' '.gitignore loss' '.mesosignore loss' '.mesosignore a.results'; do
            rm -rf .*ignore *.results ../ok; echo "${rule#* }" > ${rule% *}
            sweep() { mesos submit $1 --ship=always --name=a --array=1-2 -- "touch loss; [ {} = 1 -o -e $PWD/../ok ]" >&2; }
            list() { mesos submit $1 --name=b --after=a -- 'echo $(find . -name loss | sort)'; }
            sweep || touch ../ok; sweep '-d --hold'; list -d >&2
            mesos promote a >&2; mesos wait b >&2; cat b.results/1.out; list
        done; echo a.results/*/loss
        echo 'a.results/*' > .mesosignore; list 2>&1 | grep -o 'all or none'"#,
    );
    let all = "./a.results/1/loss ./a.results/2/loss\n";
    assert_eq!(output, all.repeat(6) + "\n\na.results/1/loss a.results/2/loss\nall or none\n");
}

#[test]
fn a_stage_that_is_named_by_its_id_passes_on_the_ignored_outputs_before_it() {
    let output = run("echo data > .gitignore; mesos submit --name=a --output=data -- 'echo 1 > data' >&2
        mesos submit --name=b --after=a -- true >&2; mesos submit --after=2 -- cat data");
    assert_eq!(output, "1\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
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
#[ignore = "slow: cargo xtask long"]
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
#[ignore = "slow: cargo xtask long"]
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
#[ignore = "slow: cargo xtask long"]
fn a_dependency_with_outputs_in_an_unrelated_directory_is_refused() {
    let output = run("mkdir a b; id=$(cd a; mesos submit -d --output=data -- 'echo new > data')
        cd b; for flag in --ship=auto --chdir=/; do mesos submit $flag --after=$id -- true 2>&1 | grep -o 'submit both jobs'; done
        cd ../a; mesos submit --chdir=/ --after=$id -- true 2>&1 | grep -o 'runs in a copy'");
    assert_eq!(output, "submit both jobs\nsubmit both jobs\nruns in a copy\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_task_without_its_own_output_fails_and_no_dependent_starts() {
    let output = run("echo stale > o2; mesos submit -d --hold --name=a --array=1-3 --at-once=1 --output='o{}' -- '[ {} = 2 ] || touch o{}' >&2
        mesos submit -d --name=b --after=a -- 'echo started' >&2; mesos promote a >&2
        mesos wait a > ../summary 2>&1 || grep -o '2 succeeded, 1 failed' ../summary
        mesos why a 2>&1 | grep -om1 'has not written its output `o2`'
        mesos wait b 2>&1 | grep -o cancelled");
    assert_eq!(output, "2 succeeded, 1 failed\nhas not written its output `o2`\ncancelled\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_job_gets_the_unfetched_files_of_an_indirect_dependency() {
    let output = run("echo old > x; mesos submit -d --output=x --name=a -- 'echo new > x' >&2
        mesos submit -d --name=b --after=a -- true >&2
        mesos submit --ship=always --name=c --after=b -- 'cat x'");
    assert_eq!(output, "new\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn following_a_job_fetches_its_dependencies_first() {
    let output = run("for n in 1 2; do
            rm -rf parts; echo 0 > f
            N=$n mesos submit -d --output=parts --output=f --name=a -- 'mkdir -p parts; touch parts/$N; echo 1 > f' >&2
            mesos submit --output=f --name=b --after=a -- 'ls parts; echo 0 > f'
            mesos submit --output=g --name=c --after=b --array=1 -- cp f g 2>&1 | grep -o '`b`, which comes before it, has another run' || cat g
        done");
    assert_eq!(output, "1\n0\n2\n`b`, which comes before it, has another run\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_sweep_asks_before_it_mixes_two_runs_of_its_dependency() {
    let output = run("prep() { N=$1 mesos submit --name=prep --output=data -- 'echo $N > data' >&2; }
        fit() { mesos submit $1 --name=fit --after=prep --array=1-2 --output='f{}' -- cp data 'f{}' >&2; }
        prep 1; fit; fit; cat f2
        prep 2; fit || echo $?; fit -d || echo $?
        fit --keep; fit; cat f2; fit --start-over; cat f2");
    assert_eq!(output, "1\n6\n6\n1\n2\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn an_edit_beside_the_files_of_a_dependency_is_a_change_and_their_arrival_is_not() {
    let output = run(
        r#"mesos submit -d --hold --name=prep --output=data -- 'mkdir data; touch data/1 log' >&2
        fit() { mesos submit --name=fit --after=prep --array=1-$1 $2 -- true 2>&1 | grep -o '`[^`]*` has changed' || echo runs; }
        fit 1 -d; mesos promote prep >&2; mesos wait fit >&2; fit 2
        echo overwritten > data/1; touch data/extra; fit 3; fit 3 --keep
        echo edited > prep.results/1/log; fit 4"#,
    );
    assert_eq!(output, "runs\nruns\n`data/extra` has changed\nruns\n`prep.results/1/log` has changed\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_retried_pipeline_is_fetched_in_order() {
    let output = run("echo 0 > f
        mesos submit -d --hold --output=ck --output=f --output=n --name=a -- '[ -e ck ] || { touch ck; exit 3; }; sleep 0.3; echo 1 | tee f n' >&2
        mesos submit -d --output=f --name=b --after=a -- 'echo 0 > f' >&2
        mesos promote a >&2; mesos wait b >&2 || echo cancelled
        mesos retry a >&2; mesos retry b >&2; mesos wait b >&2; cat f n");
    assert_eq!(output, "cancelled\n0\n1\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_dependent_job_gets_the_ignored_outputs_of_a_resumed_array() {
    let output = run(r#"echo '*.model' > .gitignore; task='[ {} = 1 -o -e ok ] && touch {}.model'
        mesos submit --output='{}.model' --name=a --array=1-2 -- "$task" >&2 || touch ok
        mesos submit -d --keep --output='{}.model' --name=a --array=1-2 -- "$task" >&2
        for n in 1 2; do mesos submit --ship=always --after=a -- 'echo *.model'; done"#);
    assert_eq!(output, "1.model 2.model\n1.model 2.model\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_job_does_not_start_with_one_of_two_versions_of_an_output() {
    let output = run(
        r#"for name in x y; do mesos submit -d --hold --name=$name --output=f -- "echo $name > f" >&2; done
        id=$(mesos submit -d --after=x,y -- cat f); mesos promote x y >&2
        until mesos show $id | grep -q 'jobs 1 and 2 have written different versions'; do sleep 0.05; done
        mesos wait x >&2; mesos wait y >&2; cat f y.results/earlier/job-2/before/f"#,
    );
    assert_eq!(output, "y\nx\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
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
#[ignore = "slow: cargo xtask long"]
fn a_job_does_not_start_with_one_of_two_versions_if_the_other_was_fetched() {
    let output = run(r#"mesos submit -d --hold --name=y --output=f -- 'echo y > f' >&2
        mesos submit --name=x --output=f -- 'echo x > f'
        id=$(mesos submit -d --after=x,y -- cat f); mesos promote y >&2
        until mesos show $id | grep -q 'jobs . and . have written different versions'; do sleep 0.05; done
        mesos submit -d --hold --name=successor --after=x --output=f -- 'echo successor > f' >&2
        mesos submit -d --name=last --after=successor -- cat f >&2; mesos promote successor >&2
        mesos wait last >&2; mesos logs last"#);
    assert_eq!(output, "successor\n");
}

#[test]
fn a_stage_gets_the_outputs_before_it_whatever_has_become_of_their_copies_here() {
    let output = run(r#"echo data > .gitignore
        mesos submit --name=a --output=data -- 'mkdir -p data; echo 1 > data/x; echo 2 > data/y' >&2
        mesos submit --name=b --after=a --output=sum -- 'cat data/* > sum' >&2
        rm data/y; echo edit | tee data/x > sum
        mesos submit --name=c --after=b -- 'echo $(cat data/* sum)'; cat data/* sum"#);
    assert_eq!(output, "1 2 1 2\nedit\nedit\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_stage_is_not_reattached_after_its_input_was_submitted_again() {
    let output = run(r#"a() { mesos submit --name=a --output=x -- 'date > x' >&2; }
        b() { mesos submit --name=b --after=a "$@" -- sleep 600; }
        a; b --detach >&2; a
        b 2>&1 | grep -o 'job 2 still uses.*another run'"#);
    assert_eq!(output, "job 2 still uses `b.results`, and `a`, which comes before it, has another run\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_stage_is_refused_without_the_results_before_it() {
    let output = run(r#"stage() { mesos submit --name=$1 ${2:+--after=$2} --output=$1 -- "date > $1" 2>&1; }
        stage a >&2; stage b 1 >&2; stage c b >&2
        rm -r b.results; stage d b | grep -o 'job 2 were removed'
        stage d c | grep -o '`b`, which comes before this job, were removed'"#);
    assert_eq!(output, "job 2 were removed\n`b`, which comes before this job, were removed\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_sweep_keeps_its_dependencies_and_checks_them_although_it_has_finished() {
    let output = run(r#"stage() { mesos submit --name=$1 ${2:+--after=$2} --output=$1 -- "date > $1" >&2; }
        sweep() { mesos submit --name=s "$@" -- true >&2 && echo 0 || echo refused; }
        stage a; stage b a; sweep --array=1 --after=b; sweep --array=1-2; sweep --array=1 --after=a
        sweep --array=1 --after=b; stage a; sweep --array=1 --after=b"#);
    assert_eq!(output, "0\nrefused\nrefused\n0\nrefused\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn stages_can_run_in_a_loop() {
    let output =
        run(r#"stage() { mesos submit --name=$1 ${2:+--after=$2} --output=log -- "echo $1 >> log" >&2; }
        stage a; stage b a; stage c b; stage a c; stage b a; stage c b; echo $(cat log)"#);
    assert_eq!(output, "a b c a b c\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_stage_does_not_get_an_old_result_beside_its_new_input_unasked() {
    let output = run("prep() { N=$1 mesos submit --name=prep --output=data -- 'echo $N > data' >&2; }
        train() { mesos submit --name=train --after=prep --output=model -- cp data model >&2; }
        look() { mesos submit $1 --name=look --after=train -- 'echo $(cat data model)' || echo $?; }
        prep 1; train; prep 2; look; look --keep; train; look");
    assert_eq!(output, "6\n2 1\n2 2\n");
}
