//! Bootstraps the Raft group. Masters with unused disks exchange `Hello` messages. The first master in the
//! list bootstraps the group once all others have confirmed that their disks are unused too and that their
//! lists are identical. The others then receive the state from the leader, like any lagging member.
//!
//! A master that is ready promises to join the bootstrapping master's group, and ignores all other groups for
//! as long as it runs. If two groups are bootstrapped with the same masters, because a disk was lost in
//! between, at most one of them gets a quorum.
//!
//! A master replies to every `Hello`. It makes a promise only to a master in its own list, or to a group that
//! such a master reported as its own when asked.

use std::collections::BTreeMap;
use std::time::Duration;

use libprocess::{Context, Time, Upid};
use mesos_detector::HostPort;

use super::messages::{Hello, Introduction, Purpose};
use super::peers::REGISTRAR;
use super::{Open, Registrar, State};
use crate::disk::bootstrap_group;
use crate::raft::{Member, Members, Role};

/// Why this master cannot bootstrap a new Raft group now.
#[derive(Debug, thiserror::Error)]
enum BootstrapBlocked {
    #[error("it waits for the leader of its group, which is {group}")]
    WaitingForLeader { group: String },
    #[error(
        "the group of {group} knows this master with another disk. To add it with this disk, run `mesos \
                     admin masters add {own} --master={at}`"
    )]
    KnownWithOtherDisk { group: String, own: String, at: String },
    #[error(
        "the group of {group} does not know this master. To add it, run `mesos admin masters add {own} \
                     --master={at}`"
    )]
    NotMember { group: String, own: String, at: String },
    #[error(
        "master {at} was started with --masters={theirs}, this one with --masters={ours}; start all with the same list"
    )]
    MasterListsDiffer { at: String, theirs: String, ours: String },
    #[error(
        "its registry is empty, although it has belonged to a cluster. If that has a quorum, list its masters in /etc/mesos/masters, \
         and run `mesos admin masters add {own}`. Otherwise restore a backup; see docs/failover.md#restore"
    )]
    RegistryLost { own: String },
    #[error("it waits for {founder} to bootstrap the group")]
    WaitingForFirstMaster { founder: String },
    #[error("it was a member of another Raft group; remove its directory")]
    OwnDiskUsed,
    #[error("a group is bootstrapped when all its masters run; {missing} did not answer")]
    MastersMissing { missing: String },
    #[error("master {at} was a member of another Raft group; remove its directory")]
    PeerDiskUsed { at: String },
    #[error("master {at} has not been contacted by this master yet, or has promised to join another group")]
    NotPromised { at: String },
    #[error("the directory of master {at} is a copy of another one; remove it")]
    CopiedDisk { at: String },
}

/// How often a master without a group sends `Hello` to the others.
const HELLO_INTERVAL: Duration = Duration::from_millis(500);

/// After this long without a leader, a member asks the others whether it is still in the group.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(5);

/// Older introductions are ignored.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(3);

/// The masters of the group to bootstrap, from `--masters`.
#[derive(Debug, Clone)]
pub enum InitialGroup {
    /// A single-master group.
    Alone,
    /// A group of several masters.
    Masters {
        /// This master's entry in the list.
        own: HostPort,
        /// All masters. Every master must have the same list.
        masters: Vec<HostPort>,
    },
}

impl InitialGroup {
    /// The masters, sorted and deduplicated. Empty for `Alone`.
    pub(super) fn masters(&self) -> Vec<HostPort> {
        let InitialGroup::Masters { own, masters } = self else { return Vec::new() };
        let mut masters: Vec<_> = masters.iter().chain([own]).cloned().collect();
        masters.sort();
        masters.dedup();
        masters
    }
}

/// What this master has learned from the other masters' introductions.
#[derive(Default)]
pub(super) struct Discovery {
    /// The ID of the group that this master would bootstrap.
    pub(super) new_group: u64,
    /// The group that this master has promised to join.
    pub(super) promised: Option<u64>,
    /// The promised group is known to exist, so no bootstrapping master can claim this master for another
    /// group.
    pub(super) group_exists: bool,
    /// The latest introduction from each master, by address.
    answers: BTreeMap<String, (Introduction, Time)>,
    asked_at: Option<Time>,
    /// When this master last knew a leader, or when it started.
    led_at: Option<Time>,
    /// Why this master is not participating in a group.
    pub(super) why_inactive: Option<String>,
}

impl Discovery {
    /// The addresses of members that other masters report, and that this master may not know yet.
    pub(super) fn named_members(&self, member: &Member) -> impl Iterator<Item = &String> {
        let (group, applied) = (member.members().group, member.applied());
        let is_news = move |answer: &&Introduction| {
            member.waits_for_group() || (answer.group == group && answer.applied > applied)
        };
        let answers = self.answers.values().map(|(answer, _)| answer).filter(is_news);
        answers.flat_map(|answer| answer.members.iter().map(|(_, at)| at))
    }

