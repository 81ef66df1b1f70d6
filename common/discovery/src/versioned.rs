//! A service table with a revision and a log of its recent changes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::{self, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use serde::{Deserialize, Serialize, Serializer};

use crate::{Instance, Service, ServiceTable, Subnet, TeamUsers, TunnelVersion};

/// The number of changes that are kept for a small table. A replica that is further behind gets a snapshot.
const LOG_MIN: usize = 4096;
/// A large table keeps one change for this many instances. With a fixed bound, every burst of changes would cost a
/// snapshot of the whole table.
const INSTANCES_PER_LOGGED_CHANGE: usize = 4;

/// Identifies the contents of a [`VersionedTable`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Revision {
    /// Chosen at random when the table's writer starts.
    epoch: u64,
    /// The number of changes since then.
    number: u64,
}

impl Revision {
    /// Returns whether this revision has all changes of `other`.
    pub fn includes(self, other: Revision) -> bool {
        self.epoch == other.epoch && self.number >= other.number
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Change {
    Owner {
        framework_id: String,
        subnet: Subnet,
        tunnel_key: [u8; 6],
    },
    Teams(BTreeMap<String, TeamUsers>),
    Agents {
        all: BTreeSet<IpAddr>,
        is_partial: bool,
        tunnel_version: Option<TunnelVersion>,
    },
    /// Sets everything but the service's instances, or removes the service.
    Service(String, Option<Box<Service>>),
    Instance {
        service: String,
        id: String,
        instance: Option<Box<Instance>>,
    },
}

/// The changes between two revisions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TableUpdate {
    /// `None` for a snapshot, which replaces all services.
    base: Option<Revision>,
    /// `None` if the sender has no table yet.
    revision: Option<Revision>,
    changes: Vec<Change>,
}

/// The original of a service table, or by default an empty replica.
#[derive(Debug, Default)]
pub struct VersionedTable {
    table: ServiceTable,
    are_agents_partial: bool,
    revision: Option<Revision>,
    /// Ends with the change that led to `revision`. A changed instance is logged by its ID only, because an update
    /// always reaches the current revision and can take the instance from `table`.
    log: VecDeque<Change>,
    n_instances: usize,
}

/// Serializes like the snapshot from [`VersionedTable::update_since`], without a copy of the table.
#[derive(Serialize)]
struct SavedTable<'a> {
    base: Option<Revision>,
    revision: Option<Revision>,
    #[serde(serialize_with = "write_snapshot")]
    changes: &'a VersionedTable,
}

fn write_snapshot<S: Serializer>(table: &&VersionedTable, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(table.snapshot())
}

impl VersionedTable {
    /// Makes this table an original. No other original may have had the same `epoch`.
    pub fn begin_epoch(&mut self, epoch: u64) {
        self.revision = Some(Revision { epoch, number: 0 });
        self.log.clear();
    }

    /// Returns the current contents.
    pub fn table(&self) -> &ServiceTable {
        &self.table
    }

    /// Returns `None` for a replica that has not had a snapshot.
    pub fn revision(&self) -> Option<Revision> {
        self.revision
    }

    /// Sets [`ServiceTable::framework_id`], [`ServiceTable::subnet`] and [`ServiceTable::tunnel_key`].
    pub fn set_owner(&mut self, framework_id: &str, subnet: Subnet, tunnel_key: [u8; 6]) {
        if (&*self.table.framework_id, self.table.subnet, self.table.tunnel_key)
            != (framework_id, subnet, tunnel_key)
        {
            self.record(Change::Owner { framework_id: framework_id.to_owned(), subnet, tunnel_key });
        }
    }

    /// Replaces [`ServiceTable::teams`].
    pub fn set_teams(&mut self, teams: BTreeMap<String, TeamUsers>) {
        if self.table.teams != teams {
            self.record(Change::Teams(teams));
        }
    }

    /// Sets [`ServiceTable::agents`] and [`ServiceTable::tunnel_version`]. After a failover, a partial set adds to the agents that
    /// each replica knows, and an unknown version leaves the replica's.
    pub fn set_agents(
        &mut self,
        all: BTreeSet<IpAddr>,
        is_partial: bool,
        tunnel_version: Option<TunnelVersion>,
    ) {
        let is_known = if is_partial { all.is_subset(&self.table.agents) } else { all == self.table.agents };
        let has_new_version = tunnel_version.is_some() && tunnel_version != self.table.tunnel_version;
        if !is_known || is_partial != self.are_agents_partial || has_new_version {
            self.record(Change::Agents { all, is_partial, tunnel_version });
        }
    }

    /// Replaces or removes a service, and logs only the differences. Returns whether there were any.
    pub fn set_service(&mut self, id: &str, new: Option<&Service>) -> bool {
        let changes = differences(id, self.table.services.get(id), new);
        let has_changed = !changes.is_empty();
        changes.into_iter().for_each(|change| self.record(change));
        has_changed
    }

