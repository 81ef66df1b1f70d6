//! `gpu/nvidia`: assigns GPUs to containers, puts the driver into their images, and denies access to all other GPUs.
//!
//! The devices cgroup enforces the access. It is also the only record of the assignments, which are recovered
//! from it after an agent restart. An agent without that cgroup keeps the record in files, and tells CUDA which GPUs to use.
//! A share of a GPU is recovered from the labels of the container's task. Docker containers take their GPUs from the same [`GpuPool`].

mod assignments;
mod cdi;
mod driver;
mod fault;
mod files;
mod monitor;
mod nodes;
mod pool;
mod readings;
mod records;
mod selection;
#[cfg(test)]
mod tests;
mod variables;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use libprocess::Future;
use mesos_api::built_in::GPUS_VARIABLE;
use mesos_api::v1::{ContainerId, Resource};

use self::assignments::Demand;
use self::driver::{Driver, Gpu};
use self::files::CUDA;
pub(crate) use self::pool::GpuGrant;
pub use self::pool::GpuPool;
pub(super) use self::records::Records;
pub use self::selection::{Availability, DetectedGpus, GpuError, Settings, detect};
use super::filesystem_linux::has_image;
use crate::plan::{ContainerConfig, Isolator, IsolatorError, Limitation, Mount, Preparation, ResourceLimits};

/// The isolator's name in `--isolation`.
pub const NAME: &str = "gpu/nvidia";
/// The major device number of NVIDIA GPUs.
pub(super) const MAJOR: u32 = 195;

/// Major and minor number of a character device.
pub(super) type Device = (u32, u32);

/// Controls which devices a container may open.
pub(crate) trait Devices: Send + Sync {
    fn allow(&self, container: &ContainerId, device: Device, is_allowed: bool) -> Result<(), IsolatorError>;

    /// Returns the devices that a container may open. Empty if the container does not exist.
    fn allowed(&self, container: &ContainerId) -> Vec<Device>;

    /// Returns whether the kernel denies a container all other devices.
    fn enforces(&self) -> bool {
        true
    }

    /// Deletes the record of a terminated container, unless it goes with the container's cgroup.
    fn forget(&self, _container: &ContainerId) {}

    /// Like [`forget`](Self::forget), for the containers that terminated while no agent ran.
    fn forget_all_but(&self, _running: &[ContainerId]) {}
}

pub(super) struct Gpus {
    devices: Arc<dyn Devices>,
    pool: Arc<GpuPool>,
}

impl Gpus {
    /// Manages the GPUs that `settings` select, or none if [`Settings::availability`] says that they are unusable. Blocks.
    pub(super) fn new(settings: &Settings, devices: Arc<dyn Devices>) -> io::Result<Gpus> {
        let isolator = Gpus::with_driver(Driver::of_machine(), settings, devices);
        if !isolator.pool.gpus.is_empty() {
            monitor::start(&isolator.pool)?;
        }
        Ok(isolator)
    }

    fn with_driver(driver: &Driver, settings: &Settings, devices: Arc<dyn Devices>) -> Gpus {
        let gpus = settings.choose(&driver.gpus).unwrap_or_default();
        Gpus { devices, pool: Arc::new(GpuPool::new(gpus, driver)) }
    }

    /// Makes a container hold what it demands, and lets it open those devices alone.
    fn assign(&self, container: &ContainerId, demand: &Demand) -> Result<(), IsolatorError> {
        // No other container may gain a GPU before this one has lost it.
        let (change, assignments) = self.pool.assign(container, demand)?;
        let held = assignments.held(container);
        let kept = Vec::from_iter(held.iter().copied().filter(|minor| !change.gained.contains(minor)));
        // GPUs can share a node, which the container has while it has one of them.
        let unchanged = self.devices_of(&kept);
        for (minors, is_allowed) in [(change.lost, false), (change.gained, true)] {
            for device in self.devices_of(&minors).difference(&unchanged) {
                self.devices.allow(container, *device, is_allowed)?;
            }
        }
        Ok(())
    }

    fn devices_of(&self, minors: &[u32]) -> BTreeSet<Device> {
        self.pool.with_minors(minors).into_iter().flat_map(|gpu| &gpu.nodes).map(|node| node.number).collect()
    }