    /// Whether any master has recently reported being a member of `group`.
    fn has_member_of(&self, group: u64, now: Time) -> bool {
        let mut current = self.answers.values().filter(|(_, at)| now - *at <= ANSWER_AGE_MAX);
        current.any(|(answer, _)| answer.group == group && !answer.members.is_empty())
    }
}

impl Registrar {
    /// Polls the other masters with `Hello` while this master has no group or no leader.
    pub(super) fn discover(&mut self, ctx: &mut Context<Self>) {
        let now = ctx.now();
        let State::Open(open) = &self.state else { return };
        if let Some(why) = open.member.divergence() {
            return self.report_inactive(why.to_owned());
        }
        let waits = open.member.waits_for_group();
        if !waits && open.member.leader().is_some() {
            self.discovery.led_at = Some(now);
            let applied = open.member.applied();
            self.discovery.answers.retain(|_, (answer, _)| answer.applied > applied);
            if self.discovery.why_inactive.take().is_some() {
                tracing::info!("this master is a member of its Raft group");
            }
            return;
        }
        let led_at = *self.discovery.led_at.get_or_insert(now);
        if !waits && now - led_at < LEADERLESS_TIMEOUT {
            return;
        }
        if self.discovery.asked_at.is_some_and(|asked| now - asked < HELLO_INTERVAL) {
            return;
        }
        self.discovery.asked_at = Some(now);
        let own = self.own_address(ctx);
        let others: Vec<_> =
            self.known_masters.addresses().filter(|at| at.to_string() != own).cloned().collect();
        for master in others {
            self.resolve(master.clone(), ctx, move |this, registrars, ctx| {
                registrars.iter().for_each(|registrar| this.send_hello(&master, registrar, ctx));
            });
        }
        self.bootstrap_or_explain(ctx);
    }

    /// Sends `Hello` to one of the addresses of `master`.
    pub(super) fn send_hello(&mut self, master: &HostPort, at: &Upid, ctx: &mut Context<Self>) {
        let Some(nonce) = self.known_masters.nonce(master) else { return };
        let (group, own, masters) = (self.discovery.new_group, self.own_address(ctx), self.listed_masters());
        let is_founder = self.may_bootstrap
            && self.member().is_some_and(Member::is_unused)
            && masters.first() == Some(&own);
        let purpose = if is_founder { Purpose::Found } else { Purpose::Ask };
        ctx.send(at, Hello { nonce, own, purpose, group, masters });
    }

    /// The masters in `--masters`.
    fn listed_masters(&self) -> Vec<String> {
        self.initial_group.masters().iter().map(HostPort::to_string).collect()
    }

    pub(super) fn hello(&mut self, from: &Upid, hello: Hello, ctx: &mut Context<Self>) {
        if !hello.is_valid() {
            return;
        }
        if self.may_promise(from, &hello, ctx.now()) {
            self.discovery.promised = Some(hello.group);
            self.discovery.group_exists |= hello.purpose == Purpose::Add;
        }
        let masters = self.listed_masters();
        let (State::Open(open) | State::Fenced(open, _)) = &self.state else { return };
        // A fenced master belongs to no group.
        let members = self.member().map(|member| member.members().clone()).unwrap_or_default();
        let introduction = Introduction {
            nonce: hello.nonce,
            id: open.member.id(),
            address: ctx.address(),
            unused: open.member.is_unused(),
            promised: self.discovery.promised,
            masters,
            group: members.group,
            applied: open.member.applied(),
            members: members.by_id.iter().map(|(id, at)| (*id, at.clone())).collect(),
        };
        ctx.send(from, introduction);
        self.send_lineage(from, ctx);
    }

    /// Whether this master promises to join the group of the sender.
    fn may_promise(&self, from: &Upid, hello: &Hello, now: Time) -> bool {
        if !self.member().is_some_and(Member::is_unused) {
            return false;
        }
        match hello.purpose {
            // An operator asked the leader to add this master. A master that this master polled must confirm
            // the group.
            Purpose::Add => {
                self.known_masters.include(from) && self.discovery.has_member_of(hello.group, now)
            }
            // Only the first master in the list may bootstrap a group.
            Purpose::Found => {
                let masters = self.initial_group.masters();
                let is_first = masters.first().is_some_and(|first| {
                    first.to_string() == hello.own && self.known_masters.is_at(first, from)
                });
                let is_free = !self.discovery.group_exists || self.discovery.promised == Some(hello.group);
                self.may_bootstrap && is_free && is_first && hello.masters == self.listed_masters()
            }
            Purpose::Ask => false,
        }
    }

    pub(super) fn introduction(&mut self, from: &Upid, introduction: Introduction, ctx: &mut Context<Self>) {
        if !introduction.is_valid() {
            return;
        }
        let announced = Upid::new(REGISTRAR, introduction.address);
        let Some(master) = self.known_masters.answered(introduction.nonce, announced) else {
            return self.new_master_answered(introduction, ctx);
        };
        let now = ctx.now();
        if self.peers.get(introduction.id).is_some() {
            self.peers.record_contact(introduction.id, from, now);
        }
        self.discovery.answers.insert(master.to_string(), (introduction, now));
        self.update_known_masters(ctx);
        if self.member().is_some_and(|member| member.waits_for_group() || member.leader().is_none()) {
            self.bootstrap_or_explain(ctx);
        }
    }

