use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::Stop;

const NAMES: [&str; 5] = ["a", "a.x", "a.x.check", "a.y", "b"];

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn spec(name: &str, is_checkpointed: bool) -> Spec {
    let parent = name.rsplit_once('.').map(|(parent, _)| parent.to_owned());
    let deadlines = Some(Deadlines {
        stop: Stop { signal: 3, ..Stop::default() },
        time_limit: Some(at(100)),
        agent_timeout: at(20),
        grace: at(5),
    });
    Spec {
        name: name.to_owned(),
        parent,
        is_checkpointed,
        record: "secret".into(),
        deadlines,
        ..Spec::default()
    }
}

#[test]
fn a_signal_waits_for_the_program_unless_it_continues_the_launcher() {
    let (stop, resume) =
        (Delivery::Stop(Stop { signal: 3, ..Stop::default() }), Delivery::All(Signal::SIGCONT as i32));
    let mut table = Table::default();
    table.created(spec("a", true), 7);
    table.start("a", at(0));
    table.signal("a", stop);
    table.signal("a", resume);
    assert_eq!(table.take_effects(), [Effect::Start("a".into()), Effect::Deliver(7, resume)]);
    table.set_up("a", at(0));
    assert_eq!(table.take_effects(), [Effect::Deliver(7, stop), Effect::Send(Event::Running("a".into()))]);
}

#[test]
fn only_containers_that_were_not_started_die_with_the_agent() {
    let mut table = Table::default();
    table.created(spec("a", true), 7);
    table.created(spec("b", true), 8);
    table.start("a", at(0));
    table.disconnected(at(0));
    assert_eq!(table.take_effects(), [Effect::Start("a".into()), Effect::Kill(8)]);
    table.reaped("b", 9, None);
    assert_eq!(table.state("b").map(State::was_started), Some(false));
}

#[test]
fn a_container_is_stopped_once_and_killed_at_the_earliest_deadline() {
    type Events = fn(&mut Table);
    let cases: [(Events, _, _, _); 3] = [
        (
            |table| [9, 4, 6].into_iter().for_each(|it| table.stop("a", Cause::Requested, at(it))),
            None,
            at(4),
            Cause::Requested,
        ),
        (|table| table.disconnected(at(1)), Some(at(21)), at(26), Cause::AgentDown),
        (
            |table| {
                table.disconnected(at(1));
                table.connected();
            },
            Some(at(100)),
            at(100) + LAST_GRACE,
            Cause::TimeLimit,
        ),
    ];
    for (events, stop_at, kill_at, cause) in cases {
        let mut table = Table::default();
        table.created(spec("a", true), 7);
        table.start("a", at(0));
        table.set_up("a", at(0));
        table.take_effects();
        events(&mut table);
        assert_eq!(table.enforce(at(2)), stop_at.or(Some(kill_at)));
        assert_eq!(table.enforce(stop_at.unwrap_or(at(3))), Some(kill_at));
        let signals =
            [Delivery::Stop(Stop { signal: 3, ..Stop::default() }), Delivery::All(Signal::SIGCONT as i32)];
        assert_eq!(table.take_effects(), signals.map(|it| Effect::Deliver(7, it)));
        table.enforce(kill_at);
        assert_eq!(table.take_effects(), [Effect::Kill(7)]);
        table.reaped("a", 9, None);
        assert!(matches!(table.state("a"), Some(State::Exiting(exit)) if exit.cause == Some(cause)));
        assert_eq!(table.enforce(kill_at), None);
    }
}

#[test]
fn a_leased_container_neither_starts_nor_survives_without_the_lease() {
    let lease = |from: u64| Lease { stop_at: at(from + 10), kill_at: at(from + 12) };
    let leased = |name| Spec { is_leased: true, ..spec(name, true) };
    let mut table = Table::default();
    table.renew(lease(0));
    let all =
        [leased("task"), Spec { deadlines: None, ..leased("executor") }, leased("slow"), spec("other", true)];
    for (pid, spec) in (1..).zip(all) {
        let name = spec.name.clone();
        table.created(spec, pid);
        table.start(&name, at(0));
        table.set_up(&name, at(0));
    }
    table.stop("slow", Cause::Requested, at(90));
    table.take_effects();
    table.renew(lease(5));
    assert_eq!(table.enforce(at(14)), Some(at(15)));
    assert_eq!(table.enforce(at(15)), Some(at(17)));
    assert!(matches!(table.take_effects()[..], [Effect::Deliver(1, _), Effect::Deliver(1, _)]));
    table.created(leased("late"), 5);
    table.start("late", at(15));
    assert_eq!(table.take_effects(), [Effect::Kill(5)]);
    table.enforce(at(17));
    assert_eq!(table.take_effects(), [2, 3, 1, 1].map(Effect::Kill));
    for (name, cause) in [
        ("task", Cause::Lease),
        ("executor", Cause::Lease),
        ("late", Cause::Lease),
        ("slow", Cause::Requested),
    ] {
        table.reaped(name, 9, None);
        assert!(
            matches!(table.state(name), Some(State::Exiting(exit)) if exit.cause == Some(cause)),
            "{name}"
        );
    }
}