    /// Returns what a container with its own image gets.
    fn prepare_image(&self, config: &ContainerConfig, held: &[&Gpu]) -> Result<Preparation, IsolatorError> {
        if !held.is_empty() && !self.pool.files.libraries.contains_key(CUDA) {
            let why = format!(
                "this machine has no {CUDA}; install the compute libraries of NVIDIA's driver, as with \
                 `apt-get install libcuda1` on Debian, and restart the agent"
            );
            let what = "put the driver into the image".to_owned();
            return Err(IsolatorError { isolator: NAME, what, source: io::Error::other(why) });
        }
        // A framework's own executor gains the GPUs of each task that it gets later, when its mounts are fixed.
        let may_gain =
            config.id.parent.is_none() && config.task.is_none() && !config.is_from_queue && !config.is_trial;
        let needs_driver = !held.is_empty() || may_gain && !self.pool.gpus.is_empty();
        let mut preparation =
            if needs_driver { self.pool.files.preparation() } else { Preparation::default() };
        let visible = if self.devices.enforces() { self.pool.gpus.iter().collect() } else { held.to_vec() };
        for node in self.pool.nodes(&visible) {
            // A device on a read-only mount can be written, but root cannot change its owner or mode on the host.
            preparation.mounts.push(Mount::bind(&node.on_host, &node.in_container).read_only());
        }
        Ok(preparation)
    }
}

/// Returns the GPUs that `gpu/nvidia` shares with Docker containers, or `None` if it is not among `isolators`.
pub fn pool_of(isolators: &[Arc<dyn Isolator>]) -> Option<Arc<GpuPool>> {
    let gpus = isolators.iter().find_map(|it| (&**it as &dyn std::any::Any).downcast_ref::<Gpus>())?;
    Some(gpus.pool.clone())
}

impl Isolator for Gpus {
    fn name(&self) -> &'static str {
        NAME
    }

    fn gpus(&self) -> Option<usize> {
        Some(self.pool.gpus.len())
    }

    fn busy_gpus(&self, container: &ContainerId) -> Option<f64> {
        self.pool.busy(container)
    }

    fn gpu_memory(&self, container: &ContainerId) -> Option<u64> {
        self.pool.memory(container)
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        // A nested container gets its parent's GPUs through the cgroup.
        if config.id.parent.is_none() {
            if self.devices.enforces() {
                for control in &self.pool.controls {
                    self.devices.allow(&config.id, control.number, true)?;
                }
            }
            self.assign(&config.id, &Demand::of(&config.resources, config.shared_gpu.as_ref()))?;
        }
        let held = self.pool.held(config.id.root());
        let mut preparation = Preparation::default();
        if has_image(config.container.as_ref()) {
            preparation = self.prepare_image(config, &held)?;
        }
        if !self.devices.enforces() {
            let ids = Vec::from_iter(held.iter().map(|gpu| gpu.cuda_id.as_str())).join(",");
            preparation = preparation.variable("CUDA_VISIBLE_DEVICES", &ids).variable(GPUS_VARIABLE, ids);
        }
        if let Some(share) = self.pool.assignments().share_of(config.id.root()) {
            for (name, value) in variables::of(share) {
                preparation = preparation.variable(name, value);
            }
        }
        Ok(preparation)
    }

    fn isolate(&self, container: &ContainerId, pid: u32) -> Result<(), IsolatorError> {
        self.pool.watched().first_processes.insert(container.clone(), pid);
        Ok(())
    }

    fn resume(&self, config: &ContainerConfig) {
        self.pool.resume(config);
        if let Some(pid) = config.recovered_pid {
            self.pool.watched().first_processes.insert(config.id.clone(), pid);
        }
    }

    fn watch(&self, container: &ContainerId) -> Option<Future<Limitation>> {
        self.pool.watch(container)
    }

    fn update(
        &self,
        container: &ContainerId,
        resources: &[Resource],
        _: ResourceLimits,
    ) -> Result<(), IsolatorError> {
        if container.parent.is_some() {
            return Ok(());
        }
        let shared_gpu = self.pool.assignments().share_of(container).map(|share| share.gpu.clone());
        self.assign(container, &Demand::of(resources, shared_gpu.as_ref()))
    }

    fn recover(&self, running: &[ContainerId]) -> Result<(), IsolatorError> {
        self.devices.forget_all_but(running);
        let mut assignments = self.pool.assignments();
        for container in running.iter().filter(|id| id.parent.is_none()) {
            let devices = self.devices.allowed(container).into_iter();
            let gpus = devices.filter(|(major, _)| *major == MAJOR).map(|(_, minor)| minor);
            assignments.restore(container, gpus);
        }
        Ok(())
    }

    fn cleanup(&self, container: &ContainerId) -> Result<(), IsolatorError> {
        self.devices.forget(container);
        self.pool.release(container);
        Ok(())
    }
}
