//! Starts a master on a node.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use libprocess::http::Guard;
use libprocess::{Future, Node, Pid, Promise, SpawnError};
use mesos_api::flag;
use mesos_api::v1::MasterInfo;
use mesos_auth::AuthPolicy;
use mesos_auth::audit::AuditLog;
use mesos_http::files;
use mesos_http::files::{Files, MayRead};
use mesos_registry::{Registrar, Storage};
use uuid::Uuid;

use crate::actor::admission::Bounds;
use crate::actor::{Master, MasterConfig};
use crate::admin_address::AdminAddresses;
use crate::backups::Backups;
use crate::cluster::ClusterConfig;
use crate::flags::{self, Flags, InvalidFlag, RegistryKind};
use crate::identity::Identity;
use crate::leadership::{Contender, LocalMaster, MasterTemplate};
use crate::lists::Lists;
use crate::membership::Membership;
use crate::program_relay::ProgramRelay;
use crate::relay::{self, Relay};
use crate::self_check::{self, SelfCheck};
use crate::service_table::ServiceTable;

/// Timeout for the master's processes to start.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a master could not be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A flag has an invalid value.
    #[error(transparent)]
    Flag(#[from] InvalidFlag),
    /// The node already runs a master, or is shutting down.
    #[error("a process of the master could not be started: {0}")]
    Spawn(#[from] SpawnError),
    /// The master terminated during startup, or did not start in time.
    #[error("the master did not start")]
    Ended,
}

/// A running master.
pub struct Handle {
    /// The master process. After a loss of leadership it is replaced by a new process with the same process
    /// ID; ask the contender for the current one.
    pub pid: Pid<Master>,
    /// The contender's process.
    pub contender: Pid<Contender>,
    /// The `MasterInfo` that this master advertises. Its successor on this node has a different master ID.
    pub info: MasterInfo,
    /// Resolves with the reason if the master fails, for example on an unreadable registry. The program
    /// should then exit with an error.
    pub fatal: Future<String>,
    /// The directory of its registry. `None` if the registry is in memory.
    pub work_dir: Option<PathBuf>,
    /// The permissions of a client without an account.
    pub anonymous: mesos_auth::Permissions,
    /// The HTTP request guard, if any route is restricted.
    guard: Option<Guard>,
    audit: AuditLog,
}

/// The clone's [`fatal`](Handle::fatal) is abandoned, because a future has only one consumer.
impl Clone for Handle {
    fn clone(&self) -> Handle {
        Handle {
            pid: self.pid.clone(),
            contender: self.contender.clone(),
            info: self.info.clone(),
            fatal: libprocess::Promise::new().1,
            work_dir: self.work_dir.clone(),
            anonymous: self.anonymous.clone(),
            guard: self.guard.clone(),
            audit: self.audit.clone(),
        }
    }
}

impl Handle {
    /// Authenticates and audits the requests of another node of this program, as for the master's own node.
    pub fn protect(&self, node: &Node) {
        if let Some(guard) = self.guard.clone() {
            node.set_guard(guard);
        }
        self.audit.observe(node);
    }

    /// Returns whether this master leads and has recovered the registry. The future is abandoned if the master has
    /// terminated.
    pub fn serves(&self) -> Future<bool> {
        self.pid.dispatch(|master, _| master.serves())
    }

    /// Returns what the actors beside this master use to read and change the cluster.
    pub fn local(&self) -> LocalMaster {
        LocalMaster::new(self.contender.clone())
    }
}

/// The log's path in `/files`.
const LOG: &str = "/master/log";

/// A configured master that has not been spawned yet.
pub struct Prepared {
    /// Spawn this as [`mesos_detector::CONTENDER`] on the node with the prepared address. It spawns the registrar
    /// and the master, as [`PROCESS_ID`](crate::PROCESS_ID).
    pub contender: Contender,
    /// See [`Handle::info`].
    pub info: MasterInfo,
    /// See [`Handle::fatal`].
    pub fatal: Future<String>,
    /// The HTTP request guard to install on the node, if any route is restricted.
    pub guard: Option<Guard>,
    /// Authorizes reads of the master's log.
    pub may_read: MayRead,
    /// The authentication policy, for [`AuthPolicy::start_audit_log`].
    pub security: AuthPolicy,
}

/// Starts a master on `node`, whose delegate should be [`PROCESS_ID`](crate::PROCESS_ID). The master serves
/// once it is elected and has recovered the registry. A standalone master is elected immediately.
///
/// Build the node with [`Flags::access_policy`]; by default a node serves every peer.
///
/// May block for seconds while it resolves the names in `--masters`.
///
/// # Errors
///
/// `Flag` if a flag is invalid, `Spawn` if a process cannot be spawned, and `Ended` if the master does not
/// start.
pub fn start(node: &Node, flags: Flags) -> Result<Handle, StartError> {
    // Agent, framework and offer IDs are prefixed with the master ID, so each start needs a new one.
    let log = flags.external_log_file.clone();
    let work_dir = flags.work_dir.clone();
    let is_on_disk = flags.registry == RegistryKind::ReplicatedLog;
    let Prepared { contender, info, fatal, guard, may_read, security } =
        prepare(node.address(), Uuid::new_v4(), flags)?;
    if let Some(guard) = guard.clone() {
        node.set_guard(guard);
    }
    security.report_authorizer_panics(node);
    let policy = security.clone();
    node.metrics()
        .hide(move |client| crate::actor::metrics::hidden_from(&policy.permissions(client.cloned())));
    crate::actor::metrics::LABELS.into_iter().for_each(|pattern| node.metrics().label(pattern));
    security.start_audit_log(node, work_dir.as_deref())?;
    node.spawn("files", Files::new(files::one(LOG, log), may_read, || vec![LOG.to_owned()]))?;
    let contender = node.spawn(mesos_detector::CONTENDER, contender)?;
    let pid = contender.dispatch(|contender, _| contender.master()).wait(START_TIMEOUT);
    let pid = pid.ok().flatten().ok_or(StartError::Ended)?;
    // An actor answers only after it has added its routes, and no client must get a 404 for those.
    let initialized = Future::all(node.processes().iter().map(|upid| node.messages_of(upid).outcome()));
    initialized.wait(START_TIMEOUT).map_err(|_| StartError::Ended)?;
    Ok(Handle {
        pid,
        contender,
        info,
        fatal,
        work_dir: work_dir.filter(|_| is_on_disk),
        anonymous: security.permissions(None),
        guard,
        audit: security.audit,
    })
}

/// Prepares a master for the node at `address`. The caller spawns it on a real or simulated node. `id` must
/// never have been used by another master.
///
/// # Errors
///
/// `Flag` if a flag is invalid or a file that it names cannot be loaded.
pub fn prepare(address: libprocess::Address, id: Uuid, flags: Flags) -> Result<Prepared, StartError> {
    let storage = match &flags.work_dir {
        Some(path) if flags.registry == RegistryKind::ReplicatedLog => {
            let registry = path.join("registry");
            if path.join("replicated_log").is_dir() && !registry.exists() {
                tracing::warn!(
                    "--work_dir has the registry of a master of Apache Mesos, which this one does not use; \
                     `mesos admin masters import` would take it over"
                );
            }
            Storage::Directory(registry)
        }
        _ => Storage::Memory,
    };
    prepare_with(address, id, flags, storage)
}

/// Like [`prepare`], but stores the registry in `storage` regardless of the flags.
///
/// # Errors
///
/// `Flag` if a flag is invalid or a file that it names cannot be loaded.
pub fn prepare_with(
    address: libprocess::Address,
    id: Uuid,
    flags: Flags,
    storage: Storage,
) -> Result<Prepared, StartError> {
    let security = flags.security.read()?;
    let config = ClusterConfig {
        acls: security.acls.clone(),
        has_audit_log: !security.closed.is_empty(),
        ..flags.cluster_config()?
    };
    let initial_group = flags.initial_group(address)?;
    if matches!(storage, Storage::Memory) && flags.masters.len() > 1 {
        // A restarted master joins as a new member, so it cannot vote twice. But if a quorum restarts, the
        // registry is lost.
        tracing::warn!(
            "with its registry in memory, a master that restarts has to be added to its group again"
        );
    }
    let subject = self_check::Subject {
        registry: if let Storage::Directory(path) = &storage { Some(path.clone()) } else { None },
        keyring: security.managed.as_ref().and_then(|it| it.keyring().cloned()),
        has_backups: flags.backups.backup_dir.is_some(),
    };
    let directory = security.managed.as_ref().map(|it| it.directory.clone()).unwrap_or_default();
    let registrar =
        Registrar::new(storage, initial_group, *flags.registry_fetch_timeout, *flags.registry_store_timeout)
            .may_bootstrap(!flags.has_joined)
            .publish_directory(directory);
    let guard = security.clone().guard();
    let may_read = flags::may_read(&security);
    // The defaults of the embedding program's flags are unknown here.
    let own_flags = Flags { others: Default::default(), ..flags.clone() };
    let template = MasterTemplate {
        address,
        config: config.clone(),
        setup: MasterConfig {
            allocator: flags.allocator()?,
            ping_interval: *flags.agent_ping_timeout,
            max_ping_timeouts: flags.max_agent_ping_timeouts,
            preemption_grace: flags.preemption.then_some(*flags.preemption_grace),
            registry_gc_interval: (*flags.registry_gc_interval).max(Duration::from_secs(1)),
            flags: Arc::new(flags.shown()),
            changed_flags: Arc::new(flag::changed(&own_flags, &Flags::default())),
            cluster_name: flags.cluster.clone(),
            whitelist: flags.whitelist.clone(),
            has_lists: flags.has_lists,
            has_framework_metrics: flags.publish_per_framework_metrics,
            webui_dir: flags.webui_dir.clone(),
            bounds: Bounds::default(),
            security: security.clone(),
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
    let contender =
        with_built_in_actors(Contender::new(template, registrar, id, fatal), &flags, &config, &security)
            .beside("self-check", move |master| SelfCheck::new(master, subject.clone()));
    Ok(Prepared { contender, info, fatal: failed, guard, may_read, security })
}

fn with_built_in_actors(
    contender: Contender,
    flags: &Flags,
    config: &ClusterConfig,
    security: &AuthPolicy,
) -> Contender {
    /// Adapts a constructor, so that each instance of the actor gets a copy of `settings`.
    fn with<S: Clone, P>(settings: S, new: fn(LocalMaster, S) -> P) -> impl Fn(LocalMaster) -> P {
        move |master| new(master, settings.clone())
    }
    let admins = AdminAddresses::new(&flags.security.http.access.trusted_networks, security.clone());
    let relay = relay::Settings {
        security: security.clone(),
        admins: admins.clone(),
        authenticate_agents: config.authenticate_agents,
        root_submissions: config.root_submissions,
    };
    // An ID must not begin the path of an endpoint, because `/ID/…` would then lead to that actor.
    contender
        .beside("identity", with(security.clone(), Identity::new))
        .beside("membership", with((security.clone(), admins.clone()), Membership::new))
        .beside("backups", with((flags.backups.clone(), admins), Backups::new))
        .beside("lists", with((security.clone(), flags.has_lists), Lists::new))
        .beside("agent-relay", with(relay, Relay::new))
        .beside(mesos_discovery::RELAY_ID, with(security.clone(), ServiceTable::new))
        .beside(mesos_api::shipping::RELAY_ID, ProgramRelay::new)
}
