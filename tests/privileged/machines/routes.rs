//! Daemons that find their own addresses on multi-homed machines, and clients behind NAT and a firewall.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use mesos_testkit::{
    CapturedOutput, Cluster, ClusterBuilder, Machine, after, capture, mesos, output_of, script,
};

use crate::{TIMEOUT, lines, until};

const ROUTER_RULES: &str = "table ip router {
    chain nat { type nat hook postrouting priority 100; oifname eth0 masquerade; }
    chain input { type filter hook input priority 0; policy drop; }
    chain forward { type filter hook forward priority 0; iifname eth0 ct state new drop; }
}";

/// Boots the machines without daemons. As with Vagrant, the default route of each leads to another network, in which every
/// machine has the same address.
fn multi_homed(builder: ClusterBuilder) -> Cluster {
    // `mesos pi` ships its own binary, and a debug build has over 300 MB. Only the command's deadline should limit that.
    let builder = builder.agent_flags(&["--executor_registration_timeout=10mins"]);
    let mut cluster = builder.open().network().workers(1).build();
    for machine in &mut cluster.machines {
        machine.boot();
        machine.sh("ip link add name wan up type veth peer name uplink; ip link set uplink up
                    ip address add 172.16.0.15/24 dev wan; ip route add default via 172.16.0.1");
    }
    // The jobs of remote clients without an account run as `nobody`, and must not ship the daemons' files.
    fs::write(cluster.dir.path().join(".mesosignore"), "*\n").expect("written");
    cluster
}

/// Returns a laptop and its router, which is 10.0.0.(100 + `n`). All laptops have the same private address.
fn laptop(cluster: &Cluster, n: u8) -> [Machine; 2] {
    let mut router = cluster.network().host(&format!("router{n}"), Some(100 + n));
    let mut laptop = cluster.network().host(&format!("laptop{n}"), None);
    router.boot();
    laptop.boot();
    let cable = format!(
        "ip link add name lan netns {} type veth peer name eth0 netns {}",
        router.pid(),
        laptop.pid()
    );
    output_of(&mut script(&cable));
    router.sh(&format!(
        "ip address add 192.168.1.1/24 dev lan; ip link set lan up
         echo 1 > /proc/sys/net/ipv4/ip_forward; echo '{ROUTER_RULES}' | nft -f -"
    ));
    laptop.sh(
        "ip address add 192.168.1.2/24 dev eth0; ip link set eth0 up; ip route add default via 192.168.1.1",
    );
    [laptop, router]
}

/// The CLI with the masters' names, and with the environment of the daemons.
fn command(cluster: &Cluster, args: &[&str]) -> Command {
    let mut command = mesos();
    let masters = Vec::from_iter((1..=cluster.masters.len()).map(|n| format!("m{n}"))).join(",");
    command.args(args).env("MESOS_MASTER", masters).envs(cluster.machines[0].env.clone());
    command.env("HOME", cluster.dir.path()).current_dir(&cluster.dir);
    command
}

fn run(cluster: &Cluster, machine: &Machine, args: &[&str]) -> CapturedOutput {
    let mut command = after(&format!("set -- timeout {} \"$@\"", TIMEOUT.as_secs()), &command(cluster, args));
    machine.enter(|| capture(command.current_dir(&cluster.dir)))
}

#[track_caller]
fn ok(cluster: &Cluster, machine: &Machine, args: &[&str]) -> String {
    let output = run(cluster, machine, args);
    assert_eq!(output.code, Some(0), "{args:?}: {output:?}");
    output.stdout
}

fn run_clients(cluster: &Cluster, machine: &Machine) {
    assert!(ok(cluster, machine, &["execute", "--command=echo $((6 * 7))"]).lines().any(|line| line == "42"));
    ok(cluster, machine, &["submit", "--array=1-4", "--name", &machine.hostname, "--", "true"]);
    assert!(ok(cluster, machine, &["pi", "--points=1000000"]).contains("3.1"));
}

/// The IP address and the last part of the ID of each agent.
fn agents(cluster: &Cluster) -> BTreeSet<(String, String)> {
    let suffix = |text: &serde_json::Value, after| {
        text.as_str().and_then(|it| it.rsplit(after).next()).expect("text").to_owned()
    };
    let agents = cluster.get("/slaves")["slaves"].as_array().cloned().expect("a list");
    agents.iter().map(|agent| (suffix(&agent["pid"], '@'), suffix(&agent["id"], '-'))).collect()
}

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn one_master_serves_the_clients_that_it_trusts() {
    let mut cluster =
        multi_homed(Cluster::builder().master_flags(&["--trusted_networks=10.0.0.0/28,10.0.0.101"]));
    cluster.start_master(0);
    cluster.start_agent(1);
    cluster.wait_for_agents(1);
    run_clients(&cluster, &laptop(&cluster, 1)[0]);
    run_clients(&cluster, &cluster.machines[0]);
    assert_eq!(run(&cluster, &laptop(&cluster, 2)[0], &["execute", "--command=true"]).code, Some(4));
    cluster.start_agent(0);
    cluster.wait_for_agents(2);
    let addresses = Vec::from_iter(agents(&cluster).into_iter().map(|(address, _)| address));
    assert_eq!(addresses, ["10.0.0.11:5051", "10.0.0.1:5051"]);
}

/// Nothing tells these daemons which of their networks is the cluster's.
#[test]
#[ignore = "needs root: cargo xtask machines"]
fn daemons_with_certificates_need_no_trusted_network() {
    let mut cluster = multi_homed(Cluster::builder());
    let dir = cluster.dir.path().to_owned();
    output_of(
        script(
            r#"request='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 2'
            $request -subj /CN=ca -keyout ca.key -out authority.crt
            $request -subj /CN=daemon -keyout daemon.key -out daemon.crt -CA authority.crt -CAkey ca.key \
                -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:m1,DNS:w1,IP:10.0.0.1,IP:10.0.0.11
            echo '{"principal": "admin", "secret": "secret"}' > admin.json
            echo "{\"credentials\": [$(cat admin.json)]}" > accounts.json"#,
        )
        .current_dir(&dir),
    );
    let path = |name: &str| dir.join(name).display().to_string();
    cluster.machines[0].env = [
        ("LIBPROCESS_SSL_ENABLED", "true".to_owned()),
        ("LIBPROCESS_SSL_CA_FILE", path("authority.crt")),
        ("LIBPROCESS_SSL_CERT_FILE", path("daemon.crt")),
        ("LIBPROCESS_SSL_KEY_FILE", path("daemon.key")),
        ("MESOS_CREDENTIAL", path("admin.json")),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .into();
    let start = |machine: &Machine, line: &str| {
        let args = format!(
            "{line} --authenticate_http_readonly --authenticate_http_readwrite --logging_level=WARNING"
        );
        machine.spawn(&mut command(&cluster, &Vec::from_iter(args.split_whitespace())))
    };
    let _master = start(
        &cluster.machines[0],
        "master --work_dir=master --masters=m1:5050 --credentials=accounts.json --authenticate_agents \
         --authenticate_frameworks --authenticate_http_frameworks",
    );
    let _agent = start(&cluster.machines[1], "agent --work_dir=agent --http_credentials=accounts.json");
    cluster.machines[0].env.push(("MESOS_KEYS".to_owned(), path("")));
    until("the agent is active", || {
        run(&cluster, &cluster.machines[1], &["agents"]).stdout.contains(" active")
    });
    run_clients(&cluster, &laptop(&cluster, 1)[0]);
}

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn clients_behind_nat_follow_a_failover() {
    let mut cluster = multi_homed(Cluster::builder().masters(3));
    (0..3).for_each(|n| cluster.start_master(n));
    cluster.start_agent(3);
    cluster.wait_for_agents(1);
    let laptops = [laptop(&cluster, 1), laptop(&cluster, 2)];
    let mut arrays = laptops.each_ref().map(|[laptop, _]| {
        let step = format!("touch {}.{{}}; until [ -e finish ]; do sleep 0.1; done", laptop.hostname);
        let submit = [
            "submit",
            "--ship=never",
            "--name",
            &laptop.hostname,
            "--array=1-2",
            "--at-once=1",
            "--",
            "sh",
            "-c",
            &step,
        ];
        laptop.spawn(&mut command(&cluster, &submit))
    });
    until("both arrays run", || {
        ["laptop1.1", "laptop2.1"].iter().all(|name| cluster.dir.path().join(name).exists())
    });
    let leader = cluster.leader();
    cluster.masters[leader].kill();
    fs::write(cluster.dir.path().join("finish"), "").expect("written");
    for array in &mut arrays {
        assert!(array.wait(TIMEOUT).success());
    }
}

/// DHCP takes the address of a running agent away, and later assigns another address and hostname.
#[test]
#[ignore = "needs root: cargo xtask machines"]
fn an_agent_keeps_its_id_with_a_new_lease() {
    let mut cluster = multi_homed(Cluster::builder().master_flags(&["--services"]));
    cluster.start_master(0);
    cluster.start_agent(1);
    cluster.wait_for_agents(1);
    let [master, worker] = &cluster.machines[..] else { panic!("two machines") };
    let status = || run(&cluster, master, &["status"]).code;
    let (starts, sleep) = (cluster.dir.path().join("starts"), mesos_testkit::unique_sleep());
    until("apps are served", || run(&cluster, master, &["ps"]).code == Some(0));
    ok(&cluster, master, &["run", "web", "--", &format!("echo >> {}; exec {sleep}", starts.display())]);
    until("the app runs", || mesos_testkit::sleepers(&sleep).len() == 1);
    let first = mesos_testkit::sleepers(&sleep);

    worker.sh("ip address del 10.0.0.11/24 dev eth0");
    until("status reports the agent", || status() == Some(8));
    assert_eq!(mesos_testkit::sleepers(&sleep), first, "an outage kills no task");
    worker.sh("hostname w2; ip address add 10.0.0.12/24 dev eth0");
    until("the app has restarted", || {
        lines(&starts).len() == 2 && !mesos_testkit::sleepers(&sleep).contains(&first[0])
    });
    assert_eq!(agents(&cluster), [("10.0.0.12:5051".to_owned(), "S0".to_owned())].into());
    until("status is quiet", || status() == Some(0));
}
