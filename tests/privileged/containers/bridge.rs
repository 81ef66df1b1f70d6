//! The built-in network `mesos-bridge`. Each test has its own address pool and host ports.

use std::net::{TcpListener, UdpSocket};
use std::process::Command;
use std::time::Duration;

use mesos_testkit::{Daemon, SOON, agent_command_at, eventually, free_port, mesos};
use serde_json::{Value, json};

use super::{Address, Framework, cluster, described, docker, require};

const ISOLATION: &str = "--isolation=filesystem/linux,network/cni";
const SERVE: &str = "echo served > index.html; exec busybox httpd -f -p 80";
const CURL: &str = "curl --silent --noproxy '*' --max-time";

/// Runs a script that must succeed, and returns its output.
#[track_caller]
fn sh(script: &str) -> String {
    let done = Command::new("sh").args(["-ec", script]).output().expect("sh runs");
    assert!(done.status.success(), "{script}: {}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8_lossy(&done.stdout).into_owned()
}

/// Launches a task on the bridge. `port` is published as the container's port 80, for TCP and UDP.
fn launch(framework: &Framework, id: &str, script: &str, port: Option<u16>) {
    let mapping = |protocol| Some(json!({ "host_port": port?, "container_port": 80, "protocol": protocol }));
    let mappings: Vec<Value> = ["tcp", "udp"].into_iter().filter_map(mapping).collect();
    framework.launch_with(id, script, |task| {
        task.container =
            described(json!({ "network_infos": [{ "name": "mesos-bridge", "port_mappings": mappings }] }));
        task.resources.extend(port.map(docker::ports));
    });
}

fn answers(address: &str) -> bool {
    sh(&format!("{CURL} 1 {address} || true")) == "served\n"
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn published_ports_answer_from_everywhere_and_nothing_else_does() {
    let test = "published_ports_answer_from_everywhere_and_nothing_else_does";
    require("/usr/sbin/nft");
    // Another machine in the pool's first subnet, and a firewall like Docker's.
    sh("ip netns add far; ip link add mesostestfar type veth peer eth0 netns far
        ip address add 10.230.0.1/24 dev mesostestfar; ip link set mesostestfar up
        ip -n far address add 10.230.0.2/24 dev eth0; ip -n far link set eth0 up
        iptables -A FORWARD -s 10.230.0.0/16 -j DROP");
    let (cluster, _) = cluster(test, &[ISOLATION, "--ip=10.230.0.1", "--network_bridge_pool=10.230.0.0/16"]);
    let framework = Framework::start(cluster.port);
    let script =
        format!("({SERVE}) & until {CURL} 5 10.230.0.1:31071; do sleep 0.1; done; touch hairpin; wait");
    launch(&framework, "web", &script, Some(31_071));
    let status = framework.until("web", "TASK_RUNNING").container_status.expect("a status");
    assert_eq!(status.network_infos[0].ip_addresses[0].ip_address(), "10.230.8.2");
    for address in ["10.230.8.2", "10.230.0.1:31071", "127.0.0.1:31071"] {
        eventually(SOON, address, || answers(address));
    }
    eventually(SOON, "it reaches its own host port", || {
        sh(&format!("{CURL} 20 -w '%{{http_code}}' 10.230.8.2/hairpin")) == "200"
    });
    assert_eq!(sh(&format!("ip netns exec far {CURL} 20 10.230.0.1:31071")), "served\n");
    // The other machine has no route to the subnet, so its answer requires NAT.
    let script =
        format!("{CURL} 20 10.230.8.2 && {CURL} 20 10.230.0.1:31071 && busybox ping -c 1 10.230.0.2");
    launch(&framework, "client", &script, None);
    framework.until("client", "TASK_FINISHED");
    sh("ip -n far route add default via 10.230.0.1");
    assert_eq!(sh(&format!("ip netns exec far {CURL} 0.5 10.230.8.2 || true")), "");

    let _taken = TcpListener::bind("127.0.0.1:31072").expect("bound");
    launch(&framework, "thief", "true", Some(31_072));
    let failed = framework.until("thief", "TASK_FAILED");
    assert!(failed.message().contains("cannot publish host port 31072"), "{}", failed.message());

    sh("nft delete table ip mesosbr0ae60801");
    eventually(SOON, "the rules are restored", || answers("127.0.0.1:31071"));
    framework.kill("web");
    framework.until("web", "TASK_KILLED");
    // The port is offered again while the previous container still exists.
    for id in ["second", "third", "fourth"] {
        launch(&framework, id, "true", Some(31_071));
        framework.until(id, "TASK_FINISHED");
    }
    eventually(SOON, "the port is unpublished", || {
        !sh("nft list table ip mesosbr0ae60801").contains("31071")
    });
    sh("ip netns delete far; iptables -D FORWARD -s 10.230.0.0/16 -j DROP");
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn an_agent_on_loopback_recovers_its_bridge_and_removes_it() {
    let test = "an_agent_on_loopback_recovers_its_bridge_and_removes_it";
    let flags = [ISOLATION, "--network_bridge_pool=10.231.0.0/21"];
    let (mut cluster, port) = cluster(test, &flags);
    let is_on_host = || sh("ip link; nft list tables").contains("mesosbr0ae7");
    assert!(!is_on_host());
    let framework = Framework::start(cluster.port);
    launch(&framework, "web", SERVE, Some(31_073));
    framework.until("web", "TASK_RUNNING");
    cluster.agents[0].signal("-KILL");
    cluster.agents[0].wait(SOON);
    eventually(SOON, "it answers without its agent", || answers("127.0.0.1:31073"));
    cluster.agents[0] = Daemon::start(agent_command_at(port, cluster.port, cluster.dir.path()).args(flags));
    eventually(SOON, "the agent has recovered", || {
        sh(&format!("{CURL} 20 127.0.0.1:{port}/containers || true")).contains("net_rx_bytes")
            && mesos_testkit::get_json(cluster.port, "/slaves")["slaves"][0]["reregistered_time"].is_number()
    });

    // Root in a container can route to the host's loopback interface, but reaches only the agent there.
    let master = cluster.port;
    let script = format!(
        "ip rule add priority 1 dport {master} lookup main && ! {CURL} 0.5 127.0.0.1:{master}/health && {CURL} 20 10.231.0.1:31073"
    );
    launch(&framework, "client", &script, None);
    framework.until("client", "TASK_FINISHED");
    framework.kill("web");
    framework.until("web", "TASK_KILLED");
    eventually(SOON, "only the bridge device is left", || {
        sh("ip -o link").matches("mesosbr0ae7").count() == 1
    });
    cluster.agents[0].signal("-TERM");
    cluster.agents[0].wait(SOON);
    assert!(!is_on_host());
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_udp_flow_moves_to_the_next_container_on_its_port() {
    let test = "a_udp_flow_moves_to_the_next_container_on_its_port";
    let (cluster, _) = cluster(test, &[ISOLATION, "--network_bridge_pool=10.232.0.0/21"]);
    let framework = Framework::start(cluster.port);
    let client = UdpSocket::bind("127.0.0.1:0").expect("bound");
    client.set_read_timeout(Some(Duration::from_millis(50))).expect("set");
    for id in ["one", "two"] {
        let script = format!(
            "python3 -c 'from socket import *; s = socket(type=SOCK_DGRAM); s.bind((\"\", 80)); s.sendto(b\"{id}\", s.recvfrom(1)[1])'"
        );
        launch(&framework, id, &script, Some(31_074));
        eventually(SOON, id, || {
            let mut answer = [0; 3];
            let _ = client.send_to(b"?", "127.0.0.1:31074");
            client.recv(&mut answer).is_ok() && answer == id.as_bytes()
        });
        framework.until(id, "TASK_FINISHED");
    }
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn an_executor_on_the_bridge_reaches_an_agent_with_tls() {
    let _address = Address::new("mesostesttls", "10.214.0.31");
    let directory = tempfile::tempdir().expect("a directory");
    let (here, port) = (directory.path().display(), free_port());
    sh(&format!("chmod 755 {here}"));
    let keys = mesos_testkit::OwnCertificates::new(&directory.path().join("keys"), "10.214.0.31");
    let command = |line: String| {
        let mut command = mesos();
        command.args(line.split(' '));
        command
    };
    let master = format!("--master=10.214.0.31:{port}");
    let _master = Daemon::start(keys.secure(&mut command(format!(
        "master --ip=10.214.0.31 --port={port} --work_dir={here}/m --services"
    ))));
    let _agent = Daemon::start(keys.secure(&mut command(format!(
        "agent {master} --ip=10.214.0.31 --port={} --work_dir={here}/a {ISOLATION} --network_bridge_pool=10.233.0.0/21",
        free_port()))));
    let app = json!({ "id": "/web", "cmd": SERVE, "cpus": 0.1, "mem": 32, "networks": [{ "mode": "container/bridge" }],
        "container": { "type": "MESOS", "portMappings": [{ "containerPort": 80, "hostPort": 31_075 }] } });
    std::fs::write(format!("{here}/app.json"), app.to_string()).expect("written");
    let succeeds = |line: &str| {
        command(format!("{line} {master}"))
            .args(keys.client_flags())
            .output()
            .expect("it runs")
            .status
            .success()
    };
    eventually(SOON, "the app is deployed", || succeeds(&format!("deploy {here}/app.json --yes --no-wait")));
    eventually(SOON, "it answers", || answers("10.214.0.31:31075"));
    // The deployment locks the app until its instance is stable.
    eventually(SOON, "the app is removed", || succeeds("rm web --yes"));
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn another_agent_removes_the_network_of_a_killed_agent() {
    let test = "another_agent_removes_the_network_of_a_killed_agent";
    let (mut killed, _) = cluster(test, &[ISOLATION, "--network_bridge_pool=10.234.0.0/21"]);
    let framework = Framework::plain(killed.port);
    launch(&framework, "web", SERVE, Some(31_076));
    framework.until("web", "TASK_RUNNING");
    killed.agents[0].signal("-KILL");
    killed.agents[0].wait(SOON);
    eventually(SOON, "the container has exited", || !sh("ip link").contains("mesosbr0aea0002"));
    let _next = cluster(test, &[ISOLATION]);
    eventually(SOON, "the network is gone", || !sh("ip link; nft list tables").contains("mesosbr0aea"));
}
