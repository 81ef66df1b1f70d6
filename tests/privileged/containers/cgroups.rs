//! Limits and counters of control groups in version 1. `tests/vm` has version 2.

use std::fs;
use std::process::Command;

use super::framework::task;
use super::support::{Daemon, SOON, eventually, get_json};
use super::{Framework, cluster, groups, has, remove_roots, until_end};

/// A file of the only container's groups.
fn read(test: &str, file: &str) -> String {
    let text = groups(test).iter().find_map(|group| fs::read_to_string(format!("{group}/{file}")).ok());
    text.unwrap_or_default().trim().to_owned()
}

#[test]
fn a_task_does_not_exceed_its_pids_and_nothing_in_its_group_outlives_it() {
    let test = "a_task_does_not_exceed_its_pids_and_nothing_in_its_group_outlives_it";
    if !has(test, "/sys/fs/cgroup/freezer") {
        return;
    }
    let Some((cluster, _)) = cluster(test, &["--isolation=cgroups/pids", "--cgroups_pids_max=40"]) else {
        return;
    };
    let framework = Framework::start(cluster.port);
    let forks = r#"exec perl -e '$| = 1; for (1..100) { $pid = fork; last if !defined $pid; sleep 1000 if !$pid; $n++ }
        print "$n\nend\n"; sleep 1000'"#;
    framework.launch("forks", forks);
    let seen = until_end(&cluster, "forks");
    assert!((20..40).contains(&seen.trim_end_matches("\nend\n").parse::<u32>().expect("a number")), "{seen}");
    // It is no descendant of the container, so only its group tells that it belongs to it.
    let mut stranger = Daemon::start(Command::new("sleep").arg("1000"));
    for group in groups(test) {
        fs::write(format!("{group}/cgroup.procs"), stranger.pid().to_string()).expect("moved");
    }
    framework.kill("forks");
    framework.until("forks", "TASK_KILLED");
    assert!(!stranger.wait(SOON).success());
    framework.launch(
        "starves",
        "exec perl -e 'while (defined($pid = fork)) { sleep 1000 if !$pid } kill 9, getppid'",
    );
    let failed = framework.until("starves", "TASK_FAILED");
    assert!(failed.message().contains("its limit of 40 processes"), "{failed:?}");
    eventually(SOON, "no control group is left", || groups(test).is_empty());
    remove_roots(test);
}

#[test]
fn a_running_container_is_resized_and_measured() {
    let test = "a_running_container_is_resized_and_measured";
    if !has(test, "/sys/fs/cgroup/freezer") {
        return;
    }
    let Some((cluster, port)) = cluster(test, &["--isolation=cgroups/all", "--cgroups_enable_cfs"]) else {
        return;
    };
    let framework = Framework::start(cluster.port);
    let launch = |id: &str| {
        let mut member = task(id, "sleep 1000");
        // The executor is named after it.
        member.name = "both".into();
        framework.launch_group(vec![member]);
        framework.until(id, "TASK_RUNNING");
    };
    let files = ["cpu.cfs_quota_us", "cpu.shares", "memory.limit_in_bytes"];
    let limits = || files.map(|file| read(test, file).parse::<i64>().expect("a number"));
    launch("first");
    assert_eq!(limits(), [20_000, 204, 64 << 20]);
    launch("second");
    assert_eq!(limits(), [30_000, 307, 96 << 20]);
    framework.kill("second");
    // The memory may still be in use.
    eventually(SOON, "it is smaller", || limits() == [20_000, 204, 96 << 20]);

    assert_eq!(read(test, "pids.max"), "8192");
    let usage = &get_json(port, "/containers")[0]["statistics"];
    for name in ["mem_total_memsw_bytes", "mem_kmem_usage_bytes", "processes", "cpus_nr_periods"] {
        assert!(usage[name].as_u64() > Some(0), "{name}: {usage}");
    }
    assert!(usage["blkio_statistics"].is_object() && usage["cpus_user_time_secs"].is_number(), "{usage}");
    drop(framework);
    eventually(SOON, "no control group is left", || groups(test).is_empty());
    remove_roots(test);
}
