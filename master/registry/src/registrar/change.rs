//! Adds masters, removes masters and transfers leadership, one change at a time. Each step depends only on
//! the group's current state, so the next leader resumes a partial change when the operator retries.

mod error;

use std::cmp::Reverse;
use std::time::Duration;

pub use error::ChangeError;
use libprocess::{Context, Future, Promise, Time};
use mesos_detector::HostPort;

use super::messages::{Hello, Introduction, Purpose};
use super::{Registrar, State};
use crate::raft::{ConfigChange, Member, Role};

/// The maximum group size.
const MEMBERS_MAX: usize = 9;

/// How long a new master may take to respond.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval between `Hello` messages to a new master.
const HELLO_INTERVAL: Duration = Duration::from_millis(500);

/// The timeout of a change. When adding a member, the timer restarts whenever its log makes progress.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout of a leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

/// A member counts as up if a message from it arrived within this time.
const CONTACT_TIMEOUT: Duration = Duration::from_millis(1_500);

/// A member has caught up when it lags by at most this many entries.
const BEHIND_MAX: u64 = 64;

/// The change in progress.
pub(super) struct PendingChange {
    goal: ChangeGoal,
    promise: Promise<Changed>,
    /// The term in which the change started.
    term: u64,
    deadline: Time,
}

#[derive(Debug, Clone)]
enum ChangeGoal {
    /// Waiting for the new master to identify itself and promise to join the group.
    Ask {
        host_port: HostPort,
        nonce: u64,
        asked_at: Option<Time>,
        /// The master has responded, but has not promised to join yet.
        has_answered: bool,
    },
    /// Done when the new member is a voter and `instead_of` has been removed.
    Add {
        id: u64,
        host_port: String,
        instead_of: Option<u64>,
        matched: u64,
    },
    /// Done when the member's new address is in the log.
    Move {
        id: u64,
        host_port: String,
    },
    Remove {
        id: u64,
    },
    /// Done when the other member is the leader. `before_removal` means that this leader is to be removed,
    /// which the operator must then request from the new leader.
    Transfer {
        id: u64,
        host_port: String,
        before_removal: bool,
    },
}

type Changed = Result<(), ChangeError>;

impl Registrar {
    /// Adds a master to the group. It joins as a learner and is promoted once it has caught up. If it was a
    /// member with another disk, the old member is removed at promotion. If it is an existing member that has
    /// moved, its address is updated.
    ///
    /// Safe to retry.
    pub fn add(&mut self, master: HostPort, ctx: &mut Context<Self>) -> Future<Changed> {
        let nonce = ctx.uuid().as_u64_pair().1;
        let added = self.begin_change(ctx, |this, ctx| {
            let own = this.own_address(ctx);
            if master.to_string() == own {
                return Err(ChangeError::AlreadyMember(own));
            }
            let goal = ChangeGoal::Ask { host_port: master, nonce, asked_at: None, has_answered: false };
            Ok((goal, HELLO_TIMEOUT))
        });
        self.ask_new_master(ctx);
        added
    }

    /// Sends `Hello` to the new master periodically, until it has promised to join the group.
    pub(super) fn ask_new_master(&mut self, ctx: &mut Context<Self>) {
        let now = ctx.now();
        let Some(PendingChange { goal: ChangeGoal::Ask { host_port, nonce, asked_at, .. }, .. }) =
            &mut self.change
        else {
            return;
        };
        if asked_at.is_some_and(|asked| now - asked < HELLO_INTERVAL) {
            return;
        }
        *asked_at = Some(now);
        let (master, nonce) = (host_port.clone(), *nonce);
        self.resolve(master, ctx, move |this, registrars, ctx| {
            let Some(group) = this.member().map(|member| member.members().group) else { return };
            let own = this.own_address(ctx);
            for registrar in registrars {
                let (own, masters) = (own.clone(), Vec::new());
                ctx.send(registrar, Hello { nonce, own, purpose: Purpose::Add, group, masters });
            }
        });
    }

