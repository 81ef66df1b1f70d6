//! `configs` and `secrets`. Configs are part of the spec, and secrets go to the cluster's secret store.

use std::path::{Path, PathBuf};

use mesos_auth::directory::secrets::fingerprinted;
use mesos_discovery::Feature;
use mesos_services_api::spec::{EnvValue, FileAccess, Mount, MountSource, SHIPPED_BYTES_MAX};

use super::{Service, files, units};
use crate::diagnostic::Result;
use crate::load::{read_at_most, unreadable};
use crate::node::Node;

/// Where a cluster stores the secrets of a stack.
///
/// A secret's name ends with a fingerprint of its value. A new value therefore changes the specs that use it, and a
/// rollback returns to the old value.
pub struct SecretStore {
    /// The start of the names, such as `eng/shop`. External secrets are looked up below its first segment.
    pub prefix: String,
    /// The key of the fingerprints. Without it, a name cannot be used to test guesses of the value.
    pub fingerprint_key: String,
}

enum Secret {
    /// Its name in the store, or in each agent's `--secret_dir`.
    Stored(String),
    Inline(Vec<u8>),
}

impl Service<'_> {
    pub(super) fn configs_and_secrets(&mut self) -> Result<()> {
        for grant in self.node.list("configs") {
            let (name, targets) = self.source_and_targets(grant, "/")?;
            let config = self.declaration("configs", name, grant)?;
            if external_name(name, config)?.is_some() {
                return Err(config.diagnostic(
                    "the cluster stores no external configs; use `file`, `content` or a secret",
                ));
            }
            for target in targets {
                self.ship_value(grant, config, target, &contents(config)?)?;
            }
            self.check_unread(config)?;
        }
        for grant in self.node.list("secrets") {
            let (name, targets) = self.source_and_targets(grant, "/run/secrets")?;
            for target in targets {
                match self.secret(name, grant)? {
                    Secret::Stored(source) => {
                        self.unmount(&target);
                        self.set_access(
                            &target,
                            FileAccess { mode: grant.optional("mode", mode)?, ..owner(grant)? },
                        );
                        self.spec.template.mounts.push(Mount {
                            target,
                            source: MountSource::Secret(source),
                            read_only: false,
                        });
                    }
                    Secret::Inline(value) => {
                        self.ship_value(grant, self.declaration("secrets", name, grant)?, target, &value)?
                    }
                }
            }
        }
        for (variable, node) in self.node.entries("x-mesos.secret_env")? {
            if self.spec.template.process.env.contains_key(variable) {
                return Err(node.diagnostic("is also set in `environment` or `env_file`; remove one of them"));
            }
            let secret = self.stored_secret(node)?;
            self.spec.template.process.env.insert(variable.to_owned(), EnvValue::Secret { secret });
        }
        if let Some(node) = self.node.get("x-mesos.pull_secret").filter(|_| self.has_image()) {
            self.spec.pull.secret = Some(self.stored_secret(node)?);
        }
        Ok(())
    }

    /// Returns the name in the store of the secret that `node` names.
    fn stored_secret(&mut self, node: &Node) -> Result<String> {
        let name = node.text()?;
        let Secret::Stored(source) = self.secret(name, node)? else {
            return Err(
                node.diagnostic("needs an external secret, or a value and a cluster from `mesos init`")
            );
        };
        Ok(source)
    }

    /// Returns the real paths of the files of all declared secrets.
    pub(super) fn secret_files(&self) -> Vec<PathBuf> {
        let declared = self.project.root.entries("secrets").unwrap_or_default();
        declared.into_iter().filter_map(|(_, it)| it.peek("file")?.path().ok()?.canonicalize().ok()).collect()
    }

    /// A relative target is in `directory`, if the agents can mount it there. Without an image, it is also in the sandbox.
    fn source_and_targets<'n>(&self, grant: &'n Node, directory: &str) -> Result<(&'n str, Vec<String>)> {
        let name = if grant.is_map() { grant.required("source")? } else { grant }.text()?;
        let explicit = grant.optional("target", Node::text)?;
        let target = Path::new(explicit.unwrap_or(name));
        let absolute = self.mount_point(grant, &Path::new(directory).join(target))?;
        if self.has_image() || target.is_absolute() {
            return Ok((name, vec![absolute]));
        }
        let mut targets = vec![self.mount_point(grant, target)?];
        // A config at `bin/start` is not meant for the agent's `/bin`.
        if explicit.is_some() && directory == "/" {
            return Ok((name, targets));
        }
        if self.target.features.lacks(Feature::Mounts) {
            let (target, remedy) = (target.display(), self.remedy(Feature::Mounts));
            self.warn(grant, format!("is at `./{target}`, and not at `{absolute}`; {remedy}"));
        } else {
            targets.push(absolute);
        }
        Ok((name, targets))
    }

    fn ship_value(&mut self, grant: &Node, declared: &Node, target: String, value: &[u8]) -> Result<()> {
        // Docker bind-mounts a file, so a script stays executable.
        let is_executable =
            declared.optional("file", Node::path)?.is_some_and(|it| files::is_executable(&it));
        let mode = grant.optional("mode", mode)?.unwrap_or(if is_executable { 0o555 } else { 0o444 });
        self.unmount(&target);
        self.set_access(&target, owner(grant)?);
        self.spec.template.files.insert(target, files::single(Some(value), mode));
        Ok(())
    }

    fn set_access(&mut self, target: &str, access: FileAccess) {
        if access != FileAccess::default() {
            self.spec.template.process.file_access.insert(target.to_owned(), access);
        }
    }

    fn secret(&mut self, name: &str, reference: &Node) -> Result<Secret> {
        let declared = self.declaration("secrets", name, reference)?;
        let secret = match (external_name(name, declared)?, &self.target.secret_store) {
            (Some(name), Some(store)) if !name.contains('/') => {
                Secret::Stored(format!("{}/{name}", store.prefix.split('/').next().unwrap_or_default()))
            }
            (Some(name), _) => Secret::Stored(name.to_owned()),
            (None, Some(store)) => {
                let (name, value) = (format!("{}/{name}", store.prefix), contents(declared)?);
                let name = fingerprinted(&name, &store.fingerprint_key, &value);
                // The store holds no empty values.
                if value.is_empty() {
                    Secret::Inline(value)
                } else {
                    self.secrets.insert(name.clone(), value);
                    Secret::Stored(name)
                }
            }
            (None, None) => {
                self.warn(declared, "is readable in the service's spec, because only a cluster from `mesos init` stores secrets");
                Secret::Inline(contents(declared)?)
            }
        };
        if matches!(&secret, Secret::Inline(value) if value.is_empty()) {
            // CI systems expand an unknown secret to an empty variable.
            if let Some(variable) = declared.optional("environment", Node::text)? {
                return Err(
                    declared.diagnostic(format!("${variable} is empty; set it, or use an empty `file`"))
                );
            }
            self.warn(declared, "is empty");
        }
        self.check_unread(declared)?;
        Ok(secret)
    }
}

