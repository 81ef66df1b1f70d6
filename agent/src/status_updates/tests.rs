use std::time::Duration;

use mesos_api::internal::StatusUpdate;
use mesos_api::v1::task_status::Source;
use mesos_api::v1::{ContainerId, FrameworkId, TaskId, TaskState, TaskStatus};

use super::streams::*;
use crate::task_log::Record;

/// Streams whose methods return their effects.
#[derive(Default)]
struct Streams(super::streams::Streams);

struct Acknowledged {
    terminal: bool,
    effects: Vec<Effect>,
}

impl Streams {
    fn update(
        &mut self,
        update: StatusUpdate,
        container: Option<ContainerId>,
    ) -> Result<Vec<Effect>, UpdateError> {
        self.0.update(update, container).map(|()| self.0.take_effects())
    }

    fn acknowledge(&mut self, key: &TaskKey, uuid: &[u8]) -> Result<Acknowledged, AcknowledgeError> {
        let terminal = self.0.acknowledge(key, uuid)?;
        Ok(Acknowledged { terminal, effects: self.0.take_effects() })
    }

    fn timeout(&mut self, key: &TaskKey, uuid: &[u8]) -> Vec<Effect> {
        self.0.timeout(key, uuid);
        self.0.take_effects()
    }

    fn resume(&mut self) -> Vec<Effect> {
        self.0.resume();
        self.0.take_effects()
    }

    fn pause(&mut self) {
        self.0.pause();
    }

    fn forget(&mut self, framework_id: &FrameworkId) {
        self.0.forget(framework_id);
    }

    fn is_settled(&self) -> bool {
        self.0.is_settled()
    }
}

fn key(task: &str) -> TaskKey {
    TaskKey { framework_id: FrameworkId::from("f"), task_id: TaskId::from(task) }
}

fn update(task: &str, n: u8, state: TaskState) -> StatusUpdate {
    let key = key(task);
    StatusUpdate {
        framework_id: key.framework_id,
        status: TaskStatus { task_id: key.task_id, state: state as i32, ..Default::default() },
        uuid: Some(vec![n; 16]),
        ..Default::default()
    }
}

/// The effects as text: `+1` an update is stored, `-1` its acknowledgement is stored, `>1` it is sent, `@10` the wait
/// in seconds.
fn shown(effects: &[Effect]) -> String {
    let word = |effect: &Effect| match effect {
        Effect::Append(Record::Acknowledged(it)) => format!("-{}", it.uuid[0]),
        Effect::Append(Record::Update(it)) => format!("+{}", it.update.uuid.as_ref().unwrap()[0]),
        Effect::Append(other) => panic!("{other:?}"),
        Effect::Forward(update) => format!(">{}", update.uuid.as_ref().unwrap()[0]),
        Effect::Retry { after, .. } => format!("@{}", after.as_secs()),
    };
    effects.iter().map(word).collect::<Vec<_>>().join(" ")
}

fn running() -> Streams {
    let mut streams = Streams::default();
    assert_eq!(streams.resume(), []);
    streams
}

fn container() -> Option<ContainerId> {
    Some("c".into())
}

#[test]
fn only_the_oldest_update_of_a_task_is_sent_after_it_was_stored() {
    let mut streams = running();
    let take =
        |streams: &mut Streams, n, state| shown(&streams.update(update("t", n, state), container()).unwrap());
    assert_eq!(take(&mut streams, 1, TaskState::TaskStarting), "+1 >1 @10");
    assert_eq!(take(&mut streams, 2, TaskState::TaskRunning), "+2");
    assert_eq!(take(&mut streams, 3, TaskState::TaskFinished), "+3");
    let done = streams.acknowledge(&key("t"), &[1; 16]).unwrap();
    assert_eq!((shown(&done.effects).as_str(), done.terminal), ("-1 >2 @10", false));
    assert_eq!(shown(&streams.acknowledge(&key("t"), &[2; 16]).unwrap().effects), "-2 >3 @10");
    let done = streams.acknowledge(&key("t"), &[3; 16]).unwrap();
    assert_eq!((shown(&done.effects).as_str(), done.terminal), ("-3", true));
    assert!(streams.is_settled());
}

