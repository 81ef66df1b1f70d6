//! The rules for a template's mounts, named volumes and shipped files.

use std::collections::BTreeSet;
use std::path::Path;

use libprocess::quoted;
use mesos_api::process_options::is_plain_path;

use super::{NAME_RULE, Validator, is_name};
use crate::spec::{
    DiskKind, HOLDER_PREFIX, INCOMING, MountArchive, MountSource, PathId, PersistentVolume,
    SHIPPED_BYTES_MAX, SHIPPED_ENTRIES_MAX, SHORT_LIST_MAX, TaskTemplate, split_volume_path,
};

const FILES: &str = "/template/files";
const VOLUMES: &str = "/template/volumes";
/// Each volume is a resource, and the master accepts 100 resources per task.
const VOLUMES_MAX: usize = 50;
/// In MB.
const VOLUME_SIZE_MAX: u64 = 1 << 30;

impl Validator<'_> {
    pub(super) fn mounts(&mut self) {
        let (template, mut targets) = (&self.spec.template, BTreeSet::new());
        for (n, mount) in template.mounts.iter().enumerate() {
            let path = |field: &str| format!("/template/mounts/{n}/{field}");
            self.reject_if(mount.target.is_empty(), path("target"), "must not be empty");
            self.reject_if(!targets.insert(&mount.target), path("target"), "is listed twice");
            match &mount.source {
                MountSource::Host(_) => {}
                MountSource::Secret(name) => self.secret(name, path("source/secret")),
                MountSource::Persistent(volume) => {
                    self.persistent(volume, &path("source/persistent"));
                    self.reject_if(
                        mount.read_only,
                        path("read_only"),
                        "a persistent volume must be writable",
                    );
                }
                MountSource::External(volume) => {
                    self.reject_if(volume.name.is_empty(), path("source/external/name"), "must not be empty");
                    self.reject_if(
                        volume.driver.is_empty(),
                        path("source/external/driver"),
                        "must name a driver",
                    );
                }
            }
        }
        self.mount_points(template);
        self.shipped_files(template);
        self.file_access(template);
        self.named_volumes(template);
    }

    fn persistent(&mut self, volume: &PersistentVolume, path: &str) {
        self.reject_if(volume.size == 0, format_args!("{path}/size"), "must be greater than 0");
        if let Some(most) = volume.max_size {
            self.reject_if(
                volume.disk != DiskKind::Mount,
                format_args!("{path}/max_size"),
                "is only for a mount disk",
            );
            self.reject_if(
                most < volume.size,
                format_args!("{path}/max_size"),
                "must not be less than the size",
            );
        }
        for (n, constraint) in volume.constraints.iter().enumerate() {
            let is_path =
                constraint.field_name == "path" && matches!(&*constraint.operator, "LIKE" | "UNLIKE");
            let path = format!("{path}/constraints/{n}");
            self.reject_if(!is_path, &path, "must be path, LIKE or UNLIKE, and a regular expression");
            if is_path {
                self.pattern(constraint.value.as_deref(), &path);
            }
        }
    }

    fn mount_points(&mut self, template: &TaskTemplate) {
        let mut used: BTreeSet<_> = template.mounts.iter().map(|it| Path::new(&it.target)).collect();
        let files = template.files.keys().map(|it| (FILES, it));
        for (field, target) in files.chain(template.volumes.keys().map(|it| (VOLUMES, it))) {
            let shown = quoted(target);
            self.reject_if(
                !is_plain_path(target.trim_matches('/')),
                field,
                format_args!("`{shown}` must be a path below `/` without `.` or `..`"),
            );
            // Shipped files can be the first contents of a named volume.
            let has_seed = template.image.is_some() && template.files.contains_key(target);
            let takes_seed = template.volumes.get(target).is_some_and(|it| !it.no_copy && !it.read_only);
            let is_seeded = field == VOLUMES && has_seed && takes_seed;
            self.reject_if(
                !used.insert(Path::new(target)) && !is_seeded,
                field,
                format_args!("`{shown}` is mounted twice"),
            );
        }
    }

    fn shipped_files(&mut self, TaskTemplate { files, volumes, .. }: &TaskTemplate) {
        let n_entries: usize = files.values().map(|it| it.entries.len()).sum();
        let data = files.values().flat_map(|it| it.entries.values()).flat_map(|it| &it.data);
        if data.map(|it| it.trim_end_matches('=').len() * 3 / 4).sum::<usize>() > SHIPPED_BYTES_MAX
            || n_entries > SHIPPED_ENTRIES_MAX
            || files.len() > SHORT_LIST_MAX
        {
            let why = format!(
                "can have {SHORT_LIST_MAX} mounts with {SHIPPED_ENTRIES_MAX} files and {SHIPPED_BYTES_MAX} bytes in all; put more into the image"
            );
            return self.reject_if(true, FILES, why);
        }
        for (target, mount) in files {
            // A directory without files is a tmpfs.
            let has_files = mount.entries.values().any(|it| it.data.is_some());
            let loses_writes = has_files && !mount.read_only && !volumes.contains_key(target);
            let is_valid_archive = |archive: &MountArchive| {
                let is_digest =
                    |text: &str| text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
                let stands_alone =
                    mount.read_only && mount.entries.is_empty() && !volumes.contains_key(target);
                stands_alone && is_digest(&archive.index) && is_digest(&archive.sha256)
            };
            let has_invalid_archive = !mount.archive.iter().all(is_valid_archive);
            let target = quoted(target);
            self.reject_if(
                has_invalid_archive,
                FILES,
                format_args!("the archive at `{target}` needs two SHA-256 digests, and must be read-only and the only content"),
            );
            self.reject_if(
                loses_writes,
                FILES,
                format_args!("what is written to `{target}` would be lost; make it read-only, or mount a named volume there"),
            );
            self.reject_if(
                mount.decode().is_err(),
                FILES,
                format_args!("the data of `{target}` must be Base64"),
            );
            let is_file = |path: &Path| {
                path.to_str().and_then(|it| mount.entries.get(it)).is_some_and(|it| it.data.is_some())
            };
            for (path, file) in &mount.entries {
                let shown = quoted(path);
                let is_valid = (path.is_empty() || is_plain_path(path))
                    && !Path::new(path).ancestors().skip(1).any(is_file);
                self.reject_if(
                    !is_valid,
                    FILES,
                    format_args!("`{shown}` is not a path in the directory `{target}`"),
                );
                self.reject_if(
                    file.mode > 0o1777,
                    FILES,
                    format_args!("the mode of `{shown}` in `{target}` must be at most 01777"),
                );
            }
        }
    }

    fn file_access(&mut self, template: &TaskTemplate) {
        const PATH: &str = "/template/process/file_access";
        for (target, access) in &template.process.file_access {
            let shown = quoted(target);
            let is_secret =
                template.mounts.iter().any(|mount| mount.target == *target && mount.secret().is_some());
            let is_file = template.files.get(target).is_some_and(|files| files.entries.len() == 1);
            self.reject_if(
                !is_secret && !is_file,
                PATH,
                format_args!("`{shown}` is no secret, and no single file"),
            );
            self.reject_if(
                access.mode.is_some_and(|mode| mode > 0o777 || !is_secret),
                PATH,
                format_args!("the mode of `{shown}` must be at most 0777, and is only for a secret"),
            );
            self.reject_if(
                template.image.is_none() && access.uid.or(access.gid).is_some(),
                PATH,
                format_args!("the owner of `{shown}` needs an image"),
            );
        }
    }

    fn external_volume(&mut self, path: &str) {
        let is_of_other_stack = split_volume_path(path).is_some_and(|(stack, name)| {
            is_name(name) && stack != self.id.parent() && stack != PathId::root()
        });
        let why =
            format!("`{}` must be the path of another stack's volume, such as /eng/shop/data", quoted(path));
        self.reject_if(!is_of_other_stack, VOLUMES, why);
    }

    fn named_volumes(&mut self, template: &TaskTemplate) {
        let volumes = &template.volumes;
        self.reject_if(
            self.id.is_volume_holder() != self.spec.is_volume_holder(),
            "/id",
            format_args!("a name that starts with `{HOLDER_PREFIX}` is reserved for `mesos volumes`"),
        );
        if volumes.is_empty() {
            return;
        }
        self.reject_if(
            volumes.len() > VOLUMES_MAX,
            VOLUMES,
            format_args!("must not have more than {VOLUMES_MAX} elements"),
        );
        self.reject_if(
            self.id.parent() == PathId::root(),
            VOLUMES,
            "belong to a group; use an id such as /shop/db",
        );
        self.reject_if(
            self.spec.mode.is_global(),
            VOLUMES,
            "are on one agent, so a global service cannot mount them",
        );
        self.reject_if(
            template.has_persistent_volumes(),
            VOLUMES,
            "cannot be combined with the persistent volumes of each instance",
        );
        for mount in volumes.values() {
            let name = quoted(&mount.name);
            if mount.is_external() {
                self.external_volume(&mount.name);
            } else {
                self.reject_if(!is_name(&mount.name), VOLUMES, format_args!("the name `{name}` {NAME_RULE}"));
            }
            self.reject_if(
                mount.name.ends_with(INCOMING) && !self.spec.is_volume_holder(),
                VOLUMES,
                format_args!("the name `{name}` must not end with `{INCOMING}`"),
            );
            let is_wrong = mount.size.is_some_and(|it| !(1..=VOLUME_SIZE_MAX).contains(&it));
            self.reject_if(
                is_wrong,
                VOLUMES,
                format_args!("the size of `{name}` must be from 1 to {VOLUME_SIZE_MAX} MB"),
            );
            let is_wrong = mount.subpath.as_ref().is_some_and(|it| !is_plain_path(it));
            self.reject_if(
                is_wrong,
                VOLUMES,
                format_args!("the subpath of `{name}` must be relative, without `.` or `..`"),
            );
        }
    }
}
