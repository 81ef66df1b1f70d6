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
        test ! -e .zshrc; cat .profile p/.ssh/id a.results/1/.profile a.results/1/p/.ssh/id p/.x");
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
        mesos submit --output='.b*' --output=sub --name=a -- 'set -e; mkdir .bare .bare/hooks sub sub/.git; touch .bare/hooks/pre-commit' || echo $?
        ls -A .bare/hooks sub
        for path in .bare/hooks sub/.git . ..; do mesos submit --output=$path -- true || echo $?; done
        ln -s missing .mesosignore; mesos submit --ship=always -- true 2>&1 | grep -c mesosignore || true");
    assert_eq!(output, "9\n.bare/hooks:\n\nsub:\n2\n2\n2\n2\n1\n");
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
fn a_task_does_not_find_what_another_has_left_beside_its_copy() {
    let output = run("for path in '~/ckpt' ../ckpt; do
            HOME=/no/such/home mesos submit --ship=always --array=1-3 --at-once=1 -- \"mkdir $path\" 2> /dev/null
        done");
    assert_eq!(output.matches("3 succeeded, 0 failed").count(), 2, "{output}");
}
