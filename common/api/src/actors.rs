//! What `mesos-actors`, `mesos deploy` and the masters agree on for the actors that belong to a team. Not part of Apache Mesos.
//!
//! Each such actor is a service that runs its program with [`INSTANCE_ARGUMENT`]. The team has one random key. With it, its programs
//! and actors recognize each other over TLS, and its actors use the team's entries in the masters' [store](crate::store):
//!
//! | entry | value |
//! | --- | --- |
//! | `actors/PROGRAM/ACTOR/state` | the saved state, in Base64 |
//! | `actors/PROGRAM/.claim` | which copy of a running program has that state |
//! | `addresses/PROGRAM/ACTOR/pid` | where the latest instance of a deployed actor has listened |
//!
//! `PROGRAM` is the ID of the stack or service without its team. An account's own entries have the first two forms too.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Makes a program print its [`Manifest`] and exit.
pub const MANIFEST_ARGUMENT: &str = "--mesos-actors-manifest";
/// Makes a program run the actor whose name follows.
pub const INSTANCE_ARGUMENT: &str = "--mesos-deployed-actor";
/// The services scheduler sets it to the ID of a task's service.
pub const SERVICE_VARIABLE: &str = "MARATHON_APP_ID";
/// Has the team's key. A service with this variable also gets [`ACCESS_VARIABLE`].
pub const KEY_VARIABLE: &str = "MESOS_ACTORS_KEY";
/// Has an [`Access`] in JSON.
pub const ACCESS_VARIABLE: &str = "MESOS_ACTORS_ACCESS";
/// Carries the team's key to `/actors/store`.
pub const KEY_HEADER: &str = "Mesos-Actors-Key";
/// The name of the team's secret that has its key.
pub const KEY_SECRET: &str = "actors-key";
/// The names of an instance's ports.
pub const HEALTH_PORT: &str = "health";
/// See [`HEALTH_PORT`].
pub const MESSAGES_PORT: &str = "messages";
/// See [`HEALTH_PORT`].
pub const HTTP_PORT: &str = "http";
/// The path of an instance's health check.
pub const HEALTH_PATH: &str = "/actor";
/// Begins the value that takes the place of a state which has moved to a team. It is not Base64, so no release loads it.
pub const MOVED: &str = "moved to ";

/// The actors that a program declares.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// The default name of their stack.
    pub name: String,
    /// By name.
    pub actors: BTreeMap<String, ActorService>,
}

/// The service of one actor. `mesos_actors::ServiceOptions` describes the fields.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[expect(missing_docs)]
pub struct ActorService {
    pub resources: String,
    pub environment: BTreeMap<String, String>,
    pub secrets: BTreeMap<String, String>,
    pub image: Option<String>,
    pub constraints: Vec<String>,
    pub publish: Option<u16>,
    pub stop_seconds: u32,
}

/// How a task reaches the actors of its team.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Access {
    /// `HOST:PORT,…`
    pub masters: String,
    /// The CA's certificate in PEM, if the masters use TLS.
    pub ca: Option<String>,
    /// The role of the task, which is its team if it has one.
    pub role: String,
    /// The address of the task's machine.
    pub ip: Option<IpAddr>,
}

/// The response to `POST /actors/key?team=TEAM`.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct TeamKey {
    /// The team, or [`NO_TEAM`].
    pub team: String,
    /// The key.
    pub key: String,
    /// The secret that has the key. `None` in a cluster without secrets.
    pub secret: Option<String>,
}

/// Stands for the team of the actors that run outside teams. It is not a valid team name.
pub const NO_TEAM: &str = "_cluster";

/// The body of `POST /actors/adopt`, which a program's first start under a new owner must pass.
///
/// Release 1.0.0 has stored state under an account and a file name. If the client's account has such state, it is moved. If another
/// account of the team has, or the state has moved to another name, the request fails with 409. An admin also moves the state of a removed account.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Adoption {
    /// The name under which 1.0.0 has stored the state.
    pub old_name: String,
    /// The program's name from now on.
    pub name: String,
    /// The team that gets the state. `None` leaves it with the account.
    pub team: Option<String>,
}

/// Returns the start of the names of a program's saved states.
pub fn state_prefix(program: &str) -> String {
    format!("actors/{program}/")
}

/// Ends the name of a state's entry. Entries are read by prefix, and it keeps `shard-1` from matching `shard-10`.
pub const STATE_SUFFIX: &str = "/state";

/// Returns the name of the entry that says which copy of a program has its state.
pub fn claim_entry(program: &str) -> String {
    format!("actors/{program}/.claim")
}

/// Returns the name of the entry with the address of the actor `PROGRAM/ACTOR`.
pub fn address_entry(path: &str) -> String {
    format!("addresses/{path}/pid")
}

/// Returns the team of a service that runs in `role`, in a cluster that has teams.
pub fn team_of<'a>(service: &str, role: &'a str) -> Option<&'a str> {
    let team = role.split('/').next()?;
    service.starts_with(&format!("/{team}/")).then_some(team)
}

/// The value of a program's [claim](claim_entry).
#[derive(Default, Serialize, Deserialize)]
pub struct Claimant {
    /// Random, and different in each run.
    pub copy: String,
    /// The executable, if the program is known only by its file name.
    pub path: Option<PathBuf>,
    /// The names of the registered types of actors.
    pub types: BTreeSet<String>,
    /// Whether release 1.0.0 has created the state. It is then subject to [`Adoption`].
    pub is_from_first_release: bool,
}

impl Claimant {
    /// Release 1.0.0 has written only the ID of its copy.
    pub fn parse(value: &str) -> Claimant {
        serde_json::from_str(value).unwrap_or(Claimant { is_from_first_release: true, ..Claimant::default() })
    }
}

/// Returns the ID of a stack or service without its team, such as `shop/web` for `/eng/shop/web`.
pub fn below_team<'a>(id: &'a str, team: &str) -> &'a str {
    let id = id.trim_start_matches('/');
    id.strip_prefix(team).and_then(|rest| rest.strip_prefix('/')).unwrap_or(id)
}
