//! `docker/runtime`: gives a container its image as the root filesystem, with a writable layer on top, and
//! applies the image's environment.
//!
//! Also implements `volume/image`, which mounts an image as a volume.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use mesos_api::built_in::DIGEST_VARIABLE;
use mesos_api::v1::ContainerId;
use mesos_checkpoint::Layout;
use nix::mount::MsFlags;
use nix::sched::{CloneFlags, unshare};

use super::filesystem_linux::FilesystemLinux;
use super::trash::Trash;
use super::{Settings, SetupError, namespaces};
use crate::flags::Backend;
use crate::host::id_map::SubordinateIds;
use crate::host::paths::make_private;
use crate::host::probe::rootless_overlay;
use crate::host::user_namespace::{has_sys_admin, is_rootless};
use crate::images::{ImageCommand, LAYERS, RuntimeError, UserDatabase, copy};
use crate::plan::{
    ContainerConfig, Image, ImageSemantics, IsolationFeature, Isolator, IsolatorError, Mount, Namespace,
    Overlay, Preparation,
};
use crate::sandbox::leases::Leases;

/// The host devices that are mounted into every container with an image.
const DEVICES: [&str; 6] = ["full", "null", "random", "tty", "urandom", "zero"];
/// The host's name resolution files, which containers on the host network need.
const HOST_NETWORK_FILES: [&str; 3] = ["/etc/hosts", "/etc/hostname", "/etc/resolv.conf"];

pub(super) struct DockerRuntime {
    layout: Layout,
    store: PathBuf,
    filesystem: FilesystemLinux,
    /// Whether the copy backend is used instead of overlayfs.
    copies: bool,
    /// `None` unless the agent is rootless.
    leases: Option<Leases>,
    semantics: ImageSemantics,
    trash: Trash,
}

impl DockerRuntime {
    /// Selects the provisioner backend. An error explains what is missing.
    pub(super) fn new(settings: &Settings, filesystem: FilesystemLinux) -> Result<DockerRuntime, SetupError> {
        let copies = match settings.flags.image_provisioner_backend {
            Some(Backend::Copy) => true,
            Some(Backend::Overlay) => probe(&settings.layout).map(|()| false)?,
            None => {
                let probed = probe(&settings.layout);
                if let Err(why) = &probed {
                    tracing::warn!(
                        why = why.to_string(),
                        "each container gets a copy of its image, which takes time and disk"
                    );
                }
                probed.is_err()
            }
        };
        Ok(DockerRuntime {
            layout: settings.layout.clone(),
            store: settings.store.clone(),
            filesystem,
            copies,
            leases: is_rootless().then(|| Leases::new(settings.layout.clone(), settings.launcher.clone())),
            semantics: settings.flags.image_semantics,
            trash: Trash::new(settings.layout.provisioner_trash()),
        })
    }

    /// Creates a root filesystem directory for an image. Returns it with the overlay, if any, that the
    /// launcher must mount there.
    fn provision(
        &self,
        config: &ContainerConfig,
        image: &Image,
        place: &Path,
    ) -> Result<(PathBuf, Option<Overlay>), IsolatorError> {
        let overlay = Overlay {
            store: self.store.join("layers"),
            layers: image.layers.clone(),
            upper: place.join("upper"),
            work: place.join("work"),
        };
        let root = place.join("root");
        for directory in [&overlay.upper, &overlay.work, &root] {
            fs::create_dir_all(directory).map_err(failed("create the root file system"))?;
        }
        if let Some(id) = config.image_ids().map(|it| it.root()) {
            // This directory is `/`, whatever the layers say.
            let top = if self.copies { &root } else { &overlay.upper };
            std::os::unix::fs::chown(top, Some(id), Some(id))
                .map_err(failed("create the root file system"))?;
        }
        if self.copies {
            let layers = overlay.layers.iter().map(|name| overlay.store.join(name));
            copy(layers, &root).map_err(failed("copy the image"))?;
        }
        Ok((root, (!self.copies).then_some(overlay)))
    }

