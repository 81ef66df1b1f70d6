//! Random histories of edits, submissions, failures, lost workers and fetches, checked against a model of `docs/shipping.md`.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use mesos_testkit::{binary, capture};
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

use super::Site;

const N_STEPS: usize = 25;
const VALUES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Appends the version of the code to its output, and then meets the fate that a file outside the project has for it.
const TASK: &str = r#"read fate < $FATES/{}
[ $fate != lost -o -n "$SLURM_RESTART_COUNT" ] || { kill -9 $PPID; sleep 600; }
cat code >> out-{}; cp code seen; [ $fate != failure ]"#;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Choice {
    None,
    Keep,
    StartOver,
}

/// What the five rules say of one task.
#[derive(Debug, Default)]
struct Task {
    number: usize,
    /// The version of the code in its latest result, and whether that is a success.
    result: Option<(u32, bool)>,
    save: Option<String>,
}

#[derive(Debug, Default)]
struct Model {
    code: u32,
    table: Vec<&'static str>,
    /// The user's own `out-VALUE`.
    outputs: BTreeMap<&'static str, String>,
    tasks: BTreeMap<&'static str, Task>,
    /// The version of the code that the user has last gone on with.
    accepted: u32,
}

impl Model {
    /// Returns the exit code.
    fn submit(&mut self, choice: Choice, fails: impl Fn(&str) -> bool) -> i32 {
        if choice == Choice::None && !self.tasks.is_empty() && self.code != self.accepted {
            return 6;
        }
        if choice == Choice::StartOver {
            self.tasks.clear();
        }
        self.accepted = self.code;
        let mut exit_code = 0;
        for value in &self.table {
            let number = self.tasks.len() + 1;
            let task = self.tasks.entry(value).or_insert(Task { number, ..Task::default() });
            if task.result.is_some_and(|(_, is_success)| is_success) {
                continue;
            }
            let start = task.save.take().or(self.outputs.get(value).cloned()).unwrap_or_default();
            let output = format!("{start}{}\n", self.code);
            task.result = Some((self.code, !fails(value)));
            if fails(value) {
                (task.save, exit_code) = (Some(output), 1);
            } else {
                self.outputs.insert(value, output);
            }
        }
        exit_code
    }
}

struct History {
    site: Site,
    rng: Xoshiro256PlusPlus,
    model: Model,
    log: Vec<String>,
}

impl History {
    fn path(&self, name: &str) -> PathBuf {
        self.site.dir.path().join("project").join(name)
    }

    fn write(&mut self, name: &str, text: &str) {
        self.log.push(format!("write {text:?} to {name}"));
        fs::write(self.path(name), text).expect("a writable directory");
    }

    fn mesos(&mut self, words: &str) -> i32 {
        let script = format!("cd project; FATES=$(dirname $PWD) {} {words}", binary().display());
        let output = capture(self.site.shell(&script).env("TASK", TASK));
        self.log.push(format!("mesos {words}: {output:?}"));
        output.code.unwrap_or(-1)
    }

    fn edit_code(&mut self) {
        self.model.code += 1;
        self.write("code", &format!("{}\n", self.model.code));
    }

    fn grow_table(&mut self) {
        self.model.table.extend(VALUES.get(self.model.table.len()));
        self.model.table.shuffle(&mut self.rng);
        self.write("table", &self.model.table.join("\n"));
    }

    /// Edits or removes the output of a task that has run.
    fn touch_output(&mut self) {
        let values = Vec::from_iter(self.model.tasks.keys().copied());
        let Some(&value) = values.choose(&mut self.rng) else { return };
        self.write(&format!("out-{value}"), "mine\n");
        self.model.outputs.insert(value, "mine\n".to_owned());
        if self.rng.random() {
            fs::remove_file(self.path(&format!("out-{value}"))).expect("a writable directory");
            self.model.outputs.remove(value);
        }
    }

    fn submit(&mut self) {
        let mut fates = BTreeMap::new();
        for value in VALUES {
            let fate = ["success", "success", "failure", "failure", "lost"][self.rng.random_range(0..5)];
            self.write(&format!("../{value}"), &format!("{fate}\n"));
            fates.insert(value, fate);
        }
        let (choice, flag) = match self.rng.random_range(0..5) {
            0 => (Choice::Keep, "--keep"),
            1 => (Choice::StartOver, "--start-over"),
            _ => (Choice::None, ""),
        };
        let expected = self.model.submit(choice, |value| fates[value] == "failure");
        let detach = if self.rng.random() { "--detach" } else { "" };
        let mut exit_code = self.mesos(&format!(
            "submit {flag} {detach} --name=s --lines=table --at-once=1 --output='out-{{}}' -- \"$TASK\""
        ));
        if !detach.is_empty() && exit_code == 0 {
            // The job has its files already.
            if self.rng.random() {
                self.edit_code();
            }
            if self.rng.random() {
                self.mesos("cp s");
            }
            exit_code = self.mesos("wait s");
        }
        assert_eq!(exit_code, expected, "{}", self.log.join("\n"));
    }

    fn check(&self) {
        let read = |name: String| fs::read_to_string(self.path(&name)).ok();
        let log = self.log.join("\n");
        for value in VALUES {
            assert_eq!(
                read(format!("out-{value}")).as_ref(),
                self.model.outputs.get(value),
                "out-{value} after\n{log}"
            );
        }
        for (value, Task { number, result, save }) in &self.model.tasks {
            let seen = result.map(|(code, _)| format!("{code}\n"));
            assert_eq!(read(format!("s.results/{number}/seen")), seen, "task {value} after\n{log}");
            let output = read(format!("s.results/{number}/out-{value}"));
            assert!(
                output.is_some() && (save.is_none() || output == *save),
                "task {value} has {output:?} after\n{log}"
            );
        }
        assert!(!self.path(&format!("s.results/{}", self.model.tasks.len() + 1)).exists(), "{log}");
        assert!(!self.path("seen").exists(), "{log}");
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn random_histories_follow_the_five_rules() {
    for seed in 0..4 {
        let rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut history =
            History { site: Site::start(), rng, model: Model::default(), log: vec![format!("seed {seed}")] };
        history.site.run("mkdir project");
        history.edit_code();
        history.grow_table();
        for _ in 0..N_STEPS {
            match history.rng.random_range(0..7) {
                0 => history.edit_code(),
                1 => history.grow_table(),
                2 => history.touch_output(),
                _ => history.submit(),
            }
            history.check();
        }
    }
}
