//! Old work is never mixed with new inputs unasked. This module decides, without I/O, whether a submission continues the results
//! and saves of its name.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};

use mesos_batch_api::{IndexSet, Parameter, ShipMode};
use mesos_batch_shipping::Digests;
use mesos_batch_shipping::journal::Definition;

/// How many changed files are named.
const FILES_SHOWN_MAX: usize = 5;

/// What identifies the tasks of a job. No result of one kind stands for a task of another.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum Kind {
    #[default]
    Single,
    /// `--array` alone.
    Indices,
    Values,
}

impl Kind {
    pub(super) fn of(definition: &Definition, parameters: &[Parameter]) -> Kind {
        match (definition.is_array, parameters) {
            (false, _) => Kind::Single,
            (true, []) => Kind::Indices,
            (true, _) => Kind::Values,
        }
    }
}

/// What the tasks of a submission start with, beside their values. `None` is not known.
#[derive(Clone, Debug, Default)]
pub(super) struct Inputs {
    pub(super) kind: Kind,
    pub(super) definition: Definition,
    pub(super) mode: ShipMode,
    pub(super) files: Option<Digests>,
    /// See [`JobFile::predecessors`](super::results::JobFile::predecessors).
    pub(super) predecessors: Option<BTreeMap<String, String>>,
}

/// What the earlier submissions of a name have left.
#[derive(Debug, Default)]
pub(super) struct Past {
    pub(super) kind: Kind,
    pub(super) succeeded: IndexSet,
    /// The other tasks whose saves the masters have.
    pub(super) saved: IndexSet,
    /// The other tasks whose saves the masters no longer have.
    pub(super) expired: IndexSet,
}

/// The user's answer to a [`Change`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Choice {
    /// Keeps the results and the saves, and runs the other tasks with the new inputs.
    Keep,
    /// Sets the results aside, drops the saves, and runs all tasks.
    StartOver,
}

/// What becomes of the old work.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Decision {
    /// It is set aside.
    StartOver,
    /// It is kept, and the other tasks get the inputs that it has had.
    Continue,
    /// It is kept, and the other tasks may get other inputs.
    KeepWithNewInputs,
}

impl From<Choice> for Decision {
    fn from(choice: Choice) -> Decision {
        match choice {
            Choice::Keep => Decision::KeepWithNewInputs,
            Choice::StartOver => Decision::StartOver,
        }
    }
}

/// How the inputs have changed since the earlier submission.
#[derive(Debug, PartialEq)]
pub(super) enum Change {
    /// No result can be kept.
    Kind,
    /// 1.0.0 has not recorded the old inputs, or that record was removed.
    Unknown,
    Command,
    /// The name of a flag, such as `--env=RATE`.
    Flag(String),
    Mode,
    Files(Vec<String>),
    /// A job before it was submitted again.
    Predecessor(String),
    ExpiredSaves(IndexSet),
    /// A task returns to the sweep, and the output in place is another task's.
    ReplacedOutput(PathBuf),
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::Kind => write!(
                f,
                "it has become another kind of job: a single one, an --array, or a sweep over values"
            ),
            Change::Unknown => write!(f, "its files may have changed, of which there is no record"),
            Change::Command => write!(f, "the command has changed"),
            Change::Flag(flag) => write!(f, "{flag} has changed"),
            Change::Mode => write!(f, "--ship has changed"),
            Change::Files(paths) => {
                let shown = Vec::from_iter(
                    paths.iter().take(FILES_SHOWN_MAX).map(|path| format!("`{}`", path.escape_debug())),
                );
                match paths.len() - shown.len() {
                    0 if shown.len() == 1 => write!(f, "{} has changed", shown[0]),
                    0 => write!(f, "{} have changed", shown.join(", ")),
                    n_more => write!(f, "{} and {n_more} more files have changed", shown.join(", ")),
                }
            }
            Change::Predecessor(name) => write!(f, "`{name}`, which comes before it, has another run"),
            Change::ExpiredSaves(tasks) => {
                write!(f, "the masters no longer have the save of task {tasks}, which would begin again")
            }
            Change::ReplacedOutput(path) => {
                write!(f, "a task with other values has replaced `{}`", path.display())
            }
        }
    }
}

impl Past {
    /// Returns whether a submission of this kind would start with old work, or leave tasks out because of it.
    fn has_work_for(&self, new: Kind) -> bool {
        // A single job always runs again.
        let has_results = !self.succeeded.is_empty() && (self.kind, new) != (Kind::Single, Kind::Single);
        has_results || !self.saved.is_empty() || !self.expired.is_empty()
    }

    /// Decides about a submission of the kind `new`, with the choice of its flags. Returns `None` if that depends on its [`changes`].
    pub(super) fn decide(&self, new: Kind, choice: Option<Choice>) -> Option<Decision> {
        if choice == Some(Choice::StartOver) {
            return Some(Decision::StartOver);
        }
        if !self.has_work_for(new) {
            // There is nothing to protect, but a sweep's tasks keep their numbers.
            let is_same_sweep = self.kind == new && new != Kind::Single;
            return Some(if is_same_sweep { Decision::KeepWithNewInputs } else { Decision::StartOver });
        }
        if choice == Some(Choice::Keep) && self.kind == new {
            return Some(Decision::KeepWithNewInputs);
        }
        None
    }
}