    /// Returns a mount that adds an imposed user to `/etc/passwd`, because programs such as `initdb` need a user name.
    fn passwd(&self, config: &ContainerConfig, image: &Image, place: &Path) -> io::Result<Option<Mount>> {
        let Some(account) = config.account.as_ref().filter(|it| it.is_imposed) else { return Ok(None) };
        let layers: Vec<_> = image.layers.iter().map(|name| self.store.join("layers").join(name)).collect();
        let database = UserDatabase::read(&layers).map_err(io::Error::other)?;
        let Some(text) = database.passwd_with(account) else { return Ok(None) };
        let file = place.join("passwd");
        fs::write(&file, text)?;
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644))?;
        Ok(Some(Mount::bind(file, "/etc/passwd").read_only()))
    }

    /// Returns the mounts for image volumes.
    fn volumes(&self, config: &ContainerConfig, place: &Path) -> Result<Vec<Mount>, IsolatorError> {
        let volumes = config.container.iter().flat_map(|it| &it.volumes).filter(|it| it.image.is_some());
        let mut mounts = Vec::new();
        for (n, (volume, image)) in volumes.zip(&config.volume_images).enumerate() {
            let found = self.filesystem.mount_at(config, &volume.container_path).map_err(io::Error::other);
            let target = found.map_err(failed("mount an image as a volume"))?;
            let (source, overlay) = self.provision(config, image, &place.join(format!("volumes/{n}")))?;
            let read_only = volume.mode() == mesos_api::v1::volume::Mode::Ro;
            mounts.push(Mount { source, overlay, read_only, ..target });
        }
        Ok(mounts)
    }
}

fn failed(what: &str) -> impl FnOnce(io::Error) -> IsolatorError {
    let what = what.to_owned();
    move |source| IsolatorError { isolator: "docker/runtime", what, source }
}

/// Returns a mount for each of the image's `Volumes` for which the container has no volume of its own.
fn anonymous_volumes(config: &ContainerConfig, image: &Image, place: &Path) -> io::Result<Vec<Mount>> {
    let own = || config.container.iter().flat_map(|it| &it.volumes);
    let unmounted = image.volumes().filter(|target| !own().any(|it| target.starts_with(&it.container_path)));
    let mut mounts = Vec::new();
    for (n, target) in unmounted.enumerate() {
        let source = place.join(format!("anonymous/{n}"));
        fs::create_dir_all(&source)?;
        mounts.push(Mount { is_populated: true, ..Mount::bind(source, target) });
    }
    Ok(mounts)
}

/// Returns whether a volume is mounted at a relative path and nowhere else. A command that started in `/` would write
/// that path to the container's own layer, and lose the data.
fn has_volume_only_in_sandbox(config: &ContainerConfig) -> bool {
    let volumes = || config.container.iter().flat_map(|it| &it.volumes);
    let is_mapped = |path: &String| {
        volumes().filter(|it| it.container_path.starts_with('/')).any(|it| {
            let of_sandbox = it.source.as_ref().and_then(|it| it.sandbox_path.as_ref()).map(|it| &it.path);
            it.host_path.as_ref().or(of_sandbox) == Some(path)
        })
    };
    let has_named = config.options().has_named_volumes;
    let unnamed = config.resources.iter().filter(|it| !has_named || it.shared.is_none());
    let persistent = unnamed.filter_map(|it| it.disk.as_ref()?.volume.as_ref());
    persistent
        .chain(volumes())
        .any(|it| !it.container_path.starts_with('/') && !is_mapped(&it.container_path))
}

