//! Tests of the queue in a model of a cluster.

mod cluster;
mod histories;

use mesos_api::v1::TaskState;
use mesos_batch_api::*;

use self::cluster::Cluster;
use super::*;

const ANYONE: Caller<'_> =
    Caller { name: "alice", uid: Some(7), is_admin: true, may_view: &|_| true, may_change: &|_| true };

fn alice() -> Owner {
    Owner { user: "alice".to_owned(), ..Owner::default() }
}

fn filter(job: impl ToString) -> Filter {
    Filter { jobs: vec![job.to_string().parse().unwrap()], ..Filter::default() }
}

/// The tasks whose index is a multiple of `failing` fail, unless that is 0.
fn job(duration_ms: u64, failing: u32) -> Submission {
    let command = Command::Argv(vec![duration_ms.to_string(), failing.to_string()]);
    let spec = JobSpec { role: "batch".to_owned(), origin: Origin::Sbatch, ..JobSpec::default() };
    Submission { spec, program: Program { command, ..Program::default() }, ..Submission::default() }
}

fn with(mut submission: Submission, change: impl FnOnce(&mut JobSpec)) -> Submission {
    change(&mut submission.spec);
    submission
}

fn array(submission: Submission, indices: &str) -> Submission {
    with(submission, |spec| {
        spec.array = Some(Array { indices: indices.parse().unwrap(), ..Array::default() })
    })
}

#[test]
fn a_repeated_submission_gets_the_same_job_even_after_its_end_and_a_failover() {
    let (mut cluster, submission) = (Cluster::new(0), Submission { key: "k".to_owned(), ..job(1, 0) });
    let id = cluster.submit(submission.clone());
    cluster.drain();
    cluster.fail_over();
    assert_eq!(cluster.submit(submission), id);
    assert_eq!(cluster.row(id).state, State::Completed);
    assert_eq!(cluster.submit(job(1, 0)), id + 1);
}

#[test]
fn a_gang_is_requeued_when_a_node_becomes_unreachable() {
    let mut cluster = Cluster::new(0);
    let id = cluster.submit(with(job(60_000, 0), |spec| spec.request.nodes = Some(2)));
    cluster.run(1);
    cluster.partitioned.insert(cluster.row(id).nodes[1].agent_id.clone());
    cluster.run(5);
    cluster.fail_over();
    cluster.run(4);
    assert_eq!(cluster.row(id).restarts, 0);
    cluster.run(5);
    assert_eq!((cluster.row(id).state, cluster.row(id).restarts), (State::Running, 1));
    assert_eq!(cluster.row(id).previous.map(|it| it.state), Some(State::NodeFail));
}

#[test]
fn a_cancelled_job_names_its_unreachable_node_until_that_has_killed_it() {
    let mut cluster = Cluster::new(0);
    let id = cluster.submit(with(array(job(600_000, 0), "1-9"), |spec| spec.request.nodes = Some(3)));
    cluster.run(1);
    let agent = cluster.row(format!("{id}_1")).nodes[1].agent_id.clone();
    cluster.partitioned.insert(agent.clone());
    cluster.control(id, Action::Cancel);
    cluster.run(15);
    cluster.fail_over();
    let lost = |cluster: &Cluster, tasks: &str| {
        let query = Query {
            filter: filter(format!("{id}{tasks}")),
            ended_since: Some(Timestamp(0)),
            ..Query::default()
        };
        let view = cluster.queue.query(&query, &ANYONE, cluster.now).jobs.remove(0);
        Vec::from_iter(view.lost_workers.into_iter().map(|it| it.node.agent_id))
    };
    assert!(cluster.queue.job(id).is_none());
    assert_eq!([lost(&cluster, "_1"), lost(&cluster, "_9")], [vec![agent], vec![]]);
    cluster.partitioned.clear();
    cluster.drain();
    assert!(lost(&cluster, "").is_empty());
}

