//! `mesos submit`, and `mesos ps` on the jobs of the queue.

use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};

use mesos_testkit::{Cluster, Daemon, SOON, capture, eventually};

/// A member's shell, in a directory that the agent shares.
struct Shell {
    cluster: Cluster,
    directory: tempfile::TempDir,
}

impl Shell {
    fn new() -> Shell {
        Shell {
            cluster: Cluster::builder().agent_flags(&["--resources=cpus:2;mem:2048"]).start(),
            directory: mesos_testkit::shared_dir(),
        }
    }

    /// Splits `line` at spaces. The text after ` -- ` is one argument.
    fn command(&self, line: &str) -> Command {
        let mut command = self.cluster.command();
        match line.split_once(" -- ") {
            Some((words, script)) => command.args(words.split(' ')).args(["--", script]),
            None => command.args(line.split(' ')),
        };
        command.env("DATA_SET", "small").env("MESOS_SHIP", "never");
        command.current_dir(&self.directory).stdin(Stdio::null());
        command
    }

    #[track_caller]
    fn expect(&self, line: &str, code: i32, part: &str) {
        let (actual, text) = capture(&mut self.command(line)).into_trimmed();
        assert!(actual == code && text.contains(part), "mesos {line}: exit code {actual}: {text}");
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.directory.path().join(name)).unwrap_or_default()
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.directory.path().join(name), text).expect("a writable directory");
    }
}

#[test]
fn an_array_outlives_its_terminal_and_the_same_command_continues_it() {
    let shell = Shell::new();
    let line = "submit --name=a --array=1-200 -- echo {} >> ran; [ {} != 7 ] || echo seven; \
                [ {} != 200 ] || until [ -e go ]; do sleep 0.02; done";
    let mut first = Daemon::start(&mut shell.command(line));
    eventually(SOON, "some results are recorded", || {
        shell.read("a.results/results.jsonl").lines().count() > 20
    });
    first.signal("-KILL");
    first.wait(SOON);
    shell.write("go", "");
    shell.expect(line, 0, "200 succeeded, 0 failed");
    assert_eq!(shell.read("a.results/7.out"), "seven\n");
    assert_eq!(["ran", "a.results/results.jsonl"].map(|it| shell.read(it).lines().count()), [200, 201]);
    shell.expect(line, 0, "had succeeded before; --start-over runs them again");
    shell.expect("submit --name=a -- other", 6, "choose another --name");

    let flaky = "submit --name=b --after=a --array=1-3 -- [ -e fixed ] || exit $(({} - 1))";
    shell.expect(flaky, 1, "failed: 2 (status 1), 3 (status 2)");
    shell.expect("why b_2", 0, "status 1");
    shell.expect("submit --after=b -- true", 6, "only 1 of 3 array tasks of `b` have succeeded");
    shell.write("fixed", "");
    shell.expect(flaky, 0, "3 succeeded, 0 failed; 2 array tasks");

    let scripted = "submit --name=s --array=1-2 -- sh run.sh {}";
    shell.write("run.sh", "[ $1 = 1 ]");
    shell.expect(scripted, 1, "1 failed");
    shell.write("run.sh", "true");
    shell.expect(scripted, 6, "`run.sh` has changed");
    shell.expect(&scripted.replace("submit", "submit --keep"), 0, "2 succeeded, 0 failed; 1 array task");

    // The success of a part is not the success of the whole.
    shell.expect("submit --name=c --array=1-3 -- [ -e repaired ]", 1, "3 failed");
    shell.write("repaired", "");
    shell.expect("submit --name=c --array=2 -- [ -e repaired ]", 0, "in earlier jobs: 1,3");
    shell.expect("submit --after=c -- true", 6, "the tasks 1,3 of `c` have not succeeded");
}

#[test]
fn submit_says_what_a_job_will_not_get() {
    let shell = Shell::new();
    shell.write("job.sh", "#!/bin/sh\n#SBATCH --array=1-3\n");
    shell.expect("submit -- sh job.sh", 0, "the #SBATCH lines of job.sh are ignored");
    shell.expect("submit --array=1-3%2 -- true", 2, "--array=1-3 --at-once=2");
    shell.expect("submit --detach --hold --name=s --grid=rate=1,2 -- echo {rate}", 0, "2");
    shell.expect("submit --detach --after=s -- true", 0, "3");
    shell.expect("submit --detach --name=half --array=0-1 -- exit {}", 0, "4");
    eventually(SOON, "the array has ended", || {
        let (_, text) = capture(&mut shell.command("show half")).into_trimmed();
        text.contains("1 succeeded") && text.contains("1 failed")
    });
    shell.expect("submit --name=merge --after=half -- true", 6, "only 1 of 2 array tasks");
}

