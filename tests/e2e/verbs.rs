//! Every verb, on every kind of object, under every spelling of its name.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use mesos_testkit::{Cluster, SOON, TEAM, capture, eventually, get};

struct Shell {
    cluster: Cluster,
    directory: tempfile::TempDir,
}

impl Shell {
    fn run(&self, words: &[&str]) -> (i32, String) {
        let mut command = self.cluster.command();
        capture(
            command.env_remove("MESOS_USER").args(words).current_dir(&self.directory).stdin(Stdio::null()),
        )
        .into_trimmed()
    }

    /// Runs `line` with `NAME` replaced.
    #[track_caller]
    fn expect(&self, line: &str, name: &str, code: i32, part: &str) -> String {
        let line = line.replace("NAME", name);
        let (actual, text) = self.run(&Vec::from_iter(line.split(' ')));
        assert!(actual == code && text.contains(part), "mesos {line}: exit code {actual}: {text}");
        text
    }

    fn start() -> Shell {
        let cluster = Cluster::builder().agent_flags(&["--resources=cpus:4;mem:4096"]).start();
        Shell { cluster, directory: mesos_testkit::shared_dir() }
    }

    fn service(&self, name: &str, command: &str) {
        let (code, text) = self.run(&["run", name, "--cpus=0.1", "--min-healthy=0s", "--", command]);
        assert_eq!(code, 0, "{text}");
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn every_verb_takes_every_name() {
    let shell = Shell::start();
    let id = format!("/{TEAM}/shop/db");
    shell.service(&id, "echo ready; exec sleep 1000");
    assert_eq!(shell.run(&["submit", "--name=train", "--detach", "--", "echo epoch; exec sleep 1000"]).0, 0);
    for (name, line) in [("db", "ready"), ("train", "epoch")] {
        eventually(SOON, "there is output", || shell.run(&["logs", name]).1.contains(line));
    }
    let service = [&id, &id[1..], "shop/db", "db", "db.shop", &format!("{TEAM}_shop_db"), "service:db"];
    let job = ["train", "job:train", "1"];
    let (not_service, not_job) = ((2, "is the service"), (2, "is the job 1"));
    for (line, of_service, of_job) in [
        ("show NAME", (0, "1 of 1"), (0, "running")),
        ("show NAME --json", (0, "\"id\":"), (0, "\"id\":1")),
        ("logs NAME", (0, "ready"), (0, "epoch")),
        ("why NAME", (0, &*id), (0, "Job 1 (train) is running")),
        ("exec NAME -- echo inside", (0, "inside"), (0, "inside")),
        ("cp NAME:stdout -", (0, "ready"), (0, "")),
        ("stop NAME --dry-run", (8, "1 → 0"), (8, "1: will be cancelled")),
        ("restart NAME --dry-run", (8, &id), (8, "1: will be requeued")),
        ("promote NAME --dry-run", (6, "has no canaries"), (8, "1: will be released")),
        ("scale NAME 2 --dry-run", (8, "1 → 2"), not_job),
        ("rollback NAME 1 --dry-run", (0, "unchanged"), not_job),
        ("rm NAME --dry-run", (8, &id), not_job),
        ("retry NAME --dry-run", not_service, (6, "1 cannot be requeued")),
    ] {
        for (names, (code, part)) in [(&service[..], of_service), (&job, of_job)] {
            names.iter().for_each(|name| drop(shell.expect(line, name, code, part)));
        }
        shell.expect(line, "nothing", 3, "no stack, service or job is named `nothing`");
    }
    shell.expect("wait NAME", "db", 0, "1 running");
    let task = shell.expect("tasks service:NAME -o name", &id, 0, "instance");
    shell.expect("logs NAME", &task, 0, "ready");
    shell.expect("stop NAME", &task, 2, &format!("is a task of the service {id}"));
    assert_eq!(shell.expect("ps -o name", "", 0, ""), format!("{id}\n1"));
    assert_eq!(shell.expect("ps kind:job state:running -o name", "", 0, ""), "1");

    shell.service("train", "exec sleep 1000");
    shell.expect(
        "stop NAME",
        "train",
        2,
        &format!("is ambiguous; give the ID of one: service /{TEAM}/train, job 1"),
    );
    shell.expect("stop NAME", "job:train", 0, "1: cancelled");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_stack_is_shown_logged_stopped_and_removed_as_one() {
    let shell = Shell::start();
    let [first, second] = ["first", "second"].map(|it| shell.directory.path().join(it).display().to_string());
    let after = |file: &str| format!("until test -e {file}; do sleep 0.1; done; sleep 0.5");
    let app = |name: &str, cmd: String| serde_json::json!({"id": name, "cmd": cmd + "; exec sleep 1000", "cpus": 0.1});
    let apps = [
        app("a", format!("echo one; touch {first}; {}; echo three", after(&second))),
        app("b", format!("{}; echo two; touch {second}", after(&first))),
    ];
    let file = serde_json::json!({"id": format!("/{TEAM}/shop"), "apps": apps});
    std::fs::write(shell.directory.path().join("shop.json"), file.to_string()).unwrap();
    shell.expect("deploy shop.json", "", 0, "running");
    eventually(SOON, "both have written", || shell.run(&["logs", "shop"]).1.contains("three"));
    let logs = shell.expect("logs NAME", "shop", 0, "");
    let lines = logs.lines().map(|it| format!("{} {}", &it[..1], it.rsplit(' ').next().unwrap()));
    assert_eq!(Vec::from_iter(lines), ["a one", "b two", "a three"]);
    for name in ["shop", "shop/", "stack:shop", &format!("/{TEAM}/shop")] {
        for line in ["show NAME", "why NAME", "wait NAME"] {
            shell.expect(line, name, 0, "/shop/b");
        }
        for line in ["stop NAME --dry-run", "restart NAME --dry-run", "rm NAME --dry-run"] {
            shell.expect(line, name, 8, "/shop/b");
        }
        for line in ["scale NAME 2", "retry NAME", "exec NAME -- true"] {
            shell.expect(line, name, 2, "is the stack");
        }
        shell.expect("promote NAME", name, 6, "nothing to promote");
    }
    shell.expect("stop NAME --yes", "shop", 0, "");
    assert_eq!(shell.expect("ps state:stopped -o name", "", 0, "").lines().count(), 2);
    shell.expect("rollback NAME --yes", "shop", 6, "has no earlier good release");
    shell.expect("rm NAME --yes", "shop", 0, "/shop/b: removed");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn what_has_crashed_or_failed_stays_visible() {
    let shell = Shell::start();
    let crash = shell.directory.path().join("crash");
    let command =
        format!("until rm {} 2>/dev/null; do sleep 0.1; done; echo cheese >&2; exit 3", crash.display());
    shell.service("web", &command);
    let running = || shell.run(&["tasks", "state:running", "-o", "name"]).1;
    let first = running();
    std::fs::write(&crash, "").unwrap();
    eventually(SOON, "it is replaced", || ![String::new(), first.clone()].contains(&running()));
    shell.expect("logs NAME", "web", 0, " ! cheese");

    shell.expect("run --update web --min-healthy=1m --no-wait -- false", "", 0, "");
    eventually(SOON, "it is rolled back", || shell.run(&["show", "web"]).1.contains("rollback to 1"));
    shell.expect("wait NAME", "web", 1, "was rolled back");

    let script = "test {rate} != 0.75 || { echo diverged >&2; exit 1; }";
    assert_eq!(shell.run(&["submit", "--name=fit", "--grid=rate=0.25,0.75", "--", script]).0, 1);
    shell.expect("why NAME", "fit", 0, "1_2 failed with rate=0.75");
    shell.expect("why NAME", "fit_2", 0, "Its stderr ends with:\n  diverged");
    shell.expect("show NAME", "1_2", 0, "rate=0.75");
}

#[test]
fn a_search_covers_rotated_files_and_every_task_of_a_sweep() {
    let cluster =
        Cluster::builder().agent_flags(&["--resources=cpus:4;mem:4096", "--max_stdout_size=64KB"]).start();
    let shell = Shell { cluster, directory: mesos_testkit::shared_dir() };
    shell.service(
        &format!("/{TEAM}/shop/web"),
        "echo Needle 1; seq 20000; sleep 0.1; echo needle 2 >&2; exec sleep 1000",
    );
    eventually(SOON, "it has written everything", || {
        shell.run(&["logs", "web", "--stderr"]).1.contains("needle 2")
    });
    shell.expect("files NAME", "web", 0, "stdout.1");
    let found = shell.expect("logs NAME --grep=NEEDLE", "web", 0, "web-");
    assert_eq!(
        Vec::from_iter(found.lines().filter_map(|it| Some(it.split_once(' ')?.1))),
        ["| Needle 1", "! needle 2"]
    );
    shell.expect("logs NAME --grep=haystack", "web", 3, "no line was found");
    shell.expect("logs NAME --json --tail=1 --stdout", "web", 0, r#""text":"20000""#);

    assert_eq!(
        shell.run(&["submit", "--name=fit", "--array=1-11", "--at-once=1", "--", "echo loss {}"]).0,
        0
    );
    assert_eq!(shell.expect("logs NAME --tail=2", "fit", 0, ""), "1_10 | loss 10\n1_11 | loss 11");
    assert_eq!(shell.expect("logs NAME", "fit", 0, "1_1 | loss 1").lines().count(), 11);

    assert_eq!(shell.run(&["submit", "--name=long", "--", "seq 1001"]).0, 0);
    shell.expect("logs NAME -t", "long", 9, "only the last 1000 lines");
    shell.expect("logs NAME -t --tail=1", "long", 0, " 1001");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn the_usage_of_a_service_outlasts_its_instances() {
    let shell = Shell::start();
    shell.service("web", "exec sleep 1000");
    let id = format!("/{TEAM}/web");
    let has_memory =
        || shell.cluster.get(&format!("/usage?service={id}"))["series"][&id][0]["mem"].is_number();
    eventually(4 * SOON, "the agent has taken a sample", has_memory);
    shell.expect("stop NAME", "web", 0, "");
    assert!(has_memory());
}

#[test]
fn a_command_without_an_output_of_its_own_prints_a_report_as_json() {
    let shell = Shell::start();
    shell.service("web", "exec sleep 1000");
    let report =
        |words: &[&str]| serde_json::from_str::<serde_json::Value>(&shell.cluster.run(words).stdout).unwrap();
    let (scaled, id) = (report(&["scale", "--json", "web", "2"]), format!("/{TEAM}/web"));
    assert_eq!(
        (&scaled["ok"], &scaled["stacks"][&id]["outcome"]),
        (&true.into(), &"good".into()),
        "{scaled}"
    );
    assert_eq!(scaled["plan"]["stacks"][&id]["services"][&id]["action"], "scale");
    for verb in ["rm", "show", "why", "logs", "exec"] {
        let refused = report(&[verb, "--json", "nothing"]);
        assert!(
            refused["ok"] == false && refused["error"].as_str().unwrap().contains("nothing"),
            "{refused}"
        );
    }
    assert_eq!(report(&["exec", "--json", "web", "--", "echo", "not JSON"])["ok"], true);
    shell.expect("submit --name=once --detach -- true", "", 0, "1");
    let mut wait = shell.cluster.command();
    let waited = capture(wait.args(["wait", "--json", "once"]).current_dir(&shell.directory)).stdout;
    assert_eq!(serde_json::from_str::<serde_json::Value>(&waited).unwrap()["jobs"][0]["state"], "succeeded");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn every_list_takes_the_same_filter_and_flags() {
    let shell = Shell::start();
    shell.service("web", "exec sleep 1000");
    let admin = shell.cluster.admin();
    let run = |line: &str| admin.run(&Vec::from_iter(line.split(' ')));
    let host = admin.ok(&["agents", "-o", "name"]);
    for line in [
        format!("volumes create {host} data --disk=10 --role={TEAM}"),
        format!("secrets set {TEAM}/key --file=/etc/passwd"),
        format!("admin quota set {TEAM} --limit=cpus:4"),
        format!("admin maintenance schedule {host} --from=100h"),
        "admin queue partition short".to_owned(),
        "admin nodes token".to_owned(),
    ] {
        assert_eq!(run(&line).code, Some(0), "{line}");
    }
    for (list, key) in [
        ("ps", "state"),
        ("tasks", "service"),
        ("agents", "host"),
        ("volumes", "id"),
        ("reservations", "role"),
        ("secrets", "name"),
        ("contexts", "name"),
        ("admin teams", "name"),
        ("admin accounts", "name"),
        ("admin accounts tokens", "account"),
        ("admin quota", "role"),
        ("admin queue", "name"),
        ("admin maintenance", "state"),
        ("admin audit", "outcome"),
        ("admin nodes", "name"),
        ("admin nodes tokens", "id"),
        ("admin masters", "state"),
    ] {
        let values = |flags: &str| {
            let output = run(&format!("{list} --json {flags}"));
            let rows: Vec<serde_json::Value> =
                serde_json::from_str(&output.stdout).unwrap_or_else(|_| panic!("{list}: {}", output.stderr));
            Vec::from_iter(rows.iter().map(|row| row[key].as_str().unwrap().to_owned()))
        };
        let first =
            values(&format!("--sort={key}")).first().unwrap_or_else(|| panic!("{list} is empty")).clone();
        assert_eq!(values(&format!("--sort=-{key}")).last(), Some(&first), "{list}");
        let wanted = values(&format!("{key}:={first} --until={key}:{first} --timeout=1min"));
        assert!(!wanted.is_empty() && wanted.iter().all(|it| *it == first), "{list}: {wanted:?}");
        assert!(!values(&format!("not:{key}:={first}")).contains(&first), "{list}");
        let refused = run(&format!("{list} colour:red"));
        assert!(
            refused.code == Some(2) && refused.stderr.contains("`colour:` is unknown"),
            "{list}: {}",
            refused.stderr
        );
        assert!(run(&format!("{list} --help")).stdout.contains("--watch"), "{list}");
    }
}

#[test]
fn a_job_whose_files_were_released_is_not_restarted() {
    let shell = Shell::start();
    shell.expect("submit --name=once --ship=always -- true", "", 0, "");
    shell.expect("restart NAME", "once", 6, "submit it again");
    shell.expect("why NAME", "once", 0, "succeeded");
}

#[test]
fn a_service_that_waits_for_quota_says_so() {
    let shell = Shell::start();
    // The team is added with its first member.
    shell.cluster.member();
    shell.cluster.admin().ok(&["admin", "quota", "set", TEAM, "--limit=cpus:1", "--yes"]);
    shell.expect("run big --cpus=2 --no-wait -- true", "", 0, "");
    let cause = format!("needs 2 CPUs; {TEAM} uses 0 of its quota of 1");
    eventually(SOON, "the cause is known", || shell.run(&["why", "big"]).1.contains(&cause));
}

#[test]
fn the_runbook_of_a_problem_opens() {
    let cluster = Cluster::builder().open().master_flags(&["--services"]).start();
    cluster.ok(&["run", "web", "--cpus=0.1", "--no-wait", "--", "exit 1"]);
    let link = format!("see http://127.0.0.1:{}/docs/runbooks.md#a-service-crashes", cluster.port);
    eventually(SOON, "the problem has a link", || cluster.run(&["why", "web"]).stdout.contains(&link));
    assert!(get(cluster.port, "/docs/runbooks.md").unwrap().1.contains("id=\"a-service-crashes\""));
}

#[test]
fn the_tasks_of_a_sweep_are_merged_by_time() {
    let shell = Shell::start();
    let turns = "if [ {} = 1 ]; then echo a; sleep 0.1; touch 1; until [ -e 2 ]; do sleep 0.1; done; echo c; \
                 else until [ -e 1 ]; do sleep 0.1; done; echo b; sleep 0.1; touch 2; fi";
    let chdir = format!("--chdir={}", shell.directory.path().display());
    assert_eq!(shell.run(&["submit", "--name=turns", "--array=1-2", "--cpus=0.1", &chdir, "--", turns]).0, 0);
    assert_eq!(shell.expect("logs turns --since=1h", "", 0, ""), "1_1 | a\n1_2 | b\n1_1 | c");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn logs_take_several_names_and_follow_a_crash_loop() {
    let shell = Shell::start();
    shell.service("web", "echo served; exec sleep 1000");
    shell.service("db", "echo stored; exec sleep 1000");
    eventually(SOON, "both have written", || shell.run(&["logs", "web", "db"]).1.lines().count() == 2);
    shell.expect("stop web db --yes", "", 0, "");
    assert_eq!(shell.expect("logs web db", "", 0, "served").lines().count(), 2, "each has its last instance");
    shell.expect("scale web 1", "", 0, "");
    eventually(SOON, "--since has the stopped instance too", || {
        shell.run(&["logs", "web", "--since=1h"]).1.lines().count() == 2
    });
    assert_eq!(shell.expect("logs web", "", 0, ""), "served");
    assert_eq!(shell.run(&["run", "loop", "--cpus=0.1", "--no-wait", "--", "echo crash; exit 1"]).0, 0);
    let mut command = shell.cluster.command();
    let mut follower = command.args(["logs", "-f", "loop"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(follower.stdout.take().unwrap()).lines();
    assert_eq!(lines.by_ref().take(4).filter(|it| it.as_ref().unwrap().ends_with("crash")).count(), 4);
    shell.expect("stop loop --yes", "", 0, "");
    lines.for_each(drop);
    assert!(follower.wait().unwrap().success(), "it ends with the service");
}

#[test]
fn what_is_said_of_a_job_is_so() {
    let shell = Shell::start();
    shell.expect("submit --dry-run --cpus=64 -- true", "", 2, "");
    shell.expect("submit --dry-run -- true", "", 8, "");
    assert_ne!(shell.run(&["submit", "--name=slow", "--time=1s", "--", "sleep", "1000"]).0, 0);
    shell.expect("ps state:failed", "", 0, "timed out");
    shell.expect("ps state:faild", "", 2, "is not a valid state");
    let lingers = "trap 'sleep 1; exit' TERM; echo ready; while :; do sleep 0.1; done";
    assert_eq!(shell.run(&["submit", "--name=long", "-d", "--", lingers]).0, 0);
    eventually(SOON, "it runs", || shell.run(&["logs", "long"]).1.contains("ready"));
    shell.expect("stop long", "", 0, "cancelled");
    assert_eq!(shell.expect("ps long state:cancelled -o name", "", 0, ""), "2");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn an_output_that_was_edited_here_is_kept() {
    let shell = Shell::start();
    let submit = ["submit", "--name=fit", "-d", "--ship=always", "--output=model", "--", "echo job > model"];
    assert_eq!(shell.run(&submit).0, 0);
    std::fs::write(shell.directory.path().join("model"), "mine").unwrap();
    shell.expect("wait fit", "", 0, "the outputs have replaced 1 file");
    let read = |name: &str| std::fs::read_to_string(shell.directory.path().join(name)).unwrap();
    assert_eq!([read("model"), read("fit.results/earlier/job-1/before/model")], ["job\n", "mine"]);
    shell.expect("submit --name=lazy --output=plot -- true", "", 1, "has not written its output `plot`");
    shell.expect("wait lazy", "", 1, "has not written its output `plot`");
}