#[test]
fn a_restored_queue_lists_an_orphan_until_it_is_killed() {
    let mut cluster = Cluster::new(0);
    let id = cluster.submit(with(job(60_000, 0), |spec| spec.is_held = true));
    let backup = cluster.store.clone();
    cluster.control(id, Action::Release);
    cluster.run(2);
    cluster.restore(backup);
    let n_lost = |cluster: &Cluster| cluster.queue.lost_workers(id, &tasks::one(tasks::SINGLE)).len();
    cluster.step();
    assert_eq!(n_lost(&cluster), 1);
    cluster.step();
    assert_eq!(n_lost(&cluster), 0);
}

#[test]
fn a_restored_queue_repeats_no_id_and_waits_for_an_unreachable_orphan() {
    let mut cluster = Cluster::new(0);
    let id = cluster.submit(with(job(60_000, 0), |spec| spec.is_held = true));
    let backup = cluster.store.clone();
    cluster.control(id, Action::Release);
    let lost = cluster.submit(job(1, 0));
    cluster.run(2);
    cluster.partitioned.insert(cluster.row(id).nodes[0].agent_id.clone());
    cluster.restore(backup);
    cluster.control(id, Action::Release);
    cluster.fail_over();
    let new = cluster.submit(job(1, 0));
    assert!(new > lost);
    cluster.run(14);
    assert_eq!([id, new].map(|id| cluster.row(id).state), [State::Pending, State::Completed]);
    cluster.run(4);
    assert_eq!(cluster.row(id).state, State::Running);
}

#[test]
fn a_second_restore_of_one_backup_repeats_no_id() {
    let mut cluster = Cluster::new(0);
    let backup = cluster.store.clone();
    let [first, second] = [(); 2].map(|()| {
        cluster.restore(backup.clone());
        let id = cluster.submit(with(job(1, 0), |spec| spec.is_held = true));
        cluster.run(5);
        id
    });
    assert!(second > first, "{first} {second}");
}

#[test]
fn a_worker_that_is_silent_beyond_the_time_limit_is_killed() {
    let mut cluster = Cluster::new(0);
    let id = cluster.submit(with(job(600_000, 0), |spec| spec.time_limit_secs = Some(60)));
    cluster.run(1);
    cluster.workers.values_mut().for_each(|worker| worker.is_stopped = true);
    cluster.run(58);
    assert_eq!(cluster.row(id).state, State::Running);
    cluster.run(5);
    assert_eq!(cluster.row(id).state, State::Timeout);
}

#[test]
fn a_worker_of_another_version_is_killed_and_its_report_is_not_read() {
    let mut cluster = Cluster::new(0);
    let id = cluster.submit(with(job(60_000, 0), |spec| spec.no_requeue = true));
    cluster.run(1);
    let node = cluster.row(id).nodes.remove(0);
    cluster.queue.refuse_worker(&node.task_id, &node.agent_id, cluster.now);
    assert!(cluster.queue.take_effects().iter().any(|it| matches!(it, Effect::Kill { .. })));
    let outcome = protocol::Outcome { sequence: 1, state: State::Completed, ..Default::default() };
    let report = protocol::Report { received: 1, outcomes: vec![outcome], ..Default::default() };
    let mut data = protocol::with_version(&serde_json::to_vec(&report).unwrap());
    data[0] += 1;
    let mut status = cluster::status(&node.task_id, &node.agent_id, TaskState::TaskKilled);
    status.data = Some(data);
    cluster.queue.status(&status, cluster.now);
    cluster.run(1);
    assert_eq!(cluster.row(id).state, State::NodeFail);
    assert!(cluster.row(id).message.contains("different protocol versions"));
}

