//! Runs every `mesos` command in `docs/runbooks.md`, on a cluster from `mesos init` that is in the state that the command is for.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use mesos_testkit::{Cluster, Daemon, Person, SOON, TEAM, eventually, eventually_ok, free_port};

const PAGE: &str = include_str!("../../../docs/runbooks.md");
/// The page names these to say where something comes from.
const MENTIONS: [&str; 2] = ["mesos init", "mesos local"];

struct Operator {
    admin: Person,
    /// The commands that have not run yet.
    left: BTreeSet<String>,
    /// The values of the placeholders.
    values: BTreeMap<&'static str, String>,
}

impl Operator {
    fn new(admin: Person) -> Operator {
        let page = PAGE.replace('\n', " ");
        let code = page.split('`').skip(1).step_by(2);
        let left =
            code.filter(|it| it.starts_with("mesos ") && !MENTIONS.contains(it)).map(str::to_owned).collect();
        Operator { admin, left, values: BTreeMap::new() }
    }

    fn set(&mut self, placeholders: &[&'static str], value: &str) {
        self.values.extend(placeholders.iter().map(|it| (*it, value.to_owned())));
    }

    fn arguments(&mut self, command: &str) -> Vec<String> {
        assert!(PAGE.replace('\n', " ").contains(&format!("`{command}`")), "no runbook has `{command}`");
        self.left.remove(command);
        let fill = |word: &str| {
            // `HOST:PORT` comes before `HOST`.
            let found = self.values.iter().rev().find(|(placeholder, _)| word.contains(**placeholder));
            found.map_or(word.to_owned(), |(placeholder, value)| word.replace(placeholder, value))
        };
        command.split(' ').skip(1).map(fill).collect()
    }

    /// Runs a command that changes something, with `more` arguments.
    #[track_caller]
    fn repair(&mut self, command: &str, more: &[&str]) {
        let arguments = self.arguments(command);
        self.admin.ok(&Vec::from_iter(arguments.iter().map(String::as_str).chain(more.iter().copied())));
    }

    /// Repeats a command that only reads until it prints `expected`. It exits with 8 if it has found something.
    #[track_caller]
    fn check(&mut self, command: &str, expected: &str) {
        let arguments = self.arguments(command);
        eventually_ok(SOON, command, || {
            let output = self.admin.run(&Vec::from_iter(arguments.iter().map(String::as_str)));
            let is_expected = matches!(output.code, Some(0 | 8)) && output.stdout.contains(expected);
            if is_expected { Ok(()) } else { Err(format!("no `{expected}` in {output:?}")) }
        });
    }

    fn agent_id(&self, host: &str) -> String {
        let agents: serde_json::Value =
            serde_json::from_str(&self.admin.ok(&["agents", host, "-o", "json"])).expect("JSON");
        agents[0]["id"].as_str().expect("an ID").to_owned()
    }
}

fn apps(it: &mut Operator, cluster: &Cluster) {
    it.set(&["SERVICE", "ID"], &format!("/{TEAM}/web"));
    let quick = ["--cpus=0.1", "--mem=32", "--min-healthy=0secs", "--shutdown-delay=0secs"];
    cluster.ok(&[&["run", "web"], &quick[..], &["--", "echo first; exec sleep 1000"]].concat());
    it.check("mesos ps", "web");
    it.check("mesos show SERVICE", "running");
    it.check("mesos logs SERVICE", "first");
    it.check("mesos why SERVICE", "web");
    it.check("mesos why ID", "web");
    it.repair("mesos restart SERVICE", &[]);
    cluster.ok(&["run", "--update", "web", "--canaries=1", "--", "echo second; exec sleep 1000"]);
    it.repair("mesos promote SERVICE", &[]);
    it.repair("mesos rollback SERVICE", &["--yes"]);
    cluster.ok(&["run", "huge", "--no-wait", "--cpus=3.99", "--", "sleep 1000"]);
    it.check("mesos ps not:state:running", "huge");
    cluster.ok(&["rm", &format!("/{TEAM}/huge"), "--yes"]);
    let submit = ["submit", "--detach", "--name=report", "--chdir=/", "--", "true"];
    mesos_testkit::output_of(cluster.command().args(submit).current_dir(&cluster.dir));
    it.check("mesos ps", "report");
    it.check("mesos tasks agent:HOST", "web");
}

fn frameworks(it: &mut Operator) {
    let _framework = Daemon::start(it.admin.command().args([
        "execute",
        "--name=stray",
        "--cpus=0.1",
        "--command=sleep 1000",
    ]));
    it.set(&["FRAMEWORK"], "stray");
    it.set(&["ROLE"], TEAM);
    it.check("mesos frameworks", "stray");
    it.check("mesos why FRAMEWORK", "stray");
    it.check("mesos why role:ROLE", TEAM);
    it.check("mesos offers", "");
    it.check("mesos actors", "master");
    it.repair("mesos frameworks teardown FRAMEWORK", &["--yes"]);
}

fn agents(it: &mut Operator, cluster: &Cluster) {
    it.check("mesos agents show AGENT", "localhost");
    it.check("mesos why AGENT", "localhost");
    it.set(&["VOLUME"], "data");
    it.admin.ok(&["reservations", "add", "localhost", "disk:20", "--role", TEAM]);
    for (command, more) in [
        ("mesos volumes destroy AGENT VOLUME", &["--yes"][..]),
        ("mesos volumes destroy", &["localhost", "data", "--yes"]),
    ] {
        it.admin.ok(&["volumes", "create", "localhost", "data", "--disk=10", "--role", TEAM]);
        it.check("mesos volumes", "data");
        it.repair(command, more);
    }

    let file = cluster.dir.path().join("compose.yaml");
    // A relative target needs no user namespace.
    let db = "command: [sleep, '1000'], volumes: ['rows:rows'], stop_grace_period: 0s";
    fs::write(&file, format!("services: {{db: {{{db}}}}}\nvolumes: {{rows: {{x-mesos: {{size: 10M}}}}}}"))
        .expect("written");
    mesos_testkit::output_of(cluster.command().arg("deploy").arg(file).args([
        "--yes",
        "--no-wait",
        "--stack=shop",
    ]));
    it.check("mesos volumes", "attached");
    let volumes: serde_json::Value =
        serde_json::from_str(&cluster.ok(&["volumes", "-o", "json"])).expect("JSON");
    it.set(&["VOLUME"], volumes[0]["id"].as_str().expect("an ID"));
    it.repair("mesos volumes attach AGENT VOLUME", &[]);

    let token = it.admin.ok(&["admin", "nodes", "token"]);
    let stop_new_agent = |it: &mut Operator, host: &str| {
        it.arguments("mesos join");
        assert_eq!(cluster.join(host, &[&token, &format!("--hostname={host}")]).code, Some(0));
        it.set(&["AGENT", "HOST"], host);
        let id = it.agent_id(host);
        it.set(&["ID"], &id);
        it.repair("mesos agents drain ID", &["--yes"]);
        it.admin.ok(&["agents", "reactivate", host]);
        it.admin.ok(&["reservations", "add", host, "disk:20", "--role", TEAM]);
        it.admin.ok(&["volumes", "create", host, "data", "--disk=10", "--role", TEAM]);
        it.repair("mesos admin nodes stop", &[&format!("--dir={}", cluster.machine_dir(host).display())]);
    };
    stop_new_agent(it, "a2");
    it.check("mesos agents state:disconnected", "a2");
    it.check("mesos agents state:unreachable", "a2");
    it.check("mesos agents state:removed,unreachable", "a2");
    it.repair("mesos agents gone ID", &["--yes"]);
    it.repair("mesos admin nodes remove", &["a2", "--yes"]);

    stop_new_agent(it, "a3");
    it.admin.ok(&["admin", "maintenance", "start", "a3", "--yes"]);
    it.check("mesos admin maintenance", "a3");
    it.check("mesos status -o json", "machine_down");
    it.check("mesos status not:kind:machine_down", "");
    it.repair("mesos agents gone HOST", &["--yes"]);
    it.repair("mesos admin maintenance stop HOST", &[]);
    it.admin.ok(&["admin", "nodes", "remove", "a3", "--yes"]);

    // It is in the backup, and missing after the restore.
    stop_new_agent(it, "a4");
}

fn restore(it: &mut Operator, cluster: &mut Cluster) {
    let (backup, work_dir) = (cluster.dir.path().join("backup"), cluster.dir.path().join("master"));
    it.set(&["FILE"], &backup.display().to_string());
    it.repair("mesos admin masters backup FILE", &[]);
    cluster.masters[0].kill();
    fs::remove_dir_all(work_dir.join("registry")).expect("removed");
    let (from, to) = (format!("--from={}", backup.display()), format!("--work_dir={}", work_dir.display()));
    it.admin.ok(&["admin", "masters", "restore", &cluster.address(), &from, &to]);
    cluster.start_master(0);
    it.check("mesos agents state:recovering", "a4");
    it.check("mesos status", "A restore awaits your review");
    it.repair("mesos agents gone AGENT", &["--yes"]);
    it.admin.ok(&["admin", "nodes", "remove", "a4", "--yes"]);
    cluster.wait_for_agents(1);
    it.check("mesos admin masters diff", "");
    it.repair("mesos admin masters accept", &["--yes"]);
}

fn masters(it: &mut Operator, cluster: &Cluster) {
    it.repair("mesos admin accounts token", &["admin"]);
    it.check("mesos admin accounts tokens", "admin");
    let token = cluster.dir.path().join("token");
    fs::write(&token, &it.admin.token).expect("written");
    it.repair("mesos login", &[&format!("--token-file={}", token.display())]);
    it.repair("mesos admin nodes rotate-keys", &["--yes"]);

    let (token, port) = (it.admin.ok(&["admin", "nodes", "token", "--role=master"]), free_port());
    let (address, ports) =
        (format!("127.0.0.1:{port}"), [format!("--port={port}"), format!("--services_port={}", free_port())]);
    it.arguments("mesos join --master");
    assert_eq!(cluster.join("m2", &[&token, "--master", &ports[0], &ports[1]]).code, Some(0));
    it.set(&["HOST:PORT"], &address);
    it.check("mesos admin masters", &address);
    it.check("mesos admin masters --master=HOST:PORT", "standby");
    it.repair("mesos admin masters remove HOST:PORT", &[]);
    let dir = format!("--dir={}", cluster.machine_dir("m2").display());
    it.admin.ok(&["admin", "nodes", "stop", &dir]);
    fs::remove_dir_all(cluster.machine_dir("m2").join("master/registry")).expect("removed");
    it.admin.ok(&["admin", "nodes", "start", &dir]);
    it.repair("mesos admin masters add HOST:PORT", &[]);
    eventually(SOON, "it has caught up", || it.admin.ok(&["admin", "masters"]).contains("standby"));
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn every_command_of_the_runbooks_works() {
    let mut cluster = Cluster::builder().master_flags(&["--agent_ping_timeout=2secs"]).start();
    let mut it = Operator::new(cluster.admin());
    it.set(&["AGENT", "HOST"], "localhost");
    apps(&mut it, &cluster);
    frameworks(&mut it);
    agents(&mut it, &cluster);
    restore(&mut it, &mut cluster);
    masters(&mut it, &cluster);
    assert_eq!(it.left, BTreeSet::new(), "these commands have not run");
}
