//! Three machines with a master and an agent, and a worker. Each has its own clock and a small disk for each daemon.

use std::fs;
use std::path::Path;

use mesos_testkit::{Cluster, Machine, Role, output_of, script};

use super::client::{Session, get, items, wait_for};

/// The index of the machine without a master.
pub(super) const WORKER: usize = 3;

/// Moves this thread to a new network, boots the machines, and waits for their agents. Only the agent timeout, 10 s, differs
/// from what an operator would configure.
pub(super) fn start(dir: &Path) -> Cluster {
    output_of(&mut script("ls /usr/lib/*/faketime/libfaketimeMT.so.1"));
    let mut own_dir = tempfile::tempdir_in(dir).expect("a directory");
    // The caller keeps the logs of a violation.
    own_dir.disable_cleanup(true);
    let cluster = Cluster::builder()
        .network()
        .masters(WORKER)
        .workers(1)
        .master_flags(&["--agent_ping_timeout=2secs"])
        .agent_flags(&["--resources=cpus:4"])
        // The dynamic loader expands `$LIB`; see ld.so(8).
        .env("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1")
        .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
        .env("FAKETIME_CACHE_DURATION", "1")
        .env("NO_FAKE_STAT", "1")
        .dir(own_dir)
        .start_with(|machine| {
            // A master accepts shipped files only while it has 512 MB free.
            let mounts = "mkdir master agent
                          mount -t tmpfs -o size=640m,nr_inodes=20000 disk master
                          mount -t tmpfs -o size=128m,nr_inodes=20000 disk agent";
            output_of(script(mounts).current_dir(&machine.dir));
            let has_master = machine.hostname.starts_with('m');
            machine.agent_flags.set(&[&format!("--attributes=master:{has_master};rack:r0")]);
            let clock = machine.dir.join("clock").display().to_string();
            machine.env.push(("FAKETIME_TIMESTAMP_FILE".to_owned(), clock));
            set_clock(machine, 0);
        });
    Session::of(&cluster).enter();
    wait_for_agents(&cluster);
    cluster
}

pub(super) fn power_on(cluster: &mut Cluster, n: usize) {
    cluster.machines[n].boot();
    if n != WORKER {
        cluster.start_master(n);
    }
    cluster.start_agent(n);
}

pub(super) fn power_off(cluster: &mut Cluster, n: usize) {
    cluster.machines[n].power_off();
    cluster.masters.get_mut(n).into_iter().chain([&mut cluster.agents[n]]).for_each(|daemon| daemon.kill());
}

/// Empties the disk of a stopped master.
pub(super) fn erase_master(machine: &Machine) {
    output_of(script("find master -mindepth 1 -delete").current_dir(&machine.dir));
}

/// Steps the wall clock of the daemons, within two seconds.
pub(super) fn set_clock(machine: &Machine, offset_secs: i64) {
    let new = machine.dir.join("clock.new");
    fs::write(&new, format!("{offset_secs:+}"))
        .and_then(|()| fs::rename(&new, machine.dir.join("clock")))
        .expect("written");
}

/// Waits until each machine is listed exactly once, as active and under its current name.
pub(super) fn wait_for_agents(cluster: &Cluster) {
    let expected = Vec::from_iter(cluster.machines.iter().map(|it| (Some(&*it.hostname), Some("active"))));
    wait_for("each machine has one active agent", || {
        let agents = get("/views/agents")?;
        let mut seen =
            Vec::from_iter(items(&agents["rows"]).map(|it| (it["host"].as_str(), it["state"].as_str())));
        seen.sort();
        anyhow::ensure!(seen == expected, "{seen:?}");
        Ok(())
    });
}

/// Panics if a daemon has exited by itself, or if one of its actors has panicked.
pub(super) fn check_daemons(cluster: &mut Cluster) {
    for (role, daemons) in [(Role::Master, &mut cluster.masters), (Role::Agent, &mut cluster.agents)] {
        for (daemon, machine) in daemons.iter_mut().zip(&cluster.machines) {
            let log = fs::read_to_string(machine.log(role)).expect("a log file");
            assert_eq!(
                log.lines().find(|line| line.contains("panicked")),
                None,
                "{role:?} of {}",
                machine.hostname
            );
            assert!(
                daemon.is_running(),
                "{role:?} of {} has exited: {:?}",
                machine.hostname,
                log.lines().last()
            );
        }
    }
}
