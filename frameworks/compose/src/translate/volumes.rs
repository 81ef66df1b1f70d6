//! `volumes` and `tmpfs`. A local path is shipped, an absolute path is on the agent, and a name is a volume of the stack.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use mesos_services_api::spec::{
    self, DEFAULT_VOLUME_SIZE, MountSource, PersistentVolume, SHIPPED_BYTES_MAX, SHIPPED_ENTRIES_MAX,
    VolumeMount, anonymous_name, name_label, placeholders,
};

use super::files::Listing;
use super::secrets::external_name;
use super::{Service, files, units};
use crate::diagnostic::Result;
use crate::node::{Node, normalize};

const TMPFS_MODE: u32 = 0o1777;

#[derive(Clone, Copy)]
enum Kind {
    Volume,
    Bind,
    Tmpfs,
}

/// An item of `volumes`, in either syntax.
struct Mount<'a> {
    node: &'a Node,
    kind: Kind,
    /// Empty for an anonymous volume.
    source: &'a str,
    target: String,
    read_only: bool,
    no_copy: bool,
}

impl Service<'_> {
    pub(super) fn mounts(&mut self) -> Result<()> {
        if let Some(node) = self.node.list("volumes_from").first() {
            return Err(node.diagnostic("is not supported; mount a named volume in both services"));
        }
        let mut by_target = BTreeMap::new();
        for node in self.node.list("volumes") {
            let mount = if node.is_map() { self.long_mount(node)? } else { self.short_mount(node)? };
            by_target.insert(mount.target.clone(), mount);
        }
        for mount in by_target.into_values() {
            if placeholders::are_in(&format!("{}{}", mount.source, mount.target)) != Ok(false) {
                return Err(mount.node.diagnostic("cannot have `{{…}}`; only variables and `hostname` can"));
            }
            match mount.kind {
                Kind::Volume if mount.source.is_empty() => {
                    // Docker gives each replica its own, so the program does not expect a second writer.
                    if !mount.read_only && self.spec.instances > 1 {
                        return Err(mount.node.diagnostic(
                            "replicas cannot each have an anonymous volume; name the volume to share it, or remove it",
                        ));
                    }
                    let name = anonymous_name(&format!("{}{}", self.name, mount.target));
                    self.add_volume(mount, name, None)?;
                }
                Kind::Volume => self.named_volume(mount)?,
                Kind::Bind => self.bind(mount)?,
                Kind::Tmpfs => {
                    let mode = mount.node.optional("tmpfs.mode", units::mode)?.unwrap_or(TMPFS_MODE);
                    let mut directory = files::single(None, mode);
                    directory.read_only = mount.read_only;
                    self.spec.template.files.insert(mount.target, directory);
                }
            }
        }
        for node in self.node.list("tmpfs") {
            let (target, options) = node.text().map(|it| it.split_once(':').unwrap_or((it, "")))?;
            if !options.is_empty() {
                self.warn(node, format!("ignored: the options `{options}` are not supported"));
            }
            let target = self.mount_point(node, Path::new(target))?;
            self.spec.template.files.insert(target, files::single(None, TMPFS_MODE));
        }
        Ok(())
    }

    /// Removes a config or secret that a later file overrides.
    pub(super) fn unmount(&mut self, target: &str) {
        self.spec.template.files.remove(target);
        self.spec.template.process.file_access.remove(target);
        self.spec.template.mounts.retain(|it| it.target != target || it.secret().is_none());
    }

    pub(super) fn mount_point(&self, node: &Node, target: &Path) -> Result<String> {
        let target = normalize(target);
        if target.file_name().is_none() || self.has_image() && target.is_relative() {
            return Err(node.expected("a target such as /data"));
        }
        Ok(target.to_string_lossy().into_owned())
    }

    fn long_mount<'n>(&self, node: &'n Node) -> Result<Mount<'n>> {
        Ok(Mount {
            node,
            kind: node.required("type")?.one_of(&[
                ("volume", Kind::Volume),
                ("bind", Kind::Bind),
                ("tmpfs", Kind::Tmpfs),
            ])?,
            source: node.optional("source", Node::text)?.unwrap_or_default(),
            target: self.mount_point(node, Path::new(node.required("target")?.text()?))?,
            read_only: node.flag("read_only")?,
            no_copy: node.flag("volume.nocopy")?,
        })
    }

    fn short_mount<'n>(&self, node: &'n Node) -> Result<Mount<'n>> {
        let (source, target, options) =
            node.parse("[SOURCE:]TARGET[:ro]", |text| match text.split(':').collect::<Vec<_>>()[..] {
                [target] => Some(("", target, "rw")),
                ["", ..] => None,
                [source, target] => Some((source, target, "rw")),
                [source, target, options] => Some((source, target, options)),
                _ => None,
            })?;
        let kind = if source.starts_with(['.', '/', '~']) { Kind::Bind } else { Kind::Volume };
        let target = self.mount_point(node, Path::new(target))?;
        let mut mount = Mount { node, kind, source, target, read_only: false, no_copy: false };
        for option in options.split(',') {
            match option {
                "ro" => mount.read_only = true,
                "nocopy" => mount.no_copy = true,
                // Containers have no SELinux labels, and the consistency modes are for macOS.
                "rw" | "z" | "Z" | "cached" | "delegated" | "consistent" => {}
                _ => self.warn(node, format!("ignored: the option `{option}` is not supported")),
            }
        }
        Ok(mount)
    }

    fn named_volume(&mut self, mount: Mount<'_>) -> Result<()> {
        let declared = self.declaration("volumes", mount.source, mount.node)?;
        let external = external_name(mount.source, declared)?;
        let name = external.or(declared.optional("name", Node::text)?).unwrap_or(mount.source);
        if let Some(driver) = declared.get("driver").filter(|it| it.text() != Ok("local")) {
            return Err(driver.diagnostic(
                "only `local` is supported; mount the storage on the agents, and use its absolute path",
            ));
        }
        if let Some(device) = declared.get("driver_opts.device") {
            let options = declared.optional("driver_opts.o", Node::text)?.unwrap_or_default();
            if !options.split(',').any(|it| it == "bind") {
                return Err(device.diagnostic(
                    "is not supported; mount the storage on the agents, and use its absolute path",
                ));
            }
            declared.get("driver_opts.type");
            let read_only = mount.read_only || options.split(',').any(|it| it == "ro");
            self.bind(Mount { source: device.text()?, read_only, ..mount })?;
        } else {
            let mut name = name.to_owned();
            if external.is_some() && self.spec.mode.is_global() {
                return Err(mount.node.diagnostic(
                    "an external volume is on one machine, so a global service cannot mount it",
                ));
            } else if external.is_some() {
                name = self.external_volume(&name, declared)?;
            }
            if external.is_none() && declared.get("name").is_some() {
                self.check_name_is_free(&name, declared);
            }
            let size = declared.optional("x-mesos.size", units::megabytes)?;
            self.add_volume(mount, name, size.map(|it| it as u64))?;
        }
        self.check_unread(declared)?;
        Ok(())
    }

    fn add_volume(&mut self, mount: Mount<'_>, name: String, size: Option<u64>) -> Result<()> {
        let Mount { node, source, target, read_only, no_copy, .. } = mount;
        let is_global = self.spec.mode.is_global();
        let other = self.volumes.insert(name.clone(), is_global);
        if other.is_some_and(|is_other_global| is_other_global || is_global) || is_global && read_only {
            return Err(node.diagnostic(format!(
                "each instance of a global service has its own volume `{name}`, so no other mount would see its files. Use a path on the agents, or a service that is not global"
            )));
        } else if is_global {
            self.warn(node, format!("each instance of a global service has its own writable volume `{name}`, which is deleted with the service"));
            self.spec.template.labels.insert(name_label(&target), name);
            let volume =
                PersistentVolume { size: size.unwrap_or(DEFAULT_VOLUME_SIZE), ..PersistentVolume::default() };
            self.spec.template.mounts.push(spec::Mount {
                target,
                source: MountSource::Persistent(volume),
                read_only: false,
            });
        } else {
            let subpath = node.optional("volume.subpath", Node::string)?;
            let anonymous = source.is_empty() && !read_only;
            self.spec
                .template
                .volumes
                .insert(target, VolumeMount { name, size, read_only, subpath, no_copy, anonymous });
        }
        Ok(())
    }

    /// Refuses a mount that would not see what is written through another mount.
    fn note_local_mount(&mut self, node: &Node, path: &Path, is_volume: bool) -> Result<()> {
        let new = (normalize(path), is_volume);
        let hides = |(outer, is_volume): &(PathBuf, bool), (inner, _): &(PathBuf, bool)| {
            *is_volume && inner.starts_with(outer)
        };
        if let Some((other, _)) =
            self.local_mounts.iter().find(|it| **it != new && (hides(it, &new) || hides(&new, it)))
        {
            return Err(node.diagnostic(format!(
                "would not share its files with the other mount of `{}`; use a named volume for both, or add `:ro` to both",
                other.display()
            )));
        }
        self.local_mounts.insert(new);
        Ok(())
    }

    fn bind(&mut self, mount: Mount<'_>) -> Result<()> {
        let Mount { node, source, read_only, .. } = mount;
        if source.is_empty() {
            return Err(node.diagnostic("`source` is missing"));
        }
        let may_create = node.optional("bind.create_host_path", Node::boolean)? != Some(false);
        let (path, project) = (node.resolve(source), &self.project.root.source.directory);
        let in_project = path.strip_prefix(project).ok().filter(|_| project.parent().is_some());
        let is_empty = files::is_missing_or_empty(&path);
        // `${PWD}/conf` is as local as `./conf`. But a data directory must not turn into a copy once it has files.
        let is_config = in_project.is_some() && !is_empty && (read_only || path.is_file());
        // The name must not depend on where the project is checked out.
        let name = anonymous_name(&normalize(in_project.unwrap_or(Path::new(source))).to_string_lossy());
        if source.starts_with('/') && !is_config {
            if source.ends_with("/docker.sock") {
                self.warn(
                    node,
                    "the stack does not run in Docker Engine, so this socket does not show its containers",
                );
            } else if !read_only {
                self.warn(node, format!("`{source}` must exist on the agents, and its data does not move with the service; prefer a named volume"));
            }
            let source = MountSource::Host(path.to_string_lossy().into_owned());
            self.spec.template.mounts.push(spec::Mount { target: mount.target, source, read_only });
        } else if is_empty && (path.exists() || may_create && !looks_like_file(&path, &mount.target)) {
            self.warn(
                node,
                format!(
                    "`{source}` is missing or empty, so its data is kept in the volume `{name}` on an agent"
                ),
            );
            self.note_local_mount(node, &path, true)?;
            self.add_volume(Mount { no_copy: true, ..mount }, name, None)?;
        } else {
            // What a service writes is kept, or the write fails.
            let is_kept = !read_only && path.is_dir();
            self.note_local_mount(node, &path, is_kept)?;
            self.ship(node, &path, &mount.target, is_kept)?;
            if is_kept && (!self.has_image() || self.spec.mode.is_global()) {
                return Err(node.diagnostic(format!(
                    "what the service writes to `{source}` would be lost; add `:ro`, or use a named volume"
                )));
            } else if is_kept {
                self.warn(node, format!("`{source}` is writable, so it is copied into the volume `{name}` on an agent, only once; add `:ro` if each deploy should ship it"));
                self.add_volume(mount, name, None)?;
            } else if !read_only {
                self.warn(node, format!("`{source}` is mounted read-only, because changes to it would be lost; add `:ro`, or use a volume"));
            }
        }
        Ok(())
    }

    /// Makes the files at `path` part of the spec, or else of an archive. `is_kept` means that they fill a volume.
    fn ship(&mut self, node: &Node, path: &Path, target: &str, is_kept: bool) -> Result<()> {
        let listing = Listing::of(node, path, &self.secret_files(), |why| self.warn(node, why))?;
        self.project.budget.charge(listing.memory_bytes(), |why| node.diagnostic(why))?;
        let shipped = if listing.fits_beside(self.spec.template.files.values()) {
            listing.read(node, !is_kept)?
        } else if is_kept {
            return Err(node.diagnostic(format!(
                "`{}` is too large to fill a volume: the limit is {} KiB in {SHIPPED_ENTRIES_MAX} files. Add `:ro`, or use a named \
                 volume and `mesos volumes import`",
                path.display(),
                SHIPPED_BYTES_MAX >> 10
            )));
        } else {
            let (shipped, files) = listing.into_archive(target);
            self.archives.insert((self.target.path(self.name, node)?, target.to_owned()), files);
            shipped
        };
        self.spec.template.files.insert(target.to_owned(), shipped);
        Ok(())
    }
}

/// Docker creates a directory for a missing `./nginx.conf`, which is never what the user wants.
fn looks_like_file(source: &Path, target: &str) -> bool {
    [source, Path::new(target)].iter().all(|it| it.extension().is_some_and(|it| it != "d"))
}
