//! The image, command, environment and other settings of a service's process.

use std::collections::BTreeMap;

use mesos_services_api::spec::{
    Command, EnvValue, Image, ImageMode, Ipc, PathId, Seccomp, Security, Ulimit, placeholders,
};

use super::words::split_words;
use super::{Service, units};
use crate::diagnostic::Result;
use crate::load::dotenv::{self, Format};
use crate::node::{Node, Value};
use crate::{File, Project};

impl Service<'_> {
    pub(super) fn image(&mut self, id: &PathId) -> Result<()> {
        let node = self.node;
        if let Some(registry) = self.target.registry.as_ref().filter(|_| self.build_section().is_some()) {
            // The agents get the image that was just built, whatever these say.
            _ = (node.get("image"), node.get("pull_policy"));
            let name = format!("{}{id}", registry.trim_end_matches('/'));
            self.spec.template.image = Some(Image { name, mode: ImageMode::Pinned { health_check: None } });
            return Ok(());
        }
        let Some(image) = node.get("image") else {
            if let Some(build) = node.peek("build") {
                return Err(build.diagnostic("has no `image` to pull; pass --build to build and push it"));
            }
            let command = node.get("command").or(node.get("entrypoint"));
            return command.map(drop).ok_or_else(|| node.diagnostic("needs an `image` or a `command`"));
        };
        let is_complete =
            |text: &&str| !text.contains(' ') && !text.split(['/', ':', '@']).any(str::is_empty);
        let image = image.parse("an image such as nginx:1", |text| Some(text).filter(is_complete))?;
        node.accept("pull_policy", &["always", "missing", "if_not_present"]);
        self.spec.pull.always = node.peek("pull_policy").is_some_and(|it| it.text() == Ok("always"));
        self.spec.template.image =
            Some(Image { name: image.to_owned(), mode: ImageMode::Pinned { health_check: None } });
        Ok(())
    }

    pub(super) fn command(&mut self) -> Result<()> {
        let entrypoint = self.node.optional("entrypoint", |it| self.arguments(it))?;
        // As under Docker, `[""]` clears the image's entrypoint too.
        let entrypoint = entrypoint.map(|it| if it == [""] { Vec::new() } else { it });
        if !self.has_image()
            && entrypoint.is_none()
            && let Some(Ok(line)) = self.node.get("command").map(Node::text)
        {
            // The specification has no services without images. These get a shell, as in `mesos run`.
            self.spec.template.process.command = Some(Command::Shell(line.to_owned()));
            return Ok(());
        }
        let mut arguments = self.node.optional("command", |it| self.arguments(it))?.unwrap_or_default();
        if self.has_image() {
            if let Some(command) =
                self.node.get("command").filter(|_| arguments.is_empty() && entrypoint.is_none())
            {
                self.warn(command, "is empty, so the image's command applies; `entrypoint` replaces it");
            }
            self.spec.template.process.entrypoint = entrypoint;
        } else {
            arguments.splice(..0, entrypoint.into_iter().flatten());
        }
        if !arguments.is_empty() {
            self.spec.template.process.command = Some(Command::Argv(arguments));
        }
        Ok(())
    }

    fn arguments(&self, node: &Node) -> Result<Vec<String>> {
        if let Value::List(items) = &node.value {
            return items.iter().map(Node::string).collect();
        }
        let (words, operator) = node.parse("a command with balanced quotes", split_words)?;
        if let Some(operator) = operator {
            self.warn(
                node,
                format!("ends at `{operator}`, as under Docker, because no shell runs it; use `sh -c '…'`"),
            );
        }
        Ok(words)
    }

    pub(super) fn environment(&mut self) -> Result<()> {
        let mut variables = self.read_env_files("env_file")?;
        let has_image = self.has_image();
        let process = &mut self.spec.template.process;
        for (name, node) in self.node.entries("environment")? {
            let value =
                if node.is_null() { node.source.variables.get(name).cloned() } else { Some(node.string()?) };
            if let Some(value) = value {
                variables.insert(name.to_owned(), value);
                continue;
            }
            variables.remove(name);
            if has_image {
                process.unset_env.insert(name.to_owned());
            }
        }
        for (name, value) in variables {
            let node = self.node.peek("environment").and_then(|nodes| nodes.peek(&name)).unwrap_or(self.node);
            if placeholders::are_in(&value).map_err(|error| node.diagnostic(error))? {
                process.expanded_env.insert(name.clone());
            }
            process.env.insert(name, EnvValue::Text(value));
        }
        let mut labels = self.read_env_files("label_file")?;
        for (name, value) in [self.node.entries("labels")?, self.node.entries("deploy.labels")?].concat() {
            labels.insert(name.to_owned(), if value.is_null() { String::new() } else { value.string()? });
        }
        self.spec.template.labels = labels;
        Ok(())
    }

    fn read_env_files(&self, key: &str) -> Result<BTreeMap<String, String>> {
        let mut variables = BTreeMap::new();
        for item in self.node.list(key) {
            let path = if item.is_map() { item.required("path")? } else { item };
            let format =
                item.optional("format", |it| it.one_of(&[("raw", Format::Raw)]))?.unwrap_or(Format::Compose);
            if item.optional("required", Node::boolean)? != Some(false) || path.path()?.exists() {
                let Project { warnings, budget, .. } = self.project;
                let file = File::named_by(path, budget)?;
                dotenv::parse(&file, format, &item.source.variables, &mut variables, warnings, budget)?;
            }
        }
        Ok(variables)
    }

    pub(super) fn process_settings(&mut self) -> Result<()> {
        let (node, process) = (self.node, &mut self.spec.template.process);
        let text = |key| node.optional(key, Node::string).map(|text| text.filter(|it| !it.is_empty()));
        process.working_dir = text("working_dir")?;
        process.stop_signal = text("stop_signal")?;
        process.init = node.flag("init")?;
        for (name, limit) in node.entries("ulimits")? {
            let value = |key| {
                let value = if limit.is_map() { limit.required(key)? } else { limit };
                value.parse("a number, or -1 for no limit", |text| text.parse().ok())
            };
            process.ulimits.insert(name.to_owned(), Ulimit { soft: value("soft")?, hard: value("hard")? });
        }
        // `${UID}:${GID}` with unset variables means the default user.
        process.user = text("user")?.filter(|it| it != ":");
        process.tty = node.flag("tty")?;
        process.stop_grace_seconds =
            Some(node.optional("stop_grace_period", units::whole_seconds)?.unwrap_or(10));
        let shm_size = node.optional("shm_size", units::megabytes)?.filter(|it| *it > 0.0);
        process.ipc = shm_size.map(|size| Ipc { shared: false, shm_size: Some(size as u32) });
        // A terminal's input stays open anyway.
        node.accept("stdin_open", if process.tty { &["true", "false"] } else { &["false"] });
        Ok(())
    }

    pub(super) fn security(&mut self) -> Result<()> {
        let node = self.node;
        if let Some(privileged) = node.get("privileged").filter(|it| it.text() != Ok("false")) {
            return Err(
                privileged.diagnostic("is not supported; add the capabilities that it needs with `cap_add`")
            );
        }
        let capabilities = |key| -> Result<_> {
            let name = |it: &Node| Ok(it.text()?.to_ascii_uppercase().trim_start_matches("CAP_").to_owned());
            node.list(key).iter().map(name).collect()
        };
        let sysctl = |(name, value): (&str, &Node)| Ok((name.to_owned(), value.string()?));
        let userns_mode = |it: &Node| it.one_of(&[("host", true), ("", false)]);
        let mut security = Security {
            host_users: node.optional("userns_mode", userns_mode)?.unwrap_or_default(),
            groups: node.list("group_add").iter().map(Node::string).collect::<Result<_>>()?,
            cap_add: capabilities("cap_add")?,
            cap_drop: capabilities("cap_drop")?,
            read_only: node.flag("read_only")?,
            no_new_privileges: false,
            sysctls: node.entries("sysctls")?.into_iter().map(sysctl).collect::<Result<_>>()?,
        };
        for option in node.list("security_opt") {
            match &*option.text()?.replace('=', ":") {
                "no-new-privileges" | "no-new-privileges:true" => security.no_new_privileges = true,
                "seccomp:unconfined" => self.spec.template.process.seccomp = Some(Seccomp::Unconfined),
                // Containers have no AppArmor profile and no SELinux label.
                "no-new-privileges:false" | "apparmor:unconfined" | "label:disable" => {}
                other => {
                    return Err(option
                        .diagnostic(format!("`{other}` is not supported; remove it to deploy without it")));
                }
            }
        }
        self.spec.template.process.security = security;
        Ok(())
    }
}
