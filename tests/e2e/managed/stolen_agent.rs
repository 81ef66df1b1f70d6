//! An attacker has the whole keys directory of an agent. All nodes are on loopback, so the stolen certificate is even
//! valid for the addresses of the other nodes.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};

use libprocess::daemon::DaemonContext;
use libprocess::{Context, Message, Node, Pid, Process, Tls, Upid};
use mesos_api::internal::{
    RegisterFrameworkMessage, RegisterSlaveMessage, ReregisterSlaveMessage, ShutdownMessage,
    SlaveRegisteredMessage, SlaveReregisteredMessage,
};
use mesos_api::v1::AgentInfo;
use mesos_auth::authority::NodeCertificate;
use mesos_auth::grant::Grant;
use mesos_auth::token::Key;
use mesos_client::HttpClient;
use mesos_detector::WatchLeader;
use mesos_testkit::{Cluster, SOON, eventually, eventually_ok, free_port};
use serde::{Deserialize, Serialize};
use serde_json::Value;

const REFUSED: &str = "libprocess/undeliverable/sender_refused";

#[derive(Serialize, Deserialize, Message)]
#[message(name = "mesos.raft.Message")]
struct RaftMessage {}

/// Reports the names of the messages that it receives.
struct Spy(Sender<&'static str>);

impl Process for Spy {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        for name in [
            SlaveRegisteredMessage::name(),
            SlaveReregisteredMessage::name(),
            ReregisterSlaveMessage::name(),
            ShutdownMessage::name(),
            WatchLeader::name(),
        ] {
            ctx.install_raw(name, move |spy: &mut Spy, _, _, _, _| _ = spy.0.send(name));
        }
    }
}

struct Impostor {
    node: Node,
    pid: Pid<Spy>,
    received: Receiver<&'static str>,
}

impl Impostor {
    fn start(keys: &Path, id: &str, port: u16) -> Impostor {
        let start = || Node::builder().listen(address(port).to_string()).delegate(id).tls(tls(keys)).start();
        let (node, (sender, received)) = (eventually_ok(SOON, "the port is free", start), channel());
        node.spawn("contender", Spy(sender.clone())).expect("a process");
        Impostor { pid: node.spawn(id, Spy(sender)).expect("a process"), node, received }
    }

    fn send(&self, id: &str, port: u16, message: impl Message) {
        let to = Upid::new(id, address(port));
        self.pid.call(move |_, ctx| ctx.send(&to, message));
    }
}

