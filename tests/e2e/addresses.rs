//! Published ports and DNS, through an upgrade and the loss of all masters. The agent proxies, so it needs no root.

use std::net::TcpListener;

use mesos_testkit::{Cluster, Daemon, SOON, capture, eventually, free_port, get, mesos, wait_for_problem};
use simple_dns::TYPE;

use super::apps::serves;
use super::dns::resolved;

#[test]
fn addresses_follow_an_upgrade_and_outlive_the_masters() {
    let mut cluster = Cluster::builder()
        .open()
        .masters(3)
        .master_flags(&["--services", "--logging_level=ERROR"])
        .agent_flags(&[
            "--resources=cpus:1;mem:512;ports:[30700-30799]",
            "--isolation=posix/cpu",
            "--logging_level=ERROR",
        ])
        .build();
    let (all, dns_ports) = (cluster.address(), [(); 3].map(|()| free_port()));
    for (n, dns_port) in dns_ports.iter().enumerate() {
        cluster.machines[n].master_flags.set(&[&format!("--dns_port={dns_port}")]);
        cluster.start_master(n);
    }
    cluster.start_agent(0);
    let run = |words: &[&str]| {
        capture(mesos().args(words).env("MESOS_MASTER", &all).env_remove("MESOS_USER")).into_trimmed()
    };
    eventually(SOON, "the scheduler serves", || run(&["ps"]).0 == 0);

    let port = free_port();
    let page = || get(port, "/index.html").map(|(_, text)| text);
    let squatter = TcpListener::bind(("127.0.0.1", port)).expect("the port is free");
    let publish = format!("--publish={port}");
    let flags =
        ["run", "web", "--cpus=0.1", "--mem=32", &publish, "--min-healthy=0secs", "--shutdown-delay=0secs"];
    let (code, text) = run(&[&flags[..], &["--", &serves("one")]].concat());
    assert!(code == 1 && text.contains(&format!("port {port}/tcp is in use")), "{code}: {text}");
    wait_for_problem(&all, "has an address that does not work");
    drop(squatter);

    let (code, text) = run(&["run", "--update", "web", "--", &serves("two")]);
    assert!(code == 0 && text.contains(&format!("published at {port}/tcp")), "{code}: {text}");
    eventually(SOON, "the new version answers", || page().as_deref() == Some("two\n"));
    let resolves = |n: usize| resolved(dns_ports[n], "web.marathon.mesos", TYPE::A) == "127.0.0.1";
    eventually(SOON, "every master has the name", || (0..3).all(resolves));
    eventually(SOON, "the name is saved", || {
        let saved =
            mesos_discovery::VersionedTable::load(&cluster.dir.path().join("master/service-table.json"));
        saved.table().services.values().any(|it| it.published_instances().count() > 0)
    });

    cluster.masters.iter_mut().for_each(Daemon::kill);
    cluster.start_master(0);
    cluster.start_agent(0);
    eventually(SOON, "the port answers without a leader", || page().as_deref() == Some("two\n"));
    eventually(SOON, "the name resolves without a leader", || resolves(0));
}

#[test]
fn a_local_cluster_gives_its_default_api_port_to_a_service() {
    let log = tempfile::NamedTempFile::new().expect("a file");
    let file = || std::fs::File::options().append(true).open(log.path()).expect("a file");
    let flags = ["--port=0", "--agents=2", "--isolation=posix/cpu", "--resources=cpus:1;mem:512", "--quiet"];
    let mut daemon = Daemon::start(mesos().arg("local").args(flags).stdout(file()).stderr(file()));
    let output = || std::fs::read_to_string(log.path()).expect("text");
    let port_of = |name: &str| -> Option<u16> {
        output().split_once(&format!("{name} at http://127.0.0.1:"))?.1.split_once('\n')?.0.parse().ok()
    };
    eventually(SOON, "it prints its ports", || port_of("services").is_some());
    let (master, port) =
        (format!("127.0.0.1:{}", port_of("agents").expect("a port")), port_of("services").expect("a port"));

    let words = ["run", "web", "--cpus=0.1", "--mem=32", &format!("--publish={port}"), "--", &serves("one")];
    let (code, text) =
        capture(mesos().args(words).env("MESOS_MASTER", &master).env_remove("MESOS_USER")).into_trimmed();
    assert_eq!(code, 0, "{text}");
    eventually(SOON, "the service answers", || get(port, "/index.html").is_some_and(|(_, it)| it == "one\n"));
    assert_eq!(output().matches(&format!("http://{master}/services/")).count(), 1, "{}", output());
    daemon.signal("-TERM");
    daemon.wait(SOON);
}
