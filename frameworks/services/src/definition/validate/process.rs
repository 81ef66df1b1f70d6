//! Validation rules for `extensions.process` and `extensions.volumes`.

use std::collections::BTreeSet;
use std::path::Path;

use libprocess::quoted;
use mesos_api::process_options::{self, is_plain_path};

use super::Validator;
use crate::definition::extensions::Extensions;
use crate::definition::extensions::process::{Process, SHIPPED_BYTES_MAX, SHIPPED_ENTRIES_MAX, Ulimit};
use crate::definition::{App, Network, PathId, SHORT_LIST_MAX};

const PROCESS: &str = "/extensions/process";
const FILES: &str = "/extensions/process/files";
const VOLUMES: &str = "/extensions/volumes";
/// Each volume is a resource, and the master accepts 100 resources per task.
const VOLUMES_MAX: usize = 50;
/// In MB.
const VOLUME_SIZE_MAX: u64 = 1 << 30;
const NAME_RULE: &str = "must have 1 to 64 letters, digits, `.`, `-` or `_`, and not start with `.`";

fn is_name(text: &str) -> bool {
    (1..=64).contains(&text.len())
        && !text.starts_with('.')
        && text.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it))
}
const ONLY_COMMAND_TASKS: &str =
    "is only for apps with the container type MESOS and without a custom executor";

impl Validator {
    /// Rejects these fields for a service that cannot have them.
    pub(super) fn no_process(&mut self, extensions: &Extensions) {
        self.reject_if(extensions.process != Process::default(), PROCESS, ONLY_COMMAND_TASKS);
        self.reject_if(!extensions.volumes.is_empty(), VOLUMES, ONLY_COMMAND_TASKS);
        self.reject_if(extensions.image.is_some(), "/extensions/image", ONLY_COMMAND_TASKS);
    }

    pub(super) fn process(&mut self, id: &PathId, app: &App) {
        let with_image = app.container.as_ref().filter(|it| it.docker.is_some());
        let is_command_task =
            with_image.is_none_or(|it| it.kind == "MESOS") && matches!(&*app.executor, "" | "//cmd");
        for rate in app.resource_limits.iter().flat_map(|it| it.rates.keys()) {
            let path = format!("/resourceLimits/rates/{rate}");
            self.reject_if(!is_command_task, &path, ONLY_COMMAND_TASKS);
            let is_bridged = matches!(&app.networks[..], [only] if only.is_bridge());
            self.reject_if(
                rate.is_network() && !is_bridged,
                &path,
                "needs the bridge as the app's only network",
            );
        }
        if !is_command_task {
            return self.no_process(&app.extensions);
        }
        let process = &app.extensions.process;
        let path = |name: &str| format!("{PROCESS}/{name}");
        let variable = process_options::VARIABLE;
        self.reject_if(app.env.contains_key(variable), format_args!("/env/{variable}"), "is reserved");
        if let Some(entrypoint) = &process.entrypoint {
            self.reject_if(
                app.cmd.is_some(),
                path("entrypoint"),
                "cannot be combined with `cmd`; use `args`",
            );
            let program = entrypoint.iter().chain(app.args.iter().flatten()).next();
            self.reject_if(
                app.cmd.is_none() && program.is_none_or(String::is_empty),
                path("entrypoint"),
                "names no program, and the image's command does not apply",
            );
        }
        if let Some(directory) = &process.working_dir {
            let is_wrong = directory.is_empty() || (with_image.is_some() && !directory.starts_with('/'));
            self.reject_if(is_wrong, path("workingDir"), "must be an absolute path");
        }
        let is_unknown = process.stop_signal.is_some() && process.stop_signal_number().is_none();
        self.reject_if(
            is_unknown,
            path("stopSignal"),
            "must be a name such as SIGQUIT, or a number from 1 to 64",
        );
        if let Some(hostname) = &process.hostname {
            self.reject_if(!is_name(hostname), path("hostname"), NAME_RULE);
            self.reject_if(
                app.networks.iter().all(Network::is_host),
                path("hostname"),
                "cannot be set on the host network",
            );
        }
        if let Some(command) = &process.health_command {
            self.reject_if(
                command.first().is_none_or(String::is_empty),
                path("healthCommand"),
                "names no program",
            );
            let has_check = app.health_checks.iter().any(|it| it.protocol == "COMMAND");
            self.reject_if(
                !has_check,
                path("healthCommand"),
                "needs a health check with the protocol COMMAND",
            );
        }
        for (name, limit) in &process.ulimits {
            let (path, [soft, hard]) = (format!("{PROCESS}/ulimits/{}", quoted(name)), limit.values());
            self.reject_if(
                Ulimit::kind(name).is_none(),
                &path,
                "is not a resource limit such as nofile or memlock",
            );
            self.reject_if(
                soft > hard || limit.soft.min(limit.hard) < -1,
                &path,
                "needs a soft limit that is at most the hard limit; -1 is unlimited",
            );
        }
        self.mount_points(app);
        self.shipped_files(&app.extensions);
        self.named_volumes(id, app);
    }

