//! The task commands (`logs`, `files`, `cp`, `exec`, `attach`, `execute`) against a real cluster, with piped
//! output.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Stdio;
use std::sync::mpsc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use mesos_api::v1::{ContainerInfo, TtyInfo, container_info, tty_info};
use mesos_testkit::framework::Framework;
use mesos_testkit::{
    Cluster, Daemon, SOON, agent_command, agent_command_at, eventually, get_json, mesos, unique_sleep,
};
use serde_json::json;

fn run(cluster: &Cluster, words: &[&str]) -> (Option<i32>, String, String) {
    cluster.run(words).into_parts()
}

#[test]
fn logs_begin_at_an_age_or_a_time_and_fail_without_a_sandbox() {
    let cluster = Cluster::open();
    let framework = Framework::start(cluster.port);
    framework.launch("ends", "pwd");
    framework.until("ends", "TASK_FINISHED");
    let since = |when: &str| run(&cluster, &["logs", "--since", when, "ends"]);
    let (_, sandbox, _) = since("10m");
    assert_eq!(since("2020-01-01T00:00:00Z").1, sandbox);
    assert_eq!(since("2200-01-01T00:00:00+01:00"), (Some(0), String::new(), String::new()));
    assert_eq!(since("yesterday").0, Some(2));
    std::fs::remove_dir_all(sandbox.trim()).expect("the task has printed its sandbox");
    let (code, _, said) = run(&cluster, &["logs", "ends"]);
    assert!(code == Some(3) && said.contains("the sandbox was deleted"), "{code:?} {said}");
}

#[test]
fn a_program_that_cannot_be_executed_has_the_status_that_a_shell_gives_it() {
    let cluster = Cluster::open();
    let execute = |program| run(&cluster, &["execute", "--no-shell", "--command", program]).0;
    assert_eq!(["/no/such/program", "/etc/passwd"].map(execute), [Some(127), Some(126)]);
}

