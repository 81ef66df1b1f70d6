//! `gpu/nvidia`: assigns GPUs to containers and denies access to all other GPUs.
//!
//! The devices cgroup enforces the access. It is also the only record of the assignments, which are recovered
//! from it after an agent restart. Docker containers take their GPUs from the same [`GpuPool`].

mod assignments;
mod driver;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesos_api::v1::{ContainerId, Resource};
use nvml_wrapper::error::NvmlError;
use serde::{Deserialize, Serialize};

use self::assignments::{AssignmentChange, Assignments};
use self::driver::Driver;
pub(super) use self::driver::Nvidia;
pub use self::driver::{DetectedGpus, detect};
use super::filesystem_linux::has_image;
use crate::host::machine::scalar_amount;
use crate::plan::{ContainerConfig, Image, Isolator, IsolatorError, Mount, Preparation, ResourceLimits};

const NAME: &str = "gpu/nvidia";
/// The major device number of NVIDIA GPUs.
pub(super) const MAJOR: u32 = 195;
/// The control devices that every GPU program also opens.
const CONTROLS: [&str; 2] = ["/dev/nvidiactl", "/dev/nvidia-uvm"];
/// An optional control device.
const TOOLS: &str = "/dev/nvidia-uvm-tools";
/// Where images expect the driver's binaries and libraries.
const VOLUME: &str = "/usr/local/nvidia";
/// How long a container waits for GPUs. A terminal task's GPUs are offered again before its container is destroyed.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);

/// Major and minor number of a character device.
pub(super) type Device = (u32, u32);

/// Controls which devices a container may open.
pub(crate) trait Devices: Send + Sync {
    fn allow(&self, container: &ContainerId, device: Device, is_allowed: bool) -> Result<(), IsolatorError>;

    /// Returns the devices that a container may open. Empty if the container does not exist.
    fn allowed(&self, container: &ContainerId) -> Vec<Device>;
}

/// The GPU settings from the agent's flags.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// `--nvidia_gpu_devices`: indices into the `nvidia-smi` list.
    pub devices: Option<Vec<u32>>,
    /// The `gpus` in `--resources`.
    pub named: Option<usize>,
}

/// `gpu/nvidia` cannot be set up. Each message includes its cause.
#[derive(Debug, thiserror::Error)]
pub enum GpuError {
    /// `--isolation` does not include the device controller.
    #[error("`gpu/nvidia` needs `cgroups/devices`, too, to isolate the GPUs")]
    NoDeviceCgroup,
    /// dlopen(3) from a static binary would load a second C library, and may crash.
    #[error("`gpu/nvidia` needs NVML, which the static binary cannot load; install the .deb or .rpm package")]
    StaticBinary,
    /// dlopen(3) of NVML failed.
    #[error("`gpu/nvidia` needs NVIDIA's driver, whose libnvidia-ml.so.1 cannot be loaded: {0}")]
    LoadLibrary(Box<dyn std::error::Error + Send + Sync>),
    /// NVML could not list the GPUs.
    #[error("`gpu/nvidia` found NVIDIA's driver, but NVML failed: {0}")]
    Nvml(NvmlError),
    /// This device file does not exist.
    #[error("`{NAME}` needs {0}, which `nvidia-modprobe -u -c=0` makes for GPU 0")]
    NoDeviceFile(PathBuf),
    /// Only one of `--nvidia_gpu_devices` and the `gpus` resource is set.
    #[error("--nvidia_gpu_devices=0,1 needs --resources=gpus:2, and the reverse")]
    IncompleteFlags,
    /// A GPU index is out of range.
    #[error("--nvidia_gpu_devices: there is no GPU {index}; `nvidia-smi -L` lists {n_found}")]
    NoSuchGpu {
        /// The index from `--nvidia_gpu_devices`.
        index: u32,
        /// The number of GPUs in the machine.
        n_found: usize,
    },
    /// This GPU index is repeated.
    #[error("--nvidia_gpu_devices names GPU {0} twice")]
    Duplicate(u32),
    /// The two flags disagree on the number of GPUs.
    #[error("--nvidia_gpu_devices names {n_devices} GPUs, but --resources has gpus:{n_resources}")]
    CountMismatch {
        /// The length of `--nvidia_gpu_devices`.
        n_devices: usize,
        /// The `gpus` in `--resources`.
        n_resources: usize,
    },
}

