//! The example `counter`, deployed for a team.

use std::fs;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use mesos_client::HttpClient;
use mesos_testkit::{Cluster, SOON, output_of};

use crate::until;

const PORT: u16 = 8000;
/// One in each shard.
const NAMES: [&str; 3] = ["a", "b", "c"];

/// Returns the new count, if the increment was acknowledged.
fn increment(machine: Ipv4Addr, name: &str) -> Option<u64> {
    let mut connection =
        HttpClient::new().connect(&SocketAddr::from((machine, PORT)).into(), SOON / 4).ok()?;
    let response = connection.request("POST", &format!("/counters/{name}"), &[], b"").ok()?;
    response.into_text().ok()?.body.trim().parse().ok()
}

/// Increments one counter until `is_done`, and panics if an acknowledged increment is lost.
fn keep_incrementing(machine: Ipv4Addr, name: &str, acknowledged: &AtomicU64, is_done: &AtomicBool) {
    let mut n_attempts = 0;
    while !is_done.load(Ordering::SeqCst) {
        n_attempts += 1;
        if let Some(count) = increment(machine, name) {
            let before = acknowledged.swap(count, Ordering::SeqCst);
            assert!(
                before < count && count <= n_attempts,
                "{name}: {count} after {before}, in attempt {n_attempts}"
            );
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Ends the clients also if the test panics.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn the_counter_outlives_its_deploying_machine_and_loses_no_increment_in_an_upgrade() {
    let flags = ["--resources=cpus:4;mem:2048;disk:4096;ports:[31000-31100]"];
    let mut cluster = Cluster::builder().network().masters(3).agent_flags(&flags).start();
    let member = cluster.member();
    let program = cluster.dir.path().join("counter");
    let example = Path::new(env!("CARGO_BIN_EXE_mesos")).with_file_name("examples/counter");
    fs::copy(example, &program).expect("`cargo test --workspace` has built the example");
    let deploy = || output_of(member.command().args(["deploy", "--yes"]).arg(&program));
    cluster.machines[2].enter(deploy);

    let entrance = cluster.machines[0].ip;
    let counts = NAMES.map(|_| AtomicU64::new(0));
    let is_done = AtomicBool::new(false);
    let await_progress = || {
        for count in &counts {
            let before = count.load(Ordering::SeqCst);
            until("a counter grows", || count.load(Ordering::SeqCst) > before + 3);
        }
    };
    std::thread::scope(|scope| {
        let _end = SetOnDrop(&is_done);
        for (name, count) in NAMES.iter().zip(&counts) {
            scope.spawn(|| keep_incrementing(entrance, name, count, &is_done));
        }
        await_progress();
        cluster.machines[2].power_off();
        await_progress();

        let mut file = fs::OpenOptions::new().append(true).open(&program).expect("the program");
        file.write_all(b"version 2").expect("written");
        drop(file);
        deploy();
        await_progress();
        member.ok(&["rollback", "counter", "--yes"]);
        await_progress();
    });
    println!("acknowledged: {counts:?}");
}
