//! Turns each service of a project into a spec. `docs/compose-reference.md` describes every key.

mod build;
mod external;
mod features;
mod files;
mod health;
mod host_network;
mod lifecycle;
mod network;
mod placement;
mod ports;
mod process;
mod resources;
mod secrets;
mod units;
mod unread;
mod volumes;
mod words;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::PathBuf;

use mesos_batch_shipping::mount::MountFiles;
use mesos_discovery::ClusterFeatures;
use mesos_services_api::spec::{PathId, SERVICES_MAX, ServiceSpec, length_of};

pub use self::build::Build;
pub use self::host_network::StackNetwork;
pub use self::secrets::SecretStore;
use crate::Project;
use crate::diagnostic::{Diagnostic, Error, Result};
use crate::id::id_segment;
use crate::load::declaration;
use crate::node::Node;

/// Where a project is deployed.
#[derive(Default)]
pub struct Target {
    /// The absolute ID of the stack's group, such as `/eng/shop`.
    pub group: String,
    /// `None` if the cluster stores no secrets. They are then shipped like configs, with a warning.
    pub secret_store: Option<SecretStore>,
    /// What the agents can do. The default assumes that they can do everything.
    pub features: ClusterFeatures,
    /// The network of the stack, if it is already deployed.
    pub network: Option<StackNetwork>,
    /// The paths of the team's named volumes, such as `/eng/shop/data`. An `external` volume is one of them.
    pub volumes: BTreeSet<String>,
    /// If images are built, where they are pushed to, such as `registry.example.com/eng`.
    pub registry: Option<String>,
}

/// A translated project.
#[derive(Default)]
pub struct Stack {
    /// Valid specs by ID.
    pub services: BTreeMap<PathId, ServiceSpec>,
    /// The images to build. The spec of such a service names the repository, and still needs the digest.
    pub builds: BTreeMap<PathId, Build>,
    /// The files of the mounts that are too large for a spec, by service and target. Such a mount still needs the digests of its
    /// archive.
    pub archives: BTreeMap<(PathId, String), MountFiles>,
    /// The IDs of the services whose profiles are not active, or that were not selected.
    pub inactive: BTreeSet<String>,
    /// The values to store before the services are deployed, by their names in the secret store.
    pub secrets: BTreeMap<String, Vec<u8>>,
    /// The keys that are ignored, or that work differently than under Docker.
    pub warnings: Vec<Diagnostic>,
    /// What is valid, but cannot run on the present agents.
    pub unmet: Vec<Diagnostic>,
}

impl Project {
    /// Returns whether the translation can use a [`SecretStore`].
    pub fn has_secrets(&self) -> bool {
        self.root.get("secrets").is_some()
    }

    /// Returns whether the translation needs [`Target::volumes`].
    pub fn names_volumes(&self) -> bool {
        let volumes = self.root.peek("volumes").map(Node::children).unwrap_or_default();
        volumes.iter().any(|volume| volume.peek("external").or(volume.peek("name")).is_some())
    }

    /// Translates the services of the active profiles, and reads the files that they mount.
    ///
    /// # Errors
    ///
    /// Has the first error of each service that cannot be deployed.
    pub fn translate(self, target: &Target) -> Result<Stack, Error> {
        let (mut stack, mut errors) = (Stack::default(), BTreeSet::new());
        let (active, inactive): (Vec<_>, Vec<_>) =
            self.root.entries("services")?.into_iter().partition(|(_, node)| self.is_active(node));
        if active.is_empty() {
            let why = if inactive.is_empty() {
                "defines no services"
            } else {
                "all services have profiles; pass --profile"
            };
            return Err(self.root.diagnostic(why).into());
        }
        if active.len() > SERVICES_MAX {
            let why = format!("has {} services, and a stack can have at most {SERVICES_MAX}", active.len());
            return Err(self.root.diagnostic(why).into());
        }
        let selected = self.selected_services(&active)?;
        stack.inactive.extend(inactive.iter().map(|(name, _)| target.id(name)));
        let (mut listeners, mut local_mounts, mut volumes) =
            (BTreeMap::new(), BTreeSet::new(), BTreeMap::new());
        let mut unselected = Vec::new();
        for &(name, node) in &active {
            let id = target.path(name, node)?;
            if selected.contains(name) && stack.services.contains_key(&id) {
                errors.insert(
                    node.diagnostic(format!("another service also gets the ID {id}; rename one of them")),
                );
            }
            let service = Service {
                project: &self,
                target,
                active: &active,
                name,
                node,
                spec: ServiceSpec::default(),
                secrets: &mut stack.secrets,
                archives: &mut stack.archives,
                unmet: &mut stack.unmet,
                listeners: &mut listeners,
                local_mounts: &mut local_mounts,
                volumes: &mut volumes,
            };
            if !selected.contains(name) {
                stack.inactive.insert(id.to_string());
                unselected.extend(service.size().ok());
                continue;
            }
            match service.translate(&id) {
                Ok((spec, build)) => {
                    stack.builds.extend(build.map(|it| (id.clone(), it)));
                    stack.services.insert(id, spec);
                }
                Err(error) if self.budget.is_exhausted() => return Err(error.into()),
                Err(error) => _ = errors.insert(error),
            }
        }
        if !errors.is_empty() {
            return Err(Error(errors));
        }
        resources::divide_gpu(stack.services.values_mut().chain(&mut unselected));
        Ok(Stack { warnings: self.warnings.into_vec(), ..stack })
    }