#[test]
fn crashes_of_a_worker_beyond_the_limit_use_up_the_retries() {
    for (retries, n_crashes) in [(0, 3), (2, 5)] {
        let mut cluster = Cluster::new(0);
        let id = cluster.submit(with(job(600_000, 0), |spec| spec.retries = retries));
        for _ in 0..n_crashes {
            cluster.run(5);
            assert_eq!(cluster.row(id).state, State::Running);
            let node = cluster.row(id).nodes.remove(0);
            cluster
                .queue
                .status(&cluster::status(&node.task_id, &node.agent_id, TaskState::TaskFailed), cluster.now);
        }
        cluster.run(5);
        assert_eq!(cluster.row(id).state, State::NodeFail);
    }
}

#[test]
fn a_prefetched_task_can_requeue_itself() {
    let mut cluster = Cluster::new(0);
    let id = cluster.submit(array(job(10, 0), "1-2000"));
    cluster.run(2);
    let index = *cluster.queue.slots.values().find_map(|slot| slot.attempts.values().nth(1)).unwrap();
    assert_eq!(cluster.control(format!("{id}_{index}"), Action::Requeue).changed, [id]);
}

#[test]
fn a_job_avoids_a_broken_node_and_a_gang_that_needs_it_never_starts() {
    let mut cluster = Cluster::new(0);
    cluster.broken = ["n0".to_owned(), "n2".to_owned()].into();
    let single = cluster.submit(job(1, 0));
    let gang = cluster.submit(with(job(1, 0), |spec| spec.request.nodes = Some(2)));
    cluster.drain();
    assert_eq!([single, gang].map(|id| cluster.row(id).state), [State::Completed, State::Failed]);
    assert!(cluster.row(gang).message.starts_with("cannot start on n"));
    assert!(!cluster.runs.contains_key(&(gang, 0)));
}

#[test]
fn a_job_that_starts_nowhere_fails_without_waiting_for_a_node_that_is_down() {
    let mut cluster = Cluster::new(0);
    cluster.broken = ["n0".to_owned(), "n1".to_owned()].into();
    cluster.partitioned = ["n2".to_owned()].into();
    let id = cluster.submit(job(1, 0));
    cluster.run(60);
    assert_eq!(cluster.row(id).state, State::Failed);
}

#[test]
fn only_failed_tasks_are_retried() {
    let mut cluster = Cluster::new(0);
    let id = cluster.submit(with(array(job(1, 2), "1-3"), |spec| spec.retries = 1));
    cluster.drain();
    cluster.fail_over();
    assert_eq!(cluster.control(id, Action::Retry).changed, [id]);
    cluster.drain();
    assert_eq!([1, 2, 3].map(|index| cluster.runs[&(id, index)].n_started), [1, 4, 1]);
    let by_raw_id = cluster.row(id + 2);
    assert_eq!((by_raw_id.index, by_raw_id.restarts), (Some(2), 3));
}

#[test]
fn a_job_whose_files_are_discarded_is_not_retried_even_after_a_failover() {
    let mut cluster = Cluster::new(0);
    let shipped =
        |spec: &mut JobSpec| spec.shipment = Some(mesos_batch_api::Shipment { id: 7, ..Default::default() });
    let id = cluster.submit(with(job(1, 1), shipped));
    cluster.control(id, Action::Cancel);
    cluster.drain();
    let owner = cluster.queue.find(id).unwrap().job().owner.name().to_owned();
    cluster.queue.discard_shipment("another", 7);
    cluster.queue.discard_shipment(&owner, 8);
    assert!(!cluster.queue.programs.is_discarded(id));
    cluster.queue.discard_shipment(&owner, 7);
    cluster.run(1);
    cluster.fail_over();
    assert_eq!(cluster.control(id, Action::Retry).refused, [(id, Refusal::NoRequeue)]);
}