#[test]
fn tasks_do_not_wait_for_each_other() {
    let mut streams = running();
    assert_eq!(shown(&streams.update(update("a", 1, TaskState::TaskRunning), None).unwrap()), ">1 @10");
    assert_eq!(shown(&streams.update(update("b", 2, TaskState::TaskRunning), None).unwrap()), ">2 @10");
}

#[test]
fn the_wait_doubles_up_to_ten_minutes_and_the_next_update_starts_at_ten_seconds() {
    let mut streams = running();
    streams.update(update("t", 1, TaskState::TaskRunning), None).unwrap();
    let waits: Vec<_> = (0..8).map(|_| shown(&streams.timeout(&key("t"), &[1; 16]))).collect();
    assert_eq!(
        waits,
        ["20", "40", "80", "160", "320", "600", "600", "600"].map(|wait| format!(">1 @{wait}"))
    );
    streams.update(update("t", 2, TaskState::TaskFinished), None).unwrap();
    assert_eq!(shown(&streams.acknowledge(&key("t"), &[1; 16]).unwrap().effects), ">2 @10");
    assert_eq!(streams.timeout(&key("t"), &[1; 16]), [], "a timer of an acknowledged update does nothing");
    assert!(RETRY_INTERVAL_MAX == Duration::from_secs(600));
}

#[test]
fn a_duplicate_is_accepted_without_effect_before_and_after_its_acknowledgement() {
    let mut streams = running();
    streams.update(update("t", 1, TaskState::TaskRunning), container()).unwrap();
    assert_eq!(streams.update(update("t", 1, TaskState::TaskRunning), container()), Ok(vec![]));
    streams.acknowledge(&key("t"), &[1; 16]).unwrap();
    assert_eq!(streams.update(update("t", 1, TaskState::TaskRunning), container()), Ok(vec![]));
}

#[test]
fn only_the_oldest_update_can_be_acknowledged() {
    let mut streams = running();
    assert!(matches!(streams.acknowledge(&key("t"), &[1; 16]), Err(AcknowledgeError::UnknownTask { .. })));
    streams.update(update("t", 1, TaskState::TaskStarting), None).unwrap();
    streams.update(update("t", 2, TaskState::TaskRunning), None).unwrap();
    assert!(matches!(streams.acknowledge(&key("t"), &[2; 16]), Err(AcknowledgeError::NotTheHead { .. })));
    assert!(streams.acknowledge(&key("t"), &[1; 16]).is_ok());
    assert!(matches!(streams.acknowledge(&key("t"), &[1; 16]), Err(AcknowledgeError::NotTheHead { .. })));
}

#[test]
fn acknowledging_a_terminal_update_drops_later_ones() {
    let mut streams = running();
    streams.update(update("t", 1, TaskState::TaskFailed), None).unwrap();
    streams.update(update("t", 2, TaskState::TaskRunning), None).unwrap();
    let done = streams.acknowledge(&key("t"), &[1; 16]).unwrap();
    assert_eq!((done.terminal, done.effects), (true, vec![]));
    assert!(streams.is_settled());
}

