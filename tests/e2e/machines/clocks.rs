//! A master whose system clock is wrong at its start, and is then corrected.

use std::process::Stdio;

use mesos_testkit::{
    Daemon, SOON, address_list, eventually, free_port, mesos, wait_for_no_problems, wait_for_problem,
};

#[test]
#[ignore = "needs libfaketime: cargo xtask privileged"]
fn a_schedule_continues_after_the_date_is_corrected() {
    let dir = mesos_testkit::shared_dir();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let set_clock = |offset: &str| {
        std::fs::write(path("clock.new"), offset).expect("written");
        std::fs::rename(path("clock.new"), path("clock")).expect("renamed");
    };
    let daemon = |name: &str, port: u16| {
        let mut command = mesos();
        command.args([
            name,
            "--ip=127.0.0.1",
            &format!("--port={port}"),
            &format!("--work_dir={}", path(name)),
        ]);
        command.stderr(Stdio::null());
        command
    };
    let port = free_port();
    let masters = address_list(&[port]);
    set_clock("+365d");
    let _master = Daemon::start(daemon("master", port).args(["--services", "--services_port=0"]).envs([
        // The dynamic loader expands `$LIB`; see ld.so(8).
        ("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1"),
        ("FAKETIME_TIMESTAMP_FILE", path("clock").as_str()),
        ("FAKETIME_NO_CACHE", "1"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
    ]));
    let _agent = Daemon::start(daemon("agent", free_port()).arg(format!("--master={masters}")));
    wait_for_problem(&masters, "is 365 days behind");

    let mut create = mesos();
    create.args(["run", "tick", "--cron=* * * * *", &format!("--master={masters}"), "--"]);
    assert!(create.arg(format!("echo >> {}", path("runs"))).output().expect("it runs").status.success());
    let n_runs = || std::fs::read(path("runs")).map_or(0, |lines| lines.len());
    // Skips a minute at a time, so that the test does not wait for the schedule.
    let await_runs = |mut offset_secs: u64| {
        let before = n_runs();
        eventually(SOON, "the schedule starts runs", || {
            offset_secs += 60;
            set_clock(&format!("+{offset_secs}"));
            n_runs() > before + 2
        });
    };
    await_runs(365 * 86_400);
    await_runs(0);
    set_clock("+0");
    wait_for_no_problems(&masters);
    eventually(SOON, "the leader's age follows the corrected clock", || {
        let status = mesos().args(["status", &format!("--master={masters}")]).output().expect("it runs");
        status.status.success() && !String::from_utf8_lossy(&status.stdout).contains(" for 0 s")
    });
}
