//! Which leader the search finds from which answers.

use super::*;
use crate::contact::{RETRY_MAX, RETRY_MIN};
use rand::SeedableRng;
use rand::rngs::SmallRng;

/// A search, its clock, and the steps that it asked for.
struct Harness {
    search: Search,
    now: Time,
    rng: SmallRng,
    steps: Vec<Step>,
}

fn at(n: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, n], 5050))
}

fn contender(n: u8) -> Upid {
    Upid::new(CONTENDER, at(n))
}

fn leader(n: u8) -> Leader {
    Leader { pid: Upid::new("master", at(n)), id: format!("leader-{n}"), hostname: format!("m{n}") }
}

/// An answer: in this term the n-th master leads, or none.
fn says(term: u64, led_by: Option<u8>) -> LeaderIs {
    let leader = led_by.map(leader);
    LeaderIs { contender: Upid::anonymous(), term, leader, masters: vec![], spread_ms: 7 }
}

impl Harness {
    fn new(masters: u8) -> Harness {
        let hosts = (1..=masters).map(|n| HostPort::from(at(n))).collect();
        Harness::with(hosts)
    }

    fn with(hosts: Vec<HostPort>) -> Harness {
        let mut harness = Harness {
            search: Search::default(),
            now: Time::from_secs_f64(1e9),
            rng: SmallRng::seed_from_u64(1),
            steps: Vec::new(),
        };
        harness.search.follow(hosts, harness.now, &mut harness.rng);
        harness.take();
        harness
    }

    fn take(&mut self) {
        self.steps.extend(self.search.take_steps());
    }

    fn hears(&mut self, from: u8, message: LeaderIs) {
        self.hears_via(from, from, message);
    }

    /// The answer of a master that advertises one address and is reached at another.
    fn hears_via(&mut self, via: u8, from: u8, message: LeaderIs) {
        let message = LeaderIs { contender: contender(from), ..message };
        self.search.answered(&contender(via), message, self.now, &mut self.rng);
        self.take();
    }

    fn loses(&mut self, n: u8) {
        self.search.lost(&contender(n), self.now, &mut self.rng);
        self.take();
    }

    /// Lets time pass, waking the search when it wants to be.
    fn passes(&mut self, span: Duration) {
        let end = self.now + span;
        while let Some(next) = self.search.wake_at().filter(|next| *next <= end) {
            self.now = self.now.max(next);
            self.search.due(self.now, &mut self.rng);
            self.take();
        }
        self.now = end;
    }

    /// The processes asked since the last call.
    fn asked(&mut self) -> Vec<Upid> {
        let asked = self.steps.iter().filter_map(|step| match step {
            Step::Ask(pid) => Some(pid.clone()),
            _ => None,
        });
        let asked = asked.collect();
        self.steps.clear();
        asked
    }

    /// The leaders told since the last call.
    fn told(&mut self) -> Vec<Option<Leader>> {
        let told = self.steps.iter().filter_map(|step| match step {
            Step::Tell(leader, _) => Some(leader.clone()),
            _ => None,
        });
        let told = told.collect();
        self.steps.clear();
        told
    }
}

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn the_answer_of_the_highest_term_counts() {
    let mut harness = Harness::new(3);
    assert_eq!(harness.asked(), [contender(1), contender(2), contender(3)]);
    harness.hears(1, says(4, Some(1)));
    assert_eq!(harness.steps, [Step::Tell(Some(leader(1)), Duration::from_millis(7))]);
    harness.told();
    harness.hears(2, says(5, Some(2)));
    assert_eq!(harness.told(), [Some(leader(2))]);
    // The first master has not noticed yet.
    harness.hears(1, says(4, Some(1)));
    assert_eq!(harness.told(), []);
    harness.hears(3, says(6, None));
    assert_eq!(harness.told(), [None]);
}

