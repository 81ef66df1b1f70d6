//! Rejects containers that request features which the enabled isolators do not provide.
//!
//! A container never runs with less isolation than it requested. The exception is the `linux_info` of a
//! Docker container, which only causes a warning, because mesos-compose sends `cap_add` and `cap_drop` in the
//! same field. `mesos admin masters import --check` calls the same functions that refuse a launch.

use mesos_api::rates::Rates;
use mesos_api::v1::linux_info::IpcMode;
use mesos_api::v1::volume::source;
use mesos_api::v1::{
    ContainerInfo, Image, LinuxInfo, NetworkInfo, Volume, container_info, image, mount_propagation,
};

use crate::isolators::auto::LeftOut;
use crate::isolators::cgroups::is_cgroup_isolator;
use crate::isolators::expand_alias;
use crate::isolators::filesystem_linux::secret_in;
use crate::network::slirp;
use crate::plan::IsolationFeature;
use crate::sandbox::SandboxError;

fn shares_mounts(volume: &Volume) -> bool {
    let source = volume.source.as_ref().and_then(|source| source.host_path.as_ref());
    let propagation = source.and_then(|path| path.mount_propagation.as_ref());
    propagation.is_some_and(|it| it.mode() == mount_propagation::Mode::Bidirectional)
}

fn images(container: &ContainerInfo) -> impl Iterator<Item = &Image> {
    let image = container.mesos.as_ref().and_then(|mesos| mesos.image.as_ref());
    image.into_iter().chain(container.volumes.iter().filter_map(|it| it.image.as_ref()))
}

