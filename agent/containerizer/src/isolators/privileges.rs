//! `posix/rlimits`, `linux/nnp` and `linux/capabilities`: restrict the privileges of a container's processes.

use std::io;

use mesos_api::v1::capability_info::Capability;
use mesos_api::v1::{CapabilityInfo, ContainerId, LinuxInfo};

use super::inherited::Inherited;
use crate::plan::{Capabilities, ContainerConfig, IsolationFeature, Isolator, IsolatorError, Preparation};
use crate::sandbox::owner_of;

/// The offset between a capability's number in the Mesos API and in the kernel.
const API_OFFSET: i32 = 1000;

pub(super) struct Limits;

impl Isolator for Limits {
    fn name(&self) -> &'static str {
        "posix/rlimits"
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        let asked = config.container.as_ref().and_then(|container| container.rlimit_info.as_ref());
        let mut limits = Vec::new();
        for limit in asked.iter().flat_map(|info| &info.rlimits) {
            limits.push((
                limit.r#type() as i32,
                match (limit.soft, limit.hard) {
                    (Some(soft), Some(hard)) if soft <= hard => Some([soft, hard]),
                    (None, None) => None,
                    _ => return Err(refused("posix/rlimits", PrivilegeError::InvalidRlimit)),
                },
            ));
        }
        Ok(Preparation { grants: vec![IsolationFeature::Limits], limits, ..Preparation::default() })
    }
}

/// A container's rlimits or capabilities are refused. Capabilities are given by their kernel numbers.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum PrivilegeError {
    #[error("an rlimit needs both a soft and a hard value, with soft at most hard, or neither")]
    InvalidRlimit,
    #[error("containers on this agent may not have {}: its --bounding_capabilities do not include it", name_of(*.0))]
    OutsideBoundingSet(u8),
    #[error("only root may have {}: the agent's --effective_capabilities do not include it", name_of(*.0))]
    RootOnly(u8),
}

fn refused(isolator: &'static str, why: PrivilegeError) -> IsolatorError {
    IsolatorError { isolator, what: "accept the container".to_owned(), source: io::Error::other(why) }
}

pub(super) struct NoNewPrivileges;

impl Isolator for NoNewPrivileges {
    fn name(&self) -> &'static str {
        "linux/nnp"
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        // A volume may have setuid programs that the user could not otherwise reach.
        let has_volumes = config.container.as_ref().is_some_and(|it| !it.volumes.is_empty());
        Ok(Preparation { no_new_privileges: !config.is_login() || has_volumes, ..Preparation::default() })
    }
}

/// The default (`effective`) and maximum (`bounding`) capabilities of containers. `None` means unrestricted.
#[derive(Debug, Clone, Default)]
pub struct AllowedCapabilities {
    /// `--effective_capabilities`: the default effective set.
    pub effective: Option<CapabilityInfo>,
    /// `--bounding_capabilities`: the largest set that a container may request. See capabilities(7).
    pub bounding: Option<CapabilityInfo>,
}

/// The capabilities that Docker grants by default, except MKNOD.
const DEFAULT_CAPABILITIES: [Capability; 13] = {
    use Capability::*;
    [
        AuditWrite,
        Chown,
        DacOverride,
        Fowner,
        Fsetid,
        Kill,
        NetBindService,
        NetRaw,
        Setfcap,
        Setgid,
        Setpcap,
        Setuid,
        SysChroot,
    ]
};

/// Returns the kernel's numbers of [`DEFAULT_CAPABILITIES`].
pub(crate) fn default_capability_numbers() -> Vec<u8> {
    DEFAULT_CAPABILITIES.map(|it| (it as i32 - API_OFFSET) as u8).into()
}

/// Returns the capabilities that Docker grants by default, as far as the agent has them itself. MKNOD needs the devices
/// cgroup, without which root in a container could create and open the device file of the host's disk.
pub fn default_bounding_set(limits_devices: bool) -> CapabilityInfo {
    let held = caps::read(None, caps::CapSet::Permitted).unwrap_or_default();
    let is_held = |number: &i32| held.iter().any(|it| i32::from(it.index()) + API_OFFSET == *number);
    let wanted = DEFAULT_CAPABILITIES.into_iter().chain(limits_devices.then_some(Capability::Mknod));
    CapabilityInfo { capabilities: wanted.map(|it| it as i32).filter(is_held).collect() }
}

pub(super) struct LinuxCapabilities {
    allowed: AllowedCapabilities,
    given: Inherited<GrantedCapabilities>,
}

