//! Tests of the whole framework on an emulated cluster with faults.

#![allow(clippy::unwrap_used)] // A test fails by panicking.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mesos_driver::QueueError;
use mesos_driver::run::ProgressCounters;
use mesos_testkit::emulated::{Faults, no_program, start};

use super::executor::PiExecutor;
use super::kernel::count_inside;
use super::*;

fn options(tasks: u64, points_per_task: u64) -> Options {
    Options { tasks, points_per_task, seed: 7, executor: no_program(), role: None, account: None }
}

fn run_with(n_agents: usize, options: Options, faults: Faults) -> (Result<Summary, PiError>, usize) {
    let (node, cluster) = start::<PiExecutor>(n_agents, faults);
    let summary = run(&node, cluster.upid().clone(), options, (), &Cancel::new());
    let (torn_down, n_launched) =
        cluster.dispatch(|it, _| (it.torn_down, it.n_launched)).wait(Duration::from_secs(10)).unwrap();
    assert!(torn_down);
    (summary, n_launched)
}

#[test]
fn pi_is_computed_on_a_cluster() {
    let (summary, n_launched) = run_with(2, options(20, 5_000), Faults::default());
    let summary = summary.unwrap();
    assert_eq!(summary.estimate, Estimate { inside: count_inside(7, 0..100_000), points: 100_000 });
    assert_eq!((summary.tasks, summary.tasks_failed, n_launched), (20, 0, 20));
    let text = summary.to_string();
    assert!(text.starts_with("pi = 3.1") && text.contains(" (20 tasks, 100000 points, "), "{text}");
    assert!(text.ends_with(" s)"), "{text}");
}

#[test]
fn the_result_does_not_depend_on_the_number_of_tasks() {
    for (tasks, points) in [(1, 90_000), (7, 12_857), (90, 1_000)] {
        let (summary, _) = run_with(1, options(tasks, points), Faults::default());
        assert_eq!(summary.unwrap().estimate.inside, count_inside(7, 0..tasks * points));
    }
}

#[test]
fn lost_tasks_run_again_and_count_once() {
    let faults = Faults {
        lose_tasks: BTreeSet::from([2, 3]),
        kill_executor: BTreeSet::from([5, 22]),
        lose_agent: Some(12),
        repeat_updates: true,
        lose_partial_results: true,
        fail_all: false,
    };
    let (summary, n_launched) = run_with(2, options(20, 5_000), faults);
    let summary = summary.unwrap();
    assert_eq!(summary.estimate.inside, count_inside(7, 0..100_000));
    assert!(summary.tasks_failed >= 5 && n_launched > 20, "{summary:?} {n_launched}");
}

#[test]
fn an_executor_that_dies_with_many_tasks_counts_as_one_failure() {
    let faults = Faults { kill_executor: BTreeSet::from([60, 140]), ..Default::default() };
    let (summary, _) = run_with(1, options(100, 100), faults);
    let summary = summary.unwrap();
    assert_eq!(summary.estimate.inside, count_inside(7, 0..10_000));
    assert!(summary.tasks_failed >= 30, "{summary:?}");
}

#[test]
fn a_run_fails_soon_if_no_executor_starts() {
    let (summary, n_launched) = run_with(1, options(5, 10), Faults { fail_all: true, ..Default::default() });
    assert!(
        matches!(summary, Err(PiError::Run(RunError::Queue(QueueError::CannotStart { .. })))),
        "{summary:?}"
    );
    assert!(n_launched <= 15, "{n_launched}");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_long_task_is_computed_in_steps() {
    let (summary, _) = run_with(1, options(1, 110_000_000), Faults::default());
    assert_eq!(summary.unwrap().estimate.inside, count_inside(7, 0..110_000_000));
}

#[test]
fn a_cancelled_run_removes_its_framework() {
    let (node, cluster) = start::<PiExecutor>(1, Faults::default());
    let cancel = Cancel::new();
    struct CancelAtFirst(Cancel);
    impl ProgressObserver for CancelAtFirst {
        fn changed(&mut self, _: &ProgressCounters) {
            self.0.cancel();
        }
    }
    let options = options(1_000, 1 << 40);
    let result = run(&node, cluster.upid().clone(), options, CancelAtFirst(cancel.clone()), &cancel);
    assert!(matches!(result, Err(PiError::Run(RunError::Cancelled))), "{result:?}");
    assert!(cluster.dispatch(|it, _| it.torn_down).wait(Duration::from_secs(10)).unwrap());
}

#[test]
fn progress_is_reported() {
    let (node, cluster) = start::<PiExecutor>(1, Faults::default());
    #[derive(Clone, Default)]
    struct Last(Arc<Mutex<ProgressCounters>>);
    impl ProgressObserver for Last {
        fn changed(&mut self, state: &ProgressCounters) {
            let mut last = self.0.lock().unwrap();
            assert!(state.done >= last.done, "progress never decreases");
            *last = *state;
        }
    }
    let last = Last::default();
    run(&node, cluster.upid().clone(), options(3, 100), last.clone(), &Cancel::new()).unwrap();
    let last = *last.0.lock().unwrap();
    assert_eq!((last.done, last.total, last.tasks_finished), (300, 300, 3));
}

#[test]
fn impossible_sizes_are_refused() {
    let (node, cluster) = start::<PiExecutor>(1, Faults::default());
    for (tasks, points) in [(0, 5), (5, 0), (u64::MAX, 2)] {
        let result = run(&node, cluster.upid().clone(), options(tasks, points), (), &Cancel::new());
        assert!(matches!(result, Err(PiError::WrongSize(_))));
    }
}
