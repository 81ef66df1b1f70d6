//! Disk usage limits: the fetcher cache, task output and sandboxes.

use std::fs;
use std::io::Write;
use std::net::TcpStream;

use mesos_api::v1::command_info::Uri;
use mesos_testkit::framework::{Framework, task};
use mesos_testkit::{SOON, eventually, get, get_json, unique_sleep};

use super::Restarting;

#[test]
fn full_cache_evicts_least_recently_used_file() {
    let it = Restarting::with(&["--fetcher_cache_size=2KB"]);
    let framework = Framework::start(it.cluster.port);
    // The source changes each round, so the content shows in which round it was downloaded.
    for (round, (name, downloaded)) in (0..).zip([("a", 0), ("b", 1), ("a", 0), ("c", 3), ("a", 0), ("b", 5)])
    {
        let (id, source) = (format!("t{round}"), it.cluster.dir.path().join(name));
        fs::write(&source, [round; 1000]).expect("written");
        let uri = Uri { value: source.display().to_string(), cache: Some(true), ..Uri::default() };
        let command = format!("cp {name} seen; echo changed > {name}");
        framework.launch_with(&id, &command, |task| task.command.get_or_insert_default().uris.push(uri));
        framework.until(&id, "TASK_FINISHED");
        assert_eq!(fs::read(it.sandbox(&id).join("seen")).expect("fetched"), [downloaded; 1000], "{id}");
    }
    assert_eq!(it.metric("containerizer/fetcher/cache_size_used_bytes"), Some(2000.0));
}

#[test]
fn huge_output_stays_within_its_size_limit() {
    let size = std::env::var("OUTPUT_SIZE").unwrap_or_else(|_| "200M".to_owned());
    let it = Restarting::with(&["--max_stdout_size=1MB", "--logrotate_stdout_options=rotate 2"]);
    let framework = Framework::start(it.cluster.port);
    framework.launch("t", &format!("yes a line | head -c {size}; echo end"));
    framework.until("t", "TASK_FINISHED");
    let sandbox = it.sandbox("t");
    eventually(SOON, "the last line", || {
        fs::read(sandbox.join("stdout")).is_ok_and(|it| it.ends_with(b"end\n"))
    });
    let files = fs::read_dir(&sandbox).expect("a directory").flatten();
    let bytes: u64 = files.map(|it| it.metadata().expect("a file").len()).sum();
    assert!((1 << 20..=3 << 20).contains(&bytes), "{bytes} bytes");
}

#[test]
fn sandboxes_are_listed_and_downloaded_as_in_apache_mesos() {
    let it = Restarting::start();
    let framework = Framework::start(it.cluster.port);
    framework.launch("t", "yes | head -c 1500000 > long.txt");
    framework.until("t", "TASK_FINISHED");
    let listed = get_json(it.agent_port, "/files/debug");
    let listed = listed.as_object().expect("paths");
    let real = it.sandbox("t").canonicalize().expect("a sandbox");
    assert_eq!(Vec::from_iter(listed.values().map(|it| it.as_str())), [real.to_str(); 3]);
    let name = listed.keys().find(|name| name.starts_with("/frameworks/")).expect("a short path");
    assert!(name.ends_with("/executors/t/runs/latest"), "{name}");

    let mut stream = TcpStream::connect(("127.0.0.1", it.agent_port)).expect("a connection");
    stream.set_read_timeout(Some(SOON)).expect("a timeout");
    let download = |method, file, connection| {
        format!(
            "{method} /files/download?path={name}/{file} HTTP/1.1\r\nHost: localhost\r\nConnection: {connection}\r\n\r\n"
        )
    };
    let requests =
        [("HEAD", "long.txt", "keep-alive"), ("GET", "stdout", "keep-alive"), ("GET", "long.txt", "close")];
    let requests = requests.map(|(method, file, connection)| download(method, file, connection));
    stream.write_all(requests.concat().as_bytes()).expect("sent");
    let answers = std::io::read_to_string(stream).expect("answers");
    let (heads, body) = answers.rsplit_once("\r\n\r\n").expect("a body");
    assert_eq!(body.len(), 1_500_000, "{heads}");
    for (header, n) in [("Length: 1500000\r", 2), ("Length: 0\r", 1), ("attachment; filename=long.txt\r", 2)]
    {
        assert_eq!(format!("{heads}\r").matches(header).count(), n, "{header} in {heads}");
    }
    for (path, status) in
        [(String::new(), 400), (format!("{name}/../.."), 400), (format!("{name}/stdout/x"), 404)]
    {
        let answer = get(it.agent_port, &format!("/files/browse?path={path}")).expect("an answer");
        assert_eq!(answer.0, status, "{path}");
    }
}

#[test]
fn the_sandbox_of_a_nested_container_is_deleted_while_its_executor_runs() {
    let it = Restarting::with(&["--gc_non_executor_container_sandboxes", "--gc_delay=10ms"]);
    let framework = Framework::start(it.cluster.port);
    framework.launch_group(vec![task("stays", &unique_sleep()), task("ends", "true")]);
    framework.until("stays", "TASK_RUNNING");
    framework.until("ends", "TASK_FINISHED");
    let tasks = it.sandbox("executor of stays").join("tasks");
    eventually(SOON, "only one sandbox is left", || {
        tasks.join("ends").is_symlink() && !tasks.join("ends").exists() && tasks.join("stays").exists()
    });
}
