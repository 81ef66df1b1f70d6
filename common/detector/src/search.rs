//! A sans-I/O state machine that derives the leader from the masters' responses.
//!
//! Each known master is a *contact*, which is resolved, linked to and queried. Its last response stays valid
//! until it sends another or the link breaks. The leader is computed from the valid responses.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use libprocess::{Backoff, Time, Upid};
use rand::{Rng, RngExt};

use crate::contact::{Contact, FIRST_RESPONSE_TIMEOUT, LeaderReport, Phase};
use crate::{CONTENDER, HostPort, Leader, LeaderIs, Lineage, MAX_MASTERS};

/// Maximum backoff between queries to a master that does not respond.
const UNANSWERED_MAX: Duration = Duration::from_secs(15);
/// Interval for re-querying a responsive master, in case a message was lost. It is long because tens of
/// thousands of agents query each master.
const REQUERY_INTERVAL: Duration = Duration::from_secs(15);
/// Number of consecutive unanswered queries after which a master's last response expires.
const SILENT_AFTER: u32 = 3;
/// How long to ignore responses from earlier terms after losing every master that reported the newest term.
/// They are accepted afterwards, because all masters may have restarted with empty disks.
const TERM_HOLD_TIME: Duration = Duration::from_secs(15);
/// Maximum length of a name in a response, in bytes.
const MAX_NAME: usize = 1024;

/// An action for the detector actor to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SearchAction {
    /// Resolve this host and pass the result to [`Search::resolved`].
    Resolve(HostPort),
    /// Link to this contender and query it for the leader.
    Query(Upid),
    /// Notify the owner of the leader and the registration spread window.
    Notify(Option<Leader>, Duration),
    /// Notify the owner that the leader is reachable again.
    NotifyReachable(Leader, Duration),
    /// Notify the owner that the cluster was restored. Precedes the notification of that lineage's leader.
    NotifyLineage(Lineage),
    /// Tell this contender that it is superseded by this lineage.
    Refuse(Upid, Lineage),
}

/// The leader search. Each event may queue steps, which the caller drains with [`Search::take_steps`].
#[derive(Default)]
pub(crate) struct Search {
    appointed: Option<Leader>,
    /// The configured masters.
    listed: Vec<HostPort>,
    contacts: Vec<Contact>,
    n_answers: u64,
    /// The newest restored lineage seen. Unlike `term`, it never expires.
    lineage: Option<Lineage>,
    /// The highest term seen in any response.
    term: u64,
    /// When `term` expires, if no valid response carries it any more.
    term_until: Option<Time>,
    /// The address of a sole master that does not respond.
    lone: Option<SocketAddr>,
    /// Whether any of the contacts has ever answered.
    ever_answered: bool,
    reported_leader: Option<Leader>,
    spread: Duration,
    steps: Vec<SearchAction>,
}

impl Search {
    /// Creates a search that refuses the masters that `lineage` supersedes.
    pub(crate) fn with_lineage(lineage: Option<Lineage>) -> Search {
        Search { lineage, ..Search::default() }
    }

    /// Drains the pending steps, in order.
    pub(crate) fn take_steps(&mut self) -> Vec<SearchAction> {
        std::mem::take(&mut self.steps)
    }

    /// Returns the leader last reported to the owner.
    pub(crate) fn leader(&self) -> Option<&Leader> {
        self.reported_leader.as_ref()
    }

    /// Returns whether any master has a valid response.
    pub(crate) fn is_answered(&self) -> bool {
        self.contacts.iter().any(|contact| contact.answer.is_some())
    }

    /// Returns whether every master was queried and none responds. A reachable sole master is exempt: it may
    /// be an Apache Mesos master, which never responds to this query.
    pub(crate) fn is_silent(&self) -> bool {
        let lone = self.is_lone() || self.lone.is_some();
        !self.is_answered()
            && !self.contacts.is_empty()
            && self.contacts.iter().all(|contact| {
                let asked_twice = matches!(contact.phase, Phase::Linked { unanswered: 2.., .. });
                contact.failures > 0 || (asked_twice && !lone)
            })
    }

    /// Returns the members of the Raft group, from the latest response that names a leader.
    pub(crate) fn members(&self) -> Vec<HostPort> {
        let answers = self.contacts.iter().filter_map(|contact| contact.answer.as_ref());
        let latest = answers.filter(|it| it.leader.is_some()).max_by_key(|it| (it.term, it.number));
        latest.map(|it| it.masters.clone()).unwrap_or_default()
    }

