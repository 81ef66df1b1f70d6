//! Refuses containers that ask for more isolation than the isolators give.

use api::v1::linux_info::IpcMode;
use api::v1::{ContainerInfo, LinuxInfo, NetworkInfo, Volume, container_info, image, mount_propagation};

use super::{SandboxError, Wish};
use crate::containers::isolators::filesystem_linux::secret_in;

fn shares_mounts(volume: &Volume) -> bool {
    let source = volume.source.as_ref().and_then(|source| source.host_path.as_ref());
    let propagation = source.and_then(|path| path.mount_propagation.as_ref());
    propagation.is_some_and(|it| it.mode() == mount_propagation::Mode::Bidirectional)
}

/// A field of a container of the type MESOS that would have no effect, and why.
fn ineffective_field(container: &ContainerInfo) -> Option<(&'static str, &'static str)> {
    const HOST_NETWORK: &str = "the container is in the host's network; name a network in `network_infos`";
    let unnamed = || container.network_infos.iter().filter(|network| network.name.is_none());
    let image = container.mesos.as_ref().and_then(|mesos| mesos.image.as_ref());
    let images = image.into_iter().chain(container.volumes.iter().filter_map(|it| it.image.as_ref()));
    let has_credential = images.filter_map(|it| it.docker.as_ref()).any(|it| it.credential.is_some());
    let asks_for_address =
        |network: &NetworkInfo| network.ip_addresses.iter().any(|it| it.ip_address.is_some());
    let fields = [
        (
            container.docker.as_ref().is_some_and(|it| !it.image.is_empty()) && image.is_none(),
            "docker",
            "the container has the type MESOS; set the type DOCKER, or name the image in `mesos.image`",
        ),
        (has_credential, "image.docker.credential", "give the account as `image.docker.config`"),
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

/// Refuses a container that needs a feature which this agent does not have.
pub(super) fn refuse_unsupported(
    container: Option<&ContainerInfo>,
    grants: &[Wish],
) -> Result<(), SandboxError> {
    let Some(container) = container else { return Ok(()) };
    let named = |network: &NetworkInfo| network.name.is_some();
    let linux = container.linux_info.as_ref();
    let asks = |what: fn(&LinuxInfo) -> bool| linux.is_some_and(what);
    if container.r#type() == container_info::Type::Docker {
        return Err(SandboxError::Containerizer("a Docker container"));
    }
    if let Some((field, why)) = ineffective_field(container) {
        return Err(SandboxError::Ineffective { field, why });
    }
    let image = container.mesos.as_ref().and_then(|mesos| mesos.image.as_ref());
    let images = || image.into_iter().chain(container.volumes.iter().filter_map(|it| it.image.as_ref()));
    if images().any(|image| image.r#type() != image::Type::Docker) {
        let what = "an image that is not in the format of Docker or OCI";
        return Err(SandboxError::Unsupported(what, "appc/runtime, which is not supported"));
    }
    if container.volumes.iter().any(shares_mounts) {
        let what = "a volume whose mounts appear on the host (BIDIRECTIONAL)";
        return Err(SandboxError::Unsupported(what, "a trust in tasks that it does not give"));
    }
    let wishes = [
        (Wish::Image, images().next().is_some(), "an image", "docker/runtime"),
        (Wish::Volumes, !container.volumes.is_empty(), "a volume", "filesystem/linux"),
        (
            Wish::Secrets,
            container.volumes.iter().any(|it| secret_in(it).is_some()),
            "a secret as a file",
            "volume/secret",
        ),
        (Wish::Network, container.network_infos.iter().any(named), "a network of its own", "network/cni"),
        (Wish::Limits, container.rlimit_info.is_some(), "`rlimit_info`", "posix/rlimits"),
        (
            Wish::Capabilities,
            asks(|it| {
                it.capability_info.is_some()
                    || it.effective_capabilities.is_some()
                    || it.bounding_capabilities.is_some()
            }),
            "capabilities",
            "linux/capabilities",
        ),
        (
            Wish::Pids,
            asks(|it| it.share_pid_namespace == Some(false)),
            "processes of its own",
            "namespaces/pid",
        ),
        (
            Wish::Ipc,
            asks(|it| it.ipc_mode() == IpcMode::Private || it.shm_size.is_some()),
            "shared memory of its own",
            "namespaces/ipc",
        ),
        (
            Wish::Cgroups,
            asks(|it| it.share_cgroups == Some(false)),
            "a control group of its own",
            "`cgroups/cpu` or others",
        ),
        (Wish::Seccomp, asks(|it| it.seccomp.is_some()), "a filter for system calls", "linux/seccomp"),
    ];
    match wishes.into_iter().find(|(wish, asked, ..)| *asked && !grants.contains(wish)) {
        Some((_, _, what, isolator)) => Err(SandboxError::Unsupported(what, isolator)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_without_an_effect_is_refused_by_name() {
        let refused = |fields: &str| {
            let container =
                api::json::from_slice(format!(r#"{{"type":"MESOS",{fields}}}"#).as_bytes()).unwrap();
            match refuse_unsupported(Some(&container), &[Wish::Network, Wish::Image]) {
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
