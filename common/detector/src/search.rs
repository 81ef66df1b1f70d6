//! Finds the leader from the answers of masters: a state machine without network or clock.
//!
//! Each known master is a *contact*. It is resolved, linked to and asked. Its last answer counts until it gives
//! another one or the link breaks. The leader follows from the answers that count.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use libprocess::{Time, Upid};
use rand::Rng;

use crate::contact::{Answer, Contact, FIRST_ANSWER, Phase, doubled};
use crate::{CONTENDER, HostPort, Leader, LeaderIs, MAX_MASTERS};

/// A master that does not answer is asked less and less often, but at least this often.
const UNANSWERED_MAX: Duration = Duration::from_secs(15);
/// How often a master that has answered is asked again, in case a message was lost. Tens of thousands of agents ask
/// each master.
const ASK_AGAIN: Duration = Duration::from_secs(15);
/// After this many questions in a row without an answer, the last answer no longer counts.
const SILENT_AFTER: u32 = 3;
/// After all masters with the newest term were lost, answers of earlier terms do not count for this long. Then they
/// do: all masters may have started again with empty disks.
const HOLD: Duration = Duration::from_secs(15);
/// The most bytes of a name in an answer.
const MAX_NAME: usize = 1024;

/// What the actor has to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// Find the addresses of this host, and pass them to [`Search::resolved`].
    Resolve(HostPort),
    /// Link to this process and ask it who leads.
    Ask(Upid),
    /// Tell the owner who leads, and over what time to spread registrations.
    Tell(Option<Leader>, Duration),
    /// Tell the owner that the leader can be reached again.
    BackAgain(Leader, Duration),
}

/// The state machine. Each event may leave steps, to be taken with [`Search::take_steps`].
#[derive(Default)]
pub(crate) struct Search {
    appointed: Option<Leader>,
    /// The masters that the owner named.
    listed: Vec<HostPort>,
    contacts: Vec<Contact>,
    n_answers: u64,
    /// The newest term of any answer ...
    term: u64,
    /// ... and until when it counts, if no answer has it any more.
    term_until: Option<Time>,
    /// The address of a lone master that does not answer.
    lone: Option<SocketAddr>,
    /// Whether any of the contacts has ever answered.
    ever_answered: bool,
    told: Option<Leader>,
    spread: Duration,
    steps: Vec<Step>,
}

impl Search {
    /// The steps to take now, in order.
    pub(crate) fn take_steps(&mut self) -> Vec<Step> {
        std::mem::take(&mut self.steps)
    }

    /// The leader that the owner was told.
    pub(crate) fn leader(&self) -> Option<&Leader> {
        self.told.as_ref()
    }

    /// Whether the answer of any master counts.
    pub(crate) fn is_answered(&self) -> bool {
        self.contacts.iter().any(|contact| contact.answer.is_some())
    }

    /// Whether no master answers, though all were asked. A lone one that can be reached is not silent: it may be one of
    /// Apache's, which does not answer this question.
    pub(crate) fn is_silent(&self) -> bool {
        let lone = self.is_lone() || self.lone.is_some();
        !self.is_answered()
            && !self.contacts.is_empty()
            && self.contacts.iter().all(|contact| {
                let asked_twice = matches!(contact.phase, Phase::Linked { unanswered: 2.., .. });
                contact.failures > 0 || (asked_twice && !lone)
            })
    }

    /// The masters that are asked, separated by commas.
    pub(crate) fn asked(&self) -> String {
        let hosts: Vec<_> = self.contacts.iter().map(|contact| contact.host.to_string()).collect();
        hosts.join(",")
    }

    /// When to call [`Search::due`].
    pub(crate) fn wake_at(&self) -> Option<Time> {
        let contacts = self.contacts.iter().filter_map(|contact| match contact.phase {
            Phase::Resolving => None,
            Phase::Waiting(until) => Some(until),
            Phase::Linked { ask_at, .. } => Some(ask_at),
        });
        contacts.chain(self.term_until).min()
    }

    /// Sets the leader. No master is asked.
    pub(crate) fn appoint(&mut self, leader: Leader, now: Time) {
        self.forget();
        self.contacts.clear();
        self.listed.clear();
        self.appointed = Some(leader);
        self.update_leader(now);
    }

    /// Asks these masters from now on. Answers of others no longer count.
    pub(crate) fn follow(&mut self, listed: Vec<HostPort>, now: Time, rng: &mut impl Rng) {
        self.forget();
        self.contacts.retain(|contact| listed.contains(&contact.host));
        self.ever_answered = self.contacts.iter().any(|contact| contact.answer.is_some());
        self.listed = listed;
        self.add_contacts(&self.listed.clone(), now);
        self.due(now, rng);
    }

    fn forget(&mut self) {
        self.appointed = None;
        self.lone = None;
        self.term = 0;
        self.term_until = None;
    }

