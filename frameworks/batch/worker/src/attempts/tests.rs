use mesos_batch_api::protocol::Signal;

use super::*;

const USR1: Action = Action::Signal(10, SignalTarget::Steps);

fn at(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

fn message() -> ToWorker {
    ToWorker { time_limit_secs: Some(100), ..Default::default() }
}

fn sending(sequences: &[u64]) -> ToWorker {
    let attempts = sequences.iter().map(|&sequence| Attempt { sequence, ..Default::default() }).collect();
    ToWorker { attempts, ..message() }
}

/// Returns a worker that has started the first of two attempts at time 0.
fn running(change: impl FnOnce(&mut Launch)) -> Attempts {
    let mut launch = Launch::default();
    change(&mut launch);
    let mut attempts = Attempts::new(&launch);
    attempts.receive(sending(&[1, 2]), at(0));
    attempts.start_next(at(0), Timestamp(0)).unwrap();
    attempts
}

fn warned(before_secs: u64) -> Attempts {
    running(|it| it.program.warning = Some(Warning { signal: 10, before_secs, ..Default::default() }))
}

fn outcomes(attempts: &mut Attempts) -> Vec<(u64, State)> {
    attempts.take_report(true, at(0)).outcomes.iter().map(|it| (it.sequence, it.state)).collect()
}

#[test]
fn attempts_and_signals_are_taken_once_and_in_order() {
    let mut attempts = running(|_| {});
    let signals = vec![Signal { id: 1, sequence: 1, signal: 10, ..Default::default() }];
    let repeated = ToWorker { signals, ..sending(&[1, 2, 3, 5]) };
    assert!(attempts.receive(repeated.clone(), at(1)));
    assert!(!attempts.receive(repeated, at(1)), "a reply would start an endless exchange");
    assert_eq!(attempts.take_actions(at(1)), [USR1]);
    assert!(attempts.waiting.iter().map(|it| it.sequence).eq([2, 3]));
}

#[test]
fn a_recall_returns_only_waiting_attempts_and_is_reported_until_stored() {
    let mut attempts = running(|_| {});
    attempts.receive(ToWorker { recalls: vec![1, 2], ..message() }, at(1));
    assert_eq!([outcomes(&mut attempts), outcomes(&mut attempts)], [[(2, State::Pending)]; 2]);
    attempts.receive(ToWorker { stored: vec![2], ..sending(&[2]) }, at(2));
    assert!(outcomes(&mut attempts).is_empty() && attempts.waiting.is_empty() && attempts.runs(1));
}

#[test]
fn a_worker_that_declines_returns_every_further_attempt() {
    let mut attempts = running(|_| {});
    attempts.finish(Outcome::default(), at(1));
    attempts.decline_further();
    assert!(attempts.receive(sending(&[3]), at(2)));
    assert!(attempts.start_next(at(2), Timestamp(0)).is_none());
    assert_eq!(outcomes(&mut attempts), [(1, State::Completed), (2, State::Pending), (3, State::Pending)]);
}

#[test]
fn the_time_limit_warns_terminates_and_kills_even_if_the_script_exits_zero() {
    let mut attempts = warned(10);
    assert_eq!(attempts.take_actions(at(89)), []);
    assert_eq!(attempts.take_actions(at(90)), [USR1]);
    assert_eq!(attempts.take_actions(at(100)), [Action::Announce(Cause::TimeLimit), Action::Terminate]);
    attempts.end(Cause::Exited(Exit::default()), Duration::ZERO, at(101));
    assert_eq!(attempts.take_actions(at(129)), []);
    assert_eq!(attempts.take_actions(at(130)), [Action::Kill]);
    assert!(!attempts.is_stuck(at(139)) && attempts.is_stuck(at(140)));
    attempts.give_up(at(140));
    assert_eq!(outcomes(&mut attempts), [(1, State::Timeout)]);
}

#[test]
fn a_process_that_survives_sigkill_fails_an_attempt_that_exited_zero() {
    let mut attempts = running(|_| {});
    attempts.end(Cause::Exited(Exit::default()), Duration::ZERO, at(1));
    assert!(attempts.is_stuck(at(11)));
    attempts.give_up(at(11));
    assert_eq!(outcomes(&mut attempts), [(1, State::Failed)]);
}

#[test]
fn an_overdue_warning_waits_for_the_program_and_an_extension_repeats_it() {
    let mut attempts = warned(120);
    assert_eq!(attempts.take_actions(at(1)), []);
    assert_eq!(attempts.take_actions(WARNING_DELAY), [USR1]);
    attempts.receive(ToWorker { time_limit_secs: Some(300), ..message() }, at(50));
    assert_eq!(attempts.take_actions(at(179)), []);
    assert_eq!(attempts.take_actions(at(180)), [USR1]);
}

#[test]
fn lost_output_fails_an_attempt_that_exited_zero() {
    let mut attempts = running(|_| {});
    attempts.end(Cause::Exited(Exit::default()), Duration::ZERO, at(1));
    attempts.end(Cause::Error("disk full".to_owned()), Duration::ZERO, at(1));
    attempts.finish(Outcome::default(), at(1));
    assert_eq!(outcomes(&mut attempts), [(1, State::Failed)]);
}