fn address(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

fn tls(keys: &Path) -> Tls {
    Tls::new(keys.join("node.crt"), keys.join("node.key"), keys.join("authority.crt"))
}

fn request(keys: &Path, port: u16, method: &str, path: &str) -> mesos_client::Response {
    let client = HttpClient::new().with_tls(&tls(keys)).expect("valid keys");
    eventually_ok(SOON, "the daemon responds", || client.send(&address(port).into(), method, path, ""))
}

fn inspect(cluster: &Cluster, port: u16, path: &str) -> Value {
    serde_json::from_str(&request(&cluster.master_keys(), port, "GET", path).body).expect("JSON")
}

/// Repeats `attack` until a counter of the daemon at `port` has increased.
#[track_caller]
fn until_counted(cluster: &Cluster, port: u16, counter: &str, attack: impl Fn()) {
    let count = || inspect(cluster, port, "/metrics/snapshot")[counter].as_f64().unwrap_or(0.0);
    let before = count();
    eventually(SOON, counter, || {
        attack();
        count() > before
    });
}

fn kill(dir: &Path, daemon: &str) {
    let pid = fs::read_to_string(dir.join(format!("{daemon}.pid"))).expect("a PID file");
    mesos_testkit::signal(pid.trim().parse().expect("a PID"), "-KILL");
}

/// Starts a cluster with a second agent, stops that agent, and returns its keys.
fn steal() -> (Cluster, PathBuf) {
    let cluster = Cluster::start();
    let joined = cluster.join("stolen", &[&cluster.admin().ok(&["admin", "nodes", "token"])]);
    assert_eq!(joined.code, Some(0), "{joined:?}");
    let machine = cluster.machine_dir("stolen");
    kill(&machine, "agent");
    (cluster, machine.join("agent-keys"))
}

#[test]
fn stolen_keys_make_no_user_framework_or_master() {
    let (cluster, keys) = steal();
    let (master, agent) = (cluster.port, cluster.agent_port);
    let thief = Impostor::start(&keys, "thief", free_port());

    // A user, by certificate and by forged token.
    for (port, method, path) in [
        (master, "GET", "/state"),
        (master, "POST", "/api/v1"),
        (master, "GET", "/masters/backup"),
        (master, "POST", "/nodes/tokens"),
        (cluster.services_port, "GET", "/v2/apps"),
        (agent, "GET", "/state"),
        (agent, "POST", "/api/v1"),
        (agent, "GET", "/exec"),
    ] {
        assert_eq!(request(&keys, port, method, path).status, 403, "{path}");
    }
    let (key, now) = (Key::read(&keys.join("node.key")).unwrap(), thief.node.clock().wall_time());
    let own_ca = mesos_auth::authority::Authority::generate(0, SOON).unwrap();
    let local_agent = std::fs::read_to_string(cluster.agent_keys().join("node.crt")).unwrap();
    let local_agent = mesos_auth::authority::NodeCertificate::parse(&local_agent).unwrap().name;
    for token in [
        key.account_token("admin", now + SOON),
        key.account_token("master:1", now + SOON),
        Grant::Log.sign(&own_ca, &local_agent, now).unwrap(),
    ] {
        for port in [master, agent] {
            let response = cluster.request(port, "GET", "/files/read?path=/slave/log", Some(&token), "");
            assert!(matches!(response.0, 401 | 403), "{response:?}");
        }
    }

    // A framework, over HTTP and as a driver.
    for path in ["/api/v1/scheduler", "/store"] {
        assert_eq!(request(&keys, master, "POST", path).status, 403, "{path}");
    }
    let mut register = RegisterFrameworkMessage::default();
    (register.framework.name, register.framework.user) = ("thief".to_owned(), "root".to_owned());
    until_counted(&cluster, master, REFUSED, || thief.send("master", master, register.clone()));
    assert!(!inspect(&cluster, master, "/frameworks").to_string().contains("thief"));

    // A master, next to the real one.
    assert_eq!(request(&keys, master, "POST", "/masters/add?master=127.0.0.1:1").status, 403);
    until_counted(&cluster, master, REFUSED, || thief.send("registrar(1)", master, RaftMessage {}));

    // A master, in place of the real one.
    kill(cluster.dir.path(), "master");
    let fake = Impostor::start(&keys, "master", master);
    until_counted(&cluster, agent, REFUSED, || fake.send("slave(1)", agent, ShutdownMessage::default()));
    // The CLI aborts the TLS handshake, so it sends no credentials.
    let status = cluster.admin().run(&["status"]);
    assert!(status.code != Some(0) && status.stderr.contains("another kind of node"), "{status:?}");
    assert_eq!(fake.received.try_recv().ok(), None);
    assert!(inspect(&cluster, agent, "/state")["id"].is_string());
}

#[test]
fn stolen_keys_make_no_other_agent_and_can_be_revoked() {
    let (cluster, keys) = steal();
    let master = cluster.port;
    let victim = inspect(&cluster, cluster.agent_port, "/state")["id"].as_str().unwrap().to_owned();
    let active = || cluster.admin().ok(&["agents", "state:active", "-o", "name"]).lines().count();
    kill(cluster.dir.path(), "agent");
    eventually(SOON, "both agents are disconnected", || active() == 0);

    // The thief has the victim's address and ID.
    let thief = Impostor::start(&keys, "slave(1)", cluster.agent_port);
    let (slave, version) =
        (AgentInfo { hostname: "thief".to_owned(), ..Default::default() }, Some("1.11.0".to_owned()));
    let claim = ReregisterSlaveMessage {
        slave: AgentInfo { id: Some(victim.clone().into()), ..slave.clone() },
        version: version.clone(),
        ..Default::default()
    };
    until_counted(&cluster, master, "master/messages_reregister_slave", || {
        thief.send("master", master, claim.clone())
    });
    assert_eq!(active(), 0);

    // The keys are good for one agent, with an ID of its own.
    let register = RegisterSlaveMessage { slave, version, ..Default::default() };
    let reply = eventually_ok(SOON, "the master replies", || {
        thief.send("master", master, register.clone());
        thief.received.try_recv()
    });
    assert_eq!(reply, SlaveRegisteredMessage::name());
    let agents = inspect(&cluster, master, "/slaves");
    let own = agents["slaves"].as_array().unwrap().iter().find(|it| it["hostname"] == "thief").unwrap();
    assert_ne!(own["id"], victim);

    let name = NodeCertificate::parse(&fs::read_to_string(keys.join("node.crt")).unwrap()).unwrap().name;
    cluster.admin().ok(&["admin", "nodes", "remove", &name, "--yes"]);
    eventually(SOON, "the agent is shut down", || {
        thief.received.try_iter().any(|it| it == ShutdownMessage::name())
    });
    eventually(SOON, "the agent is removed", || active() == 0);
    until_counted(&cluster, master, REFUSED, || thief.send("master", master, register.clone()));
}