#[test]
fn the_output_and_files_of_tasks_are_read() {
    let cluster = Cluster::open();
    let framework = Framework::start(cluster.port);
    framework.launch("writes", "mkdir sub; echo in > sub/file; echo one; echo two; echo bad >&2; sleep 1000");
    framework.launch("other", "echo three; sleep 1000");
    framework.until("writes", "TASK_RUNNING");
    framework.until("other", "TASK_RUNNING");
    let mut read = Default::default();
    eventually(SOON, "the output", || {
        read = run(&cluster, &["logs", "writes"]);
        read == (Some(0), "one\ntwo\n".to_owned(), "bad\n".to_owned())
    });
    assert_eq!(run(&cluster, &["logs", "--tail=1", "--stdout", "writes"]).1, "two\n");
    eventually(SOON, "the other output", || run(&cluster, &["logs", "other"]).1 == "three\n");
    let (_, both, _) = run(&cluster, &["logs", "state:running"]);
    let mut lines: Vec<_> = both.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, ["other | three", "writes ! bad", "writes | one", "writes | two"]);
    let (code, list, _) = run(&cluster, &["files", "writes"]);
    let names: Vec<_> = list.lines().skip(1).filter_map(|line| line.split_whitespace().last()).collect();
    assert_eq!((code, names), (Some(0), vec!["stderr", "stdout", "sub/"]), "{list}");
    assert_eq!(run(&cluster, &["files", "writes:sub/file"]), (Some(0), "in\n".to_owned(), String::new()));
    assert_eq!(run(&cluster, &["files", "writes:none"]).0, Some(3));
    let copies = cluster.dir.path().join("copies");
    let to = copies.display().to_string();
    assert_eq!(run(&cluster, &["cp", "writes:sub/file", "-"]), (Some(0), "in\n".to_owned(), String::new()));
    assert_eq!(run(&cluster, &["cp", "writes:", &to]).0, Some(0));
    let copied = |name: &str| std::fs::read_to_string(copies.join(name)).expect("a copy");
    assert_eq!([copied("stdout"), copied("sub/file")], ["one\ntwo\n", "in\n"]);
    let (code, _, said) = run(&cluster, &["cp", "writes:stdout", &to]);
    assert_eq!(code, Some(6), "{said}");
    assert!(said.contains("stdout` will be overwritten; pass --yes"), "{said}");
    assert_eq!(run(&cluster, &["cp", "writes:stdout", &to, "--yes"]).0, Some(0));
    assert_eq!(run(&cluster, &["cp", "writes:none", &to]).0, Some(3));
    assert_eq!(run(&cluster, &["cp", "writes", &to]).0, Some(2));
    assert_eq!(run(&cluster, &["logs", "nobody"]).0, Some(3));

    // A directory is copied as far as possible, with its permissions.
    let script =
        r#"mkdir odd; cd odd; touch "$(printf 'a\377')" z; chmod 700 z; mkfifo fifo; ln -s none link"#;
    assert_eq!(run(&cluster, &["exec", "-i=false", "writes", "--", "sh", "-c", script]).0, Some(0));
    let (code, _, stderr) = run(&cluster, &["cp", "writes:odd", &to]);
    assert_eq!(code, Some(1), "{stderr}");
    for skipped in ["not UTF-8", "`odd/fifo`", "`odd/link`"] {
        assert!(stderr.contains(skipped), "{stderr}");
    }
    assert_eq!(run(&cluster, &["cp", "writes:odd/z", &to]).0, Some(0));
    for name in ["odd/z", "z"] {
        let metadata = std::fs::metadata(copies.join(name)).expect("a copy");
        assert_eq!(std::os::unix::fs::MetadataExt::mode(&metadata) & 0o777, 0o700, "{name}");
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_stalled_agent_is_named_and_does_not_prevent_a_debug_bundle() {
    let cluster = Cluster::open();
    let framework = Framework::start(cluster.port);
    framework.launch("writes", "sleep 1000");
    framework.until("writes", "TASK_RUNNING");
    let bundle = cluster.dir.path().join("debug.tar.gz");
    cluster.agents[0].signal("-STOP");
    let files = run(&cluster, &["files", "writes"]);
    let debug = run(&cluster, &["debug", "--for=0s", &format!("--out={}", bundle.display())]);
    cluster.agents[0].signal("-CONT");
    assert!(files.0 == Some(5), "{files:?}");
    assert!(files.2.starts_with("mesos: agent "), "{files:?}");
    assert!(debug.0 == Some(0), "{debug:?}");
    assert!(debug.2.contains("skipping agent-"), "{debug:?}");
    assert!(bundle.exists(), "{debug:?}");
}

#[test]
fn logs_have_the_order_and_the_time_in_which_they_were_written() {
    let cluster = Cluster::open();
    let framework = Framework::start(cluster.port);
    // Each line waits until the previous one is in its file, because two pipes have no order.
    let say = r#"say() { echo $1 >/dev/$2; until grep -q $1 $2; do sleep 0.01; done; }"#;
    let script = "say one stdout; say two stderr; say three stdout; until [ -e go ]; do sleep 0.05; done; \
                  say four stderr; say five stdout; exec sleep 1000";
    framework.launch_with("web", &format!("{say}; {script}"), |task| {
        let check =
            br#"{"type": "COMMAND", "command": {"value": "echo checked; echo checked >&2; touch checked"},
                         "delay_seconds": 0, "interval_seconds": 0.1}"#;
        task.health_check = Some(mesos_api::json::from_slice(check).expect("a check"));
    });
    let merged = |flags: &[&str]| {
        let (mut from, to) = std::io::pipe().expect("a pipe");
        let mut command = mesos();
        command.args(["logs", "web"]).args(flags).env("MESOS_MASTER", cluster.address());
        command.stdout(to.try_clone().expect("a pipe")).stderr(to).status().expect("it runs");
        drop(command);
        let mut text = String::new();
        from.read_to_string(&mut text).expect("text");
        text
    };
    let exec = |words: &[&str]| run(&cluster, &[&["exec", "-i=false", "web", "--"], words].concat()).0;
    eventually(SOON, "a check has run", || exec(&["ls", "checked"]) == Some(0));
    eventually(SOON, "the first lines are too old", || {
        merged(&[]) == "one\ntwo\nthree\n" && merged(&["--since=3secs"]).is_empty()
    });
    assert_eq!(exec(&["touch", "go"]), Some(0));
    eventually(SOON, "the last line", || merged(&[]).contains("five"));
    assert_eq!(merged(&[]), "one\ntwo\nthree\nfour\nfive\n");

    let stamped = merged(&["--timestamps"]);
    let time = |line: &str| line.split(' ').next()?.parse::<jiff::Timestamp>().ok();
    let times: Vec<_> = stamped.lines().map(|line| time(line).expect("a time")).collect();
    assert!(times.len() == 5 && times.is_sorted(), "{stamped}");
    assert!(times[3].duration_since(times[2]).as_secs() >= 2, "{stamped}");
    // However long the command takes to start, it can only leave out more.
    let age = jiff::Timestamp::now().duration_since(times[2]).as_millis() - 100;
    let recent = merged(&[&format!("--since={age}ms")]);
    assert!("four\nfive\n".ends_with(&recent), "{recent}");
    assert_eq!(merged(&["--since=1hrs"]), merged(&[]));
}

