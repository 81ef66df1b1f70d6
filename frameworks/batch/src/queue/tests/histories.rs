//! Random histories with lost messages, crashes of the leader and of workers, partitions and clock steps.

use super::cluster::N_NODES;
use super::*;

fn submit(cluster: &mut Cluster, earlier: JobId) -> JobId {
    let duration_ms = [1, 30, 900, 25_000][cluster.below(4) as usize];
    let mut submission = job(duration_ms, [0, 0, 3][cluster.below(3) as usize]);
    let spec = &mut submission.spec;
    spec.request.nodes = Some([1, 1, 2, 3][cluster.below(4) as usize]);
    let last = if duration_ms < 100 && spec.request.nodes == Some(1) { 80 } else { 3 };
    let running_max = (cluster.below(3) == 0).then_some(2);
    spec.array = (cluster.below(2) == 0).then(|| Array {
        indices: (1..=last).into(),
        running_max,
        failures_max: None,
    });
    spec.time_limit_secs = (cluster.below(2) == 0).then_some(duration_ms / 1000 + 1);
    spec.no_requeue = cluster.below(4) == 0;
    spec.at_most_once = cluster.below(3) > 0;
    spec.retries = u32::from(!spec.no_requeue && cluster.below(2) == 0);
    spec.cancels_on_failed_dependency = true;
    let kinds = [Dependency::After, Dependency::AfterOk, Dependency::AfterAny, Dependency::AfterCorr, |_| {
        Dependency::Singleton
    }];
    spec.dependencies.extend(kinds.get(cluster.below(12) as usize).map(|kind| kind(earlier.into())));
    cluster.submit(submission)
}

fn disturb(cluster: &mut Cluster, jobs: &mut Vec<JobId>) {
    let id = jobs[cluster.below(jobs.len() as u64) as usize];
    match cluster.below(12) {
        0..3 => jobs.push(submit(cluster, id)),
        3..7 => {
            let actions = [Action::Cancel, Action::Hold, Action::Release, Action::Requeue, Action::Retry];
            let action = actions[cluster.below(5) as usize].clone();
            let tasks = ["", "_[2-50]"][cluster.below(2) as usize];
            cluster.control(format!("{id}{tasks}"), action);
        }
        7 => {
            let node = cluster.below(N_NODES as u64);
            cluster.partitioned = [format!("n{node}")].into();
        }
        8 => {
            let n = cluster.below(6) as usize;
            let task = cluster.workers.keys().nth(n).cloned().unwrap_or_default();
            cluster.terminate(&task, TaskState::TaskFailed);
        }
        9 => {
            let step = ClockStep(cluster.below(200_000) as i64 - 100_000);
            step.apply(&mut cluster.now);
            cluster.queue.clock_stepped(step);
        }
        10 => cluster.run(18),
        _ => cluster.partitioned.clear(),
    }
}

/// Every task is in exactly one state, and the store agrees.
fn check_tasks(cluster: &Cluster) {
    let stored = Queue::load(&mut cluster.store.clone()).unwrap();
    assert!(stored.jobs.keys().eq(cluster.queue.jobs.keys()));
    for (id, record) in &cluster.queue.jobs {
        assert_eq!(stored.jobs[id].tasks, record.tasks);
        assert_eq!(stored.jobs[id].conditions, record.conditions);
        assert!(record.slots.len() <= record.slots_max());
        let by_state = stored.indices(&stored.find(*id).unwrap());
        assert_eq!(tasks::union(by_state.values()), tasks::all_of(&record.job));
        assert_eq!(by_state.values().map(IndexSet::len).sum::<u64>(), tasks::all_of(&record.job).len());
    }
}

/// The queue knows every worker that has an attempt and no lease.
fn check_workers(cluster: &Cluster) {
    let stored = Queue::load(&mut cluster.store.clone()).unwrap();
    for (task, worker) in cluster.workers.iter().filter(|(_, it)| !it.launch.job.spec.at_most_once) {
        assert!(
            worker.attempts.is_empty() || stored.tasks().chain(stored.lost_tasks()).any(|(it, _)| it == task),
            "{task}"
        );
    }
}

/// Every task has one result, which is true.
fn check_results(cluster: &Cluster, id: JobId) {
    let job = cluster.queue.find(id).unwrap().job().clone();
    let mut missing = tasks::all_of(&job);
    for row in cluster.rows(id) {
        for index in row.group.unwrap_or_else(|| tasks::one(row.index.unwrap_or(0))).iter() {
            assert!(row.state.is_terminal() && missing.remove(index));
            let runs = cluster.runs.get(&(id, index));
            assert!(row.state != State::Completed || runs.unwrap().has_completed);
            assert!(!job.spec.no_requeue || runs.is_none_or(|it| it.n_started <= 1));
        }
    }
    assert!(missing.is_empty(), "job {id} lost {missing}");
}

fn seeds(few: u32, all: u32) -> impl Iterator<Item = u64> {
    mesos_testkit::seeds(few, all).inspect(|seed| println!("seed {seed}"))
}

#[test]
fn every_job_of_a_backup_ends_whatever_the_lost_leader_has_told_its_workers() {
    for seed in seeds(10, 60) {
        let mut cluster = Cluster::new(seed);
        let jobs = [(); 3].map(|()| submit(&mut cluster, 0));
        (0..cluster.below(8)).for_each(|_| cluster.step());
        let backup = cluster.store.clone();
        (0..cluster.below(8)).for_each(|_| cluster.step());
        cluster.restore(backup);
        cluster.drain();
        assert!(jobs.iter().flat_map(|id| cluster.rows(id)).all(|row| row.state.is_terminal()));
    }
}

#[test]
fn no_task_is_lost_and_none_with_a_lease_runs_twice_at_once() {
    for seed in seeds(3, 15) {
        let mut cluster = Cluster::new(seed);
        cluster.loss_percent = [0, 5, 30][seed as usize % 3];
        let mut jobs = vec![submit(&mut cluster, 0)];
        for _ in 0..50 {
            disturb(&mut cluster, &mut jobs);
            (0..cluster.below(6)).for_each(|_| cluster.step());
            check_tasks(&cluster);
            check_workers(&cluster);
        }
        cluster.partitioned.clear();
        jobs.iter().for_each(|id| _ = cluster.control(id, Action::Release));
        cluster.drain();
        jobs.iter().for_each(|id| check_results(&cluster, *id));
        (cluster.loss_percent, cluster.now) = (0, cluster.now.after_secs(8 * 86_400));
        cluster.run(1);
        assert_eq!(
            Vec::from_iter(cluster.store.keys().filter(|it| it.starts_with("queue/"))),
            ["queue/counters"]
        );
        assert!(cluster.queue.footprints.is_empty() && cluster.queue.timers.is_empty());
    }
}
