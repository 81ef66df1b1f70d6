//! The containers of a supervisor, as a state machine without I/O. Each event is a method that records effects.
//! Times are readings of `CLOCK_MONOTONIC`, which an upgrade does not reset.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};

use crate::Captured;
use crate::Failure;
use crate::protocol::{Cause, Deadlines, Delivery, Event, Exit, Lease, Refusal, Spec, State, Status};

/// The most signals that wait for a container's program.
const HELD_MAX: usize = 64;
/// The grace period after a time limit. Without it, SIGKILL could overtake the stop signal.
const LAST_GRACE: Duration = Duration::from_millis(100);

/// An action for the server. A pid names a container by its first process.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Let the container's launcher go on.
    Start(String),
    Deliver(u32, Delivery),
    /// Kill a first process and its descendants.
    Kill(u32),
    /// Tell the agent, if there is one.
    Send(Event),
}

#[derive(Debug, Serialize, Deserialize)]
struct Container {
    status: Status,
    parent: Option<String>,
    is_checkpointed: bool,
    /// Signals that wait until there is a program to get them.
    held: Vec<Delivery>,
    deadlines: Option<Deadlines>,
    /// Cleared when the lease has ended the container.
    is_leased: bool,
    /// When the time limit is reached.
    expires_at: Option<Duration>,
    cause: Option<Cause>,
    /// The end of the grace period.
    kill_at: Option<Duration>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Table {
    containers: BTreeMap<String, Container>,
    /// Since when there has been no agent.
    alone_since: Option<Duration>,
    lease: Lease,
    #[serde(skip)]
    effects: Vec<Effect>,
}

impl Table {
    pub(crate) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    pub(crate) fn state(&self, name: &str) -> Option<&State> {
        self.containers.get(name).map(|it| &it.status.state)
    }

    fn statuses(&self) -> BTreeMap<String, Status> {
        self.containers.iter().map(|(name, it)| (name.clone(), it.status.clone())).collect()
    }

    /// Returns the first processes that have not been reaped, each with the name of its container.
    pub(crate) fn first_processes(&self) -> impl Iterator<Item = (u32, &String)> {
        let alive = self.containers.iter().filter(|(_, it)| it.status.state.is_alive());
        alive.map(|(name, it)| (it.status.pid, name))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.containers.is_empty()
    }

    pub(crate) fn have_all_exited(&self) -> bool {
        self.containers.values().all(Container::has_exited)
    }

    /// Checks whether a container may be created.
    pub(crate) fn admit(&self, spec: &Spec) -> Result<(), Refusal> {
        if self.containers.get(&spec.name).is_some_and(|it| !it.has_exited()) {
            return Err(Refusal::Exists);
        }
        match &spec.parent {
            Some(parent) if !self.state(parent).is_some_and(State::is_alive) => Err(Refusal::NoParent),
            _ => Ok(()),
        }
    }

    /// Adds an admitted container. It replaces an exited one with the same name.
    pub(crate) fn created(&mut self, spec: Spec, pid: u32) {
        self.acknowledge(&spec.name);
        let status = Status { pid, state: State::Created, record: spec.record };
        let container = Container {
            status,
            parent: spec.parent,
            is_checkpointed: spec.is_checkpointed,
            held: Vec::new(),
            deadlines: spec.deadlines,
            is_leased: spec.is_leased,
            expires_at: None,
            cause: None,
            kill_at: None,
        };
        self.containers.insert(spec.name, container);
    }

    pub(crate) fn start(&mut self, name: &str, now: Duration) {
        let container = self.containers.get_mut(name).filter(|it| it.status.state == State::Created);
        let Some(container) = container else { return };
        if container.is_leased && now >= self.lease.stop_at {
            return self.revoke(name);
        }
        container.status.state = State::Starting;
        self.effects.push(Effect::Start(name.to_owned()));
    }

    /// Does not help the containers that an earlier lease has stopped.
    pub(crate) fn renew(&mut self, lease: Lease) {
        self.lease = lease;
    }

    /// Kills a container that has no lease.
    fn revoke(&mut self, name: &str) {
        if let Some(container) = self.containers.get_mut(name) {
            container.is_leased = false;
            container.cause.get_or_insert(Cause::Lease);
        }
        self.kill(name);
    }

    /// The launcher has executed the program.
    pub(crate) fn set_up(&mut self, name: &str, now: Duration) {
        if let Some(container) = self.containers.get_mut(name).filter(|it| it.status.state == State::Starting)
        {
            container.status.state = State::Running;
            container.expires_at = container.deadlines.and_then(|it| now.checked_add(it.time_limit?));
            self.effects.extend(container.held.drain(..).map(|it| Effect::Deliver(container.status.pid, it)));
            self.effects.push(Effect::Send(Event::Running(name.to_owned())));
        }
    }

    pub(crate) fn signal(&mut self, name: &str, delivery: Delivery) {
        let Some(container) = self.containers.get_mut(name).filter(|it| it.status.state.is_alive()) else {
            return;
        };
        // A stopped launcher would never get as far as the program.
        if container.status.state == State::Running || delivery == Delivery::All(Signal::SIGCONT as i32) {
            self.effects.push(Effect::Deliver(container.status.pid, delivery));
        } else if container.held.len() < HELD_MAX {
            container.held.push(delivery);
        }
    }

    /// Asks a container to exit, unless that has been done, and kills it at the earliest of the deadlines.
    pub(crate) fn stop(&mut self, name: &str, cause: Cause, kill_at: Duration) {
        let container = self.containers.get_mut(name).filter(|it| it.status.state.is_alive());
        let Some((stop, container)) = container.and_then(|it| Some((it.deadlines?.stop, it))) else { return };
        container.kill_at = Some(container.kill_at.map_or(kill_at, |earlier| earlier.min(kill_at)));
        if container.cause.is_none() {
            container.cause = Some(cause);
            self.signal(name, Delivery::Stop(stop));
            // A stopped process cannot handle the signal.
            self.signal(name, Delivery::All(Signal::SIGCONT as i32));
        }
    }