#[test]
fn an_answer_without_a_leader_does_not_hide_one() {
    let mut harness = Harness::new(2);
    harness.hears(1, says(4, Some(1)));
    harness.hears(2, says(4, None));
    assert_eq!(harness.told(), [Some(leader(1))]);
    // Only the master that named the leader can take that back.
    harness.hears(1, says(4, None));
    assert_eq!(harness.told(), [None]);
}

#[test]
fn a_leader_whose_link_breaks_still_leads_while_another_master_names_it() {
    let mut harness = Harness::new(3);
    harness.hears(1, says(4, Some(1)));
    harness.hears(2, says(4, Some(1)));
    harness.loses(1);
    assert_eq!(harness.told(), [Some(leader(1))]);
    harness.loses(2);
    assert_eq!(harness.told(), [None]);
    harness.hears(3, says(5, Some(3)));
    assert_eq!(harness.told(), [Some(leader(3))]);
}

#[test]
fn the_owner_is_told_when_the_leader_can_be_reached_again() {
    let mut harness = Harness::new(2);
    harness.hears(1, says(4, Some(1)));
    harness.hears(2, says(4, Some(1)));
    assert_eq!(harness.told(), [Some(leader(1))]);
    for n in [2, 1] {
        harness.loses(n);
        harness.passes(RETRY_MIN);
        harness.hears(n, says(4, Some(1)));
        harness.hears(n, says(4, Some(1)));
    }
    let again = |step: &&Step| matches!(step, Step::BackAgain(it, _) if *it == leader(1));
    assert_eq!((harness.steps.iter().filter(again).count(), harness.told()), (1, vec![]));
}

#[test]
fn answers_of_an_earlier_term_do_not_count_at_first() {
    let mut harness = Harness::new(2);
    harness.hears(1, says(3, Some(1)));
    harness.hears(2, says(4, Some(2)));
    harness.loses(2);
    assert_eq!(harness.told(), [Some(leader(1)), Some(leader(2)), None]);
    harness.passes(HOLD - SECOND);
    assert_eq!(harness.told(), []);
    // The masters may have started again with empty disks.
    harness.hears(1, says(3, Some(1)));
    harness.passes(SECOND);
    assert_eq!(harness.told(), [Some(leader(1))]);
}

#[test]
fn a_lost_link_is_tried_again_less_and_less_often() {
    let mut harness = Harness::new(2);
    harness.asked();
    let mut attempts = Vec::new();
    for _ in 0..12 {
        harness.loses(1);
        let lost = harness.now;
        while !harness.asked().contains(&contender(1)) {
            harness.passes(Duration::from_millis(1));
        }
        attempts.push(harness.now - lost);
    }
    assert!(attempts[0] <= RETRY_MIN + Duration::from_millis(1), "{attempts:?}");
    assert!(attempts[11] > RETRY_MAX / 2 && attempts[11] <= RETRY_MAX + SECOND, "{attempts:?}");
    // An answer resets the wait.
    harness.hears(1, says(1, None));
    harness.loses(1);
    harness.passes(RETRY_MIN);
    assert!(harness.asked().contains(&contender(1)));
}

#[test]
fn a_silent_master_is_asked_again_and_then_its_answer_no_longer_counts() {
    let mut harness = Harness::new(2);
    harness.hears(1, says(4, Some(1)));
    harness.told();
    for _ in 0..10 {
        let before = harness.now;
        while !harness.steps.contains(&Step::Ask(contender(1))) {
            harness.passes(SECOND / 10);
        }
        assert!(harness.now - before < ASK_AGAIN.mul_f64(1.3));
        harness.hears(1, says(4, Some(1)));
        assert_eq!(harness.told(), []);
    }
    harness.passes(ASK_AGAIN.mul_f64(1.3) + 5 * SECOND);
    assert_eq!(harness.told(), [None]);
    // It was stopped for a while, and runs again.
    harness.hears(1, says(4, Some(1)));
    assert_eq!(harness.told(), [Some(leader(1))]);
}

