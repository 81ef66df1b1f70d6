//! Operator commands: weights, quotas, reservations, volumes, maintenance and framework teardown.

use mesos_testkit::framework::Framework;
use mesos_testkit::{Cluster, Local, SOON, capture, eventually, get_json};

/// Runs `mesos WORDS`. Returns the exit code and the combined stdout and stderr.
fn mesos(cluster: &Cluster, words: &str) -> (i32, String) {
    run(cluster.port, &words.split(' ').collect::<Vec<_>>())
}

fn run(port: u16, words: &[&str]) -> (i32, String) {
    let mut command = mesos_testkit::mesos();
    capture(
        command
            .args(words)
            .env("MESOS_MASTER", format!("127.0.0.1:{port}"))
            .stdin(std::process::Stdio::null()),
    )
    .into_trimmed()
}

#[test]
fn operator_changes_weights_quotas_reservations_and_volumes() {
    let cluster = Cluster::open();
    let host =
        get_json(cluster.port, "/slaves")["slaves"][0]["hostname"].as_str().expect("a name").to_owned();
    for (words, code, said) in [
        ("roles weight eng=2 --dry-run", 8, "eng: weight 1 → 2"),
        ("roles weight eng=2", 0, "eng: weight 1 → 2"),
        ("roles weight eng=2", 0, "eng: weight 2, unchanged"),
        (
            "admin quota set eng --guarantee=cpus:1;mem:100 --limit=cpus:3",
            0,
            "eng: guarantee cpus – → 1, mem – → 100; limit cpus – → 3. In use: –\nTo undo: mesos admin quota remove eng",
        ),
        ("admin quota set eng --limit=cpus:2", 0, "eng: limit cpus 3 → 2"),
        ("admin quota set eng --guarantee=mem:99999999", 6, "Add --force"),
        ("admin quota", 0, "eng   cpus:1; mem:100  cpus:2"),
        ("admin quota -o jsonl", 0, r#""limits":{"cpus":2.0}"#),
        (
            "admin quota set eng --limit=gpus:0",
            0,
            "To undo: mesos admin quota remove eng && mesos admin quota set eng --guarantee 'cpus:1;mem:100' --limit cpus:2",
        ),
        (
            "admin quota set eng --limit=gpus:1",
            0,
            "To undo: mesos admin quota set eng --guarantee 'cpus:1;mem:100' --limit 'cpus:2;gpus:0'",
        ),
        ("admin quota remove eng", 0, "eng: no quota\nTo undo: mesos admin quota set eng --guarantee"),
        ("admin quota remove eng", 6, "Role 'eng' has no quota set"),
        ("admin quota set eng --limit=cpu:1", 6, "no agent has the resource `cpu`"),
        ("admin quota set eng --limit=cpu:1 --force", 0, "eng: limit cpu – → 1"),
        ("admin quota remove eng", 0, "eng: no quota"),
        (
            "reservations add HOST disk:100;cpus:1 --role=eng --dry-run",
            8,
            "HOST: reserve disk:100;cpus:1 for eng",
        ),
        ("reservations", 0, "no reservations"),
        ("reservations add HOST disk:100;cpus:1 --role=eng", 0, "HOST: reserved disk:100;cpus:1 for eng"),
        ("volumes create HOST data --disk=10 --role=eng", 0, "HOST: volume data of 10 MB for eng"),
        ("volumes grow HOST data +20", 0, "HOST: volume data grew by 20 MB"),
        ("volumes shrink HOST data 5", 0, "HOST: volume data shrank by 5 MB"),
        ("reservations", 0, "disk:25 (volume data)"),
        ("reservations role:eng HOST", 0, "disk:25 (volume data)"),
        ("reservations role:other", 0, ""),
        ("reservations state:x", 2, "`state:` is unknown"),
        ("volumes", 0, "data    25 MB  eng"),
        // From unreserved disk.
        ("volumes create HOST logs --role=ops --disk=30", 0, "HOST: volume logs of 30 MB for ops"),
        (
            "volumes destroy HOST logs --yes",
            0,
            "HOST: volume logs destroyed. Its disk stays reserved for ops",
        ),
        ("reservations remove HOST disk:30 --role=ops", 0, "unreserved disk:"),
        ("volumes destroy HOST data", 2, "pass --yes to confirm"),
        ("volumes destroy HOST data --yes", 0, "HOST: volume data destroyed"),
        ("reservations remove HOST disk:100;cpus:1 --role=eng", 0, "unreserved disk:"),
        ("reservations remove HOST cpus:1 --role=eng", 3, "HOST has no cpus reserved for eng"),
        ("volumes create HOST soon --disk=5 --role=ops --no-wait", 0, "HOST: volume soon of 5 MB for ops"),
        ("reservations add HOST cpus:1 --role=ops --no-wait", 0, "HOST: reserved cpus:1 for ops"),
        ("reservations add nobody cpus:1 --role=eng", 3, "no agent `nobody`"),
    ] {
        let (words, said) = (words.replace("HOST", &host), said.replace("HOST", &host));
        let (exit, text) = mesos(&cluster, &words);
        assert_eq!(exit, code, "mesos {words}: exit code {exit}\n{text}");
        assert!(text.contains(&said), "mesos {words}: exit code {exit}\n{text}");
    }
}

#[test]
fn operator_tears_down_a_framework_and_starts_maintenance() {
    let cluster = Cluster::open();
    let framework = Framework::start(cluster.port);
    framework.launch("web", "sleep 1000");
    framework.until("web", "TASK_RUNNING");
    let state = get_json(cluster.port, "/frameworks");
    let id = state["frameworks"][0]["id"].as_str().expect("an id").to_owned();
    assert_eq!(mesos(&cluster, &format!("frameworks teardown {id}")).0, 2, "a program has to say --yes");
    let (code, said) = mesos(&cluster, &format!("frameworks teardown {id} --yes"));
    assert_eq!(code, 0, "{said}");
    assert!(said.ends_with("torn down, with 1 task"), "{said}");
    let completed = || get_json(cluster.port, "/frameworks")["completed_frameworks"][0]["id"] == *id;
    eventually(SOON, "it has ended", completed);

    let (code, said) = mesos(&cluster, "admin maintenance schedule S0 --from now --for=1hrs");
    assert_eq!(code, 0, "{said}");
    let output = mesos(&cluster, "admin maintenance").1;
    assert!(output.contains("planned"), "{output:?}");
    for command in ["agents drain S0 --dry-run", "agents drain S0 --yes"] {
        let (code, said) = mesos(&cluster, command);
        assert_eq!(code, 6, "{said}");
        assert!(
            said.contains("mesos admin maintenance cancel") && said.contains("mesos admin maintenance start"),
            "{said}"
        );
    }
    let (code, said) = mesos(&cluster, "admin maintenance start S0 --yes");
    assert_eq!(code, 0, "{said}");
    let output = mesos(&cluster, "admin maintenance").1;
    assert!(output.contains("down"), "{output:?}");
    let agents = || get_json(cluster.port, "/slaves")["slaves"].as_array().map(Vec::len);
    eventually(SOON, "its agent is shut down", || agents() == Some(0));
    let host = get_json(cluster.port, "/maintenance/status")["down_machines"][0]["hostname"].clone();
    let (code, said) = mesos(&cluster, &format!("admin maintenance stop {}", host.as_str().expect("a name")));
    assert_eq!(code, 0, "{said}");
    let output = mesos(&cluster, "admin maintenance").1;
    assert!(!output.contains("down"), "{output:?}");
}

#[test]
fn several_machines_are_changed_at_once() {
    let cluster = Local::start(&["--agents=3", "--resources=cpus:1;mem:64;disk:10", "--attributes=rack:r7"]);
    let run = |words: &[&str]| run(cluster.port, words);
    assert_eq!(run(&["agents", "-o", "name"]).1, "127.0.0.1\n127.0.0.2\n127.0.0.3");
    for (words, code, said) in [
        (&["agents", "drain", "rack:r7"][..], 2, "0 tasks will be killed; pass --yes"),
        (&["agents", "drain", "rack:r7", "--dry-run"], 8, "127.0.0.1, 127.0.0.2, 127.0.0.3: 0 tasks"),
        (&["agents", "drain", "rack:r8"], 3, "no agents match `rack:r8`"),
        (&["agents", "drain", "127.0.0.9"], 3, "no agent `127.0.0.9`; there are 127.0.0.1, 127.0.0.2"),
        (
            &["agents", "drain", "127.0.0.2", "S0", "--grace=1min", "--yes"],
            0,
            "To undo: mesos agents reactivate",
        ),
        (&["agents", "state:drained", "-o", "jsonl"], 0, "127.0.0.2"),
        (&["agents", "reactivate", "state:drained", "--yes"], 0, "127.0.0.2: active"),
        (
            &[
                "admin",
                "maintenance",
                "schedule",
                "127.0.0.2",
                "127.0.0.3",
                "--from=2099-12-19 02:00",
                "--for=4h",
                "--yes",
            ],
            0,
            "sat 19 Dec 02:00–06:00 UTC: 127.0.0.2, 127.0.0.3 (0 tasks there now)",
        ),
        (&["admin", "maintenance", "--no-header"], 0, "planned  127.0.0.2, 127.0.0.3"),
        (
            &["admin", "maintenance", "start", "127.0.0.2"],
            0,
            "127.0.0.2: down. To undo: mesos admin maintenance stop 127.0.0.2",
        ),
        (&["admin", "maintenance", "--no-header"], 0, "planned  127.0.0.3"),
        (&["admin", "maintenance", "cancel", "127.0.0.3"], 0, "127.0.0.3: no maintenance"),
    ] {
        let (exit, text) = run(words);
        assert_eq!(exit, code, "mesos {words:?}: exit code {exit}\n{text}");
        assert!(text.contains(said), "mesos {words:?}: exit code {exit}\n{text}");
    }
    eventually(SOON, "only its agent ends", || get_json(cluster.port, "/state")["activated_slaves"] == 2.0);

    // A machine can go down without a window, and may be drained first.
    assert_eq!(run(&["agents", "drain", "127.0.0.3"]).0, 0);
    let (code, said) = run(&["admin", "maintenance", "start", "127.0.0.3"]);
    assert_eq!(code, 0, "{said}");
    assert!(said.contains("127.0.0.3: down"), "{said}");
    assert!(run(&["admin", "maintenance"]).1.contains("sat 19 Dec 02:00–06:00"), "other windows stay");
    let down = "! 2 machines are down for maintenance  127.0.0.2 and 127.0.0.3";
    eventually(SOON, "the status names them", || run(&["status"]).1.contains(down));
    assert_eq!(run(&["status", "not:maintenance"]).0, 0);
    assert_eq!(run(&["admin", "maintenance", "stop", "127.0.0.2", "127.0.0.3"]).0, 0);
    eventually(SOON, "there is no problem", || run(&["status"]).0 == 0);
}

#[test]
fn a_server_that_is_not_a_master_is_an_error() {
    use std::io::{Read, Write};

    for body in ["", "{}", "<html>"] {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let _ = stream.read(&mut [0; 4096]);
                let _ = write!(
                    stream,
                    "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
                    body.len()
                );
                // Closing with an unread request body would reset the connection. The client may keep it open.
                let _ = stream.shutdown(std::net::Shutdown::Write);
                std::thread::spawn(move || stream.read_to_end(&mut Vec::new()));
            }
        });
        for words in [&["roles", "weight", "a=2", "-y"][..], &["api", "GET_HEALTH"]] {
            let output =
                mesos_testkit::mesos().args(words).env("MESOS_MASTER", &address).output().expect("it runs");
            assert_eq!(output.status.code(), Some(1), "{words:?} with `{body}`: {output:?}");
        }
    }
}