#[test]
fn the_files_of_a_dependency_are_kept_while_a_job_can_be_retried() {
    let mut cluster = Cluster::new(0);
    let after = vec![mesos_batch_api::InheritedShipment { id: 6, ..Default::default() }];
    let shipment = Shipment { id: 7, after, ..Shipment::default() };
    let id = cluster.submit(with(job(1, 1), |spec| spec.shipment = Some(shipment)));
    let needed =
        |cluster: &Cluster| Vec::from_iter(cluster.queue.needed_shipments().into_iter().map(|it| it.1));
    assert_eq!(needed(&cluster), [6, 7]);
    cluster.control(id, Action::Cancel);
    cluster.drain();
    cluster.fail_over();
    assert_eq!(needed(&cluster), [6]);
    let owner = cluster.queue.find(id).unwrap().job().owner.name().to_owned();
    cluster.queue.discard_shipment(&owner, 7);
    assert!(needed(&cluster).is_empty());
}

#[test]
fn a_slow_launch_names_its_node_and_promises_no_start() {
    let mut cluster = Cluster::new(0);
    let mut submission = job(500, 0);
    submission.program.image = Some("app:1".to_owned());
    let id = cluster.submit(submission);
    while cluster.workers.is_empty() {
        cluster.step();
    }
    cluster.workers.values_mut().for_each(|it| it.is_stopped = true);
    cluster.run(60);
    let row = cluster.row(id);
    assert!(row.message.contains("is slow to start it") && row.expected_start.is_none(), "{row:?}");
}

#[test]
fn all_workers_of_a_job_run_one_image() {
    let gang = with(job(500, 0), |spec| spec.request.nodes = Some(2));
    for mut submission in [array(job(500, 0), "1-20"), gang] {
        let mut cluster = Cluster::new(0);
        submission.program.image = Some("app:1".to_owned());
        let id = cluster.submit(submission);
        let (mut reported, mut ran) = (std::collections::BTreeSet::new(), std::collections::BTreeSet::new());
        for _ in 0..600 {
            cluster.step();
            for worker in cluster.workers.values() {
                reported.insert(worker.report.image_digest.clone());
                ran.extend(worker.attempts.front().map(|_| worker.report.image_digest.clone()));
            }
        }
        assert!(reported.len() > 1 && cluster.rows(id).iter().all(|it| it.state == State::Completed));
        assert_eq!(Vec::from_iter(ran), [cluster.queue.find(id).unwrap().job().image_digest.clone()]);
    }
}

#[test]
fn a_job_without_its_output_fails_on_any_number_of_nodes() {
    for n_nodes in [1, 2] {
        let mut cluster = Cluster::new(0);
        let shipment = Shipment { id: 7, outputs: vec!["model".to_owned()], ..Shipment::default() };
        let id = cluster.submit(with(job(1, 0), |spec| {
            (spec.shipment, spec.request.nodes) = (Some(shipment), Some(n_nodes))
        }));
        let next = cluster.submit(with(job(1, 0), |spec| {
            (spec.shipment, spec.dependencies) =
                (Some(Shipment::default()), vec![Dependency::AfterOk(id.into())])
        }));
        cluster.run(5);
        assert_eq!(cluster.row(id).state, State::Failed);
        assert!(cluster.row(id).message.contains("has not written its output `model`"));
        assert_eq!(cluster.row(next).reason, Reason::DependencyNeverSatisfied);
    }
}

#[test]
fn a_cancelled_task_does_not_succeed_before_its_worker_hears_of_it() {
    let mut cluster = Cluster::new(0);
    let id = cluster.submit(job(3000, 0));
    cluster.run(1);
    cluster.loss_percent = 100;
    cluster.control(id, Action::Cancel);
    cluster.run(4);
    cluster.loss_percent = 0;
    cluster.drain();
    assert!(cluster.runs[&(id, 0)].has_completed);
    assert_eq!(cluster.row(id).state, State::Cancelled);
}

#[test]
fn a_task_that_is_being_cancelled_can_be_retried_but_not_requeued() {
    let mut cluster = Cluster::new(0);
    let id = cluster.submit(job(3000, 0));
    cluster.run(1);
    cluster.control(id, Action::Cancel);
    assert_eq!(cluster.row(id).state, State::Completing);
    assert_eq!(cluster.control(id, Action::Requeue).refused, [(id, Refusal::WrongState)]);
    assert_eq!(cluster.control(id, Action::Retry).changed, [id]);
    cluster.drain();
    assert_eq!((cluster.row(id).state, cluster.row(id).restarts), (State::Completed, 1));
}

