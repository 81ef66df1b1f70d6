//! Applies a task's [`Security`] options to its launch plan. They never reach beyond the container's own namespaces.

use std::collections::BTreeSet;

use libprocess::quoted;
use mesos_api::process_options::{Security, SysctlNamespace};

use super::launch::{Capabilities, LaunchPlan, Namespace};

/// An option would affect the host, or would have no effect.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SecurityError {
    #[error("there is no capability `{}`", quoted(.0))]
    UnknownCapability(String),
    #[error(
        "the capability {0} can be added only to a team's image, on an agent without --bounding_capabilities"
    )]
    HostCapability(caps::Capability),
    #[error("`cap_add` and `cap_drop` need an image, or an agent with the isolator linux/capabilities")]
    NoCapabilities,
    #[error("the sysctl `{}` does not belong to a namespace of the container alone", quoted(.0))]
    HostSysctl(String),
    #[error("`read_only` needs an image")]
    NoImage,
}

const ALL: &str = "ALL";

impl LaunchPlan {
    /// Applies the options that a container passes on to its checks and sessions. If `is_limited`, the operator has chosen the
    /// capabilities, so none can be added.
    pub(crate) fn restrict_process(
        &mut self,
        security: &Security,
        is_limited: bool,
    ) -> Result<(), SecurityError> {
        let is_mapped = self.team_ids().is_some();
        self.no_new_privileges = security.no_new_privileges || self.no_new_privileges && !is_mapped;
        if security.cap_add.is_empty() && security.cap_drop.is_empty() {
            return Ok(());
        }
        let is_root = self.account.as_ref().map_or(self.user.is_none(), |it| it.uid == 0);
        let Capabilities { effective, bounding } =
            self.capabilities.as_mut().ok_or(SecurityError::NoCapabilities)?;
        let wanted = adjusted(bounding, security)?;
        let added = caps::all()
            .into_iter()
            .filter(|it| wanted.contains(&it.index()) && !bounding.contains(&it.index()));
        let has_user_namespace = is_mapped || self.is_rootless;
        let may_add = has_user_namespace && !is_limited;
        if !may_add && let Some(added) = added.min_by_key(|it| it.index()) {
            return Err(SecurityError::HostCapability(added));
        }
        // As under Docker, another user than root gains capabilities only from a program's file.
        *effective = wanted
            .iter()
            .copied()
            .filter(|it| effective.contains(it) || is_root && !bounding.contains(it))
            .collect();
        *bounding = wanted.into_iter().collect();
        Ok(())
    }

    /// Applies the options for the container's own filesystem and namespaces.
    pub(crate) fn restrict_container(&mut self, security: &Security) -> Result<(), SecurityError> {
        if security.read_only && self.root.is_none() {
            return Err(SecurityError::NoImage);
        }
        for name in security.sysctls.keys() {
            let is_own = match SysctlNamespace::of(name) {
                Some(SysctlNamespace::Network) => self.network.is_some() || self.slirp.is_some(),
                Some(SysctlNamespace::Ipc) => self.namespaces.contains(&Namespace::Ipc),
                None => false,
            };
            // A nested container may see a `/proc` that its parent has made.
            if !is_own || self.enter.is_some() {
                return Err(SecurityError::HostSysctl(name.clone()));
            }
        }
        (self.is_read_only, self.sysctls) = (security.read_only, security.sysctls.clone());
        Ok(())
    }
}

/// Returns the bounding set that `docker run` would make of `default`.
fn adjusted(default: &[u8], security: &Security) -> Result<BTreeSet<u8>, SecurityError> {
    let (added, dropped) = (numbers(&security.cap_add)?, numbers(&security.cap_drop)?);
    Ok(if security.cap_add.contains(ALL) {
        caps::all().iter().map(|it| it.index()).filter(|it| !dropped.contains(it)).collect()
    } else if security.cap_drop.contains(ALL) {
        added
    } else {
        default.iter().copied().filter(|it| !dropped.contains(it)).chain(added).collect()
    })
}

fn numbers(names: &BTreeSet<String>) -> Result<BTreeSet<u8>, SecurityError> {
    let number = |name: &String| match format!("CAP_{name}").parse::<caps::Capability>() {
        Ok(capability) => Ok(capability.index()),
        Err(_) => Err(SecurityError::UnknownCapability(name.clone())),
    };
    names.iter().filter(|it| *it != ALL).map(number).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capabilities_are_added_and_dropped_as_under_docker() {
        let of = |add: &str, drop: &str| {
            let [cap_add, cap_drop] =
                [add, drop].map(|it| it.split_whitespace().map(str::to_owned).collect());
            adjusted(&[0, 5], &Security { cap_add, cap_drop, ..Security::default() }).map(Vec::from_iter)
        };
        assert_eq!(of("NET_ADMIN", "KILL"), Ok(vec![0, 12]));
        assert_eq!(of("KILL", "ALL"), Ok(vec![5]));
        assert_eq!(of("ALL", "CHOWN").unwrap()[..2], [1, 2]);
        assert_eq!(of("FLY", ""), Err(SecurityError::UnknownCapability("FLY".to_owned())));
    }
}