#[derive(Clone)]
struct GrantedCapabilities {
    capabilities: Capabilities,
    is_root: bool,
}

/// The only capability that any user may request within the bounding set. Most others allow escalating to
/// root or reading other users' data. See capabilities(7).
const UNPRIVILEGED_CAPABILITY: u8 = (Capability::NetBindService as i32 - API_OFFSET) as u8;

fn name_of(number: u8) -> String {
    let known = Capability::try_from(i32::from(number) + API_OFFSET);
    known.map_or_else(|_| number.to_string(), |it| it.as_str_name().to_owned())
}

fn runs_as_root(config: &ContainerConfig) -> bool {
    let is_mapped_root = config.account.as_ref().is_some_and(|it| it.team_ids.is_some() && it.uid == 0);
    is_mapped_root || matches!(owner_of(config), Ok(None)) && nix::unistd::geteuid().is_root()
}

fn numbers(info: &CapabilityInfo) -> Vec<u8> {
    info.capabilities.iter().filter_map(|it| u8::try_from(it - API_OFFSET).ok()).collect()
}

impl LinuxCapabilities {
    pub(super) fn new(allowed: AllowedCapabilities) -> LinuxCapabilities {
        LinuxCapabilities { allowed, given: Inherited::default() }
    }

    /// Computes a container's capabilities. `None` keeps the kernel's default: all for root and none for
    /// other users.
    ///
    /// The bounding set is only an upper limit. Root gets all of it unless an effective set is specified. Any
    /// other user gets at most `--effective_capabilities`, plus [`UNPRIVILEGED_CAPABILITY`] on request.
    fn of(&self, config: &ContainerConfig, is_root: bool) -> Result<Option<Capabilities>, PrivilegeError> {
        if config.is_login() && !is_root {
            // A setuid program needs the whole bounding set.
            return Ok(None);
        }
        let linux = config.container.as_ref().and_then(|container| container.linux_info.as_ref());
        let none = LinuxInfo::default();
        let linux = linux.unwrap_or(&none);
        let asked = linux.effective_capabilities.as_ref().or(linux.capability_info.as_ref()).map(numbers);
        let bounding = linux.bounding_capabilities.as_ref().map(numbers);
        let granted = self.allowed.effective.as_ref().map(numbers);
        let is_granted = |number: &u8| granted.as_ref().is_some_and(|it| it.contains(number));
        if asked.is_none()
            && bounding.is_none()
            && let Some(GrantedCapabilities { mut capabilities, is_root: outer_is_root }) =
                self.given.of_ancestor(&config.id)
        {
            if outer_is_root && !is_root {
                capabilities.effective.retain(is_granted);
            } else if is_root && !outer_is_root {
                capabilities.effective = granted.unwrap_or_else(|| capabilities.bounding.clone());
            }
            return Ok(Some(capabilities));
        }
        let most = self.allowed.bounding.as_ref().map(numbers).or_else(|| granted.clone());
        let effective = asked.or_else(|| granted.clone());
        let bounding = bounding.or_else(|| self.allowed.bounding.as_ref().map(numbers));
        let Some(bounding) = bounding.or_else(|| effective.clone()) else { return Ok(None) };
        let effective = effective.unwrap_or_else(|| if is_root { bounding.clone() } else { Vec::new() });
        let exceeds = |number: &&u8| most.as_ref().is_some_and(|most| !most.contains(number));
        if let Some(excess) = bounding.iter().chain(&effective).find(exceeds) {
            return Err(PrivilegeError::OutsideBoundingSet(*excess));
        }
        if let Some(excess) =
            effective.iter().find(|it| !is_root && **it != UNPRIVILEGED_CAPABILITY && !is_granted(it))
        {
            return Err(PrivilegeError::RootOnly(*excess));
        }
        Ok(Some(Capabilities { effective, bounding }))
    }
}

