//! Checks the claims in `docs/paper/README.md` other than table 2. The scenarios are shortened, because this
//! is a debug build.

use std::path::Path;

use mesos_simulate::scenario::Scenario;
use mesos_simulate::{Outcome, mean, quantile};

fn run(scenario: &str, changes: &[(&str, &str)]) -> Outcome {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../docs/paper/{scenario}.toml"));
    let scenario = Scenario::read(&path, changes).unwrap_or_else(|error| panic!("{error}"));
    mesos_simulate::run(&scenario, &mut |_| {}).unwrap()
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_framework_has_its_mandatory_slots_after_the_time_of_one_task() {
    let outcome = run("mandatory", &[]);
    let waits = &outcome.frameworks[1].waits;
    assert!(waits.len() == 20, "{waits:?}");
    assert!(waits.iter().all(|wait| *wait < 101.0), "{waits:?}");
    assert!(mean(waits) > 20.0, "{waits:?}");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn only_a_weighted_lottery_gives_each_framework_its_part() {
    let thirds = [1.0 / 3.0; 3];
    for (scenario, parts) in
        [("lottery", [0.6, 0.3, 0.1]), ("lottery-equal", thirds), ("round-robin", thirds)]
    {
        let outcome = run(scenario, &[("end", "4mins")]);
        for (framework, part) in outcome.frameworks.iter().zip(parts) {
            // About 1,400 draws, and the first framework begins with all slots.
            assert!(
                (framework.share - part).abs() < 0.06,
                "{scenario}: {} has {}",
                framework.name,
                framework.share
            );
        }
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn reserved_slots_keep_short_tasks_from_waiting_for_long_ones() {
    let changes = [("first.short", "10mins"), ("count.short", "100"), ("end", "20mins")];
    let [shared, reserved] = ["short-tasks", "short-tasks-reserved"]
        .map(|it| quantile(&run(it, &changes).frameworks[1].waits, 0.95));
    // With a reserved slot, a task waits only for other short ones, which take 5 s.
    assert!(reserved < 10.0, "{reserved} s with reserved slots, {shared} s without");
    assert!(shared > 30.0, "{reserved} s with reserved slots, {shared} s without");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn less_than_the_largest_task_is_left_of_an_agent() {
    for scenario in ["fragments", "fragments-central"] {
        let outcome = run(scenario, &[("end", "5mins"), ("count.node", "30")]);
        let (_, cpus) = outcome.used.iter().find(|(name, _)| name == "cpus").unwrap();
        assert!(*cpus >= 12.0 / 16.0, "{scenario}: {cpus}");
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn jobs_finish_sooner_in_a_shared_cluster_than_in_a_quarter_of_it() {
    let changes = [
        ("count.facebook", "5"),
        ("count.large", "1"),
        ("tasks.large", "800"),
        ("count.spark", "1"),
        ("tasks.spark", "800"),
        ("count.mpi", "1"),
    ];
    let [parts, shared] = ["mix-partition", "mix"].map(|it| run(it, &changes));
    let [_, large, spark, mpi] = [0, 1, 2, 3]
        .map(|n| mean(&parts.frameworks[n].completions) / mean(&shared.frameworks[n].completions));
    assert!(large > 1.2, "speed-ups: {large}, {spark}, {mpi}");
    assert!(spark > 1.2, "speed-ups: {large}, {spark}, {mpi}");
    assert!((mpi - 1.0).abs() < 0.1, "speed-ups: {large}, {spark}, {mpi}");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn waiting_for_a_node_with_the_data_makes_tasks_local() {
    let local = |scenario, patience| {
        let outcome =
            run(scenario, &[("count.hadoop", "1"), ("tasks.hadoop", "50"), ("patience.hadoop", patience)]);
        let sum = |of: fn(&_) -> u64| outcome.frameworks.iter().map(of).sum::<u64>() as f64;
        sum(|it| it.n_better) / sum(|it| it.n_finished)
    };
    let (parts, shared, patient) =
        (local("locality-partition", "0secs"), local("locality", "0secs"), local("locality", "5secs"));
    assert!(parts < 0.25, "local tasks: {parts}, {shared}, {patient}");
    assert!(shared > parts, "local tasks: {parts}, {shared}, {patient}");
    assert!(patient > 0.9, "local tasks: {parts}, {shared}, {patient}");
}

#[test]
fn preemption_restores_a_guarantee() {
    let [without, with] = ["false", "true"].map(|on| run("preemption", &[("master.preemption", on)]));
    let n_lost = |outcome: &Outcome| [0, 1].map(|n| outcome.frameworks[n].n_lost);
    // The two runs draw different random numbers, and so place different tasks on the rack's 20 CPUs.
    let ([web, batch], [relaunched, lost_or_preempted]) = (n_lost(&without), n_lost(&with));
    assert!(web.min(relaunched) > 0, "the rack had tasks of `web`");
    assert_eq!([web + batch, lost_or_preempted], [20, 20], "one task is preempted for each of `web`");
    assert_eq!(with.frameworks[0].waits.len() as u64, 40 + relaunched, "all of them run again");
    assert_eq!([&without, &with].map(|it| it.frameworks[0].waiting.len() as u64), [web, 0]);
    assert_eq!(without.starved().count(), 0, "both frameworks have running tasks");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_priority_lets_a_burst_have_the_whole_cluster() {
    let changes = [("end", "8mins"), ("first.urgent", "1mins"), ("tasks.urgent", "100")];
    let [strict, fair] =
        ["priorities", "priorities-drf"].map(|it| mean(&run(it, &changes).frameworks[0].waits));
    // It gets every slot that becomes free instead of a third.
    assert!(fair > 1.7 * strict, "{strict} s with a priority, {fair} s without");
}
