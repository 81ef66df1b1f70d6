//! `gpu/nvidia`: each container has the GPUs that are its own, and can open no others.
//!
//! The control groups say who may open which device. So they also know, after a restart of the agent, which container has
//! which GPU, and nothing else has to remember it.

mod assignments;
mod driver;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use api::v1::{ContainerId, Resource};

use self::assignments::Assignments;
use self::driver::Driver;
pub(super) use self::driver::Nvidia;
use super::filesystem_linux::has_image;
use super::{Isolator, IsolatorError};
use crate::containers::images::Image;
use crate::containers::launch::{Mount, Preparation};
use crate::containers::{Ceiling, ContainerConfig};
use crate::resources::scalar_amount;

const NAME: &str = "gpu/nvidia";
/// The kernel's major number of GPUs.
const MAJOR: u32 = 195;
/// Every program that uses a GPU opens these, too.
const CONTROLS: [&str; 2] = ["/dev/nvidiactl", "/dev/nvidia-uvm"];
/// The same, if it is there.
const TOOLS: &str = "/dev/nvidia-uvm-tools";
/// Where images expect the programs and libraries of the driver.
const VOLUME: &str = "/usr/local/nvidia";

/// Major and minor number of a character device.
pub(super) type Device = (u32, u32);

/// Decides who may open which devices.
pub(crate) trait Devices: Send + Sync {
    fn allow(&self, container: &ContainerId, device: Device, is_allowed: bool) -> Result<(), IsolatorError>;

    /// The devices that a container may open. Empty if it does not exist.
    fn allowed(&self, container: &ContainerId) -> Vec<Device>;
}

/// What the flags say.
#[derive(Debug, Clone, Default)]
pub(crate) struct Settings {
    /// `--nvidia_gpu_devices`: positions in the list of `nvidia-smi`.
    pub(crate) devices: Option<Vec<u32>>,
    /// The `gpus` in `--resources`.
    pub(crate) named: Option<usize>,
}

impl Settings {
    /// The GPUs to offer, by their minor numbers. `found` are all, in the order of `nvidia-smi`.
    fn choose(&self, found: &[u32]) -> Result<Vec<u32>, String> {
        let (devices, n) = match (&self.devices, self.named) {
            (None, None) => return Ok(found.to_vec()),
            (None, Some(0)) => return Ok(Vec::new()),
            (Some(devices), Some(n)) => (devices, n),
            (Some(_), None) | (None, Some(_)) => {
                return Err("--nvidia_gpu_devices=0,1 needs --resources=gpus:2, and the reverse".to_owned());
            }
        };
        let mut chosen = Vec::new();
        for at in devices {
            let minor = found.get(*at as usize).ok_or_else(|| {
                format!("--nvidia_gpu_devices: there is no GPU {at}; `nvidia-smi -L` lists {}", found.len())
            })?;
            if chosen.contains(minor) {
                return Err(format!("--nvidia_gpu_devices names GPU {at} twice"));
            }
            chosen.push(*minor);
        }
        if chosen.len() != n {
            let of_flag = chosen.len();
            return Err(format!("--nvidia_gpu_devices names {of_flag} GPUs, but --resources has gpus:{n}"));
        }
        Ok(chosen)
    }
}

pub(super) struct Gpus {
    devices: Arc<dyn Devices>,
    n: usize,
    assignments: Mutex<Assignments>,
    controls: Vec<Device>,
    /// All device files of the driver. Containers with an image see them, and can open those that are their own.
    files: Vec<PathBuf>,
    /// The driver's programs and libraries, and where images expect them.
    volume: Vec<Mount>,
}

impl Gpus {
    /// Finds the GPUs. The error says what is missing.
    pub(super) fn new(
        driver: &dyn Driver,
        settings: &Settings,
        devices: Arc<dyn Devices>,
    ) -> Result<Gpus, String> {
        let gpus = settings.choose(&driver.gpus()?)?;
        let mut files: Vec<_> =
            gpus.iter().map(|minor| PathBuf::from(format!("/dev/nvidia{minor}"))).collect();
        files.extend(CONTROLS.map(PathBuf::from));
        if let Some(missing) = files.iter().find(|path| driver.number(path).is_none()) {
            let missing = missing.display();
            return Err(format!("`{NAME}` needs {missing}, which `nvidia-modprobe -u -c=0` makes for GPU 0"));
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
        Ok(Gpus {
            devices,
            n: gpus.len(),
            volume: volume.collect(),
            assignments: Mutex::new(Assignments::new(gpus)),
            controls,
            files,
        })
    }

    /// Gives a container as many GPUs as its resources say.
    fn assign(&self, container: &ContainerId, resources: &[Resource]) -> Result<(), IsolatorError> {
        let n = scalar_amount(resources, "gpus") as usize;
        let mut assignments = self.assignments.lock().unwrap_or_else(PoisonError::into_inner);
        let change = assignments.resize(container, n).map_err(|n_free| IsolatorError {
            isolator: NAME,
            what: format!("give {container} {n} GPUs"),
            source: io::Error::other(format!("free GPUs: {n_free}")),
        })?;
        let set = |gpus: Vec<u32>, is_allowed| {
            gpus.into_iter().try_for_each(|minor| self.devices.allow(container, (MAJOR, minor), is_allowed))
        };
        set(change.lost, false)?;
        set(change.gained, true)
    }
}

/// Whether an image wants the files of the driver. The label is that of older images.
fn wants_driver(image: &Image) -> bool {
    let variable = image.runtime.env.iter().find_map(|it| it.strip_prefix("NVIDIA_VISIBLE_DEVICES="));
    match variable {
        Some(devices) => !matches!(devices, "" | "void"),
        None => image.runtime.labels.iter().flatten().any(|(name, _)| name == "com.nvidia.volumes.needed"),
    }
}

impl Isolator for Gpus {
    fn name(&self) -> &'static str {
        NAME
    }

    fn gpus(&self) -> Option<usize> {
        Some(self.n)
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        // What is inside another container shares its control group, and so its GPUs.
        if config.id.parent.is_none() {
            self.controls.iter().try_for_each(|device| self.devices.allow(&config.id, *device, true))?;
            self.assign(&config.id, &config.resources)?;
        }
        let mut mounts = Vec::new();
        if has_image(config.container.as_ref()) {
            let same =
                |path: &PathBuf| Mount { source: path.clone(), target: path.clone(), ..Mount::default() };
            mounts.extend(self.files.iter().map(same));
        }
        if config.image.as_ref().is_some_and(|image| wants_driver(image)) {
            mounts.extend(self.volume.iter().cloned());
        }
        Ok(Preparation { mounts, ..Preparation::default() })
    }

    fn update(
        &self,
        container: &ContainerId,
        resources: &[Resource],
        _: Ceiling,
    ) -> Result<(), IsolatorError> {
        if container.parent.is_none() { self.assign(container, resources) } else { Ok(()) }
    }

    fn recover(&self, running: &[ContainerId]) -> Result<(), IsolatorError> {
        let mut assignments = self.assignments.lock().unwrap_or_else(PoisonError::into_inner);
        for container in running.iter().filter(|id| id.parent.is_none()) {
            let devices = self.devices.allowed(container).into_iter();
            let gpus = devices.filter(|(major, _)| *major == MAJOR).map(|(_, minor)| minor);
            assignments.restore(container, gpus);
        }
        Ok(())
    }

    fn cleanup(&self, container: &ContainerId) -> Result<(), IsolatorError> {
        self.assignments.lock().unwrap_or_else(PoisonError::into_inner).release(container);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
