//! The state of a driver's registration with the master.

use std::collections::{BTreeSet, HashMap};

use api::v0::scheduler::{Call, call};
use api::v1::scheduler::{OfferConstraints, call as v1_call};
use api::v1::{AgentId, FrameworkId, FrameworkInfo, Offer, framework_info};
use libprocess::Upid;

/// The connection and the identity of one framework.
pub(super) struct Session {
    /// The leader.
    master: Option<Upid>,
    framework: FrameworkInfo,
    /// The framework got its id from an earlier scheduler, which this one replaces.
    takes_over: bool,
    state: State,
    /// A master has registered this scheduler before.
    was_registered: bool,
    /// The master with which the framework was registered when it was aborted.
    aborted_at: Option<Upid>,
    /// Gets no offers for these roles.
    suppressed: BTreeSet<String>,
    constraints: Option<OfferConstraints>,
    /// The framework, its suppressed roles or its constraints have changed while no master was connected.
    has_changed: bool,
    /// The addresses of agents: messages to executors go directly to them. Each offer and update has one, and few are
    /// used, so they stay text until then.
    agents: HashMap<AgentId, String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Disconnected,
    Connected,
    Aborted,
}

/// The meaning of the master's answer to the scheduler.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Registration {
    First(FrameworkId),
    Again,
    /// From another master, or repeated.
    Ignored,
}

impl Session {
    pub(super) fn new(framework: FrameworkInfo, suppressed_roles: Vec<String>) -> Session {
        let takes_over = framework.id.as_ref().is_some_and(|id| !id.value.is_empty());
        Session {
            master: None,
            framework,
            takes_over,
            state: State::Disconnected,
            was_registered: false,
            aborted_at: None,
            suppressed: suppressed_roles.into_iter().collect(),
            constraints: None,
            has_changed: false,
            agents: HashMap::new(),
        }
    }

    /// The leader.
    pub(super) fn master(&self) -> Option<&Upid> {
        self.master.as_ref()
    }

    /// The master that has registered this framework.
    pub(super) fn connected_to(&self) -> Option<&Upid> {
        self.master().filter(|_| self.is_connected())
    }

    pub(super) fn framework(&self) -> &FrameworkInfo {
        &self.framework
    }

    pub(super) fn framework_id(&self) -> Option<&FrameworkId> {
        self.framework.id.as_ref().filter(|id| !id.value.is_empty())
    }

    pub(super) fn is_connected(&self) -> bool {
        self.state == State::Connected
    }

    pub(super) fn is_aborted(&self) -> bool {
        self.state == State::Aborted
    }

    /// Whether `from` is the master that has registered this framework.
    pub(super) fn is_registered_with(&self, from: &Upid) -> bool {
        self.connected_to() == Some(from)
    }

    /// The master has answered from this address. Its later messages come from there, too.
    pub(super) fn answered_by(&mut self, from: &Upid) {
        if self.state == State::Disconnected && self.master() != Some(from) {
            self.master = Some(from.clone());
        }
    }

    /// The call that asks for a registration.
    pub(super) fn subscribe(&self) -> Call {
        let subscribe = call::Subscribe {
            framework_info: self.framework.clone(),
            force: Some(self.takes_over),
            suppressed_roles: self.suppressed_roles(),
            offer_constraints: self.constraints.clone(),
        };
        Call { subscribe: Some(subscribe), ..self.call(call::Type::Subscribe) }
    }

