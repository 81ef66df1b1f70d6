//! `cgroups/*`: limits containers by control groups, version 1 or 2, whichever the machine has.
//!
//! A container has one group, `mesos/ID`, in each hierarchy that its controllers need. What runs inside it shares the group, or has
//! one in it, `mesos/ID/mesos/INNER`, if it does not want to share. In version 2 the processes are in `leaf` below that, because
//! only groups without processes may have others inside.

mod blkio;
mod cpu;
mod device_program;
mod devices;
mod ending;
mod files;
mod hierarchy;
mod memory;
mod oom;
mod pids;
mod plain;

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use api::v1::{ContainerId, Resource, ResourceStatistics};
use cgroups_rs::fs::Cgroup;
use cgroups_rs::fs::error::Error;
use libprocess::Future;

use self::ending::remove;
use self::files::{Files, Root};
use self::hierarchy::Hierarchy;
use self::oom::OomWatch;
use super::{Isolator, IsolatorError, Limitation};
use crate::containers::launch::{Mount, Namespace, Preparation, Wish};
use crate::containers::tracker::Stat;
use crate::containers::{Ceiling, ContainerConfig};

/// Where the processes are in version 2.
const LEAF: &str = "leaf";
/// Where the groups of inner containers are, in that of the outermost one.
const INNER: &str = "mesos";
/// The controller of version 1 that stops all processes of a group.
const FREEZER: &str = "freezer";

/// What the flags say.
#[derive(Debug, Clone, Default)]
pub(crate) struct Settings {
    /// `--cgroups_root`
    pub(crate) root: String,
    /// `--cgroups_enable_cfs`
    pub(crate) limits_cpu: bool,
    /// `--cgroups_limit_swap`
    pub(crate) limits_swap: bool,
    /// `--revocable_cpu_low_priority`
    pub(crate) revocable_is_low: bool,
    /// `--cgroups_pids_max`
    pub(crate) pids_max: u32,
}

/// One kind of limit, such as `cgroups/cpu`.
trait Controller: Send + Sync {
    /// Its name in `--isolation`.
    fn name(&self) -> &'static str;

    /// The names of the kernel's controllers, in version 1 and 2. Empty if a version has none.
    fn needs(&self) -> [&'static [&'static str]; 2];

    /// The only devices that a container may use. Version 2 has a program for that, and needs no controller of the kernel.
    fn devices(&self) -> Option<&'static [(i64, i64)]> {
        None
    }

    /// The group is new, or the container may use other resources.
    fn limit(
        &self,
        _group: &Cgroup,
        _resources: &[Resource],
        _limits: Ceiling,
        _is_new: bool,
    ) -> Result<(), Error> {
        Ok(())
    }

    fn usage(&self, _files: &Files<'_>, _usage: &mut ResourceStatistics) {}

    /// Settled when the container exceeds the limit.
    fn watch(&self, _watch: &OomWatch, _group: &Cgroup) -> Option<Future<Limitation>> {
        None
    }

    /// The container has ended by itself. The limit that it exceeded, if the kernel has ended it for that.
    fn cause_of_end(&self, _group: &Cgroup) -> Option<Limitation> {
        None
    }
}

pub(crate) struct Cgroups {
    hierarchy: Hierarchy,
    /// The path of the group around those of all containers.
    root: String,
    /// Its directories: one for each controller in version 1.
    roots: Vec<Root>,
    controllers: Vec<Box<dyn Controller>>,
    /// The names of the kernel's controllers.
    kernel: Vec<String>,
    is_v2: bool,
    oom: OomWatch,
}

/// Whether the name is that of a kind of limit, or of all.
pub(super) fn is_one(name: &str) -> bool {
    name == "cgroups/all" || all(&Settings::default()).iter().any(|it| it.name() == name)
}

