//! Actors that belong to a team. Each is a service, so no program has to stay alive for it.
//!
//! `deployment.rs` declares them, and runs an instance below a `resident.rs`. A client reaches one through a [follower](crate::follower).
//! `access.rs` has the credentials of both.

mod access;
pub(crate) mod deployment;
mod resident;

use std::fmt;
use std::time::Duration;

use libprocess::{Future, Node, Pid, Upid};
use mesos_driver::bind_node_with;

use self::access::TeamAccess;
use crate::error::{ConnectError, FindError};
use crate::finder::{Finder, TeamActors};

/// A program's connection to the [deployed](crate::Deployment) actors of its team. Clones share it.
#[derive(Clone)]
pub struct Team {
    name: String,
    node: Node,
    masters_node: Node,
    finder: Pid<Finder>,
}

impl Team {
    /// Connects as the user of `mesos login`, to that user's default team. Without a login, connects to `mesos local`.
    ///
    /// In a service, it needs no account: give the service the variable `MESOS_ACTORS_KEY` from the secret `TEAM/actors-key`.
    ///
    /// # Errors
    ///
    /// Fails if no master answers within 15 s, or if the login is invalid or not a member's.
    pub fn connect() -> Result<Team, ConnectError> {
        Team::new(TeamAccess::of_service()?.map_or_else(|| TeamAccess::of_login(None), Ok)?)
    }

    /// Connects as the user of `mesos login`, to another of that user's teams.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as [`connect`](Self::connect).
    pub fn connect_to(team: &str) -> Result<Team, ConnectError> {
        Team::new(TeamAccess::of_login(Some(team))?)
    }

    fn new(
        TeamAccess { masters, team, key, store, masters_node, .. }: TeamAccess,
    ) -> Result<Team, ConnectError> {
        let node = bind_node_with(&masters, key.node())?;
        let finder = node.spawn(Finder::ID, Finder::Team(TeamActors { store, stack: None }))?;
        Ok(Team { name: team, node, masters_node, finder })
    }

    /// Returns the node on which the PIDs of [`find`](Self::find) work. Use it to `send` and `ask`, and to spawn local actors.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Resolves to a PID for the actor `STACK/ACTOR`. It follows the actor through restarts, upgrades and moves.
    ///
    /// Between two instances, up to 32 MiB of messages wait. When an instance ends, its queued messages are lost, pending `ask`s fail
    /// and links fire, as for a supervised local actor.
    pub fn find(&self, name: &str) -> Future<Result<Upid, FindError>> {
        let name = name.to_owned();
        self.finder.dispatch(|finder, ctx| finder.find(name, ctx)).flatten()
    }

    /// [Stops](Node::shutdown_gracefully) this program's local actors, and closes its connections. The team's actors keep running.
    pub fn disconnect(&self, timeout: Duration) -> Future<()> {
        let masters_node = self.masters_node.clone();
        self.node.shutdown_gracefully(timeout).map(move |()| masters_node.shutdown()).flatten()
    }
}

impl fmt::Debug for Team {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Team").field("name", &self.name).finish_non_exhaustive()
    }
}