    /// Returns what a replica at `base` lacks.
    pub fn update_since(&self, base: Option<Revision>) -> TableUpdate {
        let n_missing = self.revision.zip(base).filter(|(own, base)| own.includes(*base));
        let n_missing = n_missing.and_then(|(own, base)| usize::try_from(own.number - base.number).ok());
        if let Some(first) = n_missing.and_then(|n| self.log.len().checked_sub(n)) {
            let changes = self.log.range(first..).map(|it| self.with_instance(it.clone())).collect();
            return TableUpdate { base, revision: self.revision, changes };
        }
        TableUpdate { base: None, revision: self.revision, changes: self.snapshot().collect() }
    }

    /// Completes a logged change.
    fn with_instance(&self, mut change: Change) -> Change {
        if let Change::Instance { service, id, instance } = &mut change {
            let current = self.table.services.get(service).and_then(|it| it.instances.get(id));
            *instance = current.cloned().map(Box::new);
        }
        change
    }

    /// Returns the changes that build the table from an empty one.
    fn snapshot(&self) -> impl Iterator<Item = Change> {
        let ServiceTable { framework_id, subnet, tunnel_key, tunnel_version, teams, agents, services } =
            &self.table;
        let owner =
            Change::Owner { framework_id: framework_id.clone(), subnet: *subnet, tunnel_key: *tunnel_key };
        let agents = Change::Agents {
            all: agents.clone(),
            is_partial: self.are_agents_partial,
            tunnel_version: *tunnel_version,
        };
        let services = services.iter().flat_map(|(id, service)| differences(id, None, Some(service)));
        [owner, Change::Teams(teams.clone()), agents].into_iter().chain(services)
    }

    /// Applies an update to a replica, and returns the IDs of the services that may have changed. Ignores an update that
    /// starts from another revision.
    pub fn apply(&mut self, update: TableUpdate) -> BTreeSet<String> {
        let is_snapshot = update.base.is_none();
        let mut changed = BTreeSet::new();
        if update.revision.is_none() || !is_snapshot && update.base != self.revision {
            return changed;
        }
        if is_snapshot {
            changed.extend(std::mem::take(&mut self.table.services).into_keys());
            // Without a revision, nothing is logged.
            (self.revision, self.log, self.n_instances) = (None, VecDeque::new(), 0);
        }
        for change in update.changes {
            if let Change::Service(service, _) | Change::Instance { service, .. } = &change {
                changed.insert(service.clone());
            }
            self.record(change);
        }
        self.revision = update.revision;
        changed
    }

    fn record(&mut self, change: Change) {
        if let Some(revision) = &mut self.revision {
            revision.number = revision.number.saturating_add(1);
            while self.log.len() >= LOG_MIN.max(self.n_instances / INSTANCES_PER_LOGGED_CHANGE) {
                self.log.pop_front();
            }
            self.log.push_back(match &change {
                Change::Instance { service, id, .. } => {
                    Change::Instance { service: service.clone(), id: id.clone(), instance: None }
                }
                other => other.clone(),
            });
        }
        let table = &mut self.table;
        match change {
            Change::Owner { framework_id, subnet, tunnel_key } => {
                (table.framework_id, table.subnet, table.tunnel_key) = (framework_id, subnet, tunnel_key)
            }
            Change::Teams(teams) => table.teams = teams,
            Change::Agents { all, is_partial, tunnel_version } => {
                table.tunnel_version = tunnel_version.or(table.tunnel_version);
                table.agents.retain(|_| is_partial);
                table.agents.extend(all);
                self.are_agents_partial = is_partial;
            }
            Change::Service(id, None) => {
                self.n_instances -= table.services.remove(&id).map_or(0, |it| it.instances.len());
            }
            Change::Service(id, Some(new)) => {
                let service = table.services.entry(id).or_default();
                *service = Service { instances: std::mem::take(&mut service.instances), ..*new };
            }
            Change::Instance { service, id, instance } => {
                let instances = &mut table.services.entry(service).or_default().instances;
                self.n_instances -= instances.len();
                match instance {
                    Some(mut instance) => {
                        // A decoded `Vec` has room for four, and most instances have one port.
                        instance.endpoints.shrink_to_fit();
                        instances.insert(id, *instance)
                    }
                    None => instances.remove(&id),
                };
                self.n_instances += instances.len();
            }
        }
    }

    /// Reads a replica that was [saved](Self::save). The file is only a cache, so an error is logged and gives an empty replica.
    pub fn load(path: &Path) -> VersionedTable {
        let mut replica = VersionedTable::default();
        match fs::read(path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Ok(snapshot) => _ = replica.apply(snapshot),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => tracing::warn!(%error, path = %path.display(), "cannot read the service table"),
        }
        replica
    }

    /// Replaces the file atomically. Blocks. After an error, which is logged, it removes the outdated file.
    pub fn save(&self, path: &Path) {
        let temporary = path.with_extension("tmp");
        let write = || -> io::Result<()> {
            let file =
                OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
            let mut writer = BufWriter::with_capacity(64 << 10, &file);
            serde_json::to_writer(
                &mut writer,
                &SavedTable { base: None, revision: self.revision, changes: self },
            )?;
            writer.flush()?;
            file.sync_data()?;
            fs::rename(&temporary, path)
        };
        if let Err(error) = write() {
            tracing::warn!(%error, path = %path.display(), "cannot save the service table");
            let _ = fs::remove_file(path);
        }
    }
}