/// The processes that a table is about, and what its agent was told.
#[derive(Default)]
struct World {
    table: Table,
    now: Duration,
    n_forks: u32,
    /// The first processes that have not been reaped.
    alive: BTreeMap<&'static str, u32>,
    killed: BTreeSet<u32>,
    /// The containers whose exit has not been reported, and whether each is checkpointed.
    unreported: BTreeMap<String, bool>,
    /// The exits that must be kept.
    unacknowledged: BTreeSet<String>,
}

impl World {
    fn step(&mut self, kind: u8, name: &'static str, flag: bool) {
        match kind {
            0 | 1 if self.table.admit(&spec(name, flag)).is_ok() => {
                assert_eq!(self.unreported.insert(name.to_owned(), flag), None, "a container runs twice");
                self.forget(name);
                self.n_forks += 1;
                self.alive.insert(name, self.n_forks);
                self.table.created(spec(name, flag), self.n_forks);
            }
            2 => self.table.start(name, at(0)),
            3 => self.table.set_up(name, self.now),
            4 if flag => self.table.kill(name),
            4 => self.table.signal(name, Delivery::All(1)),
            5 if self.alive.remove(name).is_some() => self.table.reaped(name, 0, None),
            6 => drop(self.table.report_exits(|it| flag || it != name)),
            7 => {
                if !self.unreported.contains_key(name) {
                    self.forget(name);
                }
                self.table.acknowledge(name);
            }
            8 if flag => self.table.disconnected(self.now),
            8 => drop(self.table.connected()),
            10 => self.table.stop(name, Cause::Requested, self.now + at(10)),
            11 => {
                self.now += at(15);
                assert!(self.table.enforce(self.now).is_none_or(|next| next > self.now));
            }
            // An upgrade.
            9 => self.table = serde_json::from_slice(&serde_json::to_vec(&self.table).unwrap()).unwrap(),
            _ => {}
        }
        self.table.take_effects().into_iter().for_each(|effect| self.apply(effect));
        self.check();
    }

    fn forget(&mut self, name: &str) {
        self.unacknowledged.retain(|it| !it.starts_with(name));
    }

    fn apply(&mut self, effect: Effect) {
        if let Effect::Kill(pid) | Effect::Deliver(pid, _) = effect {
            assert!(self.alive.values().any(|it| *it == pid), "the pid may have been reused");
        }
        match effect {
            Effect::Kill(pid) => drop(self.killed.insert(pid)),
            Effect::Send(Event::Exited(name, _)) => {
                let is_checkpointed = self.unreported.remove(&name).expect("an exit is reported once");
                assert!(!self.alive.contains_key(name.as_str()));
                assert!(
                    !self.unreported.keys().any(|it| it.starts_with(&name)),
                    "nested containers exit first"
                );
                if is_checkpointed {
                    self.unacknowledged.insert(name);
                } else {
                    self.forget(&name);
                }
            }
            _ => {}
        }
    }

    fn check(&self) {
        for (name, pid) in &self.alive {
            let has_parent = spec(name, false).parent.is_none_or(|it| self.alive.contains_key(it.as_str()));
            assert!(has_parent || self.killed.contains(pid), "{name} outlives its parent");
        }
        let statuses = self.table.statuses();
        let expected: BTreeSet<_> = self.unreported.keys().chain(&self.unacknowledged).collect();
        assert_eq!(statuses.keys().collect::<BTreeSet<_>>(), expected);
        assert!(statuses.values().all(|it| it.state.is_alive() != it.record.is_empty()));
    }
}

proptest! {
    #[test]
    fn every_exit_is_reported_once_and_kept_until_it_is_acknowledged(
        steps in prop::collection::vec((0..12u8, 0..NAMES.len(), any::<bool>()), 0..200),
    ) {
        let mut world = World::default();
        for (kind, name, flag) in steps {
            world.step(kind, NAMES[name], flag);
        }
        NAMES.iter().for_each(|name| world.step(5, name, true));
        world.step(6, "", true);
        prop_assert!(world.unreported.is_empty() && world.table.have_all_exited());
        ["a", "b"].iter().for_each(|name| world.step(7, name, true));
        prop_assert!(world.table.is_empty());
    }
}
