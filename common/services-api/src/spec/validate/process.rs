//! The rules for a template's image, process and resources.

use libprocess::quoted;
use mesos_api::process_options::{self, SysctlNamespace};
use mesos_api::v1::capability_info::Capability;

use super::Validator;
use crate::spec::{
    Command, EnvValue, LONG_LIST_MAX, NetworkMode, Probe, Resources, TaskTemplate, Ulimit, is_default,
    placeholders,
};

const PROCESS: &str = "/template/process";

impl Validator<'_> {
    pub(super) fn process(&mut self) {
        self.command();
        self.resources();
        self.image();
        self.settings();
        self.expanded_variables();
        self.security();
        if self.spec.runs_in_docker() || self.spec.template.process.executor.is_some() {
            self.refuse_agent_features();
        }
    }

    fn command(&mut self) {
        let TaskTemplate { process, image, .. } = &self.spec.template;
        self.reject_if(
            process.command.is_none() && process.entrypoint.is_none() && image.is_none(),
            "/template",
            "needs a command or an image",
        );
        let arguments = match &process.command {
            Some(Command::Argv(arguments)) => {
                self.reject_if(arguments.is_empty(), format_args!("{PROCESS}/command"), "must not be empty");
                &arguments[..]
            }
            _ => &[],
        };
        let Some(entrypoint) = &process.entrypoint else { return };
        let has_shell = matches!(process.command, Some(Command::Shell(_)));
        let path = format!("{PROCESS}/entrypoint");
        self.reject_if(has_shell, &path, "cannot be combined with a shell command; use a list of arguments");
        self.reject_if(
            !has_shell && entrypoint.iter().chain(arguments).next().is_none_or(String::is_empty),
            &path,
            "names no program, and the image's command does not apply",
        );
    }

    fn expanded_variables(&mut self) {
        let process = &self.spec.template.process;
        let path = format!("{PROCESS}/expanded_env");
        for name in &process.expanded_env {
            let Some(EnvValue::Text(text)) = process.env.get(name) else {
                self.reject_if(true, &path, format_args!("`{}` is not a text in `env`", quoted(name)));
                continue;
            };
            if let Err(unknown) = placeholders::are_in(text) {
                self.reject_if(true, &path, unknown);
            }
        }
    }

    fn security(&mut self) {
        let TaskTemplate { process, image, network, .. } = &self.spec.template;
        let (security, path) = (&process.security, format!("{PROCESS}/security"));
        let is_foreign = self.spec.runs_in_docker() || process.executor.is_some();
        self.reject_if(
            is_foreign && !is_default(security),
            &path,
            "needs a container that the agent starts itself",
        );
        let n_items =
            security.groups.len() + security.cap_add.len() + security.cap_drop.len() + security.sysctls.len();
        self.reject_if(n_items > LONG_LIST_MAX, &path, format_args!("can have {LONG_LIST_MAX} entries"));
        self.reject_if(
            image.is_none() && security.read_only,
            format_args!("{path}/read_only"),
            "needs an image",
        );
        self.reject_if(
            image.is_none() && !security.groups.is_empty(),
            format_args!("{path}/groups"),
            "needs an image",
        );
        for name in security.cap_add.iter().chain(&security.cap_drop) {
            let is_known = Capability::from_str_name(name).is_some_and(|it| it != Capability::Unknown)
                || ["ALL", "BPF", "CHECKPOINT_RESTORE", "PERFMON"].contains(&name.as_str());
            self.reject_if(!is_known, &path, format_args!("has the unknown capability `{}`", quoted(name)));
        }
        for name in security.sysctls.keys() {
            let is_own = match SysctlNamespace::of(name) {
                Some(SysctlNamespace::Network) => !network.is_host(),
                Some(SysctlNamespace::Ipc) => !process.ipc.is_some_and(|it| it.shared),
                None => false,
            };
            let rule = format_args!(
                "has `{}`, which would affect the whole machine; set it on the agents",
                quoted(name)
            );
            self.reject_if(!is_own, format_args!("{path}/sysctls"), rule);
        }
    }

    fn amounts(&mut self, Resources { cpus, mem, disk, .. }: Resources, path: &str) {
        self.reject_if(
            !(0.001..1e6).contains(&cpus),
            format_args!("{path}/cpus"),
            "must be from 0.001 to 1000000",
        );
        for (name, value) in [("mem", mem), ("disk", disk)] {
            self.reject_if(
                !(0.0..1e12).contains(&value),
                format_args!("{path}/{name}"),
                "must not be less than 0, or more than 10^12",
            );
        }
    }

    fn resources(&mut self) {
        let TaskTemplate { resources, limits, process, network, .. } = &self.spec.template;
        self.amounts(*resources, "/template/resources");
        for (name, limit, request) in
            [("cpus", limits.cpus, resources.cpus), ("mem", limits.mem, resources.mem)]
        {
            self.reject_if(
                limit.is_some_and(|it| it.amount() < request),
                format_args!("/template/limits/{name}"),
                "must not be less than the request",
            );
        }
        for (rate, limit) in &limits.rates {
            let path = format!("/template/limits/rates/{rate}");
            if let Err(error) = rate.check(*limit as f64) {
                self.reject_if(true, &path, error);
            }
            let is_bridged = network.mode == NetworkMode::Bridge;
            self.reject_if(
                rate.is_network() && !is_bridged,
                &path,
                "needs the bridge as the service's only network",
            );
        }
        // An instance keeps its reservation while it is down, but not its place on a shared GPU.
        let has_share = matches!(self.spec.template.resources.gpus, mesos_api::gpus::GpuAmount::Share(_));
        self.reject_if(
            has_share && self.spec.template.has_persistent_volumes(),
            "/template/resources/gpus",
            "must be whole for a service with a volume for each instance",
        );
        if let Some(executor) = &process.executor {
            let path = format!("{PROCESS}/executor");
            self.amounts(executor.resources, &format!("{path}/resources"));
            self.reject_if(
                !executor.resources.gpus.is_none(),
                format_args!("{path}/resources/gpus"),
                "must be 0",
            );
            let is_path = executor.command.contains('/') && executor.command != "//cmd";
            self.reject_if(!is_path, &path, "must be the path of a program");
        }
    }

    fn image(&mut self) {
        let (image, secret) = (&self.spec.template.image, &self.spec.pull.secret);
        let in_docker = self.spec.runs_in_docker();
        self.reject_if(
            image.as_ref().is_some_and(|it| it.name.is_empty()),
            "/template/image/name",
            "must not be empty",
        );
        self.reject_if(
            in_docker && !self.spec.template.resources.gpus.is_none(),
            "/template/resources/gpus",
            "are not available in Docker Engine",
        );
        if let Some(secret) = secret {
            self.secret(secret, "/pull/secret");
            self.reject_if(
                in_docker || image.is_none(),
                "/pull/secret",
                "needs an image that does not run in Docker Engine",
            );
        }
    }

    fn settings(&mut self) {
        let TaskTemplate { process, image, downloads, .. } = &self.spec.template;
        for (name, value) in &process.env {
            let path = format!("{PROCESS}/env/{name}");
            self.reject_if(
                name.is_empty() || name.contains(['=', '\0']),
                &path,
                "is not a valid variable name",
            );
            self.reject_if(name == process_options::VARIABLE, &path, "is reserved");
            value.secret().into_iter().for_each(|it| self.secret(it, &path));
        }
        if let Some(directory) = &process.working_dir {
            let is_wrong = directory.is_empty() || (image.is_some() && !directory.starts_with('/'));
            self.reject_if(is_wrong, format_args!("{PROCESS}/working_dir"), "must be an absolute path");
        }
        self.reject_if(
            process.stop_signal.is_some() && process.stop_signal_number().is_none(),
            format_args!("{PROCESS}/stop_signal"),
            "must be a name such as SIGQUIT, or a number from 1 to 64",
        );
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
        for (n, it) in downloads.iter().enumerate() {
            let is_wrong = !(1..=1024).contains(&it.uri.len());
            self.reject_if(
                is_wrong,
                format_args!("/template/downloads/{n}/uri"),
                "must have 1 to 1024 bytes",
            );
        }
    }

    /// Rejects the fields that take effect only if the agent itself starts the process.
    fn refuse_agent_features(&mut self) {
        let (template, process) = (&self.spec.template, &self.spec.template.process);
        let has_argv =
            template.health_checks.iter().any(|it| matches!(it.probe, Probe::Command(Command::Argv(_))));
        for (path, is_set) in [
            ("image/mode", self.spec.pinned_reference().is_some()),
            ("process/entrypoint", process.entrypoint.is_some()),
            ("process/working_dir", process.working_dir.is_some()),
            ("process/stop_signal", process.stop_signal.is_some()),
            ("process/init", process.init),
            ("process/awaits_session", process.awaits_session),
            ("process/unset_env", !process.unset_env.is_empty()),
            ("process/file_access", !process.file_access.is_empty()),
            ("process/ulimits", !process.ulimits.is_empty()),
            ("limits/rates", !template.limits.rates.is_empty()),
            ("network/hostname", template.network.hostname.is_some()),
            ("volumes", !template.volumes.is_empty()),
            ("files", !template.files.is_empty()),
            ("health_checks", has_argv),
        ] {
            let why = "is not available in Docker Engine, or with a custom executor";
            self.reject_if(is_set, format_args!("/template/{path}"), why);
        }
    }
}
