//! Keeps a task on the host's network from answering on the port of another team's task.
//!
//! Any process can bind a free port, also one that the agent has just allocated. It would then pass the health check of the port's task,
//! and get the clients that connect to it directly. So while a task of a team has a port, nftables lets only root and the task's own UIDs have connections on it.
//! The rules outlive the agent, as the tasks do.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Mutex;
use std::{fs, io};

use mesos_api::resources::Resources;
use mesos_api::v1::{ContainerId, Resource};
use mesos_checkpoint::Write;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::firewall::require_nftables;
use super::guards;
use crate::host::users::look_up;
use crate::network::cni::{Settings, lock};
use crate::plan::ContainerConfig;

/// A top-level container. Both fields have inclusive ranges.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Owner {
    ports: Vec<(u64, u64)>,
    /// Includes the UIDs of nested containers.
    uids: BTreeSet<(u64, u64)>,
}

/// By container ID.
type Owners = BTreeMap<String, Owner>;

/// The owners of one agent's ports. All methods block.
pub(in crate::network::cni) struct PortOwners {
    table: String,
    /// Has the owners for the next agent process.
    file: PathBuf,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    owners: Owners,
    /// The last ruleset that `nft` accepted. After a failure it lags behind `owners`, until the next change.
    applied: String,
}

impl PortOwners {
    pub(in crate::network::cni) fn new(settings: &Settings) -> PortOwners {
        let hash = digest(&SHA256, settings.state.as_os_str().as_encoded_bytes());
        let id: String = hash.as_ref()[..6].iter().map(|byte| format!("{byte:02x}")).collect();
        PortOwners {
            table: format!("table inet mesos_ports_{id}"),
            file: settings.state.with_file_name("port-owners.json"),
            state: Mutex::default(),
        }
    }

    /// Adds a container that has no network of its own. Does nothing outside teams, without root, or without nftables.
    pub(in crate::network::cni) fn add(&self, config: &ContainerConfig) -> io::Result<()> {
        let Some(team) = config.mappable_ids() else { return Ok(()) };
        let (is_nested, ports) = (config.id.parent.is_some(), ports_of(&config.resources));
        // Unlike an executor, a command task gets no ports later.
        if (config.task.is_some() && ports.is_empty()) || require_nftables().is_err() {
            return Ok(());
        }
        let uid = match (&config.account, &config.user) {
            (Some(account), _) => account.host_id(account.uid),
            (None, Some(user)) => {
                user.parse().or_else(|_| look_up(user).map(|it| it.uid.as_raw())).unwrap_or(0)
            }
            (None, None) => 0,
        };
        // Root can become any user.
        let user = if uid == 0 { 0..=u32::MAX } else { uid..=uid };
        let uids = [0..=0, user, team.on_host()].map(|it| (u64::from(*it.start()), u64::from(*it.end())));
        self.change(|owners| {
            let id = config.id.root().value.clone();
            match is_nested {
                true => owners.get_mut(&id).into_iter().for_each(|owner| owner.uids.extend(uids)),
                false => _ = owners.insert(id, Owner { ports, uids: uids.into() }),
            }
        })
    }

    pub(in crate::network::cni) fn update(&self, id: &ContainerId, resources: &[Resource]) -> io::Result<()> {
        self.change(|owners| {
            owners.get_mut(&id.to_string()).into_iter().for_each(|it| it.ports = ports_of(resources))
        })
    }

    /// Does not write the file, because the disk may be full. `recover` skips the containers that have ended.
    pub(in crate::network::cni) fn remove(&self, id: &ContainerId) -> io::Result<()> {
        let mut state = lock(&self.state);
        state.owners.remove(&id.to_string());
        self.apply(&mut state)
    }

    /// Reloads the owners after an agent restart, and drops the rules of terminated containers.
    pub(in crate::network::cni) fn recover(&self, running: &[ContainerId]) -> io::Result<()> {
        let Ok(stored) = fs::read(&self.file) else { return Ok(()) };
        // The file is not fsynced, because a power loss ends the containers too.
        let mut owners: Owners = serde_json::from_slice(&stored).unwrap_or_default();
        owners.retain(|id, _| running.iter().any(|it| it.to_string() == *id));
        let mut state = lock(&self.state);
        *state = State { owners, applied: "unknown".to_owned() };
        self.apply(&mut state)
    }

    fn change(&self, edit: impl FnOnce(&mut Owners)) -> io::Result<()> {
        let mut state = lock(&self.state);
        let mut new = state.owners.clone();
        edit(&mut new);
        if new != state.owners {
            Write::text(self.file.clone(), serde_json::to_string(&new)?)
                .perform()
                .map_err(io::Error::other)?;
            state.owners = new;
        }
        self.apply(&mut state)
    }

    fn apply(&self, state: &mut State) -> io::Result<()> {
        let rules = Self::render(&state.owners);
        if rules != state.applied {
            let applied = if rules.is_empty() {
                guards::remove(&self.table)
            } else {
                guards::install(&self.table, &rules)
            };
            applied.map_err(io::Error::other)?;
            state.applied = rules;
        }
        Ok(())
    }

    /// Returns the chains, or nothing if no port has an owner. See nft(8).
    fn render(owners: &Owners) -> String {
        let owners = Vec::from_iter(owners.values().filter(|it| !it.ports.is_empty()));
        if owners.is_empty() {
            return String::new();
        }
        let all = set(owners.iter().flat_map(|it| &it.ports));
        let mut script = "chain output {\ntype filter hook output priority 0\n".to_owned();
        // Not only SYN-ACKs: a SYN reaches a waiting client too, as a simultaneous open (RFC 9293, section 3.5).
        script += &format!("tcp flags & syn == syn tcp sport {all} goto answers\n");
        script += &format!("udp sport {all} ct direction reply goto answers\n}}\nchain answers {{\n");
        for Owner { ports, uids } in owners {
            script += &format!("th sport {} meta skuid {} accept\n", set(ports), set(uids));
        }
        // A SYN cookie has no socket, and so is dropped too. A thief could provoke one by filling its own backlog.
        script + "drop\n}"
    }
}

fn ports_of(resources: &[Resource]) -> Vec<(u64, u64)> {
    let ports = Resources::from_checked(resources).ports();
    let valid = ports.iter().filter(|it| it.begin <= u16::MAX.into());
    valid.map(|it| (it.begin, it.end.min(u16::MAX.into()))).collect()
}

/// Renders an anonymous set. nft merges the ranges that overlap.
fn set<'a>(ranges: impl IntoIterator<Item = &'a (u64, u64)>) -> String {
    let range = |(first, last): &(u64, u64)| {
        if first == last { first.to_string() } else { format!("{first}-{last}") }
    };
    format!("{{ {} }}", Vec::from_iter(ranges.into_iter().map(range)).join(", "))
}
