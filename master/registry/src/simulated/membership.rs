//! Individual membership changes, without other faults.

use std::sync::Arc;
use std::time::Duration;

use libprocess::{Context, Future};
use parking_lot::Mutex;

use super::{Group, at};
use crate::raft::Role;
use crate::{ChangeError, Registrar};

type Changed = Result<(), ChangeError>;

impl Group {
    /// A group with an elected leader, and `n_others` masters that may join. Also returns the leader's index.
    fn with_leader(size: usize, n_others: usize) -> (Group, usize) {
        let mut group = Group::new(3, size, n_others);
        group.run_for(Duration::from_secs(3));
        let leader = group.leader().expect("a group without faults has a leader");
        (group, leader)
    }

    /// Requests a change from master `n`, and waits for the result.
    pub(super) fn ask_for(
        &mut self,
        n: usize,
        change: impl FnOnce(&mut Registrar, &mut Context<Registrar>) -> Future<Changed> + Send + 'static,
    ) -> Changed {
        let answer = Arc::new(Mutex::new(None));
        let answered = Arc::clone(&answer);
        let pid = self.pids[n].clone().unwrap();
        let asked = self.sim.dispatch(&pid, change).flatten();
        asked.on_complete(move |result| *answered.lock() = result.ok());
        let deadline = self.sim.now() + Duration::from_secs(60);
        while answer.lock().is_none() {
            assert!(self.sim.now() < deadline, "no answer: {}", self.describe());
            self.run_for(Duration::from_millis(5));
        }
        let answer = answer.lock().take();
        answer.unwrap()
    }

    fn why_inactive(&mut self, n: usize) -> String {
        let pid = self.pids[n].clone().unwrap();
        self.sim.with(&pid, |it| it.why_inactive().unwrap_or_default().to_owned()).unwrap()
    }
}

#[test]
fn leadership_is_transferred_immediately() {
    let (mut group, leader) = Group::with_leader(3, 0);
    let next = (leader + 1) % 3;
    let began = group.sim.now();
    assert_eq!(group.ask_for(leader, move |it, ctx| it.transfer(at(next), ctx)), Ok(()));
    while group.leader() != Some(next) {
        group.run_for(Duration::from_millis(5));
        assert!(group.sim.now() - began < Duration::from_millis(300), "{}", group.describe());
    }
}

#[test]
fn a_transfer_that_fails_ends_the_term() {
    let (mut group, leader) = Group::with_leader(3, 0);
    let next = (leader + 1) % 3;
    let term = group.look(leader, |member| member.term());
    // The transfer target receives `MsgTimeoutNow`, but all its outgoing messages are dropped.
    for n in 0..3 {
        if n != next {
            let (from, to) = (group.nodes[next], group.nodes[n]);
            group.sim.network().cut(from, to);
        }
    }
    let answer = group.ask_for(leader, move |it, ctx| it.transfer(at(next), ctx));
    assert_eq!(answer, Err(ChangeError::NotTaken(at(next).to_string())));
    group.sim.network().heal();
    group.run_for(Duration::from_secs(4));
    let leader = group.leader().expect("a new leader is elected");
    assert!(group.look(leader, |member| member.term()) > term);
}

#[test]
fn a_master_on_an_empty_disk_has_no_vote_until_it_is_added() {
    let (mut group, leader) = Group::with_leader(3, 0);
    let n = (leader + 1) % 3;
    group.wipe(n);
    group.run_for(Duration::from_secs(3));
    assert!(group.look(n, |member| member.waits_for_group()).unwrap());
    let why = group.why_inactive(n);
    assert!(why.contains("with another disk"), "{why}");
    assert!(why.contains(&format!("masters add {}", at(n))), "{why}");
    assert_eq!(group.ask_for(leader, move |it, ctx| it.add(at(n), ctx)), Ok(()));
    assert_eq!(group.members(), [0, 1, 2].map(|n| at(n).to_string()));
    group.run_for(Duration::from_secs(1));
    assert_eq!(group.look(n, |member| member.role(member.id())), Some(Role::Voter));
    assert_eq!(group.why_inactive(n), "");
    let again = group.ask_for(leader, move |it, ctx| it.add(at(n), ctx));
    assert_eq!(again, Err(ChangeError::AlreadyMember(at(n).to_string())));
}

/// Its first message comes from a leader that joined in the meantime, at an unknown address.
#[test]
fn a_returning_master_finds_the_current_group() {
    let (mut group, first) = Group::with_leader(3, 1);
    let (away, gone) = ((first + 1) % 3, (first + 2) % 3);
    group.isolate(away);
    assert_eq!(group.ask_for(first, |it, ctx| it.add(at(3), ctx)), Ok(()));
    assert_eq!(group.ask_for(first, move |it, ctx| it.remove(at(gone), ctx)), Ok(()));
    group.crash(gone);
    assert_eq!(group.ask_for(first, |it, ctx| it.transfer(at(3), ctx)), Ok(()));
    group.sim.network().heal();
    group.run_for(Duration::from_secs(3));
    let leader = group.look(3, |member| (member.leads(), Some(member.id()), member.applied()));
    assert_eq!(group.look(away, |member| (true, member.leader(), member.applied())), leader);
}

#[test]
fn a_returning_master_needs_a_new_list_if_all_peers_were_replaced() {
    let (mut group, first) = Group::with_leader(3, 1);
    let (away, gone) = ((first + 1) % 3, (first + 2) % 3);
    group.isolate(away);
    assert_eq!(group.ask_for(first, |it, ctx| it.add(at(3), ctx)), Ok(()));
    assert_eq!(group.ask_for(first, move |it, ctx| it.remove(at(gone), ctx)), Ok(()));
    [gone, first].into_iter().for_each(|n| group.crash(n));
    group.sim.network().heal();
    group.run_for(Duration::from_secs(20));
    assert_eq!(group.leader(), None, "a claimed name must not be trusted");
    assert!(group.give_new_list());
    group.run_for(Duration::from_secs(5));
    assert_eq!(group.leader(), Some(3));
}

