//! Sweeps from tables, and sweeps that are submitted again.

use super::run;

#[test]
fn a_table_from_a_spreadsheet_runs_a_task_for_each_row_and_comes_back_with_the_outcomes() {
    let output = run(r#"printf '\357\273\277name;text\r\na;"x; $(false)"\r\n;\r\nb;=1+1\r\n' > runs.csv
        mesos submit --name=s --table=runs.csv --output='out-{name}' -- sh -c 'echo {text} > out-{name}; [ {name} = a ]' >&2 || echo $?
        cat out-*; cut -d, -f1-5 s.results/results.csv"#);
    assert_eq!(
        output,
        "1\nx; $(false)\ntask,name,text,outcome,exit\n1,a,x; $(false),succeeded,0\n2,b,'=1+1,failed,1\n"
    );
}

#[test]
fn a_sweep_grows_and_its_tasks_keep_their_numbers() {
    let output = run(
        r#"sweep() { printf '%s\n' $1 > values; mesos submit --ship=always --name=s --lines=values -- 'echo {} in $SLURM_ARRAY_JOB_ID' >&2; }
        sweep 'b c'; sweep 'a c b'; cat s.results/?.out"#,
    );
    assert_eq!(output, "b in 1\nc in 1\na in 2\n");
}

#[test]
fn a_sweep_says_what_has_changed_and_waits_for_a_choice() {
    let output = run(r#"sweep() { mesos submit --ship=always --name=s --array=$1 $2 -- cat code; }
        echo 1 > code; sweep 1 >&2; echo 2 > code
        sweep 1-2 2> ../why || echo $?; grep -o '`code` has changed' ../why
        sweep 1-2 --keep >&2; sweep 1-3 >&2; echo $(cat s.results/?.out)
        sweep 1-2 --start-over >&2; echo $(cat s.results/?.out)"#);
    assert_eq!(output, "6\n`code` has changed\n1 2 2\n2 2\n");
}

#[test]
fn a_sweep_stops_after_its_maximum_of_failures() {
    let output = run(
        r#"mesos submit --name=s --array=1-50 --at-once=1 --max-fails=2 -- false 2>&1 | grep -o '^0 succeeded, 2 failed, 48 cancelled'"#,
    );
    assert_eq!(output, "0 succeeded, 2 failed, 48 cancelled\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_placeholder_in_an_output_claims_only_the_files_of_the_tasks() {
    let output = run(r#"echo secret.txt > .gitignore; touch secret.txt; echo mine > log.txt
        sweep() { printf 'name,rate\n%s\nb,1\n' $1 > runs.csv
            mesos submit --name=s --table=runs.csv --output='{name}.txt' -- 'test ! -e secret.txt && echo {name} {rate} | tee log.txt > {name}.txt' >&2; }
        sweep a,1; sweep a,2; cat a.txt log.txt"#);
    assert_eq!(output, "a 2\nmine\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn no_result_of_an_index_stands_for_a_value() {
    let output = run(r#"seq 2 > values; mesos submit --name=s --array=1-9 -- echo {} >&2
        mesos submit --name=s --keep --lines=values -- echo {} || echo $?"#);
    assert_eq!(output, "6\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn results_without_a_record_of_their_inputs_are_not_continued_unasked() {
    let output = run("sweep() { mesos submit --ship=always --name=s --array=1-2 -- echo $1 >&2 || echo $?; }
        sweep old; rm s.results/job.json; sweep new; sweep old");
    assert_eq!(output, "6\n6\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_row_that_returns_is_refused_if_another_row_has_replaced_its_output() {
    let output = run(r#"for row in a,1 a,2 a,1 b,3 a,1; do
            printf 'name,rate\n%s\n' $row > t.csv
            mesos submit --name=s --table=t.csv --output='{name}.txt' -- 'echo {rate} > {name}.txt' >&2 && cat a.txt || echo $?
        done"#);
    assert_eq!(output, "1\n2\n6\n2\n6\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn an_input_that_matches_an_output_is_still_an_input() {
    let output = run("sweep() { mesos submit --name=s --array=1-$1 --output='*.json' -- cp config.json out-{}.json >&2 && echo 0 || echo $?; }
        echo 1 > config.json; sweep 1; echo mine > out-1.json; sweep 2; echo 2 > config.json; sweep 3");
    assert_eq!(output, "0\n0\n6\n");
}