#[test]
fn a_lone_master_that_has_no_contender_is_taken_for_the_leader() {
    let unannounced = Leader::unannounced("master", at(1));
    let mut harness = Harness::new(1);
    harness.loses(1);
    let tell = Step::Tell(Some(unannounced.clone()), Duration::MAX);
    assert_eq!(harness.steps, [Step::Ask(contender(1)), tell]);

    let mut harness = Harness::new(1);
    harness.passes(FIRST_ANSWER - Duration::from_millis(1));
    assert_eq!(harness.told(), []);
    harness.passes(Duration::from_millis(1));
    assert_eq!(harness.told(), [Some(unannounced.clone())]);
    harness.passes(600 * SECOND);
    assert!(harness.asked().len() < 60);
    // It has a contender after all.
    harness.hears(1, says(1, Some(1)));
    assert_eq!(harness.told(), [Some(leader(1))]);
    assert!(leader(1).may_be(&unannounced));
    // One without a contender takes its place.
    harness.loses(1);
    harness.passes(2 * SECOND);
    assert_eq!(harness.told(), [None]);
    harness.passes(6 * SECOND);
    assert_eq!(harness.told(), [Some(unannounced)]);
}

#[test]
fn one_of_several_is_not_taken_for_the_leader_because_it_is_silent() {
    let mut harness = Harness::new(2);
    harness.loses(1);
    harness.passes(60 * SECOND);
    assert_eq!(harness.told(), []);
}

#[test]
fn masters_named_in_answers_are_asked_too_up_to_a_bound() {
    let mut harness = Harness::new(1);
    harness.asked();
    let masters = |ns: std::ops::RangeInclusive<u8>| ns.map(|n| at(n).to_string()).collect::<Vec<_>>();
    harness.hears(1, LeaderIs { masters: masters(1..=3), ..says(4, Some(1)) });
    assert_eq!(harness.asked(), [contender(2), contender(3)]);
    harness.loses(1);
    harness.hears(3, says(5, Some(3)));
    assert_eq!(harness.told(), [None, Some(leader(3))]);
    // Masters that are not named any more are forgotten.
    harness.hears(3, LeaderIs { masters: masters(3..=4), ..says(5, Some(3)) });
    assert_eq!(harness.asked(), [contender(4)]);
    harness.loses(2);
    harness.passes(60 * SECOND);
    assert!(!harness.asked().contains(&contender(2)));
    harness.hears(3, LeaderIs { masters: masters(1..=99), ..says(5, Some(3)) });
    assert_eq!(harness.search.contacts.len(), MAX_MASTERS);
}

#[test]
fn names_are_resolved_again_for_each_attempt() {
    let host: HostPort = "m1:5050".parse().unwrap();
    let mut harness = Harness::with(vec![host.clone(), HostPort::from(at(9))]);
    assert!(harness.steps.contains(&Step::Resolve(host.clone())));
    let resolve = |harness: &mut Harness, found: &[u8]| {
        let found = match found.is_empty() {
            true => Err(io::Error::other("no such host")),
            false => Ok(found.iter().map(|n| at(*n)).collect()),
        };
        harness.search.resolved(&host, found, harness.now, &mut harness.rng);
        harness.take();
        let asked = harness.asked().into_iter().filter(|it| *it != contender(9));
        asked.collect::<Vec<_>>()
    };
    assert_eq!(resolve(&mut harness, &[]), []);
    harness.passes(RETRY_MAX);
    assert!(harness.steps.contains(&Step::Resolve(host.clone())));
    // It has two addresses; the first did not work, so the other is tried.
    assert_eq!(resolve(&mut harness, &[1, 2]), [contender(2)]);
    harness.loses(2);
    harness.passes(RETRY_MAX);
    assert_eq!(resolve(&mut harness, &[1, 2]), [contender(1)]);
}