#[test]
fn a_member_that_moved_takes_part_once_the_group_knows_its_address() {
    let (mut group, leader) = Group::with_leader(3, 1);
    let n = (leader + 1) % 3;
    let id = group.look(n, |member| member.id()).unwrap();
    [n, 3].into_iter().for_each(|n| group.crash(n));
    group.disks[3] = group.disks[n].clone();
    group.start(3);
    group.run_for(Duration::from_secs(2));
    assert_eq!(group.ask_for(leader, |it, ctx| it.add(at(3), ctx)), Ok(()));
    group.run_for(Duration::from_secs(1));
    assert!(group.members().contains(&at(3).to_string()));
    assert!(group.members().len() == 3);
    assert_eq!(group.look(3, |member| (member.id(), member.leader().is_some())), Some((id, true)));
}

#[test]
fn a_group_that_moved_records_its_new_addresses() {
    let (mut group, _) = Group::with_leader(3, 3);
    (0..6).for_each(|n| group.crash(n));
    group.founders = (3..6).map(at).collect();
    for n in 0..3 {
        group.disks[n + 3] = group.disks[n].clone();
        group.start(n + 3);
    }
    group.run_for(Duration::from_secs(10));
    let mut members = Vec::from_iter(group.members());
    members.sort();
    assert_eq!(members, [3, 4, 5].map(|n| at(n).to_string()));
}

#[test]
fn a_removed_leader_transfers_leadership_first() {
    let (mut group, first) = Group::with_leader(3, 0);
    let answer = group.ask_for(first, move |it, ctx| it.remove(at(first), ctx));
    let Err(ChangeError::NotLeading { leader: Some(leader) }) = answer else { panic!("{answer:?}") };
    group.run_for(Duration::from_millis(500));
    let next = group.leader().unwrap();
    assert!(leader.ends_with(&at(next).to_string()), "{leader}");
    assert_eq!(group.ask_for(next, move |it, ctx| it.remove(at(first), ctx)), Ok(()));
    group.run_for(Duration::from_secs(12));
    assert_eq!(group.leader(), Some(next), "a removed master does not disturb the group");
    let why = group.why_inactive(first);
    assert!(why.contains("was removed from its group"), "{why}");
}

#[test]
fn impossible_changes_are_refused_with_the_reason() {
    let (mut group, leader) = Group::with_leader(3, 1);
    let other = (leader + 1) % 3;
    group.crash(3);
    let no_answer = group.ask_for(leader, |it, ctx| it.add(at(3), ctx));
    assert_eq!(no_answer, Err(ChangeError::NoAnswer(at(3).to_string())));
    let spoofer = group.ask_for(leader, |it, ctx| it.remove(at(3), ctx));
    assert!(
        matches!(&spoofer, Err(ChangeError::NotMember { members, .. }) if members.len() == 3),
        "{spoofer:?}"
    );
    let elsewhere = group.ask_for(other, |it, ctx| it.add(at(3), ctx));
    assert!(matches!(elsewhere, Err(ChangeError::NotLeading { leader: Some(_) })), "{elsewhere:?}");
    group.crash(other);
    group.run_for(Duration::from_secs(2));
    let last = (leader + 2) % 3;
    let quorum = group.ask_for(leader, move |it, ctx| it.remove(at(last), ctx));
    let master = at(last).to_string();
    assert_eq!(quorum, Err(ChangeError::NoMajority { master, answering: 1, left: 2 }));
    let cannot = group.ask_for(leader, move |it, ctx| it.transfer(at(other), ctx));
    assert_eq!(cannot, Err(ChangeError::CannotLead(at(other).to_string())));
}

#[test]
fn slow_disks_keep_the_leader_but_block_removals() {
    let (mut group, leader) = Group::with_leader(3, 0);
    let others = [1, 2].map(|n| (leader + n) % 3);
    for n in others {
        group.sim.blocking_takes(group.nodes[n], Duration::from_secs(10)..Duration::from_secs(11));
    }
    group.request();
    for _ in 0..50 {
        group.poll_client();
        group.run_for(Duration::from_millis(100));
        assert_eq!(group.leader(), Some(leader));
    }
    let refused = group.ask_for(leader, move |it, ctx| it.remove(at(others[0]), ctx));
    let master = at(others[0]).to_string();
    assert_eq!(refused, Err(ChangeError::NoMajority { master, answering: 1, left: 2 }));
}

#[test]
fn a_group_of_one_grows_and_shrinks() {
    let (mut group, leader) = Group::with_leader(1, 2);
    for n in 1..3 {
        assert_eq!(group.ask_for(leader, move |it, ctx| it.add(at(n), ctx)), Ok(()), "{n}");
    }
    assert_eq!(group.members(), [0, 1, 2].map(|n| at(n).to_string()));
    assert_eq!(group.ask_for(leader, |it, ctx| it.transfer(at(2), ctx)), Ok(()));
    group.run_for(Duration::from_secs(1));
    for n in 0..2 {
        assert_eq!(group.ask_for(2, move |it, ctx| it.remove(at(n), ctx)), Ok(()), "{n}");
    }
    let last = group.ask_for(2, |it, ctx| it.remove(at(2), ctx));
    assert_eq!(last, Err(ChangeError::Last(at(2).to_string())));
    group.run_for(Duration::from_secs(5));
    assert_eq!(group.leader(), Some(2));
}