#[test]
fn a_detached_job_is_managed_by_its_id_or_name() {
    let shell = Shell::new();
    shell.expect(
        "submit --detach --hold --time=01:30:00 --name=train -- echo $DATA_SET; [ -e fixed ] || exit 42",
        0,
        "1",
    );
    shell.expect("submit --detach --after=train -- touch wrong", 0, "2");
    shell.expect("submit --detach --after=train -- touch wrong", 6, "choose another --name");
    shell.expect("ps", 0, "waiting for its dependencies");
    shell.expect("why 1", 0, "Job 1 (train) is held");
    shell.expect("why train", 0, "Job 1 (train) is held");
    shell.expect("promote train", 0, "1: released");
    shell.expect("wait 1 2", 42, "job 2 was cancelled");
    shell.expect("why 2", 0, "job 1 did not end as required");
    eventually(SOON, "the worker's task fails with its job", || {
        capture(&mut shell.command("tasks")).into_trimmed().1.contains("the job exited with status 42")
    });
    shell.expect("retry 2", 6, "a job that it depends on has failed");
    shell.expect("logs 1", 0, "small");
    shell.write("fixed", "");
    shell.expect("retry 1", 0, "1: requeued");
    shell.expect("wait train", 0, "job 1 succeeded");
    shell.expect("show 1", 0, "CPU time");
    shell.expect("why train", 0, "Job 1 (train) succeeded");
    shell.expect("stop 1", 6, "it has ended");
    shell.expect("stop 99", 3, "is named `99`");
    shell.expect("submit --after=99 -- true", 3, "does not exist");
}

#[test]
fn a_single_job_acts_like_a_local_command() {
    let shell = Shell::new();
    shell.expect("submit -- echo $DATA_SET; exit 42", 42, "small");
    shell.expect("submit --chdir=/no/such/directory -- true", 1, "/no/such/directory");
    let terminal =
        std::fs::File::create(shell.directory.path().join("terminal")).expect("a writable directory");
    let mut running = Daemon::start(shell.command("submit -- echo live; sleep 1000").stdout(terminal));
    eventually(SOON, "the output appears", || shell.read("terminal") == "live\n");
    running.signal("-INT");
    assert_eq!(running.wait(SOON).signal(), Some(2));
    shell.expect("why job:echo-2", 0, "was cancelled");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn an_interrupted_submit_fetches_the_files_although_its_pipe_is_closed() {
    let shell = Shell::new();
    let terminal = std::fs::File::create(shell.directory.path().join("terminal")).unwrap();
    let (reader, writer) = std::io::pipe().unwrap();
    let line = "submit --name=a --ship=always --output=saved -- trap 'echo saving; sleep 1; echo 1 > saved; exit' TERM; \
                echo live >&2; while :; do sleep 0.1; done";
    let mut running = Daemon::start(shell.command(line).stdout(writer).stderr(terminal));
    drop(reader);
    eventually(SOON, "the output appears", || shell.read("terminal").contains("live\n"));
    running.signal("-INT");
    assert_eq!((running.wait(SOON).signal(), &*shell.read("a.results/1/saved")), (Some(2), "1\n"));
}

#[test]
fn an_interrupted_execute_prints_the_last_output_of_its_task() {
    let shell = Shell::new();
    let terminal = std::fs::File::create(shell.directory.path().join("terminal")).unwrap();
    let line = "execute -- trap 'echo saved; exit' TERM; echo live; while :; do sleep 0.1; done";
    let mut running = Daemon::start(shell.command(line).stdout(terminal));
    eventually(SOON, "the output appears", || shell.read("terminal") == "live\n");
    running.signal("-INT");
    assert_eq!((running.wait(SOON).signal(), &*shell.read("terminal")), (Some(2), "live\nsaved\n"));
}

#[test]
fn the_warning_reaches_a_program_behind_a_shell() {
    let shell = Shell::new();
    shell.write("train.sh", "trap 'echo saved; exit' USR1; while :; do sleep 0.1; done");
    shell.expect("submit --time=60secs --warn-before=57secs -- sh train.sh | cat > log", 1, "timed out");
    assert_eq!(shell.read("log"), "saved\n");
}

#[test]
fn a_sweep_runs_all_combinations_of_lines_and_values() {
    let shell = Shell::new();
    shell.write("inputs", "plain\n\nit's $(odd)\n");
    shell.expect("submit --lines=inputs --grid=n=7,8 --env=N={n} -- echo {#} {} $N", 0, "4 succeeded");
    assert_eq!(shell.read("echo.results/3.out"), "3 it's $(odd) 7\n");
    assert!(shell.read("echo.results/results.jsonl").contains(r#""values":{"line":"plain","n":"8"}"#));
    shell.expect("submit --grid=rate=1,2 -- echo {rte}", 2, "`{rte}` is no placeholder");
    shell.expect("submit --grid=rate=1,2 -- echo", 2, "{rate} must occur");
}