impl Settings {
    /// Returns the minor numbers of the GPUs to offer. `found` lists all GPUs in `nvidia-smi` order.
    fn choose(&self, found: &[u32]) -> Result<Vec<u32>, GpuError> {
        let (devices, n) = match (&self.devices, self.named) {
            (None, None) => return Ok(found.to_vec()),
            (None, Some(0)) => return Ok(Vec::new()),
            (Some(devices), Some(n)) => (devices, n),
            (Some(_), None) | (None, Some(_)) => {
                return Err(GpuError::IncompleteFlags);
            }
        };
        let mut chosen = Vec::new();
        for at in devices {
            let minor =
                found.get(*at as usize).ok_or(GpuError::NoSuchGpu { index: *at, n_found: found.len() })?;
            if chosen.contains(minor) {
                return Err(GpuError::Duplicate(*at));
            }
            chosen.push(*minor);
        }
        if chosen.len() != n {
            return Err(GpuError::CountMismatch { n_devices: chosen.len(), n_resources: n });
        }
        Ok(chosen)
    }
}

/// An agent's GPUs, and the containers that hold them.
#[derive(Debug)]
pub struct GpuPool {
    /// The minor numbers of all GPUs, in `nvidia-smi` order.
    found: Vec<u32>,
    n: usize,
    assignments: Mutex<Assignments>,
    /// Notified when GPUs become free.
    released: Condvar,
    /// See [`RELEASE_TIMEOUT`].
    release_timeout: Duration,
    /// The device nodes of the `n` GPUs, then the control devices. Containers of type MESOS with an image see all of
    /// them, but can open only their own GPUs.
    files: Vec<PathBuf>,
    /// The mounts of the driver's binaries and libraries.
    volume: Vec<Mount>,
}

/// What a Docker container needs in order to use its GPUs. Empty if it has none.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct GpuGrant {
    /// Indices into the `nvidia-smi` list.
    pub(crate) indices: Vec<usize>,
    pub(crate) devices: Vec<PathBuf>,
    /// The driver's binaries and libraries, each with its path in the container.
    pub(crate) driver_files: Vec<(PathBuf, PathBuf)>,
}

fn device_file(minor: &u32) -> PathBuf {
    format!("/dev/nvidia{minor}").into()
}

impl GpuPool {
    fn assignments(&self) -> MutexGuard<'_, Assignments> {
        self.assignments.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Assigns a container the number of GPUs in its resources, and blocks while too few are free. Also returns the lock.
    fn resize(
        &self,
        container: &ContainerId,
        resources: &[Resource],
    ) -> Result<(AssignmentChange, MutexGuard<'_, Assignments>), IsolatorError> {
        let n = scalar_amount(resources, "gpus") as usize;
        let (mut assignments, _) = self
            .released
            .wait_timeout_while(self.assignments(), self.release_timeout, |it| n > it.n_available(container))
            .unwrap_or_else(PoisonError::into_inner);
        let change = assignments.resize(container, n).map_err(|n_free| IsolatorError {
            isolator: NAME,
            what: format!("give {container} {n} GPUs"),
            source: io::Error::other(format!("free GPUs: {n_free}")),
        })?;
        if !change.lost.is_empty() {
            self.released.notify_all();
        }
        Ok((change, assignments))
    }

    /// Assigns GPUs to a Docker container.
    pub(crate) fn grant(
        &self,
        container: &ContainerId,
        resources: &[Resource],
    ) -> Result<GpuGrant, IsolatorError> {
        let held = self.resize(container, resources)?.1.held(container);
        if held.is_empty() {
            return Ok(GpuGrant::default());
        }
        Ok(GpuGrant {
            indices: (0..self.found.len()).filter(|at| held.contains(&self.found[*at])).collect(),
            devices: held.iter().map(device_file).chain(self.files[self.n..].iter().cloned()).collect(),
            driver_files: self.volume.iter().map(|it| (it.source.clone(), it.target.clone())).collect(),
        })
    }

    pub(crate) fn n_held(&self, container: &ContainerId) -> usize {
        self.assignments().held(container).len()
    }

    /// See [`Isolator::busy_gpus`].
    pub(crate) fn busy(&self, container: &ContainerId) -> Option<f64> {
        let held = self.assignments().held(container);
        let indices =
            (0..).zip(&self.found).filter(|(_, minor)| held.contains(minor)).map(|(index, _)| index);
        (!held.is_empty()).then(|| driver::utilization(indices))?
    }

    /// Restores the `indices` of a recovered container's [`GpuGrant`].
    pub(crate) fn restore(&self, container: &ContainerId, indices: &[usize]) {
        self.assignments().restore(container, indices.iter().filter_map(|at| self.found.get(*at).copied()));
    }

