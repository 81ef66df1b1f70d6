//! Starts a master on a node.

use std::sync::Arc;
use std::time::Duration;

use api::flag;
use api::v1::MasterInfo;
use libprocess::http::Guard;
use libprocess::{Future, Node, Pid, Promise, SpawnError};
use uuid::Uuid;
use web::files::{self, Files, MayRead};

use crate::actor::{Master, Setup};
use crate::admission::Bounds;
use crate::cluster::Rules;
use crate::flags::{self, Flags, InvalidFlag, RegistryKind};
use crate::http::Reader;
use crate::leadership::{Contender, Template};
use crate::registry::{Registrar, Storage};

/// How long the processes of a master may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a master could not be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A flag has an invalid value.
    #[error(transparent)]
    Flag(#[from] InvalidFlag),
    /// The node runs a master already, or is ending.
    #[error("a process of the master could not be started: {0}")]
    Spawn(#[from] SpawnError),
    /// It ended at once.
    #[error("the master did not start")]
    Ended,
}

/// A running master.
pub struct Handle {
    /// The master's process. When it loses the lead another one follows, with the same id; the contender knows it.
    pub pid: Pid<Master>,
    /// The contender's process.
    pub contender: Pid<Contender>,
    /// What the master announces of itself. The next master of this node has another id.
    pub info: MasterInfo,
    /// Settled with the reason if the master fails, for example because its registry is unreadable. The program should end
    /// with an error then.
    pub fatal: Future<String>,
    /// Checks who sends HTTP requests, if that matters. For other nodes of the program.
    pub guard: Option<Guard>,
}

impl Handle {
    /// Reads the cluster, for processes beside the master.
    pub fn reader(&self) -> Reader {
        Reader::new(self.contender.clone())
    }
}

/// The log's path in `/files`.
const LOG: &str = "/master/log";

/// A master that is not started yet.
pub struct Prepared {
    /// To be spawned as [`detector::CONTENDER`], on the node of that address. It spawns the master, as
    /// [`PROCESS_ID`](crate::PROCESS_ID), and the registrar.
    pub contender: Contender,
    /// See [`Handle::info`].
    pub info: MasterInfo,
    /// See [`Handle::fatal`].
    pub fatal: Future<String>,
    /// For the node, if its HTTP routes are not open to all.
    pub guard: Option<Guard>,
    /// Who may read its log.
    pub may_read: MayRead,
}

/// Starts a master on `node`, whose delegate should be [`PROCESS_ID`](crate::PROCESS_ID). It serves once it leads its group and has
/// read the registry. A master without others leads at once.
///
/// Build the node with [`Flags::access_policy`]; by default a node serves every peer.
///
/// May resolve the names in `--masters`, and so block for seconds.
pub fn start(node: &Node, flags: Flags) -> Result<Handle, StartError> {
    // Ids of agents, frameworks and offers begin with the master's, so each start needs a new one.
    let log = flags.external_log_file.clone();
    let Prepared { contender, info, fatal, guard, may_read } =
        prepare(node.address(), Uuid::new_v4(), flags)?;
    if let Some(guard) = guard.clone() {
        node.set_guard(guard);
    }
    node.spawn("files", Files::new(files::one(LOG, log), may_read, || vec![LOG.to_owned()]))?;
    let contender = node.spawn(detector::CONTENDER, contender)?;
    let pid = contender.dispatch(|contender, _| contender.master()).wait(START_TIMEOUT);
    let pid = pid.ok().flatten().ok_or(StartError::Ended)?;
    Ok(Handle { pid, contender, info, fatal, guard })
}

/// Prepares a master for a node at that address. The caller spawns it, on a real or a simulated node. No other master may have
/// had the same `id`.
pub fn prepare(address: libprocess::Address, id: Uuid, flags: Flags) -> Result<Prepared, StartError> {
    let storage = match &flags.work_dir {
        Some(path) if flags.registry == RegistryKind::ReplicatedLog => {
            let registry = path.join("registry");
            if path.join("replicated_log").is_dir() && !registry.exists() {
                tracing::warn!(
                    "--work_dir has the registry of a master of Apache Mesos, which this one does not use; \
                     `mesos masters import` would take it over"
                );
            }
            Storage::Directory(registry)
        }
        _ => Storage::Memory,
    };
    prepare_with(address, id, flags, storage)
}

/// [`prepare`], with another storage for the registry than the flags name.
pub fn prepare_with(
    address: libprocess::Address,
    id: Uuid,
    flags: Flags,
    storage: Storage,
) -> Result<Prepared, StartError> {
    let security = flags.security.read()?;
    let rules = Rules { acls: security.acls.clone(), ..flags.rules()? };
    let initial_group = flags.initial_group(address)?;
    if matches!(storage, Storage::Memory) && flags.masters.len() > 1 {
        // A restarted master is a new member, which breaks no vote; but if a majority restarts, the registry is lost.
        tracing::warn!(
            "with its registry in memory, a master that restarts has to be added to its group again"
        );
    }
    let registrar =
        Registrar::new(storage, initial_group, *flags.registry_fetch_timeout, *flags.registry_store_timeout);
    let guard = security.clone().guard();
    let may_read = flags::may_read(&security);
    // The defaults of the others are not known here.
    let own_flags = Flags { others: Default::default(), ..flags.clone() };
    let template = Template {
        address,
        rules,
        setup: Setup {
            allocator: flags.allocator()?,
            ping_interval: *flags.agent_ping_timeout,
            max_ping_timeouts: flags.max_agent_ping_timeouts,
            preemption_grace: flags.preemption.then_some(*flags.preemption_grace),
            registry_gc_interval: (*flags.registry_gc_interval).max(Duration::from_secs(1)),
            flags: Arc::new(flag::shown(&flags)),
            changed_flags: Arc::new(flag::changed(&own_flags, &Flags::default())),
            cluster_name: flags.cluster.clone(),
            whitelist: flags.whitelist.clone(),
            has_lists: flags.has_lists,
            webui_dir: flags.webui_dir.clone(),
            bounds: Bounds::default(),
            security,
            trusts_apache_wire: flags.security.trust_apache_wire,
            trusted_networks: flags.security.http.access.trusted_networks.as_slice().into(),
            max_subscribers: flags.max_operator_event_stream_subscribers,
            store_limits: flags.store_limits,
            places: files::one(LOG, flags.external_log_file.clone()),
        },
        hostname: flags.hostname.clone(),
        domain: flags.domain.clone(),
        zookeeper: flags.zk.clone().map(|address| (address, *flags.zk_session_timeout)),
    };
    let (fatal, failed) = Promise::new();
    let info = template.announce(id);
    let contender = Contender::new(template, registrar, id, fatal);
    Ok(Prepared { contender, info, fatal: failed, guard, may_read })
}
