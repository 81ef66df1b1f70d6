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
fn files_come_back_without_overwriting_local_edits() {
    let output = run("echo secret > .gitignore; echo old | tee secret edited kept > /dev/null
        gate=$(mesos submit -d --name=gate --ship=always -- sh -c 'echo first > made')
        id=$(mesos submit -d --after=$gate --ship=always -- sh -c 'test ! -e secret && cat made | tee edited kept')
        sleep 0.05; echo mine > edited
        until [ -e ../other/made ]; do mesos jobs fetch $gate --to=../other >&2; done
        mesos jobs wait $id >&2
        cat edited edited.job-* kept sh.results/replaced/$id/kept sh.results/1.out ../other/made made");
    assert_eq!(output, "mine\nfirst\nfirst\nold\nfirst\nfirst\nfirst\n");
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
fn a_retry_keeps_the_earlier_output_and_prints_its_own_once() {
    let output = run("chmod 777 .; for ship in always never; do
            mesos submit --name=$ship --ship=$ship --retries=1 -- \
                sh -c \"if test -e $ship; then echo second; sleep 0.5; else touch $ship; echo first; false; fi\" > ../printed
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
        mesos jobs retry x --yes >&2
        mesos jobs logs -f x");
    assert_eq!(output, "try0\ntry1\n");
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

/// The job's user shares only a directory that it may write to. Moving the directory makes the agent use a copy.
#[test]
fn the_last_attempt_wins_when_only_one_attempt_runs_in_a_copy() {
    let output = run("umask 0; chmod 777 .; echo 1 > b1
        submit() { mesos submit -d --hold --array=1-1 --name=$1 -- 'echo ${SLURM_RESTART_COUNT-0} > '$1'{}; cat '$1'{}; test -n \"$SLURM_RESTART_COUNT\"'; }
        a=$(submit a); b=$(submit b)
        mesos jobs release $a >&2; mesos jobs wait $a >&2 || cat a1
        cd ..; mv project moved
        mesos jobs retry $a >&2; mesos jobs release $b >&2
        mesos jobs wait $a >&2; mesos jobs wait $b >&2 || mv moved project
        mesos jobs retry $b >&2
        timeout 60 sh -c 'until [ -s project/b.results/1.out ]; do sleep 0.05; done'
        cd project; mesos jobs wait $a $b >&2
        cat a1 a.results/1.out b1 b.results/1.out a.results/replaced/*/a1");
    assert_eq!(output, "0\n1\n1\n1\n1\n0\n");
}

#[test]
fn a_pipeline_ends_with_its_last_version_and_never_misses_a_file() {
    let output = run("mesos submit -d --hold --name=a --ship=always -- 'echo a > f' >&2
        mesos submit -d --name=b --after=a -- 'echo b >> f' >&2
        mesos jobs release a >&2
        mesos submit --after=b -- cat f
        mesos jobs wait a b >&2
        cat f*");
    assert_eq!(output, "a\nb\na\nb\n");
}

#[test]
fn a_job_neither_reads_nor_replaces_the_hidden_files_of_the_home_directory() {
    let output = run("mkdir -p p/.ssh; echo mine | tee .profile p/.ssh/id > /dev/null
        HOME=$PWD mesos submit --ship=always --name=a -- 'set -e; mkdir p/.ssh; for f in .profile .zshrc p/.ssh/id p/.x; do echo job >> $f; done'
        test ! -e .zshrc; cat .profile p/.ssh/id .profile.job-* .zshrc.job-* p/.ssh.job-*/id p/.x");
    assert_eq!(output, "mine\nmine\njob\njob\njob\njob\n");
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
fn a_git_directory_with_another_name_is_neither_read_nor_written() {
    let output = run("mkdir -p .bare/hooks; touch .bare/HEAD; echo 'gitdir: ./.bare' > .git
        mesos submit --ship=always --name=a -- 'set -e; mkdir .bare .bare/hooks; echo job > .bare/hooks/pre-commit'
        ls .bare/hooks; cat .bare.job-*/hooks/pre-commit
        ln -s missing .mesosignore; mesos submit --ship=always -- true 2>&1 | grep -c mesosignore || true");
    assert_eq!(output, "job\n1\n");
}

#[test]
fn a_replaced_secret_stays_private_and_its_backup_is_not_shipped() {
    let output =
        run("mkdir -p .git exp; echo /exp/key > .gitignore; echo secret > exp/key; chmod 600 exp/key
        (cd exp; mesos submit --ship=always --name=a -- 'echo job > key; chmod 644 key')
        stat -c %a exp/key; cat exp/a.results/replaced/*/key
        mesos submit --ship=always --name=b -- 'find . -name key | wc -l'");
    assert_eq!(output, "600\nsecret\n0\n");
}

#[test]
fn a_results_directory_that_the_user_has_filled_is_refused() {
    let output = run("mkdir a.results; echo mine > a.results/1.out
        mesos submit --name=a -- echo job 2>&1 | grep -c 'not from `mesos submit`' || true; cat a.results/1.out");
    assert_eq!(output, "1\nmine\n");
}

#[test]
fn every_file_comes_back_under_some_name() {
    let output = run("printf 'log\nlink' > .gitignore; echo mine | tee log file > /dev/null; ln -s .. link
        mesos submit --ship=always --name=a -- 'rm file; for d in .git file link; do mkdir $d; echo $d > $d/x; done; echo 1 > log'
        cat .git.job-*/x file/x link.job-*/x; test ! -e .git -a ! -e ../x
        for n in 2 3; do N=$n mesos submit --ship=always --name=b -- 'echo $N > log'; done
        cat *.results/replaced/*/log log
        mesos submit --name=a -- other 2>&1 | grep -o 'check a.results/replaced'");
    assert_eq!(output, ".git\nfile\nlink\nmine\n1\n2\n3\ncheck a.results/replaced\n");
}

#[test]
fn a_conflict_on_the_longest_name_comes_back_and_backups_are_private() {
    let output = run("long=$(printf %0255d 1); mkdir -m 700 keys; echo old > keys/a
        id=$(mesos submit -d --ship=always --name=a -- \"echo job | tee $long keys/a\")
        sleep 0.05; echo mine > $long
        mesos jobs wait $id >&2
        cat $long 0*.job-*; stat -c %a a.results/replaced");
    assert_eq!(output, "mine\njob\n700\n");
}

#[test]
fn a_job_that_is_submitted_from_a_copy_outlives_that_copy() {
    let output = run(&format!(
        "gate=$(dirname $PWD)/gate
        inner=\"echo begin > out; touch $gate.started; until [ -e $gate ]; do sleep 0.05; done; echo end >> out\"
        mesos submit --ship=always --name=outer --time=2mins -- \"
            {} submit -d --name=inner --time=2mins -- '$inner' || exit
            until [ -e $gate.started ]; do sleep 0.05; done\" >&2
        touch $gate; mesos jobs wait inner >&2; cat out",
        binary().display()
    ));
    assert_eq!(output, "begin\nend\n");
}

#[test]
fn a_dependency_is_never_missed_by_its_successor_or_from_another_directory() {
    let output = run(&format!(
        "echo 0 > checkpoint
        mesos submit --ship=always --name=first -- '{} submit -d --name=next \\
            --after=$SLURM_JOB_ID -- cp checkpoint seen && echo 1 > checkpoint' >&2
        mesos jobs wait next >&2; cat seen
        mkdir sub; id=$(cd sub; mesos submit -d --ship=always -- 'echo new > data')
        mesos submit --after=$id -- cat sub/data > ../refusal 2>&1 || cat ../refusal >&2
        grep -o 'submit both jobs' ../refusal
        mesos jobs wait $id >&2; mesos submit --ship=always --after=$id -- cat sub/data",
        binary().display()
    ));
    assert_eq!(output, "1\nsubmit both jobs\nnew\n");
}

#[test]
fn a_job_gets_the_unfetched_files_of_an_indirect_dependency() {
    let output = run("echo old > x; mesos submit -d --ship=always --name=a -- 'echo new > x' >&2
        mesos submit --chdir=/ --name=b --after=a -- true
        mesos submit --ship=always --name=c --after=b -- 'cat x'");
    assert_eq!(output, "new\n");
}

#[test]
fn following_a_job_fetches_its_dependencies_first() {
    let output = run("for n in 1 2; do
            rm -rf parts; echo 0 > f
            N=$n mesos submit -d --ship=always --name=a -- 'mkdir -p parts; touch parts/$N; echo 1 > f' >&2
            mesos submit --ship=always --name=b --after=a -- 'ls parts; echo 0 > f'
            mesos submit --ship=always --name=c --after=b --array=1 -- cp f g 2>&1 | grep -o 'older than job b' || cat g
        done");
    assert_eq!(output, "1\n0\n2\nolder than job b\n");
}

#[test]
fn a_retried_pipeline_is_fetched_in_order() {
    let output = run("echo 0 > f
        mesos submit -d --hold --ship=always --name=a -- '[ -e ck ] || { touch ck; exit 3; }; sleep 0.3; echo 1 | tee f n' >&2
        mesos submit -d --ship=always --name=b --after=a -- 'echo 0 > f' >&2
        mesos jobs release a >&2; mesos jobs wait b >&2 || echo cancelled
        mesos jobs retry a >&2; mesos jobs retry b >&2; mesos jobs wait b >&2; cat f n");
    assert_eq!(output, "cancelled\n0\n1\n");
}

#[test]
fn ignored_files_of_a_resumed_array_cause_a_warning() {
    let output = run("echo '*.model' > .gitignore; task='[ {} = 1 -o -e ok ] && touch {}.model'
        mesos submit --ship=always --name=a --array=1-2 -- \"$task\" >&2 || touch ok
        mesos submit -d --ship=always --name=a --array=1-2 -- \"$task\" >&2
        mesos submit --ship=always --after=a -- true 2>&1 | grep -o '1.model. from job a is ignored'");
    assert_eq!(output, "1.model\" from job a is ignored\n");
}

#[test]
fn files_can_be_fetched_elsewhere_and_released() {
    let output = run("id=$(mesos submit -d --ship=always -- 'echo 1 > made'); mv ../project ../hidden; mkdir ../other; cd ../other
        mesos jobs wait $id 2>&1 | grep -o 'not fetched'
        mesos jobs fetch $id --to=. --release >&2; cat made");
    assert_eq!(output, "not fetched\n1\n");
}

#[test]
fn a_job_whose_files_were_released_is_not_retried() {
    let output =
        run("for name in a a b; do mesos submit --ship=always --name=$name -- false >&2 || true; done
        mesos jobs retry 1 2>&1 | grep -o 'taken over'
        mesos jobs fetch 3 --release >&2; mesos jobs retry 3 2>&1 | grep -o 'no longer have'
        mesos jobs retry 2");
    assert_eq!(output, "taken over\nno longer have\n2: requeued\n");
}

#[test]
fn fetching_an_earlier_job_does_not_revert_a_file() {
    let output = run("echo 0 > f; mesos submit -d --ship=always --name=a -- 'echo 1 > f' >&2
        mesos submit -d --ship=always --name=b --after=a -- 'echo 0 > f' >&2
        mv ../project ../hidden; mkdir ../other; cd ../other; mesos jobs wait 2 >&2
        mesos jobs fetch 2 --to=. >&2; mesos jobs fetch 1 --to=. >&2; cat f f.job-1-*
        cd ../hidden; mesos jobs wait 2 >&2; mesos jobs fetch 1 >&2 || cat f");
    assert_eq!(output, "0\n1\n0\n");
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
    for part in ["2 files or directories", "`mesos cp TASK:home DIR`", "3 array tasks made changes"] {
        assert!(output.contains(part), "{output}");
    }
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
        mesos jobs wait $id >&2
        cat file echo.results/1.out");
    assert_eq!(output, "500000\nback\nback\n");
}

#[test]
fn lost_input_is_shipped_again_and_lost_results_are_a_failure() {
    let site = Site::start();
    std::os::unix::fs::symlink(site.cluster.dir.path().join("master"), site.dir.path().join("cluster"))
        .unwrap();
    let script = "mesos submit -d --hold --name=held --ship=always -- 'echo again > input' >&2
        sweep() { mesos submit $1 --name=sweep --ship=always --array=1-2 -- 'echo {} > out-{}'; }
        id=$(sweep -d); (cd ..; mv project hidden; mesos jobs wait $id >&2; mv hidden project)
        mv $(find ../cluster/ -maxdepth 3 -name shipping) ../lost
        mesos jobs wait $id > report || grep -c 'no longer have its files' report
        mesos jobs release held >&2; mesos jobs wait held >&2; sweep >&2
        cat input out-1 out-2";
    assert_eq!(run_on(&site, script), "1\nagain\n1\n2\n");
}

#[test]
fn the_search_path_follows_the_copy_and_a_large_directory_needs_sharing() {
    let output = run("mkdir bin; echo echo tool > bin/tool; chmod +x bin/tool; PATH=$PWD/bin:$PATH
        mesos submit -d --hold --name=small -- tool >&2
        mesos submit -d --hold --name=large --ship_max=1KB -- tool >&2
        mv ../project ../moved; mesos jobs release small large >&2
        mesos jobs wait small large 2>&1 | grep -o 'only on agents that share'
        cat small.results/1.out");
    assert_eq!(output, "only on agents that share\ntool\n");
}