    pub(crate) fn release(&self, container: &ContainerId) {
        self.assignments().release(container);
        self.released.notify_all();
    }
}

pub(super) struct Gpus {
    devices: Arc<dyn Devices>,
    pool: Arc<GpuPool>,
    controls: Vec<Device>,
}

impl Gpus {
    /// Discovers the GPUs. An error explains what is missing.
    pub(super) fn new(
        driver: &dyn Driver,
        settings: &Settings,
        devices: Arc<dyn Devices>,
    ) -> Result<Gpus, GpuError> {
        let found = driver.gpus()?;
        let gpus = settings.choose(&found)?;
        let mut files: Vec<_> = gpus.iter().map(device_file).collect();
        files.extend(CONTROLS.map(PathBuf::from));
        if let Some(missing) = files.iter().find(|path| driver.number(path).is_none()) {
            return Err(GpuError::NoDeviceFile(missing.clone()));
        }
        if driver.number(Path::new(TOOLS)).is_some() {
            files.push(TOOLS.into());
        }
        let controls = files[gpus.len()..].iter().filter_map(|path| driver.number(path)).collect();
        let volume = driver.files().into_iter().map(|(source, below)| Mount {
            source,
            target: Path::new(VOLUME).join(below),
            read_only: true,
            ..Mount::default()
        });
        let (n, assignments) = (gpus.len(), Mutex::new(Assignments::new(gpus)));
        let pool = Arc::new(GpuPool {
            found,
            n,
            assignments,
            released: Condvar::new(),
            release_timeout: RELEASE_TIMEOUT,
            files,
            volume: volume.collect(),
        });
        Ok(Gpus { devices, pool, controls })
    }

    /// Assigns a container the number of GPUs in its resources.
    fn assign(&self, container: &ContainerId, resources: &[Resource]) -> Result<(), IsolatorError> {
        // No other container may gain a GPU before this one has lost it.
        let (change, _locked) = self.pool.resize(container, resources)?;
        let set = |gpus: Vec<u32>, is_allowed| {
            gpus.into_iter().try_for_each(|minor| self.devices.allow(container, (MAJOR, minor), is_allowed))
        };
        set(change.lost, false)?;
        set(change.gained, true)
    }
}

/// Returns whether an image needs the driver's files. Older images use the label instead of the variable.
fn wants_driver(image: &Image) -> bool {
    let variable = image.runtime.env.iter().find_map(|it| it.strip_prefix("NVIDIA_VISIBLE_DEVICES="));
    match variable {
        Some(devices) => !matches!(devices, "" | "void"),
        None => image.runtime.labels.iter().flatten().any(|(name, _)| name == "com.nvidia.volumes.needed"),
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
        Some(self.pool.n)
    }

    fn busy_gpus(&self, container: &ContainerId) -> Option<f64> {
        self.pool.busy(container)
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        // A nested container gets its parent's GPUs through the cgroup.
        if config.id.parent.is_none() {
            self.controls.iter().try_for_each(|device| self.devices.allow(&config.id, *device, true))?;
            self.assign(&config.id, &config.resources)?;
        }
        let mut mounts = Vec::new();
        if has_image(config.container.as_ref()) {
            let same =
                |path: &PathBuf| Mount { source: path.clone(), target: path.clone(), ..Mount::default() };
            mounts.extend(self.pool.files.iter().map(same));
        }
        if config.image.as_ref().is_some_and(|image| wants_driver(image)) {
            mounts.extend(self.pool.volume.iter().cloned());
        }
        Ok(Preparation { mounts, ..Preparation::default() })
    }

    fn update(
        &self,
        container: &ContainerId,
        resources: &[Resource],
        _: ResourceLimits,
    ) -> Result<(), IsolatorError> {
        if container.parent.is_none() { self.assign(container, resources) } else { Ok(()) }
    }

    fn recover(&self, running: &[ContainerId]) -> Result<(), IsolatorError> {
        let mut assignments = self.pool.assignments();
        for container in running.iter().filter(|id| id.parent.is_none()) {
            let devices = self.devices.allowed(container).into_iter();
            let gpus = devices.filter(|(major, _)| *major == MAJOR).map(|(_, minor)| minor);
            assignments.restore(container, gpus);
        }
        Ok(())
    }

    fn cleanup(&self, container: &ContainerId) -> Result<(), IsolatorError> {
        self.pool.release(container);
        Ok(())
    }
}
