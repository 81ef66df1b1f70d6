//! Published ports and DNS, through an upgrade and the loss of all masters. The agent proxies, so it needs no root.

use std::net::TcpListener;

use mesos_testkit::{
    Daemon, SOON, address_list, capture, eventually, free_port, get, group_master_command, mesos,
    wait_for_problem,
};

use super::apps::{resolved, serves};

#[test]
fn addresses_follow_an_upgrade_and_outlive_the_masters() {
    let dir = mesos_testkit::shared_dir();
    let [ports, api_ports, dns_ports] = [(); 3].map(|()| [(); 3].map(|()| free_port()));
    let all = address_list(&ports);
    let start_master = |n: usize| {
        Daemon::start(group_master_command(ports[n], &all, &dir.path().join(n.to_string())).args([
            "--services",
            &format!("--services_port={}", api_ports[n]),
            &format!("--dns_port={}", dns_ports[n]),
            "--logging_level=ERROR",
        ]))
    };
    let agent_port = free_port();
    let start_agent = || {
        Daemon::start(mesos().args([
            "agent",
            "--ip=127.0.0.1",
            &format!("--port={agent_port}"),
            &format!("--master={all}"),
            &format!("--work_dir={}", dir.path().join("agent").display()),
            "--resources=cpus:1;mem:512;ports:[30700-30799]",
            "--isolation=posix/cpu",
            "--registration_backoff_factor=100ms",
            "--logging_level=ERROR",
        ]))
    };
    let run = |words: &[&str]| {
        capture(mesos().args(words).env("MESOS_MASTER", &all).env_remove("MESOS_USER")).into_trimmed()
    };
    let (masters, mut agent) = ([0, 1, 2].map(start_master), start_agent());
    eventually(SOON, "the scheduler serves", || run(&["apps"]).0 == 0);

    let port = free_port();
    let page = || get(port, "/index.html").map(|(_, text)| text);
    let squatter = TcpListener::bind(("127.0.0.1", port)).expect("the port is free");
    let publish = format!("--publish={port}");
    let flags =
        ["run", "web", "--cpus=0.1", "--mem=32", &publish, "--min_healthy=0secs", "--shutdown_delay=0secs"];
    let (code, text) = run(&[&flags[..], &["--", &serves("one")]].concat());
    assert!(code == 1 && text.contains(&format!("port {port}/tcp is in use")), "{code}: {text}");
    wait_for_problem(&all, "has an address that does not work");
    drop(squatter);

    let (code, text) = run(&["apps", "update", "web", "--", &serves("two")]);
    assert!(code == 0 && text.contains(&format!("published at {port}/tcp")), "{code}: {text}");
    eventually(SOON, "the new version answers", || page().as_deref() == Some("two\n"));
    let resolves = |n: usize| resolved(dns_ports[n], "web.marathon.mesos", "A") == "127.0.0.1";
    eventually(SOON, "every master has the name", || (0..3).all(resolves));
    eventually(SOON, "the name is saved", || {
        let saved = mesos_discovery::VersionedTable::load(&dir.path().join("0/service-table.json"));
        saved.table().services.values().any(|it| it.published_instances().count() > 0)
    });

    drop(masters);
    agent.signal("-KILL");
    agent.wait(SOON);
    let (_minority, mut agent) = (start_master(0), start_agent());
    eventually(SOON, "the port answers without a leader", || page().as_deref() == Some("two\n"));
    eventually(SOON, "the name resolves without a leader", || resolves(0));
    // Stops the instance.
    agent.signal("-USR1");
    agent.wait(SOON);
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