fn all(settings: &Settings) -> Vec<Box<dyn Controller>> {
    vec![
        Box::new(cpu::Cpu { limits: settings.limits_cpu, revocable_is_low: settings.revocable_is_low }),
        Box::new(memory::Memory { limits_swap: settings.limits_swap }),
        Box::new(pids::Pids { max: settings.pids_max }),
        Box::new(devices::Devices),
        Box::new(blkio::Blkio),
        Box::new(plain::CPUSET),
        Box::new(plain::HUGETLB),
        Box::new(plain::PERF_EVENT),
    ]
}

impl Cgroups {
    /// For the kinds of limits with these names. The error says what is missing on this machine.
    pub(super) fn new(names: &[String], settings: Settings) -> Result<Cgroups, String> {
        if !nix::unistd::geteuid().is_root() {
            return Err("control groups need an agent that runs as root".to_owned());
        }
        let hierarchy = Hierarchy::find();
        let is_v2 = matches!(hierarchy, Hierarchy::V2);
        if is_v2 && settings.limits_swap {
            let why =
                "--cgroups_limit_swap is not there with version 2 of control groups, which this machine has";
            return Err(why.to_owned());
        }
        let present = hierarchy.controllers();
        let mut controllers = all(&settings);
        let version = usize::from(is_v2);
        let has = |it: &dyn Controller| {
            let needed = it.needs()[version];
            is_v2 && it.devices().is_some()
                || !needed.is_empty() && needed.iter().all(|it| present.contains(*it))
        };
        if names.iter().any(|name| name == "cgroups/all") {
            controllers.retain(|it| has(&**it));
        } else {
            controllers.retain(|it| names.iter().any(|name| name == it.name()));
            if let Some(missing) = controllers.iter().find(|it| !has(&***it)) {
                let needed = missing.needs()[version].join(" and ");
                let which = if is_v2 { "2" } else { "1" };
                return Err(match needed.as_str() {
                    "" => format!("`{}` is not there with version {which} of control groups", missing.name()),
                    _ => format!(
                        "`{}` needs the controller {needed}, which this machine does not have below /sys/fs/cgroup (version {which}); it is an option of the kernel, and has to be mounted",
                        missing.name()
                    ),
                });
            }
        }
        let kernel: BTreeSet<&str> = controllers.iter().flat_map(|it| it.needs()[version]).copied().collect();
        let freezer = present.contains(FREEZER).then_some(FREEZER);
        let kernel: Vec<_> = kernel.into_iter().chain(freezer).map(str::to_owned).collect();
        let (root, roots) = hierarchy.make_root(&settings.root, &kernel).map_err(|error| {
            format!(
                "cannot make the control group `{}`: {error}; /sys/fs/cgroup has to be writable",
                settings.root
            )
        })?;
        roots.iter().filter(|it| it.controller == FREEZER).for_each(|it| ending::thaw_inside(&it.path));
        let oom = OomWatch::start().map_err(|error| format!("cannot watch for a lack of memory: {error}"))?;
        Ok(Cgroups { hierarchy, root, roots, controllers, kernel, is_v2, oom })
    }

    /// Whether it can say for each container which devices that may open.
    pub(super) fn limits_devices(&self) -> bool {
        self.controllers.iter().any(|it| it.name() == devices::NAME)
    }

    fn path(&self, container: &ContainerId) -> String {
        format!("{}/{}", self.root, name_of(container).display())
    }

    /// That of its group in version 2.
    fn directory(&self, container: &ContainerId) -> PathBuf {
        self.roots[0].path.join(name_of(container))
    }

    /// Whether the container does not share the group of another one.
    fn has_own(&self, container: &ContainerId) -> bool {
        let is_there = || self.directories().any(|it| it.join(name_of(container)).is_dir());
        container.parent.as_deref().is_none_or(|outer| outer.parent.is_none() && is_there())
    }