impl Isolator for LinuxCapabilities {
    fn name(&self) -> &'static str {
        "linux/capabilities"
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        let is_root = runs_as_root(config);
        let capabilities = self.of(config, is_root).map_err(|why| refused(self.name(), why))?;
        if let Some(capabilities) = capabilities.clone() {
            self.given.insert(&config.id, GrantedCapabilities { capabilities, is_root });
        }
        Ok(Preparation {
            grants: vec![IsolationFeature::Capabilities],
            capabilities,
            ..Preparation::default()
        })
    }

    fn resume(&self, config: &ContainerConfig) {
        let linux = config.container.as_ref().and_then(|container| container.linux_info.as_ref());
        let asks = linux.is_some_and(|it| {
            it.effective_capabilities.is_some()
                || it.capability_info.is_some()
                || it.bounding_capabilities.is_some()
        });
        if config.id.parent.is_some() && !asks {
            // It inherits its parent's capabilities, and the parent may be recovered later.
            return;
        }
        let is_root = runs_as_root(config);
        match self.of(config, is_root) {
            Ok(Some(capabilities)) => {
                self.given.insert(&config.id, GrantedCapabilities { capabilities, is_root })
            }
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(container = %config.id, error = error.to_string(), "nested containers will get the default capabilities");
            }
        }
    }

    fn cleanup(&self, container: &ContainerId) -> Result<(), IsolatorError> {
        self.given.forget(container);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use mesos_api::v1::ContainerInfo;

    use super::*;

    #[test]
    fn nested_container_inherits_capabilities() {
        let some = |names: &[i32]| Some(CapabilityInfo { capabilities: names.to_vec() });
        let isolator =
            LinuxCapabilities::new(AllowedCapabilities { effective: some(&[1000, 1001]), bounding: None });
        let config = |id: ContainerId, wanted: Option<CapabilityInfo>| {
            let linux_info =
                wanted.map(|it| LinuxInfo { effective_capabilities: Some(it), ..Default::default() });
            let container = Some(ContainerInfo { linux_info, ..Default::default() });
            ContainerConfig { id, container, ..ContainerConfig::default() }
        };
        let of = |isolator: &LinuxCapabilities, config: &ContainerConfig| {
            isolator.prepare(config).unwrap().capabilities.unwrap().effective
        };
        let outer = ContainerId::from("c");
        assert_eq!(of(&isolator, &config(outer.clone(), some(&[1001]))), [1]);
        assert_eq!(of(&isolator, &config(outer.child("session"), None)), [1]);
        assert_eq!(of(&isolator, &config(outer.child("own"), some(&[1000]))), [0]);
        // After a restart, the agent knows only what the container requested.
        let next =
            LinuxCapabilities::new(AllowedCapabilities { effective: some(&[1000, 1001]), bounding: None });
        next.resume(&config(outer.clone(), some(&[1001])));
        assert_eq!(of(&next, &config(outer.child("later"), None)), [1]);
        next.cleanup(&outer).unwrap();
        assert_eq!(of(&next, &config("d".into(), None)), [0, 1]);
    }

    #[test]
    fn the_bounding_set_grants_nothing_to_other_users_than_root() {
        // CHOWN, DAC_OVERRIDE, NET_BIND_SERVICE
        let some = |names: &[i32]| CapabilityInfo { capabilities: names.to_vec() };
        let bounding = Some(some(&[1000, 1001, 1010]));
        let isolator =
            LinuxCapabilities::new(AllowedCapabilities { effective: None, bounding: bounding.clone() });
        let of = |isolator: &LinuxCapabilities, id: ContainerId, asked: &[i32], is_root| {
            let effective_capabilities = (!asked.is_empty()).then(|| some(asked));
            let linux_info = Some(LinuxInfo { effective_capabilities, ..Default::default() });
            let container = Some(ContainerInfo { linux_info, ..Default::default() });
            let config = ContainerConfig { id, container, ..ContainerConfig::default() };
            isolator.of(&config, is_root).map(|it| it.unwrap().effective)
        };
        assert_eq!(of(&isolator, "c".into(), &[], true), Ok(vec![0, 1, 10]));
        assert_eq!(of(&isolator, "c".into(), &[], false), Ok(vec![]));
        assert_eq!(of(&isolator, "c".into(), &[1010], false), Ok(vec![10]));
        let error = of(&isolator, "c".into(), &[1001], false).unwrap_err().to_string();
        assert!(error.contains("DAC_OVERRIDE"), "{error:?}");
        // A task does not inherit the capabilities of an executor that runs as root.
        let capabilities = Capabilities { effective: vec![0, 1, 10], bounding: vec![0, 1, 10] };
        isolator.given.insert(&"c".into(), GrantedCapabilities { capabilities, is_root: true });
        assert_eq!(of(&isolator, ContainerId::from("c").child("task"), &[], false), Ok(vec![]));
        let without_flags = LinuxCapabilities::new(AllowedCapabilities::default());
        assert!(of(&without_flags, "c".into(), &[1001], false).is_err());
        let granting =
            LinuxCapabilities::new(AllowedCapabilities { effective: Some(some(&[1000])), bounding });
        assert_eq!(of(&granting, "c".into(), &[1000], false), Ok(vec![0]));
    }
}