    /// Enforces the deadlines that have passed, and returns the next one.
    pub(crate) fn enforce(&mut self, now: Duration) -> Option<Duration> {
        loop {
            let all = self
                .containers
                .iter()
                .flat_map(|(name, it)| it.timers(self.alone_since, self.lease).map(move |it| (it, name)));
            let ((at, timer), name) = all.min()?;
            if at > now {
                return Some(at);
            }
            let name = name.clone();
            let container = self.containers.get_mut(&name)?;
            match timer {
                Timer::TimeLimit => {
                    container.expires_at = None;
                    self.stop(&name, Cause::TimeLimit, now + LAST_GRACE);
                }
                Timer::AgentDown(grace) => self.stop(&name, Cause::AgentDown, now.saturating_add(grace)),
                Timer::LeaseEnding => self.stop(&name, Cause::Lease, self.lease.kill_at),
                Timer::LeaseEnded => self.revoke(&name),
                Timer::Kill => {
                    container.kill_at = None;
                    self.kill(&name);
                }
            }
        }
    }

    pub(crate) fn kill(&mut self, name: &str) {
        let container = self.containers.get(name).filter(|it| it.status.state.is_alive());
        self.effects.extend(container.map(|it| Effect::Kill(it.status.pid)));
    }

    /// The container's first process has been reaped.
    pub(crate) fn reaped(&mut self, name: &str, status: i32, failure: Option<Failure>) {
        let Some(container) = self.containers.get_mut(name) else { return };
        let exit = Exit {
            status,
            was_started: container.status.state.was_started(),
            cause: container.cause,
            failure,
            output: Captured::default(),
        };
        (container.status.state, container.status.record) = (State::Exiting(exit), String::new());
        self.nested(name).iter().for_each(|nested| self.kill(nested));
    }

    pub(crate) fn set_output(&mut self, name: &str, output: Captured) {
        if let Some(State::Exiting(exit)) = self.containers.get_mut(name).map(|it| &mut it.status.state) {
            exit.output = output;
        }
    }

    /// Reports the exit of each container that is quiet, and whose nested containers have exited. Returns their names.
    pub(crate) fn report_exits(&mut self, is_quiet: impl Fn(&str) -> bool) -> Vec<String> {
        let mut reported = Vec::new();
        while let Some((name, exit)) = self.next_exit(&is_quiet) {
            self.effects.push(Effect::Send(Event::Exited(name.clone(), exit.clone())));
            if let Some(container) = self.containers.get_mut(&name) {
                container.status.state = State::Exited(exit);
                if !container.is_checkpointed {
                    self.acknowledge(&name);
                }
            }
            reported.push(name);
        }
        reported
    }

    fn next_exit(&self, is_quiet: impl Fn(&str) -> bool) -> Option<(String, Exit)> {
        self.containers.iter().find_map(|(name, container)| {
            let State::Exiting(exit) = &container.status.state else { return None };
            let mut nested = self.containers.values().filter(|it| it.parent.as_ref() == Some(name));
            (is_quiet(name) && nested.all(Container::has_exited)).then(|| (name.clone(), exit.clone()))
        })
    }

    /// Forgets an exited container and its nested containers.
    pub(crate) fn acknowledge(&mut self, name: &str) {
        if self.containers.get(name).is_some_and(Container::has_exited) {
            self.containers.remove(name);
            self.nested(name).iter().for_each(|nested| self.acknowledge(nested));
        }
    }

    /// An agent has connected. Returns what it is told.
    pub(crate) fn connected(&mut self) -> BTreeMap<String, Status> {
        self.alone_since = None;
        self.statuses()
    }

    /// The agent has disconnected, and the next one will not finish its launches.
    pub(crate) fn disconnected(&mut self, now: Duration) {
        self.alone_since.get_or_insert(now);
        let waiting = self.containers.values().filter(|it| it.status.state == State::Created);
        self.effects.extend(waiting.map(|it| Effect::Kill(it.status.pid)));
    }

    fn nested(&self, parent: &str) -> Vec<String> {
        let nested = self.containers.iter().filter(|(_, it)| it.parent.as_deref() == Some(parent));
        nested.map(|(name, _)| name.clone()).collect()
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    TimeLimit,
    /// With the grace period.
    AgentDown(Duration),
    LeaseEnding,
    LeaseEnded,
    Kill,
}

impl Container {
    fn timers(
        &self,
        alone_since: Option<Duration>,
        lease: Lease,
    ) -> impl Iterator<Item = (Duration, Timer)> + use<> {
        let stoppable = self.deadlines.filter(|_| self.cause.is_none());
        let lease = (self.is_leased && self.status.state.was_started()).then_some(lease);
        let alone = stoppable.zip(alone_since);
        let all = [
            self.expires_at.map(|at| (at, Timer::TimeLimit)),
            alone.map(|(it, since)| (since.saturating_add(it.agent_timeout), Timer::AgentDown(it.grace))),
            stoppable.and(lease).map(|it| (it.stop_at, Timer::LeaseEnding)),
            lease.map(|it| (it.kill_at, Timer::LeaseEnded)),
            self.kill_at.map(|at| (at, Timer::Kill)),
        ];
        self.status.state.is_alive().then_some(all).into_iter().flatten().flatten()
    }

    fn has_exited(&self) -> bool {
        matches!(self.status.state, State::Exited(_))
    }
}