    /// What the launcher does to enter the group of `owner`, which is the container itself or one around it.
    fn entry(&self, config: &ContainerConfig, owner: &ContainerId) -> Preparation {
        let groups = self.roots.iter().map(|root| (&root.controller, root.path.join(name_of(owner))));
        // An earlier agent with fewer controllers may have launched the outer container.
        let groups: Vec<_> = groups.filter(|(_, group)| *owner == config.id || group.is_dir()).collect();
        // To move a whole process, the kernel waits some milliseconds for all processors. It does not for a thread that moves itself.
        let file = if self.is_v2 { Path::new(LEAF).join("cgroup.procs") } else { "tasks".into() };
        let cgroups = groups.iter().map(|(_, group)| group.join(&file)).collect();
        let mut entry = Preparation { grants: vec![Wish::Cgroups], cgroups, ..Preparation::default() };
        // A container that sees the groups of the machine needs the whole path of its own, to find its limits.
        let place = Path::new("/sys/fs/cgroup");
        let mut volumes = config.container.iter().flat_map(|it| &it.volumes);
        if config.image.is_some() && !volumes.any(|it| place.starts_with(&it.container_path)) {
            entry.namespaces.push(Namespace::Cgroup);
            entry.mounts.extend((!self.is_v2).then(|| Mount::file_system("tmpfs", place, "mode=755")));
            entry
                .mounts
                .extend(groups.iter().map(|(name, group)| Mount::bind(group, place.join(name)).read_only()));
        }
        entry
    }

    /// The container whose group has the processes of this one.
    fn owner<'a>(&self, container: &'a ContainerId) -> &'a ContainerId {
        match container.parent.as_deref() {
            Some(outer) if !self.has_own(container) => self.owner(outer),
            _ => container,
        }
    }

    /// A handle. The group may not exist.
    fn group(&self, container: &ContainerId) -> Cgroup {
        self.at(&self.path(container))
    }

    fn at(&self, path: &str) -> Cgroup {
        self.hierarchy.group(path, &self.kernel)
    }

    fn failed(&self, what: &str, container: &ContainerId) -> impl FnOnce(Error) -> IsolatorError {
        let what = format!("{what} the control group of {container}");
        move |error| {
            let cause = std::error::Error::source(&error).map(|it| format!(": {it}")).unwrap_or_default();
            IsolatorError { isolator: "cgroups", what, source: io::Error::other(format!("{error}{cause}")) }
        }
    }

    fn limit(
        &self,
        container: &ContainerId,
        resources: &[Resource],
        limits: Ceiling,
        is_new: bool,
    ) -> Result<(), IsolatorError> {
        let group = self.group(container);
        // An inner container has the devices of the outer one, GPUs included: its group begins with them.
        let is_inner = container.parent.is_some();
        let mut controllers = self.controllers.iter().filter(|it| !is_inner || it.devices().is_none());
        let limited = controllers.try_for_each(|it| it.limit(&group, resources, limits, is_new));
        limited.map_err(self.failed("limit", container))?;
        let devices = self.controllers.iter().find_map(|it| it.devices());
        if let Some(devices) = devices.filter(|_| self.is_v2 && is_new && !is_inner) {
            device_program::limit(&self.directory(container), devices).map_err(|source| {
                let what = format!("limit the devices of {container}");
                IsolatorError { isolator: devices::NAME, what, source }
            })?;
        }
        Ok(())
    }

    /// The directories of all groups of containers.
    fn directories(&self) -> impl Iterator<Item = &PathBuf> {
        self.roots.iter().map(|root| &root.path)
    }
}

