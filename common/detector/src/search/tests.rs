//! Tests of the leader search state machine.

use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::*;
use crate::contact::{RETRY_MAX, RETRY_MIN};

/// A search, its clock, and the steps it has emitted.
struct Harness {
    search: Search,
    now: Time,
    rng: SmallRng,
    steps: Vec<SearchAction>,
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

/// Builds a response that names master `led_by`, or no leader, in `term`.
fn leader_is(term: u64, led_by: Option<u8>) -> LeaderIs {
    let leader = led_by.map(leader);
    LeaderIs { contender: Upid::anonymous(), term, leader, masters: vec![], spread_ms: 7, lineage: None }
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

    fn receive(&mut self, from: u8, message: LeaderIs) {
        self.receive_via(from, from, message);
    }

    /// Delivers a response from a master that is reached at `via` but advertises `from`.
    fn receive_via(&mut self, via: u8, from: u8, message: LeaderIs) {
        let message = LeaderIs { contender: contender(from), ..message };
        self.search.answered(&contender(via), message, self.now, &mut self.rng);
        self.take();
    }

    fn loses(&mut self, n: u8) {
        self.search.lost(&contender(n), self.now, &mut self.rng);
        self.take();
    }

    /// Advances the clock, firing the search's timers as they become due.
    fn advance(&mut self, span: Duration) {
        let end = self.now + span;
        while let Some(next) = self.search.wake_at().filter(|next| *next <= end) {
            self.now = self.now.max(next);
            self.search.due(self.now, &mut self.rng);
            self.take();
        }
        self.now = end;
    }

    /// Returns the contenders queried since the last call.
    fn asked(&mut self) -> Vec<Upid> {
        let asked = self.steps.iter().filter_map(|step| match step {
            SearchAction::Query(pid) => Some(pid.clone()),
            _ => None,
        });
        let asked = asked.collect();
        self.steps.clear();
        asked
    }

    /// Returns the leaders reported since the last call.
    fn notifications(&mut self) -> Vec<Option<Leader>> {
        let notifications = self.steps.iter().filter_map(|step| match step {
            SearchAction::Notify(leader, _) => Some(leader.clone()),
            _ => None,
        });
        let notifications = notifications.collect();
        self.steps.clear();
        notifications
    }
}

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn highest_term_wins() {
    let mut harness = Harness::new(3);
    assert_eq!(harness.asked(), [contender(1), contender(2), contender(3)]);
    harness.receive(1, leader_is(4, Some(1)));
    assert_eq!(harness.steps, [SearchAction::Notify(Some(leader(1)), Duration::from_millis(7))]);
    harness.notifications();
    harness.receive(2, leader_is(5, Some(2)));
    assert_eq!(harness.notifications(), [Some(leader(2))]);
    // The first master has not noticed yet.
    harness.receive(1, leader_is(4, Some(1)));
    assert_eq!(harness.notifications(), []);
    harness.receive(3, leader_is(6, None));
    assert_eq!(harness.notifications(), [None]);
}

#[test]
fn an_answer_without_a_leader_does_not_hide_one() {
    let mut harness = Harness::new(2);
    harness.receive(1, leader_is(4, Some(1)));
    harness.receive(2, leader_is(4, None));
    assert_eq!(harness.notifications(), [Some(leader(1))]);
    // Only the master that reported the leader can retract it.
    harness.receive(1, leader_is(4, None));
    assert_eq!(harness.notifications(), [None]);
}

#[test]
fn a_leader_whose_link_breaks_still_leads_while_another_master_names_it() {
    let mut harness = Harness::new(3);
    harness.receive(1, leader_is(4, Some(1)));
    harness.receive(2, leader_is(4, Some(1)));
    harness.loses(1);
    assert_eq!(harness.notifications(), [Some(leader(1))]);
    harness.loses(2);
    assert_eq!(harness.notifications(), [None]);
    harness.receive(3, leader_is(5, Some(3)));
    assert_eq!(harness.notifications(), [Some(leader(3))]);
}

#[test]
fn owner_is_notified_when_leader_is_reachable_again() {
    let mut harness = Harness::new(2);
    harness.receive(1, leader_is(4, Some(1)));
    harness.receive(2, leader_is(4, Some(1)));
    assert_eq!(harness.notifications(), [Some(leader(1))]);
    for n in [2, 1] {
        harness.loses(n);
        harness.advance(RETRY_MIN);
        harness.receive(n, leader_is(4, Some(1)));
        harness.receive(n, leader_is(4, Some(1)));
    }
    let again =
        |step: &&SearchAction| matches!(step, SearchAction::NotifyReachable(it, _) if *it == leader(1));
    assert_eq!((harness.steps.iter().filter(again).count(), harness.notifications()), (1, vec![]));
}

#[test]
fn earlier_terms_are_ignored_until_hold_expires() {
    let mut harness = Harness::new(2);
    harness.receive(1, leader_is(3, Some(1)));
    harness.receive(2, leader_is(4, Some(2)));
    harness.loses(2);
    assert_eq!(harness.notifications(), [Some(leader(1)), Some(leader(2)), None]);
    harness.advance(TERM_HOLD_TIME - SECOND);
    assert_eq!(harness.notifications(), []);
    // The masters may have restarted with empty disks.
    harness.receive(1, leader_is(3, Some(1)));
    harness.advance(SECOND);
    assert_eq!(harness.notifications(), [Some(leader(1))]);
}

#[test]
fn broken_link_is_retried_with_backoff() {
    let mut harness = Harness::new(2);
    harness.asked();
    let mut attempts = Vec::new();
    for _ in 0..12 {
        harness.loses(1);
        let lost = harness.now;
        while !harness.asked().contains(&contender(1)) {
            harness.advance(Duration::from_millis(1));
        }
        attempts.push(harness.now - lost);
    }
    assert!(attempts[0] <= RETRY_MIN + Duration::from_millis(1), "{attempts:?}");
    assert!(attempts[11] > RETRY_MAX / 2, "{attempts:?}");
    assert!(attempts[11] <= RETRY_MAX + SECOND, "{attempts:?}");
    // A response resets the backoff.
    harness.receive(1, leader_is(1, None));
    harness.loses(1);
    harness.advance(RETRY_MIN);
    assert!(harness.asked().contains(&contender(1)));
}

#[test]
fn response_of_silent_master_expires_after_retries() {
    let mut harness = Harness::new(2);
    harness.receive(1, leader_is(4, Some(1)));
    harness.notifications();
    for _ in 0..10 {
        let before = harness.now;
        while !harness.steps.contains(&SearchAction::Query(contender(1))) {
            harness.advance(SECOND / 10);
        }
        assert!(harness.now - before < REQUERY_INTERVAL.mul_f64(1.3));
        harness.receive(1, leader_is(4, Some(1)));
        assert_eq!(harness.notifications(), []);
    }
    harness.advance(REQUERY_INTERVAL.mul_f64(1.3) + 5 * SECOND);
    assert_eq!(harness.notifications(), [None]);
    // The master was paused and has resumed.
    harness.receive(1, leader_is(4, Some(1)));
    assert_eq!(harness.notifications(), [Some(leader(1))]);
}

#[test]
fn sole_master_without_contender_is_assumed_leader() {
    let unannounced = Leader::unannounced("master", at(1));
    let mut harness = Harness::new(1);
    harness.loses(1);
    let tell = SearchAction::Notify(Some(unannounced.clone()), Duration::MAX);
    assert_eq!(harness.steps, [SearchAction::Query(contender(1)), tell]);

    let mut harness = Harness::new(1);
    harness.advance(FIRST_RESPONSE_TIMEOUT - Duration::from_millis(1));
    assert_eq!(harness.notifications(), []);
    harness.advance(Duration::from_millis(1));
    assert_eq!(harness.notifications(), [Some(unannounced.clone())]);
    harness.advance(600 * SECOND);
    assert!(harness.asked().len() < 60);
    // It has a contender after all.
    harness.receive(1, leader_is(1, Some(1)));
    assert_eq!(harness.notifications(), [Some(leader(1))]);
    assert!(leader(1).may_be(&unannounced));
    // A master without a contender replaces it.
    harness.loses(1);
    harness.advance(2 * SECOND);
    assert_eq!(harness.notifications(), [None]);
    harness.advance(6 * SECOND);
    assert_eq!(harness.notifications(), [Some(unannounced)]);
}

#[test]
fn unresponsive_master_among_several_is_not_assumed_leader() {
    let mut harness = Harness::new(2);
    harness.loses(1);
    harness.advance(60 * SECOND);
    assert_eq!(harness.notifications(), []);
}

#[test]
fn masters_named_in_answers_are_asked_too_up_to_a_bound() {
    let mut harness = Harness::new(1);
    harness.asked();
    let masters = |ns: std::ops::RangeInclusive<u8>| ns.map(|n| at(n).to_string()).collect::<Vec<_>>();
    harness.receive(1, LeaderIs { masters: masters(1..=3), ..leader_is(4, Some(1)) });
    assert_eq!(harness.asked(), [contender(2), contender(3)]);
    harness.loses(1);
    harness.receive(3, leader_is(5, Some(3)));
    assert_eq!(harness.notifications(), [None, Some(leader(3))]);
    // Masters that are not named any more are forgotten.
    harness.receive(3, LeaderIs { masters: masters(3..=4), ..leader_is(5, Some(3)) });
    assert_eq!(harness.asked(), [contender(4)]);
    harness.loses(2);
    harness.advance(60 * SECOND);
    assert!(!harness.asked().contains(&contender(2)));
    harness.receive(3, LeaderIs { masters: masters(1..=99), ..leader_is(5, Some(3)) });
    assert_eq!(harness.search.contacts.len(), MAX_MASTERS);
}

#[test]
fn names_are_resolved_again_for_each_attempt() {
    let host: HostPort = "m1:5050".parse().unwrap();
    let mut harness = Harness::with(vec![host.clone(), HostPort::from(at(9))]);
    assert!(harness.steps.contains(&SearchAction::Resolve(host.clone())));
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
    harness.advance(RETRY_MAX);
    assert!(harness.steps.contains(&SearchAction::Resolve(host.clone())));
    // It has two addresses; the first did not work, so the other is tried.
    assert_eq!(resolve(&mut harness, &[1, 2]), [contender(2)]);
    harness.loses(2);
    harness.advance(RETRY_MAX);
    assert_eq!(resolve(&mut harness, &[1, 2]), [contender(1)]);
}

#[test]
fn the_address_that_a_contender_advertises_is_used_if_it_can_be_reached() {
    let mut harness = Harness::new(2);
    harness.asked();
    // The master is reached at 10.0.0.1 but advertises 10.0.0.7.
    harness.receive_via(1, 7, leader_is(4, Some(7)));
    let tell = SearchAction::Notify(Some(leader(7)), Duration::from_millis(7));
    assert_eq!(harness.steps, [SearchAction::Query(contender(7)), tell]);
    harness.notifications();
    harness.loses(1);
    harness.receive(7, leader_is(4, Some(7)));
    assert_eq!(harness.notifications(), []);
    harness.loses(7);
    assert_eq!(harness.notifications(), [None]);
    harness.advance(RETRY_MIN);
    assert_eq!(harness.asked(), [contender(1)]);
    // 10.0.0.7 cannot be reached any more, so 10.0.0.1 is used.
    harness.receive_via(1, 7, leader_is(4, Some(7)));
    harness.loses(7);
    assert_eq!(harness.notifications(), [Some(leader(7)), None]);
    harness.advance(2 * RETRY_MIN);
    assert!(harness.asked().contains(&contender(1)));
    harness.receive_via(1, 7, leader_is(4, Some(7)));
    let reachable = Leader { pid: leader(1).pid, ..leader(7) };
    assert_eq!((harness.notifications(), harness.asked()), (vec![Some(reachable)], vec![]));
    harness.loses(7);
    assert_eq!(harness.notifications(), []);
    // If that fails too, the other address is tried again.
    harness.loses(1);
    harness.advance(4 * RETRY_MIN);
    harness.asked();
    harness.receive_via(1, 7, leader_is(4, Some(7)));
    assert_eq!(harness.asked(), [contender(7)]);
}

#[test]
fn unsolicited_responses_are_ignored() {
    let mut harness = Harness::new(2);
    for n in [1, 2] {
        harness.receive(n, leader_is(4, None));
    }
    // Master 8 was never queried.
    harness.receive(8, leader_is(5, Some(8)));
    assert_eq!(harness.notifications(), []);

    let mut harness = Harness::new(2);
    let unknown_master = Upid::new("master", at(1));
    harness.search.answered(&unknown_master, leader_is(4, Some(1)), harness.now, &mut harness.rng);
    harness.search.answered(
        &contender(1),
        LeaderIs { leader: Some(Leader { id: "x".repeat(MAX_NAME + 1), ..leader(1) }), ..leader_is(4, None) },
        harness.now,
        &mut harness.rng,
    );
    harness.take();
    assert_eq!(harness.notifications(), []);
}

#[test]
fn the_masters_to_follow_can_change() {
    let mut harness = Harness::new(2);
    harness.receive(1, leader_is(9, Some(1)));
    harness.asked();
    // Another cluster, of a lower term.
    harness.search.follow(vec![HostPort::from(at(3))], harness.now, &mut harness.rng);
    harness.take();
    assert_eq!(harness.steps, [SearchAction::Query(contender(3)), SearchAction::Notify(None, Duration::MAX)]);
    harness.notifications();
    harness.receive(3, leader_is(1, Some(3)));
    harness.receive(1, leader_is(10, Some(1)));
    assert_eq!(harness.notifications(), [Some(leader(3))]);
    harness.search.appoint(leader(5), harness.now);
    harness.take();
    assert_eq!(harness.notifications(), [Some(leader(5))]);
    harness.receive(3, leader_is(2, Some(3)));
    assert_eq!((harness.notifications(), harness.search.wake_at()), (vec![], None));
}

#[test]
fn masters_are_silent_once_all_were_asked_and_none_has_answered() {
    let mut harness = Harness::new(2);
    assert!(!harness.search.is_silent());
    harness.loses(1);
    assert!(!harness.search.is_silent());
    // The second one cannot be reached, so it is asked a second time.
    harness.advance(FIRST_RESPONSE_TIMEOUT);
    assert!(harness.search.is_silent());
    harness.receive(2, leader_is(1, None));
    assert!(!harness.search.is_silent());
    assert!(harness.search.is_answered());
    harness.loses(2);
    assert!(harness.search.is_silent());
}

#[test]
fn a_lone_master_that_can_be_reached_is_not_silent() {
    let mut harness = Harness::new(1);
    harness.advance(10 * SECOND);
    assert!(!harness.search.is_silent());
    harness.loses(1);
    assert!(harness.search.is_silent());
}

#[test]
fn a_restored_lineage_wins_over_any_term_and_never_expires() {
    let [old, new] = [0, 5].map(|generation| Lineage { cluster: 9, generation });
    let mut harness = Harness::new(2);
    harness.receive(1, LeaderIs { lineage: Some(old), ..leader_is(40, Some(1)) });
    harness.receive(2, LeaderIs { lineage: Some(new), ..leader_is(3, Some(2)) });
    assert!(harness.steps.contains(&SearchAction::NotifyLineage(new)));
    assert_eq!(harness.notifications(), [Some(leader(1)), Some(leader(2))]);

    harness.loses(2);
    harness.advance(3600 * SECOND);
    harness.receive(1, LeaderIs { lineage: Some(old), ..leader_is(41, Some(1)) });
    assert!(harness.steps.contains(&SearchAction::Refuse(contender(1), new)));
    assert_eq!(harness.notifications(), [None]);

    // Masters that start over with empty disks are another cluster.
    harness.receive(1, LeaderIs { lineage: Some(Lineage { cluster: 8, ..old }), ..leader_is(1, Some(1)) });
    assert_eq!(harness.notifications(), [Some(leader(1))]);
}