    /// A call with this framework's id and without content.
    pub(super) fn call(&self, kind: call::Type) -> Call {
        let framework_id = self.framework_id().cloned();
        Call { framework_id, r#type: Some(kind as i32), ..Default::default() }
    }

    /// The master has answered that the framework is registered.
    pub(super) fn registered(&mut self, from: &Upid, id: FrameworkId) -> Registration {
        if self.state != State::Disconnected || self.master() != Some(from) {
            return Registration::Ignored;
        }
        self.state = State::Connected;
        self.takes_over = false;
        self.framework.id = Some(id.clone());
        match std::mem::replace(&mut self.was_registered, true) {
            false => Registration::First(id),
            true => Registration::Again,
        }
    }

    /// The master is lost. True if the framework was registered with it.
    pub(super) fn lost(&mut self) -> bool {
        let was_connected = self.is_connected();
        if was_connected {
            self.state = State::Disconnected;
        }
        was_connected
    }

    /// Another master leads, or none does.
    pub(super) fn follow(&mut self, master: Option<&Upid>) {
        self.master = master.map(by_name);
    }

    pub(super) fn abort(&mut self) {
        self.aborted_at = self.registered_at().cloned();
        self.state = State::Aborted;
    }

    /// The master that has registered this framework, also if it was aborted since.
    pub(super) fn registered_at(&self) -> Option<&Upid> {
        self.connected_to().or(self.aborted_at.as_ref())
    }

    /// No offers for these roles, or for all roles of the framework if there are none.
    pub(super) fn suppress(&mut self, roles: &[String]) {
        self.suppressed.extend(if roles.is_empty() { self.roles() } else { roles.to_vec() });
        self.has_changed |= !self.is_connected();
    }

    /// Offers again for these roles, or for all.
    pub(super) fn revive(&mut self, roles: &[String]) {
        self.suppressed.retain(|role| !roles.is_empty() && !roles.contains(role));
        self.has_changed |= !self.is_connected();
    }

    /// Replaces the description of the framework, and what it wants to be offered.
    pub(super) fn update(&mut self, update: v1_call::UpdateFramework) {
        self.framework = update.framework_info;
        self.suppressed = update.suppressed_roles.into_iter().collect();
        self.constraints = update.offer_constraints;
        self.has_changed |= !self.is_connected();
    }

    /// The call that tells a master what has changed before it registered the framework.
    pub(super) fn missed_update(&mut self) -> Option<Call> {
        let update = v1_call::UpdateFramework {
            framework_info: self.framework.clone(),
            suppressed_roles: self.suppressed_roles(),
            offer_constraints: self.constraints.clone(),
        };
        std::mem::take(&mut self.has_changed)
            .then(|| Call { update_framework: Some(update), ..self.call(call::Type::UpdateFramework) })
    }

    /// Without unknown roles, for which a master would refuse the framework.
    fn suppressed_roles(&self) -> Vec<String> {
        self.roles().into_iter().filter(|role| self.suppressed.contains(role)).collect()
    }

    #[allow(deprecated)] // Frameworks without MULTI_ROLE use `role`.
    fn roles(&self) -> Vec<String> {
        let multi_role = Some(framework_info::capability::Type::MultiRole as i32);
        match self.framework.capabilities.iter().any(|it| it.r#type == multi_role) {
            true => self.framework.roles.clone(),
            false => vec![self.framework.role().to_owned()],
        }
    }

    /// Offers have arrived, with the addresses of their agents.
    pub(super) fn offered(&mut self, offers: &[Offer], pids: Vec<String>) {
        for (offer, pid) in offers.iter().zip(pids) {
            self.agent_is_at(&offer.agent_id, pid);
        }
    }

    /// The master has sent the address of an agent.
    pub(super) fn agent_is_at(&mut self, agent: &AgentId, pid: String) {
        self.agents.insert(agent.clone(), pid);
    }

    pub(super) fn agent(&self, agent: &AgentId) -> Option<Upid> {
        // Agents send IP addresses. A host name would need a blocking lookup.
        Upid::parse_ip(self.agents.get(agent)?)
    }

    pub(super) fn agent_lost(&mut self, agent: &AgentId) {
        self.agents.remove(agent);
    }
}

/// The process with this id and address. A `Upid` of this node can refer to one process, and would still do so after
/// another process with the same id has taken its place.
fn by_name(master: &Upid) -> Upid {
    Upid::new(master.id(), master.address())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn upid(id: &str) -> Upid {
        Upid::new(id, ([127, 0, 0, 1], 5050).into())
    }

    fn session(framework: FrameworkInfo) -> Session {
        let mut session = Session::new(framework, vec![]);
        assert_eq!(session.registered(&upid("master"), "f".into()), Registration::Ignored);
        session.follow(Some(&upid("master")));
        session
    }

    #[test]
    fn the_first_registration_sets_the_framework_id() {
        let mut session = session(FrameworkInfo::default());
        assert_eq!(session.subscribe().subscribe.unwrap().force, Some(false));
        assert_eq!(session.registered(&upid("impostor"), "f".into()), Registration::Ignored);
        assert_eq!(session.registered(&upid("master"), "f".into()), Registration::First("f".into()));
        assert_eq!(session.registered(&upid("master"), "f".into()), Registration::Ignored);
        assert!(session.lost() && !session.lost());
        assert_eq!(session.subscribe().framework_id, Some("f".into()));
        assert_eq!(session.registered(&upid("master"), "f".into()), Registration::Again);
    }

    #[test]
    fn a_scheduler_with_an_id_takes_over_until_it_is_registered() {
        let framework = FrameworkInfo { id: Some("f".into()), ..Default::default() };
        let mut session = session(framework);
        assert_eq!(session.subscribe().subscribe.unwrap().force, Some(true));
        session.registered(&upid("master"), "f".into());
        session.lost();
        assert_eq!(session.subscribe().subscribe.unwrap().force, Some(false));
    }

    #[test]
    fn a_master_hears_what_changed_before_it_registered_the_framework() {
        let mut session = session(FrameworkInfo::default());
        session.suppress(&["unknown".to_owned()]);
        session.suppress(&[]);
        assert_eq!(session.subscribe().subscribe.unwrap().suppressed_roles, ["*"]);
        session.registered(&upid("master"), "f".into());
        let update = session.missed_update().unwrap().update_framework.unwrap();
        assert_eq!(update.suppressed_roles, ["*"]);
        assert_eq!(update.framework_info.id, Some("f".into()));
        session.revive(&[]);
        assert_eq!(session.missed_update(), None);
        session.lost();
        assert!(session.subscribe().subscribe.unwrap().suppressed_roles.is_empty());
    }

    #[test]
    fn an_aborted_session_is_never_registered() {
        let mut session = session(FrameworkInfo::default());
        session.abort();
        assert_eq!(session.registered(&upid("master"), "f".into()), Registration::Ignored);
        assert!(!session.is_registered_with(&upid("master")));
    }
}
