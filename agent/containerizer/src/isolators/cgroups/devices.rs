//! `cgroups/devices`: restricts a container to an allowlist of safe devices. A login job may open all but NVIDIA's GPUs.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::path::Path;

use cgroups_rs::fs::devices::{DevicePermissions, DeviceType, DevicesController};
use cgroups_rs::fs::error::Error;
use cgroups_rs::fs::{Cgroup, DeviceResource};
use mesos_api::process_options::JobProfile;
use mesos_api::v1::{ContainerId, Resource};
use rustix::fs::{XattrFlags, getxattr, setxattr};

use super::{Cgroups, Controller, device_program, job};
use crate::isolators::gpu;
use crate::plan::{IsolatorError, ResourceLimits};

pub(super) const NAME: &str = "cgroups/devices";

/// The allowed character devices as `(major, minor)`, where -1 is a wildcard: pseudoterminals, `/dev/net/tun`,
/// `null`, `zero`, `full`, `random` and `urandom`. Unlike in Apache Mesos, the host's consoles are not allowed.
const ALLOWED: [(i64, i64); 9] =
    [(136, -1), (5, 2), (10, 200), (1, 3), (1, 5), (1, 7), (5, 0), (1, 9), (1, 8)];

/// `CHRDEV_MAJOR_MAX` in linux/fs.h.
const MAJORS: u32 = 512;

pub(super) struct Devices;

impl Controller for Devices {
    fn name(&self) -> &'static str {
        NAME
    }

    fn needs(&self) -> [&'static [&'static str]; 2] {
        [&["devices"], &[]]
    }

    fn devices(&self) -> Option<&'static [(i64, i64)]> {
        Some(&ALLOWED)
    }

    fn limit(
        &self,
        group: &Cgroup,
        _resources: &[Resource],
        _limits: ResourceLimits,
        is_new: bool,
    ) -> Result<(), Error> {
        let Some(devices) = group.controller_of::<DevicesController>().filter(|_| is_new) else {
            return Ok(());
        };
        devices.deny_device(DeviceType::All, -1, -1, &DevicePermissions::all())?;
        // Allow creating any device node, but not opening it.
        for kind in [DeviceType::Char, DeviceType::Block] {
            devices.allow_device(kind, -1, -1, &[DevicePermissions::MkNod])?;
        }
        ALLOWED.iter().try_for_each(|(major, minor)| {
            devices.allow_device(DeviceType::Char, *major, *minor, &DevicePermissions::all())
        })
    }
}

fn is_login(group: &Path) -> bool {
    job::profile(group) == Some(JobProfile::Login)
}

/// Extends the allowlist of a login job's v1 cgroup. A denylist would be shorter, but the kernel does not list its entries, from which GPUs are recovered.
pub(super) fn allow_login(group: &Path) -> io::Result<()> {
    if !is_login(group) {
        return Ok(());
    }
    let mut file = File::options().write(true).open(group.join("devices.allow"))?;
    let characters = (1..MAJORS).filter(|it| *it != gpu::MAJOR).map(|major| format!("c {major}:* rw"));
    characters.chain(["b *:* rw".to_owned()]).try_for_each(|rule| match file.write_all(rule.as_bytes()) {
        // The agent's own cgroup lacks the device.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        result => result,
    })
}

/// Replaces the program of a v2 cgroup.
pub(super) fn attach(group: &Path, allowed: &[(i64, i64)]) -> io::Result<()> {
    device_program::limit(group, allowed, is_login(group).then_some(gpu::MAJOR))
}

/// The extended attribute in which a v2 cgroup records its GPUs, because the kernel does not list the allowed
/// devices. Only root can read or write it.
const ATTRIBUTE: &str = "trusted.mesos.devices";

fn recorded_devices(group: &Path) -> BTreeSet<(u32, u32)> {
    let mut text = [0; 4096];
    let n = getxattr(group, ATTRIBUTE, &mut text[..]).unwrap_or(0);
    let text = String::from_utf8_lossy(&text[..n]).into_owned();
    let pairs = text.split(' ').filter_map(|device| device.split_once(':'));
    pairs.filter_map(|(major, minor)| Some((major.parse().ok()?, minor.parse().ok()?))).collect()
}

fn record_devices(group: &Path, devices: &BTreeSet<(u32, u32)>) -> io::Result<()> {
    let text: Vec<_> = devices.iter().map(|(major, minor)| format!("{major}:{minor}")).collect();
    Ok(setxattr(group, ATTRIBUTE, text.join(" ").as_bytes(), XattrFlags::empty())?)
}

/// Allows or denies a device in a v2 cgroup. The steps are ordered so that after a crash the record is a
/// superset of the allowed devices, and no GPU is assigned twice.
fn change(group: &Path, device: (u32, u32), is_allowed: bool) -> io::Result<()> {
    let mut devices = recorded_devices(group);
    if is_allowed {
        devices.insert(device);
        record_devices(group, &devices)?;
    } else {
        devices.remove(&device);
    }
    let own = devices.iter().map(|(major, minor)| (i64::from(*major), i64::from(*minor)));
    attach(group, &ALLOWED.into_iter().chain(own).collect::<Vec<_>>())?;
    if is_allowed { Ok(()) } else { record_devices(group, &devices) }
}

/// Grants containers access to their GPUs.
impl gpu::Devices for Cgroups {
    fn allow(
        &self,
        container: &ContainerId,
        (major, minor): (u32, u32),
        is_allowed: bool,
    ) -> Result<(), IsolatorError> {
        if self.is_v2 {
            return change(&self.directory(container), (major, minor), is_allowed).map_err(|source| {
                let what = format!("change the devices of {container}");
                IsolatorError { isolator: NAME, what, source }
            });
        }
        let group = self.group(container);
        let Some(devices) = group.controller_of::<DevicesController>() else { return Ok(()) };
        let change =
            if is_allowed { DevicesController::allow_device } else { DevicesController::deny_device };
        let all = [DevicePermissions::Read, DevicePermissions::Write];
        change(devices, DeviceType::Char, major.into(), minor.into(), &all)
            .map_err(self.failed("change the devices in", container))
    }

    fn allowed(&self, container: &ContainerId) -> Vec<(u32, u32)> {
        if self.is_v2 {
            return recorded_devices(&self.directory(container)).into_iter().collect();
        }
        let group = self.group(container);
        let devices = group.controller_of::<DevicesController>();
        let allowed = devices.and_then(|devices| devices.allowed_devices().ok()).unwrap_or_default();
        // Skip wildcard rules, which have negative numbers.
        let number = |it: &DeviceResource| Some((it.major.try_into().ok()?, it.minor.try_into().ok()?));
        allowed.iter().filter_map(number).collect()
    }
}