/// Reads the `uid` and the `gid` of a service's secret or config.
fn owner(grant: &Node) -> Result<FileAccess> {
    let id = |key| grant.optional(key, |node| node.parse("a number up to 65535", |text| text.parse().ok()));
    Ok(FileAccess { uid: id("uid")?, gid: id("gid")?, mode: None })
}

/// Compose takes `440` for decimal, and `"440"` for octal. A leading zero leaves no doubt.
fn mode(node: &Node) -> Result<u32> {
    if !node.text()?.starts_with('0') {
        return Err(node.expected("octal permissions with a leading zero, such as 0440"));
    }
    units::mode(node)
}

/// Returns the name of a top-level config, secret or volume outside the project, or `None` if it is not external.
pub(super) fn external_name<'a>(key: &'a str, declared: &'a Node) -> Result<Option<&'a str>> {
    let name = declared.get("external.name").or(declared.get("name"));
    let is_external = declared.get("external").is_some_and(Node::is_map) || declared.flag("external")?;
    is_external.then(|| name.map_or(Ok(key), Node::text)).transpose()
}

fn contents(declared: &Node) -> Result<Vec<u8>> {
    match ["file", "environment", "content"].map(|key| declared.get(key)) {
        [Some(file), None, None] => {
            let path = file.path()?;
            read_at_most(&path, SHIPPED_BYTES_MAX).map_err(|error| unreadable(file, &path, &error))
        }
        [None, Some(variable), None] => {
            let name = variable.text()?;
            let value = variable.source.variables.get(name).cloned().map(String::into_bytes);
            value.ok_or_else(|| {
                variable.diagnostic(format!("set the variable {name} in the environment or in .env"))
            })
        }
        [None, None, Some(content)] => Ok(content.string()?.into_bytes()),
        _ => Err(declared.diagnostic("needs exactly one source, such as `file` or `environment`")),
    }
}