fn differences(service: &str, old: Option<&Service>, new: Option<&Service>) -> Vec<Change> {
    let settings = |it: &Service| Service {
        team: it.team.clone(),
        stack: it.stack.clone(),
        routes: it.routes.clone(),
        extra_hosts: it.extra_hosts.clone(),
        name_servers: it.name_servers.clone(),
        ports: it.ports.clone(),
        published: it.published.clone(),
        images: it.images.clone(),
        instances: BTreeMap::new(),
    };
    let mut changes = Vec::new();
    if old.map(settings) != new.map(settings) {
        changes.push(Change::Service(service.to_owned(), new.map(settings).map(Box::new)));
    }
    let Some(new) = new else { return changes };
    let removed = old.iter().flat_map(|it| it.instances.keys()).filter(|id| !new.instances.contains_key(*id));
    let updated =
        new.instances.iter().filter(|(id, it)| old.and_then(|old| old.instances.get(*id)) != Some(*it));
    changes.extend(removed.chain(updated.map(|(id, _)| id)).map(|id| Change::Instance {
        service: service.to_owned(),
        id: id.clone(),
        instance: new.instances.get(id).cloned().map(Box::new),
    }));
    changes
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn service(n_instances: usize, n_published: usize) -> Service {
        let instance =
            |n: usize| (n.to_string(), Instance { is_published: n < n_published, ..Instance::default() });
        Service { instances: (0..n_instances).map(instance).collect(), ..Service::default() }
    }

    fn original(epoch: u64) -> VersionedTable {
        let mut table = VersionedTable::default();
        table.begin_epoch(epoch);
        table
    }

    proptest! {
        #[test]
        fn replicas_converge_despite_lost_and_repeated_updates(
            steps in prop::collection::vec((0..7u8, 0..3usize, 0..4usize), 0..60),
        ) {
            let (mut source, mut relay, mut leaf) = (original(0), VersionedTable::default(), VersionedTable::default());
            let mut in_flight = source.update_since(None);
            for (epoch, (step, a, b)) in (1..).zip(steps) {
                match step {
                    0 | 1 => _ = source.set_service(&a.to_string(), Some(&service(b, step.into()))),
                    2 => _ = source.set_service(&a.to_string(), None),
                    3 => in_flight = source.update_since(relay.revision()),
                    4 => _ = relay.apply(in_flight.clone()),
                    5 if b == 0 => source.begin_epoch(epoch),
                    _ => _ = leaf.apply(relay.update_since(leaf.revision())),
                }
            }
            relay.apply(source.update_since(relay.revision()));
            leaf.apply(relay.update_since(leaf.revision()));
            prop_assert_eq!((leaf.table(), leaf.revision()), (source.table(), source.revision()));
        }
    }

    #[test]
    fn one_changed_instance_of_10000_is_one_change() {
        let mut table = original(1);
        let empty = table.revision();
        table.set_service("/web", Some(&service(10_000, 0)));
        let base = table.revision();
        table.set_service("/web", Some(&service(10_000, 1)));
        assert_eq!(table.update_since(base).changes.len(), 1);
        assert_eq!(table.update_since(empty).base, None, "the log is bounded");
    }

    #[test]
    fn a_burst_of_changes_to_a_large_table_needs_no_snapshot() {
        let mut table = original(1);
        table.set_service("/web", Some(&service(20_000, 0)));
        let base = table.revision();
        table.set_service("/web", Some(&service(20_000, 5_000)));
        assert_eq!(table.update_since(base).changes.len(), 5_000);
    }

    #[test]
    fn a_new_leader_removes_no_agent_until_it_knows_all() {
        let mut replica = VersionedTable::default();
        for (n, is_partial, n_known) in [(1, false, 1), (2, true, 2), (3, false, 1)] {
            let mut leader = original(n.into());
            leader.set_agents([IpAddr::from([10u8, 0, 0, n])].into(), is_partial, None);
            replica.apply(leader.update_since(replica.revision()));
            assert_eq!(replica.table().agents.len(), n_known);
        }
    }

    #[test]
    fn a_saved_table_outlives_a_leader_without_a_table() {
        let directory = tempfile::tempdir().unwrap();
        let (path, mut table) = (directory.path().join("table.json"), original(1));
        table.set_service("/web", Some(&service(2, 1)));
        table.save(&path);
        let mut loaded = VersionedTable::load(&path);
        loaded.apply(VersionedTable::default().update_since(loaded.revision()));
        assert_eq!((loaded.table(), loaded.revision()), (table.table(), table.revision()));
        fs::write(&path, "{").unwrap();
        assert_eq!(VersionedTable::load(&path).revision(), None);
    }
}
