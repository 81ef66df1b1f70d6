//! Upgrades a busy cluster from the binary `PREVIOUS_MESOS` to this build, one machine at a time, as docs/install.md describes it.

mod load;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use mesos_testkit::{Cluster, Machine, Person, TestImage, binary, output_of, program, shared_dir};
use serde_json::Value;

use self::load::{DB_PORT, Load, WEB_PORT, order};
use crate::{in_tests, until};

#[test]
#[ignore = "needs root and PREVIOUS_MESOS: cargo xtask machines upgrade::"]
fn a_rolling_upgrade_loses_nothing_and_restarts_nothing() {
    let binaries = shared_dir();
    let old = binaries.path().join("old");
    let new = binaries.path().join("new");
    let previous =
        std::env::var_os("PREVIOUS_MESOS").expect("PREVIOUS_MESOS names the binary of the last release");
    fs::copy(previous, &old).expect("PREVIOUS_MESOS is a file");
    fs::copy(binary(), &new).expect("copied");

    let cluster = Cluster::builder().network().masters(3).workers(1).start_with(|machine| {
        machine.program = Some(binaries.path().join(format!("mesos-{}", machine.hostname)));
        install(machine, &old);
    });
    let member = cluster.member();
    start_work(&cluster, &old);
    let tasks = lasting_tasks(&member);
    assert_eq!(tasks.len(), 5, "three web servers, the database and the long job: {tasks:?}");

    let addresses = Vec::from_iter(cluster.machines.iter().map(|machine| machine.ip));
    let mut n_orders = 0;
    for &address in &addresses {
        until("the ports are published", || order(address, WEB_PORT).is_ok());
        n_orders = order(address, DB_PORT).expect("an answer");
    }
    let requests = Load::requests(addresses.clone(), n_orders);
    // People upgrade their workstations at any time.
    let sweeps = [&old, &new].map(|client| {
        let member = member.clone();
        let client = client.clone();
        Load::sweeps(move || member.program(&client))
    });
    let await_progress = || sweeps.iter().chain([&requests]).for_each(Load::await_progress);
    await_progress();

    let admin = cluster.admin();
    output_of(
        admin.program(&old).args(["admin", "masters", "backup"]).arg(binaries.path().join("before.backup")),
    );
    let leader = cluster.leader();
    let standbys = [(leader + 1) % 3, (leader + 2) % 3];
    for n in [standbys[0], standbys[1], leader, 3] {
        if n == leader {
            admin.ok(&["admin", "masters", "transfer", &cluster.machines[standbys[0]].ip.to_string()]);
        }
        upgrade(&cluster, n, &new);
        await_progress();
        assert_eq!(lasting_tasks(&member), tasks, "after the upgrade of {}", cluster.machines[n].hostname);
    }

    let n_requests = requests.stop();
    let n_sweeps: usize = sweeps.map(Load::stop).iter().sum();
    let succeeded = member.ok(&["ps", "--all", "kind:job", "name:sweep", "state:succeeded", "-o", "name"]);
    assert_eq!(succeeded.lines().count(), n_sweeps, "{succeeded}");
    println!("{} requests and {n_sweeps} sweeps, none lost", 2 * n_requests);

    // The new build replaces an instance that the old build has launched, and gives it the same volume.
    member.ok(&["restart", "shop/db", "--yes"]);
    until("the new database serves", || {
        let Ok(n_stored) = order(addresses[0], DB_PORT) else { return false };
        assert_eq!(n_stored, n_orders + n_requests + 1);
        true
    });
    until("the cluster has no problems", || admin.run(&["status"]).code == Some(0));
}

/// Replaces the binary of a machine, as a package manager does.
fn install(machine: &Machine, binary: &Path) {
    let installed = machine.program.as_ref().expect("a path");
    let temporary = installed.with_extension("new");
    fs::hard_link(binary, &temporary).expect("linked");
    fs::rename(temporary, installed).expect("renamed");
}

/// Deploys `compose.yaml`, and starts a job that outlasts the test.
fn start_work(cluster: &Cluster, client: &Path) {
    let images = cluster.dir.path().join("images");
    fs::create_dir(&images).expect("a directory");
    TestImage::with(&["/bin/sh", "/usr/bin/perl"]).save(&images.join("perl:1.tar"));
    let mesos = || cluster.member().program(client);
    output_of(mesos().args(["deploy", "--yes"]).arg(in_tests("privileged/machines/upgrade/compose.yaml")));

    let dir = tempfile::tempdir().expect("a directory");
    let submit = ["submit", "--name=long", "--detach", "--cpus=0.1", "--", "sleep", "10000"];
    output_of(mesos().args(submit).current_dir(&dir));
    output_of(mesos().args(["ps", "kind:job", "name:long", "--until=state:running"]));
}

/// Returns the IDs of the tasks that run the stack and the long job. A restart would change an ID.
fn lasting_tasks(member: &Person) -> Vec<String> {
    let running = member.ok(&["tasks", "state:running", "-o", "name"]);
    let mut ids = Vec::from_iter(running.lines().map(str::to_owned));
    ids.retain(|id| id.contains("_shop_") || id.starts_with("batch.1."));
    ids.sort();
    ids
}

/// Upgrades machine `n`, and waits until its daemons are back.
fn upgrade(cluster: &Cluster, n: usize, new: &Path) {
    let machine = &cluster.machines[n];
    install(machine, new);
    let installed = machine.program.as_ref().expect("a path");
    for verb in ["stop", "start"] {
        machine.enter(|| {
            output_of(program(installed).args(["admin", "nodes", verb, "--dir"]).arg(&machine.dir))
        });
    }
    for daemon in cluster.masters.get(n).into_iter().chain([&cluster.agents[n]]) {
        let running = fs::metadata(format!("/proc/{}/exe", daemon.pid())).expect("the daemon runs");
        assert_eq!(running.ino(), fs::metadata(new).expect("a file").ino(), "it runs the new binary");
    }

    until("no master is behind", || {
        let listed = cluster.admin().run(&["admin", "masters", "--json"]).stdout;
        let masters: Vec<Value> = serde_json::from_str(&listed).unwrap_or_default();
        masters.len() == 3 && masters.iter().all(|master| master["behind"] == 0)
    });
    cluster.wait_for_agents(cluster.machines.len());
}