#[test]
fn commands_fail_if_their_output_is_lost() {
    let cluster = Cluster::open();
    let framework = Framework::start(cluster.port);
    framework.launch("web", "echo hello; exec sleep 1000");
    eventually(SOON, "its output", || run(&cluster, &["logs", "web"]).1 == "hello\n");
    let run_into = |stdout: Stdio, words: &[&str]| {
        let mut command = mesos();
        command.args(words).env("MESOS_MASTER", cluster.address()).stdin(Stdio::null()).stdout(stdout);
        let output = command.output().expect("it runs");
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let closed_pipe = || Stdio::from(std::io::pipe().expect("a pipe").1);
    // These commands kill what they have started, so they must not report success.
    for words in
        [&["execute", "--command=while echo a; do sleep 0.1; done"][..], &["exec", "web", "--", "yes"]]
    {
        let (code, stderr) = run_into(closed_pipe(), words);
        assert_eq!(code, Some(141), "{words:?}: {stderr}");
    }
    assert_eq!(run_into(closed_pipe(), &["logs", "web"]).0, Some(0));
    for words in [&["logs", "web"][..], &["files", "web:stdout"], &["cp", "web:stdout", "-"]] {
        let full = std::fs::File::options().write(true).open("/dev/full").expect("/dev/full");
        let (code, stderr) = run_into(full.into(), words);
        assert_eq!(code, Some(1), "{words:?}: {stderr}");
        assert!(stderr.contains("os error 28"), "{words:?} names ENOSPC: {stderr}");
    }
    let (code, _, stderr) = run(&cluster, &["execute", "--command=rm stdout; ln -s /etc/passwd stdout"]);
    assert_eq!(code, Some(9), "{stderr}");
}

#[test]
fn exec_runs_a_command_in_a_task_container() {
    let cluster = Cluster::open();
    let framework = Framework::start(cluster.port);
    framework.launch_with("web", "export COLOR=red; touch here; exec sleep 1000", |task| {
        let environment = mesos_api::json::from_slice(br#"{"variables":[{"name":"COLOR","value":"green"}]}"#);
        task.command.as_mut().expect("a command").environment = Some(environment.expect("an environment"));
    });
    framework.until("web", "TASK_RUNNING");
    eventually(SOON, "its file", || run(&cluster, &["exec", "web", "--", "ls", "here"]).0 == Some(0));
    let script = "echo $COLOR; echo bad >&2; exit 7";
    let done = run(&cluster, &["exec", "-i=false", "web", "--", "sh", "-c", script]);
    assert_eq!(done, (Some(7), "green\n".to_owned(), "bad\n".to_owned()));
    assert_eq!(run(&cluster, &["exec", "web", "--", "/no/such/program"]).0, Some(127));
    // The Apache Mesos CLI syntax needs no `--`.
    let done = run(&cluster, &["task", "exec", "web", "echo", "y", "--tty", "-t", "--", "z"]);
    assert_eq!(done, (Some(0), "y --tty -t -- z\n".to_owned(), String::new()));
    let master = format!("--master={}", cluster.address());
    assert_eq!(run(&cluster, &["exec", "web", &master, "--", "echo", "y"]).1, "y\n");
    assert_eq!(run(&cluster, &["exec", "nobody", "--", "true"]).0, Some(3));
    let (code, _, why) = run(&cluster, &["attach", "web"]);
    assert_eq!(code, Some(3), "{why}");
    assert!(why.contains("no terminal"), "{why}");
    assert!(why.contains("mesos exec web"), "{why}");

    // No byte is lost or changed, in either direction.
    let data: Vec<u8> = (0..3_000_000u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let path = cluster.dir.path().join("data");
    std::fs::write(&path, &data).expect("written");
    let input = std::fs::File::open(&path).expect("opened");
    let copied = mesos().args(["exec", &master, "web", "--", "cat"]).stdin(input).output().expect("it runs");
    assert!(copied.status.success(), "{} bytes", copied.stdout.len());
    assert!(copied.stdout == data, "{} bytes", copied.stdout.len());

    // Reading a directory fails, which is not EOF.
    let directory = std::fs::File::open(cluster.dir.path()).expect("opened");
    let failed =
        mesos().args(["exec", &master, "web", "--", "cat"]).stdin(directory).output().expect("it runs");
    assert_eq!(failed.status.code(), Some(125), "{failed:?}");
    assert!(String::from_utf8_lossy(&failed.stderr).contains("could not read stdin"), "{failed:?}");

    // A full stderr is a failure of the session, not a panic.
    let full = std::fs::File::options().write(true).open("/dev/full").expect("/dev/full");
    let words = ["exec", master.as_str(), "web", "--", "sh", "-c", "echo hi >&2"];
    let status = mesos().args(words).stdin(Stdio::null()).stderr(full).status().expect("it runs");
    assert_eq!(status.code(), Some(125));

    // On a terminal, the command gets a TTY of the same size.
    let line = format!("stty rows 33 cols 91; {} exec {master} web", env!("CARGO_BIN_EXE_mesos"));
    let mut terminal = std::process::Command::new("script");
    terminal.args(["-qec", &line, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut terminal = terminal.spawn().expect("`script` of util-linux");
    let mut input = terminal.stdin.take().expect("piped");
    input.write_all(b"stty size; exit 5\n").expect("written");
    let done = terminal.wait_with_output().expect("it ends");
    let shown = String::from_utf8_lossy(&done.stdout);
    assert_eq!(done.status.code(), Some(5), "{:?} {shown}", done.status);
    assert!(shown.contains("33 91"), "{:?} {shown}", done.status);
    drop(input);

    // Closing the client kills the command.
    let sleep = unique_sleep();
    let mut window = Daemon::start(mesos().args(["exec", &master, "web", "--"]).args(sleep.split(' ')));
    eventually(SOON, "the command runs", || !mesos_testkit::processes_with(&sleep).is_empty());
    window.signal("-KILL");
    window.wait(SOON);
    eventually(SOON, "the command ends", || mesos_testkit::processes_with(&sleep).is_empty());
}

/// Opens a RecordIO stream to or from the agent.
fn stream_to(port: u16, headers: &str) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("connected");
    stream.set_read_timeout(Some(SOON)).expect("set");
    write!(stream, "POST /api/v1 HTTP/1.1\r\nHost: agent\r\n{headers}\r\n").expect("written");
    stream
}

fn write_record(to: &mut TcpStream, call: &serde_json::Value) {
    let record = call.to_string();
    let record = format!("{}\n{record}", record.len());
    write!(to, "{:x}\r\n{record}\r\n", record.len()).expect("written");
}

/// Reads up to and including `wanted`.
fn read_until(from: &mut impl Read, wanted: &str) -> String {
    let (mut read, mut byte) = (Vec::new(), [0]);
    while !read.ends_with(wanted.as_bytes()) {
        from.read_exact(&mut byte).expect("there is more");
        read.push(byte[0]);
    }
    String::from_utf8_lossy(&read).into_owned()
}

#[test]
fn a_task_that_ignores_sighup_ends_with_its_terminal() {
    let (cluster, sleep) = (Cluster::open(), mesos_testkit::unique_sleep());
    let framework = Framework::start(cluster.port);
    let container = ContainerInfo {
        r#type: container_info::Type::Mesos as i32,
        tty_info: Some(TtyInfo::default()),
        ..Default::default()
    };
    framework.launch_in(Some(container), "deaf", &format!("trap '' HUP; exec {sleep}"));
    eventually(SOON, "it runs", || mesos_testkit::sleepers(&sleep).len() == 1);
    let [terminal] = mesos_testkit::processes_in(&cluster.dir.path().join("agent/terminals"))[..] else {
        panic!("not one terminal process")
    };
    mesos_testkit::signal(terminal, "-KILL");
    framework.until("deaf", "TASK_FAILED");
    assert_eq!(mesos_testkit::sleepers(&sleep), [0; 0]);
}

#[test]
fn cli_and_api_attach_to_a_task_terminal() {
    let mut cluster = Cluster::open();
    let port = get_json(cluster.port, "/slaves")["slaves"][0]["port"].as_u64().expect("a port") as u16;
    let framework = Framework::start(cluster.port);
    let window_size = Some(tty_info::WindowSize { rows: 31, columns: 97 });
    let container = ContainerInfo {
        r#type: container_info::Type::Mesos as i32,
        tty_info: Some(TtyInfo { window_size }),
        ..Default::default()
    };
    let script = "stty size; trap 'echo interrupted' INT; while :; do read line && echo got $line; done";
    framework.launch_in(Some(container), "talks", script);
    framework.until("talks", "TASK_RUNNING");
    eventually(SOON, "its first line", || run(&cluster, &["logs", "talks"]).1 == "31 97\r\n");
    // The terminal survives another container's exit and an agent restart.
    assert_eq!(run(&cluster, &["exec", "talks", "--", "true"]).0, Some(0));
    cluster.agents[0].signal("-KILL");
    cluster.agents[0].wait(SOON);
    cluster.agents[0] = Daemon::start(&mut agent_command_at(port, cluster.port, cluster.dir.path()));
    eventually(SOON, "the agent is back", || run(&cluster, &["exec", "talks", "--", "true"]).0 == Some(0));

    let line = format!("{} attach --master={} talks", env!("CARGO_BIN_EXE_mesos"), cluster.address());
    let mut window = std::process::Command::new("script");
    window.args(["-qec", &line, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut window = window.spawn().expect("`script` of util-linux");
    let (mut input, mut output) = (window.stdin.take().expect("piped"), window.stdout.take().expect("piped"));
    let (tell, shown) = mpsc::channel();
    std::thread::spawn(move || {
        let mut piece = [0; 4096];
        while let Ok(n @ 1..) = output.read(&mut piece) {
            let _ = tell.send(String::from_utf8_lossy(&piece[..n]).into_owned());
        }
    });
    let mut screen = String::new();
    let mut shows = |wanted: &str| {
        while !screen.contains(wanted) {
            screen += &shown.recv_timeout(SOON).unwrap_or_else(|_| panic!("no `{wanted}` in {screen:?}"));
        }
    };
    input.write_all(b"one\n").expect("written");
    shows("got one");
    input.write_all(&[3]).expect("written");
    shows("interrupted");

    let containers = get_json(port, "/containers");
    let id = json!({ "value": containers[0]["container_id"] });
    let output =
        json!({ "type": "ATTACH_CONTAINER_OUTPUT", "attach_container_output": { "container_id": id } });
    let output = output.to_string();
    let headers = format!(
        "Content-Type: application/json\r\nAccept: application/recordio\r\nMessage-Accept: application/json\r\n\
         Content-Length: {}\r\n",
        output.len()
    );
    let mut reads = stream_to(port, &headers);
    reads.write_all(output.as_bytes()).expect("written");
    let head = read_until(&mut reads, "\r\n\r\n").to_lowercase();
    assert!(head.contains("200 ok"), "{head}");
    assert!(head.contains("content-type: application/recordio"), "{head}");
    let headers = "Content-Type: application/recordio\r\nMessage-Content-Type: application/json\r\n\
                   Transfer-Encoding: chunked\r\n";
    let mut writes = stream_to(port, headers);
    let attach =
        |what: serde_json::Value| json!({ "type": "ATTACH_CONTAINER_INPUT", "attach_container_input": what });
    write_record(&mut writes, &attach(json!({ "type": "CONTAINER_ID", "container_id": id })));
    let data = json!({ "type": "STDIN", "data": BASE64.encode("two\n") });
    write_record(
        &mut writes,
        &attach(json!({ "type": "PROCESS_IO", "process_io": { "type": "DATA", "data": data } })),
    );
    let mut output = String::new();
    while !output.contains("got two\r\n") {
        let record = read_until(&mut reads, "\"}}");
        let data = record.split("\"data\":\"").nth(1).and_then(|rest| rest.split('"').next()).expect("data");
        output += &String::from_utf8(BASE64.decode(data).expect("Base64")).expect("text");
    }
    writes.write_all(b"0\r\n\r\n").expect("written");
    let actual = read_until(&mut writes, "\r\n\r\n");
    assert!(actual.contains("200 OK"), "{actual:?}");

    // Ctrl-P Ctrl-Q detaches, and the task keeps running.
    input.write_all(&[16, 17]).expect("written");
    assert!(window.wait().expect("it ends").success());
    assert_eq!(framework.states("talks"), ["TASK_STARTING", "TASK_RUNNING"]);
}

#[test]
fn output_is_followed_from_before_the_start_to_the_end_even_if_the_agent_restarts() {
    let mut cluster = Cluster::open();
    let port = get_json(cluster.port, "/slaves")["slaves"][0]["port"].as_u64().expect("a port") as u16;
    let master = format!("--master={}", cluster.address());
    let mut follows = mesos();
    follows.args(["logs", "-f", "later", &master]).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut follows = Daemon::start(&mut follows);
    let framework = Framework::start(cluster.port);
    framework.launch("later", "for n in 1 2 3 4 5 6; do echo $n; sleep 0.3; done; exit 3");
    framework.until("later", "TASK_RUNNING");
    cluster.agents[0].signal("-KILL");
    cluster.agents[0].wait(SOON);
    cluster.agents[0] = Daemon::start(&mut agent_command_at(port, cluster.port, cluster.dir.path()));
    framework.until("later", "TASK_FAILED");
    assert!(follows.wait(SOON).success());
    assert_eq!(follows.output(), "1\n2\n3\n4\n5\n6\n");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn execute_follows_output_across_rotations_or_reports_the_gap() {
    let cluster = Cluster::start();
    let execute = |kept: u32| {
        let limits = serde_json::json!({
            "CONTAINER_LOGGER_MAX_STDOUT_SIZE": "4KB",
            "CONTAINER_LOGGER_LOGROTATE_STDOUT_OPTIONS": format!("rotate {kept}"),
        });
        let command = "--command=seq 10; sleep 0.3; seq 11 20000";
        cluster.run(&["execute", "--name=talks", &format!("--env={limits}"), command])
    };
    let expected: String = (1..=20_000).map(|n| format!("{n}\n")).collect();
    let whole = execute(100);
    assert!(whole.stdout == expected, "{} of {} bytes: {}", whole.stdout.len(), expected.len(), whole.stderr);
    let part = execute(1);
    let (code, stdout, stderr) = part.into_parts();
    assert!(
        stdout == expected || code == Some(9) && stderr.contains("log rotation deleted"),
        "{code:?} {stderr}"
    );
}

#[test]
fn logs_fails_if_rotation_overtakes_it() {
    let (cluster, dir) = (Cluster::open(), tempfile::tempdir().expect("a directory"));
    let (go, printed) = (dir.path().join("go"), dir.path().join("printed"));
    let mut follows = cluster.command();
    follows.args(["logs", "-f", "talks"]).stdout(std::fs::File::create(&printed).expect("created"));
    let mut follows = Daemon::start(&mut follows);
    let limits = json!({"CONTAINER_LOGGER_MAX_STDOUT_SIZE": "4KB", "CONTAINER_LOGGER_LOGROTATE_STDOUT_OPTIONS": "rotate 1"});
    let command =
        format!("--command=echo first; until [ -e {} ]; do sleep 0.05; done; seq 20000", go.display());
    std::thread::scope(|scope| {
        scope.spawn(|| cluster.run(&["execute", "--name=talks", &format!("--env={limits}"), &command]));
        eventually(SOON, "a line is printed", || printed.metadata().is_ok_and(|it| it.len() > 0));
        follows.signal("-STOP");
        std::fs::write(&go, "").expect("written");
    });
    follows.signal("-CONT");
    assert_eq!(follows.wait(SOON).code(), Some(9));
}

#[test]
fn a_task_that_removes_its_stdout_file_loses_only_what_was_in_it_and_says_so() {
    let cluster = Cluster::open();
    let execute = |script: &str| run(&cluster, &["execute", "--command", script]);
    let (code, stdout, stderr) = execute("rm stdout; echo result");
    assert_eq!((code, stdout.as_str()), (Some(0), "result\n"), "{stderr}");
    let (code, stdout, stderr) =
        execute("echo a; until [ -s stdout ]; do sleep 0.01; done; rm stdout; echo result");
    assert!(code == Some(9) && stdout.ends_with("result\n"), "{code:?} {stdout} {stderr}");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn the_tail_of_a_log_may_be_megabytes_long() {
    let cluster = Cluster::open();
    let framework = Framework::start(cluster.port);
    framework.launch("talks", "seq 500000");
    framework.until("talks", "TASK_FINISHED");
    let (_, tail, _) = run(&cluster, &["logs", "--tail=400000", "talks"]);
    assert_eq!((tail.lines().next(), tail.lines().count()), (Some("100001"), 400_000));
}

#[test]
fn output_is_kept_in_files_of_limited_size_and_read_as_one() {
    let mut cluster = Cluster::open();
    cluster.agents[0].signal("-USR1");
    cluster.agents[0].wait(SOON);
    let limits = ["--max_stdout_size=64KB", "--logrotate_stdout_options=rotate 9"];
    cluster.agents[0] = Daemon::start(agent_command(cluster.port, cluster.dir.path()).args(limits));
    let framework = Framework::start(cluster.port);
    framework.launch("stays", "while sleep 0.1; do echo more; done");
    framework.until("stays", "TASK_RUNNING");
    // The last line is written right before the task is killed.
    framework.launch("talks", "seq 1 30000; echo end; kill -9 $$");
    framework.until("talks", "TASK_FAILED");
    let expected: String = (1..=30_000).map(|n| format!("{n}\n")).chain(["end\n".to_owned()]).collect();
    let mut read = String::new();
    eventually(SOON, "its output", || {
        read = run(&cluster, &["logs", "--stdout", "talks"]).1;
        read.ends_with("end\n")
    });
    assert!(read == expected, "{} of {} bytes", read.len(), expected.len());
    // The newest file has fewer lines.
    let last = run(&cluster, &["logs", "--stdout", "--tail=20000", "talks"]).1;
    assert!(last.starts_with("10002\n"), "{} bytes", last.len());
    assert!(expected.ends_with(&last), "{} bytes", last.len());
    let (_, files, _) = run(&cluster, &["files", "talks"]);
    assert!(files.contains("stdout.2"), "{files}");
    assert!(!files.contains("stdout.3"), "{files}");
    assert_eq!(run(&cluster, &["logs", "-f", "--stdout", "talks"]).1, expected);
    // One container's exit does not close the output of others.
    assert_eq!(framework.states("stays"), ["TASK_STARTING", "TASK_RUNNING"]);
}

#[test]
fn execute_streams_task_output() {
    let cluster = Cluster::open();
    let (code, out, error) = run(&cluster, &["execute", "--command=echo one; echo bad >&2; exit 3"]);
    assert_eq!((code, out.as_str()), (Some(3), "one\n"), "{out}{error}");
    assert!(error.contains("\nbad\nTASK_FAILED"), "{out}{error}");
    assert!(error.contains("exited with status 3"), "{out}{error}");
    let small = "--resources=cpus:0.1;mem:32";
    let file = cluster.dir.path().join("greeting");
    std::fs::write(&file, "hi\n").expect("written");
    let uri = format!("--uri={}", file.display());
    let (code, out, error) =
        run(&cluster, &["execute", "--name=web", "--instances=3", small, &uri, "--command=cat greeting"]);
    let mut lines: Vec<_> = out.lines().collect();
    lines.sort_unstable();
    assert_eq!((code, lines), (Some(0), vec!["web.1 | hi", "web.2 | hi", "web.3 | hi"]), "{error}");
    let resource =
        |name: &str, value: f64| json!({ "name": name, "type": "SCALAR", "scalar": { "value": value } });
    let task = |command: &str| json!({ "command": { "value": command }, "resources": [resource("cpus", 0.1), resource("mem", 32.0)] });
    let group = json!({ "tasks": [task("echo a"), task("echo b")] });
    let (code, out, error) = run(&cluster, &["execute", "--name=pair", &format!("--task-group={group}")]);
    let mut lines: Vec<_> = out.lines().collect();
    lines.sort_unstable();
    assert_eq!((code, lines), (Some(0), vec!["pair.1 | a", "pair.2 | b"]), "{error}");
    let (code, _, error) = run(&cluster, &["execute", "--command=sleep 1000", "--kill-after=50ms"]);
    assert_eq!(code, Some(1), "{error}");
    assert!(error.contains("TASK_KILLED"), "{error}");

    // Resources reserved for the role are usable too.
    assert_eq!(run(&cluster, &["reservations", "add", "S0", "cpus:4", "--role=eng"]).0, Some(0));
    assert_eq!(run(&cluster, &["execute", "--role=eng", "--command=true"]).0, Some(0));

    // On a terminal, the task is attached to it.
    let line = format!(
        "stty rows 33 cols 91; {} execute --master={} --role=eng --tty --command='stty size; read word; echo got $word'",
        env!("CARGO_BIN_EXE_mesos"),
        cluster.address()
    );
    let mut terminal = std::process::Command::new("script");
    terminal.args(["-qec", &line, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut terminal = terminal.spawn().expect("`script` of util-linux");
    let mut input = terminal.stdin.take().expect("piped");
    input.write_all(b"it\n").expect("written");
    let done = terminal.wait_with_output().expect("it ends");
    let shown = String::from_utf8_lossy(&done.stdout);
    assert!(done.status.success(), "{shown}");
    assert!(shown.contains("33 91"), "{shown}");
    assert!(shown.contains("got it"), "{shown}");
    drop(input);

    // No output is lost or repeated while the terminal is being attached, even if the task exits meanwhile.
    for count in [1, 100] {
        let script = format!("for n in $(seq {count}); do echo line $n; sleep 0.005; done");
        let (mesos, master) = (env!("CARGO_BIN_EXE_mesos"), cluster.address());
        let line = format!("{mesos} execute --master={master} --role=eng --tty --command='{script}'");
        let mut terminal = std::process::Command::new("script");
        terminal.args(["-qec", &line, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut terminal = terminal.spawn().expect("`script` of util-linux");
        let _input = terminal.stdin.take();
        let done = terminal.wait_with_output().expect("it ends");
        let shown = String::from_utf8_lossy(&done.stdout);
        assert!(done.status.success(), "{shown}");
        let numbers = shown.lines().filter_map(|it| it.trim().strip_prefix("line ")?.parse::<u32>().ok());
        assert!(numbers.eq(1..=count), "{shown}");
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn logs_end_although_the_task_keeps_writing() {
    let cluster = Cluster::open();
    let framework = Framework::start(cluster.port);
    // Each request for its output finds a new line.
    for name in ["one", "two"] {
        framework.launch(name, "while :; do echo 1; sleep 0.001; done");
        framework.until(name, "TASK_RUNNING");
        eventually(SOON, "its output", || run(&cluster, &["logs", "--tail=1", name]).1.starts_with('1'));
    }
    let (code, both, said) = run(&cluster, &["logs", "state:running"]);
    assert!(code == Some(0) && both.contains("one | 1") && both.contains("two | 1"), "{code:?} {said}");
}