#[test]
fn an_output_with_an_unknown_placeholder_is_refused() {
    let Cluster { mut queue, now, .. } = Cluster::new(0);
    let shipment = Shipment { outputs: vec!["out-{}".to_owned()], ..Shipment::default() };
    let single = with(job(1, 0), |spec| spec.shipment = Some(shipment));
    let refusal = queue.submit(single.clone(), alice(), now);
    assert!(matches!(refusal, Err(QueueError::Invalid(InvalidRequest::Output(_)))));
    queue.submit(array(single, "1-2"), alice(), now).unwrap();
}

#[test]
fn only_a_job_in_a_copy_has_outputs() {
    let Cluster { mut queue, now, .. } = Cluster::new(0);
    let (mode, outputs) = (mesos_batch_api::ShipMode::Never, vec!["out".to_owned()]);
    let in_place =
        with(job(1, 0), |spec| spec.shipment = Some(Shipment { mode, outputs, ..Shipment::default() }));
    let refusal = queue.submit(in_place, alice(), now);
    assert!(matches!(refusal, Err(QueueError::Invalid(InvalidRequest::FilesWithoutCopy))));
}

#[test]
fn only_slurm_commands_may_depend_on_an_unknown_job() {
    let Cluster { mut queue, now, .. } = Cluster::new(0);
    let dependent = with(job(1, 0), |spec| spec.dependencies = vec![Dependency::AfterOk(99.into())]);
    assert_eq!(queue.submit(dependent.clone(), alice(), now).unwrap().warnings.len(), 1);
    let refusal = queue.submit(with(dependent, |spec| spec.origin = Origin::Submit), alice(), now);
    assert!(matches!(refusal, Err(QueueError::Invalid(InvalidRequest::UnknownDependency(_)))));
}

#[test]
fn dependencies_follow_their_target_also_through_a_retry() {
    let mut cluster = Cluster::new(0);
    let first = cluster.submit(array(job(3000, 0), "1-2"));
    let [ok, not_ok, correlated] =
        [Dependency::AfterOk, Dependency::AfterNotOk, Dependency::AfterCorr].map(|kind| {
            cluster.submit(with(array(job(1, 0), "1-2"), |spec| spec.dependencies = vec![kind(first.into())]))
        });
    assert_eq!(cluster.row(ok).reason, Reason::Dependency);
    let cycle = Update { dependencies: Some(vec![Dependency::AfterAny(ok.into())]), ..Update::default() };
    let control = Control::new(filter(first), Action::Update(cycle));
    assert!(cluster.queue.control(&control, &ANYONE, cluster.now).is_err());
    cluster.control(format!("{first}_2"), Action::Cancel);
    cluster.run(6);
    assert_eq!(cluster.row(ok).reason, Reason::DependencyNeverSatisfied);
    assert_eq!(cluster.row(format!("{not_ok}_2")).state, State::Completed);
    assert_eq!(cluster.row(format!("{correlated}_1")).state, State::Completed);
    assert_eq!(cluster.row(format!("{correlated}_2")).reason, Reason::DependencyNeverSatisfied);
    cluster.control(first, Action::Retry);
    cluster.drain();
}

#[test]
fn a_signal_reaches_each_node_once_despite_losses() {
    let mut cluster = Cluster::new(0);
    let id = cluster.submit(with(job(60_000, 0), |spec| spec.request.nodes = Some(3)));
    cluster.run(1);
    cluster.loss_percent = 60;
    cluster.control(id, Action::Signal { signal: 10, target: SignalTarget::Steps });
    cluster.run(20);
    assert_eq!(Vec::from_iter(cluster.workers.values().map(|it| it.signals.clone())), [[10]; 3]);
}