    fn mount_points(&mut self, app: &App) {
        let volumes = app.container.iter().flat_map(|it| &it.volumes);
        let mut used: BTreeSet<_> = volumes.map(|it| Path::new(&it.container_path)).collect();
        let files = app.extensions.process.files.keys().map(|it| (FILES, it));
        for (field, target) in files.chain(app.extensions.volumes.keys().map(|it| (VOLUMES, it))) {
            let shown = quoted(target);
            self.reject_if(
                !is_plain_path(target.trim_matches('/')),
                field,
                format_args!("`{shown}` must be a path below `/` without `.` or `..`"),
            );
            // Shipped files can be the first contents of a named volume.
            let is_seeded = field == VOLUMES
                && app.docker().is_some()
                && app.extensions.process.files.contains_key(target)
                && app.extensions.volumes.get(target).is_some_and(|it| !it.no_copy && !it.read_only);
            self.reject_if(
                !used.insert(Path::new(target)) && !is_seeded,
                field,
                format_args!("`{shown}` is mounted twice"),
            );
        }
    }

    fn shipped_files(&mut self, Extensions { process, volumes, .. }: &Extensions) {
        let n_entries: usize = process.files.values().map(|it| it.entries.len()).sum();
        if process.shipped_bytes() > SHIPPED_BYTES_MAX
            || n_entries > SHIPPED_ENTRIES_MAX
            || process.files.len() > SHORT_LIST_MAX
        {
            let why = format!(
                "can have {SHORT_LIST_MAX} mounts with {SHIPPED_ENTRIES_MAX} files and {SHIPPED_BYTES_MAX} bytes in all; put more into the image"
            );
            return self.reject_if(true, FILES, why);
        }
        for (target, mount) in &process.files {
            // A directory without files is a tmpfs.
            let has_files = mount.entries.values().any(|it| it.data.is_some());
            let loses_writes = has_files && !mount.read_only && !volumes.contains_key(target);
            let target = quoted(target);
            self.reject_if(
                loses_writes,
                FILES,
                format_args!("what is written to `{target}` would be lost; set `readOnly`, or mount a named volume there"),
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

    fn named_volumes(&mut self, id: &PathId, app: &App) {
        let Extensions { volumes, lifecycle, .. } = &app.extensions;
        if volumes.is_empty() {
            return;
        }
        self.reject_if(
            volumes.len() > VOLUMES_MAX,
            VOLUMES,
            format_args!("must not have more than {VOLUMES_MAX} elements"),
        );
        self.reject_if(
            id.parent() == PathId::root(),
            VOLUMES,
            "belong to a group; use an id such as /shop/db",
        );
        self.reject_if(lifecycle.global, VOLUMES, "are on one agent, so a global service cannot mount them");
        self.reject_if(
            app.has_persistent_volumes(),
            VOLUMES,
            "cannot be combined with the persistent volumes of each instance",
        );
        for mount in volumes.values() {
            let name = quoted(&mount.name);
            self.reject_if(!is_name(&mount.name), VOLUMES, format_args!("the name `{name}` {NAME_RULE}"));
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
