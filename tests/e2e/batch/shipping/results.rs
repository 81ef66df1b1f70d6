//! `NAME.results`, and the commands that fetch it.

use mesos_testkit::{Local, SOON, capture, eventually_is, mesos, shared_dir};

use super::{Site, run, run_on};

#[test]
fn a_temporary_cluster_fetches_the_results_before_it_deletes_them() {
    let (local, dir) = (Local::start(&[]), shared_dir());
    let master = format!("127.0.0.1:{}", local.port);
    let run = |words: &[&str]| capture(mesos().args(words).current_dir(&dir).env("MESOS_MASTER", &master));
    let submitted = run(&["submit", "--detach", "--name=a", "--output=model", "--", "echo done | tee model"]);
    assert_eq!(submitted.code, Some(0), "{submitted:?}");
    let state = || run(&["slurm", "sacct", "-nPX", "-oState", "-j1"]).stdout;
    eventually_is(SOON, "the job has ended", "COMPLETED\n".to_owned(), state);
    drop(local);
    for path in ["model", "a.results/1.out"] {
        assert_eq!(std::fs::read_to_string(dir.path().join(path)).expect(path), "done\n");
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_temporary_cluster_fetches_a_job_that_was_retried_after_its_failure_was_fetched() {
    let (local, dir) = (Local::start(&[]), shared_dir());
    let master = format!("127.0.0.1:{}", local.port);
    let run = |words: &[&str]| capture(mesos().args(words).current_dir(&dir).env("MESOS_MASTER", &master));
    let command = r#"echo "$SLURM_RESTART_COUNT" > model; [ -n "$SLURM_RESTART_COUNT" ]"#;
    assert_eq!(run(&["submit", "--name=a", "--output=model", "--", command]).code, Some(1));
    assert_eq!(run(&["retry", "--yes", "a"]).code, Some(0));
    let state = || run(&["slurm", "sacct", "-nPX", "-oState", "-j1"]).stdout;
    eventually_is(SOON, "the retry has ended", "COMPLETED\n".to_owned(), state);
    drop(local);
    assert_eq!(std::fs::read_to_string(dir.path().join("model")).unwrap(), "1\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_job_that_empties_its_directory_keeps_its_output() {
    let output = run("mesos submit --name=a --ship=always -- 'echo one; until [ -s a.results/1.out ]; do sleep 0.01; done; rm -r ./*; echo two'
        cat a.results/1.out");
    assert_eq!(output, "one\ntwo\none\ntwo\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn recreated_results_are_not_taken_for_complete() {
    let output = run("sweep() { mesos submit $1 --ship=always --name=a -- 'echo {}' >&2; }
        sweep --array=1; sweep '-d --array=1-2'; rm -r a.results; mesos wait a >&2
        mesos submit --name=b --after=a -- true 2>&1 | grep -o 'were removed'");
    assert_eq!(output, "were removed\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_refused_submission_changes_nothing_for_the_earlier_job() {
    let output = run(
        r#"job() { mesos submit $1 --name=a --output=o -- 'echo job | tee o; test -n "$SLURM_RESTART_COUNT"' >&2; }
        job || cp -r a.results ../before
        for flag in --cpus=99 --ship=never "$(seq -f --output=%g 200)"; do job "$flag" || diff -r ../before a.results; done
        mesos retry -y a >&2; mesos wait a >&2; cat o"#,
    );
    assert_eq!(output, "job\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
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
#[ignore = "slow: cargo xtask long"]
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
#[ignore = "slow: cargo xtask long"]
fn a_journal_that_a_job_has_returned_as_a_symlink_is_not_followed() {
    let output = run("printf old > notes
        mesos submit --ship=always --name=a -- 'mkdir b.results; ln -s ../../../notes b.results/results.jsonl' >&2
        cd a.results/1; mesos submit --name=b -- true >&2 || cat b.results/results.jsonl");
    assert_eq!(output, "old");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_file_that_is_hidden_from_git_replaces_no_other() {
    let output = run("mesos submit --ship=always --name=a -- \
            'echo 1 > HEAD; echo 2 > HEAD.from-job; mkdir -p d/HEAD.from-job; echo 3 > d/HEAD; echo 4 > d/HEAD.from-job/f' >&2
        cd a.results/1; cat HEAD.from-job HEAD.from-job.from-job d/HEAD.from-job d/HEAD.from-job.from-job/f");
    assert_eq!(output, "1\n2\n3\n4\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn the_results_do_not_have_the_values_of_variables() {
    let output = run("mesos submit --name=a --env=KEY=secret -- true; grep -rhoE 'KEY|secret' a.results");
    assert_eq!(output, "KEY\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_task_that_has_succeeded_is_not_requeued() {
    let output = run("id=$(mesos submit -d --name=a --output=d -- 'echo a >> d')
        until sacct -nXj $id -o State | grep -q COMPLETED; do sleep 0.05; done
        mesos restart a 2>&1 | grep -o 'keeps its result'
        scontrol requeue $id >&2 || echo refused
        mesos wait a >&2; cat d");
    assert_eq!(output, "keeps its result\nrefused\na\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn the_rest_of_a_sweep_is_not_copied_under_the_name_of_the_whole() {
    let output = run("sweep() { mesos submit $2 --name=a --array=$1 --output='o{}' -- 'touch o{}'; }
        sweep 1 >&2; id=$(sweep 1-2 -d)
        until sacct -nXj $id -o State | grep -q COMPLETED; do sleep 0.05; done
        mesos cp a ../other 2>&1 | grep -o 'only the rest'
        mesos cp $id ../other >&2; cd ../other; echo a.results/*/o?");
    assert_eq!(output, "only the rest\na.results/2/o2\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_retry_keeps_the_earlier_output_and_prints_its_own_once() {
    let output = run("chmod 777 .; for ship in always never; do
            mesos submit --name=$ship --ship=$ship --retries=1 -- \
                sh -c \"if printenv SLURM_RESTART_COUNT >&2; then echo second; sleep 0.5; else echo first; false; fi\" > ../printed
            grep -c second ../printed; cat $ship.results/1.out.attempt-1 $ship.results/1.out
        done");
    assert_eq!(output, "1\nfirst\nsecond\n".repeat(2));
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn output_does_not_overwrite_what_a_job_wrote_to_its_output_file() {
    let script = "mkdir -p x.results; echo own > x.results/1.out; echo printed";
    let output =
        run(&format!("mesos submit --name=x --ship=always -- sh -c '{script}' >&2; cat x.results/1.out"));
    assert_eq!(output, "own\nprinted\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn logs_show_the_latest_attempt_before_it_is_fetched() {
    let output =
        run("mesos submit --name=x --ship=always -- sh -c 'echo try${SLURM_RESTART_COUNT:-0}; false' || true
        mesos retry x --yes >&2
        mesos logs -f x");
    assert_eq!(output, "try0\ntry1\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_results_directory_that_the_user_has_filled_is_refused() {
    let output = run("mkdir a.results; echo mine > a.results/1.out
        mesos submit --name=a -- echo job 2>&1 | grep -c 'not from `mesos submit`' || true; cat a.results/1.out");
    assert_eq!(output, "1\nmine\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_resubmission_keeps_the_files_of_the_earlier_job() {
    let output = run("for n in 1 2; do N=$n mesos submit --ship=always --name=a -- 'echo $N > model'; done
        cat a.results/earlier/job-1/1/model a.results/1/model");
    assert_eq!(output, "1\n2\n");
}

#[test]
fn files_can_be_fetched_elsewhere_and_released() {
    let output = run("id=$(mesos submit -d --ship=always -- 'echo 1 > made'); mv ../project ../hidden; mkdir ../other; cd ../other
        mesos wait $id 2>&1 | grep -o 'not fetched'
        mesos cp $id . --release >&2; cat echo.results/1/made");
    assert_eq!(output, "not fetched\n1\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_job_whose_files_were_released_is_not_retried() {
    let output =
        run("for name in a a b; do mesos submit --ship=always --name=$name -- false >&2 || true; done
        mesos retry 1 2>&1 | grep -o 'taken over'
        mesos cp 3 --release >&2; mesos retry 3 2>&1 | grep -o 'no longer has'
        mesos retry 2");
    assert_eq!(output, "taken over\nno longer has\n2: requeued\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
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
#[ignore = "slow: cargo xtask long"]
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
#[ignore = "slow: cargo xtask long"]
fn a_single_job_has_no_placeholders() {
    assert_eq!(run("mesos submit --env='A={}' -- sh -c 'echo $A {} \"{#}\"'"), "{} {} {#}\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn output_is_complete_and_a_refusal_leaves_nothing() {
    let output = run("mesos submit --cpus=99 -- true || ls
        mesos submit --ship=always -- 'seq 500000; sleep 0.5' | wc -l
        id=$(mesos submit -d --ship=always -- 'echo back | tee file'); rm -r echo.results
        mesos wait $id >&2
        cat echo.results/1/file echo.results/1.out");
    assert_eq!(output, "500000\nback\nback\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_job_with_lost_input_fails_and_tasks_with_lost_results_run_again() {
    let site = Site::start();
    std::os::unix::fs::symlink(site.cluster.dir.path().join("master"), site.dir.path().join("cluster"))
        .unwrap();
    let script =
        "held() { mesos submit $1 --name=held --output=input -- 'echo again > input' >&2; }; held '-d --hold'
        sweep() { mesos submit $1 --name=sweep --output='out-{}' --array=1-2 -- 'echo {} > out-{}'; }
        id=$(sweep -d); (cd ..; mv project hidden; mesos wait $id >&2 || test $? = 9; mv hidden project)
        mv $(find ../cluster/ -maxdepth 3 -name shipping) ../lost
        mesos wait $id > report 2>&1 || echo $?; grep -c '^0 succeeded, 2 failed\\|no longer have its files' report
        mesos promote held >&2; mesos wait held 2>&1 | grep -om1 'no longer have the job'; held; sweep >&2
        cat input out-1 out-2";
    assert_eq!(run_on(&site, script), "9\n2\nno longer have the job\nagain\n1\n2\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_command_with_other_variables_does_not_follow_the_earlier_job() {
    let output = run("RATE=1 mesos submit -d --hold --name=a -- printenv RATE >&2
        RATE=2 mesos submit --hold --name=a -- printenv RATE 2>&1 | grep -o 'mesos wait 1'");
    assert_eq!(output, "mesos wait 1\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_job_from_the_same_path_on_another_machine_is_not_taken_for_one_from_here() {
    let site = Site::start();
    let directory = run_on(&site, "mesos submit --name=a -- false >&2 || pwd -P");
    for (id, name) in [(1, "a"), (2, "b")] {
        let submission = serde_json::json!({
            "spec": {"name": name, "origin": "submit", "is_held": true, "shipment": {"id": id}},
            "program": {
                "command": {"argv": ["true"]}, "directory": directory.trim(), "submit_host": "laptop",
                "output": {"directory": format!("{name}.results")},
            },
        });
        let (cluster, body) = (&site.cluster, submission.to_string());
        let (status, reply) =
            cluster.request(cluster.port, "POST", "/jobs/queue/submit", Some(&cluster.member().token), &body);
        assert_eq!(status, 200, "{reply}");
    }
    let output = site.run(&format!(
        "cd project; for verb in wait 'stop --yes'; do {0} $verb a 2>&1 | grep -o 'job [12]' | sort -u; done
        {0} stop --yes b >&2; {0} wait b >&2; ls",
        mesos_testkit::binary().display()
    ));
    assert_eq!(output, "job 1\njob 2\njob 1\njob 2\na.results\n");
}