    /// Adds contacts for new masters, up to [`MAX_MASTERS`].
    fn add_contacts(&mut self, hosts: &[HostPort], now: Time) {
        for host in hosts {
            let known = self.contacts.iter().any(|contact| contact.host == *host);
            if !known && self.contacts.len() < MAX_MASTERS {
                self.contacts.push(Contact::new(host.clone(), now));
            }
        }
    }

    /// The result of [`Step::Resolve`].
    pub(crate) fn resolved(
        &mut self,
        host: &HostPort,
        addresses: io::Result<Vec<SocketAddr>>,
        now: Time,
        rng: &mut impl Rng,
    ) {
        let Some(contact) = self.contacts.iter_mut().find(|contact| contact.host == *host) else { return };
        if !matches!(contact.phase, Phase::Resolving) {
            return;
        }
        match addresses {
            Ok(addresses) if !addresses.is_empty() => {
                // A name may have several addresses. Each attempt takes the next one.
                let address = addresses[contact.failures as usize % addresses.len()];
                self.steps.push(contact.link(address, now));
            }
            unknown => {
                if contact.failures == 0 {
                    let error =
                        unknown.err().map_or("it has no address".to_owned(), |error| error.to_string());
                    tracing::warn!(master = %contact.host, error, "the name of a master has no address");
                }
                contact.wait(now, rng);
            }
        }
        self.update_leader(now);
    }

    /// Handles the answer of a contender. Ignores processes that were not asked.
    pub(crate) fn answered(&mut self, from: &Upid, message: LeaderIs, now: Time, rng: &mut impl Rng) {
        let who = self.contacts_of(from);
        let (Some(leader), false) = (check_names(message.leader), who.is_empty()) else { return };
        let contender = Upid::new(CONTENDER, message.contender.address());
        let masters = hosts(&message.masters);
        self.n_answers += 1;
        self.ever_answered = true;
        self.lone = None;
        let mut missed = false;
        for index in who {
            let contact = &mut self.contacts[index];
            missed |= std::mem::take(&mut contact.missed);
            contact.answer = Some(Answer {
                term: message.term,
                leader: leader.clone(),
                spread: Duration::from_millis(message.spread_ms),
                masters: masters.clone(),
                number: self.n_answers,
            });
            let Phase::Linked { target, own, ask_at, unanswered } = &mut contact.phase else { continue };
            *own = Some(contender.clone());
            if *target != contender && contact.unreachable.as_ref() != Some(&contender) {
                // Use the address that it advertises, as the owner will when it registers there. If two nodes have two
                // connections, by two addresses, one of the nodes closes one.
                *target = contender.clone();
                *ask_at = now + FIRST_ANSWER;
                *unanswered = 1;
                self.steps.push(Step::Ask(contender.clone()));
            } else {
                *ask_at = now + ASK_AGAIN.mul_f64(rng.random_range(0.75..=1.25));
                *unanswered = 0;
                contact.failures = 0;
            }
        }
        if !self.update_leader(now) && missed {
            self.tell_if_back(contender.address());
        }
        self.update_contacts(now, rng);
    }

    /// Tells the owner if the leader's node can be reached again: it may be waiting to register there.
    fn tell_if_back(&mut self, node: SocketAddr) {
        let leader = self.told.as_ref().filter(|leader| leader.pid.address() == node);
        if let Some(leader) = leader {
            self.steps.push(Step::BackAgain(leader.clone(), self.spread));
        }
    }

    /// The contacts that `from` belongs to. A node may have several names.
    fn contacts_of(&self, from: &Upid) -> Vec<usize> {
        let linked = self.contacts.iter().enumerate().filter_map(|(n, contact)| match &contact.phase {
            Phase::Linked { target, own, .. } if own.as_ref() == Some(from) || target == from => Some(n),
            _ => None,
        });
        linked.collect()
    }

    /// The contenders that were asked, by the addresses at which they are reached.
    pub(crate) fn contenders(&self) -> impl Iterator<Item = &Upid> {
        self.contacts.iter().filter_map(|contact| match &contact.phase {
            Phase::Linked { target, .. } => Some(target),
            _ => None,
        })
    }

    /// Updates the contacts: the listed masters, those with the newest answers, and those that these answers name.
    fn update_contacts(&mut self, now: Time, rng: &mut impl Rng) {
        let term = self.term;
        let newest = |contact: &Contact| contact.answer.as_ref().is_some_and(|answer| answer.term == term);
        let answers = self.contacts.iter().filter(|contact| newest(contact));
        let masters = answers.filter_map(|contact| contact.answer.as_ref()).flat_map(|it| it.masters.clone());
        let mut hosts: Vec<HostPort> = masters.collect();
        if !hosts.is_empty() {
            hosts.extend(self.listed.iter().cloned());
            self.contacts.retain(|contact| newest(contact) || hosts.contains(&contact.host));
        }
        self.add_contacts(&hosts, now);
        self.due(now, rng);
    }

    /// The link to this contender broke.
    pub(crate) fn lost(&mut self, pid: &Upid, now: Time, rng: &mut impl Rng) {
        let lone = self.is_lone() || self.lone == Some(pid.address());
        for contact in &mut self.contacts {
            if let Phase::Linked { target, .. } = &contact.phase
                && target == pid
            {
                self.lone = lone.then(|| pid.address());
                contact.wait(now, rng);
            }
        }
        self.update_leader(now);
    }