/// Lists the differences. `is_exempt` holds for the files that do not count, such as the sweep's own table and outputs.
pub(super) fn changes(old: &Inputs, new: &Inputs, is_exempt: impl Fn(&Path) -> bool) -> Vec<Change> {
    let mut changes = Vec::new();
    if old.kind != new.kind {
        return vec![Change::Kind];
    }
    if old.definition.command != new.definition.command {
        changes.push(Change::Command);
    }
    if old.definition.chdir != new.definition.chdir {
        changes.push(Change::Flag("--chdir".to_owned()));
    }
    let [old_flags, new_flags] = [old, new].map(|inputs| BTreeSet::from_iter(&inputs.definition.flags));
    let mut flags =
        BTreeSet::from_iter(old_flags.symmetric_difference(&new_flags).map(|flag| flag_name(flag)));
    if let (Some(old), Some(new)) = (&old.predecessors, &new.predecessors) {
        let rerun = new.iter().filter(|(name, run)| old.get(*name).is_some_and(|old| old != *run));
        changes.extend(rerun.map(|(name, _)| Change::Predecessor(name.clone())));
        if !old.keys().eq(new.keys()) {
            flags.insert("--after");
        }
    }
    changes.extend(flags.into_iter().map(|flag| Change::Flag(flag.to_owned())));
    if old.mode != new.mode {
        changes.push(Change::Mode);
    } else if old.predecessors.is_none() || old.mode == ShipMode::Always && old.files.is_none() {
        changes.push(Change::Unknown);
    } else if let (Some(old_files), Some(new_files)) = (&old.files, &new.files) {
        let mut paths = changed_files(old_files, new_files, new.mode);
        paths.retain(|path| !is_exempt(Path::new(path)));
        if !paths.is_empty() {
            changes.push(Change::Files(paths));
        }
    }
    changes
}

/// Returns `--env=NAME` of a variable, and only the flag of anything else.
fn flag_name(flag: &str) -> &str {
    let n_parts = if flag.starts_with("--env=") { 1 } else { 0 };
    flag.match_indices('=').nth(n_parts).map_or(flag, |(end, _)| &flag[..end])
}

fn changed_files(old: &Digests, new: &Digests, mode: ShipMode) -> Vec<String> {
    let mut paths = BTreeSet::new();
    for path in old.keys().chain(new.keys()) {
        let has_changed = match (old.get(path), new.get(path)) {
            (Some(old), Some(new)) => old != new,
            // Tasks that run in the directory itself add and remove files there.
            _ => mode == ShipMode::Always,
        };
        if has_changed {
            paths.insert(path);
        }
    }
    paths.into_iter().cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inputs(mode: ShipMode, files: &[(&str, u64)]) -> Inputs {
        let files = files.iter().map(|(path, digest)| ((*path).to_owned(), *digest)).collect();
        Inputs { mode, files: Some(files), predecessors: Some(BTreeMap::new()), ..Inputs::default() }
    }

    #[test]
    fn each_file_of_a_copy_counts_unless_it_is_exempt() {
        let old = [("edited", 1), ("removed", 1), ("same", 1), ("table", 1)];
        let new = [("added", 1), ("edited", 2), ("same", 1), ("table", 2)];
        let changed =
            |mode| changes(&inputs(mode, &old), &inputs(mode, &new), |path| path == "table")[0].to_string();
        assert_eq!(changed(ShipMode::Always), "`added`, `edited`, `removed` have changed");
        assert_eq!(changed(ShipMode::Never), "`edited` has changed");
    }

    #[test]
    fn a_change_names_its_flag_and_no_value() {
        let with = |flags: &[&str]| {
            let flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
            Inputs {
                definition: Definition { flags, ..Definition::default() },
                ..inputs(ShipMode::Always, &[])
            }
        };
        let changed = changes(
            &with(&["--env=A=1", "--env=B=1"]),
            &with(&["--env=A=2", "--env=B=1", "--image=x"]),
            |_| false,
        );
        assert_eq!(changed, ["--env=A", "--image"].map(|flag| Change::Flag(flag.to_owned())));
    }

    #[test]
    fn inputs_without_a_record_and_an_added_dependency_are_changes() {
        let known = inputs(ShipMode::Always, &[]);
        assert_eq!(changes(&Inputs { files: None, ..known.clone() }, &known, |_| false), [Change::Unknown]);
        let after = Inputs { predecessors: Some([("a".to_owned(), "1".to_owned())].into()), ..known.clone() };
        assert_eq!(changes(&known, &after, |_| false), [Change::Flag("--after".to_owned())]);
    }

    #[test]
    fn a_single_job_runs_again_but_its_save_is_old_work() {
        let succeeded = Past { succeeded: (1..=1).into(), ..Past::default() };
        assert!(!succeeded.has_work_for(Kind::Single) && succeeded.has_work_for(Kind::Indices));
        assert!(Past { saved: (1..=1).into(), ..Past::default() }.has_work_for(Kind::Single));
    }
}
