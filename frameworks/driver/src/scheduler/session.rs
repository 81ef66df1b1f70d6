//! The state of a driver's registration with the master.

use std::collections::{BTreeSet, HashMap};

use libprocess::Upid;
use mesos_api::v0::scheduler::{Call, call};
use mesos_api::v1::scheduler::{OfferConstraints, call as v1_call};
use mesos_api::v1::{AgentId, FrameworkId, FrameworkInfo, Offer, framework_info};

use super::reconciliation::UnconfirmedTasks;

/// The connection and the identity of one framework.
pub(super) struct Session {
    /// The leader.
    master: Option<Upid>,
    framework: FrameworkInfo,
    /// Whether this scheduler is failing over from an earlier one with the same framework ID.
    takes_over: bool,
    state: State,
    /// Whether this scheduler has ever been registered.
    was_registered: bool,
    /// The master with which the framework was registered when it was aborted.
    aborted_at: Option<Upid>,
    /// Roles for which offers are suppressed.
    suppressed: BTreeSet<String>,
    constraints: Option<OfferConstraints>,
    /// The framework, its suppressed roles or its constraints have changed while no master was connected.
    has_changed: bool,
    /// Agent addresses, for sending framework messages directly. Every offer and update carries one and few
    /// are used, so they are parsed lazily.
    agents: HashMap<AgentId, String>,
    pub(super) unconfirmed: UnconfirmedTasks,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Disconnected,
    Connected,
    Aborted,
}

/// How to interpret the master's registration response.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Registration {
    First(FrameworkId),
    Again,
    /// A duplicate, or from a different master.
    Ignored,
}

/// Roles to revive and to suppress. Here an empty list means no roles; in a call it would mean all roles.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct SuppressionChange {
    pub(super) revive: Vec<String>,
    pub(super) suppress: Vec<String>,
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
            unconfirmed: UnconfirmedTasks::default(),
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

    /// Records the address that the master responded from. Its later messages come from there too.
    pub(super) fn answered_by(&mut self, from: &Upid) {
        if self.state == State::Disconnected {
            self.master = Some(from.clone());
        }
    }

    /// Builds the `SUBSCRIBE` call.
    pub(super) fn subscribe(&self) -> Call {
        let subscribe = call::Subscribe {
            framework_info: self.framework.clone(),
            force: Some(self.takes_over),
            suppressed_roles: self.suppressed_roles(),
            offer_constraints: self.constraints.clone(),
        };
        Call { subscribe: Some(subscribe), ..self.call(call::Type::Subscribe) }
    }

    /// Builds a call with only the type and framework ID set.
    pub(super) fn call(&self, kind: call::Type) -> Call {
        let framework_id = self.framework_id().cloned();
        Call { framework_id, r#type: Some(kind as i32), ..Default::default() }
    }

    /// Handles the master's registration response.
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

    /// Marks the session as disconnected. Returns true if it was connected.
    pub(super) fn lost(&mut self) -> bool {
        let was_connected = self.is_connected();
        if was_connected {
            self.state = State::Disconnected;
        }
        was_connected
    }

    /// Sets the current leader, if any.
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

    /// Suppresses `roles`, or all of the framework's roles if it is empty.
    pub(super) fn suppress(&mut self, roles: &[String]) {
        self.suppressed.extend(if roles.is_empty() { self.roles() } else { roles.to_vec() });
        self.has_changed |= !self.is_connected();
    }

    /// Revives `roles`, or all roles if it is empty.
    pub(super) fn revive(&mut self, roles: &[String]) {
        self.suppressed.retain(|role| !roles.is_empty() && !roles.contains(role));
        self.has_changed |= !self.is_connected();
    }

    /// The roles of the framework that are not suppressed.
    pub(super) fn offered_roles(&self) -> Vec<String> {
        self.roles().into_iter().filter(|role| !self.suppressed.contains(role)).collect()
    }

    /// The calls needed to receive offers for exactly the roles that match `is_wanted`.
    pub(super) fn suppression_change(&self, is_wanted: impl Fn(&str) -> bool) -> SuppressionChange {
        let mut change = SuppressionChange::default();
        for role in self.roles() {
            match (is_wanted(&role), self.suppressed.contains(&role)) {
                (true, true) => change.revive.push(role),
                (false, false) => change.suppress.push(role),
                _ => {}
            }
        }
        change
    }

    /// Replaces the `FrameworkInfo`, suppressed roles and offer constraints.
    pub(super) fn update(&mut self, update: v1_call::UpdateFramework) {
        self.framework = update.framework_info;
        self.suppressed = update.suppressed_roles.into_iter().collect();
        self.constraints = update.offer_constraints;
        self.has_changed |= !self.is_connected();
    }

    /// Records the principal that the master gives to an authenticated framework that names none. An `UPDATE_FRAMEWORK` without
    /// it would be refused as a change of the principal.
    pub(super) fn authenticated_as(&mut self, principal: String) {
        self.framework.principal.get_or_insert(principal);
    }

    /// Returns an `UPDATE_FRAMEWORK` call if anything changed while disconnected.
    pub(super) fn missed_update(&mut self) -> Option<Call> {
        let update = v1_call::UpdateFramework {
            framework_info: self.framework.clone(),
            suppressed_roles: self.suppressed_roles(),
            offer_constraints: self.constraints.clone(),
        };
        std::mem::take(&mut self.has_changed)
            .then(|| Call { update_framework: Some(update), ..self.call(call::Type::UpdateFramework) })
    }

    /// Returns the suppressed roles that the framework has. The master would reject it for any others.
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

    /// Records the agent addresses that came with offers.
    pub(super) fn offered(&mut self, offers: &[Offer], pids: Vec<String>) {
        for (offer, pid) in offers.iter().zip(pids) {
            self.set_agent_address(&offer.agent_id, pid);
        }
    }

    /// Records an agent's address. The updates that Apache's master generates have the null PID `@0.0.0.0:0` instead.
    pub(super) fn set_agent_address(&mut self, agent: &AgentId, pid: String) {
        if !pid.is_empty() && !pid.starts_with('@') {
            self.agents.insert(agent.clone(), pid);
        }
    }

    pub(super) fn agent(&self, agent: &AgentId) -> Option<Upid> {
        // Agents send IP addresses. A host name would need a blocking lookup.
        Upid::parse_ip(self.agents.get(agent)?)
    }

    pub(super) fn agent_lost(&mut self, agent: &AgentId) {
        self.agents.remove(agent);
    }
}

