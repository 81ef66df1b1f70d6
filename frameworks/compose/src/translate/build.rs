//! The `build` section of a service. See "Compose Build Specification".

use super::Service;
use crate::diagnostic::Result;
use crate::node::Node;

/// An image that the client builds and pushes before the deployment.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Build {
    /// The arguments of `docker build` or `podman build`. The last is the context.
    pub arguments: Vec<String>,
    /// The Dockerfile, if it is read from stdin.
    pub inline_dockerfile: Option<String>,
}

impl Service<'_> {
    /// Returns the section `build`, if images are built. It may be that of another service with the same `image`.
    pub(super) fn build_section(&self) -> Option<&Node> {
        self.target.registry.as_ref()?;
        let image =
            |node: &Node| Some(node.peek("image")?.text().ok()?.trim_end_matches(":latest").to_owned());
        self.node.get("build").or_else(|| {
            let own = Some(image(self.node)?);
            self.active.iter().filter(|(_, it)| image(it) == own).find_map(|(_, it)| it.get("build"))
        })
    }

    pub(super) fn build(&self, node: &Node) -> Result<Build> {
        let context = if node.is_map() { node.optional("context", Node::text)? } else { Some(node.text()?) };
        let context = context.unwrap_or(".");
        let is_remote = context.contains("://") || context.starts_with("git@");
        let directory = node.resolve(context);
        if !is_remote && !directory.is_dir() {
            return Err(node.diagnostic(format!("the context `{}` is not a directory", directory.display())));
        }
        let mut arguments = Vec::new();
        let inline_dockerfile = node.optional("dockerfile_inline", Node::string)?;
        match node.optional("dockerfile", Node::text)? {
            Some(_) if inline_dockerfile.is_some() => return Err(node.diagnostic("has two Dockerfiles")),
            Some(file) if is_remote => arguments.push(format!("--file={file}")),
            Some(file) => arguments.push(format!("--file={}", directory.join(file).display())),
            None => arguments.extend(inline_dockerfile.is_some().then(|| "--file=-".to_owned())),
        }
        for (key, flag) in [("args", "build-arg"), ("labels", "label")] {
            for (name, value) in node.entries(key)? {
                let value = if value.is_null() {
                    value.source.variables.get(name).cloned()
                } else {
                    Some(value.string()?)
                };
                arguments.extend(value.map(|value| format!("--{flag}={name}={value}")));
            }
        }
        for (key, flag) in [
            ("target", "target"),
            ("network", "network"),
            ("cache_from", "cache-from"),
            ("platforms", "platform"),
        ] {
            for value in node.list(key) {
                arguments.push(format!("--{flag}={}", value.text()?));
            }
        }
        if let Some(platform) =
            self.node.optional("platform", Node::text)?.filter(|_| node.list("platforms").is_empty())
        {
            arguments.push(format!("--platform={platform}"));
        }
        for (key, flag) in [("no_cache", "--no-cache"), ("pull", "--pull")] {
            arguments.extend(node.flag(key)?.then(|| flag.to_owned()));
        }
        arguments.push(if is_remote { context.to_owned() } else { directory.display().to_string() });
        Ok(Build { arguments, inline_dockerfile })
    }
}