    /// The node of this contender is silent. Its name is resolved again, because it may have moved.
    pub(crate) fn unresponsive(&mut self, pid: &Upid, now: Time, rng: &mut impl Rng) {
        if self.leads_alone(pid.address()) {
            self.lone = Some(pid.address());
        }
        self.lost(pid, now, rng);
    }

    /// A master answers again: asks those that wait for their next attempt.
    pub(crate) fn retry_now(&mut self, now: Time, rng: &mut impl Rng) {
        for contact in &mut self.contacts {
            if let Phase::Waiting(until) = &mut contact.phase {
                *until = now;
            }
        }
        self.due(now, rng);
    }

    /// Whether the leader is at this address, and no other master could take over. Then it stays the leader while it is
    /// silent: an owner that left it would ignore what it sends when it continues.
    fn leads_alone(&self, address: SocketAddr) -> bool {
        self.contacts.len() == 1 && self.told.as_ref().is_some_and(|leader| leader.pid.address() == address)
    }

    /// Whether there is only one master, and it has never answered.
    fn is_lone(&self) -> bool {
        !self.ever_answered && self.listed.len() == 1
    }

    /// Handles all timers that are due.
    pub(crate) fn due(&mut self, now: Time, rng: &mut impl Rng) {
        let lone = self.is_lone();
        // A master of Apache Mesos may have taken the place of the one that answered.
        let replaced = self.listed.first().filter(|_| self.listed.len() == 1 && !self.is_answered()).cloned();
        let only_leader = self.told.as_ref().map(|it| it.pid.address()).filter(|at| self.leads_alone(*at));
        for contact in &mut self.contacts {
            match &mut contact.phase {
                Phase::Waiting(until) if *until <= now => match contact.host.address() {
                    Some(address) => self.steps.push(contact.link(address, now)),
                    None => {
                        contact.phase = Phase::Resolving;
                        self.steps.push(Step::Resolve(contact.host.clone()));
                    }
                },
                Phase::Linked { target, ask_at, unanswered, .. } if *ask_at <= now => {
                    let is_silent = *unanswered >= SILENT_AFTER;
                    let stays =
                        replaced.as_ref() == Some(&contact.host) || only_leader == Some(target.address());
                    if lone || is_silent && stays {
                        self.lone = Some(target.address());
                    }
                    if is_silent {
                        contact.answer = None;
                        contact.missed = true;
                    }
                    let wait = doubled(FIRST_ANSWER, *unanswered, UNANSWERED_MAX);
                    *ask_at = now + wait.mul_f64(rng.random_range(0.75..=1.0));
                    *unanswered = unanswered.saturating_add(1);
                    self.steps.push(Step::Ask(target.clone()));
                }
                _ => {}
            }
        }
        self.update_leader(now);
    }

    /// Finds the leader from the answers that count. If it is another one, tells the owner and returns true.
    fn update_leader(&mut self, now: Time) -> bool {
        let answers = || self.contacts.iter().filter_map(|contact| contact.answer.as_ref());
        let newest = answers().map(|answer| answer.term).max().unwrap_or(0);
        if newest < self.term {
            let until = *self.term_until.get_or_insert(now + HOLD);
            if until <= now {
                (self.term, self.term_until) = (newest, None);
            }
        } else {
            (self.term, self.term_until) = (newest, None);
        }
        let named = answers().filter(|answer| answer.term == self.term && answer.leader.is_some());
        let (leader, spread) = match (&self.appointed, named.max_by_key(|answer| answer.number)) {
            (Some(appointed), _) => (Some(appointed.clone()), Duration::MAX),
            (None, Some(answer)) => (answer.leader.clone(), answer.spread),
            (None, None) => (self.lone.map(|address| Leader::unannounced(MASTER, address)), Duration::MAX),
        };
        let news = leader != self.told;
        self.spread = spread;
        if news {
            self.told = leader.clone();
            self.steps.push(Step::Tell(leader, spread));
        }
        news
    }
}

/// The default id of a master's process.
const MASTER: &str = "master";

/// Checks the length of the names; `None` if one is too long. A process id of this node may refer to one instance of
/// the process, so it is replaced by one that only has its name.
fn check_names(leader: Option<Leader>) -> Option<Option<Leader>> {
    let Some(leader) = leader else { return Some(None) };
    let pid = Upid::new(leader.pid.id(), leader.pid.address());
    let fits = [pid.id(), &leader.id, &leader.hostname].iter().all(|name| name.len() <= MAX_NAME);
    fits.then_some(Some(Leader { pid, ..leader }))
}

fn hosts(masters: &[String]) -> Vec<HostPort> {
    let short = masters.iter().take(MAX_MASTERS).filter(|name| name.len() <= MAX_NAME);
    short.filter_map(|name| name.parse().ok()).collect()
}

#[cfg(test)]
mod tests;
