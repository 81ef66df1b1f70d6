//! Backups, the review of a restore, and masters that return after a restore.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use mesos_testkit::{
    Cluster, Daemon, Machine, Role, SOON, address_list, agent, agent_command_at, capture, eventually,
    eventually_is, free_port, get, get_json, mesos, request, sleepers, unique_sleep, wait_for_master,
    wait_for_no_problems, wait_for_problem,
};
use serde_json::json;

/// Starts a single master in `dir/master`.
fn master(port: u16, dir: &Path, flags: &[&str]) -> Daemon {
    let mut machine = Machine::on_loopback(dir);
    machine.port = port;
    machine.master_flags.set(&[&format!("--masters={}", machine.master()), "--logging_level=ERROR"]);
    machine.master_flags.set(flags);
    Daemon::start(&mut machine.daemon_command(Role::Master, ""))
}

/// Runs a command in `dir` against the master on `port`, asserts its exit code, and returns its output.
#[track_caller]
fn run(port: u16, dir: &Path, args: &[&str], expected: i32) -> String {
    let (code, text) =
        capture(mesos().args(args).current_dir(dir).env("MESOS_MASTER", address_list(&[port])))
            .into_trimmed();
    assert_eq!(code, expected, "{args:?}: {text}");
    text
}

/// Restores `dir/backup` into `dir/new/master`.
fn restore(port: u16, dir: &Path) {
    run(
        port,
        dir,
        &["admin", "masters", "restore", &address_list(&[port]), "--from=backup", "--work_dir=new/master"],
        0,
    );
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_restore_changes_nothing_until_it_is_accepted() {
    let mut cluster = Cluster::builder().open().build();
    let (port, dir) = (cluster.port, cluster.dir.path().to_owned());
    let start = |dir: &Path| master(port, dir, &["--services", &format!("--services_port={}", free_port())]);
    cluster.masters[0] = start(&dir);
    cluster.start_agent(0);
    cluster.wait_for_agents(1);
    let deploy = |app: serde_json::Value| {
        fs::write(dir.join("app.json"), app.to_string()).expect("written");
        run(port, &dir, &["deploy", "app.json", "--yes"], 0)
    };
    let app = |id: &str, cmd: &str| json!({"id": id, "cmd": cmd, "cpus": 0.1, "mem": 32});
    let [v1, v2, first_run, later_run, job] = [(); 5].map(|()| unique_sleep());
    let mut db = app("/db", &format!("if mkdir data/used; then {first_run}; else {later_run}; fi"));
    db["container"] = json!({"type": "MESOS", "volumes": [{"containerPath": "data", "mode": "RW", "persistent": {"size": 10}}]});
    let running = || [&v1, &v2, &first_run, &later_run, &job].map(|command| sleepers(command).len());

    deploy(app("/web", &v1));
    run(port, &dir, &["admin", "masters", "backup", "backup"], 0);
    assert_eq!(fs::metadata(dir.join("backup")).expect("a file").permissions().mode() & 0o777, 0o600);
    deploy(app("/web", &v2));
    deploy(db.clone());
    run(port, &dir, &["submit", "--detach", "--chdir=/tmp", "--", &job], 0);
    eventually_is(SOON, "the newer tasks run", [0, 1, 1, 0, 1], running);

    cluster.masters[0].kill();
    restore(port, &dir);
    // The second start is a failover, which must not end the hold.
    for _ in 0..2 {
        cluster.masters[0].kill();
        cluster.masters[0] = start(&dir.join("new"));
        cluster.wait_for_agents(1);
        wait_for_problem(&cluster.address(), "A restore awaits your review");
    }
    for command in [&["ps"][..], &["show", "web"], &["why", "service:web"]] {
        let output = run(port, &dir, command, 0);
        assert!(output.contains("unknown") && !output.contains(" running"), "{output}");
    }
    let diff = run(port, &dir, &["admin", "masters", "diff"], 8);
    for line in ["kill     task db.", "kill     task batch.", "replace  task web.", "keep     volume db#data"]
    {
        assert!(diff.contains(line), "{line}: {diff}");
    }
    fs::write(dir.join("app.json"), db.to_string()).expect("written");
    let stored = run(port, &dir, &["deploy", "app.json", "--yes"], 6);
    assert!(stored.contains("not deployed until the restore is accepted"), "{stored}");
    let unconfirmed = run(port, &dir, &["admin", "masters", "accept"], 2);
    assert!(unconfirmed.contains("adopt    volume db#data"), "{unconfirmed}");
    assert_eq!(running(), [0, 1, 1, 0, 1]);

    run(port, &dir, &["admin", "masters", "accept", "--yes"], 0);
    eventually_is(SOON, "/web is rolled back, and /db keeps running", [1, 0, 1, 0, 0], running);
    run(port, &dir, &["restart", "db"], 0);
    assert_eq!(running(), [1, 0, 0, 1, 0], "/db finds its data");
    wait_for_no_problems(&cluster.address());
    assert!(!run(port, &dir, &["ps"], 0).contains("unknown"));
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn the_outcome_and_the_log_of_a_scheduled_run_survive_a_restart() {
    let mut cluster = Cluster::builder().open().build();
    let (port, dir) = (cluster.port, cluster.dir.path().to_owned());
    let start = || master(port, &dir, &["--services", &format!("--services_port={}", free_port())]);
    cluster.masters[0] = start();
    cluster.start_agent(0);
    cluster.wait_for_agents(1);
    // This keeps the framework active on the agent.
    run(port, &dir, &["run", "web", "--cpus=0.1", "--", &unique_sleep()], 0);
    run(port, &dir, &["run", "mail", "--cpus=0.1", "--cron=@yearly", "--", "echo bounced >&2; exit 3"], 0);
    run(port, &dir, &["run", "mail"], 0);
    wait_for_problem(&cluster.address(), "stderr: bounced");
    eventually(SOON, "the update is acknowledged", || {
        get_json(port, "/state")["frameworks"][0]["completed_tasks"].to_string().contains("mail.instance")
    });
    cluster.masters[0].kill();
    cluster.masters[0] = start();
    wait_for_problem(&cluster.address(), "stderr: bounced");
    assert!(run(port, &dir, &["logs", "service:mail"], 0).contains("bounced"));
    run(port, &dir, &["run", "--update", "mail", "--", "true"], 0);
    run(port, &dir, &["run", "mail"], 0);
    wait_for_no_problems(&cluster.address());
}

#[test]
fn an_old_master_is_refused_by_agents_and_fenced_when_it_is_reached() {
    let temporary = mesos_testkit::shared_dir();
    let (dir, [old_port, new_port, agent_port]) = (temporary.path(), [(); 3].map(|()| free_port()));
    let start_agent = |master_port| Daemon::start(&mut agent_command_at(agent_port, master_port, dir));
    let old = master(old_port, dir, &[]);
    wait_for_master(old_port);
    run(old_port, dir, &["admin", "masters", "backup", "backup"], 0);
    drop(old);
    restore(new_port, dir);
    let restored = (master(new_port, &dir.join("new"), &[]), start_agent(new_port));
    eventually(SOON, "the agent has checkpointed its ID", || dir.join("agent/meta/slaves/latest").exists());
    run(new_port, dir, &["admin", "masters", "accept", "--yes"], 0);
    drop(restored);

    let (refusing, old) = (start_agent(old_port), master(old_port, dir, &[]));
    wait_for_problem(&address_list(&[old_port]), "Agents refuse these masters");
    assert_eq!(get_json(old_port, "/slaves")["slaves"], json!([]));
    drop(refusing);

    let new = master(new_port, &dir.join("new"), &[]);
    wait_for_problem(&address_list(&[new_port]), &format!(":{old_port}"));
    let problems = get_json(new_port, "/views/problems?filter=kind:old_lineage");
    assert_eq!(problems["matching"], 1, "{problems}");
    let is_fenced = || get_json(old_port, "/masters")["fenced"] == true;
    eventually(SOON, "it is fenced", is_fenced);
    assert_ne!(get(old_port, "/state").map(|(status, _)| status), Some(200));
    eventually(SOON, "the fence is on disk", || dir.join("master/registry/fenced").exists());
    drop(old);
    let _agent = start_agent(new_port);
    wait_for_no_problems(&address_list(&[new_port]));

    drop(new);
    let _old = master(old_port, dir, &[]);
    eventually(SOON, "it stays fenced", is_fenced);
}

#[test]
fn a_failing_scheduled_backup_is_reported_until_it_succeeds() {
    let (port, temporary) = (free_port(), mesos_testkit::shared_dir());
    let (dir, backups) = (temporary.path(), temporary.path().join("backups"));
    let daemons = (master(port, dir, &[&format!("--backup_dir={}", backups.display())]), agent(port, dir));
    wait_for_problem(&address_list(&[port]), "Scheduled backups are failing");
    fs::create_dir(&backups).expect("created");
    wait_for_no_problems(&address_list(&[port]));
    let written = fs::read_dir(&backups).expect("a directory").flatten().next().expect("a backup");
    fs::copy(written.path(), dir.join("backup")).expect("copied");
    drop(daemons);
    restore(port, dir);
}

#[test]
fn only_an_administrator_downloads_a_backup_or_accepts_a_restore() {
    let (port, dir) = (free_port(), mesos_testkit::shared_dir());
    let accounts = ["admin", "alice"].map(|name| json!({"principal": name, "secret": "s"}));
    let file = dir.path().join("accounts");
    fs::write(&file, json!({"credentials": accounts}).to_string()).expect("written");
    let acls = json!({"deploy_services": [
        {"principals": {"values": ["admin"]}, "groups": {"values": ["/"]}},
        {"principals": {"type": "ANY"}, "groups": {"type": "NONE"}},
    ]});
    let (credentials, acls) = (format!("--credentials={}", file.display()), format!("--acls={acls}"));
    let _master = master(port, dir.path(), &[&credentials, &acls, "--authenticate_http_readwrite"]);
    for (who, expected) in [("admin", 200), ("alice", 403), ("nobody", 401)] {
        let account = mesos_auth::Account::new(who, "s").basic();
        let headers = [("Content-Type", "application/json"), ("Authorization", &account)];
        for (method, path, body) in [("GET", "/masters/backup", ""), ("POST", "/masters/accept", "[]")] {
            eventually_is(SOON, &format!("{who}: {path}"), Some(expected), || {
                request(port, method, path, &headers, body.as_bytes()).map(|(status, _)| status)
            });
        }
    }
}

#[test]
fn a_backup_goes_to_stdout_and_is_restored_only_once_its_leader_has_stopped() {
    let (port, temporary) = (free_port(), mesos_testkit::shared_dir());
    let dir = temporary.path();
    let leader = master(port, dir, &[]);
    wait_for_master(port);
    let args = ["admin", "masters", "backup", "-", "--master", &address_list(&[port])];
    let output = mesos().args(args).current_dir(dir).output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    fs::write(dir.join("backup"), output.stdout).expect("written");
    let early =
        ["admin", "masters", "restore", &address_list(&[port]), "--from=backup", "--work_dir=new/master"];
    assert!(run(port, dir, &early, 6).contains("nothing was restored"));
    drop(leader);
    restore(port, dir);
}