    /// Returns the names of the services to translate: all that are `active`, or the selected ones with their dependencies.
    fn selected_services<'a>(&'a self, active: &[(&'a str, &'a Node)]) -> Result<BTreeSet<&'a str>> {
        let active = BTreeMap::from_iter(active.iter().copied());
        if self.selected.is_empty() {
            return Ok(active.into_keys().collect());
        }
        let mut selected = BTreeSet::new();
        let mut unvisited = Vec::from_iter(self.selected.iter().map(String::as_str));
        while let Some(name) = unvisited.pop() {
            if let Some(service) = active.get(name)
                && selected.insert(name)
            {
                unvisited.extend(lifecycle::dependencies_of(service)?.into_iter().map(|(name, _)| name));
            }
        }
        Ok(selected)
    }

    fn is_active(&self, service: &Node) -> bool {
        let profiles = service.list("profiles");
        let is_on = |profile: &Node| self.profiles.iter().any(|it| it == "*" || profile.text() == Ok(it));
        profiles.is_empty() || profiles.iter().any(is_on)
    }
}

impl Target {
    /// Like `id`. `node` names the service.
    fn path(&self, service: &str, node: &Node) -> Result<PathId> {
        if id_segment(service).is_empty() {
            return Err(node.diagnostic("the name needs a letter or digit"));
        }
        PathId::try_from(self.id(service)).map_err(|error| node.diagnostic(error))
    }

    fn id(&self, service: &str) -> String {
        let segment = id_segment(service);
        // These words follow an ID in URLs.
        let suffix = if matches!(&*segment, "restart" | "tasks" | "versions") { "-service" } else { "" };
        format!("{}/{segment}{suffix}", self.group)
    }
}

/// A service and its spec so far. Each module of this directory translates one group of keys.
struct Service<'a> {
    project: &'a Project,
    target: &'a Target,
    /// All services that are deployed, by name.
    active: &'a [(&'a str, &'a Node)],
    name: &'a str,
    node: &'a Node,
    spec: ServiceSpec,
    secrets: &'a mut BTreeMap<String, Vec<u8>>,
    archives: &'a mut BTreeMap<(PathId, String), MountFiles>,
    unmet: &'a mut Vec<Diagnostic>,
    /// The number of the stack's instances that listen on each fixed host port.
    listeners: &'a mut BTreeMap<u16, u64>,
    /// The local paths that the stack mounts, and whether each becomes a volume.
    local_mounts: &'a mut BTreeSet<(PathBuf, bool)>,
    /// The volumes that the stack mounts, and whether a global service does.
    volumes: &'a mut BTreeMap<String, bool>,
}

impl<'a> Service<'a> {
    fn translate(mut self, id: &PathId) -> Result<(ServiceSpec, Option<Build>)> {
        let build = self.build_section().map(|it| self.build(it)).transpose()?;
        self.image(id)?;
        self.command()?;
        self.environment()?;
        self.process_settings()?;
        self.security()?;
        self.resources()?;
        self.replicas()?;
        self.placement()?;
        self.mounts()?;
        self.configs_and_secrets()?;
        self.network()?;
        self.check_features();
        self.dependencies()?;
        self.restart()?;
        self.schedule()?;
        let timing = self.health_check()?;
        self.update_policy(timing)?;
        self.check_writers();
        self.check_unread(self.node)?;
        self.project.budget.charge(length_of(&self.spec), |message| self.node.diagnostic(message))?;
        self.spec
            .validate(id)
            .map_err(|invalid| self.node.diagnostic(invalid.with_field_names().describe()))?;
        Ok((self.spec, build))
    }

    /// Returns a spec with only the resources and the replicas. A service that is not deployed now still counts for a shared GPU.
    fn size(mut self) -> Result<ServiceSpec> {
        self.resources()?;
        self.replicas()?;
        Ok(self.spec)
    }

    fn has_image(&self) -> bool {
        self.node.get("image").is_some() || self.build_section().is_some()
    }

    fn declaration(&self, section: &str, name: &str, reference: &Node) -> Result<&'a Node> {
        declaration(&self.project.root, section, name, reference)
    }

    fn warn(&self, node: &Node, message: impl Display) {
        self.project.warnings.add(node.diagnostic(message));
    }
}
