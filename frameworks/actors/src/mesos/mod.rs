//! The launcher for a real cluster: a framework with one task and one executor for each instance of an actor.
//!
//! The program and each executor have two nodes. The driver's node talks to Mesos, with the cluster's TLS settings. The actors'
//! node talks only to the other processes of this run of the program, with the key in [`key`](crate::key).

pub(crate) mod claim;
mod executor;
mod scheduler;
mod store;

use std::sync::Arc;
use std::time::Duration;

use claim::{Claim, Owner};
use libprocess::{Future, Node, Promise, Tls};
use mesos_api::v1::framework_info::{Capability, capability};
use mesos_api::v1::{FrameworkInfo, Labels};
use mesos_driver::run::ExecutorCommand;
use mesos_driver::store::MastersStore;
use mesos_driver::{Account, Masters, SchedulerDriver, SchedulerOptions, bind_node_with};
use scheduler::ActorScheduler;
use store::InMasters;

use crate::error::ConnectError;
use crate::key::SharedKey;
use crate::launcher::{InstanceEvent, LaunchRequest, Launcher};
use crate::types::ActorTypes;

/// How to [connect](crate::Cluster::connect) to a cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ConnectOptions {
    /// Where to find the leading master.
    pub masters: Masters,
    /// The framework's name. The default is the name of the executable. The actors' saved state belongs to this name and
    /// the account. In a service, it belongs to the team, and its default name is the service's.
    pub name: String,
    /// The role whose resources the actors use. The default is `MESOS_ROLE`, or else `*`.
    pub role: String,
    /// The Unix user that runs the actors. The default is the user of this process. A cluster with teams
    /// replaces a user that the team does not have with the team's default user.
    pub user: String,
    /// The credential for authenticating with the master. The default is the account `MESOS_PRINCIPAL` with the token
    /// `MESOS_SECRET`.
    pub account: Option<Account>,
    /// The TLS settings for connections to the masters. The default comes from the `LIBPROCESS_SSL_*` variables.
    pub tls: Option<Tls>,
    /// How long to wait for the first registration. The default is 15 s.
    pub timeout: Duration,
    /// How long actors keep running after the master has lost its connection to the program. The default is 2 minutes. They
    /// end earlier if they cannot reach the program themselves: at once if it has exited, and otherwise after a minute.
    pub failover_timeout: Duration,
}

impl ConnectOptions {
    /// Returns the default options for `masters`, such as `m1:5050,m2:5050,m3:5050` or `file:///etc/mesos/masters`.
    ///
    /// # Errors
    ///
    /// Fails if `masters` or a variable is invalid.
    pub fn new(masters: &str) -> Result<ConnectOptions, ConnectError> {
        let account = match ["MESOS_PRINCIPAL", "MESOS_SECRET"].map(|name| std::env::var(name).ok()) {
            [Some(principal), Some(secret)] => Some(Account::new(principal, secret)),
            [None, None] => None,
            _ => return Err(ConnectError::IncompleteAccount),
        };
        Ok(ConnectOptions {
            masters: masters.parse()?,
            name: program_name(),
            role: std::env::var("MESOS_ROLE").unwrap_or_else(|_| "*".to_owned()),
            user: mesos_driver::user(),
            account,
            tls: Tls::from_env()?,
            timeout: Duration::from_secs(15),
            failover_timeout: Duration::from_secs(120),
        })
    }
}

/// Returns the file name by which the program was started, so that a symlink to a new version keeps its state.
pub(crate) fn program_name() -> String {
    let program = std::path::PathBuf::from(std::env::args_os().next().unwrap_or_default());
    program.file_name().map_or("actors".into(), |name| name.to_string_lossy().into_owned())
}

pub(crate) struct MesosLauncher {
    driver: SchedulerDriver<ActorScheduler>,
    driver_node: Node,
}

/// Registers the framework. Returns the node for actors, the launcher, and a future that resolves when another copy of the
/// program has claimed the saved state.
pub(crate) fn connect(
    options: ConnectOptions,
    types: &ActorTypes,
) -> Result<(Node, MesosLauncher, Future<()>), ConnectError> {
    let owner = Owner::of(&options);
    let ConnectOptions { masters, name, role, user, account, tls, timeout, failover_timeout } = options;
    let capabilities =
        [capability::Type::MultiRole, capability::Type::GpuResources, capability::Type::PartitionAware];
    let framework = FrameworkInfo {
        name,
        labels: Some(Labels { labels: vec![mesos_api::inspection::label()] }),
        user,
        roles: vec![role],
        checkpoint: Some(true),
        failover_timeout: Some(failover_timeout.as_secs_f64()),
        capabilities: capabilities.map(|kind| Capability { r#type: Some(kind.into()) }).to_vec(),
        ..Default::default()
    };
    let key = SharedKey::generate().map_err(ConnectError::Key)?;
    let (promise, registered) = Promise::new();
    let scheduler =
        ActorScheduler::new(ExecutorCommand::ship(executor::ARGUMENT, &masters)?, key.pem.clone(), promise);
    let driver_node = bind_node_with(&masters, Node::builder().tls(tls))?;
    let actors_node = bind_node_with(&masters, key.node())?;
    let store = MastersStore::connect(&driver_node, masters.clone(), account.clone())?;
    let store = owner.team.as_ref().map_or_else(|| store.clone(), |team| store.of_team(team, None));
    let program = owner.name.clone();
    let (on_lost, replaced) = Promise::new();
    let claim = driver_node.spawn("claim", Claim::new(store.clone(), owner, types.names(), on_lost))?;
    actors_node.reference().set_state_store(Arc::new(InMasters { claim, store, program }));
    let no_answer = format!("no answer from {masters} within {timeout:?}");
    let options = SchedulerOptions { account, ..SchedulerOptions::default() };
    let driver = SchedulerDriver::start_with(&driver_node, scheduler, framework, masters, options)?;
    let launcher = MesosLauncher { driver, driver_node };

    let registered = registered.wait(timeout).unwrap_or_else(|_| {
        let why = launcher.driver.with(|scheduler, _| scheduler.why_no_master.take()).wait(timeout);
        Err(ConnectError::NoMaster(why.ok().flatten().unwrap_or(no_answer)))
    });
    registered
        .inspect_err(|_| Future::all([launcher.shutdown(), actors_node.shutdown()]).on_complete(drop))?;
    Ok((actors_node, launcher, replaced))
}

impl Launcher for MesosLauncher {
    fn launch(&self, request: LaunchRequest) {
        let events = request.events.clone();
        self.driver.with(|scheduler, calls| scheduler.launch(request, calls)).on_complete(move |queued| {
            if queued.is_err() {
                events.call(InstanceEvent::FrameworkRemoved("its driver has stopped".to_owned()));
            }
        });
    }

    fn kill(&self, task_id: String) {
        self.driver.with(move |scheduler, calls| scheduler.kill(&task_id, calls)).on_complete(drop);
    }

    fn shutdown(&self) -> Future<()> {
        self.driver.stop(false);
        let node = self.driver_node.clone();
        self.driver.terminated().map(move |()| node.shutdown()).flatten()
    }
}
