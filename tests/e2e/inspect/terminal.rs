//! Commands on a terminal of 80 columns.

use std::io::Write;
use std::path::Path;
use std::process::{Child, Stdio};

use mesos_testkit::framework::mute_framework;
use mesos_testkit::{Cluster, Daemon, SOON, eventually, free_port, mesos, program};
use tempfile::NamedTempFile;

use super::run;

const CTRL_C: &str = "\x03";

struct Terminal {
    script: Child,
    screen: NamedTempFile,
}

impl Terminal {
    fn start(master: &str, words: &str) -> Terminal {
        let screen = NamedTempFile::new().expect("a file");
        let script = program(Path::new("script"))
            .args(["-qec", &format!("stty cols 80 rows 24; exec \"$MESOS\" {words}"), "/dev/null"])
            .envs([
                ("MESOS", env!("CARGO_BIN_EXE_mesos")),
                ("MESOS_MASTER", master),
                ("NO_COLOR", "1"),
                ("TERM", "xterm"),
            ])
            .stdin(Stdio::piped())
            .stdout(screen.reopen().expect("a file"))
            .spawn();
        Terminal { script: script.expect("`script` of util-linux"), screen }
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.screen.path()).expect("a file")).into_owned()
    }

    fn shows(&self, text: &str) {
        eventually(SOON, text, || self.text().contains(text));
    }

    fn press(&mut self, keys: &str) {
        self.script.stdin.as_mut().expect("piped").write_all(keys.as_bytes()).expect("it reads");
    }

    fn exit_code(&mut self) -> Option<i32> {
        eventually(SOON, "it ends", || self.script.try_wait().expect("a child").is_some());
        self.script.wait().expect("it has ended").code()
    }

    fn fits(&self) -> bool {
        self.text().lines().all(|line| line.trim_end().chars().count() <= 80)
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the terminal shows:\n{}", self.text());
        }
        let _ = self.script.kill();
        let _ = self.script.wait();
    }
}

#[test]
fn output_fits_on_a_terminal_and_is_whole_in_a_pipe() {
    let cluster = Cluster::open();
    let long = "long-".repeat(13) + "name";
    let mut events = Terminal::start(&cluster.address(), "events");
    // Two rounds, because later rows reuse the column widths of the first.
    eventually(SOON, "events are shown", || {
        cluster.execute(&long, "true").wait(SOON);
        events.text().contains("long-")
    });
    cluster.execute("backup", "exit 3").wait(SOON);
    events.shows("backup");
    assert!(events.fits());
    events.press(CTRL_C);
    assert_eq!(run(&cluster, &["reservations", "add", "S0", "cpus:1", "--role", &long]).0, Some(0));
    assert_eq!(
        run(&cluster, &["admin", "maintenance", "schedule", "S0", "--from=2h", "--for=48h"]).0,
        Some(0)
    );
    let _framework = mute_framework(cluster.port, &long);
    for (words, on_terminal, in_pipe) in [
        ("offers -o wide", "FRAMEWORK", &*long),
        ("reservations", "RESOURCES", &long),
        ("admin maintenance", "planned", "planned"),
        ("status", "backup", "! 1 task of backup failed  exited with status 3"),
        (&format!("why {long}"), "BECAUSE", &long),
        ("why S0", "FRAMEWORK", &long),
        ("why task:backup", "mesos logs backup", "exited with status 3"),
    ] {
        let piped = || run(&cluster, &words.split(' ').collect::<Vec<_>>());
        eventually(SOON, words, || piped().1.contains(in_pipe));
        let (code, text, _) = piped();
        assert!(!text.contains('\x1b'), "{text}");
        let mut terminal = Terminal::start(&cluster.address(), words);
        assert_eq!(terminal.exit_code(), code, "{words}");
        assert!(terminal.text().contains(on_terminal), "{words}");
        assert!(terminal.fits(), "{words}");
    }
}

#[test]
fn top_begins_with_a_filter_and_follows_keys() {
    let cluster = Cluster::open();
    cluster.execute("backup", "exit 3").wait(SOON);
    cluster.execute("report", "true").wait(SOON);
    let mut top = Terminal::start(&cluster.address(), "top tasks state:failed");
    top.shows("backup");
    assert!(!top.text().contains("report"), "{:?}", top.text());
    top.press("1");
    top.shows("active");
    top.press("q");
    assert_eq!(top.exit_code(), Some(0));
    assert!(top.text().contains("\x1b[?1049l"), "the screen is restored");

    let mut wrong = Terminal::start(&cluster.address(), "top state:bogus");
    wrong.shows("`bogus` is not a valid state");
    assert_eq!(wrong.exit_code(), Some(2));
}

#[test]
fn a_local_cluster_shows_live_lines_until_ctrl_c() {
    let port = free_port();
    let master = format!("127.0.0.1:{port}");
    let mut local =
        Terminal::start(&master, &format!("local --port={port} --no-services --resources='cpus:2;mem:1024'"));
    local.shows(&format!("http://{master}"));
    local.shows("agents 1  ·  tasks 0");
    let words = ["execute", "--name=web", "--command=sleep 100", "--master", &master];
    let _web = Daemon::start(mesos().args(words).stderr(Stdio::null()));
    local.shows("tasks 1  ·  cpus 50 %");
    local.shows("1 tasks   50 %");
    local.press(CTRL_C);
    assert_eq!(local.exit_code(), Some(0));
}