/// Returns a `Upid` that refers by ID and address only. A local `Upid` can be bound to one actor instance,
/// and would not follow a replacement with the same ID.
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
        assert!(session.lost());
        assert!(!session.lost());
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
    fn changes_while_disconnected_are_sent_after_registration() {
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
    fn only_roles_whose_demand_changed_are_revived_or_suppressed() {
        let multi_role = Some(framework_info::capability::Type::MultiRole as i32);
        let mut session = session(FrameworkInfo {
            roles: ["a", "b", "c", "d"].map(str::to_owned).into(),
            capabilities: vec![framework_info::Capability { r#type: multi_role }],
            ..Default::default()
        });
        session.suppress(&["a".to_owned(), "b".to_owned()]);
        assert_eq!(session.offered_roles(), ["c", "d"]);
        let change = session.suppression_change(|role| ["a", "c", "unknown"].contains(&role));
        assert_eq!(change.revive, ["a"]);
        assert_eq!(change.suppress, ["d"]);
    }

    #[test]
    fn a_role_that_was_suppressed_before_a_failover_needs_a_revive() {
        let mut session = session(FrameworkInfo::default());
        session.registered(&upid("master"), "f".into());
        session.suppress(&[]);
        session.lost();
        session.registered(&upid("master"), "f".into());
        assert_eq!(session.suppression_change(|_| false), SuppressionChange::default());
        assert_eq!(session.suppression_change(|_| true).revive, ["*"]);
    }

    #[test]
    fn the_null_pid_does_not_replace_the_address_of_an_agent() {
        let mut session = session(FrameworkInfo::default());
        for pid in ["slave(1)@127.0.0.1:5050", "@0.0.0.0:0", ""] {
            session.set_agent_address(&"a".into(), pid.to_owned());
            assert_eq!(session.agent(&"a".into()), Some(upid("slave(1)")), "after `{pid}`");
        }
    }

    #[test]
    fn an_aborted_session_is_never_registered() {
        let mut session = session(FrameworkInfo::default());
        session.abort();
        assert_eq!(session.registered(&upid("master"), "f".into()), Registration::Ignored);
        assert!(!session.is_registered_with(&upid("master")));
    }
}