#[test]
fn the_address_that_a_contender_advertises_is_used_if_it_can_be_reached() {
    let mut harness = Harness::new(2);
    harness.asked();
    // Reached as 10.0.0.1, it says that it is 10.0.0.7.
    harness.hears_via(1, 7, says(4, Some(7)));
    let tell = Step::Tell(Some(leader(7)), Duration::from_millis(7));
    assert_eq!(harness.steps, [Step::Ask(contender(7)), tell]);
    harness.told();
    harness.loses(1);
    harness.hears(7, says(4, Some(7)));
    assert_eq!(harness.told(), []);
    harness.loses(7);
    assert_eq!(harness.told(), [None]);
    harness.passes(RETRY_MIN);
    assert_eq!(harness.asked(), [contender(1)]);
    // 10.0.0.7 cannot be reached any more, so 10.0.0.1 is used.
    harness.hears_via(1, 7, says(4, Some(7)));
    harness.loses(7);
    assert_eq!(harness.told(), [Some(leader(7)), None]);
    harness.passes(2 * RETRY_MIN);
    assert!(harness.asked().contains(&contender(1)));
    harness.hears_via(1, 7, says(4, Some(7)));
    assert_eq!((harness.told(), harness.asked()), (vec![Some(leader(7))], vec![]));
    harness.loses(7);
    assert_eq!(harness.told(), []);
    // If that fails too, the other address is tried again.
    harness.loses(1);
    harness.passes(4 * RETRY_MIN);
    harness.asked();
    harness.hears_via(1, 7, says(4, Some(7)));
    assert_eq!(harness.asked(), [contender(7)]);
}

#[test]
fn answers_of_processes_that_were_not_asked_do_not_count() {
    let mut harness = Harness::new(2);
    for n in [1, 2] {
        harness.hears(n, says(4, None));
    }
    // This one was not asked.
    harness.hears(8, says(5, Some(8)));
    assert_eq!(harness.told(), []);

    let mut harness = Harness::new(2);
    let stranger = Upid::new("master", at(1));
    harness.search.answered(&stranger, says(4, Some(1)), harness.now, &mut harness.rng);
    harness.search.answered(
        &contender(1),
        LeaderIs { leader: Some(Leader { id: "x".repeat(MAX_NAME + 1), ..leader(1) }), ..says(4, None) },
        harness.now,
        &mut harness.rng,
    );
    harness.take();
    assert_eq!(harness.told(), []);
}

#[test]
fn the_masters_to_follow_can_change() {
    let mut harness = Harness::new(2);
    harness.hears(1, says(9, Some(1)));
    harness.asked();
    // Another cluster, of a lower term.
    harness.search.follow(vec![HostPort::from(at(3))], harness.now, &mut harness.rng);
    harness.take();
    assert_eq!(harness.steps, [Step::Ask(contender(3)), Step::Tell(None, Duration::MAX)]);
    harness.told();
    harness.hears(3, says(1, Some(3)));
    harness.hears(1, says(10, Some(1)));
    assert_eq!(harness.told(), [Some(leader(3))]);
    harness.search.appoint(leader(5), harness.now);
    harness.take();
    assert_eq!(harness.told(), [Some(leader(5))]);
    harness.hears(3, says(2, Some(3)));
    assert_eq!((harness.told(), harness.search.wake_at()), (vec![], None));
}

#[test]
fn masters_are_silent_once_all_were_asked_and_none_has_answered() {
    let mut harness = Harness::new(2);
    assert!(!harness.search.is_silent());
    harness.loses(1);
    assert!(!harness.search.is_silent());
    // The second one cannot be reached, so it is asked a second time.
    harness.passes(FIRST_ANSWER);
    assert!(harness.search.is_silent());
    harness.hears(2, says(1, None));
    assert!(!harness.search.is_silent() && harness.search.is_answered());
    harness.loses(2);
    assert!(harness.search.is_silent());
}

#[test]
fn a_lone_master_that_can_be_reached_is_not_silent() {
    let mut harness = Harness::new(1);
    harness.passes(10 * SECOND);
    assert!(!harness.search.is_silent());
    harness.loses(1);
    assert!(harness.search.is_silent());
}
