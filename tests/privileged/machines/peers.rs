//! Agents that reach the master but not each other, and a machine that leaves.

use std::fs;

use mesos_testkit::{Cluster, Machine, TestImage, capture, mesos, output_of};

use crate::until;

/// Two workers with one instance each of `direct`, at port 8001, and of the stack's `tunnelled`, at port 8002.
fn two_services() -> Cluster {
    let cluster = Cluster::builder().network().workers(2).start();
    cluster.admin().ok(&["agents", "deactivate", "m1"]);
    let server = "exec /bin/busybox httpd -f -h /etc -p";
    let flags = ["--replicas=2", "--cpus=2.1", "--mem=64", "--publish=8001", "--shutdown-delay=0secs"];
    cluster.admin().ok(&[
        &["run", "direct", "--network=host"],
        &flags[..],
        &["--", &format!("{server} $PORT0")],
    ]
    .concat());
    let (images, file) = (cluster.dir.path().join("images"), cluster.dir.path().join("compose.yaml"));
    fs::create_dir(&images).expect("a directory");
    TestImage::with(&["/bin/sh", "/bin/busybox"]).save(&images.join("server:1.tar"));
    let service = format!(
        "image: 'server:1', command: [/bin/sh, -c, '{server} 8000'], ports: ['8002:8000'], stop_grace_period: 0s, \
         deploy: {{replicas: 2, placement: {{max_replicas_per_node: 1}}, update_config: {{monitor: 0s}}}}"
    );
    fs::write(&file, format!("services: {{tunnelled: {{{service}}}}}")).expect("written");
    output_of(cluster.command().arg("deploy").arg(file).args(["--yes", "--stack=shop"]));
    cluster
}

/// Sends four requests to a published port, of which each instance would get two.
fn answers_all(machine: &Machine, port: u16) -> bool {
    let request = format!("curl -sm1 -o /dev/null {}:{port} || echo lost", machine.ip);
    (0..4).all(|_| machine.sh(&request).is_empty())
}

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn a_broken_path_is_reported_and_avoided() {
    let cluster = two_services();
    let [_, w1, w2] = &cluster.machines[..] else { panic!("three machines") };
    let status = || cluster.admin().run(&["status"]);
    until("status is quiet", || status().code == Some(0));

    w2.sh("nft 'table ip firewall { chain input { type filter hook input priority 0; ip saddr 10.0.0.11 udp dport 4799 drop; }; }'");
    until("the tunnel is reported", || status().stdout.contains("UDP port 4799"));
    until("the tunnel is avoided", || answers_all(w1, 8002) && answers_all(w2, 8002));
    assert!(!status().stdout.contains("/direct"), "{:?}", status());

    cluster.network().partition(&[w1.ip], &[w2.ip]);
    until("the task ports are reported", || status().stdout.contains("allow the task ports"));
    until("the task ports are avoided", || answers_all(w1, 8001) && answers_all(w2, 8001));

    w2.sh("nft delete table ip firewall");
    cluster.network().heal();
    until("status is quiet again", || status().code == Some(0));
}

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn a_machine_that_leaves_keeps_no_rule_device_route_or_process() {
    let cluster = two_services();
    cluster.admin().ok(&["agents", "reactivate", "m1"]);
    let leave = |machine: &Machine, flags: &[&str]| {
        machine.enter(|| {
            capture(mesos().args(["admin", "nodes", "leave", "--yes", "--dir"]).arg(&machine.dir).args(flags))
        })
    };
    let [m1, w1, w2] = &cluster.machines[..] else { panic!("three machines") };
    assert_eq!(leave(m1, &[]).code, Some(6), "it is the only master");
    let output = leave(w1, &[]);
    assert!(output.code == Some(0) && output.stderr.contains("draining"), "{output:?}");
    assert_eq!(cluster.admin().ok(&["tasks", "state:running", "-o", "name"]).lines().count(), 4);
    until("status is quiet", || cluster.admin().run(&["status"]).code == Some(0));

    for machine in [m1, w2] {
        let output = leave(machine, &["--force"]);
        assert_eq!(output.code, Some(0), "{output:?}");
    }
    for machine in &cluster.machines {
        let left = machine.sh("ip link; ip route show table all; nft list tables; iptables -S");
        assert!(!left.contains("mesos"), "{}: {left}", machine.hostname);
        until("no process is left", || machine.workload().is_empty());
    }
}
