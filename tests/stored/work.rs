//! People continue to work with what a release has stored.

use std::fs;

use mesos_testkit::{Network, SOON, capture, eventually_is, output_of};
use nix::unistd::geteuid;

use crate::fixture::{Fixture, releases};

/// Needs neither root nor user namespaces.
const NO_ISOLATION: &str = "posix/cpu,posix/mem";

#[test]
fn passwords_and_tokens_work_unless_they_were_revoked() {
    for release in releases() {
        let mut fixture = Fixture::unpack(&release);
        fixture.start_master();
        for flags in [
            &["--account=alice", "--password-file=../credentials/alice.password"][..],
            &["--token-file=../credentials/ci.token"],
        ] {
            output_of(&mut fixture.login(flags));
            assert_eq!(fixture.ok(&["secrets", "api-key", "-o", "name"]), "lab/api-key");
        }
        let revoked = capture(&mut fixture.login(&["--token-file=../credentials/leaver.token"]));
        assert_eq!(revoked.code, Some(4), "{revoked:?}");
    }
}

#[test]
fn stacks_and_jobs_continue() {
    for release in releases() {
        let mut fixture = Fixture::unpack(&release);
        fixture.start_master();
        fixture.start_agent(NO_ISOLATION);
        roll_back_on_the_same_volume(&fixture);
        run_a_queued_job_from_its_archive(&fixture);
        resume_a_sweep_from_its_results(&fixture);
        read_a_secret_in_a_task(&fixture);
    }
}

/// Each instance of `/notes` appends the name of its revision to a file in its volume, and prints that file.
fn roll_back_on_the_same_volume(fixture: &Fixture) {
    let log = || capture(&mut fixture.mesos(&["logs", "/notes"])).stdout;
    eventually_is(SOON, "the instance is restarted", "first\nsecond\nsecond\n".to_owned(), log);
    fixture.ok(&["rollback", "/notes", "1", "--yes"]);
    eventually_is(SOON, "the first revision runs", "first\nsecond\nsecond\nfirst\n".to_owned(), log);
}

fn run_a_queued_job_from_its_archive(fixture: &Fixture) {
    fs::remove_dir_all(fixture.path("project/data")).expect("only the archive has the input");
    let id = fixture.job_id("queued");
    fixture.ok(&["promote", &id]);
    fixture.ok(&["wait", &id]);
    assert_eq!(
        fixture.read("project/queued.results/1.out"),
        "shipped text\nempty\ninput\ntask 5 with 0.25\n"
    );
    assert_eq!(fixture.read("project/square-5"), "25\n");
}

fn resume_a_sweep_from_its_results(fixture: &Fixture) {
    let results = || fixture.read("project/sweep.results/results.jsonl");
    let before = results();
    fs::write(fixture.path("project/repaired"), "").expect("written");
    let flags = "--name=sweep --cpus=0.1 --ship=always --array=1-4 --env=RATE=0.5 --output=square-{}";
    let submit =
        |words: &[&str]| capture(fixture.mesos(words).args(flags.split(' ')).args(["--", "./task", "{}"]));
    assert_eq!(submit(&["submit"]).code, Some(6), "the files have changed since");
    let kept = submit(&["submit", "--keep"]);
    assert_eq!(kept.code, Some(0), "{kept:?}");

    let after = results();
    let added = Vec::from_iter(after.strip_prefix(&before).expect("the old results stay").lines());
    assert!(matches!(added[..], [line] if line.starts_with(r#"{"step":3,"exit":0,"#)), "{added:?}");
    for n in 1..=4 {
        assert_eq!(fixture.read(&format!("project/square-{n}")), format!("{}\n", n * n));
        assert_eq!(fixture.read(&format!("project/sweep.results/{n}.out")), format!("task {n} with 0.5\n"));
    }
}

fn read_a_secret_in_a_task(fixture: &Fixture) {
    // The agent runs a team's task only as its own user.
    let user = format!("user={}", geteuid());
    fixture.ok(&["admin", "teams", "allow", "lab", &user, "--yes"]);
    let flags = ["--team=lab", &format!("--{user}"), "--cpus=0.1", "--secret-env=KEY=lab/api-key"];
    let printed = output_of(fixture.mesos(&["submit"]).args(flags).args(["--", "printenv", "KEY"]));
    assert_eq!(printed, "open sesame");
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_service_starts_from_the_stored_image_without_its_source() {
    let dir = tempfile::tempdir().expect("a directory");
    let _own_namespaces = Network::new(dir.path());
    for release in releases() {
        let mut fixture = Fixture::unpack(&release);
        fixture.start_master();
        fixture.start_agent("filesystem/linux,docker/runtime");
        // The file, the working directory and the variable are the image's.
        let printed = fixture.ok(&[
            "run",
            "--one-off",
            "/viewer",
            "--timeout=60secs",
            "--",
            "sh",
            "-c",
            "cat origin; printenv FLAVOR",
        ]);
        assert_eq!(printed, "from the image\nplain");
    }
}