impl Isolator for Cgroups {
    fn name(&self) -> &'static str {
        "cgroups"
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        let linux = config.container.as_ref().and_then(|container| container.linux_info.as_ref());
        if let Some(outer) = &config.id.parent {
            if linux.is_none_or(|linux| linux.share_cgroups()) {
                return Ok(self.entry(config, self.owner(outer)));
            }
            if outer.parent.is_some() {
                let why = "only containers directly inside that of an executor can have one of their own";
                let what = format!("make the control group of {}", config.id);
                return Err(IsolatorError { isolator: "cgroups", what, source: io::Error::other(why) });
            }
        }
        let path = self.path(&config.id);
        let innermost = if self.is_v2 { format!("{path}/{LEAF}") } else { path };
        self.at(&innermost).create().map_err(self.failed("make", &config.id))?;
        if self.is_v2 {
            // The library does not tell if the kernel refuses to enable a controller.
            let there = hierarchy::controllers_of(&self.directory(&config.id));
            if let Some(missing) = self.kernel.iter().find(|it| !there.contains(*it)) {
                let why = format!(
                    "the controller {missing} is not delegated to it; with systemd, the agent needs the unit mesos-agent-containers"
                );
                let what = format!("limit the control group of {}", config.id);
                return Err(IsolatorError { isolator: "cgroups", what, source: io::Error::other(why) });
            }
        }
        // An inner container that names no resources may use all of the outer one.
        if config.id.parent.is_none() || !config.resources.is_empty() {
            self.limit(&config.id, &config.resources, config.limits, true)?;
        }
        Ok(self.entry(config, &config.id))
    }

    fn kill(&self, container: &ContainerId) {
        let root = self.roots.iter().find(|root| self.is_v2 || root.controller == FREEZER);
        let Some(root) = root.filter(|_| self.has_own(container)) else { return };
        let group = root.path.join(name_of(container));
        let killed = if self.is_v2 {
            fs::write(group.join("cgroup.kill"), "1")
        } else {
            ending::freeze_and_kill(&group)
        };
        if let Err(error) = killed {
            // The group may be gone, and `cgroup.kill` needs Linux 5.14. The tracker kills the processes one by one.
            tracing::debug!(%container, %error, "cannot kill a control group");
        }
    }

    fn watch(&self, container: &ContainerId) -> Option<Future<Limitation>> {
        if !self.has_own(container) {
            return None;
        }
        let group = self.group(container);
        self.controllers.iter().find_map(|it| it.watch(&self.oom, &group))
    }

    fn cause_of_end(&self, container: &ContainerId) -> Option<Limitation> {
        if !self.has_own(container) {
            return None;
        }
        let group = self.group(container);
        let cause = self.controllers.iter().find_map(|it| it.cause_of_end(&group));
        if container.parent.is_some() {
            // Its task may have coped with a refused process.
            return cause;
        }
        cause.or_else(|| pids::limitation(&Files::new(&self.roots, &container.value, self.is_v2)))
    }

    fn update(
        &self,
        container: &ContainerId,
        resources: &[Resource],
        limits: Ceiling,
    ) -> Result<(), IsolatorError> {
        if self.has_own(container) { self.limit(container, resources, limits, false) } else { Ok(()) }
    }

    fn usage(&self, container: &ContainerId, _: &[Stat], usage: &mut ResourceStatistics) {
        if self.has_own(container) {
            let name = name_of(container);
            let name = name.to_string_lossy();
            let files = Files::new(&self.roots, &name, self.is_v2);
            self.controllers.iter().for_each(|it| it.usage(&files, usage));
        }
    }

    fn recover(&self, running: &[ContainerId]) -> Result<(), IsolatorError> {
        for directory in self.directories() {
            for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
                let name = entry.file_name();
                if !entry.path().is_dir() {
                    continue;
                }
                if !running.iter().any(|id| *name == *id.root().value) {
                    remove(&entry.path());
                    continue;
                }
                let inner = fs::read_dir(entry.path().join(INNER)).into_iter().flatten().flatten();
                let is_over = |path: &PathBuf| !running.iter().any(|id| directory.join(name_of(id)) == *path);
                inner.map(|it| it.path()).filter(|it| it.is_dir() && is_over(it)).for_each(|it| remove(&it));
            }
        }
        Ok(())
    }

    fn cleanup(&self, container: &ContainerId) -> Result<(), IsolatorError> {
        if self.has_own(container) {
            for directory in self.directories() {
                remove(&directory.join(name_of(container)));
            }
        }
        Ok(())
    }
}

/// The path of a container's own group, below that of all containers.
fn name_of(container: &ContainerId) -> PathBuf {
    match &container.parent {
        Some(_) => [&container.root().value, INNER, &container.value].iter().collect(),
        None => PathBuf::from(&container.value),
    }
}

/// The amount of a resource, in the kernel's unit.
fn amount(resources: &[Resource], name: &str, unit: f64) -> i64 {
    (crate::resources::scalar_amount(resources, name) * unit) as i64
}
