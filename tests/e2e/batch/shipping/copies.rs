//! What a job finds in its copy, and around it.

use super::{Site, run, run_on};

#[test]
#[ignore = "slow: cargo xtask long"]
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
#[ignore = "slow: cargo xtask long"]
fn a_job_neither_reads_nor_replaces_credentials_or_the_hidden_files_of_the_home_directory() {
    let output = run("mkdir -p p/.ssh; echo mine | tee .profile p/.ssh/id > /dev/null
        HOME=$PWD mesos submit --output='*' --name=a -- 'set -e; mkdir p/.ssh; for f in .profile .zshrc p/.ssh/id p/.x; do echo job >> $f; done' || echo $?
        test ! -e .zshrc; cat .profile p/.ssh/id a.results/1/.profile a.results/1/p/.ssh/id a.results/1/p/.x; test ! -e p/.x");
    assert_eq!(output, "9\nmine\nmine\njob\njob\njob\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn secrets_stay_behind_in_a_worktree_behind_symlinks_and_despite_nested_rules() {
    let output = run("mkdir -p main/.git/info main/.git/worktrees/w w/d w/ssh w/aws .aws/sso; export HOME=$PWD
        echo ../.. > main/.git/worktrees/w/commondir; echo .env > main/.git/info/exclude
        ln -s w/ssh .ssh; ln -s ../../w/aws/key .aws/sso/key; cd w; echo 'gitdir: ../main/.git/worktrees/w' > .git
        echo '*.pem' > .mesosignore; echo '!a.pem' > d/.gitignore; touch .env d/a.pem d/a.py ssh/id aws/key
        mesos submit --ship=always --name=a -- 'find . -type f -not -name \"*ignore\" -not -path \"*.results/*\"'");
    assert_eq!(output, "./d/a.py\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_git_directory_is_neither_read_nor_written() {
    let output = run("mkdir -p .bare/hooks; touch .bare/HEAD; echo 'gitdir: ./.bare' > .git
        mesos submit --output='.b*' --output=sub --name=a -- 'set -e; mkdir .bare .bare/hooks sub sub/.git; touch .bare/hooks/pre-commit sub/.git/config' || echo $?
        ls -A .bare/hooks; test ! -e sub
        for path in .bare/hooks sub/.git . ..; do mesos submit --output=$path -- true || echo $?; done
        ln -s missing .mesosignore; mesos submit --ship=always -- true 2>&1 | grep -c mesosignore || true");
    assert_eq!(output, "9\n2\n2\n2\n2\n1\n");
}

#[test]
fn the_limit_of_the_team_bounds_the_input_and_larger_results_come_from_the_node() {
    let site = Site::start();
    site.cluster.admin().ok(&["admin", "queue", "file-limit", mesos_testkit::TEAM, "200KB"]);
    let script = "echo log > .gitignore; touch log
        mesos submit --ship=always --dry-run -- true || echo $?; ls
        head -c 300K /dev/urandom > big
        mesos submit --ship=always -- true 2>&1 | grep -o 'limit of 200 KiB at .big'
        rm big; mesos submit --ship=always --name=a -- 'head -c 300K /dev/urandom > big; touch small'; ls -A a.results/1";
    assert_eq!(
        run_on(&site, script),
        "       4 B  .gitignore\n8\nlog\nlimit of 200 KiB at `big\nbig\nsmall\n"
    );
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn all_nodes_of_a_shipped_job_have_a_home_and_a_private_tmpdir() {
    let output = run(r#"unset TMPDIR; HOME=/no/such/home mesos submit --ship=always --nodes=2 --name=a -- \
            'srun stat -c %a $TMPDIR && srun mkdir -p ~/.cache ~/out' 2> ../warnings
        grep -o 'home/out. was written outside' ../warnings"#);
    assert_eq!(output, "700\n700\nhome/out\" was written outside\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn the_warning_about_home_counts_files_and_tasks() {
    let output = run("HOME=/no/such/home mesos submit --ship=always --array=1-3 -- 'touch ~/a{} ~/b{}' 2>&1");
    for part in ["2 files or directories", "`mesos cp JOB:home DIR`", "3 array tasks had such warnings"] {
        assert!(output.contains(part), "{output}");
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_write_beside_the_copy_fails_and_no_task_finds_what_another_has_left_at_home() {
    let output = run(r#"for path in '~/ckpt' ../ckpt; do
            HOME=/no/such/home mesos submit --ship=always --array=1-3 --at-once=1 -- "mkdir $path" 2>&1 | grep -o '^. succeeded, . failed'
        done"#);
    assert_eq!(output, "3 succeeded, 0 failed\n0 succeeded, 3 failed\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn what_git_tracks_is_shipped_and_each_other_omission_is_named() {
    let output = run(
        r#"mkdir -p data/raw ../corpus; touch data/tracked data/raw/a ../corpus/text; ln -s ../corpus link
        echo data > .gitignore; git init -q; git add -f data/tracked
        list() { mesos submit --ship=always --name=a -- 'echo $(find data link* -type f | sort)' 2> ../notes; sed -n 's/^left out (.*): //p' ../notes; }
        list; printf '!/data/raw\n!/data/raw/**\n!/link\n' > .mesosignore; list"#,
    );
    assert_eq!(output, "data/tracked\ndata/raw/\nlink\ndata/raw/a data/tracked link/text\n");
}

#[test]
fn the_results_of_other_jobs_are_no_part_of_a_copy() {
    let output = run(r#"mesos submit --ship=always --name=a -- touch made
        for after in '' --after=a; do mesos submit --ship=always --name=b $after -- 'echo *.results'; done"#);
    assert_eq!(output, "b.results\na.results b.results\n");
}

#[test]
fn all_ranks_of_a_step_see_what_the_first_node_has_built() {
    let output = run(r#"echo old > program; touch gone
        mesos submit --ship=always --nodes=2 --name=a -- 'echo new > program; rm gone; srun sh -c "echo \$(cat program; ls gone)"'
        test ! -e a.results/1.node-1/program"#);
    assert_eq!(output, "new\nnew\n");
}

#[test]
fn exec_opens_in_the_copy_with_the_variables_of_the_job() {
    let output =
        run(r#"echo here > file; RATE=1 mesos submit -d --ship=always --name=a -- 'echo up; sleep 600' >&2
        until mesos logs a | grep -q up; do sleep 0.05; done
        mesos exec a -- sh -c 'echo $(cat file) $RATE $SLURM_JOB_ID'"#);
    assert_eq!(output, "here 1 1\n");
}

#[test]
fn a_job_with_a_terminal_ends_with_its_session_and_returns_its_files() {
    let output = run(r#"echo here > file
        echo 'cat file; echo typed > made; exit 3' | mesos submit --tty --ship=always || echo $?; cat shell.results/1/made"#);
    assert_eq!(output, "here\n3\ntyped\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_job_with_a_terminal_ends_if_its_client_is_killed() {
    let output = run(r#"mesos submit --tty --name=a -- 'echo up $$; sleep 600' > ../printed &
        until grep -qs up ../printed; do sleep 0.05; done; pkill -KILL -P $!
        mesos wait a >&2 || echo $?"#);
    assert_eq!(output, "129\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn the_users_own_ignore_file_counts_as_in_git() {
    let output = run("export HOME=$PWD/..; git init -q; touch .env code
        echo .env > ../ignored; git config --global core.excludesFile $HOME/ignored
        mesos submit --ship=always --name=a -- ls -A");
    assert_eq!(output, "a.results\ncode\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn exec_returns_the_output_of_a_command_that_leaves_its_stdin_unread() {
    let output = run("mesos submit -d --ship=always --name=a -- sleep 600 >&2; seq 1000000 > ../numbers
        until mesos exec a -- true 2>/dev/null; do sleep 0.1; done
        for n in 1 2 3 4 5; do mesos exec a -- sh -c 'head -n 1; exit 3' < ../numbers || echo $?; done
        mesos exec '' -- true 2>&1 | grep -o 'name is empty'");
    assert_eq!(output, "1\n3\n".repeat(5) + "name is empty\n");
}