fn refusals(container: &ContainerInfo) -> impl Iterator<Item = SandboxError> + use<> {
    let has_source =
        |kind| container.volumes.iter().filter_map(|it| it.source.as_ref()).any(|it| it.r#type() == kind);
    let unsupported = [
        (
            images(container).any(|it| it.r#type() != image::Type::Docker),
            "an image that is not in Docker or OCI format",
        ),
        (container.volumes.iter().any(shares_mounts), "a volume with BIDIRECTIONAL mount propagation"),
        (has_source(source::Type::DockerVolume), "a DOCKER_VOLUME in a container of type MESOS"),
        (has_source(source::Type::CsiVolume), "a CSI_VOLUME"),
    ];
    let unsupported =
        unsupported.into_iter().filter(|it| it.0).map(|(_, what)| SandboxError::Unsupported(what));
    ineffective_field(container)
        .map(|(field, why)| SandboxError::Ineffective { field, why })
        .into_iter()
        .chain(unsupported)
}

/// Returns the errors with which an agent refuses a container of type `MESOS`. Without the agent's `--isolation`, in which
/// `auto` must be resolved, returns only the errors of every agent.
pub fn unsupported_features(container: &ContainerInfo, isolation: Option<&str>) -> Vec<String> {
    let mut errors: Vec<_> = refusals(container).collect();
    if let Some(isolation) = isolation.filter(|_| errors.is_empty()) {
        let names = || isolation.split(',').flat_map(expand_alias);
        let has = |name: &str| names().any(|it| it == name);
        let is_granted = |feature, isolator: &str| match feature {
            // Without a mount namespace, volumes are symlinks and secrets are copies.
            IsolationFeature::Volumes | IsolationFeature::Secrets if !has("filesystem/linux") => true,
            IsolationFeature::Cgroups => names().any(is_cgroup_isolator),
            IsolationFeature::Network => has(isolator) || has(slirp::NAME),
            _ => has(isolator),
        };
        errors.extend(missing_isolators(container, is_granted));
    }
    errors.iter().map(ToString::to_string).collect()
}

/// Returns the first field of a `MESOS` container that would have no effect, with the reason.
fn ineffective_field(container: &ContainerInfo) -> Option<(&'static str, &'static str)> {
    const HOST_NETWORK: &str = "the container is in the host's network; name a network in `network_infos`";
    let unnamed = || container.network_infos.iter().filter(|network| network.name.is_none());
    let image = container.mesos.as_ref().and_then(|mesos| mesos.image.as_ref());
    let has_credential =
        images(container).filter_map(|it| it.docker.as_ref()).any(|it| it.credential.is_some());
    let asks_for_address =
        |network: &NetworkInfo| network.ip_addresses.iter().any(|it| it.ip_address.is_some());
    let fields = [
        (
            container.docker.as_ref().is_some_and(|it| !it.image.is_empty()) && image.is_none(),
            "docker",
            "the container has the type MESOS; set the type DOCKER, or name the image in `mesos.image`",
        ),
        (has_credential, "image.docker.credential", "pass the credentials in `image.docker.config`"),
        (
            container.hostname.is_some() && unnamed().count() == container.network_infos.len(),
            "hostname",
            HOST_NETWORK,
        ),
        (unnamed().any(|it| !it.port_mappings.is_empty()), "network_infos.port_mappings", HOST_NETWORK),
        (unnamed().any(|it| !it.groups.is_empty()), "network_infos.groups", HOST_NETWORK),
        (unnamed().any(asks_for_address), "network_infos.ip_addresses", HOST_NETWORK),
    ];
    fields.into_iter().find(|(is_set, ..)| *is_set).map(|(_, field, why)| (field, why))
}

/// Rejects a container that needs a feature that is not in `grants`.
pub(super) fn refuse_unsupported(
    container: Option<&ContainerInfo>,
    grants: &[IsolationFeature],
) -> Result<(), SandboxError> {
    let Some(container) = container else { return Ok(()) };
    if container.r#type() == container_info::Type::Docker {
        return Err(SandboxError::Containerizer("a Docker container"));
    }
    let missing = missing_isolators(container, |feature, _| grants.contains(&feature));
    refusals(container).chain(missing).next().map_or(Ok(()), Err)
}

/// Rejects a container with a rate limit that no isolator has set.
pub(super) fn refuse_unenforced(rates: &Rates, grants: &[IsolationFeature]) -> Result<(), SandboxError> {
    rates.keys().try_for_each(|rate| match rate.is_network() {
        true if !grants.contains(&IsolationFeature::NetworkRates) => {
            Err(SandboxError::BandwidthWithoutBridge)
        }
        false if !grants.contains(&IsolationFeature::DiskRates) => {
            Err(SandboxError::MissingIsolator("a limit on disk I/O", "cgroups/blkio"))
        }
        _ => Ok(()),
    })
}

/// Returns an error for each requested feature that is not granted. `is_granted` also gets the feature's usual isolator.
fn missing_isolators(
    container: &ContainerInfo,
    is_granted: impl Fn(IsolationFeature, &str) -> bool,
) -> Vec<SandboxError> {
    let named = |network: &NetworkInfo| network.name.is_some();
    let linux = container.linux_info.as_ref();
    let asks = |what: fn(&LinuxInfo) -> bool| linux.is_some_and(what);
    let features = [
        (IsolationFeature::Image, images(container).next().is_some(), "an image", "docker/runtime"),
        (IsolationFeature::Volumes, !container.volumes.is_empty(), "a volume", "filesystem/linux"),
        (
            IsolationFeature::Secrets,
            container.volumes.iter().any(|it| secret_in(it).is_some()),
            "a secret as a file",
            "volume/secret",
        ),
        (
            IsolationFeature::Network,
            container.network_infos.iter().any(named),
            "a network of its own",
            "network/cni",
        ),
        (IsolationFeature::Limits, container.rlimit_info.is_some(), "`rlimit_info`", "posix/rlimits"),
        (
            IsolationFeature::Capabilities,
            asks(|it| {
                it.capability_info.is_some()
                    || it.effective_capabilities.is_some()
                    || it.bounding_capabilities.is_some()
            }),
            "capabilities",
            "linux/capabilities",
        ),
        (
            IsolationFeature::Pids,
            asks(|it| it.share_pid_namespace == Some(false)),
            "a private PID namespace",
            "namespaces/pid",
        ),
        (
            IsolationFeature::Ipc,
            asks(|it| it.ipc_mode() == IpcMode::Private || it.shm_size.is_some()),
            "a private IPC namespace",
            "namespaces/ipc",
        ),
        (
            IsolationFeature::Cgroups,
            asks(|it| it.share_cgroups == Some(false)),
            "its own cgroup",
            "cgroups/cpu",
        ),
        (IsolationFeature::Seccomp, asks(|it| it.seccomp.is_some()), "a seccomp profile", "linux/seccomp"),
    ];
    let missing =
        features.into_iter().filter(|&(feature, asked, _, isolator)| asked && !is_granted(feature, isolator));
    missing.map(|(_, _, what, isolator)| SandboxError::MissingIsolator(what, isolator)).collect()
}

impl SandboxError {
    /// Adds the reason why `--isolation=auto` left out a missing isolator.
    pub(crate) fn explained(self, left_out: &LeftOut) -> SandboxError {
        let SandboxError::MissingIsolator(what, isolator) = self else { return self };
        left_out
            .reason(isolator)
            .map_or(self, |why| SandboxError::IsolatorLeftOut(what, isolator, why.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_without_an_effect_is_refused_by_name() {
        let refused = |fields: &str| {
            let container =
                mesos_api::json::from_slice(format!(r#"{{"type":"MESOS",{fields}}}"#).as_bytes()).unwrap();
            match refuse_unsupported(Some(&container), &[IsolationFeature::Network, IsolationFeature::Image])
            {
                Err(SandboxError::Ineffective { field, .. }) => Some(field),
                other => other.map(|()| None).unwrap(),
            }
        };
        assert_eq!(refused(r#""hostname":"h""#), Some("hostname"));
        assert_eq!(refused(r#""hostname":"h","network_infos":[{"name":"n"}]"#), None);
        assert_eq!(refused(r#""docker":{"image":"alpine"}"#), Some("docker"));
        let mapped = r#""network_infos":[{"port_mappings":[{"host_port":1,"container_port":2}]}]"#;
        assert_eq!(refused(mapped), Some("network_infos.port_mappings"));
        assert_eq!(refused(r#""network_infos":[{"ip_addresses":[{"protocol":"IPv4"}]}]"#), None);
    }
}