#[test]
fn a_pending_interactive_job_ends_with_its_client() {
    let mut cluster = Cluster::new(0);
    let id = cluster.submit(Submission {
        program: Program::default(),
        ..with(job(0, 0), |spec| (spec.is_held, spec.origin) = (true, mesos_batch_api::Origin::Interactive))
    });
    for _ in 0..3 {
        cluster.run(20);
        assert_eq!(cluster.queue.attach(&id.into(), None, &ANYONE, cluster.now).unwrap(), None);
    }
    cluster.run(31);
    assert_eq!(cluster.row(id).state, State::Cancelled);
}

#[test]
fn scattered_failures_cost_few_bytes_per_task() {
    let mut cluster = Cluster::new(0);
    let id = cluster.submit(array(job(10, 2), "1-6000"));
    cluster.run(8);
    assert!(cluster.store.keys().any(|key| key.starts_with("queue/patch/")));
    cluster.fail_over();
    cluster.drain();
    assert!(cluster.runs.values().all(|runs| runs.n_started == 1));
    assert_eq!(cluster.rows(id).len(), 6000);
    assert!(cluster.n_bytes_written < 6000 * 100, "{}", cluster.n_bytes_written);
    assert!(!cluster.store.keys().any(|key| key.starts_with("queue/patch/")));
}

#[test]
fn pages_merge_the_queue_and_the_history_in_both_directions() {
    let mut cluster = Cluster::new(0);
    (1..=5).for_each(|n| _ = cluster.submit(with(job(1, 0), |spec| spec.is_held = n % 2 == 0)));
    cluster.run(2);
    for (is_newest_first, pages) in [(false, [&[1, 2, 3][..], &[4, 5]]), (true, [&[5, 4, 3], &[2, 1]])] {
        let mut query =
            Query { is_newest_first, limit: Some(3), ended_since: Some(Timestamp(0)), ..Query::default() };
        for expected in pages {
            let page = cluster.queue.query(&query, &ANYONE, cluster.now);
            assert_eq!(Vec::from_iter(page.jobs.iter().map(|view| view.job.id)), expected);
            query.from = page.next;
        }
        assert_eq!(query.from, None);
    }
}

#[test]
fn no_job_starts_between_the_pages_of_a_cancellation() {
    let (mut cluster, n_jobs) = (Cluster::new(0), control::PAGE_JOBS as u64 + 10);
    (0..n_jobs).for_each(|_| _ = cluster.submit(job(60_000, 0)));
    cluster.run(2);
    let counts = |it: &Cluster| it.queue.usage(it.now).pop().map(|usage| (usage.running, usage.pending));
    assert_eq!(counts(&cluster), Some((6, n_jobs - 6)));
    let mut control = Control::new(Filter { is_mine: true, ..Filter::default() }, Action::Cancel);
    for expected in [(6, 4), (0, 0)] {
        control.from = cluster.queue.control(&control, &ANYONE, cluster.now).unwrap().next;
        cluster.run(2);
        assert_eq!(counts(&cluster), Some(expected));
    }
    assert_eq!(control.from, None);
    assert!((7..=n_jobs).all(|id| cluster.row(id).started_at.is_none()));
}

#[test]
fn named_jobs_are_paged_together_with_their_raw_ids() {
    let mut cluster = Cluster::new(0);
    assert_eq!([array(job(1, 0), "1-3"), job(1, 0)].map(|it| cluster.submit(it)), [1, 4]);
    cluster.drain();
    let filter = Filter { jobs: [99, 4, 3, 2].map(JobRef::from).into(), ..Filter::default() };
    let mut query = Query { filter, limit: Some(1), ended_since: Some(Timestamp(0)), ..Query::default() };
    let (mut raw_ids, mut unknown) = (Vec::new(), Vec::new());
    while raw_ids.is_empty() || query.from.is_some() {
        let page = cluster.queue.query(&query, &ANYONE, cluster.now);
        raw_ids.extend(page.jobs.iter().flat_map(|view| &view.rows).map(|row| row.raw_id));
        unknown.extend(page.unknown);
        query.from = page.next;
    }
    raw_ids.sort_unstable();
    assert_eq!((raw_ids, unknown), (vec![2, 3, 4], vec![99.into()]));
}