    /// Removes a master from the group. To remove itself, a leader transfers leadership and fails with
    /// `NotLeading`, so that the caller retries at the new leader.
    pub fn remove(&mut self, master: HostPort, ctx: &mut Context<Self>) -> Future<Changed> {
        self.begin_change(ctx, |this, ctx| {
            let host_port = master.to_string();
            let now = ctx.now();
            let member = this.member().ok_or(ChangeError::Busy)?;
            let id = this.find_member(member, &host_port, ctx)?;
            let mut left = member.voters();
            if member.role(id) == Role::Voter {
                left.retain(|voter| *voter != id);
                let n_up = left.iter().filter(|id| this.is_up(member, **id, now)).count();
                if left.is_empty() {
                    return Err(ChangeError::Last(host_port));
                }
                if 2 * n_up <= left.len() {
                    let left = left.len();
                    return Err(ChangeError::NoMajority { master: host_port, answering: n_up, left });
                }
            }
            if id != member.id() {
                return Ok((ChangeGoal::Remove { id }, CHANGE_TIMEOUT));
            }
            let others = left.iter().filter(|id| this.is_up(member, **id, now) && **id != member.id());
            let next = others.max_by_key(|id| (member.matched(**id), Reverse(**id))).copied();
            let id = next.ok_or(ChangeError::Busy)?;
            let host_port = this.host_port(member, id, ctx);
            this.transfer_lead(id, &host_port)?;
            Ok((ChangeGoal::Transfer { id, host_port, before_removal: true }, TRANSFER_TIMEOUT))
        })
    }

    /// Transfers leadership to `master`.
    pub fn transfer(&mut self, master: HostPort, ctx: &mut Context<Self>) -> Future<Changed> {
        self.begin_change(ctx, |this, ctx| {
            let host_port = master.to_string();
            let member = this.member().ok_or(ChangeError::Busy)?;
            let id = this.find_member(member, &host_port, ctx)?;
            if id != member.id() {
                let has_caught_up =
                    member.matched(id).is_some_and(|matched| matched + BEHIND_MAX >= member.last_index());
                if !has_caught_up || !this.is_up(member, id, ctx.now()) {
                    return Err(ChangeError::CannotLead(host_port));
                }
                this.transfer_lead(id, &host_port)?;
            }
            Ok((ChangeGoal::Transfer { id, host_port, before_removal: false }, TRANSFER_TIMEOUT))
        })
    }

    fn transfer_lead(&mut self, id: u64, host_port: &str) -> Changed {
        let State::Open(open) = &mut self.state else { return Err(ChangeError::Busy) };
        if open.member.transfer_lead(id) {
            Ok(())
        } else {
            Err(ChangeError::CannotLead(host_port.to_owned()))
        }
    }

    fn begin_change(
        &mut self,
        ctx: &mut Context<Self>,
        goal: impl FnOnce(&mut Self, &mut Context<Self>) -> Result<(ChangeGoal, Duration), ChangeError>,
    ) -> Future<Changed> {
        let (promise, future) = Promise::new();
        let begun = match &self.state {
            State::Failed(why) => Err(ChangeError::Failed(why.clone())),
            State::Open(open) if open.member.leads() => {
                let term = open.member.term();
                match self.change {
                    Some(_) => Err(ChangeError::Busy),
                    None => goal(self, ctx).map(|begun| (begun, term)),
                }
            }
            _ => Err(ChangeError::NotLeading { leader: self.leader() }),
        };
        match begun {
            Ok(((goal, timeout), term)) => {
                self.change = Some(PendingChange { goal, promise, term, deadline: ctx.now() + timeout });
                self.drive(ctx);
                self.keep_ticking(ctx);
            }
            Err(error) => {
                promise.set(Err(error));
            }
        }
        future
    }

    fn find_member(&self, member: &Member, host_port: &str, ctx: &Context<Self>) -> Result<u64, ChangeError> {
        let ids = member.ids();
        let at = |id: u64| self.host_port(member, id, ctx);
        ids.iter().copied().find(|id| at(*id) == host_port).ok_or_else(|| ChangeError::NotMember {
            master: host_port.to_owned(),
            members: ids.iter().map(|id| at(*id)).collect(),
        })
    }

    /// Whether a member is up. A member with a hung disk counts as down: it still answers heartbeats, but is
    /// about to exit.
    fn is_up(&self, member: &Member, id: u64, now: Time) -> bool {
        let last_contact = self.peers.get(id).and_then(|peer| peer.writes_since.or(peer.last_contact));
        id == member.id() || last_contact.is_some_and(|last_contact| now - last_contact <= CONTACT_TIMEOUT)
    }

