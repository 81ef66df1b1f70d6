//! `cgroups/devices`: only harmless devices can be used.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use api::v1::{ContainerId, Resource};
use cgroups_rs::fs::devices::{DevicePermissions, DeviceType, DevicesController};
use cgroups_rs::fs::{Cgroup, DeviceResource, error::Error};
use rustix::fs::{XattrFlags, getxattr, setxattr};

use super::{Cgroups, Controller, device_program};
use crate::containers::Ceiling;
use crate::containers::isolators::{IsolatorError, gpu};

pub(super) const NAME: &str = "cgroups/devices";

/// Character devices with their numbers; -1 means all. Those of terminals, `/dev/net/tun`, `null`, `zero`, `full`, `random` and
/// `urandom`.
const ALLOWED: [(i64, i64); 12] =
    [(5, 1), (4, 0), (4, 1), (136, -1), (5, 2), (10, 200), (1, 3), (1, 5), (1, 7), (5, 0), (1, 9), (1, 8)];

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
        _limits: Ceiling,
        is_new: bool,
    ) -> Result<(), Error> {
        let Some(devices) = group.controller_of::<DevicesController>().filter(|_| is_new) else {
            return Ok(());
        };
        devices.deny_device(DeviceType::All, -1, -1, &DevicePermissions::all())?;
        // Device files may be made, but not opened.
        for kind in [DeviceType::Char, DeviceType::Block] {
            devices.allow_device(kind, -1, -1, &[DevicePermissions::MkNod])?;
        }
        ALLOWED.iter().try_for_each(|(major, minor)| {
            devices.allow_device(DeviceType::Char, *major, *minor, &DevicePermissions::all())
        })
    }
}

/// Where a group of version 2 notes its GPUs: the kernel does not tell which devices it can use. Only root reads and writes it.
const ATTRIBUTE: &str = "trusted.mesos.devices";

fn noted(group: &Path) -> BTreeSet<(u32, u32)> {
    let mut text = [0; 4096];
    let n = getxattr(group, ATTRIBUTE, &mut text[..]).unwrap_or(0);
    let text = String::from_utf8_lossy(&text[..n]).into_owned();
    let pairs = text.split(' ').filter_map(|device| device.split_once(':'));
    pairs.filter_map(|(major, minor)| Some((major.parse().ok()?, minor.parse().ok()?))).collect()
}

fn note(group: &Path, devices: &BTreeSet<(u32, u32)>) -> io::Result<()> {
    let text: Vec<_> = devices.iter().map(|(major, minor)| format!("{major}:{minor}")).collect();
    Ok(setxattr(group, ATTRIBUTE, text.join(" ").as_bytes(), XattrFlags::empty())?)
}

/// Changes the devices of a group of version 2. If the agent ends in between, the note has a device too many, never one too few: another
/// container does not get it.
fn change(group: &Path, device: (u32, u32), is_allowed: bool) -> io::Result<()> {
    let mut devices = noted(group);
    if is_allowed {
        devices.insert(device);
        note(group, &devices)?;
    } else {
        devices.remove(&device);
    }
    let own = devices.iter().map(|(major, minor)| (i64::from(*major), i64::from(*minor)));
    device_program::limit(group, &ALLOWED.into_iter().chain(own).collect::<Vec<_>>())?;
    if is_allowed { Ok(()) } else { note(group, &devices) }
}

/// Containers with GPUs may open more.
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
            return noted(&self.directory(container)).into_iter().collect();
        }
        let group = self.group(container);
        let devices = group.controller_of::<DevicesController>();
        let allowed = devices.and_then(|devices| devices.allowed_devices().ok()).unwrap_or_default();
        // Rules for all devices of a kind have negative numbers.
        let number = |it: &DeviceResource| Some((it.major.try_into().ok()?, it.minor.try_into().ok()?));
        allowed.iter().filter_map(number).collect()
    }
}
