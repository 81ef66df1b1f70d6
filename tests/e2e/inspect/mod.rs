//! The read-only commands against a real cluster, with piped output.

mod daemons;
mod terminal;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Stdio;

use mesos_testkit::{
    Cluster, Daemon, SOON, capture, eventually, free_port, get, master, mesos, unique_sleep,
};

/// Runs `mesos` as a member. Returns the exit code, stdout and stderr.
fn run(cluster: &Cluster, words: &[&str]) -> (Option<i32>, String, String) {
    cluster.run(words).into_parts()
}

fn columns(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

#[test]
fn why_explains_the_latest_run_of_a_program() {
    let cluster = Cluster::start();
    cluster.execute("backup2", "exit 4").wait(SOON);
    for (script, answer) in [("exit 3", "Task backup failed"), ("true", "Task backup finished")] {
        cluster.execute("backup", script).wait(SOON);
        eventually(SOON, answer, || run(&cluster, &["why", "backup"]).1.starts_with(answer));
    }
    let (_, why, _) = run(&cluster, &["why", "backup"]);
    assert!(why.contains("2 tasks have this ID"), "{why}");
}

#[test]
fn lists_show_what_runs_and_what_failed() {
    let cluster = Cluster::start();
    let sleep = unique_sleep();
    let _web = cluster.execute("web", &sleep);
    assert_eq!(run(&cluster, &["tasks", "web", "--until=state:running", "--timeout=1mins"]).0, Some(0));
    cluster.execute("backup", "echo no tape >&2; exit 3").wait(SOON);

    let (code, out, error) = run(&cluster, &["tasks"]);
    assert_eq!((code, error.as_str()), (Some(0), ""));
    let lines: Vec<_> = out.lines().collect();
    assert_eq!(columns(lines[0]), ["STATE", "AGE", "NAME", "HOST", "CPUS", "MEM", "ID"]);
    assert!(lines[1].starts_with("failed"), "{out}");
    assert!(lines[1].ends_with("backup  exited with status 3"), "{out}");
    assert!(lines[2].starts_with("running"), "{out}");
    assert!(lines[2].ends_with("web"), "{out}");

    assert_eq!(run(&cluster, &["tasks", "state:failed", "-o", "name"]).1, "backup\n");
    let (_, json, _) = run(&cluster, &["tasks", "-o", "json", "name:web"]);
    let json: serde_json::Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!((&json[0]["state"], &json[0]["cpus"]), (&"running".into(), &1.0.into()));
    for (list, name, state) in [("tasks", "web", "running"), ("agents", "S0", "active")] {
        let (_, json, _) = run(&cluster, &[list, "show", name, "-o", "json"]);
        assert_eq!(serde_json::from_str::<serde_json::Value>(&json).expect("JSON")["state"], state);
    }
    let (_, shown, _) = run(&cluster, &["tasks", "show", "backup"]);
    assert!(shown.contains("exited with status 3"), "{shown}");
    assert!(shown.contains("failed"), "{shown}");
    assert!(shown.contains("sandbox  /frameworks/"), "{shown}");
    assert!(shown.contains("/executors/backup/runs/latest"), "{shown}");
    eventually(SOON, "its framework has ended", || {
        run(&cluster, &["why", "backup"]).1.starts_with("Task backup failed")
    });
    let (_, why, _) = run(&cluster, &["why", "backup"]);
    assert!(
        ["exited with status 3", "  no tape\n", "mesos logs backup"].iter().all(|it| why.contains(it)),
        "{why}"
    );
    let text = run(&cluster, &["why", "task:web", "-o", "json"]).1;
    assert!(text.contains(r#""answer":"Task web is running"#), "{text:?}");
    // The syntax of the Apache Mesos CLI.
    let text = run(&cluster, &["task", "inspect", "backup"]).1;
    assert!(text.contains("exited with status 3"), "{text:?}");
    let text = run(&cluster, &["framework", "inspect", "web"]).1;
    assert!(text.contains("connected"), "{text:?}");
    let text = run(&cluster, &["agent", "inspect", "S0"]).1;
    assert!(text.contains("active"), "{text:?}");
    assert_eq!(run(&cluster, &["admin", "masters", "state:leader", "-o", "name"]).1.lines().count(), 1);
    let (_, agents, _) = run(&cluster, &["agents", "--no-header"]);
    assert_eq!(columns(&agents)[1..4], ["active", "1", "1/4"], "{agents}");
    let (_, frameworks, _) = run(&cluster, &["frameworks", "state:connected"]);
    assert!(frameworks.contains("web"), "{frameworks}");
    assert!(!frameworks.contains("backup"), "{frameworks}");

    let ui = format!("https://{}/#/tasks?filter=state:failed\n", cluster.address());
    assert_eq!(run(&cluster, &["ui", "tasks", "state:failed"]).1, ui);
    let text = run(&cluster, &["api", "GET_AGENTS"]).1;
    assert!(text.contains("agent_info"), "{text:?}");
    assert!(run(&cluster, &["why", "web", "S0"]).1.starts_with("S0: "));

    // Lists are as wide as the terminal.
    let each = "for list in agents tasks frameworks roles masters quota; do $MESOS $list -o wide; done";
    let mut terminal = cluster.member().program("script".as_ref());
    terminal.args(["-qec", &format!("stty cols 80; {each}"), "/dev/null"]).env("NO_COLOR", "1");
    terminal.env("MESOS", env!("CARGO_BIN_EXE_mesos"));
    let mut terminal =
        terminal.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("`script` of util-linux");
    // `script` exits when its stdin closes.
    let input = terminal.stdin.take();
    let shown = terminal.wait_with_output().expect("it ends").stdout;
    drop(input);
    let shown = String::from_utf8_lossy(&shown).into_owned();
    assert!(shown.contains("FRAMEWORK"), "{shown}");
    assert!(shown.lines().all(|line| line.trim_end().chars().count() <= 80), "{shown}");

    let (code, status, _) = run(&cluster, &["status"]);
    assert_eq!(code, Some(8), "{status}");
    assert!(status.contains("1 master · 1 agent · 1 task\ncpus 25 %"), "{status}");
    assert!(status.contains("! 1 task of backup failed  exited with status 3"), "{status}");
    assert!(status.contains("    mesos why task:backup\n"), "{status}");
}

#[test]
fn errors_say_what_to_do_and_have_their_exit_codes() {
    let cluster = Cluster::start();
    for (words, code, why) in [
        (&["agents", "show", "m77"][..], 3, "no agent `m77`"),
        (
            &["tasks", "state:bogus"],
            2,
            "`bogus` is not a valid state; expected one of staging, starting, running",
        ),
        (&["tasks", "stat:failed"], 2, "`stat:` is unknown; a filter has words, and id:, name:"),
        (&["tasks", "--sort=wait"], 2, "`wait` is not a column; sort by one of id"),
        (&["why", "spark"], 3, "no stack, service or job is named `spark`"),
        (&["agents", "--until=state:drained", "--timeout=10ms"], 7, "0 of 1 agents match `state:drained`"),
        (&["agents", "--context=prod", "--master=m1:5050"], 2, "are mutually exclusive"),
        (&["agent", "list"], 2, "`mesos agents` lists them"),
    ] {
        let (found, _, error) = run(&cluster, words);
        assert_eq!(found, Some(code), "{words:?}: {found:?} {error}");
        assert!(error.contains(why), "{words:?}: {found:?} {error}");
    }
    let (code, out, _) = run(&cluster, &["status", "not:kind:agent_defect"]);
    assert_eq!((code, out.lines().count()), (Some(0), 2), "without problems: {out}");
    let nobody = mesos().args(["tasks", "--master=127.0.0.1:1"]).output().expect("it runs");
    assert_eq!(nobody.status.code(), Some(5));
}

#[test]
fn a_task_that_cannot_start_is_explained_at_once() {
    let cluster = Cluster::open();
    assert_eq!(run(&cluster, &["admin", "quota", "set", "eng", "--guarantee=cpus:4"]).0, Some(0));
    assert_eq!(run(&cluster, &["reservations", "add", "S0", "disk:1000", "--role=db"]).0, Some(0));
    for (resources, why) in [
        ("cpus:1;mem:10", "nothing in the next cycle (what is left is held back for role eng)."),
        (
            "disk:500",
            "waiting: 1 agent has room for disk:500, with resources that are reserved for a role. But",
        ),
        ("cpus:64;mem:10", "waiting: No agent has cpus:64. The largest has cpus:4"),
        ("cpu:1", "waiting: No agent has a resource `cpu`. Did you mean `cpus`?"),
    ] {
        let log = cluster.dir.path().join("waits.log");
        let errors = std::fs::File::create(&log).expect("a file");
        let _waits = Daemon::start(
            mesos()
                .args(["execute", "--command=true", &format!("--resources={resources}")])
                .arg(format!("--master={}", cluster.address()))
                .stdout(Stdio::null())
                .stderr(errors),
        );
        eventually(SOON, "it says why", || {
            std::fs::read_to_string(&log).is_ok_and(|text| text.contains(why))
        });
    }
}

#[test]
fn events_stream_until_stdout_closes() {
    let cluster = Cluster::start();
    let log = cluster.dir.path().join("events.log");
    let mut follows = Daemon::start(
        cluster
            .command()
            .args(["events", "kind:task", "-o", "jsonl"])
            .stdout(std::fs::File::create(&log).expect("a file")),
    );
    let seen = || std::fs::read_to_string(&log).unwrap_or_default();
    eventually(SOON, "a task is seen from its begin to its end", || {
        cluster.execute("seen", "true").wait(SOON);
        seen().contains(r#""name":"seen""#) && seen().contains(r#""state":"finished""#)
    });
    assert!(follows.is_running());
    // Each task state appears once.
    let text = seen();
    let events = text.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let mut states: Vec<_> = events.map(|it| (it["link"].to_string(), it["state"].to_string())).collect();
    let n = states.len();
    states.sort_unstable();
    states.dedup();
    assert_eq!(states.len(), n, "{text}");
}

#[test]
fn events_name_the_host_of_an_agent_that_is_unreachable_or_gone() {
    let cluster = Cluster::open();
    let host = run(&cluster, &["agents", "-o", "name"]).1;
    let hosts = |state: &str| {
        let events = mesos_testkit::get_json(cluster.port, &format!("/views/events?filter=state:{state}"));
        events["rows"][0]["name"].as_str().map(|name| format!("{name}\n"))
    };
    assert_eq!(hosts("unreachable"), None);
    cluster.agents[0].signal("-STOP");
    eventually(SOON, "it is unreachable", || hosts("unreachable,gone").is_some());
    cluster.agents[0].signal("-CONT");
    assert_eq!((hosts("unreachable"), hosts("gone")), (Some(host.clone()), None));
    cluster.wait_for_agents(1);
    let (code, _, error) = run(&cluster, &["admin", "maintenance", "start", host.trim(), "--yes"]);
    assert_eq!(code, Some(0), "{error}");
    eventually(SOON, "it is gone", || hosts("gone").is_some());
    assert_eq!(hosts("gone"), Some(host));
}

#[test]
fn a_followed_list_shows_the_rows_that_leave_its_filter() {
    let cluster = Cluster::start();
    let log = cluster.dir.path().join("tasks.log");
    let mut follows = cluster.command();
    follows.args(["tasks", "state:running", "-w"]);
    let _follows = Daemon::start(follows.stdout(std::fs::File::create(&log).expect("a file")));
    let seen = |state: &str| std::fs::read_to_string(&log).is_ok_and(|text| text.contains(state));
    let end = cluster.dir.path().join("end");
    let _web = cluster.execute("web", &format!("until [ -e {} ]; do sleep 0.1; done", end.display()));
    eventually(SOON, "it runs", || seen("running"));
    std::fs::write(end, "").expect("written");
    eventually(SOON, "its end is shown", || seen("finished"));
}

#[test]
fn watch_prints_changes() {
    let cluster = Cluster::start();
    let watch = |name: &str, words: &[&str]| {
        let log = cluster.dir.path().join(name);
        let mut command = cluster.command();
        command.args(words);
        (Daemon::start(command.stdout(std::fs::File::create(&log).expect("a file"))), log)
    };
    let (_status, problems) = watch("status.log", &["status", "-w"]);
    let (_why, answers) = watch("why.log", &["why", "S0", "-w"]);
    let read = |path: &std::path::Path| std::fs::read_to_string(path).unwrap_or_default();
    eventually(SOON, "an answer", || read(&answers).lines().count() == 1);
    assert_eq!(read(&problems), "", "there is no problem");
    cluster.execute("backup", "exit 3").wait(SOON);
    let told = "! 1 task of backup failed  exited with status 3\n";
    eventually(SOON, "the problem is told", || read(&problems) == told);
}

#[test]
fn a_followed_list_has_one_line_for_each_change() {
    let cluster = Cluster::start();
    let log = cluster.dir.path().join("tasks.log");
    let _follows = Daemon::start(
        cluster
            .command()
            .args([
                "tasks",
                "-w",
                "-o",
                "jsonl",
                "state:finished",
                // The reason may arrive after the state, as a separate change.
                "reason:exited with status 0",
            ])
            .stdout(std::fs::File::create(&log).expect("a file")),
    );
    let seen = || std::fs::read_to_string(&log).unwrap_or_default();
    // Each new task is inserted at the top and shifts the other rows.
    for name in ["one", "two", "three"] {
        cluster.execute(name, "true").wait(SOON);
        eventually(SOON, "it is seen", || seen().contains(&format!(r#""name":"{name}""#)));
    }
    assert_eq!(seen().lines().count(), 3, "{}", seen());
}

#[test]
fn contexts_name_clusters() {
    let cluster = Cluster::open();
    let run = |words: &[&str]| {
        capture(mesos().args(words).env("XDG_CONFIG_HOME", cluster.dir.path())).into_combined()
    };
    let address = cluster.address();
    assert_eq!(
        run(&["contexts", "add", "test", "--master", &address]),
        (Some(0), format!("   CONTEXT  MASTERS\n*  test     {address}\n"))
    );
    assert_eq!(run(&["contexts", "add", "prod", "--master", "m1:5050"]).0, Some(0));
    assert!(run(&["agents"]).1.contains("active"), "the first context is chosen");
    let actual = run(&["--context", "test", "agents"]).1;
    assert!(actual.contains("active"), "{actual:?}");
    let (code, said) = run(&["--context", "test", "agents", "deactivate", "S0"]);
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("deactivated"), "{said}");
    let actual = run(&["agents", "--context=test", "reactivate", "S0"]).1;
    assert!(actual.contains("active"), "{actual:?}");
    assert_eq!(run(&["--context", "test", "execute", "--command=true"]).0, Some(0));
    let (code, why) = run(&["agents", "--context=dev"]);
    assert_eq!(code, Some(3), "{why}");
    assert!(why.contains("no context `dev`; there are prod, test"), "{why}");
    let config = cluster.dir.path().join("mesos/config.toml");
    let mode = std::os::unix::fs::MetadataExt::mode(&std::fs::metadata(&config).expect("a file"));
    assert_eq!(mode & 0o777, 0o600);

    // An update keeps the other settings, and is written through a symlink.
    let target = cluster.dir.path().join("dotfile.toml");
    std::fs::rename(&config, &target).expect("renamed");
    std::os::unix::fs::symlink(&target, &config).expect("a link");
    let secret = cluster.dir.path().join("secret");
    std::fs::write(&secret, "password").expect("written");
    let secret = format!("--secret-file={}", secret.display());
    let account = ["contexts", "add", "prod", "--master=m1:1", "--principal=alice", &secret];
    assert_eq!(run(&account).0, Some(0));
    assert_eq!(run(&["contexts", "add", "prod", "--master=m2:1"]).0, Some(0));
    assert_eq!(run(&["contexts", "add", "prod", "--master=m2:1", "--token-file=/missing"]).0, Some(2));
    let text = std::fs::read_to_string(&target).expect("a file");
    assert!(["m2:1", "alice", "/secret"].iter().all(|it| text.contains(it)), "{text}");
    assert_eq!(run(&["contexts", "add", "", "--master=m2:1"]).0, Some(2));
}

#[test]
fn packages_get_a_manual_page_for_each_command() {
    let root = tempfile::tempdir().expect("a directory");
    let (bin, dir) = (root.path().join("usr/bin"), root.path().join("usr/share/man/man1"));
    std::fs::create_dir_all(&bin).expect("a directory");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_mesos"), bin.join("mesos")).expect("a link");
    let script = |name: &str, action: &str| {
        let mut shell = std::process::Command::new("sh");
        shell.arg(format!("{}/../packaging/{name}", env!("CARGO_MANIFEST_DIR"))).arg(action);
        assert!(shell.env("DPKG_ROOT", root.path()).status().expect("it runs").success());
    };
    // `configure` would add a user to this machine.
    script("postinst", "abort-upgrade");
    for name in ["mesos", "mesos-agents", "mesos-agents-drain"] {
        let page = std::fs::read_to_string(dir.join(format!("{name}.1"))).expect("a page");
        assert!(page.contains(".TH"), "{page}");
        assert!(page.contains(".SH SYNOPSIS"), "{page}");
    }
    assert!(!dir.join("mesos-pi-executor.1").exists(), "hidden commands have none");
    script("postrm", "remove");
    assert_eq!(std::fs::read_dir(&dir).expect("a directory").count(), 0);
}

#[test]
fn the_actors_of_a_master_and_of_an_agent_are_listed() {
    let cluster = Cluster::open();
    assert_eq!(run(&cluster, &["agents", "--until=state:active", "--timeout=1mins"]).0, Some(0));
    let (_, agents, _) = run(&cluster, &["agents", "-o", "jsonl"]);
    let agent: serde_json::Value = serde_json::from_str(&agents).expect("one agent");
    let by = |field: &str| agent[field].as_str().expect(field);
    for (node, actor) in [(None, "master"), (Some(by("id")), "slave(1)"), (Some(by("address")), "slave(1)")] {
        let arguments: Vec<&str> = ["actors", "--for=10ms"].into_iter().chain(node).collect();
        let (code, table, error) = run(&cluster, &arguments);
        assert_eq!(code, Some(0), "{error}");
        assert!(table.lines().any(|row| row.split(' ').next() == Some(actor)), "{table}");
    }
    for (flag, start) in [("--messages", "FROM"), ("--json", "{")] {
        let (_, output, error) = run(&cluster, &["actors", "--for=10ms", flag]);
        assert!(output.starts_with(start), "{output}{error}");
    }
    assert_eq!(run(&cluster, &["actors", "nowhere"]).0, Some(3));
}

#[test]
fn the_state_of_a_cluster_is_collected_without_secrets() {
    let cluster = Cluster::open();
    let mut web = mesos();
    web.args(["execute", "--name=web", r#"--env={"KEY":"hidden"}"#, "--command=sleep 901"]);
    let _web = Daemon::start(web.arg(format!("--master={}", cluster.address())).stderr(Stdio::null()));
    assert_eq!(run(&cluster, &["tasks", "web", "--until=state:running", "--timeout=1mins"]).0, Some(0));
    let file = cluster.dir.path().join("debug.tar.gz");
    let (code, said, error) = run(&cluster, &["debug", "--for=10ms", &format!("--out={}", file.display())]);
    assert_eq!(code, Some(0), "{said}{error}");
    assert!(said.contains("from 1 master and 1 agent"), "{said}{error}");
    let unpack = |what: &str| {
        let unpacked = std::process::Command::new("tar").arg(what).arg(&file).output().expect("tar");
        String::from_utf8_lossy(&unpacked.stdout).into_owned()
    };
    let names = unpack("-tzf");
    for name in
        ["cluster/state.json", "/metrics-after.json", "cluster/why-", "/containers.json", "missing.txt"]
    {
        assert!(names.contains(name), "no {name} in\n{names}");
    }
    let all = unpack("-xzOf");
    assert!(all.contains("sleep 901"), "{all:?}");
    assert!(!all.contains("hidden"), "{all:?}");
}

#[test]
fn completions_are_valid_for_a_shell() {
    let done = mesos().args(["completion", "bash"]).output().expect("it runs");
    let script = String::from_utf8(done.stdout).expect("text");
    assert!(script.contains("frameworks"), "{script:?}");
    let mut bash = std::process::Command::new("bash").arg("-n").stdin(Stdio::piped()).spawn().expect("bash");
    std::io::Write::write_all(bash.stdin.as_mut().expect("piped"), script.as_bytes()).expect("written");
    assert!(bash.wait().expect("it ends").success());
}

/// Opens `/live` as the web UI does. Returns the connection and the first bytes of the response.
fn page(port: u16) -> (TcpStream, String) {
    let mut page = TcpStream::connect(("127.0.0.1", port)).expect("the master listens");
    page.set_read_timeout(Some(SOON)).expect("a timeout");
    let head = "Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: bWVzb3M=";
    write!(page, "GET /live HTTP/1.1\r\nHost: localhost\r\n{head}\r\n\r\n").expect("it asks");
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        page.read_exact(&mut byte).expect("an answer");
        answer.push(byte[0]);
    }
    (page, String::from_utf8_lossy(&answer).into_owned())
}

/// Encodes a client WebSocket text frame with a zero mask.
fn frame(text: &str) -> Vec<u8> {
    let length = u8::try_from(text.len()).expect("a short text");
    [&[0x81, 0x80 | length, 0, 0, 0, 0], text.as_bytes()].concat()
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn web_ui_clients_cannot_overload_a_master() {
    let dir = tempfile::tempdir().expect("a directory");
    let port = free_port();
    let daemon = master(port, dir.path());
    eventually(SOON, "the master serves", || get(port, "/views/summary").is_some_and(|it| it.0 == 200));
    let resident = || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", daemon.pid())).unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap_or_default();
        line.trim_end_matches("kB").trim().parse::<u64>().expect("a number") / 1024
    };
    let before = resident();

    let mut pages: Vec<_> = (0..500).map(|_| page(port).0).collect();
    let (mut refused, _) = page(port);
    let mut why = Vec::new();
    refused.read_to_end(&mut why).expect("it is closed");
    assert!(String::from_utf8_lossy(&why).contains("500 live views are open"));

    // A client that keeps sending and never reads. The master stops reading or closes the connection.
    let silent = &mut pages[0];
    silent.set_write_timeout(Some(std::time::Duration::from_secs(1))).expect("a timeout");
    let asks = frame(r#"{"id":1,"view":"nothing is called that"}"#).repeat(1000);
    let _ = (0..1000).try_for_each(|_| silent.write_all(&asks));
    let grown = resident().saturating_sub(before);
    assert!(grown < 60, "500 pages cost the master {grown} MB");

    let (status, _) = get(port, &format!("/views/tasks?filter={}", "x".repeat(1 << 20))).unwrap_or_default();
    assert_ne!(status, 200, "a filter of a megabyte is refused, or the connection is closed");
    let (status, why) = get(port, &format!("/views/tasks?filter={}", "x".repeat(5000))).expect("an answer");
    assert_eq!(status, 400, "{status} {why}");
    assert!(why.contains("a filter may have 4000 bytes"), "{status} {why}");

    drop(pages);
    eventually(SOON, "there is room again", || {
        let (mut page, _) = page(port);
        let _ = page.write_all(&frame(r#"{"id":1,"view":"summary"}"#));
        let mut first = [0; 20];
        page.read_exact(&mut first).is_ok() && String::from_utf8_lossy(&first).contains(r#"{"id":1"#)
    });
}

#[test]
fn concurrently_added_contexts_are_all_kept() {
    let home = tempfile::tempdir().expect("a directory");
    let contexts = || {
        let mut command = mesos_testkit::mesos();
        command.arg("contexts").env("HOME", home.path()).env("XDG_CONFIG_HOME", home.path());
        command.stdout(std::process::Stdio::piped());
        command
    };
    let add = |n| contexts().args(["add", &format!("c{n}"), "--master=a:1"]).spawn().expect("it starts");
    for child in (0..8).map(add).collect::<Vec<_>>() {
        let output = child.wait_with_output().expect("it exits");
        assert!(output.status.success(), "{output:?}");
    }
    let listed = String::from_utf8(contexts().output().expect("it runs").stdout).expect("text");
    assert_eq!(listed.matches("a:1").count(), 8, "{listed}");
}
