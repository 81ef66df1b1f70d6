//! Tests of the whole framework on an emulated cluster with faults.

#![allow(clippy::unwrap_used)] // A test fails by panicking.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use libprocess::Message;
use mesos_api::v1::TaskInfo;
use mesos_driver::{Executor, ExecutorCalls};
use mesos_testkit::emulated::{Faults, no_program, start};

use super::executor::{Part, ParticlesExecutor, Source};
use super::generate::generate;
use super::*;

fn file_of(lines: &[u8]) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(lines).unwrap();
    file
}

fn options(input: &Path, tasks: u64) -> Options {
    Options {
        input: input.to_owned(),
        tasks,
        strict: false,
        executor: no_program(),
        role: None,
        account: None,
    }
}

fn run_with(options: Options, faults: Faults) -> Result<Summary, ParticlesError> {
    let (node, cluster) = start::<ParticlesExecutor>(2, faults);
    run(&node, cluster.upid().clone(), options, (), &Cancel::new())
}

fn generated(count: u64) -> Vec<u8> {
    let mut lines = Vec::new();
    generate(count, 5, &mut lines).unwrap();
    lines
}

#[test]
fn a_file_is_tallied_on_a_cluster() {
    let lines = generated(5_000);
    let file = file_of(&lines);
    let whole = chunk::tally_data(&lines, 0);
    for tasks in [1, 7, 64] {
        let summary = run_with(options(file.path(), tasks), Faults::default()).unwrap();
        assert_eq!(summary.tally, whole, "{tasks} tasks");
        let text = summary.to_string();
        let expected = format!(
            "left = {}, right = {}, never = {} ({tasks} tasks, 5000 lines, 0 malformed, ",
            whole.left, whole.right, whole.never
        );
        assert!(text.starts_with(&expected), "{text}");
    }
}

#[test]
fn lost_tasks_run_again_and_count_once() {
    let lines = generated(5_000);
    let file = file_of(&lines);
    let faults = Faults {
        lose_tasks: BTreeSet::from([1, 9]),
        kill_executor: BTreeSet::from([4]),
        lose_agent: Some(6),
        repeat_updates: true,
        ..Default::default()
    };
    let summary = run_with(options(file.path(), 16), faults).unwrap();
    assert_eq!(summary.tally, chunk::tally_data(&lines, 0));
    assert!(summary.tasks_failed >= 3);
}

#[test]
fn malformed_lines_are_named_and_are_an_error_only_if_strict() {
    let mut lines = generated(100);
    lines.extend(b"sand\n");
    lines.extend(generated(100));
    let file = file_of(&lines);
    let summary = run_with(options(file.path(), 9), Faults::default()).unwrap();
    assert_eq!((summary.tally.malformed, summary.tally.lines), (1, 201));
    assert_eq!(summary.malformed_lines(), ["line 101: 1 fields instead of the three of `a,b,c`"]);
    let strict = Options { strict: true, ..options(file.path(), 9) };
    let text = run_with(strict, Faults::default()).unwrap_err().to_string();
    assert!(text.contains("line 101: 1 fields"), "{text}");
}

#[test]
fn a_file_without_any_parabola_is_an_error() {
    for (lines, why) in [("sand\nstone\n", "line 1: 1 fields"), ("\n\n", "is empty")] {
        let file = file_of(lines.as_bytes());
        let text = run_with(options(file.path(), 1), Faults::default()).unwrap_err().to_string();
        assert!(text.contains(why), "{text}");
    }
}

/// An executor on a machine that does not have the file.
#[derive(Default)]
struct WithoutFile;

impl Executor for WithoutFile {
    fn launch_task(&mut self, calls: &mut ExecutorCalls<'_, Self>, task: TaskInfo) {
        let mut part = Part::decode(task.data()).unwrap();
        if let Some(Source::File(input)) = &mut part.source {
            *input = input::Input::new(file_of(b"deleted at once").path()).unwrap();
        }
        calls.finish_item(task.task_id, &part.step());
    }
}

#[test]
fn executors_that_cannot_read_the_file_get_its_lines() {
    let lines = generated(50_000);
    let file = file_of(&lines);
    let (node, cluster) = start::<WithoutFile>(2, Faults::default());
    let summary = run(&node, cluster.upid().clone(), options(file.path(), 2), (), &Cancel::new()).unwrap();
    assert_eq!(summary.tally, chunk::tally_data(&lines, 0));
    assert!(cluster.dispatch(|it, _| it.payloads).wait(Duration::from_secs(10)).unwrap());
}

#[test]
fn a_missing_file_and_an_empty_file_are_different_errors() {
    let file = file_of(b"");
    let empty = run_with(options(file.path(), 2), Faults::default()).unwrap_err();
    assert!(matches!(empty, ParticlesError::Empty { .. }));
    let missing = run_with(options(Path::new("/nowhere/at/all"), 2), Faults::default()).unwrap_err();
    assert_eq!(missing.to_string(), "could not read `/nowhere/at/all`");
}