/// Returns `HOME` and the image's variables, except those with which an executor finds its agent.
fn environment(config: &ContainerConfig, image: &Image) -> BTreeMap<String, String> {
    let is_reserved = |name: &str| {
        ["LIBPROCESS_IP", "LIBPROCESS_PORT"].contains(&name)
            || name.starts_with("MESOS_") && config.environment.contains_key(name)
    };
    let unset = config.options().unset_variables;
    let of_image = image
        .runtime
        .env
        .iter()
        .filter_map(|it| it.split_once('='))
        .filter(|it| !is_reserved(it.0) && *it != ("HOME", "") && !unset.contains(it.0));
    let home = config.account.iter().map(|account| ("HOME", account.home.as_str()));
    let digest = config.job_profile().map(|_| (DIGEST_VARIABLE, image.digest.as_str()));
    home.chain(of_image).chain(digest).map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Explains that the container does not run as its image's user or lacks its other users, if that is so.
fn failure_hint(config: &ContainerConfig, image: &Image) -> Option<String> {
    if is_rootless() && config.account.as_ref().is_some_and(|it| it.uid == 0) {
        let why = SubordinateIds::find().err()?;
        return Some(format!(
            "on this agent without root, an image cannot chown files or switch users: {why}"
        ));
    }
    let user = config.user.as_ref().filter(|_| config.account.as_ref().is_some_and(|it| it.is_imposed))?;
    let expected = if image.runtime.user.is_empty() { "root" } else { image.runtime.user.as_str() };
    Some(format!(
        "it ran as user {user}, but the image is built for user {}; use an image that runs as any user",
        libprocess::quoted(expected)
    ))
}

/// Returns the default mounts of a container with an image.
fn default_mounts(sandbox: &Path, at: &Path) -> Vec<Mount> {
    // In a user namespace, sysfs cannot be mounted and the `tty` group is not mapped.
    let (sys, terminals) = if has_sys_admin() {
        (Mount::file_system("sysfs", "/sys", "").read_only(), "newinstance,ptmxmode=0666,mode=0620,gid=5")
    } else {
        (Mount::bind("/sys", "/sys").read_only(), "newinstance,ptmxmode=0666,mode=0620")
    };
    let mut mounts = vec![
        Mount::file_system("proc", "/proc", ""),
        sys,
        Mount::file_system("tmpfs", "/dev", "mode=755,size=65536k"),
        Mount::file_system("devpts", "/dev/pts", terminals),
        Mount::file_system("tmpfs", "/dev/shm", "mode=1777"),
    ];
    let devices = DEVICES.iter().map(|name| format!("/dev/{name}"));
    // A device on a read-only mount can be written, but root cannot change its owner or mode on the host.
    mounts.extend(devices.map(|path| Mount::bind(&path, path.as_str()).read_only()));
    mounts.extend(namespaces::masks());
    let names = HOST_NETWORK_FILES.iter().filter(|path| Path::new(path).exists());
    mounts.extend(names.map(|path| Mount::bind(*path, *path).read_only()));
    mounts.push(Mount::bind(sandbox, at));
    mounts
}

/// Tests whether overlayfs can be mounted in the work directory. An error explains what is missing.
fn probe(layout: &Layout) -> Result<(), SetupError> {
    if !has_sys_admin() && !is_rootless() {
        return Err(SetupError::OverlayNeedsRoot);
    }
    let place = layout.all_provisioned();
    let mount = || -> io::Result<()> {
        fs::create_dir_all(&place)?;
        let directory = tempfile::tempdir_in(&place)?;
        let [lower, upper, work] = ["lower", "upper", "work"].map(|name| directory.path().join(name));
        for part in [&lower, &upper, &work] {
            fs::create_dir(part)?;
        }
        let options =
            format!("lowerdir={},upperdir={},workdir={}", lower.display(), upper.display(), work.display());
        if is_rootless() {
            let result = rootless_overlay(&options);
            // overlayfs creates directories with mode 0, which `TempDir` cannot delete.
            mesos_checkpoint::remove_tree(&work)?;
            return result;
        }
        // Mount in the private mount namespace of a short-lived thread.
        let tried = std::thread::spawn(move || -> io::Result<()> {
            unshare(CloneFlags::CLONE_NEWNS)?;
            let (none, flags) = (None::<&str>, MsFlags::MS_SLAVE | MsFlags::MS_REC);
            nix::mount::mount(none, "/", none, flags, none)?;
            let (overlay, flags) = (Some("overlay"), MsFlags::empty());
            Ok(nix::mount::mount(overlay, &lower, overlay, flags, Some(options.as_str()))?)
        });
        tried.join().map_err(|_| io::Error::other("the mount thread panicked"))?
    };
    mount().map_err(|error| SetupError::OverlayMount(place, error))
}

impl Isolator for DockerRuntime {
    fn name(&self) -> &'static str {
        "docker/runtime"
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        let grants = vec![IsolationFeature::Image];
        if config.image.is_none() && config.volume_images.is_empty() {
            return Ok(Preparation { grants, ..Preparation::default() });
        }
        let place = self.layout.provisioned(&config.id);
        make_private(&place).map_err(failed("create the root file system"))?;
        // Record the layers for image garbage collection.
        let layers: Vec<_> =
            config.image.iter().chain(&config.volume_images).map(|it| it.layers.join("\n")).collect();
        fs::write(place.join(LAYERS), layers.join("\n")).map_err(failed("record the image's layers"))?;
        let requested = config.container.iter().flat_map(|container| &container.volumes);
        let of_parent = requested.filter_map(|it| Some(self.filesystem.linked_volume(config, it)?.source));
        let leased = self.leases.as_ref().map(|leases| leases.acquire(config, of_parent)).transpose();
        let leased = leased.map_err(failed("record the container's directories"))?.unwrap_or_default();
        let volumes = self.volumes(config, &place)?;
        let Some(image) = &config.image else {
            // An image can contain setuid-root binaries.
            return Ok(Preparation {
                grants,
                mounts: volumes,
                no_new_privileges: true,
                ..Preparation::default()
            });
        };
        let (root, overlay) = self.provision(config, image, &place)?;
        let invalid = |why: RuntimeError| failed("apply the image's config")(io::Error::other(why));
        let command = ImageCommand::new(&image.runtime, self.semantics).map_err(invalid)?;
        let environment = environment(config, image);
        let built_in = match &config.command.arguments[..] {
            [_, word, kind] if word == "executor" && config.id.parent.is_none() && config.task.is_none() => {
                Some(kind.as_str())
            }
            _ => None,
        };
        let program = Some(command.program(&config.command).map_err(invalid)?);
        let (sandbox, working_dir) = (&self.filesystem.sandbox_directory, &image.runtime.working_dir);
        let is_docker = self.semantics == ImageSemantics::Docker;
        let in_sandbox = matches!(built_in, Some("default" | "batch"))
            || working_dir.is_empty() && (!is_docker || has_volume_only_in_sandbox(config));
        let directory = if in_sandbox { sandbox.clone() } else { Path::new("/").join(working_dir) };
        // Anonymous volumes are deleted with the container, so a job would lose any results that it wrote there.
        let has_anonymous = is_docker && config.job_profile().is_none();
        // These are mounted first, so that only the image's own files are copied.
        let anonymous = if has_anonymous { anonymous_volumes(config, image, &place) } else { Ok(Vec::new()) };
        let anonymous = anonymous.map_err(failed("create the image's volumes"))?;
        let passwd = self.passwd(config, image, &place).map_err(failed("add the user to /etc/passwd"))?;
        Ok(Preparation {
            grants,
            joins: config.id.parent.is_some(),
            namespaces: vec![Namespace::Mount],
            mounts: [anonymous, Vec::from_iter(passwd), default_mounts(&config.sandbox, sandbox), volumes]
                .concat(),
            overlay,
            root: Some(root),
            leased,
            directory: Some(directory),
            program,
            stop: Some(command.stop(&config.command)),
            environment,
            failure_hint: failure_hint(config, image),
            ..Preparation::default()
        })
    }

    fn recover(&self, running: &[ContainerId]) -> Result<(), IsolatorError> {
        self.leases.iter().for_each(|leases| leases.recover(running));
        self.trash.recover();
        let all = fs::read_dir(self.layout.all_provisioned()).into_iter().flatten().flatten();
        for entry in all.filter(|entry| !running.iter().any(|id| *entry.file_name() == *id.root().value)) {
            let _ = mesos_checkpoint::remove_tree(entry.path());
        }
        Ok(())
    }

    fn cleanup(&self, container: &ContainerId) -> Result<(), IsolatorError> {
        if let Some(leases) = &self.leases {
            leases.release(container).map_err(failed("reclaim the container's files"))?;
        }
        self.trash.discard(&self.layout.provisioned(container)).map_err(failed("remove the root file system"))
    }

    fn shut_down(&self) {
        self.trash.flush();
    }
}

#[cfg(test)]
mod tests {
    use mesos_api::json::from_value;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_relative_volume_is_only_in_the_sandbox_until_it_is_mapped() {
        let disk = json!({"name": "disk", "type": "SCALAR", "disk": {"volume": {"container_path": "data", "mode": "RW"}}});
        let mut config =
            ContainerConfig { resources: vec![from_value(&disk).unwrap()], ..Default::default() };
        assert!(has_volume_only_in_sandbox(&config));
        let mapping = json!({"type": "MESOS", "volumes": [{"container_path": "/db", "host_path": "data", "mode": "RW"}]});
        config.container = Some(from_value(&mapping).unwrap());
        assert!(!has_volume_only_in_sandbox(&config));
    }
}