    /// Handles the new master's reply to [`Registrar::ask_new_master`].
    pub(super) fn new_master_answered(&mut self, introduction: Introduction, ctx: &mut Context<Self>) {
        let is_up = self.member().is_some_and(|member| self.is_up(member, introduction.id, ctx.now()));
        let (Some(change), State::Open(open)) = (&mut self.change, &mut self.state) else { return };
        let ChangeGoal::Ask { host_port, nonce, has_answered, .. } = &mut change.goal else { return };
        if introduction.nonce != *nonce {
            return;
        }
        let (id, host_port, member) = (introduction.id, host_port.to_string(), &mut open.member);
        let members = member.members().clone();
        let role = member.role(id);
        let outcome = match role {
            // The member that it replaces may still be needed, so wait until the change has settled.
            Role::Voter if !member.group_is_settled() => Ok(()),
            // A member that is up at its known address has not moved; the operator used an alias for it.
            Role::Voter if !is_up && members.by_id.get(&id) != Some(&host_port) => {
                tracing::info!(master = host_port, id, "a master has a new address");
                if member.propose_address(id, &host_port) {
                    change.goal = ChangeGoal::Move { id, host_port };
                    change.deadline = ctx.now() + CHANGE_TIMEOUT;
                }
                return self.drive(ctx);
            }
            Role::Voter => Err(ChangeError::AlreadyMember(host_port.clone())),
            Role::NotMember if !introduction.unused => Err(ChangeError::OtherGroup(host_port.clone())),
            Role::NotMember if member.ids().len() >= MEMBERS_MAX => Err(ChangeError::TooMany),
            Role::NotMember if introduction.promised != Some(members.group) => {
                *has_answered = true;
                return;
            }
            Role::NotMember | Role::Learner => Ok(()),
        };
        if let Err(error) = outcome {
            return self.finish_change(Err(error));
        }
        let mut others = members.by_id.iter().filter(|(other, at)| **other != id && **at == host_port);
        let instead_of = others.next().map(|(other, _)| *other);
        tracing::info!(master = host_port, id, ?instead_of, ?role, "a master is being added to the group");
        change.goal = ChangeGoal::Add { id, host_port, instead_of, matched: 0 };
        change.deadline = ctx.now() + CHANGE_TIMEOUT;
        self.drive(ctx);
    }

    pub(super) fn finish_change(&mut self, outcome: Changed) {
        if let Some(change) = self.change.take() {
            change.promise.set(outcome);
        }
    }

    /// Advances the change in progress, if any.
    pub(super) fn continue_change(&mut self, now: Time) {
        if self.change.is_none() {
            return;
        }
        let leader = self.leader();
        let (Some(change), State::Open(open)) = (&mut self.change, &mut self.state) else { return };
        let member = &mut open.member;
        let is_late = now >= change.deadline;
        let lost_lead = !member.leads() || member.term() != change.term;
        let outcome = match &mut change.goal {
            ChangeGoal::Transfer { id, host_port, before_removal } => {
                if member.leader() != Some(*id) {
                    (is_late || (lost_lead && leader.is_some()))
                        .then(|| Err(ChangeError::NotTaken(host_port.clone())))
                } else if *before_removal {
                    Some(Err(ChangeError::NotLeading { leader }))
                } else {
                    Some(Ok(()))
                }
            }
            _ if lost_lead => Some(Err(ChangeError::NotLeading { leader })),
            ChangeGoal::Ask { host_port, has_answered, .. } => is_late.then(|| {
                let master = host_port.to_string();
                Err(if *has_answered {
                    ChangeError::NotPromised(master)
                } else {
                    ChangeError::NoAnswer(master)
                })
            }),
            ChangeGoal::Add { id, host_port, instead_of, matched } => {
                let now_matched = member.matched(*id).unwrap_or(0);
                if now_matched > *matched {
                    *matched = now_matched;
                    change.deadline = now + CHANGE_TIMEOUT;
                }
                match member.role(*id) {
                    Role::Voter if member.group_is_settled() => Some(Ok(())),
                    Role::Voter => is_late.then_some(Err(ChangeError::Unsettled)),
                    Role::NotMember => {
                        let host_port = host_port.clone();
                        member.propose_change(&ConfigChange::AddLearner { id: *id, host_port });
                        is_late.then_some(Err(ChangeError::Unsettled))
                    }
                    Role::Learner => {
                        if *matched > 0 && *matched + BEHIND_MAX >= member.last_index() {
                            let instead_of = *instead_of;
                            member.propose_change(&ConfigChange::PromoteLearner { id: *id, instead_of });
                        }
                        is_late.then(|| Err(ChangeError::Behind(host_port.clone())))
                    }
                }
            }
            ChangeGoal::Move { id, host_port } => {
                let is_known = member.members().by_id.get(id) == Some(host_port);
                if is_known { Some(Ok(())) } else { is_late.then_some(Err(ChangeError::Unsettled)) }
            }
            ChangeGoal::Remove { id } => match member.role(*id) {
                Role::NotMember if member.group_is_settled() => Some(Ok(())),
                role => {
                    if role != Role::NotMember {
                        member.propose_change(&ConfigChange::Remove { id: *id });
                    }
                    is_late.then_some(Err(ChangeError::Unsettled))
                }
            },
        };
        if let Some(outcome) = outcome {
            self.finish_change(outcome);
        }
    }
}
