//! `mesos init`, `mesos join` and `mesos admin nodes`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use mesos_auth::authority::{Authority, NodeCertificate, NodeKey};
use mesos_auth::directory::Directory;
use mesos_auth::directory::nodes::{NodeRole, NodeRow, NodeState};
use mesos_auth::directory::teams::TeamRow;
use mesos_testkit::{Cluster, SOON, capture, eventually, eventually_is, free_port};
use rcgen::{CertificateParams, KeyPair};

fn read(dir: &Path, file: &str) -> String {
    fs::read_to_string(dir.join(file)).unwrap()
}

fn certificate(keys: &Path) -> NodeCertificate {
    NodeCertificate::parse(&read(keys, "node.crt")).unwrap()
}

fn dir_flag(dir: &Path) -> String {
    format!("--dir={}", dir.display())
}

#[track_caller]
fn wait_for_agents(cluster: &Cluster, n: usize) {
    eventually_is(SOON, "the agents are active", n, || {
        cluster.admin().run(&["agents", "state:active", "-o", "name"]).stdout.lines().count()
    });
}

/// Replaces a node's certificate with a certificate that expired in 2001.
fn expire(cluster: &Cluster, keys: &Path, role: NodeRole) {
    let bundle = read(&cluster.master_keys(), "authority.key");
    let authority = Authority::from_bundle(&bundle, Duration::from_secs(60)).unwrap();
    let csr =
        CertificateParams::default().serialize_request(&KeyPair::from_pem(&read(keys, "node.key")).unwrap());
    let key = NodeKey::from_csr(&csr.unwrap().pem().unwrap()).unwrap();
    let expired = authority.issue(&key, role, &["127.0.0.1".to_owned()], 1_000_000_000).unwrap();
    fs::write(keys.join("node.crt"), expired).unwrap();
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_token_admits_only_its_role_to_its_cluster_until_it_is_revoked() {
    let cluster = Cluster::start();
    let admin = cluster.admin();
    let token = admin.ok(&["admin", "nodes", "token"]);
    let refused = |name: &str, args: &[&str], why: &str| {
        let output = cluster.join(name, args);
        assert!(output.code == Some(4) && output.stderr.contains(why), "{output:?}");
    };
    let parts: Vec<_> = token.split('/').collect();
    refused("a2", &[&token.replace(parts[1], &"0".repeat(64))], "fingerprint");
    refused("a2", &[&token.replace(parts[2], &"0".repeat(32))], "the join token is wrong");
    refused("a2", &[&token, "--master", &format!("--port={}", free_port())], "not for masters");
    refused("a2", &[&token, "--advertise_ip=192.0.2.1"], "connects from");

    let unreachable = cluster.join("a2", &[&token.replace(parts[0], "127.0.0.1:1")]);
    assert!(unreachable.code == Some(5) && !unreachable.stderr.contains("--master"), "{unreachable:?}");

    let joined = cluster.join("a2", &[&token]);
    assert_eq!(joined.code, Some(0), "{joined:?}");
    assert_eq!(cluster.join("a2", &[&token]).code, Some(6));
    assert_eq!(
        admin.run(&["init", &dir_flag(&cluster.machine_dir("a2")), &format!("--port={}", free_port())]).code,
        Some(6)
    );
    wait_for_agents(&cluster, 2);
    let keys = cluster.machine_dir("a2").join("agent-keys");
    assert_eq!(keys.metadata().unwrap().permissions().mode() & 0o777, 0o700);
    let work_dir = cluster.machine_dir("a2").join("agent").metadata().unwrap();
    assert_eq!(work_dir.permissions().mode() & 0o777, 0o711, "a task must not be able to lock it");
    assert!(!keys.join("authority.key").exists() && !keys.join("token.key").exists());

    admin.ok(&["admin", "nodes", "revoke", &token]);
    refused("a3", &[&token], "was revoked");
    assert_eq!(
        admin.run(&["admin", "nodes", "remove", &certificate(&cluster.master_keys()).name, "--yes"]).code,
        Some(6)
    );
    admin.ok(&["admin", "nodes", "remove", &certificate(&keys).name, "--yes"]);
    wait_for_agents(&cluster, 1);
    let removed = dir_flag(&cluster.machine_dir("a2"));
    admin.ok(&["admin", "nodes", "stop", &removed]);
    let started = admin.run(&["admin", "nodes", "start", &removed]);
    assert!(started.code == Some(4) && started.stderr.contains("was removed"), "{started:?}");
    assert!(started.stderr.contains("tasks may still be running"), "{started:?}");
    // The removal also explains a daemon that cannot start.
    fs::write(cluster.machine_dir("a2").join("agent.env"), "MESOS_PORT=none\n").unwrap();
    let started = admin.run(&["admin", "nodes", "start", &removed]);
    assert!(started.code == Some(4) && started.stderr.contains("was removed"), "{started:?}");
}

#[test]
fn a_master_that_fails_after_it_listens_is_not_reported_as_running() {
    let cluster = Cluster::start();
    let (admin, dir) = (cluster.admin(), dir_flag(cluster.dir.path()));
    admin.ok(&["admin", "nodes", "stop", &dir]);
    // The port of the services is the last thing that a master opens.
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let settings =
        format!("MESOS_SERVICES=true\nMESOS_SERVICES_PORT={}\n", taken.local_addr().unwrap().port());
    fs::write(cluster.dir.path().join("master.env"), settings).unwrap();
    // An agent would wait for the master.
    fs::remove_file(cluster.dir.path().join("agent.init.env")).unwrap();
    let started = admin.run(&["admin", "nodes", "start", &dir]);
    assert!(started.code == Some(1) && started.stderr.contains("--services_port"), "{started:?}");
    assert_eq!(started.stdout, "");
}

#[test]
fn certificates_are_renewed_after_they_expired_while_the_cluster_was_off() {
    let cluster = Cluster::start();
    let (admin, dir) = (cluster.admin(), dir_flag(cluster.dir.path()));
    let first = certificate(&cluster.agent_keys());
    admin.ok(&["admin", "nodes", "stop", &dir]);
    expire(&cluster, &cluster.master_keys(), NodeRole::Master);
    expire(&cluster, &cluster.agent_keys(), NodeRole::Agent);
    admin.ok(&["admin", "nodes", "start", &dir]);
    wait_for_agents(&cluster, 1);
    assert_eq!(certificate(&cluster.agent_keys()).name, first.name);
    let output = admin.ok(&["execute", "--command=echo renewed"]);
    assert!(output.contains("renewed"), "{output}");
    let log = admin.ok(&["admin", "audit", "--account", &first.name, "--outcome=ok"]);
    assert!(log.matches("/nodes/certificate").count() >= 2, "the join and the renewal: {log}");

    // Running daemons renew too.
    for (keys, role) in [(&cluster.agent_keys(), NodeRole::Agent), (&cluster.master_keys(), NodeRole::Master)]
    {
        expire(&cluster, keys, role);
        eventually(SOON, "the certificate is renewed", || certificate(keys).expires_at >= first.expires_at);
    }
}

#[test]
fn joined_masters_take_over_the_agents_and_the_ca() {
    let cluster = Cluster::builder().master_flags(&["--cluster=prod"]).start();
    cluster.add_team("eng");
    let laptop = cluster.add_person("alice", "eng", "member");
    let admin = cluster.admin();
    let token = admin.ok(&["admin", "nodes", "token", "--role=master"]);
    for name in ["m2", "m3"] {
        let ports = ["port", "services_port"].map(|flag| format!("--{flag}={}", free_port()));
        let joined = cluster.join(name, &[&token, "--master", &ports[0], &ports[1]]);
        assert_eq!(joined.code, Some(0), "{joined:?}");
        assert!(joined.stderr.contains("would change --cluster. "), "{joined:?}");
        // The login also applies to a master that its context does not list.
        admin.ok(&["admin", "masters", &ports[0].replace("--port=", "--master=127.0.0.1:")]);
    }
    // It applies beside the variables that a framework needs, unless they trust another CA.
    let login = cluster.dir.path().join("people/alice/mesos/login-alice");
    let bundle = login.join("bundle.crt");
    fs::write(&bundle, fs::read_to_string(login.join("authority.crt")).unwrap().repeat(2)).unwrap();
    for (ca, code) in [(login.join("authority.crt"), 0), (bundle, 4)] {
        let mut teams = laptop.command();
        teams.args(["admin", "teams", &format!("--master=127.0.0.1:{}", cluster.port)]);
        let output = capture(teams.env("LIBPROCESS_SSL_ENABLED", "true").env("LIBPROCESS_SSL_CA_FILE", ca));
        assert_eq!(output.code, Some(code), "{output:?}");
    }
    let cache = login.join("masters.json");
    eventually_is(SOON, "the laptop has its seed and three members", 4, || {
        laptop.run(&["admin", "teams"]);
        fs::read_to_string(&cache).unwrap_or_default().matches("127.0.0.1").count()
    });
    eventually_is(SOON, "the first machine lists all masters", 3, || {
        fs::read_to_string(cluster.dir.path().join("masters.learned"))
            .unwrap_or_default()
            .matches("127.0.0.1")
            .count()
    });
    assert_eq!(read(cluster.dir.path(), "masters").matches("127.0.0.1").count(), 1, "the operator's list");
    let token = admin.ok(&["admin", "nodes", "token"]);
    admin.ok(&["admin", "nodes", "stop", &dir_flag(cluster.dir.path())]);
    let joined = cluster.join("a1", &[&token]);
    assert_eq!(joined.code, Some(0), "{joined:?}");
    wait_for_agents(&cluster, 3);
    eventually(SOON, "the laptop finds the new leader", || {
        laptop.run(&["admin", "teams"]).stdout.contains("eng")
    });
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_join_that_was_interrupted_after_the_membership_change_resumes() {
    let cluster = Cluster::start();
    let token = cluster.admin().ok(&["admin", "nodes", "token", "--role=master"]);
    let ports = ["port", "services_port"].map(|flag| format!("--{flag}={}", free_port()));
    for _ in 0..2 {
        let joined = cluster.join("m2", &[&token, "--master", &ports[0], &ports[1]]);
        assert_eq!(joined.code, Some(0), "{joined:?}");
        fs::remove_file(cluster.machine_dir("m2").join("master-keys/joined")).unwrap();
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_restore_needs_the_keys_and_lists_agents_that_joined_after_the_backup() {
    let cluster = Cluster::start();
    let (admin, dir) = (cluster.admin(), cluster.dir.path());
    let backup = dir.join("backup").display().to_string();
    cluster.add_team("eng");
    fs::write(dir.join("value"), "hunter2").unwrap();
    admin.ok(&["secrets", "set", "eng/db", "--file", dir.join("value").to_str().unwrap()]);
    admin.ok(&["admin", "masters", "backup", &backup]);
    let token = admin.ok(&["admin", "nodes", "token"]);
    assert_eq!(cluster.join("a2", &[&token]).code, Some(0));
    let restore = |machine: &Path| {
        let work_dir = format!("--work_dir={}", machine.join("master").display());
        let output = admin.ok(&[
            "admin",
            "masters",
            "restore",
            token.split('/').next().unwrap(),
            "--from",
            &backup,
            &work_dir,
        ]);
        assert!(output.contains("are valid again"), "{output}");
    };

    admin.ok(&["admin", "nodes", "stop", &dir_flag(dir)]);
    let keyless = cluster.machine_dir("m2");
    restore(&keyless);
    // The machine's agent has kept its keys.
    fs::create_dir(keyless.join("agent-keys")).unwrap();
    for file in ["authority.crt", "node.crt", "node.key"] {
        fs::copy(cluster.agent_keys().join(file), keyless.join("agent-keys").join(file)).unwrap();
    }
    let ports = ["port", "agent_port"].map(|flag| format!("--{flag}={}", free_port()));
    let init = || admin.run(&["init", "--ip=127.0.0.1", &dir_flag(&keyless), &ports[0], &ports[1]]);
    let refused = init();
    assert!(refused.code == Some(6) && refused.stderr.contains("--keys-lost"), "{refused:?}");
    let wrong_keys = keyless.join("master-keys");
    fs::create_dir_all(&wrong_keys).unwrap();
    for file in ["authority.crt", "authority.key"] {
        fs::copy(cluster.master_keys().join(file), wrong_keys.join(file)).unwrap();
    }
    fs::write(wrong_keys.join("token.key"), [7; 32]).unwrap();
    let refused = init();
    assert!(refused.code == Some(6) && refused.stderr.contains("were not encrypted with"), "{refused:?}");

    fs::remove_dir_all(dir.join("master/registry")).unwrap();
    restore(dir);
    admin.ok(&["admin", "nodes", "start", &dir_flag(dir)]);
    wait_for_agents(&cluster, 2);
    assert!(admin.run(&["admin", "masters", "diff"]).stdout.contains("are valid again"));
    let name = certificate(&cluster.machine_dir("a2").join("agent-keys")).name;
    eventually(SOON, "the node is listed", || admin.run(&["admin", "nodes"]).stdout.contains(&name));
    admin.ok(&["admin", "nodes", "remove", &name, "--yes"]);
    wait_for_agents(&cluster, 1);
}

/// Stops the cluster's first machine, restores `backup` there, and starts it.
fn restore(cluster: &Cluster, backup: &str) {
    let (admin, dir) = (cluster.admin(), cluster.dir.path());
    admin.ok(&["admin", "nodes", "stop", &dir_flag(dir)]);
    fs::remove_dir_all(dir.join("master/registry")).unwrap();
    let work_dir = format!("--work_dir={}", dir.join("master").display());
    admin.ok(&["admin", "masters", "restore", &cluster.address(), "--from", backup, &work_dir]);
    admin.ok(&["admin", "nodes", "start", &dir_flag(dir)]);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_second_restore_of_one_backup_reuses_no_ids() {
    let cluster = Cluster::start();
    let (admin, backup) = (cluster.admin(), cluster.dir.path().join("backup").display().to_string());
    // This creates the member, who must be in the backup.
    cluster.ok(&["ps"]);
    admin.ok(&["admin", "masters", "backup", &backup]);
    let [first, second] = ["first", "second"].map(|name| {
        restore(&cluster, &backup);
        wait_for_agents(&cluster, 1);
        admin.ok(&["admin", "masters", "accept", "--yes"]);
        admin.ok(&["admin", "teams", "add", name]);
        cluster.ok(&["execute", "--command=true"]);
        let (_, body) = cluster.request(cluster.port, "GET", "/teams", Some(&admin.token), "");
        let teams: Vec<TeamRow> = serde_json::from_str(&body).unwrap();
        teams.into_iter().find(|it| it.name == name).unwrap()
    });
    assert!(first.users != second.users && first.image_ids != second.image_ids, "{first:?} {second:?}");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_removal_is_backed_up_and_outlasts_the_restore_of_an_older_backup() {
    let cluster = Cluster::start();
    let (admin, dir) = (cluster.admin(), cluster.dir.path());
    let (token, backup) = (admin.ok(&["admin", "nodes", "token"]), dir.join("backup").display().to_string());
    assert_eq!(cluster.join("a2", &[&token]).code, Some(0));
    let (stolen, name) =
        (cluster.machine_dir("a2"), certificate(&cluster.machine_dir("a2").join("agent-keys")).name);
    admin.ok(&["admin", "nodes", "stop", &dir_flag(&stolen)]);
    let mia = cluster.member();
    admin.ok(&["admin", "masters", "backup", &backup]);
    admin.ok(&["admin", "accounts", "remove", "mia", "--yes"]);
    admin.ok(&["admin", "nodes", "remove", &name, "--yes"]);
    assert!(
        copy_in(&cluster.master_keys()).is_node_revoked(&name),
        "it is with the keys before it is confirmed"
    );
    let has_removal = |file: fs::DirEntry| {
        let backup = mesos_master::Backup::decode(&fs::read(file.path()).unwrap_or_default());
        backup.is_ok_and(|it| it.directory().nodes.get(&name).is_some_and(|node| node.revoked))
    };
    eventually(SOON, "it is backed up", || {
        fs::read_dir(dir.join("backups")).unwrap().flatten().any(has_removal)
    });

    restore(&cluster, &backup);
    eventually(SOON, "it is listed as revoked", || {
        nodes(&cluster).iter().any(|it| it.0 == NodeState::Revoked)
    });
    let refused = admin.run(&["admin", "nodes", "start", &dir_flag(&stolen)]);
    assert!(refused.stderr.contains("was removed from the cluster"), "{refused:?}");
    assert_eq!(cluster.request(cluster.port, "GET", "/teams", Some(&mia.token), "").0, 401);
}

fn copy_in(keys: &Path) -> Directory {
    Directory::decode_copy(&fs::read(keys.join("directory")).unwrap()).unwrap()
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_master_that_returns_after_a_restore_brings_what_only_it_knows() {
    let cluster = Cluster::start();
    let (admin, mia, port) = (cluster.admin(), cluster.member(), free_port());
    let backup = cluster.dir.path().join("backup").display().to_string();
    admin.ok(&["admin", "masters", "backup", &backup]);
    let token = admin.ok(&["admin", "nodes", "token", "--role=master"]);
    let joined = cluster.join(
        "m2",
        &[&token, "--master", &format!("--port={port}"), &format!("--services_port={}", free_port())],
    );
    assert_eq!(joined.code, Some(0), "{joined:?}");
    admin.ok(&["admin", "teams", "add", "late"]);
    admin.ok(&["admin", "accounts", "remove", "mia", "--yes"]);
    let (m2, keys) = (cluster.machine_dir("m2"), cluster.machine_dir("m2").join("master-keys"));
    eventually(SOON, "the standby has stored it", || {
        keys.join("directory").exists() && copy_in(&keys).removed_accounts.contains_key("mia")
    });
    let late = copy_in(&keys).teams["late"].clone();
    for machine in [&m2, cluster.dir.path()] {
        admin.ok(&["admin", "nodes", "stop", &dir_flag(machine)]);
    }
    fs::remove_dir_all(m2.join("master/registry")).unwrap();
    fs::remove_file(cluster.master_keys().join("directory")).unwrap();

    restore(&cluster, &backup);
    let status = || cluster.request(cluster.port, "GET", "/teams", Some(&mia.token), "").0;
    eventually_is(SOON, "the first master knows of no removal", 200, status);
    admin.ok(&["admin", "nodes", "start", &dir_flag(&m2)]);
    admin.ok(&["admin", "masters", "add", &format!("127.0.0.1:{port}")]);
    eventually_is(SOON, "the second does", 401, status);
    assert!(admin.ok(&["admin", "nodes"]).contains(&certificate(&keys).name));
    admin.ok(&["admin", "teams", "add", "late"]);
    assert_eq!(copy_in(&cluster.master_keys()).teams["late"], late);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_master_that_has_lost_its_registry_creates_no_new_cluster() {
    let cluster = Cluster::start();
    let (admin, dir) = (cluster.admin(), cluster.dir.path());
    admin.ok(&["admin", "nodes", "stop", &dir_flag(dir)]);
    fs::remove_dir_all(dir.join("master/registry")).unwrap();
    admin.run(&["admin", "nodes", "start", &dir_flag(dir)]);
    eventually(SOON, "it says why it waits", || {
        fs::read_to_string(dir.join("log/master/mesos-master.log"))
            .unwrap_or_default()
            .contains("its registry is empty")
    });
    assert_eq!(cluster.request(cluster.port, "GET", "/master/state", Some(&admin.token), "").0, 503);
}

/// Returns the state and the version of each node, in the order in which they have joined.
fn nodes(cluster: &Cluster) -> Vec<(NodeState, bool)> {
    let (_, body) = cluster.request(cluster.port, "GET", "/master/nodes", Some(&cluster.admin().token), "");
    let rows: Vec<NodeRow> = serde_json::from_str(&body).unwrap_or_default();
    rows.iter().map(|it| (it.state, it.version.as_deref() == Some(env!("CARGO_PKG_VERSION")))).collect()
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn nodes_tells_a_replaced_machine_from_its_successor() {
    use NodeState::{Down, Replaced, Up};
    let cluster = Cluster::start();
    let (admin, token) = (cluster.admin(), cluster.admin().ok(&["admin", "nodes", "token"]));
    assert_eq!(cluster.join("old", &[&token, "--hostname=a2"]).code, Some(0));
    admin.ok(&["admin", "nodes", "stop", &dir_flag(&cluster.machine_dir("old"))]);
    eventually_is(SOON, "it is down", vec![(Up, true), (Up, true), (Down, false)], || nodes(&cluster));
    assert_eq!(cluster.join("new", &[&token, "--hostname=a2"]).code, Some(0));
    assert_eq!(nodes(&cluster)[2..], [(Replaced, false), (Up, true)]);
    admin.ok(&["admin", "nodes", "remove", "a2", "--yes"]);
    assert_eq!(nodes(&cluster)[2..], [(NodeState::Revoked, false); 2]);
}

#[test]
fn a_leading_master_leaves_and_joins_again() {
    use NodeState::{Revoked, Up};
    let cluster = Cluster::start();
    let (admin, port) = (cluster.admin(), free_port());
    let token = admin.ok(&["admin", "nodes", "token", "--role=master"]);
    let ports = [format!("--port={port}"), format!("--services_port={}", free_port())];
    let join = || cluster.join("m2", &[&token, "--master", &ports[0], &ports[1]]);
    assert_eq!(join().code, Some(0));
    admin.ok(&["admin", "masters", "transfer", &format!("127.0.0.1:{port}")]);
    let leave = ["admin", "nodes", "leave", &dir_flag(&cluster.machine_dir("m2"))];
    assert_eq!(admin.run(&leave).code, Some(2), "a program has to say --yes");
    assert_eq!(admin.run(&[&leave[..], &["--yes", "--dry-run"]].concat()).code, Some(8));
    admin.ok(&[&leave[..], &["--yes"]].concat());
    assert_eq!(admin.run(&leave).code, Some(3), "it belongs to no cluster");
    let mut kept = mesos_testkit::script("ls master-keys.left-*/token.key master/left-*/registry");
    mesos_testkit::output_of(kept.current_dir(cluster.machine_dir("m2")));
    assert_eq!(admin.ok(&["admin", "masters", "-o", "name"]).lines().count(), 1);
    let joined = join();
    assert_eq!(joined.code, Some(0), "{joined:?}");
    let expected = [Up, Up, Revoked, Revoked, Up, Up].map(|it| (it, it == Up));
    eventually_is(SOON, "the new nodes are up", expected.to_vec(), || nodes(&cluster));
}
