//! `Deployment`: the actors that a program declares, and what the program does when the cluster runs it.

use std::collections::BTreeMap;
use std::error::Error;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use libprocess::state::{StateStore, StoreError, Versioned};
use libprocess::{Future, Node, Process, Promise};
use mesos_api::actors::{
    ActorService, HEALTH_PATH, HEALTH_PORT, HTTP_PORT, INSTANCE_ARGUMENT, MANIFEST_ARGUMENT, MESSAGES_PORT,
    Manifest, SERVICE_VARIABLE, address_entry, below_team,
};
use mesos_api::error::with_causes;
use mesos_api::store::Store;
use mesos_api::try_eprintln;

use super::access::TeamAccess;
use super::resident::{Constructor, Health, Resident};
use crate::entries::{self, state_entry};
use crate::error::ConnectError;
use crate::finder::{Finder, TeamActors};
use crate::types::Instance;

/// How to run a deployed actor. A string converts to the default options with those resources.
#[derive(Clone, Debug)]
pub struct ServiceOptions {
    /// The resources of the actor's container, such as `cpus:0.5;mem:64;gpus:1`. `cpus` is in cores, and `mem` in megabytes.
    pub resources: String,
    /// Environment variables of the actor's container.
    pub environment: BTreeMap<String, String>,
    /// Variables whose values are secrets of the team, each with the secret's name, such as `eng/db` or only `db`.
    pub secrets: BTreeMap<String, String>,
    /// The Docker image of the actor's container, such as `debian:13`. It must have `/bin/sh` and the program's shared libraries.
    pub image: Option<String>,
    /// Placement constraints, written as for `mesos run --constraint`, such as `rack:LIKE:r[12]`.
    pub constraints: Vec<String>,
    /// Serves the actor's HTTP routes on this port of every machine, as `/NAME/ROUTE`, without TLS or authentication.
    pub publish: Option<u16>,
    /// How long an instance may take for its queued messages and its `on_stop`. The default is 10 s.
    pub stop_timeout: Duration,
    /// The instance is replaced if it spends this long on one message. By default, it is only reported.
    pub stuck_after: Option<Duration>,
}

impl<T: AsRef<str>> From<T> for ServiceOptions {
    fn from(resources: T) -> ServiceOptions {
        ServiceOptions {
            resources: resources.as_ref().to_owned(),
            environment: BTreeMap::new(),
            secrets: BTreeMap::new(),
            image: None,
            constraints: Vec::new(),
            publish: None,
            stop_timeout: Duration::from_secs(10),
            stuck_after: None,
        }
    }
}

impl ServiceOptions {
    fn service(&self) -> ActorService {
        let ServiceOptions { resources, environment, secrets, image, constraints, publish, .. } =
            self.clone();
        let stop_seconds = self.stop_timeout.as_secs_f64().ceil() as u32;
        ActorService { resources, environment, secrets, image, constraints, publish, stop_seconds }
    }
}

/// The actors of a program that belong to a team. `mesos deploy PROGRAM` makes each of them a service, which outlives the command and
/// the account that ran it. A [`Team`](crate::Team) finds them.
pub struct Deployment {
    name: String,
    actors: BTreeMap<String, (Constructor, ServiceOptions)>,
}

impl Deployment {
    /// Creates a deployment without actors. `name` is that of its stack, unless `mesos deploy --stack` gives another.
    pub fn new(name: &str) -> Deployment {
        Deployment { name: name.to_owned(), actors: BTreeMap::new() }
    }

    /// Adds an actor. Each of its instances starts as the value that `main` passes here, on the instance's machine.
    ///
    /// # Panics
    ///
    /// Panics if the deployment already has an actor with this name.
    #[track_caller]
    pub fn add<P: Process>(
        &mut self,
        name: &str,
        actor: P,
        options: impl Into<ServiceOptions>,
    ) -> &mut Deployment {
        let construct: Constructor = Box::new(|name, ctx| Instance::spawn(name, actor, ctx));
        let earlier = self.actors.insert(name.to_owned(), (construct, options.into()));
        assert!(earlier.is_none(), "the deployment already has an actor `{name}`");
        self
    }