#[test]
fn while_paused_updates_are_only_stored_and_resuming_sends_the_oldest_ones_again() {
    let mut streams = running();
    streams.update(update("a", 1, TaskState::TaskRunning), None).unwrap();
    streams.timeout(&key("a"), &[1; 16]);
    streams.pause();
    assert_eq!(streams.timeout(&key("a"), &[1; 16]), []);
    assert_eq!(shown(&streams.update(update("b", 2, TaskState::TaskRunning), container()).unwrap()), "+2");
    assert_eq!(shown(&streams.update(update("b", 3, TaskState::TaskFinished), container()).unwrap()), "+3");
    assert_eq!(shown(&streams.acknowledge(&key("b"), &[2; 16]).unwrap().effects), "-2");
    assert_eq!(shown(&streams.resume()), ">1 @10 >3 @10");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn updates_without_a_uuid_or_beyond_the_limit_are_refused() {
    let mut streams = running();
    let mut nameless = update("t", 1, TaskState::TaskRunning);
    nameless.uuid = None;
    assert!(matches!(streams.update(nameless, None), Err(UpdateError::NoUuid { .. })));
    let numbered = |n: usize| {
        let mut update = update("t", 0, TaskState::TaskRunning);
        update.uuid = Some(n.to_be_bytes().repeat(2));
        update
    };
    for n in 0..PENDING_MAX {
        streams.update(numbered(n), None).unwrap();
    }
    assert!(matches!(streams.update(numbered(PENDING_MAX), None), Err(UpdateError::TooManyPending { .. })));
    // One terminal update is still accepted.
    let end = |n| StatusUpdate { status: update("t", 0, TaskState::TaskFailed).status, ..numbered(n) };
    streams.update(end(PENDING_MAX + 1), None).unwrap();
    assert!(matches!(streams.update(end(PENDING_MAX + 2), None), Err(UpdateError::TooManyPending { .. })));
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn the_number_of_tasks_is_limited_for_updates_of_executors_but_not_of_the_agent() {
    let mut streams = Streams::default();
    let of = |task: usize, source: Source| {
        let mut update = update(&task.to_string(), 1, TaskState::TaskRunning);
        update.status.source = Some(source as i32);
        update
    };
    for task in 0..STREAMS_MAX {
        streams.update(of(task, Source::Executor), None).unwrap();
    }
    let another = streams.update(of(STREAMS_MAX, Source::Executor), None);
    assert!(matches!(another, Err(UpdateError::TooManyTasks { .. })));
    streams.update(of(0, Source::Executor), None).unwrap();
    streams.update(of(STREAMS_MAX, Source::Agent), None).unwrap();
    let other = StatusUpdate { framework_id: "g".into(), ..of(STREAMS_MAX, Source::Executor) };
    streams.update(other, None).unwrap();
    // Completed tasks make room.
    for task in 0..2 {
        let mut end = of(task, Source::Executor);
        end.status.state = TaskState::TaskFinished as i32;
        end.uuid = Some(vec![2; 16]);
        streams.update(end, None).unwrap();
        streams.acknowledge(&key(&task.to_string()), &[1; 16]).unwrap();
        assert!(streams.acknowledge(&key(&task.to_string()), &[2; 16]).unwrap().terminal);
    }
    streams.update(of(STREAMS_MAX + 1, Source::Executor), None).unwrap();
}

#[test]
fn no_updates_are_sent_for_a_removed_framework() {
    let mut streams = running();
    streams.update(update("t", 1, TaskState::TaskRunning), None).unwrap();
    streams.forget(&key("t").framework_id);
    assert_eq!(streams.timeout(&key("t"), &[1; 16]), []);
    assert_eq!(streams.resume(), []);
}

#[test]
fn a_frameworks_updates_are_limited_in_bytes_and_further_terminal_ones_are_shortened() {
    let mut streams = running();
    let large = |task: &str, n, state| {
        let mut update = update(task, n, state);
        update.status.source = Some(Source::Executor as i32);
        update.status.data = Some(vec![0; BYTES_MAX / 4]);
        update.status.message = Some("é".repeat(10_000));
        update
    };
    for n in 0..3 {
        streams.update(large("t", n, TaskState::TaskRunning), None).unwrap();
    }
    let refused = streams.update(large("other", 3, TaskState::TaskRunning), None).unwrap_err();
    assert_eq!(refused, UpdateError::TooManyBytes { task: "other".into() });
    assert!(refused.to_string().contains("bytes"), "{refused}");
    // A duplicate needs no room, and a small update still fits.
    assert_eq!(streams.update(large("t", 2, TaskState::TaskRunning), None).unwrap(), []);
    streams.update(update("other", 4, TaskState::TaskRunning), None).unwrap();
    // Each framework has its own limit.
    let mut of_another = large("t", 5, TaskState::TaskRunning);
    of_another.framework_id = FrameworkId::from("g");
    streams.update(of_another, None).unwrap();
    streams.update(large("t", 6, TaskState::TaskFailed), None).unwrap();
    // Acknowledged updates make room.
    for n in 0..3 {
        streams.acknowledge(&key("t"), &[n; 16]).unwrap();
    }
    let head = streams.resume().into_iter().find_map(|effect| match effect {
        Effect::Forward(update) if update.uuid == Some(vec![6; 16]) => Some(update.status),
        _ => None,
    });
    let end = head.unwrap();
    assert_eq!((end.state(), &end.data), (TaskState::TaskFailed, &None));
    let message = end.message.unwrap();
    assert!(message.len() < 2000, "{message}");
    assert!(message.contains("left out"), "{message}");
    streams.update(large("other", 7, TaskState::TaskRunning), None).unwrap();
    assert!(streams.acknowledge(&key("t"), &[6; 16]).unwrap().terminal);
}

mod histories {
    use proptest::prelude::*;

    use super::*;

    #[derive(Debug, Clone)]
    enum Action {
        Update,
        Acknowledge(u8),
        Timeout(u8),
        Pause,
        Resume,
    }

    fn step() -> impl Strategy<Value = Action> {
        prop_oneof![
            3 => Just(Action::Update),
            3 => (0u8..20).prop_map(Action::Acknowledge),
            2 => (0u8..20).prop_map(Action::Timeout),
            1 => Just(Action::Pause),
            1 => Just(Action::Resume),
        ]
    }

    proptest! {
            /// Only the oldest unacknowledged update is ever sent, after it was stored. After the last resume, all updates
            /// are sent in order.
            #[test]
            fn all_updates_are_sent_in_order(steps in prop::collection::vec(step(), 0..60)) {
                let mut streams = Streams::default();
                let (mut n, mut stored, mut acknowledged) = (0u8, Vec::new(), 0u8);
                let mut check = |effects: &[Effect], acknowledged: u8| {
                    for effect in effects {
                        match effect {
                            Effect::Append(Record::Update(it)) => stored.push(it.update.clone()),
    Effect::Append(_) => {}
                            Effect::Forward(sent) => {
                                prop_assert_eq!(sent.uuid.as_ref().unwrap()[0], acknowledged);
                                prop_assert!(stored.contains(sent));
                            }
                            Effect::Retry { .. } => {}
                        }
                    }
                    Ok(())
                };
                for step in steps {
                    let effects = match step {
                        Action::Update => {
                            n += 1;
                            streams.update(update("t", n - 1, TaskState::TaskRunning), container()).unwrap()
                        }
                        Action::Acknowledge(uuid) => match streams.acknowledge(&key("t"), &[uuid; 16]) {
                            Ok(done) => {
                                prop_assert_eq!(uuid, acknowledged);
                                acknowledged += 1;
                                done.effects
                            }
                            Err(_) => vec![],
                        },
                        Action::Timeout(uuid) => streams.timeout(&key("t"), &[uuid; 16]),
                        Action::Pause => { streams.pause(); vec![] }
                        Action::Resume => streams.resume(),
                    };
                    check(&effects, acknowledged)?;
                }
                let effects = streams.resume();
                check(&effects, acknowledged)?;
                while acknowledged < n {
                    let effects = streams.acknowledge(&key("t"), &[acknowledged; 16]).unwrap().effects;
                    acknowledged += 1;
                    check(&effects, acknowledged)?;
                }
                prop_assert!(streams.is_settled());
            }
        }
}