#[test]
fn other_users_can_neither_control_nor_attach() {
    let mut cluster = Cluster::new(0);
    let id = cluster.submit(job(1000, 0));
    let viewer = Caller { may_change: &|_| false, ..ANYONE };
    for (caller, refusal) in
        [(viewer, Refusal::Forbidden), (Caller { may_view: &|_| false, ..viewer }, Refusal::Unknown)]
    {
        let control = Control::new(filter(id), Action::Cancel);
        assert_eq!(cluster.queue.control(&control, &caller, cluster.now).unwrap().refused, [(id, refusal)]);
        assert!(cluster.queue.attach(&id.into(), None, &caller, cluster.now).is_err());
    }
}

#[test]
fn the_limit_of_one_user_does_not_affect_another() {
    let Cluster { mut queue, now, .. } = Cluster::new(0);
    queue.footprints.entry("alice".to_owned()).or_default().n_bytes = submit::BYTES_MAX;
    assert!(matches!(queue.submit(job(1, 0), alice(), now), Err(QueueError::Limit(_))));
    assert!(queue.take_dirty().is_empty());
    queue.submit(job(1, 0), Owner { user: "bob".to_owned(), ..Owner::default() }, now).unwrap();
}

#[test]
fn only_an_admin_lengthens_a_running_job_or_raises_a_priority() {
    let mut cluster = Cluster::new(0);
    let limited = |is_held| {
        with(job(60_000, 0), |spec| (spec.time_limit_secs, spec.nice, spec.is_held) = (Some(600), 5, is_held))
    };
    let (running, held) = (cluster.submit(limited(false)), cluster.submit(limited(true)));
    let update =
        PartitionUpdate { name: "main".to_owned(), max_time_secs: Some(900), ..PartitionUpdate::default() };
    cluster.queue.change_policy(PolicyChange::SetPartition(update)).unwrap();
    cluster.run(1);
    cluster.fail_over();
    let mut is_allowed = |id, is_admin, time_limit_secs, nice| {
        let action = Action::Update(Update { time_limit_secs, nice, ..Update::default() });
        cluster
            .queue
            .control(&Control::new(filter(id), action), &Caller { is_admin, ..ANYONE }, cluster.now)
            .is_ok()
    };
    assert_eq!(
        [601, 0, 300, 301].map(|secs| is_allowed(running, false, Some(secs), None)),
        [false, false, true, false]
    );
    assert_eq!([901, 0, 900].map(|secs| is_allowed(held, false, Some(secs), None)), [false, false, true]);
    assert_eq!([4, 6].map(|nice| is_allowed(held, false, None, Some(nice))), [false, true]);
    assert!(is_allowed(running, true, Some(0), Some(-1)));
}

#[test]
fn every_attempt_is_listed_on_request() {
    let mut cluster = Cluster::new(0);
    let id = cluster.submit(with(array(job(1, 2), "1-2"), |spec| spec.retries = 1));
    cluster.drain();
    cluster.control(id, Action::Retry);
    cluster.drain();
    cluster.fail_over();
    let query = Query {
        filter: filter(id),
        ended_since: Some(Timestamp(0)),
        has_earlier_attempts: true,
        ..Query::default()
    };
    let view = cluster.queue.query(&query, &ANYONE, cluster.now).jobs.remove(0);
    let attempts =
        |rows: &[JobRow]| BTreeSet::from_iter(rows.iter().map(|it| (it.index.unwrap(), it.restarts)));
    assert_eq!(
        (attempts(&view.earlier_attempts), attempts(&view.rows)),
        ([(2, 0), (2, 1), (2, 2)].into(), [(1, 0), (2, 3)].into())
    );
}