    /// If `mesos deploy` or an agent has started this process, lists the actors or runs one of them, and exits. Otherwise returns.
    ///
    /// Call it at the top of `main`, after setting up logging. Everything before the call also runs there, without the program's
    /// arguments.
    pub fn run_if_deployed(self) {
        let mut arguments = std::env::args_os().skip(1);
        let first = arguments.next().unwrap_or_default();
        if first == MANIFEST_ARGUMENT {
            let actors =
                self.actors.iter().map(|(name, (_, options))| (name.clone(), options.service())).collect();
            // `mesos deploy` looks for this text in the file before it runs a program.
            let marker = std::hint::black_box(MANIFEST_ARGUMENT);
            println!("\n{marker}{}", serde_json::json!(Manifest { name: self.name, actors }));
            std::process::exit(0);
        }
        if first == INSTANCE_ARGUMENT {
            let name = arguments.next().unwrap_or_default().to_string_lossy().into_owned();
            let Err(error) = self.run(&name) else { std::process::exit(0) };
            try_eprintln!("error: {}", with_causes(&*error));
            std::process::exit(1);
        }
    }

    /// Runs the actor `name` until it exits, or until SIGTERM has stopped it.
    fn run(mut self, name: &str) -> Result<(), Box<dyn Error>> {
        let access = TeamAccess::of_service()?.ok_or(ConnectError::NoService)?;
        let service = std::env::var(SERVICE_VARIABLE).map_err(|_| ConnectError::NoService)?;
        let path = below_team(&service, &access.team);
        let (stack, _) = path.rsplit_once('/').ok_or(ConnectError::NoService)?;
        let siblings = self.actors.keys().cloned().collect();
        let (construct, options) =
            self.actors.remove(name).ok_or_else(|| format!("this program has no actor `{name}`"))?;

        let ip = access.ip.map_or_else(|| mesos_driver::address_for(&access.masters), Ok)?;
        let listen = SocketAddr::from((Ipv4Addr::UNSPECIFIED, port(MESSAGES_PORT)?));
        let node = access.key.node().listen(listen.to_string()).advertise_ip(ip).start()?;
        let signalled = node.termination_signal();
        let store = access.store.clone();
        node.reference().set_state_store(Arc::new(OfStack {
            store: store.clone(),
            stack: stack.to_owned(),
            actor: name.to_owned(),
        }));
        node.spawn(
            Finder::ID,
            Finder::Team(TeamActors { store: store.clone(), stack: Some((stack.to_owned(), siblings)) }),
        )?;

        let ready = Arc::default();
        let health_node = Node::builder()
            .listen(format!("127.0.0.1:{}", port(HEALTH_PORT)?))
            .without_built_ins()
            .start()?;
        health_node.spawn(HEALTH_PATH.trim_start_matches('/'), Health(Arc::clone(&ready)))?;
        if options.publish.is_some() {
            node.serve_routes(&format!("0.0.0.0:{}", port(HTTP_PORT)?))?;
        }
        let (exit, exited) = Promise::new();
        let resident = Resident {
            name: name.to_owned(),
            construct: Some(construct),
            stuck_after: options.stuck_after,
            store,
            address_entry: address_entry(path),
            ready,
            exit: Some(exit),
        };
        // The ID of a task is unique, so no follower mistakes a later instance on the same port for this one.
        node.spawn(std::env::var("MESOS_TASK_ID").map_err(|_| ConnectError::NoService)?, resident)?;

        let ended = Future::select([signalled.map(|()| None).outcome(), exited.map(Some).outcome()]);
        let (_, ended) = ended.wait(Duration::MAX)?;
        let stopped = node.shutdown_gracefully(options.stop_timeout).wait(Duration::MAX);
        match ended {
            Ok(Some(reason)) if !reason.is_normal() => Err(format!("the actor {reason}").into()),
            Ok(_) => Ok(stopped?),
            Err(_) => Err("the actor could not be started".into()),
        }
    }
}

/// Returns the number that the services scheduler has given to the port `name`.
fn port(name: &str) -> Result<u16, ConnectError> {
    let number =
        std::env::var(format!("PORT_{}", name.to_uppercase())).ok().and_then(|number| number.parse().ok());
    number.ok_or(ConnectError::NoService)
}

/// The state store of an instance. The scheduler runs one instance at a time, and each record's epoch fences the rest.
struct OfStack {
    store: Arc<dyn Store>,
    stack: String,
    actor: String,
}

impl OfStack {
    /// The names are those of a run, so that a program keeps its state when its actors are deployed.
    fn entry(&self, process: &str) -> String {
        let key =
            if process == self.actor { process.to_owned() } else { format!("{}/{process}", self.actor) };
        state_entry(&self.stack, &key)
    }
}

impl StateStore for OfStack {
    fn read(&self, process: &str) -> Future<Result<Option<Versioned>, StoreError>> {
        entries::read_state(&*self.store, self.entry(process))
    }

    fn compare_and_set(
        &self,
        process: &str,
        expected: Option<u64>,
        value: Vec<u8>,
    ) -> Future<Result<u64, StoreError>> {
        entries::write_state(&*self.store, self.entry(process), expected, value, BTreeMap::new())
    }
}