    /// Bootstraps the group if all masters are ready. Otherwise reports why this master is in no group.
    fn bootstrap_or_explain(&mut self, ctx: &mut Context<Self>) {
        let State::Open(open) = &self.state else { return };
        if !open.member.waits_for_group() {
            if self.was_removed(&open.member) {
                self.report_inactive(format!(
                    "this master was removed from its group. To add it again: stop it, remove its directory, start it, \
                     and run `mesos admin masters add {}`",
                    self.own_address(ctx)
                ));
            }
            return;
        }
        match self.initial_members(&open.member, ctx) {
            Ok(members) => self.bootstrap(members, ctx),
            Err(why) => self.report_inactive(why.to_string()),
        }
    }

    fn report_inactive(&mut self, why: String) {
        if self.discovery.why_inactive.as_ref() != Some(&why) {
            tracing::warn!(why, "this master has not joined a Raft group");
            self.discovery.why_inactive = Some(why);
        }
    }

    /// Whether this master's own log, or a member with a longer log, shows that it has been removed.
    fn was_removed(&self, member: &Member) -> bool {
        let id = member.id();
        let mut answers = self.discovery.answers.values().map(|(answer, _)| answer);
        member.role(id) == Role::NotMember
            || answers.any(|answer| {
                answer.group == member.members().group
                    && answer.applied > member.applied()
                    && !answer.members.is_empty()
                    && answer.members.iter().all(|(other, _)| *other != id)
            })
    }

    /// The members of the group that this master can bootstrap now, or why it cannot.
    fn initial_members(&self, member: &Member, ctx: &Context<Self>) -> Result<Members, BootstrapBlocked> {
        let (own, masters, id) = (self.own_address(ctx), self.listed_masters(), member.id());
        let current = self.discovery.answers.iter().filter(|(_, (_, at))| ctx.now() - *at <= ANSWER_AGE_MAX);
        let answers: BTreeMap<_, _> = current.map(|(at, (answer, _))| (at, answer)).collect();
        if let Some((at, answer)) = answers.iter().find(|(_, answer)| !answer.members.is_empty()) {
            let group: Vec<_> = answer.members.iter().map(|(_, at)| at.as_str()).collect();
            let group = group.join(", ");
            return Err(match answer.members.iter().find(|(other, at)| *other == id || *at == own) {
                Some((known, _)) if *known == id => BootstrapBlocked::WaitingForLeader { group },
                Some(_) => {
                    BootstrapBlocked::KnownWithOtherDisk { group, own: own.clone(), at: at.to_string() }
                }
                None => BootstrapBlocked::NotMember { group, own: own.clone(), at: at.to_string() },
            });
        }
        if !self.may_bootstrap {
            return Err(BootstrapBlocked::RegistryLost { own });
        }
        if let Some((at, answer)) = answers.iter().find(|(_, answer)| answer.masters != masters) {
            return Err(BootstrapBlocked::MasterListsDiffer {
                at: at.to_string(),
                theirs: answer.masters.join(","),
                ours: masters.join(","),
            });
        }
        if let Some(founder) = masters.first().filter(|founder| **founder != own) {
            return Err(BootstrapBlocked::WaitingForFirstMaster { founder: founder.clone() });
        }
        if !member.is_unused() {
            return Err(BootstrapBlocked::OwnDiskUsed);
        }
        let others = || masters.iter().filter(|master| **master != own);
        let missing: Vec<_> = others().filter(|at| !answers.contains_key(at)).map(String::as_str).collect();
        if !missing.is_empty() {
            let missing = missing.join(", ");
            return Err(BootstrapBlocked::MastersMissing { missing });
        }
        if let Some((at, _)) = answers.iter().find(|(_, answer)| !answer.unused) {
            return Err(BootstrapBlocked::PeerDiskUsed { at: at.to_string() });
        }
        let has_promised = |answer: &Introduction| answer.promised == Some(self.discovery.new_group);
        if let Some((at, _)) = answers.iter().find(|(_, answer)| !has_promised(answer)) {
            return Err(BootstrapBlocked::NotPromised { at: at.to_string() });
        }
        let mut members = Members { group: self.discovery.new_group, by_id: [(id, own.clone())].into() };
        for (at, answer) in answers {
            if members.by_id.insert(answer.id, at.clone()).is_some() {
                return Err(BootstrapBlocked::CopiedDisk { at: at.clone() });
            }
        }
        Ok(members)
    }

    fn bootstrap(&mut self, members: Members, ctx: &mut Context<Self>) {
        let State::Open(open) = std::mem::replace(&mut self.state, State::Opening) else { return };
        tracing::info!(masters = ?members.by_id.values(), "all masters are ready; bootstrapping the group");
        let Open { member, mut disk } = *open;
        let id = member.id();
        let founded = ctx.try_blocking(move || {
            let stored = bootstrap_group(&members, id, &mut *disk);
            stored.map(|stored| (disk, stored, None))
        });
        self.start_member(founded, ctx);
    }
}