    /// Returns the queried masters as a comma-separated list.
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

    /// Sets a fixed leader and stops querying masters.
    pub(crate) fn appoint(&mut self, leader: Leader, now: Time) {
        self.forget();
        self.contacts.clear();
        self.listed.clear();
        self.appointed = Some(leader);
        self.update_leader(now);
    }

    /// Switches to the masters in `listed`, and discards responses from all others.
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

    /// Handles the result of [`SearchAction::Resolve`].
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
                // Rotate through the name's addresses, one per attempt.
                let address = addresses[contact.failures as usize % addresses.len()];
                self.steps.push(contact.link(address, now));
            }
            unknown => {
                if contact.failures == 0 {
                    let error =
                        unknown.err().map_or("it has no address".to_owned(), |error| error.to_string());
                    tracing::warn!(master = %contact.host, error, "cannot resolve master");
                }
                contact.wait(now, rng);
            }
        }
        self.update_leader(now);
    }

    /// Handles a contender's response. Ignores unsolicited responses.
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
            contact.answer = Some(LeaderReport {
                lineage: message.lineage,
                term: message.term,
                leader: leader.clone(),
                spread: Duration::from_millis(message.spread_ms),
                masters: masters.clone(),
                number: self.n_answers,
            });
            let Phase::Linked { target, own, ask_at, unanswered } = &mut contact.phase else { continue };
            *own = Some(contender.clone());
            if *target != contender && contact.unreachable.as_ref() != Some(&contender) {
                // Switch to the advertised address, which the owner will use to register. If two nodes are
                // connected twice, through two addresses, one of them closes a connection.
                *target = contender.clone();
                *ask_at = now + FIRST_RESPONSE_TIMEOUT;
                *unanswered = 1;
                self.steps.push(SearchAction::Query(contender.clone()));
            } else {
                *ask_at = now + REQUERY_INTERVAL.mul_f64(rng.random_range(0.75..=1.25));
                *unanswered = 0;
                contact.failures = 0;
            }
        }
        if let Some(lineage) = message.lineage {
            self.compare_lineage(from, lineage);
        }
        if !self.update_leader(now) && missed {
            self.notify_if_leader_reachable(contender.address());
        }
        self.update_contacts(now, rng);
    }

    /// Adopts or refuses the lineage that `from` reported, and voids the responses of superseded masters.
    fn compare_lineage(&mut self, from: &Upid, reported: Lineage) {
        let newest = self.lineage.filter(|known| known.supersedes(reported)).unwrap_or(reported);
        if newest != reported {
            self.steps.push(SearchAction::Refuse(from.clone(), newest));
        } else if reported.generation > 0 && self.lineage != Some(reported) {
            (self.lineage, self.term, self.term_until) = (Some(reported), 0, None);
            self.steps.push(SearchAction::NotifyLineage(reported));
        }
        for answer in self.contacts.iter_mut().filter_map(|contact| contact.answer.as_mut()) {
            if answer.lineage.is_some_and(|lineage| newest.supersedes(lineage)) {
                (answer.term, answer.leader, answer.masters) = (0, None, Vec::new());
            }
        }
    }

    /// Notifies the owner if `node` is the leader's, since the owner may be waiting to register.
    fn notify_if_leader_reachable(&mut self, node: SocketAddr) {
        let leader = self.reported_leader.as_ref().filter(|leader| leader.pid.address() == node);
        if let Some(leader) = leader {
            self.steps.push(SearchAction::NotifyReachable(leader.clone(), self.spread));
        }
    }

    /// Returns the indices of the contacts that match `from`. A node may have several names.
    fn contacts_of(&self, from: &Upid) -> Vec<usize> {
        let linked = self.contacts.iter().enumerate().filter_map(|(n, contact)| match &contact.phase {
            Phase::Linked { target, own, .. } if own.as_ref() == Some(from) || target == from => Some(n),
            _ => None,
        });
        linked.collect()
    }

    /// Returns the queried contenders, at the addresses used to reach them.
    pub(crate) fn contenders(&self) -> impl Iterator<Item = &Upid> {
        self.contacts.iter().filter_map(|contact| match &contact.phase {
            Phase::Linked { target, .. } => Some(target),
            _ => None,
        })
    }

    /// Updates the contacts to the configured masters, the masters that reported the newest term, and the
    /// masters listed in their responses.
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

    /// Handles a broken link to a contender.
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

    /// Handles an unresponsive contender. Its name is resolved again, because it may have moved.
    pub(crate) fn unresponsive(&mut self, pid: &Upid, now: Time, rng: &mut impl Rng) {
        if self.is_sole_leader(pid.address()) {
            self.lone = Some(pid.address());
        }
        self.lost(pid, now, rng);
    }

    /// Cancels the backoff of all waiting contacts. Called when a master becomes responsive again.
    pub(crate) fn retry_now(&mut self, now: Time, rng: &mut impl Rng) {
        for contact in &mut self.contacts {
            if let Phase::Waiting(until) = &mut contact.phase {
                *until = now;
            }
        }
        self.due(now, rng);
    }

    /// Returns whether the leader is at `address` and no other master could take over. Such a leader is kept
    /// while unresponsive: an owner that dropped it would ignore its messages once it resumes.
    fn is_sole_leader(&self, address: SocketAddr) -> bool {
        self.contacts.len() == 1
            && self.reported_leader.as_ref().is_some_and(|leader| leader.pid.address() == address)
    }

    /// Whether there is only one master, and it has never answered.
    fn is_lone(&self) -> bool {
        !self.ever_answered && self.listed.len() == 1
    }

    /// Handles all timers that are due.
    pub(crate) fn due(&mut self, now: Time, rng: &mut impl Rng) {
        let lone = self.is_lone();
        // An Apache Mesos master may have replaced the master that used to respond.
        let replaced = self.listed.first().filter(|_| self.listed.len() == 1 && !self.is_answered()).cloned();
        let only_leader =
            self.reported_leader.as_ref().map(|it| it.pid.address()).filter(|at| self.is_sole_leader(*at));
        for contact in &mut self.contacts {
            match &mut contact.phase {
                Phase::Waiting(until) if *until <= now => match contact.host.address() {
                    Some(address) => self.steps.push(contact.link(address, now)),
                    None => {
                        contact.phase = Phase::Resolving;
                        self.steps.push(SearchAction::Resolve(contact.host.clone()));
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
                    let wait =
                        Backoff::new(FIRST_RESPONSE_TIMEOUT, UNANSWERED_MAX).after(*unanswered).delay();
                    *ask_at = now + wait.mul_f64(rng.random_range(0.75..=1.0));
                    *unanswered = unanswered.saturating_add(1);
                    self.steps.push(SearchAction::Query(target.clone()));
                }
                _ => {}
            }
        }
        self.update_leader(now);
    }

    /// Replaces the address that a multi-homed leader advertises, if the leader responds only at another address.
    fn at_reachable_address(&self, leader: Leader) -> Leader {
        let advertised = Some(Upid::new(CONTENDER, leader.pid.address()));
        let reached = self.contacts.iter().find_map(|contact| match &contact.phase {
            Phase::Linked { target, own, .. } if *own == advertised && contact.unreachable == advertised => {
                Some(target.address())
            }
            _ => None,
        });
        match reached {
            Some(address) => Leader { pid: Upid::new(leader.pid.id(), address), ..leader },
            None => leader,
        }
    }

    /// Recomputes the leader from the valid responses. If it changed, notifies the owner and returns true.
    fn update_leader(&mut self, now: Time) -> bool {
        let answers = || self.contacts.iter().filter_map(|contact| contact.answer.as_ref());
        let newest = answers().map(|answer| answer.term).max().unwrap_or(0);
        if newest < self.term {
            let until = *self.term_until.get_or_insert(now + TERM_HOLD_TIME);
            if until <= now {
                (self.term, self.term_until) = (newest, None);
            }
        } else {
            (self.term, self.term_until) = (newest, None);
        }
        let named = answers().filter(|answer| answer.term == self.term && answer.leader.is_some());
        let (leader, spread) = match (&self.appointed, named.max_by_key(|answer| answer.number)) {
            (Some(appointed), _) => (Some(appointed.clone()), Duration::MAX),
            (None, Some(answer)) => {
                (answer.leader.clone().map(|it| self.at_reachable_address(it)), answer.spread)
            }
            (None, None) => (self.lone.map(|address| Leader::unannounced(MASTER, address)), Duration::MAX),
        };
        let news = leader != self.reported_leader;
        self.spread = spread;
        if news {
            self.reported_leader = leader.clone();
            self.steps.push(SearchAction::Notify(leader, spread));
        }
        news
    }
}

/// The default id of a master's process.
const MASTER: &str = "master";

/// Returns `None` if any of the leader's names is too long. Also rebuilds the PID from its ID and address,
/// because a local PID may be bound to one instance of the process.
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
